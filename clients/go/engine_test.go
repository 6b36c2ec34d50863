package meshstore_test

import (
	"bufio"
	"context"
	"errors"
	"os/exec"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

// square makes a mesh in which the way from a to d is cheaper over b than over c.
func square(t *testing.T, client *meshstore.Client) uint64 {
	nodes := []string{"a", "b", "c", "d"}
	return ApplyMesh(t, client, MeshSpec("mesh", nodes, Route("a", "b", 1), Route("b", "d", 1), Route("a", "c", 2), Route("c", "d", 2)))
}

// join makes a node present for longer than the test, and reports all its links as up.
func join(t *testing.T, client *meshstore.Client, node string) *meshstore.Engine {
	t.Helper()
	engine := Must(client.JoinConfig(Context(t), meshstore.EngineConfig{Mesh: "mesh", Node: node, TTL: time.Hour, Claim: time.Hour}))(t)
	for _, peer := range engine.Paths().Neighbours() {
		Check(t, engine.ReportLinks(Context(t), meshstore.Link{Peer: peer, Up: true}))
	}
	return engine
}

func waitForHop(t *testing.T, engine *meshstore.Engine, to, want string) {
	t.Helper()
	for {
		paths := engine.Paths()
		if hop, _ := paths.NextHop(to); hop == want {
			return
		}
		Next(t, paths.Changed())
	}
}

func TestPathsFollowLinksAndPresence(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	a := join(t, client, "a")
	Equal(t, a.Paths().Neighbours(), []string{"b", "c"})
	impatient, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	Fails(t, ErrorOf(a.WaitForPath(impatient, "d")), context.DeadlineExceeded, "from a to d")

	c := join(t, client, "c")
	join(t, client, "d")
	Equal(t, Must(a.WaitForPath(ctx, "d"))(t), meshstore.Path{To: "d", Cost: 4, NextHops: []string{"c"}, Nodes: []string{"a", "c", "d"}})
	b := join(t, client, "b")
	waitForHop(t, a, "d", "b")
	Check(t, b.ReportLinks(ctx, meshstore.Link{Peer: "d"}))
	waitForHop(t, a, "d", "c")
	Check(t, c.Close())
	waitForHop(t, a, "d", "")
	Fails(t, c.Err(), meshstore.ErrClosed)
	Fails(t, ErrorOf(c.Receive(ctx)), meshstore.ErrClosed)

	Fails(t, b.ReportLinks(ctx, meshstore.Link{Peer: "nobody"}, meshstore.Link{Peer: "d", Up: true}), meshstore.ErrNotFound, "nobody")
	waitForHop(t, a, "d", "b")
}

func TestASecondProcessReplacesTheFirst(t *testing.T) {
	cluster, client := single(t)
	ctx := Context(t)
	square(t, client)
	config, proxies := behindProxies(t, cluster)
	first := join(t, Connect(t, config), "a")
	Must(first.Send(ctx, "a", []byte("hello")))(t)
	held := Must(first.Receive(ctx))(t)
	waiting := make(chan error)
	go func() { waiting <- ErrorOf(first.Receive(ctx)) }()

	// An engine that is cut off cannot know that it was replaced.
	proxies[0].Cut()
	second := join(t, client, "a")
	taken := Must(second.Receive(ctx))(t)
	Equal(t, []any{taken.ID, taken.Count}, []any{held.ID, 2})
	Check(t, first.Err())

	proxies[0].Heal()
	Fails(t, ErrorOf(first.Client().State().Put(ctx, "k", nil)), meshstore.ErrFenced)
	Fails(t, Next(t, waiting), meshstore.ErrFenced, "another process")
	Next(t, first.Done())
	for _, err := range []error{
		held.Forward(ctx, "b"), ErrorOf(first.Send(ctx, "b", nil)), first.SaveState(ctx, 1), first.ReportApplied(ctx, 1),
		first.ReportLinks(ctx, meshstore.Link{Peer: "b"}), ErrorOf(first.WaitForPath(ctx, "d")),
	} {
		Fails(t, err, meshstore.ErrFenced)
	}
	Equal(t, []bool{Must(first.Replaced(ctx))(t), Must(second.Replaced(ctx))(t)}, []bool{true, false})
	Check(t, first.Close())
	Check(t, taken.Ack(ctx, second.SendOp("b", nil)))
	Equal(t, Must(client.Mailbox("b").Receive(ctx))(t).From, "a")
}

func TestEvictionEndsAnEngineAndItsState(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	revision := square(t, client)
	node := Node(t, client, "a")
	engine := Must(client.JoinConfig(ctx, meshstore.EngineConfig{Mesh: "mesh", Node: "a", TTL: time.Hour, State: "starting"}))(t)
	Equal(t, string(Must(client.NodeStates().Get(ctx, "a"))(t).Value), `"starting"`)
	Check(t, engine.SaveState(ctx, "ready"))
	Equal(t, string(Must(client.NodeStates().Get(ctx, "a"))(t).Value), `"ready"`)

	topology := pb.NewTopologyClient(client)
	applied := func() *pb.AppliedInfo {
		return Must(topology.ShowApplied(ctx, &pb.ShowAppliedRequest{Nodes: &pb.NodeSelector{MeshId: node.MeshId}}))(t).Nodes[0]
	}
	Check(t, engine.ReportFailed(ctx, revision, "no such interface"))
	Equal(t, applied().Failure.GetReason(), "no such interface")
	Check(t, engine.ReportApplied(ctx, revision))
	Equal(t, applied().Revision, revision)

	Must(topology.EvictNode(ctx, &pb.EvictNodeRequest{MeshId: node.MeshId, NodeId: node.NodeId, Note: &pb.Note{Reason: "broken"}}))(t)
	Next(t, engine.Done())
	Fails(t, engine.Err(), meshstore.ErrFenced)
	Equal(t, Must(engine.Replaced(ctx))(t), false)
	Fails(t, ErrorOf(client.NodeStates().Get(ctx, "a")), meshstore.ErrNotFound)
	Fails(t, ErrorOf(client.Join(ctx, "mesh", "a")), meshstore.ErrNotFound)
}

func TestBadInputForEnginesGetsAClearError(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	square(t, client)
	engine := join(t, client, "a")
	for part, err := range map[string]error{
		"Metric":  ErrorOf(client.JoinConfig(ctx, meshstore.EngineConfig{Mesh: "mesh", Node: "a", Metric: 7})),
		"Claim":   ErrorOf(client.JoinConfig(ctx, meshstore.EngineConfig{Mesh: "mesh", Node: "a", Claim: 1})),
		"ttl":     ErrorOf(client.JoinConfig(ctx, meshstore.EngineConfig{Mesh: "mesh", Node: "a", TTL: 1})),
		"State":   ErrorOf(client.JoinConfig(ctx, meshstore.EngineConfig{Mesh: "mesh", Node: "a", State: t.Log})),
		"node":    ErrorOf(client.Join(ctx, "mesh", "")),
		"Latency": engine.ReportLinks(ctx, meshstore.Link{Peer: "b", Latency: -1}),
		"loss":    engine.ReportLinks(ctx, meshstore.Link{Peer: "b", Loss: 2}),
	} {
		Fails(t, err, meshstore.ErrInvalidArgument, part)
	}
	Check(t, engine.Err())
}

func TestSlowAnEngineOutlivesItsTimeAndItsLeader(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{Nodes: 3}), Context(t)
	client, dying := cluster.Client(), cluster.Client()
	square(t, client)
	const ttl = 8 * time.Second
	a := Must(client.JoinConfig(ctx, meshstore.EngineConfig{Mesh: "mesh", Node: "a", TTL: ttl}))(t)
	b := Must(dying.JoinConfig(ctx, meshstore.EngineConfig{Mesh: "mesh", Node: "b", TTL: ttl}))(t)
	Check(t, a.ReportLinks(ctx, meshstore.Link{Peer: "b", Up: true}))
	waitForHop(t, a, "b", "b")

	Check(t, dying.Close())
	Fails(t, b.Err(), meshstore.ErrClosed)
	cluster.Kill(cluster.Leader())
	Eventually(t, "the other presence has expired", func() bool {
		return Must(pb.NewPresenceClient(client).Show(ctx, &pb.ShowPresenceRequest{Node: "b"}))(t).Presence == nil
	})
	waitForHop(t, a, "b", "")
	Must(a.Send(ctx, "b", nil))(t)
}

func TestAnEngineNeedsOnlyItsOwnGrants(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{TLS: true}), Context(t)
	admin := cluster.Client()
	square(t, admin)
	cluster.Command("policy", "role", "put", "engine-a", "write node-state:a", "write messages:a", "write lease")
	cluster.Command("policy", "grant", "service/a", "role", "engine-a")
	client := connectAs(t, cluster, "a")

	// A presence that cannot follow the graph does not stay behind.
	Fails(t, ErrorOf(client.Join(ctx, "mesh", "a")), meshstore.ErrPermissionDenied, "topology")
	Equal(t, Must(pb.NewPresenceClient(admin).Show(ctx, &pb.ShowPresenceRequest{Node: "a"}))(t).Presence, nil)

	cluster.Command("policy", "grant", "service/a", "read", "topology")
	engine := join(t, client, "a")
	Must(engine.SendOnce(ctx, "key", "a", []byte("small")))(t)
	Check(t, Must(engine.Receive(ctx))(t).Forward(ctx, "b"))
	Must(engine.Send(ctx, "a", randomBytes(2<<20)))(t)
	Equal(t, len(Must(engine.Receive(ctx))(t).Content), 2<<20)
	for _, err := range []error{
		ErrorOf(client.Join(ctx, "mesh", "b")), ErrorOf(client.Mailbox("b").Receive(ctx)), ErrorOf(client.Send(ctx, to("a", "forged"))),
	} {
		Equal(t, errors.Is(err, meshstore.ErrPermissionDenied), true)
	}
}

func TestTheExampleCarriesAMessage(t *testing.T) {
	cluster, client := single(t)
	square(t, client)
	program := Build(t, "./examples/engine")
	lines := make(chan string, 1)
	mail := meshstore.Mail{From: "me", To: "a", Content: []byte("hello mesh"), Envelope: meshstore.Envelope{Destination: "d"}}
	Must(client.SendMail(Context(t), mail))(t)
	for _, node := range []string{"a", "c", "d"} {
		process := exec.CommandContext(Context(t), program, "mesh", node)
		process.Env = cluster.Environment()
		output := bufio.NewScanner(Must(process.StdoutPipe())(t))
		process.Stderr = process.Stdout
		Spawn(t, process)
		go func() {
			if output.Scan() {
				lines <- output.Text()
			}
		}()
	}
	Equal(t, Next(t, lines), `d got "hello mesh" by way of c`)
}
