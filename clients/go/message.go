package meshstore

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

// maxValueBytes is the size of the largest content that fits into one request.
const maxValueBytes = 1 << 20

// Message is a message from one node of a mesh to another.
type Message struct {
	// ID, From and To are 1 to 255 bytes long. A message overwrites the one with the same ID, sender and receiver. A publication has
	// an Envelope.Subject instead of ID and To.
	ID   string `json:"id"`
	From string `json:"from"`
	To   string `json:"to"`
	// Content is at most 64 MiB; see Client.Send.
	Content []byte `json:"content"`
	// Timestamp is in whatever unit the senders use. It orders lists, but not mailboxes.
	Timestamp int64 `json:"timestamp"`
	// Envelope is the zero value if the message has none.
	Envelope Envelope `json:"envelope"`

	// The remaining fields are delivery options. They apply to sending, and are empty in a message that was read or received.

	// DedupKey drops the message if its sender has used this key for this receiver or subject within the mailbox's DedupWindow, even
	// if the first message was consumed, or came from a process that has ended since.
	DedupKey string `json:"dedup_key,omitempty"`
	// Delay is how long the first delivery is delayed, at most 30 days.
	Delay time.Duration `json:"delay,omitempty"`
	// TTL makes the message expire this long after it is sent, wherever it is by then.
	TTL time.Duration `json:"ttl,omitempty"`
	// Service, instead of To, sends an engine's message to a service of its mesh. It waits until an instance takes it.
	Service string `json:"service,omitempty"`
}

// StoredMessage is a message read from the store.
type StoredMessage struct {
	Message
	Version Version
	// Size is the size of the content. Lists and watches leave out a Content of more than 1 MiB; GetMessage reads it.
	Size int
}

// proto converts all but the delivery options.
func (m Message) proto() (*pb.Message, error) {
	envelope, err := m.Envelope.proto()
	if err != nil {
		return nil, err
	}
	if proto.Size(envelope) == 0 {
		envelope = nil
	}
	return &pb.Message{Id: m.ID, From: m.From, To: m.To, Content: m.Content, Timestamp: m.Timestamp, Envelope: envelope}, nil
}

// completed fills in ID and Timestamp, for the RPCs in which the store does not generate them.
func (m Message) completed() Message {
	if m.ID == "" {
		m.ID = fmt.Sprintf("%016x%016x", randomID(), randomID())
	}
	if m.Timestamp == 0 {
		m.Timestamp = time.Now().UnixMilli()
	}
	return m
}

func (m Message) hasDeliveryOptions() bool {
	return m.DedupKey != "" || m.Delay != 0 || m.TTL != 0 || m.Service != ""
}

func messageFrom(m *pb.Message, envelope *pb.Envelope) Message {
	return Message{
		ID: m.GetId(), From: m.GetFrom(), To: m.GetTo(), Content: m.GetContent(), Timestamp: m.GetTimestamp(),
		Envelope: envelopeFrom(envelope),
	}
}

func storedMessage(message *pb.Message, envelope *pb.Envelope, version *pb.Version) StoredMessage {
	stored := StoredMessage{Message: messageFrom(message, envelope), Version: versionFrom(version), Size: len(message.GetContent())}
	if large := message.GetLarge(); large != nil {
		stored.Size = int(large.Size)
	}
	return stored
}

func listedMessage(listed *pb.GetMessageResponse) StoredMessage {
	return storedMessage(listed.GetMessage(), listed.GetMessage().GetEnvelope(), listed.GetVersion())
}

// StoreMessage stores a message exactly as it is given, and returns the revision. Content of more than 1 MiB is sent in chunks, and
// extends the deadline by one second per MiB; this is not supported in a transaction. The envelope is stored without its Subject.
// A message with delivery options needs Send.
func (c *Client) StoreMessage(ctx context.Context, message Message) (revision uint64, err error) {
	if message.hasDeliveryOptions() {
		return 0, c.failedWrite(invalid("message", "has delivery options, which StoreMessage cannot apply; use Send"))
	}
	converted, err := message.proto()
	if err != nil {
		return 0, c.failedWrite(err)
	}
	if len(message.Content) > maxValueBytes {
		converted.Content = nil
		revision, err = c.upload(ctx, &pb.LargeMessageHeader{Message: converted}, message.Content)
		return revision, c.failedWrite(err)
	}
	written, err := pb.NewMeshClient(c).StoreMessage(ctx, &pb.StoreMessageRequest{Message: converted})
	return written.GetRevision(), err
}

// GetMessage reads a message of any size, without claiming it. Errors: ErrNotFound.
func (c *Client) GetMessage(ctx context.Context, id string) (StoredMessage, error) {
	response, err := pb.NewMeshClient(c).GetMessage(ctx, &pb.GetMessageRequest{Id: id})
	if err != nil {
		return StoredMessage{}, err
	}
	stored := listedMessage(response)
	switch {
	case stored.Size == len(stored.Content):
		return stored, nil
	case c.transaction == nil:
		return c.download(ctx, id, stored.Size)
	}
	// Streams cannot be part of a transaction, so read the content outside it, and check that its revision matches.
	whole, err := c.withContent(ctx, stored)
	if err == errSuperseded {
		err = errorf(ErrTransactionAborted, "the message %s was changed while the transaction read it; begin a new one", id)
	}
	return whole, err
}

// DeleteMessage deletes a message, and returns the revision. Errors: ErrNotFound.
func (c *Client) DeleteMessage(ctx context.Context, id string) (revision uint64, err error) {
	written, err := pb.NewMeshClient(c).DeleteMessage(ctx, &pb.DeleteMessageRequest{Id: id})
	return written.GetRevision(), err
}

// MessageFilter selects messages. Its zero value selects all.
type MessageFilter struct {
	// From and To select the sender and the receiver.
	From, To string
	// Since (inclusive) and Until (exclusive) bound the timestamp. 0 means unbounded.
	Since, Until int64
	// Limit is the maximum number of messages to return. 0 means no limit.
	Limit int
}

// ListMessages returns messages ordered by timestamp, then ID, all at one revision. To consume messages use a Mailbox.
func (c *Client) ListMessages(ctx context.Context, filter MessageFilter) ([]StoredMessage, error) {
	return collect(filter.Limit, func(page *pb.PageRequest) ([]StoredMessage, string, error) {
		listed, err := pb.NewMeshClient(c).ListMessages(ctx, &pb.ListMessagesRequest{
			From: optional(filter.From), To: optional(filter.To), Since: optional(filter.Since), Until: optional(filter.Until), Page: page,
		})
		return convertAll(listed.GetMessages(), listedMessage), listed.GetNextCursor(), err
	})
}

// optional returns nil for the zero value.
func optional[T comparable](value T) *T {
	var zero T
	if value == zero {
		return nil
	}
	return &value
}
