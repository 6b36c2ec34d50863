// The cache file of an engine: a checksum followed by a GraphCache message of presence.proto. The clients of all languages share
// this format.
//
// The path may name another file by mistake. So a file is read or replaced only if it is empty or begins like a cache. It is
// replaced by a rename after a sync, so that a crash of the machine cannot make it unrecognisable.
//
// The file is written only when its content changes. The store confirms that content every few seconds, and the time of that goes
// into a second file of 12 bytes. That is not synced: losing it only makes the graph seem older.

package meshstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

const (
	// cacheHeadBytes is enough for the checksum and the names of the mesh and the node.
	cacheHeadBytes = 1024
	// The protobuf tags of the fields mesh, node and confirmed_at_ms, with which every cache begins.
	meshTag = 0x0a
	nodeTag = 0x12
	timeTag = 0x18
	// confirmationBytes is the size of a confirmation: the checksum of the cache file, and a time.
	confirmationBytes = crc32.Size + 8
)

var errDamagedCache = errors.New("it is damaged")

// cacheFile is the file of one node of a mesh. It is not safe for concurrent reads and updates.
type cacheFile struct {
	path, mesh, node string
	// held is a snapshot with the content of the file, and checksum is that of the file. held is nil if they are unknown.
	held     *snapshot
	checksum uint32
}

// checkReplaceable checks that the path is free for a cache.
func (f *cacheFile) checkReplaceable() error {
	info, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return errors.New("it is not a regular file")
	}
	head, err := readHead(f.path, cacheHeadBytes)
	if err == nil && len(head) > 0 && !beginsLikeCache(head) {
		return errors.New("it holds other data")
	}
	return err
}

func beginsLikeCache(head []byte) bool {
	if len(head) < crc32.Size {
		return false
	}
	rest := skipName(skipName(head[crc32.Size:], meshTag), nodeTag)
	return len(rest) > 0 && rest[0] == timeTag
}

// skipName returns the bytes after a string field, or nil unless they begin with a whole field that has this tag.
func skipName(message []byte, tag byte) []byte {
	if len(message) == 0 || message[0] != tag {
		return nil
	}
	_, length := protowire.ConsumeBytes(message[1:])
	if length < 0 {
		return nil
	}
	return message[1+length:]
}

// read reads a file that has passed checkReplaceable. It returns nil if there is none.
func (f *cacheFile) read() (*snapshot, error) {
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
	f.checksum = binary.BigEndian.Uint32(content)
	confirmedMs := cache.ConfirmedAtMs
	if later := f.readConfirmation(); later > confirmedMs {
		confirmedMs = later
	}
	listed := listing{services: servicesByNode{}, confirmed: time.UnixMilli(0).Add(fromMillis(confirmedMs))}
	for _, node := range cache.Services {
		listed.services[node.NodeId] = node
	}
	f.held = &snapshot{graph: graphFrom(cache.Graph).freeze(cache.Graph.MeshId, f.node), listing: listed}
	return f.held, nil
}

func (f *cacheFile) confirmationPath() string { return f.path + ".meshstore-confirmed" }

// readConfirmation returns when the content of the file was last confirmed, or 0 if that is not known.
func (f *cacheFile) readConfirmation() uint64 {
	confirmation, err := readHead(f.confirmationPath(), confirmationBytes)
	if err != nil || len(confirmation) < confirmationBytes || binary.BigEndian.Uint32(confirmation) != f.checksum {
		return 0
	}
	return binary.BigEndian.Uint64(confirmation[crc32.Size:])
}

// update writes the file if it has other content or is gone, and otherwise only confirms it.
func (f *cacheFile) update(latest *snapshot) error {
	if _, err := os.Stat(f.path); err != nil || f.held == nil || !hasSameContent(f.held, latest) {
		return f.write(latest)
	}
	f.held = latest
	confirmation := binary.BigEndian.AppendUint32(nil, f.checksum)
	confirmation = binary.BigEndian.AppendUint64(confirmation, uint64(latest.confirmed.UnixMilli()))
	file, err := os.OpenFile(f.confirmationPath(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(confirmation)
	return firstError(err, file.Close())
}

// hasSameContent ignores revisions and times.
func hasSameContent(a, b *snapshot) bool {
	if a.graph == b.graph && equalMaps(a.services, b.services) {
		return true
	}
	content := func(of *snapshot) *pb.GraphCache {
		graph := of.graph.proto()
		graph.Header = nil
		return &pb.GraphCache{Graph: graph, Services: sortedValues(of.services)}
	}
	return proto.Equal(content(a), content(b))
}

func (f *cacheFile) write(latest *snapshot) error {
	message, err := proto.Marshal(&pb.GraphCache{
		Mesh: f.mesh, Node: f.node, ConfirmedAtMs: uint64(latest.confirmed.UnixMilli()),
		Graph: latest.graph.proto(), Services: sortedValues(latest.services),
	})
	if err != nil {
		return err
	}
	checksum := crc32.Checksum(message, castagnoli)
	if err := f.checkReplaceable(); err != nil {
		return err
	}
	temporary := f.path + ".meshstore-tmp"
	if err := writeSynced(temporary, append(binary.BigEndian.AppendUint32(nil, checksum), message...)); err != nil {
		return err
	}
	if err := os.Rename(temporary, f.path); err != nil {
		return err
	}
	f.held, f.checksum = latest, checksum
	return nil
}

func writeSynced(path string, content []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Write(content); err != nil {
		return err
	}
	return file.Sync()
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
