package testcluster

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"meshstore"
	pb "meshstore/meshstorev1"
)

// Route is a bidirectional route between two nodes.
func Route(source, target string, cost int64) *pb.RouteSpec {
	return &pb.RouteSpec{Source: source, Target: target, Fields: &pb.RouteFields{Bidirectional: proto.Bool(true), Cost: &cost}}
}

// MeshSpec is the specification of an open mesh.
func MeshSpec(mesh string, nodes []string, routes ...*pb.RouteSpec) *pb.TopologySpec {
	spec := &pb.TopologySpec{Mesh: &pb.MeshFields{MeshName: &mesh, AllowJoin: proto.String("OPEN")}, Routes: routes}
	for _, node := range nodes {
		fields := &pb.NodeFields{NodeName: proto.String(node), IpAddress: proto.String("node.example")}
		spec.Nodes = append(spec.Nodes, &pb.NodeSpec{Fields: fields})
	}
	return spec
}

// ApplyMesh makes a mesh match a specification, and returns the revision.
func ApplyMesh(t testing.TB, client *meshstore.Client, spec *pb.TopologySpec) uint64 {
	t.Helper()
	return Must(pb.NewTopologyClient(client).Apply(Context(t), &pb.ApplyRequest{Spec: spec}))(t).Revision
}

// Node returns a node of the topology by its name.
func Node(t testing.TB, client *meshstore.Client, name string) *pb.NodeInfo {
	t.Helper()
	return Must(pb.NewTopologyClient(client).ShowNode(Context(t), &pb.ShowNodeRequest{NodeName: name}))(t).Node
}
