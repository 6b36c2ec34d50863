// The outbox of an engine: outages, crashes, its limit and refusals.

package meshstore_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

// site has the outbox of the node a.
type site struct {
	options meshstore.EngineOptions
	refused chan meshstore.RefusedMail
}

func newSite(t *testing.T) *site {
	s := &site{refused: make(chan meshstore.RefusedMail, 1000)}
	s.options.Outbox = filepath.Join(t.TempDir(), "spool", "outbox")
	s.options.OnRefused = func(refused meshstore.RefusedMail) { s.refused <- refused }
	return s
}

func (s *site) file() string { return filepath.Join(s.options.Outbox, "outbox.bolt") }

// whileOffline gives work a runner that never reaches a store, and then releases the directory.
func (s *site) whileOffline(t *testing.T, work func(*meshstore.EngineRunner)) {
	t.Helper()
	client := offline(t)
	defer client.Close()
	work(newRunner(t, client, "a", s.options))
}

// fill leaves publications in the outbox.
func (s *site) fill(t *testing.T, contents ...string) {
	t.Helper()
	s.whileOffline(t, func(runner *meshstore.EngineRunner) { publishAll(t, runner, contents...) })
}

// drain runs an engine until the outbox is empty.
func (s *site) drain(t *testing.T, client *meshstore.Client) {
	t.Helper()
	engine := startEngine(t, client, "a", s.options)
	waitUntilSent(t, engine.EngineRunner)
	engine.stop()
	engine.endsAs(t, meshstore.Stopped)
}

// publishAll sends publications, which have no IDs: a message that is sent twice would only overwrite itself.
func publishAll(t *testing.T, runner *meshstore.EngineRunner, contents ...string) {
	t.Helper()
	for _, content := range contents {
		Equal(t, Must(runner.Publish(Context(t), "readings", []byte(content)))(t), meshstore.Receipt{})
	}
}

// subscriber creates the mesh, and returns the mailbox that gets what publishAll sends.
func subscriber(t *testing.T, client *meshstore.Client) *meshstore.Mailbox {
	square(t, client)
	mailbox := client.Mailbox("archive")
	Check(t, mailbox.Subscribe(Context(t), "readings", meshstore.SubscribeOptions{}))
	return mailbox
}

func outboxStatus(runner *meshstore.EngineRunner) meshstore.OutboxStatus {
	status, _ := runner.OutboxStatus()
	return status
}

func waitUntilSent(t *testing.T, runner *meshstore.EngineRunner) {
	t.Helper()
	Eventually(t, "the outbox is empty", func() bool { return outboxStatus(runner).Messages == 0 })
}

// takeAll empties a mailbox, and returns the contents in order.
func takeAll(t *testing.T, mailbox *meshstore.Mailbox) []string {
	t.Helper()
	var contents []string
	for {
		deliveries := Must(mailbox.TryReceive(Context(t), 1000))(t)
		if len(deliveries) == 0 {
			return contents
		}
		for _, delivery := range deliveries {
			contents = append(contents, string(delivery.Content))
		}
		Check(t, mailbox.Ack(Context(t), deliveries))
	}
}

func numbered(count int) []string {
	contents := make([]string, count)
	for i := range contents {
		contents[i] = fmt.Sprintf("reading-%04d", i)
	}
	return contents
}

func TestAnOutboxAcceptsAllKindsOfMailWhileTheStoreIsAway(t *testing.T) {
	cluster, client := single(t)
	ctx := Context(t)
	// The sender's address is then not its name.
	ApplyMesh(t, client, MeshSpec("earlier", []string{"a"}))
	archive := subscriber(t, client)
	b := startEngine(t, client, "b", meshstore.EngineOptions{})
	d := startEngine(t, client, "d", meshstore.EngineOptions{})
	Check(t, d.Advertise(meshstore.Service{Name: "billing"}))
	Check(t, d.Ready(ctx))
	config, proxies := behindProxies(t, cluster)
	proxies[0].Cut()

	runner := newRunner(t, connectLater(t, config), "a", newSite(t).options)
	empty, began := outboxStatus(runner), time.Now().Truncate(time.Millisecond)
	sent := Must(runner.Send(ctx, "b", []byte("sent"), meshstore.WithHeader("tenant", "acme")))(t)
	firstAccepted := time.Now()
	Next(t, empty.Changed())
	launch(t, runner)
	Eventually(t, "the engine is degraded", func() bool { return runner.Status().State == meshstore.RunDegraded })
	Must(runner.SendMail(ctx, meshstore.Message{ID: "chosen", To: "b", Timestamp: 7}))(t)
	served := Must(runner.SendToService(ctx, "billing", nil))(t)
	routed := Must(runner.Route(ctx, "d", nil, time.Hour))(t)
	publishAll(t, runner, "published")
	waiting := outboxStatus(runner)
	Equal(t, waiting.Messages, 5)
	Equal(t, waiting.Bytes > 0 && !waiting.Since.Before(began) && !waiting.Since.After(firstAccepted), true)

	proxies[0].Heal()
	first := Next(t, b.received)
	Equal(t, []any{first.ID, first.From, first.Envelope.Headers["tenant"]}, []any{sent.ID, "mesh/a", "acme"})
	Equal(t, first.Timestamp, waiting.Since.UnixMilli())
	second := Next(t, b.received)
	Equal(t, []any{second.ID, second.Timestamp}, []any{"chosen", int64(7)})
	hops := map[string]int{}
	for len(hops) < 2 {
		delivery := Next(t, d.received)
		hops[delivery.ID] = delivery.Envelope.Hops
	}
	Equal(t, hops, map[string]int{served.ID: 0, routed.ID: 2})
	waitUntilSent(t, runner)
	Equal(t, takeAll(t, archive), []string{"published"})
	done := outboxStatus(runner)
	Equal(t, []any{done.Bytes, done.Since, done.Err}, []any{int64(0), time.Time{}, nil})
}

// The response to a batch is lost, and the next engine starts after everything that the store remembers for a time has ended.
func TestAnOutboxSendsOnceAfterALongOutage(t *testing.T) {
	cluster, client := single(t)
	ctx, site := Context(t), newSite(t)
	archive := subscriber(t, client)
	Check(t, client.ConfigureMailboxes(ctx, meshstore.MailboxSettings{DedupWindow: time.Second}))
	config, proxies := behindProxies(t, cluster)
	own := Connect(t, config)
	first := startEngine(t, own, "a", site.options)
	lease := Must(first.Presence(ctx))(t).Lease
	publishAll(t, first.EngineRunner, "before")
	waitUntilSent(t, first.EngineRunner)
	proxies[0].LoseAnswers()
	publishAll(t, first.EngineRunner, "unanswered")
	Eventually(t, "the store has the message", func() bool { return Must(archive.Status(ctx))(t).Depth == 2 })
	proxies[0].Cut()
	publishAll(t, first.EngineRunner, numbered(1200)...)
	Equal(t, outboxStatus(first.EngineRunner).Messages, 1201)
	Check(t, own.Close())
	Fails(t, first.wait(t), meshstore.ErrClosed)

	Equal(t, takeAll(t, archive), []string{"before", "unanswered"})
	Must(pb.NewLeaseClient(client).Revoke(ctx, &pb.RevokeLeaseRequest{Id: lease}))(t)
	cluster.Restart("1")
	probe := meshstore.Message{From: "shop", To: "probe", DedupKey: "probe"}
	Must(client.Send(ctx, probe))(t)
	Eventually(t, "the deduplication window has passed", func() bool { return !Must(client.Send(ctx, probe))(t).Duplicate })
	site.fill(t, "after")
	site.drain(t, client)
	Equal(t, takeAll(t, archive), append(numbered(1200), "after"))
}

func TestACopyOfAnOutboxSendsOnlyWhatIsNew(t *testing.T) {
	_, client := single(t)
	archive, site := subscriber(t, client), newSite(t)
	var copied []byte
	site.whileOffline(t, func(runner *meshstore.EngineRunner) {
		publishAll(t, runner, "1", "2")
		copied = Must(os.ReadFile(site.file()))(t)
		publishAll(t, runner, "3", "4")
	})
	site.drain(t, client)
	Check(t, os.WriteFile(site.file(), copied, 0o600))
	site.fill(t, "5", "6", "7")
	site.drain(t, client)
	Equal(t, takeAll(t, archive), []string{"1", "2", "3", "4", "5", "6", "7"})
}

// senderProcess is a run of testdata/outboxsender.
type senderProcess struct {
	command *exec.Cmd
	exited  chan struct{}
	// accepted has its lines of output, and is closed after the last.
	accepted chan string
	errors   strings.Builder
}

func startSender(t *testing.T, program string, arguments ...string) *senderProcess {
	process := &senderProcess{command: exec.Command(program, arguments...), accepted: make(chan string)}
	output, input, err := os.Pipe()
	Check(t, err)
	defer input.Close()
	process.command.Stdout, process.command.Stderr = input, &process.errors
	process.exited = Spawn(t, process.command)
	go func() {
		defer output.Close()
		defer close(process.accepted)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			process.accepted <- lines.Text()
		}
	}()
	t.Cleanup(func() { process.kill() })
	return process
}

// kill returns the lines that were not read yet.
func (p *senderProcess) kill() (rest []string) {
	_ = p.command.Process.Kill()
	for line := range p.accepted {
		rest = append(rest, line)
	}
	<-p.exited
	return rest
}

func TestAnOutboxSendsExactlyOnceAndInOrderAcrossCrashes(t *testing.T) {
	cluster, client := single(t)
	archive, site := subscriber(t, client), newSite(t)
	program := Build(t, "./testdata/outboxsender")
	proxy := NewProxy(t, cluster.Address(1))
	seed := time.Now().UnixNano()
	t.Log("seed", seed)
	random := rand.New(rand.NewSource(seed))

	faults := []func(){proxy.Heal, proxy.LoseAnswers, proxy.Cut}
	var accepted []string
	awaitSome := func(process *senderProcess) {
		for lines := 1 + random.Intn(150); lines > 0; lines-- {
			accepted = append(accepted, Next(t, process.accepted))
		}
	}
	for round := 0; round < 40; round++ {
		proxy.Heal()
		process := startSender(t, program, proxy.Address, site.options.Outbox, fmt.Sprintf("%02d", round))
		// Some kills hit the start, and the first of them the creation of the file.
		if round < 5 || random.Intn(5) == 0 {
			time.Sleep(time.Duration(random.Intn(40_000)) * time.Microsecond)
		} else {
			awaitSome(process)
			faults[random.Intn(len(faults))]()
			awaitSome(process)
		}
		accepted = append(accepted, process.kill()...)
		if process.command.ProcessState.Exited() {
			t.Fatalf("the sender has failed in round %d: %s", round, &process.errors)
		}
	}
	proxy.Cut()
	Equal(t, Must(archive.Status(Context(t)))(t).Depth > 0, true)
	site.drain(t, client)
	Equal(t, len(site.refused), 0)

	// A message that was being accepted at the kill may arrive, too.
	arrived, counts, latestRound := map[string]bool{}, map[string]int{}, ""
	for _, content := range takeAll(t, archive) {
		sender, number, _ := strings.Cut(content, " ")
		if number != strconv.Itoa(counts[sender]) || sender[:2] < latestRound {
			t.Fatalf("%q has arrived after %d messages of its sender, and after round %s", content, counts[sender], latestRound)
		}
		arrived[content], latestRound = true, sender[:2]
		counts[sender]++
	}
	for _, content := range accepted {
		if !arrived[content] {
			t.Fatalf("%q was accepted, and is lost", content)
		}
	}
}

func TestTwoProcessesCannotShareAnOutbox(t *testing.T) {
	t.Parallel()
	site, program, nowhere := newSite(t), Build(t, "./testdata/outboxsender"), FreeAddress(t)
	first := startSender(t, program, nowhere, site.options.Outbox, "first")
	Next(t, first.accepted)
	Fails(t, site.open(t, "a"), meshstore.ErrInvalidArgument, "another engine is using it")
	first.kill()

	site.whileOffline(t, func(runner *meshstore.EngineRunner) {
		Equal(t, outboxStatus(runner).Messages > 0, true)
		// A refusal in this process must not release the lock.
		Fails(t, site.open(t, "a"), meshstore.ErrInvalidArgument, "another engine is using it")
		second := startSender(t, program, nowhere, site.options.Outbox, "second")
		Equal(t, Next(t, second.accepted), "")
		Next(t, second.exited)
		Equal(t, strings.Contains(second.errors.String(), "another engine is using it"), true)
	})
}

func TestAFullOutboxRefusesUntilItHasRoom(t *testing.T) {
	_, client := single(t)
	ctx, site := Context(t), newSite(t)
	square(t, client)
	site.options.OutboxLimit = 10_000
	runner := newRunner(t, client, "a", site.options)
	results := make(chan error, 32)
	inParallel(t, cap(results), func(int) error {
		results <- ErrorOf(runner.Send(ctx, "b", make([]byte, 900)))
		return nil
	})()
	accepted := 0
	for len(results) > 0 {
		if err := <-results; err == nil {
			accepted++
		} else {
			Fails(t, err, meshstore.ErrFull, "10000 bytes")
			Equal(t, meshstore.CauseOf(err), meshstore.CauseOutboxFull)
			Equal(t, errors.Is(err, meshstore.ErrUnknownOutcome), false)
		}
	}
	Equal(t, accepted, 10)
	Equal(t, outboxStatus(runner).Bytes <= 10_000, true)

	launch(t, runner)
	waitUntilSent(t, runner)
	Must(runner.Send(ctx, "b", make([]byte, 9000)))(t)
	waitUntilSent(t, runner)
	Equal(t, len(takeAll(t, client.Mailbox("b"))), 11)
}

func TestAnOutboxSendsLargeMessagesAndThenGivesBackItsSpace(t *testing.T) {
	_, client := single(t)
	ctx, site := Context(t), newSite(t)
	square(t, client)
	runner := newRunner(t, client, "a", site.options)
	for i := 0; i < 8; i++ {
		Must(runner.Send(ctx, "b", randomBytes(1<<20-i*100_000)))(t)
	}
	Equal(t, Must(os.Stat(site.file()))(t).Size() > 5<<20, true)
	engine := launch(t, runner)
	waitUntilSent(t, runner)
	Equal(t, Must(os.Stat(site.file()))(t).Size() < 1<<20, true)
	Fails(t, site.open(t, "a"), meshstore.ErrInvalidArgument, "another engine is using it")

	// A stopping engine sends what it has accepted.
	Must(runner.Send(ctx, "b", []byte("last")))(t)
	engine.stop()
	engine.endsAs(t, meshstore.Stopped)
	contents := takeAll(t, client.Mailbox("b"))
	Equal(t, []any{len(contents), contents[0] == string(randomBytes(1<<20)), contents[len(contents)-1]}, []any{9, true, "last"})
	Fails(t, ErrorOf(runner.Send(ctx, "b", nil)), meshstore.ErrClosed, "it was stopped")
	Check(t, site.open(t, "a"))
}

func TestARefusedMessageIsHandedBackAndBlocksNoOthers(t *testing.T) {
	_, client := single(t)
	ctx, site := Context(t), newSite(t)
	square(t, client)
	post(t, client, "elsewhere", "taken")
	logged := new(warnings)
	site.options.Logger = logged.logger()
	site.options.OnRefused = func(refused meshstore.RefusedMail) {
		site.refused <- refused
		panic("a mistake in the program")
	}
	runner := newRunner(t, client, "a", site.options)
	var forged meshstore.Receipt
	for i, content := range numbered(30) {
		switch i {
		case 0:
			forged = Must(runner.Route(ctx, "d", []byte("forged"), time.Hour, meshstore.WithHeader("meshstore-error", "no")))(t)
		case 11:
			Must(runner.SendMail(ctx, meshstore.Message{ID: "taken", To: "b", DedupKey: "key"}))(t)
			Must(runner.Publish(ctx, "not a subject", nil))(t)
		case 29:
			Must(runner.SendMail(ctx, meshstore.Message{ID: "stale", To: "b", TTL: time.Millisecond}))(t)
		}
		Must(runner.Send(ctx, "b", []byte(content)))(t)
	}
	launch(t, runner)
	waitUntilSent(t, runner)
	Equal(t, takeAll(t, client.Mailbox("b")), numbered(30))
	Equal(t, []int{len(site.refused), logged.count("panic in OnRefused")}, []int{4, 4})

	routed := <-site.refused
	Equal(t, []any{routed.Message.ID, string(routed.Message.Content), routed.Message.TTL}, []any{forged.ID, "forged", time.Hour})
	Equal(t, []any{routed.Routed, routed.Message.Envelope.Destination, routed.Accepted.IsZero()}, []any{true, "d", false})
	Equal(t, strings.Contains(routed.Reason, "meshstore-"), true)
	Equal(t, (<-site.refused).Message.DedupKey, "key")
	Equal(t, (<-site.refused).Message.Envelope.Subject, "not a subject")
	expired := <-site.refused
	Equal(t, []string{expired.Message.ID, expired.Reason}, []string{"stale", "it expired in the outbox"})
}

// The engine cannot know that the store has the message, and must not tell the program that it expired.
func TestAMessageThatWasSentIsNotHandedBackWhenItExpires(t *testing.T) {
	_, client := single(t)
	ctx, site := Context(t), newSite(t)
	square(t, client)
	const ttl = 3 * time.Second
	site.drain(t, client)
	runner := newRunner(t, client, "a", site.options)
	Must(runner.SendMail(ctx, meshstore.Message{To: "b", TTL: ttl}))(t)
	accepted, beforeRemoval := time.Now(), Must(os.ReadFile(site.file()))(t)
	engine := launch(t, runner)
	waitUntilSent(t, runner)
	engine.stop()
	engine.endsAs(t, meshstore.Stopped)
	// On a machine that is slow enough, the message has really expired.
	refusals := len(site.refused)

	Check(t, os.WriteFile(site.file(), beforeRemoval, 0o600))
	Eventually(t, "the TTL has passed", func() bool { return time.Since(accepted) > ttl })
	site.drain(t, client)
	Equal(t, len(site.refused), 2*refusals)
}

func TestDelaysAndTTLsCountFromAcceptance(t *testing.T) {
	_, client := single(t)
	ctx, site := Context(t), newSite(t)
	square(t, client)
	const delay = 2 * time.Second
	runner := newRunner(t, client, "a", site.options)
	Must(runner.SendMail(ctx, meshstore.Message{To: "b", Delay: delay, TTL: time.Hour}))(t)
	Must(runner.SendMail(ctx, meshstore.Message{To: "b", Delay: time.Hour}))(t)
	accepted := time.Now()
	Eventually(t, "the delay has passed", func() bool { return time.Since(accepted) > delay })
	launch(t, runner)
	waitUntilSent(t, runner)
	due := Must(client.Mailbox("b").TryReceive(ctx, 2))(t)
	Equal(t, len(due), 1)
	Equal(t, time.Until(due[0].Envelope.Expires) < time.Hour-delay, true)
}

func TestAFullReceiverHoldsBackTheOutbox(t *testing.T) {
	_, client := single(t)
	ctx, site := Context(t), newSite(t)
	square(t, client)
	inbox := client.Mailbox("b")
	Check(t, inbox.Configure(ctx, meshstore.MailboxSettings{MaxMessages: 3}))
	runner := newRunner(t, client, "a", site.options)
	for _, content := range numbered(5) {
		Must(runner.Send(ctx, "b", []byte(content)))(t)
	}
	Must(runner.Send(ctx, "c", []byte("later")))(t)
	launch(t, runner)
	Eventually(t, "the status names the cause", func() bool {
		status := outboxStatus(runner)
		return status.Messages == 3 && meshstore.CauseOf(status.Err) == meshstore.CauseMailboxFull
	})
	Check(t, runner.Ready(ctx))
	Equal(t, len(takeAll(t, client.Mailbox("c"))), 0)

	received := takeAll(t, inbox)
	waitUntilSent(t, runner)
	Equal(t, append(received, takeAll(t, inbox)...), numbered(5))
	Equal(t, takeAll(t, client.Mailbox("c")), []string{"later"})
	Equal(t, len(site.refused), 0)
}

func TestAnEngineThatLosesItsGrantKeepsItsMail(t *testing.T) {
	t.Parallel()
	cluster, ctx, site := Start(t, Options{TLS: true}), Context(t), newSite(t)
	admin := cluster.Client()
	square(t, admin)
	setRole := func(grants ...string) {
		command := []string{"policy", "role", "put", "--confirm", "engine", "write lease", "read topology", "write node-state:a"}
		cluster.Command(append(command, grants...)...)
	}
	setRole("write messages:a")
	cluster.Command("policy", "grant", "service/a", "role", "engine")
	cluster.Command("security", "cert", "tls", "--service", "a")
	config := cluster.Config()
	config.TokenFile = ""
	config.CertFile, config.KeyFile = filepath.Join(cluster.Dir, "tls/service-a.crt"), filepath.Join(cluster.Dir, "tls/service-a.key")
	engine := startEngine(t, Connect(t, config), "a", site.options)

	publishAll(t, engine.EngineRunner, "needs a grant on its subject")
	Equal(t, strings.Contains(Next(t, site.refused).Reason, "readings"), true)
	waitUntilSent(t, engine.EngineRunner)

	setRole()
	Must(engine.Send(ctx, "b", []byte("kept")))(t)
	Eventually(t, "the store refuses the engine", func() bool {
		return errors.Is(outboxStatus(engine.EngineRunner).Err, meshstore.ErrPermissionDenied)
	})
	setRole("write messages:a")
	waitUntilSent(t, engine.EngineRunner)
	Equal(t, len(site.refused), 0)
	Equal(t, takeAll(t, admin.Mailbox("b")), []string{"kept"})
}

func TestInvalidMailIsRefusedBeforeItEntersTheOutbox(t *testing.T) {
	t.Parallel()
	ctx, client := Context(t), offline(t)
	runner := newRunner(t, client, "a", newSite(t).options)
	for part, err := range map[string]error{
		"1 MiB":       ErrorOf(runner.Send(ctx, "b", make([]byte, 1<<20+1))),
		"invalid to":  ErrorOf(runner.Send(ctx, "", nil)),
		"UTF-8":       ErrorOf(runner.Send(ctx, "\xff", nil)),
		"subject":     ErrorOf(runner.Publish(ctx, "", nil)),
		"destination": ErrorOf(runner.Route(ctx, "", nil, 0)),
		"TTL":         ErrorOf(runner.Route(ctx, "b", nil, -1)),
		"From":        ErrorOf(runner.SendMail(ctx, meshstore.Message{From: "c", To: "b"})),
		"ops":         ErrorOf(runner.SendMail(ctx, meshstore.Message{To: "b"}, client.State().DeleteOp("key"))),
	} {
		Fails(t, err, meshstore.ErrInvalidArgument, part)
	}
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	Fails(t, ErrorOf(runner.Send(cancelled, "b", nil)), context.Canceled)
	Equal(t, outboxStatus(runner).Messages, 0)
	_, hasOutbox := newRunner(t, client, "a", meshstore.EngineOptions{}).OutboxStatus()
	Equal(t, hasOutbox, false)
}
