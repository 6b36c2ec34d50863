package meshstore

import (
	"context"
	"sync"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	// receiveWait is how long one call waits for a message.
	receiveWait = 5 * time.Second
	maxBatch    = 1000
)

// Sent says what became of a message that was sent.
type Sent struct {
	// ID is the ID of the message; for a duplicate, that of the first.
	ID string
	// Duplicate is set if the message was not stored, because its key was used before.
	Duplicate bool
}

// Send puts a message of up to 64 MiB into the mailbox of its receiver. An empty ID is replaced by a new one, and a Timestamp of 0
// by the milliseconds since 1970. Errors: ErrFull if the mailbox is full and refuses senders.
func (c *Client) Send(ctx context.Context, message Message) (Sent, error) {
	if len(message.Content) > maxValueBytes {
		message = message.completed()
		_, err := c.StoreMessage(ctx, message)
		return convertOrFail(message.ID, err, func(id string) Sent { return Sent{ID: id} })
	}
	return c.sendOne(ctx, &pb.OutgoingMessage{Message: message.proto()})
}

// SendOnce sends a message of up to 1 MiB, unless its sender has used this key for this receiver within the mailbox's DedupWindow.
// That also holds if the first message was consumed, or came from a process that has ended since.
func (c *Client) SendOnce(ctx context.Context, key string, message Message) (Sent, error) {
	if key == "" {
		return Sent{}, invalid("key", "must not be empty")
	}
	return c.sendOne(ctx, &pb.OutgoingMessage{Message: message.proto(), DedupKey: key})
}

// SendAll sends up to 1,000 messages in order, all or none. Each may have 1 MiB, and all together 4 MiB.
func (c *Client) SendAll(ctx context.Context, messages []Message) ([]Sent, error) {
	return c.send(ctx, convertAll(messages, func(message Message) *pb.OutgoingMessage {
		return &pb.OutgoingMessage{Message: message.proto()}
	}))
}

func (c *Client) sendOne(ctx context.Context, message *pb.OutgoingMessage) (Sent, error) {
	sent, err := c.send(ctx, []*pb.OutgoingMessage{message})
	return convertOrFail(sent, err, func(sent []Sent) Sent { return sent[0] })
}

func (c *Client) send(ctx context.Context, messages []*pb.OutgoingMessage) ([]Sent, error) {
	response, err := pb.NewMailboxClient(c).Send(ctx, &pb.SendRequest{Messages: messages})
	if err != nil {
		return nil, err
	}
	if len(response.Sent) != len(messages) {
		return nil, &Error{Kind: ErrUnexpected, Message: "the answer does not name every message that was sent", MayHaveApplied: true}
	}
	return convertAll(response.Sent, func(sent *pb.SentMessage) Sent { return Sent{sent.Id, sent.Duplicate} }), nil
}

// Mailbox is the queue of the messages to one receiver, in the order of their arrival. Any number of goroutines and processes may
// consume it. Each message is claimed by one of them, and delivered again if the claim ends without an acknowledgement.
type Mailbox struct {
	client *Client
	name   string
	claim  time.Duration
	lease  uint64
	// engine is the engine that owns the mailbox, if there is one.
	engine    *Engine
	abandoned *abandonedReceives
}

// Mailbox returns the mailbox of a receiver. It need not be created. If the client has a lease (see WithLease), claims also end
// with that.
func (c *Client) Mailbox(name string) *Mailbox {
	return &Mailbox{client: c, name: name, lease: c.lease, abandoned: &abandonedReceives{}}
}

// WithClaim returns the mailbox with claims that last this long, from 100 ms to 12 h. With 0 its settings decide.
func (m *Mailbox) WithClaim(duration time.Duration) *Mailbox {
	changed := *m
	changed.claim = duration
	return &changed
}

// Receive claims the next message. It waits for one until the context ends, also while the cluster cannot be reached.
func (m *Mailbox) Receive(ctx context.Context) (*Delivery, error) {
	deliveries, err := m.ReceiveBatch(ctx, 1)
	return convertOrFail(deliveries, err, func(deliveries []*Delivery) *Delivery { return deliveries[0] })
}

// ReceiveBatch is like Receive, and claims up to limit messages, at most 1,000. It returns as soon as there is one.
func (m *Mailbox) ReceiveBatch(ctx context.Context, limit int) ([]*Delivery, error) {
	if ctx == nil {
		return nil, invalid("context", "must not be nil")
	}
	life := m.client.life
	if m.engine != nil {
		life = m.engine.ending.life
	}
	waiting, cancel := joinContexts(ctx, life)
	defer cancel()
	for failures := 0; ; {
		began := time.Now()
		deliveries, err := m.receive(waiting, limit, receiveWait)
		switch {
		case err == nil && len(deliveries) > 0:
			return deliveries, nil
		case err == nil:
			failures = 0
			// Shortly before the context's deadline a node answers at once.
			sleep(waiting, firstBackoff-time.Since(began))
		case waiting.Err() != nil || !asError(err).retryable():
			return nil, m.engine.explain(err)
		default:
			failures++
			sleep(waiting, backoff(failures))
		}
	}
}

// TryReceive claims up to limit messages without waiting. It returns none if the mailbox has none ready.
func (m *Mailbox) TryReceive(ctx context.Context, limit int) ([]*Delivery, error) {
	deliveries, err := m.receive(ctx, limit, 0)
	return deliveries, m.engine.explain(err)
}

func (m *Mailbox) receive(ctx context.Context, limit int, wait time.Duration) ([]*Delivery, error) {
	if limit < 1 || limit > maxBatch {
		return nil, invalid("limit", "must be from 1 to %d, is %d", maxBatch, limit)
	}
	claim, err := toMillis("claim", m.claim)
	if err != nil {
		return nil, err
	}
	request := &pb.ReceiveRequest{
		Mailbox: m.name, MaxMessages: uint32(limit), WaitMs: uint64(wait.Milliseconds()), ClaimMs: claim, Lease: m.lease,
		RequestId: m.abandoned.takeOrNew(limit),
	}
	patient := m.client.WithDeadline(clamp(m.client.deadline+wait, 0, maxDeadline))
	response, err := pb.NewMailboxClient(patient).Receive(ctx, request)
	var deliveries []*Delivery
	if err == nil {
		deliveries, err = m.deliveries(ctx, response.Deliveries)
	}
	if err != nil {
		m.abandoned.add(request.RequestId, limit)
	}
	return deliveries, err
}

func (m *Mailbox) deliveries(ctx context.Context, claimed []*pb.Delivery) ([]*Delivery, error) {
	var deliveries []*Delivery
	for _, delivery := range claimed {
		message, found, err := m.client.withContent(ctx, storedMessage(delivery.Message, delivery.Version))
		if err != nil {
			return nil, err
		}
		// The claim on a message that was overwritten or deleted has ended.
		if found {
			deliveries = append(deliveries, &Delivery{
				Message: message.Message, Count: int(delivery.DeliveryCount), Arrived: message.Version.Updated,
				mailbox: m, claim: &pb.Claim{Id: message.ID, Token: delivery.Token},
			})
		}
	}
	return deliveries, nil
}

// abandonedReceives has the ids of calls that ended without an answer, as when their context was cancelled. They may have claimed
// messages. The next call takes over such an id, and so gets those messages now instead of when the claims run out.
type abandonedReceives struct {
	mu    sync.Mutex
	calls []abandonedReceive
}

type abandonedReceive struct {
	id    uint64
	limit int
}

func (a *abandonedReceives) add(id uint64, limit int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = append(a.calls, abandonedReceive{id, limit})
}

func (a *abandonedReceives) takeOrNew(limit int) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, call := range a.calls {
		if call.limit <= limit {
			a.calls = append(a.calls[:i], a.calls[i+1:]...)
			return call.id
		}
	}
	return randomID()
}

// Ack deletes up to 1,000 delivered messages, and applies the ops in the same transaction.
//
// Errors, after which nothing is changed: ErrClaimLost; ErrConditionFailed and ErrFull, which leave you the claims.
func (m *Mailbox) Ack(ctx context.Context, deliveries []*Delivery, ops ...Op) error {
	sorted, err := sortOps(ops)
	if err != nil {
		return err
	}
	request := &pb.AckRequest{Mailbox: m.name, Send: sorted.sends, Preconditions: sorted.conditions, Changes: sorted.changes}
	for _, delivery := range deliveries {
		if delivery.check() != nil || delivery.mailbox.name != m.name {
			return invalid("deliveries", "all must have been received from the mailbox %s", m.name)
		}
		request.Claims = append(request.Claims, delivery.claim)
	}
	response, err := pb.NewMailboxClient(m.client).Ack(ctx, request)
	if err == nil && !response.Succeeded {
		return conditionFailed()
	}
	return m.engine.explain(err)
}

// Delivery is a message that you have claimed. Its methods fail with ErrClaimLost, and change nothing, once the claim has ended.
type Delivery struct {
	Message
	// Count is how often the message was delivered: 1 at first.
	Count int
	// Arrived is when the message was stored, by the clock of the leader.
	Arrived time.Time

	mailbox *Mailbox
	claim   *pb.Claim
}

// Ack deletes the message, and applies the ops in the same transaction. So their effect happens exactly once. See Mailbox.Ack.
func (d *Delivery) Ack(ctx context.Context, ops ...Op) error {
	if err := d.check(); err != nil {
		return err
	}
	return d.mailbox.Ack(ctx, []*Delivery{d}, ops...)
}

// Forward is Ack that also passes the message on, with the same ID and Content, and this mailbox as its sender. The content may
// have at most 1 MiB.
func (d *Delivery) Forward(ctx context.Context, to string, ops ...Op) error {
	if err := d.check(); err != nil {
		return err
	}
	message := d.Message
	message.From, message.To = d.mailbox.name, to
	return d.Ack(ctx, append([]Op{SendOp(message)}, ops...)...)
}

// Nack gives the message back, to be delivered again after the delay. After the mailbox's MaxDeliveries it becomes a dead letter.
func (d *Delivery) Nack(ctx context.Context, delay time.Duration) error {
	milliseconds, err := toMillis("delay", delay)
	if err != nil {
		return err
	}
	return d.nack(ctx, &pb.NackRequest{DelayMs: milliseconds})
}

// Reject makes the message a dead letter now. The reason, of up to 255 bytes, is shown with it.
func (d *Delivery) Reject(ctx context.Context, reason string) error {
	return d.nack(ctx, &pb.NackRequest{DeadLetter: true, Reason: reason})
}

func (d *Delivery) nack(ctx context.Context, request *pb.NackRequest) error {
	if err := d.check(); err != nil {
		return err
	}
	request.Mailbox, request.Claims = d.mailbox.name, []*pb.Claim{d.claim}
	_, err := pb.NewMailboxClient(d.mailbox.client).Nack(ctx, request)
	return d.mailbox.engine.explain(err)
}

// Extend lets the claim last this long from now, from 100 ms to 12 h. With 0 the mailbox's settings decide.
func (d *Delivery) Extend(ctx context.Context, duration time.Duration) error {
	milliseconds, err := toMillis("duration", duration)
	if err != nil {
		return err
	}
	if err := d.check(); err != nil {
		return err
	}
	request := &pb.ExtendRequest{Mailbox: d.mailbox.name, Claims: []*pb.Claim{d.claim}, ClaimMs: milliseconds}
	_, err = pb.NewMailboxClient(d.mailbox.client).Extend(ctx, request)
	return d.mailbox.engine.explain(err)
}

func (d *Delivery) check() error {
	if d == nil || d.mailbox == nil {
		return invalid("delivery", "must have been received from a mailbox")
	}
	return nil
}
