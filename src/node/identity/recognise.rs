//! Finds out whether a data directory belongs to the cluster of `cluster.toml`.
//!
//! A directory that belongs to a cluster starts without contacting any peer: after a power failure each node must come
//! up independently of the others. But if it is another cluster's (disks or `cluster.toml` files were mixed up), no
//! peer will ever admit this node, and the operator should be notified.

use std::{collections::BTreeMap, sync::Arc};

use meshstore_api::error::Fault;
use meshstore_platform::net::Net;
use meshstore_raft::{
    network::identity::{from_hex, hex},
    types::NodeId,
};

use super::{
    Directory,
    bootstrap::{Address, PAUSE, clients, identify_all},
};

/// Polls the nodes of `cluster.toml` indefinitely, until one reports that it belongs to the directory's cluster, or
/// until `is_confirmed` returns true.
///
/// Errors: so many nodes belong to another cluster that the rest cannot form a quorum.
pub async fn recognise(
    directory: &Directory,
    net: &Arc<dyn Net>,
    nodes: &BTreeMap<NodeId, Address>,
    is_confirmed: impl Fn() -> bool,
) -> Result<(), Fault> {
    let identity = directory.identity();
    let Some(own) = identity.cluster() else { return Ok(()) };
    let mut clients = clients(net, nodes)?;
    clients.remove(&identity.node());
    loop {
        let mut foreign = BTreeMap::new();
        for (node, response) in identify_all(&clients).await {
            let Ok(response) = response else { continue };
            match from_hex(&response.cluster) {
                Some(cluster) if cluster == own => return Ok(()),
                // Another node responds at this address, so nothing is known about the expected node.
                _ if response.node_id != node => {}
                Some(cluster) => drop(foreign.insert(node, cluster)),
                None => {}
            }
        }
        if is_confirmed() {
            return Ok(());
        }
        let quorum = nodes.len() / 2 + 1;
        if nodes.len() - foreign.len() < quorum
            && let Some(cluster) = foreign.values().next()
        {
            return Err(Fault::new(format!(
                "{} belongs to cluster {}, but of the nodes in cluster.toml {:?} belong to cluster {}: start node {} \
                 with the data directory that it had in that cluster, or with the cluster.toml of its own",
                directory.path().display(),
                hex(own),
                foreign.keys().collect::<Vec<_>>(),
                hex(*cluster),
                identity.node(),
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}
