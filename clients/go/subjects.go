package meshstore

import (
	"context"

	pb "meshstore/meshstorev1"
)

// SubscribeOptions are the settings of a subscription.
type SubscribeOptions struct {
	// MaxPending is the number of messages at which the mailbox misses publications. Default: 100,000.
	MaxPending int
}

// Subscription subscribes a mailbox to the subjects that match a pattern.
type Subscription struct {
	Mailbox, Subject string
	// Lease is the lease with which the subscription ends, or 0 if it is durable.
	Lease uint64
	// Declared is set if an EngineRunner has made it.
	Declared bool
	SubscribeOptions
}

// Publish puts a message of up to 1 MiB into each mailbox that subscribes to the subject. What a node publishes reaches the
// nodes of another mesh only if the subject begins with MESH/. To publish together with other changes, set
// Envelope.Subject for Send or SendOp.
func (c *Client) Publish(ctx context.Context, from, subject string, content []byte, options ...SendOption) (Receipt, error) {
	return c.Mailbox(from).Publish(ctx, subject, content, options...)
}

// Subscribe gives the mailbox a message for each later publication that matches the subject, in which the token * matches any one
// token, and a final > one or more. It replaces a subscription to the same subject.
//
// The subscription is durable, unless the client has a lease (see WithLease). See also Engine.Subscribe.
func (m *Mailbox) Subscribe(ctx context.Context, subject string, options SubscribeOptions) error {
	return m.subscribe(ctx, subject, m.client.lease, options)
}

func (m *Mailbox) subscribe(ctx context.Context, subject string, lease uint64, options SubscribeOptions) error {
	if options.MaxPending < 0 {
		return invalid("MaxPending", "must not be negative, is %d", options.MaxPending)
	}
	return m.putSubscription(ctx, &pb.Subscription{Mailbox: m.name, Subject: subject, Lease: lease, MaxPending: uint64(options.MaxPending)})
}

func (m *Mailbox) putSubscription(ctx context.Context, subscription *pb.Subscription) error {
	_, err := pb.NewMailboxClient(m.client).Subscribe(ctx, &pb.SubscribeRequest{Subscription: subscription})
	return m.engine.explain(err)
}

// Unsubscribe ends the subscription to a subject. Messages that have already arrived are kept. Errors: ErrNotFound.
func (m *Mailbox) Unsubscribe(ctx context.Context, subject string) error {
	_, err := pb.NewMailboxClient(m.client).Unsubscribe(ctx, &pb.UnsubscribeRequest{Mailbox: m.name, Subject: subject})
	return m.engine.explain(err)
}

// Subscriptions returns the subscriptions of the mailbox, ordered by subject.
func (m *Mailbox) Subscriptions(ctx context.Context) ([]Subscription, error) {
	if m.name == "" {
		return nil, invalid("mailbox", "must not be empty; for those of all mailboxes use Client.Subscriptions")
	}
	return m.subscriptions(ctx)
}

// Subscriptions returns the subscriptions of all mailboxes, ordered by mailbox and subject.
func (c *Client) Subscriptions(ctx context.Context) ([]Subscription, error) {
	return c.Mailbox("").subscriptions(ctx)
}

func (m *Mailbox) subscriptions(ctx context.Context) ([]Subscription, error) {
	return collect(0, func(page *pb.PageRequest) ([]Subscription, string, error) {
		listed, err := pb.NewMailboxClient(m.client).ListSubscriptions(ctx, &pb.ListSubscriptionsRequest{Mailbox: m.name, Page: page})
		return convertAll(listed.GetSubscriptions(), subscriptionFrom), listed.GetNextCursor(), err
	})
}

func subscriptionFrom(listed *pb.Subscription) Subscription {
	options := SubscribeOptions{MaxPending: int(listed.MaxPending)}
	return Subscription{listed.Mailbox, listed.Subject, listed.Lease, listed.Declared, options}
}
