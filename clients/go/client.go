// Package meshstore is the client of meshstore, a replicated store for service meshes.
//
//	client, err := meshstore.Connect(ctx, "meshstore://node-1,node-2,node-3")
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//	_, err = client.State().Put(ctx, "greeting", []byte("hello"))
//
// A [Client] finds the leader, and retries each call until its deadline. It numbers its writes in a session, so that none is
// executed twice. A write whose outcome it could not learn fails with [ErrUnknownOutcome].
//
// An [Engine] is a node of a mesh: it is present, reports its links, knows the paths to the other nodes, and has a [Mailbox].
//
// Calls that have no method here are in the package meshstorev1, whose clients take a Client as their connection.
package meshstore

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	pb "meshstore/meshstorev1"
)

// closeTimeout limits the calls that only tidy up. What they would remove also expires by itself.
const closeTimeout = 2 * time.Second

// Client is a connection to a cluster. Many goroutines may use it at once.
//
// At and the With methods return a client with other settings, which shares the connections and the session of this one. They
// are cheap. If a setting is invalid, every call of that client returns the error.
type Client struct {
	*shared
	deadline    time.Duration
	read        ReadMode
	lease       uint64
	fence       *pb.Fence
	only        *endpoint
	transaction *Tx
	// invalid is the mistake in a setting, if there is one.
	invalid error
}

var _ grpc.ClientConnInterface = (*Client)(nil)

// shared is what all clients have in common that stem from one Connect.
type shared struct {
	// life ends with Close, and so ends all work in the background.
	life    context.Context
	end     context.CancelFunc
	config  Config
	cluster *cluster
	session sessionHolder
	cursors cursorOwners
}

// Connect connects to the cluster that a connection string names; see ParseConfig. For TLS use ConnectConfig.
func Connect(ctx context.Context, connectionString string) (*Client, error) {
	config, err := ParseConfig(connectionString)
	if err != nil {
		return nil, err
	}
	return ConnectConfig(ctx, config)
}

// ConnectConfig returns a client as soon as a node has answered. The context limits only this call.
//
// Errors: ErrInvalidArgument if a setting is wrong; ErrUnauthenticated if the nodes do not accept the token or certificate;
// ErrUnavailable if no node answers within the deadline.
func ConnectConfig(ctx context.Context, config Config) (*Client, error) {
	config, err := config.resolved()
	if err != nil {
		return nil, err
	}
	life, end := context.WithCancel(context.Background())
	client := &Client{shared: &shared{life: life, end: end, config: config}, deadline: config.Deadline, read: config.Read}
	client.session.opening = make(chan struct{}, 1)
	client.cluster, err = newCluster(life, config)
	if err != nil {
		end()
		return nil, err
	}
	if err := client.cluster.connect(ctx); err != nil {
		client.Close()
		return nil, err
	}
	return client, nil
}

// Close ends the session, and closes all connections. Calls, watches, leases and engines end with ErrClosed; the leases expire
// in the store by themselves. It always returns nil, and may be called again.
func (c *Client) Close() error {
	c.session.close(c.plain())
	c.end()
	c.cluster.disconnect()
	return nil
}

// WithDeadline returns a client whose calls may take this long, with all their retries: from 1 ms to 5 minutes.
func (c *Client) WithDeadline(deadline time.Duration) *Client {
	changed := *c
	changed.deadline = deadline
	if err := checkDeadline(deadline); err != nil {
		changed.invalid = err
	}
	return &changed
}

// WithRead returns a client that reads and watches in this mode.
func (c *Client) WithRead(mode ReadMode) *Client {
	changed := *c
	changed.read = mode
	return &changed
}

// WithLease returns a client that attaches what it puts into a Table to this lease. The records are deleted when the lease ends.
func (c *Client) WithLease(id uint64) *Client {
	changed := *c
	changed.lease = id
	return &changed
}

// WithFence returns a client whose writes fail with ErrFenced unless the lock is held with this token.
func (c *Client) WithFence(lock string, token uint64) *Client {
	changed := *c
	changed.fence = &pb.Fence{Lock: lock, Token: token}
	return &changed
}

// At returns a client that calls only the node with this address, as host:port. Leases are still kept alive at any node.
func (c *Client) At(address string) *Client {
	changed := *c
	var err error
	if changed.only, err = c.cluster.endpointAt(address); err != nil {
		changed.invalid = err
	}
	return &changed
}

// Endpoints returns the addresses of the nodes that the client knows: those of its Config, then those that it has found.
func (c *Client) Endpoints() []string {
	var addresses []string
	for _, endpoint := range c.cluster.all() {
		addresses = append(addresses, endpoint.address)
	}
	return addresses
}

// WhoAmI tells who this client is to the cluster, why, and what it may do. It needs no permission.
func (c *Client) WhoAmI(ctx context.Context) (*pb.WhoAmIResponse, error) {
	return pb.NewPolicyClient(c).WhoAmI(ctx, &pb.WhoAmIRequest{})
}

// plain returns a client with the settings of the Config, for calls that the client makes on its own behalf.
func (c *Client) plain() *Client {
	return &Client{shared: c.shared, deadline: c.config.Deadline}
}

// interruption returns why work under this context must stop, or nil.
func (c *Client) interruption(ctx context.Context) *Error {
	switch {
	case c.life.Err() != nil:
		return errorf(ErrClosed, "the client is closed")
	case ctx.Err() != nil:
		return errorf(ctx.Err(), "%v", ctx.Err())
	}
	return nil
}

// joinContexts returns a context with the values of ctx that also ends when other does.
func joinContexts(ctx, other context.Context) (context.Context, context.CancelFunc) {
	joined, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-other.Done():
			cancel()
		case <-joined.Done():
		}
	}()
	return joined, cancel
}

// sleep waits, and returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// asError returns the details of an error of this package.
func asError(err error) *Error {
	var details *Error
	if errors.As(err, &details) {
		return details
	}
	return errorf(ErrUnexpected, "%v", err)
}
