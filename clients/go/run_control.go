// The state that the loops of a run share with each other and with the application: the status and the stop signal.
//
// A run consists of these loops, of which a mailbox runner has only the first two:
//
//	run_dispatch.go      receives messages for the free handlers through a Consumer, and has mail for other nodes routed
//	run_handling.go      one for each message: extends its claim, and settles it
//	run_membership.go    joins, renews, and joins again
//	run_declarations.go  writes the links, services, state and subscriptions that the program has set
//	run_replica.go       follows the graph and the services, and keeps the cache file
//	run_convergence.go   reports which revision of the topology that graph has
//	run_outbox.go        sends the mail of the outbox

package meshstore

import (
	"context"
	"sync"
	"time"
)

const (
	// overdue is how late the store may be with a response before a run is degraded.
	overdue = 2 * time.Second
	// errorPause is the minimum pause of a loop after an error.
	errorPause = 500 * time.Millisecond
	// farewellTimeout is the timeout of each cleanup call during shutdown.
	farewellTimeout = 2 * time.Second
)

// StopReason says why a run has ended.
type StopReason string

const (
	// Stopped: the context of Run has ended, or Run has failed.
	Stopped StopReason = "stopped"
	// Replaced: another process has joined as the node.
	Replaced StopReason = "replaced"
	// Evicted: the node was removed from the mesh, or renamed.
	Evicted StopReason = "evicted"
)

// RunState is the state of a runner.
type RunState string

const (
	// RunStarting: the runner has not heard from the store yet.
	RunStarting RunState = "starting"
	// RunConnected: the runner works normally.
	RunConnected RunState = "connected"
	// RunDegraded: the runner keeps retrying an operation that is failing.
	RunDegraded RunState = "degraded"
	// RunEnded: the run is over.
	RunEnded RunState = "ended"
)

// RunStatus is the status of a runner at one moment.
type RunStatus struct {
	State RunState
	// Since is when a degraded runner stopped working normally, and Problem describes the failure.
	Since   time.Time
	Problem string
	// StopReason is set once the run has ended.
	StopReason StopReason

	changed <-chan struct{}
}

// Changed is closed when the runner's status changes.
func (s RunStatus) Changed() <-chan struct{} { return s.changed }

// activity is a loop of a run. If several fail, the status names the first.
type activity int

const (
	staying activity = iota
	// reporting writes the links and services. recording writes the state and subscriptions.
	reporting
	recording
	receiving
	activityCount
)

type control struct {
	client  *Client
	options RunOptions
	// ending is cancelled when shutdown begins. Blocked calls then return its error.
	ending *ending
	status observable[RunStatus]
	// isCutOff is set while joins or renewals fail.
	isCutOff observable[bool]

	mu       sync.Mutex
	hasBegun bool
	// starting marks the activities that have never succeeded.
	starting [activityCount]bool
	problems [activityCount]string
	// reason is set if the run ends without an error.
	reason StopReason
}

func newControl(client *Client, options RunOptions) (*control, error) {
	if client.invalid != nil {
		return nil, client.invalid
	}
	if client.transaction != nil {
		return nil, invalid("client", "belongs to a transaction, which cannot run a handler")
	}
	options, err := options.resolved()
	if err != nil {
		return nil, err
	}
	c := &control{client: client, options: options, ending: newEnding(client.life)}
	c.status.set(RunStatus{State: RunStarting})
	return c, nil
}

// run calls loops, which returns once the run is ending, and reports the outcome. The run is connected when all of these activities
// have succeeded.
func (c *control) run(ctx context.Context, handler Handler, activities []activity, loops func()) (StopReason, error) {
	if ctx == nil {
		return Stopped, invalid("context", "must not be nil")
	}
	if handler == nil {
		return Stopped, invalid("handler", "must not be nil")
	}
	if !c.begin(activities) {
		return Stopped, errorf(ErrRefused, "this runner was started before: create a new one")
	}
	// If the context is already cancelled, stop before joining, which would replace another engine.
	if ctx.Err() != nil {
		c.stop(Stopped)
	}
	go func() {
		select {
		case <-ctx.Done():
			c.stop(Stopped)
		case <-c.ending.life.Done():
		}
	}()
	loops()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.status.set(RunStatus{State: RunEnded, StopReason: orDefault(c.reason, Stopped)})
	if c.reason == "" {
		return Stopped, c.ending.err()
	}
	return c.reason, nil
}

// begin marks the run as started. It returns false if it was started before.
func (c *control) begin(activities []activity) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasBegun {
		return false
	}
	c.hasBegun = true
	for _, each := range activities {
		c.starting[each] = true
	}
	return true
}

// stop makes the run end without an error, unless it is ending already.
func (c *control) stop(reason StopReason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isEnding() {
		c.reason = reason
		c.ending.end(errorf(ErrClosed, "the runner has ended: it was %s", reason))
	}
}

// abort makes the run end with an error, unless it is ending already.
func (c *control) abort(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ending.end(err)
}

func (c *control) isEnding() bool { return c.ending.life.Err() != nil }

// timeToFlush returns how long an engine may still send from its outbox. Only one that the program has stopped, and that reaches the
// store, gets any time.
func (c *control) timeToFlush() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if isCutOff, _ := c.isCutOff.get(); c.reason == Stopped && !isCutOff {
		return c.options.ShutdownTimeout
	}
	return 0
}

func (c *control) currentStatus() RunStatus {
	status, changed := c.status.get()
	status.changed = changed
	return status
}

func (c *control) awaitConnected(ctx context.Context) error {
	_, err := await(ctx, c, &c.status, "the runner to connect", func(status RunStatus) bool { return status.State == RunConnected })
	return err
}

// await waits until the value of source satisfies isWanted, and returns it. It fails if the context or the run ends first.
func await[T any](ctx context.Context, c *control, source *observable[T], waitingFor string, isWanted func(T) bool) (T, error) {
	var zero T
	if ctx == nil {
		return zero, invalid("context", "must not be nil")
	}
	for {
		value, changed := source.get()
		if isWanted(value) {
			return value, nil
		}
		select {
		case <-changed:
		case <-c.ending.life.Done():
			return zero, c.ending.err()
		case <-ctx.Done():
			return zero, errorf(ctx.Err(), "%v, waiting for %s", ctx.Err(), waitingFor)
		}
	}
}

// awaitWithinDeadline is await for at most the client's deadline.
func awaitWithinDeadline[T any](ctx context.Context, c *control, source *observable[T], waitingFor string, isWanted func(T) bool) (T, error) {
	if value, _ := source.get(); ctx != nil && !isWanted(value) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.client.deadline)
		defer cancel()
	}
	return await(ctx, c, source, waitingFor, isWanted)
}

// monitor makes a call that may block on the store for the given time. The run is degraded as soon as the response is overdue.
func (c *control) monitor(which activity, wait time.Duration, call func() error) error {
	reported := make(chan struct{})
	timer := time.AfterFunc(wait+overdue, func() {
		defer close(reported)
		c.update(func() { c.problems[which] = orDefault(c.problems[which], "the store does not respond") })
	})
	err := call()
	// The report must not overwrite what the caller records next.
	if !timer.Stop() {
		<-reported
	}
	return err
}

func (c *control) succeed(which activity) {
	c.update(func() { c.starting[which], c.problems[which] = false, "" })
}

func (c *control) degrade(which activity, problem string) {
	c.update(func() { c.problems[which] = problem })
}

// fail records an error of the loop that runs under ctx, and pauses. A permanent error of an activity that has never succeeded
// indicates a mistake in the application or its permissions, and ends the run. Any other error may be resolved while the run waits.
//
// While joins or renewals fail, only they are retried, so that a recovering store is not flooded with the engines' other calls.
func (c *control) fail(ctx context.Context, which activity, err error) {
	if ctx.Err() != nil {
		return
	}
	c.mu.Lock()
	isStarting := c.starting[which]
	c.mu.Unlock()
	if isStarting && !isTransient(err) {
		c.abort(err)
	} else {
		c.degrade(which, err.Error())
	}
	if pauseAfterError(ctx) && which != staying {
		// await fails only if the loop is about to end.
		_, _ = await(ctx, c, &c.isCutOff, "the store", func(isCutOff bool) bool { return !isCutOff })
	}
}

// pauseAfterError returns false if the context ends first.
func pauseAfterError(ctx context.Context) bool { return sleep(ctx, spread(errorPause)) }

// update calls change under the lock, and publishes the status that results.
func (c *control) update(change func()) {
	c.mu.Lock()
	change()
	if wasCutOff, _ := c.isCutOff.get(); wasCutOff != (c.problems[staying] != "") {
		c.isCutOff.set(!wasCutOff)
	}
	previous, _ := c.status.get()
	next := c.statusAfter(previous)
	if next != previous {
		c.status.set(next)
	}
	c.mu.Unlock()
	if next.State == RunDegraded && previous.State != RunDegraded {
		c.options.warnf("the runner is degraded, and keeps retrying: %s", next.Problem)
	}
}

func (c *control) statusAfter(previous RunStatus) RunStatus {
	for _, problem := range c.problems {
		if problem != "" {
			return RunStatus{State: RunDegraded, Since: orDefault(previous.Since, time.Now()), Problem: problem}
		}
	}
	if contains(c.starting[:], true) {
		return previous
	}
	return RunStatus{State: RunConnected}
}
