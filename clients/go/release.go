package meshstore

import (
	"context"
	"errors"
	"sync"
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
	client := m.client.plain().WithDeadline(releaseTimeout).withFallback(true)
	client.only = m.client.only
	_, err := pb.NewMailboxClient(client).Release(client.life, &pb.ReleaseClaimsRequest{Mailbox: m.name, RequestId: call.id})
	if isUnknownCall(err) {
		m.abandoned.add(call)
	}
}

// abandonedReceives has the failed calls whose claims an older node could not release. The next call reuses such an id, and so
// receives those messages before the claims expire.
type abandonedReceives struct {
	mu    sync.Mutex
	calls []receiveCall
}

func (a *abandonedReceives) add(call receiveCall) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = append(a.calls, call)
}

func (a *abandonedReceives) takeOrNew(limit int) receiveCall {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, call := range a.calls {
		if call.limit <= limit {
			a.calls = append(a.calls[:i], a.calls[i+1:]...)
			return receiveCall{id: call.id, limit: limit}
		}
	}
	return receiveCall{id: randomID(), limit: limit}
}
