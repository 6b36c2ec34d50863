// Sends the mail of an outbox to the store, for one presence; see Mailbox.SendFromOutbox in mailbox.proto.
//
// Only the cursor in a response removes a record, so any call may be repeated, also by the next process. A message is handed to the
// program only once the store has recorded that it was given up, because until then a delayed attempt could still send it.

package meshstore

import (
	"context"
	"errors"
	"strings"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	// outboxBatchBytes is the size at which a batch ends.
	outboxBatchBytes = 1 << 20
	maxReasonBytes   = 1024
	expiredReason    = "it expired in the outbox"
)

type outboxSender struct {
	outbox    *outbox
	engine    *Engine
	onRefused func(RefusedMail)
	// batchLimit is halved by a failure, which isolates a message that the store refuses, and doubled by a success.
	batchLimit int
}

// run sends until the context ends. Once flushing has ended, it returns instead of waiting for more mail or for a retry.
func (s *outboxSender) run(ctx, flushing context.Context) {
	for ctx.Err() == nil {
		// This is read first, so that the last round sees all the mail that was accepted before the flush.
		isFlushing := flushing.Err() != nil
		status, changed := s.outbox.status.get()
		if status.Messages == 0 {
			if isFlushing {
				return
			}
			select {
			case <-changed:
			case <-flushing.Done():
			}
			continue
		}
		err := s.sendNext(ctx)
		if ctx.Err() != nil {
			return
		}
		s.outbox.setError(err)
		if err != nil {
			if isFlushing {
				return
			}
			pauseAfterError(flushing)
		}
	}
}

// sendNext gets at least the oldest record out of the outbox, unless it fails.
func (s *outboxSender) sendNext(ctx context.Context) error {
	batch, err := s.outbox.peek(s.batchLimit, outboxBatchBytes)
	if err != nil {
		return err
	}
	if batch[0].mail == nil {
		for _, damaged := range batch {
			s.onRefused(damaged.refused(damaged.damage))
		}
		return s.outbox.remove(batch)
	}
	now := time.Now()
	batch = withSameExpiry(batch, now)
	if batch[0].isExpired(now) {
		return s.giveUp(ctx, batch, expiredReason)
	}
	for {
		mail := convertAll(batch, func(record outboxRecord) *pb.Mail { return record.outgoing(s.engine.address, now) })
		response, err := s.call(ctx, batch, &pb.SendFromOutboxRequest{Mail: mail})
		if err == nil {
			return s.settle(batch, response)
		}
		if len(batch) == 1 {
			if isRefusedForGood(err) {
				return s.giveUp(ctx, batch, err.Error())
			}
			return err
		}
		s.batchLimit = len(batch) / 2
		batch = batch[:s.batchLimit]
		if !isRefusedForGood(err) && CauseOf(err) != CauseMailboxFull {
			return err
		}
	}
}

// withSameExpiry returns the records up to the first that differs from the oldest in whether it has expired.
func withSameExpiry(batch []outboxRecord, now time.Time) []outboxRecord {
	for i, record := range batch {
		if record.isExpired(now) != batch[0].isExpired(now) {
			return batch[:i]
		}
	}
	return batch
}

func isRefusedForGood(err error) bool {
	switch details := asError(err); details.Kind {
	case ErrInvalidArgument:
		return !details.aboutAddress()
	case ErrNotFound, ErrAlreadyExists, ErrRefused, ErrPermissionDenied:
		return true
	}
	return false
}

// giveUp fails if the refusal concerns the engine rather than the messages, such as a revoked grant. They then stay in the outbox.
func (s *outboxSender) giveUp(ctx context.Context, batch []outboxRecord, reason string) error {
	if len(reason) > maxReasonBytes {
		reason = reason[:maxReasonBytes]
	}
	giveUp := &pb.SendFromOutboxRequest_GiveUp{Count: uint32(len(batch)), Reason: strings.ToValidUTF8(reason, "")}
	response, err := s.call(ctx, batch, &pb.SendFromOutboxRequest{GiveUp: giveUp})
	if err != nil {
		return err
	}
	return s.settle(batch, response)
}

// call completes a request about a batch, and sends it.
func (s *outboxSender) call(
	ctx context.Context, batch []outboxRecord, request *pb.SendFromOutboxRequest,
) (*pb.SendFromOutboxResponse, error) {
	request.Sender = s.engine.address
	request.Mesh = s.engine.client.mesh
	request.Run = batch[0].run
	request.FirstSequence = batch[0].sequence
	response, err := pb.NewMailboxClient(s.engine.client).SendFromOutbox(ctx, request)
	if errors.Is(err, ErrFenced) {
		s.engine.lose()
	}
	if err == nil && response.Sequence < request.FirstSequence {
		err = errorf(ErrUnexpected, "the store's cursor %d is before message %d of the outbox", response.Sequence, request.FirstSequence)
	}
	return response, err
}

// settle removes the records up to the cursor. If that is beyond the batch, the next call changes nothing, and returns it again.
func (s *outboxSender) settle(batch []outboxRecord, response *pb.SendFromOutboxResponse) error {
	if settled := response.Sequence - batch[0].sequence + 1; settled < uint64(len(batch)) {
		batch = batch[:settled]
	}
	// The program is told first, so that a crash repeats the notice rather than losing it.
	givenUp := response.GivenUp
	for _, record := range batch {
		if record.sequence >= givenUp.GetFirstSequence() && record.sequence <= givenUp.GetLastSequence() {
			s.onRefused(record.refused(givenUp.Reason))
		}
	}
	s.batchLimit = clamp(2*s.batchLimit, 1, maxBatch)
	return s.outbox.remove(batch)
}

// startSending sends the outbox's mail in the background until the presence ends. flush sends what is left for up to the given
// time, and returns when the sending has ended.
func (r *EngineRunner) startSending(engine *Engine) (flush func(time.Duration)) {
	if r.outbox == nil {
		return func(time.Duration) {}
	}
	ctx, cancel := context.WithCancel(engine.ending.life)
	flushing, beginFlush := context.WithCancel(ctx)
	sender := &outboxSender{outbox: r.outbox, engine: engine, onRefused: r.notifyRefused, batchLimit: maxBatch}
	var sending group
	sending.start(func() { sender.run(ctx, flushing) })
	return func(timeout time.Duration) {
		defer cancel()
		timer := time.AfterFunc(timeout, cancel)
		defer timer.Stop()
		beginFlush()
		sending.Wait()
	}
}

// notifyRefused logs a message that the program has failed to take, since it is deleted all the same.
func (r *EngineRunner) notifyRefused(refused RefusedMail) {
	isTaken := false
	r.options.callBack("OnRefused", func() {
		r.options.OnRefused(refused)
		isTaken = true
	})
	if !isTaken {
		r.options.logRefused(refused)
	}
}
