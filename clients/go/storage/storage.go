// Package storage is mesh storage behind one interface: messages, state, node states, a consensus log, routes and configuration.
// A mesh service that uses this interface over PostgreSQL moves to meshstore by changing its import and its Config.
//
//	store, err := storage.NewStorage(ctx, storage.ConfigFromGlobal(nil), logger)
//	if err != nil {
//		return err
//	}
//	defer store.Close()
//	err = store.StoreState(ctx, "phase", []byte("ready"))
//
// All programs that use a cluster see the same records. Errors match those of the package meshstore with errors.Is.
package storage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"meshstore"
)

// ErrNotFound matches the error for a record that does not exist.
var ErrNotFound = meshstore.ErrNotFound

// Message is a message from one node to another. ID, From and To are 1 to 255 bytes long, and Content is at most 64 MiB.
type Message struct {
	ID        string `json:"id"`
	From      string `json:"from"`
	To        string `json:"to"`
	Content   []byte `json:"content"`
	Timestamp int64  `json:"timestamp"`
}

// Records are the operations that the storage and its transactions share.
//
// Store and Save create or overwrite. Get and Delete fail with ErrNotFound if there is no such record. Values of the type any are
// written with json.Marshal, and decoded by json.Unmarshal into maps, slices, strings, float64 and bool. An integer beyond 2^53 is
// decoded as a json.Number.
type Records interface {
	StoreMessage(ctx context.Context, message *Message) error
	GetMessage(ctx context.Context, id string) (*Message, error)
	DeleteMessage(ctx context.Context, id string) error

	StoreState(ctx context.Context, key string, value []byte) error
	GetState(ctx context.Context, key string) ([]byte, error)
	DeleteState(ctx context.Context, key string) error

	SaveNodeState(ctx context.Context, nodeID string, state any) error
	GetNodeState(ctx context.Context, nodeID string) (any, error)
	DeleteNodeState(ctx context.Context, nodeID string) error

	// AppendLog fails with meshstore.ErrRefused if the log has an entry with this term and index.
	AppendLog(ctx context.Context, term, index uint64, entry any) error
	// GetLog returns the entry with the highest term at this index.
	GetLog(ctx context.Context, index uint64) (any, error)
	// GetLogs returns the entries from start to end inclusive, ordered by index, then term.
	GetLogs(ctx context.Context, start, end uint64) ([]any, error)

	SaveRoute(ctx context.Context, destination string, route any) error
	GetRoute(ctx context.Context, destination string) (any, error)
	// GetRoutes returns all routes, keyed by destination.
	GetRoutes(ctx context.Context) (map[string]any, error)
	DeleteRoute(ctx context.Context, destination string) error

	SaveConfig(ctx context.Context, key string, value any) error
	GetConfig(ctx context.Context, key string) (any, error)
	DeleteConfig(ctx context.Context, key string) error
}

// Interface is the storage. It is safe for concurrent use.
type Interface interface {
	Records

	// DeleteLogs deletes the entries from start to end inclusive. It is not an error if there are none.
	DeleteLogs(ctx context.Context, start, end uint64) error

	// GetLocalIdentity returns the topology node that this application runs as (see Config.Node), or nil if there is none.
	GetLocalIdentity(ctx context.Context) (*LocalIdentity, error)
	// GetMeshInfo returns the mesh of the local node. If there is no local node, it returns the only mesh of the cluster, or nil if
	// there is none.
	GetMeshInfo(ctx context.Context) (*MeshInfo, error)
	// GetNodeInfo returns a node of the topology, or nil if there is none with this id.
	GetNodeInfo(ctx context.Context, nodeID string) (*NodeInfo, error)
	// GetRoutesForNode returns the routes of the topology whose source is this node.
	GetRoutesForNode(ctx context.Context, nodeID string) ([]*RouteInfo, error)

	// CreateTransaction begins a transaction. Its Commit uses this context.
	CreateTransaction(ctx context.Context) (Transaction, error)

	// CreateBackup writes a backup of the whole cluster to a new file. It needs the permission "admin cluster".
	CreateBackup(ctx context.Context, path string) error
	// RestoreFromBackup always fails with meshstore.ErrRefused, and names the command to run. Restoring creates a new cluster, so a
	// client of the running cluster cannot do it.
	RestoreFromBackup(ctx context.Context, path string) error

	// Client returns the underlying client, for mailboxes, watches and engines.
	Client() *meshstore.Client
	// Close closes the connections, unless they were given to NewStorageWithDatabase. It is idempotent.
	Close() error
}

// Transaction applies its writes atomically. Its reads see its own writes. Its messages are limited to 1 MiB each.
type Transaction interface {
	Records

	// Commit fails with meshstore.ErrTransactionAborted if data that the transaction read was modified concurrently, if it timed
	// out, or if the leader was lost. In that case nothing is written; retry the transaction.
	Commit() error
	// Rollback does nothing if the transaction has ended, so it can be deferred.
	Rollback() error
}

type store struct {
	records
	config     Config
	ownsClient bool
	closing    sync.Once
}

// NewStorage connects to a cluster, and returns as soon as a node has responded. The context applies only to this call.
func NewStorage(ctx context.Context, config Config, logger Logger) (Interface, error) {
	log, err := adaptLogger(logger)
	if err == nil {
		err = config.check()
	}
	if err != nil {
		return nil, err
	}
	client, err := meshstore.ConnectConfig(ctx, config.Meshstore)
	if err != nil {
		return nil, fmt.Errorf("failed to open the storage: %w", err)
	}
	opened := newStore(client, config, log)
	opened.ownsClient = true
	return opened, nil
}

// NewStorageWithGlobalConfig is NewStorage with ConfigFromGlobal.
func NewStorageWithGlobalConfig(ctx context.Context, global GlobalConfig, logger Logger) (Interface, error) {
	return NewStorage(ctx, ConfigFromGlobal(global), logger)
}

// NewStorageWithDatabase returns a storage that uses the connections of a client, with the defaults of Config. It sends no request.
func NewStorageWithDatabase(_ context.Context, client *meshstore.Client, logger Logger) (Interface, error) {
	if client == nil {
		return nil, invalid("client", "a client is required; make one with meshstore.Connect")
	}
	log, err := adaptLogger(logger)
	if err != nil {
		return nil, err
	}
	return newStore(client, Config{}, log), nil
}

func newStore(client *meshstore.Client, config Config, log logger) *store {
	log.info("mesh storage opened at " + strings.Join(client.Endpoints(), ","))
	return &store{records: records{client: client, logGroup: config.logGroup(), log: log}, config: config}
}

func (s *store) Client() *meshstore.Client { return s.client }

func (s *store) Close() (err error) {
	s.closing.Do(func() {
		if s.ownsClient {
			err = s.client.Close()
		}
		s.log.info("mesh storage closed")
	})
	return err
}

func (s *store) DeleteLogs(ctx context.Context, start, end uint64) error {
	return s.report(s.client.Log(s.logGroup).Delete(ctx, start, end), "delete log entries %d to %d", start, end)
}

type transaction struct {
	records
	ctx context.Context
	tx  *meshstore.Tx
}

func (s *store) CreateTransaction(ctx context.Context) (Transaction, error) {
	tx, err := s.client.Begin(ctx, s.config.Transactions)
	if err != nil {
		return nil, s.report(err, "begin a transaction")
	}
	return &transaction{records: records{client: tx.Client(), logGroup: s.logGroup, log: s.log}, ctx: ctx, tx: tx}, nil
}

func (t *transaction) Commit() error {
	_, err := t.tx.Commit(t.ctx)
	return t.report(err, "commit the transaction")
}

func (t *transaction) Rollback() error {
	return t.report(t.tx.Rollback(), "roll back the transaction")
}

// report logs an error and wraps it with the attempted action. A missing record is an expected result, so that error is returned
// unchanged.
func (r *records) report(err error, action string, arguments ...any) error {
	if err == nil || errors.Is(err, ErrNotFound) {
		return err
	}
	err = fmt.Errorf("failed to %s: %w", fmt.Sprintf(action, arguments...), err)
	r.log.error(err.Error())
	return err
}
