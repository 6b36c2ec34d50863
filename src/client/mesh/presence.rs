//! Presence, link reports and paths: what is observed in a mesh, as opposed to what is configured.
//!
//! A [`Presence`] is a lease, which is renewed like any other, and a fence. The store ends the lease when another
//! process takes the node's name or the node is removed. So the process learns of that at its next renewal, and until
//! then its fenced writes are rejected.

use std::time::Duration;

pub use meshstore_api::model::{
    paths::{FoundPaths, Metric, NodePair, Path, PathOptions, PathTree},
    presence::{ApplyFailure, DRAINED, Graph, GraphChange, GraphItem, Link, Links, Observation, PresenceInfo},
};
use meshstore_api::{
    Error, Result, limits,
    model::{lease::Fence, mail::qualified_address, millis},
    proto::{
        convert::{expected, presence::link_reports},
        v1,
    },
};
use serde::Serialize;
use tokio::sync::Mutex;

pub use super::paths::Paths;
use crate::{Client, LeaseHandle, ReadMode, Written, coordination::clock::Timestamp};

/// The settings of a presence; see [`Client::presence`].
#[derive(Clone, Debug)]
#[must_use = "the node is not present until join"]
pub struct PresenceBuilder {
    pub(super) client: Client,
    pub(super) mesh: String,
    pub(super) node: String,
    pub(super) ttl: Duration,
    pub(super) state_json: Option<String>,
    without_handler: bool,
}

impl PresenceBuilder {
    pub(crate) fn new(client: Client, mesh: String, node: String) -> Self {
        Self {
            client,
            mesh,
            node,
            ttl: Duration::from_millis(limits::PRESENCE_TTL_DEFAULT_MS),
            state_json: None,
            without_handler: false,
        }
    }

    /// How long the node stays present after its process has died, from 1 second to 30 days. Default: 10 seconds.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Stores this JSON text as the node state under the node's address, for as long as it is present. It can have up to 56 KiB.
    pub fn state_json(self, json_text: impl Into<String>) -> Self {
        Self { state_json: Some(json_text.into()), ..self }
    }

    /// Tells the store that this process forwards no mail, so that none is routed through the node.
    #[doc(hidden)] // For `meshstore mesh up`.
    pub fn without_handler(self) -> Self {
        Self { without_handler: true, ..self }
    }

    /// Makes the node present, and keeps it so until the returned [`Presence`] is dropped. A process that is present under the same
    /// name is replaced.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the mesh has no node of this name; `Refused` while a member of the cluster runs a
    /// release without presence.
    pub async fn join(self) -> Result<Presence> {
        let sent_at = Timestamp::now(&self.client.shared.clock);
        let (address, joined) = self.join_under_either_address(|address| self.join_under(address)).await?;
        let Self { client, mesh, node, ttl, .. } = self;
        let v1::Fence { lock, token } = expected("fence", joined.fence)?;
        let fence = Fence { lock, token };
        Ok(Presence {
            lease: LeaseHandle::start(client.without_fence(), joined.lease, ttl, sent_at),
            client: client.with_fence(fence.clone()),
            fence,
            mesh_id: joined.mesh_id,
            node_id: joined.node_id,
            mesh,
            node,
            address,
            paths: Mutex::default(),
        })
    }

    /// Joins under the node's name, or else under `MESH/NAME`. A process need not be allowed to read the topology, so
    /// it cannot look up which of the two leads to the node. Returns the node's address, and the response.
    pub(super) async fn join_under_either_address<F: Future<Output = Result<v1::JoinPresenceResponse>>>(
        &self,
        join: impl Fn(String) -> F,
    ) -> Result<(String, v1::JoinPresenceResponse)> {
        let with_address = |requested: String, joined: v1::JoinPresenceResponse| {
            (if joined.address.is_empty() { requested } else { joined.address.clone() }, joined)
        };
        let first_error = match join(self.node.clone()).await {
            Err(error @ (Error::NotFound { .. } | Error::PermissionDenied(_))) => error,
            outcome => return Ok(with_address(self.node.clone(), outcome?)),
        };
        let qualified = qualified_address(&self.mesh, &self.node);
        match (first_error, join(qualified.clone()).await) {
            (Error::PermissionDenied(first), Err(Error::PermissionDenied(second))) if second != first => {
                Err(Error::PermissionDenied(format!("{first}; and under the address {qualified}: {second}")))
            }
            (Error::NotFound { kind, name }, Err(Error::PermissionDenied(reason))) => {
                Err(Error::NotFound { kind, name: format!("{name}; if its address is {qualified}: {reason}") })
            }
            (first_error, Err(Error::NotFound { .. } | Error::PermissionDenied(_))) => Err(first_error),
            // Two valid names can be too long for an address.
            (first_error, Err(Error::InvalidArgument { field, .. })) if field == "node" => Err(first_error),
            (_, outcome) => Ok(with_address(qualified, outcome?)),
        }
    }

    async fn join_under(&self, address: String) -> Result<v1::JoinPresenceResponse> {
        let request = v1::JoinPresenceRequest {
            attempt: None,
            mesh: self.mesh.clone(),
            node: address,
            // On the wire 0 means the default, so a time below a millisecond is sent as one, and refused.
            ttl_ms: millis(self.ttl).max(1),
            state_json: self.state_json.clone(),
            without_handler: self.without_handler,
        };
        self.client.execute(request).await
    }
}

/// A node of a mesh that is present for as long as this handle lives. After the drop the presence expires on its own; to end it at
/// once, call [`leave`](Self::leave).
///
/// ```no_run
/// use std::time::Duration;
///
/// use meshstore::{Client, client::presence::Link};
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let presence = client.presence("geant", "de1.de").join().await?;
/// presence.report_link("nl1.nl", Link::up().latency(Duration::from_millis(7))).await?;
/// let mut paths = presence.paths().await?;
/// loop {
///     println!("to pt1.pt over {:?}", paths.next_hop("pt1.pt"));
///     tokio::select! {
///         changed = paths.changed() => changed?,
///         () = presence.lost() => return Ok(()),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Presence {
    /// A client whose writes carry the fence.
    client: Client,
    fence: Fence,
    lease: LeaseHandle,
    mesh_id: String,
    node_id: String,
    mesh: String,
    node: String,
    address: String,
    /// `None` until first requested, so that an engine that does not use paths needs no watch.
    paths: Mutex<Option<Paths>>,
}

/// The outcome of reporting links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedLinks {
    /// The revision that contains the reports.
    pub revision: u64,
    /// The peers that are not in the mesh, for example because they were just evicted. The reports about them were left out.
    pub unknown_peers: Vec<String>,
}

impl Presence {
    /// The name of the node.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// The address of the node, which names its mailbox, node state and grants. It is the name with which the node was
    /// created, or `MESH/NAME` if another mailbox had that name.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The name of its mesh.
    pub(super) fn mesh(&self) -> &str {
        &self.mesh
    }

    /// The id of the node.
    pub fn node_id(&self) -> &str {
        &self.node_id
    }

    /// The id of its mesh.
    pub fn mesh_id(&self) -> &str {
        &self.mesh_id
    }

    /// The id of the lease. Keys [attached](Client::with_lease) to it are deleted when the presence ends.
    pub fn lease(&self) -> u64 {
        self.lease.id()
    }

    /// The fencing token, which is greater than those of all earlier presences of the node.
    pub fn token(&self) -> u64 {
        self.fence.token
    }

    /// The fence, which is valid while this presence lasts.
    pub fn fence(&self) -> Fence {
        self.fence.clone()
    }

    /// A client whose writes are refused with `Fenced` once this presence has ended.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Whether the presence may have ended.
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Whether it is lost because it could not be renewed in time.
    #[doc(hidden)] // For the Python package.
    pub fn has_timed_out(&self) -> bool {
        self.lease.has_timed_out()
    }

    /// Waits until the presence may have ended: another process has joined as this node, the node was removed or
    /// renamed, or the lease could not be renewed in time. The first two are noticed within a third of the time to
    /// live. A lost presence does not come back; [`check`](Self::check) reports whether rejoining would replace another
    /// process.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.lost()
    }

    /// Asks the store whether this presence still exists.
    ///
    /// Errors: `Fenced` if not; its `newest` is the token of the process that is present instead, or 0.
    pub async fn check(&self) -> Result<()> {
        let topology = self.client.topology().with_read(ReadMode::Linearizable);
        let newest = match topology.observe(&self.address).await {
            Ok(observation) => observation.presence.map_or(0, |presence| presence.token),
            Err(Error::NotFound { .. }) => 0,
            Err(error) => return Err(error),
        };
        let Fence { lock, token } = self.fence();
        if newest == token { Ok(()) } else { Err(Error::Fenced { lock, token, newest }) }
    }

    /// Reports the state of the link to another node. Report as often as you measure: a report that differs little from the
    /// stored one causes no write.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the peer is not in the mesh; `Fenced`.
    pub async fn report_link(&self, peer: &str, link: Link) -> Result<()> {
        self.report_links([(peer, link)]).await.map(drop)
    }

    /// Reports up to 1,000 links at one revision. Earlier reports about other peers stay.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if none of the peers is in the mesh; `Fenced`.
    pub async fn report_links(
        &self,
        links: impl IntoIterator<Item = (impl Into<String>, Link)>,
    ) -> Result<ReportedLinks> {
        let links = links.into_iter().map(|(peer, link)| (peer.into(), link)).collect();
        report_links(&self.client, &self.address, self.token(), links).await
    }

    /// Reports that the node has applied a revision of the topology.
    ///
    /// Errors: `InvalidArgument` if the revision does not exist yet; `Fenced`.
    pub async fn report_applied(&self, revision: u64) -> Result<Written> {
        self.report_revision(revision, None).await
    }

    /// Reports that the node could not apply a revision of the topology, and why, in up to 1,024 bytes. Until its next report,
    /// `mesh show` says so, and a change up to that revision is not confirmed.
    ///
    /// Errors: `InvalidArgument`; `Fenced`.
    pub async fn report_failure(&self, revision: u64, reason: impl Into<String>) -> Result<Written> {
        self.report_revision(revision, Some(reason.into())).await
    }

    async fn report_revision(&self, revision: u64, failure: Option<String>) -> Result<Written> {
        let node = self.address.clone();
        self.client
            .write(v1::ReportRevisionRequest { attempt: None, node, token: self.token(), revision, failure })
            .await
    }

    /// Replaces the node state, which is deleted when the presence ends.
    ///
    /// Errors: `InvalidArgument`; `Fenced`.
    pub async fn set_state(&self, state: &(impl Serialize + ?Sized)) -> Result<Written> {
        self.client.with_lease(self.lease()).node_state().save(&self.address, state).await
    }

    /// The paths from this node, which follow every change. The first call starts a watch, and returns once it has the whole graph,
    /// with all that this client has written; later calls share that watch.
    ///
    /// Errors: those of [`WatchBuilder::start`](crate::WatchBuilder::start).
    pub async fn paths(&self) -> Result<Paths> {
        let mut shared = self.paths.lock().await;
        if let Some(paths) = shared.as_ref().and_then(Paths::share) {
            return Ok(paths);
        }
        let mode = match self.client.mode {
            // The copy lags anyway, and this way the nearest node can begin the watch without reaching the leader.
            ReadMode::Linearizable => ReadMode::AtLeast(self.client.last_seen_revision()),
            mode => mode,
        };
        let paths = Paths::start(&self.client.clone().with_read(mode), &self.mesh_id, &self.node).await?;
        Ok(shared.insert(paths).clone())
    }

    /// Ends the presence now, with the node's state and link reports. The node stays in the topology. It is not an
    /// error if the presence has already ended, and a process that has replaced this one is not affected.
    ///
    /// Errors: as for [any call](crate::Client#errors); the presence then expires on its own.
    pub async fn leave(self) -> Result<()> {
        self.lease.revoke().await
    }
}

/// Reports the links of a node that is present with this fencing token; 0 matches any token.
pub(super) async fn report_links(client: &Client, node: &str, token: u64, links: Links) -> Result<ReportedLinks> {
    let request = v1::ReportLinksRequest { attempt: None, node: node.into(), token, links: link_reports(links) };
    let v1::ReportLinksResponse { revision, unknown_peers, .. } = client.execute(request).await?;
    Ok(ReportedLinks { revision, unknown_peers })
}
