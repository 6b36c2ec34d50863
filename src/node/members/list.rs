//! Lists the members, with what only the leader knows of them: replication lag and pending changes.

use std::collections::BTreeMap;

use meshstore_api::error::Result;
use meshstore_raft::types::{Member, NodeId};

use super::{Node, Target};
use crate::MemberStatus;

/// The members of the cluster.
#[derive(Clone, Debug, Default)]
pub struct MemberList {
    /// The members, and nodes that are being added, by id.
    pub members: Vec<ListedMember>,
    /// Nodes that were removed, by id.
    pub removed: Vec<RemovedMember>,
    /// The leader: this node.
    pub leader_id: NodeId,
    /// Its term.
    pub term: u64,
    /// Index of its last entry.
    pub last_log_index: u64,
}

/// A member.
#[derive(Clone, Debug)]
pub struct ListedMember {
    /// Its addresses, role and replication progress.
    pub status: MemberStatus,
    /// Whether it is a learner that becomes a voter as soon as it has caught up.
    pub to_be_voter: bool,
    /// Whether it is being removed.
    pub to_be_removed: bool,
    /// Whether it is being added.
    pub to_be_added: bool,
    /// Its replication lag, in entries.
    pub lag: Option<u64>,
    /// The version of its binary, or why it cannot be reached.
    pub version: Result<String, String>,
}

/// A node that was a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovedMember {
    /// Its id, which is not used again.
    pub node_id: NodeId,
    /// When its removal was decided, in milliseconds since 1970.
    pub removed_at_ms: u64,
    /// The principal that requested it.
    pub removed_by: String,
}

impl Node {
    /// The URL of each member's console; `None` if it serves none. Members that are not in `known` are queried, and
    /// left out if they do not respond. Works on any node, not just the leader.
    pub async fn consoles(&self, mut known: BTreeMap<NodeId, Option<String>>) -> BTreeMap<NodeId, Option<String>> {
        let mut members = self.shared.consensus.members().all;
        // A new node learns the members from its first leader. Until then it keeps the consoles it knows.
        if members.is_empty() {
            return known;
        }
        known.retain(|id, _| members.remove(id).is_some() || *id == self.id());
        for (id, response) in self.identify_members(&members).await {
            known.extend(response.ok().map(|response| (id, Some(response.console_url).filter(|url| !url.is_empty()))));
        }
        known
    }

    /// The other members, as this node knows them.
    pub fn other_members(&self) -> BTreeMap<NodeId, Member> {
        let mut members = self.shared.consensus.members().all;
        members.remove(&self.id());
        members
    }

    /// The members. Errors: `Unavailable` if this node does not lead.
    pub async fn list_members(&self) -> Result<MemberList> {
        self.check_leads()?;
        let status = self.status(false);
        let records = self.records()?;
        let others = self.other_members();
        let target = |id: &NodeId| records.get(id).map(|stored| stored.record.target);
        let mut listed: Vec<MemberStatus> = status.members.clone();
        listed.extend(self.pending_members()?.into_iter().map(|pending| MemberStatus { voter: false, ..pending }));
        listed.sort_by_key(|member| member.node_id);
        let mut responses = self.identify_members(&others).await;
        let members = listed.into_iter().map(|member| {
            let id = member.node_id;
            let version = match responses.remove(&id) {
                _ if id == self.id() => Ok(env!("CARGO_PKG_VERSION").into()),
                Some(response) => response.map(|response| response.version),
                None => Err("is not added yet".into()),
            };
            let matched = if id == self.id() { Some(status.last_log_index) } else { member.matched_index };
            ListedMember {
                to_be_voter: !member.voter && target(&id) == Some(Target::Voter),
                to_be_removed: target(&id) == Some(Target::Removed),
                to_be_added: id != self.id() && !others.contains_key(&id),
                lag: matched.map(|matched| status.last_log_index.saturating_sub(matched)),
                version,
                status: member,
            }
        });
        let members = members.collect::<Vec<_>>();
        let is_removed = |id: &NodeId| members.iter().all(|member| member.status.node_id != *id);
        let removed = records.iter().filter(|(id, stored)| stored.record.target == Target::Removed && is_removed(id));
        let removed = removed.map(|(id, stored)| RemovedMember {
            node_id: *id,
            removed_at_ms: stored.at_ms,
            removed_by: stored.record.by.clone(),
        });
        Ok(MemberList {
            removed: removed.collect(),
            leader_id: self.id(),
            term: status.term,
            last_log_index: status.last_log_index,
            members,
        })
    }
}
