//! Receiving: putting back the messages whose claim or delay is over, and claiming the next ones.
//!
//! Guards keep two consumers from getting the same message. So that consumers do not race for the same ones all the time, the
//! leader tells each which messages the others are about to change (`reserved`).

use std::collections::HashSet;

use meshstore_api::{
    Result, limits,
    model::{
        Key,
        keyspace::{INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DELAYED, INDEX_MESSAGE_READY},
        mailbox::{ClaimedMessage, Receive},
    },
};
use meshstore_core::{View, view::IndexEntry};

use super::{
    BATCH_BYTES, check_mailbox,
    entry::{self, Deliveries, IndexKey, QueuedMessage, State},
    settings,
    settle::give_back,
};
use crate::{Write, check::check_count, lease};

/// The largest token. Numbers up to 2^53 - 1 are exact in every JSON parser.
const MAX_TOKEN: u64 = (1 << 53) - 1;
/// The reason of a dead letter whose last consumer said nothing.
const LOST_CLAIM: &str = "its last claim ran out, or ended with its lease";

/// A change of the state of some messages.
#[derive(Debug, Default)]
pub struct Selection {
    /// The write; it does nothing if there are no messages.
    pub write: Write,
    /// The keys of the messages.
    pub keys: Vec<Key>,
    /// Those of them that the caller gets.
    pub claimed: Vec<ClaimedMessage>,
}

/// What a look at all claims of a mailbox has found.
#[derive(Debug, Default)]
pub struct ClaimSurvey {
    /// The calls that have taken them.
    pub request_ids: HashSet<u64>,
    /// The leases that they end with.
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
            entry::read(view, INDEX_MESSAGE_CLAIMED, &entry::whole(mailbox), limit)
        }
    }
}

/// Whether the lease of a claim has ended. 0 stands for no lease.
pub fn has_ended(view: &View, lease: u64) -> Result<bool> {
    Ok(lease != 0 && !lease::exists(view, lease)?)
}

/// Looks at all claims of a mailbox.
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

/// The messages that an earlier attempt of a call has claimed, as far as the claims last. `now_ms`: log time.
pub fn resume(view: &View, request: &Receive, now_ms: u64) -> Result<Vec<ClaimedMessage>> {
    let mut messages = Vec::new();
    for claim in all_claims(view, &request.mailbox)? {
        let Deliveries { request_id, lease, .. } = Deliveries::decode(view, &claim.payload)?;
        if request_id == request.request_id && lease == request.lease {
            messages.push(QueuedMessage::at(view, &request.mailbox, &claim)?);
        }
    }
    messages.sort_by_key(QueuedMessage::position);
    let mut claimed = Vec::new();
    let mut bytes = 0;
    for message in messages.iter().take(max_messages(request)) {
        let State::Claimed { until_ms } = message.entry.state else { continue };
        if until_ms > now_ms && bytes < limits::PAGE_BYTES {
            let Deliveries { token, count: delivery_count, .. } = message.entry.deliveries;
            bytes += message.record.value.len();
            let claim_ms = until_ms - now_ms;
            claimed.push(ClaimedMessage { stored: message.decode(view)?, token, delivery_count, claim_ms });
        }
    }
    Ok(claimed)
}

/// Puts back the messages whose claim or delay has run out at `now_ms` (log time), and the orphans that a survey of the same view
/// has found. Those that were delivered too often become dead letters.
pub fn requeue(
    view: &View,
    mailbox: &str,
    now_ms: u64,
    survey: ClaimSurvey,
    reserved: &HashSet<Key>,
) -> Result<Selection> {
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    let mut candidates = survey.orphans;
    for index in [INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DELAYED] {
        if lengths.of(index) > 0 {
            candidates.extend(entry::read(view, index, &entry::due(mailbox, now_ms), limits::MAILBOX_BATCH)?);
        }
    }
    let mut selection = Selection::default();
    if candidates.is_empty() {
        return Ok(selection);
    }
    let settings = settings::effective(view, mailbox)?;
    let mut seen = HashSet::new();
    let mut bytes = 0;
    for found in candidates.iter().filter(|found| !reserved.contains(&found.record_key)) {
        if selection.keys.len() == limits::MAILBOX_BATCH || bytes >= BATCH_BYTES {
            break;
        }
        // An orphan may also have run out.
        if !seen.insert(&found.record_key) {
            continue;
        }
        let message = QueuedMessage::at(view, mailbox, found)?;
        match message.entry.state {
            State::Claimed { .. } => give_back(&mut selection.write, &message, &settings, State::Ready, LOST_CLAIM),
            _ => message.change_state(&mut selection.write, State::Ready, message.entry.deliveries.clone()),
        }
        bytes += message.record.value.len();
        selection.keys.push(message.key);
    }
    Ok(selection)
}

/// Claims the first messages that are ready and not reserved. `now_ms`: log time. Errors: `NotFound` for the lease.
pub fn claim(view: &View, request: &Receive, now_ms: u64, token: u64, reserved: &HashSet<Key>) -> Result<Selection> {
    let Receive { mailbox, lease, request_id, .. } = request;
    let mut selection = Selection::default();
    if *lease != 0 {
        lease::check_exists(view, *lease)?;
        selection.write.guards.push(lease::exists_guard(*lease));
    }
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    let length = |index| usize::try_from(lengths.of(index)).unwrap_or(usize::MAX);
    let room = limits::MAILBOX_CLAIMS.saturating_sub(length(INDEX_MESSAGE_CLAIMED) + reserved.len());
    let wanted = max_messages(request).min(room);
    let limit = (wanted + reserved.len()).min(length(INDEX_MESSAGE_READY));
    let ready = entry::read(view, INDEX_MESSAGE_READY, &entry::whole(mailbox), limit)?;
    let mut free = ready.iter().filter(|found| !reserved.contains(&found.record_key)).take(wanted).peekable();
    if free.peek().is_none() {
        return Ok(selection);
    }
    let claim_ms = settings::claim_ms(&settings::effective(view, mailbox)?, request.claim_ms)?;
    let mut bytes = 0;
    for found in free {
        let message = QueuedMessage::at(view, mailbox, found)?;
        let delivery_count = message.entry.deliveries.count.saturating_add(1);
        let deliveries =
            Deliveries { token, lease: *lease, request_id: *request_id, ..Deliveries::counted(delivery_count) };
        message.change_state(&mut selection.write, State::Claimed { until_ms: now_ms + claim_ms }, deliveries);
        selection.claimed.push(ClaimedMessage { stored: message.decode(view)?, token, delivery_count, claim_ms });
        bytes += message.record.value.len();
        selection.keys.push(message.key);
        if bytes >= limits::PAGE_BYTES {
            break;
        }
    }
    Ok(selection)
}

/// The log time at which the next claim or delay of a mailbox runs out.
pub fn next_due_ms(view: &View, mailbox: &str) -> Result<Option<u64>> {
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    let mut times = Vec::new();
    for index in [INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DELAYED].into_iter().filter(|index| lengths.of(*index) > 0) {
        for first in entry::read(view, index, &entry::whole(mailbox), 1)? {
            times.push(IndexKey::of(view, &first)?.until_ms);
        }
    }
    Ok(times.into_iter().min())
}

fn max_messages(request: &Receive) -> usize {
    request.max_messages.max(1) as usize
}
