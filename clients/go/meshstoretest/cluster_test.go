package meshstoretest

import (
	"context"
	"strings"
	"testing"
	"time"
)

// The CLI's tests cover the effects of the faults.
func TestEveryFaultReachesTheCluster(t *testing.T) {
	cluster := Start(t, Options{Nodes: 3, TLS: true, Settings: []string{"storage.engine=memory"}})
	cluster.Remove(cluster.Add())
	old := cluster.Leader()
	cluster.Partition(old)
	if cluster.Leader() == old {
		t.Errorf("node %s still leads", old)
	}
	cluster.Partition("1", "2", "3")
	cluster.PartitionOneWay("1,2", Clients)
	for _, fault := range []func(Nodes){cluster.Pause, cluster.Resume, cluster.Kill, cluster.FillDisk, cluster.Restart} {
		fault("1")
	}
	for _, fault := range []func(Nodes, time.Duration){cluster.Delay, cluster.SlowDisk, cluster.Lag} {
		fault("2", 20*time.Millisecond)
	}
	cluster.Skew("3", -time.Minute)
	cluster.DropAnswers("3", 50)
	cluster.Heal()
	state := cluster.Client().WithDeadline(time.Minute).State()
	cluster.Chaos(7, func() {
		_, err := state.Put(context.Background(), "greeting", []byte("hello"))
		cluster.check(err)
	})

	timeline := cluster.Run("timeline")
	for _, command := range []string{
		"add 4", "remove 4", "partition 1 2 3", "partition 1,2 clients --one-way", "pause 1", "resume 1", "kill 1", "fill-disk 1",
		"restart 1", "delay 2 20ms", "slow-disk 2 20ms", "lag 2 20ms", "skew 3 -1m", "drop-answers 3 --percent 50", "chaos --seed 7",
	} {
		if !strings.Contains(timeline, command) {
			t.Errorf("the timeline lacks %q", command)
		}
	}
}
