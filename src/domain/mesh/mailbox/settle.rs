//! Settling claims: ack, nack, release and extend. Each call takes effect for all of its claims or for none. The
//! exception is the calls of a prefetching consumer, which skip lost claims.
//!
//! The leader refuses a claim that has expired according to its log time. The guard on the queue entry, which contains
//! the claim's token, keeps a message from being settled twice.

use std::collections::{BTreeSet, HashSet};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Refusal, kind,
        mail::MailReceipt,
        mailbox::{Claim, Nack},
        mesh::Transaction,
        service::Selector,
    },
};
use meshstore_core::{View, constants::REPLACED_BYTES};

use super::{
    Now, check_mailbox,
    entry::{Deliveries, QueuedMessage, State},
    ordering,
    receive::claimed_by,
    request,
    routing::{self, Undeliverable},
    send::{Arrivals, OutgoingMail},
    services, settings,
};
use crate::{
    Write,
    check::{check_count, check_length, check_range},
    lease,
    mesh::{
        message,
        transaction::{self, locate_error},
    },
    refusal,
    topology::owners,
};

/// The claims that a call names.
#[derive(Debug)]
pub struct Claims {
    mailbox: String,
    claims: Vec<(Key, Claim)>,
}

impl Claims {
    /// Errors: `InvalidArgument`.
    pub fn new(mailbox: String, claims: Vec<Claim>) -> Result<Self> {
        check_mailbox(&mailbox)?;
        check_count("claims", claims.len(), limits::MAILBOX_BATCH)?;
        let mut keys = BTreeSet::new();
        let check = |(index, claim): (usize, Claim)| {
            let key = message::key(&claim.id).map_err(|error| locate_error("claims", index, error))?;
            if !keys.insert(key.clone()) {
                return Err(Error::invalid(format!("claims[{index}].id"), &claim.id, "must not be given twice"));
            }
            Ok((key, claim))
        };
        Ok(Self { mailbox, claims: claims.into_iter().enumerate().map(check).collect::<Result<_>>()? })
    }

    /// The mailbox.
    pub fn mailbox(&self) -> &str {
        &self.mailbox
    }

    /// The number of claims.
    pub fn count(&self) -> usize {
        self.claims.len()
    }

    /// Whether the consumer may have claims in a mailbox. An instance has some in those of its services, which only its tokens prove.
    fn may_hold(&self, mailbox: &str) -> bool {
        mailbox == self.mailbox || Selector::of_mailbox(mailbox).is_some()
    }

    /// Partitions the claims into held and lost ones, up to `max_bytes` of held messages, and adds guards that the leases of the held
    /// ones still exist. `now_ms` is the current log time.
    fn examine(&self, view: &View, now_ms: u64, max_bytes: usize, write: &mut Write) -> Result<PartitionedClaims> {
        let mut examined = PartitionedClaims { held: Vec::with_capacity(self.claims.len()), lost: Vec::new() };
        let mut live_leases = BTreeSet::from([0]);
        let mut bytes = 0;
        for (key, Claim { id, token }) in &self.claims {
            let message = QueuedMessage::read(view, key.clone())?;
            let Some(message) = message.filter(|message| self.may_hold(&message.entry.mailbox)) else {
                examined.lost.push(LostClaim { id: id.clone(), is_in_mailbox: false });
                continue;
            };
            let Deliveries { lease, token: current_token, .. } = message.entry.deliveries;
            let is_claim_active = matches!(message.entry.state, State::Claimed { until_ms } if until_ms > now_ms);
            if !is_claim_active
                || current_token != *token
                || !(live_leases.contains(&lease) || lease::exists(view, lease)?)
            {
                examined.lost.push(LostClaim { id: id.clone(), is_in_mailbox: true });
                continue;
            }
            bytes += message.record.value.len();
            if bytes > max_bytes {
                break;
            }
            if live_leases.insert(lease) {
                write.guards.push(lease::exists_guard(lease));
            }
            examined.held.push(message);
        }
        Ok(examined)
    }

    /// Errors: `Refused` if the messages are too large together.
    fn examine_all(&self, view: &View, now_ms: u64, write: &mut Write) -> Result<PartitionedClaims> {
        // Apply enforces this limit too, but failing here avoids reading all the messages first.
        let examined = self.examine(view, now_ms, REPLACED_BYTES, write)?;
        match self.after(&examined) {
            Some(_) => Err(Error::Refused(refusal::describe(&Refusal::TooManyBytes))),
            None => Ok(examined),
        }
    }

    /// The claims that were not examined, if there are any.
    fn after(&self, PartitionedClaims { held, lost }: &PartitionedClaims) -> Option<Self> {
        let rest = self.claims.get(held.len() + lost.len()..).filter(|rest| !rest.is_empty())?;
        Some(Self { mailbox: self.mailbox.clone(), claims: rest.to_vec() })
    }

    /// The messages whose claims are still held. Errors: those of [`examine_all`](Self::examine_all).
    pub(super) fn held(&self, view: &View, now_ms: u64, write: &mut Write) -> Result<Vec<QueuedMessage>> {
        Ok(self.examine_all(view, now_ms, write)?.held)
    }

    /// The claimed messages. Errors: `NotFound` if a claim is lost; those of [`examine_all`](Self::examine_all).
    fn messages(&self, view: &View, now_ms: u64, write: &mut Write) -> Result<Vec<QueuedMessage>> {
        let PartitionedClaims { held, lost } = self.examine_all(view, now_ms, write)?;
        match lost.into_iter().next() {
            Some(LostClaim { id, .. }) => Err(Error::NotFound { kind: kind::CLAIM, name: id }),
            None => Ok(held),
        }
    }
}

struct PartitionedClaims {
    held: Vec<QueuedMessage>,
    lost: Vec<LostClaim>,
}

struct LostClaim {
    id: String,
    /// False if the message is gone, perhaps because an earlier attempt has acknowledged it.
    is_in_mailbox: bool,
}

/// An acknowledgement of the claims that are still held.
#[derive(Debug, Default)]
pub struct Acknowledged {
    /// The write; it does nothing if all claims are lost.
    pub write: Write,
    /// The keys of the messages that it deletes.
    pub keys: HashSet<Key>,
    /// The ids of the messages whose claims are lost, and that are still in the mailbox.
    pub lost: Vec<String>,
    /// The claims that are left for another transaction.
    pub rest: Option<Claims>,
}

/// The part of an acknowledgement that changes other records. Errors: `InvalidArgument`.
pub fn changes(transaction: Transaction) -> Result<Write> {
    transaction::write(transaction)
}

/// Deletes claimed messages, sends mail, and makes `changes`. Errors: `NotFound` if a
/// claim is lost, or is on a request that has timed out; those of sending.
pub fn commit(
    view: &View,
    claims: Option<&Claims>,
    outgoing: &OutgoingMail,
    changes: &Write,
    now: Now,
) -> Result<(Write, Vec<MailReceipt>)> {
    let now_ms = now.log_time_ms;
    let mut write = changes.clone();
    let acknowledged = claims.map(|claims| claims.messages(view, now_ms, &mut write)).transpose()?.unwrap_or_default();
    let (sending, receipts) = outgoing.decide(view, &acknowledged, now)?;
    let mut write = write.with(sending);
    for message in &acknowledged {
        // Mail with the id of an acknowledged message forwards it.
        write.chosen_ids.remove(&message.key);
    }
    if !changes.transaction.then.is_empty() || !outgoing.only_forwards() || view.is_uncommitted() {
        request::record_effects(view, &mut write, &acknowledged, now_ms)?;
    }
    delete(view, &mut write, &acknowledged)?;
    Ok((write, receipts))
}

/// Deletes the messages whose claims are still held, as many as fit into a transaction. `now_ms` is the current log time.
pub fn ack_held(view: &View, claims: &Claims, now_ms: u64) -> Result<Acknowledged> {
    let mut write = Write::default();
    let examined = claims.examine(view, now_ms, REPLACED_BYTES / 2, &mut write)?;
    let rest = claims.after(&examined);
    let PartitionedClaims { held, lost } = examined;
    delete(view, &mut write, &held)?;
    let keys = held.into_iter().map(|message| message.key).collect();
    let lost = lost.into_iter().filter(|claim| claim.is_in_mailbox).map(|claim| claim.id).collect();
    Ok(Acknowledged { write, keys, lost, rest })
}

fn delete(view: &View, write: &mut Write, acknowledged: &[QueuedMessage]) -> Result<()> {
    if acknowledged.is_empty() {
        return Ok(());
    }
    let written: BTreeSet<Key> = write.written_keys().cloned().collect();
    for message in acknowledged {
        // A message that is forwarded under its id is overwritten instead.
        match written.contains(&message.key) {
            true => message.guard(write),
            false => message.delete(write),
        }
    }
    ordering::unblock_successors(view, write, acknowledged)
}

/// Requeues messages without counting their delivery: the messages in `claims` that are still held, and all messages
/// claimed by the call `taken_by`. `now_ms` is the current log time. Errors: `Refused` if they are too large together.
pub fn release(view: &View, claims: &Claims, taken_by: Option<Claimant>, now_ms: u64) -> Result<Write> {
    let mut write = Write::default();
    let mut messages = claims.held(view, now_ms, &mut write)?;
    if let Some(claimant) = taken_by {
        let selects = |claim: &Deliveries| match claimant {
            Claimant::Request(request_id) => claim.request_id == request_id,
            Claimant::Token(token) => claim.token == token,
        };
        messages.extend(claimed_by(view, &claims.mailbox, selects)?);
        if let Some(node) = owners::at(view, &claims.mailbox)? {
            for service in services::filled_mailboxes(view, &node.mesh_id)? {
                messages.extend(claimed_by(view, &service, selects)?);
            }
        }
    }
    let mut released = BTreeSet::new();
    for message in messages.iter().filter(|message| released.insert(&message.key)) {
        message.change_state(&mut write, State::Ready, message.entry.deliveries.undone());
    }
    Ok(write)
}

/// Identifies a receive call, and with it all of its claims.
#[derive(Clone, Copy, Debug)]
pub enum Claimant {
    /// By the id of the request, which its caller knows.
    Request(u64),
    /// By the token, which only the leader knows if the response was not delivered.
    Token(u64),
}

/// Negatively acknowledges claimed messages, which requeues, delays or dead-letters them.
///
/// Errors: `InvalidArgument`; `NotFound` if a claim is lost.
pub fn nack(view: &View, claims: &Claims, nack: &Nack, now: Now) -> Result<Write> {
    let Nack { delay_ms, dead_letter, reason } = nack;
    check_range("delay_ms", *delay_ms, 0..=limits::DELAY_MAX_MS)?;
    check_length("reason", reason.len(), limits::ID_BYTES)?;
    let state = match (*dead_letter, *delay_ms) {
        (false, 0) => State::Ready,
        (false, delay_ms) => State::Delayed { until_ms: now.after(delay_ms) },
        (true, 0) => State::Dead,
        (true, delay_ms) => return Err(Error::invalid("delay_ms", delay_ms.to_string(), "must be 0 for dead letters")),
    };
    let mut write = Write::default();
    let messages = claims.messages(view, now.log_time_ms, &mut write)?;
    release_claimed(view, &mut write, messages, state, reason, now)?;
    Ok(write)
}

/// Extends `write` to put claimed messages into this state, or to dead-letter them if they were delivered too often.
pub(super) fn release_claimed(
    view: &View,
    write: &mut Write,
    messages: Vec<QueuedMessage>,
    state: State,
    reason: &str,
    now: Now,
) -> Result<()> {
    let mut notices = Arrivals::new(view, now, false);
    let mut dead_letters = Vec::new();
    for message in messages {
        let max_deliveries = settings::effective(view, &message.entry.mailbox)?.max_deliveries;
        let deliveries = message.entry.deliveries.failed(reason);
        if state != State::Dead && max_deliveries.is_none_or(|max| deliveries.attempts() < max) {
            message.change_state(write, state, deliveries);
            continue;
        }
        message.change_state(write, State::Dead, deliveries);
        if routing::is_routed(&message) {
            routing::notify(view, write, &mut notices, &message, Undeliverable::DeadLetter, now.wall_ms)?;
        }
        dead_letters.push(message);
    }
    ordering::unblock_successors(view, write, &dead_letters)
}

/// Extends claims to `claim_ms` after `now_ms` (log time). A `claim_ms` of 0 selects the mailbox's setting. Errors:
/// `InvalidArgument`; `NotFound` if a claim is lost.
pub fn extend(view: &View, claims: &Claims, claim_ms: u64, now_ms: u64) -> Result<Write> {
    let claim_ms = settings::claim_ms(&settings::effective(view, &claims.mailbox)?, claim_ms)?;
    let mut write = Write::default();
    for message in claims.messages(view, now_ms, &mut write)? {
        let state = State::Claimed { until_ms: now_ms + claim_ms };
        message.change_state(&mut write, state, message.entry.deliveries.clone());
    }
    Ok(write)
}
