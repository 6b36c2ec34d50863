package meshstore

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

const (
	defaultProgress = 2 * time.Second
	// progressGrace is how long after three missed progress messages a node counts as dead.
	progressGrace = 3 * time.Second
	// leaveAtAge is the age of a node's data at which a watch moves to a node that has a leader, if there is one.
	leaveAtAge = 5 * time.Second
	// After at least stayAtLeast on its node, a watch moves to one with less than half the round-trip time, by a margin of farAway.
	farAway     = 5 * time.Millisecond
	stayAtLeast = 5 * time.Second
)

// follower runs a watch: it chooses a node, turns its messages into events, and continues elsewhere after a failure.
type follower struct {
	life    context.Context
	client  *Client
	method  *method
	request *pb.WatchRequest
	deliver func(Event[*pb.WatchChange])
	// started is closed when the first node has begun the watch. From then on lost history leads to a snapshot, not to an error.
	started chan struct{}

	// start is where the next stream begins, and read how fresh its node must be.
	start Start
	read  *pb.ReadOptions
	// opened is when the current stream began.
	opened time.Time
	// left is the node that the watch has left because its data was stale.
	left *endpoint
}

func newFollower(life context.Context, client *Client, request *pb.WatchRequest, start Start, deliver func(Event[*pb.WatchChange])) (*follower, error) {
	if _, err := proto.Marshal(request); err != nil {
		return nil, invalid("request", "keys and names must be UTF-8 (%v)", err)
	}
	if client.transaction != nil {
		return nil, invalid("client", "belongs to a transaction, which cannot watch")
	}
	method, err := methodAt("/meshstore.v1.Watch/Watch")
	if err != nil {
		return nil, err
	}
	request = proto.Clone(request).(*pb.WatchRequest)
	if request.ProgressMs == 0 {
		request.ProgressMs = uint64(defaultProgress.Milliseconds())
	}
	if request.Read == nil {
		if request.Read, err = client.read.options(); err != nil {
			return nil, err
		}
	}
	return &follower{
		life: life, client: client, method: method, request: request, deliver: deliver,
		started: make(chan struct{}), start: start, read: request.Read,
	}, nil
}

func (f *follower) hasStarted() bool { return isClosed(f.started) }

// run returns the error that ends the watch.
func (f *follower) run() error {
	var staleSince time.Time
	for {
		worked, err := f.search()
		if worked {
			staleSince = time.Time{}
		}
		switch {
		case f.life.Err() != nil || !f.hasStarted():
			return err
		case err.Kind == ErrNoLongerCovered:
			f.resync(false)
		case err.Kind == ErrInvalidArgument && err.Field == "after_revision":
			// A revision that was delivered does not exist, so the cluster was restored to another history.
			f.resync(true)
		case err.Kind == ErrTooStale && staleSince.IsZero():
			staleSince = time.Now()
		case err.Kind == ErrTooStale && time.Since(staleSince) > f.client.deadline:
			return err
		case err.Kind == ErrUnauthenticated && worked:
			// The credentials of this stream are no longer valid. Open a new stream, which uses new credentials if there are any.
		case !err.retryable() && err.Kind != ErrViewTooOld:
			return err
		}
		if worked {
			sleep(f.life, backoff(1))
		} else {
			sleep(f.life, backoff(5))
		}
	}
}

// search tries nodes until the client's deadline, and follows the first that works until its stream ends.
func (f *follower) search() (worked bool, _ *Error) {
	call, invalid := f.client.newCall(f.life, f.method, f.client.deadline)
	if invalid != nil {
		return false, asError(invalid)
	}
	defer call.cancel()
	call.toLeader = false
	call.minRevision = f.read.GetAtLeastRevision()
	if f.left != nil {
		call.failures = []*failure{{endpoint: f.left, count: 1, last: errorf(ErrUnavailable, "its data is too old")}}
		f.left = nil
	}
	for {
		var stream *heldStream
		err := call.attempt(func(attempt context.Context, to *endpoint) (err *Error) {
			stream, err = openLasting(attempt, call.caller, func(ctx context.Context) (*heldStream, *Error) { return f.open(ctx, to) })
			return err
		})
		if err == nil {
			worked, err = f.follow(stream, call.last)
			if worked {
				return true, err
			}
			call.record(err)
		}
		if final := call.waitToRetry(err); final != nil {
			return false, final
		}
	}
}

// open returns a stream whose node has begun the watch.
func (f *follower) open(ctx context.Context, to *endpoint) (*heldStream, *Error) {
	request := proto.Clone(f.request).(*pb.WatchRequest)
	if f.start.current {
		request.Read = f.read
		request.Start = &pb.WatchRequest_Current{Current: true}
	} else if f.start.after != nil {
		request.Start = &pb.WatchRequest_AfterRevision{AfterRevision: *f.start.after}
	}
	stream, err := to.openServerStream(ctx, f.method.path, request)
	if err != nil {
		return nil, err
	}
	var first pb.WatchResponse
	if err := stream.RecvMsg(&first); err != nil {
		return nil, fromStatus(err)
	}
	if first.GetStarted() == nil {
		stream.cancel()
		return nil, errorf(ErrUnexpected, "the first message of a watch does not start it")
	}
	if !f.start.current && f.start.after == nil {
		f.start = After(first.GetStarted().Revision)
	}
	return stream, nil
}

// follow delivers the events of a stream until it fails. worked is true if the node sent more than the start message.
func (f *follower) follow(stream *heldStream, node *endpoint) (worked bool, _ *Error) {
	defer stream.cancel()
	if !f.hasStarted() {
		close(f.started)
	}
	f.opened = time.Now()
	silence := 3*fromMillis(f.request.ProgressMs) + progressGrace
	// parts accumulates the changes of a transaction or a snapshot that comes in several messages.
	var parts []*pb.WatchChange
	for {
		var response pb.WatchResponse
		// The timer runs only while the watch waits for its node, not while it waits for its reader.
		timer := time.AfterFunc(silence, stream.cancel)
		cause := stream.RecvMsg(&response)
		timer.Stop()
		if cause != nil {
			err := fromStatus(cause)
			if err.status == nil && f.life.Err() == nil {
				node.markFailed()
			}
			return worked, err
		}
		f.client.cluster.refreshIfDue()

		switch event := response.Told.(type) {
		case *pb.WatchResponse_Content:
			if parts = append(parts, event.Content.Records...); !event.Content.Last {
				continue
			}
			f.emit(Event[*pb.WatchChange]{Revision: event.Content.Revision, Snapshot: true, Changes: parts})
			parts = nil
		case *pb.WatchResponse_Changes:
			if parts = append(parts, event.Changes.Changes...); event.Changes.More {
				continue
			}
			if f.isNew(event.Changes.Revision) {
				f.emit(Event[*pb.WatchChange]{Revision: event.Changes.Revision, Changes: parts})
			}
			parts = nil
		case *pb.WatchResponse_Progress:
			if f.isNew(event.Progress.Revision) {
				f.start = After(event.Progress.Revision)
			}
			if err := f.checkAge(fromMillis(event.Progress.AgeMs), node); err != nil {
				f.left = node
				return worked, err
			}
			if nearer := f.muchNearerThan(node); nearer != nil {
				return true, errorf(ErrUnavailable, "%s is nearer", nearer.address)
			}
		}
		worked = true
	}
}

func (f *follower) isNew(revision uint64) bool {
	return f.start.after != nil && revision > *f.start.after
}

func (f *follower) emit(event Event[*pb.WatchChange]) {
	f.start = After(event.Revision)
	if event.Snapshot || len(event.Changes) > 0 {
		f.deliver(event)
	}
}

// checkAge returns an error if the watch should leave its node. A partitioned node gets no changes, and may not notice. But if the
// client is on the same side of the partition, no better node is available.
func (f *follower) checkAge(age time.Duration, node *endpoint) *Error {
	// The node checks this itself, unless the stream began with a snapshot after lost history.
	if stale, ok := f.request.Read.GetMode().(*pb.ReadOptions_StaleMaxAgeMs); ok && age > fromMillis(stale.StaleMaxAgeMs) {
		return errorf(ErrTooStale, "the data of %s is %v old, more than the %v allowed", node.address, age, fromMillis(stale.StaleMaxAgeMs))
	}
	if age < leaveAtAge || f.client.only != nil {
		return nil
	}
	for _, other := range f.client.cluster.all() {
		if other != node && other.followsLeader() {
			return errorf(ErrUnavailable, "the data of %s is %v old", node.address, age)
		}
	}
	return nil
}

// muchNearerThan returns a healthy node that is near enough to justify moving the watch, or nil. This lets a watch return to its
// own site after a failover.
func (f *follower) muchNearerThan(node *endpoint) *endpoint {
	if f.client.only != nil || time.Since(f.opened) < stayAtLeast {
		return nil
	}
	for _, other := range f.client.cluster.all() {
		if other.followsLeader() && 2*other.roundTrip()+farAway < node.roundTrip() {
			return other
		}
	}
	return nil
}

// resync continues with a snapshot, which is no older than what was delivered unless the history was replaced.
func (f *follower) resync(replaced bool) {
	if f.request.GetTopology() != nil {
		// The topology has no snapshots, but keeps its whole history.
		f.emit(Event[*pb.WatchChange]{Snapshot: true})
		return
	}
	if replaced {
		f.read = nil
	} else if f.start.after != nil {
		f.read = &pb.ReadOptions{Mode: &pb.ReadOptions_AtLeastRevision{AtLeastRevision: *f.start.after}}
	}
	f.start = Current()
}
