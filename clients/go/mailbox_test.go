package meshstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

func to(mailbox, content string) meshstore.Message {
	return meshstore.Message{From: "sender", To: mailbox, Content: []byte(content)}
}

func contentsOf(deliveries []*meshstore.Delivery) []string {
	var contents []string
	for _, delivery := range deliveries {
		contents = append(contents, string(delivery.Content))
	}
	return contents
}

func TestMessagesAreDeliveredInTheOrderOfArrival(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	Must(client.Send(ctx, to("other", "0")))(t)
	Equal(t, len(Must(mailbox.TryReceive(ctx, 10))(t)), 0)

	first := Must(client.Send(ctx, to("a", "1")))(t)
	Must(client.StoreMessage(ctx, meshstore.Message{ID: "old", From: "sender", To: "a", Content: []byte("2"), Timestamp: 1}))(t)
	Equal(t, len(Must(client.SendAll(ctx, []meshstore.Message{to("a", "3"), to("a", "4")}))(t)), 2)
	Must(client.Apply(ctx, meshstore.SendOp(to("a", "5"))))(t)

	deliveries := Must(mailbox.ReceiveBatch(ctx, 4))(t)
	Equal(t, contentsOf(deliveries), []string{"1", "2", "3", "4"})
	Equal(t, []any{deliveries[0].ID, deliveries[0].From, deliveries[0].Count}, []any{first.ID, "sender", 1})
	status := Must(mailbox.Status(ctx))(t)
	Equal(t, []int{status.Depth, status.Ready, status.Claimed}, []int{5, 1, 4})

	Fails(t, client.Mailbox("other").Ack(ctx, deliveries), meshstore.ErrInvalidArgument)
	Check(t, mailbox.Ack(ctx, deliveries))
	Fails(t, deliveries[0].Ack(ctx), meshstore.ErrClaimLost)
	Equal(t, contentsOf(Must(mailbox.TryReceive(ctx, 10))(t)), []string{"5"})
}

func TestMessagesCanBeWatchedByReceiverAndSender(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	send := func(from, to string) string {
		return Must(client.Send(ctx, meshstore.Message{From: from, To: to}))(t).ID
	}
	for _, parties := range []struct{ from, to string }{{from: "a"}, {to: "b"}, {from: "a", to: "b"}} {
		earlier := send("a", "b")
		watch := Must(client.WatchMessages(ctx, parties.from, parties.to, meshstore.Current()))(t)
		Equal(t, Next(t, watch.Events()).Changes[0].Key, earlier)
		send("b", "a")
		later := send("a", "b")
		last := Must(client.DeleteMessage(ctx, earlier))(t)
		Equal(t, Next(t, watch.Events()).Changes[0].Now.ID, later)
		deletion := Next(t, watch.Events())
		Equal(t, []any{deletion.Revision, deletion.Changes[0].Before.ID}, []any{last, earlier})
		Must(client.DeleteMessage(ctx, later))(t)
	}
}

func TestAnAcknowledgementIsOneTransaction(t *testing.T) {
	_, client := single(t)
	ctx, state := Context(t), client.State()
	sent := Must(client.Send(ctx, to("a", "hello")))(t)
	delivery := Must(client.Mailbox("a").Receive(ctx))(t)

	Fails(t, delivery.Forward(ctx, "b", state.PutOp("hops", []byte("1")), state.IfUnchanged("hops", 99)), meshstore.ErrConditionFailed)
	Equal(t, Must(client.Mailbox("b").Status(ctx))(t).Depth, 0)
	Fails(t, ErrorOf(state.Get(ctx, "hops")), meshstore.ErrNotFound)

	Check(t, delivery.Forward(ctx, "b", state.PutOp("hops", []byte("1")), state.IfUnchanged("hops", 0)))
	forwarded := Must(client.GetMessage(ctx, sent.ID))(t)
	Equal(t, []any{forwarded.From, forwarded.To, string(forwarded.Content)}, []any{"a", "b", "hello"})
	Equal(t, Must(state.Get(ctx, "hops"))(t).Version.ModRevision, forwarded.Version.ModRevision)
	Fails(t, delivery.Forward(ctx, "c"), meshstore.ErrClaimLost)
}

func TestClaimsEndAndCanBeExtended(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	Must(client.Send(ctx, to("a", "slow")))(t)
	overrun := Must(mailbox.WithClaim(100 * time.Millisecond).Receive(ctx))(t)
	again := Must(mailbox.WithClaim(time.Hour).Receive(ctx))(t)
	Equal(t, []any{again.ID, again.Count}, []any{overrun.ID, 2})
	for _, err := range []error{overrun.Ack(ctx), overrun.Nack(ctx, 0), overrun.Extend(ctx, time.Hour), overrun.Reject(ctx, "late")} {
		Fails(t, err, meshstore.ErrClaimLost)
	}

	// Only the new duration can end this claim within the test.
	Check(t, again.Extend(ctx, 100*time.Millisecond))
	lease := Must(client.GrantLease(ctx, time.Hour))(t)
	Equal(t, Must(client.WithLease(lease.ID()).Mailbox("a").WithClaim(time.Hour).Receive(ctx))(t).Count, 3)
	Check(t, lease.Revoke(ctx))

	Check(t, Must(mailbox.Receive(ctx))(t).Nack(ctx, time.Hour))
	Equal(t, Must(mailbox.Status(ctx))(t).Delayed, 1)
}

func TestDeadLettersAndFullMailboxes(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	settings := meshstore.MailboxSettings{
		MaxMessages: 2, RefuseWhenFull: true, MaxAge: time.Hour, MaxDeliveries: 2, Claim: time.Minute, DedupWindow: 3 * time.Hour,
	}
	Check(t, mailbox.Configure(ctx, settings))
	Equal(t, Must(mailbox.Status(ctx))(t).Settings, settings)
	Must(client.SendAll(ctx, []meshstore.Message{to("a", "fails"), to("a", "wrong")}))(t)
	refusal := ErrorOf(client.Send(ctx, to("a", "too many")))
	Fails(t, refusal, meshstore.ErrFull)
	Equal(t, meshstore.CauseOf(refusal), meshstore.CauseMailboxFull)

	Check(t, Must(mailbox.Receive(ctx))(t).Nack(ctx, 0))
	Check(t, Must(mailbox.Receive(ctx))(t).Nack(ctx, 0))
	Check(t, Must(mailbox.Receive(ctx))(t).Reject(ctx, "cannot be read"))
	letters := Must(mailbox.DeadLetters(ctx, 0))(t)
	Equal(t, []any{len(letters), string(letters[0].Content), letters[0].Count, letters[1].Reason}, []any{2, "fails", 2, "cannot be read"})

	fate := Must(client.TraceMessage(ctx, letters[1].ID))(t).Fates[0]
	Equal(t, []string{fate.State, fate.Mailbox, fate.LastError}, []string{"dead", "a", "cannot be read"})

	Check(t, mailbox.Redrive(ctx))
	Check(t, mailbox.Redrive(ctx, letters[1].ID))
	Equal(t, Must(mailbox.Status(ctx))(t).DeadLetters, 1)
	Equal(t, Must(mailbox.RedriveAll(ctx))(t), 1)
	deliveries := Must(mailbox.TryReceive(ctx, 10))(t)
	Equal(t, contentsOf(deliveries), []string{"fails", "wrong"})

	Check(t, deliveries[0].Reject(ctx, "for a person"))
	Check(t, mailbox.RedriveTo(ctx, "review", deliveries[0].ID))
	Equal(t, contentsOf(Must(client.Mailbox("review").TryReceive(ctx, 10))(t)), []string{"fails"})
}

func TestAKeyPreventsDuplicatesAfterConsumption(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	first := Must(client.SendOnce(ctx, "order-1", to("a", "tea")))(t)
	Equal(t, first.Duplicate, false)
	Check(t, Must(mailbox.Receive(ctx))(t).Ack(ctx))
	Equal(t, Must(client.SendOnce(ctx, "order-1", to("a", "tea")))(t), meshstore.Receipt{ID: first.ID, Duplicate: true})
	Equal(t, Must(mailbox.Status(ctx))(t).Depth, 0)
}

func TestALargeMessageIsDeliveredWhole(t *testing.T) {
	_, client := single(t)
	ctx, content := Context(t), randomBytes(3<<20)
	sent := Must(client.Send(ctx, meshstore.Message{From: "sender", To: "a", Content: content}))(t)
	delivery := Must(client.Mailbox("a").Receive(ctx))(t)
	Equal(t, []any{delivery.ID, bytes.Equal(delivery.Content, content)}, []any{sent.ID, true})

	delivery.Content[0]++
	Fails(t, delivery.Forward(ctx, "b"), meshstore.ErrInvalidArgument, "1 MiB")
	delivery.Content[0]--
	Check(t, delivery.Forward(ctx, "b"))
	Check(t, Must(client.Mailbox("b").Receive(ctx))(t).Relay(ctx, "c"))
	delivery = Must(Must(client.Mailbox("c").Consumer(0))(t).Receive(ctx))(t)
	Equal(t, []any{delivery.ID, delivery.From, bytes.Equal(delivery.Content, content)}, []any{sent.ID, "b", true})
}

func TestBadInputForMailboxesGetsAClearError(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	for part, err := range map[string]error{
		"from 1 to 1000": ErrorOf(mailbox.ReceiveBatch(ctx, 0)),
		"negative":       ErrorOf(mailbox.WithClaim(-1).Receive(ctx)),
		"claim_ms":       ErrorOf(mailbox.WithClaim(time.Millisecond).Receive(ctx)),
		"mailbox":        ErrorOf(client.Mailbox("").Receive(ctx)),
		"from":           ErrorOf(client.Send(ctx, meshstore.Message{To: "a"})),
		"key":            ErrorOf(client.SendOnce(ctx, "", to("a", ""))),
		"deliveries":     mailbox.Ack(ctx, []*meshstore.Delivery{nil}),
		"received":       new(meshstore.Delivery).Forward(ctx, "b"),
		"MaxMessages":    mailbox.Configure(ctx, meshstore.MailboxSettings{MaxMessages: -1}),
	} {
		Fails(t, err, meshstore.ErrInvalidArgument, part)
	}
}

func TestAReceiveWhoseResponseIsLostGetsItsMessage(t *testing.T) {
	cluster, observer := single(t)
	ctx := Context(t)
	config, proxies := behindProxies(t, cluster)
	mailbox := Connect(t, config).Mailbox("a").WithClaim(time.Hour)
	// The first call opens the connection, which needs responses.
	Must(mailbox.TryReceive(ctx, 1))(t)

	for _, cancelled := range []bool{false, true} {
		sent := Must(observer.Send(ctx, to("a", "hello")))(t)
		proxies[0].LoseAnswers()
		receiving, cancel := context.WithCancel(ctx)
		defer cancel()
		var delivery *meshstore.Delivery
		result := make(chan error)
		go func() {
			var err error
			delivery, err = mailbox.Receive(receiving)
			result <- err
		}()
		Eventually(t, "the message is claimed", func() bool { return Must(observer.Mailbox("a").Status(ctx))(t).Claimed == 1 })
		if cancelled {
			cancel()
			Fails(t, Next(t, result), context.Canceled)
			proxies[0].Heal()
			delivery = Must(mailbox.Receive(ctx))(t)
		} else {
			proxies[0].Heal()
			Check(t, Next(t, result))
		}
		Equal(t, []any{delivery.ID, delivery.Count}, []any{sent.ID, 1})
		Check(t, delivery.Ack(ctx))
	}
}

func TestAReceiveThatStopsWaitingReleasesItsMessage(t *testing.T) {
	cluster, observer := single(t)
	ctx := Context(t)
	for _, how := range []string{"cancelled", "consumer cancelled", "consumer closed"} {
		config, proxies := behindProxies(t, cluster)
		mailbox := Connect(t, config).Mailbox(how).WithClaim(time.Hour)
		Must(mailbox.TryReceive(ctx, 1))(t)
		receiving, cancel := context.WithCancel(ctx)
		defer cancel()
		consumer := Must(mailbox.Consumer(0))(t)
		receive := consumer.Receive
		if how == "cancelled" {
			receive = mailbox.Receive
		}

		Must(observer.Send(ctx, to(how, "hello")))(t)
		proxies[0].LoseAnswers()
		result := make(chan error)
		go func() { result <- ErrorOf(receive(receiving)) }()
		Eventually(t, "the message is claimed", func() bool { return Must(observer.Mailbox(how).Status(ctx))(t).Claimed == 1 })
		if how == "consumer closed" {
			Check(t, consumer.Close())
			Fails(t, Next(t, result), meshstore.ErrClosed)
		} else {
			cancel()
			Fails(t, Next(t, result), context.Canceled)
		}
		proxies[0].Heal()
		Equal(t, Must(observer.Mailbox(how).Receive(ctx))(t).Count, 1)
	}
}

func TestPurgingDeletesMessagesInAnyState(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	Must(client.SendAll(ctx, []meshstore.Message{to("a", "dead"), to("a", "claimed"), to("a", "ready"), to("b", "other")}))(t)
	Check(t, Must(mailbox.Receive(ctx))(t).Reject(ctx, "wrong"))
	claimed := Must(mailbox.Receive(ctx))(t)

	Equal(t, Must(mailbox.PurgeDeadLetters(ctx))(t), 1)
	Equal(t, Must(mailbox.Purge(ctx))(t), 2)
	Equal(t, Must(mailbox.Purge(ctx))(t), 0)
	Fails(t, claimed.Ack(ctx), meshstore.ErrClaimLost)
	Equal(t, Must(client.Mailbox("b").Status(ctx))(t).Depth, 1)
}

// Each message is counted in the transaction that acknowledges it, so one that is handled twice shows as version 2.
func TestConsumersHandleEachMessageOnceWhileLeadersAreKilled(t *testing.T) {
	t.Parallel()
	const messages, kills = 600, 2
	cluster, ctx := Start(t, Options{Nodes: 3}), Context(t)
	client := cluster.Client().WithDeadline(Patience)
	consuming, stop := context.WithCancel(ctx)
	defer stop()
	var handled atomic.Int64
	waitForConsumers := inParallel(t, 16, func(consumer int) error {
		mailbox := client.Mailbox([]string{"relay", "end"}[consumer%2]).WithClaim(time.Hour)
		for {
			delivery, err := mailbox.Receive(consuming)
			if errors.Is(err, context.Canceled) {
				return nil
			} else if err != nil {
				return err
			}
			count := client.State().PutOp(fmt.Sprintf("%s/%s", delivery.To, delivery.Content), nil)
			if delivery.To == "relay" {
				err = delivery.Forward(ctx, "end", count)
			} else {
				err = delivery.Ack(ctx, count)
			}
			if err != nil {
				return err
			}
			handled.Add(1)
		}
	})
	for round := 0; round < kills; round++ {
		leader := cluster.Leader()
		waitForSenders := inParallel(t, messages/kills, func(number int) error {
			return ErrorOf(client.Send(ctx, to("relay", strconv.Itoa(round*messages+number))))
		})
		before := handled.Load()
		Eventually(t, "the consumers are at work", func() bool { return handled.Load() > before+20 })
		cluster.Kill(leader)
		cluster.Restart(leader)
		waitForSenders()
	}
	Eventually(t, "all messages are handled", func() bool { return handled.Load() >= 2*messages })
	stop()
	waitForConsumers()
	records := Must(client.State().List(ctx, ""))(t)
	Equal(t, len(records), 2*messages)
	for _, record := range records {
		Equal(t, record.Version.Number, 1)
	}
	Equal(t, len(Must(client.ListMessages(ctx, meshstore.MessageFilter{}))(t)), 0)
}
