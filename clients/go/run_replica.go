// A running engine's copy of the graph and the services of its mesh.
//
// The replica starts following the store only when the application first reads from it, or if a cache file is configured. A graph
// in which the engine itself is absent has no paths from the engine, so the replica skips such graphs. It keeps serving the last
// usable graph, and reports its age.

package meshstore

import (
	"context"
	"math"
	"sync"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	// updateInterval is the pause after each update, which coalesces a burst of changes into one update.
	updateInterval = 20 * time.Millisecond
	// saveInterval is the minimum time between two updates of the cache.
	saveInterval = time.Second
	// maxSaveDelay is how much longer an update of the cache waits for the graph to stop changing.
	maxSaveDelay = time.Minute
	// maxListingIntervals limits the pause after a listing, which is one interval for each node that has changed.
	maxListingIntervals = 10
	// Above fewNodes, the intervals of listings and of the cache grow in proportion, since both copy what all nodes have.
	fewNodes = 100
	// servicesWait is how long one call waits for a change of the services.
	servicesWait = 5 * time.Second
)

// snapshot is the mesh as it was last seen. It never changes.
type snapshot struct {
	graph *frozenGraph
	listing
	// applied is the revision of the graph when its topology or the engine's presence last changed; 0 if it is from the cache file.
	applied uint64
}

// listing has the services as the store has last listed them.
type listing struct {
	services servicesByNode
	// confirmed is when the store last confirmed the services. It uses the wall clock, which keeps running while the machine is
	// suspended.
	confirmed time.Time
}

func (l listing) age() time.Duration { return clamp(time.Since(l.confirmed), 0, math.MaxInt64) }

// frozenGraph is a graph that no longer changes, with the paths from one node.
type frozenGraph struct {
	graph
	meshID, start string
	// superseded is closed when a later graph is published.
	superseded chan struct{}

	mu       sync.Mutex
	computed map[Metric]*Paths
}

func (g *graph) freeze(meshID, start string) *frozenGraph {
	return &frozenGraph{
		graph: graph{revision: g.revision, items: cloneMap(g.items)}, meshID: meshID, start: start,
		superseded: make(chan struct{}), computed: map[Metric]*Paths{},
	}
}

func (g *frozenGraph) pathsBy(metric Metric) *Paths {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.computed[metric] == nil {
		g.computed[metric] = g.paths(g.start, metric)
		g.computed[metric].changed = g.superseded
	}
	return g.computed[metric]
}

// replicaState holds the latest snapshot. err is set only if there has been no snapshot yet.
type replicaState struct {
	snapshot *snapshot
	err      error
}

type replica struct {
	control *control
	// cache also identifies the engine's node. Its path is "" if there is no cache file.
	cache  cacheFile
	latest observable[replicaState]
	// wanted is closed when the replica is to follow the store.
	wanted   chan struct{}
	wantOnce sync.Once

	// saved is the snapshot that was saved last, and saveFailed whether the last attempt has failed. One goroutine saves at a time.
	saved      *snapshot
	saveFailed bool
}

// newReplica begins with the content of the cache file, if there is one.
func newReplica(control *control, cache cacheFile) *replica {
	r := &replica{control: control, cache: cache, wanted: make(chan struct{})}
	if cache.path == "" {
		return r
	}
	r.want()
	var err error
	if r.saved, err = r.cache.read(); err != nil {
		control.options.warnf("the cache file %s is ignored: %v", cache.path, err)
	}
	r.latest.set(replicaState{snapshot: r.saved})
	return r
}

func (r *replica) want() { r.wantOnce.Do(func() { close(r.wanted) }) }

// snapshot returns the latest snapshot, or nil if there is none yet.
func (r *replica) snapshot() *snapshot {
	latest, _ := r.latest.get()
	return latest.snapshot
}

// read returns the latest snapshot, waiting for the first one if necessary.
func (r *replica) read(ctx context.Context) (*snapshot, error) {
	r.want()
	const waitingFor = "the graph of the mesh, which needs a running engine or a cache file"
	isKnown := func(state replicaState) bool { return state.snapshot != nil || state.err != nil }
	latest, err := awaitWithinDeadline(ctx, r.control, &r.latest, waitingFor, isKnown)
	if err != nil {
		return nil, err
	}
	return latest.snapshot, latest.err
}

func (r *replica) publish(next *snapshot) {
	previous := r.snapshot()
	r.latest.set(replicaState{snapshot: next})
	if previous != nil && previous.graph != next.graph {
		close(previous.graph.superseded)
	}
}

// follow waits until the replica is wanted, and then keeps it up to date until the run ends.
func (r *replica) follow(meshID, nodeID string) {
	life := r.control.ending.life
	select {
	case <-r.wanted:
	case <-life.Done():
	}
	for life.Err() == nil {
		err := r.followUntilError(life, meshID, nodeID)
		if life.Err() == nil && !isTransient(err) && r.snapshot() == nil {
			r.latest.set(replicaState{err: err})
		}
		pauseAfterError(life)
	}
}

func (r *replica) followUntilError(ctx context.Context, meshID, nodeID string) error {
	var background group
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watch, err := r.control.client.WithRead(Linearizable()).watchGraph(ctx, meshID)
	if err != nil {
		return err
	}
	defer watch.Close()
	listings, listingFailed := make(chan listing), make(chan error, 1)
	background.start(func() { listingFailed <- r.followServices(ctx, meshID, listings) })

	var live graph
	var listed listing
	// frozen is nil if live has changed since it was published.
	var frozen *frozenGraph
	var applied uint64
	// pause is nil unless the last update was less than updateInterval ago.
	var pause <-chan time.Time
	for hasNews := false; ; {
		select {
		case event, open := <-watch.Events():
			if !open {
				return watch.Err()
			}
			if live.needsReport(event, nodeID) {
				applied = event.Revision
			}
			live.apply(event)
			frozen, hasNews = nil, true
		case listed = <-listings:
			hasNews = true
		case err := <-listingFailed:
			return err
		case <-pause:
			pause = nil
		}
		if hasNews && pause == nil && listed.services != nil && live.isPresent(r.cache.node) {
			if frozen == nil {
				frozen = live.freeze(meshID, r.cache.node)
			}
			r.publish(&snapshot{graph: frozen, listing: listed, applied: applied})
			hasNews, pause = false, time.After(updateInterval)
		}
	}
}

// followServices sends a listing whenever the store has confirmed one, until the context ends or a permanent error occurs.
func (r *replica) followServices(ctx context.Context, meshID string, listings chan<- listing) error {
	services, request := servicesByNode{}, &pb.ListServicesRequest{MeshId: meshID}
	for {
		response, err := pb.NewPresenceClient(r.control.client.withTimeToWait(fromMillis(request.WaitMs))).ListServices(ctx, request)
		if err != nil {
			if !isTransient(err) || !pauseAfterError(ctx) {
				return err
			}
			// After an outage the store may have been restored from a backup, so all services are read again.
			services, request = servicesByNode{}, &pb.ListServicesRequest{MeshId: meshID}
			continue
		}
		if len(response.Nodes) > 0 {
			services = cloneMap(services)
		}
		for _, node := range response.Nodes {
			services[node.NodeId] = node
		}
		request.AfterRevision, request.WaitMs = response.UntilRevision, 0
		if response.UntilRevision == response.Header.GetRevision() {
			select {
			case listings <- listing{services: services, confirmed: time.Now().Round(0)}:
			case <-ctx.Done():
			}
			request.WaitMs = uint64(servicesWait.Milliseconds())
			intervals := clamp(len(response.Nodes), 1, maxListingIntervals)
			sleep(ctx, services.scaled(updateInterval)*time.Duration(intervals))
		}
	}
}

// keepCache keeps the cache file current until the run ends.
func (r *replica) keepCache() {
	life := r.control.ending.life
	for r.cache.path != "" && life.Err() == nil {
		_, changed := r.latest.get()
		if r.save() {
			r.pauseSaving(life)
		}
		select {
		case <-changed:
		case <-life.Done():
		}
	}
}

// pauseSaving waits for the interval, and then for a second without a change. While many engines join, each update would be outdated
// at once.
func (r *replica) pauseSaving(ctx context.Context) {
	seen := r.snapshot()
	sleep(ctx, seen.services.scaled(saveInterval))
	for began := time.Now(); r.snapshot().graph != seen.graph && time.Since(began) < maxSaveDelay && ctx.Err() == nil; {
		seen = r.snapshot()
		sleep(ctx, time.Second)
	}
}

func (s servicesByNode) scaled(interval time.Duration) time.Duration {
	return interval * time.Duration(clamp(len(s), fewNodes, math.MaxInt32)) / fewNodes
}

// save updates the cache, if there is one and it is out of date. It reports whether it attempted that.
func (r *replica) save() bool {
	latest := r.snapshot()
	if r.cache.path == "" || latest == r.saved {
		return false
	}
	err := r.cache.update(latest)
	if err == nil {
		r.saved = latest
	} else if !r.saveFailed {
		r.control.options.warnf("the cache file %s cannot be written: %v", r.cache.path, err)
	}
	r.saveFailed = err != nil
	return true
}
