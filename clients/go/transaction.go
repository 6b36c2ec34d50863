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
	// Timeout is the time after which the leader aborts the transaction, at most 5 minutes. Default: 30 s.
	Timeout time.Duration
	// ReadCommitted makes each read return the latest data and skips read validation at commit, so lost updates are possible. By
	// default a transaction is serializable.
	ReadCommitted bool
}

// Tx is an optimistic transaction held by the leader. It takes no locks, and is aborted at commit if data that it read was modified
// concurrently.
type Tx struct {
	id      string
	outside *Client

	mu    sync.Mutex
	ended bool
	// failure is the error of the first write that has failed.
	failure *Error
}

// Begin begins a transaction. End it with Commit or Rollback.
func (c *Client) Begin(ctx context.Context, options TxOptions) (*Tx, error) {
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
	response, err := pb.NewStorageClient(c).BeginTransaction(ctx, request)
	if err != nil {
		return nil, err
	}
	return &Tx{id: response.Transaction, outside: c}, nil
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

// Commit makes all writes visible at one revision, and returns it. The transaction has then ended, whatever the result.
//
// Errors: ErrTransactionAborted if data that it read was modified concurrently, it timed out, or its leader was lost; ErrRefused if
// one of its writes failed. ErrNotFound, ErrAlreadyExists and ErrConditionFailed describe the data, and do not count as failures.
func (t *Tx) Commit(ctx context.Context) (revision uint64, err error) {
	failure, wasOpen := t.end()
	switch {
	case !wasOpen:
		return 0, errTransactionEnded()
	case failure == nil:
		// Any writes that the leader rejected were unmet conditions, not failures.
		request := &pb.CommitTransactionRequest{Transaction: t.id, DespiteRefusals: true}
		var written *pb.WriteResponse
		written, err = pb.NewStorageClient(t.outside).Commit(ctx, request)
		if err == nil || errors.Is(err, ErrTransactionAborted) || errors.Is(err, ErrUnknownOutcome) {
			return written.GetRevision(), err
		}
	case failure.Kind == ErrTransactionAborted:
		return 0, failure
	default:
		err = errorf(ErrRefused, "the transaction was rolled back, because one of its writes has failed: %v", failure)
	}
	// If this fails, the leader drops the transaction at its timeout.
	_ = t.discard()
	return 0, err
}

// Rollback ends the transaction without writing anything. It does nothing if the transaction has ended, so it can be deferred.
// Nothing is written even if it returns an error.
func (t *Tx) Rollback() error {
	if _, wasOpen := t.end(); !wasOpen {
		return nil
	}
	return t.discard()
}

func (t *Tx) discard() error {
	client := t.outside.WithDeadline(closeTimeout)
	_, err := pb.NewStorageClient(client).Rollback(client.life, &pb.RollbackTransactionRequest{Transaction: t.id})
	if errors.Is(err, ErrTransactionAborted) {
		return nil
	}
	return err
}

func (t *Tx) end() (failure *Error, wasOpen bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	wasOpen, t.ended = !t.ended, true
	return t.failure, wasOpen
}

func (t *Tx) hasEnded() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ended
}

func errTransactionEnded() error {
	return errorf(ErrClosed, "the transaction was already committed or rolled back; begin a new one")
}

// failedWrite returns the error of a write, which may be nil. In a transaction it also prevents the commit, since the leader does
// not see every failure.
func (c *Client) failedWrite(err error) error {
	tx := c.transaction
	if err == nil || tx == nil || errors.Is(err, ErrNotFound) || errors.Is(err, ErrAlreadyExists) || errors.Is(err, ErrConditionFailed) {
		return err
	}
	// Without a commit the write has no effect, whether or not it reached the leader.
	failure := *asError(err)
	failure.MayHaveApplied = false
	if failure.Kind == ErrUnknownOutcome {
		failure.Kind = ErrUnavailable
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.failure == nil {
		tx.failure = &failure
	}
	return &failure
}
