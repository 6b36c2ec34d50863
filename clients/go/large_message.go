package meshstore

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

const (
	maxMessageBytes = 64 << 20
	chunkBytes      = 512 << 10
	timePerMiB      = time.Second
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// newTransfer begins a call with extra time for content of this size.
func (c *Client) newTransfer(ctx context.Context, path string, size int) (*call, error) {
	method, err := methodAt(path)
	if err != nil {
		return nil, err
	}
	return c.newCall(ctx, method, clamp(c.deadline+time.Duration(size>>20)*timePerMiB, 0, maxDeadline))
}

// upload stores the message of a header, with its content in chunks. It becomes visible atomically.
func (c *Client) upload(ctx context.Context, header *pb.LargeMessageHeader, content []byte) (uint64, error) {
	if len(content) > maxMessageBytes {
		return 0, invalid("content", "must have at most 64 MiB, has %d bytes", len(content))
	}
	if c.transaction != nil {
		return 0, invalid("content", "must have at most 1 MiB in a transaction, has %d bytes; store the message outside", len(content))
	}
	if _, err := proto.Marshal(header); err != nil {
		return 0, invalid("message", "ID, From, To and the envelope must be UTF-8")
	}
	call, err := c.newTransfer(ctx, "/meshstore.v1.Mesh/StoreLargeMessage", len(content))
	if err != nil {
		return 0, err
	}
	defer call.cancel()

	checksum := crc32.Checksum(content, castagnoli)
	var written pb.WriteResponse
	err = call.runInSession(func(ctx context.Context, to *endpoint, attempt *pb.Attempt) *Error {
		stream, err := to.openStream(ctx, &grpc.StreamDesc{ClientStreams: true}, call.method.path)
		if err != nil {
			return err
		}
		defer stream.cancel()
		sendChunks(stream, content, &pb.LargeMessageHeader{
			Attempt: attempt, Message: header.Message, Mail: header.Mail, Size: uint64(len(content)),
			Chunks: uint32((len(content) + chunkBytes - 1) / chunkBytes), Crc32C: &checksum,
		})
		cause := stream.RecvMsg(&written)
		if cause == nil {
			return nil
		}
		// This client made the chunks, so one that is refused was corrupted in transit.
		if err = fromStatus(cause); strings.HasPrefix(err.Field, "chunk.") {
			return damaged(err.Message)
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	c.cluster.setLeaderID(written.LeaderId)
	return written.Revision, nil
}

// sendChunks sends the header and the chunks. It stops at the first failure, which the stream's RecvMsg then reports.
func sendChunks(stream grpc.ClientStream, content []byte, header *pb.LargeMessageHeader) {
	err := stream.SendMsg(&pb.StoreLargeMessageRequest{Frame: &pb.StoreLargeMessageRequest_Header{Header: header}})
	for number := uint32(0); err == nil && len(content) > 0; number++ {
		data := content[:clamp(len(content), 0, chunkBytes)]
		content = content[len(data):]
		chunk := &pb.MessageChunk{Number: number, Data: data, Crc32C: crc32.Checksum(data, castagnoli)}
		err = stream.SendMsg(&pb.StoreLargeMessageRequest{Frame: &pb.StoreLargeMessageRequest_Chunk{Chunk: chunk}})
	}
	_ = stream.CloseSend()
}

// download reads a message in chunks. It starts again if the node is lost, or the message is overwritten meanwhile.
func (c *Client) download(ctx context.Context, id string, expectedSize int) (StoredMessage, error) {
	call, err := c.newTransfer(ctx, "/meshstore.v1.Mesh/ReadLargeMessage", expectedSize)
	if err != nil {
		return StoredMessage{}, err
	}
	defer call.cancel()
	read, err := c.read.options()
	if err != nil {
		return StoredMessage{}, err
	}
	call.routeRead(read)

	var message StoredMessage
	err = call.run(func(ctx context.Context, to *endpoint) *Error {
		stream, err := to.openServerStream(ctx, call.method.path, &pb.ReadLargeMessageRequest{Read: read, Id: id})
		if err != nil {
			return err
		}
		defer stream.cancel()
		message, err = receiveChunks(stream)
		return err
	})
	return message, err
}

func receiveChunks(stream grpc.ClientStream) (StoredMessage, *Error) {
	var first pb.ReadLargeMessageResponse
	if err := stream.RecvMsg(&first); err != nil {
		return StoredMessage{}, fromStatus(err)
	}
	large := first.GetMessage().GetMessage().GetLarge()
	if large == nil || large.Size > maxMessageBytes {
		return StoredMessage{}, errorf(ErrUnexpected, "the stream of a message does not begin with its size")
	}
	message := listedMessage(first.GetMessage())
	message.Content = make([]byte, 0, message.Size)
	for len(message.Content) <= message.Size {
		var frame pb.ReadLargeMessageResponse
		err := stream.RecvMsg(&frame)
		if err == io.EOF {
			break
		}
		if err != nil {
			return StoredMessage{}, fromStatus(err)
		}
		message.Content = append(message.Content, frame.GetChunk().GetData()...)
	}
	if len(message.Content) != message.Size || crc32.Checksum(message.Content, castagnoli) != large.Crc32C {
		return StoredMessage{}, damaged("its size or checksum is wrong")
	}
	return message, nil
}

func damaged(how string) *Error {
	return errorf(ErrUnavailable, "the message was damaged in transit: %s", how)
}

// errSuperseded means that a message's content can no longer be read. Any claim on the message has ended, too.
var errSuperseded = errorf(ErrNotFound, "the message was overwritten or deleted before its content was read")

// withContent fetches the content that a response omitted. Errors: errSuperseded.
func (c *Client) withContent(ctx context.Context, message StoredMessage) (StoredMessage, error) {
	if message.Size == len(message.Content) {
		return message, nil
	}
	outside := c.WithRead(AtLeast(message.Version.ModRevision))
	outside.transaction = nil
	whole, err := outside.download(ctx, message.ID, message.Size)
	if errors.Is(err, ErrNotFound) || err == nil && whole.Version.ModRevision != message.Version.ModRevision {
		return StoredMessage{}, errSuperseded
	}
	return whole, err
}
