package meshstore

import (
	"context"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "meshstore/meshstorev1"
)

// maxRequestBytes is the size of the largest request that a node reads.
const maxRequestBytes = 4<<20 + 64<<10

// Invoke performs a unary RPC for a generated meshstorev1 client. It selects a node, retries, assigns session sequence numbers to
// writes, applies the client's read mode unless the request sets one, and routes page cursors to the node that issued them. Leave
// the request's Attempt empty.
func (c *Client) Invoke(ctx context.Context, path string, request, response any, options ...grpc.CallOption) error {
	method, err := methodAt(path)
	if err != nil {
		return err
	}
	in, isMessage := request.(proto.Message)
	out, isResponse := response.(proto.Message)
	if !isMessage || !isResponse || in.ProtoReflect().Descriptor() != method.request {
		return invalid("request", "%s takes a %s, not a %T", method.name, method.request.Name(), request)
	}
	err = c.invoke(ctx, method, in, out, options)
	if err != nil && method.writes {
		return c.failedWrite(err)
	}
	return err
}

func (c *Client) invoke(ctx context.Context, method *method, request, response proto.Message, options []grpc.CallOption) error {
	if c.transaction != nil {
		if isDone, err := c.invokeInBatch(ctx, method, request, response, options); isDone || err != nil {
			return err
		}
	}
	call, err := c.newCall(ctx, method, c.deadline)
	if err != nil {
		return err
	}
	defer call.cancel()
	body, err := call.encode(request)
	if err != nil {
		return err
	}
	call.isLarge = len(body) > largeRequestBytes

	var encoded []byte
	began := time.Now()
	send := func(ctx context.Context, to *endpoint, attempt *pb.Attempt) (err *Error) {
		body := withElapsed(request, time.Since(began), body)
		if attempt != nil {
			body = withField(method.request.Fields().ByName("attempt"), attempt, body)
		}
		encoded, err = to.exchange(ctx, method, body, options)
		return err
	}
	if method.writes && method.request.Fields().ByName("attempt") != nil {
		err = call.runInSession(send)
	} else {
		err = call.run(func(ctx context.Context, to *endpoint) *Error { return send(ctx, to, nil) })
	}
	if err != nil {
		return err
	}

	if err := decodeResponse(method, encoded, response); err != nil {
		return err
	}
	if leader, ok := field(response.ProtoReflect(), "leader_id", protoreflect.Uint64Kind); ok && method.needsLeader {
		c.cluster.setLeaderID(leader.Uint())
	}
	if cursor, ok := field(response.ProtoReflect(), "next_cursor", protoreflect.StringKind); ok {
		c.cursors.remember(cursor.String(), call.last)
	}
	return nil
}

func decodeResponse(method *method, encoded []byte, response proto.Message) error {
	if err := proto.Unmarshal(encoded, response); err != nil {
		return &Error{Kind: ErrUnexpected, Message: fmt.Sprintf("the answer to %s cannot be read: %v", method.name, err),
			MayHaveApplied: method.writes}
	}
	return nil
}

func encodeRequest(request proto.Message) ([]byte, error) {
	if _, ok := field(request.ProtoReflect(), "attempt", protoreflect.MessageKind); ok {
		return nil, invalid("attempt", "leave it empty, since the client numbers its writes itself")
	}
	body, err := proto.Marshal(request)
	if err != nil {
		return nil, invalid("request", "keys, names and JSON must be UTF-8 (%v)", err)
	}
	if len(body) > maxRequestBytes {
		return nil, invalid("request", "must have at most %d bytes, has %d", maxRequestBytes, len(body))
	}
	return body, nil
}

// encode returns the bytes of a request with the client's read mode, and sets the call's routing.
func (c *call) encode(request proto.Message) ([]byte, error) {
	request = withRequestID(request)
	body, err := encodeRequest(request)
	if err != nil {
		return nil, err
	}
	message := request.ProtoReflect()
	if cursor := cursorOf(message); cursor != "" {
		c.preferred = c.client.cursors.owner(cursor)
	}

	readField := message.Descriptor().Fields().ByName("read")
	if readField == nil || c.client.transaction != nil {
		return body, nil
	}
	read, _ := message.Get(readField).Message().Interface().(*pb.ReadOptions)
	if read.GetMode() == nil {
		if read, err = c.client.read.options(); err != nil {
			return nil, err
		}
		if read != nil {
			body = withField(readField, read, body)
		}
	}
	c.routeRead(read)
	return body, nil
}

// withRequestID gives a request that claims messages an ID if it has none. With it, a retry recovers the messages claimed by an
// attempt whose response was lost.
func withRequestID(request proto.Message) proto.Message {
	if receive, ok := request.(*pb.ReceiveRequest); ok && receive != nil && receive.RequestId == 0 {
		receive = proto.Clone(receive).(*pb.ReceiveRequest)
		receive.RequestId = randomID()
		return receive
	}
	if consume, ok := request.(*pb.ConsumeRequest); ok && consume.GetMaxMessages() > 0 && consume.RequestId == 0 {
		consume = proto.Clone(consume).(*pb.ConsumeRequest)
		consume.RequestId = randomID()
		return consume
	}
	return request
}

// withElapsed adjusts the relative times in an encoded request by the time elapsed since the call began. It appends the new values,
// since decoders use the last value of a field.
func withElapsed(request proto.Message, elapsed time.Duration, body []byte) []byte {
	var correction proto.Message
	switch request := request.(type) {
	case *pb.StartEngineRequest:
		correction = &pb.StartEngineRequest{RunningMs: request.GetRunningMs() + uint64(elapsed.Milliseconds())}
	case *pb.RequestReplyRequest:
		timeout := fromMillis(request.GetTimeoutMs())
		if timeout == 0 || elapsed < time.Millisecond {
			return body
		}
		correction = &pb.RequestReplyRequest{TimeoutMs: uint64(clamp(timeout-elapsed, time.Millisecond, timeout).Milliseconds())}
	default:
		return body
	}
	return append(body[:len(body):len(body)], encodeNumbers(correction)...)
}

// withField puts a field in front of an encoded message. Decoders merge the two, so the caller's request is never changed, and
// is encoded once for all attempts.
func withField(descriptor protoreflect.FieldDescriptor, value proto.Message, body []byte) []byte {
	encoded := encodeNumbers(value)
	joined := make([]byte, 0, len(encoded)+len(body)+8)
	joined = protowire.AppendTag(joined, descriptor.Number(), protowire.BytesType)
	return append(protowire.AppendBytes(joined, encoded), body...)
}

// encodeNumbers encodes a message without strings, which cannot fail.
func encodeNumbers(message proto.Message) []byte {
	encoded, _ := proto.Marshal(message)
	return encoded
}

// NewStream opens a stream to a reachable node for a generated meshstorev1 client. A broken stream is not resumed. For automatic
// recovery, use Watch for watches, and StoreMessage and GetMessage for large messages.
func (c *Client) NewStream(ctx context.Context, description *grpc.StreamDesc, path string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	method, err := methodAt(path)
	if err != nil {
		return nil, err
	}
	if err := c.flushTransaction(ctx); err != nil {
		return nil, err
	}
	call, err := c.newCall(ctx, method, c.deadline)
	if err != nil {
		return nil, err
	}
	defer call.cancel()
	var stream *heldStream
	err = call.run(func(attempt context.Context, to *endpoint) (err *Error) {
		stream, err = openLasting(attempt, call.caller, func(ctx context.Context) (*heldStream, *Error) {
			return to.openStream(ctx, description, path, options...)
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	return &convertingStream{ClientStream: stream, client: c, caller: ctx, writes: method.writes}, nil
}

// convertingStream converts the gRPC errors of a stream to the errors of this package.
type convertingStream struct {
	grpc.ClientStream
	client *Client
	caller context.Context
	writes bool
}

func (s *convertingStream) RecvMsg(message any) error {
	cause := s.ClientStream.RecvMsg(message)
	if cause == nil || cause == io.EOF {
		return cause
	}
	err := fromStatus(cause)
	mayHaveApplied := err.MayHaveApplied && s.writes
	if interruption := s.client.interruption(s.caller); interruption != nil {
		err = interruption
	} else if err.Kind == ErrUnknownOutcome && !s.writes {
		err.Kind = ErrUnavailable
	}
	err.MayHaveApplied = mayHaveApplied
	return err
}
