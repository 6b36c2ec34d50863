//! The cluster itself: its status, membership changes, leadership transfer, and backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    proto::{
        error_from_status,
        v1::{self, backup_part::Part},
    },
};
use tokio::task::JoinSet;
use tonic::Streaming;

use crate::{
    Client, Members, Status, Written,
    transport::{
        call::Call,
        endpoints::{Endpoint, Preference},
        rpc::Rpc,
    },
};

/// The cluster itself; see [`Client::cluster`].
#[derive(Clone, Debug)]
pub struct Cluster {
    client: Client,
}

impl Cluster {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// The status of the cluster and its members, from the leader, or from another node if the leader does not respond.
    /// With `with_hash`, the status includes the hash of that node's state.
    ///
    /// Errors: as for [any call](crate::Client#errors).
    pub async fn status(&self, with_hash: bool) -> Result<Status> {
        self.client.call(Preference::Leader, v1::StatusRequest { with_hash }).await
    }

    /// The status of each endpoint, in order of their addresses. Queries the configured endpoints and those of all
    /// members. A node that does not respond in time is listed with the error.
    pub async fn status_of_all(&self, with_hash: bool) -> Vec<(String, Result<Status>)> {
        let mut responses: Vec<(String, Result<Status>)> = Vec::new();
        // The responses list all members, so the second round queries the members that the client has just discovered.
        for _ in 0..2 {
            let known = self.client.shared.endpoints.all();
            let new = known.into_iter().filter(|known| !responses.iter().any(|(address, _)| *address == known.address));
            let new: Vec<_> = new.collect();
            if new.is_empty() {
                break;
            }
            responses.extend(self.fetch_statuses(new, with_hash).await);
        }
        responses.sort_by(|(a, _), (b, _)| a.cmp(b));
        responses
    }

    /// The members, and what the leader knows about them: which of them lag, which are unreachable, and which were removed.
    ///
    /// Errors: as for [any call](crate::Client#errors).
    pub async fn members(&self) -> Result<Members> {
        self.client.call(Preference::Leader, v1::ListMembersRequest {}).await
    }

    /// Adds a new, empty node that is listening at `peer_address`. It becomes a voter once it has caught up; with
    /// `learner`, it remains a learner until it is [promoted](Self::promote). A node that is started with `--join` adds
    /// itself.
    ///
    /// ```no_run
    /// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
    /// client.cluster().add(4, "127.0.0.1:7504", false).await?;
    /// while !client.cluster().status(false).await?.members.iter().any(|member| member.node_id == 4 && member.voter) {
    ///     tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    /// }
    /// client.cluster().remove(1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: `InvalidArgument`; `Refused`, with the reason.
    pub async fn add(&self, node_id: u64, peer_address: impl Into<String>, learner: bool) -> Result<Written> {
        let peer_address = peer_address.into();
        let request_id = self.request_id();
        self.change_membership(v1::AddMemberRequest { node_id, peer_address, learner, request_id }).await
    }

    /// Removes a member permanently: its id is never used again. A leader first transfers leadership to another node.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the node is not a member; `Refused`, with the reason.
    pub async fn remove(&self, node_id: u64) -> Result<Written> {
        self.change_membership(v1::RemoveMemberRequest { node_id, request_id: self.request_id() }).await
    }

    /// Makes a learner a voter, once it has caught up.
    ///
    /// Errors: as for [`remove`](Self::remove).
    pub async fn promote(&self, node_id: u64) -> Result<Written> {
        self.change_membership(v1::PromoteMemberRequest { node_id }).await
    }

    /// Changes the addresses of a member. The node must already be reachable at the new peer address.
    ///
    /// Errors: as for [`remove`](Self::remove).
    pub async fn update(&self, node_id: u64, peer: Option<String>, client: Option<String>) -> Result<Written> {
        let peer_address = peer.unwrap_or_default();
        let client_address = client.unwrap_or_default();
        self.change_membership(v1::UpdateMemberRequest { node_id, peer_address, client_address }).await
    }

    /// Transfers leadership to another voter; 0 means the one that is most up to date.
    ///
    /// Errors: as for [`remove`](Self::remove).
    pub async fn transfer_leadership(&self, node_id: u64) -> Result<Written> {
        self.change_membership(v1::TransferLeadershipRequest { node_id }).await
    }

    /// Completes a rolling upgrade by raising the cluster's feature level to the highest one. The cluster cannot be downgraded
    /// afterwards.
    ///
    /// Errors: `Refused` if a member still runs the previous release.
    pub async fn finish_upgrade(&self) -> Result<Written> {
        self.change_membership(v1::FinishUpgradeRequest {}).await
    }

    /// Diagnostics: the clock, disk, limits and settings of the leader, or of the node to which this client is
    /// [pinned](Client::pin), and its round trips to the other members.
    ///
    /// Errors: as for [any call](crate::Client#errors).
    pub async fn examine(&self) -> Result<v1::ExamineResponse> {
        self.client.call(Preference::Leader, v1::ExamineRequest {}).await
    }

    /// Makes a backup: all data of the cluster at one revision, as one file. Any node can provide it, at least as fresh as this
    /// client's read mode demands.
    ///
    /// Errors: as for [any read](crate::Client#errors); `Unavailable` if the node's disk is too slow; `Refused` if the node encrypts its
    /// data, since the file is not encrypted.
    pub async fn backup(&self) -> Result<Backup> {
        self.request_backup(false).await
    }

    /// Like [`backup`](Self::backup), also from a node that encrypts its data. It is up to the caller to protect the file.
    pub async fn unencrypted_backup(&self) -> Result<Backup> {
        self.request_backup(true).await
    }

    async fn request_backup(&self, unencrypted: bool) -> Result<Backup> {
        let request = v1::BackupRequest { read: Some(self.client.mode.into()), unencrypted };
        let mut parts = Call::new(&self.client, "backup", Preference::Any).run(&request).await?;
        match next_part(&mut parts).await? {
            Some(Part::Head(head)) => Ok(Backup { head, parts }),
            _ => Err(Error::Unexpected("the backup does not begin with its head".into())),
        }
    }

    /// Makes the leader, or the node to which this client is [pinned](Client::pin), read its master keys again and
    /// begin to rewrite the files that are not encrypted with the first key. Its [status](Self::status) shows the
    /// progress.
    ///
    /// Errors: `Refused` if the node has no `[encryption]`, cannot read its keys, or finds a new key that is not the first.
    pub async fn rotate_key(&self) -> Result<v1::EncryptionStatus> {
        self.client.call(Preference::Leader, v1::RotateKeyRequest {}).await
    }

    /// Starts erasing all data that has been deleted or overwritten so far. This discards all histories and older
    /// versions, except those of the targets in `keep`. With `audit`, it also discards the audit trail; without, `keep`
    /// must name `"audit"`.
    /// [`erasure`](Self::erasure) reports when the erasure is complete.
    ///
    /// Errors: `InvalidArgument` or `NotFound` for a target; `InvalidArgument` if the audit trail is neither discarded nor kept.
    pub async fn erase(&self, keep: Vec<String>, audit: bool) -> Result<Written> {
        self.client.write(v1::EraseRequest { attempt: None, keep, audit }).await
    }

    /// The progress of the last erasure.
    pub async fn erasure(&self) -> Result<v1::ShowErasureResponse> {
        self.client.call(Preference::Leader, v1::ShowErasureRequest { with_backups: false }).await
    }

    /// The progress of the last erasure on each node that responds, by node id. With `with_backups`, each node also
    /// lists the backups that may still contain the erased data.
    pub async fn erasure_of_all(&self, with_backups: bool) -> BTreeMap<u64, v1::ShowErasureResponse> {
        let responses = self.broadcast(v1::ShowErasureRequest { with_backups }).await;
        responses
            .into_iter()
            .filter_map(|(_, response)| response.ok())
            .map(|response| (response.node_id, response))
            .collect()
    }

    /// Sends a request to every node once, without retries. A node that is reachable at several addresses gets only one
    /// request.
    pub(crate) async fn broadcast<R: Rpc<Response: 'static>>(
        &self,
        request: R,
    ) -> Vec<(Arc<Endpoint>, Result<R::Response>)> {
        let statuses = self.status_of_all(false).await;
        let mut node_ids = BTreeSet::new();
        let mut responses = Vec::new();
        let mut requests = JoinSet::new();
        for (address, status) in statuses {
            let known = self.client.shared.endpoints.all().into_iter().find(|endpoint| endpoint.address == address);
            let Some(endpoint) = known else { continue };
            match status {
                // The same node at another address.
                Ok(status) if !node_ids.insert(status.node_id) => {}
                Ok(_) => {
                    let client = self.client.clone();
                    let request = request.clone();
                    requests.spawn(async move { (endpoint.clone(), client.call_once(endpoint, request).await) });
                }
                Err(error) => responses.push((endpoint, Err(error))),
            }
        }
        responses.extend(requests.join_all().await);
        responses.sort_by(|(left, _), (right, _)| left.address.cmp(&right.address));
        responses
    }

    async fn change_membership<R: Rpc<Response = v1::MemberResponse>>(&self, request: R) -> Result<Written> {
        let v1::MemberResponse { leader_id, revision } = self.client.call(Preference::Leader, request).await?;
        Ok(Written { revision, leader_id })
    }

    /// An idempotency key: a unique id by which the cluster recognizes a retried request.
    fn request_id(&self) -> String {
        let jitter = &self.client.shared.jitter;
        format!("{:016x}{:016x}", jitter.next(), jitter.next())
    }

    async fn fetch_statuses(
        &self,
        endpoints: Vec<Arc<Endpoint>>,
        with_hash: bool,
    ) -> Vec<(String, Result<v1::StatusResponse>)> {
        let mut requests = JoinSet::new();
        for endpoint in endpoints {
            let client = self.client.clone();
            requests.spawn(async move {
                let status = client.call_once(endpoint.clone(), v1::StatusRequest { with_hash }).await;
                if let Ok(status) = &status {
                    client.shared.endpoints.update_from_status(&endpoint, status);
                }
                (endpoint.address.clone(), status)
            });
        }
        let mut responses = Vec::new();
        while let Some(joined) = requests.join_next().await {
            responses.push(joined.unwrap_or_else(|error| (String::new(), Err(Error::Unexpected(error.to_string())))));
        }
        responses
    }
}

/// A backup that is being read; see [`Cluster::backup`].
#[derive(Debug)]
pub struct Backup {
    head: v1::BackupHead,
    parts: Streaming<v1::BackupPart>,
}

impl Backup {
    /// The revision of the data in the backup.
    pub fn revision(&self) -> u64 {
        self.head.revision
    }

    /// The approximate size in bytes; the backup is not larger than that.
    pub fn about_bytes(&self) -> u64 {
        self.head.about_bytes
    }

    /// The next part of the file; `None` after the last.
    ///
    /// Errors: those of the node or the connection. What was read until then is not a usable backup.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        match next_part(&mut self.parts).await? {
            Some(Part::Data(bytes)) => Ok(Some(bytes)),
            None => Ok(None),
            Some(Part::Head(_)) => Err(Error::Unexpected("the backup has a second head".into())),
        }
    }
}

async fn next_part(parts: &mut Streaming<v1::BackupPart>) -> Result<Option<Part>> {
    match parts.message().await.map_err(|status| error_from_status(&status))? {
        Some(v1::BackupPart { part: Some(part) }) => Ok(Some(part)),
        Some(_) => Err(Error::Unexpected("the backup has an empty part".into())),
        None => Ok(None),
    }
}

/// A result that is gathered from all nodes, because each holds only a part. It may be incomplete if some did not respond.
#[derive(Clone, Debug)]
pub struct ClusterWide<T> {
    /// The combined result.
    pub found: T,
    /// How many nodes responded.
    pub nodes: usize,
    /// The addresses of the nodes that did not respond, and their errors.
    pub silent: Vec<(String, Error)>,
}

/// The response of each node.
type PerNode<T> = Vec<(Arc<Endpoint>, T)>;

/// Separates responses from errors. Errors: the first node's error, if no node responded.
pub(crate) fn partition_responses<T>(responses: PerNode<Result<T>>) -> Result<ClusterWide<PerNode<T>>> {
    let mut found = Vec::new();
    let mut silent = Vec::new();
    for (endpoint, response) in responses {
        match response {
            Ok(response) => found.push((endpoint, response)),
            Err(error) => silent.push((endpoint.address.clone(), error)),
        }
    }
    match (found.is_empty(), silent.first()) {
        (true, Some((_, error))) => Err(error.clone()),
        _ => Ok(ClusterWide { nodes: found.len(), found, silent }),
    }
}
