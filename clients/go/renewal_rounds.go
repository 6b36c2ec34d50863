package meshstore

import (
	"context"
	"sync"
	"time"

	pb "meshstore/meshstorev1"
)

// maxRenewals is the number of leases that one call can renew.
const maxRenewals = 1000

// renewalRounds renews the leases of a client together, so that many cost one call and one log entry. The first lease that is due
// starts a round, and takes along all that are at least halfway to being due.
//
// A round reports only successes. One lease can make it fail or keep it in conflict, so each lease must be ready to renew itself alone.
type renewalRounds struct {
	mu      sync.Mutex
	waiting map[uint64]*renewal
}

// renewal is a lease that waits for its next round.
type renewal struct {
	// earliest is the uptime from which the round of another lease takes it along.
	earliest time.Duration
	// renewed gets the uptime from just before the request that has renewed the lease. It is closed when the round is over.
	renewed chan time.Duration
	// cancelRound is set once a round has taken the lease.
	cancelRound context.CancelFunc
}

// renewWithOthers waits for the next round, which it starts at the uptime due, and returns the uptime from just before its request. It
// returns false if the lease is alone, or was not renewed within another interval.
func (r *renewalRounds) renewWithOthers(
	life context.Context, stub pb.LeaseClient, id uint64, due, interval time.Duration,
) (time.Duration, bool) {
	lease := &renewal{earliest: due - interval/2, renewed: make(chan time.Duration, 1)}
	r.enter(id, lease)
	defer r.leave(id, lease)
	patience, cancel := context.WithTimeout(life, due+interval-uptime())
	defer cancel()
	start := time.AfterFunc(due-uptime(), func() {
		round, cancelRound := context.WithCancel(life)
		defer cancelRound()
		runRound(round, stub, r.takeWith(id, cancelRound))
	})
	defer start.Stop()
	select {
	case sent, ok := <-lease.renewed:
		return sent, ok
	case <-patience.Done():
		return 0, false
	}
}

func runRound(ctx context.Context, stub pb.LeaseClient, leases map[uint64]*renewal) {
	request := &pb.KeepAliveRequest{}
	for id, lease := range leases {
		request.Ids = append(request.Ids, id)
		defer close(lease.renewed)
	}
	if len(leases) < 2 {
		return
	}
	sent := uptime()
	response, _ := stub.KeepAlive(ctx, request)
	for _, kept := range response.GetKept() {
		leases[kept.Id].renewed <- sent
	}
}

func (r *renewalRounds) enter(id uint64, lease *renewal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting == nil {
		r.waiting = map[uint64]*renewal{}
	}
	r.waiting[id] = lease
}

// leave also cancels the round of the lease, so that no retry renews a lease that has ended.
func (r *renewalRounds) leave(id uint64, lease *renewal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiting, id)
	if lease.cancelRound != nil {
		lease.cancelRound()
	}
}

// takeWith takes the leases for the round that id starts; none if another round has taken it already.
func (r *renewalRounds) takeWith(id uint64, cancelRound context.CancelFunc) map[uint64]*renewal {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting[id] == nil {
		return nil
	}
	leases, now := map[uint64]*renewal{id: r.waiting[id]}, uptime()
	for other, lease := range r.waiting {
		if lease.earliest <= now && len(leases) < maxRenewals {
			leases[other] = lease
		}
	}
	for taken, lease := range leases {
		lease.cancelRound = cancelRound
		delete(r.waiting, taken)
	}
	return leases
}
