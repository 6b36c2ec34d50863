// What running engines report about the topology that they have applied.

package meshstore_test

import (
	"path/filepath"
	"testing"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

func TestAnEngineWithAGraphConvergesOnlyWhenItHasTheChange(t *testing.T) {
	cluster, client := single(t)
	ctx := Context(t)
	revision := square(t, client)
	config, proxies := behindProxies(t, cluster)
	a := startEngine(t, Connect(t, config), "a", meshstore.EngineOptions{Cache: filepath.Join(t.TempDir(), "a.graph")})
	node := Node(t, client, "a")
	request := &pb.ShowAppliedRequest{Nodes: &pb.NodeSelector{MeshId: node.MeshId, NodeIds: []string{node.NodeId}}}
	applied := func() *pb.AppliedInfo {
		return Must(pb.NewTopologyClient(client).ShowApplied(ctx, request))(t).Nodes[0]
	}
	// Until its first report the engine has no graph, and counts as current since its join.
	joinedAtMs := Must(pb.NewPresenceClient(client).Show(ctx, &pb.ShowPresenceRequest{Node: "a"}))(t).Presence.SinceMs
	Eventually(t, "the engine has reported", func() bool { return applied().ReportedAtMs > joinedAtMs && applied().Revision >= revision })

	proxies[0].Cut()
	revision = ApplyMesh(t, client, MeshSpec("mesh", []string{"a", "b", "c", "d"}, Route("a", "d", 1)))
	Equal(t, applied().Revision < revision, true)
	proxies[0].Heal()
	Eventually(t, "the engine has applied the change", func() bool { return applied().Revision >= revision })
	Equal(t, Must(a.Paths(ctx))(t).Neighbours(), []string{"d"})

	// A change that only removes a route counts, too.
	revision = ApplyMesh(t, client, MeshSpec("mesh", []string{"a", "b", "c", "d"}))
	Eventually(t, "the engine has applied the removal", func() bool { return applied().Revision >= revision })
}
