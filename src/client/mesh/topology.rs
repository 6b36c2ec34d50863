//! The definition of meshes: nodes, routes and regions, with their history.

use std::time::Duration;

pub use meshstore_api::model::topology::{
    Applied, Cause, Change, Edit, HistoryEntry, Item, ItemKind, JoinPolicy, KeepExisting, Mesh, MeshChange,
    MeshTopology, Node, NodeChange, NodeSpec, Note, Pending, Region, RegionChange, Route, RouteChange, RouteSpec,
    Selector, Spec, Status,
};

use meshstore_api::{
    Result,
    model::{health::MeshHealth, millis},
    proto::{
        convert::expected,
        topology::{edits, mesh_fields, page, spec_message, stored_mesh, stored_node, stored_region, stored_route},
        v1,
    },
};
use tokio::time::Instant;

use super::presence::{self, ApplyFailure, FoundPaths, Graph, Links, Observation, PathOptions, Paths, ReportedLinks};
use crate::{Client, Page, PageRequest, ReadMode, Stored, Written, pages, transport::endpoints::Preference};

/// Upper limit for waiting until nodes have applied a change.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// The definition of meshes: nodes, routes and regions, with their history; see [`Client::topology`].
///
/// Changes are recorded with their author and reason; see [`Topology::by`].
#[derive(Clone, Debug)]
pub struct Topology {
    client: Client,
    note: Note,
    keep: KeepExisting,
}

/// The outcome of a change of many items.
#[derive(Clone, Debug, PartialEq)]
pub struct Changed {
    /// The revision of the change; the current revision if there was nothing to change, or for a dry run.
    pub revision: u64,
    /// The individual changes that were made or planned.
    pub edits: Vec<Edit>,
}

/// Which nodes have applied a revision.
#[derive(Clone, Debug, PartialEq)]
pub struct Convergence {
    /// The requested revision.
    pub revision: u64,
    /// Whether all nodes have applied it.
    pub converged: bool,
    /// The revision that each node has applied, in order of their names.
    pub nodes: Vec<Applied>,
}

impl From<v1::ShowAppliedResponse> for Convergence {
    fn from(response: v1::ShowAppliedResponse) -> Self {
        let nodes = response.nodes.into_iter().map(Into::into).collect();
        Self { revision: response.revision, converged: response.converged, nodes }
    }
}

impl Topology {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, note: Note::default(), keep: KeepExisting::default() }
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode), ..self }
    }

    /// Records changes with this author and reason. An authenticated caller is always recorded, too: `person/ops on behalf of ann`.
    #[must_use]
    pub fn by(self, author: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { note: Note { author: author.into(), reason: reason.into() }, ..self }
    }

    /// Makes [`apply`](Self::apply) keep existing nodes or routes that a specification does not contain, instead of deleting
    /// them.
    #[must_use]
    pub fn keeping(self, keep: KeepExisting) -> Self {
        Self { keep, ..self }
    }

    fn note(&self) -> Option<v1::Note> {
        Some(self.note.clone().into())
    }

    /// Creates a mesh with its first node, and returns `(mesh_id, node_id)`. Unless the join policy says otherwise, a join key is
    /// required.
    ///
    /// Errors: `InvalidArgument`; `Refused` if a name is taken, or while another change waits for its confirmation.
    pub async fn create_mesh(
        &self,
        mesh_name: &str,
        mesh: MeshChange,
        join_key: Option<String>,
        node: NodeChange,
    ) -> Result<(String, String)> {
        let mesh = MeshChange { name: Some(mesh_name.into()), ..mesh };
        let mesh = Some(mesh_fields(mesh, join_key));
        let node = Some(node.into());
        let request = v1::SeedMeshRequest { attempt: None, note: self.note(), mesh, node };
        let seeded = self.client.execute(request).await?;
        Ok((seeded.mesh_id, seeded.node_id))
    }

    /// Adds a node to a mesh, and returns its id.
    ///
    /// Errors: as for [`create_mesh`](Self::create_mesh); `NotFound`; `PermissionDenied` if the mesh is closed or the key is
    /// wrong.
    pub async fn join_mesh(&self, mesh_id: &str, join_key: Option<&str>, node: NodeChange) -> Result<String> {
        let request = v1::JoinMeshRequest {
            attempt: None,
            note: self.note(),
            mesh_id: mesh_id.into(),
            node: Some(node.into()),
            join_key: join_key.unwrap_or_default().into(),
        };
        Ok(self.client.execute(request).await?.id)
    }

    /// Removes a node from its mesh, together with the routes from and to it.
    ///
    /// Errors: `NotFound`.
    pub async fn leave_mesh(&self, mesh_id: &str, node_id: &str) -> Result<Written> {
        let note = self.note();
        let mesh_id = mesh_id.into();
        let node_id = node_id.into();
        self.client.write(v1::LeaveMeshRequest { attempt: None, note, mesh_id, node_id }).await
    }

    /// Forcibly removes a node. It needs a reason, which is set with [`by`](Self::by).
    ///
    /// Errors: `NotFound`.
    pub async fn evict_node(&self, mesh_id: &str, node_id: &str) -> Result<Written> {
        let note = self.note();
        let mesh_id = mesh_id.into();
        let node_id = node_id.into();
        self.client.write(v1::EvictNodeRequest { attempt: None, note, mesh_id, node_id }).await
    }

    /// Changes a mesh; fields that are `None` stay as they are.
    ///
    /// Errors: `InvalidArgument`; `NotFound`; `Refused` if the name is taken.
    pub async fn modify_mesh(&self, mesh_id: &str, change: MeshChange, join_key: Option<String>) -> Result<Written> {
        let note = self.note();
        let fields = Some(mesh_fields(change, join_key));
        self.client.write(v1::ModifyMeshRequest { attempt: None, note, mesh_id: mesh_id.into(), fields }).await
    }

    /// Deletes a mesh, its nodes and their routes.
    ///
    /// Errors: `NotFound`.
    pub async fn delete_mesh(&self, mesh_id: &str) -> Result<Written> {
        self.client.write(v1::DeleteMeshRequest { attempt: None, note: self.note(), mesh_id: mesh_id.into() }).await
    }

    /// Changes a node; fields that are `None` stay as they are.
    ///
    /// Errors: `InvalidArgument`; `NotFound`; `Refused` if the name is taken.
    pub async fn modify_node(&self, mesh_id: &str, node_id: &str, change: NodeChange) -> Result<Written> {
        let mesh_id = mesh_id.into();
        let node_id = node_id.into();
        let fields = Some(change.into());
        self.client.write(v1::ModifyNodeRequest { attempt: None, note: self.note(), mesh_id, node_id, fields }).await
    }

    /// Adds a route between two nodes of a mesh, and returns its id.
    ///
    /// Errors: `InvalidArgument`; `NotFound`; `Refused` if it exists.
    pub async fn add_route(&self, mesh_id: &str, source: &str, target: &str, route: RouteChange) -> Result<String> {
        let request = v1::AddRouteRequest {
            attempt: None,
            note: self.note(),
            mesh_id: mesh_id.into(),
            source_node_id: source.into(),
            target_node_id: target.into(),
            fields: Some(route.into()),
        };
        Ok(self.client.execute(request).await?.id)
    }

    /// Changes the route between two nodes; fields that are `None` stay as they are.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn modify_route(&self, mesh_id: &str, source: &str, target: &str, route: RouteChange) -> Result<Written> {
        let request = v1::ModifyRouteRequest {
            attempt: None,
            note: self.note(),
            mesh_id: mesh_id.into(),
            source_node_id: source.into(),
            target_node_id: target.into(),
            fields: Some(route.into()),
        };
        self.client.write(request).await
    }

    /// Deletes the route between two nodes.
    ///
    /// Errors: `NotFound`.
    pub async fn delete_route(&self, mesh_id: &str, source: &str, target: &str) -> Result<Written> {
        let request = v1::DeleteMeshRouteRequest {
            attempt: None,
            note: self.note(),
            mesh_id: mesh_id.into(),
            source_node_id: source.into(),
            target_node_id: target.into(),
        };
        self.client.write(request).await
    }

    /// Adds a region, and returns its id.
    ///
    /// Errors: `InvalidArgument`; `Refused` if the name is taken.
    pub async fn add_region(&self, name: &str, region: RegionChange) -> Result<String> {
        let fields = Some(RegionChange { name: Some(name.into()), ..region }.into());
        Ok(self.client.execute(v1::AddRegionRequest { attempt: None, note: self.note(), fields }).await?.id)
    }

    /// Changes a region; fields that are `None` stay as they are.
    ///
    /// Errors: `InvalidArgument`; `NotFound`; `Refused` if the name is taken.
    pub async fn modify_region(&self, region_id: &str, region: RegionChange) -> Result<Written> {
        let note = self.note();
        let region_id = region_id.into();
        let fields = Some(region.into());
        self.client.write(v1::ModifyRegionRequest { attempt: None, note, region_id, fields }).await
    }

    /// Deletes a region. Its nodes then belong to no region.
    ///
    /// Errors: `NotFound`.
    pub async fn delete_region(&self, region_id: &str) -> Result<Written> {
        let request = v1::DeleteRegionRequest { attempt: None, note: self.note(), region_id: region_id.into() };
        self.client.write(request).await
    }

    /// Changes a whole mesh to match a specification, in one transaction.
    ///
    /// Errors: `InvalidArgument`, which names the field, such as `nodes[3].port`; `Refused` if a name belongs to another mesh,
    /// or while another change waits for its confirmation.
    pub async fn apply(&self, spec: Spec, join_key: Option<String>) -> Result<Changed> {
        self.send_apply(spec, join_key, false, Duration::ZERO).await
    }

    /// Like [`apply`](Self::apply), but the change is rolled back unless it is confirmed in time. Other changes of its mesh are
    /// refused until then. `confirm_within` is 1 second to 1 day, in log time, which does not advance while there is no leader.
    ///
    /// Errors: as for [`apply`](Self::apply).
    pub async fn apply_to_confirm(
        &self,
        spec: Spec,
        join_key: Option<String>,
        confirm_within: Duration,
    ) -> Result<Changed> {
        self.send_apply(spec, join_key, false, confirm_within).await
    }

    /// Returns the changes that applying the specification would make.
    ///
    /// Errors: as for [`apply`](Self::apply).
    pub async fn plan(&self, spec: Spec, join_key: Option<String>) -> Result<Vec<Edit>> {
        Ok(self.send_apply(spec, join_key, true, Duration::ZERO).await?.edits)
    }

    async fn send_apply(
        &self,
        spec: Spec,
        join_key: Option<String>,
        dry_run: bool,
        confirm_within: Duration,
    ) -> Result<Changed> {
        let spec = Some(spec_message(spec, join_key));
        let confirm_within_ms = millis(confirm_within);
        let KeepExisting { nodes: keep_nodes, routes: keep_routes } = self.keep;
        let note = self.note();
        let request =
            v1::ApplyRequest { attempt: None, note, spec, dry_run, confirm_within_ms, keep_nodes, keep_routes };
        self.client.execute(request).await?.try_into()
    }

    /// Confirms the change at `revision`; 0 means the only change that is pending confirmation.
    ///
    /// Errors: `Refused` if that change is not pending, if it is too late, or if a node has reported that it could not apply it.
    pub async fn confirm(&self, revision: u64) -> Result<Written> {
        self.client
            .write(v1::ConfirmRequest { attempt: None, note: self.note(), revision, despite_failures: false })
            .await
    }

    /// Like [`confirm`](Self::confirm), even if nodes have reported that they could not apply the change.
    ///
    /// Errors: `Refused` if that change is not pending, or if it is too late.
    pub async fn confirm_despite_failures(&self, revision: u64) -> Result<Written> {
        self.client
            .write(v1::ConfirmRequest { attempt: None, note: self.note(), revision, despite_failures: true })
            .await
    }

    /// Undoes only the change at `revision`, which must be pending confirmation; 0 means the only pending one.
    ///
    /// Errors: `Refused` if that change is not pending.
    pub async fn reject(&self, revision: u64) -> Result<Changed> {
        self.client.execute(v1::RejectRequest { attempt: None, note: self.note(), revision }).await?.try_into()
    }

    /// Like [`rollback_mesh`](Self::rollback_mesh), for the only mesh that has changed since the revision.
    ///
    /// Errors: `InvalidArgument` if the revision does not exist yet; `Refused` if several meshes have changed.
    pub async fn rollback(&self, revision: u64) -> Result<Changed> {
        let request = v1::RollbackRequest { attempt: None, note: self.note(), revision, dry_run: false };
        self.client.execute(request).await?.try_into()
    }

    /// Returns the changes that [`rollback`](Self::rollback) would make.
    ///
    /// Errors: as for `rollback`.
    pub async fn plan_rollback(&self, revision: u64) -> Result<Vec<Edit>> {
        let request = v1::RollbackRequest { attempt: None, note: self.note(), revision, dry_run: true };
        Changed::try_from(self.client.execute(request).await?).map(|changed| changed.edits)
    }

    /// Restores the mesh with this name as it was at a revision, in one transaction, and cancels its change that waits for a
    /// confirmation. It keeps its current join key.
    ///
    /// Errors: `InvalidArgument` if the revision does not exist yet; `NotFound`.
    pub async fn rollback_mesh(&self, mesh: &str, revision: u64) -> Result<Changed> {
        self.send_rollback(mesh, revision, false).await
    }

    /// Returns the changes that [`rollback_mesh`](Self::rollback_mesh) would make.
    ///
    /// Errors: as for `rollback_mesh`.
    pub async fn plan_mesh_rollback(&self, mesh: &str, revision: u64) -> Result<Vec<Edit>> {
        Ok(self.send_rollback(mesh, revision, true).await?.edits)
    }

    async fn send_rollback(&self, mesh: &str, revision: u64, dry_run: bool) -> Result<Changed> {
        let request =
            v1::RollbackMeshRequest { attempt: None, note: self.note(), revision, dry_run, mesh: mesh.into() };
        self.client.execute(request).await?.try_into()
    }

    /// A mesh by id.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn mesh(&self, mesh_id: &str) -> Result<Stored<Mesh>> {
        self.show_mesh(mesh_id, "").await.map(|(mesh, _)| mesh)
    }

    /// A mesh by name.
    ///
    /// Errors: `NotFound`.
    pub async fn mesh_by_name(&self, name: &str) -> Result<Stored<Mesh>> {
        self.show_mesh("", name).await.map(|(mesh, _)| mesh)
    }

    /// A mesh by name, and its change that is pending confirmation, if any, with that change's revision. If this mesh
    /// has none, returns the oldest pending change of another mesh instead.
    ///
    /// Errors: `NotFound`.
    pub async fn mesh_and_pending(&self, name: &str) -> Result<(Stored<Mesh>, Option<(u64, Pending)>)> {
        self.show_mesh("", name).await
    }

    async fn show_mesh(&self, mesh_id: &str, mesh_name: &str) -> Result<(Stored<Mesh>, Option<(u64, Pending)>)> {
        let mesh_id = mesh_id.into();
        let mesh_name = mesh_name.into();
        let response = self.client.read(v1::ShowMeshRequest { read: None, mesh_id, mesh_name }).await?;
        Ok((stored_mesh(expected("mesh", response.mesh)?)?, response.pending.map(Into::into)))
    }

    /// All meshes, in the order in which they were created.
    ///
    /// Errors: as for [any read](crate::Client#errors).
    pub async fn meshes(&self) -> Result<Vec<Stored<Mesh>>> {
        pages::all(async |page_request| {
            let response =
                self.client.read(v1::ListMeshesRequest { read: None, page: Some(page_request.into()) }).await?;
            let meshes = response.meshes.into_iter().map(stored_mesh).collect::<Result<_>>()?;
            page(meshes, response.next_cursor, response.header)
        })
        .await
    }

    /// A node by id.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn node(&self, node_id: &str) -> Result<Stored<Node>> {
        self.show_node(node_id, "").await
    }

    /// A node by its [address](crate::Presence::address), which is usually its name, or by `MESH/NAME`.
    ///
    /// Errors: `NotFound`.
    pub async fn node_by_name(&self, name: &str) -> Result<Stored<Node>> {
        self.show_node("", name).await
    }

    async fn show_node(&self, node_id: &str, node_name: &str) -> Result<Stored<Node>> {
        let node_id = node_id.into();
        let node_name = node_name.into();
        let response = self.client.read(v1::ShowNodeRequest { read: None, node_id, node_name }).await?;
        stored_node(expected("node", response.node)?)
    }

    /// The nodes of a mesh, in order of their names.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn nodes(&self, mesh_id: &str) -> Result<Vec<Stored<Node>>> {
        pages::all(async |page_request| {
            let request = v1::ListNodesRequest { read: None, mesh_id: mesh_id.into(), page: Some(page_request.into()) };
            let response = self.client.read(request).await?;
            let nodes = response.nodes.into_iter().map(stored_node).collect::<Result<_>>()?;
            page(nodes, response.next_cursor, response.header)
        })
        .await
    }

    /// All regions, in the order in which they were created.
    ///
    /// Errors: as for [any read](crate::Client#errors).
    pub async fn regions(&self) -> Result<Vec<Stored<Region>>> {
        pages::all(async |page_request| {
            let response =
                self.client.read(v1::ListRegionsRequest { read: None, page: Some(page_request.into()) }).await?;
            let regions = response.regions.into_iter().map(stored_region).collect::<Result<_>>()?;
            page(regions, response.next_cursor, response.header)
        })
        .await
    }

    /// A mesh with all its nodes and routes, at one revision.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn show(&self, mesh_id: &str) -> Result<MeshTopology> {
        self.client.read(v1::ShowTopologyRequest { read: None, mesh_id: mesh_id.into() }).await?.try_into()
    }

    /// The routes that begin at a node, without those that end there, even if these are bidirectional. Empty if the node does
    /// not exist.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn routes_for_node(&self, node_id: &str) -> Result<Vec<Stored<Route>>> {
        let request = v1::GetRoutesForNodeRequest { read: None, node_id: node_id.into() };
        let response = self.client.read(request).await?;
        response.routes.into_iter().map(stored_route).collect()
    }

    /// A page of the changes after a revision, the oldest first.
    ///
    /// Errors: `InvalidArgument`; `ViewTooOld`.
    pub async fn history(&self, since_revision: u64, page_request: PageRequest) -> Result<Page<HistoryEntry>> {
        let read = async |page_request: PageRequest| {
            let request = v1::HistoryRequest { read: None, since_revision, page: Some(page_request.into()) };
            let response = self.client.read(request).await?;
            let entries = response.entries.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
            page(entries, response.next_cursor, response.header)
        };
        pages::fill(page_request, read).await
    }

    /// The differences between two revisions; 0 as the second means the current one.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn diff(&self, from_revision: u64, to_revision: u64) -> Result<Vec<Edit>> {
        let response = self.client.read(v1::DiffRequest { read: None, from_revision, to_revision }).await?;
        edits(response.edits)
    }

    /// The mesh node to which a storage node belongs. Returns the storage node's id, and the mesh node's id or `None` if it
    /// belongs to none, which is a valid state. 0 means the storage node that responds.
    ///
    /// Errors: as for [any read](crate::Client#errors).
    pub async fn local_identity(&self, storage_node_id: u64) -> Result<(u64, Option<String>)> {
        let response = self.client.read(v1::GetLocalIdentityRequest { read: None, storage_node_id }).await?;
        Ok((response.storage_node_id, Some(response.identity_id).filter(|id| !id.is_empty())))
    }

    /// Sets the mesh node to which a storage node belongs.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn set_local_identity(&self, storage_node_id: u64, node_id: &str) -> Result<Written> {
        let node_id = node_id.into();
        self.client.write(v1::SetLocalIdentityRequest { attempt: None, storage_node_id, node_id }).await
    }

    /// Reports the revision that a mesh node has applied.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn report_applied(&self, node_id: &str, revision: u64) -> Result<Written> {
        self.client.write(v1::ReportAppliedRequest { attempt: None, node_id: node_id.into(), revision }).await
    }

    /// Reports that the node with this address could not apply a revision, and why. The node need not have a
    /// [presence](crate::Presence).
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn report_failure(&self, node: &str, revision: u64, reason: &str) -> Result<Written> {
        let failure = Some(reason.into());
        self.client
            .write(v1::ReportRevisionRequest { attempt: None, node: node.into(), token: 0, revision, failure })
            .await
    }

    /// The nodes whose last report says that they could not apply a revision, in order of their names.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn failures(&self, nodes: Selector) -> Result<Vec<ApplyFailure>> {
        let response = self.client.read(v1::ShowAppliedRequest { read: None, nodes: Some(nodes.into()) }).await?;
        Ok(response.nodes.into_iter().filter_map(v1::AppliedInfo::into_failure).collect())
    }

    /// Reports links of the node with this address, regardless of which process holds its [presence](crate::Presence).
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the node is not present, or none of the peers is in its mesh.
    pub async fn report_links(&self, node: &str, links: Links) -> Result<ReportedLinks> {
        presence::report_links(&self.client, node, 0, links).await
    }

    /// Whether the node with this address is present, and its link reports.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn observe(&self, node: &str) -> Result<Observation> {
        self.client.read(v1::ShowPresenceRequest { read: None, node: node.into() }).await?.try_into()
    }

    /// The nodes and routes of the mesh with this name, which nodes are present, and all link reports, at one revision.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn graph(&self, mesh: &str) -> Result<Graph> {
        let request = v1::ShowGraphRequest { read: None, mesh_id: String::new(), mesh_name: mesh.into() };
        self.client.read(request).await?.try_into()
    }

    /// The shortest paths from the node with this address to the nodes named in `to`, or to all other nodes of its mesh
    /// if `to` is empty.
    ///
    /// Errors: `NotFound` for a node or route; `InvalidArgument`, also if the paths exceed 4 MiB.
    pub async fn paths(&self, from: &str, to: &[&str], options: PathOptions) -> Result<FoundPaths> {
        let to = to.iter().map(|name| (*name).to_owned()).collect();
        self.client.read(v1::PathsRequest::new(from.into(), to, options)).await?.try_into()
    }

    /// The paths from the node with this address, which are kept current by a watch and served locally.
    ///
    /// Errors: `NotFound`; those of [`WatchBuilder::start`](crate::WatchBuilder::start).
    pub async fn follow_paths(&self, from: &str) -> Result<Paths> {
        let node = self.node_by_name(from).await?.value;
        Paths::start(&self.client, &node.mesh_id, &node.name).await
    }

    /// The observed health of the mesh with this name.
    ///
    /// Errors: `NotFound`.
    pub async fn health(&self, mesh: &str) -> Result<MeshHealth> {
        let read = Some(self.client.read_options());
        let request = v1::ShowMeshHealthRequest { read, mesh_id: String::new(), mesh_name: mesh.into() };
        self.client.call(Preference::Leader, request).await?.try_into()
    }

    /// Which nodes have applied the last change of their mesh.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn applied(&self, nodes: Selector) -> Result<Convergence> {
        let response = self.client.read(v1::ShowAppliedRequest { read: None, nodes: Some(nodes.into()) }).await?;
        Ok(response.into())
    }

    /// Waits until the nodes have applied a revision (0: the last change of their mesh), or the timeout expires. The result says
    /// which nodes have. Waits for at most 5 minutes.
    ///
    /// Errors: `InvalidArgument`; `NotFound`.
    pub async fn wait_until_applied(&self, nodes: Selector, revision: u64, timeout: Duration) -> Result<Convergence> {
        let deadline = Instant::now() + timeout.min(MAX_WAIT);
        let mut revision = revision;
        loop {
            // The server responds after a while even if the nodes have not applied the revision; in that case the
            // request is repeated.
            let remaining = deadline.saturating_duration_since(Instant::now());
            let timeout_ms = millis(remaining).max(1);
            let request = v1::WaitUntilAppliedRequest { nodes: Some(nodes.clone().into()), revision, timeout_ms };
            let client = self.client.clone().with_deadline(remaining + self.client.deadline);
            let response: Convergence = client.call(Preference::Leader, request).await?.into();
            if response.converged || Instant::now() >= deadline {
                return Ok(response);
            }
            revision = response.revision;
        }
    }
}

impl TryFrom<v1::ApplyResponse> for Changed {
    type Error = meshstore_api::Error;

    fn try_from(applied: v1::ApplyResponse) -> Result<Self> {
        Ok(Self { revision: applied.revision, edits: edits(applied.edits)? })
    }
}
