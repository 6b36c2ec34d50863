//! The `Topology` service: the definition of meshes. The layer decides a change on a view, and the proposal is guarded
//! by what that decision relied on. If another change was applied first, it is decided again (`execution::change`).

mod audited;
mod changes;
mod join_key;

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    model::{
        ReadMode, features,
        mesh::{Page, PageRequest, Stored},
        topology::{Item, ItemKind, KeepExisting, NewNode, NodeChange, Note, RegionChange, RouteChange, Selector},
    },
    proto::{
        convert::required,
        topology::{for_wire, spec},
        v1,
    },
};
use meshstore_core::View;
use meshstore_domain::topology::{
    Draft, Rollback,
    change::{
        Ids, {self},
    },
    confirm, history, read, {self},
};
use meshstore_node::Node;
use tokio::sync::Mutex;
use tonic::Response;

use self::{changes::created_id, join_key::JoinKeys};
use super::handlers::{
    RpcResult, {self},
};
use crate::{
    execution::{self, Decision, DependsOn},
    middleware::{
        call::{Call, write_response},
        request::Request,
    },
};

/// The `Topology` service.
pub(super) struct Topology {
    node: Arc<Node>,
    /// Changes always conflict with each other, so only one at a time is decided on this node.
    turn: Mutex<()>,
    join_keys: JoinKeys,
}

impl Topology {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, turn: Mutex::default(), join_keys: JoinKeys::default() }
    }
}

/// Makes ids from the node's clock and random numbers.
struct NewIds<'a>(&'a Node);

impl Ids for NewIds<'_> {
    fn next(&mut self, kind: ItemKind) -> String {
        let (ms, random) = self.0.id_parts();
        format!("{}_{}", kind.prefix(), ulid::Ulid::from_parts(ms, random))
    }
}

/// Finds an item by id, or by name if no id is given.
pub(super) fn find(view: &View, kind: ItemKind, field: &str, id: &str, name: &str) -> Result<Stored<Item>> {
    match (id, name) {
        ("", "") => Err(Error::invalid(field, "", "is required, unless the name is given")),
        ("", name) => read::by_name(view, kind, name),
        (id, _) => read::get(view, field, kind, id),
    }
}

impl handlers::Topology for Topology {
    async fn seed_mesh(self: Arc<Self>, request: Request<v1::SeedMeshRequest>) -> RpcResult<v1::SeedMeshResponse> {
        let (call, v1::SeedMeshRequest { attempt, note, mesh, node }) = Call::open(request).await?;
        let change = self.begin_change(call, attempt, note).await?;
        let mut mesh = self.mesh_change(&change, required("mesh", mesh)?).await?;
        let name = required("mesh_name", mesh.name.take())?;
        let node = NewNode::try_from(required("node", node)?)?;
        let seed = |draft: &mut Draft<'_>, ids: &mut NewIds<'_>| {
            change::seed_mesh(draft, ids, name.clone(), mesh.clone(), node.clone()).map(drop)
        };
        let done = self.edit(&change, seed).await?;
        let edits = self.edits(&change, &done).await?;
        let mesh_id = created_id(&edits, ItemKind::Mesh)?;
        let node_id = created_id(&edits, ItemKind::Node)?;
        let revision = done.revision;
        Ok(Response::new(v1::SeedMeshResponse { revision, leader_id: self.node.id(), mesh_id, node_id }))
    }

    async fn join_mesh(self: Arc<Self>, request: Request<v1::JoinMeshRequest>) -> RpcResult<v1::CreatedResponse> {
        let (call, v1::JoinMeshRequest { attempt, note, mesh_id, node, join_key: key }) = Call::open(request).await?;
        let change = self.begin_change(call, attempt, note).await?;
        let node = NewNode::try_from(required("node", node)?)?;
        // An error is not returned yet: if an earlier attempt has succeeded, its outcome is the result, whatever has happened to
        // the mesh since.
        let verified_hash = self.check_join_key(&change, &mesh_id, key).await;
        let join = |draft: &mut Draft<'_>, ids: &mut NewIds<'_>| {
            if change::join_key_hash(draft, &mesh_id)? != verified_hash.clone()? {
                return Err(Error::Conflict("the join key".into()));
            }
            change::join_mesh(draft, ids, &mesh_id, node.clone()).map(drop)
        };
        let done = self.edit(&change, join).await?;
        self.created_response(ItemKind::Node, &change, &done).await
    }

    async fn leave_mesh(self: Arc<Self>, request: Request<v1::LeaveMeshRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::LeaveMeshRequest { attempt, note, mesh_id, node_id }) = Call::open(request).await?;
        let leave = |draft: &mut Draft<'_>, _: &mut NewIds<'_>| change::remove_node(draft, &mesh_id, &node_id);
        let change = self.begin_change(call, attempt, note).await?;
        Ok(self.write_response(&self.edit(&change, leave).await?))
    }

    async fn evict_node(self: Arc<Self>, request: Request<v1::EvictNodeRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::EvictNodeRequest { attempt, note, mesh_id, node_id }) = Call::open(request).await?;
        let change = self.begin_change(call, attempt, note).await?;
        if change.note.reason.is_empty() {
            return Err(Error::invalid("reason", "", "must say why the node is evicted").into());
        }
        let evict = |draft: &mut Draft<'_>, _: &mut NewIds<'_>| change::remove_node(draft, &mesh_id, &node_id);
        Ok(self.write_response(&self.edit(&change, evict).await?))
    }

    async fn modify_mesh(self: Arc<Self>, request: Request<v1::ModifyMeshRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ModifyMeshRequest { attempt, note, mesh_id, fields }) = Call::open(request).await?;
        let change = self.begin_change(call, attempt, note).await?;
        let fields = self.mesh_change(&change, fields.unwrap_or_default()).await?;
        if let Some(name) = &fields.name
            && change.renames(ItemKind::Mesh, &mesh_id, name).await?
        {
            self.node.require(features::LASTING_ADDRESSES, change.deadline()).await?;
        }
        let modify = |draft: &mut Draft<'_>, _: &mut NewIds<'_>| change::modify_mesh(draft, &mesh_id, fields.clone());
        Ok(self.write_response(&self.edit(&change, modify).await?))
    }

    async fn delete_mesh(self: Arc<Self>, request: Request<v1::DeleteMeshRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteMeshRequest { attempt, note, mesh_id }) = Call::open(request).await?;
        let delete = |draft: &mut Draft<'_>, _: &mut NewIds<'_>| change::delete_mesh(draft, &mesh_id);
        let change = self.begin_change(call, attempt, note).await?;
        Ok(self.write_response(&self.edit(&change, delete).await?))
    }

    async fn modify_node(self: Arc<Self>, request: Request<v1::ModifyNodeRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ModifyNodeRequest { attempt, note, mesh_id, node_id, fields }) = Call::open(request).await?;
        let fields: NodeChange = fields.unwrap_or_default().try_into()?;
        let modify =
            |draft: &mut Draft<'_>, _: &mut NewIds<'_>| change::modify_node(draft, &mesh_id, &node_id, fields.clone());
        let mut change = self.begin_change(call, attempt, note).await?;
        if let Some(name) = &fields.name
            && change.renames(ItemKind::Node, &node_id, name).await?
        {
            change.require_mailbox(name).await?;
            self.node.require(features::LASTING_ADDRESSES, change.deadline()).await?;
        }
        Ok(self.write_response(&self.edit(&change, modify).await?))
    }

    async fn add_route(self: Arc<Self>, request: Request<v1::AddRouteRequest>) -> RpcResult<v1::CreatedResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::AddRouteRequest { attempt, note, mesh_id, source_node_id, target_node_id, fields } = request;
        let fields: RouteChange = fields.unwrap_or_default().try_into()?;
        let add = |draft: &mut Draft<'_>, ids: &mut NewIds<'_>| {
            change::create_route(draft, ids, &mesh_id, &source_node_id, &target_node_id, fields.clone()).map(drop)
        };
        let change = self.begin_change(call, attempt, note).await?;
        let done = self.edit(&change, add).await?;
        self.created_response(ItemKind::Route, &change, &done).await
    }

    async fn modify_route(self: Arc<Self>, request: Request<v1::ModifyRouteRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::ModifyRouteRequest { attempt, note, mesh_id, source_node_id, target_node_id, fields } = request;
        let fields: RouteChange = fields.unwrap_or_default().try_into()?;
        let modify = |draft: &mut Draft<'_>, _: &mut NewIds<'_>| {
            change::update_route(draft, &mesh_id, &source_node_id, &target_node_id, fields.clone())
        };
        let change = self.begin_change(call, attempt, note).await?;
        Ok(self.write_response(&self.edit(&change, modify).await?))
    }

    async fn delete_route(
        self: Arc<Self>,
        request: Request<v1::DeleteMeshRouteRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::DeleteMeshRouteRequest { attempt, note, mesh_id, source_node_id, target_node_id } = request;
        let delete = |draft: &mut Draft<'_>, _: &mut NewIds<'_>| {
            change::remove_route(draft, &mesh_id, &source_node_id, &target_node_id)
        };
        let change = self.begin_change(call, attempt, note).await?;
        Ok(self.write_response(&self.edit(&change, delete).await?))
    }

    async fn add_region(self: Arc<Self>, request: Request<v1::AddRegionRequest>) -> RpcResult<v1::CreatedResponse> {
        let (call, v1::AddRegionRequest { attempt, note, fields }) = Call::open(request).await?;
        let mut fields: RegionChange = fields.unwrap_or_default().try_into()?;
        let name = required("region_name", fields.name.take())?;
        let add = |draft: &mut Draft<'_>, ids: &mut NewIds<'_>| {
            change::add_region(draft, ids, name.clone(), fields.clone()).map(drop)
        };
        let change = self.begin_change(call, attempt, note).await?;
        let done = self.edit(&change, add).await?;
        self.created_response(ItemKind::Region, &change, &done).await
    }

    async fn modify_region(self: Arc<Self>, request: Request<v1::ModifyRegionRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ModifyRegionRequest { attempt, note, region_id, fields }) = Call::open(request).await?;
        let fields: RegionChange = fields.unwrap_or_default().try_into()?;
        let modify =
            |draft: &mut Draft<'_>, _: &mut NewIds<'_>| change::modify_region(draft, &region_id, fields.clone());
        let change = self.begin_change(call, attempt, note).await?;
        Ok(self.write_response(&self.edit(&change, modify).await?))
    }

    async fn delete_region(self: Arc<Self>, request: Request<v1::DeleteRegionRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteRegionRequest { attempt, note, region_id }) = Call::open(request).await?;
        let delete = |draft: &mut Draft<'_>, _: &mut NewIds<'_>| change::delete_region(draft, &region_id);
        let change = self.begin_change(call, attempt, note).await?;
        Ok(self.write_response(&self.edit(&change, delete).await?))
    }

    async fn apply(self: Arc<Self>, request: Request<v1::ApplyRequest>) -> RpcResult<v1::ApplyResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::ApplyRequest { attempt, note, spec: desired, dry_run, confirm_within_ms, keep_nodes, keep_routes } =
            request;
        let keep_existing = KeepExisting { nodes: keep_nodes, routes: keep_routes };
        let change = self.begin_change(call, attempt, note).await?;
        let (desired, key) = spec(required("spec", desired)?)?;
        self.apply_spec(&change, desired, key, keep_existing, confirm_within_ms, dry_run).await
    }

    async fn confirm(self: Arc<Self>, request: Request<v1::ConfirmRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ConfirmRequest { attempt, note, revision, despite_failures }) = Call::open(request).await?;
        let decide = |view: &View, note: &Note| {
            let write = confirm::confirm(view, revision, note.clone())?;
            if !despite_failures {
                confirm::check_no_failures(view, revision)?;
            }
            Ok(Some(write))
        };
        let change = self.begin_change(call, attempt, note).await?;
        Ok(self.write_response(&self.decide(&change, decide).await?))
    }

    async fn reject(self: Arc<Self>, request: Request<v1::RejectRequest>) -> RpcResult<v1::ApplyResponse> {
        let (call, v1::RejectRequest { attempt, note, revision }) = Call::open(request).await?;
        let decide = |view: &View, note: &Note| confirm::reject(view, revision, note.clone());
        let change = self.begin_change(call, attempt, note).await?;
        let done = self.decide(&change, decide).await?;
        self.applied_response(&change, &done).await
    }

    async fn rollback(self: Arc<Self>, request: Request<v1::RollbackRequest>) -> RpcResult<v1::ApplyResponse> {
        let (call, v1::RollbackRequest { attempt, note, revision, dry_run }) = Call::open(request).await?;
        let change = self.begin_change(call, attempt, note).await?;
        self.roll_back(&change, &Rollback { revision, mesh: None }, dry_run).await
    }

    async fn rollback_mesh(self: Arc<Self>, request: Request<v1::RollbackMeshRequest>) -> RpcResult<v1::ApplyResponse> {
        let (call, v1::RollbackMeshRequest { attempt, note, revision, dry_run, mesh }) = Call::open(request).await?;
        let change = self.begin_change(call, attempt, note).await?;
        self.roll_back(&change, &Rollback { revision, mesh: Some(mesh) }, dry_run).await
    }

    async fn show_mesh(self: Arc<Self>, request: Request<v1::ShowMeshRequest>) -> RpcResult<v1::ShowMeshResponse> {
        let (call, v1::ShowMeshRequest { read, mesh_id, mesh_name }) = Call::open(request).await?;
        let show = |view: &View| {
            let mesh = find(view, ItemKind::Mesh, "mesh_id", &mesh_id, &mesh_name)?;
            let pending = confirm::pending_for(view, mesh.value.id())?;
            Ok((
                v1::MeshInfo::try_from(mesh)?,
                pending.map(|(revision, pending)| v1::PendingChange::new(revision, pending)),
            ))
        };
        call.read(&self.node, read, None, show).await
    }

    async fn list_meshes(
        self: Arc<Self>,
        request: Request<v1::ListMeshesRequest>,
    ) -> RpcResult<v1::ListMeshesResponse> {
        let (call, v1::ListMeshesRequest { read, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = read::list(ItemKind::Mesh, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| for_wire::<_, v1::MeshInfo>(list.read(view)?))
            .await
    }

    async fn show_node(self: Arc<Self>, request: Request<v1::ShowNodeRequest>) -> RpcResult<v1::ShowNodeResponse> {
        let (call, v1::ShowNodeRequest { read, node_id, node_name }) = Call::open(request).await?;
        let show = |view: &View| v1::NodeInfo::try_from(find(view, ItemKind::Node, "node_id", &node_id, &node_name)?);
        call.read(&self.node, read, None, show).await
    }

    async fn list_nodes(self: Arc<Self>, request: Request<v1::ListNodesRequest>) -> RpcResult<v1::ListNodesResponse> {
        let (call, v1::ListNodesRequest { read, mesh_id, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = read::list_nodes(&mesh_id, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| for_wire::<_, v1::NodeInfo>(list.read(view)?))
            .await
    }

    async fn show_topology(
        self: Arc<Self>,
        request: Request<v1::ShowTopologyRequest>,
    ) -> RpcResult<v1::ShowTopologyResponse> {
        let (call, v1::ShowTopologyRequest { read, mesh_id }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| read::topology(view, &mesh_id)).await
    }

    async fn get_routes_for_node(
        self: Arc<Self>,
        request: Request<v1::GetRoutesForNodeRequest>,
    ) -> RpcResult<v1::GetRoutesForNodeResponse> {
        let (call, v1::GetRoutesForNodeRequest { read, node_id }) = Call::open(request).await?;
        let routes = |view: &View| {
            let routes = read::routes_for_node(view, &node_id)?;
            routes.into_iter().map(v1::RouteInfo::try_from).collect::<Result<Vec<_>>>()
        };
        call.read(&self.node, read, None, routes).await
    }

    async fn list_regions(
        self: Arc<Self>,
        request: Request<v1::ListRegionsRequest>,
    ) -> RpcResult<v1::ListRegionsResponse> {
        let (call, v1::ListRegionsRequest { read, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = read::list(ItemKind::Region, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| for_wire::<_, v1::RegionInfo>(list.read(view)?))
            .await
    }

    async fn history(self: Arc<Self>, request: Request<v1::HistoryRequest>) -> RpcResult<v1::HistoryResponse> {
        let (call, v1::HistoryRequest { read, since_revision, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = history::list(since_revision, &page)?;
        let read_page = |view: &View| {
            let Page { items, next_cursor, revision } = list.read(view)?;
            Ok(Page { items: items.into_iter().map(v1::HistoryEntry::from).collect(), next_cursor, revision })
        };
        call.list(&self.node, read, list.revision(), page.limit, read_page).await
    }

    async fn diff(self: Arc<Self>, request: Request<v1::DiffRequest>) -> RpcResult<v1::DiffResponse> {
        let (call, v1::DiffRequest { read, from_revision, to_revision }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| history::diff(view, from_revision, to_revision)).await
    }

    async fn get_local_identity(
        self: Arc<Self>,
        request: Request<v1::GetLocalIdentityRequest>,
    ) -> RpcResult<v1::GetLocalIdentityResponse> {
        let (call, v1::GetLocalIdentityRequest { read, storage_node_id }) = Call::open(request).await?;
        let storage_node = if storage_node_id == 0 { self.node.id() } else { storage_node_id };
        call.read(&self.node, read, None, |view| Ok((storage_node, read::local_identity(view, storage_node)?))).await
    }

    async fn set_local_identity(
        self: Arc<Self>,
        request: Request<v1::SetLocalIdentityRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, v1::SetLocalIdentityRequest { attempt, storage_node_id, node_id }) = Call::open(request).await?;
        call.write(&self.node, attempt, topology::applied::set_local_identity(storage_node_id, &node_id)?).await
    }

    async fn report_applied(
        self: Arc<Self>,
        request: Request<v1::ReportAppliedRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ReportAppliedRequest { attempt, node_id, revision }) = Call::open(request).await?;
        let report = topology::applied::report(&node_id, revision)?;
        let decide = |view: &View| {
            topology::applied::check_reached(view, revision)?;
            Ok(Decision { write: Some(report.clone()), found: () })
        };
        let target = call.enter(self.node.as_ref()).await?;
        let revision = execution::change(&target, call.caller(attempt)?, DependsOn::View, decide).await?.revision;
        Ok(write_response(&self.node, revision))
    }

    async fn show_applied(
        self: Arc<Self>,
        request: Request<v1::ShowAppliedRequest>,
    ) -> RpcResult<v1::ShowAppliedResponse> {
        let (call, v1::ShowAppliedRequest { read, nodes }) = Call::open(request).await?;
        let selector = required("nodes", nodes)?.into();
        let response = self.applied_status(&selector, None, ReadMode::from(read), call.deadline).await?;
        call.check_permit()?;
        Ok(Response::new(response))
    }

    async fn wait_until_applied(
        self: Arc<Self>,
        request: Request<v1::WaitUntilAppliedRequest>,
    ) -> RpcResult<v1::ShowAppliedResponse> {
        let (call, v1::WaitUntilAppliedRequest { nodes, revision, timeout_ms }) = Call::open(request).await?;
        let selector: Selector = required("nodes", nodes)?.into();
        self.await_applied(&call, &selector, revision, timeout_ms).await
    }
}
