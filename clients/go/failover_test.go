package meshstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

// Each write has its own key, so one that was executed twice shows as version 2.
func TestSlowTenThousandWritesWhileLeadersAreKilled(t *testing.T) {
	t.Parallel()
	const writes, writers, kills = 10_000, 100, 4
	cluster, ctx := Start(t, Options{Nodes: 3}), Context(t)
	observer := cluster.Client()
	watch := Must(observer.State().Watch(ctx, "", meshstore.Now()))(t)

	// These clients know one node each. They must find the others.
	var clients []*meshstore.Client
	for _, withoutStream := range []bool{false, true} {
		config := cluster.Config()
		config.Endpoints = []string{cluster.Address(cluster.ID(cluster.Leader()))}
		config.Deadline, config.DisableStreaming = Patience, withoutStream
		clients = append(clients, Connect(t, config))
	}

	// The writers cannot finish before the last kill, however slow the test is to make it.
	var begun atomic.Int64
	permits := make(chan struct{}, writes)
	permit := func() {
		for i := 0; i < writes/(kills+1); i++ {
			permits <- struct{}{}
		}
	}
	revisions := make([]uint64, writes)
	var seen int
	waitForWatch := inParallel(t, 1, func(int) error {
		var last uint64
		for event := range watch.Events() {
			if event.Snapshot {
				seen = 0
			}
			if event.Revision <= last {
				return fmt.Errorf("the watch told revision %d after %d", event.Revision, last)
			}
			if last, seen = event.Revision, seen+len(event.Changes); event.Changes[len(event.Changes)-1].Key == "~end" {
				return nil
			}
		}
		return watch.Err()
	})
	waitForWriters := inParallel(t, writers, func(writer int) (err error) {
		for number := writer; number < writes && err == nil; number += writers {
			<-permits
			begun.Add(1)
			revisions[number], err = clients[writer%2].State().Put(ctx, fmt.Sprintf("%05d", number), []byte("x"))
		}
		return err
	})
	for kill := 0; kill < kills; kill++ {
		leader := cluster.Leader()
		permit()
		Eventually(t, "writes are under way", func() bool { return begun.Load() > int64(kill*writes/(kills+1)+3*writers) })
		cluster.Kill(leader)
		cluster.Restart(leader)
	}
	permit()
	waitForWriters()

	records := Must(observer.State().List(ctx, ""))(t)
	Equal(t, len(records), writes)
	for number, record := range records {
		Equal(t, []any{record.Key, record.Version.Number, record.Version.ModRevision},
			[]any{fmt.Sprintf("%05d", number), uint64(1), revisions[number]})
	}
	Must(observer.State().Put(ctx, "~end", nil))(t)
	waitForWatch()
	Equal(t, seen, writes+1)
}

func TestALostResponse(t *testing.T) {
	cluster, observer := single(t)
	ctx := Context(t)
	version := func(key string) uint64 {
		record, _ := observer.State().Get(ctx, key)
		return record.Version.Number
	}
	// loseResponse makes a write that is executed, and whose response is lost. It returns the write's error.
	loseResponse := func(key string, change func(*meshstore.Config), then func(*Proxy, context.CancelFunc)) error {
		config, proxies := behindProxies(t, cluster)
		change(&config)
		client := Connect(t, config)
		Must(client.State().Put(ctx, "open the session", nil))(t)
		proxies[0].LoseAnswers()
		writing, cancel := context.WithCancel(ctx)
		defer cancel()
		result := make(chan error, 1)
		go func() { result <- ErrorOf(client.State().Put(writing, key, nil)) }()
		Eventually(t, "the write is executed", func() bool { return version(key) > 0 })
		then(proxies[0], cancel)
		err := Next(t, result)
		proxies[0].Heal()
		Equal(t, version(key), 1)
		Must(client.State().Put(ctx, "the client still works", nil))(t)
		return err
	}
	unchanged := func(*meshstore.Config) {}
	heal := func(proxy *Proxy, _ context.CancelFunc) { proxy.Heal() }

	Check(t, loseResponse("retried", unchanged, heal))
	Check(t, loseResponse("retried without a stream", func(config *meshstore.Config) { config.DisableStreaming = true }, heal))

	err := loseResponse("without a session", func(config *meshstore.Config) { config.DisableExactlyOnce = true }, heal)
	Fails(t, err, meshstore.ErrUnknownOutcome, "may have been applied")

	err = loseResponse("cancelled", unchanged, func(_ *Proxy, cancel context.CancelFunc) { cancel() })
	Fails(t, err, meshstore.ErrUnknownOutcome)
	Fails(t, err, context.Canceled)

	sessions := func() uint64 {
		// Expired sessions are removed with the next write.
		Must(observer.State().Put(ctx, "tick", nil))(t)
		return Must(pb.NewClusterClient(observer).Status(ctx, &pb.StatusRequest{}))(t).Sessions
	}
	before := sessions()
	err = loseResponse("expired", func(config *meshstore.Config) { config.SessionTTL = 2 * time.Second }, func(proxy *Proxy, _ context.CancelFunc) {
		proxy.Cut()
		Eventually(t, "the session has expired", func() bool { return sessions() <= before })
		proxy.Heal()
	})
	Fails(t, err, meshstore.ErrUnknownOutcome)
	Fails(t, err, meshstore.ErrSessionExpired)
}

func TestAWriteThatWasNeverSentHasAKnownOutcome(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{}), Context(t)
	client := cluster.Client()
	Must(client.State().Put(ctx, "open the session", nil))(t)
	nobody := FreeAddress(t)
	for _, size := range []int{1, 100 << 10} {
		_, err := client.At(nobody).WithDeadline(300*time.Millisecond).State().Put(ctx, "k", make([]byte, size))
		Fails(t, err, context.DeadlineExceeded, "Mesh/PutState", nobody)
		Equal(t, errors.Is(err, meshstore.ErrUnknownOutcome), false)
	}
}

func TestALargeMessageWithALostResponseIsStoredOnce(t *testing.T) {
	cluster, observer := single(t)
	ctx := Context(t)
	config, proxies := behindProxies(t, cluster)
	client := Connect(t, config)
	message := meshstore.Message{ID: "m", From: "a", To: "b", Content: randomBytes(1<<20 + 1)}
	Must(client.StoreMessage(ctx, message))(t)
	// The upload needs the node's responses for its flow control, so they are only delayed.
	proxies[0].Delay(300 * time.Millisecond)
	watch := Must(observer.WatchMessages(ctx, "", "", meshstore.Now()))(t)
	wait := inParallel(t, 1, func(int) error { return ErrorOf(client.StoreMessage(ctx, message)) })
	Next(t, watch.Events())
	proxies[0].Delay(0)
	proxies[0].Heal()
	wait()
	stored := Must(client.GetMessage(ctx, "m"))(t)
	Equal(t, stored.Version.Number, 2)
	Equal(t, bytes.Equal(stored.Content, message.Content), true)
}

func TestSlowLargeValuesAndMessagesCrossAThinLink(t *testing.T) {
	cluster, client := single(t)
	ctx, value := Context(t), randomBytes(900<<10)
	cluster.Run("throttle", "clients", "1mbit")
	// The link cannot carry any of them twice before its deadline.
	state := client.WithDeadline(14 * time.Second).State()
	Must(state.Put(ctx, "key", value))(t)
	Equal(t, bytes.Equal(Must(state.Get(ctx, "key"))(t).Value, value), true)
	message := meshstore.Message{ID: "m", From: "a", To: "b", Content: randomBytes(3 << 20)}
	Must(client.WithDeadline(45*time.Second).StoreMessage(ctx, message))(t)
}

func TestSlowCallsAndWatchesLeaveAFrozenLeader(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{Nodes: 3}), Context(t)
	config, proxies := behindProxies(t, cluster)
	leader := cluster.Leader()
	// The leader is the nearest node, so the watch begins there.
	for i, proxy := range proxies {
		if i != cluster.ID(leader)-1 {
			proxy.Delay(30 * time.Millisecond)
		}
	}
	client := Connect(t, config)
	Must(client.State().Put(ctx, "k", []byte("before")))(t)
	state := &pb.WatchRequest{What: &pb.WatchRequest_State{State: &pb.WatchKeys{}}, ProgressMs: 100}
	watch := Must(client.Watch(ctx, state, meshstore.Now()))(t)

	cluster.Pause(leader)
	waitForRead := inParallel(t, 1, func(int) error { return ErrorOf(client.State().Get(ctx, "k")) })
	revision := Must(client.State().Put(ctx, "k", []byte("after")))(t)
	waitForRead()
	Equal(t, Next(t, watch.Events()).Revision, revision)
	Equal(t, Must(client.State().Get(ctx, "k"))(t).Version.Number, 2)
	cluster.Resume(leader)
}

func TestTheNearestNodeServesStaleReadsAlsoWhenItIsCutOff(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{}), Context(t)
	learner := cluster.AddLearner()
	config, proxies := behindProxies(t, cluster)
	proxies[0].Delay(200 * time.Millisecond)
	client := Connect(t, config)
	revision := Must(client.State().Put(ctx, "k", nil))(t)
	servedBy := func(mode meshstore.ReadMode) int {
		return int(Must(pb.NewMeshClient(client.WithRead(mode)).ListState(ctx, &pb.ListStateRequest{}))(t).Header.NodeId)
	}
	// On a busy machine the first round trips say little about distance.
	Eventually(t, "30 reads in a row go to the learner", func() bool {
		for i := 0; i < 15; i++ {
			if servedBy(meshstore.AtLeast(revision)) != learner || servedBy(meshstore.Stale(time.Hour)) != learner {
				return false
			}
		}
		return true
	})
	Equal(t, servedBy(meshstore.Linearizable()), 1)

	// Watches have connections of their own.
	far := proxies[0].Connections()
	near := client.WithRead(meshstore.Stale(time.Hour))
	Must(near.State().Watch(ctx, "", meshstore.Now()))(t)
	Equal(t, proxies[0].Connections(), far)

	cluster.Kill("1")
	Must(near.State().Get(ctx, "k"))(t)
	Equal(t, len(Next(t, Must(near.State().Watch(ctx, "", meshstore.Current()))(t).Events()).Changes), 1)
	Eventually(t, "the data is too old", func() bool {
		return errors.Is(ErrorOf(client.WithRead(meshstore.Stale(200*time.Millisecond)).State().Get(ctx, "k")), meshstore.ErrTooStale)
	})
}

func TestPagesStayOnTheirNode(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{Nodes: 3}), Context(t)
	client := cluster.Client()
	var ops []meshstore.Op
	for i := 0; i < 30; i++ {
		ops = append(ops, client.Routes().PutJSONOp(fmt.Sprint(i), i))
	}
	mode := meshstore.AtLeast(Must(client.Apply(ctx, ops...))(t))
	for node := 1; node <= 3; node++ {
		request := &pb.ListRoutesRequest{Page: &pb.PageRequest{Limit: 3}}
		page := Must(pb.NewMeshClient(client.At(cluster.Address(node)).WithRead(mode)).ListRoutes(ctx, request))(t)
		for page.NextCursor != "" {
			request.Page.Cursor = page.NextCursor
			page = Must(pb.NewMeshClient(client.WithRead(mode)).ListRoutes(ctx, request))(t)
			Equal(t, int(page.Header.NodeId), node)
		}
	}
}

func TestSlowALeaseOutlivesItsTimeAndItsLeader(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{Nodes: 3}), Context(t)
	client := cluster.Client()
	const ttl = 9 * time.Second
	lease := Must(client.GrantLease(ctx, ttl))(t)
	Must(client.WithLease(lease.ID()).State().Put(ctx, "kept", nil))(t)

	// An identical lease that is never renewed shows when the TTL has elapsed.
	unkept := Must(pb.NewLeaseClient(client).Grant(ctx, &pb.GrantLeaseRequest{TtlMs: uint64(ttl.Milliseconds())}))(t)
	Must(client.WithLease(unkept.Id).State().Put(ctx, "unkept", nil))(t)
	cluster.Kill(cluster.Leader())
	Eventually(t, "the other lease has expired", func() bool {
		return errors.Is(ErrorOf(client.State().Get(ctx, "unkept")), meshstore.ErrNotFound)
	})
	Check(t, lease.Err())
	Must(client.State().Get(ctx, "kept"))(t)

	Must(pb.NewLeaseClient(client).Revoke(ctx, &pb.RevokeLeaseRequest{Id: lease.ID()}))(t)
	Next(t, lease.Done())
	Fails(t, lease.Err(), meshstore.ErrLeaseLost)
}

func TestLeasesAreRenewedTogetherAndLostAlone(t *testing.T) {
	_, client := single(t)
	ctx, stub := Context(t), pb.NewLeaseClient(client)
	var leases []*meshstore.Lease
	for len(leases) < 10 {
		leases = append(leases, Must(client.GrantLease(ctx, 6*time.Second))(t))
	}
	Must(stub.Revoke(ctx, &pb.RevokeLeaseRequest{Id: leases[0].ID()}))(t)
	Next(t, leases[0].Done())
	Eventually(t, "the others are renewed at one revision", func() bool {
		revisions := map[uint64]bool{}
		for _, lease := range leases[1:] {
			Check(t, lease.Err())
			revisions[Must(stub.Show(ctx, &pb.ShowLeaseRequest{Id: lease.ID()}))(t).Lease.Version.ModRevision] = true
		}
		return len(revisions) == 1
	})
}

func TestALeaseIsLostBeforeTheStoreEndsIt(t *testing.T) {
	cluster, observer := single(t)
	ctx := Context(t)
	config, proxies := behindProxies(t, cluster)
	watch := Must(observer.State().Watch(ctx, "", meshstore.Now()))(t)
	client := Connect(t, config)
	lease := Must(client.GrantLease(ctx, 6*time.Second))(t)
	Must(client.WithLease(lease.ID()).State().Put(ctx, "k", nil))(t)
	proxies[0].Cut()
	Equal(t, Next(t, watch.Events()).Changes[0].Before, nil)
	Equal(t, Next(t, watch.Events()).Changes[0].Now, nil)
	Fails(t, lease.Err(), meshstore.ErrLeaseLost)
	proxies[0].Heal()
}

// A session allows 1,000 concurrent writes, so some of these wait for a sequence number.
func TestMoreWritesThanASessionHoldsWhileTheirNodeStops(t *testing.T) {
	cluster, client := single(t)
	const writes = 1500
	ctx, state := Context(t), client.WithDeadline(Patience).State()
	watch := Must(state.Watch(ctx, "", meshstore.Now()))(t)
	wait := inParallel(t, writes, func(i int) error { return ErrorOf(state.Put(ctx, fmt.Sprint(i), nil)) })
	Next(t, watch.Events())
	cluster.Restart("1")
	wait()
	records := Must(state.List(ctx, ""))(t)
	Equal(t, len(records), writes)
	for _, record := range records {
		Equal(t, record.Version.Number, 1)
	}
}

func TestSlowAnIdleSessionIsKeptAlive(t *testing.T) {
	cluster, observer := single(t)
	ctx, config := Context(t), cluster.Config()
	config.SessionTTL = 6 * time.Second
	Must(Connect(t, config).State().Put(ctx, "open the session", nil))(t)
	// This lease ends after the session would.
	clock := Must(pb.NewLeaseClient(observer).Grant(ctx, &pb.GrantLeaseRequest{TtlMs: 7000}))(t)
	Must(observer.WithLease(clock.Id).State().Put(ctx, "clock", nil))(t)
	Eventually(t, "the time is over", func() bool { return ErrorOf(observer.State().Get(ctx, "clock")) != nil })
	Must(observer.State().Put(ctx, "tick", nil))(t)
	Equal(t, Must(pb.NewClusterClient(observer).Status(ctx, &pb.StatusRequest{}))(t).Sessions, 2)
}
