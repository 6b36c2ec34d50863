package meshstore_test

import (
	"context"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

// sender is what mailboxes, engines and their runners have in common.
type sender interface {
	Send(context.Context, string, []byte, ...meshstore.SendOption) (meshstore.Receipt, error)
	Route(context.Context, string, []byte, time.Duration, ...meshstore.SendOption) (meshstore.Receipt, error)
	Publish(context.Context, string, []byte, ...meshstore.SendOption) (meshstore.Receipt, error)
	Request(context.Context, string, []byte, time.Duration, ...meshstore.SendOption) (meshstore.Reply, error)
}

func TestAllWaysToSendTakeTheSameOptions(t *testing.T) {
	_, client := single(t)
	ctx, received := Context(t), make(chan *meshstore.Delivery, 10)
	square(t, client)
	runner := startEngine(t, client, "a", meshstore.EngineOptions{})
	receiver := newRunner(t, client, "b", meshstore.EngineOptions{})
	Check(t, receiver.Advertise(meshstore.Service{Name: "billing"}))
	inBackground(t, ctx, func(ctx context.Context) error {
		return ErrorOf(receiver.Run(ctx, func(_ context.Context, delivery *meshstore.Delivery) error {
			received <- delivery
			return nil
		}))
	})
	Check(t, receiver.Ready(ctx))
	Check(t, client.Mailbox("b").Subscribe(ctx, "news", meshstore.SubscribeOptions{}))
	waitForInstances(t, runner.EngineRunner, "billing", "b")
	engine := join(t, client, "d")
	waitForHop(t, engine, "b", "b")
	mailbox := Must(runner.Presence(ctx))(t).Client.Mailbox("a")

	for name, from := range map[string]sender{"runner": runner.EngineRunner, "mailbox": mailbox, "engine": engine} {
		for _, service := range []string{"", "billing"} {
			to := "b"
			options := func(way string) []meshstore.SendOption {
				all := []meshstore.SendOption{
					meshstore.WithHeader("way", way), meshstore.WithOrderingKey("k"), meshstore.WithDedupKey(name + way + service),
				}
				if service != "" {
					all = append(all, meshstore.ToService())
				}
				return all
			}
			if service != "" {
				to = service
			}
			arrives := func(way string) {
				t.Helper()
				got := Next(t, received)
				Equal(t, []string{got.Envelope.Headers["way"], got.Envelope.OrderingKey, got.Service()}, []string{way, "k", service})
			}
			for _, isDuplicate := range []bool{false, true} {
				Equal(t, Must(from.Send(ctx, to, nil, options("send")...))(t).Duplicate, isDuplicate)
			}
			arrives("send")
			Must(from.Request(ctx, to, nil, Patience, options("request")...))(t)
			Fails(t, ErrorOf(from.Request(ctx, to, nil, Patience, options("request")...)), meshstore.ErrAlreadyExists)
			arrives("request")
			for _, isDuplicate := range []bool{false, true} {
				Equal(t, Must(from.Route(ctx, to, nil, 0, options("route")...))(t).Duplicate, isDuplicate)
			}
			if from == engine && service == "" {
				// Without a runner, forwarding is left to the program.
				transit := Must(engine.Receive(ctx))(t)
				Equal(t, []string{transit.Envelope.Headers["way"], transit.Envelope.Destination}, []string{"route", "b"})
				Check(t, transit.Ack(ctx))
			} else {
				arrives("route")
			}
			if service != "" {
				Fails(t, ErrorOf(from.Publish(ctx, "news", nil, options("publish")...)), meshstore.ErrInvalidArgument, "service")
				continue
			}
			for _, isDuplicate := range []bool{false, true} {
				Equal(t, Must(from.Publish(ctx, "news", nil, options("publish")...))(t).Duplicate, isDuplicate)
			}
			arrives("publish")
		}
	}
}

func TestALoopOverAnEngineOutlastsAnOutage(t *testing.T) {
	cluster, observer := single(t)
	square(t, observer)
	config, proxies := behindProxies(t, cluster)
	config.Deadline = time.Second
	ctx, client := Context(t), Connect(t, config)
	engine := join(t, client.WithDeadline(Patience), "a")
	consumer := Must(engine.Mailbox().Consumer(0))(t)

	proxies[0].Cut()
	wait := inParallel(t, 2, func(copy int) error {
		if copy == 0 {
			return ErrorOf(engine.Receive(ctx))
		}
		return ErrorOf(consumer.Receive(ctx))
	})
	Fails(t, ErrorOf(client.State().Get(ctx, "k")), context.DeadlineExceeded)
	post(t, observer, "a", "1", "2")
	proxies[0].Heal()
	wait()

	join(t, observer, "a")
	Fails(t, ErrorOf(consumer.Receive(ctx)), meshstore.ErrFenced)
	Fails(t, ErrorOf(engine.Receive(ctx)), meshstore.ErrFenced)
}
