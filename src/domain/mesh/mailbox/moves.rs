//! A migration: finishes the moves of mail that release 0.1 has queued for renamed, removed and restored nodes. In that release, the
//! address of a node changed with its name. Nothing queues a move now, and calls wait until none is left.

use meshstore_api::{
    Result,
    error::Fault,
    model::{
        keyspace::INDEX_MESSAGE_DEAD,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, SweepContext},
};
use meshstore_store::codec;
use serde::Deserialize;

use super::{
    backfill,
    entry::{self, ALL_STATES, Deliveries, QueueEntry, QueuedMessage, State},
    ordering, routing,
    topics::subscriptions,
};
use crate::{
    Write,
    mesh::message::{index, record::MessageRecord},
    topology::{
        owners,
        tombstone::{PREFIX, SCOPE},
    },
};

/// What happens to the mail that had arrived when the move was queued. Frozen.
#[derive(Debug, PartialEq, Eq, Deserialize)]
enum MailMove {
    /// It moves to the node's new address.
    Rename { from: String, to: String },
    /// It is dead-lettered, since the node is removed.
    Abandon { address: String, node_id: String },
    /// What was dead-lettered by the node's removal is requeued, since a rollback has restored the node.
    Restore { address: String, node_id: String },
}

/// Moves share their scope with tombstones, and sort before them.
pub(super) fn are_done(view: &View) -> Result<bool> {
    Ok(!view.has_any(SCOPE, &[], Some(PREFIX))?)
}

/// The leader's sweep, which finishes the moves.
pub fn sweep(context: &SweepContext<'_>) -> Result<Step> {
    const PAUSE_MS: u64 = 1_000;
    let write = step(&(context.view)()?)?;
    Ok(write.map_or(Step::Rest(PAUSE_MS), Step::from))
}

/// The next step; `None` if all moves are finished.
pub fn step(view: &View) -> Result<Option<Write>> {
    let Some((key, record)) = view.records(SCOPE, &[], Some(PREFIX), 1)?.pop() else { return Ok(None) };
    // A move finds messages by their queue entries.
    if !backfill::is_done(view)? {
        return Ok(None);
    }
    let damaged = |error| view.fault(Fault::new(format!("a move of mail is damaged: {error}")));
    let mut write = next_work(view, &codec::decode_payload(&record.value).map_err(damaged)?, record.mod_revision)?;
    write.guards.push(Compare::Exists { key: key.clone(), exists: true });
    if write.transaction.then.is_empty() {
        write.transaction.then.push(Operation::Delete { key });
    }
    Ok(Some(write))
}

/// The next part of the move that was queued at `revision`; empty if it is finished.
fn next_work(view: &View, action: &MailMove, revision: u64) -> Result<Write> {
    let waiting = |mailbox: &str, states: &[u32], selects: &dyn Fn(&Deliveries) -> bool| {
        entry::arrived_until(view, mailbox, states, revision, selects)
    };
    let mut write = Write::default();
    match action {
        MailMove::Rename { from, to } => {
            subscriptions::transfer(view, &mut write, from, Some(to), revision)?;
            let messages = waiting(from, &ALL_STATES, &|_| true)?;
            for message in &messages {
                move_to(view, &mut write, message, to)?;
            }
            ordering::unblock_successors(view, &mut write, &messages)?;
        }
        MailMove::Abandon { address, node_id } => {
            subscriptions::transfer(view, &mut write, address, None, revision)?;
            let deliverable: Vec<u32> = ALL_STATES.into_iter().filter(|state| *state != INDEX_MESSAGE_DEAD).collect();
            let messages = waiting(address, &deliverable, &|_| true)?;
            for message in &messages {
                if let Some(first_hop) = routing::first_hop(message)
                    && owners::at(view, &first_hop)?.is_some()
                {
                    routing::return_to_first_hop(view, &mut write, message, first_hop)?;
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

/// The dead-letter reason for the mail of a removed node. Frozen, since `Restore` finds these messages by it.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_have_exactly_these_bytes() {
        let decode = |bytes: &[u8]| codec::decode_payload::<MailMove>(bytes).unwrap();
        assert_eq!(decode(b"\0\x01a\x01b"), MailMove::Rename { from: "a".into(), to: "b".into() });
        assert_eq!(decode(b"\x01\x01a\x01n"), MailMove::Abandon { address: "a".into(), node_id: "n".into() });
        assert_eq!(decode(b"\x02\x01a\x01n"), MailMove::Restore { address: "a".into(), node_id: "n".into() });
    }
}
