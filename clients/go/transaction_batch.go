// How the calls of a transaction reach the leader. A blind write, whose response would say nothing, waits in the Tx, and travels in one
// batch with the next other call or with the commit. The first batch also begins the transaction.

package meshstore

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

const (
	maxBatchCalls = 1024
	// maxBatchBytes is the size beyond which a batch takes no further call.
	maxBatchBytes = 2 << 20
)

// invokeInBatch defers a call of the client's transaction, or makes it in a batch, if that saves a round trip. Otherwise it returns
// false, and the transaction is ready for the call to be made on its own.
func (c *Client) invokeInBatch(
	ctx context.Context, method *method, request, response proto.Message, options []grpc.CallOption,
) (isDone bool, _ error) {
	tx := c.transaction
	// A batch has only the fence of the transaction, and none of the gRPC options of a call.
	if !method.isTransactional || len(options) > 0 || !proto.Equal(c.fence, tx.outside.fence) {
		return false, c.flushTransaction(ctx)
	}
	if err := c.checkCall(ctx); err != nil {
		return false, err
	}
	body, err := encodeRequest(request)
	if err != nil {
		return false, err
	}
	call := &pb.BatchCall{Method: method.path, Request: body}
	if answerBlindWrite(request, response) {
		return true, tx.deferWrite(call)
	}
	result, err := tx.flush(ctx, c.deadline, call)
	if err != nil || result == nil {
		return false, err
	}
	return true, decodeResponse(method, result.Responses[len(result.Responses)-1], response)
}

// flushTransaction begins the client's transaction on the leader, if it has one, and sends its deferred writes.
func (c *Client) flushTransaction(ctx context.Context) error {
	if c.transaction == nil {
		return nil
	}
	if err := c.checkCall(ctx); err != nil {
		return err
	}
	_, err := c.transaction.flush(ctx, c.deadline, nil)
	return err
}

// answerBlindWrite reports whether a request is a blind write, and if so fills in the response that it gets in a transaction.
func answerBlindWrite(request, response proto.Message) bool {
	switch request := request.(type) {
	case *pb.PutStateRequest, *pb.SaveNodeStateRequest, *pb.SaveRouteRequest, *pb.SaveConfigRequest:
		return true
	case *pb.StorageSetRequest:
		return isUnconditional(request.GetSet())
	case *pb.StorageSetManyRequest:
		answer, ok := response.(*pb.StorageSetManyResponse)
		if !ok || request.GetPerKey() {
			return false
		}
		var results []*pb.SetResult
		for _, set := range request.GetSets() {
			if !isUnconditional(set) {
				return false
			}
			results = append(results, &pb.SetResult{Key: set.Key})
		}
		answer.Results = results
		return true
	}
	return false
}

func isUnconditional(set *pb.SetValue) bool {
	return set != nil && set.Condition == nil && (set.Overwrite == nil || *set.Overwrite)
}

// deferWrite adds a write whose failure ends the transaction.
func (t *Tx) deferWrite(call *pb.BatchCall) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkOpen(); err != nil {
		return err
	}
	call.Deferred = true
	t.deferred = append(t.deferred, call)
	return nil
}

// flush sends the deferred writes, followed by the call unless that is nil, and returns the response to the last batch. It sends
// nothing, and returns nil, if the transaction has begun and no write is deferred.
func (t *Tx) flush(ctx context.Context, deadline time.Duration, call *pb.BatchCall) (*pb.BatchResponse, error) {
	if !t.sending.acquire(ctx) {
		return nil, t.outside.interruption(ctx)
	}
	defer t.sending.release()
	calls, err := t.takeDeferred()
	if err != nil || t.id != "" && len(calls) == 0 {
		return nil, err
	}
	if call != nil {
		calls = append(calls, call)
	}
	return t.send(ctx, t.outside.WithDeadline(deadline), calls, false)
}

// takeDeferred leaves the writes to the commit if the transaction takes no further calls.
func (t *Tx) takeDeferred() ([]*pb.BatchCall, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkOpen(); err != nil {
		return nil, err
	}
	taken := t.deferred
	t.deferred = nil
	return taken, nil
}

// send makes the calls in as few batches as possible, up to the first that fails, and returns the response to the last batch. The
// caller holds sending.
func (t *Tx) send(ctx context.Context, client *Client, calls []*pb.BatchCall, commit bool) (*pb.BatchResponse, error) {
	for {
		size := batchSize(calls)
		isLast := size == len(calls)
		// The Tx tracks the failed writes, and the leader would count unmet conditions as well.
		request := &pb.BatchRequest{Transaction: t.id, Begin: t.settings, Calls: calls[:size], Commit: commit && isLast, DespiteRefusals: true}
		response, err := pb.NewTransactionsClient(client).Batch(ctx, request, batchOptions(request.Calls)...)
		if err != nil {
			if !request.Commit {
				err = withoutEffect(err)
			}
			if size > 0 && calls[0].Deferred {
				t.doom(err)
			}
			return nil, err
		}
		t.mu.Lock()
		t.id = response.Transaction
		t.mu.Unlock()
		if err := t.failureOf(request, response, commit); err != nil || isLast {
			return response, err
		}
		calls = calls[size:]
	}
}

// batchOptions keeps a batch that ends with a write by filter out of the shared stream, like that write on its own.
func batchOptions(calls []*pb.BatchCall) []grpc.CallOption {
	if len(calls) > 0 && writesByFilter[nameOf(calls[len(calls)-1])] {
		return []grpc.CallOption{grpc.EmptyCallOption{}}
	}
	return nil
}

func nameOf(call *pb.BatchCall) string { return strings.TrimPrefix(call.Method, "/meshstore.v1.") }

// failureOf returns the error of the call at which a batch has stopped, or nil.
func (t *Tx) failureOf(request *pb.BatchRequest, response *pb.BatchResponse, isCommitting bool) error {
	succeeded := len(response.Responses)
	if response.Failure == nil && succeeded == len(request.Calls) {
		return nil
	}
	if response.Failure == nil || succeeded >= len(request.Calls) {
		err := &Error{Kind: ErrUnexpected, Message: "the response does not match the calls of its batch", MayHaveApplied: request.Commit}
		t.doom(err)
		return err
	}
	call, err := request.Calls[succeeded], withoutEffect(fromCallStatus(response.Failure))
	if !call.Deferred {
		return err
	}
	err.Message = nameOf(call) + ": " + err.Message
	t.doom(err)
	// The call that reports it must not take it for an outcome of its own.
	if isUnmetCondition(err) && !isCommitting {
		return notCommitted(err)
	}
	return err
}

// doom fails all further calls and the commit, because deferred writes have failed or may not have arrived.
func (t *Tx) doom(cause error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.doomed = notCommitted(cause)
}

// batchSize returns how many of the calls fit into the next batch.
func batchSize(calls []*pb.BatchCall) int {
	bytes := 0
	for i, call := range calls {
		bytes += len(call.Method) + len(call.Request)
		if i == maxBatchCalls || i > 0 && bytes > maxBatchBytes {
			return i
		}
	}
	return len(calls)
}

// notCommitted returns the error of a transaction in which a write has failed.
func notCommitted(failure error) error {
	if errors.Is(failure, ErrTransactionAborted) {
		return failure
	}
	return errorf(ErrRefused, "the transaction was rolled back, because one of its writes has failed: %v", failure)
}
