package meshstore

import (
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "meshstore/meshstorev1"
)

// method describes how the client handles an RPC. It is derived from the protos, so a new RPC needs no code here.
type method struct {
	// path is like /meshstore.v1.Mesh/PutState, and name like Mesh/PutState.
	path, name string
	request    protoreflect.MessageDescriptor
	// needsLeader is set if only the leader can serve the call.
	needsLeader bool
	// writes is set if executing the call twice could do harm.
	writes bool
	// takesFence is set if the call changes stored data.
	takesFence bool
	// isTransactional is set if the call can be part of a transaction.
	isTransactional bool
	// waits is set if the call waits for an event.
	waits bool
	// mayRunLong is set if an attempt continues for as long as its node is responsive. A long query would never finish if it kept
	// being restarted on other nodes, and the retry of a slow renewal would only wait behind it.
	mayRunLong bool
}

// writesByFilter are the writes that run a query first.
var writesByFilter = map[string]bool{"Broker/Update": true, "Broker/FindAndUpdate": true, "Broker/DeleteDocuments": true}

// methods caches a *method for each path.
var methods sync.Map

func methodAt(path string) (*method, error) {
	if known, ok := methods.Load(path); ok {
		return known.(*method), nil
	}
	name := strings.TrimPrefix(path, "/meshstore.v1.")
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("meshstore.v1." + strings.Replace(name, "/", ".", 1)))
	descriptor, ok := found.(protoreflect.MethodDescriptor)
	if !ok {
		return nil, invalid("method", "%q is no call of meshstore", path)
	}
	options, _ := proto.GetExtension(descriptor.Options(), pb.E_Call).(*pb.CallOptions)
	leader := options.GetLeader()
	described := &method{
		path:            path,
		name:            name,
		request:         descriptor.Input(),
		needsLeader:     leader,
		writes:          leader && !options.GetRepeatable(),
		takesFence:      leader && options.GetNeeds() >= pb.CallOptions_WRITE,
		isTransactional: options.GetTransaction(),
		waits:           options.GetWaits(),
		mayRunLong: !leader || options.GetWaits() || descriptor.IsStreamingClient() || writesByFilter[name] ||
			name == "Transactions/Batch" || name == "Lease/KeepAlive",
	}
	methods.Store(path, described)
	return described, nil
}

// field returns the value of a field with this name and kind, and whether it is set.
func field(message protoreflect.Message, name protoreflect.Name, kind protoreflect.Kind) (protoreflect.Value, bool) {
	descriptor := message.Descriptor().Fields().ByName(name)
	if descriptor == nil || descriptor.Kind() != kind || descriptor.IsList() || !message.Has(descriptor) {
		return protoreflect.Value{}, false
	}
	return message.Get(descriptor), true
}
