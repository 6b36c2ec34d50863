package meshstore

import (
	"context"
	"errors"

	pb "meshstore/meshstorev1"
)

// qualifiedAddress is the address of a node whose name was taken by a node of another mesh. Every other node's address is its name.
func qualifiedAddress(mesh, node string) string { return mesh + "/" + node }

// addressOf resolves a receiver name to an address within a mesh, which may be "". It is used for calls in which the server cannot
// resolve the name.
func (c *Client) addressOf(ctx context.Context, mesh, receiver string) (string, error) {
	if mesh == "" || receiver == "" {
		return receiver, nil
	}
	qualified := qualifiedAddress(mesh, receiver)
	inMesh, err := c.nodeIDAt(ctx, qualified)
	if err != nil || inMesh == "" {
		return receiver, err
	}
	owner, err := c.nodeIDAt(ctx, receiver)
	if err != nil || owner == inMesh {
		return receiver, err
	}
	return qualified, nil
}

// nodeIDAt returns "" if there is no such node.
func (c *Client) nodeIDAt(ctx context.Context, address string) (string, error) {
	outside := c.WithRead(Linearizable())
	outside.transaction = nil
	shown, err := pb.NewTopologyClient(outside).ShowNode(ctx, &pb.ShowNodeRequest{NodeName: address})
	// ErrInvalidArgument means that the name is too long, so no node has it.
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrInvalidArgument) {
		return "", nil
	}
	return shown.GetNode().GetNodeId(), err
}

// joinByAddress joins under the node's name, or else under its qualified address. It returns the address that succeeded.
func joinByAddress(mesh, node string, join func(address string) (*pb.JoinPresenceResponse, error)) (*pb.JoinPresenceResponse, string, error) {
	joined, byName := join(node)
	if !isWrongAddress(byName) {
		return joined, node, byName
	}
	qualified := qualifiedAddress(mesh, node)
	joined, err := join(qualified)
	switch {
	case err == nil:
		return joined, qualified, nil
	case errors.Is(err, ErrInvalidArgument) && asError(err).Field == "node":
		return nil, "", byName
	case !isWrongAddress(err):
		return nil, "", err
	case errors.Is(byName, ErrPermissionDenied) || errors.Is(err, ErrPermissionDenied):
		both := *asError(byName)
		both.Message += "; joining as " + qualified + " has failed, too: " + err.Error()
		return nil, "", &both
	}
	return nil, "", byName
}

func isWrongAddress(err error) bool {
	return errors.Is(err, ErrNotFound) || errors.Is(err, ErrPermissionDenied)
}
