// The handling of one message: runs the handler, keeps the claim alive meanwhile, and settles the message by the result.

package meshstore

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"

	pb "meshstore/meshstorev1"
)

// maxNameBytes is the length of the longest name of a node, and of the longest reason of a dead letter.
const maxNameBytes = 255

// Handler handles one message. Returning nil acknowledges it, unless the handler has settled it with a method of the delivery. After an
// error or a panic the message is retried, and finally becomes a dead letter. A request is not retried: its sender gets the error.
//
// The context has the values of the one given to Run, and the message's trace. It ends at the HandlerTimeout or the
// ShutdownTimeout. The handler's result is then ignored and the message is given back, but the handler counts against the
// Concurrency until it returns.
type Handler func(ctx context.Context, delivery *Delivery) error

// Undeliverable is the notice that a routed message will not reach its destination.
type Undeliverable struct {
	// MessageID, Destination and CorrelationID are those of the message.
	MessageID, Destination, CorrelationID string
	// Reason is "expired", "no-such-node", "hop-limit" or "dead-letter".
	Reason string
	// Node is the address of the last node that had the message. Unless it has expired, the message is a dead letter there.
	Node string
}

// asNotice parses a delivery as an Undeliverable notice. It returns false if the delivery is not one.
func asNotice(delivery *Delivery) (Undeliverable, bool) {
	headers := delivery.Envelope.Headers
	notice := Undeliverable{
		MessageID: headers[messageIDHeader], Destination: headers[destinationHeader], CorrelationID: delivery.Envelope.CorrelationID,
		Reason: headers[undeliverableHeader], Node: delivery.From,
	}
	return notice, notice.MessageID != "" && notice.Destination != "" && notice.Reason != ""
}

// verdict says how a handler has ended.
type verdict struct {
	kind verdictKind
	// reason says why the handler failed.
	reason string
}

type verdictKind int

const (
	handled verdictKind = iota
	failed
	// interrupted: the handler was cancelled because the runner is shutting down.
	interrupted
)

// worker holds the state needed to handle a message.
type worker struct {
	*control
	handler Handler
	// node is the name of the engine's node. It is empty for a mailbox runner.
	node string
	// forwards is set if mail for other nodes bypasses the handler.
	forwards bool
}

// isTransit reports whether a message is for another node.
func (w worker) isTransit(delivery *Delivery) bool {
	return w.node != "" && !contains([]string{"", w.node, delivery.mailbox.name}, delivery.Envelope.Destination)
}

// handle returns when the message is settled, and the handler has returned.
func (w worker) handle(handlerLife, settlementLife context.Context, delivery *Delivery) {
	// The handler may change its delivery at any time, so the runner keeps a copy, without the headers map, which both would share.
	kept := *delivery
	kept.Envelope.Headers = nil
	claimLife, endClaim := context.WithCancel(delivery.TraceContext(settlementLife))
	go keepClaim(claimLife, &kept)

	ctx, cancel := context.WithTimeout(delivery.TraceContext(handlerLife), w.options.HandlerTimeout)
	defer cancel()
	var returned verdict
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.call(ctx, delivery, &returned)
	}()
	var result verdict
	select {
	case <-done:
		result = returned
	case <-ctx.Done():
		result = w.verdictOnCancellation(ctx)
	}
	if result.kind == failed {
		w.options.warnf("the handler has failed on attempt %d of the message %q: %q", kept.Count, kept.ID, result.reason)
	}
	w.settle(claimLife, &kept, result)
	endClaim()
	<-done
}

// call runs the handler. It stores the verdict, since it does not return if the handler calls runtime.Goexit.
func (w worker) call(ctx context.Context, delivery *Delivery, result *verdict) {
	*result = verdict{kind: failed, reason: "the handler has ended its goroutine"}
	defer func() {
		if cause := recover(); cause != nil {
			w.options.warnf("panic in a handler: %v\n%s", cause, debug.Stack())
			*result = verdict{kind: failed, reason: fmt.Sprint("panic: ", cause)}
		}
	}()
	switch err := w.deliver(ctx, delivery); {
	case ctx.Err() != nil:
		*result = w.verdictOnCancellation(ctx)
	case err != nil:
		*result = verdict{kind: failed, reason: err.Error()}
	default:
		*result = verdict{kind: handled}
	}
}

func (w worker) deliver(ctx context.Context, delivery *Delivery) error {
	if notice, ok := asNotice(delivery); ok {
		w.options.OnUndeliverable(notice)
		return nil
	}
	var found bool
	err := retryThroughOutage(ctx, func() (err error) {
		found, err = delivery.fetchContent(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if !found {
		return errors.New("the message was overwritten or deleted before its content was read")
	}
	return w.handler(ctx, delivery)
}

func (w worker) verdictOnCancellation(ctx context.Context) verdict {
	if ctx.Err() == context.DeadlineExceeded {
		return verdict{kind: failed, reason: fmt.Sprint("it took longer than ", w.options.HandlerTimeout)}
	}
	return verdict{kind: interrupted}
}

// settle settles a message according to the verdict. It retries through an outage, during which the claim does not expire.
func (w worker) settle(ctx context.Context, delivery *Delivery, result verdict) {
	err := retryThroughOutage(ctx, func() error {
		if delivery.settled.Load() {
			return nil
		}
		return w.trySettle(ctx, delivery, result)
	})
	// A claim is also gone after a call that has taken effect, but whose response was lost.
	if err != nil && !errors.Is(err, ErrClaimLost) {
		w.options.warnf("the message %q will be delivered again: %v", delivery.ID, err)
	}
}

func (w worker) trySettle(ctx context.Context, delivery *Delivery, result verdict) error {
	mailbox, claims := delivery.mailbox, []*pb.Claim{delivery.claim()}
	reason := storableReason(result.reason)
	switch {
	case result.kind == interrupted:
		request := &pb.ReleaseClaimsRequest{Mailbox: mailbox.name, Claims: claims}
		_, err := pb.NewMailboxClient(mailbox.client.withoutFence()).Release(ctx, request)
		return err
	case result.kind == handled && w.isTransit(delivery):
		_, err := mailbox.route(ctx, claims, false)
		return err
	case result.kind == handled && delivery.IsRequest():
		return delivery.Reply(ctx, nil)
	case result.kind == handled:
		return delivery.Ack(ctx)
	case delivery.IsRequest():
		// Its sender is waiting, and decides whether to try again.
		return delivery.Ack(ctx, delivery.replyOp(nil, map[string]string{errorHeader: reason}))
	case delivery.Count >= w.options.MaxAttempts:
		return delivery.Reject(ctx, reason)
	default:
		return delivery.nack(ctx, &pb.NackRequest{DelayMs: uint64(w.options.delayAfter(delivery.Count).Milliseconds()), Reason: reason})
	}
}

// keepClaim extends a claim for as long as it exists. A handler is not cancelled for a lost claim.
func keepClaim(ctx context.Context, delivery *Delivery) {
	claim := fromMillis(delivery.claimed.ClaimMs)
	for interval := claim / 3; sleep(ctx, interval) && !delivery.settled.Load(); {
		switch err := delivery.Extend(ctx, claim); {
		case err == nil:
			interval = claim / 3
		case isTransient(err):
			interval = claim / 30
		default:
			return
		}
	}
}

// storableReason makes a reason valid UTF-8 of a length that the store accepts.
func storableReason(reason string) string {
	reason = strings.ToValidUTF8(reason, "\uFFFD")
	if len(reason) > maxNameBytes {
		reason = strings.ToValidUTF8(reason[:maxNameBytes], "")
	}
	return reason
}
