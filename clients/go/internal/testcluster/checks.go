package testcluster

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"meshstore"
)

// Context returns a context that ends with the test, or after twice Patience.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 2*Patience)
	t.Cleanup(cancel)
	return ctx
}

// Connect returns a client that is closed at the end of the test.
func Connect(t testing.TB, config meshstore.Config) *meshstore.Client {
	t.Helper()
	client, err := meshstore.ConnectConfig(context.Background(), config)
	Check(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// Spawn starts a process that ends with the test binary at the latest. The channel is closed when it has exited.
func Spawn(t testing.TB, process *exec.Cmd) chan struct{} {
	t.Helper()
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		// The signal is sent when the thread that started the process ends.
		runtime.LockOSThread()
		err := process.Start()
		started <- err
		if err == nil {
			_ = process.Wait()
		}
	}()
	Check(t, <-started)
	return exited
}

// Check ends the test if there is an error.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Equal ends the test unless the values are deeply equal.
func Equal[T any](t testing.TB, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got  %+v\nwant %+v", got, want)
	}
}

// Fails ends the test unless the error is of this kind, and its text has all these parts.
func Fails(t testing.TB, err, kind error, parts ...string) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got the error %q, want one that is %q", err, kind)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Fatalf("the error %q does not say %q", err, part)
		}
	}
}

// Eventually waits until a condition holds.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Patience); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("gave up waiting until %s", what)
		}
	}
}

// Next returns the next item of a channel, or the zero value if it is closed.
func Next[T any](t testing.TB, channel <-chan T) T {
	t.Helper()
	timer := time.NewTimer(Patience)
	defer timer.Stop()
	var item T
	select {
	case item = <-channel:
	case <-timer.C:
		t.Fatal("gave up waiting for a channel")
	}
	return item
}

// Must returns the value of a call that must succeed: Must(client.State().Get(ctx, key))(t).
func Must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		Check(t, err)
		return value
	}
}

// ErrorOf drops the value of a call.
func ErrorOf[T any](_ T, err error) error { return err }

// Build compiles a program from a file or a package, and returns its path.
func Build(t testing.TB, source string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "program")
	if output, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", program, source).CombinedOutput(); err != nil {
		t.Fatalf("%s does not compile: %v\n%s", source, err, output)
	}
	return program
}

// RunProgram runs a program with the environment of a cluster, and returns its output.
func (c *Cluster) RunProgram(program string) string {
	c.t.Helper()
	command := exec.CommandContext(Context(c.t), program)
	command.Dir, command.Env = c.Dir, c.Environment()
	output, err := command.CombinedOutput()
	if err != nil {
		c.t.Fatalf("the program has failed: %v\n%s", err, output)
	}
	return string(output)
}
