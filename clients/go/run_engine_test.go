// Runners of engines: services, routing, declarations, rejoining, the cache file, and their goroutines.

package meshstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

// runningEngine is a node of the mesh "mesh". Its handler replies to requests, and passes other messages to the test.
type runningEngine struct {
	*meshstore.EngineRunner
	*run
	reason   meshstore.StopReason
	received chan *meshstore.Delivery
}

// newRunner returns a runner whose presence lasts longer than the test.
func newRunner(t *testing.T, client *meshstore.Client, node string, options meshstore.EngineOptions) *meshstore.EngineRunner {
	t.Helper()
	if options.Logger == nil {
		options.Logger = new(warnings).logger()
	}
	return Must(client.EngineRunner(meshstore.EngineConfig{Mesh: "mesh", Node: node, TTL: time.Hour}, options))(t)
}

func launch(t *testing.T, runner *meshstore.EngineRunner) *runningEngine {
	engine := &runningEngine{EngineRunner: runner, received: make(chan *meshstore.Delivery, 10)}
	engine.run = inBackground(t, Context(t), func(ctx context.Context) (err error) {
		engine.reason, err = runner.Run(ctx, func(ctx context.Context, delivery *meshstore.Delivery) error {
			if delivery.IsRequest() {
				return delivery.Reply(ctx, []byte(delivery.Service()))
			}
			engine.received <- delivery
			return nil
		})
		return err
	})
	return engine
}

func startEngine(t *testing.T, client *meshstore.Client, node string, options meshstore.EngineOptions) *runningEngine {
	t.Helper()
	engine := launch(t, newRunner(t, client, node, options))
	Check(t, engine.Ready(Context(t)))
	return engine
}

func (e *runningEngine) endsAs(t *testing.T, want meshstore.StopReason) {
	t.Helper()
	Check(t, e.wait(t))
	Equal(t, e.reason, want)
	Equal(t, e.Status().StopReason, want)
}

func waitForInstances(t *testing.T, engine *meshstore.EngineRunner, service string, want ...string) {
	t.Helper()
	Eventually(t, fmt.Sprint(service, " resolves to ", want), func() bool {
		var nodes []string
		for _, instance := range Must(engine.Resolve(Context(t), service))(t).Instances {
			nodes = append(nodes, instance.Node)
		}
		return fmt.Sprint(nodes) == fmt.Sprint(want)
	})
}

func TestEnginesResolveAndCallServices(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	a := startEngine(t, client, "a", meshstore.EngineOptions{})
	b := startEngine(t, client, "b", meshstore.EngineOptions{})
	c := startEngine(t, client, "c", meshstore.EngineOptions{})
	Fails(t, ErrorOf(a.RequestService(ctx, "billing", nil, Patience)), meshstore.ErrNotFound, "billing")
	billing := meshstore.Service{Name: "billing", Port: 8443, Tags: []string{"v2"}}
	Check(t, b.Advertise(billing))
	Check(t, c.Advertise(billing))
	waitForInstances(t, a.EngineRunner, "billing", "b", "c")
	nearest := Must(a.Resolve(ctx, "billing"))(t).Instances[0]
	Equal(t, nearest, meshstore.Instance{Node: "b", Host: "node.example", Port: 8443, Tags: []string{"v2"}, Cost: 1})

	reply := Must(a.RequestService(ctx, "billing", nil, Patience))(t)
	Equal(t, reply.From+" "+string(reply.Content), "b billing")
	Equal(t, Must(a.Request(ctx, "c", nil, Patience))(t).From, "c")
	sent := Must(a.SendToService(ctx, "billing", nil))(t)
	Equal(t, Next(t, b.received).ID, sent.ID)
	sent = Must(a.Send(ctx, "c", nil))(t)
	Equal(t, Next(t, c.received).ID, sent.ID)

	before := Must(a.Paths(ctx))(t)
	Check(t, a.ReportLinks(meshstore.Link{Peer: "b"}, meshstore.Link{Peer: "stranger", Up: true}))
	Check(t, a.Ready(ctx))
	Next(t, before.Changed())
	waitForInstances(t, a.EngineRunner, "billing", "c")
	Check(t, a.ReportLinks(meshstore.Link{Peer: "b", Up: true}))
	billing.NotReady = true
	Check(t, c.Advertise(billing))
	waitForInstances(t, a.EngineRunner, "billing", "b")
	b.Withdraw("billing")
	Check(t, c.Advertise(meshstore.Service{Name: "billing"}))
	waitForInstances(t, a.EngineRunner, "billing", "c")
	c.stop()
	c.endsAs(t, meshstore.Stopped)
	waitForInstances(t, a.EngineRunner, "billing")
}

// waitForPorts waits until a service resolves to these instances, each written as NODE:PORT.
func waitForPorts(t *testing.T, engine *runningEngine, service string, want ...string) {
	t.Helper()
	Eventually(t, fmt.Sprint(service, " resolves to ", want), func() bool {
		var found []string
		for _, instance := range Must(engine.Resolve(Context(t), service))(t).Instances {
			found = append(found, fmt.Sprint(instance.Node, ":", instance.Port))
		}
		return fmt.Sprint(found) == fmt.Sprint(want)
	})
}

func TestANodeHasSeveralInstancesOfAService(t *testing.T) {
	_, client := single(t)
	square(t, client)
	a := startEngine(t, client, "a", meshstore.EngineOptions{})
	b := startEngine(t, client, "b", meshstore.EngineOptions{})
	Check(t, b.AddInstance(meshstore.Service{Name: "billing", Port: 10443, Tags: []string{"v2.1"}}))
	Check(t, b.AddInstance(meshstore.Service{Name: "billing", Port: 8443}))
	Check(t, b.AddInstance(meshstore.Service{Name: "billing-eu", Port: 8443}))
	Check(t, a.AddInstance(meshstore.Service{Name: "billing", Port: 20443}))
	waitForPorts(t, a, "billing", "a:20443", "b:8443", "b:10443")
	waitForPorts(t, a, "v2.1.billing", "b:10443")
	waitForPorts(t, a, "1.billing")

	Check(t, b.AddInstance(meshstore.Service{Name: "billing", Port: 8443, Tags: []string{"eu", "v2.1"}}))
	waitForPorts(t, a, "v2.1.billing", "b:8443", "b:10443")
	Fails(t, b.Advertise(meshstore.Service{Name: "billing", Tags: []string{""}}), meshstore.ErrInvalidArgument)
	Check(t, b.AddInstance(meshstore.Service{Name: "billing", Port: 80}))
	waitForPorts(t, a, "billing", "a:20443", "b:80", "b:8443", "b:10443")

	Check(t, b.Advertise(meshstore.Service{Name: "billing", Port: 443}))
	waitForPorts(t, a, "billing", "a:20443", "b:443")
	Check(t, b.AddInstance(meshstore.Service{Name: "billing", Port: 444}))
	b.Withdraw("billing")
	waitForPorts(t, a, "billing", "a:20443")
	waitForPorts(t, a, "billing-eu", "b:8443")
}

func TestACallerChoosesInstancesByTag(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	a := startEngine(t, client, "a", meshstore.EngineOptions{})
	b := startEngine(t, client, "b", meshstore.EngineOptions{})
	c := startEngine(t, client, "c", meshstore.EngineOptions{})
	Check(t, b.Advertise(meshstore.Service{Name: "billing", Tags: []string{"v1"}}))
	Check(t, c.Advertise(meshstore.Service{Name: "billing", Tags: []string{"v2"}}))
	waitForInstances(t, a.EngineRunner, "billing", "b", "c")

	Equal(t, Must(a.RequestService(ctx, "v2.billing", nil, Patience))(t).From, "c")
	Fails(t, ErrorOf(a.RequestService(ctx, "v3.billing", nil, Patience)), meshstore.ErrNotFound, "billing")
	sent := Must(a.SendToService(ctx, "v2.billing", nil))(t)
	Equal(t, Next(t, c.received).ID, sent.ID)
}

func TestEnginesRouteMailAndReportWhatIsUndeliverable(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	notices := make(chan meshstore.Undeliverable, 1)
	notify := meshstore.RunOptions{OnUndeliverable: func(notice meshstore.Undeliverable) { notices <- notice }}
	a := startEngine(t, client, "a", meshstore.EngineOptions{RunOptions: notify})
	parked := Must(a.Route(ctx, "d", []byte("hello"), 0))(t)
	Eventually(t, "the message is parked", func() bool { return Must(client.Mailbox("a").Status(ctx))(t).Delayed == 1 })
	c := startEngine(t, client, "c", meshstore.EngineOptions{HandleTransit: true})
	d := startEngine(t, client, "d", meshstore.EngineOptions{})
	Equal(t, Next(t, c.received).Envelope.Destination, "d")
	arrived := Next(t, d.received)
	Equal(t, []any{arrived.ID, arrived.Envelope.Origin, arrived.Envelope.Hops}, []any{parked.ID, "a", 2})

	lost := Must(a.Route(ctx, "nowhere", nil, 0))(t)
	Equal(t, Next(t, notices), meshstore.Undeliverable{MessageID: lost.ID, Destination: "nowhere", Reason: "no-such-node", Node: "a"})
	Equal(t, len(a.received), 0)
}

func TestABusyEngineForwardsAndStaysPresentForItsLastHandler(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	a := startEngine(t, client, "a", meshstore.EngineOptions{})
	d := startEngine(t, client, "d", meshstore.EngineOptions{})
	b := newRunner(t, client, "b", meshstore.EngineOptions{RunOptions: meshstore.RunOptions{ShutdownTimeout: time.Hour}})
	Check(t, b.Advertise(meshstore.Service{Name: "billing"}))
	began, finish := make(chan struct{}), make(chan struct{})
	busy := inBackground(t, ctx, func(ctx context.Context) error {
		return ErrorOf(b.Run(ctx, func(ctx context.Context, _ *meshstore.Delivery) error {
			close(began)
			<-finish
			return ErrorOf(b.Send(ctx, "a", []byte("farewell")))
		}))
	})
	post(t, client, "b", "work")
	Next(t, began)
	waitForInstances(t, a.EngineRunner, "billing", "b")
	Must(a.Route(ctx, "d", nil, 0))(t)
	Equal(t, Next(t, d.received).From, "b")

	busy.stop()
	waitForInstances(t, a.EngineRunner, "billing")
	close(finish)
	Equal(t, string(Next(t, a.received).Content), "farewell")
	Check(t, busy.wait(t))
	waitUntilEmpty(t, client.Mailbox("b"))
	Fails(t, ErrorOf(b.Send(ctx, "a", nil)), meshstore.ErrClosed, "it was stopped")
}

func TestAnEngineRejoinsWithWhatItHasDeclared(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	a := startEngine(t, client, "a", meshstore.EngineOptions{DisableAssumeLinks: true})
	Check(t, a.Advertise(meshstore.Service{Name: "billing"}))
	Check(t, a.ReportLinks(meshstore.Link{Peer: "c", Up: true}))
	Check(t, a.SetState("calm"))
	a.Subscribe("news")
	a.Subscribe("gossip")
	Check(t, a.Ready(ctx))
	a.Unsubscribe("gossip")
	Check(t, a.Ready(ctx))
	checkDeclarations := func() {
		t.Helper()
		links := Must(pb.NewPresenceClient(client).Show(ctx, &pb.ShowPresenceRequest{Node: "a"}))(t).Links
		Equal(t, len(links), 1)
		Equal(t, string(Must(client.NodeStates().Get(ctx, "a"))(t).Value), `"calm"`)
		Equal(t, len(Must(client.Mailbox("a").Subscriptions(ctx))(t)), 1)
		Equal(t, Must(a.RequestService(ctx, "billing", nil, Patience))(t).From, "a")
	}
	checkDeclarations()

	first := Must(a.Presence(ctx))(t)
	Must(pb.NewLeaseClient(client).Revoke(ctx, &pb.RevokeLeaseRequest{Id: first.Lease}))(t)
	post(t, client, "a", "meanwhile")
	Equal(t, Next(t, a.received).ID, "meanwhile")
	Check(t, a.Ready(ctx))
	checkDeclarations()
	Fails(t, ErrorOf(first.Client.State().Put(ctx, "stale", nil)), meshstore.ErrFenced)
	Must(Must(a.Presence(ctx))(t).Client.State().Put(ctx, "fresh", nil))(t)

	a.Subscribe("not a subject")
	Eventually(t, "the engine is degraded", func() bool { return strings.Contains(a.Status().Problem, "subject") })
	a.Unsubscribe("not a subject")
	Check(t, a.Ready(ctx))
}

func TestAnEngineEndsTheSubscriptionsThatOnlyItsPredecessorHasDeclared(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	Check(t, client.Mailbox("a").Subscribe(ctx, "manual", meshstore.SubscribeOptions{}))
	first := startEngine(t, client, "a", meshstore.EngineOptions{})
	first.Subscribe("old")
	Check(t, first.Ready(ctx))
	Equal(t, Must(client.Mailbox("a").Subscriptions(ctx))(t)[1], meshstore.Subscription{Mailbox: "a", Subject: "old", Declared: true})

	Check(t, startEngine(t, client, "a", meshstore.EngineOptions{}).Ready(ctx))
	Equal(t, Must(client.Mailbox("a").Subscriptions(ctx))(t), []meshstore.Subscription{{Mailbox: "a", Subject: "manual"}})
}

func TestARunnerStaysInItsMeshWhenItsNameIsTaken(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	ApplyMesh(t, client, MeshSpec("earlier", []string{"a", "b"}))
	square(t, client)
	byName := startEngine(t, client, "a", meshstore.EngineOptions{})
	byAddress := startEngine(t, client, "mesh/b", meshstore.EngineOptions{})
	Equal(t, Must(byName.Presence(ctx))(t).Address, "mesh/a")
	Equal(t, Must(byAddress.Paths(ctx))(t).Neighbours(), []string{"a", "d"})
	Must(byName.Route(ctx, "b", nil, 0))(t)
	Equal(t, Next(t, byAddress.received).From, "mesh/a")
	Equal(t, Must(byAddress.Request(ctx, "a", nil, Patience))(t).From, "mesh/a")
}

func TestARunSaysWhyItHasEnded(t *testing.T) {
	cluster, client := single(t)
	square(t, client)
	Fails(t, launch(t, newRunner(t, client, "stranger", meshstore.EngineOptions{})).wait(t), meshstore.ErrNotFound, "stranger")

	first := startEngine(t, client, "a", meshstore.EngineOptions{})
	second := startEngine(t, client, "a", meshstore.EngineOptions{})
	// A write tells an engine at once that its presence has ended.
	Check(t, first.SetState("still here"))
	first.endsAs(t, meshstore.Replaced)
	ApplyMesh(t, client, MeshSpec("mesh", []string{"b"}))
	Check(t, second.SetState("still here"))
	second.endsAs(t, meshstore.Evicted)

	other := cluster.Client()
	closed := startEngine(t, other, "b", meshstore.EngineOptions{})
	Check(t, other.Close())
	Fails(t, closed.wait(t), meshstore.ErrClosed)
}

// The store tells which process is older by the time in its join, so that must be current in each retry.
func TestSlowAnEngineThatJoinsLateDoesNotReplaceANewerOne(t *testing.T) {
	cluster, client := single(t)
	square(t, client)
	config, proxies := behindProxies(t, cluster)
	config.Deadline = Patience
	proxies[0].Cut()
	older := launch(t, newRunner(t, connectLater(t, config), "a", meshstore.EngineOptions{}))
	Eventually(t, "the store would tell the two apart", func() bool {
		status := older.Status()
		return status.State == meshstore.RunDegraded && time.Since(status.Since) > 8*time.Second
	})
	newer := startEngine(t, client, "a", meshstore.EngineOptions{})
	proxies[0].Heal()
	Fails(t, older.Ready(Context(t)), meshstore.ErrClosed, "it was replaced")
	older.endsAs(t, meshstore.Replaced)
	Must(newer.Send(Context(t), "b", nil))(t)
}

func TestAnEngineStartsFromItsCacheWhileTheStoreIsAway(t *testing.T) {
	cluster, client := single(t)
	ctx := Context(t)
	square(t, client)
	path := filepath.Join(t.TempDir(), "a.graph")
	Check(t, startEngine(t, client, "b", meshstore.EngineOptions{}).Advertise(meshstore.Service{Name: "billing"}))
	first := startEngine(t, client, "a", meshstore.EngineOptions{Cache: path})
	waitForInstances(t, first.EngineRunner, "billing", "b")
	first.stop()
	first.endsAs(t, meshstore.Stopped)

	config, proxies := behindProxies(t, cluster)
	proxies[0].Cut()
	second := launch(t, newRunner(t, connectLater(t, config), "a", meshstore.EngineOptions{Cache: path}))
	Equal(t, Must(second.Resolve(ctx, "billing"))(t).Instances[0].Node, "b")
	Equal(t, Must(second.Paths(ctx))(t).Neighbours(), []string{"b", "c"})
	age, known := second.GraphAge()
	Equal(t, known && age > 0, true)
	Eventually(t, "the engine is degraded", func() bool { return second.Status().State == meshstore.RunDegraded })
	Equal(t, second.Status().Since.IsZero(), false)

	cached := Must(second.Paths(ctx))(t)
	proxies[0].Heal()
	Check(t, second.Ready(ctx))
	Next(t, cached.Changed())
}

func TestTheCacheFileIsWrittenOnlyWhenItsContentChanges(t *testing.T) {
	_, client := single(t)
	square(t, client)
	path := filepath.Join(t.TempDir(), "a.graph")
	options, away := meshstore.EngineOptions{Cache: path}, offline(t)
	ageInFile := func() time.Duration {
		if age, known := newRunner(t, away, "a", options).GraphAge(); known {
			return age
		}
		return math.MaxInt64
	}
	a := startEngine(t, client, "a", options)
	Eventually(t, "the file is written", func() bool { return ageInFile() < time.Hour })
	written := Must(os.ReadFile(path))(t)

	// This changes the revision of the graph, since its watch also sends the routes of other meshes.
	before := Must(a.Paths(Context(t)))(t)
	ApplyMesh(t, client, MeshSpec("other", []string{"x", "y"}, Route("x", "y", 1)))
	Next(t, before.Changed())
	changed := time.Now()
	Eventually(t, "the file is confirmed", func() bool { return ageInFile() < time.Since(changed)-2*time.Second })
	Equal(t, Must(os.ReadFile(path))(t), written)

	confirmation := Must(os.ReadFile(path + ".meshstore-confirmed"))(t)
	Check(t, a.Advertise(meshstore.Service{Name: "billing"}))
	Eventually(t, "the file has the service", func() bool { return bytes.Contains(Must(os.ReadFile(path))(t), []byte("billing")) })
	Check(t, os.Remove(path))
	Eventually(t, "the file is written again", func() bool { return ageInFile() < time.Hour })
	a.stop()
	a.endsAs(t, meshstore.Stopped)

	// A confirmation counts only for the content that it names.
	Check(t, os.WriteFile(path, written, 0o600))
	confirmation[0] ^= 1
	Check(t, os.WriteFile(path+".meshstore-confirmed", confirmation, 0o600))
	Equal(t, time.Since(changed) <= ageInFile(), true)
}

func TestAnUnusableCacheFileIsIgnoredWithAWarning(t *testing.T) {
	_, client := single(t)
	square(t, client)
	path := filepath.Join(t.TempDir(), "a.graph")
	Check(t, os.WriteFile(path, nil, 0o600))
	startEngine(t, client, "a", meshstore.EngineOptions{Cache: path})
	var intact []byte
	Eventually(t, "the file is replaced", func() bool {
		intact = Must(os.ReadFile(path))(t)
		return len(intact) > 0
	})

	away, copied := offline(t), filepath.Join(t.TempDir(), "copy")
	isUsed := func(node string, content []byte, warning string) bool {
		t.Helper()
		Check(t, os.WriteFile(copied, content, 0o600))
		logged := new(warnings)
		options := meshstore.EngineOptions{Cache: copied, RunOptions: meshstore.RunOptions{Logger: logged.logger()}}
		_, known := newRunner(t, away, node, options).GraphAge()
		Equal(t, logged.count(warning) == 0, known)
		return known
	}
	Equal(t, isUsed("a", intact, "ignored"), true)
	Equal(t, isUsed("b", intact, `is ignored: it belongs to the node "a"`), false)
	// A file that is damaged before the end of the names is not recognised as a cache.
	for at := bytes.IndexByte(intact[4:], 0x18) + 5; at < len(intact); at += 1 + at/4 {
		flipped := append([]byte(nil), intact...)
		flipped[at] ^= 1
		Equal(t, isUsed("a", flipped, "is ignored: it is damaged"), false)
		Equal(t, isUsed("a", intact[:at], "is ignored: it is damaged"), false)
	}
	Fails(t, ErrorOf(newRunner(t, away, "a", meshstore.EngineOptions{}).Paths(Context(t))), context.DeadlineExceeded, "a cache file")

	logged := new(warnings)
	options := meshstore.EngineOptions{Cache: filepath.Join(path+".missing", "b.graph")}
	options.Logger = logged.logger()
	unwritable := startEngine(t, client, "b", options)
	Must(unwritable.Paths(Context(t)))(t)
	unwritable.stop()
	unwritable.endsAs(t, meshstore.Stopped)
	Equal(t, logged.count("cannot be written"), 1)
}

func TestAFileThatAnOptionNamesByMistakeIsRefused(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "mesh.yaml")
	Check(t, os.WriteFile(path, []byte("mesh: {name: lab}\n"), 0o600))
	config := meshstore.EngineConfig{Mesh: "lab", Node: "a"}
	for cache, reason := range map[string]string{path: "other data", filepath.Dir(path): "not a regular file"} {
		Fails(t, ErrorOf(offline(t).EngineRunner(config, meshstore.EngineOptions{Cache: cache})), meshstore.ErrInvalidArgument, reason)
	}
	endless := meshstore.Config{Endpoints: []string{"127.0.0.1:1"}, CAFile: "/dev/zero"}
	Fails(t, ErrorOf(meshstore.NewClient(endless)), meshstore.ErrInvalidArgument, "more than 4 MiB")
}

func TestInvalidEnginesAndDeclarationsAreRefused(t *testing.T) {
	t.Parallel()
	ctx, client := Context(t), offline(t)
	for field, config := range map[string]meshstore.EngineConfig{
		"Mesh":   {Node: "a"},
		"Node":   {Mesh: "mesh"},
		"TTL":    {Mesh: "mesh", Node: "a", TTL: time.Millisecond},
		"Claim":  {Mesh: "mesh", Node: "a", Claim: time.Millisecond},
		"Metric": {Mesh: "mesh", Node: "a", Metric: 7},
		"State":  {Mesh: "mesh", Node: "a", State: strings.Repeat("x", 56<<10)},
	} {
		Fails(t, ErrorOf(client.EngineRunner(config, meshstore.EngineOptions{})), meshstore.ErrInvalidArgument, field)
	}

	engine := newRunner(t, client, "a", meshstore.EngineOptions{})
	for _, name := range []string{"", "Billing", "-a", "a-", "a.", ".a", "v2.Billing", "a\n", strings.Repeat("a", 64)} {
		Fails(t, engine.Advertise(meshstore.Service{Name: name}), meshstore.ErrInvalidArgument, "service")
		Fails(t, ErrorOf(engine.Resolve(ctx, name)), meshstore.ErrInvalidArgument, "service")
		Fails(t, ErrorOf(engine.SendToService(ctx, name, nil)), meshstore.ErrInvalidArgument, "service")
	}
	Fails(t, engine.AddInstance(meshstore.Service{Name: "v2.billing"}), meshstore.ErrInvalidArgument, "service")
	for _, tags := range [][]string{{""}, {"\xff"}, {strings.Repeat("a", 64)}, strings.Split(strings.Repeat("a", 17), "")} {
		Fails(t, engine.Advertise(meshstore.Service{Name: "billing", Tags: tags}), meshstore.ErrInvalidArgument, "Tags")
	}
	for i := 0; i < 32; i++ {
		Check(t, engine.Advertise(meshstore.Service{Name: fmt.Sprint("service-", i)}))
	}
	Fails(t, engine.Advertise(meshstore.Service{Name: "more"}), meshstore.ErrInvalidArgument, "at most 32")
	Check(t, engine.Advertise(meshstore.Service{Name: "service-0", Port: 80}))
	Fails(t, engine.AddInstance(meshstore.Service{Name: "service-0", Port: 81}), meshstore.ErrInvalidArgument, "at most 32")
	Check(t, engine.AddInstance(meshstore.Service{Name: "service-0", Port: 80, NotReady: true}))

	for _, link := range []meshstore.Link{{}, {Peer: "a"}, {Peer: "\xff"}, {Peer: "b", Loss: math.NaN()}, {Peer: "b", Loss: 2}, {Peer: "b", Latency: -1}} {
		Fails(t, engine.ReportLinks(link), meshstore.ErrInvalidArgument)
	}
	links := make([]meshstore.Link, 1001)
	for i := range links {
		links[i].Peer = fmt.Sprint("peer-", i)
	}
	Fails(t, engine.ReportLinks(links...), meshstore.ErrInvalidArgument, "at most 1000")
	Check(t, engine.ReportLinks(links[1:]...))
	Fails(t, engine.SetState(make(chan int)), meshstore.ErrInvalidArgument, "JSON")
	Fails(t, ErrorOf(engine.Route(ctx, "", nil, 0)), meshstore.ErrInvalidArgument, "destination")

	_, err := engine.Send(ctx, "b", nil)
	Fails(t, err, context.DeadlineExceeded, "to run and be present")
	Equal(t, errors.Is(err, meshstore.ErrUnknownOutcome), false)
}

func TestARunLeavesNoGoroutines(t *testing.T) {
	cluster, client := single(t)
	square(t, client)
	// A goroutine inherits the labels of its parent, which tells those of this test from all others.
	labelled := func(function string) bool {
		var profile strings.Builder
		Check(t, pprof.Lookup("goroutine").WriteTo(&profile, 1))
		for _, stack := range strings.Split(profile.String(), "\n\n") {
			if strings.Contains(stack, t.Name()+`"}`) && strings.Contains(stack, function) {
				return true
			}
		}
		return false
	}
	own := cluster.Client()
	var engine *runningEngine
	pprof.Do(Context(t), pprof.Labels("test", t.Name()), func(context.Context) {
		engine = startEngine(t, own, "a", meshstore.EngineOptions{Cache: filepath.Join(t.TempDir(), "a.graph")})
	})
	Must(engine.Paths(Context(t)))(t)
	Must(pb.NewLeaseClient(client).Revoke(Context(t), &pb.RevokeLeaseRequest{Id: Must(engine.Presence(Context(t)))(t).Lease}))(t)
	post(t, client, "a", "order")
	Next(t, engine.received)
	Equal(t, labelled("/run_"), true)

	engine.stop()
	engine.endsAs(t, meshstore.Stopped)
	Eventually(t, "the goroutines of the run have ended", func() bool {
		return !labelled("/run_") && !labelled("/watch") && !labelled("joinContexts")
	})
	Check(t, own.Close())
	Eventually(t, "those of the client have ended", func() bool { return !labelled("") })
}
