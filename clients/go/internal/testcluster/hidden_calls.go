//lint:file-ignore SA1019 The successors of Dial and WithInsecure are missing from the oldest supported gRPC.

package testcluster

import (
	"io"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"
)

// HideCalls returns the address of a proxy that renames calls such as "Mailbox/Commit", so that the node responds like an older one
// that does not implement them. Its clients must set DisableStreaming.
func HideCalls(t testing.TB, target string, calls ...string) string {
	node := Must(grpc.Dial(target, grpc.WithInsecure()))(t)
	proxy := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, client grpc.ServerStream) error {
		path, _ := grpc.MethodFromServerStream(client)
		for _, call := range calls {
			if path == "/meshstore.v1."+call {
				path += "Hidden"
			}
		}
		return passCall(client, node, path)
	}))
	listener := Must(net.Listen("tcp", FreeAddress(t)))(t)
	go func() { _ = proxy.Serve(listener) }()
	t.Cleanup(func() {
		proxy.Stop()
		node.Close()
	})
	return listener.Addr().String()
}

// passCall proxies a call with one request. An Empty message preserves unknown fields, so it can carry any message.
func passCall(client grpc.ServerStream, node *grpc.ClientConn, path string) error {
	headers, _ := metadata.FromIncomingContext(client.Context())
	stream, err := node.NewStream(metadata.NewOutgoingContext(client.Context(), headers), &grpc.StreamDesc{ServerStreams: true}, path)
	if err != nil {
		return err
	}
	var request emptypb.Empty
	if err := client.RecvMsg(&request); err != nil {
		return err
	}
	// If this fails, RecvMsg returns the error.
	_ = stream.SendMsg(&request)
	for {
		var response emptypb.Empty
		if err := stream.RecvMsg(&response); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := client.SendMsg(&response); err != nil {
			return err
		}
	}
}
