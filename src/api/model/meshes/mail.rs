//! Mail: messages with an envelope, how they are sent, forwarded and published, and subscriptions to subjects.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::{
    mailbox::Claim,
    mesh::{Message, Transaction},
    millis,
};

/// The prefix of the headers that only the store sets. The exception is [`ERROR_HEADER`] on a reply.
const STORE_HEADER_PREFIX: &str = "meshstore-";
/// The header with the name of the service to which a message was sent.
pub const SERVICE_HEADER: &str = "meshstore-service";
/// The reply header that carries the handler's error.
pub const ERROR_HEADER: &str = "meshstore-error";
/// The header of a non-delivery notice that gives the reason: `expired`, `no-such-node`, `hop-limit` or `dead-letter`.
pub const UNDELIVERABLE_HEADER: &str = "meshstore-undeliverable";
/// The header of a non-delivery notice that gives the id of the undelivered message.
pub const MESSAGE_ID_HEADER: &str = "meshstore-message-id";
/// The header of a non-delivery notice that gives the destination of the undelivered message.
pub const DESTINATION_HEADER: &str = "meshstore-destination";

const REPLY_PREFIX: &str = "_reply/";

/// Whether a header is one of the store's. Case is ignored, since receivers may pass headers on to HTTP.
pub fn is_store_header(name: &str) -> bool {
    name.get(..STORE_HEADER_PREFIX.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(STORE_HEADER_PREFIX))
}

/// The address to which the reply to a request is sent.
pub fn reply_address(request_id: u128) -> String {
    format!("{REPLY_PREFIX}{request_id:032x}")
}

/// The id of the request, if this is a [`reply_address`].
pub fn request_of(address: &str) -> Option<u128> {
    let request_id = u128::from_str_radix(address.strip_prefix(REPLY_PREFIX)?, 16).ok()?;
    (reply_address(request_id) == address).then_some(request_id)
}

/// The metadata of a message, which is preserved when the message is forwarded. Empty strings and zeros mean unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// Headers. The node adds the W3C trace context of a sender that is in a span, unless `traceparent` is set. Names
    /// that begin with `meshstore-` are the store's.
    pub headers: BTreeMap<String, String>,
    /// The sender of the content. The node sets it when the message has a destination or is forwarded. Naming another needs the
    /// permission to send as that name.
    pub origin: String,
    /// The final receiver, towards which running engines route the message.
    pub destination: String,
    /// A message that is forwarded more often than this arrives as a dead letter. With a destination, the default is
    /// 64.
    pub hop_limit: u32,
    /// How often the message was forwarded.
    pub hops: u32,
    /// When the message expires, in milliseconds since 1970.
    pub expires_at_ms: u64,
    /// The mailbox to which replies should go.
    pub reply_to: String,
    /// Relates a reply to its request.
    pub correlation_id: String,
    /// Messages with the same key are delivered one at a time, in the order of their arrival.
    pub ordering_key: String,
    /// The subject of a publication.
    pub subject: String,
}

impl Envelope {
    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The total length of its strings, in bytes.
    pub fn bytes(&self) -> usize {
        let Self { headers, origin, destination, reply_to, correlation_id, ordering_key, subject, .. } = self;
        let texts = [origin, destination, reply_to, correlation_id, ordering_key, subject];
        headers.keys().chain(headers.values()).chain(texts).map(String::len).sum()
    }
}

/// A message to be sent, forwarded or published.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mail {
    /// The message. If its id is empty, the store chooses one. If its timestamp is 0, the store sets it to milliseconds
    /// since 1970. A publication has neither an id nor a receiver. The envelope of forwarded mail may only contain
    /// headers, which replace those with the same names.
    pub message: Message,
    /// If the sender has used this key for this receiver within the mailbox's window, the message is not stored. Empty: none.
    pub dedup_key: String,
    /// The message is not delivered for this long, in milliseconds.
    pub delay_ms: u64,
    /// The message expires this long after it is sent, in milliseconds; 0: the envelope's expiry applies.
    pub ttl_ms: u64,
    /// The id of the message that this one forwards, and that the same transaction acknowledges. Empty: none.
    pub forwards: String,
    /// Whether forwarded mail has content and an id of its own.
    pub replaces_content: bool,
    /// The target service, as `NAME` or `TAG.NAME`. The message then names no receiver.
    /// Empty: none.
    pub service: String,
}

impl Mail {
    /// Mail without sender and receiver, to which options can be added. A mailbox's `send`, `route`, `request` and `publish` take it in
    /// place of the content.
    pub fn of(content: impl Into<Bytes>) -> Self {
        Self::new("", "", content)
    }

    /// A message whose id and timestamp the store sets.
    pub fn new(from: impl Into<String>, to: impl Into<String>, content: impl Into<Bytes>) -> Self {
        Message { from: from.into(), to: to.into(), content: content.into(), ..Message::default() }.into()
    }

    /// A publication: each mailbox that subscribes to the subject gets a message.
    pub fn publication(from: impl Into<String>, subject: impl Into<String>, content: impl Into<Bytes>) -> Self {
        let mut mail = Self::new(from, "", content);
        mail.message.envelope.subject = subject.into();
        mail
    }

    /// A message from an engine to a service in its mesh. It waits until an instance takes it.
    pub fn for_service(from: impl Into<String>, service: impl Into<String>, content: impl Into<Bytes>) -> Self {
        Self { service: service.into(), ..Self::new(from, "", content) }
    }

    /// Forwards a received message with its id, content and envelope. The same transaction must acknowledge it.
    pub fn forwarding(received: &Message, to: impl Into<String>) -> Self {
        Self { forwards: received.id.clone(), ..Self::new(&received.to, to, Bytes::new()) }
    }

    /// Replaces the content. Forwarded mail then gets a new id, and its sender becomes its origin.
    #[must_use]
    pub fn with_content(mut self, content: impl Into<Bytes>) -> Self {
        self.message.content = content.into();
        self.replaces_content = !self.forwards.is_empty();
        self
    }

    /// Sets the id. An existing message with this id is overwritten if it has the same sender and receiver;
    /// otherwise the request fails.
    #[must_use]
    pub fn with_id(mut self, id: impl Into<String>) -> Self {
        self.message.id = id.into();
        self
    }

    /// Sets the deduplication key.
    #[must_use]
    pub fn with_dedup_key(self, key: impl Into<String>) -> Self {
        Self { dedup_key: key.into(), ..self }
    }

    /// Sets a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.message.envelope.headers.insert(name.into(), value.into());
        self
    }

    /// Sets the final receiver.
    #[must_use]
    pub fn with_destination(mut self, destination: impl Into<String>) -> Self {
        self.message.envelope.destination = destination.into();
        self
    }

    /// Sets how often the message may be forwarded.
    #[must_use]
    pub fn with_hop_limit(mut self, hop_limit: u32) -> Self {
        self.message.envelope.hop_limit = hop_limit;
        self
    }

    /// Sets the mailbox to which replies should go.
    #[must_use]
    pub fn with_reply_to(mut self, mailbox: impl Into<String>) -> Self {
        self.message.envelope.reply_to = mailbox.into();
        self
    }

    /// Sets the id that relates a reply to its request.
    #[must_use]
    pub fn with_correlation_id(mut self, id: impl Into<String>) -> Self {
        self.message.envelope.correlation_id = id.into();
        self
    }

    /// Sets the ordering key.
    #[must_use]
    pub fn with_ordering_key(mut self, key: impl Into<String>) -> Self {
        self.message.envelope.ordering_key = key.into();
        self
    }

    /// Delays the first delivery.
    #[must_use]
    pub fn with_delay(self, delay: Duration) -> Self {
        Self { delay_ms: millis(delay), ..self }
    }

    /// Makes the message expire this long after it is sent, wherever it is by then.
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Self { ttl_ms: millis(ttl).max(1), ..self }
    }
}

impl<T: Into<Bytes>> From<T> for Mail {
    fn from(content: T) -> Self {
        Self::of(content)
    }
}

/// Sends a message to its receiver with its envelope, except for the subject: only [`Mail::publication`] publishes.
impl From<Message> for Mail {
    fn from(mut message: Message) -> Self {
        message.envelope.subject.clear();
        Self { message, ..Self::default() }
    }
}

/// The outcome of sending a [`Mail`]. Sessions store it as the result of `Commit`, so its encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailReceipt {
    /// The id of the message; for a duplicate, the id of the original. The copies of a publication have ids that begin with it.
    pub id: String,
    /// Whether it was dropped, because its deduplication key was used before.
    pub duplicate: bool,
    /// The number of subscribers that got a publication.
    pub subscribers: u32,
    /// The number of subscribers that missed it: their mailboxes are full or would not keep it for its delay, they may no
    /// longer read the subject, or their nodes were removed.
    pub missed: u32,
}

/// The part of a [`MailReceipt`] that the calls `Send` and `Ack` return. Sessions store it as their result, so its
/// encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentMessage {
    /// See [`MailReceipt::id`].
    pub id: String,
    /// See [`MailReceipt::duplicate`].
    pub duplicate: bool,
}

impl From<MailReceipt> for SentMessage {
    fn from(MailReceipt { id, duplicate, .. }: MailReceipt) -> Self {
        Self { id, duplicate }
    }
}

/// Acknowledgements, mail and changes of other records that take effect in one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MailTransaction {
    /// The claims whose messages are deleted.
    pub claims: Vec<Claim>,
    /// The messages to send, forward or publish.
    pub mail: Vec<Mail>,
    /// Preconditions, and changes of other records. It may be empty.
    pub transaction: Transaction,
}

impl MailTransaction {
    /// Adds the acknowledgement of a message.
    #[must_use]
    pub fn ack(mut self, claim: Claim) -> Self {
        self.claims.push(claim);
        self
    }

    /// Adds a message to send, forward or publish.
    #[must_use]
    pub fn send(mut self, mail: impl Into<Mail>) -> Self {
        self.mail.push(mail.into());
        self
    }
}

impl From<Transaction> for MailTransaction {
    fn from(transaction: Transaction) -> Self {
        Self { transaction, ..Self::default() }
    }
}

impl From<Vec<Mail>> for MailTransaction {
    fn from(mail: Vec<Mail>) -> Self {
        Self { mail, ..Self::default() }
    }
}

/// A mailbox's subscription to a subject pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The mailbox. It gets each publication once, however many of its subscriptions match.
    pub mailbox: String,
    /// A subject in which the token `*` matches any one token, and a final `>` one or more.
    pub subject: String,
    /// A lease with which the subscription ends; 0: it is durable.
    pub lease: u64,
    /// The mailbox misses publications while it has this many messages; 0: 100,000.
    pub max_pending: u64,
    /// A running engine has declared it. The node's next engine ends it, unless that declares it, too.
    pub declared: bool,
}

impl Subscription {
    /// A durable subscription.
    pub fn new(mailbox: impl Into<String>, subject: impl Into<String>) -> Self {
        Self { mailbox: mailbox.into(), subject: subject.into(), ..Self::default() }
    }

    /// Makes it end with a lease.
    #[must_use]
    pub fn with_lease(self, lease: u64) -> Self {
        Self { lease, ..self }
    }

    /// Sets the number of messages at which the mailbox misses publications.
    #[must_use]
    pub fn with_max_pending(self, max_pending: u64) -> Self {
        Self { max_pending, ..self }
    }
}

/// `MESH/NAME`, which names a node from anywhere. It is also the address of a node whose name another mailbox had.
pub fn qualified_address(mesh: &str, node: &str) -> String {
    format!("{mesh}/{node}")
}
