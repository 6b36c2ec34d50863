// Keeps an engine present: joins, renews the lease, and joins again.
//
// A presence is given up only when the store says that it has ended. The store ends none while it has no leader, and the fence protects
// against one that has ended unnoticed. The store also decides whether joining again would displace a successor, in the transaction
// that joins.

package meshstore

import (
	"context"
	"errors"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	// rejoinJitter is the maximum random delay before a rejoin. It spreads out engines that lost their presences together.
	rejoinJitter = time.Second
	// maxRenewalInterval caps the time between lease renewals, and so how long an engine may take to notice an outage.
	maxRenewalInterval = 10 * time.Second
)

// membership performs the joins of one run. Each join results in an Engine that has no graph of its own.
type membership struct {
	*control
	config      EngineConfig
	assumeLinks bool
	// instance is a random number by which the store recognises the run.
	instance uint64
	started  time.Time
	// previous is the latest presence, if there was one.
	previous *Engine
}

// join tries once to join. If that fails, it pauses and returns nil, and may have ended the run. keepsGraph says
// whether the engine already serves a copy of the graph.
func (m *membership) join(declared declarations, keepsGraph bool) *Engine {
	ctx := m.ending.life
	var engine *Engine
	err := m.monitor(staying, 0, func() (err error) {
		engine, err = m.tryJoin(ctx, declared, keepsGraph)
		return err
	})
	switch {
	case err == nil:
		m.previous = engine
	case errors.Is(err, ErrFenced):
		m.stop(Replaced)
	case errors.Is(err, ErrNotFound) && m.previous != nil:
		m.stop(Evicted)
	default:
		m.fail(ctx, staying, err)
	}
	return engine
}

func (m *membership) tryJoin(ctx context.Context, declared declarations, keepsGraph bool) (_ *Engine, err error) {
	request := &pb.StartEngineRequest{
		Mesh: m.config.Mesh, Instance: m.instance, HasHandler: true, AssumeLinks: m.assumeLinks, KeepsGraph: keepsGraph,
		StateJson: optional(declared.stateJSON), Links: sortedValues(declared.links), Services: sortedValues(declared.services),
	}
	if request.TtlMs, err = toMillis("TTL", m.config.TTL); err != nil {
		return nil, err
	}
	start := func(address string) (*pb.JoinPresenceResponse, error) {
		request.Node, request.RunningMs = address, uint64(time.Since(m.started).Milliseconds())
		return pb.NewPresenceClient(m.client).StartEngine(ctx, request)
	}

	var joined *pb.JoinPresenceResponse
	var address string
	if m.previous == nil {
		joined, address, err = joinByAddress(m.config.Mesh, m.config.Node, start)
	} else {
		request.PreviousToken, request.NodeId = m.previous.token, m.previous.nodeID
		address = m.previous.address
		joined, err = start(address)
	}
	if err != nil {
		return nil, err
	}
	return m.client.newEngine(m.config, address, joined), nil
}

// renew renews an engine's lease until the engine ends. It ends the engine if the store reports that the lease is gone, or that it
// was restored from a backup: the lease may survive that, but not what the engine has declared since.
func (m *membership) renew(engine *Engine) {
	life := engine.ending.life
	interval := clamp(m.config.TTL/3, 0, maxRenewalInterval)
	leases := pb.NewLeaseClient(m.client.plain().WithDeadline(2 * interval))
	// The lease began before the response to the join, perhaps long before. So renew early, after a random delay, which also
	// spreads out engines that join together.
	for wait := jitter(interval / 2); sleep(life, wait); {
		sent := time.Now()
		err := m.monitor(staying, 0, func() error {
			response, err := leases.KeepAlive(life, &pb.KeepAliveRequest{Ids: []uint64{engine.lease}})
			if response.GetRestoredAtRevision() > engine.token {
				engine.lose()
				return engine.Err()
			}
			return engine.explain(err)
		})
		if err == nil {
			m.succeed(staying)
			wait = interval - time.Since(sent)
		} else if life.Err() == nil {
			m.degrade(staying, err.Error())
			wait = interval/3 - time.Since(sent)
		}
	}
}

// awaitTurn waits for a random time before the next join.
func (m *membership) awaitTurn() {
	m.degrade(staying, "the presence has ended")
	sleep(m.ending.life, jitter(rejoinJitter))
}

// leave ends the presence of an engine, unless it has ended.
func (m *membership) leave(engine *Engine) {
	if engine.Err() != nil {
		return
	}
	engine.ending.end(m.ending.err())
	if err := m.client.plain().WithDeadline(farewellTimeout).revoke(m.client.life, engine.lease); err != nil {
		m.options.warnf("the engine %s could not leave, so its presence will expire: %v", engine.address, err)
	}
}

// jitter returns a random duration of at most the given one.
func jitter(most time.Duration) time.Duration { return spread(most) - most }
