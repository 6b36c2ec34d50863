package meshstore

import (
	"container/heap"
	"math"
	"sort"

	pb "meshstore/meshstorev1"
)

// drained is the status of a node that carries no transit traffic, and of a route that carries nothing.
const drained = "STATUS_STOPPING"

// The keys of a graph's presences and link reports are these prefixes and the id of the node.
const (
	presencePrefix = "presence/"
	linksPrefix    = "links/"
)

// Metric selects the weight that shortest paths minimise.
type Metric int

const (
	// ByCost adds the configured costs of the routes.
	ByCost Metric = iota
	// ByLatency adds the reported latencies in microseconds, or the configured ones where none is reported.
	ByLatency
)

// Path is the shortest path to one node.
type Path struct {
	To string
	// Cost is the sum of the costs, or of the latencies in microseconds.
	Cost uint64
	// NextHops are all neighbours that lie on a shortest path, ordered by name.
	NextHops []string
	// Nodes are the names along one shortest path, including both ends.
	Nodes []string
}

// Paths are the shortest paths from one node at one revision, over configured routes between present nodes whose links are up. They
// follow the rules of the Presence.Paths RPC, and match its result.
type Paths struct {
	revision   uint64
	neighbours []string
	reached    map[string]*reachedNode
	changed    chan struct{}
}

type reachedNode struct {
	cost     uint64
	nextHops []string
	// previous is the node before this one on the first shortest path; "" at the start.
	previous string
}

// Revision returns the revision of the store at which the graph last changed, or was loaded.
func (p *Paths) Revision() uint64 { return p.revision }

// Changed is closed when the graph has changed, so that the engine may have other paths.
func (p *Paths) Changed() <-chan struct{} { return p.changed }

// Neighbours returns the nodes that this node has a configured route to, whether or not it is up, ordered by name.
func (p *Paths) Neighbours() []string { return append([]string(nil), p.neighbours...) }

// NextHop returns the first neighbour on the path to a node. It returns false if the destination is unreachable or is this node.
func (p *Paths) NextHop(to string) (string, bool) {
	if node := p.reached[to]; node != nil && len(node.nextHops) > 0 {
		return node.nextHops[0], true
	}
	return "", false
}

// To returns the path to a node, and false if there is none. The path to this node has no next hop.
func (p *Paths) To(to string) (Path, bool) {
	node := p.reached[to]
	if node == nil {
		return Path{}, false
	}
	path := Path{To: to, Cost: node.cost, NextHops: append([]string(nil), node.nextHops...)}
	for name := to; name != ""; name = p.reached[name].previous {
		path.Nodes = append(path.Nodes, name)
	}
	for i, j := 0, len(path.Nodes)-1; i < j; i, j = i+1, j-1 {
		path.Nodes[i], path.Nodes[j] = path.Nodes[j], path.Nodes[i]
	}
	return path, true
}

// All returns the paths to all other nodes that can be reached, ordered by name.
func (p *Paths) All() []Path {
	var all []Path
	for _, name := range sortedKeys(p.reached) {
		if path, _ := p.To(name); len(path.NextHops) > 0 {
			all = append(all, path)
		}
	}
	return all
}

// graph is a local copy of a mesh's nodes, routes, presences and link reports. A watch keeps it up to date.
type graph struct {
	revision uint64
	items    map[string]*pb.GraphChange
}

func (g *graph) apply(event Event[*pb.WatchChange]) {
	if event.Snapshot {
		g.items = map[string]*pb.GraphChange{}
	}
	g.revision = event.Revision
	for _, change := range event.Changes {
		if item := change.GetGraph(); item.GetItem() == nil {
			delete(g.items, item.GetKey())
		} else {
			g.items[item.Key] = item
		}
	}
}

func (g *graph) presenceOf(nodeID string) *pb.PresenceInfo {
	return g.items[presencePrefix+nodeID].GetPresence()
}

// isPresent reports whether the node with this name is present.
func (g *graph) isPresent(name string) bool {
	for id, item := range g.items {
		if node := item.GetNode(); node != nil && node.NodeName == name {
			return g.presenceOf(id) != nil
		}
	}
	return false
}

// report returns what one node reports about its link to another, or nil.
func (g *graph) report(from, about *pb.NodeInfo) *pb.LinkReport {
	links := g.items[linksPrefix+from.NodeId].GetLinks().GetLinks()
	at := sort.Search(len(links), func(i int) bool { return links[i].Peer >= about.NodeName })
	if at < len(links) && links[at].Peer == about.NodeName {
		return links[at]
	}
	return nil
}

// weight returns the weight of the hop that a route offers from one of its ends to the other, and whether the hop is usable.
func (g *graph) weight(route *pb.RouteInfo, from, to *pb.NodeInfo, metric Metric) (uint64, bool) {
	if route.Status == drained || g.presenceOf(from.NodeId) == nil || g.presenceOf(to.NodeId) == nil {
		return 0, false
	}
	forth, back := g.report(from, to), g.report(to, from)
	if forth == nil && back == nil || forth != nil && !forth.Up || back != nil && !back.Up {
		return 0, false
	}
	var weight float64
	switch {
	case metric == ByCost:
		weight = float64(route.Cost)
	case forth != nil && forth.LatencyUs != nil:
		weight = float64(*forth.LatencyUs)
	case back != nil && back.LatencyUs != nil:
		weight = float64(*back.LatencyUs)
	default:
		// The conversion rounds the product. Without it some processors would round only the sum, and differ from the store.
		weight = math.Floor(float64(route.Latency*1000) + 0.5)
	}
	return uint64(math.Max(1, math.Min(weight, math.MaxUint32))), true
}

// hops holds the weights of the usable hops, keyed by source name and then by target name.
type hops map[string]map[string]uint64

func (g *graph) paths(start string, metric Metric) *Paths {
	usable, neighbours := hops{}, map[string]bool{}
	offer := func(route *pb.RouteInfo, from, to *pb.NodeInfo) {
		if from.NodeName == start {
			neighbours[to.NodeName] = true
		} else if from.Status == drained {
			return
		}
		weight, counts := g.weight(route, from, to, metric)
		if known, offered := usable[from.NodeName][to.NodeName]; !counts || offered && known <= weight {
			return
		}
		if usable[from.NodeName] == nil {
			usable[from.NodeName] = map[string]uint64{}
		}
		usable[from.NodeName][to.NodeName] = weight
	}
	for _, item := range g.items {
		route := item.GetRoute()
		source, target := g.items[route.GetSourceNodeId()].GetNode(), g.items[route.GetTargetNodeId()].GetNode()
		// The watch also sends the routes of other meshes.
		if source == nil || target == nil {
			continue
		}
		offer(route, source, target)
		if route.Bidirectional {
			offer(route, target, source)
		}
	}
	reached := usable.shortestFrom(start)
	usable.chooseFirstPaths(start, reached)
	return &Paths{revision: g.revision, neighbours: sortedKeys(neighbours), reached: reached}
}

// shortestFrom is Dijkstra's algorithm. Weights are at least 1, so the next hops of a node are complete when it leaves the queue.
func (h hops) shortestFrom(start string) map[string]*reachedNode {
	reached := map[string]*reachedNode{start: {}}
	queue := &costQueue{{start, 0}}
	for queue.Len() > 0 {
		next := heap.Pop(queue).(queuedNode)
		from := reached[next.name]
		if next.cost > from.cost {
			continue
		}
		for to, weight := range h[next.name] {
			nextHops := from.nextHops
			if next.name == start {
				nextHops = []string{to}
			}
			if known, cost := reached[to], from.cost+weight; known == nil || cost < known.cost {
				reached[to] = &reachedNode{cost: cost, nextHops: nextHops}
				heap.Push(queue, queuedNode{to, cost})
			} else if cost == known.cost {
				known.nextHops = union(known.nextHops, nextHops)
			}
		}
	}
	return reached
}

// chooseFirstPaths searches depth first along shortest paths, in the order of names. It therefore reaches each node by the
// lexicographically first path.
func (h hops) chooseFirstPaths(from string, reached map[string]*reachedNode) {
	for _, to := range sortedKeys(h[from]) {
		if node := reached[to]; node.previous == "" && node.cost == reached[from].cost+h[from][to] {
			node.previous = from
			h.chooseFirstPaths(to, reached)
		}
	}
}

type queuedNode struct {
	name string
	cost uint64
}

// costQueue is a heap with the cheapest node on top.
type costQueue []queuedNode

func (q costQueue) Len() int           { return len(q) }
func (q costQueue) Less(i, j int) bool { return q[i].cost < q[j].cost }
func (q costQueue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *costQueue) Push(node any)     { *q = append(*q, node.(queuedNode)) }

func (q *costQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

// union returns the names of both lists in order, and changes neither.
func union(a, b []string) []string {
	names := map[string]bool{}
	for _, name := range append(a[:len(a):len(a)], b...) {
		names[name] = true
	}
	return sortedKeys(names)
}
