package meshstore

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync/atomic"

	grpccredentials "google.golang.org/grpc/credentials"
)

// recordingCredentials keeps the outcome of a connection's latest TLS handshake, because gRPC passes only the text of its error on
// to calls.
type recordingCredentials struct {
	grpccredentials.TransportCredentials
	misconfiguration *atomic.Pointer[Error]
}

func (r recordingCredentials) ClientHandshake(ctx context.Context, authority string, plain net.Conn) (net.Conn, grpccredentials.AuthInfo, error) {
	secured, info, err := r.TransportCredentials.ClientHandshake(ctx, authority, plain)
	r.misconfiguration.Store(fromHandshake(err))
	return secured, info, err
}

func (r recordingCredentials) Clone() grpccredentials.TransportCredentials {
	return recordingCredentials{r.TransportCredentials.Clone(), r.misconfiguration}
}

// fromHandshake recognises TLS misconfiguration. It returns nil for other errors.
func fromHandshake(cause error) *Error {
	var wrongID *Error
	switch {
	case errors.As(cause, &wrongID) && wrongID.aboutAddress():
		return wrongID
	case errors.As(cause, new(x509.UnknownAuthorityError)):
		return invalid("ca", "the node's certificate is not signed by the given CA; give the cluster's ca.crt")
	case errors.As(cause, new(x509.HostnameError)):
		return invalid("endpoint", "call the node by a name in its certificate, or set ServerID to its SPIFFE ID (%v)", cause)
	case errors.As(cause, new(tls.RecordHeaderError)):
		return invalid("endpoint", "the node does not speak TLS at this address; connect without a CA, or call its client address")
	}
	return nil
}
