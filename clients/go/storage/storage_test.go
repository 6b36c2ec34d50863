package storage_test

import (
	"bytes"
	"context"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
	"meshstore/storage"
)

func start(t *testing.T) (*Cluster, storage.Interface) {
	t.Parallel()
	cluster := Start(t, Options{})
	return cluster, open(t, storage.Config{Meshstore: cluster.Config()})
}

func open(t *testing.T, config storage.Config) storage.Interface {
	store := Must(storage.NewStorage(Context(t), config, nil))(t)
	t.Cleanup(func() { Check(t, store.Close()) })
	return store
}

func TestRecordsInAndOutsideOfATransaction(t *testing.T) {
	cluster, store := start(t)
	checkRecords(t, store)
	other := open(t, storage.Config{Meshstore: cluster.Config(), LogGroup: "other"})
	tx := Must(other.CreateTransaction(Context(t)))(t)
	checkRecords(t, tx)
	Check(t, tx.Commit())
	Equal(t, Must(other.GetLogs(Context(t), 0, 9))(t), []any{"one", "two", "two again"})
}

func checkRecords(t *testing.T, records storage.Records) {
	ctx := Context(t)
	message := &storage.Message{ID: "m", From: "a", To: "b", Content: []byte("hello"), Timestamp: 7}
	Check(t, records.StoreMessage(ctx, message))
	Equal(t, Must(records.GetMessage(ctx, "m"))(t), message)
	Check(t, records.DeleteMessage(ctx, "m"))
	Fails(t, records.DeleteMessage(ctx, "m"), storage.ErrNotFound)
	Equal(t, ErrorOf(records.GetMessage(ctx, "m")).Error(), "message not found: m")

	for _, value := range [][]byte{{0xff, 0}, {}} {
		Check(t, records.StoreState(ctx, "k", value))
		Equal(t, Must(records.GetState(ctx, "k"))(t), value)
	}
	Check(t, records.DeleteState(ctx, "k"))
	Equal(t, ErrorOf(records.GetState(ctx, "k")).Error(), "state not found: k")

	for kind, table := range map[string]struct {
		save   func(context.Context, string, any) error
		get    func(context.Context, string) (any, error)
		delete func(context.Context, string) error
	}{
		"node state": {records.SaveNodeState, records.GetNodeState, records.DeleteNodeState},
		"route":      {records.SaveRoute, records.GetRoute, records.DeleteRoute},
		"config":     {records.SaveConfig, records.GetConfig, records.DeleteConfig},
	} {
		Check(t, table.save(ctx, "k", struct{ Hops []int }{[]int{1}}))
		Equal[any](t, Must(table.get(ctx, "k"))(t), map[string]any{"Hops": []any{1.0}})
		Check(t, table.delete(ctx, "k"))
		Equal(t, ErrorOf(table.get(ctx, "k")).Error(), kind+" not found: k")
		Fails(t, table.delete(ctx, "k"), storage.ErrNotFound)
	}
	Equal(t, Must(records.GetRoutes(ctx))(t), map[string]any{})
	Check(t, records.SaveRoute(ctx, "b", "via a"))
	Equal(t, Must(records.GetRoutes(ctx))(t), map[string]any{"b": "via a"})
	Check(t, records.DeleteRoute(ctx, "b"))

	Check(t, records.AppendLog(ctx, 1, 2, "two"))
	Check(t, records.AppendLog(ctx, 2, 2, "two again"))
	Check(t, records.AppendLog(ctx, 1, 1, "one"))
	Equal[any](t, Must(records.GetLog(ctx, 2))(t), "two again")
	Equal(t, Must(records.GetLogs(ctx, 1, 2))(t), []any{"one", "two", "two again"})
	Equal(t, Must(records.GetLogs(ctx, 1, 0))(t), []any{})
	Fails(t, ErrorOf(records.GetLog(ctx, 3)), storage.ErrNotFound)
}

func TestMistakesAreRefused(t *testing.T) {
	_, store := start(t)
	ctx := Context(t)
	for part, err := range map[string]error{
		"cannot be nil":         store.StoreMessage(ctx, nil),
		"failed to get message": ErrorOf(store.GetMessage(ctx, "")),
		"failed to store state": store.StoreState(ctx, "", nil),
		"as JSON":               store.SaveConfig(ctx, "k", func() {}),
		"cannot be empty":       ErrorOf(store.GetNodeInfo(ctx, "")),
		"storage type: memory":  ErrorOf(storage.NewStorage(ctx, storage.Config{Type: "memory"}, nil)),
		"endpoints":             ErrorOf(storage.NewStorage(ctx, storage.Config{}, nil)),
		"cannot log to a int":   ErrorOf(storage.NewStorage(ctx, storage.Config{}, 7)),
		"client is required":    ErrorOf(storage.NewStorageWithDatabase(ctx, nil, nil)),
		"begin with meshstore":  ErrorOf(storage.ConfigFromConnectionString("postgres://user:pass@localhost/meshdb")),
		"raed":                  ErrorOf(storage.NewStorageWithGlobalConfig(ctx, global{"storage.endpoints": "meshstore://a?raed=1"}, nil)),
	} {
		Fails(t, err, meshstore.ErrInvalidArgument, part)
	}
	Check(t, store.AppendLog(ctx, 1, 1, nil))
	Fails(t, store.AppendLog(ctx, 1, 1, nil), meshstore.ErrRefused)
	Check(t, store.DeleteLogs(ctx, 1, 1))
	Check(t, store.DeleteLogs(ctx, 1, 1))
	Check(t, store.AppendLog(ctx, 1, 1, nil))
}

func TestATransactionIsAllOrNothing(t *testing.T) {
	cluster, store := start(t)
	ctx := Context(t)
	begin := func(store storage.Interface) storage.Transaction {
		tx := Must(store.CreateTransaction(ctx))(t)
		Check(t, tx.StoreMessage(ctx, &storage.Message{ID: "m", From: "a", To: "b"}))
		Check(t, tx.StoreState(ctx, "k", []byte("v")))
		return tx
	}
	Check(t, begin(store).Rollback())

	tx := begin(store)
	Fails(t, ErrorOf(tx.GetState(ctx, "read")), storage.ErrNotFound)
	Check(t, store.StoreState(ctx, "read", nil))
	Fails(t, tx.Commit(), meshstore.ErrTransactionAborted)

	tx = begin(open(t, storage.Config{Meshstore: cluster.Config(), Transactions: meshstore.TxOptions{Timeout: 3 * time.Second}}))
	Eventually(t, "its time is over", func() bool { return ErrorOf(tx.GetState(ctx, "k")) != nil })
	Fails(t, tx.Commit(), meshstore.ErrTransactionAborted)

	tx = begin(store)
	Fails(t, ErrorOf(store.GetMessage(ctx, "m")), storage.ErrNotFound)
	Check(t, tx.Commit())
	Check(t, tx.Rollback())
	Equal(t, Must(store.GetState(ctx, "k"))(t), []byte("v"))
	Equal(t, Must(store.GetMessage(ctx, "m"))(t).To, "b")
}

func TestTopology(t *testing.T) {
	cluster, store := start(t)
	ctx, client := Context(t), store.Client()
	Equal(t, Must(store.GetLocalIdentity(ctx))(t), nil)
	Equal(t, Must(store.GetMeshInfo(ctx))(t), nil)

	ApplyMesh(t, client, MeshSpec("first", []string{"a", "b"}, Route("a", "b", 7)))
	a, b := Node(t, client, "a").NodeId, Node(t, client, "b").NodeId
	mesh := Must(store.GetMeshInfo(ctx))(t)
	Equal(t, []any{mesh.MeshName, mesh.AllowJoin, mesh.Created.Year() > 2000}, []any{"first", true, true})
	node := Must(store.GetNodeInfo(ctx, a))(t)
	Equal(t, []any{node.NodeName, node.IPAddress, node.Port, node.RegionID == nil}, []any{"a", "node.example", 8443, true})
	Equal(t, Must(store.GetNodeInfo(ctx, "node_00000000000000000000000000"))(t), nil)
	routes := Must(store.GetRoutesForNode(ctx, a))(t)
	Equal(t, []any{len(routes), routes[0].TargetNodeID, routes[0].RouteCost, routes[0].Created.Year() > 2000}, []any{1, b, 7, true})
	Equal(t, len(Must(store.GetRoutesForNode(ctx, b))(t)), 0)

	ApplyMesh(t, client, MeshSpec("second", []string{"c"}))
	Fails(t, ErrorOf(store.GetMeshInfo(ctx)), meshstore.ErrInvalidArgument, "Config.Node")
	Must(pb.NewTopologyClient(client).SetLocalIdentity(ctx, &pb.SetLocalIdentityRequest{StorageNodeId: 1, NodeId: b}))(t)
	Equal(t, Must(store.GetLocalIdentity(ctx))(t).IdentityID, b)
	Equal(t, Must(store.GetMeshInfo(ctx))(t).MeshName, "first")

	c := open(t, storage.Config{Meshstore: cluster.Config(), Node: "c"})
	Equal(t, Must(c.GetLocalIdentity(ctx))(t).IdentityID, Node(t, client, "c").NodeId)
	Equal(t, Must(c.GetMeshInfo(ctx))(t).MeshName, "second")
	Check(t, c.AppendLog(ctx, 1, 1, "own"))
	Equal(t, string(Must(client.Log("c").Get(ctx, 1))(t).Entry), `"own"`)
}

func TestBackup(t *testing.T) {
	cluster, store := start(t)
	ctx, path := Context(t), filepath.Join(t.TempDir(), "today.backup")
	large := &storage.Message{ID: "m", From: "a", To: "b", Content: bytes.Repeat([]byte("large"), 1<<20)}
	Check(t, store.StoreMessage(ctx, large))
	Equal(t, bytes.Equal(Must(store.GetMessage(ctx, "m"))(t).Content, large.Content), true)

	Check(t, store.CreateBackup(ctx, path))
	cluster.Command("backup", "verify", path)
	Fails(t, store.CreateBackup(ctx, path), fs.ErrExist)
	Equal(t, len(Must(os.ReadDir(filepath.Dir(path)))(t)), 1)
	Fails(t, store.RestoreFromBackup(ctx, path), meshstore.ErrRefused, "meshstore backup restore "+path)
}

type global map[string]string

func (g global) Get(key string) string { return g[key] }

func TestConfigFromGlobalOverridesTheEnvironment(t *testing.T) {
	for name, value := range map[string]string{"ENDPOINTS": "a:1", "CA": "ca", "CERT": "", "KEY": "", "TOKEN": "t", "TOKEN_FILE": ""} {
		t.Setenv("MESHSTORE_"+name, value)
	}
	want := storage.Config{Type: "meshstore", Meshstore: meshstore.Config{Endpoints: []string{"a:1"}, CAFile: "ca", Token: "t"}}
	Equal(t, storage.ConfigFromGlobal(nil), want)
	Equal(t, storage.ConfigFromGlobal((*global)(nil)), want)

	Equal(t, storage.ConfigFromGlobal(global{
		"storage.type": "postgres", "storage.endpoints": "meshstore://b?deadline=1s", "storage.cert": "cert", "storage.key": "key",
		"storage.token_file": "file", "storage.node": "n", "storage.log_group": "g",
	}), storage.Config{Type: "postgres", Node: "n", LogGroup: "g", Meshstore: meshstore.Config{
		Endpoints: []string{"b:7401"}, Deadline: time.Second, CAFile: "ca", CertFile: "cert", KeyFile: "key", TokenFile: "file",
	}})
}

func TestFailuresAreLoggedAndAGivenClientStaysOpen(t *testing.T) {
	cluster, _ := start(t)
	ctx, client := Context(t), cluster.Client()
	var logged strings.Builder
	store := Must(storage.NewStorageWithDatabase(ctx, client, log.New(&logged, "", 0)))(t)
	Fails(t, ErrorOf(store.GetState(ctx, "none")), storage.ErrNotFound)
	err := store.StoreState(ctx, "", nil)
	Check(t, store.Close())
	Check(t, store.Close())
	Equal(t, logged.String(), "mesh storage opened at "+cluster.Address(1)+"\n"+err.Error()+"\nmesh storage closed\n")
	Must(client.State().Put(ctx, "k", nil))(t)
}

func TestLoggersOfZapOverTLS(t *testing.T) {
	t.Parallel()
	if exec.Command("go", "list", "go.uber.org/zap").Run() != nil {
		t.Skip("zap is not in the workspace; clients/go/check puts it there")
	}
	output := Start(t, Options{TLS: true}).RunProgram(Build(t, "./testdata/withzap"))
	for _, line := range []string{`{"level":"info","msg":"mesh storage opened`, `{"level":"error","msg":"failed to save route \"100%\": `} {
		if strings.Count(output, line) != 2 {
			t.Errorf("%s is not twice in:\n%s", line, output)
		}
	}
}
