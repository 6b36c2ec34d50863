// Scenarioengine is the Go engine of the scenario suite. It does the same as tests/engines/engine.rs: it reads one command per line
// of standard input, stops at EOF, and prints a line for each event. The variable SCENARIO_OUTBOX names a directory for an outbox
// of 1 MiB.
//
// usage: scenarioengine ENDPOINTS MESH NODE [CACHE]
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"meshstore"
)

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: scenarioengine ENDPOINTS MESH NODE [CACHE]")
	}
	client, err := meshstore.NewClient(meshstore.Config{Endpoints: strings.Split(os.Args[1], ",")})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	config := meshstore.EngineConfig{Mesh: os.Args[2], Node: os.Args[3], TTL: 4 * time.Second, Claim: 2 * time.Second}
	options := meshstore.EngineOptions{RunOptions: meshstore.RunOptions{
		Concurrency:     2,
		MaxAttempts:     3,
		RetryDelay:      100 * time.Millisecond,
		HandlerTimeout:  8 * time.Second,
		ShutdownTimeout: 3 * time.Second,
		OnUndeliverable: func(notice meshstore.Undeliverable) { fmt.Println("undeliverable", notice.Destination, notice.Reason) },
	}}
	if len(os.Args) > 4 {
		options.Cache = os.Args[4]
	}
	if options.Outbox = os.Getenv("SCENARIO_OUTBOX"); options.Outbox != "" {
		options.OutboxLimit = 1 << 20
	}
	options.OnRefused = printRefusal
	options.OnRestored = func() { fmt.Println("restored") }
	engine, err := client.EngineRunner(config, options)
	if err != nil {
		fmt.Println("failed", describe(err))
		return
	}

	ctx, stop := context.WithCancel(context.Background())
	go printChanges(engine, engine.Status())
	go func() {
		defer stop()
		executeInput(ctx, engine)
	}()
	if reason, err := engine.Run(ctx, handle); err != nil {
		fmt.Println("failed", describe(err))
	} else {
		fmt.Println("ended", reason)
	}
}

func printChanges(engine *meshstore.EngineRunner, status meshstore.RunStatus) {
	for {
		<-status.Changed()
		if status = engine.Status(); status.State == meshstore.RunConnected || status.State == meshstore.RunDegraded {
			fmt.Println("status", status.State)
		}
	}
}

func printRefusal(refused meshstore.RefusedMail) {
	var content string
	if refused.Message != nil {
		content = strings.ToValidUTF8(string(refused.Message.Content), "\uFFFD")
	}
	fmt.Println("refused", content, refused.Reason)
}

// handle acts on the content fail:TEXT, sleep:MILLISECONDS or echo:TEXT, and acknowledges any other.
func handle(ctx context.Context, delivery *meshstore.Delivery) error {
	if !utf8.Valid(delivery.Content) {
		return errors.New("the content is not UTF-8")
	}
	content, service := string(delivery.Content), delivery.Service()
	if service == "" {
		service = "-"
	}
	fmt.Printf("got %s attempt=%d hops=%d service=%s\n", content, delivery.Attempt, delivery.Envelope.Hops, service)
	switch action, argument, found := strings.Cut(content, ":"); {
	case found && action == "fail":
		return errors.New(argument)
	case found && action == "sleep":
		select {
		case <-time.After(milliseconds(argument)):
		case <-ctx.Done():
			return ctx.Err()
		}
	case found && action == "echo":
		if err := delivery.Reply(ctx, []byte(argument)); err != nil {
			return err
		}
	}
	fmt.Println("done", content)
	return nil
}

func executeInput(ctx context.Context, engine *meshstore.EngineRunner) {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, math.MaxInt)
	for lines.Scan() {
		if result, err := execute(ctx, engine, lines.Text()); err != nil {
			fmt.Println("error", describe(err))
		} else {
			fmt.Println("ok", result)
		}
	}
}

// execute runs one command. A recipient is a node name, or @ followed by a service name.
func execute(ctx context.Context, engine *meshstore.EngineRunner, line string) (result string, err error) {
	words := strings.Split(line, " ")
	is := func(command string, arguments int) bool { return words[0] == command && len(words) == 1+arguments }
	switch {
	case is("ready", 0):
		err = engine.Ready(ctx)
	case is("advertise", 2):
		err = engine.Advertise(meshstore.Service{Name: words[1], Port: 8443, Tags: []string{"v2"}, NotReady: words[2] != "ready"})
	case is("add-instance", 4):
		port, _ := strconv.ParseUint(words[2], 10, 16)
		service := meshstore.Service{Name: words[1], Port: uint16(port), Tags: []string{words[3]}, NotReady: words[4] != "ready"}
		err = engine.AddInstance(service)
	case is("withdraw", 1):
		engine.Withdraw(words[1])
	case is("link", 2):
		err = engine.ReportLinks(meshstore.Link{Peer: words[1], Up: words[2] == "up"})
	case is("state", 1):
		err = engine.SetState(words[1])
	case is("subscribe", 1):
		engine.Subscribe(words[1])
	case is("unsubscribe", 1):
		engine.Unsubscribe(words[1])
	case is("send", 2) && strings.HasPrefix(words[1], "@"):
		_, err = engine.SendToService(ctx, words[1][1:], []byte(words[2]))
	case is("send", 2):
		_, err = engine.Send(ctx, words[1], []byte(words[2]))
	case is("route", 3):
		ttl := milliseconds(words[3])
		if ttl == 0 {
			ttl = time.Millisecond // As in Rust. For Route, 0 means no TTL.
		}
		_, err = engine.Route(ctx, words[1], []byte(words[2]), ttl)
	case is("publish", 2):
		_, err = engine.Publish(ctx, words[1], []byte(words[2]))
	case is("outbox", 0):
		if status, hasOutbox := engine.OutboxStatus(); hasOutbox {
			result = fmt.Sprint(status.Messages)
		}
	case is("request", 3):
		return request(ctx, engine, words[1], words[2], milliseconds(words[3]))
	case is("resolve", 1):
		return resolve(ctx, engine, words[1])
	case is("hop", 1):
		var paths *meshstore.Paths
		if paths, err = engine.Paths(ctx); err == nil {
			result, _ = paths.NextHop(words[1])
		}
	case is("age", 0):
		if age, known := engine.GraphAge(); known {
			result = fmt.Sprint(age.Milliseconds())
		}
	default:
		err = &meshstore.Error{Kind: meshstore.ErrInvalidArgument, Message: fmt.Sprintf("invalid command %q: is unknown", line)}
	}
	return result, err
}

func request(ctx context.Context, engine *meshstore.EngineRunner, to, content string, timeout time.Duration) (string, error) {
	send := engine.Request
	if strings.HasPrefix(to, "@") {
		send, to = engine.RequestService, to[1:]
	}
	reply, err := send(ctx, to, []byte(content), timeout)
	return reply.From + " " + strings.ToValidUTF8(string(reply.Content), "\uFFFD"), err
}

func resolve(ctx context.Context, engine *meshstore.EngineRunner, service string) (string, error) {
	resolved, err := engine.Resolve(ctx, service)
	var each []string
	for _, at := range resolved.Instances {
		each = append(each, fmt.Sprintf("%s=%s:%d/%s", at.Node, at.Host, at.Port, strings.Join(at.Tags, ",")))
	}
	return strings.Join(each, " "), err
}

// milliseconds parses a number of milliseconds. It returns 0 if the text is not a number.
func milliseconds(text string) time.Duration {
	number, _ := strconv.ParseUint(text, 10, 32)
	return time.Duration(number) * time.Millisecond
}

func describe(err error) string {
	class := "other"
	switch {
	case errors.Is(err, meshstore.ErrInvalidArgument):
		class = "invalid"
	case errors.Is(err, meshstore.ErrNotFound):
		class = "not-found"
	case errors.Is(err, meshstore.ErrRefused), errors.Is(err, meshstore.ErrClosed):
		class = "refused"
	case errors.Is(err, context.DeadlineExceeded):
		class = "timeout"
	case errors.Is(err, meshstore.ErrResourceExhausted):
		class = "full"
	}
	return class + " " + err.Error()
}
