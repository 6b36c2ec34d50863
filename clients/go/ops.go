package meshstore

import (
	"context"
	"reflect"

	pb "meshstore/meshstorev1"
)

// Op is a change or a condition, for Client.Apply and for the acknowledgement of a delivery. Both apply all their changes at one
// revision if all their conditions hold, and otherwise none.
type Op struct {
	change    *pb.Change
	condition *pb.Precondition
	mail      *pb.Mail
	// mesh is the mesh in which the mail's receiver is resolved. If it is empty, the client's mesh is used, if any.
	mesh string
	// prepare returns the actual Op, if that depends on what is stored.
	prepare func(context.Context) Op
	err     error
}

// PutOp creates or overwrites a record, like Put.
func (t Table) PutOp(key string, value []byte) Op {
	change := &pb.Change{Lease: t.client.lease}
	switch t.kind {
	case stateTable:
		change.Change = &pb.Change_PutState{PutState: &pb.StateValue{Key: key, Value: value}}
	case nodeStateTable:
		change.Change = &pb.Change_SaveNodeState{SaveNodeState: &pb.JsonValue{Key: key, Json: string(value)}}
	case routeTable:
		change.Change = &pb.Change_SaveRoute{SaveRoute: &pb.JsonValue{Key: key, Json: string(value)}}
	case configTable:
		change.Change = &pb.Change_SaveConfig{SaveConfig: &pb.JsonValue{Key: key, Json: string(value)}}
	}
	return Op{change: change}
}

// PutJSONOp creates or overwrites a record, like PutJSON.
func (t Table) PutJSONOp(key string, value any) Op {
	encoded, err := encodeJSON("value", value)
	if err != nil {
		return Op{err: err}
	}
	return Op{prepare: func(ctx context.Context) Op {
		merged, err := t.withStoredFields(ctx, key, reflect.TypeOf(value), encoded)
		if err != nil {
			return Op{err: err}
		}
		return t.PutOp(key, merged)
	}}
}

// DeleteOp deletes a record. It is not an error if there is none.
func (t Table) DeleteOp(key string) Op {
	return Op{change: &pb.Change{Change: &pb.Change_Delete{Delete: t.recordID(key)}}}
}

// IfUnchanged requires that the record was last modified at the given revision, its Version.ModRevision. With 0, the record must
// not exist.
func (t Table) IfUnchanged(key string, modRevision uint64) Op {
	return Op{condition: &pb.Precondition{Record: t.recordID(key), Condition: &pb.Precondition_ModRevision{ModRevision: modRevision}}}
}

func (t Table) recordID(key string) *pb.RecordId {
	switch t.kind {
	case stateTable:
		return &pb.RecordId{Record: &pb.RecordId_State{State: key}}
	case nodeStateTable:
		return &pb.RecordId{Record: &pb.RecordId_NodeState{NodeState: key}}
	case routeTable:
		return &pb.RecordId{Record: &pb.RecordId_Route{Route: key}}
	default:
		return &pb.RecordId{Record: &pb.RecordId_Config{Config: key}}
	}
}

// meshOfEachSender is the mesh of a transaction whose mail comes from several.
const meshOfEachSender = "*"

// commitRequest sorts the ops into a request. Its mesh is the one in which the node resolves the receivers. If that is empty, the
// receivers are addresses.
func (c *Client) commitRequest(ctx context.Context, ops []Op) (*pb.CommitMailRequest, error) {
	request := &pb.CommitMailRequest{}
	for i, op := range ops {
		if op.prepare != nil {
			op = op.prepare(ctx)
		}
		switch {
		case op.err != nil:
			return nil, op.err
		case op.change != nil:
			request.Changes = append(request.Changes, op.change)
		case op.condition != nil:
			request.Preconditions = append(request.Preconditions, op.condition)
		case op.mail != nil:
			mesh := orDefault(op.mesh, c.mesh)
			if len(request.Mail) > 0 && mesh != request.Mesh {
				mesh = meshOfEachSender
			}
			request.Mail, request.Mesh = append(request.Mail, op.mail), mesh
		default:
			return nil, invalid("ops", "number %d is empty; make it with PutOp, SendOp or the like", i)
		}
	}
	return request, nil
}

func conditionFailed() error {
	return errorf(ErrConditionFailed, "a condition does not hold, so nothing was changed; read the records again")
}

// Apply applies 1 to 1,024 changes atomically, and returns their revision. Errors: ErrConditionFailed.
func (c *Client) Apply(ctx context.Context, ops ...Op) (revision uint64, err error) {
	request, err := c.commitRequest(ctx, ops)
	if err != nil {
		return 0, c.failedWrite(err)
	}
	if len(request.Mail) > 0 {
		committed, err := c.commit(ctx, request)
		return committed.GetRevision(), err
	}
	response, err := pb.NewMeshClient(c).Transact(ctx, &pb.TransactRequest{Preconditions: request.Preconditions, Changes: request.Changes})
	if err != nil {
		return 0, err
	}
	if !response.Succeeded {
		return 0, conditionFailed()
	}
	return response.Revision, nil
}
