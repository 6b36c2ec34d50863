package meshstore_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

func TestAWatchResumesWithoutGapOrRepeat(t *testing.T) {
	cluster, writer := single(t)
	ctx := Context(t)
	config, proxies := behindProxies(t, cluster)
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	watch := Must(Connect(t, config).State().Watch(watching, "", meshstore.Now()))(t)
	for round := 0; round < 3; round++ {
		// The first write is in flight when the connection breaks, and the second is made while there is none.
		first := Must(writer.State().Put(ctx, "k", nil))(t)
		proxies[0].Cut()
		second := Must(writer.State().Put(ctx, "k", nil))(t)
		proxies[0].Heal()
		for _, revision := range []uint64{first, second} {
			event := Next(t, watch.Events())
			Equal(t, []any{event.Revision, event.Snapshot}, []any{revision, false})
		}
	}
	cancel()
	Equal(t, Next(t, watch.Events()).Revision, 0)
	Fails(t, watch.Err(), context.Canceled)
}

func TestLargeEventsArriveWhole(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	var ops []meshstore.Op
	for i := 0; i < 5; i++ {
		ops = append(ops, client.State().PutOp(fmt.Sprint(i), randomBytes(600<<10)))
	}
	revision := Must(client.Apply(ctx, ops...))(t)
	for snapshot, start := range map[bool]meshstore.Start{true: meshstore.Current(), false: meshstore.After(revision - 1)} {
		event := Next(t, Must(client.State().Watch(ctx, "", start))(t).Events())
		Equal(t, []any{event.Revision, event.Snapshot, len(event.Changes)}, []any{revision, snapshot, 5})
	}
}

func TestAWatchThatHasMissedTooMuchGetsASnapshot(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{Settings: []string{"limits.watch_mib=1"}}), Context(t)
	writer := cluster.Client()
	config, proxies := behindProxies(t, cluster)
	early := Must(writer.State().Put(ctx, "deleted", nil))(t)
	watch := Must(Connect(t, config).State().Watch(ctx, "", meshstore.Current()))(t)
	Equal(t, Next(t, watch.Events()).Changes[0].Key, "deleted")

	proxies[0].Cut()
	Must(writer.State().Delete(ctx, "deleted"))(t)
	var err error
	Eventually(t, "the node has forgotten the deletion", func() bool {
		Must(writer.State().Put(ctx, "large", randomBytes(500<<10)))(t)
		var late *meshstore.Watch[meshstore.Change[meshstore.Record]]
		if late, err = writer.State().Watch(ctx, "", meshstore.After(early)); err == nil {
			late.Close()
		}
		return err != nil
	})
	Fails(t, err, meshstore.ErrNoLongerCovered)
	proxies[0].Heal()

	event := Next(t, watch.Events())
	Equal(t, []any{event.Snapshot, len(event.Changes), event.Changes[0].Key}, []any{true, 1, "large"})
	revision := Must(writer.State().Put(ctx, "next", nil))(t)
	Equal(t, Next(t, watch.Events()).Revision, revision)
}

func TestAStaleWatchEndsWhenNoNodeIsFreshEnough(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{}), Context(t)
	cluster.AddLearner()
	client := cluster.Client().WithRead(meshstore.Stale(time.Second)).WithDeadline(2 * time.Second)
	var watch *meshstore.Watch[meshstore.Change[meshstore.Record]]
	Eventually(t, "the watch has begun", func() bool {
		watch, _ = client.State().Watch(ctx, "", meshstore.Now())
		return watch != nil
	})
	cluster.Kill("1")
	Next(t, watch.Events())
	Fails(t, watch.Err(), meshstore.ErrTooStale)
}

func TestAWatchOfAReplacedClusterGetsASnapshot(t *testing.T) {
	cluster, client := single(t)
	ctx := Context(t)
	for i := 0; i < 20; i++ {
		Must(client.State().Put(ctx, "old", nil))(t)
	}
	watch := Must(client.State().Watch(ctx, "", meshstore.Now()))(t)
	cluster.Kill("1")
	Check(t, os.RemoveAll(filepath.Join(cluster.Dir, "node-1")))
	cluster.Restart("1")

	event := Next(t, watch.Events())
	Equal(t, []any{event.Snapshot, len(event.Changes)}, []any{true, 0})
	// The session is gone, too. The write is made in a new one.
	revision := Must(client.State().Put(ctx, "new", nil))(t)
	Equal(t, Next(t, watch.Events()).Revision, revision)
}

func TestSlowAWatchReturnsToTheNearNode(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{}), Context(t)
	cluster.AddLearner()
	writer := cluster.Client()
	config, proxies := behindProxies(t, cluster)
	far, near := proxies[0], proxies[1]
	far.Delay(100 * time.Millisecond)
	client := Connect(t, config)
	near.Cut()
	watch := Must(client.State().Watch(ctx, "", meshstore.Now()))(t)
	near.Heal()
	Eventually(t, "a change comes from the near node", func() bool {
		const size = 50 << 10
		before := near.Answered()
		revision := Must(writer.State().Put(ctx, "k", make([]byte, size)))(t)
		Equal(t, Next(t, watch.Events()).Revision, revision)
		return near.Answered()-before >= size
	})
}
