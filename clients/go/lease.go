package meshstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	pb "meshstore/meshstorev1"
)

// Lease is a lease that the client keeps alive. Records that are attached to it (see Client.WithLease) are deleted when it ends.
//
// A lease is considered lost as soon as it may have expired. The client measures the TTL from just before it sent the last
// acknowledged request, and the store from when that request arrived, so the application stops relying on the lease before it
// expires.
type Lease struct {
	client *Client
	id     uint64
	ending *ending
	// expiry is the uptime until which the lease is certain to exist.
	expiry atomic.Int64
}

// GrantLease creates a lease with a time to live from 1 s to 30 days. It is renewed until Revoke, or until the client is closed.
// The context applies only to this call.
func (c *Client) GrantLease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	milliseconds, err := toMillis("time to live", ttl)
	if err != nil {
		return nil, err
	}
	sent := uptime()
	response, err := pb.NewLeaseClient(c).Grant(ctx, &pb.GrantLeaseRequest{TtlMs: milliseconds})
	if err != nil {
		return nil, err
	}
	lease := &Lease{client: c.plain(), id: response.Id, ending: newEnding(c.life)}
	// The store counts in whole milliseconds.
	renewed := func(sent time.Duration) { lease.expiry.Store(int64(sent + ttl - time.Millisecond)) }
	renewed(sent)
	go func() {
		if !lease.client.keepAlive(lease.ending.life, lease.id, ttl, renewed) {
			lease.ending.end(errorf(ErrLeaseLost, "lease %d has expired or was revoked; grant a new one", lease.id))
		}
	}()
	go func() {
		// Timers stop while the machine is suspended, so the clock is read at least once per second.
		for lease.Err() == nil {
			sleep(lease.ending.life, clamp(time.Duration(lease.expiry.Load())-uptime(), 0, time.Second))
		}
	}()
	return lease, nil
}

// ID returns the id of the lease.
func (l *Lease) ID() uint64 { return l.id }

// Done is closed when the lease is lost or revoked, or the client is closed.
func (l *Lease) Done() <-chan struct{} { return l.ending.life.Done() }

// Err returns nil while the lease is certain to exist. Afterwards it returns ErrLeaseLost, or ErrClosed after Revoke and Close.
func (l *Lease) Err() error {
	if uptime() >= time.Duration(l.expiry.Load()) {
		l.ending.end(errorf(ErrLeaseLost, "lease %d could not be renewed in time, and may have expired; grant a new one", l.id))
	}
	return l.ending.err()
}

// Revoke revokes the lease and deletes the attached records. Revoking an expired lease is not an error. If Revoke fails, the lease
// expires automatically.
func (l *Lease) Revoke(ctx context.Context) error {
	l.ending.end(errorf(ErrClosed, "lease %d was revoked", l.id))
	return l.client.revoke(ctx, l.id)
}

func (c *Client) revoke(ctx context.Context, id uint64) error {
	_, err := pb.NewLeaseClient(c).Revoke(ctx, &pb.RevokeLeaseRequest{Id: id})
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// keepAlive renews a lease before a third of its TTL is over, and calls renewed with the uptime from just before each acknowledged
// request. It returns true when life is cancelled, and false if the lease no longer exists.
func (c *Client) keepAlive(life context.Context, id uint64, ttl time.Duration, renewed func(sent time.Duration)) bool {
	// Several attempts must fit into the lease's TTL, whatever the client's deadline is.
	leases := pb.NewLeaseClient(c.WithDeadline(clamp(ttl/2, time.Second, defaultDeadline)))
	for sent := uptime(); ; {
		var isRenewed bool
		sent, isRenewed = c.renewals.renewWithOthers(life, leases, id, sent+ttl/3, ttl/3)
		for !isRenewed {
			sent = uptime()
			_, err := leases.KeepAlive(life, &pb.KeepAliveRequest{Ids: []uint64{id}})
			switch {
			case err == nil:
				isRenewed = true
			case errors.Is(err, ErrNotFound):
				return false
			case !sleep(life, clamp(ttl/50, firstBackoff, maxBackoff)):
				return true
			}
		}
		renewed(sent)
	}
}

// ending tracks the lifetime of a lease or an engine, and why it ended.
type ending struct {
	life   context.Context
	cancel context.CancelFunc

	mu     sync.Mutex
	reason error
}

// newEnding returns a lifetime bounded by the client's.
func newEnding(client context.Context) *ending {
	life, cancel := context.WithCancel(client)
	return &ending{life: life, cancel: cancel}
}

// end is a no-op if the lifetime has already ended.
func (e *ending) end(reason error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.life.Err() == nil {
		e.reason = reason
		e.cancel()
	}
}

func (e *ending) err() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.reason == nil && e.life.Err() != nil {
		return errClientClosed()
	}
	return e.reason
}
