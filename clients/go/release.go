package meshstore

import (
	"context"
	"errors"
	"time"

	pb "meshstore/meshstorev1"
)

// releaseTimeout is how long the client tries to release the claims of a failed receive. By then most claims have expired.
const releaseTimeout = 30 * time.Second

// claimOrRelease runs receive, a Receive or Consume call with this request id. If it persists, it repeats the call while the cluster is
// unavailable, and so gets the messages that an earlier attempt has claimed.
//
// If it fails, or the client is closed meanwhile, any messages that the call claimed are released in the background, so that other
// consumers need not wait for the claims to expire.
func (m *Mailbox) claimOrRelease(ctx context.Context, requestID uint64, persists bool, receive func() error) error {
	if err := m.client.checkCall(ctx); err != nil {
		return err
	}
	release := func() { m.releaseCall(requestID) }
	forget, ok := m.client.cleanups.add(release)
	if !ok {
		return errClientClosed()
	}
	var err error
	if persists {
		err = retryWhileUnavailable(ctx, receive)
	} else {
		err = receive()
	}
	if err == nil || errors.Is(err, ErrInvalidArgument) {
		forget()
		return err
	}
	go func() {
		defer forget()
		release()
	}()
	return err
}

// release returns messages to the queue without counting their deliveries. It works after their engine has ended, too.
func (m *Mailbox) release(ctx context.Context, claims []*pb.Claim) error {
	_, err := pb.NewMailboxClient(m.client.withoutFence()).Release(ctx, &pb.ReleaseClaimsRequest{Mailbox: m.name, Claims: claims})
	return err
}

func (m *Mailbox) releaseCall(requestID uint64) {
	// Claims can be released after their engine has ended, so there is no fence.
	client := m.client.plain().WithDeadline(releaseTimeout)
	client.only = m.client.only
	// A claim that cannot be released expires, so the error can be ignored.
	_, _ = pb.NewMailboxClient(client).Release(client.life, &pb.ReleaseClaimsRequest{Mailbox: m.name, RequestId: requestID})
}
