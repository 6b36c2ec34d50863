package meshstore

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

// Mail is a message with an envelope and delivery options.
type Mail struct {
	// ID, From, To and Timestamp are as in Client.Send. A publication has an Envelope.Subject instead of ID and To.
	ID, From, To string
	Timestamp    int64
	// Content is at most 1 MiB.
	Content  []byte
	Envelope Envelope
	// DedupKey is the deduplication key, as in Client.SendOnce. For a publication it is scoped to the sender and the subject.
	DedupKey string
	// Delay is how long the first delivery is delayed, at most 30 days.
	Delay time.Duration
	// TTL makes the message expire this long after it is sent, wherever it is by then.
	TTL time.Duration
	// Service, instead of To, sends an engine's message to the nearest instance of a service of its mesh. Sending fails with
	// ErrNotFound if the service has no instance.
	Service string
}

// Receipt is the result of sending a Mail.
type Receipt struct {
	// ID is the ID of the message; for a duplicate, the ID of the original. The copies of a publication have IDs that begin with
	// it.
	ID string
	// Duplicate is set if nothing was stored, because the DedupKey was used before.
	Duplicate bool
	// Subscribers is the number of mailboxes that got a publication.
	Subscribers int
	// Missed is the number of subscribers that did not get it because their mailboxes were full.
	Missed int
}

// SendMail sends or publishes a message, and applies the ops in the same transaction.
//
// Errors, after which nothing is changed: ErrFull; ErrConditionFailed; ErrAlreadyExists if the ID is that of a message between two
// other parties.
func (c *Client) SendMail(ctx context.Context, mail Mail, ops ...Op) (Receipt, error) {
	sorted, err := c.sortOps(ctx, append([]Op{MailOp(mail)}, ops...))
	if err != nil {
		return Receipt{}, c.failedWrite(err)
	}
	var receipts []Receipt
	if len(ops) == 0 && c.transaction == nil {
		receipts, err = c.send(ctx, sorted)
	} else {
		receipts, err = c.commitForReceipts(ctx, sorted)
	}
	return convertOrFail(receipts, err, func(receipts []Receipt) Receipt { return receipts[0] })
}

// MailOp sends or publishes a message, like Client.SendMail.
func MailOp(mail Mail) Op {
	converted, err := mail.proto()
	return Op{mail: converted, isMailOp: true, err: err}
}

func (m Mail) proto() (*pb.Mail, error) {
	if len(m.Content) > maxValueBytes {
		return nil, invalid("Content", "must have at most 1 MiB, has %d bytes; only Send takes more", len(m.Content))
	}
	envelope, err := m.Envelope.proto()
	if err != nil {
		return nil, err
	}
	if proto.Size(envelope) == 0 {
		envelope = nil
	}
	delay, err := toMillis("Delay", m.Delay)
	if err != nil {
		return nil, err
	}
	ttl, err := toMillis("TTL", m.TTL)
	if err != nil {
		return nil, err
	}
	message := Message{ID: m.ID, From: m.From, To: m.To, Content: m.Content, Timestamp: m.Timestamp}
	return &pb.Mail{Message: message.proto(), DedupKey: m.DedupKey, Envelope: envelope, DelayMs: delay, TtlMs: ttl, Service: m.Service}, nil
}

// send sends a transaction that contains only mail.
func (c *Client) send(ctx context.Context, sorted transaction) ([]Receipt, error) {
	if sorted.needsCommit() {
		receipts, err := c.withFallback(sorted.isPlain()).commitForReceipts(ctx, sorted)
		if !sorted.fallsBackAfter(err) {
			return receipts, err
		}
	}
	response, err := pb.NewMailboxClient(c).Send(ctx, &pb.SendRequest{Messages: convertAll(sorted.mail, outgoingMessage)})
	if err != nil {
		return nil, err
	}
	if len(response.Sent) != len(sorted.mail) {
		return nil, missingReceipts()
	}
	return convertAll(response.Sent, func(sent *pb.SentMessage) Receipt { return Receipt{ID: sent.Id, Duplicate: sent.Duplicate} }), nil
}

func (c *Client) commitForReceipts(ctx context.Context, sorted transaction) ([]Receipt, error) {
	response, err := c.commit(ctx, sorted.commitRequest())
	if err != nil {
		return nil, err
	}
	if len(response.Receipts) != len(sorted.mail) {
		return nil, missingReceipts()
	}
	return convertAll(response.Receipts, func(receipt *pb.MailReceipt) Receipt {
		return Receipt{ID: receipt.Id, Duplicate: receipt.Duplicate, Subscribers: int(receipt.Subscribers), Missed: int(receipt.Missed)}
	}), nil
}

func (c *Client) commit(ctx context.Context, request *pb.CommitMailRequest) (*pb.CommitMailResponse, error) {
	response, err := pb.NewMailboxClient(c).Commit(ctx, request)
	if err == nil && !response.Succeeded {
		return nil, conditionFailed()
	}
	return response, err
}

func missingReceipts() error {
	return &Error{Kind: ErrUnexpected, Message: "the answer does not name every message that was sent", MayHaveApplied: true}
}

// outgoingMessage converts mail for the Send and Ack RPCs; see transaction.isPlain.
func outgoingMessage(mail *pb.Mail) *pb.OutgoingMessage {
	return &pb.OutgoingMessage{Message: mail.Message, DedupKey: mail.DedupKey}
}
