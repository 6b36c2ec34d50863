package meshstore_test

import (
	"fmt"
	"math"
	"math/rand"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

// randomMesh has few different weights, so that many paths are equally short, and some weights that must be rounded or limited.
func randomMesh(random *rand.Rand, name string, nodes []string) *pb.TopologySpec {
	status := func() *string {
		return proto.String([]string{"STOPPING", "HEALTHY", "UNHEALTHY", "PENDING", "STOPPED", "ACTIVE", "HEALTHY"}[random.Intn(7)])
	}
	spec := MeshSpec(name, nodes)
	for _, node := range spec.Nodes {
		node.Fields.Status = status()
	}
	density := 0.15 + 0.3*random.Float64()
	for _, source := range nodes {
		for _, target := range nodes {
			if source != target && random.Float64() < density {
				spec.Routes = append(spec.Routes, &pb.RouteSpec{Source: source, Target: target, Fields: &pb.RouteFields{
					Bidirectional: proto.Bool(random.Intn(2) == 0),
					Cost:          proto.Int64([]int64{0, 1, 1, 2, 2, 3, math.MaxUint32}[random.Intn(7)]),
					Latency:       proto.Float64([]float64{0, 0.0015, 1, 1, 2, 1.0005, 1e12}[random.Intn(7)]),
					Status:        status(),
				}})
			}
		}
	}
	return spec
}

func randomLinks(random *rand.Rand, from string, nodes []string) []meshstore.Link {
	var links []meshstore.Link
	for _, peer := range nodes {
		if peer != from && random.Intn(3) > 0 {
			links = append(links, meshstore.Link{Peer: peer, Up: random.Intn(8) > 0, Latency: time.Duration(random.Intn(3)) * time.Millisecond})
		}
	}
	return links
}

// The same engines live through all graphs, so their paths come from changes and not only from a snapshot.
func TestLocalPathsEqualThoseOfTheStore(t *testing.T) {
	_, client := single(t)
	ctx, seed := Context(t), time.Now().UnixNano()
	t.Log("seed", seed)
	random := rand.New(rand.NewSource(seed))
	nodes := []string{"a", "B", "a1", "é", "z", "10", "9", "m", "n", "o"}
	engines, metrics := map[string]*meshstore.Engine{}, map[string]meshstore.Metric{}
	compared, severalHops := 0, 0

	for round := 0; round < 25; round++ {
		ApplyMesh(t, client, randomMesh(random, "other", []string{"x", "y"}))
		ApplyMesh(t, client, randomMesh(random, "mesh", nodes))
		for _, node := range nodes {
			if engine := engines[node]; engine != nil && random.Intn(8) == 0 {
				Check(t, engine.Close())
				delete(engines, node)
			} else if engine == nil && random.Intn(4) > 0 {
				metrics[node] = meshstore.Metric(random.Intn(2))
				config := meshstore.EngineConfig{Mesh: "mesh", Node: node, TTL: time.Hour, Metric: metrics[node]}
				engines[node] = Must(client.JoinConfig(ctx, config))(t)
			}
			if engine := engines[node]; engine != nil {
				Check(t, engine.ReportLinks(ctx, randomLinks(random, node, nodes)...))
			}
		}
		// An engine that has seen this change has seen all of the round.
		marked := Node(t, client, "a")
		last := Must(pb.NewTopologyClient(client).ModifyNode(ctx, &pb.ModifyNodeRequest{
			MeshId: marked.MeshId, NodeId: marked.NodeId, Fields: &pb.NodeFields{NodeDescription: proto.String(fmt.Sprint(round))},
		}))(t).Revision

		for node, engine := range engines {
			Eventually(t, "the engine has seen all changes", func() bool { return engine.Paths().Revision() >= last })
			request := &pb.PathsRequest{From: node}
			if metrics[node] == meshstore.ByLatency {
				request.Metric = pb.PathsRequest_LATENCY
			}
			var want []meshstore.Path
			for _, path := range Must(pb.NewPresenceClient(client).Paths(ctx, request))(t).Paths {
				want = append(want, meshstore.Path{To: path.To, Cost: path.Cost, NextHops: path.NextHops, Nodes: path.Nodes})
				compared++
				if len(path.NextHops) > 1 {
					severalHops++
				}
			}
			Equal(t, engine.Paths().All(), want)
		}
	}
	t.Log(compared, "paths compared,", severalHops, "with several next hops")
	if compared < 100 || severalHops == 0 {
		t.Fatal("the graphs were too simple to show anything")
	}
}
