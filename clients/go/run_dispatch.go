// Claims as many messages as there are free handlers, and starts their handling. Nothing is prefetched, so a message never waits
// behind a slow handler while another consumer is idle.

package meshstore

import (
	"context"
	"errors"
	"time"

	pb "meshstore/meshstorev1"
)

// How often mail for other nodes is forwarded while all handlers are busy. The interval doubles each time there is no such mail.
const (
	minTransitInterval = 100 * time.Millisecond
	maxTransitInterval = time.Second
)

type dispatcher struct {
	worker worker
	// handlerLife ends at the shutdown timeout, and settlementLife when the run gives up its last calls.
	handlerLife, settlementLife      context.Context
	cancelHandlers, cancelSettlement context.CancelFunc
	// busy counts the messages that are being handled. They outlive the presence under which they were claimed.
	busy int
	// finished receives an item whenever the handling of a message completes.
	finished        chan struct{}
	transitInterval time.Duration
}

// newDispatcher returns a dispatcher whose handlers get the values of the context. The caller must finish it.
func newDispatcher(ctx context.Context, worker worker) *dispatcher {
	d := &dispatcher{worker: worker, finished: make(chan struct{}, worker.options.Concurrency), transitInterval: minTransitInterval}
	d.handlerLife, d.cancelHandlers = context.WithCancel(withoutCancel{ctx})
	d.settlementLife, d.cancelSettlement = context.WithCancel(context.Background())
	return d
}

// consume consumes a mailbox until the context ends. If its fence, lease, engine or client ends first, it returns that error.
func (d *dispatcher) consume(ctx context.Context, mailbox *Mailbox) error {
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
	return nil
}

func (d *dispatcher) step(ctx context.Context, mailbox *Mailbox, wait time.Duration) error {
	for ; len(d.finished) > 0; d.busy-- {
		<-d.finished
	}
	free := d.worker.options.Concurrency - d.busy
	if free == 0 {
		return d.forwardWhileBusy(ctx, mailbox)
	}
	claimed, err := d.claim(ctx, mailbox, free, wait)
	if err != nil {
		return err
	}
	d.worker.succeed(receiving)
	var transit []*pb.Claim
	for _, each := range claimed {
		if delivery := mailbox.newDelivery(each); d.worker.forwards && d.worker.isTransit(delivery) {
			transit = append(transit, delivery.claim())
		} else {
			d.start(delivery)
		}
	}
	if len(transit) == 0 {
		return nil
	}
	return retryThroughOutage(ctx, func() error {
		_, err := mailbox.route(ctx, transit, true)
		return err
	})
}

func (d *dispatcher) claim(ctx context.Context, mailbox *Mailbox, limit int, wait time.Duration) (claimed []*pb.Delivery, _ error) {
	call := receiveCall{id: randomID(), limit: limit}
	err := d.worker.monitor(receiving, wait, func() error {
		return mailbox.releaseOnFailure(ctx, call, func() (err error) {
			claimed, err = mailbox.claimNext(ctx, call, wait)
			return err
		})
	})
	return claimed, mailbox.engine.explain(err)
}

func (d *dispatcher) start(delivery *Delivery) {
	d.busy++
	go func() {
		d.worker.handle(d.handlerLife, d.settlementLife, delivery)
		d.finished <- struct{}{}
	}()
}

// forwardWhileBusy waits a moment for a free handler. If there is none, it forwards the mail for other nodes without claiming it.
func (d *dispatcher) forwardWhileBusy(ctx context.Context, mailbox *Mailbox) error {
	if d.awaitBusy(ctx, d.busy-1, d.transitInterval) || !d.worker.forwards {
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

// finish waits for the handlers during shutdown, and cancels those that take too long.
func (d *dispatcher) finish() {
	defer d.cancelSettlement()
	d.awaitBusy(d.worker.client.life, 0, d.worker.options.ShutdownTimeout)
	d.cancelHandlers()
	if !d.awaitBusy(context.Background(), 0, farewellTimeout) {
		d.worker.options.warnf("the run ends with messages in hand: a handler ignores its context, or the store does not respond")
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
