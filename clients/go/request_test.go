// Requests and replies, and the kinds of their errors.

package meshstore_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

func TestARequestGetsItsReplyOrAClearError(t *testing.T) {
	_, client := single(t)
	ctx, shop := Context(t), client.Mailbox("shop")
	serve(t, client.Mailbox("prices"), meshstore.RunOptions{}, func(ctx context.Context, delivery *meshstore.Delivery) error {
		switch string(delivery.Content) {
		case "tea":
			return delivery.Reply(ctx, []byte("3 EUR"), client.State().PutOp("asked", delivery.Content))
		case "fail":
			return errors.New("no such item")
		case "panic":
			panic("at the disco")
		}
		return nil
	})
	request := func(to, content string) (meshstore.Reply, error) {
		return shop.Request(ctx, to, []byte(content), Patience)
	}

	reply := Must(request("prices", "tea"))(t)
	Equal(t, reply.From+": "+string(reply.Content), "prices: 3 EUR")
	Equal(t, string(Must(client.State().Get(ctx, "asked"))(t).Value), "tea")
	Equal(t, len(Must(request("prices", "nothing"))(t).Content), 0)
	Fails(t, ErrorOf(request("prices", "fail")), meshstore.ErrRefused, "the handler of prices failed: no such item")
	Fails(t, ErrorOf(request("prices", "panic")), meshstore.ErrRefused, "at the disco")
	Fails(t, ErrorOf(request("nobody", "tea")), meshstore.ErrNotFound, "nobody")
	Fails(t, ErrorOf(request("", "tea")), meshstore.ErrInvalidArgument)
	Fails(t, ErrorOf(shop.Request(ctx, "prices", randomBytes(1<<20+1), Patience)), meshstore.ErrInvalidArgument)
	Fails(t, ErrorOf(shop.Request(ctx, "prices", nil, 0)), meshstore.ErrInvalidArgument, "timeout")
	Fails(t, ErrorOf(shop.Request(ctx, "prices", nil, time.Hour)), meshstore.ErrInvalidArgument, "timeout")
	status := Must(client.Mailbox("prices").Status(ctx))(t)
	Equal(t, status.Depth+status.DeadLetters, 0)

	post(t, client, "plain", "no question")
	plain := Must(client.Mailbox("plain").Receive(ctx))(t)
	Equal(t, plain.IsRequest(), false)
	Fails(t, plain.Reply(ctx, nil), meshstore.ErrInvalidArgument, "expects no reply")
}

func TestARequestThatTimesOutLeavesNothingBehind(t *testing.T) {
	_, client := single(t)
	ctx, shop := Context(t), client.Mailbox("shop")
	held := make(chan *meshstore.Delivery, 100)
	options := meshstore.RunOptions{Concurrency: cap(held), ShutdownTimeout: time.Millisecond}
	serve(t, client.Mailbox("prices"), options, func(ctx context.Context, delivery *meshstore.Delivery) error {
		held <- delivery
		<-ctx.Done()
		return nil
	})

	// On an overloaded machine the request may not reach the handler, or the store may confirm the timeout too late.
	Eventually(t, "a request times out in the hands of the handler", func() bool {
		_, err := shop.Request(ctx, "prices", nil, 200*time.Millisecond)
		Fails(t, err, context.DeadlineExceeded, "the reply of prices")
		return !errors.Is(err, meshstore.ErrUnknownOutcome) && len(held) > 0
	})
	waitUntilEmpty(t, client.Mailbox("prices"))
	Fails(t, Next(t, held).Reply(ctx, nil, client.State().PutOp("late", nil)), meshstore.ErrClaimLost)
	Fails(t, ErrorOf(client.State().Get(ctx, "late")), meshstore.ErrNotFound)

	waiting := inBackground(t, ctx, func(ctx context.Context) error { return ErrorOf(shop.Request(ctx, "prices", []byte("last"), Patience)) })
	for string(Next(t, held).Content) != "last" {
	}
	waiting.stop()
	Fails(t, waiting.wait(t), context.Canceled)
	Fails(t, waiting.wait(t), meshstore.ErrUnknownOutcome)
}

func TestSlowARequestIsSentOnceThroughSeveralCallsAndALostConnection(t *testing.T) {
	cluster, client := single(t)
	ctx, prices := Context(t), client.Mailbox("prices")
	received, finish := make(chan struct{}, 10), make(chan struct{})
	serve(t, prices, meshstore.RunOptions{Concurrency: 2}, func(ctx context.Context, delivery *meshstore.Delivery) error {
		received <- struct{}{}
		<-finish
		return delivery.Reply(ctx, []byte("3 EUR"))
	})
	config, proxies := behindProxies(t, cluster)
	shop := Connect(t, config).Mailbox("shop")
	var reply meshstore.Reply
	waiting := inBackground(t, ctx, func(ctx context.Context) (err error) {
		reply, err = shop.Request(ctx, "prices", nil, Patience)
		return err
	})
	Next(t, received)
	Eventually(t, "the first call has ended", func() bool { return Must(prices.Status(ctx))(t).OldestAge > 6*time.Second })
	proxies[0].Cut()
	close(finish)
	waitUntilEmpty(t, prices)
	proxies[0].Heal()
	Check(t, waiting.wait(t))
	Equal(t, string(reply.Content), "3 EUR")
	Equal(t, len(received), 0)
}

func TestARequestWithoutAStoreHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	_, err := offline(t).Mailbox("shop").Request(Context(t), "prices", nil, time.Millisecond)
	Fails(t, err, context.DeadlineExceeded)
	Fails(t, err, meshstore.ErrUnknownOutcome)
}
