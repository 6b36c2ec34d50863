package meshstore

import (
	"errors"

	pb "meshstore/meshstorev1"
)

// qualifiedAddress names a node from anywhere. It is also the address of a node whose name another mailbox had first.
func qualifiedAddress(mesh, node string) string { return mesh + "/" + node }

// joinByAddress joins under the node's name, or else under its qualified address. It returns the node's address.
func joinByAddress(mesh, node string, join func(address string) (*pb.JoinPresenceResponse, error)) (*pb.JoinPresenceResponse, string, error) {
	joined, byName := join(node)
	if !isWrongAddress(byName) {
		return joined, orDefault(joined.GetAddress(), node), byName
	}
	qualified := qualifiedAddress(mesh, node)
	joined, err := join(qualified)
	switch {
	case err == nil:
		return joined, orDefault(joined.GetAddress(), qualified), nil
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
