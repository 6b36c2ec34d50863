//! What a write does for the consumers of mailboxes: it [hands over](meshstore_domain::mesh::mailbox::handover) the messages that they
//! wait for, wakes the owners of the mailboxes in which it requeues some, and counts those that it acknowledges.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::model::{Key, Outcome};
use meshstore_domain::mesh::mailbox::{self, handover};
use meshstore_node::{Node, Offer, Request};
use tokio::sync::oneshot;

/// The consumers that depend on a proposal.
pub(super) struct Handovers {
    claimed: Vec<(oneshot::Sender<Key>, Key)>,
    requeued: BTreeSet<Vec<u8>>,
    acknowledged: BTreeMap<Vec<u8>, usize>,
}

impl Handovers {
    /// Adds the claims of waiting consumers to a transaction that is about to be proposed, and marks one that acknowledges mail.
    pub(super) fn begin(node: &Node, Request { source, guards, transaction, .. }: &mut Request) -> Self {
        let mut claimed = Vec::new();
        for (mailbox, arrival) in handover::arrivals(&mut transaction.then) {
            let offer = node.watches().queues().take_offer(node, &mailbox, arrival.key, arrival.value);
            if let Some(Offer { payload, claim_ms, written, .. }) = offer {
                claimed.push((written, arrival.key.clone()));
                arrival.claim(payload, node.log_time_ms() + claim_ms);
            }
        }
        let acknowledged = mailbox::acknowledged(&guards.compares, &transaction.then);
        source.consumes_mail |= !acknowledged.is_empty();
        Self { claimed, requeued: mailbox::requeued(&transaction.then), acknowledged }
    }

    /// Reports that the proposal was applied, whether or not its guards held. If this is dropped instead, the owners release the claims.
    pub(super) fn end(self, node: &Node, outcome: &Outcome) {
        for (written, key) in self.claimed {
            // The owner is gone only if the node stops.
            let _ = written.send(key);
        }
        let queues = node.watches().queues();
        self.requeued.iter().for_each(|mailbox| queues.wake(mailbox));
        if let Outcome::Applied { succeeded: true, .. } = outcome {
            for (mailbox, count) in self.acknowledged {
                queues.open(&mailbox).activity().acknowledgements.add(count);
            }
        }
    }
}
