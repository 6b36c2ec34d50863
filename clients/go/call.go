package meshstore

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

const (
	minAttemptTimeout      = 500 * time.Millisecond
	maxFirstAttemptTimeout = 5 * time.Second
	firstBackoff           = 20 * time.Millisecond
	maxBackoff             = time.Second
	maxRetryAfter          = 5 * time.Second
	// minWriteTimeout is the least timeout of a write's attempt, but at most half of the call's time. It covers the wait for the log
	// and a lost packet. A write that times out has an unknown outcome, and its retry adds to the load.
	minWriteTimeout = time.Second
	// maxReserve is the most of a call's time that is kept for its attempts while it queues in the client.
	maxReserve        = 2 * time.Second
	largeRequestBytes = 64 << 10
)

// call is the retry loop of one request. All attempts share one deadline. Each gets only part of the time, so that a hung node
// cannot consume all of it.
//
// If a failed write attempt may have been executed, the write is retried only within a session, and its error never claims that
// nothing happened.
type call struct {
	client *Client
	method *method
	// caller is the caller's context with the headers of the call. ctx adds the deadline.
	caller, ctx context.Context
	cancel      context.CancelFunc
	budget      time.Duration

	// toLeader routes the call to the leader instead of the nearest node.
	toLeader bool
	// preferred is tried before all others.
	preferred *endpoint
	// minRevision is the revision that a node must have applied to serve the call.
	minRevision uint64
	// isLarge is set if the request may take long to send over a slow link. It is treated like a long-running method.
	isLarge bool

	attempts int
	// timeouts counts the attempts that timed out. Each doubles the timeout of the next.
	timeouts int
	// last is the endpoint of the latest attempt, and began is its start time.
	last  *endpoint
	began time.Time
	// refusals counts the attempts that failed with ErrUnauthenticated.
	refusals int
	failures []*failure
	// repeatable is set if another attempt is safe even after one that may have been executed.
	repeatable     bool
	mayHaveApplied bool
}

// failure records the failed attempts at one endpoint.
type failure struct {
	endpoint *endpoint
	count    int
	last     *Error
}

// sender makes one attempt at an endpoint.
type sender func(ctx context.Context, to *endpoint) *Error

func (c *Client) checkSettings(ctx context.Context) error {
	if c.invalid == nil && ctx == nil {
		return invalid("context", "must not be nil")
	}
	return c.invalid
}

// checkCall returns the error with which any call would fail before its first attempt, or nil.
func (c *Client) checkCall(ctx context.Context) error {
	if err := c.checkSettings(ctx); err != nil {
		return err
	}
	if err := c.interruption(ctx); err != nil {
		return err
	}
	return nil
}

// newCall starts a call with budget as its timeout. The caller must cancel it when done.
func (c *Client) newCall(ctx context.Context, method *method, budget time.Duration) (*call, error) {
	if err := c.checkSettings(ctx); err != nil {
		return nil, err
	}
	// FromOutgoingContext returns a copy. Credentials in it are meant for some other server.
	headers, _ := metadata.FromOutgoingContext(ctx)
	headers = headers.Copy()
	delete(headers, "authorization")
	if c.fence != nil && method.takesFence {
		fence, err := proto.Marshal(c.fence)
		if err != nil {
			return nil, invalid("fence", "the name of the lock must be UTF-8")
		}
		headers.Set("meshstore-fence-bin", string(fence))
	}
	if c.transaction != nil {
		id, err := c.transaction.openID()
		if err != nil {
			return nil, err
		}
		headers.Set("meshstore-transaction", id)
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < budget {
		budget = time.Until(deadline)
	}
	begun := &call{client: c, method: method, budget: budget, toLeader: true, repeatable: !method.writes}
	begun.caller = metadata.NewOutgoingContext(ctx, headers)
	begun.ctx, begun.cancel = context.WithTimeout(begun.caller, budget)
	return begun, nil
}

// routeRead routes a read that any node can serve locally to the nearest node. For a linearizable read, that node would have to
// contact the leader.
func (c *call) routeRead(read *pb.ReadOptions) {
	switch mode := read.GetMode().(type) {
	case *pb.ReadOptions_StaleMaxAgeMs:
		c.toLeader = false
	case *pb.ReadOptions_AtLeastRevision:
		c.toLeader = false
		c.minRevision = mode.AtLeastRevision
	}
}

// run retries until an attempt succeeds, the call fails permanently, or the deadline expires.
func (c *call) run(send sender) error {
	for {
		err := c.attempt(send)
		if err == nil {
			return nil
		}
		if final := c.waitToRetry(err); final != nil {
			return final
		}
	}
}

func (c *call) attempt(send sender) *Error {
	if err := c.client.interruption(c.ctx); err != nil {
		return err
	}
	c.last = c.choose()
	c.attempts++
	c.began = time.Now()
	ctx, cancel := c.attemptContext(c.last)
	err := send(ctx, c.last)
	timedOut := ctx.Err() != nil
	cancel()
	if err == nil {
		c.last.markAlive()
		c.client.retries.recordSuccess()
		c.client.cluster.refreshIfDue()
		return nil
	}
	if timedOut && err.status == nil {
		err = &Error{Kind: ErrUnknownOutcome, MayHaveApplied: err.MayHaveApplied,
			Message: fmt.Sprintf("no response within %v", time.Since(c.began).Round(time.Millisecond))}
	}
	if timedOut || err.Kind == context.DeadlineExceeded {
		c.timeouts++
	}
	c.record(err)
	return err
}

// attemptContext returns a context that is cancelled when the attempt should be abandoned.
func (c *call) attemptContext(to *endpoint) (context.Context, context.CancelFunc) {
	timeout := doubled(clamp(c.budget/5, minAttemptTimeout, maxFirstAttemptTimeout), c.timeouts, maxDeadline)
	if least := clamp(c.budget/2, 0, minWriteTimeout); c.method.writes && !urgentCalls[c.method.path] && timeout < least {
		timeout = least
	}
	if !c.method.mayRunLong && !c.isLarge {
		return context.WithTimeout(c.ctx, timeout)
	}
	ctx, cancel := context.WithCancel(c.ctx)
	// Nearly every response arrives before the first check.
	checks := time.AfterFunc(timeout/2, func() {
		for c.canFinish(ctx, to, timeout) && sleep(ctx, timeout/2) {
		}
		cancel()
	})
	return ctx, func() {
		checks.Stop()
		cancel()
	}
}

// canFinish probes a node, and reports whether it is alive and able to finish this call.
func (c *call) canFinish(ctx context.Context, to *endpoint, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	status, err := c.client.cluster.probe(ctx, to, timeout/2)
	if err != nil {
		// A node that rejects the probe is alive.
		return err.status != nil
	}
	return status.LeaderId != 0 && !status.WithoutQuorum && status.Revision >= c.minRevision
}

func (c *call) choose() *endpoint {
	if c.client.only != nil {
		return c.client.only
	}
	if c.preferred != nil && c.failureAt(c.preferred) == nil && !c.preferred.isCoolingDown() {
		return c.preferred
	}
	if leader := c.client.cluster.presumedLeader(); c.toLeader && leader != nil && leader.isResponding() {
		if failure := c.failureAt(leader); failure == nil || !isLocal(failure.last) {
			return leader
		}
	}
	return nearest(c.client.cluster.all(), func(candidate *endpoint) int {
		if failure := c.failureAt(candidate); failure != nil {
			return failure.count
		}
		return 0
	})
}

// isLocal reports whether an error is specific to one node, so that an immediate retry on another may succeed.
func isLocal(err *Error) bool {
	return err.Kind == ErrTooStale || err.Kind == ErrViewTooOld || err.Kind == ErrNoLongerCovered || err.aboutAddress() ||
		err.Cause == CauseUnknownCall
}

func (c *call) failureAt(endpoint *endpoint) *failure {
	for _, failure := range c.failures {
		if failure.endpoint == endpoint {
			return failure
		}
	}
	return nil
}

// record records the failure of the latest attempt, and updates the health of its node and the presumed leader.
func (c *call) record(err *Error) {
	c.mayHaveApplied = c.mayHaveApplied || c.method.writes && err.MayHaveApplied
	failed := c.failureAt(c.last)
	if failed == nil {
		failed = &failure{endpoint: c.last}
		c.failures = append(c.failures, failed)
	}
	failed.count++
	if err.Kind == ErrUnauthenticated {
		c.refusals++
		c.last.reconnectAfterRefusal(c.began)
	}
	// The call's own timeout or cancellation is less informative than an earlier error, and says nothing about the node.
	if failed.last == nil || c.ctx.Err() == nil {
		failed.last = err
	}
	if c.caller.Err() == context.Canceled || c.method.waits && c.ctx.Err() != nil {
		return
	}

	cluster := c.client.cluster
	if err.status == nil {
		c.last.markFailed()
	} else {
		c.last.markAlive()
	}
	// A leader that completes no requests may have lost its quorum without knowing it.
	if err.Kind == ErrUnavailable || err.Kind == ErrUnknownOutcome || err.Kind == context.DeadlineExceeded {
		cluster.forgetLeader(c.last)
		cluster.refreshIfDue()
	}
	if err.leader != "" {
		cluster.setLeaderAddress(err.leader)
	}
}

// waitToRetry waits until the next attempt is due. It returns the final error of the call if it must not be retried.
func (c *call) waitToRetry(err *Error) *Error {
	wait := backoff(c.attempts)
	switch {
	case c.client.interruption(c.ctx) != nil && err.status == nil:
		return c.interrupted()
	case c.mayHaveApplied && c.repeatable && err.Cause == CauseUnknownCall:
		// Only a node that knows the call can report the outcome of the earlier attempt.
	case c.mayGetNewCredentials(err):
		if deadline, _ := c.ctx.Deadline(); wait > time.Until(deadline) {
			return c.finalError(err)
		}
	case isLocal(err):
		if c.allNodesFailedLike(err) {
			return c.finalError(err)
		}
		if c.attempts < len(c.client.cluster.all()) {
			wait = 0
		}
	case !err.retryable() || c.mayHaveApplied && !c.repeatable:
		return c.finalError(err)
	case err.Kind == ErrResourceExhausted:
		// This error is more useful to the caller than the timeout that waiting would cause.
		if deadline, _ := c.ctx.Deadline(); err.RetryAfter > time.Until(deadline) {
			return c.finalError(err)
		}
		// A full disk gives a retry-after of one minute, but a compaction may free space much sooner.
		wait = spread(clamp(err.RetryAfter, firstBackoff, maxRetryAfter))
	case err.leader != "" && c.attempts == 1:
		wait = 0
	}

	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return c.waitForRetryBudget(err)
	case <-c.ctx.Done():
	case <-c.client.life.Done():
	}
	return c.interrupted()
}

// queueingContext ends when the call may no longer queue in the client. One that began later would probably time out, with an unknown
// outcome.
func (c *call) queueingContext() (context.Context, context.CancelFunc) {
	deadline, _ := c.ctx.Deadline()
	return context.WithDeadline(c.ctx, deadline.Add(-clamp(c.budget*2/3, 0, maxReserve)))
}

// waitForRetryBudget waits for a token, if the store is overloaded. A call with an unknown outcome is exempt, since only a retry can
// tell what has happened.
func (c *call) waitForRetryBudget(err *Error) *Error {
	if err.Cause != CauseOverloaded || c.mayHaveApplied {
		return nil
	}
	ctx, cancel := c.queueingContext()
	defer cancel()
	switch {
	case c.client.retries.take(ctx):
		return nil
	case c.client.interruption(c.ctx) != nil:
		return c.interrupted()
	}
	return c.finalError(err)
}

// mayGetNewCredentials reports whether the latest attempt was rejected for credentials that may change before the next.
func (c *call) mayGetNewCredentials(err *Error) bool {
	if err.Kind == ErrUnauthenticated && c.client.config.hasCertificateCallback() && c.refusals <= len(c.client.cluster.all()) {
		return true
	}
	return c.client.cluster.credentials.isDueToRotation(c.ctx, err, c.began)
}

// allNodesFailedLike reports whether no node is left that could give a better result than this local error.
func (c *call) allNodesFailedLike(err *Error) bool {
	if c.client.only != nil {
		return true
	}
	// A node that is down may come back with the changes that a watch needs, or be the one with the right address. Waiting for it
	// does not help with the other errors: it will be stale, and will have lost its page cursors.
	waitForOthers := err.Kind == ErrNoLongerCovered || err.aboutAddress()
	for _, endpoint := range c.client.cluster.all() {
		failure := c.failureAt(endpoint)
		if failure == nil && (waitForOthers || !endpoint.isCoolingDown()) || failure != nil && waitForOthers && !isLocal(failure.last) {
			return false
		}
	}
	return true
}

// finalError converts an attempt's error into the error that the call returns.
func (c *call) finalError(err *Error) *Error {
	final := *err
	switch final.Kind {
	case ErrNotFound, ErrAlreadyExists, ErrConditionFailed, ErrFenced, ErrRefused, ErrTransactionAborted:
		// A session would have returned the outcome of an earlier attempt instead of these.
		final.MayHaveApplied = false
	case ErrUnknownOutcome:
		final.Message = fmt.Sprintf("outcome of %s unknown: %s", c.method.name, c.describeFailures())
		final.MayHaveApplied = c.mayHaveApplied
	default:
		final.MayHaveApplied = c.mayHaveApplied
	}
	if err.aboutAddress() {
		final.Message = c.describeFailures()
	}
	if err.Kind == ErrUnauthenticated {
		final.Message = c.client.cluster.credentials.explain(final.Message)
	}
	return &final
}

// interrupted is the error of a call whose context has ended, or whose client was closed.
func (c *call) interrupted() *Error {
	err := c.client.interruption(c.ctx)
	if err.Kind == context.DeadlineExceeded {
		for _, failure := range c.failures {
			if failure.last.Kind == ErrNoLongerCovered {
				return c.finalError(failure.last)
			}
		}
		err.Message = fmt.Sprintf("deadline of %v passed", clamp(c.budget, 0, maxDeadline).Round(time.Millisecond))
	}
	err.Message += ", waiting for " + c.method.name
	if len(c.failures) > 0 && err.Kind == context.DeadlineExceeded {
		err.Message += " (" + c.describeFailures() + ")"
	}
	err.MayHaveApplied = c.mayHaveApplied
	return err
}

func (c *call) describeFailures() string {
	var parts []string
	for _, failure := range c.failures {
		part := failure.endpoint.address + ": " + failure.last.Message
		if failure.count > 1 {
			part += fmt.Sprintf(" (%d attempts)", failure.count)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, "; ")
}

// backoff returns the delay after the given number of failures. Jitter keeps clients that failed together from retrying together.
func backoff(failures int) time.Duration {
	return spread(doubled(firstBackoff, failures-1, maxBackoff) / 2)
}

// spread returns a random duration between the given one and twice that.
func spread(duration time.Duration) time.Duration {
	return duration + time.Duration(randomID()%uint64(duration+1))
}

func doubled(duration time.Duration, times int, most time.Duration) time.Duration {
	for ; times > 0 && duration < most; times-- {
		duration *= 2
	}
	return clamp(duration, 0, most)
}

func clamp[T int | ~int64](value, least, most T) T {
	switch {
	case value < least:
		return least
	case value > most:
		return most
	}
	return value
}

// fallbackIDs is a counter for IDs generated when the system's random source is unavailable.
var fallbackIDs atomic.Uint64

// randomID returns a random number other than 0. Before Go 1.20 math/rand gives all processes the same numbers.
func randomID() uint64 {
	var bytes [8]byte
	if _, err := rand.Read(bytes[:]); err != nil {
		return uint64(time.Now().UnixNano()) + fallbackIDs.Add(1)
	}
	return binary.LittleEndian.Uint64(bytes[:]) | 1<<63
}
