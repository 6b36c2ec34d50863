package meshstore

import (
	"context"
	"errors"
	"hash/crc32"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

// A sender can put anything into these headers, but gRPC fails a call whose metadata is not printable ASCII.
var (
	validTraceparent = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$`)
	validTracestate  = regexp.MustCompile(`^[!-~][ -~]{0,510}[!-~]$`)
)

// Delivery is a message that you have claimed. Its methods fail with ErrClaimLost, and change nothing, once the claim has ended.
type Delivery struct {
	// Message is the message as it was received. Changing its Envelope does not change what Relay and Forward pass on.
	Message
	// Count is how many times the message was delivered, including this delivery.
	Count int
	// Attempt is Count without the deliveries that were lost in a prefetched batch, which a handler may never have seen.
	Attempt int
	// Arrived is when the message was stored, by the clock of the leader.
	Arrived time.Time

	mailbox  *Mailbox
	claimed  *pb.Delivery
	progress *progress
}

// progress is what the commits of a delivery have achieved. All copies share it, so that a runner knows what its handler has done.
type progress struct {
	isSettled atomic.Bool
	// hasConflict is set if the latest commit has lost a race.
	hasConflict atomic.Bool

	mu sync.Mutex
	// conditions holds only the preconditions of the latest commit that failed.
	conditions *pb.CommitMailRequest
}

// recordFailure notes whether a failed commit has lost a race. If the same conditions fail twice in a row, that is no race.
func (p *progress) recordFailure(request *pb.CommitMailRequest, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	conditions := &pb.CommitMailRequest{Preconditions: request.Preconditions}
	p.hasConflict.Store(errors.Is(err, ErrConditionFailed) && !proto.Equal(conditions, p.conditions))
	p.conditions = conditions
}

// clone returns a copy whose fields and headers can be changed.
func (d *Delivery) clone() *Delivery {
	cloned := *d
	if d.Envelope.Headers != nil {
		cloned.Envelope.Headers = cloneMap(d.Envelope.Headers)
	}
	return &cloned
}

// fetchContent reads large content. Errors: errSuperseded.
func (d *Delivery) fetchContent(ctx context.Context) error {
	if !d.isLarge() {
		return nil
	}
	message, err := d.mailbox.client.withContent(ctx, storedMessage(d.claimed.Message, d.claimed.Envelope, d.claimed.Version))
	d.Content = message.Content
	return err
}

func (d *Delivery) isLarge() bool { return d.claimed.Message.GetLarge() != nil }

// Service returns the service to which the message was sent, or "".
func (d *Delivery) Service() string { return d.Envelope.Headers[serviceHeader] }

// IsRequest reports whether the sender waits for a Reply in Mailbox.Request.
func (d *Delivery) IsRequest() bool { return replyAddress.MatchString(d.Envelope.ReplyTo) }

// Reply is Ack that also sends up to 1 MiB to the ReplyTo of the envelope, with its CorrelationID.
//
// Errors: ErrInvalidArgument if the message has no ReplyTo; ErrClaimLost also if a request has timed out.
func (d *Delivery) Reply(ctx context.Context, content []byte, ops ...Op) error {
	if err := d.check(); err != nil {
		return err
	}
	return d.Ack(ctx, append([]Op{d.replyOp(content, nil)}, ops...)...)
}

func (d *Delivery) replyOp(content []byte, headers map[string]string) Op {
	if d.Envelope.ReplyTo == "" {
		return Op{err: invalid("ReplyTo", "is not set, so the sender of the message %s expects no reply", d.ID)}
	}
	envelope := Envelope{CorrelationID: d.Envelope.CorrelationID, Headers: headers}
	return SendOp(Message{From: d.mailbox.name, To: d.Envelope.ReplyTo, Content: content, Envelope: envelope})
}

// Ack deletes the message, and applies the ops in the same transaction, so that they take effect exactly once. See Mailbox.Ack.
// For reads, documents and namespaces, use Transact.
func (d *Delivery) Ack(ctx context.Context, ops ...Op) error {
	if err := d.check(); err != nil {
		return err
	}
	return d.mailbox.Ack(d.TraceContext(ctx), []*Delivery{d}, ops...)
}

// Relay is Ack that also passes the message on as it was received, with this mailbox as its sender and one more hop. The content may
// have any size, and is not sent again.
func (d *Delivery) Relay(ctx context.Context, to string, ops ...Op) error {
	return d.Ack(ctx, append([]Op{d.RelayOp(to, RelayOptions{})}, ops...)...)
}

// RelayOptions change a message that is relayed.
type RelayOptions struct {
	// Headers are added to the envelope, replacing existing headers with the same names.
	Headers map[string]string
	// Delay is how long the next delivery is delayed, at most 30 days.
	Delay time.Duration
}

// RelayOp passes the message on, like Relay. It must be part of the acknowledgement of this delivery.
func (d *Delivery) RelayOp(to string, options RelayOptions) Op {
	if err := d.check(); err != nil {
		return Op{err: err}
	}
	message := Message{From: d.mailbox.name, To: to, Envelope: Envelope{Headers: options.Headers}, Delay: options.Delay}
	return d.forwarding(SendOp(message))
}

// Forward is like Relay, but sends the delivery's current ID, Content and Timestamp. Changed content is limited to 1 MiB. A message
// without an envelope is forwarded without one, so its hops are not counted, unless its content exceeds 1 MiB.
func (d *Delivery) Forward(ctx context.Context, to string, ops ...Op) error {
	if err := d.check(); err != nil {
		return err
	}
	return d.Ack(ctx, append([]Op{d.forwardOp(to)}, ops...)...)
}

func (d *Delivery) forwardOp(to string) Op {
	message := Message{ID: d.ID, From: d.mailbox.name, To: to, Content: d.Content, Timestamp: d.Timestamp}
	if d.hasUnchangedLargeContent() {
		message.Content = nil
		return d.forwarding(SendOp(message))
	}
	op := SendOp(message)
	if op.err != nil || d.claimed.Envelope == nil {
		return op
	}
	op.mail.ReplacesContent = true
	return d.forwarding(op)
}

// forwarding marks the mail of an op as the next hop of this message.
func (d *Delivery) forwarding(op Op) Op {
	if op.err == nil {
		op.mail.Forwards = d.claimed.Message.GetId()
	}
	return op
}

func (d *Delivery) hasUnchangedLargeContent() bool {
	large := d.claimed.Message.GetLarge()
	return large != nil && uint64(len(d.Content)) == large.Size && crc32.Checksum(d.Content, castagnoli) == large.Crc32C
}

// Nack requeues the message for redelivery after the delay. After the mailbox's MaxDeliveries it becomes a dead letter.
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
	request.Mailbox, request.Claims = d.mailbox.name, []*pb.Claim{d.claim()}
	_, err := pb.NewMailboxClient(d.mailbox.client).Nack(d.TraceContext(ctx), request)
	if err == nil {
		d.progress.isSettled.Store(true)
	}
	return d.mailbox.engine.explain(err)
}

// Extend extends the claim to the given duration from now, from 100 ms to 12 h. 0 selects the mailbox's setting.
func (d *Delivery) Extend(ctx context.Context, duration time.Duration) error {
	milliseconds, err := toMillis("duration", duration)
	if err != nil {
		return err
	}
	if err := d.check(); err != nil {
		return err
	}
	request := &pb.ExtendRequest{Mailbox: d.mailbox.name, Claims: []*pb.Claim{d.claim()}, ClaimMs: milliseconds}
	_, err = pb.NewMailboxClient(d.mailbox.client).Extend(d.TraceContext(ctx), request)
	return d.mailbox.engine.explain(err)
}

// TraceContext returns a context whose calls belong to the trace of the message. It returns ctx if the message has no trace
// context, or if the outgoing gRPC metadata of ctx has a traceparent already. The methods of a delivery call it automatically.
func (d *Delivery) TraceContext(ctx context.Context) context.Context {
	if ctx == nil || d == nil || !validTraceparent.MatchString(d.Envelope.Headers["traceparent"]) {
		return ctx
	}
	if outgoing, _ := metadata.FromOutgoingContext(ctx); len(outgoing.Get("traceparent")) > 0 {
		return ctx
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "traceparent", d.Envelope.Headers["traceparent"])
	if state := d.Envelope.Headers["tracestate"]; validTracestate.MatchString(state) {
		ctx = metadata.AppendToOutgoingContext(ctx, "tracestate", state)
	}
	return ctx
}

func (d *Delivery) claim() *pb.Claim {
	return &pb.Claim{Id: d.claimed.Message.GetId(), Token: d.claimed.Token}
}

func (d *Delivery) check() error {
	if d == nil || d.mailbox == nil {
		return invalid("delivery", "must have been received from a mailbox")
	}
	return nil
}
