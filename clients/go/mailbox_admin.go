package meshstore

import (
	"context"
	"math"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	pb "meshstore/meshstorev1"
)

// MailboxSettings are the settings of a mailbox. Configure changes only the fields that are not 0 or false. In a
// MailboxStatus, 0 means no limit, or the default.
type MailboxSettings struct {
	// MaxMessages is the number of messages at which the mailbox is full, dead letters included.
	MaxMessages int
	// RefuseWhenFull gives senders ErrFull, as a full mailbox does by default.
	RefuseWhenFull bool
	// DropOldest makes a full mailbox accept messages, and delete its oldest instead.
	DropOldest bool
	// MaxAge is the time after which a message is deleted, at least 1 s.
	MaxAge time.Duration
	// MaxDeliveries is the number of deliveries after which a message that was not acknowledged becomes a dead letter.
	MaxDeliveries int
	// Claim is how long claims last. Default: 30 s.
	Claim time.Duration
	// DedupWindow is how long a DedupKey is remembered, from 1 s to 7 days. Default: 2 minutes.
	DedupWindow time.Duration
}

// MailboxStatus counts the messages of a mailbox by their state.
type MailboxStatus struct {
	// Depth is the sum of Ready, Claimed and Delayed.
	Depth, Ready, Claimed, Delayed, DeadLetters int
	// OldestAge is how long ago the oldest ready or claimed message arrived.
	OldestAge time.Duration
	// Blocked is how many of the Delayed messages are waiting for an earlier message with the same ordering key.
	Blocked int
	// Dropped counts the messages that were deleted because the mailbox had more than MaxMessages.
	Dropped uint64
	// Expired counts the messages that were deleted because of their own expiry, or the mailbox's MaxAge.
	Expired uint64
	// Missed counts the publications that were not stored because the mailbox was full, or its subscriber
	// could no longer read the subject.
	Missed uint64
	// Settings are those that apply: each is the mailbox's own, or else the common one.
	Settings MailboxSettings
}

// DeadLetter is a message that is no longer delivered. Delete it with Client.DeleteMessage, or send it back with Redrive.
type DeadLetter struct {
	StoredMessage
	// Count is how many times it was delivered.
	Count int
	// Reason is the reason given to Reject, or says that the last claim was lost.
	Reason string
}

// Configure changes the settings that are given. Empty settings reset all, so that the mailbox inherits the common ones.
func (m *Mailbox) Configure(ctx context.Context, settings MailboxSettings) error {
	if m.name == "" {
		return invalid("mailbox", "must not be empty; for the default settings use Client.ConfigureMailboxes")
	}
	return m.configure(ctx, settings)
}

// ConfigureMailboxes is like Mailbox.Configure, for the common settings that all mailboxes inherit.
func (c *Client) ConfigureMailboxes(ctx context.Context, settings MailboxSettings) error {
	return c.Mailbox("").configure(ctx, settings)
}

func (m *Mailbox) configure(ctx context.Context, settings MailboxSettings) error {
	if settings.MaxMessages < 0 || settings.MaxDeliveries < 0 || int64(settings.MaxDeliveries) > math.MaxUint32 {
		return invalid("settings", "MaxMessages must not be negative, and MaxDeliveries must be from 0 to 4,294,967,295")
	}
	if settings.RefuseWhenFull && settings.DropOldest {
		return invalid("settings", "must not have both RefuseWhenFull and DropOldest")
	}
	maxAge, ageErr := toMillis("MaxAge", settings.MaxAge)
	claim, claimErr := toMillis("Claim", settings.Claim)
	window, windowErr := toMillis("DedupWindow", settings.DedupWindow)
	if err := firstError(ageErr, claimErr, windowErr); err != nil {
		return err
	}
	converted := &pb.MailboxSettings{
		MaxMessages: optional(uint64(settings.MaxMessages)), MaxDeliveries: optional(uint32(settings.MaxDeliveries)),
		MaxAgeMs: optional(maxAge), ClaimMs: optional(claim), DedupWindowMs: optional(window),
	}
	if settings.RefuseWhenFull {
		converted.WhenFull = pb.MailboxSettings_REFUSE
	}
	request := &pb.ConfigureMailboxRequest{Mailbox: m.name, Settings: converted}
	converted.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		request.UpdateMask = append(request.UpdateMask, string(field.Name()))
		return true
	})
	if settings.DropOldest {
		request.UpdateMask = append(request.UpdateMask, "when_full")
	}
	_, err := pb.NewMailboxClient(m.client).Configure(ctx, request)
	return m.engine.explain(err)
}

// Status shows how many messages the mailbox has, and its settings.
func (m *Mailbox) Status(ctx context.Context) (MailboxStatus, error) {
	response, err := pb.NewMailboxClient(m.client).Show(ctx, &pb.ShowMailboxRequest{Mailbox: m.name})
	if err != nil {
		return MailboxStatus{}, err
	}
	return mailboxStatus(response.Status, response.Settings), nil
}

func mailboxStatus(status *pb.MailboxStatus, settings *pb.MailboxSettings) MailboxStatus {
	return MailboxStatus{
		Depth:       int(status.GetDepth()),
		Ready:       int(status.GetReady()),
		Claimed:     int(status.GetClaimed()),
		Delayed:     int(status.GetDelayed()),
		DeadLetters: int(status.GetDeadLetters()),
		OldestAge:   fromMillis(status.GetOldestAgeMs()),
		Blocked:     int(status.GetBlocked()),
		Dropped:     status.GetDiscarded().GetDropped(),
		Expired:     status.GetDiscarded().GetExpired(),
		Missed:      status.GetDiscarded().GetMissed(),
		Settings: MailboxSettings{
			MaxMessages:    int(settings.GetMaxMessages()),
			RefuseWhenFull: settings.GetWhenFull() == pb.MailboxSettings_REFUSE,
			DropOldest:     settings.GetMaxMessages() > 0 && settings.GetWhenFull() == pb.MailboxSettings_DROP_OLDEST,
			MaxAge:         fromMillis(settings.GetMaxAgeMs()),
			MaxDeliveries:  int(settings.GetMaxDeliveries()),
			Claim:          fromMillis(settings.GetClaimMs()),
			DedupWindow:    fromMillis(settings.GetDedupWindowMs()),
		},
	}
}

// DeadLetters returns up to limit dead letters in the order of their arrival, or all if limit is 0.
func (m *Mailbox) DeadLetters(ctx context.Context, limit int) ([]DeadLetter, error) {
	return collect(limit, func(page *pb.PageRequest) ([]DeadLetter, string, error) {
		listed, err := pb.NewMailboxClient(m.client).ListDeadLetters(ctx, &pb.ListDeadLettersRequest{Mailbox: m.name, Page: page})
		return convertAll(listed.GetDeadLetters(), deadLetterFrom), listed.GetNextCursor(), err
	})
}

func deadLetterFrom(listed *pb.DeadLetter) DeadLetter {
	return DeadLetter{storedMessage(listed.Message, listed.Envelope, listed.Version), int(listed.DeliveryCount), listed.Reason}
}

// Redrive puts up to 1,000 dead letters back into the queue, as if they had never been delivered. Errors: ErrNotFound if an ID is
// not that of a dead letter.
func (m *Mailbox) Redrive(ctx context.Context, ids ...string) error {
	if len(ids) == 0 {
		return nil
	}
	_, err := pb.NewMailboxClient(m.client).Redrive(ctx, &pb.RedriveRequest{Mailbox: m.name, Ids: ids})
	return m.engine.explain(err)
}

// RedriveTo is like Redrive, to the end of another mailbox. The messages keep their IDs and origins.
func (m *Mailbox) RedriveTo(ctx context.Context, to string, ids ...string) error {
	if len(ids) == 0 {
		return nil
	}
	_, err := pb.NewMailboxClient(m.client).RedriveTo(ctx, &pb.RedriveToRequest{Mailbox: m.name, Ids: ids, To: to})
	return m.engine.explain(err)
}

// RedriveAll puts all dead letters back into the queue, and returns how many it has put back, even after an error.
func (m *Mailbox) RedriveAll(ctx context.Context) (int, error) {
	// Stop at the initial count, since consumers may reject the messages again as fast as they come back.
	fresh := m.client.WithRead(Linearizable()).Mailbox(m.name)
	status, err := fresh.Status(ctx)
	total := 0
	for err == nil && total < status.DeadLetters {
		var response *pb.RedriveResponse
		if response, err = pb.NewMailboxClient(m.client).Redrive(ctx, &pb.RedriveRequest{Mailbox: m.name}); response.GetCount() == 0 {
			break
		}
		total += int(response.Count)
	}
	return total, m.engine.explain(err)
}

// Purge deletes all messages that the mailbox has now, in any state. It returns how many it has deleted, even after an error.
func (m *Mailbox) Purge(ctx context.Context) (int, error) {
	return m.purge(ctx, &pb.PurgeMailboxRequest{Mailbox: m.name})
}

// PurgeDeadLetters is like Purge, but deletes only dead letters.
func (m *Mailbox) PurgeDeadLetters(ctx context.Context) (int, error) {
	return m.purge(ctx, &pb.PurgeMailboxRequest{Mailbox: m.name, DeadLettersOnly: true})
}

func (m *Mailbox) purge(ctx context.Context, request *pb.PurgeMailboxRequest) (int, error) {
	total := 0
	for {
		response, err := pb.NewMailboxClient(m.client).Purge(ctx, request)
		if response.GetCount() == 0 {
			return total, m.engine.explain(err)
		}
		total += int(response.Count)
		// Without this bound, a busy sender could keep the purge going.
		request.UntilRevision = response.UntilRevision
	}
}
