//! What a write does for the consumers of mailboxes: it [hands over](meshstore_domain::mesh::mailbox::handover) the messages that they
//! wait for, and wakes the owners of the mailboxes in which it requeues some.

use std::collections::BTreeSet;

use meshstore_api::model::{Key, transaction::Transaction};
use meshstore_domain::mesh::mailbox::{self, handover};
use meshstore_node::{Node, Offer};
use tokio::sync::oneshot;

/// The consumers that depend on a proposal.
pub(super) struct Handovers {
    claimed: Vec<(oneshot::Sender<Key>, Key)>,
    requeued: BTreeSet<Vec<u8>>,
}

impl Handovers {
    /// Adds the claims of waiting consumers to a transaction that is about to be proposed.
    pub(super) fn begin(node: &Node, transaction: &mut Transaction) -> Self {
        let mut claimed = Vec::new();
        for (mailbox, arrival) in handover::arrivals(&mut transaction.then) {
            if let Some(Offer { payload, claim_ms, written }) = node.watches().queues().take_offer(&mailbox) {
                claimed.push((written, arrival.key.clone()));
                arrival.claim(payload, node.log_time_ms() + claim_ms);
            }
        }
        Self { claimed, requeued: mailbox::requeued(&transaction.then) }
    }

    /// Reports that the proposal was applied, whether or not its guards held. If this is dropped instead, the owners release the claims.
    pub(super) fn end(self, node: &Node) {
        for (written, key) in self.claimed {
            // The owner is gone only if the node stops.
            let _ = written.send(key);
        }
        self.requeued.iter().for_each(|mailbox| node.watches().queues().wake(mailbox));
    }
}
