// Runners of plain mailboxes: how the result of a handler settles its message, contexts, panics and shutdown.

package meshstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

// warnings collects what a runner logs.
type warnings struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(line)
}

func (w *warnings) logger() *log.Logger { return log.New(w, "", 0) }

func (w *warnings) count(part string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Count(w.text.String(), part)
}

// run is a call of Run in the background, which ends with the test at the latest.
type run struct {
	stop context.CancelFunc
	done chan struct{}
	err  error
}

func inBackground(t *testing.T, ctx context.Context, call func(context.Context) error) *run {
	ctx, stop := context.WithCancel(ctx)
	started := &run{stop: stop, done: make(chan struct{})}
	go func() {
		defer close(started.done)
		started.err = call(ctx)
	}()
	t.Cleanup(func() {
		stop()
		Next(t, started.done)
	})
	return started
}

func (r *run) wait(t *testing.T) error {
	t.Helper()
	Next(t, r.done)
	return r.err
}

// serve runs a handler on a mailbox, and waits until it is connected.
func serve(t *testing.T, mailbox *meshstore.Mailbox, options meshstore.RunOptions, handler meshstore.Handler) *run {
	t.Helper()
	if options.Logger == nil {
		options.Logger = new(warnings).logger()
	}
	runner := Must(mailbox.Runner(options))(t)
	started := inBackground(t, Context(t), func(ctx context.Context) error { return runner.Run(ctx, handler) })
	Check(t, runner.Ready(Context(t)))
	return started
}

func acknowledge(context.Context, *meshstore.Delivery) error { return nil }

// post sends messages whose IDs are their content.
func post(t *testing.T, client *meshstore.Client, to string, ids ...string) {
	t.Helper()
	for _, id := range ids {
		Must(client.Send(Context(t), meshstore.Message{ID: id, From: "shop", To: to, Content: []byte(id)}))(t)
	}
}

func waitUntilEmpty(t *testing.T, mailbox *meshstore.Mailbox) {
	t.Helper()
	Eventually(t, "the mailbox is empty", func() bool { return Must(mailbox.Status(Context(t)))(t).Depth == 0 })
}

type nilError struct{ text string }

func (e *nilError) Error() string { return e.text }

func TestTheResultOfAHandlerSettlesItsMessage(t *testing.T) {
	_, client := single(t)
	mailbox, logged := client.Mailbox("work").WithClaim(time.Hour), new(warnings)
	large := randomBytes(2 << 20)
	options := meshstore.RunOptions{Concurrency: 4, MaxAttempts: 2, RetryDelay: time.Millisecond, Logger: logged.logger()}
	serve(t, mailbox, options, func(ctx context.Context, delivery *meshstore.Delivery) error {
		switch id := delivery.ID; {
		case id == "error", id == "once" && delivery.Count == 1, id == "large" && !bytes.Equal(delivery.Content, large):
			return errors.New("no stock")
		case id == "long":
			return errors.New("\xff" + strings.Repeat("€", 100) + "!")
		case id == "panic":
			panic("at the disco")
		case id == "nil":
			return (*nilError)(nil)
		case id == "exit":
			runtime.Goexit()
		case id == "rejected":
			return delivery.Reject(ctx, "by hand")
		case id == "acknowledged":
			return fmt.Errorf("too late to fail: %v", delivery.Ack(ctx))
		case id == "changed":
			*delivery = meshstore.Delivery{}
		}
		return nil
	})
	post(t, client, "work", "fine", "error", "once", "long", "panic", "nil", "exit", "rejected", "acknowledged", "changed")
	Must(client.Send(Context(t), meshstore.Message{ID: "large", From: "shop", To: "work", Content: large}))(t)
	waitUntilEmpty(t, mailbox)

	dead := map[string]string{}
	for _, letter := range Must(mailbox.DeadLetters(Context(t), 0))(t) {
		dead[letter.ID] = fmt.Sprint(letter.Count, " ", letter.Reason)
	}
	Equal(t, dead, map[string]string{
		"error":    "2 no stock",
		"long":     "2 \uFFFD" + strings.Repeat("€", 84),
		"panic":    "2 panic: at the disco",
		"nil":      "2 panic: runtime error: invalid memory address or nil pointer dereference",
		"exit":     "2 the handler has ended its goroutine",
		"rejected": "1 by hand",
	})
	Equal(t, logged.count("panic in a handler: at the disco\ngoroutine"), 2)
}

func TestARetryWaitsForItsDelay(t *testing.T) {
	_, client := single(t)
	mailbox := client.Mailbox("work")
	serve(t, mailbox, meshstore.RunOptions{RetryDelay: time.Hour}, func(context.Context, *meshstore.Delivery) error { return errors.New("no") })
	post(t, client, "work", "order")
	Eventually(t, "the message is delayed", func() bool { return Must(mailbox.Status(Context(t)))(t).Delayed == 1 })
}

func TestAHandlerThatIgnoresItsTimeoutFailsAndKeepsItsSlot(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("work")
	seen, release := make(chan error, 2), make(chan struct{})
	options := meshstore.RunOptions{MaxAttempts: 1, HandlerTimeout: 50 * time.Millisecond}
	serve(t, mailbox, options, func(ctx context.Context, _ *meshstore.Delivery) error {
		<-ctx.Done()
		seen <- ctx.Err()
		<-release
		return nil
	})
	post(t, client, "work", "first", "second")
	Equal(t, Next(t, seen), context.DeadlineExceeded)
	Eventually(t, "the first is a dead letter", func() bool { return Must(mailbox.Status(ctx))(t).DeadLetters == 1 })
	Equal(t, Must(mailbox.DeadLetters(ctx, 0))(t)[0].Reason, "it took longer than 50ms")
	Equal(t, Must(mailbox.Status(ctx))(t).Ready, 1)
	close(release)
	Eventually(t, "the second is a dead letter", func() bool { return Must(mailbox.Status(ctx))(t).DeadLetters == 2 })
}

func TestSlowClaimsAreExtendedWhileTheHandlerWorks(t *testing.T) {
	_, client := single(t)
	const claim = 6 * time.Second
	mailbox, finish := client.Mailbox("work").WithClaim(claim), make(chan struct{})
	var calls atomic.Int32
	serve(t, mailbox, meshstore.RunOptions{Concurrency: 2}, func(context.Context, *meshstore.Delivery) error {
		calls.Add(1)
		<-finish
		return nil
	})
	post(t, client, "work", "order")
	Eventually(t, "two claims would have run out", func() bool { return Must(mailbox.Status(Context(t)))(t).OldestAge > 2*claim })
	close(finish)
	waitUntilEmpty(t, mailbox)
	Equal(t, calls.Load(), 1)
}

func TestShutdownFinishesWhatIsInHandAndTakesNoMore(t *testing.T) {
	_, client := single(t)
	type key struct{}
	mailbox := client.Mailbox("work").WithClaim(time.Hour)
	post(t, client, "work", "1", "2", "3", "4", "5")
	runner := Must(mailbox.Runner(meshstore.RunOptions{Concurrency: 3, ShutdownTimeout: time.Hour}))(t)
	Equal(t, runner.Status().State, meshstore.RunStarting)
	values, finish := make(chan any, 5), make(chan struct{})
	running := inBackground(t, context.WithValue(Context(t), key{}, "tenant"), func(ctx context.Context) error {
		return runner.Run(ctx, func(ctx context.Context, _ *meshstore.Delivery) error {
			values <- ctx.Value(key{})
			<-finish
			return ctx.Err()
		})
	})
	for i := 0; i < 3; i++ {
		Equal(t, Next(t, values), any("tenant"))
	}
	Equal(t, Must(mailbox.Status(Context(t)))(t).Claimed, 3)
	connected := runner.Status()

	running.stop()
	close(finish)
	Check(t, running.wait(t))
	status := Must(mailbox.Status(Context(t)))(t)
	// A handler may have become free just before the runner saw the end of its context.
	Equal(t, status.Depth, 2-len(values))
	Equal(t, status.Delayed, 0)
	Next(t, connected.Changed())
	Equal(t, runner.Status().StopReason, meshstore.Stopped)
	Fails(t, runner.Ready(Context(t)), meshstore.ErrClosed, "it was stopped")
	Fails(t, runner.Run(Context(t), acknowledge), meshstore.ErrRefused, "started before")
}

func TestShutdownReleasesWhatTakesTooLong(t *testing.T) {
	_, client := single(t)
	mailbox := client.Mailbox("work").WithClaim(time.Hour)
	began := make(chan struct{})
	running := serve(t, mailbox, meshstore.RunOptions{ShutdownTimeout: time.Millisecond}, func(ctx context.Context, _ *meshstore.Delivery) error {
		close(began)
		<-ctx.Done()
		return nil
	})
	post(t, client, "work", "order")
	Next(t, began)
	running.stop()
	Check(t, running.wait(t))
	Equal(t, Must(mailbox.Receive(Context(t)))(t).Count, 1)
}

func TestARunEndsWithItsLeaseOrItsClient(t *testing.T) {
	cluster, client := single(t)
	lease := Must(client.GrantLease(Context(t), time.Hour))(t)
	leased := serve(t, client.WithLease(lease.ID()).Mailbox("leased"), meshstore.RunOptions{}, acknowledge)
	Check(t, lease.Revoke(Context(t)))
	post(t, client, "leased", "wake up")
	Fails(t, leased.wait(t), meshstore.ErrNotFound, "lease")

	other := cluster.Client()
	running := serve(t, other.Mailbox("work"), meshstore.RunOptions{}, acknowledge)
	Check(t, other.Close())
	Fails(t, running.wait(t), meshstore.ErrClosed)

	nameless := Must(client.Mailbox("").Runner(meshstore.RunOptions{}))(t)
	Fails(t, nameless.Run(Context(t), acknowledge), meshstore.ErrInvalidArgument, "mailbox")
	Fails(t, nameless.Ready(Context(t)), meshstore.ErrInvalidArgument, "mailbox")
}

// connectLater returns a client that has not contacted a node yet.
func connectLater(t *testing.T, config meshstore.Config) *meshstore.Client {
	client := Must(meshstore.NewClient(config))(t)
	t.Cleanup(func() { client.Close() })
	return client
}

// offline returns a client whose only node does not exist.
func offline(t *testing.T) *meshstore.Client {
	return connectLater(t, meshstore.Config{Endpoints: []string{FreeAddress(t)}, Deadline: 50 * time.Millisecond})
}

func TestInvalidRunOptionsAreRefused(t *testing.T) {
	t.Parallel()
	client := offline(t)
	for _, each := range []struct {
		field   string
		options meshstore.RunOptions
	}{
		{"Concurrency", meshstore.RunOptions{Concurrency: -1}},
		{"Concurrency", meshstore.RunOptions{Concurrency: 1001}},
		{"MaxAttempts", meshstore.RunOptions{MaxAttempts: -1}},
		{"RetryDelay", meshstore.RunOptions{RetryDelay: -1}},
		{"RetryDelay", meshstore.RunOptions{RetryDelay: 31 * 24 * time.Hour}},
		{"HandlerTimeout", meshstore.RunOptions{HandlerTimeout: -1}},
		{"ShutdownTimeout", meshstore.RunOptions{ShutdownTimeout: -1}},
	} {
		Fails(t, ErrorOf(client.Mailbox("work").Runner(each.options)), meshstore.ErrInvalidArgument, each.field)
		_, err := client.EngineRunner(meshstore.EngineConfig{Mesh: "mesh", Node: "a"}, meshstore.EngineOptions{RunOptions: each.options})
		Fails(t, err, meshstore.ErrInvalidArgument, each.field)
	}

	runner := Must(client.Mailbox("work").Runner(meshstore.RunOptions{}))(t)
	var noContext context.Context
	Fails(t, runner.Run(noContext, acknowledge), meshstore.ErrInvalidArgument, "context")
	Fails(t, runner.Ready(noContext), meshstore.ErrInvalidArgument, "context")
	Fails(t, runner.Run(Context(t), nil), meshstore.ErrInvalidArgument, "handler")
	cancelled, cancel := context.WithCancel(Context(t))
	cancel()
	Fails(t, runner.Ready(cancelled), context.Canceled)
	Check(t, runner.Run(cancelled, acknowledge))
}
