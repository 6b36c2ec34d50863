package meshstore

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/runtime/protoimpl"

	pb "meshstore/meshstorev1"
)

const (
	// maxMultiplexedBytes is the size of the largest request in the shared stream, and the size at which a batch ends.
	maxMultiplexedBytes = 64 << 10
	// plainPeriod is how long an address that lacks the Calls service, such as a proxy, gets ordinary calls.
	plainPeriod = time.Minute
	// crowdedStream is half the number of concurrent calls that a node serves on one stream. The node stops reading from a stream
	// that reaches its limit.
	crowdedStream = 2048
)

// urgentCalls keep leases, presences and links current, so they do not queue in a crowded stream.
var urgentCalls = map[string]bool{
	"/meshstore.v1.Lease/KeepAlive":      true,
	"/meshstore.v1.Session/OpenSession":  true,
	"/meshstore.v1.Presence/Join":        true,
	"/meshstore.v1.Presence/StartEngine": true,
	"/meshstore.v1.Presence/ReportLinks": true,
	"/meshstore.v1.Presence/Advertise":   true,
}

// errNoMultiplexing means that a call was not executed, and must be made as an ordinary call.
var errNoMultiplexing = errorf(ErrUnavailable, "the node does not know the service Calls")

// connection multiplexes small calls over one stream, since a stream per call would dominate their cost. Queued calls are batched
// into one message, and responses are matched to calls by number. The first call opens the stream; if it ends, the next call opens
// another.
type connection struct {
	*grpc.ClientConn
	// users counts the calls and streams that are in flight. The mutex of the pool guards it.
	users int
	// misconfiguration is why the latest TLS handshake failed, if the settings are the reason.
	misconfiguration *atomic.Pointer[Error]

	// mu also guards the streams.
	mu         sync.Mutex
	current    *callStream
	plainUntil time.Time
}

type callStream struct {
	lastNumber uint64
	// queue holds the calls that have not been sent yet. givenUp holds the numbers of sent calls whose callers have stopped
	// waiting.
	queue   []*pendingCall
	givenUp []uint64
	waiting map[uint64]*pendingCall
	// wake tells the sender that there is work.
	wake chan struct{}
}

type pendingCall struct {
	request *pb.MultiplexedCall
	sent    bool
	// sendBy is when a congested stream refuses the call; never if it is zero.
	sendBy time.Time
	// done is closed when response or err is set.
	done     chan struct{}
	response []byte
	err      *Error
}

// multiplex makes one attempt of a call in the shared stream, which lasts at most as long as life.
func (c *connection) multiplex(ctx, life context.Context, path string, body []byte) ([]byte, *Error) {
	call := &pendingCall{request: &pb.MultiplexedCall{Method: path, Request: body, Headers: callHeaders(ctx)}, done: make(chan struct{})}
	if deadline, ok := ctx.Deadline(); ok && !urgentCalls[path] {
		// The node lets a write wait for up to half of the timeout, and it must still commit.
		call.sendBy = time.Now().Add(time.Until(deadline) / 5)
	}
	stream := c.enqueue(life, call)
	if stream == nil {
		return nil, errNoMultiplexing
	}
	select {
	case <-call.done:
		return call.response, call.err
	case <-ctx.Done():
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if isClosed(call.done) {
		return call.response, call.err
	}
	delete(stream.waiting, call.request.Number)
	if !call.sent {
		return nil, errorf(ErrUnavailable, "no connection")
	}
	stream.givenUp = append(stream.givenUp, call.request.Number)
	stream.notify()
	return nil, unknown("no answer")
}

func callHeaders(ctx context.Context) []*pb.CallHeader {
	var headers []*pb.CallHeader
	if deadline, ok := ctx.Deadline(); ok {
		timeout := clamp(time.Until(deadline), time.Millisecond, maxDeadline).Milliseconds()
		headers = append(headers, &pb.CallHeader{Name: "grpc-timeout", Value: append(strconv.AppendInt(nil, timeout, 10), 'm')})
	}
	outgoing, _ := metadata.FromOutgoingContext(ctx)
	for name, values := range outgoing {
		for _, value := range values {
			headers = append(headers, &pb.CallHeader{Name: name, Value: []byte(value)})
		}
	}
	return headers
}

// enqueue returns the stream that has taken the call, or nil if it must be an ordinary call.
func (c *connection) enqueue(life context.Context, call *pendingCall) *callStream {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.plainUntil) {
		return nil
	}
	if c.current == nil {
		c.current = &callStream{waiting: map[uint64]*pendingCall{}, wake: make(chan struct{}, 1)}
		go c.run(life, c.current)
	}
	stream := c.current
	if len(stream.waiting) >= crowdedStream && urgentCalls[call.request.Method] {
		return nil
	}
	stream.lastNumber++
	call.request.Number = stream.lastNumber
	stream.queue = append(stream.queue, call)
	stream.waiting[stream.lastNumber] = call
	stream.notify()
	return stream
}

func (s *callStream) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run opens a stream, and hands its responses to their callers until it ends.
func (c *connection) run(life context.Context, stream *callStream) {
	ctx, cancel := context.WithCancel(life)
	defer cancel()
	wire, err := pb.NewCallsClient(c.ClientConn).Multiplex(ctx)
	if err != nil {
		c.end(stream, c.fromConnect(err))
		return
	}
	go c.sendBatches(ctx, stream, wire)
	headers, _ := wire.Header()
	for {
		response, err := wire.Recv()
		if err == nil {
			c.dispatch(stream, response)
			continue
		}
		switch reason := fromStatus(err); {
		case reason.Kind == ErrUnauthenticated && reason.status != nil:
			// The node first responded to all calls that it had begun, so the others were not executed.
			c.end(stream, reason)
		case len(headers) > 0:
			// The node had accepted the stream, so whatever ended it says nothing about the calls in it.
			c.end(stream, unknown("the connection ended: %s", status.Convert(err).Message()))
		case status.Code(err) == codes.Unimplemented:
			c.end(stream, errNoMultiplexing)
		default:
			c.end(stream, reason)
		}
		return
	}
}

func (c *connection) sendBatches(ctx context.Context, stream *callStream, wire pb.Calls_MultiplexClient) {
	for {
		batch, retired := c.nextBatch(stream)
		switch {
		case len(batch.Calls)+len(batch.GivenUp) > 0:
			// The receive loop gets the error too, and reports it.
			if wire.Send(batch) != nil {
				return
			}
		case retired:
			_ = wire.CloseSend()
			return
		default:
			select {
			case <-stream.wake:
			case <-ctx.Done():
				return
			}
		}
	}
}

// nextBatch dequeues the next batch of calls and cancellations, and reports whether the stream gets no more calls.
func (c *connection) nextBatch(stream *callStream) (batch *pb.MultiplexRequest, retired bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	batch = &pb.MultiplexRequest{GivenUp: stream.givenUp}
	stream.givenUp = nil
	stream.refuseLateCalls()
	for size := 0; len(stream.queue) > 0 && size < maxMultiplexedBytes; stream.queue = stream.queue[1:] {
		if call := stream.queue[0]; stream.waiting[call.request.Number] != nil {
			call.sent = true
			batch.Calls = append(batch.Calls, call.request)
			size += call.size()
		}
	}
	return batch, c.current != stream
}

// refuseLateCalls refuses the oldest calls, as long as they are late and the queue holds more than one batch. Sent so late they would
// time out, and keep the next ones waiting until they are late, too.
func (s *callStream) refuseLateCalls() {
	for ; len(s.queue) > 0; s.queue = s.queue[1:] {
		call := s.queue[0]
		if s.waiting[call.request.Number] == nil {
			continue
		}
		if call.sendBy.IsZero() || time.Now().Before(call.sendBy) || !s.isCongested() {
			return
		}
		delete(s.waiting, call.request.Number)
		call.err = errorf(ErrResourceExhausted, "this client makes calls faster than the node reads them")
		call.err.Cause, call.err.RetryAfter = CauseOverloaded, retryProbeInterval
		// With a status it counts as an answer, and not as a broken connection.
		call.err.status = status.New(codes.ResourceExhausted, call.err.Message)
		close(call.done)
	}
}

// isCongested reports whether the queue holds more than one batch.
func (s *callStream) isCongested() bool {
	size := 0
	for _, call := range s.queue {
		if size >= maxMultiplexedBytes {
			return true
		}
		size += call.size()
	}
	return false
}

func (c *pendingCall) size() int {
	return len(c.request.Method) + len(c.request.Request)
}

func (c *connection) dispatch(stream *callStream, response *pb.MultiplexResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if response.Closing && c.current == stream {
		// The node is shutting down. It keeps serving requests until the client closes the stream.
		c.current = nil
		stream.notify()
	}
	for _, result := range response.Answers {
		if call := stream.waiting[result.Number]; call != nil {
			delete(stream.waiting, result.Number)
			call.response = result.Response
			if result.Status != nil {
				call.err = fromCallStatus(result.Status)
			}
			close(call.done)
		}
	}
}

// end fails all calls of a stream.
func (c *connection) end(stream *callStream, err *Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == stream {
		c.current = nil
	}
	if err == errNoMultiplexing {
		c.plainUntil = time.Now().Add(plainPeriod)
	}
	for number, call := range stream.waiting {
		delete(stream.waiting, number)
		call.err = err
		if !call.sent && err.MayHaveApplied {
			call.err = errorf(ErrUnavailable, "%s", err.Message)
		}
		close(call.done)
	}
}

func fromCallStatus(received *pb.CallStatus) *Error {
	whole := status.New(codes.Unknown, "").Proto()
	// With old versions of gRPC the status is a message of the first protobuf API, which must be wrapped.
	if proto.Unmarshal(received.Details, protoimpl.X.ProtoMessageV2Of(whole)) != nil {
		whole.Details = nil
	}
	whole.Code, whole.Message = received.Code, received.Message
	return fromStatus(status.ErrorProto(whole))
}
