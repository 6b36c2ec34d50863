package storage

import (
	"context"
	"errors"
	"time"

	pb "meshstore/meshstorev1"
)

// LocalIdentity identifies the topology node that an application runs as.
type LocalIdentity struct {
	IdentityID string `json:"identity_id"`
}

// MeshInfo is a mesh of the topology.
type MeshInfo struct {
	MeshID          string `json:"mesh_id"`
	MeshName        string `json:"mesh_name"`
	MeshDescription string `json:"mesh_description"`
	// AllowJoin is false if the mesh is closed. Joining may still need a key.
	AllowJoin bool      `json:"allow_join"`
	Status    string    `json:"status"`
	Created   time.Time `json:"created"`
	Updated   time.Time `json:"updated"`
}

// NodeInfo is a node of the topology.
type NodeInfo struct {
	NodeID          string `json:"node_id"`
	NodeName        string `json:"node_name"`
	NodeDescription string `json:"node_description"`
	NodePlatform    string `json:"node_platform"`
	NodeVersion     string `json:"node_version"`
	// RegionID is nil if the node is in no region.
	RegionID  *string   `json:"region_id"`
	IPAddress string    `json:"ip_address"`
	Port      int       `json:"port"`
	Status    string    `json:"status"`
	Created   time.Time `json:"created"`
	Updated   time.Time `json:"updated"`
}

// RouteInfo is a configured route of the topology.
type RouteInfo struct {
	RouteID            string `json:"route_id"`
	SourceNodeID       string `json:"source_node_id"`
	TargetNodeID       string `json:"target_node_id"`
	RouteBidirectional bool   `json:"route_bidirectional"`
	// RouteLatency is in milliseconds, and RouteBandwidth in megabits per second.
	RouteLatency   float64   `json:"route_latency"`
	RouteBandwidth float64   `json:"route_bandwidth"`
	RouteCost      int       `json:"route_cost"`
	Status         string    `json:"status"`
	Created        time.Time `json:"created"`
	Updated        time.Time `json:"updated"`
}

func (s *store) GetLocalIdentity(ctx context.Context) (*LocalIdentity, error) {
	node, err := s.localNode(ctx)
	if node == nil {
		return nil, s.report(err, "get the local identity")
	}
	return &LocalIdentity{IdentityID: node.NodeId}, nil
}

// localNode returns nil if this application does not run as a topology node.
func (s *store) localNode(ctx context.Context) (*pb.NodeInfo, error) {
	if s.config.Node != "" {
		return s.showNode(ctx, &pb.ShowNodeRequest{NodeName: s.config.Node})
	}
	first := s.client.At(s.client.Endpoints()[0])
	identity, err := pb.NewTopologyClient(first).GetLocalIdentity(ctx, &pb.GetLocalIdentityRequest{})
	if identity.GetIdentityId() == "" {
		return nil, err
	}
	return s.showNode(ctx, &pb.ShowNodeRequest{NodeId: identity.IdentityId})
}

func (s *store) showNode(ctx context.Context, request *pb.ShowNodeRequest) (*pb.NodeInfo, error) {
	shown, err := pb.NewTopologyClient(s.client).ShowNode(ctx, request)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return shown.GetNode(), err
}

func (s *store) GetMeshInfo(ctx context.Context) (*MeshInfo, error) {
	mesh, err := s.localMesh(ctx)
	if mesh == nil {
		return nil, s.report(err, "get the mesh")
	}
	created, updated := times(mesh.Version)
	return &MeshInfo{
		MeshID: mesh.MeshId, MeshName: mesh.MeshName, MeshDescription: mesh.MeshDescription,
		AllowJoin: mesh.AllowJoin != "CLOSED", Status: mesh.Status, Created: created, Updated: updated,
	}, nil
}

// localMesh returns nil if there is no mesh, or if the configured node is in none.
func (s *store) localMesh(ctx context.Context) (*pb.MeshInfo, error) {
	topology := pb.NewTopologyClient(s.client)
	if s.config.Node == "" {
		listed, err := topology.ListMeshes(ctx, &pb.ListMeshesRequest{Page: &pb.PageRequest{Limit: 2}})
		switch len(listed.GetMeshes()) {
		case 0:
			return nil, err
		case 1:
			return listed.Meshes[0], nil
		}
	}
	node, err := s.localNode(ctx)
	if err == nil && node == nil && s.config.Node == "" {
		err = invalid("Node", "the cluster has several meshes; set Config.Node to say in which this program is")
	}
	if node == nil {
		return nil, err
	}
	shown, err := topology.ShowMesh(ctx, &pb.ShowMeshRequest{MeshId: node.MeshId})
	return shown.GetMesh(), err
}

func (s *store) GetNodeInfo(ctx context.Context, nodeID string) (*NodeInfo, error) {
	if nodeID == "" {
		return nil, invalid("nodeID", "node ID cannot be empty")
	}
	node, err := s.showNode(ctx, &pb.ShowNodeRequest{NodeId: nodeID})
	if node == nil {
		return nil, s.report(err, "get node %q", nodeID)
	}
	created, updated := times(node.Version)
	info := &NodeInfo{
		NodeID: node.NodeId, NodeName: node.NodeName, NodeDescription: node.NodeDescription, NodePlatform: node.NodePlatform,
		NodeVersion: node.NodeVersion, IPAddress: node.IpAddress, Port: int(node.Port), Status: node.Status,
		Created: created, Updated: updated,
	}
	if node.RegionId != "" {
		info.RegionID = &node.RegionId
	}
	return info, nil
}

func (s *store) GetRoutesForNode(ctx context.Context, nodeID string) ([]*RouteInfo, error) {
	if nodeID == "" {
		return nil, invalid("nodeID", "node ID cannot be empty")
	}
	listed, err := pb.NewTopologyClient(s.client).GetRoutesForNode(ctx, &pb.GetRoutesForNodeRequest{NodeId: nodeID})
	if err != nil {
		return nil, s.report(err, "get the routes of node %q", nodeID)
	}
	routes := []*RouteInfo{}
	for _, route := range listed.Routes {
		// The store also returns the bidirectional routes that end at the node.
		if route.SourceNodeId != nodeID {
			continue
		}
		created, updated := times(route.Version)
		routes = append(routes, &RouteInfo{
			RouteID: route.RouteId, SourceNodeID: route.SourceNodeId, TargetNodeID: route.TargetNodeId,
			RouteBidirectional: route.Bidirectional, RouteLatency: route.Latency, RouteBandwidth: route.Bandwidth,
			RouteCost: int(route.Cost), Status: route.Status, Created: created, Updated: updated,
		})
	}
	return routes, nil
}

func times(version *pb.Version) (created, updated time.Time) {
	return time.UnixMilli(int64(version.GetCreatedAtMs())), time.UnixMilli(int64(version.GetUpdatedAtMs()))
}
