package meshstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

func TestTables(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	for _, table := range []meshstore.Table{client.State(), client.NodeStates(), client.Routes(), client.Config()} {
		watch := Must(table.Watch(ctx, "a/", meshstore.Now()))(t)
		created := Must(table.PutJSON(ctx, "a/1", map[string]int{"n": 1}))(t)
		changed := Must(table.Put(ctx, "a/1", []byte(`{"n": 2}`)))(t)
		Must(client.Apply(ctx, table.PutJSONOp("a/2", 3), table.PutOp("b", []byte("4")), table.IfUnchanged("a/1", changed)))(t)
		Fails(t, ErrorOf(client.Apply(ctx, table.DeleteOp("b"), table.IfUnchanged("a/1", created))), meshstore.ErrConditionFailed)

		record := Must(table.Get(ctx, "a/1"))(t)
		var decoded struct{ N int }
		Check(t, record.Decode(&decoded))
		Equal(t, decoded.N, 2)
		Equal(t, []uint64{record.Version.Number, record.Version.CreateRevision, record.Version.ModRevision}, []uint64{2, created, changed})
		Equal(t, keysOf(Must(table.List(ctx, ""))(t)), []string{"a/1", "a/2", "b"})
		Equal(t, Must(table.List(ctx, "a/1"))(t), []meshstore.Record{record})

		Must(table.Delete(ctx, "a/1"))(t)
		Fails(t, ErrorOf(table.Get(ctx, "a/1")), meshstore.ErrNotFound, "a/1")
		Fails(t, ErrorOf(table.Delete(ctx, "a/1")), meshstore.ErrNotFound, "a/1")

		Equal(t, Next(t, watch.Events()).Revision, created)
		Equal(t, Next(t, watch.Events()).Changes[0].Now, &record)
		Equal(t, len(Next(t, watch.Events()).Changes), 1)
		Equal(t, Next(t, watch.Events()).Changes, []meshstore.Change[meshstore.Record]{{Key: "a/1", Before: &record}})
		watch.Close()
		Check(t, watch.Err())
	}
}

func TestAnEmptyNameNeverMeansAllMailboxes(t *testing.T) {
	_, client := single(t)
	ctx, limited := Context(t), meshstore.MailboxSettings{MaxMessages: 1}
	Fails(t, client.Mailbox("").Configure(ctx, limited), meshstore.ErrInvalidArgument, "ConfigureMailboxes")
	Fails(t, ErrorOf(client.Mailbox("").Subscriptions(ctx)), meshstore.ErrInvalidArgument, "Client.Subscriptions")
	Equal(t, Must(client.Mailbox("any").Status(ctx))(t).Settings.MaxMessages, 0)
	Check(t, client.ConfigureMailboxes(ctx, limited))
	Equal(t, Must(client.Mailbox("any").Status(ctx))(t).Settings.MaxMessages, 1)
}

func TestSettingsChangeSeparatelyAndDroppingIsAChoice(t *testing.T) {
	_, client := single(t)
	ctx, mailbox := Context(t), client.Mailbox("billing")
	for _, step := range []struct{ change, result meshstore.MailboxSettings }{
		{meshstore.MailboxSettings{MaxMessages: 2}, meshstore.MailboxSettings{MaxMessages: 2, RefuseWhenFull: true}},
		{meshstore.MailboxSettings{DropOldest: true}, meshstore.MailboxSettings{MaxMessages: 2, DropOldest: true}},
		{meshstore.MailboxSettings{MaxDeliveries: 3}, meshstore.MailboxSettings{MaxMessages: 2, DropOldest: true, MaxDeliveries: 3}},
		{meshstore.MailboxSettings{}, meshstore.MailboxSettings{}},
	} {
		Check(t, mailbox.Configure(ctx, step.change))
		Equal(t, Must(mailbox.Status(ctx))(t).Settings, step.result)
	}
	both := meshstore.MailboxSettings{RefuseWhenFull: true, DropOldest: true}
	Fails(t, mailbox.Configure(ctx, both), meshstore.ErrInvalidArgument, "DropOldest")
}

func TestBadInputGetsAClearError(t *testing.T) {
	_, client := single(t)
	ctx, state := Context(t), client.State()
	var noContext context.Context
	for part, err := range map[string]error{
		"key":                ErrorOf(state.Put(ctx, "", nil)),
		"UTF-8":              ErrorOf(state.Get(ctx, "\xff")),
		"must be UTF-8":      ErrorOf(state.Watch(ctx, "\xff", meshstore.Now())),
		"1048576":            ErrorOf(state.Put(ctx, "k", make([]byte, 1<<20+1))),
		"at most 4259840":    ErrorOf(state.Put(ctx, "k", make([]byte, 5<<20))),
		"JSON":               ErrorOf(client.Routes().Put(ctx, "k", []byte("{"))),
		"as JSON":            ErrorOf(state.PutJSON(ctx, "k", math.NaN())),
		"64 MiB":             ErrorOf(client.StoreMessage(ctx, meshstore.Message{Content: make([]byte, 64<<20+1)})),
		"is empty":           ErrorOf(client.Apply(ctx, meshstore.Op{})),
		"limit":              ErrorOf(client.ListMessages(ctx, meshstore.MessageFilter{Limit: -1})),
		"deadline":           ErrorOf(client.WithDeadline(0).State().Get(ctx, "k")),
		"host:port":          ErrorOf(client.At("nowhere").State().Get(ctx, "k")),
		"context":            ErrorOf(state.Get(noContext, "k")),
		"negative":           ErrorOf(client.GrantLease(ctx, -time.Second)),
		"ttl":                ErrorOf(client.GrantLease(ctx, time.Millisecond)),
		"after_revision":     ErrorOf(state.Watch(ctx, "", meshstore.After(1<<40))),
		"must name a target": ErrorOf(client.Watch(ctx, nil, meshstore.Now())),
		"attempt":            ErrorOf(pb.NewMeshClient(client).PutState(ctx, &pb.PutStateRequest{Attempt: &pb.Attempt{}, Key: "k"})),
		"invalid key":        ErrorOf(pb.NewMeshClient(client).GetState(ctx, nil)),
		"no call":            client.Invoke(ctx, "/other.Service/Call", nil, nil),
		"takes a":            client.Invoke(ctx, "/meshstore.v1.Mesh/GetState", "k", nil),
	} {
		Fails(t, err, meshstore.ErrInvalidArgument, part)
		Equal(t, errors.Is(err, meshstore.ErrUnknownOutcome), false)
	}
}

func TestErrorsHaveDetailsAndCodes(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	_, err := client.Routes().Get(ctx, "nowhere")
	var details *meshstore.Error
	Equal(t, errors.As(err, &details), true)
	Equal(t, []string{details.Resource, details.Name}, []string{"route", "nowhere"})
	Equal(t, status.Code(err), codes.NotFound)
	Equal(t, errors.As(ErrorOf(client.State().Put(ctx, "", nil)), &details), true)
	Equal(t, details.Field, "key")

	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	_, err = client.State().Put(cancelled, "k", nil)
	Fails(t, err, context.Canceled)
	Equal(t, errors.Is(err, meshstore.ErrUnknownOutcome), false)

	Must(pb.NewStorageClient(client).CreateNamespace(ctx, &pb.CreateNamespaceRequest{Name: "n", Settings: &pb.NamespaceSettings{MaxEntries: 1}}))(t)
	set := func(key string) error {
		value := &pb.SetValue{Key: key, Value: &pb.StorageValue{Value: &pb.StorageValue_Json{Json: "1"}}}
		return ErrorOf(pb.NewStorageClient(client).Set(ctx, &pb.StorageSetRequest{Namespace: "n", Set: value}))
	}
	Check(t, set("a"))
	Fails(t, set("b"), meshstore.ErrFull)
	Fails(t, set("b"), meshstore.ErrResourceExhausted)
}

// This test runs alone, since it looks at all goroutines.
func TestCloseEndsEverything(t *testing.T) {
	cluster, ctx := Start(t, Options{}), Context(t)
	client := cluster.Client()
	watch := Must(client.State().Watch(ctx, "", meshstore.Now()))(t)
	lease := Must(client.GrantLease(ctx, time.Minute))(t)
	Check(t, client.Close())
	Check(t, client.Close())

	Next(t, watch.Events())
	Fails(t, watch.Err(), meshstore.ErrClosed)
	Next(t, lease.Done())
	Fails(t, lease.Err(), meshstore.ErrClosed)
	Fails(t, ErrorOf(client.State().Put(ctx, "k", nil)), meshstore.ErrClosed)
	Eventually(t, "the goroutines of the client have ended", func() bool {
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		return !bytes.Contains(stacks, []byte("\nmeshstore.")) && !bytes.Contains(stacks, []byte("google.golang.org/grpc"))
	})
	Equal(t, Must(pb.NewClusterClient(cluster.Client()).Status(ctx, &pb.StatusRequest{}))(t).Sessions, 0)
}

func TestGeneratedClientsUseTheClient(t *testing.T) {
	_, client := single(t)
	ctx, broker := Context(t), pb.NewBrokerClient(client)
	Must(broker.RequestCollection(ctx, &pb.RequestCollectionRequest{Collection: "shop.orders"}))(t)
	documents := &pb.WatchRequest{What: &pb.WatchRequest_Documents{Documents: &pb.WatchDocuments{Collection: "shop.orders"}}}
	watch := Must(client.Watch(ctx, documents, meshstore.Now()))(t)

	insert := &pb.InsertRequest{Collection: "shop.orders", DocumentsJson: []string{`{"_id": "1"}`}}
	Must(broker.Insert(ctx, insert))(t)
	Equal(t, insert.Attempt, nil)
	Fails(t, ErrorOf(broker.Insert(ctx, insert)), meshstore.ErrAlreadyExists)
	Equal(t, Next(t, watch.Events()).Changes[0].GetDocument().Id, "1")

	var headers metadata.MD
	Equal(t, Must(broker.CountDocuments(ctx, &pb.CountDocumentsRequest{Collection: "shop.orders"}, grpc.Header(&headers)))(t).Count, 1)
	Equal(t, len(headers["content-type"]), 1)

	stream := Must(pb.NewMeshClient(client).ReadLargeMessage(ctx, &pb.ReadLargeMessageRequest{Id: "none"}))(t)
	Fails(t, ErrorOf(stream.Recv()), meshstore.ErrNotFound)
}

func TestMessagesOfAnySize(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	for i, size := range []int{0, 1 << 20, 1<<20 + 1, 5<<20 + 17} {
		message := meshstore.Message{ID: strconv.Itoa(i), From: "a", To: "b", Content: randomBytes(size), Timestamp: int64(10 - i)}
		revision := Must(client.StoreMessage(ctx, message))(t)
		stored := Must(client.GetMessage(ctx, message.ID))(t)
		Equal(t, bytes.Equal(stored.Content, message.Content), true)
		Equal(t, []any{stored.From, stored.To, stored.Timestamp, stored.Size, stored.Version.ModRevision},
			[]any{"a", "b", message.Timestamp, size, revision})
	}
	listed := Must(client.ListMessages(ctx, meshstore.MessageFilter{From: "a", To: "b", Since: 8, Until: 11, Limit: 2}))(t)
	Equal(t, []any{len(listed), listed[0].ID, listed[0].Size, len(listed[0].Content), listed[1].ID}, []any{2, "2", 1<<20 + 1, 0, "1"})
	Equal(t, len(Must(client.ListMessages(ctx, meshstore.MessageFilter{To: "a"}))(t)), 0)

	Must(client.Transact(ctx, func(tx *meshstore.Client) error {
		Equal(t, len(Must(tx.GetMessage(ctx, "3"))(t).Content), 5<<20+17)
		return ErrorOf(tx.DeleteMessage(ctx, "3"))
	}))(t)
	Fails(t, ErrorOf(client.GetMessage(ctx, "3")), meshstore.ErrNotFound)
}

func TestLog(t *testing.T) {
	_, client := single(t)
	ctx, log := Context(t), client.Log("group")
	const entries = 4300
	for first := 0; first < entries; first += 860 {
		request := &pb.TransactRequest{}
		for index := first; index < first+860; index++ {
			entry := &pb.AppendedEntry{Group: "group", Term: 1, Index: uint64(index), EntryJson: strconv.Itoa(index)}
			request.Changes = append(request.Changes, &pb.Change{Change: &pb.Change_AppendEntry{AppendEntry: entry}})
		}
		Must(pb.NewMeshClient(client).Transact(ctx, request))(t)
	}
	Must(log.Append(ctx, 2, 5, "newer"))(t)
	Fails(t, ErrorOf(log.Append(ctx, 2, 5, "again")), meshstore.ErrRefused)
	Equal(t, Must(log.Get(ctx, 5))(t), meshstore.LogEntry{Term: 2, Index: 5, Entry: []byte(`"newer"`)})

	count := func(first, last uint64) int { return len(Must(log.List(ctx, first, last))(t)) }
	Equal(t, []int{count(0, 0), count(1, 0), count(4, 5), count(0, math.MaxUint64)}, []int{1, 0, 3, entries + 1})
	Check(t, log.Delete(ctx, 1, 0))
	Check(t, log.Delete(ctx, 0, 0))
	Equal(t, []int{count(0, 0), count(1, 4)}, []int{0, 4})
	Check(t, log.Delete(ctx, 2, entries-2))
	Equal(t, []int{count(0, math.MaxUint64), count(1, 1), count(entries-1, entries-1)}, []int{2, 1, 1})
}

func TestTransactionsLoseNoUpdate(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	inParallel(t, 8, func(int) error {
		return ErrorOf(client.Transact(ctx, func(tx *meshstore.Client) error {
			record, err := tx.State().Get(ctx, "count")
			if err != nil && !errors.Is(err, meshstore.ErrNotFound) {
				return err
			}
			return ErrorOf(tx.State().Put(ctx, "count", append(record.Value, '+')))
		}))
	})()
	Equal(t, string(Must(client.State().Get(ctx, "count"))(t).Value), "++++++++")

	for options, want := range map[meshstore.TxOptions]error{{}: meshstore.ErrTransactionAborted, {ReadCommitted: true}: nil} {
		tx := Must(client.Begin(ctx, options))(t)
		Must(tx.Client().State().Get(ctx, "count"))(t)
		Must(client.State().Put(ctx, "count", nil))(t)
		Must(tx.Client().Config().PutJSON(ctx, "other", 1))(t)
		Equal(t, keysOf(Must(tx.Client().Config().List(ctx, ""))(t)), []string{"other"})
		Fails(t, ErrorOf(tx.Commit(ctx)), want)
	}
}

func TestAFailedWritePreventsTheCommit(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	for part, fail := range map[string]func(tx *meshstore.Client) error{
		"key":     func(tx *meshstore.Client) error { return ErrorOf(tx.State().Delete(ctx, "")) },
		"as JSON": func(tx *meshstore.Client) error { return ErrorOf(tx.Routes().PutJSON(ctx, "r", math.NaN())) },
		"1 MiB": func(tx *meshstore.Client) error {
			return ErrorOf(tx.StoreMessage(ctx, meshstore.Message{ID: "m", From: "a", To: "b", Content: make([]byte, 2<<20)}))
		},
	} {
		tx := Must(client.Begin(ctx, meshstore.TxOptions{}))(t)
		Must(tx.Client().State().Put(ctx, "k", nil))(t)
		Fails(t, fail(tx.Client()), meshstore.ErrInvalidArgument)
		Fails(t, ErrorOf(tx.Commit(ctx)), meshstore.ErrRefused, part)
		Fails(t, ErrorOf(tx.Commit(ctx)), meshstore.ErrClosed)
		Fails(t, ErrorOf(tx.Client().State().Put(ctx, "k", nil)), meshstore.ErrClosed)
		Fails(t, ErrorOf(client.State().Get(ctx, "k")), meshstore.ErrNotFound)
	}
	Must(client.Transact(ctx, func(tx *meshstore.Client) error {
		Fails(t, ErrorOf(tx.State().Delete(ctx, "none")), meshstore.ErrNotFound)
		return ErrorOf(tx.State().Put(ctx, "k", nil))
	}))(t)
	Must(client.State().Get(ctx, "k"))(t)
}

func TestAFenceStopsAFormerHolder(t *testing.T) {
	_, client := single(t)
	ctx := Context(t)
	lease := Must(client.GrantLease(ctx, time.Minute))(t)
	token := Must(pb.NewLockClient(client).Acquire(ctx, &pb.AcquireLockRequest{Name: "job", Lease: lease.ID()}))(t).Token
	holder := client.WithFence("job", token)
	large := meshstore.Message{ID: "m", From: "a", To: "b", Content: make([]byte, 2<<20)}
	Must(holder.WithLease(lease.ID()).State().Put(ctx, "k", nil))(t)
	Must(holder.State().Get(ctx, "k"))(t)

	Check(t, lease.Revoke(ctx))
	Check(t, lease.Revoke(ctx))
	Fails(t, lease.Err(), meshstore.ErrClosed)
	Fails(t, ErrorOf(holder.State().Get(ctx, "k")), meshstore.ErrNotFound)
	Fails(t, ErrorOf(holder.State().Put(ctx, "k", nil)), meshstore.ErrFenced)
	Fails(t, ErrorOf(holder.StoreMessage(ctx, large)), meshstore.ErrFenced)
}

func TestManyWatchesAndCallsShareAClient(t *testing.T) {
	cluster, _ := single(t)
	ctx := Context(t)
	config, proxies := behindProxies(t, cluster)
	config.Connections, config.DisableStreaming = 3, true
	client := Connect(t, config)
	inParallel(t, 300, func(i int) error { return ErrorOf(client.State().Put(ctx, fmt.Sprint("k", i), nil)) })()
	Equal(t, proxies[0].Connections(), 3)

	// A node allows 64 watches and 100 calls on a connection.
	var watches []*meshstore.Watch[meshstore.Change[meshstore.Record]]
	for i := 0; i < 150; i++ {
		watches = append(watches, Must(client.State().Watch(ctx, "w", meshstore.Now()))(t))
	}
	revision := Must(client.State().Put(ctx, "w", nil))(t)
	for _, watch := range watches {
		Equal(t, Next(t, watch.Events()).Revision, revision)
	}
}
