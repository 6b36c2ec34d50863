// The cache file of an engine: a checksum followed by a GraphCache message of presence.proto. The clients of all languages share
// this format.
//
// It is replaced by a rename, and not synced: after a crash of the machine it may be stale or corrupt, and both are handled.

package meshstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"time"

	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

var errDamagedCache = errors.New("it is damaged")

// cacheFile is the file of one node of a mesh.
type cacheFile struct {
	path, mesh, node string
}

// read returns nil if there is no file.
func (f cacheFile) read() (*snapshot, error) {
	content, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(content) < crc32.Size || binary.BigEndian.Uint32(content) != crc32.Checksum(content[crc32.Size:], castagnoli) {
		return nil, errDamagedCache
	}
	var cache pb.GraphCache
	if proto.Unmarshal(content[crc32.Size:], &cache) != nil || cache.Graph.GetHeader() == nil {
		return nil, errDamagedCache
	}
	if cache.Mesh != f.mesh || cache.Node != f.node {
		return nil, fmt.Errorf("it belongs to the node %q of the mesh %q", cache.Node, cache.Mesh)
	}
	listed := listing{services: servicesByNode{}, confirmed: time.UnixMilli(0).Add(fromMillis(cache.ConfirmedAtMs))}
	for _, node := range cache.Services {
		listed.services[node.NodeId] = node
	}
	return &snapshot{graph: graphFrom(cache.Graph).freeze(cache.Graph.MeshId, f.node), listing: listed}, nil
}

func (f cacheFile) write(latest *snapshot) error {
	message, err := proto.Marshal(&pb.GraphCache{
		Mesh: f.mesh, Node: f.node, ConfirmedAtMs: uint64(latest.confirmed.UnixMilli()),
		Graph: latest.graph.proto(), Services: sortedValues(latest.services),
	})
	if err != nil {
		return err
	}
	checksum := binary.BigEndian.AppendUint32(nil, crc32.Checksum(message, castagnoli))
	temporary := f.path + ".tmp"
	if err := os.WriteFile(temporary, append(checksum, message...), 0o666); err != nil {
		return err
	}
	return os.Rename(temporary, f.path)
}

func graphFrom(shown *pb.ShowGraphResponse) *graph {
	items := map[string]*pb.GraphChange{}
	for _, node := range shown.Nodes {
		items[node.NodeId] = &pb.GraphChange{Item: &pb.GraphChange_Node{Node: node}}
	}
	for _, route := range shown.Routes {
		items[route.RouteId] = &pb.GraphChange{Item: &pb.GraphChange_Route{Route: route}}
	}
	for _, presence := range shown.Presences {
		items[presencePrefix+presence.NodeId] = &pb.GraphChange{Item: &pb.GraphChange_Presence{Presence: presence}}
	}
	for _, links := range shown.Links {
		items[linksPrefix+links.NodeId] = &pb.GraphChange{Item: &pb.GraphChange_Links{Links: links}}
	}
	return &graph{revision: shown.Header.Revision, items: items}
}

func (g *frozenGraph) proto() *pb.ShowGraphResponse {
	shown := &pb.ShowGraphResponse{Header: &pb.ReadHeader{Revision: g.revision}, MeshId: g.meshID}
	for _, change := range sortedValues(g.items) {
		switch item := change.Item.(type) {
		case *pb.GraphChange_Node:
			shown.Nodes = append(shown.Nodes, item.Node)
		case *pb.GraphChange_Route:
			// The watch also sends the routes of other meshes.
			if g.items[item.Route.SourceNodeId] != nil {
				shown.Routes = append(shown.Routes, item.Route)
			}
		case *pb.GraphChange_Presence:
			shown.Presences = append(shown.Presences, item.Presence)
		case *pb.GraphChange_Links:
			shown.Links = append(shown.Links, item.Links)
		}
	}
	return shown
}
