//! Receiving: requeues the messages whose claim has expired, and claims the next ones.
//!
//! A consumer alternates between two lanes: the ready messages, and the delayed ones that are due. So neither can
//! starve the other, however many messages keep coming back from a delay.
//!
//! A consumer that crashes loses all its claims. If they were a prefetched batch, nobody knows which message its handler had, so
//! none is charged an attempt, and each comes alone the next time. So a poison message takes no others with it.
//!
//! Guards keep two consumers from getting the same message. To avoid constant contention for the same messages, the
//! leader passes each call the messages that other calls are about to change (`reserved`).

use std::{collections::HashSet, time::Duration};

use meshstore_api::{
    Result, limits,
    model::{
        Key,
        keyspace::{INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DELAYED, INDEX_MESSAGE_READY},
        mail::SERVICE_HEADER,
        mailbox::{ClaimedMessage, Receive},
        service::Selector,
    },
};
use meshstore_core::{View, queue::QueueLengths, view::IndexEntry};

use super::{
    BATCH_BYTES, MIN_WALL_MS, Now, check_mailbox,
    entry::{self, Deliveries, IndexKey, LOST_CLAIM, QueuedMessage, State},
    expiry, handover, ordering, services, settings,
    settle::release_claimed,
};
use crate::{
    Write,
    check::check_count,
    lease,
    list::Range,
    mesh::message::{self, record::MessageRecord},
    topology::owners,
};

/// The largest token. Numbers up to 2^53 - 1 are exact in every JSON parser.
const MAX_TOKEN: u64 = (1 << 53) - 1;

/// How many messages a call examines if the first ones could not be delivered.
const LOOKAHEAD: usize = 256;

/// A change of the state of some messages.
#[derive(Debug, Default)]
pub struct Selection {
    /// The write; it does nothing if there are no messages.
    pub write: Write,
    /// The keys of the messages.
    pub keys: Vec<Key>,
}

/// One call's attempt to claim messages.
#[derive(Clone, Copy)]
pub struct Claiming<'a> {
    /// The consumer's request.
    pub request: &'a Receive,
    /// The mailbox from which it claims: that of the request, or that of a service of which the consumer is an instance.
    pub mailbox: &'a str,
    /// For a service: the instance's [rank](crate::presence::meshes::Meshes::rank), by the sender.
    pub rank: Option<Rank<'a>>,
    /// The time.
    pub now: Now,
    /// The token of the claims.
    pub token: u64,
    /// The caller; empty if it is not authenticated.
    pub consumer: &'a str,
    /// The messages that other calls are about to change.
    pub reserved: &'a HashSet<Key>,
    /// The messages that this call deletes in the same transaction.
    pub acknowledged: &'a HashSet<Key>,
    /// Whether the lane of delayed messages goes first.
    pub delayed_first: bool,
}

type Rank<'a> = &'a dyn Fn(&str) -> Result<u32>;

/// The outcome of [`Claiming`].
#[derive(Debug, Default)]
pub struct Claimed {
    /// The write. It may also block messages and delete expired ones, even if it claims none.
    pub write: Write,
    /// The keys of all messages that it changes.
    pub keys: Vec<Key>,
    /// The messages delivered to the caller, in order of arrival.
    pub mail: Vec<ClaimedMessage>,
    /// Whether the next message must be handled with no other. It is the one in `mail`, unless the consumer is busy.
    pub is_exclusive: bool,
    /// The time for which the next message is still left to nearer instances.
    pub deferred_for: Option<Duration>,
    /// A message that was claimed out of turn, and that the write releases.
    pub withheld: Option<ClaimedMessage>,
}

/// The result of a scan of all claims in a mailbox.
#[derive(Debug, Default)]
pub struct ClaimSurvey {
    /// The ids of the requests that hold claims, not counting claims whose lease has ended.
    pub request_ids: HashSet<u64>,
    /// The live leases that claims are attached to.
    pub leases: HashSet<u64>,
    /// The claims whose lease has ended.
    orphans: Vec<IndexEntry>,
}

impl ClaimSurvey {
    /// Whether it has found claims whose lease has ended.
    pub fn has_orphans(&self) -> bool {
        !self.orphans.is_empty()
    }
}

/// Checks a request. Errors: `InvalidArgument`.
pub fn check(request: &Receive) -> Result<()> {
    check_mailbox(&request.mailbox)?;
    check_count("max_messages", request.max_messages as usize, limits::MAILBOX_BATCH)?;
    settings::claim_ms(&Default::default(), request.claim_ms).map(drop)
}

/// Makes the token of a claim from a random number.
pub fn generate_token(random: u128) -> u64 {
    u64::try_from(random & u128::from(MAX_TOKEN)).unwrap_or(MAX_TOKEN).max(1)
}

fn all_claims(view: &View, mailbox: &str) -> Result<Vec<IndexEntry>> {
    match view.queue_lengths(mailbox.as_bytes())?.of(INDEX_MESSAGE_CLAIMED) {
        0 => Ok(Vec::new()),
        count => {
            let limit = usize::try_from(count).unwrap_or(usize::MAX);
            entry::read(view, INDEX_MESSAGE_CLAIMED, &entry::full_range(mailbox), limit)
        }
    }
}

/// Whether the lease of a claim has ended. 0 stands for no lease.
pub fn has_ended(view: &View, lease: u64) -> Result<bool> {
    Ok(lease != 0 && !lease::exists(view, lease)?)
}

/// Scans all claims of a mailbox.
pub fn survey(view: &View, mailbox: &str) -> Result<ClaimSurvey> {
    let mut survey = ClaimSurvey::default();
    for claim in all_claims(view, mailbox)? {
        let Deliveries { lease, request_id, .. } = Deliveries::decode(view, &claim.payload)?;
        if survey.leases.contains(&lease) || !has_ended(view, lease)? {
            survey.leases.insert(lease);
            survey.request_ids.insert(request_id);
        } else {
            survey.orphans.push(claim);
        }
    }
    Ok(survey)
}

/// The messages whose claims `selects` accepts, up to the number that one call can claim.
pub(super) fn claimed_by(
    view: &View,
    mailbox: &str,
    selects: impl Fn(&Deliveries) -> bool,
) -> Result<Vec<QueuedMessage>> {
    entry::arrived_until(view, mailbox, &[INDEX_MESSAGE_CLAIMED], u64::MAX, selects)
}

/// Delivers the messages that were claimed for a call before it is decided: the one that was [handed over](super::handover), or
/// else those of an earlier attempt. Expired claims are left out. `mailboxes` are those from which the call may claim. Returns the one
/// that has the messages, too, or `None` if there are none.
///
/// Errors: `NotFound` for the lease.
pub fn resume(
    view: &View,
    request: &Receive,
    mailboxes: &[&str],
    handed_over: Option<(&Key, u64)>,
    now: Now,
) -> Result<Option<(String, Claimed)>> {
    let mut messages = Vec::new();
    if let Some((key, token)) = handed_over {
        messages
            .extend(QueuedMessage::read(view, key.clone())?.filter(|message| message.entry.deliveries.token == token));
    } else {
        let is_own = |claim: &Deliveries| claim.request_id == request.request_id && claim.lease == request.lease;
        for mailbox in mailboxes {
            messages.extend(claimed_by(view, mailbox, is_own)?);
        }
    }
    let Some(mailbox) = messages.first().map(|message| message.entry.mailbox.clone()) else { return Ok(None) };
    if request.lease != 0 {
        lease::check_exists(view, request.lease)?;
    }
    messages.sort_by_key(QueuedMessage::position);
    let max_deliveries = settings::effective(view, &mailbox)?.max_deliveries;
    let mut resumed = Claimed::default();
    let mut bytes = 0;
    for message in messages.iter().take(max_messages(request)) {
        let State::Claimed { until_ms } = message.entry.state else { continue };
        if until_ms > now.log_time_ms && bytes < limits::PAGE_BYTES {
            let claim_ms = match handed_over {
                Some(_) => claim_ms(view, request)?,
                None => until_ms - now.log_time_ms,
            };
            let delivery = deliver(view, request, message, &message.entry.deliveries, claim_ms)?;
            bytes += delivered_bytes(message, &delivery);
            resumed.mail.push(delivery);
            resumed.is_exclusive |= message.entry.deliveries.is_exclusive(max_deliveries);
        }
    }
    if let ([only], [_]) = (messages.as_slice(), resumed.mail.as_slice())
        && (!mailboxes.contains(&&*mailbox) || handover::is_out_of_turn(view, only, now)?)
    {
        only.change_state(&mut resumed.write, State::Ready, only.entry.deliveries.undone());
        resumed.keys.push(only.key.clone());
        resumed.withheld = resumed.mail.pop();
    }
    Ok((!resumed.keys.is_empty() || !resumed.mail.is_empty()).then_some((mailbox, resumed)))
}

/// How long the claims of a call last, in milliseconds. Errors: `InvalidArgument`.
pub(super) fn claim_ms(view: &View, request: &Receive) -> Result<u64> {
    settings::claim_ms(&settings::effective(view, &request.mailbox)?, request.claim_ms)
}

fn deliver(
    view: &View,
    request: &Receive,
    message: &QueuedMessage,
    claim: &Deliveries,
    claim_ms: u64,
) -> Result<ClaimedMessage> {
    let mut stored = message.decode(view)?;
    // Otherwise an answer to a node of another mesh would reach its namesake.
    for name in [&mut stored.value.from, &mut stored.value.envelope.origin] {
        *name = owners::seen_from(view, &message.entry.mailbox, std::mem::take(name))?;
    }
    if let Some((_, Selector { name, .. })) = Selector::of_mailbox(&message.entry.mailbox) {
        stored.value.envelope.headers.insert(SERVICE_HEADER.into(), name.into());
        // Consumers settle a message through the mailbox that it names.
        stored.value.to.clone_from(&request.mailbox);
        stored.value.envelope.destination.clear();
    }
    let Deliveries { token, count: delivery_count, excused: excused_deliveries, .. } = *claim;
    Ok(ClaimedMessage { stored, token, delivery_count, excused_deliveries, claim_ms })
}

/// The size of a delivery for its consumer, which also fetches large content.
fn delivered_bytes(message: &QueuedMessage, delivery: &ClaimedMessage) -> usize {
    let delivered = &delivery.stored.value;
    let large_bytes = delivered.large.map_or(0, |large| usize::try_from(large.size).unwrap_or(usize::MAX));
    message::response_bytes(&message.record, delivered).max(large_bytes)
}

/// Requeues the messages whose claim has expired, and those whose lease has ended according to
/// `survey`, which must come from the same view. Messages that have reached their delivery limit become dead letters.
pub fn requeue(
    view: &View,
    mailbox: &str,
    now: Now,
    survey: ClaimSurvey,
    reserved: &HashSet<Key>,
) -> Result<Selection> {
    let mut candidates = survey.orphans;
    if view.queue_lengths(mailbox.as_bytes())?.of(INDEX_MESSAGE_CLAIMED) > 0 {
        let due = entry::due(mailbox, now.log_time_ms);
        candidates.extend(entry::read(view, INDEX_MESSAGE_CLAIMED, &due, limits::MAILBOX_BATCH)?);
    }
    let mut selection = Selection::default();
    if candidates.is_empty() {
        return Ok(selection);
    }
    let mut messages = Vec::new();
    let mut seen = HashSet::new();
    let mut bytes = 0;
    // A claim whose lease has ended may also have expired, so skip duplicates.
    for found in
        candidates.iter().filter(|found| !reserved.contains(&found.record_key) && seen.insert(&found.record_key))
    {
        if messages.len() == limits::MAILBOX_BATCH || bytes >= BATCH_BYTES {
            break;
        }
        let message = QueuedMessage::at(view, found)?;
        bytes += expiry::weight(&message);
        selection.keys.push(message.key.clone());
        messages.push(message);
    }
    release_claimed(view, &mut selection.write, messages, State::Ready, LOST_CLAIM, now)?;
    Ok(selection)
}

impl Claiming<'_> {
    /// Claims the next messages that are not reserved. Errors: `NotFound` for the lease.
    pub fn decide(&self, view: &View) -> Result<Claimed> {
        let lengths = view.queue_lengths(self.mailbox.as_bytes())?;
        let claims = usize::try_from(lengths.of(INDEX_MESSAGE_CLAIMED)).unwrap_or(usize::MAX) + self.reserved.len();
        let allowed = limits::MAILBOX_CLAIMS.saturating_sub(claims.saturating_sub(self.acknowledged.len()));
        let max_count = max_messages(self.request).min(allowed);
        let claimed = self.claim_among(view, &self.candidates(view, &lengths, max_count)?, max_count)?;
        if !claimed.mail.is_empty() || claimed.keys.is_empty() || max_count >= LOOKAHEAD {
            return Ok(claimed);
        }
        // Nothing was deliverable. More messages may have to be blocked or deleted, and one transaction for each would
        // be slow.
        self.claim_among(view, &self.candidates(view, &lengths, LOOKAHEAD)?, max_count)
    }

    fn claim_among(&self, view: &View, candidates: &[IndexEntry], max_count: usize) -> Result<Claimed> {
        let Receive { lease, prefetch, is_busy, .. } = self.request;
        let mut claimed = Claimed::default();
        if *lease != 0 {
            lease::check_exists(view, *lease)?;
            claimed.write.guards.push(lease::exists_guard(*lease));
        }
        if candidates.is_empty() {
            return Ok(claimed);
        }
        let settings = settings::effective(view, self.mailbox)?;
        let claim_ms = claim_ms(view, self.request)?;
        let mut deliveries = Vec::new();
        let mut expired: Vec<QueuedMessage> = Vec::new();
        let mut bytes = 0;
        for found in candidates {
            if deliveries.len() == max_count || bytes >= limits::PAGE_BYTES {
                break;
            }
            let message = QueuedMessage::at(view, found)?;
            if expiry::is_due(&message.record, self.now.wall_ms) {
                bytes += expiry::weight(&message);
                claimed.keys.push(message.key.clone());
                expired.push(message);
                continue;
            }
            if let Some(head) = ordering::head_before(view, &message)? {
                let is_leaving = |key| self.acknowledged.contains(key) || expired.iter().any(|stale| stale.key == *key);
                // If this transaction deletes the head, the message is next in line and must not be blocked.
                if !is_leaving(&head.record_key) {
                    ordering::block(view, &mut claimed.write, &message, &head)?;
                    bytes += message.record.value.len();
                    claimed.keys.push(message.key);
                }
                continue;
            }
            claimed.deferred_for = self.deferral(view, &message)?;
            if claimed.deferred_for.is_some() {
                break;
            }
            let earlier = &message.entry.deliveries;
            let claim = self.claim_after(earlier);
            // A consumer that crashes loses all its claims. So a possible poison message gets its last delivery alone,
            // or the rest of the batch could be dead-lettered with it.
            let is_last = settings.max_deliveries.is_some_and(|max| claim.attempts() >= max);
            let is_delivered_alone = earlier.may_be_poison() && (is_last || (*prefetch && earlier.count > 0));
            if is_delivered_alone && !deliveries.is_empty() {
                break;
            }
            claimed.is_exclusive = claim.is_exclusive(settings.max_deliveries);
            if claimed.is_exclusive && *is_busy {
                break;
            }
            let mail = deliver(view, self.request, &message, &claim, claim_ms)?;
            bytes += delivered_bytes(&message, &mail);
            deliveries.push((message, claim, mail));
            if is_delivered_alone {
                break;
            }
        }
        expiry::discard(view, &mut claimed.write, &expired, self.now)?;
        deliveries.sort_by_key(|(message, ..)| message.position());
        let is_prefetched = *prefetch && self.now.is_upgraded && deliveries.len() > 1;
        let state = State::Claimed { until_ms: self.now.log_time_ms + claim_ms };
        for (message, claim, mail) in deliveries {
            message.change_state(&mut claimed.write, state, Deliveries { is_prefetched, ..claim });
            claimed.keys.push(message.key);
            claimed.mail.push(mail);
        }
        Ok(claimed)
    }

    /// The time for which a message is still left to nearer instances, if it is.
    fn deferral(&self, view: &View, message: &QueuedMessage) -> Result<Option<Duration>> {
        let Some(rank) = self.rank else { return Ok(None) };
        // A message from the future has arrived by the clock of an earlier leader.
        let age = Duration::from_millis(self.now.wall_ms.checked_sub(message.record.updated_at_ms).unwrap_or(u64::MAX));
        if age >= services::head_start(u32::MAX) {
            return Ok(None);
        }
        let sender = MessageRecord::decode(view, &message.key, &message.record)?.from;
        Ok(services::head_start(rank(&sender)?).checked_sub(age).filter(|left| !left.is_zero()))
    }

    /// The payload of this call's claim on a message.
    pub(super) fn claim_after(&self, earlier: &Deliveries) -> Deliveries {
        Deliveries {
            count: earlier.count.saturating_add(1),
            token: self.token,
            lease: self.request.lease,
            request_id: self.request.request_id,
            consumer: if self.now.is_upgraded { self.consumer.into() } else { String::new() },
            is_prefetched: false,
            ..earlier.clone()
        }
    }

    /// Up to `max_count` messages that are not reserved, taken alternately from the two lanes.
    fn candidates(&self, view: &View, lengths: &QueueLengths, max_count: usize) -> Result<Vec<IndexEntry>> {
        let Self { mailbox, reserved, .. } = *self;
        let length = |index| usize::try_from(lengths.of(index)).unwrap_or(usize::MAX);
        let limit = |index| (max_count + reserved.len()).min(length(index));
        let lane = |entries: Vec<IndexEntry>| entries.into_iter().filter(|found| !reserved.contains(&found.record_key));
        let ready =
            lane(entry::read(view, INDEX_MESSAGE_READY, &entry::full_range(mailbox), limit(INDEX_MESSAGE_READY))?);
        let due = lane(match limit(INDEX_MESSAGE_DELAYED) {
            0 => Vec::new(),
            limit => entry::read_ended_delays(view, mailbox, self.now, limit)?,
        });
        let mut lanes = if self.delayed_first { [due, ready] } else { [ready, due] };
        let interleaved = std::iter::from_fn(|| {
            let [next, other] = &mut lanes;
            let found = next.next().or_else(|| other.next());
            lanes.reverse();
            found
        });
        Ok(interleaved.take(max_count).collect())
    }
}

/// The time until the next claim or delay of a mailbox ends, in milliseconds.
pub fn next_due_in_ms(view: &View, mailbox: &str, now: Now) -> Result<Option<u64>> {
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    let mut times = Vec::new();
    // The first in log time, and the first in wall time.
    for (index, from_ms) in
        [(INDEX_MESSAGE_CLAIMED, 0), (INDEX_MESSAGE_DELAYED, 0), (INDEX_MESSAGE_DELAYED, MIN_WALL_MS)]
    {
        if lengths.of(index) > 0 {
            let range = Range { start: entry::position_at(mailbox, from_ms), ..entry::full_range(mailbox) };
            for first in entry::read(view, index, &range, 1)? {
                times.push(now.until(IndexKey::of(view, &first)?.until_ms));
            }
        }
    }
    Ok(times.into_iter().min())
}

fn max_messages(request: &Receive) -> usize {
    request.max_messages.max(1) as usize
}
