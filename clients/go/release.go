package meshstore

import (
	"context"
	"errors"
	"time"

	pb "meshstore/meshstorev1"
)

// releaseTimeout is how long the client tries to release the claims of a failed receive. By then most claims have expired.
const releaseTimeout = 30 * time.Second

// receiveCall identifies a Receive or Consume call. A retry with the same id gets the messages that an earlier attempt has claimed.
type receiveCall struct {
	id    uint64
	limit int
}

// releaseOnFailure runs receive. If that fails, or the client is closed meanwhile, any messages that the call claimed are released
// in the background, so that other consumers need not wait for the claims to expire.
func (m *Mailbox) releaseOnFailure(ctx context.Context, call receiveCall, receive func() error) error {
	if err := m.client.interruption(ctx); err != nil {
		return err
	}
	release := func() { m.releaseCall(call) }
	forget, ok := m.client.cleanups.add(release)
	if !ok {
		return errClientClosed()
	}
	err := receive()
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

func (m *Mailbox) releaseCall(call receiveCall) {
	// Claims can be released after their engine has ended, so there is no fence.
	client := m.client.plain().WithDeadline(releaseTimeout)
	client.only = m.client.only
	// A claim that cannot be released expires, so the error can be ignored.
	_, _ = pb.NewMailboxClient(client).Release(client.life, &pb.ReleaseClaimsRequest{Mailbox: m.name, RequestId: call.id})
}
