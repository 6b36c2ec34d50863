package meshstore

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "meshstore/meshstorev1"
)

// TxOptions are the settings of a transaction.
type TxOptions struct {
	// Timeout is the time from its first read after which the leader aborts the transaction, at most 5 minutes. Default: 30 s.
	Timeout time.Duration
	// ReadCommitted makes each read return the latest data and skips read validation at commit, so lost updates are possible. By
	// default a transaction is serializable.
	ReadCommitted bool
}

// Tx is an optimistic transaction held by the leader. It takes no locks, and is aborted at commit if data that it read was modified
// concurrently.
//
// A write without a condition, such as Table.Put or Storage/Set, returns at once, and travels with the next other call or the commit.
// So a transaction of such writes takes one round trip. If one of them fails, that later call reports it, and the transaction ends.
type Tx struct {
	outside  *Client
	settings *pb.BeginTransactionRequest
	// sending is held while a batch is in flight.
	sending semaphore

	mu sync.Mutex
	// id is empty unless the transaction is open on the leader. Changing it takes both sending and mu.
	id       string
	deferred []*pb.BatchCall
	// acknowledged holds the deliveries that the commit settles.
	acknowledged []*Delivery
	ended        bool
	// doomed is the error of all further calls. failure is that of the commit alone, after a write has reported its own failure.
	doomed, failure error
}

// Begin begins a transaction. It sends nothing: the leader learns of it with its first read or its commit. End it with Commit or
// Rollback.
func (c *Client) Begin(ctx context.Context, options TxOptions) (*Tx, error) {
	if err := c.checkCall(ctx); err != nil {
		return nil, err
	}
	if c.transaction != nil {
		return nil, invalid("client", "belongs to a transaction, and transactions cannot be nested")
	}
	timeout, err := toMillis("timeout", options.Timeout)
	if err != nil {
		return nil, err
	}
	request := &pb.BeginTransactionRequest{TimeoutMs: timeout}
	if options.ReadCommitted {
		request.Isolation = pb.Isolation_ISOLATION_READ_COMMITTED
	}
	return &Tx{outside: c, settings: request, sending: newSemaphore()}, nil
}

// Transact runs body in a serializable transaction, and commits it unless body returns an error. If the transaction is aborted it
// runs body again, until the client's deadline. So body should have no side effects except through the client that it is given.
func (c *Client) Transact(ctx context.Context, body func(tx *Client) error) (revision uint64, err error) {
	if body == nil {
		return 0, invalid("body", "must not be nil")
	}
	deadline := time.Now().Add(c.deadline)
	for failures := 1; ; failures++ {
		revision, err := c.transactOnce(ctx, body)
		if !errors.Is(err, ErrTransactionAborted) || time.Now().After(deadline) || !sleep(ctx, backoff(failures)) {
			return revision, err
		}
	}
}

func (c *Client) transactOnce(ctx context.Context, body func(tx *Client) error) (uint64, error) {
	tx, err := c.Begin(ctx, TxOptions{})
	if err != nil {
		return 0, err
	}
	defer tx.Rollback()
	if err := body(tx.Client()); err != nil {
		return 0, err
	}
	return tx.Commit(ctx)
}

// Client returns a client whose reads and writes belong to the transaction. Only its reads see the transaction's writes before the
// commit.
func (t *Tx) Client() *Client {
	inside := *t.outside
	inside.transaction = t
	return &inside
}

// Commit makes all writes visible at one revision, and returns it, or 0 if the transaction has made no call. The transaction has then
// ended, whatever the result.
//
// Errors: ErrTransactionAborted if data that it read was modified concurrently, it timed out, or its leader was lost; the error of a
// write that had not been sent yet; ErrRefused if another write has failed. ErrNotFound, ErrAlreadyExists and ErrConditionFailed
// describe the data, and do not count as failures of the writes that return them.
func (t *Tx) Commit(ctx context.Context) (revision uint64, err error) {
	if !t.end() {
		return 0, errTransactionEnded()
	}
	revision, err = t.commit(ctx)
	if err != nil && !errors.Is(err, ErrTransactionAborted) && !errors.Is(err, ErrUnknownOutcome) {
		// If this fails, the leader drops the transaction at its timeout.
		_ = t.discard()
	}
	return revision, err
}

func (t *Tx) commit(ctx context.Context) (uint64, error) {
	if err := t.outside.checkCall(ctx); err != nil {
		return 0, err
	}
	if !t.sending.acquire(ctx) {
		return 0, t.outside.interruption(ctx)
	}
	defer t.sending.release()
	t.mu.Lock()
	calls, acknowledged, refusal := t.deferred, t.acknowledged, firstError(t.doomed, t.failure)
	t.mu.Unlock()
	if refusal != nil || t.id == "" && len(calls) == 0 {
		return 0, refusal
	}
	response, err := t.send(ctx, t.outside, calls, true)
	if err != nil {
		return 0, err
	}
	t.outside.markSettled(acknowledged)
	return response.Revision, nil
}

// Rollback ends the transaction without writing anything. It does nothing if the transaction has ended, so it can be deferred.
// Nothing is written even if it returns an error.
func (t *Tx) Rollback() error {
	if !t.end() {
		return nil
	}
	return t.discard()
}

func (t *Tx) discard() error {
	ctx, cancel := context.WithTimeout(t.outside.life, closeTimeout)
	defer cancel()
	// A batch in flight may be about to return the id.
	if !t.sending.acquire(ctx) {
		return t.outside.interruption(ctx)
	}
	defer t.sending.release()
	if t.id == "" {
		return nil
	}
	_, err := pb.NewStorageClient(t.outside).Rollback(ctx, &pb.RollbackTransactionRequest{Transaction: t.id})
	if errors.Is(err, ErrTransactionAborted) {
		return nil
	}
	return err
}

func (t *Tx) end() (wasOpen bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	wasOpen, t.ended = !t.ended, true
	return wasOpen
}

// openID returns the id of a transaction that takes further calls. It is empty before the first batch.
func (t *Tx) openID() (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.id, t.checkOpen()
}

// checkOpen returns why the transaction takes no further calls, or nil. The caller holds mu.
func (t *Tx) checkOpen() error {
	if t.ended {
		return errTransactionEnded()
	}
	return t.doomed
}

func errTransactionEnded() error {
	return errorf(ErrClosed, "the transaction was already committed or rolled back; begin a new one")
}

// failedWrite returns the error of a write, which may be nil. In a transaction it also prevents the commit, since the leader does
// not see every failure.
func (c *Client) failedWrite(err error) error {
	tx := c.transaction
	if err == nil || tx == nil || isUnmetCondition(err) {
		return err
	}
	failure := withoutEffect(err)
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.failure == nil {
		tx.failure = notCommitted(failure)
	}
	return failure
}

// markSettled notes that the client has acknowledged the deliveries. In a transaction that takes effect with the commit.
func (c *Client) markSettled(deliveries []*Delivery) {
	if tx := c.transaction; tx != nil {
		tx.mu.Lock()
		defer tx.mu.Unlock()
		tx.acknowledged = append(tx.acknowledged, deliveries...)
		return
	}
	for _, delivery := range deliveries {
		delivery.progress.isSettled.Store(true)
	}
}

func isUnmetCondition(err error) bool {
	return errors.Is(err, ErrNotFound) || errors.Is(err, ErrAlreadyExists) || errors.Is(err, ErrConditionFailed)
}

// withoutEffect returns the error of a call in a transaction. Without a commit it has no effect, whether or not it reached the leader.
func withoutEffect(err error) *Error {
	failure := *asError(err)
	failure.MayHaveApplied = false
	if failure.Kind == ErrUnknownOutcome {
		failure.Kind = ErrUnavailable
	}
	return &failure
}
