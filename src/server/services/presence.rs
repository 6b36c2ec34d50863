//! The `Presence` service: which nodes of a mesh are up, their link reports and services, and the paths between them.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, OperationResult, Outcome,
        document::Permission,
        features,
        lease::Fence,
        policy::{Resource, Rule, Surface},
        presence::fence,
        service::{self, Service},
        topology::{self, ItemKind},
    },
    proto::{
        ReadResponse,
        convert::{list, presence::links},
        v1,
    },
};
use meshstore_core::{Interest, View, epoch};
use meshstore_domain::{
    Write, lease,
    policy::Holder,
    presence::{
        self, Join, Reporter, convergence,
        degradation::Consumers,
        engine::{self, EngineChanges, Start},
        graph,
        health::Observer,
        last_presence::Process,
        meshes::{Mesh, Meshes},
    },
};
use meshstore_node::Node;
use meshstore_platform::sabotage::Bug;
use tokio::time::timeout_at;
use tonic::Response;

use super::{
    handlers::{self, RpcResult},
    lock::operations::wait_deadline_within,
    mailbox,
    topology::find,
};
use crate::{
    execution::{
        self, Decision, DependsOn, blocking,
        permissions::Permit,
        results::{Keep, change_with_result},
        searches::Searches,
    },
    middleware::{call::Call, request::Request},
};

/// The `Presence` service.
pub(super) struct Presence {
    node: Arc<Node>,
    searches: Searches,
    /// Cached from the last read.
    engine_changes: Mutex<Arc<EngineChanges>>,
}

impl Presence {
    pub(super) fn new(node: Arc<Node>, searches: Searches) -> Self {
        Self { node, searches, engine_changes: Mutex::default() }
    }

    /// The engine changes as of `view`. All engines that follow the services share one cached copy.
    fn engine_changes(&self, view: &View) -> Result<Arc<EngineChanges>> {
        let lock = || self.engine_changes.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = Arc::clone(&lock());
        if self.node.last_change(&[engine::SCOPE]) <= cached.revision().min(view.revision()) {
            return Ok(cached);
        }
        let changes = Arc::new(blocking(|| EngineChanges::read(view))?);
        *lock() = Arc::clone(&changes);
        Ok(changes)
    }

    /// The caller, if all nodes can read a record that names it.
    fn advertiser(&self, call: &Call) -> Option<Holder> {
        call.permit.as_ref().and_then(Permit::holder).filter(|_| mailbox::now(&self.node).is_upgraded)
    }

    /// Requires the grants for services, except for those that the engine merely `keeps`. If their grants are gone, they are marked as
    /// denied instead, so that it can still rejoin and change the others. Errors: `PermissionDenied`.
    async fn require_grants(&self, call: &mut Call, services: &[Service], keeps: impl Fn(&str) -> bool) -> Result<()> {
        let can_mark = self.advertiser(call).is_some();
        for Service { name, .. } in services {
            if !(can_mark && keeps(name)) {
                call.require(service::rule(name)).await?;
            }
        }
        Ok(())
    }

    /// Registers a node as present. `join` builds the write, given the id of a new lease.
    async fn admit(
        &self,
        call: Call,
        attempt: Option<v1::Attempt>,
        request: &Join,
        join: impl Fn(&View, u64) -> Result<(Write, topology::Node)>,
    ) -> RpcResult<v1::JoinPresenceResponse> {
        let decide = |view: &View| {
            let lease_id = lease::generate_id(self.node.id_parts().1);
            let (mut write, node) = join(view, lease_id)?;
            if Bug::ReplacedLeaseKept.is_on() {
                use meshstore_api::model::transaction::Operation::Delete;
                write
                    .transaction
                    .then
                    .retain(|step| !matches!(step, Delete { key } if lease::id_of_key(key).is_some()));
            }
            Ok(Decision { write: Some(write), found: node.mesh_id })
        };
        let caller = call.caller(attempt)?;
        let mut done =
            change_with_result(self.node.as_ref(), caller, DependsOn::View, Keep::FoundAndOperations, decide).await?;
        let mesh_id = done.take_found()?;
        // A retry must return the lease of the attempt that was executed, which is only found in the outcome.
        let result_lost =
            || execution::result_lost(done.revision, &Error::Unexpected("its outcome is incomplete".into()));
        let lease = written_keys(done.outcome.as_ref()).find_map(lease::id_of_key).ok_or_else(result_lost)?;
        let node_id = written_keys(done.outcome.as_ref()).find_map(presence::node_of_key).ok_or_else(result_lost)?;
        let Fence { lock, token } = fence(&node_id, done.revision);
        Ok(Response::new(v1::JoinPresenceResponse {
            revision: done.revision,
            leader_id: self.node.id(),
            lease,
            ttl_ms: request.ttl_ms,
            fence: Some(v1::Fence { lock, token }),
            mesh_id,
            node_id,
            address: request.node.clone(),
            restored_at_revision: self.node.last_change(&[epoch::SCOPE]),
        }))
    }
}

impl handlers::Presence for Presence {
    async fn join(self: Arc<Self>, request: Request<v1::JoinPresenceRequest>) -> RpcResult<v1::JoinPresenceResponse> {
        let name = request.message.node.clone();
        let (call, v1::JoinPresenceRequest { attempt, mesh, node, ttl_ms, state_json, without_handler }) =
            Call::open_addressed(&self.node, request).await?;
        let ttl_ms = if ttl_ms == 0 { limits::PRESENCE_TTL_DEFAULT_MS } else { ttl_ms };
        let join = Join { mesh, node, name, ttl_ms, state_json };
        let principal = call.principal.clone();
        self.admit(call, attempt, &join, |view, lease_id| {
            presence::join(view, &principal, lease_id, &join, without_handler)
        })
        .await
    }

    async fn start_engine(
        self: Arc<Self>,
        mut request: Request<v1::StartEngineRequest>,
    ) -> RpcResult<v1::JoinPresenceResponse> {
        // The attempts of one call differ in this field, so it must not be part of the request's hash.
        let running_ms = std::mem::take(&mut request.message.running_ms);
        let started_at_ms = self.node.wall_ms().saturating_sub(running_ms);
        let name = request.message.node.clone();
        let (mut call, request) = Call::open_addressed(&self.node, request).await?;
        let ttl_ms = if request.ttl_ms == 0 { limits::PRESENCE_TTL_DEFAULT_MS } else { request.ttl_ms };
        let start = Start {
            join: Join { mesh: request.mesh, node: request.node, name, ttl_ms, state_json: request.state_json },
            process: Process { instance: request.instance, started_at_ms },
            previous_token: request.previous_token,
            node_id: request.node_id,
            has_handler: request.has_handler,
            assumes_links: request.assume_links,
            keeps_graph: request.keeps_graph && self.node.has_level(features::GRAPH_REVISIONS)?,
            links: links(request.links)?,
            services: list::try_convert("services", request.services)?,
            advertiser: self.advertiser(&call),
        };
        service::check(&start.services)?;
        self.require_grants(&mut call, &start.services, |_| start.previous_token > 0).await?;
        let principal = call.principal.clone();
        let join = |view: &View, lease_id| start.decide(view, &principal, lease_id, self.node.wall_ms());
        self.admit(call, request.attempt, &start.join, join).await
    }

    async fn advertise(self: Arc<Self>, request: Request<v1::AdvertiseRequest>) -> RpcResult<v1::WriteResponse> {
        let (mut call, v1::AdvertiseRequest { attempt, node, token, services }) =
            Call::open_addressed(&self.node, request).await?;
        let reporter = Reporter { node, token };
        let services: Vec<Service> = list::try_convert("services", services)?;
        service::check(&services)?;
        let before = engine::services_at(&self.node.local_view()?, &reporter.node)?;
        self.require_grants(&mut call, &services, |name| before.iter().any(|service| service.name == name)).await?;
        let advertiser = self.advertiser(&call);
        let advertise = |view: &View| engine::advertise(view, &reporter, &services, advertiser.as_ref());
        let response = call.change(&self.node, attempt, advertise).await;
        // The engine's waiting call must follow its new services.
        self.node.watches().queues().wake(reporter.node.as_bytes());
        response
    }

    async fn report_links(
        self: Arc<Self>,
        request: Request<v1::ReportLinksRequest>,
    ) -> RpcResult<v1::ReportLinksResponse> {
        let (call, v1::ReportLinksRequest { attempt, node, token, links: reports }) =
            Call::open_addressed(&self.node, request).await?;
        let reporter = Reporter { node, token };
        let reports = links(reports)?;
        let decide = |view: &View| {
            let reported = presence::links::report(view, &reporter, &reports, self.node.log_time_ms())?;
            Ok(Decision { write: reported.write, found: reported.unknown_peers })
        };
        let caller = call.caller(attempt)?;
        let mut done = change_with_result(self.node.as_ref(), caller, DependsOn::View, Keep::Found, decide).await?;
        let unknown_peers = done.take_found()?;
        Ok(Response::new(v1::ReportLinksResponse { revision: done.revision, leader_id: self.node.id(), unknown_peers }))
    }

    async fn report_revision(
        self: Arc<Self>,
        request: Request<v1::ReportRevisionRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ReportRevisionRequest { attempt, node, token, revision, failure }) =
            Call::open_addressed(&self.node, request).await?;
        let reporter = Reporter { node, token };
        let report = |view: &View| presence::report_revision(view, &reporter, revision, failure.as_deref());
        call.change(&self.node, attempt, report).await
    }

    async fn report_graph_revision(
        self: Arc<Self>,
        request: Request<v1::ReportGraphRevisionRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ReportGraphRevisionRequest { attempt, node, token, revision }) =
            Call::open_addressed(&self.node, request).await?;
        // Engines report without being asked, so this must not raise the level, which would prevent a rollback.
        if !self.node.has_level(features::GRAPH_REVISIONS)? {
            return Err(Error::Refused("the cluster's upgrade is not finished".into()).into());
        }
        let reporter = Reporter { node, token };
        call.change(&self.node, attempt, |view| convergence::report_graph_revision(view, &reporter, revision)).await
    }

    async fn show(self: Arc<Self>, request: Request<v1::ShowPresenceRequest>) -> RpcResult<v1::ShowPresenceResponse> {
        let (call, v1::ShowPresenceRequest { read, node }) = Call::open_addressed(&self.node, request).await?;
        call.read(&self.node, read, None, |view| presence::show(view, &node)).await
    }

    async fn show_graph(self: Arc<Self>, request: Request<v1::ShowGraphRequest>) -> RpcResult<v1::ShowGraphResponse> {
        let (call, v1::ShowGraphRequest { read, mesh_id, mesh_name }) = Call::open(request).await?;
        let show = |view: &View| {
            let mesh = find(view, ItemKind::Mesh, "mesh_id", &mesh_id, &mesh_name)?;
            graph::read(view, mesh.value.id())
        };
        call.read(&self.node, read, None, show).await
    }

    async fn show_health(
        self: Arc<Self>,
        request: Request<v1::ShowMeshHealthRequest>,
    ) -> RpcResult<v1::ShowMeshHealthResponse> {
        let (call, v1::ShowMeshHealthRequest { read, mesh_id, mesh_name }) = Call::open(request).await?;
        let observer = Observer { wall_ms: self.node.wall_ms() };
        let permit = call.permit.clone();
        let show = move |view: &View| {
            let mesh = find(view, ItemKind::Mesh, "mesh_id", &mesh_id, &mesh_name)?;
            observer.health(view, Meshes::read(view)?.get(mesh.value.id()).unwrap_or(&Mesh::default()))
        };
        let (header, mut health) = call.scan(&self.node, &self.searches, read, show).await?;
        let of_nodes = health.nodes.iter_mut().map(|node| (&node.address, &mut node.backlog));
        let of_services = health.services.iter_mut().map(|service| (&service.address, &mut service.backlog));
        for (address, backlog) in of_nodes.chain(of_services) {
            let needed = Rule { permission: Permission::Read, resource: Resource::one(Surface::Messages, address) };
            backlog.take_if(|_| permit.as_ref().is_some_and(|permit| !permit.allows(&needed)));
        }
        Ok(Response::new(ReadResponse::with_header(header, health)))
    }

    async fn list_services(
        self: Arc<Self>,
        request: Request<v1::ListServicesRequest>,
    ) -> RpcResult<v1::ListServicesResponse> {
        let (call, v1::ListServicesRequest { read, mesh_id, after_revision, wait_ms }) = Call::open(request).await?;
        let wait = Duration::from_millis(wait_ms.min(limits::RECEIVE_WAIT_MAX_MS));
        let mut watcher = self.node.watches().watcher()?;
        watcher.follow_only([Interest::all_of(engine::SCOPE)]);
        if self.node.last_change(&[engine::SCOPE]) <= after_revision {
            // Whether woken or timed out, the call reads the current state.
            let _ = timeout_at(wait_deadline_within(call.deadline, wait), watcher.woken()).await;
        }
        let list = |view: &View| self.engine_changes(view)?.services_after(view, &mesh_id, after_revision);
        call.read(&self.node, read, None, list).await
    }

    async fn paths(self: Arc<Self>, request: Request<v1::PathsRequest>) -> RpcResult<v1::PathsResponse> {
        let (call, request) = Call::open_addressed(&self.node, request).await?;
        let options = request.options()?;
        let paths = |view: &View| -> Result<_> { graph::paths(view, &request.from, &request.to, &options) };
        call.read(&self.node, request.read, None, paths).await
    }
}

/// What a leader sees of the engines that consume from it.
pub(crate) struct ObservedConsumers(pub(crate) Node);

impl Consumers for ObservedConsumers {
    fn silence(&self, mailbox: &str) -> Option<Duration> {
        self.0.watches().queues().silence(mailbox.as_bytes())
    }

    fn is_upgraded(&self) -> bool {
        mailbox::now(&self.0).is_upgraded
    }
}

/// The keys that a transaction has written.
fn written_keys(outcome: Option<&Outcome>) -> impl Iterator<Item = &Key> {
    let results = match outcome {
        Some(Outcome::Applied { results, .. }) => results.as_slice(),
        _ => &[],
    };
    results.iter().filter_map(|result| match result {
        OperationResult::Put { key, .. } => Some(key),
        _ => None,
    })
}
