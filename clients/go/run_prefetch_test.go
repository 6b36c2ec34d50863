// How runners prefetch, and what they do while their handlers are busy.

package meshstore_test

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

func TestARunnerHandlesMessagesInOrderWithFewWrites(t *testing.T) {
	_, client := single(t)
	const messages = 1000
	fill(t, client, "work", messages)
	before, seen := currentRevision(t, client), make(chan string, messages)
	serve(t, client.Mailbox("work"), meshstore.RunOptions{}, func(_ context.Context, delivery *meshstore.Delivery) error {
		seen <- string(delivery.Content)
		return nil
	})
	for i := 0; i < messages; i++ {
		Equal(t, Next(t, seen), strconv.Itoa(i))
	}
	waitUntilEmpty(t, client.Mailbox("work"))
	Equal(t, currentRevision(t, client)-before < messages/10, true)
}

func TestARunnerWithManyHandlersMakesFewWrites(t *testing.T) {
	_, client := single(t)
	const messages = 1000
	fill(t, client, "work", messages)
	before := currentRevision(t, client)
	serve(t, client.Mailbox("work"), meshstore.RunOptions{Concurrency: 16}, acknowledge)
	waitUntilEmpty(t, client.Mailbox("work"))
	Equal(t, currentRevision(t, client)-before < messages/10, true)
}

func TestASlowHandlerHoldsOnlyItsOwnMessage(t *testing.T) {
	_, client := single(t)
	ctx, mailbox, finish := Context(t), client.Mailbox("work").WithClaim(time.Hour), make(chan struct{})
	defer close(finish)
	fill(t, client, "work", 20)
	stalled := make(chan struct{})
	serve(t, mailbox, meshstore.RunOptions{}, func(_ context.Context, delivery *meshstore.Delivery) error {
		// The second message is the first of a prefetched batch.
		if string(delivery.Content) == "1" {
			close(stalled)
			<-finish
		}
		return nil
	})
	Next(t, stalled)
	Eventually(t, "the others are released", func() bool { return Must(mailbox.Status(ctx))(t).Ready == 18 })
	next := Must(mailbox.Receive(ctx))(t)
	Equal(t, []any{string(next.Content), next.Count, next.Attempt}, []any{"2", 1, 1})
}

func TestHandlersThatAreAllSlowPrefetchNothing(t *testing.T) {
	_, client := single(t)
	mailbox, began := client.Mailbox("work").WithClaim(time.Hour), make(chan struct{}, 20)
	ctx, finish := Context(t), make(chan struct{})
	defer close(finish)
	fill(t, client, "work", 20)
	serve(t, mailbox, meshstore.RunOptions{Concurrency: 2}, func(context.Context, *meshstore.Delivery) error {
		began <- struct{}{}
		<-finish
		return nil
	})
	for round := 0; round < 3; round++ {
		Next(t, began)
		Next(t, began)
		Equal(t, Must(mailbox.Status(ctx))(t).Ready, 18-2*round)
		// This is the handlers' work. They then finish together, so the second is free as soon as the first has its next message.
		time.Sleep(200 * time.Millisecond)
		finish <- struct{}{}
		finish <- struct{}{}
	}
}

func TestAStoppedRunnerHasReleasedAndAcknowledged(t *testing.T) {
	_, client := single(t)
	mailbox := client.Mailbox("work").WithClaim(time.Hour)
	fill(t, client, "work", 20)
	runner := Must(mailbox.Runner(meshstore.RunOptions{}))(t)
	ctx, stop := context.WithCancel(Context(t))
	defer stop()
	Check(t, runner.Run(ctx, func(_ context.Context, delivery *meshstore.Delivery) error {
		if string(delivery.Content) == "2" {
			stop()
			Eventually(t, "the others are released", func() bool { return Must(mailbox.Status(Context(t)))(t).Ready == 17 })
		}
		return nil
	}))
	status := Must(mailbox.Status(Context(t)))(t)
	Equal(t, []int{status.Ready, status.Claimed}, []int{17, 0})
}

func TestMessagesLostInABatchLoseNoAttempt(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("work")
	fill(t, client, "work", 2)
	Must(pb.NewMailboxClient(client).Consume(ctx, &pb.ConsumeRequest{Mailbox: "work", MaxMessages: 2, ClaimMs: 100, Prefetch: true}))(t)
	seen := make(chan [2]int, 4)
	options := meshstore.RunOptions{MaxAttempts: 2, RetryDelay: time.Millisecond}
	serve(t, mailbox, options, func(_ context.Context, delivery *meshstore.Delivery) error {
		if string(delivery.Content) != "0" {
			return nil
		}
		seen <- [2]int{delivery.Count, delivery.Attempt}
		return errors.New("no")
	})
	Equal(t, Next(t, seen), [2]int{2, 1})
	Equal(t, Next(t, seen), [2]int{3, 2})
	Eventually(t, "it is a dead letter", func() bool { return Must(mailbox.Status(ctx))(t).DeadLetters == 1 })
}

func TestABusyRunnerKeepsACallOpen(t *testing.T) {
	_, client := single(t)
	ctx, mailbox, finish := Context(t), client.Mailbox("work").WithClaim(time.Hour), make(chan struct{})
	var calls atomic.Int32
	serve(t, mailbox, meshstore.RunOptions{}, func(context.Context, *meshstore.Delivery) error {
		calls.Add(1)
		<-finish
		return nil
	})
	post(t, client, "work", "order")
	Eventually(t, "a call waits besides the one whose message is claimed", func() bool {
		activity := Must(pb.NewMailboxClient(client).ListActivity(ctx, &pb.ListMailboxActivityRequest{}))(t).Mailboxes
		return calls.Load() == 1 && len(activity) == 1 && activity[0].Consumers == 2
	})
	wait := inParallel(t, 1, func(int) error { return ErrorOf(client.Mailbox("shop").Request(ctx, "work", nil, Patience)) })
	Eventually(t, "the request is queued", func() bool { return Must(mailbox.Status(ctx))(t).Ready == 1 })
	close(finish)
	wait()
}
