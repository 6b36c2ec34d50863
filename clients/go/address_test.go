package meshstore_test

import (
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

// twins makes two meshes with the same node names. Those of staging have qualified addresses.
func twins(t *testing.T, client *meshstore.Client) {
	for _, mesh := range []string{"production", "staging"} {
		ApplyMesh(t, client, MeshSpec(mesh, []string{"edge", "gateway"}, Route("edge", "gateway", 1)))
	}
}

func TestEnginesWithTheSameNameStayInTheirMeshes(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	twins(t, client)
	production := Must(client.Join(ctx, "production", "gateway"))(t)
	gateway := Must(client.Join(ctx, "staging", "gateway"))(t)
	edge := Must(client.Join(ctx, "staging", "staging/edge"))(t)
	Equal(t, []string{production.Address(), gateway.Address()}, []string{"gateway", "staging/gateway"})
	Equal(t, []string{gateway.Name(), edge.Name()}, []string{"gateway", "edge"})
	Fails(t, ErrorOf(client.Join(ctx, "staging", "nobody")), meshstore.ErrNotFound, "nobody")

	Check(t, edge.ReportLinks(ctx, meshstore.Link{Peer: "gateway", Up: true}))
	Equal(t, Must(edge.WaitForPath(ctx, "gateway"))(t).Nodes, []string{"edge", "gateway"})
	Check(t, gateway.ReportApplied(ctx, 1))
	Check(t, gateway.SaveState(ctx, "ready"))
	Must(client.NodeStates().Get(ctx, "staging/gateway"))(t)
	Equal(t, Must(gateway.Replaced(ctx))(t), false)

	toItself := func() *meshstore.Delivery {
		Must(edge.Send(ctx, "edge", nil))(t)
		return Must(edge.Receive(ctx))(t)
	}
	Must(edge.Send(ctx, "gateway", nil))(t)
	Must(edge.Send(ctx, "gateway", randomBytes(1<<20+1)))(t)
	Must(edge.SendOnce(ctx, "key", "gateway", nil))(t)
	Must(edge.SendMail(ctx, meshstore.Mail{To: "gateway", TTL: time.Hour}))(t)
	Must(client.Apply(ctx, edge.SendOp("gateway", nil)))(t)
	Must(client.Transact(ctx, func(tx *meshstore.Client) error { return ErrorOf(tx.Apply(ctx, edge.SendOp("gateway", nil))) }))(t)
	Check(t, toItself().Forward(ctx, "gateway"))
	Check(t, toItself().Relay(ctx, "gateway"))
	// One transaction can bridge two meshes.
	Check(t, toItself().Ack(ctx, edge.MailOp(meshstore.Mail{To: "gateway"}), production.SendOp("gateway", []byte("bridged"))))

	Equal(t, Must(gateway.Mailbox().Status(ctx))(t).Depth, 9)
	Equal(t, Must(gateway.Receive(ctx))(t).From, "staging/edge")
	Equal(t, contentsOf(Must(production.Mailbox().TryReceive(ctx, 10))(t)), []string{"bridged"})
}

func TestAnEngineNeedsOnlyTheGrantsOfItsAddress(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{TLS: true}), Context(t)
	twins(t, cluster.Client())
	cluster.Command("policy", "role", "put", "gateway",
		"write node-state:staging/gateway", "write messages:staging/gateway", "write lease", "read topology")
	cluster.Command("policy", "grant", "service/gateway", "role", "gateway")
	client := connectAs(t, cluster, "gateway")

	engine := Must(client.Join(ctx, "staging", "gateway"))(t)
	Must(engine.Send(ctx, "gateway", nil))(t)
	Check(t, Must(engine.Receive(ctx))(t).Relay(ctx, "edge"))
	Fails(t, ErrorOf(client.Join(ctx, "production", "gateway")), meshstore.ErrPermissionDenied, "node-state:gateway", "production/gateway")
}

func TestTheSubscriptionOfAnEngineEndsWithItsPresence(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	twins(t, client)
	engine := Must(client.Join(ctx, "staging", "gateway"))(t)
	Check(t, engine.Subscribe(ctx, "alerts", meshstore.SubscribeOptions{}))
	Check(t, engine.Mailbox().Subscribe(ctx, "orders", meshstore.SubscribeOptions{}))
	Equal(t, Must(engine.Publish(ctx, "alerts", nil))(t).Subscribers, 1)
	Equal(t, Must(engine.Receive(ctx))(t).From, "staging/gateway")

	Check(t, engine.Close())
	left := Must(client.Mailbox(engine.Address()).Subscriptions(ctx))(t)
	Equal(t, []any{len(left), left[0].Subject}, []any{1, "orders"})
}
