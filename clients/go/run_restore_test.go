// Engines whose store is restored from a backup.

package meshstore_test

import (
	"path/filepath"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

func TestEnginesNoticeARestore(t *testing.T) {
	cluster, client := single(t)
	ctx := Context(t)
	archive := subscriber(t, client)
	notices := make(chan string, 10)
	noting := func(name string, options meshstore.EngineOptions) meshstore.EngineOptions {
		options.OnRestored = func() { notices <- name }
		options.Logger = new(warnings).logger()
		return options
	}
	site := newSite(t)
	site.options = noting("outbox", site.options)
	site.drain(t, client)
	withCache := noting("cache", meshstore.EngineOptions{Cache: filepath.Join(t.TempDir(), "b.graph")})
	runOnce := func(node string, options meshstore.EngineOptions) {
		engine := startEngine(t, client, node, options)
		token := Must(pb.NewPresenceClient(client).Show(ctx, &pb.ShowPresenceRequest{Node: node}))(t).Presence.Token
		Eventually(t, "the graph is current", func() bool { return Must(engine.Paths(ctx))(t).Revision() >= token })
		engine.stop()
		engine.endsAs(t, meshstore.Stopped)
	}
	runOnce("b", withCache)
	// This presence is in the backup, so only a renewal can tell its engine.
	config := meshstore.EngineConfig{Mesh: "mesh", Node: "c", TTL: 15 * time.Second}
	running := launch(t, Must(cluster.Client().EngineRunner(config, noting("running", meshstore.EngineOptions{})))(t))
	Check(t, running.Ready(ctx))
	cluster.Command("backup", "create", "monday.backup")
	Check(t, running.Advertise(meshstore.Service{Name: "billing"}))
	Check(t, running.Ready(ctx))
	site.fill(t, "waiting")
	Equal(t, len(notices), 0)

	cluster.Kill("1")
	cluster.Command("backup", "restore", "monday.backup", "--config=dev.toml", "--node=1", "--data=node-1", "--set-aside")
	cluster.Restart("1")
	Equal(t, Next(t, notices), "running")
	Equal(t, Must(running.RequestService(ctx, "billing", nil, Patience))(t).From, "c")
	site.drain(t, client)
	Equal(t, Next(t, notices), "outbox")
	Equal(t, takeAll(t, archive), []string{"waiting"})
	runOnce("b", withCache)
	Equal(t, Next(t, notices), "cache")

	// Each is told once, and an engine without a past is not told.
	site.drain(t, client)
	runOnce("b", withCache)
	runOnce("d", noting("new", meshstore.EngineOptions{}))
	Equal(t, len(notices), 0)
}
