package meshstore_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

// fill sends the numbers below count to a mailbox.
func fill(t *testing.T, client *meshstore.Client, mailbox string, count int) {
	messages := make([]meshstore.Message, count)
	for i := range messages {
		messages[i] = to(mailbox, strconv.Itoa(i))
	}
	Must(client.SendAll(Context(t), messages))(t)
}

// handleUntilPrefetched handles messages until the consumer holds some that it has not handed out. It returns how many it handled.
func handleUntilPrefetched(t *testing.T, consumer *meshstore.Consumer, mailbox *meshstore.Mailbox) int {
	ctx := Context(t)
	for handled := 1; ; handled++ {
		delivery := Must(consumer.Receive(ctx))(t)
		Check(t, delivery.Ack(ctx))
		if Must(mailbox.Status(ctx))(t).Claimed > 0 {
			return handled
		}
	}
}

func TestAConsumerHandlesMessagesInOrderWithFewWrites(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	const messages = 300
	fill(t, client, "a", messages)
	before := Must(client.State().Put(ctx, "marker", nil))(t)
	consumer := Must(mailbox.Consumer(0))(t)
	for i := 0; i < messages; i++ {
		delivery := Must(consumer.Receive(ctx))(t)
		Equal(t, []any{string(delivery.Content), delivery.Count}, []any{strconv.Itoa(i), 1})
		Check(t, consumer.Ack(delivery))
	}
	Check(t, consumer.Close())
	Equal(t, []int{Must(mailbox.Status(ctx))(t).Depth, consumer.Lost()}, []int{0, 0})
	Equal(t, Must(client.State().Put(ctx, "marker", nil))(t)-before < messages/2, true)
	Fails(t, ErrorOf(consumer.Receive(ctx)), meshstore.ErrClosed, "consumer")
}

func TestAStalledConsumerGivesBackItsBufferAndSendsItsAcknowledgements(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a").WithClaim(time.Hour)
	const messages = 100
	fill(t, client, "a", messages)
	consumer := Must(mailbox.Consumer(0))(t)
	handled := handleUntilPrefetched(t, consumer, mailbox)
	Eventually(t, "the buffer is released", func() bool { return Must(mailbox.Status(ctx))(t).Claimed == 0 })

	delivery := Must(consumer.Receive(ctx))(t)
	Equal(t, []any{string(delivery.Content), delivery.Count}, []any{strconv.Itoa(handled), 1})
	Check(t, consumer.Ack(delivery))
	Check(t, consumer.Ack(delivery))
	Eventually(t, "the acknowledgement is sent", func() bool {
		status := Must(mailbox.Status(ctx))(t)
		return status.Claimed == 0 && status.Depth == messages-handled-1
	})
	Equal(t, consumer.Lost(), 0)
}

func TestClosingLeavesNoMessageClaimed(t *testing.T) {
	cluster, observer := single(t)
	ctx := Context(t)
	square(t, observer)
	for _, node := range []string{"a", "b", "c"} {
		client := cluster.Client()
		engine := join(t, client, node)
		consumer := Must(engine.Mailbox().Consumer(0))(t)
		const messages = 100
		fill(t, observer, node, messages)
		handled := handleUntilPrefetched(t, consumer, engine.Mailbox())
		delivery := Must(consumer.Receive(ctx))(t)
		Check(t, consumer.Ack(delivery))

		closers := map[string]func() error{"a": consumer.Close, "b": engine.Close, "c": client.Close}
		Check(t, closers[node]())
		status := Must(observer.Mailbox(node).Status(ctx))(t)
		Equal(t, []int{status.Ready, status.Claimed}, []int{messages - handled - 1, 0})
		Equal(t, Must(observer.Mailbox(node).Receive(ctx))(t).Count, 1)
		Fails(t, consumer.Ack(delivery), meshstore.ErrClosed)
	}
}

func TestAConsumerCountsAcknowledgementsThatCameTooLate(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("a")
	fill(t, client, "a", 1)
	consumer := Must(mailbox.WithClaim(100 * time.Millisecond).Consumer(0))(t)
	overrun := Must(consumer.Receive(ctx))(t)
	again := Must(mailbox.WithClaim(time.Hour).Receive(ctx))(t)
	Check(t, consumer.Ack(overrun))
	Check(t, consumer.Close())
	Equal(t, consumer.Lost(), 1)
	Check(t, again.Ack(ctx))
}

func TestAcknowledgementsSurviveAFailedCall(t *testing.T) {
	cluster, observer := single(t)
	ctx := Context(t)
	fill(t, observer, "a", 1)
	config, proxies := behindProxies(t, cluster)
	consumer := Must(Connect(t, config).Mailbox("a").WithClaim(time.Hour).Consumer(0))(t)
	delivery := Must(consumer.Receive(ctx))(t)

	proxies[0].Cut()
	Check(t, consumer.Ack(delivery))
	impatient, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	Fails(t, ErrorOf(consumer.Receive(impatient)), context.DeadlineExceeded)
	Equal(t, Must(observer.Mailbox("a").Status(ctx))(t).Depth, 1)
	proxies[0].Heal()
	Eventually(t, "the acknowledgement is sent", func() bool { return Must(observer.Mailbox("a").Status(ctx))(t).Depth == 0 })
}
