//! Carries out the [moves](crate::topology::mail_moves) that topology changes have queued: mail and durable
//! subscriptions follow a renamed node, and the mail of a removed node becomes dead letters, unless it is only in
//! transit there.
//!
//! Moves are carried out one after the other. While a move affects a mailbox, its consumers help to finish the move instead of
//! receiving. A message keeps its position, so it stays ahead of those that were sent to the new name.

use meshstore_api::{
    Result, limits,
    model::{
        keyspace::INDEX_MESSAGE_DEAD,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;

use super::{
    backfill,
    entry::{self, ALL_STATES, Deliveries, QueueEntry, QueuedMessage, State},
    ordering, routing,
    topics::subscriptions::{self, Transfer},
};
use crate::{
    Write,
    erasure_state::{Erasure, Progress},
    mesh::message::{index, record::MessageRecord},
    topology::{
        mail_moves::{self, MailMove, PendingMove},
        read,
    },
};

/// Whether there is a pending move of mail from or to this mailbox.
pub fn concern(view: &View, mailbox: &str) -> Result<bool> {
    let concerns = |pending: &PendingMove| match &pending.action {
        MailMove::Rename { from, to } => from == mailbox || to == mailbox,
        MailMove::Abandon { address, .. } | MailMove::Restore { address, .. } => address == mailbox,
    };
    Ok(mail_moves::pending(view)?.iter().any(concerns))
}

/// The next step; `None` if all moves are finished.
pub fn step(view: &View) -> Result<Option<Write>> {
    let moves = mail_moves::pending(view)?;
    // A move finds messages by their queue entries.
    if !moves.is_empty() && !backfill::is_done(view)? {
        return Ok(None);
    }
    let mut write = Write::default();
    for pending in moves.into_iter().take(limits::MAILBOX_BATCH) {
        write.guards.push(Compare::Exists { key: pending.key.clone(), exists: true });
        let work = next_work(view, &pending)?;
        if !work.transaction.then.is_empty() {
            return Ok(Some(write.with(work)));
        }
        write.transaction.then.push(Operation::Delete { key: pending.key });
    }
    Ok(Some(write).filter(|write| !write.transaction.then.is_empty()))
}

/// Erasure cleanup: finishes the pending moves, then deletes the records of vacated addresses, which name nodes that
/// are gone.
pub(crate) fn finish_for_erasure(view: &View, _: &Erasure) -> Result<Progress> {
    if let Some(write) = step(view)? {
        return Ok(Progress::Write(write.guards, write.transaction.then));
    }
    let deletions = mail_moves::forget_vacated(view, limits::MAILBOX_BATCH)?;
    Ok(if deletions.is_empty() { Progress::Done } else { Progress::Write(Vec::new(), deletions) })
}

/// The next part of a move; empty if it is finished.
fn next_work(view: &View, pending: &PendingMove) -> Result<Write> {
    let waiting = |mailbox: &str, states: &[u32], selects: &dyn Fn(&Deliveries) -> bool| {
        entry::arrived_until(view, mailbox, states, pending.revision, selects)
    };
    let mut write = Write::default();
    match &pending.action {
        MailMove::Rename { from, to } => {
            subscriptions::transfer(view, &mut write, from, Transfer::MoveTo(to), pending.revision)?;
            let messages = waiting(from, &ALL_STATES, &|_| true)?;
            for message in &messages {
                move_to(view, &mut write, message, to)?;
            }
            ordering::unblock_successors(view, &mut write, &messages)?;
        }
        MailMove::Abandon { address, node_id } => {
            subscriptions::transfer(view, &mut write, address, Transfer::Delete, pending.revision)?;
            let deliverable: Vec<u32> = ALL_STATES.into_iter().filter(|state| *state != INDEX_MESSAGE_DEAD).collect();
            let messages = waiting(address, &deliverable, &|_| true)?;
            for message in &messages {
                if let Some(previous_hop) = routing::previous_hop(message)
                    && read::node_at(view, &previous_hop)?.is_some()
                {
                    routing::return_to_previous_hop(view, &mut write, message, previous_hop)?;
                    continue;
                }
                let count = message.entry.deliveries.count;
                let deliveries = Deliveries { reason: removal_reason(node_id), ..Deliveries::counted(count) };
                message.change_state(&mut write, State::Dead, deliveries);
            }
            ordering::unblock_successors(view, &mut write, &messages)?;
        }
        MailMove::Restore { address, node_id } => {
            let reason = removal_reason(node_id);
            for message in waiting(address, &[INDEX_MESSAGE_DEAD], &|deliveries| deliveries.reason == reason)? {
                let ordering_key = message.decode(view)?.value.envelope.ordering_key;
                let deliveries = Deliveries::counted(message.entry.deliveries.count);
                let restored = QueueEntry { state: State::Ready, deliveries, ordering_key, ..message.entry.clone() };
                message.reindex(&mut write, &message.record.entries, &restored);
            }
        }
    }
    Ok(write)
}

/// The dead-letter reason for the mail of a removed node. Frozen, since a rollback finds these messages by their
/// reason.
fn removal_reason(node_id: &str) -> String {
    format!("its receiver {node_id} was removed")
}

/// Extends `write` to move a message to another mailbox. Its claim ends.
fn move_to(view: &View, write: &mut Write, message: &QueuedMessage, to: &str) -> Result<()> {
    let MessageRecord { from, timestamp, .. } = MessageRecord::decode(view, &message.key, &message.record)?;
    let mut moved = QueueEntry { mailbox: to.into(), ..message.entry.clone() };
    if matches!(moved.state, State::Claimed { .. }) {
        moved.state = State::Ready;
        moved.deliveries = Deliveries::counted(moved.deliveries.count);
    }
    message.reindex(write, &index::relist(&message.record.entries, &from, to, timestamp), &moved);
    Ok(())
}
