package meshstore

import (
	"context"

	pb "meshstore/meshstorev1"
)

// Watch is a stream of changes. If its node fails or falls behind, it resumes on another, delivering events in order without gaps
// or duplicates. It keeps retrying while no node is reachable.
type Watch[C any] struct {
	events chan Event[C]
	stop   context.CancelFunc
	// done is closed after err is set, and before events is closed.
	done chan struct{}
	err  error
}

// Event holds the changes of one transaction, or a full snapshot.
type Event[C any] struct {
	// Revision is the revision of the transaction or snapshot. Another watch can resume with After(Revision).
	Revision uint64
	// Snapshot is set if Changes holds the full state, which replaces any state received earlier. The first event of a watch
	// started with Current is a snapshot. Any watch can also receive one if it was disconnected for so long that no node retains
	// all the changes it missed.
	Snapshot bool
	Changes  []C
}

// Change is the change of one record or message.
type Change[T any] struct {
	// Key is the key of a record, or the ID of a message.
	Key string
	// Now is nil if it was deleted.
	Now *T
	// Before is nil if it was created, and in a snapshot.
	Before *T
}

// Start specifies where a watch begins. The zero value is Now.
type Start struct {
	current bool
	after   *uint64
}

// Now begins a watch with the next change.
func Now() Start { return Start{} }

// Current begins a watch with a snapshot of the content, which must fit into memory.
func Current() Start { return Start{current: true} }

// After begins a watch with the first change after a revision.
func After(revision uint64) Start { return Start{after: &revision} }

// Events returns the events. The channel is closed when the watch ends; then Err says why.
func (w *Watch[C]) Events() <-chan Event[C] { return w.events }

// Err returns nil while the watch runs, and after Close. Otherwise it returns why the watch ended: the error of its context,
// ErrClosed, ErrPermissionDenied, or ErrTooStale if no node was fresh enough for the read mode within the client's deadline.
func (w *Watch[C]) Err() error {
	if !isClosed(w.done) {
		return nil
	}
	return w.err
}

// Close ends the watch.
func (w *Watch[C]) Close() {
	w.stop()
	<-w.done
}

// Watch watches the records whose keys have the given prefix, until the context ends. It returns once the watch is established.
//
// Errors: ErrNoLongerCovered if no node retains all changes after the start revision.
func (t Table) Watch(ctx context.Context, prefix string, start Start) (*Watch[Change[Record]], error) {
	keys := &pb.WatchKeys{}
	if prefix != "" {
		keys.Keys = &pb.WatchKeys_Prefix{Prefix: prefix}
	}
	request := &pb.WatchRequest{}
	switch t.kind {
	case stateTable:
		request.What = &pb.WatchRequest_State{State: keys}
	case nodeStateTable:
		request.What = &pb.WatchRequest_NodeStates{NodeStates: keys}
	case routeTable:
		request.What = &pb.WatchRequest_Routes{Routes: keys}
	case configTable:
		request.What = &pb.WatchRequest_Config{Config: keys}
	}
	return startWatch(ctx, t.client, request, start, t.change)
}

func (t Table) change(change *pb.WatchChange) Change[Record] {
	switch t.kind {
	case stateTable:
		state := change.GetState()
		return changeOf(state.GetKey(), state.GetNow(), state.GetBefore(), stateRecord)
	case nodeStateTable:
		node := change.GetNodeState()
		return changeOf(node.GetNodeId(), node.GetNow(), node.GetBefore(), nodeStateRecord)
	case routeTable:
		route := change.GetRoute()
		return changeOf(route.GetDestination(), route.GetNow(), route.GetBefore(), routeRecord)
	default:
		config := change.GetConfig()
		return changeOf(config.GetKey(), config.GetNow(), config.GetBefore(), configRecord)
	}
}

func changeOf[From, To any](key string, now, before *From, convert func(*From) To) Change[To] {
	converted := func(stored *From) *To {
		if stored == nil {
			return nil
		}
		value := convert(stored)
		return &value
	}
	return Change[To]{Key: key, Now: converted(now), Before: converted(before)}
}

// WatchMessages watches the messages from a sender and to a receiver, like Table.Watch. An empty name matches all.
func (c *Client) WatchMessages(ctx context.Context, from, to string, start Start) (*Watch[Change[StoredMessage]], error) {
	request := &pb.WatchRequest{What: &pb.WatchRequest_Messages{Messages: &pb.WatchKeys{}}}
	if from != "" || to != "" {
		request.What = &pb.WatchRequest_Mailbox{Mailbox: &pb.WatchMailbox{From: optional(from), To: optional(to)}}
	}
	return startWatch(ctx, c, request, start, func(change *pb.WatchChange) Change[StoredMessage] {
		message := change.GetMessage()
		return changeOf(message.GetId(), message.GetNow(), message.GetBefore(), listedMessage)
	})
}

// Watch watches any target of the gRPC API, such as documents or the topology, like Table.Watch. Leave the start in the request
// empty. A watch of the topology whose cluster was restored from a backup gets an empty snapshot, then the history from its start.
func (c *Client) Watch(ctx context.Context, request *pb.WatchRequest, start Start) (*Watch[*pb.WatchChange], error) {
	if request == nil || request.Start != nil {
		return nil, invalid("request", "must name a target and no start; give that as the next argument")
	}
	return startWatch(ctx, c, request, start, func(change *pb.WatchChange) *pb.WatchChange { return change })
}

func startWatch[C any](ctx context.Context, client *Client, request *pb.WatchRequest, start Start, convert func(*pb.WatchChange) C) (*Watch[C], error) {
	if ctx == nil {
		return nil, invalid("context", "must not be nil")
	}
	life, stop := joinContexts(ctx, client.life)
	watch := &Watch[C]{events: make(chan Event[C]), stop: stop, done: make(chan struct{})}
	follower, err := newFollower(life, client, request, start, func(event Event[*pb.WatchChange]) {
		select {
		case watch.events <- Event[C]{event.Revision, event.Snapshot, convertAll(event.Changes, convert)}:
		case <-life.Done():
		}
	})
	if err != nil {
		stop()
		return nil, err
	}
	go func() {
		defer close(watch.events)
		defer close(watch.done)
		defer stop()
		err := follower.run()
		if interruption := client.interruption(ctx); interruption != nil && follower.hasStarted() {
			watch.err = interruption
		} else if life.Err() == nil || !follower.hasStarted() {
			watch.err = err
		}
	}()
	select {
	case <-follower.started:
	case <-watch.done:
	}
	if !follower.hasStarted() {
		return nil, watch.err
	}
	return watch, nil
}
