//! The safety rules of membership changes, and the steps that are left to do, as pure functions.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    error::{Error, Result},
    model::kind,
};
use meshstore_raft::{
    consensus::members::Members,
    network::identity::hex,
    peer::Newcomer,
    types::{Member, NodeId},
};

use super::record::{Record, Records, Target};

/// A learner that lacks at most this many entries has caught up: it gets them before the change that makes it a voter is
/// committed.
pub(super) const MAX_PROMOTION_LAG: u64 = 1_000;

/// Checks that the currently reachable voters form a quorum after a change. Errors: `Refused`.
pub(super) fn check_quorum(change: &str, after: &BTreeSet<NodeId>, reachable: &BTreeSet<NodeId>) -> Result<()> {
    let alive = after.intersection(reachable).count();
    let needed = after.len() / 2 + 1;
    if alive >= needed {
        return Ok(());
    }
    let silent: Vec<String> = after.difference(reachable).map(NodeId::to_string).collect();
    Err(Error::Refused(format!(
        "{change} would lose the quorum: only {alive} of the voters {} would respond, but {needed} are needed; bring \
         back node {} first",
        list(after.iter()),
        silent.join(", ")
    )))
}

/// Checks that a node may be removed. Errors: `NotFound`, `Refused`.
pub(super) fn check_removal(node: NodeId, members: &Members, record: Option<&Record>) -> Result<()> {
    let is_member = members.all.contains_key(&node);
    match record.map(|record| record.target) {
        Some(Target::Removed) if !is_member => {
            return Err(Error::Refused(format!("node {node} was removed already; its id is retired")));
        }
        None if !is_member => return Err(not_found(node)),
        _ => {}
    }
    if members.voters.contains(&node) && members.voters.len() == 1 {
        return Err(Error::Refused(format!(
            "node {node} is the last voter, and a cluster needs one; add another node and wait until it is a voter"
        )));
    }
    Ok(())
}

/// How far a node's admission has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AdmissionState {
    /// It is to be added.
    New,
    /// Its addition was begun, and has to be completed.
    InProgress,
    /// It is a member already.
    Member,
}

/// Whether a node may become a member. Errors: `Refused` if its id was used, or another node has its address.
pub(super) fn admit(newcomer: &Newcomer, members: &Members, records: &Records) -> Result<AdmissionState> {
    let Newcomer { node, member, .. } = newcomer;
    if *node == 0 {
        return Err(Error::invalid("node_id", "0", "must be at least 1"));
    }
    let present = members.all.get(node);
    let record = records.get(node).map(|stored| &stored.record);
    if let Some(Record { target: Target::Removed, .. }) = record {
        return Err(Error::Refused(format!("node {node} was removed, and its id is retired: {}", new_node_advice())));
    }
    let known = present.or(record.filter(|record| !record.is_announced()).map(|record| &record.member));
    if let Some(known) = known.filter(|known| known.directory != member.directory) {
        return Err(Error::Refused(format!(
            "id {node} belongs to another data directory ({}, this one is {}): if it was wiped or lost, {}, and remove node \
             {node}",
            hex(known.directory),
            hex(member.directory),
            new_node_advice()
        )));
    }
    check_addresses(*node, member, members, records)?;
    match (present, record) {
        (Some(present), _) if present != member => Err(Error::Refused(format!(
            "node {node} is a member already, at {} (clients: {}); change its address with `meshstore member update {node}`",
            present.peer_address, present.client_address
        ))),
        (Some(_), _) => Ok(AdmissionState::Member),
        (None, Some(record)) if record.member == *member => Ok(AdmissionState::InProgress),
        (None, _) => Ok(AdmissionState::New),
    }
}

/// Checks that no other node has one of these addresses. Errors: `Refused`.
pub(super) fn check_addresses(node: NodeId, requested: &Member, members: &Members, records: &Records) -> Result<()> {
    let pending = records.iter().filter(|(_, stored)| stored.record.target != Target::Removed);
    let pending =
        pending.map(|(id, stored)| (id, &stored.record.member)).filter(|(id, _)| !members.all.contains_key(id));
    for (other, member) in members.all.iter().chain(pending).filter(|(other, _)| **other != node) {
        let taken = [&member.peer_address, &member.client_address];
        if let Some(address) = [&requested.peer_address, &requested.client_address]
            .into_iter()
            .find(|own| !own.is_empty() && taken.contains(own))
        {
            return Err(Error::Refused(format!("{address} is the address of node {other}; each node needs its own")));
        }
    }
    Ok(())
}

/// Checks that a learner has caught up, so that it may vote. Errors: `Refused`.
pub(super) fn check_caught_up(node: NodeId, matched: Option<u64>, last_index: u64) -> Result<()> {
    match matched.map(|matched| last_index.saturating_sub(matched)) {
        Some(lag) if lag <= MAX_PROMOTION_LAG => Ok(()),
        Some(lag) => Err(Error::Refused(format!(
            "node {node} is {lag} entries behind, and would delay writes as a voter; at most {MAX_PROMOTION_LAG} are allowed: \
             wait until it has caught up"
        ))),
        None => Err(Error::Refused(format!("node {node} has not responded yet: it must catch up before it can vote"))),
    }
}

/// One change of the membership that is left to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Complete a joint membership.
    LeaveJoint,
    /// Add a learner.
    Add(NodeId, Member),
    /// Make a learner a voter.
    Promote(NodeId),
    /// Remove a member.
    Remove(NodeId),
}

/// The changes that are left to do. The first one that is possible now is made. A joint configuration is completed before
/// anything else.
pub(super) fn next_steps(
    members: &Members,
    records: &Records,
    matched: &BTreeMap<NodeId, u64>,
    last_index: u64,
) -> Vec<Step> {
    if members.joint {
        return vec![Step::LeaveJoint];
    }
    let step = |(node, stored): (&NodeId, &super::record::VersionedRecord)| {
        let node = *node;
        let record = &stored.record;
        let member = members.all.get(&node);
        let voter = members.voters.contains(&node);
        match record.target {
            Target::Learner | Target::Voter if member.is_none() => Some(Step::Add(node, record.member.clone())),
            Target::Voter if !voter => {
                check_caught_up(node, matched.get(&node).copied(), last_index).is_ok().then_some(Step::Promote(node))
            }
            Target::Removed if member.is_some() && members.voters.iter().any(|id| *id != node) => {
                Some(Step::Remove(node))
            }
            _ => None,
        }
    };
    records.iter().filter_map(step).collect()
}

/// The voters after a step.
pub(super) fn voters_after(members: &Members, step: &Step) -> BTreeSet<NodeId> {
    let mut voters = members.voters.clone();
    match step {
        Step::Promote(node) => drop(voters.insert(*node)),
        Step::Remove(node) => drop(voters.remove(node)),
        Step::LeaveJoint | Step::Add(..) => {}
    }
    voters
}

/// The error for a member that does not exist.
pub(super) fn not_found(node: NodeId) -> Error {
    Error::NotFound { kind: kind::MEMBER, name: format!("node {node}") }
}

pub(super) fn new_node_advice() -> &'static str {
    "start it as a new node, with an empty data directory and an id that the cluster has never had"
}

fn list<'a>(ids: impl Iterator<Item = &'a NodeId>) -> String {
    ids.map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::record::VersionedRecord;

    fn member(node: NodeId) -> Member {
        Member { peer_address: format!("p{node}:1"), client_address: format!("c{node}:1"), directory: u128::from(node) }
    }

    fn members(voters: &[NodeId], learners: &[NodeId]) -> Members {
        let all = voters.iter().chain(learners).map(|node| (*node, member(*node))).collect();
        Members { voters: voters.iter().copied().collect(), all, joint: false }
    }

    fn records(targets: &[(NodeId, Target)]) -> Records {
        let stored = |(node, target): &(NodeId, Target)| {
            let record = Record { cluster: 1, member: member(*node), target: *target, request: 0, by: String::new() };
            (*node, VersionedRecord { record, revision: 1, at_ms: 1 })
        };
        targets.iter().map(stored).collect()
    }

    fn ids(ids: &[NodeId]) -> BTreeSet<NodeId> {
        ids.iter().copied().collect()
    }

    #[test]
    fn a_change_needs_a_quorum_of_the_remaining_voters() {
        assert_eq!(check_quorum("x", &ids(&[1, 2]), &ids(&[1, 2, 9])), Ok(()));
        assert_eq!(check_quorum("x", &ids(&[1, 2, 3]), &ids(&[1, 3])), Ok(()));
        let refused = check_quorum("removing node 3", &ids(&[1, 2]), &ids(&[1, 3])).unwrap_err().to_string();
        assert_eq!(
            refused,
            "refused: removing node 3 would lose the quorum: only 1 of the voters 1, 2 would respond, but 2 are \
             needed; bring back node 2 first"
        );
        assert!(check_quorum("x", &ids(&[]), &ids(&[1])).is_err());
    }

    #[test]
    fn the_last_voter_and_unknown_or_removed_nodes_cannot_be_removed() {
        let check = |node, members: &Members, target: Option<Target>| {
            let record = target.and_then(|target| records(&[(node, target)]).remove(&node));
            check_removal(node, members, record.map(|stored| stored.record).as_ref())
        };
        let one = members(&[1], &[2]);
        assert!(check(1, &one, None).unwrap_err().to_string().contains("the last voter"));
        assert_eq!(check(2, &one, Some(Target::Learner)), Ok(()));
        assert_eq!(check(3, &one, None), Err(not_found(3)));
        assert_eq!(check(3, &one, Some(Target::Voter)), Ok(()), "one whose addition has begun");
        assert!(check(3, &one, Some(Target::Removed)).unwrap_err().to_string().contains("removed already"));
        assert_eq!(check(2, &members(&[1, 2], &[]), Some(Target::Removed)), Ok(()), "one whose removal has begun");
    }

    #[test]
    fn a_node_id_is_permanently_bound_to_one_directory() {
        let newcomer = |node, directory| Newcomer {
            node,
            member: Member { directory, ..member(node) },
            learner: false,
            process: 0,
        };
        let three = members(&[1, 2, 3], &[]);
        assert_eq!(admit(&newcomer(4, 4), &three, &records(&[])), Ok(AdmissionState::New));
        assert_eq!(admit(&newcomer(4, 4), &three, &records(&[(4, Target::Voter)])), Ok(AdmissionState::InProgress));
        assert_eq!(admit(&newcomer(3, 3), &three, &records(&[])), Ok(AdmissionState::Member));
        for (newcomer, records, text) in [
            (newcomer(3, 9), records(&[]), "belongs to another data directory"),
            (newcomer(4, 9), records(&[(4, Target::Voter)]), "belongs to another data directory"),
            (newcomer(4, 4), records(&[(4, Target::Removed)]), "its id is retired"),
            (newcomer(4, 9), records(&[(4, Target::Removed)]), "its id is retired"),
            (newcomer(0, 9), records(&[]), "at least 1"),
        ] {
            let refused = admit(&newcomer, &three, &records).unwrap_err().to_string();
            assert!(refused.contains(text), "{refused}");
        }
        let mut elsewhere = newcomer(3, 3);
        elsewhere.member.peer_address = "q:1".into();
        assert!(admit(&elsewhere, &three, &records(&[])).unwrap_err().to_string().contains("member update 3"));
        elsewhere.member.peer_address = "c2:1".into();
        assert!(admit(&elsewhere, &three, &records(&[])).unwrap_err().to_string().contains("the address of node 2"));
        let pending = records(&[(5, Target::Voter)]);
        let mut fourth = newcomer(4, 4);
        fourth.member.client_address = "c5:1".into();
        assert!(admit(&fourth, &three, &pending).unwrap_err().to_string().contains("the address of node 5"));
    }

    #[test]
    fn pending_membership_changes_are_completed_in_order() {
        let matched = |lag: u64| BTreeMap::from([(4, 10_000 - lag)]);
        let next = |members: &Members, targets: &[(NodeId, Target)], lag| {
            next_steps(members, &records(targets), &matched(lag), 10_000)
        };
        let three = members(&[1, 2, 3], &[]);
        let with_learner = members(&[1, 2, 3], &[4]);
        assert_eq!(next(&three, &[], 0), []);
        assert_eq!(next(&Members { joint: true, ..three.clone() }, &[(4, Target::Voter)], 0), [Step::LeaveJoint]);
        assert_eq!(next(&three, &[(4, Target::Voter)], 0), [Step::Add(4, member(4))]);
        assert_eq!(next(&with_learner, &[(4, Target::Voter)], MAX_PROMOTION_LAG + 1), []);
        assert_eq!(next(&with_learner, &[(4, Target::Voter)], MAX_PROMOTION_LAG), [Step::Promote(4)]);
        assert_eq!(next(&with_learner, &[(4, Target::Learner)], 0), []);
        assert_eq!(next(&members(&[1, 2, 3, 4], &[]), &[(4, Target::Learner)], 0), [], "a voter stays one");
        assert_eq!(next(&with_learner, &[(4, Target::Removed)], 0), [Step::Remove(4)]);
        assert_eq!(
            next(&with_learner, &[(2, Target::Removed), (4, Target::Voter)], 0),
            [Step::Remove(2), Step::Promote(4)]
        );
        assert_eq!(next(&three, &[(4, Target::Removed)], 0), []);
        assert_eq!(next(&members(&[2], &[]), &[(2, Target::Removed)], 0), [], "never the last voter");
        assert_eq!(voters_after(&with_learner, &Step::Promote(4)), ids(&[1, 2, 3, 4]));
        assert_eq!(voters_after(&with_learner, &Step::Remove(3)), ids(&[1, 2]));
    }
}
