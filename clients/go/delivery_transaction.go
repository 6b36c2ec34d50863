// The transaction of a delivery, which acknowledges the message when it commits.

package meshstore

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

// DeliveryTx is the transaction of Delivery.Transact. Its Client belongs to the transaction, so pass it to the generated clients for
// documents and namespaces.
//
// Its mail is from the owner of the mailbox. Up to 1,000 messages of up to 1 MiB are sent with the commit, which reports their errors.
type DeliveryTx struct {
	*Client
	delivery *Delivery

	mu   sync.Mutex
	mail []Op
	// isAnswered is set once the message was replied to or passed on.
	isAnswered bool
}

// Transact runs body in a serializable transaction that also acknowledges the message, so that its effects happen exactly once. It
// commits unless body returns an error. A request that gets no reply and is not relayed gets an empty reply.
//
// Errors: those of body and of Tx.Commit; ErrClaimLost; those of Client.Send. After ErrTransactionAborted you still have the claim,
// and a runner calls its handler again.
func (d *Delivery) Transact(ctx context.Context, body func(tx *DeliveryTx) error) error {
	if err := d.check(); err != nil {
		return err
	}
	if body == nil {
		return invalid("body", "must not be nil")
	}
	tx, err := d.mailbox.client.Begin(ctx, TxOptions{})
	if err != nil {
		return err
	}
	defer tx.Rollback()
	inside := &DeliveryTx{Client: tx.Client(), delivery: d}
	if err = body(inside); err == nil {
		err = d.mailbox.engine.explain(inside.commitWithAck(d.TraceContext(ctx), tx))
	}
	d.progress.hasConflict.Store(isConflict(err))
	return err
}

// Send sends a message; see Mailbox.Send.
func (t *DeliveryTx) Send(to string, content []byte, options ...SendOption) {
	t.add(SendOp(t.delivery.mailbox.addressed(to, content, options)))
}

// Route sends a message hop by hop; see Mailbox.Route.
func (t *DeliveryTx) Route(destination string, content []byte, ttl time.Duration, options ...SendOption) {
	t.add(checkedSendOp(t.delivery.mailbox.routed(destination, content, ttl, options)))
}

// Publish publishes a message; see Mailbox.Publish.
func (t *DeliveryTx) Publish(subject string, content []byte, options ...SendOption) {
	t.add(checkedSendOp(t.delivery.mailbox.published(subject, content, options)))
}

// Reply replies to the message; see Delivery.Reply.
func (t *DeliveryTx) Reply(content []byte) { t.add(t.delivery.replyOp(content, nil)) }

// Relay passes the message on; see Delivery.Relay.
func (t *DeliveryTx) Relay(to string, options RelayOptions) { t.add(t.delivery.RelayOp(to, options)) }

func checkedSendOp(message Message, err error) Op {
	if err != nil {
		return Op{err: err}
	}
	return SendOp(message)
}

func (t *DeliveryTx) add(op Op) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if op.err == nil {
		// The caller may reuse its buffers before the commit.
		op.mail = proto.Clone(op.mail).(*pb.Mail)
		t.isAnswered = t.isAnswered || op.mail.Forwards != "" || op.mail.Message.To == t.delivery.Envelope.ReplyTo
	}
	t.mail = append(t.mail, op)
}

func (t *DeliveryTx) commitWithAck(ctx context.Context, tx *Tx) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.delivery.IsRequest() && !t.isAnswered {
		t.mail = append(t.mail, t.delivery.replyOp(nil, nil))
	}
	deliveries := []*Delivery{t.delivery}
	request, err := t.delivery.mailbox.ackRequest(ctx, deliveries, t.mail)
	if err != nil {
		return err
	}
	body, err := encodeRequest(request)
	if err != nil {
		return err
	}
	if err := tx.deferWrite(&pb.BatchCall{Method: "/meshstore.v1.Mailbox/Commit", Request: body}); err != nil {
		return err
	}
	t.markSettled(deliveries)
	_, err = tx.Commit(ctx)
	return err
}

// isConflict reports whether an error says that a commit has lost a race.
func isConflict(err error) bool {
	return errors.Is(err, ErrTransactionAborted) || errors.Is(err, ErrConflict)
}
