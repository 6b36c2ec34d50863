//! The *floor*: the [feature level](super::features) that every member supports, so that nothing up to it needs a gate.
//!
//! A new cluster has reached no level, and an upgraded or restored one may be at any. So a leader writes the records of the floor
//! before it proposes anything else, serves a linearizable read, or runs a job. Layers then write whatever the floor allows, without
//! asking. The members are not asked either: a peer below the floor is refused.
//!
//! A cluster without any data has nothing to roll back to, so it gets the highest level along with the floor, unless it was formed
//! with a node of the previous release.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use meshstore_api::{
    error::{Cause, Error, Result},
    model::{
        Key, Outcome, ScopeId, features, keyspace,
        proposal::{Action, Guards, Proposal},
        transaction::{Compare, Operation, Put, Relation, ScopeField, Transaction},
    },
};
use tokio::time::Instant;

use super::features::level_record;
use crate::{INTERNAL_TIMEOUT, NODE_PRINCIPAL, Node, jobs::wakeups::Wakeups};

/// The levels whose records make up the floor, in the order in which they are written.
const LEVELS: [u32; 2] = [features::QUEUES, features::FLOOR];
/// The pause after an attempt has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Reaches the floor as soon as this node leads, without waiting for a call.
pub(crate) async fn reach_floor_when_leading(node: Node) {
    let mut wakeups = Wakeups::new(&node.shared);
    while !node.has_floor() {
        if node.leads().is_some()
            && let Err(error) = node.reach_floor(Instant::now() + INTERNAL_TIMEOUT).await
        {
            tracing::debug!(%error, "the feature level is not raised yet");
        }
        if let Ok(Err(_)) = tokio::time::timeout(RETRY_INTERVAL, wakeups.next()).await {
            return;
        }
    }
}

impl Node {
    /// Whether the records of the floor are applied here.
    pub(crate) fn has_floor(&self) -> bool {
        self.shared.membership.knows_floor() || self.missing_floor_records().is_ok_and(|missing| missing.is_empty())
    }

    /// Returns once the records of the floor are applied here, and proposes those that are missing. Concurrent callers each make a
    /// proposal, of which the first one is applied.
    ///
    /// Errors: those of a write, but none that leaves the outcome open, since the caller's own write has not been proposed.
    pub(crate) async fn reach_floor(&self, deadline: Instant) -> Result<()> {
        while !self.shared.membership.knows_floor() {
            let missing = self.missing_floor_records()?;
            if !missing.is_empty() {
                // Boxed, so that the futures of all reads and writes stay small.
                Box::pin(self.write_floor_records(missing, deadline)).await.map_err(as_not_applied)?;
            }
        }
        Ok(())
    }

    /// The keys of the floor that the state here lacks. If there are none, that is remembered.
    fn missing_floor_records(&self) -> Result<Vec<Key>> {
        let view = self.view(None, None)?;
        let mut missing: Vec<Key> = Vec::new();
        for key in LEVELS.map(features::key) {
            if view.record(&key)?.is_none() {
                missing.push(key);
            }
        }
        if missing.is_empty() {
            self.shared.membership.has_floor.store(true, Ordering::Release);
        } else if view.revision() == 0 && !self.has_member_below(features::LEVEL) {
            missing.push(features::key(features::LEVEL));
        }
        Ok(missing)
    }

    /// Writes the records in one transaction, even if the disks are short of space: the deletions that free some wait for it.
    async fn write_floor_records(&self, keys: Vec<Key>, deadline: Instant) -> Result<()> {
        let level = keys.last().and_then(features::level_at);
        let compares = keys.iter().map(|key| Compare::Exists { key: key.clone(), exists: false }).collect();
        let guards = self.shared.with_security_guard(Guards { compares, ..Guards::default() });
        let action = Action::Transact(floor_transaction(keys));
        let proposal = Proposal { principal: NODE_PRINCIPAL.into(), call: None, guards, action };
        match self.shared.proposer()?.propose((&proposal).into(), deadline).await?.outcome {
            Outcome::Applied { .. } => tracing::info!(level, "raised the feature level"),
            Outcome::Raced => {}
            other => return Err(Error::Unexpected(format!("the feature level was not raised: {other:?}"))),
        }
        Ok(())
    }
}

/// Writes these records. If there are no messages, it also marks the backfill of their queues as complete, which spares a new cluster
/// a background write among its first ones.
fn floor_transaction(keys: Vec<Key>) -> Transaction {
    let records: Vec<Operation> =
        keys.into_iter().map(|key| Operation::Put { key, put: Put::value(level_record()) }).collect();
    let scope = ScopeId::new(keyspace::MESSAGES, keyspace::NO_SCOPE);
    let has_no_messages = Compare::Scope { scope, field: ScopeField::Count, relation: Relation::Equal, to: 0 };
    let marker = Operation::Put { key: features::queues_complete_key(), put: Put::value(Bytes::new()) };
    let with_marker = records.iter().cloned().chain([marker]).collect();
    Transaction { compares: vec![has_no_messages], then: with_marker, otherwise: records }
}

/// The error for a call that has waited for the floor in vain.
fn as_not_applied(error: Error) -> Error {
    match error {
        Error::Unknown(reason) => Error::unavailable(Cause::NoLeader, reason),
        Error::DeadlineExceeded { cause, deadline_ms, .. } => Error::DeadlineExceeded {
            cause,
            deadline_ms,
            waiting_for: "a quorum to acknowledge the cluster's feature level".into(),
            may_have_applied: false,
        },
        other => other,
    }
}
