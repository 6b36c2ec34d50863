// The runner of an engine: its API, and the run that ties its loops together.

package meshstore

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"
)

const (
	minPresenceTTL     = time.Second
	defaultPresenceTTL = 10 * time.Second
	maxPresenceTTL     = 30 * 24 * time.Hour
)

// EngineRunner is a node of a mesh that stays present through outages of the store. It is safe for concurrent use.
//
// Services, links, state and subscriptions can be declared at any time. Declaring never waits for the store: the runner writes them
// in the background, and again whenever it rejoins. Ready waits until they are written.
//
// The methods that send wait while the engine joins, for up to the client's deadline. They fail with ErrFenced if its presence ends
// during the call. Once the run has ended they fail with its error, or else with ErrClosed.
//
// With an EngineOptions.Outbox, Send, SendToService, Route, Publish and SendMail instead return once the message is on the engine's
// disk, also before Run. They then take up to 1 MiB, and fail with ErrFull at the limit of the outbox, and with ErrUnavailable if
// its disk fails. What the store refuses goes to OnRefused, and a receipt never tells of a duplicate.
type EngineRunner struct {
	control  *control
	config   EngineConfig
	options  EngineOptions
	name     string
	replica  *replica
	declared observable[declarations]
	// outbox is nil if the engine has none.
	outbox *outbox
	// present is the current presence, or nil. written has the versions of the declarations that each activity has written for it.
	present observable[*Engine]
	written observable[writtenVersions]
}

// Presence ties records and writes to the current presence of a running engine.
type Presence struct {
	// Address is the name of the engine's mailbox, state and grants; see Engine.Address.
	Address string
	// Lease is for Client.WithLease.
	Lease uint64
	// Client sends to the nodes of the engine's mesh. Its writes fail with ErrFenced once this presence has ended.
	Client *Client
}

// EngineRunner returns a runner for a node of a mesh. It reads the cache file, and does not contact the store until it runs. The
// directory of an outbox is locked until Run returns or the client is closed.
//
// Errors: ErrInvalidArgument, also if the path of the cache names a file with other data, or if the outbox is in use, is damaged, or
// has the mail of another node.
func (c *Client) EngineRunner(config EngineConfig, options EngineOptions) (*EngineRunner, error) {
	// Validate everything now, so that a mistake does not replace a running engine first.
	if _, err := config.request(); err != nil {
		return nil, err
	}
	config.TTL = orDefault(config.TTL, defaultPresenceTTL)
	switch {
	case config.Mesh == "":
		return nil, invalid("Mesh", "must not be empty")
	case config.Node == "":
		return nil, invalid("Node", "must not be empty")
	case config.TTL < minPresenceTTL || config.TTL > maxPresenceTTL:
		return nil, invalid("TTL", "must be 0, or from 1s to 30 days, is %v", config.TTL)
	}
	// As for Join, the node may be given by its address.
	name := strings.TrimPrefix(config.Node, qualifiedAddress(config.Mesh, ""))
	cache := cacheFile{path: options.Cache, mesh: config.Mesh, node: name}
	if cache.path != "" {
		if err := cache.checkReplaceable(); err != nil {
			return nil, invalid("Cache", "must name a new file or an engine's cache, but %s: %v; choose another path", cache.path, err)
		}
	}
	options, err := options.resolved()
	if err != nil {
		return nil, err
	}
	r := &EngineRunner{config: config, options: options, name: name}
	r.declared.set(declarations{version: 1})
	if config.State != nil {
		err = r.SetState(config.State)
	}
	if err == nil {
		r.control, err = newControl(c.withoutFence(), options.RunOptions)
	}
	if err == nil && options.Outbox != "" {
		r.outbox, err = openOutbox(c, options, config.Mesh, name)
	}
	if err != nil {
		return nil, err
	}
	r.replica = newReplica(r.control, cache)
	return r, nil
}

// Run keeps the node present, hands its messages to the handler, and forwards those for other nodes. It returns only when the engine
// is stopped, replaced or evicted, and says which. A runner runs only once.
//
// To stop it, cancel the context. It then withdraws its services, takes no more messages, waits for its handlers, sends what its
// outbox holds, and leaves.
//
// Errors: ErrClosed if the client is closed. Otherwise only at the start: ErrInvalidArgument; ErrNotFound if the mesh has no such node;
// ErrUnauthenticated; ErrPermissionDenied; ErrRefused if it has run before, or a member of the cluster is too old.
func (r *EngineRunner) Run(ctx context.Context, handler Handler) (StopReason, error) {
	return r.control.run(ctx, handler, []activity{staying, reporting, recording, receiving}, func() {
		var background group
		background.start(r.replica.keepCache)
		background.start(func() {
			if engine, err := await(r.control.ending.life, r.control, &r.present, "the engine to join", isPresent); err == nil {
				r.replica.follow(engine.meshID, engine.nodeID)
			}
		})
		r.stay(newDispatcher(ctx, worker{control: r.control, handler: handler, node: r.name, forwards: !r.options.HandleTransit}))
		background.Wait()
		r.replica.save()
		if r.outbox != nil {
			r.outbox.close()
		}
	})
}

// stay joins, and rejoins whenever the presence ends, until the run has ended and its handlers have finished.
func (r *EngineRunner) stay(dispatcher *dispatcher) {
	membership := &membership{
		control: r.control, config: r.config, assumeLinks: !r.options.DisableAssumeLinks, instance: randomID(), started: time.Now(),
	}
	seen := r.revisionSeenBeforeStart()
	for !r.control.isEnding() {
		declared, _ := r.declared.get()
		isRejoin := membership.previous != nil
		engine := membership.join(declared, r.replica.snapshot() != nil)
		if engine == nil {
			continue
		}
		if r.outbox != nil {
			if err := r.outbox.checkAddress(engine.address); err != nil {
				r.control.abort(err)
				membership.leave(engine)
				break
			}
		}
		if isRejoin {
			r.control.degrade(recording, "the subscriptions are being restored")
		}
		wasRestored := seen > 0 && engine.restoredAt > seen
		seen = engine.token
		r.present.set(engine)
		r.control.succeed(staying)
		var background group
		background.start(func() { membership.renew(engine) })
		background.start(func() { r.noteJoin(engine, wasRestored) })
		flush := r.startSending(engine)
		r.serve(engine, dispatcher, declared)

		isLeaving := r.control.isEnding()
		if isLeaving {
			// The engine stays present for its last handlers. If this fails, the services end with the presence.
			background.start(func() { _ = engine.advertise(engine.ending.life, nil) })
			dispatcher.finish()
		}
		flush(r.control.timeToFlush())
		if isLeaving {
			membership.leave(engine)
		}
		r.present.set(nil)
		r.written.set(writtenVersions{})
		background.Wait()
		if isLeaving {
			return
		}
		membership.awaitTurn()
	}
	dispatcher.finish()
}

// revisionSeenBeforeStart returns the latest revision of the store that an earlier engine has left on the disk, or 0.
func (r *EngineRunner) revisionSeenBeforeStart() uint64 {
	var seen uint64
	if r.outbox != nil {
		seen = r.outbox.owner().Token
	}
	if cached := r.replica.snapshot(); cached != nil && cached.graph.revision > seen {
		seen = cached.graph.revision
	}
	return seen
}

// noteJoin tells the program of a restore, and then records the presence by which the next engine would notice one.
func (r *EngineRunner) noteJoin(engine *Engine, wasRestored bool) {
	if wasRestored {
		r.options.callBack("OnRestored", r.options.OnRestored)
	}
	if r.outbox == nil {
		return
	}
	if err := r.outbox.recordPresence(engine); err != nil && !errors.Is(err, ErrClosed) {
		r.options.warnf("%v", err)
	}
}

// serve writes the declarations and consumes the mailbox, until the presence or the run ends.
func (r *EngineRunner) serve(engine *Engine, dispatcher *dispatcher, joinedWith declarations) {
	ctx, cancel := joinContexts(engine.ending.life, r.control.ending.life)
	var writing group
	writer := newDeclarationWriter(engine, joinedWith)
	writing.start(func() { r.keepDeclared(ctx, reporting, writer.writeReports) })
	writing.start(func() { r.keepDeclared(ctx, recording, writer.writeRecords) })
	writing.start(func() { r.replica.reportApplied(ctx, engine) })
	// Any other error has ended the presence.
	if err := dispatcher.consume(ctx, engine.mailbox); errors.Is(err, ErrClosed) {
		r.control.abort(err)
	}
	cancel()
	writing.Wait()
}

// Name returns the name of the engine's node, as used in paths and links.
func (r *EngineRunner) Name() string { return r.name }

// Status returns the current status.
func (r *EngineRunner) Status() RunStatus { return r.control.currentStatus() }

// Ready waits until the engine is connected, and all declarations made before this call are stored.
//
// Errors: the error of Run; ErrClosed if the run has ended without one.
func (r *EngineRunner) Ready(ctx context.Context) error {
	declared, _ := r.declared.get()
	isWritten := func(written writtenVersions) bool {
		return written[reporting] >= declared.version && written[recording] >= declared.version
	}
	if _, err := await(ctx, r.control, &r.written, "the engine "+r.name+" to be ready", isWritten); err != nil {
		return err
	}
	return r.control.awaitConnected(ctx)
}

// Presence returns the current presence. The engine gets a new one when it rejoins, so call Presence again for each use.
func (r *EngineRunner) Presence(ctx context.Context) (Presence, error) {
	return whenPresent(ctx, r, func(engine *Engine) (Presence, error) {
		return Presence{Address: engine.address, Lease: engine.lease, Client: engine.client}, nil
	})
}

// Request sends a request directly to a node, and waits for the reply; see Mailbox.Request.
func (r *EngineRunner) Request(
	ctx context.Context, to string, content []byte, timeout time.Duration, options ...SendOption,
) (Reply, error) {
	return whenPresent(ctx, r, func(engine *Engine) (Reply, error) { return engine.Request(ctx, to, content, timeout, options...) })
}

// RequestService is like Request, for the nearest free instance of a service, NAME or TAG.NAME. Errors: ErrNotFound if it has none.
func (r *EngineRunner) RequestService(
	ctx context.Context, service string, content []byte, timeout time.Duration, options ...SendOption,
) (Reply, error) {
	return whenPresent(ctx, r, func(engine *Engine) (Reply, error) {
		return engine.RequestService(ctx, service, content, timeout, options...)
	})
}

// Paths returns the shortest paths from this node, computed locally. The result is an immutable snapshot, so call Paths again for
// each routing decision. While the engine is not present, it returns the last known paths. Without a cache file, the first call
// waits for the graph.
//
// Errors: ErrPermissionDenied; context.DeadlineExceeded.
func (r *EngineRunner) Paths(ctx context.Context) (*Paths, error) {
	latest, err := r.replica.read(ctx)
	if err != nil {
		return nil, err
	}
	return latest.graph.pathsBy(r.config.Metric), nil
}

// Resolve returns the ready instances of a service, nearest first by cost, without those on drained or unreachable nodes. They come
// from the same copy of the graph as the paths. Degraded instances are returned only if there are no others. TAG.NAME selects only
// those with that tag.
//
// Errors: ErrInvalidArgument; those of Paths.
func (r *EngineRunner) Resolve(ctx context.Context, service string) (Resolved, error) {
	selector, err := parseServiceSelector(service)
	if err != nil {
		return Resolved{}, err
	}
	latest, err := r.replica.read(ctx)
	if err != nil {
		return Resolved{}, err
	}
	instances := latest.services.instances(selector, &latest.graph.graph, latest.graph.pathsBy(ByCost))
	return Resolved{Instances: instances, Age: latest.age()}, nil
}

// GraphAge returns how long ago the store last confirmed the paths and services, and false before there are any.
func (r *EngineRunner) GraphAge() (time.Duration, bool) {
	if latest := r.replica.snapshot(); latest != nil {
		return latest.age(), true
	}
	return 0, false
}

// whenPresent makes a call with the current presence, and waits for one first.
func whenPresent[T any](ctx context.Context, r *EngineRunner, call func(*Engine) (T, error)) (T, error) {
	engine, err := awaitWithinDeadline(ctx, r.control, &r.present, "the engine "+r.name+" to run and be present", isPresent)
	if err != nil {
		var zero T
		return zero, err
	}
	return call(engine)
}

func isPresent(engine *Engine) bool { return engine != nil && engine.Err() == nil }

// group is a set of goroutines that can be waited for.
type group struct{ sync.WaitGroup }

func (g *group) start(work func()) {
	g.Add(1)
	go func() {
		defer g.Done()
		work()
	}()
}
