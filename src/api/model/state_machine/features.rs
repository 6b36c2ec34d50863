//! Feature levels, which gate rolling upgrades: a level defines which data a binary can read. The cluster uses a feature only once
//! all members support its level; see `node::members::features`.
//!
//! Everything up to [`FLOOR`] needs no gate. Data that the previous release cannot read gets the next level, and a call of
//! `Node::require` or `Node::has_level` before it is written. A release keeps only the gates of the levels that its
//! predecessor lacks.

use bytes::Bytes;

use crate::{
    error::Fault,
    model::{Key, ScopeId, key::prefix_end, keyspace},
};

/// The scope with one record for each level that the cluster has reached.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::FEATURES, keyspace::NO_SCOPE);
/// Every message is stored with a queue entry. A leader of the previous release does so only if this very record exists, so the
/// floor includes it: otherwise messages that are stored after a rollback would never be delivered.
pub const QUEUES: u32 = 18;
/// From this level on, apply lets an expiry delete more than an ordinary transaction may. Old logs must replay as they were applied.
pub const HISTORY: u32 = 19;
/// The level that every member supports, and that a leader reaches before it accepts any other write.
pub const FLOOR: u32 = 26;
/// The first release that supports [`FLOOR`].
const FLOOR_RELEASE: &str = "0.1.6";
/// Audited reads have a chain of their own, which the previous release would neither list, expire nor erase.
pub const CHAIN_OF_READS: u32 = 27;
/// A mailbox stores only the settings that it does not inherit, in a form that the previous release cannot read.
pub const INHERITED_SETTINGS: u32 = 27;
/// A renamed node keeps its address, which the previous release would not find under the new name.
pub const LASTING_ADDRESSES: u32 = 27;
/// Delays run in wall time, and claims name their consumer. The previous release could read neither.
pub const DETAILED_QUEUE_ENTRIES: u32 = 27;
/// Outboxes have cursors, in a keyspace that the previous release does not know.
pub const OUTBOX_CURSORS: u32 = 27;
/// A running engine's copy of the graph has a record of its revision.
pub const GRAPH_REVISIONS: u32 = 27;
/// The highest level that this binary supports.
pub const LEVEL: u32 = CHAIN_OF_READS;

/// The key of the record for a level.
pub fn key(level: u32) -> Key {
    SCOPE.key(&level.to_be_bytes())
}

/// The key of the marker that every stored message has a queue entry.
pub fn queues_complete_key() -> Key {
    ScopeId::new(keyspace::QUEUE_BACKFILL, keyspace::NO_SCOPE).key(b"done")
}

/// The first key after the records of all levels.
pub fn end() -> Option<Bytes> {
    prefix_end(&SCOPE.prefix())
}

/// The feature level that a key encodes; `None` if it is not the key of a level's record.
pub fn level_at(key: &Key) -> Option<u32> {
    let bytes = (key.scope() == SCOPE).then(|| key.user_bytes())?;
    bytes.as_ref().try_into().ok().map(u32::from_be_bytes)
}

/// Checks that this binary supports a level that the cluster has reached. Errors: the binary is too old.
pub fn check_known(reached: u32) -> Result<(), Fault> {
    if reached <= LEVEL {
        return Ok(());
    }
    Err(Fault::new(format!(
        "the cluster has reached feature level {reached}, but this program (meshstore {}) knows only up to level \
         {LEVEL}: install the version that the other nodes run",
        env!("CARGO_PKG_VERSION")
    )))
}

/// Checks that a peer with this version and highest level may be in a cluster with this binary. Errors: why not, and what to do,
/// worded to follow the peer's name.
pub fn check_peer(version: &str, supported: u32) -> Result<(), String> {
    if supported >= FLOOR {
        return Ok(());
    }
    let own = env!("CARGO_PKG_VERSION");
    Err(format!(
        "runs meshstore {version} (feature level {supported}), which cannot be in a cluster with meshstore {own}: upgrade all \
         nodes to {FLOOR_RELEASE} first, or stop all nodes and then start them with {own}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_a_higher_level_is_refused() {
        assert!(check_known(LEVEL).is_ok() && check_known(1).is_ok());
        let message = check_known(LEVEL + 1).unwrap_err().to_string();
        assert!(
            message.contains(&format!("feature level {}", LEVEL + 1)) && message.contains("knows only up to level"),
            "{message}"
        );
    }

    #[test]
    fn a_level_has_exactly_these_bytes() {
        assert_eq!(key(258).as_bytes().as_ref(), [0x31, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(level_at(&key(258)), Some(258));
        assert_eq!(level_at(&SCOPE.key(b"258")), None);
    }

    #[test]
    fn only_a_peer_below_the_floor_is_refused() {
        assert!(check_peer("0.1.6", 26).is_ok() && check_peer("0.3.0", LEVEL + 1).is_ok());
        let message = check_peer("0.1.5", 25).unwrap_err();
        assert!(message.starts_with("runs meshstore 0.1.5 (feature level 25)"), "{message}");
    }
}
