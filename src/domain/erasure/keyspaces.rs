//! How each keyspace is erased. A test fails for a keyspace that is not declared here.
//!
//! For a new keyspace, ask: after a user has deleted something, can its records still reveal a key, a name or a value of the
//! deleted data? Cursors, samples and error messages often do.

use meshstore_api::{
    Result,
    model::keyspace::{self, Keyspace},
};
use meshstore_core::View;

use super::{Erasure, Progress, Stage};
use crate::{
    documents::{collection::growth, index, migration, retention},
    kv::namespace::Namespace,
    mesh::mailbox,
    search::backfill,
};

/// Finds the next write that removes traces of deleted data from a keyspace, or [`Progress::Done`].
type Cleanup = fn(&View, &Erasure) -> Result<Progress>;

/// What an erasure must do for a keyspace, apart from compacting its history and rewriting the files.
#[derive(Clone, Copy)]
enum Strategy {
    /// Nothing: it holds only numbers, hashes, and the settings of the cluster.
    NoUserData,
    /// Nothing: it holds only live data, which is removed by the transaction that deletes it.
    DeletedWithData,
    /// A dedicated stage drops its copies.
    InStage(#[expect(dead_code, reason = "it tells the reader where to look")] Stage),
    /// This function runs in [`Stage::Orphans`].
    RunCleanup(Cleanup),
    /// It keeps traces on purpose, which `docs/guides/erasure.md` lists under "What it does not reach".
    Exempt,
}

fn strategy_for(keyspace: Keyspace) -> Option<Strategy> {
    Some(match keyspace {
        keyspace::STATE_CHECKS
        | keyspace::SCOPE_NUMBERS
        | keyspace::HISTORIES
        | keyspace::MEMBERS
        | keyspace::FEATURES
        | keyspace::CLUSTER_BACKUPS
        | keyspace::ERASURE
        | keyspace::EPOCHS
        | keyspace::ETCD
        | keyspace::OPEN_UPLOADS
        | keyspace::LEASE_LOADS
        | keyspace::LAST_PRESENCES
        | keyspace::AUDIT_SEALS
        | keyspace::AUDIT_MARKS => Strategy::NoUserData,

        keyspace::MESSAGES
        | keyspace::STATE
        | keyspace::NODE_STATE
        | keyspace::ROUTING_TABLE
        | keyspace::RUNTIME_CONFIG
        | keyspace::TOPOLOGY
        | keyspace::APPLIED_REVISIONS
        | keyspace::CONSENSUS_LOG
        | keyspace::RETENTION
        | keyspace::SECURITY
        | keyspace::NAMESPACES
        | keyspace::VALUES
        | keyspace::ATTRIBUTES
        | keyspace::LEASES
        | keyspace::LOCKS
        | keyspace::PRESENCE
        | keyspace::LINK_REPORTS
        | keyspace::LINK_FLAPS
        | keyspace::ENGINES
        | keyspace::SUBSCRIPTIONS
        | keyspace::COLLECTIONS
        | keyspace::GRANTS
        | keyspace::ACCESS_REQUESTS
        | keyspace::RELATIONS
        | keyspace::ENTRIES
        | keyspace::UNIQUE
        | keyspace::QUEUE_LENGTHS
        | keyspace::KEYS => Strategy::DeletedWithData,

        keyspace::DOCUMENTS => Strategy::InStage(Stage::Documents),
        keyspace::CHANGES | keyspace::REPLACEMENTS => Strategy::InStage(Stage::Histories),
        keyspace::HISTORY => Strategy::InStage(Stage::Versions),
        keyspace::REFERRERS | keyspace::EXPIRY => Strategy::InStage(Stage::Orphans),
        keyspace::TOPOLOGY_CHANGES => Strategy::InStage(Stage::Topology),
        keyspace::UPLOADS | keyspace::MESSAGE_CHUNKS | keyspace::PUBLICATIONS => Strategy::InStage(Stage::Messages),
        keyspace::AUDIT => Strategy::InStage(Stage::Audit),
        keyspace::RESULTS => Strategy::InStage(Stage::Sessions),

        keyspace::QUEUE_BACKFILL => Strategy::RunCleanup(mailbox::backfill::erase_cursor),
        keyspace::DISCARDED_MAIL => Strategy::RunCleanup(mailbox::discarded::erase_unused),
        keyspace::MAIL_MOVES => Strategy::RunCleanup(mailbox::suspension::erase_tombstones),
        keyspace::NAMESPACE_INDEXES => Strategy::RunCleanup(backfill::erase_cursors::<Namespace>),
        keyspace::COLLECTION_INDEXES => Strategy::RunCleanup(index::erase_traces),
        keyspace::MIGRATIONS => Strategy::RunCleanup(migration::erase_traces),
        keyspace::DOCUMENT_RETENTION => Strategy::RunCleanup(retention::erase_examples),
        keyspace::GROWTH => Strategy::RunCleanup(growth::erase_dropped),

        keyspace::DEDUP_KEYS | keyspace::REQUESTS | keyspace::OUTBOX_CURSORS => Strategy::Exempt,
        _ => return None,
    })
}

/// Runs the cleanups, in the order of their keyspaces.
#[derive(Default)]
pub(super) struct Cleanups {
    /// The keyspaces before this one are clean.
    next: Keyspace,
}

impl Cleanups {
    pub(super) fn step(&mut self, view: &View, erasure: &Erasure) -> Result<Progress> {
        for keyspace in self.next..=Keyspace::MAX {
            self.next = keyspace;
            if let Some(Strategy::RunCleanup(cleanup)) = strategy_for(keyspace) {
                match cleanup(view, erasure)? {
                    Progress::Done => {}
                    progress => return Ok(progress),
                }
            }
        }
        Ok(Progress::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_keyspace_declares_how_it_is_erased() {
        let schema = include_str!("../../api/model/state_machine/keyspace.rs");
        let constants = schema.lines().filter_map(|line| line.split_once("const ")?.1.split_once(": Keyspace = "));
        let mut undeclared = Vec::new();
        let mut count = 0;
        for (name, number) in constants.filter(|(name, _)| !["FIRST_RECORD", "LAST_RECORD"].contains(name)) {
            let number = Keyspace::from_str_radix(number.trim_start_matches("0x").trim_end_matches(';'), 16).unwrap();
            undeclared.extend(strategy_for(number).is_none().then_some(name));
            count += 1;
        }
        assert!(undeclared.is_empty(), "declare in src/domain/erasure/keyspaces.rs how {undeclared:?} are erased");
        assert_eq!((0..=Keyspace::MAX).filter_map(strategy_for).count(), count);
    }
}
