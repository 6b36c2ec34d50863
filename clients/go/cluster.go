package meshstore

import (
	"context"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

const (
	// refreshInterval is how often an active client refreshes the member list and measures round-trip times.
	refreshInterval = 5 * time.Second
	// fastRefreshInterval applies to the first refreshes, which stabilise the round-trip estimates, and while fewer than
	// fewEndpoints are known: a new cluster grows quickly, and the client would lose contact with it if the few known nodes went
	// away.
	fastRefreshInterval = time.Second
	fastRefreshes       = 3
	fewEndpoints        = 3
	probeTimeout        = 5 * time.Second
	// equallyNear is the difference in round-trip time below which nodes share the load.
	equallyNear = time.Millisecond
)

// cluster is the client's view of the nodes. Some are configured; the others are discovered from member lists, and dropped when
// they leave. The leader is a best guess. A wrong guess costs one hop, since followers forward writes.
type cluster struct {
	life        context.Context
	config      Config
	credentials *credentialProvider
	// nextRefresh is when the next refresh is due, as the time since created.
	nextRefresh atomic.Int64
	refreshes   atomic.Int64
	created     time.Time

	mu sync.Mutex
	// byAddress holds every endpoint seen so far.
	byAddress  map[string]*endpoint
	configured []*endpoint
	// active are the endpoints that calls choose from. The slice is replaced, never changed.
	active []*endpoint
	byID   map[uint64]*endpoint
	id     string
	// members is the latest member list. appliedIndex is the applied index of the node that reported it, and term is the latest
	// term in which a node reported a leader.
	members            []*pb.Member
	term, appliedIndex uint64
	leader             *endpoint
}

func newCluster(life context.Context, config Config) (*cluster, error) {
	c := &cluster{life: life, config: config, created: time.Now(), byAddress: map[string]*endpoint{}, byID: map[uint64]*endpoint{}}
	var err error
	if c.credentials, err = startCredentialProvider(life, config); err != nil {
		return nil, err
	}
	for _, address := range config.Endpoints {
		endpoint, err := c.endpointAt(address)
		if err != nil {
			return nil, err
		}
		if !contains(c.configured, endpoint) {
			c.configured = append(c.configured, endpoint)
		}
	}
	c.active = c.configured
	c.nextRefresh.Store(int64(fastRefreshInterval))
	return c, nil
}

// connect waits until a node has responded.
func (c *cluster) connect(ctx context.Context) error {
	if ctx == nil {
		return invalid("context", "must not be nil")
	}
	limited, cancel := context.WithTimeout(ctx, c.config.Deadline)
	defer cancel()
	reason, cause := "no answer", CauseUnreachable
	for failures := 1; ; failures++ {
		began := time.Now()
		err := c.discover(limited)
		if err == nil {
			return nil
		}
		if !err.retryable() && !c.credentials.isDueToRotation(limited, err, began) {
			return err
		}
		if limited.Err() == nil {
			reason, cause = err.Message, err.Cause
		}
		if !sleep(limited, backoff(failures)) {
			break
		}
	}
	kind := ErrUnavailable
	if ctx.Err() != nil {
		kind, cause = ctx.Err(), ""
	}
	err := errorf(kind, "no node of %s can be reached; check that they run, and that these are their client addresses (%s)",
		strings.Join(c.config.Endpoints, ","), reason)
	err.Cause = cause
	return err
}

// discover probes all endpoints until one responds. The remaining probes continue in the background.
func (c *cluster) discover(ctx context.Context) *Error {
	endpoints := c.all()
	results := make(chan *Error, len(endpoints))
	for _, asked := range endpoints {
		go func(asked *endpoint) {
			_, err := c.probe(ctx, asked, 0)
			if err != nil {
				err = &Error{Kind: err.Kind, Cause: err.Cause, Field: err.Field, Message: asked.address + ": " + err.Message}
			}
			results <- err
		}(asked)
	}
	var worst *Error
	var reasons []string
	for range endpoints {
		err := <-results
		if err == nil {
			return nil
		}
		reasons = append(reasons, err.Message)
		// Keep trying if a node may respond later. Authentication errors take precedence, since all nodes share their tokens and
		// CAs.
		if worst == nil || err.Kind == ErrUnauthenticated || err.retryable() && worst.Kind != ErrUnauthenticated {
			worst = err
		}
	}
	sort.Strings(reasons)
	worst.Message = strings.Join(reasons, "; ")
	return worst
}

// refreshIfDue polls the member list in the background. That is done even while all calls succeed, since every node that the client
// knows may eventually be replaced. At first it probes every node. Later it probes one node in rotation, and all unresponsive
// nodes.
func (c *cluster) refreshIfDue() {
	now, due := time.Since(c.created), c.nextRefresh.Load()
	if int64(now) < due {
		return
	}
	endpoints, interval := c.all(), refreshInterval
	if len(endpoints) < fewEndpoints || c.refreshes.Load() < fastRefreshes {
		interval = fastRefreshInterval
	}
	if !c.nextRefresh.CompareAndSwap(due, int64(now+interval)) {
		return
	}
	refreshes := int(c.refreshes.Add(1))
	for position, endpoint := range endpoints {
		if interval == fastRefreshInterval || position == refreshes%len(endpoints) || !endpoint.isResponding() {
			c.startProbe(endpoint, 0)
		}
	}
}

// probe is a status request to a node. Concurrent callers share one.
type probe struct {
	began time.Time
	// done is closed when status or err is set.
	done   chan struct{}
	status *pb.StatusResponse
	err    *Error
}

// probe returns the status of a node, from a request that is in flight or at most maxAge old.
func (c *cluster) probe(ctx context.Context, asked *endpoint, maxAge time.Duration) (*pb.StatusResponse, *Error) {
	probe := c.startProbe(asked, maxAge)
	select {
	case <-probe.done:
		return probe.status, probe.err
	case <-ctx.Done():
		return nil, errorf(ErrUnavailable, "no answer")
	}
}

func (c *cluster) startProbe(asked *endpoint, maxAge time.Duration) *probe {
	asked.mu.Lock()
	defer asked.mu.Unlock()
	if last := asked.lastProbe; last != nil && (!isClosed(last.done) || last.err == nil && time.Since(last.began) < maxAge) {
		return last
	}
	started := &probe{began: time.Now(), done: make(chan struct{})}
	asked.lastProbe = started
	go func() {
		defer close(started.done)
		if started.status, started.err = c.askStatus(asked); started.err == nil {
			asked.markAlive()
			c.learn(asked, started.status)
		} else if started.err.status == nil {
			asked.markFailed()
		}
	}()
	return started
}

func (c *cluster) askStatus(asked *endpoint) (*pb.StatusResponse, *Error) {
	ctx, cancel := context.WithTimeout(c.life, clamp(c.config.Deadline, probeTimeout, maxDeadline))
	defer cancel()
	connection, err := asked.share()
	if err != nil {
		return nil, err
	}
	defer asked.release(connection)
	stream, err := openUnary(ctx, connection, "/meshstore.v1.Cluster/Status", nil)
	if err != nil {
		return nil, err
	}
	// The connection is already established, so the round-trip time excludes handshakes.
	sent := time.Now()
	response, err := finishUnary(stream, nil)
	if err != nil {
		return nil, err
	}
	asked.addRoundTrip(time.Since(sent))
	status := &pb.StatusResponse{}
	if err := proto.Unmarshal(response, status); err != nil {
		return nil, errorf(ErrUnexpected, "the status of the node cannot be read: %v", err)
	}
	return status, nil
}

// learn updates members and leader from the status of a node.
func (c *cluster) learn(from *endpoint, status *pb.StatusResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A configured address is reachable from this client, whereas the advertised one may not be.
	if !contains(c.configured, c.byID[status.NodeId]) || contains(c.configured, from) {
		c.byID[status.NodeId] = from
	}
	if status.ClusterId != "" && status.ClusterId != c.id {
		// After a restore from backup, terms and indexes are not comparable with the previous cluster's.
		c.id, c.term, c.appliedIndex = status.ClusterId, 0, 0
	}
	if len(status.Members) > 0 && status.AppliedIndex >= c.appliedIndex {
		c.members, c.appliedIndex = status.Members, status.AppliedIndex
	}

	active := append([]*endpoint(nil), c.configured...)
	for _, member := range c.members {
		if !contains(c.configured, c.byID[member.NodeId]) {
			reported, err := c.endpointAtLocked(member.ClientAddress)
			if err != nil {
				// Skip a member with an unusable address: the other nodes forward requests to it.
				continue
			}
			c.byID[member.NodeId] = reported
		}
		if !contains(active, c.byID[member.NodeId]) {
			active = append(active, c.byID[member.NodeId])
		}
	}
	for _, endpoint := range active {
		if !contains(c.active, endpoint) {
			go c.startProbe(endpoint, refreshInterval)
		}
	}
	for _, endpoint := range c.active {
		if !contains(active, endpoint) {
			go endpoint.disconnect()
		}
	}
	c.active = active

	if status.LeaderId != 0 && !status.WithoutQuorum && status.Term >= c.term {
		c.term, c.leader = status.Term, c.byID[status.LeaderId]
	}
	if !contains(active, c.leader) {
		c.leader = nil
	}
}

// endpointAt returns the endpoint with this address. It connects when it is first used.
func (c *cluster) endpointAt(address string) (*endpoint, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.endpointAtLocked(address)
}

func (c *cluster) endpointAtLocked(address string) (*endpoint, error) {
	address, err := normalizeAddress(address, c.config.hasTLS())
	if err != nil {
		return nil, err
	}
	if c.byAddress[address] == nil {
		c.byAddress[address] = &endpoint{pool: &pool{address: address, life: c.life, config: &c.config, provider: c.credentials}}
	}
	return c.byAddress[address], nil
}

func (c *cluster) all() []*endpoint {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.active
}

func (c *cluster) presumedLeader() *endpoint {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader
}

func (c *cluster) setLeaderID(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if leader := c.byID[id]; leader != nil {
		c.leader = leader
	}
}

// setLeaderAddress applies a node's leader hint.
func (c *cluster) setLeaderAddress(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, member := range c.members {
		if member.ClientAddress == address {
			c.leader = c.byID[member.NodeId]
			return
		}
	}
	if leader, err := c.endpointAtLocked(address); err == nil {
		c.leader = leader
	}
}

func (c *cluster) forgetLeader(endpoint *endpoint) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leader == endpoint {
		c.leader = nil
	}
}

func (c *cluster) disconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, endpoint := range c.byAddress {
		endpoint.disconnect()
	}
}

// nearest chooses among endpoints. It prefers endpoints that are not cooling down, then the fewest failures, then the shortest
// round-trip time. It chooses at random among endpoints that are about equally near.
func nearest(endpoints []*endpoint, failures func(*endpoint) int) *endpoint {
	type candidate struct {
		*endpoint
		cooling   bool
		failures  int
		roundTrip time.Duration
	}
	candidates := make([]candidate, len(endpoints))
	for i, endpoint := range endpoints {
		candidates[i] = candidate{endpoint, endpoint.isCoolingDown(), failures(endpoint), endpoint.roundTrip()}
	}
	sort.Slice(candidates, func(i, j int) bool {
		a, b := candidates[i], candidates[j]
		if a.cooling != b.cooling {
			return b.cooling
		}
		if a.failures != b.failures {
			return a.failures < b.failures
		}
		return a.roundTrip < b.roundTrip
	})
	best := candidates[0]
	equals := sort.Search(len(candidates), func(i int) bool {
		other := candidates[i]
		return other.cooling != best.cooling || other.failures != best.failures ||
			other.roundTrip-best.roundTrip > equallyNear+best.roundTrip/4
	})
	return candidates[randomID()%uint64(equals)].endpoint
}

func contains[T comparable](items []T, wanted T) bool {
	for _, item := range items {
		if item == wanted {
			return true
		}
	}
	return false
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}
