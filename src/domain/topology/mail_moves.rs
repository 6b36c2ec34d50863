//! Records what must happen to the mail of nodes that a change renames, removes or restores.
//!
//! A mailbox can be too large to move within the change's transaction. So that transaction only stores a *move*, keyed
//! by its revision. The messages up to that revision belong to the node, and the mailbox layer moves them afterwards. A
//! qualified address that a node leaves is marked as *vacated*, so that the node's name still resolves to that address.

use std::collections::BTreeSet;

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, ScopeId, keyspace,
        topology::Cause,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use super::address::AddressChange;

pub(crate) const SCOPE: ScopeId = ScopeId::new(keyspace::MAIL_MOVES, keyspace::NO_SCOPE);
/// The key prefix of vacated addresses. The keys of moves begin with a revision, and so sort before it.
const VACATED: &[u8] = b"\xFF";

/// What happens to the mail of a node. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MailMove {
    /// The mail moves to the node's new address.
    Rename { from: String, to: String },
    /// The mail is dead-lettered, since the node is removed.
    Abandon { address: String, node_id: String },
    /// The mail that was dead-lettered by the node's removal is requeued, since a rollback has restored the node.
    Restore { address: String, node_id: String },
}

/// A move that is not finished.
pub(crate) struct PendingMove {
    pub(crate) key: Key,
    /// The revision of the change.
    pub(crate) revision: u64,
    pub(crate) action: MailMove,
}

/// The operations that store the moves of a change, in the order in which they must be carried out.
pub(super) fn record<'a>(nodes: impl Iterator<Item = &'a AddressChange> + Clone, cause: &Cause) -> Vec<Operation> {
    let is_rollback = matches!(cause, Cause::Rollback(_) | Cause::Unconfirmed(_));
    let changed = nodes.filter(|node| node.before != node.after);
    let released: BTreeSet<&String> = changed.clone().filter_map(|node| node.before.as_ref()).collect();
    // Every mailbox is emptied before another's mail comes in. Where addresses are swapped, mail waits under the id of its node.
    let mut departures = Vec::new();
    let mut arrivals = Vec::new();
    for AddressChange { id, before, after, .. } in changed {
        match (before.clone(), after.clone()) {
            (Some(from), Some(to)) if released.contains(&to) => {
                departures.push(MailMove::Rename { from, to: id.clone() });
                arrivals.push(MailMove::Rename { from: id.clone(), to });
            }
            (Some(from), Some(to)) => departures.push(MailMove::Rename { from, to }),
            (Some(address), None) => departures.push(MailMove::Abandon { address, node_id: id.clone() }),
            (None, Some(address)) if is_rollback => arrivals.push(MailMove::Restore { address, node_id: id.clone() }),
            (None, _) => {}
        }
    }
    let put =
        |action| Operation::PutStamped { prefix: SCOPE.key(&[]), put: Put::value(codec::encode_payload(&action)) };
    let qualified = released.into_iter().filter(|address| address.contains('/'));
    let vacated = qualified.map(|address| Operation::Put { key: vacated_key(address), put: Put::value(Bytes::new()) });
    departures.into_iter().chain(arrivals).map(put).chain(vacated).collect()
}

fn vacated_key(address: &str) -> Key {
    SCOPE.key(&[VACATED, address.as_bytes()].concat())
}

/// Whether a node has left this qualified address.
pub(super) fn is_vacated(view: &View, address: &str) -> Result<bool> {
    Ok(view.record(&vacated_key(address))?.is_some())
}

/// The operations that delete the records of up to `limit` vacated addresses.
pub(crate) fn forget_vacated(view: &View, limit: usize) -> Result<Vec<Operation>> {
    let vacated = view.records(SCOPE, VACATED, None, limit)?;
    Ok(vacated.into_iter().map(|(key, _)| Operation::Delete { key }).collect())
}

/// All moves that are not finished, the oldest first.
pub(crate) fn pending(view: &View) -> Result<Vec<PendingMove>> {
    let damaged = |error| view.fault(Fault::new(format!("a move of mail is damaged: {error}")));
    let mut moves = Vec::new();
    for (key, record) in view.records(SCOPE, &[], Some(VACATED), usize::MAX)? {
        let action = codec::decode_payload(&record.value).map_err(damaged)?;
        moves.push(PendingMove { key, revision: record.mod_revision, action });
    }
    Ok(moves)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_have_exactly_these_bytes() {
        let bytes = |action: MailMove| codec::encode_payload(&action);
        assert_eq!(bytes(MailMove::Rename { from: "a".into(), to: "b".into() }), b"\0\x01a\x01b");
        assert_eq!(bytes(MailMove::Abandon { address: "a".into(), node_id: "n".into() }), b"\x01\x01a\x01n");
        assert_eq!(bytes(MailMove::Restore { address: "a".into(), node_id: "n".into() }), b"\x02\x01a\x01n");
    }
}
