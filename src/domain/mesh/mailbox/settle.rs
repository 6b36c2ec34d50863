//! What a consumer does with its claims: acknowledge, give back, extend. Each call takes effect for all of its claims or for none.
//!
//! The leader refuses a claim that has run out by its log time. What keeps a message from being settled twice is the guard on its
//! queue entry, which has the token.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Refusal, kind,
        mailbox::{Claim, MailboxSettings, Nack, SentMessage},
        mesh::Transaction,
        transaction::Operation,
    },
};
use meshstore_core::{View, constants::REPLACED_BYTES};

use super::{
    check_mailbox,
    entry::{Deliveries, QueuedMessage, State},
    send::Outbox,
    settings,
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

    /// The claimed messages. Guards the write by their leases. `now_ms`: log time.
    ///
    /// Errors: `NotFound` if a claim is lost; `Refused` if they are too large together.
    fn messages(&self, view: &View, now_ms: u64, write: &mut Write) -> Result<Vec<QueuedMessage>> {
        let mut messages = Vec::with_capacity(self.claims.len());
        let mut living_leases = BTreeSet::from([0]);
        let mut bytes = 0;
        for (key, Claim { id, token }) in &self.claims {
            let lost = || Error::NotFound { kind: kind::CLAIM, name: id.clone() };
            let message = QueuedMessage::find(view, &self.mailbox, key.clone())?.ok_or_else(lost)?;
            let is_running = matches!(message.entry.state, State::Claimed { until_ms } if until_ms > now_ms);
            if !is_running || message.entry.deliveries.token != *token {
                return Err(lost());
            }
            // Apply would refuse it, too, but only after all messages were read here.
            bytes += message.record.value.len();
            if bytes > REPLACED_BYTES {
                return Err(Error::Refused(refusal::describe(&Refusal::TooManyBytes)));
            }
            let lease = message.entry.deliveries.lease;
            if living_leases.insert(lease) {
                if !lease::exists(view, lease)? {
                    return Err(lost());
                }
                write.guards.push(lease::exists_guard(lease));
            }
            messages.push(message);
        }
        Ok(messages)
    }
}

/// The part of an acknowledgement that changes other records. Errors: `InvalidArgument`.
pub fn changes(transaction: Transaction) -> Result<Write> {
    transaction::write(transaction)
}

/// Deletes claimed messages, sends others, and makes `changes`. `now_ms`: log time. Errors: `NotFound` if a claim is lost.
pub fn ack(
    view: &View,
    claims: &Claims,
    outbox: &Outbox,
    changes: &Write,
    now_ms: u64,
) -> Result<(Write, Vec<SentMessage>)> {
    let (sending, sent) = outbox.write(view)?;
    let mut write = changes.clone().with(sending);
    let written = write.transaction.then.iter().filter_map(|operation| match operation {
        Operation::Put { key, .. } | Operation::Delete { key } => Some(key.clone()),
        _ => None,
    });
    let written: BTreeSet<Key> = written.collect();
    for message in claims.messages(view, now_ms, &mut write)? {
        message.guard(&mut write);
        // A message that is passed on under its id is overwritten instead.
        if !written.contains(&message.key) {
            write.transaction.then.push(Operation::Delete { key: message.key });
        }
    }
    Ok((write, sent))
}

/// Gives claimed messages back. `now_ms`: log time. Errors: `InvalidArgument`; `NotFound` if a claim is lost.
pub fn nack(view: &View, claims: &Claims, nack: &Nack, now_ms: u64) -> Result<Write> {
    let Nack { delay_ms, dead_letter, reason } = nack;
    check_range("delay_ms", *delay_ms, 0..=limits::DELAY_MAX_MS)?;
    check_length("reason", reason.len(), limits::ID_BYTES)?;
    let state = match (*dead_letter, *delay_ms) {
        (false, 0) => State::Ready,
        (false, delay_ms) => State::Delayed { until_ms: now_ms + delay_ms },
        (true, 0) => State::Dead,
        (true, delay_ms) => return Err(Error::invalid("delay_ms", delay_ms.to_string(), "must be 0 for dead letters")),
    };
    let settings = settings::effective(view, &claims.mailbox)?;
    let mut write = Write::default();
    for message in claims.messages(view, now_ms, &mut write)? {
        give_back(&mut write, &message, &settings, state, reason);
    }
    Ok(write)
}

/// Adds to a write that a claimed message gets this state, or becomes a dead letter if it was delivered too often.
pub(super) fn give_back(
    write: &mut Write,
    message: &QueuedMessage,
    settings: &MailboxSettings,
    state: State,
    reason: &str,
) {
    let deliveries = Deliveries::counted(message.entry.deliveries.count);
    if state == State::Dead || settings.max_deliveries.is_some_and(|max| deliveries.count >= max) {
        message.change_state(write, State::Dead, Deliveries { reason: reason.into(), ..deliveries });
    } else {
        message.change_state(write, state, deliveries);
    }
}

/// Lets claims last for `claim_ms` from `now_ms` (log time) on; 0: as the mailbox says. Errors: `InvalidArgument`; `NotFound` if a
/// claim is lost.
pub fn extend(view: &View, claims: &Claims, claim_ms: u64, now_ms: u64) -> Result<Write> {
    let claim_ms = settings::claim_ms(&settings::effective(view, &claims.mailbox)?, claim_ms)?;
    let mut write = Write::default();
    for message in claims.messages(view, now_ms, &mut write)? {
        let state = State::Claimed { until_ms: now_ms + claim_ms };
        message.change_state(&mut write, state, message.entry.deliveries.clone());
    }
    Ok(write)
}
