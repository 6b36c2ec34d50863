// The handling of one message: runs the handler, keeps the claim alive meanwhile, and settles the message by the result.
//
// A handler that returns quickly needs no further goroutine, and leaves its acknowledgement with the consumer.

package meshstore

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	// maxNameBytes is the length of the longest name of a node, and of the longest reason of a dead letter.
	maxNameBytes = 255
	// superviseAfter is how long a message is handled before a goroutine supervises that.
	superviseAfter = 10 * time.Millisecond
	// A handler is repeated at once after immediateRepeats conflicts, and after a random pause from then on.
	immediateRepeats = 2
	maxConflictPause = 100 * time.Millisecond
)

// Handler handles one message. Returning nil acknowledges it, unless the handler has settled it with a method of the delivery. After an
// error or a panic the message is retried, and finally becomes a dead letter. A request is not retried: its sender gets the error.
//
// A conflict is no failed attempt: the handler is called again at once, within the same HandlerTimeout. That is so after
// ErrTransactionAborted and ErrConflict, and after an acknowledgement whose conditions fail, unless the same ones have failed before.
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

// A verdict says how a handler has ended: nil if it has succeeded, errInterrupted, or else why it has failed.
var (
	errInterrupted = errors.New("the runner is shutting down")
	errGoexit      = errors.New("the handler has ended its goroutine")
)

// worker holds the state needed to handle a message.
type worker struct {
	*control
	handler Handler
	// node is the name of the engine's node. It is empty for a mailbox runner.
	node string
	// forwards is set if mail for other nodes bypasses the handler.
	forwards bool
	// handlerLife ends at the shutdown timeout, and settlementLife when the run gives up its last calls.
	handlerLife, settlementLife context.Context
}

// isTransit reports whether a message is for another node.
func (w worker) isTransit(delivery *Delivery) bool {
	return w.node != "" && !contains([]string{"", w.node, delivery.mailbox.name}, delivery.Envelope.Destination)
}

func (w worker) bypassesHandler(delivery *Delivery) bool { return w.forwards && w.isTransit(delivery) }

// handle returns when the message is settled, and the handler has returned.
func (w worker) handle(consumer *Consumer, delivery *Delivery) {
	ctx, cancel := context.WithTimeout(delivery.TraceContext(w.handlerLife), w.options.HandlerTimeout)
	defer cancel()
	// The first verdict counts: the handler's, or else that of the supervisor.
	var once sync.Once
	settle := func(verdict error) { once.Do(func() { w.settle(consumer, delivery, verdict) }) }
	supervisor := time.AfterFunc(superviseAfter, func() {
		claimLife, endClaim := context.WithCancel(w.settlementLife)
		defer endClaim()
		go keepClaim(claimLife, delivery)
		<-ctx.Done()
		settle(w.verdictOnCancellation(ctx))
	})
	defer supervisor.Stop()
	// The call does not return if the handler calls runtime.Goexit.
	verdict := errGoexit
	defer func() { settle(verdict) }()
	verdict = w.call(ctx, delivery)
}

// call runs the handler, and returns the verdict.
func (w worker) call(ctx context.Context, delivery *Delivery) (verdict error) {
	// Before Go 1.21, recover hides a panic(nil), which must not count as success.
	verdict = errGoexit
	defer func() {
		if cause := recover(); cause != nil {
			w.options.warnf("panic in a handler: %v\n%s", cause, debug.Stack())
			verdict = errors.New(fmt.Sprint("panic: ", cause))
		}
	}()
	switch err := w.deliver(ctx, delivery); {
	case ctx.Err() != nil:
		return w.verdictOnCancellation(ctx)
	case err != nil:
		// The handler's error may panic, too, so its text is read here.
		return errors.New(err.Error())
	}
	return nil
}

func (w worker) deliver(ctx context.Context, delivery *Delivery) error {
	if notice, ok := asNotice(delivery); ok {
		w.options.OnUndeliverable(notice)
		return nil
	}
	whole := *delivery
	if err := retryThroughOutage(ctx, func() error { return whole.fetchContent(ctx) }); err != nil {
		return err
	}
	return w.repeatOnConflict(ctx, &whole)
}

// repeatOnConflict calls the handler, and again after each conflict. Each call gets a copy of the delivery, which it may change.
func (w worker) repeatOnConflict(ctx context.Context, delivery *Delivery) error {
	for conflicts := 1; ; conflicts++ {
		err := w.handler(ctx, delivery.clone())
		hasConflict := delivery.progress.hasConflict.Swap(false) || isConflict(err)
		if err == nil || !hasConflict || delivery.progress.isSettled.Load() {
			return err
		}
		if conflicts > immediateRepeats {
			sleep(ctx, spread(doubled(time.Millisecond, conflicts-immediateRepeats-1, maxConflictPause/2)))
		}
		if ctx.Err() != nil {
			return err
		}
	}
}

func (w worker) verdictOnCancellation(ctx context.Context) error {
	if ctx.Err() == context.DeadlineExceeded {
		return fmt.Errorf("it took longer than %v", w.options.HandlerTimeout)
	}
	return errInterrupted
}

// settle settles a message according to the verdict. It retries through an outage, during which the claim does not expire.
func (w worker) settle(consumer *Consumer, delivery *Delivery, verdict error) {
	if verdict != nil && verdict != errInterrupted {
		w.options.warnf("the handler has failed on attempt %d of the message %q: %q", delivery.Attempt, delivery.ID, verdict)
	}
	err := retryThroughOutage(w.settlementLife, func() error {
		if delivery.progress.isSettled.Load() {
			return nil
		}
		return w.trySettle(consumer, delivery, verdict)
	})
	// A claim is also gone after a call that has taken effect, but whose response was lost.
	if err != nil && !errors.Is(err, ErrClaimLost) {
		w.options.warnf("the message %q will be delivered again: %v", delivery.ID, err)
	}
}

func (w worker) trySettle(consumer *Consumer, delivery *Delivery, verdict error) error {
	ctx := w.settlementLife
	switch {
	case verdict == errInterrupted:
		return delivery.mailbox.release(ctx, []*pb.Claim{delivery.claim()})
	case verdict == nil && w.isTransit(delivery):
		_, err := delivery.mailbox.route(delivery.TraceContext(ctx), []*pb.Claim{delivery.claim()}, false)
		return err
	case verdict == nil && delivery.IsRequest():
		return delivery.Reply(ctx, nil)
	case verdict == nil:
		return consumer.acknowledge(delivery)
	case delivery.IsRequest():
		// Its sender is waiting, and decides whether to try again.
		return delivery.Ack(ctx, delivery.replyOp(nil, map[string]string{errorHeader: storableReason(verdict)}))
	case delivery.Attempt >= w.options.MaxAttempts:
		return delivery.Reject(ctx, storableReason(verdict))
	default:
		delay := w.options.delayAfter(delivery.Attempt)
		return delivery.nack(ctx, &pb.NackRequest{DelayMs: uint64(delay.Milliseconds()), Reason: storableReason(verdict)})
	}
}

// keepClaim extends a claim for as long as it exists. A handler is not cancelled for a lost claim.
func keepClaim(ctx context.Context, delivery *Delivery) {
	claim := fromMillis(delivery.claimed.ClaimMs)
	for interval := claim / 3; sleep(ctx, interval) && !delivery.progress.isSettled.Load(); {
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

// storableReason returns the text of a failure as valid UTF-8 of a length that the store accepts.
func storableReason(failure error) string {
	reason := strings.ToValidUTF8(failure.Error(), "\uFFFD")
	if len(reason) > maxNameBytes {
		reason = strings.ToValidUTF8(reason[:maxNameBytes], "")
	}
	return reason
}
