//! How a node notices that it was removed: it asks the members once it has had no contact with a leader for a while.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use meshstore_api::error::Fault;
use meshstore_platform::net::{self, ChannelOptions};
use meshstore_raft::{
    network::identity::{from_hex, hex},
    types::NodeId,
};

use super::rules;
use crate::{Node, Shared, identity};

/// How often a node without contact with a leader asks whether it was removed. A removed node is not notified.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a follower has no contact with a leader, or a leader with a quorum, before it asks, in milliseconds.
pub(crate) const SILENCE_MS: u64 = 2_000;

/// Stops this node if it was removed. `addresses` are further peer addresses to query, besides those of the members.
pub(crate) async fn notice_removal(node: Node, addresses: Vec<String>) {
    loop {
        // This includes leaders: if one was cut off while it was removed, nobody responds to it, so nobody deposes it either.
        if node.age_ms() > SILENCE_MS
            && let Some(witness) = find_removal_witness(&node.shared, &addresses).await
        {
            return node.shared.faults.report(removal_fault(&node.shared, witness));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A node that reports this one as removed, if any does.
async fn find_removal_witness(shared: &Shared, addresses: &[String]) -> Option<NodeId> {
    let identity = shared.directory.identity();
    let members = shared.network.members();
    let others = members.all.iter().filter(|(id, _)| **id != identity.node()).map(|(_, member)| &member.peer_address);
    let addresses: BTreeSet<&String> = others.chain(addresses).collect();
    let calls = addresses.into_iter().map(|address| async {
        let channel = net::channel(&shared.environment.net, address, &ChannelOptions::default()).ok()?;
        let response = identity::identify(channel).await.ok()?;
        let is_same_cluster = from_hex(&response.cluster) == identity.cluster();
        let removed_directory = response.removed.get(&identity.node()).and_then(|directory| from_hex(directory));
        (is_same_cluster && removed_directory == Some(identity.directory())).then_some(response.node_id)
    });
    join_all(calls).await.into_iter().flatten().next()
}

fn removal_fault(shared: &Shared, witness: NodeId) -> Fault {
    let node = shared.node_id;
    Fault::removed(format!(
        "node {node} was removed from cluster {} (says node {witness}), and its id is retired: the cluster no longer uses \
         {}; to use this machine again, {}",
        shared.cluster().map(hex).unwrap_or_default(),
        shared.directory.path().display(),
        rules::new_node_advice()
    ))
}
