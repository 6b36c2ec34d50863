// The loop that receives and acknowledges in batches, for runners and for programs that take one message at a time.
//
// The next batch is requested only when the previous one is used up, and the request carries the acknowledgements. So a suspected
// poison message, which the node sends alone, is never held together with prefetched messages. A batch is due shortly after its
// arrival: then the rest of it is released, so that a slow handler does not withhold messages from other consumers.

package meshstore

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	defaultPrefetch = 64
	// maxHold is the longest time for which a consumer buffers a prefetched message or defers an acknowledgement.
	maxHold = 250 * time.Millisecond
	// flushDelay is how long an acknowledgement waits for others, if no request for a batch is about to carry it.
	flushDelay = time.Millisecond
	// maxGrowth is how many times larger than the previous one a batch can be.
	maxGrowth = 8
)

// Consumer hands out the messages of a mailbox one at a time, but claims and acknowledges them in batches. It is meant for one
// handler: give each goroutine its own. Close it when the handler stops.
//
// It prefetches only as many messages as the handler finishes in about 100 ms, and releases those that have waited for 250 ms.
// Acknowledgements are also deferred for at most 250 ms, so the messages handled just before a crash are redelivered.
type Consumer struct {
	mailbox  *Mailbox
	prefetch int
	// persists is set if a call is repeated throughout an outage. A runner reports the outage instead, and then calls again.
	persists bool
	ending   *ending
	// unregister removes the consumer from the cleanups of its client and engine.
	unregister []func()
	// receiving is held during Receive, or by the runner.
	receiving semaphore

	mu sync.Mutex
	// window is the number of messages that the next call requests.
	window int
	// batch is nil while the consumer waits for messages.
	batch *batch
	// acknowledged holds the claims that are waiting to be acknowledged in the store, and unseen the claims waiting to be released.
	acknowledged, unseen claimQueue
	flushScheduled       bool
	lost                 int
}

// batch is the messages of one response.
type batch struct {
	// buffer holds the messages that have not been handed out yet, without large content.
	buffer []*Delivery
	size   int
	// finished counts the messages with which the handler is done. Being handed out says nothing if a runner has several handlers.
	finished atomic.Int64
	// isFull is set if the response had as many messages as were requested.
	isFull  bool
	arrived time.Time
	// hold is how long after its arrival the batch is due. Then timer gives it up.
	hold    time.Duration
	timer   *time.Timer
	givenUp bool
}

type claimQueue struct {
	claims []*pb.Claim
	// draining is held during the calls that empty the queue.
	draining semaphore
}

// Consumer returns a consumer that claims up to prefetch messages at a time, at most 1,000. 0 selects the default of 64.
func (m *Mailbox) Consumer(prefetch int) (*Consumer, error) {
	if prefetch < 0 || prefetch > maxBatch {
		return nil, invalid("prefetch", "must be from 1 to %d, or 0 for the default, is %d", maxBatch, prefetch)
	}
	return m.newConsumer(orDefault(prefetch, defaultPrefetch), true), nil
}

func (m *Mailbox) newConsumer(prefetch int, persists bool) *Consumer {
	c := &Consumer{
		mailbox: m, prefetch: prefetch, persists: persists, window: 1, ending: newEnding(m.life()), receiving: newSemaphore(),
		acknowledged: claimQueue{draining: newSemaphore()}, unseen: claimQueue{draining: newSemaphore()},
	}
	owners := []*cleanups{&m.client.cleanups}
	if m.engine != nil {
		owners = append(owners, &m.engine.cleanups)
	}
	// An owner that closes right now must not see a half-registered consumer.
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, owner := range owners {
		if remove, ok := owner.add(func() { _ = c.Close() }); ok {
			c.unregister = append(c.unregister, remove)
		}
	}
	return c
}

// Receive returns the next message. It waits for one until the context ends, even while the cluster is unreachable.
//
// Finish the delivery with Consumer.Ack, or with one of its own methods, which take effect at once.
func (c *Consumer) Receive(ctx context.Context) (*Delivery, error) {
	if ctx == nil {
		return nil, invalid("context", "must not be nil")
	}
	if !c.receiving.acquire(ctx) {
		return nil, c.mailbox.client.interruption(ctx)
	}
	defer c.receiving.release()
	for {
		if err := c.err(); err != nil {
			return nil, err
		}
		if err := c.mailbox.client.interruption(ctx); err != nil {
			return nil, err
		}
		delivery, err := c.next(ctx)
		if err != nil && c.err() == nil {
			return nil, c.mailbox.engine.explain(err)
		}
		if delivery != nil {
			return delivery, nil
		}
	}
}

// Ack deletes the message with the next call that the consumer makes, within 250 ms. It does not wait for that call, so a lost
// claim is not reported as an error; see Lost. For an effect that must happen exactly once, use Delivery.Transact.
func (c *Consumer) Ack(delivery *Delivery) error {
	if delivery.check() != nil || delivery.mailbox.name != c.mailbox.name {
		return invalid("delivery", "must have been received from the mailbox %s", c.mailbox.name)
	}
	return c.acknowledge(delivery)
}

func (c *Consumer) acknowledge(delivery *Delivery) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.err(); err != nil {
		return err
	}
	c.acknowledged.claims = append(c.acknowledged.claims, delivery.claim())
	if c.batch == nil || c.batch.givenUp {
		c.scheduleFlush()
	}
	return nil
}

// Lost returns how many acknowledgements came after their claims had ended. Those messages are delivered again.
func (c *Consumer) Lost() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lost
}

// Close sends the deferred acknowledgements, and releases the prefetched messages. A blocked Receive returns ErrClosed. If Close
// fails, it can be called again. Closing the client or the engine also closes its consumers.
func (c *Consumer) Close() error { return c.close(c.mailbox.client.life) }

func (c *Consumer) close(ctx context.Context) error {
	c.ending.end(errorf(ErrClosed, "the consumer of %s is closed", c.mailbox.name))
	c.receiving.acquire(context.Background())
	defer c.receiving.release()
	c.giveUp()
	err := c.flush(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, remove := range c.unregister {
		remove()
	}
	return c.mailbox.engine.explain(err)
}

// err returns why the consumer has ended, or nil.
func (c *Consumer) err() error { return c.mailbox.engine.explain(c.ending.err()) }

// next returns nil if no message has arrived yet, or the next one was deleted since it was claimed.
func (c *Consumer) next(ctx context.Context) (*Delivery, error) {
	delivery := c.takeAsFinished()
	if delivery != nil && !delivery.isLarge() {
		return delivery, nil
	}
	ctx, cancel := joinContexts(ctx, c.ending.life)
	defer cancel()
	if delivery == nil {
		began := time.Now()
		if _, err := c.fill(ctx, demand{messages: 1, wait: receiveWait}); err != nil {
			return nil, err
		}
		if delivery = c.takeAsFinished(); delivery == nil {
			pauseAfterEmptyResponse(ctx, began)
			return nil, nil
		}
	}
	err := retryWhileUnavailable(ctx, func() error { return delivery.fetchContent(ctx) })
	if err == errSuperseded {
		return nil, nil
	}
	if err != nil {
		c.giveUp(delivery.claim())
		return nil, err
	}
	return delivery, nil
}

// takeAsFinished is take for a single handler, which is done with the message when it asks for the next batch.
func (c *Consumer) takeAsFinished() *Delivery {
	delivery, from := c.take()
	if delivery != nil {
		from.finished.Add(1)
	}
	return delivery
}

// take returns the next prefetched message and its batch, or nil.
func (c *Consumer) take() (*Delivery, *batch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasBuffered() {
		return nil, nil
	}
	delivery := c.batch.buffer[0]
	c.batch.buffer = c.batch.buffer[1:]
	return delivery, c.batch
}

// hasBuffered reports whether a prefetched message can be handed out. The caller holds mu.
func (c *Consumer) hasBuffered() bool {
	// The timer may be late, as after the process was suspended.
	if c.batch != nil && (time.Since(c.batch.arrived) > c.batch.hold || c.ending.life.Err() != nil) {
		c.giveUpBatch()
	}
	return c.batch != nil && len(c.batch.buffer) > 0
}

// demand is what a caller of fill asks for.
type demand struct {
	// messages is how many it can handle at once. More may be prefetched.
	messages int
	wait     time.Duration
	// isBusy is whether any message is being handled.
	isBusy bool
	// diverts selects messages that are not buffered, and whose claims the caller gets instead. It may be nil.
	diverts func(*Delivery) bool
}

// supply is what fill has got, apart from the buffered messages.
type supply struct {
	diverted []*pb.Claim
	// isExclusive is whether the next message must be handled with no other.
	isExclusive bool
}

// fill makes one call for the next batch, unless a message is prefetched. The caller holds receiving.
func (c *Consumer) fill(ctx context.Context, wanted demand) (got supply, _ error) {
	c.mu.Lock()
	if c.hasBuffered() {
		c.mu.Unlock()
		return got, nil
	}
	c.endBatch()
	limit := clamp(c.window, wanted.messages, maxBatch)
	c.mu.Unlock()

	response, err := c.consume(ctx, limit, wanted)
	claimed := response.GetDeliveries()
	got.isExclusive = response.GetExclusive()
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(claimed) == 0 {
		c.scheduleFlush()
		return got, err
	}
	begun := &batch{size: len(claimed), isFull: len(claimed) == limit, arrived: time.Now()}
	for _, delivery := range convertAll(claimed, c.mailbox.newDelivery) {
		if wanted.diverts != nil && wanted.diverts(delivery) {
			got.diverted = append(got.diverted, delivery.claim())
			begun.finished.Add(1)
		} else {
			begun.buffer = append(begun.buffer, delivery)
		}
	}
	begun.hold = clamp(fromMillis(claimed[0].ClaimMs)/3, 0, maxHold)
	begun.timer = time.AfterFunc(begun.hold, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.batch == begun {
			c.giveUpBatch()
		}
	})
	c.batch = begun
	return got, nil
}

// consume sends the deferred acknowledgements, and waits for up to limit messages.
func (c *Consumer) consume(ctx context.Context, limit int, wanted demand) (*pb.ConsumeResponse, error) {
	m, wait := c.mailbox, wanted.wait
	claim, err := toMillis("claim", m.claim)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	request := &pb.ConsumeRequest{
		Mailbox: m.name, Acknowledge: c.acknowledged.take(), MaxMessages: uint32(limit), WaitMs: uint64(wait.Milliseconds()),
		ClaimMs: claim, Lease: m.lease, RequestId: randomID(), Prefetch: true, Busy: wanted.isBusy,
	}
	c.scheduleFlush()
	c.mu.Unlock()

	var response *pb.ConsumeResponse
	err = m.claimOrRelease(ctx, request.RequestId, c.persists, func() (err error) {
		// Release first, so that later messages do not overtake the released ones.
		if err = c.flushUnseen(ctx); err == nil {
			response, err = pb.NewMailboxClient(m.client.withTimeToWait(wait)).Consume(ctx, request)
		}
		return err
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lost += len(response.GetLost())
	if err != nil {
		// The acknowledgements may have arrived, but sending them twice is harmless.
		c.acknowledged.claims = append(c.acknowledged.claims, request.Acknowledge...)
	}
	return response, err
}

// endBatch adapts the window to the handler's speed, so that the next batch takes well under its hold time. The window grows only
// after a full batch. The caller holds mu.
func (c *Consumer) endBatch() {
	ended := c.batch
	if ended == nil {
		return
	}
	ended.timer.Stop()
	c.batch = nil
	largest := c.window
	if ended.isFull {
		largest = clamp(ended.size*maxGrowth, 1, c.prefetch)
	}
	target := ended.hold * 2 / 5
	affordable := ended.finished.Load() * int64(target) / int64(time.Since(ended.arrived)+1)
	c.window = int(clamp(affordable, 1, int64(largest)))
}

// giveUp releases the prefetched messages and those of these claims, and sends the acknowledgements, all in the background.
func (c *Consumer) giveUp(claims ...*pb.Claim) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unseen.claims = append(c.unseen.claims, claims...)
	c.giveUpBatch()
}

// giveUpBatch is giveUp for a caller that holds mu.
func (c *Consumer) giveUpBatch() {
	if current := c.batch; current != nil {
		current.timer.Stop()
		c.unseen.claims = append(c.unseen.claims, convertAll(current.buffer, (*Delivery).claim)...)
		current.buffer, current.givenUp = nil, true
	}
	c.scheduleFlush()
}

// scheduleFlush makes sure that the pending claims are sent soon, even if Receive is never called again. The caller holds mu.
func (c *Consumer) scheduleFlush() {
	if c.flushScheduled || len(c.acknowledged.claims)+len(c.unseen.claims) == 0 || c.err() != nil {
		return
	}
	c.flushScheduled = true
	time.AfterFunc(flushDelay, func() {
		c.mu.Lock()
		c.flushScheduled = false
		c.mu.Unlock()
		// The next Receive or Close sends the same claims, and reports a permanent error.
		_ = retryWhileUnavailable(c.ending.life, func() error { return c.flush(c.ending.life) })
	})
}

// flush sends all pending acknowledgements and releases.
func (c *Consumer) flush(ctx context.Context) error {
	err := c.flushAcknowledged(ctx)
	if err == nil {
		return c.flushUnseen(ctx)
	}
	if !asError(err).retryable() {
		// The release may still work. The first error is the more important one.
		_ = c.flushUnseen(ctx)
	}
	return err
}

func (c *Consumer) flushAcknowledged(ctx context.Context) error {
	return c.drain(ctx, &c.acknowledged, func(claims []*pb.Claim) error {
		request := &pb.ConsumeRequest{Mailbox: c.mailbox.name, Acknowledge: claims}
		response, err := pb.NewMailboxClient(c.mailbox.client).Consume(ctx, request)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.lost += len(response.GetLost())
		return err
	})
}

func (c *Consumer) flushUnseen(ctx context.Context) error {
	return c.drain(ctx, &c.unseen, func(claims []*pb.Claim) error { return c.mailbox.release(ctx, claims) })
}

// drain sends the claims of a queue until it is empty. The claims of a failed call stay in the queue.
func (c *Consumer) drain(ctx context.Context, queue *claimQueue, send func([]*pb.Claim) error) error {
	if !queue.draining.acquire(ctx) {
		return c.mailbox.client.interruption(ctx)
	}
	defer queue.draining.release()
	for {
		c.mu.Lock()
		claims := queue.take()
		c.mu.Unlock()
		if len(claims) == 0 {
			return nil
		}
		if err := send(claims); err != nil {
			c.mu.Lock()
			queue.claims = append(queue.claims, claims...)
			c.mu.Unlock()
			return err
		}
	}
}

// take removes as many claims from the front as fit into one request: at most maxBatch, all for distinct messages.
func (q *claimQueue) take() []*pb.Claim {
	var taken []*pb.Claim
	ids := map[string]bool{}
	for _, claim := range q.claims {
		if len(taken) == maxBatch || ids[claim.Id] {
			break
		}
		ids[claim.Id] = true
		taken = append(taken, claim)
	}
	q.claims = q.claims[len(taken):]
	return taken
}

// semaphore admits as many holders as its capacity, and its acquisition can be cancelled. newSemaphore makes a mutex.
type semaphore chan struct{}

func newSemaphore() semaphore { return make(semaphore, 1) }

// acquire returns false if the semaphore is full, and the context ends first.
func (s semaphore) acquire(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	default:
	}
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s semaphore) release() { <-s }
