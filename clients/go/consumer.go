package meshstore

import (
	"context"
	"sync"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	defaultPrefetch = 64
	// maxHold is the longest time for which a consumer buffers a prefetched message or defers an acknowledgement.
	maxHold = 250 * time.Millisecond
	// flushDelay gives a slow handler time to request its next message, so that its acknowledgement can be sent with that call.
	flushDelay = 10 * time.Millisecond
)

// Consumer hands out the messages of a mailbox one at a time, but claims and acknowledges them in batches. It is meant for one
// handler: give each goroutine its own. Close it when the handler stops.
//
// It prefetches only as many messages as the handler processes in 250 ms, and releases messages that have been buffered for longer.
// Acknowledgements are also deferred for at most 250 ms, so the messages handled just before a crash are redelivered.
type Consumer struct {
	mailbox  *Mailbox
	prefetch int
	ending   *ending
	// unregister removes the consumer from the cleanups of its client and engine.
	unregister []func()
	// receiving is held during Receive, and flushing during the calls that empty acknowledged and unseen.
	receiving, flushing semaphore

	mu sync.Mutex
	// window is the number of messages that the next call requests.
	window int
	// batch is nil while the consumer waits for messages.
	batch *batch
	// acknowledged holds the claims that are waiting to be acknowledged in the store, and unseen the claims waiting to be released.
	acknowledged, unseen []*pb.Claim
	flushScheduled       bool
	lost                 int
}

// batch is the messages of one response.
type batch struct {
	// buffer holds the messages that have not been handed out yet.
	buffer []*pb.Delivery
	// isFull is set if the response filled the window.
	isFull bool
	// timer releases the rest of the batch when due is reached.
	timer   *time.Timer
	due     time.Time
	givenUp bool
}

// Consumer returns a consumer that claims up to prefetch messages at a time, at most 1,000. 0 selects the default of 64.
func (m *Mailbox) Consumer(prefetch int) (*Consumer, error) {
	if prefetch < 0 || prefetch > maxBatch {
		return nil, invalid("prefetch", "must be from 1 to %d, or 0 for the default, is %d", maxBatch, prefetch)
	}
	if prefetch == 0 {
		prefetch = defaultPrefetch
	}
	c := &Consumer{
		mailbox: m, prefetch: prefetch, window: 1, ending: newEnding(m.life()), receiving: newSemaphore(), flushing: newSemaphore(),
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
	return c, nil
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
// claim is not reported as an error; see Lost. For an effect that must happen exactly once, use Delivery.Ack with ops.
func (c *Consumer) Ack(delivery *Delivery) error {
	if delivery.check() != nil || delivery.mailbox.name != c.mailbox.name {
		return invalid("delivery", "must have been received from the mailbox %s", c.mailbox.name)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.err(); err != nil {
		return err
	}
	c.acknowledged = append(c.acknowledged, delivery.claim())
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
func (c *Consumer) Close() error {
	c.ending.end(errorf(ErrClosed, "the consumer of %s is closed", c.mailbox.name))
	c.receiving.acquire(context.Background())
	defer c.receiving.release()
	c.mu.Lock()
	c.giveUpBatch()
	unregister := c.unregister
	c.mu.Unlock()

	err := c.flush()
	for _, remove := range unregister {
		remove()
	}
	return c.mailbox.engine.explain(err)
}

// err returns why the consumer has ended, or nil.
func (c *Consumer) err() error { return c.mailbox.engine.explain(c.ending.err()) }

// next returns nil if no message has arrived yet, or the next one was deleted since it was claimed.
func (c *Consumer) next(ctx context.Context) (*Delivery, error) {
	claimed := c.takeBuffered()
	if claimed != nil && claimed.Message.GetLarge() == nil {
		return c.mailbox.delivery(ctx, claimed)
	}
	waiting, cancel := joinContexts(ctx, c.ending.life)
	defer cancel()
	if claimed == nil {
		var err error
		if claimed, err = c.refill(waiting); claimed == nil {
			return nil, err
		}
	}
	var delivery *Delivery
	err := retryWhileUnavailable(waiting, func() (err error) {
		delivery, err = c.mailbox.delivery(waiting, claimed)
		return err
	})
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.unseen = append(c.unseen, claimOf(claimed))
		c.giveUpBatch()
		c.scheduleFlush()
	}
	return delivery, err
}

// takeBuffered returns the next message of the batch. If there is none, it ends the batch and adapts the window.
func (c *Consumer) takeBuffered() *pb.Delivery {
	c.mu.Lock()
	defer c.mu.Unlock()
	current := c.batch
	if current == nil {
		return nil
	}
	// The timer may be late, as after the process was suspended.
	if time.Now().After(current.due) {
		c.giveUpBatch()
	}
	if len(current.buffer) > 0 {
		claimed := current.buffer[0]
		current.buffer = current.buffer[1:]
		return claimed
	}

	current.timer.Stop()
	c.batch = nil
	if current.givenUp {
		c.window = (c.window + 1) / 2
	} else if current.isFull {
		c.window *= 2
	}
	if c.window > c.prefetch {
		c.window = c.prefetch
	}
	return nil
}

// refill sends the deferred acknowledgements, waits a while for a batch, and returns its first message, if there is one.
func (c *Consumer) refill(ctx context.Context) (*pb.Delivery, error) {
	began := time.Now()
	var response *pb.ConsumeResponse
	// Release first, so that later messages do not overtake the released ones.
	err := retryWhileUnavailable(ctx, func() error { return c.flushUnseen(ctx) })
	if err == nil {
		response, err = c.consume(ctx)
	}
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.scheduleFlush()
		return nil, err
	}
	if len(response.Deliveries) == 0 {
		pauseAfterEmptyResponse(ctx, began)
		return nil, nil
	}
	c.beginBatch(response.Deliveries)
	return response.Deliveries[0], nil
}

func (c *Consumer) consume(ctx context.Context) (*pb.ConsumeResponse, error) {
	m := c.mailbox
	claim, err := toMillis("claim", m.claim)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	call := receiveCall{id: randomID(), limit: c.window}
	acknowledged := takeClaims(&c.acknowledged)
	c.scheduleFlush()
	c.mu.Unlock()

	request := &pb.ConsumeRequest{
		Mailbox: m.name, Acknowledge: acknowledged, MaxMessages: uint32(call.limit), WaitMs: uint64(receiveWait.Milliseconds()),
		ClaimMs: claim, Lease: m.lease, RequestId: call.id,
	}
	mailboxes := pb.NewMailboxClient(m.client.withTimeToWait(receiveWait))
	var response *pb.ConsumeResponse
	err = m.releaseOnFailure(ctx, call, func() error {
		return retryWhileUnavailable(ctx, func() (err error) {
			response, err = mailboxes.Consume(ctx, request)
			return err
		})
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lost += len(response.GetLost())
	if err != nil {
		// The acknowledgements may have arrived, but sending them twice is harmless.
		c.acknowledged = append(c.acknowledged, acknowledged...)
	}
	return response, err
}

// beginBatch buffers all messages but the first, which is handed out at once.
func (c *Consumer) beginBatch(claimed []*pb.Delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hold := clamp(fromMillis(claimed[0].ClaimMs)/2, 0, maxHold)
	begun := &batch{buffer: claimed[1:], isFull: len(claimed) >= c.window, due: time.Now().Add(hold)}
	begun.timer = time.AfterFunc(hold, func() {
		c.mu.Lock()
		isCurrent := c.batch == begun
		if isCurrent {
			c.giveUpBatch()
		}
		c.mu.Unlock()
		if isCurrent {
			c.flushInBackground()
		}
	})
	c.batch = begun
}

// giveUpBatch marks the rest of the buffer to be released. The caller holds mu.
func (c *Consumer) giveUpBatch() {
	if current := c.batch; current != nil {
		current.timer.Stop()
		c.unseen = append(c.unseen, convertAll(current.buffer, claimOf)...)
		current.buffer, current.givenUp = nil, true
	}
}

// scheduleFlush makes sure that the pending claims are sent soon, even if Receive is never called again. The caller holds mu.
func (c *Consumer) scheduleFlush() {
	if c.flushScheduled || len(c.acknowledged)+len(c.unseen) == 0 {
		return
	}
	c.flushScheduled = true
	time.AfterFunc(flushDelay, func() {
		c.mu.Lock()
		c.flushScheduled = false
		c.mu.Unlock()
		c.flushInBackground()
	})
}

// flushInBackground flushes, retrying during an outage. It ignores a permanent error: the next Receive or Close sends the same
// claims, and reports it.
func (c *Consumer) flushInBackground() {
	if c.err() == nil {
		_ = retryWhileUnavailable(c.ending.life, c.flush)
	}
}

// flush sends all pending acknowledgements and releases.
func (c *Consumer) flush() error {
	life := c.mailbox.client.life
	err := c.flushAcknowledged(life)
	if err == nil {
		return c.flushUnseen(life)
	}
	if !asError(err).retryable() {
		// The release may still work. The first error is the more important one.
		_ = c.flushUnseen(life)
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
	return c.drain(ctx, &c.unseen, func(claims []*pb.Claim) error {
		_, err := pb.NewMailboxClient(c.mailbox.client).Release(ctx, &pb.ReleaseClaimsRequest{Mailbox: c.mailbox.name, Claims: claims})
		return err
	})
}

// drain sends the claims of a queue until it is empty. The claims of a failed call stay in the queue.
func (c *Consumer) drain(ctx context.Context, queue *[]*pb.Claim, send func([]*pb.Claim) error) error {
	if !c.flushing.acquire(ctx) {
		return c.mailbox.client.interruption(ctx)
	}
	defer c.flushing.release()
	for {
		c.mu.Lock()
		claims := takeClaims(queue)
		c.mu.Unlock()
		if len(claims) == 0 {
			return nil
		}
		if err := send(claims); err != nil {
			c.mu.Lock()
			*queue = append(*queue, claims...)
			c.mu.Unlock()
			return err
		}
	}
}

// takeClaims removes as many claims from the front of a queue as fit into one request: at most maxBatch, all for distinct messages.
func takeClaims(queue *[]*pb.Claim) []*pb.Claim {
	var taken []*pb.Claim
	ids := map[string]bool{}
	for _, claim := range *queue {
		if len(taken) == maxBatch || ids[claim.Id] {
			break
		}
		ids[claim.Id] = true
		taken = append(taken, claim)
	}
	*queue = (*queue)[len(taken):]
	return taken
}

// semaphore is a mutex whose acquisition can be cancelled.
type semaphore chan struct{}

func newSemaphore() semaphore { return make(semaphore, 1) }

// acquire returns false if the semaphore is held, and the context ends first.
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
