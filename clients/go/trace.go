package meshstore

import (
	"context"
	"time"

	pb "meshstore/meshstorev1"
)

// MessageTrace is what the store knows of a message, or of the copies of a publication.
type MessageTrace struct {
	// Fates is empty if the message was acknowledged, deleted or never sent, or if its discard is no longer on record.
	Fates []MessageFate
	// Hops are its arrivals, the oldest first. There are none unless the history of messages is kept.
	Hops []MessageHop
}

// MessageFate says where a message is, or how it has ended.
type MessageFate struct {
	ID, Mailbox string
	// State is "waiting", "delayed", "blocked", "parked", "claimed" or "dead" in a mailbox, and "expired", "dropped", "purged" or
	// "missed" after a discard. With a history it can also be "deleted", which includes acknowledged.
	State string
	// Explanation says why, in a sentence for people.
	Explanation string
	// At is when the message arrived in the mailbox, or when it ended.
	At time.Time
	// Sender is the sender of its last hop, and Origin that of its content.
	Sender, Origin string
	// Hops is how often it was forwarded, and Deliveries how often it was delivered from this mailbox.
	Hops, Deliveries int
	// LastError is why its last delivery failed.
	LastError string
}

// MessageHop is the arrival of a message in a mailbox.
type MessageHop struct {
	Sender, Mailbox string
	Revision        uint64
	At              time.Time
}

// TraceMessage says where a message is and why, or why it was discarded. For the ID of a publication, it does so for each copy.
func (c *Client) TraceMessage(ctx context.Context, id string) (MessageTrace, error) {
	traced, err := pb.NewMailboxClient(c).Trace(ctx, &pb.TraceMessageRequest{Id: id})
	return MessageTrace{Fates: convertAll(traced.GetFates(), fateFrom), Hops: convertAll(traced.GetHops(), hopFrom)}, err
}

func fateFrom(fate *pb.MessageFate) MessageFate {
	return MessageFate{
		ID: fate.Id, Mailbox: fate.Mailbox, State: fate.State, Explanation: fate.Explanation, At: time.UnixMilli(int64(fate.AtMs)),
		Sender: fate.Sender, Origin: fate.Origin, Hops: int(fate.Hops), Deliveries: int(fate.DeliveryCount), LastError: fate.LastError,
	}
}

func hopFrom(hop *pb.MessageHop) MessageHop {
	return MessageHop{Sender: hop.Sender, Mailbox: hop.Mailbox, Revision: hop.Revision, At: time.UnixMilli(int64(hop.AtMs))}
}
