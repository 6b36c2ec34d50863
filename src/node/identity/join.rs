//! How a new node joins an existing cluster (`--join`): the joining node's side.
//!
//! The node contacts any member, is redirected to the leader, and retries until the leader accepts or refuses it. An
//! acceptance names the cluster, which is then written into the identity. Until then nothing here has changed. So after
//! a crash at any point the node retries with the same directory, and gets the same response. Its `Peer` service must
//! be served meanwhile: the leader checks that the node is reachable at its advertised address.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use meshstore_api::{
    error::{Error, Fault},
    proto::{
        error_from_status,
        v1::{IdentifyResponse, JoinRequest, JoinResponse, peer_client::PeerClient},
    },
};
use meshstore_platform::net::{self, ChannelOptions, Net};
use meshstore_raft::network::{
    identity::{from_hex, hex},
    peers::{Client, status_text},
};
use tonic::transport::Channel;

use super::{
    Directory,
    bootstrap::{Address, Formed, PAUSE, WaitLogger, check_level, check_membership, identify, lost_log},
};

/// Time limit of a join request. The leader calls this node back and commits two entries before it responds.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// What a node needs to join.
pub struct Joining<'a> {
    /// Its data directory.
    pub directory: &'a Directory,
    /// The network.
    pub net: &'a Arc<dyn Net>,
    /// The peer addresses of the members to contact.
    pub members: Vec<String>,
    /// Where this node is reached.
    pub own: Address,
    /// Whether it is to stay a learner.
    pub learner: bool,
}

/// Joins the cluster of these members, or continues with one that was joined before. Waits as long as nobody responds. May be
/// dropped at any moment, and called again.
///
/// Errors: the cluster refuses this node; the members belong to another cluster than the directory.
pub async fn join_cluster(joining: Joining<'_>) -> Result<Formed, Fault> {
    if joining.directory.started() {
        return Err(lost_log(joining.directory));
    }
    let identity = joining.directory.identity();
    if let Some(cluster) = identity.cluster() {
        joining.check_same_cluster().await?;
        return Ok(Formed::Adopted { cluster });
    }
    let mut waiting = WaitLogger::reporting(joining.directory);
    loop {
        let round = joining.round(&mut waiting);
        // A member may have added this node in the meantime.
        let cluster = tokio::select! {
            biased;
            cluster = identity.joined() => cluster,
            admitted = round => match admitted? {
                Some(cluster) => cluster,
                None => continue,
            },
        };
        joining.directory.set_cluster(cluster)?;
        tracing::info!(cluster = hex(cluster), "joined the cluster");
        return Ok(Formed::Adopted { cluster });
    }
}

/// A member's reply to a join request: the cluster id, the leader's address, or a reason to retry.
enum JoinReply {
    Cluster(u128),
    Redirect(String),
    Retry(String),
}

impl Joining<'_> {
    /// Sends a join request to each member, and to each node that they redirect to, once. Returns the cluster id if
    /// this node was admitted.
    async fn round(&self, waiting: &mut WaitLogger) -> Result<Option<u128>, Fault> {
        let mut problems = Vec::new();
        let mut contacted = BTreeSet::new();
        let mut to_visit: Vec<String> = self.members.iter().rev().cloned().collect();
        while let Some(address) = to_visit.pop() {
            if !contacted.insert(address.clone()) {
                continue;
            }
            match self.request_join(&address).await? {
                JoinReply::Cluster(cluster) => return Ok(Some(cluster)),
                JoinReply::Redirect(leader) => to_visit.push(leader),
                JoinReply::Retry(reason) => problems.push(format!("{address} {reason}")),
            }
        }
        self.directory.check()?;
        problems.insert(0, "a member to let this node in".into());
        waiting.log(format_args!("{}", problems.join("; ")));
        tokio::time::sleep(PAUSE).await;
        Ok(None)
    }

    async fn request_join(&self, address: &str) -> Result<JoinReply, Fault> {
        let (response, channel) = match self.identify(address).await {
            Ok(identified) => identified,
            Err(problem) => return Ok(JoinReply::Retry(problem)),
        };
        let identity = self.directory.identity();
        check_membership(self.directory, &response)?;
        check_level(&response)
            .map_err(|problem| Fault::new(format!("node {} at {address} {problem}", response.node_id)))?;
        if response.node_id == identity.node() {
            return Err(Fault::new(format!(
                "node {} at {address} has this node's id: give this one an id that the cluster has never had, or correct \
                 --join",
                response.node_id
            )));
        }
        let Some(directory) = from_hex(&response.directory).filter(|_| !response.cluster.is_empty()) else {
            return Ok(JoinReply::Retry("belongs to no cluster yet".into()));
        };
        let introduction = identity.introduce(response.node_id, Some(directory));
        let mut client: Client = PeerClient::with_interceptor(channel, introduction);
        let request = JoinRequest {
            node_id: identity.node(),
            directory: hex(identity.directory()),
            peer_address: self.own.peer.clone(),
            client_address: self.own.client.clone(),
            learner: self.learner,
        };
        match tokio::time::timeout(JOIN_TIMEOUT, client.join(request)).await {
            Ok(Ok(response)) => Ok(parse_response(response.into_inner())),
            Ok(Err(status)) => match error_from_status(&status) {
                Error::Refused(reason) => Err(Fault::new(format!("the cluster refuses this node: {reason}"))),
                error @ (Error::InvalidArgument { .. } | Error::PermissionDenied(_)) => {
                    Err(Fault::new(format!("the cluster refuses this node: {error}")))
                }
                // Refusals by the identity check carry no error details.
                _ if status.code() == tonic::Code::FailedPrecondition => {
                    Err(Fault::new(format!("the cluster refuses this node: {}", status.message())))
                }
                _ => Ok(JoinReply::Retry(format!("returned {}", status_text(&status)))),
            },
            Err(_) => Ok(JoinReply::Retry("does not respond".into())),
        }
    }

    async fn identify(&self, address: &str) -> Result<(IdentifyResponse, Channel), String> {
        let channel = net::channel(self.net, address, &ChannelOptions::default()).map_err(|error| error.to_string())?;
        Ok((identify(channel.clone()).await?, channel))
    }

    /// If the directory belongs to a cluster: checks that those members that respond belong to the same one.
    ///
    /// Errors: a member belongs to another cluster.
    pub async fn check_same_cluster(&self) -> Result<(), Fault> {
        let Some(own) = self.directory.identity().cluster() else { return Ok(()) };
        if !self.members.is_empty() {
            tracing::info!(cluster = hex(own), "--join has no effect: this node already belongs to a cluster");
        }
        let requests = self.members.iter().map(|address| async move { (address, self.identify(address).await) });
        for (address, response) in join_all(requests).await {
            let Ok((response, _)) = response else { continue };
            if let Some(other) = from_hex(&response.cluster).filter(|other| *other != own) {
                return Err(Fault::new(format!(
                    "{} belongs to cluster {}, but {address}, given by --join, to cluster {}: a directory never changes its \
                     cluster; start the node with an empty one, or without --join",
                    self.directory.path().display(),
                    hex(own),
                    hex(other)
                )));
            }
        }
        Ok(())
    }
}

fn parse_response(response: JoinResponse) -> JoinReply {
    match (from_hex(&response.cluster), response.leader_peer_address) {
        (Some(cluster), _) => JoinReply::Cluster(cluster),
        (None, leader) if !leader.is_empty() => JoinReply::Redirect(leader),
        (None, _) => JoinReply::Retry("knows no leader".into()),
    }
}

#[cfg(test)]
mod tests {
    //! A new node and members that give scripted responses, on real sockets.

    use meshstore_platform::{Environment, net::RealNet};
    use meshstore_raft::peer::{
        Joined, Newcomer,
        testing::{FakeNode, NoDirectory, bind},
    };
    use tempfile::TempDir;

    use super::*;

    const CLUSTER: u128 = 0xC;

    /// Node 9, whose directory is new.
    struct NewNode {
        directory: Directory,
        net: Arc<dyn Net>,
        _temp_dir: TempDir,
    }

    impl NewNode {
        fn node(id: u64) -> Self {
            let temp_dir = tempfile::tempdir().unwrap();
            let directory = Directory::open(&Environment::real(), temp_dir.path(), id).unwrap();
            Self { directory, net: Arc::new(RealNet), _temp_dir: temp_dir }
        }

        fn joining(&self, members: &[&FakeNode]) -> Joining<'_> {
            Joining {
                directory: &self.directory,
                net: &self.net,
                members: members.iter().map(|member| member.address.clone()).collect(),
                own: Address { peer: "p:1".into(), client: "c:1".into() },
                learner: true,
            }
        }

        async fn join(&self, members: &[&FakeNode]) -> Result<Formed, Fault> {
            join_cluster(self.joining(members)).await
        }

        async fn refusal(&self, member: &FakeNode) -> String {
            let message = self.join(&[member]).await.unwrap_err().to_string();
            assert_eq!(self.directory.identity().cluster(), None, "{message}");
            message
        }

        fn id(&self) -> u128 {
            self.directory.identity().directory()
        }
    }

    async fn member(
        node: u64,
        cluster: Option<u128>,
        responses: Vec<meshstore_api::error::Result<Joined>>,
    ) -> FakeNode {
        let identity = meshstore_raft::network::Identity::new(node, u128::from(node), cluster);
        let (listener, _) = bind().await;
        let member = FakeNode::new(listener, identity.clone(), Arc::new(NoDirectory(identity)), Arc::default());
        *member.standing.joins.lock().unwrap() = responses;
        member
    }

    #[tokio::test]
    async fn a_new_node_retries_until_it_is_admitted() {
        let new = NewNode::node(9);
        let later = Err(Error::unavailable(meshstore_api::error::Cause::NoLeader, "an election"));
        // Responses are returned in reverse order.
        let member = member(2, Some(CLUSTER), vec![Ok(Joined::Cluster(CLUSTER)), later]).await;
        assert_eq!(new.join(&[&member]).await.unwrap(), Formed::Adopted { cluster: CLUSTER });
        assert_eq!(new.directory.identity().cluster(), Some(CLUSTER));
        let contacted = member.standing.newcomers.lock().unwrap().clone();
        let own = meshstore_raft::types::Member {
            peer_address: "p:1".into(),
            client_address: "c:1".into(),
            directory: new.id(),
        };
        assert_eq!(contacted, vec![Newcomer { node: 9, member: own, learner: true, process: 0 }; 2]);
        // It belongs to the cluster now, and sends no more join requests.
        assert_eq!(new.join(&[&member]).await.unwrap(), Formed::Adopted { cluster: CLUSTER });
        assert_eq!(member.standing.newcomers.lock().unwrap().len(), 2);
    }

    #[tokio::test]
    async fn a_non_leader_redirects_a_joining_node() {
        let new = NewNode::node(9);
        let leader = member(3, Some(CLUSTER), vec![Ok(Joined::Cluster(CLUSTER))]).await;
        let follower = member(2, Some(CLUSTER), vec![Ok(Joined::AskAt(leader.address.clone()))]).await;
        let without_cluster = member(4, None, vec![]).await;
        assert_eq!(new.join(&[&without_cluster, &follower]).await.unwrap(), Formed::Adopted { cluster: CLUSTER });
        assert!(without_cluster.standing.newcomers.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_refused_join_reports_the_reason() {
        let refused = member(2, Some(CLUSTER), vec![Err(Error::Refused("id 9 belongs to another".into()))]).await;
        let message = NewNode::node(9).refusal(&refused).await;
        assert_eq!(message, "the cluster refuses this node: id 9 belongs to another");
        let same_id = member(9, Some(CLUSTER), vec![]).await;
        let message = NewNode::node(9).refusal(&same_id).await;
        assert!(message.contains("has this node's id"), "{message}");
        let knows_other_directory = member(2, Some(CLUSTER), vec![]).await;
        knows_other_directory.standing.members.lock().unwrap().insert(9, 0xDD);
        let message = NewNode::node(9).refusal(&knows_other_directory).await;
        assert!(message.starts_with("node 9's data directory was wiped or replaced"), "{message}");
        let new = NewNode::node(9);
        let removed = member(2, Some(CLUSTER), vec![]).await;
        removed.standing.removed.lock().unwrap().insert(9, new.id());
        let message = new.refusal(&removed).await;
        assert_eq!(
            message,
            "the cluster refuses this node: node 9 was removed from this cluster, and its id is retired"
        );
        assert!(removed.standing.newcomers.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_cluster_below_the_floor_is_not_joined() {
        let outdated = member(2, Some(CLUSTER), vec![Ok(Joined::Cluster(CLUSTER))]).await;
        outdated.standing.report_level(meshstore_api::model::features::FLOOR - 1);
        let message = NewNode::node(9).refusal(&outdated).await;
        assert!(message.contains("upgrade all nodes to 0.1.6 first"), "{message}");
        assert!(outdated.standing.newcomers.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_directory_does_not_change_its_cluster() {
        let new = NewNode::node(9);
        new.directory.set_cluster(0xE).unwrap();
        let other = member(2, Some(CLUSTER), vec![]).await;
        let message = new.join(&[&other]).await.unwrap_err().to_string();
        assert!(message.contains("given by --join, to cluster 0000000000000000000000000000000c"), "{message}");
        let right = member(2, Some(0xE), vec![]).await;
        assert_eq!(new.join(&[&right]).await.unwrap(), Formed::Adopted { cluster: 0xE });
        // Nobody responds: nothing changes.
        assert_eq!(new.join(&[]).await.unwrap(), Formed::Adopted { cluster: 0xE });
        new.directory.set_started().unwrap();
        let message = new.join(&[&right]).await.unwrap_err().to_string();
        assert!(message.contains("has lost its log"), "{message}");
    }
}
