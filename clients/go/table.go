package meshstore

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"time"

	pb "meshstore/meshstorev1"
)

// Version says when a record or a message was written, and how many times.
type Version struct {
	// Number starts at 1 and is incremented by each subsequent write.
	Number uint64
	// CreateRevision and ModRevision are the revisions of the store that created it and that last wrote it.
	CreateRevision, ModRevision uint64
	// Created and Updated come from the leader's clock.
	Created, Updated time.Time
}

func versionFrom(version *pb.Version) Version {
	return Version{
		Number:         version.GetVersion(),
		CreateRevision: version.GetCreateRevision(),
		ModRevision:    version.GetModRevision(),
		Created:        time.UnixMilli(int64(version.GetCreatedAtMs())),
		Updated:        time.UnixMilli(int64(version.GetUpdatedAtMs())),
	}
}

// Record is a value of a Table.
type Record struct {
	Key     string
	Value   []byte
	Version Version
}

// Decode decodes the value as JSON, like json.Unmarshal. Into an any, a map[string]any or an []any, it decodes an integer beyond
// 2^53 as a json.Number, since a float64 would round it.
func (r Record) Decode(into any) error { return decodeJSON(r.Value, into) }

func stateRecord(stored *pb.GetStateResponse) Record {
	return Record{stored.GetKey(), stored.GetValue(), versionFrom(stored.GetVersion())}
}

func nodeStateRecord(stored *pb.GetNodeStateResponse) Record {
	return Record{stored.GetNodeId(), []byte(stored.GetStateJson()), versionFrom(stored.GetVersion())}
}

func routeRecord(stored *pb.GetRouteResponse) Record {
	return Record{stored.GetDestination(), []byte(stored.GetRouteJson()), versionFrom(stored.GetVersion())}
}

func configRecord(stored *pb.GetConfigResponse) Record {
	return Record{stored.GetKey(), []byte(stored.GetValueJson()), versionFrom(stored.GetVersion())}
}

// Table is one of the four maps of mesh storage. Values are limited to 1 MiB, or 56 KiB with a lease. Writes return the revision of
// the store that contains them.
type Table struct {
	client *Client
	kind   tableKind
}

type tableKind int

const (
	stateTable tableKind = iota
	nodeStateTable
	routeTable
	configTable
)

// State is shared state: any bytes by key.
func (c *Client) State() Table { return Table{c, stateTable} }

// NodeStates is the runtime state of mesh nodes: JSON by node.
func (c *Client) NodeStates() Table { return Table{c, nodeStateTable} }

// Routes is the routing table: JSON by destination.
func (c *Client) Routes() Table { return Table{c, routeTable} }

// Config is the runtime configuration: JSON by key.
func (c *Client) Config() Table { return Table{c, configTable} }

// Put creates or overwrites a record. Except in State, the value must be JSON.
func (t Table) Put(ctx context.Context, key string, value []byte) (revision uint64, err error) {
	mesh, lease := pb.NewMeshClient(t.client), t.client.lease
	var written *pb.WriteResponse
	switch t.kind {
	case stateTable:
		written, err = mesh.PutState(ctx, &pb.PutStateRequest{Key: key, Value: value, Lease: lease})
	case nodeStateTable:
		written, err = mesh.SaveNodeState(ctx, &pb.SaveNodeStateRequest{NodeId: key, StateJson: string(value), Lease: lease})
	case routeTable:
		written, err = mesh.SaveRoute(ctx, &pb.SaveRouteRequest{Destination: key, RouteJson: string(value), Lease: lease})
	case configTable:
		written, err = mesh.SaveConfig(ctx, &pb.SaveConfigRequest{Key: key, ValueJson: string(value), Lease: lease})
	}
	return written.GetRevision(), err
}

// PutJSON encodes a value with json.Marshal, and puts it. For a struct it first reads the record, and keeps the stored fields that
// the struct lacks. To remove those, use Put.
func (t Table) PutJSON(ctx context.Context, key string, value any) (revision uint64, err error) {
	encoded, err := encodeJSON("value", value)
	if err == nil {
		encoded, err = t.withStoredFields(ctx, key, reflect.TypeOf(value), encoded)
	}
	if err != nil {
		return 0, t.client.failedWrite(err)
	}
	return t.Put(ctx, key, encoded)
}

// withStoredFields adds to the JSON of a value what its type lacks of the stored record.
func (t Table) withStoredFields(ctx context.Context, key string, kind reflect.Type, encoded []byte) ([]byte, error) {
	if !hasStructs(kind) {
		return encoded, nil
	}
	t.client = t.client.WithRead(Linearizable())
	stored, err := t.Get(ctx, key)
	if errors.Is(err, ErrNotFound) {
		return encoded, nil
	}
	if err != nil {
		return nil, err
	}
	return writeBack(kind, stored.Value, encoded)
}

// Get reads a record. Errors: ErrNotFound.
func (t Table) Get(ctx context.Context, key string) (Record, error) {
	mesh := pb.NewMeshClient(t.client)
	switch t.kind {
	case stateTable:
		stored, err := mesh.GetState(ctx, &pb.GetStateRequest{Key: key})
		return convertOrFail(stored, err, stateRecord)
	case nodeStateTable:
		stored, err := mesh.GetNodeState(ctx, &pb.GetNodeStateRequest{NodeId: key})
		return convertOrFail(stored, err, nodeStateRecord)
	case routeTable:
		stored, err := mesh.GetRoute(ctx, &pb.GetRouteRequest{Destination: key})
		return convertOrFail(stored, err, routeRecord)
	default:
		stored, err := mesh.GetConfig(ctx, &pb.GetConfigRequest{Key: key})
		return convertOrFail(stored, err, configRecord)
	}
}

func convertOrFail[From, To any](response From, err error, convert func(From) To) (To, error) {
	if err != nil {
		var zero To
		return zero, err
	}
	return convert(response), nil
}

// Delete deletes a record. Errors: ErrNotFound.
func (t Table) Delete(ctx context.Context, key string) (revision uint64, err error) {
	mesh := pb.NewMeshClient(t.client)
	var written *pb.WriteResponse
	switch t.kind {
	case stateTable:
		written, err = mesh.DeleteState(ctx, &pb.DeleteStateRequest{Key: key})
	case nodeStateTable:
		written, err = mesh.DeleteNodeState(ctx, &pb.DeleteNodeStateRequest{NodeId: key})
	case routeTable:
		written, err = mesh.DeleteRoute(ctx, &pb.DeleteRouteRequest{Destination: key})
	case configTable:
		written, err = mesh.DeleteConfig(ctx, &pb.DeleteConfigRequest{Key: key})
	}
	return written.GetRevision(), err
}

// List returns the records whose keys have the given prefix, in key order, all at one revision. They must fit into memory.
func (t Table) List(ctx context.Context, prefix string) ([]Record, error) {
	mesh := pb.NewMeshClient(t.client)
	return collect(0, func(page *pb.PageRequest) ([]Record, string, error) {
		switch t.kind {
		case stateTable:
			listed, err := mesh.ListState(ctx, &pb.ListStateRequest{Prefix: prefix, Page: page})
			return convertAll(listed.GetValues(), stateRecord), listed.GetNextCursor(), err
		case nodeStateTable:
			listed, err := mesh.ListNodeStates(ctx, &pb.ListNodeStatesRequest{Page: page})
			return withPrefix(convertAll(listed.GetNodeStates(), nodeStateRecord), prefix), listed.GetNextCursor(), err
		case routeTable:
			listed, err := mesh.ListRoutes(ctx, &pb.ListRoutesRequest{Prefix: prefix, Page: page})
			return convertAll(listed.GetRoutes(), routeRecord), listed.GetNextCursor(), err
		default:
			return t.configPage(ctx, prefix, page)
		}
	})
}

func withPrefix(records []Record, prefix string) []Record {
	var kept []Record
	for _, record := range records {
		if strings.HasPrefix(record.Key, prefix) {
			kept = append(kept, record)
		}
	}
	return kept
}

// configPage reads each value separately, since the nodes list only the keys of the configuration.
func (t Table) configPage(ctx context.Context, prefix string, page *pb.PageRequest) ([]Record, string, error) {
	mesh := pb.NewMeshClient(t.client)
	// A transaction has its own revision.
	pinned := t.client.transaction == nil
	request := &pb.ListConfigKeysRequest{Prefix: prefix, Page: page}
	if pinned {
		request.Read = &pb.ReadOptions{Keep: true}
	}
	listed, err := mesh.ListConfigKeys(ctx, request)
	if err != nil {
		return nil, "", err
	}
	var records []Record
	for _, key := range listed.Keys {
		request := &pb.GetConfigRequest{Key: key}
		if revision := listed.Header.GetRevision(); pinned {
			request.Read = &pb.ReadOptions{Revision: &revision}
		}
		stored, err := mesh.GetConfig(ctx, request)
		if err != nil {
			return nil, "", err
		}
		records = append(records, configRecord(stored))
	}
	return records, listed.NextCursor, nil
}
