//! Mail that travels along the paths of a mesh: forwarding, parking, and notices to the origin.
//!
//! The caller knows the paths, and this module knows the queues. A parked message is in an index by mailbox and destination, so any
//! number of them costs one lookup when the graph changes, and nothing otherwise. A routed message has one more index entry, by which
//! it is found if the node at which it is in transit fails. Notices have that entry, too: a message with it is accepted while disk
//! space is low.

use meshstore_api::{
    Error, Result, limits,
    model::{
        Entry,
        key::unescape,
        keyspace::{INDEX_MESSAGE_PARKED, INDEX_MESSAGE_READY, INDEX_MESSAGE_ROUTED},
        mail::{DESTINATION_HEADER, Envelope, MESSAGE_ID_HEADER, UNDELIVERABLE_HEADER},
        transaction::Operation,
    },
};
use meshstore_core::View;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{
    BATCH_BYTES, Now,
    entry::{self, Deliveries, QueueEntry, QueuedMessage, State},
    envelope, expiry, ordering,
    send::Arrivals,
    settle::Claims,
    topics,
};
use crate::{
    Write,
    mesh::message::{
        self, index,
        record::{Body, MessageRecord},
    },
    topology::{ENGINES, owners},
};

/// Max unclaimed messages that one transaction examines or changes.
const BATCH: usize = 256;
/// How long a message waits if the next mailbox is full, in milliseconds.
const FULL_DELAY_MS: u64 = 1_000;
/// How long a notice is kept, in milliseconds: its receiver may be a sender that consumes no mailbox.
const NOTICE_TTL_MS: u64 = 86_400_000;

/// Where a message goes next.
pub(crate) enum NextHop {
    /// To the node with this address. `transit_id` is its id, unless it is the destination.
    Node {
        address: String,
        transit_id: Option<String>,
    },
    NoPath,
    NoSuchNode,
}

/// Why a message will not reach its destination.
#[derive(Clone, Copy)]
pub(super) enum Undeliverable {
    Expired,
    NoSuchNode,
    HopLimit,
    DeadLetter,
}

impl Undeliverable {
    fn code(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::NoSuchNode => "no-such-node",
            Self::HopLimit => "hop-limit",
            Self::DeadLetter => "dead-letter",
        }
    }

    fn reason(self) -> &'static str {
        match self {
            Self::Expired => "it expired",
            Self::NoSuchNode => "its destination is not a node of the mesh",
            Self::HopLimit => "it reached its hop limit",
            Self::DeadLetter => "it became a dead letter",
        }
    }
}

/// A request to route messages of a node.
#[derive(Debug)]
pub struct Route {
    /// The claimed messages.
    pub claims: Claims,
    /// Whether the unclaimed messages at the head of the queue are routed, too.
    pub include_ready: bool,
}

impl Route {
    /// Routes the messages of a node. `next_hop` gets a destination, and the revision at which the message was sent. Errors:
    /// `InvalidArgument`; those of `next_hop`.
    pub(crate) fn decide(
        &self,
        view: &View,
        now: Now,
        next_hop: impl Fn(&str, u64) -> Result<NextHop>,
    ) -> Result<Write> {
        let mailbox = self.claims.mailbox();
        let is_transit = |record: &MessageRecord| is_for_another_node(view, mailbox, &record.envelope.destination);
        let mut batch = Batch::new(view, now);
        for message in self.claims.held(view, now.log_time_ms, &mut batch.write)? {
            let record = MessageRecord::read(view, &message.key, &message.record)?;
            if !is_transit(&record)? {
                return Err(Error::invalid(
                    "claims",
                    message.id(),
                    "must name messages whose destination is another node",
                ));
            }
            batch.add(next_hop(&record.envelope.destination, message.record.create_revision)?, message, record)?;
        }
        let limit = if self.include_ready { BATCH } else { 0 };
        let mut read_bytes = 0;
        let due = entry::read_ended_delays(view, mailbox, now, limit / 2)?;
        let ready = entry::read(view, INDEX_MESSAGE_READY, &entry::full_range(mailbox), limit - due.len())?;
        for found in due.into_iter().chain(ready) {
            if batch.bytes >= limits::PAGE_BYTES || read_bytes >= BATCH_BYTES {
                break;
            }
            let message = QueuedMessage::at(view, &found)?;
            let record = MessageRecord::read(view, &message.key, &message.record)?;
            read_bytes += size(&message, &record);
            if is_transit(&record)?
                && !expiry::is_due(&message.record, now.wall_ms)
                && ordering::head_before(view, &message)?.is_none()
            {
                batch.add(next_hop(&record.envelope.destination, message.record.create_revision)?, message, record)?;
            }
        }
        ordering::unblock_successors(view, &mut batch.write, &batch.departed)?;
        Ok(batch.write)
    }
}

/// Whether a message in the mailbox of a node has a destination other than that node.
pub(crate) fn is_for_another_node(view: &View, mailbox: &str, destination: &str) -> Result<bool> {
    Ok(!destination.is_empty()
        && owners::destination(view, mailbox, destination)?.is_none_or(|member| member.address() != mailbox))
}

/// A write that routes messages.
struct Batch<'v> {
    view: &'v View,
    now: Now,
    write: Write,
    arrivals: Arrivals<'v>,
    /// The messages that have arrived, or will not.
    departed: Vec<QueuedMessage>,
    bytes: usize,
}

impl<'v> Batch<'v> {
    fn new(view: &'v View, now: Now) -> Self {
        let arrivals = Arrivals::new(view, now, true);
        Self { view, now, write: Write::default(), arrivals, departed: Vec::new(), bytes: 0 }
    }

    fn add(&mut self, next_hop: NextHop, message: QueuedMessage, record: MessageRecord) -> Result<()> {
        self.bytes += size(&message, &record);
        let Envelope { hops, hop_limit, .. } = record.envelope;
        let state = match next_hop {
            NextHop::NoSuchNode => return self.mark_undeliverable(message, Undeliverable::NoSuchNode),
            _ if (1..=hops).contains(&hop_limit) => return self.mark_undeliverable(message, Undeliverable::HopLimit),
            NextHop::NoPath => State::Parked,
            NextHop::Node { address, transit_id } => {
                if self.arrivals.has_capacity(&address, u64::MAX)? {
                    return self.forward(message, MessageRecord { to: address, ..record }, transit_id);
                }
                State::Delayed { until_ms: self.now.after(FULL_DELAY_MS) }
            }
        };
        let destination = record.envelope.destination;
        let waiting = QueueEntry { state, destination, deliveries: Deliveries::default(), ..message.entry.clone() };
        let mut entries = message.record.entries.clone();
        entries.extend((!is_routed(&message)).then(|| routed_entry(None)));
        message.reindex(&mut self.write, &entries, &waiting);
        Ok(())
    }

    /// Overwrites a message with the one for the next hop.
    fn forward(&mut self, message: QueuedMessage, mut record: MessageRecord, transit_id: Option<String>) -> Result<()> {
        let envelope = envelope::forward(record.envelope, &record.from, &Envelope::default())?;
        record.envelope = envelope.clone();
        record.from.clone_from(&message.entry.mailbox);
        record.timestamp = self.now.wall_ms.cast_signed();
        message.guard(&mut self.write);
        let Some(node_id) = &transit_id else {
            self.arrivals.add(&mut self.write, message.key.clone(), record, &envelope, 0)?;
            mark_last_arrival(&mut self.write, None);
            self.departed.push(message);
            return Ok(());
        };
        let first_mailbox = (!envelope.ordering_key.is_empty()).then(|| message.entry.ordering_mailbox().into());
        let queued =
            QueueEntry { ordering_key: envelope.ordering_key, first_mailbox, ..QueueEntry::new(record.to.clone(), 0) };
        self.arrivals.store(&mut self.write, message.key.clone(), record, envelope.expires_at_ms, queued)?;
        let first_hop = first_hop(&message).unwrap_or(message.entry.mailbox);
        mark_last_arrival(&mut self.write, Some(Transit { node_id, first_hop: &first_hop }));
        Ok(())
    }

    fn mark_undeliverable(&mut self, message: QueuedMessage, cause: Undeliverable) -> Result<()> {
        let deliveries = Deliveries { reason: cause.reason().into(), ..Deliveries::default() };
        let dead = QueueEntry { state: State::Dead, deliveries, ..message.entry.clone() };
        message.reindex(&mut self.write, &unrouted_entries(&message), &dead);
        notify(self.view, &mut self.write, &mut self.arrivals, &message, cause, self.now.wall_ms)?;
        self.departed.push(message);
        Ok(())
    }
}

/// The size of a message when it is stored again. A copy of a publication is larger than its record.
fn size(message: &QueuedMessage, record: &MessageRecord) -> usize {
    let content = if let Body::Inline(content) = &record.body { content.as_ref() } else { &[] };
    message.record.value.len().max(content.len() + record.envelope.bytes())
}

/// Where a message is in transit.
#[derive(Clone, Copy)]
struct Transit<'a> {
    node_id: &'a str,
    /// The address at which it began, and to which it returns if the node fails. Release 0.1 stored that of the previous hop.
    first_hop: &'a str,
}

/// The index entry of a routed message. `transit` is `None` at its origin and its destination.
fn routed_entry(transit: Option<Transit<'_>>) -> Entry {
    let key = match transit {
        Some(Transit { node_id, first_hop }) => index::names_key(&[node_id, first_hop]),
        None => index::names_key(&[""]),
    };
    index::plain_entry(INDEX_MESSAGE_ROUTED, key)
}

/// Gives the message that was last added to a write its [`routed_entry`].
fn mark_last_arrival(write: &mut Write, transit: Option<Transit<'_>>) {
    if let Some(Operation::Put { put, .. }) = write.transaction.then.last_mut() {
        put.entries.push(routed_entry(transit));
    }
}

/// The second name in the key of an index entry.
fn second_name(key: &[u8]) -> Option<String> {
    index::first_name(unescape(key)?.1)
}

/// The address at which a message began, if it is in transit.
pub(super) fn first_hop(message: &QueuedMessage) -> Option<String> {
    second_name(&message.record.entries.iter().find(|entry| entry.scope == INDEX_MESSAGE_ROUTED)?.key)
}

/// Whether a message is waiting for a running engine to route it. A message that is blocked by its ordering key may
/// never have been parked, and so have no routed entry.
pub(super) fn awaits_routing(view: &View, message: &QueuedMessage) -> Result<bool> {
    let mailbox = &message.entry.mailbox;
    let Some(owner) = owners::at(view, mailbox)? else { return Ok(false) };
    let destination = MessageRecord::read(view, &message.key, &message.record)?.envelope.destination;
    Ok(view.record(&ENGINES.key(owner.node_id.as_bytes()))?.is_some()
        && is_for_another_node(view, mailbox, &destination)?)
}

pub(super) fn is_routed(message: &QueuedMessage) -> bool {
    message.record.entries.iter().any(|entry| entry.scope == INDEX_MESSAGE_ROUTED)
}

pub(super) fn unrouted_entries(message: &QueuedMessage) -> Vec<Entry> {
    message.record.entries.iter().filter(|entry| entry.scope != INDEX_MESSAGE_ROUTED).cloned().collect()
}

/// Extends `write` to notify the origin of a message, unless its mailbox is full.
pub(super) fn notify(
    view: &View,
    write: &mut Write,
    arrivals: &mut Arrivals<'_>,
    message: &QueuedMessage,
    cause: Undeliverable,
    wall_ms: u64,
) -> Result<()> {
    let Envelope { origin, destination, correlation_id, .. } =
        MessageRecord::read(view, &message.key, &message.record)?.envelope;
    // Notices have no origin, so they never cause further notices.
    if origin.is_empty() || !arrivals.has_capacity(&origin, u64::MAX)? {
        return Ok(());
    }
    let id = message.id();
    let from = message.entry.mailbox.clone();
    let destination = owners::destination_name(view, &from, destination)?;
    let content = format!("message {id} for {destination} got no further than {from}: {}", cause.reason());
    let key = message::key(&topics::id_text(xxh3_128_with_seed(id.as_bytes(), view.revision())))?;
    let mut envelope = Envelope { correlation_id, expires_at_ms: wall_ms + NOTICE_TTL_MS, ..Envelope::default() };
    envelope.headers.insert(UNDELIVERABLE_HEADER.into(), cause.code().into());
    envelope.headers.insert(MESSAGE_ID_HEADER.into(), id);
    envelope.headers.insert(DESTINATION_HEADER.into(), destination);
    let body = Body::Inline(content.into());
    let notice = MessageRecord { from, to: origin, timestamp: wall_ms.cast_signed(), body, envelope: envelope.clone() };
    arrivals.add(write, key, notice, &envelope, 0)?;
    mark_last_arrival(write, None);
    Ok(())
}

/// Makes a batch of parked messages ready. `must_wait` is called once for each mailbox and destination.
pub(crate) fn unpark(view: &View, must_wait: impl Fn(&str, &str) -> Result<bool>) -> Result<Write> {
    let mut messages = MessageBatch::default();
    let mut next = Some(Vec::new());
    while let Some(start) = next.take().filter(|_| messages.is_below_limits())
        && let Some(first) = view.entries(INDEX_MESSAGE_PARKED, &start, None, 1)?.pop()
    {
        let mailbox = index::first_name(&first.entry_key).unwrap_or_default();
        let destination = second_name(&first.entry_key).unwrap_or_default();
        let group = index::with_prefix(&index::names_key(&[&mailbox, &destination]));
        next = group.end.as_deref().map(Vec::from);
        if !must_wait(&mailbox, &destination)? {
            index::scan(view, INDEX_MESSAGE_PARKED, group, |found| Ok(messages.add(QueuedMessage::at(view, &found)?)))?;
        }
    }
    let mut write = Write::default();
    for message in &messages.messages {
        message.change_state(&mut write, State::Ready, Deliveries::default());
    }
    Ok(write)
}

/// Returns a batch of the messages in transit to their first hops. `is_stranded` is called once for each pair of a node's id and the
/// address of a first hop.
pub(crate) fn recall(view: &View, is_stranded: impl Fn(&str, &str) -> Result<bool>) -> Result<Write> {
    let mut messages = MessageBatch::default();
    // The messages at their origins and destinations come first.
    let mut next = index::with_prefix(&index::names_key(&[""])).end;
    while let Some(start) = next.take().filter(|_| messages.is_below_limits())
        && let Some(first) = view.entries(INDEX_MESSAGE_ROUTED, &start, None, 1)?.pop()
    {
        let node_id = index::first_name(&first.entry_key).unwrap_or_default();
        let sender = second_name(&first.entry_key).unwrap_or_default();
        let group = index::with_prefix(&index::names_key(&[&node_id, &sender]));
        next.clone_from(&group.end);
        if is_stranded(&node_id, &sender)? {
            index::scan(view, INDEX_MESSAGE_ROUTED, group, |found| Ok(messages.add(QueuedMessage::at(view, &found)?)))?;
        }
    }
    let mut write = Write::default();
    for message in &messages.messages {
        match first_hop(message).filter(|_| message.entry.state != State::Dead) {
            Some(address) => return_to_first_hop(view, &mut write, message, address)?,
            // The message stays where it is. Dropping its routed entry keeps the next scan from finding it again.
            None => message.reindex(&mut write, &unrouted_entries(message), &message.entry),
        }
    }
    Ok(write)
}

/// Extends `write` to make a message in transit ready at its first hop.
pub(super) fn return_to_first_hop(
    view: &View,
    write: &mut Write,
    message: &QueuedMessage,
    address: String,
) -> Result<()> {
    let MessageRecord { from, timestamp, .. } = MessageRecord::decode(view, &message.key, &message.record)?;
    let mut entries = index::relist(&unrouted_entries(message), &from, &address, timestamp);
    entries.push(routed_entry(None));
    let returned = QueueEntry {
        mailbox: address,
        state: State::Ready,
        deliveries: Deliveries::default(),
        ..message.entry.clone()
    };
    message.reindex(write, &entries, &returned);
    Ok(())
}

/// The messages for one transaction.
#[derive(Default)]
struct MessageBatch {
    messages: Vec<QueuedMessage>,
    bytes: usize,
}

impl MessageBatch {
    /// Adds a message, and returns whether there is capacity for another.
    fn add(&mut self, message: QueuedMessage) -> bool {
        self.bytes += message.record.value.len();
        self.messages.push(message);
        self.is_below_limits()
    }

    fn is_below_limits(&self) -> bool {
        self.messages.len() < BATCH && self.bytes < BATCH_BYTES
    }
}
