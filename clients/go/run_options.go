// The settings of runners.

package meshstore

import (
	"log"
	"runtime/debug"
	"time"
)

const (
	// maxRetryDelay caps the exponential backoff of retries.
	maxRetryDelay = time.Minute
	maxDelay      = 30 * 24 * time.Hour
)

// RunOptions say how a runner handles messages. A zero field selects its default.
type RunOptions struct {
	// Concurrency is how many messages are handled at once, at most 1,000. Default: 1.
	Concurrency int
	// MaxAttempts makes a message a dead letter if the handler fails on this Delivery.Attempt or a later one. Default: 5.
	MaxAttempts int
	// RetryDelay is the delay before the first retry, at most 30 days. It doubles with each further one, up to a minute. Default: 1 s.
	RetryDelay time.Duration
	// HandlerTimeout is the deadline of a handler's context. Until then its claim is extended. Default: 10 minutes.
	HandlerTimeout time.Duration
	// ShutdownTimeout is how long a stopping runner waits for its handlers. It then cancels their contexts, and releases their
	// messages. An engine then sends from its outbox for at most as long again. Default: 10 s.
	ShutdownTimeout time.Duration
	// OnUndeliverable is called instead of the handler with each notice about undeliverable routed mail from this mailbox. Default:
	// log a warning.
	OnUndeliverable func(Undeliverable)
	// Logger gets the runner's warnings. Default: the standard logger.
	Logger *log.Logger
}

// EngineOptions say how an engine runs.
type EngineOptions struct {
	RunOptions
	// Cache is the path of a file that keeps the graph and the services. At its next start the engine serves reads from the file
	// until the store responds.
	Cache string
	// DisableAssumeLinks is for an engine that measures its links. By default the links to all neighbours count as up until the
	// engine reports otherwise.
	DisableAssumeLinks bool
	// HandleTransit also gives the handler the mail for other nodes. Messages that the handler does not settle are then forwarded.
	HandleTransit bool
	// Outbox is a directory of this engine alone, which is created if it is missing. The engine's mail waits there until the store has
	// it, and is sent exactly once and in order, across crashes and outages.
	Outbox string
	// OutboxLimit is the size of the waiting messages, in bytes, above which the outbox refuses more. Default: 256 MiB.
	OutboxLimit int64
	// OnRefused is called with each message of the outbox that the store refuses for good, that has expired there, or that is damaged.
	// Later messages wait until it returns, and a crash may repeat the call. Default: log a warning.
	OnRefused func(RefusedMail)
	// OnRestored is called when the engine has joined a store that was restored from a backup, so that writes may be lost. An engine
	// needs a Cache or an Outbox to notice a restore from before its start. Default: log a warning.
	OnRestored func()
}

// resolved checks the options, and returns them with defaults filled in.
func (o EngineOptions) resolved() (_ EngineOptions, err error) {
	if o.RunOptions, err = o.RunOptions.resolved(); err != nil {
		return o, err
	}
	switch {
	case o.OutboxLimit < 0:
		return o, invalid("OutboxLimit", "must not be negative, is %d", o.OutboxLimit)
	case o.OutboxLimit > 0 && o.Outbox == "":
		return o, invalid("OutboxLimit", "needs an Outbox")
	}
	o.OutboxLimit = orDefault(o.OutboxLimit, defaultOutboxLimit)
	if o.OnRefused == nil {
		o.OnRefused = o.logRefused
	}
	if o.OnRestored == nil {
		o.OnRestored = func() { o.warnf("the store was restored from a backup, so writes since that backup are lost") }
	}
	return o, nil
}

func (o RunOptions) logRefused(refused RefusedMail) {
	message := refused.Message
	if message == nil {
		o.warnf("%s", refused.Reason)
		return
	}
	receiver := orDefault(orDefault(message.To, message.Service), orDefault(message.Envelope.Destination, message.Envelope.Subject))
	o.warnf("the message %q to %q was dropped from the outbox: %s", message.ID, receiver, refused.Reason)
}

// callBack calls a function of the program, whose panic must not end a loop of the run.
func (o RunOptions) callBack(name string, callback func()) {
	defer func() {
		if cause := recover(); cause != nil {
			o.warnf("panic in %s: %v\n%s", name, cause, debug.Stack())
		}
	}()
	callback()
}

// resolved checks the options, and returns them with defaults filled in.
func (o RunOptions) resolved() (RunOptions, error) {
	switch {
	case o.Concurrency < 0 || o.Concurrency > maxBatch:
		return o, invalid("Concurrency", "must be from 1 to %d, or 0 for the default, is %d", maxBatch, o.Concurrency)
	case o.MaxAttempts < 0:
		return o, invalid("MaxAttempts", "must not be negative, is %d", o.MaxAttempts)
	case o.RetryDelay < 0 || o.RetryDelay > maxDelay:
		return o, invalid("RetryDelay", "must be from 0 to 30 days, is %v", o.RetryDelay)
	case o.HandlerTimeout < 0:
		return o, invalid("HandlerTimeout", "must not be negative, is %v", o.HandlerTimeout)
	case o.ShutdownTimeout < 0:
		return o, invalid("ShutdownTimeout", "must not be negative, is %v", o.ShutdownTimeout)
	}
	o.Concurrency = orDefault(o.Concurrency, 1)
	o.MaxAttempts = orDefault(o.MaxAttempts, 5)
	o.RetryDelay = orDefault(o.RetryDelay, time.Second)
	o.HandlerTimeout = orDefault(o.HandlerTimeout, 10*time.Minute)
	o.ShutdownTimeout = orDefault(o.ShutdownTimeout, 10*time.Second)
	o.Logger = orDefault(o.Logger, log.Default())
	if o.OnUndeliverable == nil {
		o.OnUndeliverable = func(notice Undeliverable) {
			o.warnf("the message %q was not delivered to %q: %q", notice.MessageID, notice.Destination, notice.Reason)
		}
	}
	return o, nil
}

// delayAfter returns the delay of the retry after the handler has failed on this attempt.
func (o RunOptions) delayAfter(attempt int) time.Duration {
	if o.RetryDelay > maxRetryDelay {
		return o.RetryDelay
	}
	return doubled(o.RetryDelay, attempt-1, maxRetryDelay)
}

func (o RunOptions) warnf(format string, arguments ...any) {
	o.Logger.Printf("meshstore: "+format, arguments...)
}

func orDefault[T comparable](value, fallback T) T {
	var zero T
	if value == zero {
		return fallback
	}
	return value
}
