package meshstore

import (
	"context"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	// receiveWait is how long one call waits for a message.
	receiveWait = 5 * time.Second
	maxBatch    = 1000
)

// Mailbox is the queue of the messages to one receiver, in the order of their arrival. Any number of goroutines and processes may
// consume it. Each message is claimed by one of them, and delivered again if the claim ends without an acknowledgement.
type Mailbox struct {
	client *Client
	name   string
	claim  time.Duration
	lease  uint64
	// engine is the engine that owns the mailbox, if there is one.
	engine *Engine
}

// Mailbox returns the mailbox of a receiver. It need not be created. If the client has a lease (see WithLease), claims also end
// with the lease.
func (c *Client) Mailbox(name string) *Mailbox {
	return &Mailbox{client: c, name: name, lease: c.lease}
}

// WithClaim returns the mailbox with claims that last this long, from 100 ms to 12 h. 0 selects the mailbox's setting.
func (m *Mailbox) WithClaim(duration time.Duration) *Mailbox {
	changed := *m
	changed.claim = duration
	return &changed
}

// Receive claims the next message. It waits for one until the context ends, even while the cluster is unreachable. If it fails, a
// message that it may have claimed is released.
func (m *Mailbox) Receive(ctx context.Context) (*Delivery, error) {
	deliveries, err := m.ReceiveBatch(ctx, 1)
	return convertOrFail(deliveries, err, func(deliveries []*Delivery) *Delivery { return deliveries[0] })
}

// ReceiveBatch is like Receive, and claims up to limit messages, at most 1,000. It returns as soon as there is one.
func (m *Mailbox) ReceiveBatch(ctx context.Context, limit int) ([]*Delivery, error) {
	if ctx == nil {
		return nil, invalid("context", "must not be nil")
	}
	waiting, cancel := joinContexts(ctx, m.life())
	defer cancel()
	for {
		began := time.Now()
		deliveries, err := m.receive(waiting, limit, receiveWait)
		if err != nil || len(deliveries) > 0 {
			return deliveries, m.engine.explain(err)
		}
		pauseAfterEmptyResponse(waiting, began)
	}
}

// TryReceive claims up to limit messages without waiting. It returns none if the mailbox has none ready.
func (m *Mailbox) TryReceive(ctx context.Context, limit int) ([]*Delivery, error) {
	deliveries, err := m.receive(ctx, limit, 0)
	return deliveries, m.engine.explain(err)
}

// life returns the context of the mailbox's engine, or of its client if it has no engine.
func (m *Mailbox) life() context.Context {
	if m.engine != nil {
		return m.engine.ending.life
	}
	return m.client.life
}

// receive makes one call. If wait is not 0, it also retries while the cluster is unavailable.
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
		RequestId: randomID(),
	}
	var deliveries []*Delivery
	err = m.claimOrRelease(ctx, request.RequestId, wait > 0, func() error {
		response, err := pb.NewMailboxClient(m.client.withTimeToWait(wait)).Receive(ctx, request)
		if err == nil {
			deliveries, err = m.deliveries(ctx, response.Deliveries)
		}
		return err
	})
	return deliveries, err
}

// retryWhileUnavailable repeats a call beyond the client's deadline, until it succeeds, fails permanently, or the context ends.
func retryWhileUnavailable(ctx context.Context, call func() error) error {
	for failures := 1; ; failures++ {
		err := call()
		if err == nil || ctx.Err() != nil || !asError(err).retryable() || CauseOf(err) == CauseUnknownCall {
			return err
		}
		sleep(ctx, backoff(failures))
	}
}

// pauseAfterEmptyResponse prevents a busy loop: shortly before the context's deadline, a node responds without waiting.
func pauseAfterEmptyResponse(ctx context.Context, began time.Time) {
	sleep(ctx, firstBackoff-time.Since(began))
}

// deliveries fetches large content. It leaves out a message that was overwritten or deleted since, which has ended its claim.
func (m *Mailbox) deliveries(ctx context.Context, claimed []*pb.Delivery) ([]*Delivery, error) {
	var deliveries []*Delivery
	for _, delivery := range convertAll(claimed, m.newDelivery) {
		if err := delivery.fetchContent(ctx); err == nil {
			deliveries = append(deliveries, delivery)
		} else if err != errSuperseded {
			return nil, err
		}
	}
	return deliveries, nil
}

// newDelivery returns a delivery without fetching large content.
func (m *Mailbox) newDelivery(claimed *pb.Delivery) *Delivery {
	return &Delivery{
		Message: messageFrom(claimed.Message, claimed.Envelope),
		Count:   int(claimed.DeliveryCount), Attempt: int(claimed.DeliveryCount) - int(claimed.ExcusedDeliveries),
		Arrived: versionFrom(claimed.Version).Updated, mailbox: m, claimed: claimed, progress: &progress{},
	}
}

// Ack deletes up to 1,000 delivered messages, and applies the ops in the same transaction.
//
// Errors, after which nothing is changed: ErrClaimLost; ErrConditionFailed and ErrFull, after which the messages stay claimed.
func (m *Mailbox) Ack(ctx context.Context, deliveries []*Delivery, ops ...Op) error {
	request, err := m.ackRequest(ctx, deliveries, ops)
	if err != nil {
		return m.client.failedWrite(err)
	}
	if _, err := m.client.commit(ctx, request); err != nil {
		for _, delivery := range deliveries {
			delivery.progress.recordFailure(request, err)
		}
		return m.engine.explain(err)
	}
	m.client.markSettled(deliveries)
	return nil
}

func (m *Mailbox) ackRequest(ctx context.Context, deliveries []*Delivery, ops []Op) (*pb.CommitMailRequest, error) {
	for _, delivery := range deliveries {
		if delivery.check() != nil || delivery.mailbox.name != m.name {
			return nil, invalid("deliveries", "all must have been received from the mailbox %s", m.name)
		}
	}
	request, err := m.client.commitRequest(ctx, ops)
	if err != nil {
		return nil, err
	}
	request.Mailbox, request.Claims = m.name, convertAll(deliveries, (*Delivery).claim)
	return request, nil
}

// route forwards or parks the messages of an engine that are for other nodes: the claimed messages and, with includeReady, the next
// ready ones. It reports whether there were any.
func (m *Mailbox) route(ctx context.Context, claims []*pb.Claim, includeReady bool) (bool, error) {
	request := &pb.RouteMailRequest{Mailbox: m.name, Claims: claims, IncludeReady: includeReady}
	response, err := pb.NewMailboxClient(m.client).Route(ctx, request)
	return response.GetRouted(), m.engine.explain(err)
}
