//! Adds a new node as a learner: one that asks to join, or one that waits until an operator adds it.
//!
//! The order makes a crash at any point harmless. First the node's record is written; then the node adopts the
//! cluster's id permanently; and only then does it get entries. After a crash the next leader adds the node, and the
//! node retries with the same directory until it gets a response.

use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Cause, Error, Result},
    proto::{
        error_from_status,
        v1::{AdoptRequest, peer_client::PeerClient},
    },
};
use meshstore_platform::net::{self, ChannelOptions};
use meshstore_raft::{
    consensus::Leadership,
    network::{
        identity::{from_hex, hex},
        peers::{Client, status_text},
    },
    peer::{Admission, Joined, Newcomer},
    types::Member,
};
use tokio::time::Instant;
use tonic::transport::Channel;

use super::{
    INTERNAL_TIMEOUT, Node, Record, Target,
    change::{address, as_unknown_outcome},
    check_identity,
    rules::{self, AdmissionState},
};

/// A request to admit a node.
pub(super) struct AdmitRequest {
    pub(super) newcomer: Newcomer,
    /// The request id; 0 if it has none.
    pub(super) request: u128,
    /// The principal of the request.
    pub(super) by: String,
    /// The connection on which the node is notified that it was added. `None` if the node itself asked to join: then the response
    /// notifies it.
    pub(super) invite: Option<Channel>,
}

impl Admission for Node {
    fn join(&self, newcomer: Newcomer) -> BoxFuture<'_, Result<Joined>> {
        Box::pin(async move {
            if let Some(joined) = self.join_known_member(&newcomer).await? {
                return Ok(joined);
            }
            if let Leadership::Other { member, .. } = self.leadership() {
                return Ok(Joined::AskAt(member.peer_address));
            }
            let newcomer = validate(newcomer)?;
            let by = format!("node {}", newcomer.node);
            let node = self.clone();
            // In a task of its own, since the caller may disconnect before it is done.
            let task = tokio::spawn(async move {
                let _guard = node.lock_membership(Instant::now() + INTERNAL_TIMEOUT).await?;
                node.check_leads()?;
                node.admit(AdmitRequest { newcomer, request: 0, by, invite: None }).await
            });
            let stopped = |_| Error::Unknown("the node stopped before it responded".into());
            task.await.map_err(stopped)??;
            self.shared.cluster().map(Joined::Cluster).ok_or_else(no_cluster)
        })
    }
}

impl Node {
    /// Makes a node a member, or completes an interrupted admission. The caller holds the membership lock.
    pub(super) async fn admit(&self, admission: AdmitRequest) -> Result<AdmissionState> {
        let AdmitRequest { newcomer, request, by, invite } = admission;
        let cluster = self.shared.cluster().ok_or_else(no_cluster)?;
        let members = self.shared.consensus.members();
        let records = self.records()?;
        let state = rules::admit(&newcomer, &members, &records)?;
        let Newcomer { node, member, learner, .. } = newcomer;
        if state == AdmissionState::Member {
            return Ok(state);
        }
        if state == AdmissionState::New {
            if invite.is_none() {
                self.check_reachable(node, &member).await?;
            }
            let announced = records.get(&node).map(|stored| &stored.record).filter(|record| record.is_announced());
            let target =
                if learner { Target::Learner } else { announced.map_or(Target::Voter, |record| record.target) };
            let record = Record { cluster, member: member.clone(), target, request, by: by.clone() };
            self.write_record(node, records.get(&node), record).await?;
            tracing::info!(node, by, address = member.peer_address, learner, "adding a node");
        }
        if let Some(channel) = invite {
            self.adopt(node, &member, channel, cluster).await.map_err(as_unknown_outcome)?;
        }
        self.shared.consensus.add_learner(node, member).await.map_err(as_unknown_outcome)?;
        Ok(state)
    }

    /// Checks that a node's advertised address leads to that same node, and that the node supports all features in use.
    ///
    /// Errors: `Refused` if not; `Unavailable` if the address does not respond now, in which case a later retry may
    /// succeed.
    async fn check_reachable(&self, node: u64, member: &Member) -> Result<()> {
        let address = &member.peer_address;
        let describe_unreachable = |problem: String| {
            format!(
                "node {node} cannot be reached at its own address, {address}: it {problem}; give it an address that \
                 the other nodes can reach"
            )
        };
        let response = self.identify_at(address).await;
        let unavailable = |problem| Error::unavailable(Cause::Other, describe_unreachable(problem));
        let (identity, _) = response.map_err(unavailable)?;
        check_identity(&identity, node, member.directory)
            .map_err(|problem| Error::Refused(describe_unreachable(problem)))?;
        self.check_features(node, &identity)?;
        self.shared.directory.member_levels().record(member.directory, identity.feature_level);
        Ok(())
    }

    /// Sends the cluster id (`Adopt`) to a node that is being added. Idempotent.
    pub(super) async fn invite(&self, node: u64, member: &Member) -> Result<()> {
        let cluster = self.shared.cluster().ok_or_else(no_cluster)?;
        let channel = net::channel(&self.shared.environment.net, &member.peer_address, &ChannelOptions::default());
        let channel = channel.map_err(|error| unavailable(node, &error.to_string()))?;
        self.adopt(node, member, channel, cluster).await
    }

    async fn adopt(&self, node: u64, member: &Member, channel: Channel, cluster: u128) -> Result<()> {
        let introduction = self.shared.directory.identity().introduce(node, Some(member.directory));
        let mut client: Client = PeerClient::with_interceptor(channel, introduction);
        let request = AdoptRequest { cluster: hex(cluster), initialiser: self.id() };
        match tokio::time::timeout(super::RPC_TIMEOUT, client.adopt(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                Err(Error::Refused(format!("node {node} cannot be added: {}", status.message())))
            }
            Ok(Err(status)) => match error_from_status(&status) {
                Error::Unavailable { .. } | Error::Unknown(_) => Err(unavailable(node, &status_text(&status))),
                other => Err(other),
            },
            Err(_) => Err(unavailable(node, "it does not respond")),
        }
    }

    /// Identifies the node that waits at an address to be added as `node`. Errors: `Refused`, describing what was found
    /// there instead.
    pub(super) async fn identify_newcomer(
        &self,
        node: u64,
        peer_address: &str,
        learner: bool,
    ) -> Result<(Newcomer, Channel)> {
        let refused = |text: String| Error::Refused(format!("node {node} cannot be added: {text}"));
        let (response, channel) = self.identify_at(peer_address).await.map_err(|problem| {
            refused(format!(
                "the node at {peer_address} {problem}; start the node there first, with an empty directory"
            ))
        })?;
        if response.node_id != node {
            return Err(refused(format!("node {} is running at {peer_address}", response.node_id)));
        }
        let malformed = || refused(format!("the process listening at {peer_address} is not meshstore"));
        let directory = from_hex(&response.directory).ok_or_else(malformed)?;
        match from_hex(&response.cluster) {
            None if !response.empty => return Err(refused("it has data, but belongs to no cluster".into())),
            Some(other) if Some(other) != self.shared.cluster() => {
                return Err(refused(format!("it belongs to cluster {}; give it an empty data directory", hex(other))));
            }
            _ => {}
        }
        self.check_features(node, &response)?;
        let client_address = address("client_address", &response.client_address)?;
        let member = Member { peer_address: peer_address.into(), client_address, directory };
        Ok((Newcomer { node, member, learner, process: response.process }, channel))
    }
}

/// Checks a newcomer's addresses. Errors: `InvalidArgument`.
fn validate(newcomer: Newcomer) -> Result<Newcomer> {
    let Newcomer { node, member, learner, process } = newcomer;
    let member = Member {
        peer_address: address("peer_address", &member.peer_address)?,
        client_address: address("client_address", &member.client_address)?,
        directory: member.directory,
    };
    Ok(Newcomer { node, member, learner, process })
}

fn unavailable(node: u64, problem: &str) -> Error {
    let reason = format!("node {node} could not be notified that it was added: {problem}");
    Error::unavailable(Cause::Other, reason)
}

fn no_cluster() -> Error {
    Error::unavailable(Cause::Starting, "this node belongs to no cluster yet")
}
