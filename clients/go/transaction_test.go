// Transactions: what they defer, and how they commit with an acknowledgement.

package meshstore_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

func jsonValue(key, json string) *pb.SetValue {
	return &pb.SetValue{Key: key, Value: &pb.StorageValue{Value: &pb.StorageValue_Json{Json: json}}}
}

// currentRevision makes one write, and returns its revision.
func currentRevision(t *testing.T, client *meshstore.Client) uint64 {
	return Must(client.State().Put(Context(t), "marker", nil))(t)
}

func TestBlindWritesWaitForTheCommit(t *testing.T) {
	cluster, observer := single(t)
	config, proxies := behindProxies(t, cluster)
	ctx, client := Context(t), Connect(t, config)

	proxies[0].Cut()
	tx := Must(client.Begin(ctx, meshstore.TxOptions{}))(t)
	for i := 0; i < 100; i++ {
		Must(tx.Client().State().Put(ctx, fmt.Sprint("k/", i), nil))(t)
	}
	for _, table := range []meshstore.Table{tx.Client().NodeStates(), tx.Client().Routes(), tx.Client().Config()} {
		Must(table.PutJSON(ctx, "k", 1))(t)
	}
	storage := pb.NewStorageClient(tx.Client())
	Must(storage.Set(ctx, &pb.StorageSetRequest{Set: jsonValue("a", "1")}))(t)
	Equal(t, Must(storage.SetMany(ctx, &pb.StorageSetManyRequest{Sets: []*pb.SetValue{jsonValue("b", "2")}}))(t).Results[0].Key, "b")
	Check(t, Must(client.Begin(ctx, meshstore.TxOptions{}))(t).Rollback())
	Equal(t, Must(Must(client.Begin(ctx, meshstore.TxOptions{}))(t).Commit(ctx))(t), 0)

	proxies[0].Heal()
	revision := Must(tx.Commit(ctx))(t)
	records := Must(observer.State().List(ctx, "k/"))(t)
	Equal(t, len(records), 100)
	Equal(t, records[99].Version.ModRevision, revision)
	Equal(t, Must(pb.NewStorageClient(observer).Count(ctx, &pb.StorageCountRequest{}))(t).Count, 2)
}

func TestDeferredWritesAreSplitIntoBatchesAndSeenByReads(t *testing.T) {
	_, client := single(t)
	ctx, large := Context(t), randomBytes(900<<10)
	Must(client.Transact(ctx, func(tx *meshstore.Client) error {
		for i := 0; i < 1100; i++ {
			Must(tx.State().Put(ctx, "count", []byte(strconv.Itoa(i))))(t)
		}
		Equal(t, string(Must(tx.State().Get(ctx, "count"))(t).Value), "1099")
		// Together these exceed the size of a request.
		for i := 0; i < 6; i++ {
			Must(tx.State().Put(ctx, "large", large[i:]))(t)
		}
		return nil
	}))(t)
	Equal(t, len(Must(client.State().Get(ctx, "large"))(t).Value), len(large)-5)
}

func TestAFailedDeferredWriteEndsTheTransaction(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	lease := Must(client.GrantLease(ctx, time.Hour))(t)
	Check(t, lease.Revoke(ctx))
	begin := func() *meshstore.Tx {
		tx := Must(client.Begin(ctx, meshstore.TxOptions{}))(t)
		Must(tx.Client().State().Put(ctx, "k", nil))(t)
		Must(tx.Client().WithLease(lease.ID()).State().Put(ctx, "leased", nil))(t)
		return tx
	}

	tx := begin()
	err := ErrorOf(tx.Client().State().Get(ctx, "k"))
	Fails(t, err, meshstore.ErrRefused, "PutState", "lease")
	Equal(t, errors.Is(err, meshstore.ErrNotFound), false)
	Fails(t, ErrorOf(tx.Client().State().Put(ctx, "k", nil)), meshstore.ErrRefused)
	Fails(t, ErrorOf(tx.Commit(ctx)), meshstore.ErrRefused, "lease")

	Fails(t, ErrorOf(begin().Commit(ctx)), meshstore.ErrNotFound, "PutState", "lease")
	Fails(t, ErrorOf(client.State().Get(ctx, "k")), meshstore.ErrNotFound)
}

func TestATransactionNeverCommitsAfterItsDeferredWritesWereInDoubt(t *testing.T) {
	cluster, observer := single(t)
	config, proxies := behindProxies(t, cluster)
	ctx, client := Context(t), Connect(t, config)
	currentRevision(t, client)
	tx := Must(client.Begin(ctx, meshstore.TxOptions{}))(t)
	Must(tx.Client().State().Put(ctx, "k", nil))(t)

	proxies[0].LoseAnswers()
	err := ErrorOf(tx.Client().WithDeadline(200*time.Millisecond).State().Get(ctx, "k"))
	Fails(t, err, context.DeadlineExceeded)
	Equal(t, errors.Is(err, meshstore.ErrUnknownOutcome), false)
	proxies[0].Heal()
	Fails(t, ErrorOf(tx.Commit(ctx)), meshstore.ErrRefused)
	Fails(t, ErrorOf(observer.State().Get(ctx, "k")), meshstore.ErrNotFound)
}

func TestAWriteInATransactionKeepsItsOwnFence(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	lease := Must(client.GrantLease(ctx, time.Hour))(t)
	token := Must(pb.NewLockClient(client).Acquire(ctx, &pb.AcquireLockRequest{Name: "job", Lease: lease.ID()}))(t).Token
	tx := Must(client.Begin(ctx, meshstore.TxOptions{}))(t)
	Must(tx.Client().State().Put(ctx, "k", []byte("first")))(t)
	Must(tx.Client().WithFence("job", token).State().Put(ctx, "k", []byte("second")))(t)
	Equal(t, string(Must(tx.Client().State().Get(ctx, "k"))(t).Value), "second")

	Check(t, lease.Revoke(ctx))
	Equal(t, ErrorOf(tx.Commit(ctx)) != nil, true)
	_, err := client.Transact(ctx, func(tx *meshstore.Client) error {
		return ErrorOf(tx.WithFence("job", token).State().Put(ctx, "k", nil))
	})
	Fails(t, err, meshstore.ErrFenced)
	Fails(t, ErrorOf(client.State().Get(ctx, "k")), meshstore.ErrNotFound)
}

func TestAnAcknowledgementCommitsWithDocumentsValuesAndMail(t *testing.T) {
	_, client := single(t)
	ctx, orders, broker := Context(t), client.Mailbox("orders").WithClaim(time.Hour), pb.NewBrokerClient(client)
	Must(broker.RequestCollection(ctx, &pb.RequestCollectionRequest{Collection: "shop.invoices"}))(t)
	Check(t, client.Mailbox("audit").Subscribe(ctx, "billed", meshstore.SubscribeOptions{}))
	post(t, client, "orders", "7")
	delivery := Must(orders.Receive(ctx))(t)
	bill := func(outcome error) error {
		return delivery.Transact(ctx, func(tx *meshstore.DeliveryTx) error {
			Must(pb.NewBrokerClient(tx).Insert(ctx, &pb.InsertRequest{Collection: "shop.invoices", DocumentsJson: []string{`{}`}}))(t)
			Must(pb.NewStorageClient(tx).Increment(ctx, &pb.StorageIncrementRequest{Key: "sold", ByJson: "1"}))(t)
			buffer := []byte("sent")
			tx.Send("audit", buffer)
			copy(buffer, "told")
			tx.Publish("billed", buffer)
			return outcome
		})
	}
	declined := errors.New("declined")
	Equal(t, bill(declined), declined)
	err := delivery.Transact(ctx, func(tx *meshstore.DeliveryTx) error {
		tx.Reply(nil)
		return nil
	})
	Fails(t, err, meshstore.ErrInvalidArgument, "ReplyTo")

	Check(t, bill(nil))
	sold := Must(pb.NewStorageClient(client).Get(ctx, &pb.StorageGetRequest{Key: "sold"}))(t).Entry.Metadata
	messages := Must(client.ListMessages(ctx, meshstore.MessageFilter{To: "audit"}))(t)
	Equal(t, len(messages), 2)
	for _, message := range messages {
		Equal(t, message.Version.ModRevision, sold.ModRevision)
	}
	Fails(t, bill(nil), meshstore.ErrClaimLost)
	Equal(t, Must(orders.Status(ctx))(t).Depth, 0)
	Equal(t, Must(broker.CountDocuments(ctx, &pb.CountDocumentsRequest{Collection: "shop.invoices"}))(t).Count, 1)
	Equal(t, contentsOf(Must(client.Mailbox("audit").TryReceive(ctx, 10))(t)), []string{"sent", "told"})
}

func TestATransactionRepliesToARequestExactlyOnce(t *testing.T) {
	_, client := single(t)
	serve(t, client.Mailbox("back"), meshstore.RunOptions{}, func(ctx context.Context, delivery *meshstore.Delivery) error {
		return delivery.Reply(ctx, []byte("from the back"))
	})
	serve(t, client.Mailbox("front"), meshstore.RunOptions{}, func(ctx context.Context, delivery *meshstore.Delivery) error {
		return delivery.Transact(ctx, func(tx *meshstore.DeliveryTx) error {
			switch string(delivery.Content) {
			case "reply":
				tx.Reply([]byte("from the front"))
			case "relay":
				tx.Relay("back", meshstore.RelayOptions{})
			}
			return nil
		})
	})
	for content, want := range map[string]string{"reply": "from the front", "relay": "from the back", "neither": ""} {
		Equal(t, string(Must(client.Mailbox("shop").Request(Context(t), "front", []byte(content), Patience))(t).Content), want)
	}
}

func TestAnAcknowledgementThatIsRolledBackSettlesNothing(t *testing.T) {
	_, client := single(t)
	mailbox := client.Mailbox("work").WithClaim(time.Hour)
	serve(t, mailbox, meshstore.RunOptions{MaxAttempts: 1}, func(ctx context.Context, delivery *meshstore.Delivery) error {
		return ErrorOf(client.Transact(ctx, func(tx *meshstore.Client) error {
			return fmt.Errorf("acknowledged: %v", tx.Mailbox("work").Ack(ctx, []*meshstore.Delivery{delivery}))
		}))
	})
	post(t, client, "work", "order")
	waitUntilEmpty(t, mailbox)
	Equal(t, Must(mailbox.DeadLetters(Context(t), 0))(t)[0].Reason, "acknowledged: <nil>")
}

func TestAConflictIsNoFailedAttempt(t *testing.T) {
	_, client := single(t)
	read := func(ctx context.Context, state meshstore.Table, key string) meshstore.Record {
		// A failed read shows as a wrong count.
		record, _ := state.Get(ctx, key)
		return record
	}
	for name, count := range map[string]meshstore.Handler{
		"transaction": func(ctx context.Context, delivery *meshstore.Delivery) error {
			return delivery.Transact(ctx, func(tx *meshstore.DeliveryTx) error {
				return ErrorOf(tx.State().Put(ctx, delivery.To, append(read(ctx, tx.State(), delivery.To).Value, '+')))
			})
		},
		"conditions": func(ctx context.Context, delivery *meshstore.Delivery) error {
			state := client.State()
			seen := read(ctx, state, delivery.To)
			return delivery.Ack(ctx, state.IfUnchanged(delivery.To, seen.Version.ModRevision), state.PutOp(delivery.To, append(seen.Value, '+')))
		},
	} {
		const messages = 40
		mailbox := client.Mailbox(name)
		fill(t, client, name, messages)
		serve(t, mailbox, meshstore.RunOptions{Concurrency: 8, MaxAttempts: 1}, count)
		waitUntilEmpty(t, mailbox)
		Equal(t, Must(mailbox.Status(Context(t)))(t).DeadLetters, 0)
		Equal(t, len(read(Context(t), client.State(), name).Value), messages)
	}
}

func TestRepeatsEndWithTheSameConditionsOrTheTimeout(t *testing.T) {
	_, client := single(t)
	var calls atomic.Int32
	hopeless, endless := client.Mailbox("hopeless"), client.Mailbox("endless")
	serve(t, hopeless, meshstore.RunOptions{MaxAttempts: 1}, func(ctx context.Context, delivery *meshstore.Delivery) error {
		calls.Add(1)
		return delivery.Ack(ctx, client.State().IfUnchanged("missing", 9))
	})
	options := meshstore.RunOptions{MaxAttempts: 1, HandlerTimeout: 100 * time.Millisecond}
	serve(t, endless, options, func(context.Context, *meshstore.Delivery) error { return meshstore.ErrConflict })
	post(t, client, "hopeless", "1")
	post(t, client, "endless", "2")
	waitUntilEmpty(t, hopeless)
	waitUntilEmpty(t, endless)
	Equal(t, calls.Load(), 2)
	Equal(t, Must(endless.DeadLetters(Context(t), 0))(t)[0].Reason, "it took longer than 100ms")
}
