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
//! A new cluster starts at the highest level, and every other at the [floor](super::floor). A higher level is raised only when it is
//! first needed, or by `finish-upgrade`, so that a cluster which uses nothing new can be rolled back.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Cause, Error, Fault, Result},
    model::{
        features,
        transaction::{Compare, Relation, ScopeField},
    },
    proto::v1::IdentifyResponse,
};
use meshstore_core::View;
use meshstore_raft::types::{Member, NodeId};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Node, Target, record};
use crate::{NODE_PRINCIPAL, identity};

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

/// The level that a state has reached.
fn level_of(view: &View) -> Result<u32> {
    let reached = view.records(features::SCOPE, &[], None, usize::from(u8::MAX))?;
    let Some((last, _)) = reached.last() else { return Ok(1) };
    features::level_at(last)
        .ok_or_else(|| view.fault(Fault::damage(format!("{last} is not the key of a feature level"))))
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
            Ok(response) if response.feature_level < level => {
                older.push(format!("node {id} runs meshstore {} (level {})", response.version, response.feature_level));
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

    /// Whether a member has reported a level below this one.
    pub(super) fn has_member_below(&self, level: u32) -> bool {
        let levels = self.shared.directory.member_levels();
        let is_below = |member: &Member| levels.get(member.directory).is_some_and(|known| known < level);
        self.shared.consensus.members().all.iter().any(|(id, member)| *id != self.id() && is_below(member))
    }

    /// Whether the cluster has reached a level, according to the locally applied state.
    pub fn has_level(&self, level: u32) -> Result<bool> {
        let known_level = &self.shared.membership.level;
        if known_level.load(Ordering::Relaxed) < level {
            known_level.fetch_max(self.feature_level()?, Ordering::Relaxed);
        }
        Ok(known_level.load(Ordering::Relaxed) >= level)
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

    /// Makes sure that a level is reached, before anything is proposed that needs it.
    ///
    /// Errors: `Refused` with the members that do not support it; `Unavailable` while a member's level is unknown.
    pub async fn require(&self, level: u32, deadline: Instant) -> Result<()> {
        self.reach_floor(deadline).await?;
        if self.has_level(level)? {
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
                "feature level {level} cannot be used until every member supports it: {older}; upgrade it, or remove it"
            ))),
            Err(silent) => {
                let reason = format!("cannot tell whether every member supports feature level {level}: {silent}");
                Err(Error::unavailable(Cause::Other, reason))
            }
        }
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
            tracing::info!(level, "every member supports a new feature level");
            Ok(())
        })
    }

    /// Checks that a new node can read what the cluster may have written. Errors: `Refused`.
    pub(super) fn check_features(&self, node: NodeId, response: &IdentifyResponse) -> Result<()> {
        identity::check_level(response).map_err(|problem| Error::Refused(format!("node {node} {problem}")))?;
        let level = self.feature_level()?;
        if response.feature_level >= level {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "node {node} runs meshstore {} (feature level {}), and the cluster has reached level {level}: upgrade it",
            response.version, response.feature_level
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
            outdated_members(27, responses.iter().map(|(id, response)| (id, response)))
        };
        assert_eq!(outdated(&[]), Ok(None));
        assert_eq!(outdated(&[(2, identify_response("0.3.0", 27)), (3, identify_response("0.4.0", 28))]), Ok(None));
        let older = "node 2 runs meshstore 0.1.6 (level 26), node 4 runs meshstore 0.2.0 (level 26)".to_owned();
        assert_eq!(
            outdated(&[(2, identify_response("0.1.6", 26)), (3, silent()), (4, identify_response("0.2.0", 26))]),
            Ok(Some(older))
        );
        assert_eq!(
            outdated(&[(2, silent()), (3, identify_response("0.3.0", 27))]),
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
