package meshstore

import (
	"context"

	pb "meshstore/meshstorev1"
)

// Mail is another name for Message.
type Mail = Message

// Receipt is the result of sending a message.
type Receipt struct {
	// ID is the ID of the message; for a duplicate, the ID of the original. The copies of a publication have IDs that begin with
	// it.
	ID string
	// Duplicate is set if nothing was stored, because the DedupKey was used before.
	Duplicate bool
	// Subscribers is the number of mailboxes that got a publication.
	Subscribers int
	// Missed is the number of subscribers that did not get it because their mailboxes were full, or their nodes were removed.
	Missed int
}

// Send puts a message into the mailbox of its receiver, or publishes it, and applies the ops in the same transaction. An empty ID is
// replaced by a new one, and a Timestamp of 0 by the milliseconds since 1970.
//
// The content is limited to 1 MiB, or to 64 MiB for a message without DedupKey and ops that is not a publication.
//
// Errors, after which nothing is changed: ErrFull if the mailbox is full and refuses senders; ErrConditionFailed; ErrAlreadyExists if
// the ID is that of a message between two other parties.
func (c *Client) Send(ctx context.Context, message Message, ops ...Op) (Receipt, error) {
	if len(message.Content) > maxValueBytes && message.DedupKey == "" && message.Envelope.Subject == "" && len(ops) == 0 {
		return c.sendLarge(ctx, message)
	}
	receipts, err := c.send(ctx, append([]Op{SendOp(message)}, ops...))
	return convertOrFail(receipts, err, func(receipts []Receipt) Receipt { return receipts[0] })
}

// SendMail is another name for Send.
func (c *Client) SendMail(ctx context.Context, message Message, ops ...Op) (Receipt, error) {
	return c.Send(ctx, message, ops...)
}

// SendOnce is Send with a DedupKey that must not be empty.
func (c *Client) SendOnce(ctx context.Context, key string, message Message) (Receipt, error) {
	if key == "" {
		return Receipt{}, c.failedWrite(invalid("key", "must not be empty"))
	}
	message.DedupKey = key
	return c.Send(ctx, message)
}

// SendAll sends up to 1,000 messages in order, all or none. Each may have 1 MiB, and all together 4 MiB.
func (c *Client) SendAll(ctx context.Context, messages []Message) ([]Receipt, error) {
	return c.send(ctx, convertAll(messages, SendOp))
}

// SendOp sends or publishes a message of up to 1 MiB, like Client.Send.
func SendOp(message Message) Op {
	mail, err := message.mail()
	return Op{mail: mail, err: err}
}

func (m Message) mail() (*pb.Mail, error) {
	if len(m.Content) > maxValueBytes {
		return nil, invalid("Content", "must have at most 1 MiB, has %d bytes; send larger content by itself, to one receiver, "+
			"without a DedupKey", len(m.Content))
	}
	message, messageErr := m.proto()
	delay, delayErr := toMillis("Delay", m.Delay)
	ttl, ttlErr := toMillis("TTL", m.TTL)
	if err := firstError(messageErr, delayErr, ttlErr); err != nil {
		return nil, err
	}
	// Only the envelope of a Mail can have a subject, or add headers to a forwarded message.
	envelope := message.Envelope
	message.Envelope = nil
	return &pb.Mail{Message: message, DedupKey: m.DedupKey, Envelope: envelope, DelayMs: delay, TtlMs: ttl, Service: m.Service}, nil
}

func (c *Client) sendLarge(ctx context.Context, message Message) (Receipt, error) {
	content := message.Content
	message = message.completed()
	message.Content = nil
	mail, err := message.mail()
	if err == nil {
		mail.Message.Envelope = mail.Envelope
		sending := &pb.LargeMail{Message: mail.Message, DelayMs: mail.DelayMs, TtlMs: mail.TtlMs, Service: mail.Service, Mesh: c.mesh}
		_, err = c.upload(ctx, &pb.LargeMessageHeader{Mail: sending}, content)
	}
	err = c.failedWrite(err)
	return convertOrFail(message.ID, err, func(id string) Receipt { return Receipt{ID: id} })
}

// send applies the ops, and returns a receipt for each message among them.
func (c *Client) send(ctx context.Context, ops []Op) ([]Receipt, error) {
	request, err := c.commitRequest(ctx, ops)
	if err != nil {
		return nil, c.failedWrite(err)
	}
	response, err := c.commit(ctx, request)
	if err != nil {
		return nil, err
	}
	if len(response.Receipts) != len(request.Mail) {
		return nil, &Error{Kind: ErrUnexpected, Message: "the response does not name every message that was sent", MayHaveApplied: true}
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
