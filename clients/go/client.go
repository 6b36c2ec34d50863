// Package meshstore is the client of meshstore, a replicated store for service meshes.
//
//	client, err := meshstore.Connect(ctx, "meshstore://node-1,node-2,node-3")
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//	_, err = client.State().Put(ctx, "greeting", []byte("hello"))
//
// A [Client] finds the leader, and retries each call until its deadline. It deduplicates writes through a session, so that none is
// executed twice. A write whose outcome cannot be determined fails with [ErrUnknownOutcome].
//
// An [EngineRunner] runs a mesh node: it keeps the node present through outages, advertises its services, forwards the mail of
// other nodes, and hands its own mail to a [Handler]. A [MailboxRunner] runs a handler for any [Mailbox]. An [Engine] is a single
// presence of a node, for programs with their own loop.
//
// RPCs without a method here are available in package meshstorev1, whose generated clients accept a Client as their connection.
package meshstore

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	pb "meshstore/meshstorev1"
)

// closeTimeout is the timeout for cleanup calls. The resources that they release also expire automatically.
const closeTimeout = 2 * time.Second

// Client is a connection to a cluster. It is safe for concurrent use.
//
// At and the With methods return a derived client with different settings that shares this client's connections and session. They
// are cheap. If a setting is invalid, every call on that client returns the error.
type Client struct {
	*shared
	deadline    time.Duration
	read        ReadMode
	lease       uint64
	fence       *pb.Fence
	only        *endpoint
	transaction *Tx
	// mesh is the mesh of the engine that the client belongs to, if any. Receiver names are resolved within that mesh.
	mesh string
	// invalid is the validation error of a setting, if any.
	invalid error
}

var _ grpc.ClientConnInterface = (*Client)(nil)

// shared is the state common to all clients derived from one Connect.
type shared struct {
	// life is cancelled by Close, which stops all background work.
	life     context.Context
	end      context.CancelFunc
	config   Config
	cluster  *cluster
	session  sessionHolder
	cursors  cursorOwners
	cleanups cleanups
	retries  retryBudget
	renewals renewalRounds
}

// Connect connects to the cluster specified by a connection string; see ParseConfig. For TLS use ConnectConfig.
func Connect(ctx context.Context, connectionString string) (*Client, error) {
	config, err := ParseConfig(connectionString)
	if err != nil {
		return nil, err
	}
	return ConnectConfig(ctx, config)
}

// ConnectConfig returns a client as soon as a node has responded. The context applies only to this call.
//
// Errors: ErrInvalidArgument if a setting is invalid; ErrUnauthenticated if the nodes do not accept the token or certificate;
// ErrUnavailable if no node responds within the deadline.
func ConnectConfig(ctx context.Context, config Config) (*Client, error) {
	client, err := NewClient(config)
	if err != nil {
		return nil, err
	}
	if err := client.cluster.connect(ctx); err != nil {
		client.Close()
		return nil, err
	}
	return client, nil
}

// NewClient returns a client that connects with its first call, so that a program can start while the cluster is unreachable.
//
// Errors: ErrInvalidArgument if a setting is invalid.
func NewClient(config Config) (*Client, error) {
	config, err := config.resolved()
	if err != nil {
		return nil, err
	}
	life, end := context.WithCancel(context.Background())
	client := &Client{shared: &shared{life: life, end: end, config: config}, deadline: config.Deadline, read: config.Read}
	client.session.opening = newSemaphore()
	client.retries = newRetryBudget()
	client.cluster, err = newCluster(life, config)
	if err != nil {
		end()
		return nil, err
	}
	return client, nil
}

// Close ends the session, and closes all connections. Calls, watches, consumers, leases, engines and runners end with ErrClosed; the
// leases expire in the store automatically. It waits up to 2 s for messages that a cancelled Receive has claimed to be released.
// It always returns nil, and is idempotent.
func (c *Client) Close() error {
	c.cleanups.run()
	c.session.close(c.plain())
	c.end()
	c.cluster.disconnect()
	return nil
}

// WithDeadline returns a client with the given per-call timeout, including retries. It must be between 1 ms and 5 minutes.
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

// WithLease returns a client that attaches the records it writes to a Table to the given lease. The records are deleted when the
// lease ends.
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

// At returns a client pinned to the node at the given host:port. Lease keep-alives may still go to any node.
func (c *Client) At(address string) *Client {
	changed := *c
	var err error
	if changed.only, err = c.cluster.endpointAt(address); err != nil {
		changed.invalid = err
	}
	return &changed
}

// Endpoints returns the addresses of all known nodes: the configured ones, followed by the discovered ones.
func (c *Client) Endpoints() []string {
	return convertAll(c.cluster.all(), func(known *endpoint) string { return known.address })
}

// WhoAmI returns the client's principal, how it was authenticated, and its permissions. It requires no permission.
func (c *Client) WhoAmI(ctx context.Context) (*pb.WhoAmIResponse, error) {
	return pb.NewPolicyClient(c).WhoAmI(ctx, &pb.WhoAmIRequest{})
}

// plain returns a client with the settings of the Config, for calls that the client makes on its own behalf.
func (c *Client) plain() *Client {
	return &Client{shared: c.shared, deadline: c.config.Deadline}
}

func (c *Client) withoutFence() *Client {
	changed := *c
	changed.fence = nil
	return &changed
}

// withTimeToWait returns a client whose deadline is extended by wait, for a long poll.
func (c *Client) withTimeToWait(wait time.Duration) *Client {
	return c.WithDeadline(clamp(c.deadline+wait, 0, maxDeadline))
}

func errClientClosed() *Error { return errorf(ErrClosed, "the client is closed") }

// interruption returns why work under this context must stop, or nil.
func (c *Client) interruption(ctx context.Context) *Error {
	switch {
	case c.life.Err() != nil:
		return errClientClosed()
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

// asError returns the details of an error of this package. Any other error becomes an ErrUnexpected without details.
func asError(err error) *Error {
	var details *Error
	if errors.As(err, &details) {
		return details
	}
	return errorf(ErrUnexpected, "%v", err)
}
