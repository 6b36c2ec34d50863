package storage

import (
	"context"

	"meshstore"
)

// records implements Records with a client, which may belong to a transaction.
type records struct {
	client   *meshstore.Client
	logGroup string
	log      logger
}

func (r *records) StoreMessage(ctx context.Context, message *Message) error {
	if message == nil {
		return invalid("message", "message cannot be nil")
	}
	_, err := r.client.StoreMessage(ctx, meshstore.Message{
		ID: message.ID, From: message.From, To: message.To, Content: message.Content, Timestamp: message.Timestamp,
	})
	return r.report(err, "store message %q", message.ID)
}

func (r *records) GetMessage(ctx context.Context, id string) (*Message, error) {
	stored, err := r.client.GetMessage(ctx, id)
	if err != nil {
		return nil, r.report(err, "get message %q", id)
	}
	return &Message{ID: stored.ID, From: stored.From, To: stored.To, Content: stored.Content, Timestamp: stored.Timestamp}, nil
}

func (r *records) DeleteMessage(ctx context.Context, id string) error {
	_, err := r.client.DeleteMessage(ctx, id)
	return r.report(err, "delete message %q", id)
}

func (r *records) StoreState(ctx context.Context, key string, value []byte) error {
	_, err := r.client.State().Put(ctx, key, value)
	return r.report(err, "store state %q", key)
}

func (r *records) GetState(ctx context.Context, key string) ([]byte, error) {
	record, err := r.client.State().Get(ctx, key)
	if err == nil && record.Value == nil {
		return []byte{}, nil
	}
	return record.Value, r.report(err, "get state %q", key)
}

func (r *records) DeleteState(ctx context.Context, key string) error {
	_, err := r.client.State().Delete(ctx, key)
	return r.report(err, "delete state %q", key)
}

func (r *records) SaveNodeState(ctx context.Context, nodeID string, state any) error {
	_, err := r.client.NodeStates().PutJSON(ctx, nodeID, whole(state))
	return r.report(err, "save node state %q", nodeID)
}

func (r *records) GetNodeState(ctx context.Context, nodeID string) (any, error) {
	state, err := getJSON(ctx, r.client.NodeStates(), nodeID)
	return state, r.report(err, "get node state %q", nodeID)
}

func (r *records) DeleteNodeState(ctx context.Context, nodeID string) error {
	_, err := r.client.NodeStates().Delete(ctx, nodeID)
	return r.report(err, "delete node state %q", nodeID)
}

func (r *records) AppendLog(ctx context.Context, term, index uint64, entry any) error {
	_, err := r.client.Log(r.logGroup).Append(ctx, term, index, entry)
	return r.report(err, "append log entry %d of term %d", index, term)
}

func (r *records) GetLog(ctx context.Context, index uint64) (decoded any, _ error) {
	entry, err := r.client.Log(r.logGroup).Get(ctx, index)
	if err == nil {
		err = meshstore.Record{Value: entry.Entry}.Decode(&decoded)
	}
	return decoded, r.report(err, "get log entry %d", index)
}

func (r *records) GetLogs(ctx context.Context, start, end uint64) ([]any, error) {
	entries, err := r.client.Log(r.logGroup).List(ctx, start, end)
	decoded := make([]any, len(entries))
	for i := 0; i < len(entries) && err == nil; i++ {
		err = meshstore.Record{Value: entries[i].Entry}.Decode(&decoded[i])
	}
	if err != nil {
		return nil, r.report(err, "get log entries %d to %d", start, end)
	}
	return decoded, nil
}

func (r *records) SaveRoute(ctx context.Context, destination string, route any) error {
	_, err := r.client.Routes().PutJSON(ctx, destination, whole(route))
	return r.report(err, "save route %q", destination)
}

func (r *records) GetRoute(ctx context.Context, destination string) (any, error) {
	route, err := getJSON(ctx, r.client.Routes(), destination)
	return route, r.report(err, "get route %q", destination)
}

func (r *records) GetRoutes(ctx context.Context) (map[string]any, error) {
	listed, err := r.client.Routes().List(ctx, "")
	if err != nil {
		return nil, r.report(err, "get routes")
	}
	routes := make(map[string]any, len(listed))
	for _, record := range listed {
		var route any
		if err := record.Decode(&route); err != nil {
			return nil, r.report(err, "get route %q", record.Key)
		}
		routes[record.Key] = route
	}
	return routes, nil
}

func (r *records) DeleteRoute(ctx context.Context, destination string) error {
	_, err := r.client.Routes().Delete(ctx, destination)
	return r.report(err, "delete route %q", destination)
}

func (r *records) SaveConfig(ctx context.Context, key string, value any) error {
	_, err := r.client.Config().PutJSON(ctx, key, whole(value))
	return r.report(err, "save config %q", key)
}

func (r *records) GetConfig(ctx context.Context, key string) (any, error) {
	value, err := getJSON(ctx, r.client.Config(), key)
	return value, r.report(err, "get config %q", key)
}

func (r *records) DeleteConfig(ctx context.Context, key string) error {
	_, err := r.client.Config().Delete(ctx, key)
	return r.report(err, "delete config %q", key)
}

// whole keeps PutJSON from merging a struct with the stored value. This interface reads values only as maps, which lack no field.
func whole(value any) *any { return &value }

func getJSON(ctx context.Context, table meshstore.Table, key string) (value any, _ error) {
	record, err := table.Get(ctx, key)
	if err == nil {
		err = record.Decode(&value)
	}
	return value, err
}
