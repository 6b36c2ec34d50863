//! The cluster's *feature level*, for rolling upgrades: which kinds of records all members can read.
//!
//! Log entries hold records that a layer has made. A binary treats an unknown kind of record as damage. So while nodes
//! are upgraded one after the other, nobody may write what only the new ones can read. Each level has a record in the
//! state, which the leader writes when every member has reported that it supports that level. Before anything is
//! proposed that needs a level, this record must exist ([`Node::require`]). A level never decreases, so one check is
//! enough, and transactions need no guard for it. A binary that supports only a lower level can neither join nor start
//! on such data, and one that lags behind stops when it finds the level's record in its log or in a snapshot.
//!
//! While a member is down, the level that it last reported is used, so that the first use of a feature needs only a
//! majority, like any write. Nodes learn these levels when the cluster is formed and by [polling](super::poll), pass
//! them on, and keep them on disk. If that member comes back with an older binary, it stops at the record of the level,
//! which precedes every entry that needs it.
//!
//! *Why a level is raised only when it is first needed*, not as soon as possible: a cluster that uses nothing new can be
//! downgraded. The levels that ordinary writes in sessions would raise wait for the operator, unless the cluster is new
//! ([`Node::may_go_back`], [`Node::was_upgraded`]).

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Cause, Error, Fault, Result},
    model::{
        Key, Record,
        features::{self, describe_level},
        keyspace,
        transaction::{Compare, Relation, ScopeField},
    },
    proto::v1::IdentifyResponse,
};
use meshstore_core::View;
use meshstore_raft::types::{Member, NodeId};
use meshstore_store::codec::{
    Kind, {self},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Node, Target, record};
use crate::{INTERNAL_TIMEOUT, NODE_PRINCIPAL};

/// How often to check whether an awaited level can be reached.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The record of a level that was reached. Frozen (kind `FeatureLevel`, version 1).
#[derive(Serialize, Deserialize)]
#[serde(rename = "Reached")]
struct LevelRecord {
    /// The version of the binary of the leader that wrote this.
    by_version: String,
}

/// The value of a level's record.
pub(super) fn level_record() -> Bytes {
    codec::encode(Kind::FeatureLevel, &LevelRecord { by_version: env!("CARGO_PKG_VERSION").into() })
}

fn level_records(view: &View) -> Result<Vec<(Key, Record)>> {
    view.records(features::SCOPE, &[], None, usize::from(u8::MAX))
}

/// The level that a state has reached.
fn level_of(view: &View) -> Result<u32> {
    let reached = level_records(view)?;
    let Some((last, _)) = reached.last() else { return Ok(1) };
    features::level_at(last)
        .ok_or_else(|| view.fault(Fault::damage(format!("{last} is not the key of a feature level"))))
}

/// The highest feature level that a member supports.
pub(crate) fn supported_level(response: &IdentifyResponse) -> u32 {
    response.feature_level.max(1)
}

/// Describes the members that do not support a level, by their responses; `None` if all do. Errors: some did not respond.
fn outdated_members<'a>(
    level: u32,
    responses: impl Iterator<Item = (&'a NodeId, &'a Result<IdentifyResponse, String>)>,
) -> Result<Option<String>, String> {
    let mut older = Vec::new();
    let mut silent = Vec::new();
    for (id, response) in responses {
        match response {
            Ok(response) if supported_level(response) < level => {
                older.push(format!(
                    "node {id} runs meshstore {} (level {})",
                    response.version,
                    supported_level(response)
                ));
            }
            Ok(_) => {}
            Err(problem) => silent.push(format!("node {id} {problem}")),
        }
    }
    match (older.is_empty(), silent.is_empty()) {
        (false, _) => Ok(Some(older.join(", "))),
        (true, false) => Err(silent.join(", ")),
        (true, true) => Ok(None),
    }
}

/// Checks that this binary can read everything that a state may hold.
pub(crate) fn check_known_features(view: &View) -> Result<(), Fault> {
    features::check_known(level_of(view).map_err(unreadable)?)
}

fn unreadable(error: Error) -> Fault {
    Fault::new(format!("the feature level cannot be read: {error}"))
}

impl Node {
    /// Whether a member has reported that it supports a level.
    fn has_reported_level(&self, member: &Member, level: u32) -> bool {
        self.shared.directory.member_levels().get(member.directory).is_some_and(|known| known >= level)
    }

    /// Whether all other members have reported that they support a level.
    pub(super) fn have_all_reported_level(&self, level: u32) -> bool {
        let members = self.shared.consensus.members().all;
        members.iter().all(|(id, member)| *id == self.id() || self.has_reported_level(member, level))
    }

    /// The level that the cluster has reached, according to the locally applied state.
    pub(crate) fn feature_level(&self) -> Result<u32> {
        level_of(&self.view(None, None)?)
    }

    /// Checks that this binary can read everything that the data here may hold.
    pub(crate) fn check_known_features(&self) -> Result<(), Fault> {
        let view = self.view(None, None).map_err(unreadable)?;
        check_known_features(&view)
    }

    /// Whether a level is reached, so that every member can read the records that require it.
    pub fn has_reached(&self, level: u32) -> bool {
        let cached_level = &self.shared.membership.level;
        if cached_level.load(Ordering::Relaxed) < level
            && let Ok(reached) = self.feature_level()
        {
            cached_level.fetch_max(reached, Ordering::Relaxed);
        }
        cached_level.load(Ordering::Relaxed) >= level
    }

    /// Whether every member is known to support a level, though the cluster may not have reached it.
    pub fn members_support(&self, level: u32) -> bool {
        self.has_reached(level) || self.have_all_reported_level(level)
    }

    /// Returns once a level is reached. While this node leads, it raises the level as soon as all members support it.
    pub async fn reach_when_supported(self, level: u32) {
        while !self.has_reached(level) {
            if self.leads().is_some() {
                self.reach_if_known(level, Instant::now() + INTERNAL_TIMEOUT).await;
            }
            // Neither the upgrade of a member nor a new level causes an event.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes sure that a level is reached, before anything is proposed that needs it.
    ///
    /// Errors: `Refused` with the members that do not support it; `Unavailable` while a member's level is unknown.
    pub async fn require(&self, level: u32, deadline: Instant) -> Result<()> {
        if self.has_reached(level) {
            return Ok(());
        }
        self.reach_floor(deadline).await?;
        if self.has_reached(level) {
            return Ok(());
        }
        self.check_leads()?;
        let _guard = self.lock_membership(deadline).await?;
        self.check_leads()?;
        let view = self.view(None, None)?;
        if level_of(&view)? >= level {
            return Ok(());
        }
        // Nodes that are about to become members must support the level, too.
        let mut member_records = self.records()?;
        member_records.retain(|_, found| found.record.target != Target::Removed && !found.record.is_announced());
        let mut others: BTreeMap<_, _> =
            member_records.into_iter().map(|(id, found)| (id, found.record.member)).collect();
        others.extend(self.stable_members()?.all);
        others.remove(&self.id());
        let mut responses = self.identify_members(&others).await;
        let has_reported_level =
            |id: &NodeId| others.get(id).is_some_and(|member| self.has_reported_level(member, level));
        responses.retain(|id, response| response.is_ok() || !has_reported_level(id));
        match outdated_members(level, responses.iter()) {
            Ok(None) => self.record_level(level, view.revision()).await,
            Ok(Some(older)) => Err(Error::Refused(format!(
                "{} cannot be used until every member supports feature level {level}: {older}; upgrade it, or remove it",
                describe_level(level)
            ))),
            Err(silent) => {
                let description = describe_level(level);
                let reason = format!(
                    "cannot tell whether every member supports feature level {level} ({description}): {silent}"
                );
                Err(Error::unavailable(Cause::Other, reason))
            }
        }
    }

    /// Whether the cluster may have been upgraded from the first release, and has used nothing that prevents a downgrade.
    /// False for a cluster without data, and for one that this process has formed.
    pub fn may_go_back(&self) -> bool {
        let is_data =
            |(keyspace, ..): &(u8, u64, u64)| !(keyspace::SECURITY..=keyspace::CLUSTER_BACKUPS).contains(keyspace);
        let is_founder = self.shared.started_empty && self.shared.consensus.has_first_members();
        !is_founder
            && !self.has_reached(features::MOMENTS)
            && self.shared.machine.with_state(|_, meta| crate::monitor::status::keyspaces(meta).iter().any(is_data))
    }

    /// Whether the cluster may have run another release before this one, to which its operator may want to downgrade.
    #[doc(hidden)]
    pub fn was_upgraded(&self) -> bool {
        let is_own = |record: &Record| {
            codec::decode::<LevelRecord>(Kind::FeatureLevel, &record.value)
                .is_ok_and(|level| level.by_version == env!("CARGO_PKG_VERSION"))
        };
        let levels = self.view(None, None).and_then(|view| level_records(&view));
        !levels.is_ok_and(|levels| levels.iter().all(|(_, record)| is_own(record))) || self.may_go_back()
    }

    /// Raises the level if every member has reported that it supports it. Meant for features that can be enabled later,
    /// so a failure is only logged.
    pub async fn reach_if_known(&self, level: u32, deadline: Instant) {
        if self.has_reached(level) || !self.have_all_reported_level(level) {
            return;
        }
        if let Err(error) = self.require(level, deadline).await {
            tracing::debug!(%error, level, "a feature level is not reached yet");
        }
    }

    /// Raises a level that ordinary calls only benefit from, unless the operator may want to downgrade. Returns whether it is reached.
    #[doc(hidden)]
    pub async fn reach_unless_upgraded(&self, level: u32, deadline: Instant) -> bool {
        if !self.has_reached(level) && !self.was_upgraded() {
            Box::pin(self.reach_if_known(level, deadline)).await;
        }
        self.has_reached(level)
    }

    /// Records that a level is reached, unless the records of the members have changed since a revision.
    fn record_level(&self, level: u32, since: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let unchanged = Compare::Scope {
                scope: record::SCOPE,
                field: ScopeField::LastRevision,
                relation: Relation::LessOrEqual,
                to: since,
            };
            if self.put_if(unchanged, features::key(level), level_record(), NODE_PRINCIPAL.into()).await?.is_none() {
                let reason = "the members of the cluster have just changed";
                return Err(Error::unavailable(Cause::Other, reason));
            }
            tracing::info!(level, brought = describe_level(level), "every member supports a new feature level");
            Ok(())
        })
    }

    /// Checks that a new node can read what the cluster may have written. Errors: `Refused`.
    pub(super) fn check_features(&self, node: NodeId, response: &IdentifyResponse) -> Result<()> {
        let level = self.feature_level()?;
        if supported_level(response) >= level {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "node {node} runs meshstore {} (feature level {}), and the cluster has reached level {level}: upgrade it",
            response.version,
            supported_level(response)
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identify_response(version: &str, feature_level: u32) -> Result<IdentifyResponse, String> {
        Ok(IdentifyResponse { version: version.into(), feature_level, ..IdentifyResponse::default() })
    }

    #[test]
    fn members_below_the_feature_level_are_named() {
        let silent = || Err::<IdentifyResponse, _>("does not respond".to_owned());
        let outdated = |responses: &[(NodeId, Result<IdentifyResponse, String>)]| {
            outdated_members(2, responses.iter().map(|(id, response)| (id, response)))
        };
        assert_eq!(outdated(&[]), Ok(None));
        assert_eq!(outdated(&[(2, identify_response("0.2.0", 2)), (3, identify_response("0.3.0", 3))]), Ok(None));
        let older = "node 2 runs meshstore 0.1.0 (level 1), node 4 runs meshstore  (level 1)".to_owned();
        assert_eq!(
            outdated(&[(2, identify_response("0.1.0", 1)), (3, silent()), (4, identify_response("", 0))]),
            Ok(Some(older))
        );
        assert_eq!(
            outdated(&[(2, silent()), (3, identify_response("0.2.0", 2))]),
            Err("node 2 does not respond".into())
        );
    }

    #[test]
    fn a_record_has_exactly_these_bytes() {
        let sealed = codec::encode(Kind::FeatureLevel, &LevelRecord { by_version: "0.1".into() });
        assert_eq!(sealed[..9], [0x4D, 0x53, 41, 1, 0, 4, 0, 0, 0]);
        assert_eq!(sealed[13..], [3, b'0', b'.', b'1']);
    }
}
