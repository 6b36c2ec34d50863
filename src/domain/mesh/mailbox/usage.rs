//! Tells a change of the topology which mailboxes are in use, so that a node takes over none.

use meshstore_api::{Result, model::keyspace::INDEX_MESSAGE_DEAD};
use meshstore_core::View;

use super::{
    entry::{self, ALL_STATES, QueuedMessage},
    topics::subscriptions,
};
use crate::{
    mesh::message::Parties,
    topology::{Mailboxes, owners, tombstone::Tombstone},
};

/// The mailboxes of a view.
pub struct Usage<'v, F> {
    /// The view of the change.
    pub view: &'v View,
    /// Whether a mailbox has had a consumer lately, which only the leader knows.
    pub has_consumer: F,
}

impl<F> Usage<'_, F> {
    /// A batch of the messages that may still be delivered.
    fn waiting(&self, mailbox: &str, until_revision: u64) -> Result<Vec<QueuedMessage>> {
        let states: Vec<u32> = ALL_STATES.into_iter().filter(|state| *state != INDEX_MESSAGE_DEAD).collect();
        entry::arrived_until(self.view, mailbox, &states, until_revision, |_| true)
    }
}

impl<F: Fn(&str) -> bool> Mailboxes for Usage<'_, F> {
    fn has_mail_until(&self, mailbox: &str, revision: u64) -> Result<bool> {
        Ok(!self.waiting(mailbox, revision.min(self.view.revision()))?.is_empty())
    }

    fn has_anything(&self, mailbox: &str) -> Result<bool> {
        Ok(self.view.queue_lengths(mailbox.as_bytes())?.total() > 0
            || !subscriptions::keys_of(self.view, mailbox)?.is_empty())
    }

    fn is_in_use(&self, mailbox: &str, mesh_id: &str) -> Result<bool> {
        let view = self.view;
        // The last consumer of a removed node's mailbox was its engine.
        if subscriptions::has_active(view, mailbox)?
            || ((self.has_consumer)(mailbox) && Tombstone::at(view, mailbox)?.is_none())
        {
            return Ok(true);
        }
        // What the mesh's own nodes have sent to the name is meant for the node that gets it.
        for message in self.waiting(mailbox, view.revision())? {
            let sender = Parties::of(&message.record.entries).map(|parties| parties.from).unwrap_or_default();
            if owners::at(view, &sender)?.is_none_or(|owner| owner.mesh_id != mesh_id) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
