package meshstore

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	pb "meshstore/meshstorev1"
)

// EngineConfig holds the settings of an Engine or an EngineRunner. Mesh and Node are required.
type EngineConfig struct {
	// Mesh and Node name a node of the topology.
	Mesh, Node string
	// TTL is how long the node stays present after its process has died, from 1 s to 30 days. Default: 10 s.
	TTL time.Duration
	// State is stored as the node's state in JSON, for as long as it is present. If it is nil, no state is stored.
	State any
	// Metric is the weight that shortest paths minimise. Default: ByCost.
	Metric Metric
	// Claim is how long the engine's claims on messages last. 0 selects the mailbox's setting.
	Claim time.Duration
}

// Engine is a node of a mesh that is present. It is safe for concurrent use. For an engine that rejoins automatically, see
// EngineRunner.
//
// The presence ends with Close, when another process joins under the same name, when the node is evicted, or when the store has not
// heard from it for its TTL. Its link reports, state and claims end with it. From then on the store refuses its writes with
// ErrFenced. While the store cannot be reached, the engine keeps its paths and keeps trying.
type Engine struct {
	// client sends the fence of the presence with its writes.
	client   *Client
	name     string
	address  string
	meshID   string
	nodeID   string
	lease    uint64
	token    uint64
	metric   Metric
	mailbox  *Mailbox
	ending   *ending
	cleanups cleanups
	// restoredAt is the first revision after the store's latest restore before the join, or 0.
	restoredAt uint64

	mu    sync.Mutex
	graph graph
	// paths caches the paths of the current graph. It is nil until they are first requested.
	paths *Paths
	// changed is closed and replaced when the graph changes.
	changed chan struct{}
}

// Link is the state of a link to a peer, as observed by one node.
type Link struct {
	// Peer is the name of the other node.
	Peer string
	Up   bool
	// Latency is 0 if it was not measured.
	Latency time.Duration
	// Loss is the packet loss rate, from 0 to 1.
	Loss float64
}

func (l Link) proto() (*pb.LinkReport, error) {
	if l.Latency < 0 || l.Latency.Microseconds() >= math.MaxUint32 {
		return nil, invalid("Latency", "must be from 0 to 71m, is %v for %s", l.Latency, l.Peer)
	}
	microseconds := uint32((l.Latency + time.Microsecond - 1).Microseconds())
	return &pb.LinkReport{Peer: l.Peer, Up: l.Up, LatencyUs: optional(microseconds), Loss: l.Loss}, nil
}

// Join makes a node of a mesh present, with the default settings; see JoinConfig.
func (c *Client) Join(ctx context.Context, mesh, node string) (*Engine, error) {
	return c.JoinConfig(ctx, EngineConfig{Mesh: mesh, Node: node})
}

// JoinConfig makes a node of a mesh present, and replaces a process that is present under its name. It returns when the engine
// knows its paths. The context limits only this call. Errors: ErrNotFound if the mesh has no such node.
func (c *Client) JoinConfig(ctx context.Context, config EngineConfig) (*Engine, error) {
	request, err := config.request()
	if err != nil {
		return nil, err
	}
	joined, address, err := joinByAddress(config.Mesh, config.Node, func(address string) (*pb.JoinPresenceResponse, error) {
		request.Node = address
		return pb.NewPresenceClient(c).Join(ctx, request)
	})
	if err != nil {
		return nil, err
	}
	engine := c.newEngine(config, address, joined)
	loaded := engine.changed
	go engine.followGraph(joined)
	go func() {
		// The engine gives up its presence only when the store confirms that it has ended. Fencing makes it safe to continue until
		// then.
		if !c.plain().keepAlive(engine.ending.life, joined.Lease, fromMillis(joined.TtlMs), func(time.Duration) {}) {
			engine.lose()
		}
	}()

	select {
	case <-loaded:
		engine.takeNameFromGraph()
		return engine, nil
	case <-engine.Done():
		err = engine.Err()
	case <-ctx.Done():
		err = errorf(ctx.Err(), "%v, waiting for the graph of the mesh %s", ctx.Err(), config.Mesh)
	}
	// If this fails, the presence expires by itself.
	_ = engine.Close()
	return nil, err
}

// newEngine returns the engine of a presence. The caller renews its lease, and keeps its graph up to date.
func (c *Client) newEngine(config EngineConfig, address string, joined *pb.JoinPresenceResponse) *Engine {
	engine := &Engine{
		client: c.WithFence(joined.Fence.GetLock(), joined.Fence.GetToken()),
		name:   config.Node, address: address, meshID: joined.MeshId, nodeID: joined.NodeId,
		lease: joined.Lease, token: joined.Fence.GetToken(), restoredAt: joined.RestoredAtRevision,
		metric: config.Metric, ending: newEnding(c.life), changed: make(chan struct{}),
	}
	engine.client.mesh = config.Mesh
	engine.mailbox = engine.client.Mailbox(address).WithClaim(config.Claim)
	engine.mailbox.lease, engine.mailbox.engine = joined.Lease, engine
	return engine
}

func (c EngineConfig) request() (*pb.JoinPresenceRequest, error) {
	if c.Metric != ByCost && c.Metric != ByLatency {
		return nil, invalid("Metric", "must be ByCost or ByLatency, is %d", c.Metric)
	}
	if c.Claim != 0 && (c.Claim < 100*time.Millisecond || c.Claim > 12*time.Hour) {
		return nil, invalid("Claim", "must be 0, or from 100ms to 12h, is %v", c.Claim)
	}
	ttl, err := toMillis("TTL", c.TTL)
	request := &pb.JoinPresenceRequest{Mesh: c.Mesh, Node: c.Node, TtlMs: ttl}
	if err == nil && c.State != nil {
		var state []byte
		state, err = encodeJSON("State", c.State)
		request.StateJson = optional(string(state))
	}
	return request, err
}

// takeNameFromGraph corrects the name of an engine that was given its address as EngineConfig.Node.
func (e *Engine) takeNameFromGraph() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if node := e.graph.items[e.nodeID].GetNode(); node != nil {
		e.name = node.NodeName
	}
}

// followGraph keeps the graph current for as long as the engine lives. An engine that can no longer follow it ends, since its paths
// would silently become stale.
func (e *Engine) followGraph(joined *pb.JoinPresenceResponse) {
	// In this read mode, a partitioned node keeps serving the watch.
	watch, err := e.client.WithRead(AtLeast(joined.Revision)).watchGraph(e.ending.life, e.meshID)
	if err != nil {
		e.ending.end(err)
		return
	}
	for event := range watch.Events() {
		e.mu.Lock()
		e.graph.apply(event)
		present := e.graph.presenceOf(e.nodeID).GetToken() == e.token
		e.paths = nil
		close(e.changed)
		e.changed = make(chan struct{})
		e.mu.Unlock()
		if !present {
			e.lose()
		}
	}
	e.ending.end(watch.Err())
}

func (c *Client) watchGraph(ctx context.Context, meshID string) (*Watch[*pb.WatchChange], error) {
	return c.Watch(ctx, &pb.WatchRequest{What: &pb.WatchRequest_Graph{Graph: &pb.WatchGraph{MeshId: meshID}}}, Current())
}

// lose ends the engine because its presence has ended.
func (e *Engine) lose() {
	e.ending.end(errorf(ErrFenced, "the node %s is no longer present in this process: another process has joined under its name, "+
		"it was evicted, or the store has not heard from it in time; join again unless Engine.Replaced says that it was replaced", e.address))
}

// explain ends the engine if an error shows that its presence has ended. It returns the error to report. The engine may be nil.
func (e *Engine) explain(err error) error {
	if e == nil || err == nil || errors.Is(err, ErrUnknownOutcome) {
		return err
	}
	if isLoss(err) {
		e.lose()
	}
	if reason := e.Err(); reason != nil {
		return reason
	}
	return err
}

// Name returns the name of the engine's node, as used in paths and links.
func (e *Engine) Name() string { return e.name }

// Address returns the name of the engine's mailbox, state, presence and grants. It is the node's name, unless a node of another
// mesh had that name first: then it is MESH/NAME.
func (e *Engine) Address() string { return e.address }

// Done is closed when the engine has ended.
func (e *Engine) Done() <-chan struct{} { return e.ending.life.Done() }

// Err returns nil until the engine has ended. Then it returns ErrFenced if the presence was lost, ErrClosed after Close, or the
// error that has ended the watch of the graph, such as ErrPermissionDenied.
func (e *Engine) Err() error { return e.ending.err() }

// Replaced reports whether the store has another process present as this node. An engine that has ended should rejoin only if it
// was not replaced, or else two processes keep replacing each other.
func (e *Engine) Replaced(ctx context.Context) (bool, error) {
	shown, err := pb.NewPresenceClient(e.client.plain()).Show(ctx, &pb.ShowPresenceRequest{Node: e.address})
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return shown.GetPresence() != nil && shown.GetPresence().GetToken() != e.token, err
}

// Close closes the consumers of the engine's mailbox, and ends the presence now. If that fails, it ends after its TTL.
func (e *Engine) Close() error {
	e.cleanups.run()
	e.ending.end(errorf(ErrClosed, "the engine %s is closed", e.address))
	if e.client.life.Err() != nil {
		return nil
	}
	return e.client.plain().revoke(e.client.life, e.lease)
}

// Client returns a client whose writes fail with ErrFenced once the presence has ended. Like the engine, it sends to the nodes of
// the engine's mesh.
func (e *Engine) Client() *Client { return e.client }

// Mailbox returns the engine's mailbox. Claims that are made through it end with the presence.
func (e *Engine) Mailbox() *Mailbox { return e.mailbox }

// Receive claims the next message to this node. It waits for one until the context or the engine ends.
// Like the engine, the delivery sends to the nodes of the engine's mesh.
func (e *Engine) Receive(ctx context.Context) (*Delivery, error) { return e.mailbox.Receive(ctx) }

// Send puts a message from this node into the mailbox of another; see Client.Send. If the receiver is the name of a node of
// this mesh, that node gets it. Name a node of another mesh as MESH/NAME.
func (e *Engine) Send(ctx context.Context, to string, content []byte, options ...SendOption) (Receipt, error) {
	return e.mailbox.Send(ctx, to, content, options...)
}

// Route sends a message hop by hop to a node; see Mailbox.Route. It starts in this node's mailbox, so your loop must relay it
// towards its Envelope.Destination, like other mail in transit.
func (e *Engine) Route(ctx context.Context, destination string, content []byte, ttl time.Duration, options ...SendOption) (Receipt, error) {
	return e.mailbox.Route(ctx, destination, content, ttl, options...)
}

// SendOnce is Send with a deduplication key; see Client.SendOnce.
func (e *Engine) SendOnce(ctx context.Context, key, to string, content []byte) (Receipt, error) {
	receipt, err := e.client.SendOnce(ctx, key, Message{From: e.address, To: to, Content: content})
	return receipt, e.explain(err)
}

// SendOp is Send as a part of an acknowledgement.
func (e *Engine) SendOp(to string, content []byte, options ...SendOption) Op {
	return e.inMesh(SendOp(e.mailbox.addressed(to, content, options)))
}

// SendMail is Send with an envelope and delivery options; see Client.Send. An empty From is this node.
func (e *Engine) SendMail(ctx context.Context, mail Message, ops ...Op) (Receipt, error) {
	return e.mailbox.send(ctx, e.withSender(mail), ops...)
}

// MailOp is SendMail as a part of an acknowledgement.
func (e *Engine) MailOp(mail Message) Op { return e.inMesh(SendOp(e.withSender(mail))) }

func (e *Engine) withSender(mail Message) Message {
	mail.From = orDefault(mail.From, e.address)
	return mail
}

// inMesh makes an op resolve its receiver in the engine's mesh, regardless of which client applies it.
func (e *Engine) inMesh(op Op) Op {
	op.mesh = e.client.mesh
	return op
}

// Publish publishes a message from this node; see Client.Publish.
func (e *Engine) Publish(ctx context.Context, subject string, content []byte, options ...SendOption) (Receipt, error) {
	return e.mailbox.Publish(ctx, subject, content, options...)
}

// Subscribe subscribes the engine's mailbox to a subject for as long as the node is present; see Mailbox.Subscribe.
func (e *Engine) Subscribe(ctx context.Context, subject string, options SubscribeOptions) error {
	return e.mailbox.subscribe(ctx, subject, e.lease, options)
}

// Request sends a request directly to a node of this mesh, and waits for the reply; see Mailbox.Request.
func (e *Engine) Request(ctx context.Context, to string, content []byte, timeout time.Duration, options ...SendOption) (Reply, error) {
	return e.mailbox.Request(ctx, to, content, timeout, options...)
}

// RequestService is like Request, for the nearest free instance of a service, NAME or TAG.NAME. Errors: ErrNotFound if it has none.
func (e *Engine) RequestService(
	ctx context.Context, service string, content []byte, timeout time.Duration, options ...SendOption,
) (Reply, error) {
	if _, err := parseServiceSelector(service); err != nil {
		return Reply{}, err
	}
	return e.Request(ctx, service, content, timeout, append([]SendOption{ToService()}, options...)...)
}

// SaveState replaces the node's state with a value in JSON of up to 56 KiB. It is deleted when the presence ends.
func (e *Engine) SaveState(ctx context.Context, state any) error {
	encoded, err := encodeJSON("value", state)
	if err != nil {
		return err
	}
	_, err = e.client.WithLease(e.lease).NodeStates().Put(ctx, e.address, encoded)
	return e.explain(err)
}

// ReportLinks reports up to 1,000 links of this node. Earlier reports about other peers are kept. A link is used for paths once one
// of its ends reports it as up, and neither as down. Report as often as you measure: the store drops reports that differ little
// from the last.
//
// Errors: ErrNotFound if a peer is not a node of the mesh. The reports about the other peers are still stored.
func (e *Engine) ReportLinks(ctx context.Context, links ...Link) error {
	if len(links) == 0 {
		return nil
	}
	var reports []*pb.LinkReport
	for _, link := range links {
		report, err := link.proto()
		if err != nil {
			return err
		}
		reports = append(reports, report)
	}
	return e.reportLinks(ctx, reports)
}

func (e *Engine) reportLinks(ctx context.Context, reports []*pb.LinkReport) error {
	request := &pb.ReportLinksRequest{Node: e.address, Token: e.token, Links: reports}
	response, err := pb.NewPresenceClient(e.client).ReportLinks(ctx, request)
	if unknown := response.GetUnknownPeers(); len(unknown) > 0 {
		missing := errorf(ErrNotFound, "the mesh has no nodes %q; the links to other peers were reported", unknown)
		missing.Resource, missing.Name = "node", unknown[0]
		return missing
	}
	return e.explain(err)
}

// ReportApplied reports that this node has applied a revision of the topology.
func (e *Engine) ReportApplied(ctx context.Context, revision uint64) error {
	return e.reportRevision(ctx, revision, nil)
}

// ReportFailed reports that this node could not apply a revision of the topology, and why, in 1 to 1,024 bytes.
func (e *Engine) ReportFailed(ctx context.Context, revision uint64, reason string) error {
	return e.reportRevision(ctx, revision, &reason)
}

func (e *Engine) reportRevision(ctx context.Context, revision uint64, failure *string) error {
	request := &pb.ReportRevisionRequest{Node: e.address, Token: e.token, Revision: revision, Failure: failure}
	_, err := pb.NewPresenceClient(e.client).ReportRevision(ctx, request)
	return e.explain(err)
}

// Paths returns the shortest paths from this node, computed locally. The result is an immutable snapshot, so call Paths again for
// each routing decision.
func (e *Engine) Paths() *Paths {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.paths == nil {
		e.paths = e.graph.paths(e.name, e.metric)
		e.paths.changed = e.changed
	}
	return e.paths
}

// WaitForPath returns the path to a node as soon as there is one. It waits until the context or the engine ends.
func (e *Engine) WaitForPath(ctx context.Context, to string) (Path, error) {
	for e.Err() == nil {
		paths := e.Paths()
		if path, ok := paths.To(to); ok {
			return path, nil
		}
		select {
		case <-paths.Changed():
		case <-e.Done():
		case <-ctx.Done():
			return Path{}, errorf(ctx.Err(), "%v, waiting for a path from %s to %s", ctx.Err(), e.name, to)
		}
	}
	return Path{}, e.Err()
}
