// An example of the fixture: a job is run again after an error. Does the customer get two bills?

package meshstoretest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"meshstore"
	"meshstore/meshstoretest"
)

func billNaively(ctx context.Context, client *meshstore.Client, order string) error {
	_, err := client.Send(ctx, meshstore.Message{From: "shop", To: "billing", Content: []byte(order)})
	return err
}

func billOnce(ctx context.Context, client *meshstore.Client, order string) error {
	_, err := client.SendOnce(ctx, order, meshstore.Message{From: "shop", To: "billing", Content: []byte(order)})
	return err
}

func TestTheNaiveProgramBillsTwice(t *testing.T) { expectBills(t, billNaively, 2) }

func TestTheRightProgramBillsOnce(t *testing.T) { expectBills(t, billOnce, 1) }

func expectBills(t *testing.T, bill func(context.Context, *meshstore.Client, string) error, want int) {
	t.Parallel()
	ctx := context.Background()
	cluster := meshstoretest.Start(t, meshstoretest.Options{})
	client := cluster.Client()

	cluster.DropAnswers(meshstoretest.All, 100)
	if err := bill(ctx, client.WithDeadline(5*time.Second), "order 17"); !errors.Is(err, meshstore.ErrUnknownOutcome) {
		t.Fatalf("got %v, want an unknown outcome", err)
	}
	cluster.Heal()
	if err := bill(ctx, client, "order 17"); err != nil {
		t.Fatal(err)
	}

	if status, err := client.Mailbox("billing").Status(ctx); err != nil || status.Depth != want {
		t.Fatalf("got %d bills (error: %v), want %d", status.Depth, err, want)
	}
}
