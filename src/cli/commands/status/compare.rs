//! Compares all nodes' responses: whether replicas have diverged (by their state hashes), and whether a leader has a quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use meshstore_client::Client;

use super::{NodeStatus, Responses, most_current, responding};

/// Maximum number of polls for hashes at the same log position. Under ongoing writes the nodes may never be at the same
/// position.
const HASH_ROUNDS: u32 = 10;

/// Explains why the cluster accepts no writes: no reachable node leads with a quorum. `None` if one does.
pub(super) fn without_quorum(responses: &Responses) -> Option<String> {
    let initialized = || responding(responses).filter(|status| !status.members.is_empty());
    if initialized().next().is_none() || initialized().any(|status| status.role == "leader" && !status.without_quorum) {
        return None;
    }
    let voters = most_current(responses)?.members.iter().filter(|member| member.voter);
    let voters: BTreeSet<u64> = voters.map(|member| member.node_id).collect();
    let reachable = initialized().filter(|status| voters.contains(&status.node_id)).map(|status| status.node_id);
    let reachable = reachable.collect::<BTreeSet<_>>().len();
    let needed = voters.len() / 2 + 1;
    let reason = if reachable < needed {
        "start the others, or check the network"
    } else {
        "an election may be under way: ask again in a few seconds"
    };
    Some(format!(
        "no quorum, so writes are not accepted: {reachable} of {} voters respond, {needed} are needed, and none leads with a quorum; {reason}",
        voters.len()
    ))
}

/// Whether the nodes have the same data.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal {
        nodes: usize,
        applied_index: u64,
    },
    /// The hashes differ at this applied index.
    Differ(u64),
    /// The cluster has one node.
    Alone,
    /// No two nodes reported a hash at the same log position.
    TooFew,
}

impl Comparison {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Equal { .. } => "equal",
            Self::Differ(_) => "differ",
            Self::Alone => "alone",
            Self::TooFew => "not_comparable",
        }
    }
}

/// Compares the hashes of nodes at the same position of the log.
pub(super) fn compare(responses: &Responses) -> Comparison {
    let mut hashes_by_position: BTreeMap<(u64, u64), Vec<(u64, &str)>> = BTreeMap::new();
    for status in responding(responses) {
        if !status.state_hash.is_empty() {
            let nodes = hashes_by_position.entry((status.applied_index, status.revision)).or_default();
            nodes.push((status.node_id, &status.state_hash));
        }
    }
    let alone = |status: &NodeStatus| status.members.len() == 1 && !status.state_hash.is_empty();
    let mut comparison = if responding(responses).any(alone) { Comparison::Alone } else { Comparison::TooFew };
    for ((applied_index, _), mut nodes) in hashes_by_position {
        nodes.sort_unstable();
        // A node that was reached at two addresses counts once.
        nodes.dedup_by_key(|(id, _)| *id);
        let Some((_, first)) = nodes.first() else { continue };
        if nodes.iter().any(|(_, hash)| hash != first) {
            return Comparison::Differ(applied_index);
        }
        if nodes.len() > 1 {
            comparison = Comparison::Equal { nodes: nodes.len(), applied_index };
        }
    }
    comparison
}

/// Polls until all responding nodes are at the same log position, at most [`HASH_ROUNDS`] times.
pub(super) async fn poll_until_comparable(client: &Client, mut responses: Responses) -> (Responses, Comparison) {
    for round in 1..=HASH_ROUNDS {
        let comparison = compare(&responses);
        let responding = responding(&responses).count();
        let is_final = match comparison {
            Comparison::Equal { nodes, .. } => nodes >= responding,
            Comparison::Differ(_) | Comparison::Alone => true,
            Comparison::TooFew => responding < 2,
        };
        if is_final || round == HASH_ROUNDS {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        responses = client.cluster().status_of_all(true).await;
    }
    let comparison = compare(&responses);
    (responses, comparison)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_at_the_same_log_position_are_compared() {
        let node = |node_id, applied_index, hash: &str| {
            let state_hash = hash.into();
            let status = NodeStatus { node_id, applied_index, revision: 1, state_hash, ..Default::default() };
            (format!("{node_id}"), Ok(status))
        };
        let down = ("x".to_owned(), Err(meshstore_api::Error::Unknown(String::new())));
        assert_eq!(compare(&vec![]), Comparison::TooFew);
        assert_eq!(compare(&vec![node(1, 5, "a"), node(2, 6, "b"), down.clone()]), Comparison::TooFew);
        assert_eq!(compare(&vec![node(1, 5, "a"), node(1, 5, "a")]), Comparison::TooFew, "one node, two addresses");
        let equal = Comparison::Equal { nodes: 2, applied_index: 5 };
        assert_eq!(compare(&vec![node(1, 5, "a"), node(2, 5, "a"), node(3, 6, "b")]), equal);
        assert_eq!(compare(&vec![node(1, 5, "a"), node(2, 5, "b"), down]), Comparison::Differ(5));
        assert_eq!(compare(&vec![node(1, 5, ""), node(2, 5, "")]), Comparison::TooFew, "no hashes");
        let only = NodeStatus { members: members(1), state_hash: "a".into(), ..Default::default() };
        assert_eq!(compare(&vec![("1".into(), Ok(only))]), Comparison::Alone);
    }

    fn members(count: u64) -> Vec<meshstore_api::proto::v1::Member> {
        (1..=count)
            .map(|node_id| meshstore_api::proto::v1::Member { node_id, voter: true, ..Default::default() })
            .collect()
    }

    #[test]
    fn a_cluster_has_a_quorum_if_a_leader_reports_one() {
        let node = |node_id, role: &str, without_quorum| {
            let status =
                NodeStatus { node_id, role: role.into(), without_quorum, members: members(3), ..Default::default() };
            (format!("{node_id}"), Ok(status))
        };
        let follower = |id| node(id, "follower", false);
        assert_eq!(without_quorum(&vec![follower(1), node(2, "leader", false)]), None);
        let message = without_quorum(&vec![follower(1)]).unwrap();
        assert!(
            message.contains("1 of 3 voters respond, 2 are needed") && message.contains("start the others"),
            "{message}"
        );
        assert!(without_quorum(&vec![node(2, "leader", true)]).unwrap().contains("1 of 3 voters"), "it is cut off");
        assert!(without_quorum(&vec![follower(1), follower(2)]).unwrap().contains("election"));
        let uninitialized = NodeStatus { node_id: 1, ..Default::default() };
        assert_eq!(without_quorum(&vec![("1".into(), Ok(uninitialized))]), None);
    }
}
