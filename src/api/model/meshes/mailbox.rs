//! Mailboxes: the messages to one receiver, as a work queue with claims, redelivery and dead letters.

use crate::model::mesh::{Message, Stored};

/// A request for the next messages of a mailbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receive {
    /// The mailbox.
    pub mailbox: String,
    /// The most messages to claim; 0 means 1.
    pub max_messages: u32,
    /// How long to wait for a message, in milliseconds.
    pub wait_ms: u64,
    /// How long the claims last, in milliseconds; 0: the mailbox's setting.
    pub claim_ms: u64,
    /// A lease with which the claims end; 0: none.
    pub lease: u64,
    /// A random number that all attempts of the call share, so that a retry gets the messages claimed by an attempt
    /// whose response was lost; 0: none.
    pub request_id: u64,
    /// Whether the messages may wait in the consumer's buffer.
    pub prefetch: bool,
    /// Whether the consumer's process is handling other messages.
    pub is_busy: bool,
}

/// A message that a consumer has claimed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedMessage {
    /// The message. `mod_revision` is its position in the queue, and `updated_at_ms` the time of its arrival.
    pub stored: Stored<Message>,
    /// The token of the claim.
    pub token: u64,
    /// How many times it was delivered, including this one.
    pub delivery_count: u32,
    /// How many of the earlier deliveries were prefetched and lost, and so do not count as attempts.
    pub excused_deliveries: u32,
    /// How long the claim lasts, in milliseconds.
    pub claim_ms: u64,
}

impl ClaimedMessage {
    /// The claim, to acknowledge (ack) or release (nack) the message.
    pub fn claim(&self) -> Claim {
        Claim { id: self.stored.value.id.clone(), token: self.token }
    }
}

/// Identifies a claim. It is lost when it expires, when its lease ends, and when its message is deleted or overwritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The id of the message.
    pub id: String,
    /// The token of the delivery.
    pub token: u64,
}

/// A negative acknowledgement: how claimed messages are released.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nack {
    /// The redelivery delay, in milliseconds.
    pub delay_ms: u64,
    /// Whether they become dead letters immediately.
    pub dead_letter: bool,
    /// The reason. It is recorded as the last error of the messages.
    pub reason: String,
}

/// A message that is no longer delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The message.
    pub stored: Stored<Message>,
    /// How many times it was delivered.
    pub delivery_count: u32,
    /// Why it became a dead letter.
    pub reason: String,
}

/// What a full mailbox does with another message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenFull {
    /// It accepts the message, and deletes the oldest one about a second later.
    DropOldest,
    /// It refuses the sender.
    #[default]
    Refuse,
}

/// The settings of a mailbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MailboxSettings {
    /// The mailbox is full at this many messages, dead letters included. `None`: never.
    pub max_messages: Option<u64>,
    /// What a full mailbox does with a new message.
    pub when_full: WhenFull,
    /// Messages are deleted this long after their arrival, in milliseconds. `None`: never.
    pub max_age_ms: Option<u64>,
    /// A message becomes a dead letter after this many deliveries. `None`: never.
    pub max_deliveries: Option<u32>,
    /// How long a claim lasts unless the consumer says otherwise, in milliseconds. `None`: 30 seconds.
    pub claim_ms: Option<u64>,
    /// How long a deduplication key is remembered, in milliseconds. `None`: 2 minutes.
    pub dedup_window_ms: Option<u64>,
}

/// The messages of a mailbox, counted by their state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MailboxStatus {
    /// The name.
    pub mailbox: String,
    /// Messages that a consumer may get now, including those whose claim or delay has expired.
    pub ready: u64,
    /// Messages that consumers have claimed.
    pub claimed: u64,
    /// Messages that wait for the end of a delay, or for an earlier one with their ordering key.
    pub delayed: u64,
    /// Messages that are no longer delivered.
    pub dead_letters: u64,
    /// How long ago the oldest ready or claimed message arrived, in milliseconds; 0 if there is none.
    pub oldest_age_ms: u64,
    /// How many of the delayed messages are waiting for an earlier message with the same ordering key.
    pub blocked: u64,
    /// The messages that no consumer will get.
    pub discarded: DiscardedMail,
}

impl MailboxStatus {
    /// All messages that are not dead letters.
    pub fn depth(&self) -> u64 {
        self.ready + self.claimed + self.delayed
    }
}

/// The messages of all mailboxes, counted as in [`MailboxStatus`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MailboxTotals {
    /// The number of mailboxes that have messages.
    pub mailboxes: u64,
    /// Messages that a consumer may get now.
    pub ready: u64,
    /// Messages that consumers have claimed.
    pub claimed: u64,
    /// Messages that wait for the end of a delay, or for an earlier one with their ordering key.
    pub delayed: u64,
    /// Messages that are no longer delivered.
    pub dead_letters: u64,
    /// The greatest depth of one mailbox.
    pub max_depth: u64,
    /// How long ago the oldest ready or claimed message arrived, in milliseconds.
    pub oldest_age_ms: u64,
    /// Whether there are more mailboxes than were counted.
    pub partial: bool,
    /// The messages that no consumer will get.
    pub discarded: DiscardedMail,
}

/// Counters of the messages that no consumer will get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiscardedMail {
    /// Deleted because the mailbox had more than its `max_messages`.
    pub dropped: u64,
    /// Deleted because of their own expiry, or the mailbox's `max_age_ms`.
    pub expired: u64,
    /// Publications that were not stored because the mailbox was full or would not keep them for their delay, or because its
    /// subscriber could no longer read the subject, or its node was removed.
    pub missed: u64,
}

/// Consumer statistics of a mailbox. Rates are moving averages over about ten seconds. A new leader starts from zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MailboxActivity {
    /// The name.
    pub mailbox: String,
    /// The receive calls that are waiting, or whose messages are still claimed.
    pub consumers: u64,
    /// Deliveries, including redeliveries.
    pub deliveries_per_second: f64,
    /// Acknowledged messages.
    pub acknowledgements_per_second: f64,
    /// Deliveries of messages that were delivered before.
    pub redeliveries_per_second: f64,
    /// Requests that have failed or timed out.
    pub failed_requests_per_second: f64,
    /// The mean time from the arrival of a message to its first delivery, in milliseconds; `None` if there was none.
    pub wait_ms: Option<f64>,
    /// The mean time from a request to its outcome, in milliseconds; `None` if there was none.
    pub reply_ms: Option<f64>,
}

/// What the store knows of a message, or of the copies of a publication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageTrace {
    /// Empty if the message was acknowledged, deleted or never sent, or if its discard is no longer on record.
    pub fates: Vec<MessageFate>,
    /// Its arrivals, the oldest first. Empty unless the history of messages is kept.
    pub hops: Vec<MessageHop>,
}

/// Where a message is, or how it has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageFate {
    /// The id of the message.
    pub id: String,
    /// The mailbox that has it, or had it last.
    pub mailbox: String,
    /// In its mailbox: `waiting`, `delayed`, `blocked`, `parked`, `claimed` or `dead`. Discarded: `expired`, `dropped`, `purged` or
    /// `missed`. With a history also `deleted`, which includes acknowledged.
    pub state: String,
    /// Why, in a sentence for people.
    pub explanation: String,
    /// When it arrived in the mailbox, or when it ended, in milliseconds since 1970.
    pub at_ms: u64,
    /// The sender of its last hop.
    pub sender: String,
    /// The sender of its content.
    pub origin: String,
    /// How often it was forwarded.
    pub hops: u32,
    /// How often it was delivered from this mailbox; 0 once it has ended.
    pub delivery_count: u32,
    /// Why its last delivery failed; empty if none did.
    pub last_error: String,
}

/// The arrival of a message in a mailbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageHop {
    /// Who sent or forwarded it.
    pub sender: String,
    /// Where it arrived.
    pub mailbox: String,
    /// The revision that stored it there.
    pub revision: u64,
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
}
