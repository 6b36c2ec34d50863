package meshstore_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"meshstore"
	. "meshstore/internal/testcluster"
)

func mailTo(mailbox, content string, envelope meshstore.Envelope) meshstore.Message {
	return meshstore.Message{From: "sender", To: mailbox, Content: []byte(content), Envelope: envelope}
}

func TestAnEnvelopeTravelsWithItsMessage(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	envelope := meshstore.Envelope{
		Headers: map[string]string{"tenant": "acme", "via": "none"}, Destination: "d", HopLimit: 3, ReplyTo: "replies",
		CorrelationID: "7", OrderingKey: "key", Expires: time.UnixMilli(time.Now().Add(time.Hour).UnixMilli()),
	}
	sent := Must(client.Send(ctx, mailTo("a", "hello", envelope)))(t)
	envelope.Origin = "sender"
	receive := func(mailbox, from, content string, hops int) *meshstore.Delivery {
		t.Helper()
		delivery := Must(client.Mailbox(mailbox).Receive(ctx))(t)
		envelope.Hops = hops
		Equal(t, []any{delivery.ID, delivery.From, string(delivery.Content), delivery.Envelope}, []any{sent.ID, from, content, envelope})
		return delivery
	}

	Check(t, receive("a", "sender", "hello", 0).Relay(ctx, "b", client.State().PutOp("relayed", nil)))
	Must(client.State().Get(ctx, "relayed"))(t)

	delivery := receive("b", "a", "hello", 1)
	Check(t, delivery.Ack(ctx, delivery.RelayOp("c", meshstore.RelayOptions{Headers: map[string]string{"via": "b"}})))
	envelope.Headers["via"] = "b"

	delivery = receive("c", "b", "hello", 2)
	delivery.Content = []byte("changed")
	Check(t, delivery.Forward(ctx, "d"))
	envelope.Origin = "c"

	Check(t, receive("d", "c", "changed", 3).Relay(ctx, "e"))
	dead := Must(client.Mailbox("e").DeadLetters(ctx, 0))(t)
	Equal(t, []any{len(dead), dead[0].ID, dead[0].Envelope.Destination}, []any{1, sent.ID, "d"})
}

func TestGetsListsAndWatchesShowTheEnvelope(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	watch := Must(client.WatchMessages(ctx, "", "a", meshstore.Now()))(t)
	defer watch.Close()
	envelope := meshstore.Envelope{Headers: map[string]string{"tenant": "acme"}, CorrelationID: "7"}
	sent := Must(client.Send(ctx, mailTo("a", "hello", envelope)))(t)

	Equal(t, Must(client.GetMessage(ctx, sent.ID))(t).Envelope, envelope)
	Equal(t, Must(client.ListMessages(ctx, meshstore.MessageFilter{To: "a"}))(t)[0].Envelope, envelope)
	Equal(t, Next(t, watch.Events()).Changes[0].Now.Envelope, envelope)

	changed := Must(client.GetMessage(ctx, sent.ID))(t).Message
	for _, size := range []int{1, 1<<20 + 1} {
		changed.Content = randomBytes(size)
		Must(client.StoreMessage(ctx, changed))(t)
		Equal(t, Must(client.GetMessage(ctx, sent.ID))(t).Envelope, envelope)
	}
	changed.ID, changed.To = "copy", "b"
	Must(client.Send(ctx, changed))(t)
	Equal(t, Must(client.Mailbox("b").Receive(ctx))(t).Envelope, envelope)
}

func TestMailCanBeHeldBackAndExpire(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	keyed := meshstore.Envelope{OrderingKey: "key"}
	Must(client.Apply(ctx,
		meshstore.SendOp(meshstore.Message{From: "sender", To: "a", Content: []byte("late"), Delay: time.Hour}),
		meshstore.SendOp(meshstore.Message{From: "sender", To: "b", Content: []byte("expires"), TTL: time.Millisecond}),
		meshstore.SendOp(mailTo("a", "1", keyed)),
		meshstore.SendOp(mailTo("a", "2", keyed)),
	))(t)
	first := Must(mailbox.ReceiveBatch(ctx, 10))(t)
	Equal(t, contentsOf(first), []string{"1"})
	status := Must(mailbox.Status(ctx))(t)
	Equal(t, []int{status.Claimed, status.Delayed, status.Blocked}, []int{1, 2, 1})

	Check(t, first[0].Ack(ctx, first[0].RelayOp("c", meshstore.RelayOptions{Delay: time.Hour})))
	Equal(t, Must(client.Mailbox("c").Status(ctx))(t).Delayed, 1)
	Equal(t, contentsOf(Must(mailbox.ReceiveBatch(ctx, 10))(t)), []string{"2"})

	expiring := client.Mailbox("b").WithClaim(100 * time.Millisecond)
	Eventually(t, "the message has expired", func() bool {
		Must(expiring.TryReceive(ctx, 1))(t)
		return Must(expiring.Status(ctx))(t).Expired == 1
	})
}

func TestMailIsDeduplicatedAndSparesTheMessagesOfOthers(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	mail := meshstore.Message{From: "sender", To: "a", DedupKey: "once"}
	first := Must(client.Send(ctx, mail))(t)
	Must(client.Apply(ctx, meshstore.SendOp(mail)))(t)
	Equal(t, Must(client.Send(ctx, mail))(t), meshstore.Receipt{ID: first.ID, Duplicate: true})
	Equal(t, Must(client.Mailbox("a").Status(ctx))(t).Depth, 1)
	Fails(t, ErrorOf(client.Apply(ctx, meshstore.SendOp(meshstore.Message{ID: first.ID, From: "x", To: "y"}))), meshstore.ErrAlreadyExists)
}

func TestARouteIsOneTrace(t *testing.T) {
	_, client := single(t)
	const trace, otherTrace = "0af7651916cd43dd8448eb211c80319c", "1bf7651916cd43dd8448eb211c80319c"
	ctx := Context(t)
	inTrace := metadata.AppendToOutgoingContext(ctx, "traceparent", "00-"+trace+"-b7ad6b7169203331-01")
	inOtherTrace := metadata.AppendToOutgoingContext(ctx, "traceparent", "00-"+otherTrace+"-b7ad6b7169203331-01")
	receiveIn := func(trace, mailbox string) *meshstore.Delivery {
		t.Helper()
		delivery := Must(client.Mailbox(mailbox).Receive(ctx))(t)
		Equal(t, strings.HasPrefix(delivery.Envelope.Headers["traceparent"], "00-"+trace), true)
		return delivery
	}
	Must(client.Send(inTrace, to("a", "hello")))(t)
	Check(t, receiveIn(trace, "a").Forward(ctx, "b"))
	Check(t, receiveIn(trace, "b").Ack(ctx, meshstore.SendOp(to("c", "reply"))))
	Check(t, receiveIn(trace, "c").Ack(inOtherTrace, meshstore.SendOp(to("d", "reply"))))
	receiveIn(otherTrace, "d")

	Must(client.Send(ctx, mailTo("e", "", meshstore.Envelope{Headers: map[string]string{"traceparent": "not\na trace"}})))(t)
	Check(t, Must(client.Mailbox("e").Receive(ctx))(t).Ack(ctx))
}

func TestAPublicationReachesItsSubscribers(t *testing.T) {
	_, client := single(t)
	ctx, all, small := Context(t), client.Mailbox("all"), client.Mailbox("small")
	Check(t, all.Subscribe(ctx, "orders.>", meshstore.SubscribeOptions{}))
	Check(t, small.Subscribe(ctx, "orders.*", meshstore.SubscribeOptions{MaxPending: 1}))
	Equal(t, Must(small.Subscriptions(ctx))(t), []meshstore.Subscription{
		{Mailbox: "small", Subject: "orders.*", SubscribeOptions: meshstore.SubscribeOptions{MaxPending: 1}},
	})
	Equal(t, len(Must(client.Subscriptions(ctx))(t)), 2)

	first := Must(client.Publish(ctx, "shop", "orders.new", []byte("1")))(t)
	second := Must(client.Publish(ctx, "shop", "orders.new", []byte("2")))(t)
	Equal(t, []int{first.Subscribers, first.Missed, second.Subscribers, second.Missed}, []int{2, 0, 1, 1})
	Equal(t, Must(small.Status(ctx))(t).Missed, 1)

	delivery := Must(small.Receive(ctx))(t)
	Equal(t, []string{delivery.From, delivery.Envelope.Subject}, []string{"shop", "orders.new"})
	paid := mailTo("", "3", meshstore.Envelope{Subject: "orders.eu.paid"})
	Fails(t, ErrorOf(client.Send(ctx, paid, client.State().IfUnchanged("missing", 9))), meshstore.ErrConditionFailed)
	Check(t, delivery.Ack(ctx, meshstore.SendOp(paid)))

	rolledBack := errors.New("rolled back")
	for _, outcome := range []error{rolledBack, nil} {
		_, err := client.Transact(ctx, func(tx *meshstore.Client) error {
			Must(tx.Publish(ctx, "shop", "orders.eu.sent", []byte("4")))(t)
			return outcome
		})
		Equal(t, err, outcome)
	}

	Check(t, all.Unsubscribe(ctx, "orders.>"))
	Fails(t, all.Unsubscribe(ctx, "orders.>"), meshstore.ErrNotFound)
	Equal(t, Must(client.Publish(ctx, "shop", "orders.eu.lost", nil))(t).Subscribers, 0)
	Equal(t, contentsOf(Must(all.TryReceive(ctx, 10))(t)), []string{"1", "2", "3", "4"})
}

func TestBadMailGetsAClearError(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	send := func(mail meshstore.Message) error {
		mail.From, mail.To = "sender", "a"
		return ErrorOf(client.Send(ctx, mail))
	}
	for part, err := range map[string]error{
		"Delay":        send(meshstore.Message{Delay: -1}),
		"TTL":          send(meshstore.Message{TTL: -1}),
		"1 MiB":        send(meshstore.Message{Content: make([]byte, 1<<20+1), DedupKey: "k"}),
		"HopLimit":     send(meshstore.Message{Envelope: meshstore.Envelope{HopLimit: -1}}),
		"Expires":      send(meshstore.Message{Envelope: meshstore.Envelope{Expires: time.Unix(0, 0)}}),
		"ordering_key": send(meshstore.Message{Envelope: meshstore.Envelope{OrderingKey: strings.Repeat("k", 256)}}),
		"empty":        ErrorOf(client.Publish(ctx, "shop", "", nil)),
		"subject":      ErrorOf(client.Publish(ctx, "shop", "orders.*", nil)),
		"MaxPending":   mailbox.Subscribe(ctx, "orders", meshstore.SubscribeOptions{MaxPending: -1}),
		"use Send":     ErrorOf(client.StoreMessage(ctx, meshstore.Message{ID: "1", From: "b", To: "a", Delay: time.Hour})),
		"received":     new(meshstore.Delivery).Relay(ctx, "b"),
		"prefetch":     ErrorOf(mailbox.Consumer(1001)),
		"delivery":     Must(mailbox.Consumer(0))(t).Ack(nil),
		"claim_ms":     ErrorOf(Must(mailbox.WithClaim(time.Millisecond).Consumer(0))(t).Receive(ctx)),
	} {
		Fails(t, err, meshstore.ErrInvalidArgument, part)
	}
	Equal(t, Must(mailbox.Status(ctx))(t).Depth, 0)
}
