//! Prevents a split brain at bootstrap: without a configuration file, node 1 would form a second cluster if it were started with an
//! empty data directory.
//!
//! With a configuration file, a node queries its peers before it bootstraps a cluster. Without one, it can only probe
//! their default ports.

use futures_util::future::join_all;
use meshstore_node::identity::identify;
use meshstore_platform::{
    Environment,
    config::Config,
    net::{self, ChannelOptions},
};

use crate::failure::Failure;

/// The default peer addresses of nodes 1 to 5.
const PEERS: [&str; 5] = ["127.0.0.1:7501", "127.0.0.1:7502", "127.0.0.1:7503", "127.0.0.1:7504", "127.0.0.1:7505"];

/// Probes the default peer ports for an existing cluster. Errors: if this node has no data, but a node at a default
/// port lists it as a member.
pub(super) fn refuse_second_cluster(environment: &Environment, config: &Config) -> Result<(), Failure> {
    let [own, others @ ..] = PEERS;
    let has_data = std::fs::read_dir(&config.data_dir).is_ok_and(|mut files| files.next().is_some());
    if has_data || !config.join.is_empty() || config.node.peer.to_string() != own {
        return Ok(());
    }
    let lists_this_node = async |address| {
        let response =
            identify(net::channel(&environment.net, address, &ChannelOptions::default()).ok()?).await.ok()?;
        response.members.contains_key(&config.node.id).then_some(address)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let Some(other) = runtime.block_on(join_all(others.map(lists_this_node))).into_iter().flatten().next() else {
        return Ok(());
    };
    Err(Failure::Failed(format!(
        "the cluster at {other} has a node 1, but {} has no data, so this node would form a second cluster. Start it in the \
         directory where it ran before, or pass --data. If its data is lost, run `meshstore member remove 1`, and join with a new id",
        std::path::absolute(&config.data_dir)?.display()
    )))
}
