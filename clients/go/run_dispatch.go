// Receives messages for the free handlers through a prefetching Consumer, and has mail for other nodes routed.
//
// A handler that has finished takes the next prefetched message itself. So the dispatcher works once for each batch, not for each
// message.

package meshstore

import (
	"context"
	"errors"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	// runnerPrefetch is the most messages in a batch, unless more handlers are free.
	runnerPrefetch = 256
	// How often mail for other nodes is forwarded while all handlers are busy. The interval doubles each time there is no such mail.
	minTransitInterval = 100 * time.Millisecond
	maxTransitInterval = time.Second
	// standByAfter is how long all handlers are busy before a runner tells the store that it is still there.
	standByAfter = 400 * time.Millisecond
)

type dispatcher struct {
	worker worker
	// cancelHandlers ends the worker's handlerLife, and cancelSettlement its settlementLife.
	cancelHandlers, cancelSettlement context.CancelFunc
	// consumer is that of the latest presence, or nil.
	consumer *Consumer
	// busy counts the goroutines that handle messages. They outlive the presence under which those were claimed.
	busy int
	// finished receives an item whenever one of them ends.
	finished        chan struct{}
	transitInterval time.Duration
	// exclusiveUntil is set while the next message must be handled with no other. It ends the wait for handlers that ignore their
	// timeout.
	exclusiveUntil time.Time
}

// newDispatcher returns a dispatcher whose handlers get the values of the context. The caller must finish it.
func newDispatcher(ctx context.Context, worker worker) *dispatcher {
	d := &dispatcher{worker: worker, finished: make(chan struct{}, worker.options.Concurrency), transitInterval: minTransitInterval}
	d.worker.handlerLife, d.cancelHandlers = context.WithCancel(withoutCancel{ctx})
	d.worker.settlementLife, d.cancelSettlement = context.WithCancel(context.Background())
	return d
}

// consume consumes a mailbox until the context ends. If its fence, lease, engine or client ends first, it returns that error.
func (d *dispatcher) consume(ctx context.Context, mailbox *Mailbox) error {
	if d.consumer != nil {
		// Its claims have ended with its presence, so it has nothing to send.
		_ = d.consumer.close(d.consumer.ending.life)
	}
	d.consumer = mailbox.newConsumer(runnerPrefetch, false)
	// If the client closes the consumer, that waits until the call in flight has returned its acknowledgements.
	d.consumer.receiving.acquire(context.Background())
	defer d.consumer.receiving.release()
	ctx, cancel := joinContexts(ctx, d.consumer.ending.life)
	defer cancel()
	// The first call, and the first after an error, does not wait for messages, so that it confirms at once that the store is
	// reachable.
	var wait time.Duration
	for ctx.Err() == nil {
		err := d.step(ctx, mailbox, wait)
		switch {
		case err == nil:
			wait = receiveWait
		case isLoss(err) || errors.Is(err, ErrClosed):
			return err
		default:
			wait = 0
			d.worker.fail(ctx, receiving, err)
		}
	}
	return d.consumer.err()
}

func (d *dispatcher) step(ctx context.Context, mailbox *Mailbox, wait time.Duration) error {
	for ; len(d.finished) > 0; d.busy-- {
		<-d.finished
	}
	free := d.worker.options.Concurrency - d.busy
	if free == 0 || (d.busy > 0 && time.Now().Before(d.exclusiveUntil)) {
		if d.worker.forwards {
			return d.forwardWhileBusy(ctx, mailbox)
		}
		return d.standByWhileBusy(ctx, mailbox)
	}
	wanted := demand{messages: free, wait: wait, isBusy: d.busy > 0 && d.exclusiveUntil.IsZero(), diverts: d.worker.bypassesHandler}
	var got supply
	err := d.worker.monitor(receiving, wait, func() (err error) {
		got, err = d.consumer.fill(ctx, wanted)
		return err
	})
	if err != nil {
		return mailbox.engine.explain(err)
	}
	d.exclusiveUntil = time.Time{}
	if got.isExclusive {
		d.exclusiveUntil = time.Now().Add(d.worker.options.HandlerTimeout)
	}
	d.worker.succeed(receiving)
	for ; free > 0; free-- {
		delivery, from := d.consumer.take()
		if delivery == nil {
			break
		}
		d.busy++
		go d.work(d.consumer, delivery, from)
	}
	if len(got.diverted) == 0 {
		return nil
	}
	return retryThroughOutage(ctx, func() error {
		_, err := mailbox.route(ctx, got.diverted, true)
		return err
	})
}

// work handles a message, and further ones for as long as some are prefetched.
func (d *dispatcher) work(consumer *Consumer, delivery *Delivery, from *batch) {
	// Deferred, since a handler may call runtime.Goexit.
	defer func() { d.finished <- struct{}{} }()
	for ; delivery != nil; delivery, from = consumer.take() {
		d.worker.handle(consumer, delivery)
		from.finished.Add(1)
		if d.worker.isEnding() {
			return
		}
	}
}

// standByWhileBusy waits for a free handler. If that takes long, it keeps a call open that receives nothing, so that requests still
// find a consumer.
func (d *dispatcher) standByWhileBusy(ctx context.Context, mailbox *Mailbox) error {
	if d.awaitBusy(ctx, d.busy-1, standByAfter) {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var exclusiveEnd <-chan time.Time
	if patience := time.Until(d.exclusiveUntil); patience > 0 {
		timer := time.NewTimer(patience)
		defer timer.Stop()
		exclusiveEnd = timer.C
	}
	failure := make(chan error, 1)
	go func() { failure <- d.standBy(ctx, mailbox) }()
	select {
	case <-exclusiveEnd:
		return nil
	case <-d.finished:
		d.busy--
		return nil
	case err := <-failure:
		return mailbox.engine.explain(err)
	}
}

// standBy returns only with an error.
func (d *dispatcher) standBy(ctx context.Context, mailbox *Mailbox) error {
	request := &pb.ConsumeRequest{Mailbox: mailbox.name, WaitMs: uint64(receiveWait.Milliseconds())}
	for {
		began := time.Now()
		if _, err := pb.NewMailboxClient(mailbox.client.withTimeToWait(receiveWait)).Consume(ctx, request); err != nil {
			return err
		}
		d.worker.succeed(receiving)
		pauseAfterEmptyResponse(ctx, began)
	}
}

// forwardWhileBusy waits a moment for a free handler. If there is none, it forwards the mail for other nodes without claiming it.
func (d *dispatcher) forwardWhileBusy(ctx context.Context, mailbox *Mailbox) error {
	if d.awaitBusy(ctx, d.busy-1, d.transitInterval) {
		return nil
	}
	hasRouted, err := mailbox.route(ctx, nil, true)
	if err != nil {
		return err
	}
	d.transitInterval = clamp(2*d.transitInterval, minTransitInterval, maxTransitInterval)
	if hasRouted {
		d.transitInterval = minTransitInterval
	}
	d.worker.succeed(receiving)
	return nil
}

// awaitBusy waits until no more than the given number of messages are being handled. It returns false if the timeout passes or the
// context ends first.
func (d *dispatcher) awaitBusy(ctx context.Context, most int, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for ; d.busy > most; d.busy-- {
		select {
		case <-d.finished:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// finish releases the prefetched messages of a stopping run, waits for its handlers, and sends their acknowledgements. It cancels the
// handlers that take too long.
func (d *dispatcher) finish() {
	defer d.cancelSettlement()
	defer d.cancelHandlers()
	if d.consumer == nil {
		return
	}
	d.consumer.giveUp()
	d.awaitBusy(d.worker.client.life, 0, d.worker.options.ShutdownTimeout)
	d.cancelHandlers()
	if !d.awaitBusy(context.Background(), 0, farewellTimeout) {
		d.worker.options.warnf("the run ends with messages in hand: a handler ignores its context, or the store does not respond")
	}
	ctx, cancel := context.WithTimeout(context.Background(), farewellTimeout)
	defer cancel()
	if err := d.consumer.close(ctx); err != nil {
		d.worker.options.warnf("the last messages will be delivered again: %v", err)
	}
}

// retryThroughOutage repeats a call until it succeeds, fails permanently, or the context ends. It gives up on a full disk: the
// claims then expire, and later mail is processed in the meantime.
func retryThroughOutage(ctx context.Context, call func() error) error {
	for {
		err := call()
		if err == nil || !isTransient(err) || errors.Is(err, ErrFull) || errors.Is(err, ErrClosed) || !pauseAfterError(ctx) {
			return err
		}
	}
}

// withoutCancel keeps the values of a context, but is never cancelled. The standard library has it from Go 1.21 on.
type withoutCancel struct{ values context.Context }

func (withoutCancel) Deadline() (time.Time, bool) { return time.Time{}, false }
func (withoutCancel) Done() <-chan struct{}       { return nil }
func (withoutCancel) Err() error                  { return nil }
func (c withoutCancel) Value(key any) any         { return c.values.Value(key) }
