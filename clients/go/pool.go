package meshstore

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	grpccredentials "google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
)

// pool has the connections to one address. A connection keeps the credentials with which it was opened. So when those change, new
// calls get new connections, and an old one closes when its last call has ended.
type pool struct {
	address  string
	life     context.Context
	config   *Config
	provider *credentialProvider

	mu sync.Mutex
	// credentials are the credentials that the shared and lasting connections were opened with.
	credentials *credentials
	// refusedAt is when connections were last retired after an authentication failure.
	refusedAt time.Time
	// shared are the connections for short calls, used round-robin.
	shared []*connection
	turn   int
	// lasting are the connections for streams, large requests and blocking calls. Such calls would block the shared connections.
	lasting []*connection
	// retired are the connections that get no more calls.
	retired []*connection
}

// share returns a connection for a short call. The caller must release it.
func (p *pool) share() (*connection, *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.renewIfRotated()
	if len(p.shared) < p.config.Connections {
		dialed, err := p.dial()
		if err != nil {
			return nil, err
		}
		p.shared = append(p.shared, dialed)
	}
	p.turn = (p.turn + 1) % len(p.shared)
	p.shared[p.turn].users++
	return p.shared[p.turn], nil
}

// reserve takes a slot on a long-lived connection, and opens one if all are full. The caller must release it.
func (p *pool) reserve() (*connection, *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.renewIfRotated()
	for _, connection := range p.lasting {
		if connection.users < streamsPerConnection {
			connection.users++
			return connection, nil
		}
	}
	dialed, err := p.dial()
	if err != nil {
		return nil, err
	}
	dialed.users++
	p.lasting = append(p.lasting, dialed)
	return dialed, nil
}

// release frees a slot. One idle long-lived connection stays open for the next stream.
func (p *pool) release(released *connection) {
	p.mu.Lock()
	defer p.mu.Unlock()
	released.users--
	if released.users > 0 {
		return
	}
	if contains(p.lasting, released) {
		p.lasting = closeUnused(p.lasting, released)
	} else if contains(p.retired, released) {
		p.retired = closeUnused(p.retired, nil)
	}
}

// reconnectAfterRefusal retires the connections that a refused attempt may have used. A node verifies a certificate once per
// connection, so it would keep rejecting these even after it has loaded their CA.
func (p *pool) reconnectAfterRefusal(began time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	settings := p.provider.current.Load().tls
	hasCertificate := settings != nil && len(settings.Certificates) > 0 || p.config.hasCertificateCallback()
	if hasCertificate && !began.Before(p.refusedAt) {
		p.refusedAt = time.Now()
		p.retireAll()
	}
}

func (p *pool) renewIfRotated() {
	if current := p.provider.current.Load(); current != p.credentials {
		p.credentials = current
		p.retireAll()
	}
}

func (p *pool) retireAll() {
	p.retired = closeUnused(append(append(p.retired, p.shared...), p.lasting...), nil)
	p.shared, p.lasting = nil, nil
}

// closeUnused returns the connections that stay open: those in use, and the spared one.
func closeUnused(connections []*connection, spared *connection) (open []*connection) {
	for _, connection := range connections {
		if connection.users > 0 || connection == spared {
			open = append(open, connection)
		} else {
			go connection.Close()
		}
	}
	return open
}

// dial uses Dial and WithInsecure, since their successors are missing in the gRPC of Debian 12.
func (p *pool) dial() (*connection, *Error) {
	if p.life.Err() != nil {
		return nil, errClientClosed()
	}
	options := []grpc.DialOption{
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           grpcbackoff.Config{BaseDelay: firstCooldown, Multiplier: 2, Jitter: 0.2, MaxDelay: maxBackoff},
			MinConnectTimeout: probeTimeout,
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
	}
	misconfiguration := &atomic.Pointer[Error]{}
	if p.credentials.tls == nil {
		options = append(options, grpc.WithInsecure())
	} else {
		transport := recordingCredentials{grpccredentials.NewTLS(p.credentials.tls), misconfiguration}
		options = append(options, grpc.WithTransportCredentials(transport))
	}
	if p.credentials.token != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearer(p.credentials.token)))
	}
	dialed, err := grpc.Dial("passthrough:///"+p.address, options...)
	if err != nil {
		return nil, invalid("endpoint", "%v", err)
	}
	return &connection{ClientConn: dialed, misconfiguration: misconfiguration}, nil
}

// disconnect closes all connections. The next call opens new ones, unless the client is closed.
func (p *pool) disconnect() {
	p.mu.Lock()
	all := append(append(p.retired, p.shared...), p.lasting...)
	p.shared, p.lasting, p.retired = nil, nil, nil
	p.mu.Unlock()
	for _, connection := range all {
		connection.Close()
	}
}

// bearer sends a token with each call.
type bearer string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

func (bearer) RequireTransportSecurity() bool { return true }
