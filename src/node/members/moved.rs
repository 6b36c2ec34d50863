//! Members that have moved to another address than the log has.
//!
//! A node that was started at another address notifies a member with an ordinary join request. If another process with
//! the same data directory responds at the recorded address, the caller is a copy, and is told so. If nobody responds
//! there, the leader records the new address.
//!
//! *The original may come back*, and vote for a candidate that has not heard of the change. So the change must first
//! reach enough voters that every majority includes one of them, not counting the node that moves. With an odd number
//! of voters that node is therefore dialled at its new address only after the commit. With an even number, the majority
//! that commits includes enough others anyway.

use std::collections::BTreeMap;

use futures_util::future::join;
use meshstore_api::error::{Cause, Error, Result};
use meshstore_raft::{
    consensus::{Leadership, members::Members},
    network::member_addresses::{Moved, process_at},
    peer::{Joined, Newcomer},
    types::{Member, NodeId},
};
use tokio::time::Instant;

use super::{INTERNAL_TIMEOUT, Node, change::address, check_identity, rules};

impl Node {
    /// Handles a join request of an existing member, which may have moved. `None` if it is not a member.
    ///
    /// Errors: its address cannot be recorded, now or ever.
    pub(super) async fn join_known_member(&self, newcomer: &Newcomer) -> Result<Option<Joined>> {
        let Newcomer { node, member, process, .. } = newcomer;
        let members = self.shared.consensus.members();
        let recorded = members.all.get(node).filter(|recorded| recorded.directory == member.directory);
        let Some(recorded) = recorded else { return Ok(None) };
        let net = &self.shared.environment.net;
        let recorded_process = process_at(net, &recorded.peer_address, *node, member.directory).await;
        let Some(cluster) = self.shared.cluster() else { return Ok(None) };
        // The node's advertised address may differ from the one that the members use, behind address translation for
        // example.
        let is_at_recorded_address = recorded_process == Some(*process)
            || (recorded_process.is_none() && recorded.peer_address == member.peer_address);
        if is_at_recorded_address {
            return Ok(Some(Joined::Cluster(cluster)));
        }
        if let Leadership::Other { member, .. } = self.leadership() {
            return Ok(Some(Joined::AskAt(member.peer_address)));
        }
        if recorded_process.is_some() {
            // Only the leader may declare a node to be a copy: another member may have an outdated address, and would
            // mistake a node that has moved for the copy.
            self.check_leads()?;
            return Ok(Some(Joined::IsCopyOf(recorded.peer_address.clone())));
        }
        let moved = Member {
            peer_address: address("peer_address", &member.peer_address)?,
            client_address: address("client_address", &member.client_address)?,
            directory: member.directory,
        };
        let leader = self.clone();
        let node = *node;
        // In a task of its own, since the caller may disconnect before it is done.
        let recording = tokio::spawn(async move { leader.record_move(node, moved).await });
        recording.await.map_err(|_| Error::Unknown("the node stopped before it responded".into()))??;
        Ok(Some(Joined::Cluster(cluster)))
    }

    /// Records the new address of a member that has left its old one.
    async fn record_move(&self, node: NodeId, moved: Member) -> Result<()> {
        let _guard = self.lock_membership(Instant::now() + INTERNAL_TIMEOUT).await?;
        self.check_leads()?;
        let members = self.stable_members()?;
        let records = self.records()?;
        let before = members.all.get(&node).cloned().ok_or_else(|| rules::not_found(node))?;
        if before == moved {
            return Ok(());
        }
        rules::check_addresses(node, &moved, &members, &records)?;
        self.check_new_address(node, &moved).await?;
        // Another copy may have been recorded meanwhile.
        self.check_old_address_vacated(node, &before, &moved).await?;
        let others = self.count_other_reachable_voters(node, &members).await;
        let needed = required_witnesses(&members);
        let is_voter = members.voters.contains(&node);
        if is_voter && others < needed {
            let reason = format!(
                "node {node} is no longer at its recorded address, and only {others} of the other voters respond, but \
                 {needed} are needed to record the new one; if no other process runs with its data directory, run: {}",
                update_command(node, &moved.peer_address, &moved.client_address)
            );
            return Err(Error::unavailable(Cause::Other, reason));
        }
        tracing::info!(node, ?before, now = ?moved, "a member has moved");
        self.replace_address(node, &members, moved).await
    }

    /// Records another address of a member. If the others can commit that without the node, it is dialled there only after
    /// the commit.
    pub(super) async fn replace_address(&self, node: NodeId, members: &Members, moved: Member) -> Result<()> {
        let before = members.all.get(&node).cloned().ok_or_else(|| rules::not_found(node))?;
        let network = &self.shared.network;
        let dials_old_address = before.peer_address != moved.peer_address
            && members.voters.contains(&node)
            && members.voters.len() % 2 == 1
            && self.count_other_reachable_voters(node, members).await >= required_witnesses(members);
        if dials_old_address {
            let keep_old_address = Moved { from: moved.peer_address.clone(), to: before };
            network.set_moved(BTreeMap::from([(node, keep_old_address)]));
        }
        let replaced = self.shared.consensus.replace_addresses(BTreeMap::from([(node, moved)])).await;
        if dials_old_address {
            network.forget_moved(node);
            network.set_members(self.shared.consensus.members());
        }
        replaced
    }

    /// How many voters other than `node` are reachable.
    async fn count_other_reachable_voters(&self, node: NodeId, members: &Members) -> usize {
        let reachable = self.reachable_voters(members, None).await;
        reachable.iter().filter(|id| **id != node && members.voters.contains(id)).count()
    }

    /// Checks that a member runs at its new address, supports the features in use, and has every entry in its log that it has
    /// acknowledged. Errors: `Refused`, describing what was found there instead.
    pub(super) async fn check_new_address(&self, node: NodeId, member: &Member) -> Result<()> {
        let address = &member.peer_address;
        let response = self.identify_at(address).await.map(|(response, _)| response);
        let checked =
            response.and_then(|response| check_identity(&response, node, member.directory).map(|()| response));
        let response = checked.map_err(|problem| {
            Error::Refused(format!("node {node} cannot be reached at {address}: it {problem}; nothing was changed"))
        })?;
        self.check_features(node, &response)?;
        // openraft stops the leader if a follower's log is shorter than what that follower has acknowledged.
        let acknowledged = self.match_indexes().0.get(&node).copied().unwrap_or_default();
        if response.last_log_index >= acknowledged {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "node {node} has an old copy of its data directory at {address}: the log there ends at entry {}, and the node had \
             acknowledged entry {acknowledged}; start it with the newest one, or bring it back under a new id (`meshstore recover \
             node --help`)",
            response.last_log_index
        )))
    }

    /// Checks that no other process is left at a member's old address. Errors: `Refused`.
    pub(super) async fn check_old_address_vacated(&self, node: NodeId, before: &Member, moved: &Member) -> Result<()> {
        let net = &self.shared.environment.net;
        let process_of = |member: &Member| {
            let address = member.peer_address.clone();
            let directory = member.directory;
            async move { process_at(net, &address, node, directory).await }
        };
        let (Some(old), Some(new)) = join(process_of(before), process_of(moved)).await else { return Ok(()) };
        if old == new {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "two processes run with node {node}'s data directory, at {} and at {}: stop the one that is the copy first; nothing \
             was changed",
            before.peer_address, moved.peer_address
        )))
    }

    /// On the leader: records the addresses of members that are known to have moved.
    pub(super) async fn record_known_moves(&self) -> Result<()> {
        let members = self.shared.consensus.members();
        let moved = self.shared.network.moved_members(&members);
        // A joint configuration is completed first.
        if moved.is_empty() || members.joint {
            return Ok(());
        }
        tracing::info!(nodes = ?moved.keys().collect::<Vec<_>>(), "recording the new addresses of members");
        self.shared.consensus.replace_addresses(moved).await
    }
}

/// How many voters must know of a move, so that every majority without the node that moves includes one of them.
fn required_witnesses(members: &Members) -> usize {
    members.voters.len().div_ceil(2)
}

/// The command line that records a member's addresses.
pub(crate) fn update_command(node: NodeId, peer: &str, client: &str) -> String {
    format!("meshstore member update {node} --peer {peer} --client {client}")
}
