//! Keeps this node from calling a peer whose binary is below the [floor](features::FLOOR) of the feature levels.
//!
//! A peer reports its level only in its response to `Identify`, and may run another binary after each restart. A connection does not
//! outlive the process at its other end. So the peer is identified whenever a connection of the pool opens, and the connection is
//! used only if it passes. The calls *of* such a peer are refused where its process is checked ([`super::member_addresses`]).

use std::{
    collections::BTreeMap,
    error::Error as _,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::{BoxFuture, try_join};
use meshstore_api::{
    model::features,
    proto::v1::{IdentifyRequest, IdentifyResponse, peer_client::PeerClient},
};
use meshstore_platform::net::{self, ChannelOptions, Io, Listener, Net, to_node::to_node};
use tonic::transport::Channel;

use super::peers::status_text;
use crate::types::NodeId;

/// The peers that were below the floor when they last identified themselves, each with the reason for refusing it.
#[derive(Default)]
pub(super) struct OutdatedPeers(Mutex<BTreeMap<NodeId, String>>);

impl OutdatedPeers {
    /// Checks the level that a peer reports, and logs a new refusal. Errors: why it is refused, and what to do.
    pub(super) fn check(&self, response: &IdentifyResponse) -> Result<(), String> {
        let node = response.node_id;
        let Err(problem) = features::check_peer(&response.version, response.feature_level) else {
            self.refusals().remove(&node);
            return Ok(());
        };
        let reason = format!("node {node} {problem}");
        if self.refusals().insert(node, reason.clone()).as_ref() != Some(&reason) {
            tracing::error!("refusing a peer: {reason}");
        }
        Err(reason)
    }

    pub(super) fn refusals(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A channel to a node, on which no call is sent while that node is below the floor.
    ///
    /// Errors: the address is not `host:port`.
    pub(super) fn channel(
        self: &Arc<Self>,
        net: &Arc<dyn Net>,
        node: NodeId,
        address: &str,
        options: ChannelOptions,
    ) -> io::Result<Channel> {
        let connect_timeout = options.connect_timeout;
        let checking: Arc<dyn Net> =
            Arc::new(CheckingNet { inner: to_node(net, node), outdated: Arc::clone(self), connect_timeout });
        // The response to `Identify` may take as long again as the connection.
        net::channel(&checking, address, &ChannelOptions { connect_timeout: connect_timeout * 2, ..options })
    }
}

/// A network that identifies the peer, on a second connection, while it connects to it.
struct CheckingNet {
    inner: Arc<dyn Net>,
    outdated: Arc<OutdatedPeers>,
    connect_timeout: Duration,
}

impl CheckingNet {
    async fn open(&self, address: &str) -> io::Result<Io> {
        let limit = self.connect_timeout;
        let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {limit:?}"));
        tokio::time::timeout(limit, self.inner.connect(address)).await.map_err(timed_out)?
    }

    async fn check_level(&self, address: &str) -> io::Result<()> {
        let channel = net::channel(&self.inner, address, &ChannelOptions::default())?;
        match PeerClient::new(channel).identify(IdentifyRequest {}).await {
            Ok(response) => self.outdated.check(response.get_ref()).map_err(io::Error::other),
            // A status without a source was sent by the other end. A node that refuses `Identify` refuses every call, and the
            // caller needs that status.
            Err(status) if status.source().is_none() => Ok(()),
            Err(status) => Err(io::Error::other(status_text(&status))),
        }
    }
}

impl Net for CheckingNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(async move { try_join(self.open(address), self.check_level(address)).await.map(|(io, ())| io) })
    }
}
