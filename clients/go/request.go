// Requests: messages whose sender waits for the reply.

package meshstore

import (
	"context"
	"encoding/binary"
	"regexp"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	maxRequestTimeout = 5 * time.Minute
	// replyWait is how long one long poll for the reply waits on a node.
	replyWait = 5 * time.Second
	// withdrawalTimeout is how long after its timeout a request waits for the store to confirm that it was withdrawn.
	withdrawalTimeout = time.Second
)

// replyAddress matches the ReplyTo of a request.
var replyAddress = regexp.MustCompile(`^_reply/[0-9a-f]{32}$`)

// Reply is the reply to a request.
type Reply struct {
	// From is the address of the reply's sender.
	From    string
	Content []byte
	Headers map[string]string
}

// Request sends up to 1 MiB from this mailbox's owner to another, and waits for the reply for up to the timeout, at most 5 minutes.
// The request is sent once, even if the leader changes. This mailbox needs no consumer.
//
// Errors: ErrNotFound if nobody consumes the receiver's mailbox; ErrRefused if the handler has failed; context.DeadlineExceeded. After
// a timeout the request is no longer delivered, and unless the error matches ErrUnknownOutcome, no handler has committed changes for it, or
// ever will. If the context ends first, the outcome is unknown.
func (m *Mailbox) Request(ctx context.Context, to string, content []byte, timeout time.Duration, options ...SendOption) (Reply, error) {
	if timeout < time.Millisecond || timeout > maxRequestTimeout {
		return Reply{}, invalid("timeout", "must be from 1ms to %v, is %v", maxRequestTimeout, timeout)
	}
	if err := m.client.checkCall(ctx); err != nil {
		return Reply{}, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		timeout = clamp(time.Until(deadline), time.Millisecond, timeout)
	}
	request, err := m.newRequest(m.addressed(to, content, options))
	if err != nil {
		return Reply{}, err
	}
	receiver := request.To
	if request.Service != "" {
		receiver = "the service " + request.Service
	}

	expiry := time.Now().Add(timeout)
	limited, cancel := context.WithDeadline(ctx, expiry.Add(withdrawalTimeout))
	defer cancel()
	response, err := m.awaitOutcome(limited, request, expiry)
	if interruption := m.client.interruption(limited); err != nil && interruption != nil {
		interruption.Message += ", waiting for the reply of " + receiver
		interruption.MayHaveApplied = true
		return Reply{}, interruption
	}
	if err != nil {
		return Reply{}, m.engine.explain(err)
	}
	if response.State != pb.RequestReplyResponse_REPLIED {
		timedOut := errorf(context.DeadlineExceeded, "deadline of %v passed, waiting for the reply of %s", timeout, receiver)
		if response.HadEffects {
			timedOut.Message += "; a handler has committed changes for the request"
			timedOut.MayHaveApplied = true
		}
		return Reply{}, timedOut
	}
	if failure, failed := response.Headers[errorHeader]; failed {
		refused := errorf(ErrRefused, "the handler of %s failed: %s", response.From, failure)
		refused.MayHaveApplied = response.HadEffects
		return Reply{}, refused
	}
	return Reply{From: response.From, Content: response.Content, Headers: response.Headers}, nil
}

func (m *Mailbox) newRequest(message Message) (*pb.RequestReplyRequest, error) {
	converted, err := message.proto()
	if err != nil {
		return nil, err
	}
	return &pb.RequestReplyRequest{
		RequestId: binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, randomID()), randomID()),
		From:      m.name, To: message.To, Service: message.Service, Mesh: m.client.mesh,
		Content: message.Content, Envelope: converted.Envelope, DedupKey: message.DedupKey,
	}, nil
}

// awaitOutcome repeats the call until the request is no longer pending.
func (m *Mailbox) awaitOutcome(ctx context.Context, request *pb.RequestReplyRequest, expiry time.Time) (*pb.RequestReplyResponse, error) {
	mailboxes := pb.NewMailboxClient(m.client.withTimeToWait(replyWait))
	for isPending := false; ; isPending = true {
		began := time.Now()
		var response *pb.RequestReplyResponse
		err := retryWhileUnavailable(ctx, func() (err error) {
			request.TimeoutMs = uint64(clamp(time.Until(expiry), time.Millisecond, maxRequestTimeout).Milliseconds())
			response, err = mailboxes.Request(ctx, request)
			return err
		})
		switch {
		case err != nil && isPending:
			// The handler may still get the request, although its sender can no longer wait for the reply.
			abandoned := *asError(err)
			abandoned.MayHaveApplied = true
			return nil, &abandoned
		case err != nil || response.State != pb.RequestReplyResponse_PENDING:
			return response, err
		}
		pauseAfterEmptyResponse(ctx, began)
	}
}
