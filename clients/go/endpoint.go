package meshstore

import (
	"context"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
)

const (
	firstCooldown = 100 * time.Millisecond
	maxCooldown   = 3 * time.Second
	// streamsPerConnection stays below the 64 watches and 100 calls that a node allows on one connection.
	streamsPerConnection = 48
	maxResponseBytes     = 64 << 20
	// unmeasured is the round-trip time assumed for a node that has not responded yet.
	unmeasured = time.Hour
)

// endpoint is one address of a node, with its connections and observed health.
type endpoint struct {
	*pool

	mu sync.Mutex
	// failures counts consecutive attempts that got no response. After each, other endpoints are preferred for a longer time.
	failures      int
	cooldownUntil time.Time
	roundTrips    []time.Duration
	lastProbe     *probe
}

// exchange makes one attempt of a unary call.
func (e *endpoint) exchange(ctx context.Context, method *method, body []byte, options []grpc.CallOption) ([]byte, *Error) {
	// On a slow link, small calls and probes would queue behind a large request.
	if method.waits || len(body) > largeRequestBytes {
		connection, err := e.reserve()
		if err != nil {
			return nil, err
		}
		defer e.release(connection)
		return unary(ctx, connection, method.path, body, options)
	}
	connection, err := e.share()
	if err != nil {
		return nil, err
	}
	defer e.release(connection)
	// A query would hold up the other calls in the stream, and options of gRPC apply only to ordinary calls.
	if !e.config.DisableStreaming && len(body) <= maxMultiplexedBytes && !writesByFilter[method.name] && len(options) == 0 {
		if response, err := connection.multiplex(ctx, e.life, method.path, body); err != errNoMultiplexing {
			return response, err
		}
	}
	return unary(ctx, connection, method.path, body, options)
}

func unary(ctx context.Context, connection *connection, path string, body []byte, options []grpc.CallOption) ([]byte, *Error) {
	stream, err := openUnary(ctx, connection, path, options)
	if err != nil {
		return nil, err
	}
	return finishUnary(stream, body)
}

// openUnary opens the stream of a unary call. It is a separate step, because only a failure here proves that the request was not
// sent.
func openUnary(ctx context.Context, connection *connection, path string, options []grpc.CallOption) (grpc.ClientStream, *Error) {
	options = append([]grpc.CallOption{grpc.ForceCodec(bytesCodec{})}, options...)
	stream, err := connection.NewStream(ctx, &grpc.StreamDesc{}, path, options...)
	if err != nil {
		return nil, connection.fromConnect(err)
	}
	return stream, nil
}

func finishUnary(stream grpc.ClientStream, body []byte) ([]byte, *Error) {
	// If SendMsg returns io.EOF, RecvMsg returns the actual error.
	if err := stream.SendMsg(&body); err != nil && err != io.EOF {
		return nil, fromStatus(err)
	}
	var response []byte
	if err := stream.RecvMsg(&response); err != nil {
		return nil, fromStatus(err)
	}
	return response, nil
}

// heldStream is a stream on a long-lived connection. It releases its slot when it ends.
type heldStream struct {
	grpc.ClientStream
	cancel context.CancelFunc
}

func (e *endpoint) openStream(ctx context.Context, description *grpc.StreamDesc, path string, options ...grpc.CallOption) (*heldStream, *Error) {
	connection, err := e.reserve()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, cause := connection.NewStream(ctx, description, path, options...)
	if cause != nil {
		cancel()
		e.release(connection)
		return nil, connection.fromConnect(cause)
	}
	go func() {
		<-stream.Context().Done()
		cancel()
		e.release(connection)
	}()
	return &heldStream{ClientStream: stream, cancel: cancel}, nil
}

// openServerStream starts a server-streaming RPC.
func (e *endpoint) openServerStream(ctx context.Context, path string, request any) (*heldStream, *Error) {
	stream, err := e.openStream(ctx, &grpc.StreamDesc{ServerStreams: true}, path)
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg(request); err != nil && err != io.EOF {
		stream.cancel()
		return nil, fromStatus(err)
	}
	return stream, nil
}

// openLasting opens a stream that outlives the attempt. The attempt context bounds open, and the life context bounds the stream.
func openLasting(attempt, life context.Context, open func(context.Context) (*heldStream, *Error)) (*heldStream, *Error) {
	ctx, cancel := context.WithCancel(life)
	var stream *heldStream
	var err *Error
	opened := make(chan struct{})
	go func() {
		stream, err = open(ctx)
		close(opened)
	}()
	select {
	case <-opened:
	case <-attempt.Done():
		cancel()
		<-opened
		return nil, errorf(ErrUnavailable, "no answer")
	}
	if err != nil {
		cancel()
		return nil, err
	}
	go func() {
		<-stream.Context().Done()
		cancel()
	}()
	return stream, nil
}

func (e *endpoint) markFailed() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.cooldownUntil = time.Now().Add(doubled(firstCooldown, e.failures, maxCooldown))
	e.failures++
}

func (e *endpoint) markAlive() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.failures, e.cooldownUntil = 0, time.Time{}
}

func (e *endpoint) isCoolingDown() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return time.Now().Before(e.cooldownUntil)
}

// isResponding is false after an attempt gets no response, until the node responds again, for example in a refresh. So a leader that
// only the other nodes can reach does not delay a call after each cooldown.
func (e *endpoint) isResponding() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.failures == 0
}

// followsLeader reports whether the node had a leader when it was last probed.
func (e *endpoint) followsLeader() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	last := e.lastProbe
	return last != nil && isClosed(last.done) && last.status.GetLeaderId() != 0 && !last.status.GetWithoutQuorum()
}

func (e *endpoint) addRoundTrip(roundTrip time.Duration) {
	const kept = 6
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.roundTrips = append(e.roundTrips, roundTrip); len(e.roundTrips) > kept {
		e.roundTrips = e.roundTrips[1:]
	}
}

// roundTrip returns the lowest recent round-trip time. Longer ones measure load, not distance. A node that has stopped responding
// counts as far away, so that calls do not wait for it after each cooldown; a refresh finds it again.
func (e *endpoint) roundTrip() time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	shortest := unmeasured
	for _, roundTrip := range e.roundTrips {
		if roundTrip < shortest && e.failures == 0 {
			shortest = roundTrip
		}
	}
	return shortest
}

// bytesCodec passes messages that are already encoded.
type bytesCodec struct{}

func (bytesCodec) Name() string { return "proto" }

func (bytesCodec) Marshal(message any) ([]byte, error) { return *message.(*[]byte), nil }

// Unmarshal copies, since gRPC may reuse its buffer.
func (bytesCodec) Unmarshal(data []byte, message any) error {
	*message.(*[]byte) = append([]byte(nil), data...)
	return nil
}
