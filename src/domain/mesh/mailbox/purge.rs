//! Purging: deletes the messages of a mailbox, a transaction at a time.

use meshstore_api::{
    Result,
    model::{keyspace::INDEX_MESSAGE_DEAD, transaction::Operation},
};
use meshstore_core::View;
use serde::{Deserialize, Serialize};

use super::{
    check_mailbox,
    discarded::{Discards, Reason},
    entry,
};
use crate::{Write, mesh::message::not_overwritten};

/// A request to purge a mailbox.
#[derive(Clone, Debug)]
pub struct Purge {
    /// The mailbox.
    pub mailbox: String,
    /// Messages that arrived later stay, so that a purge ends even if senders keep sending. 0 means the current
    /// revision.
    pub until_revision: u64,
    /// Whether only dead letters are deleted.
    pub dead_letters_only: bool,
    /// The caller.
    pub principal: String,
}

/// The result of one step of a purge. Frozen, since sessions cache it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purged {
    /// The number of deleted messages.
    pub count: u64,
    /// The revision up to which messages were deleted.
    pub until_revision: u64,
}

/// Deletes as many messages as fit into a transaction. Errors: `InvalidArgument`.
pub fn step(view: &View, purge: &Purge) -> Result<(Write, Purged)> {
    check_mailbox(&purge.mailbox)?;
    let until_revision = if purge.until_revision == 0 { view.revision() } else { purge.until_revision };
    let states: &[u32] = if purge.dead_letters_only { &[INDEX_MESSAGE_DEAD] } else { &entry::ALL_STATES };
    let messages = entry::arrived_until(view, &purge.mailbox, states, until_revision, |_| true)?;
    let mut write = Write::default();
    let mut discards = Discards::default();
    for message in &messages {
        discards.add(view, (&message.key, &message.record), &purge.mailbox, Reason::Purge(purge.principal.clone()))?;
        if purge.dead_letters_only {
            message.delete(&mut write);
            continue;
        }
        // Guard only against the message being overwritten. A guard on its queue state would race with consumers all the time.
        write.guards.push(not_overwritten(message.key.clone(), message.record.mod_revision));
        write.transaction.then.push(Operation::Delete { key: message.key.clone() });
    }
    discards.add_to(view, &mut write)?;
    Ok((write, Purged { count: messages.len() as u64, until_revision }))
}
