//! The `Presence` service: which nodes of a mesh are up, their link reports, and the paths between them.

use std::sync::Arc;

use meshstore_api::{
    Error, Result, limits,
    model::{Key, OperationResult, Outcome, features, lease::Fence, presence::fence, topology::ItemKind},
    proto::{convert::presence::links, v1},
};
use meshstore_core::View;
use meshstore_domain::{
    lease,
    presence::{self, Join, Reporter, graph},
};
use meshstore_node::Node;
use meshstore_platform::sabotage::Bug;
use tonic::{Request, Response};

use super::{
    handlers::{self, Answer},
    topology::find,
};
use crate::{
    door::call::Call,
    execution::{
        self, Decision, DependsOn,
        results::{Executed, Keep, change_with_result},
    },
};

/// The `Presence` service.
pub(super) struct Presence {
    node: Arc<Node>,
}

impl Presence {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

impl handlers::Presence for Presence {
    async fn join(self: Arc<Self>, request: Request<v1::JoinPresenceRequest>) -> Answer<v1::JoinPresenceResponse> {
        let (call, v1::JoinPresenceRequest { attempt, mesh, node, ttl_ms, state_json }) = Call::open(request).await?;
        let ttl_ms = if ttl_ms == 0 { limits::PRESENCE_TTL_DEFAULT_MS } else { ttl_ms };
        let join = Join { mesh, node, ttl_ms, state_json };
        let principal = call.principal.clone();
        self.node.require(features::ENGINES, call.deadline).await?;
        let decide = |view: &View| {
            let lease_id = lease::generate_id(self.node.id_parts().1);
            let (mut write, node) = presence::join(view, &principal, lease_id, &join)?;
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
        let Executed { done, .. } =
            change_with_result(self.node.as_ref(), caller, DependsOn::View, Keep::FoundAndOperations, decide).await?;
        // A repeated call has the lease of its first attempt, which only the outcome knows.
        let lost = || execution::result_lost(done.revision, &Error::Unexpected("its outcome is incomplete".into()));
        let lease = written_keys(done.outcome.as_ref()).find_map(lease::id_of_key).ok_or_else(lost)?;
        let node_id = written_keys(done.outcome.as_ref()).find_map(presence::node_of_key).ok_or_else(lost)?;
        let Fence { lock, token } = fence(&node_id, done.revision);
        Ok(Response::new(v1::JoinPresenceResponse {
            revision: done.revision,
            leader_id: self.node.id(),
            lease,
            ttl_ms,
            fence: Some(v1::Fence { lock, token }),
            // It is missing only if it was not kept, and the node was removed after the first attempt.
            mesh_id: done.found.unwrap_or_default(),
            node_id,
        }))
    }

    async fn report_links(
        self: Arc<Self>,
        request: Request<v1::ReportLinksRequest>,
    ) -> Answer<v1::ReportLinksResponse> {
        let (call, v1::ReportLinksRequest { attempt, node, token, links: reports }) = Call::open(request).await?;
        let reporter = Reporter { node, token };
        let reports = links(reports)?;
        // The node must be present, so its Join has raised the feature level.
        let decide = |view: &View| {
            let reported = presence::links::report(view, &reporter, &reports)?;
            Ok(Decision { write: reported.write, found: reported.unknown_peers })
        };
        let caller = call.caller(attempt)?;
        let Executed { done, .. } =
            change_with_result(self.node.as_ref(), caller, DependsOn::View, Keep::Found, decide).await?;
        let unknown_peers = done.found.unwrap_or_default();
        Ok(Response::new(v1::ReportLinksResponse { revision: done.revision, leader_id: self.node.id(), unknown_peers }))
    }

    async fn report_revision(
        self: Arc<Self>,
        request: Request<v1::ReportRevisionRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, v1::ReportRevisionRequest { attempt, node, token, revision, failure }) = Call::open(request).await?;
        let reporter = Reporter { node, token };
        if failure.is_some() {
            self.node.require(features::ENGINES, call.deadline).await?;
        }
        let report = |view: &View| presence::report_revision(view, &reporter, revision, failure.as_deref());
        call.change(&self.node, attempt, report).await
    }

    async fn show(self: Arc<Self>, request: Request<v1::ShowPresenceRequest>) -> Answer<v1::ShowPresenceResponse> {
        let (call, v1::ShowPresenceRequest { read, node }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| presence::show(view, &node)).await
    }

    async fn show_graph(self: Arc<Self>, request: Request<v1::ShowGraphRequest>) -> Answer<v1::ShowGraphResponse> {
        let (call, v1::ShowGraphRequest { read, mesh_id, mesh_name }) = Call::open(request).await?;
        let show = |view: &View| {
            let mesh = find(view, ItemKind::Mesh, "mesh_id", &mesh_id, &mesh_name)?;
            graph::read(view, mesh.value.id())
        };
        call.read(&self.node, read, None, show).await
    }

    async fn paths(self: Arc<Self>, request: Request<v1::PathsRequest>) -> Answer<v1::PathsResponse> {
        let (call, request) = Call::open(request).await?;
        let options = request.options()?;
        let paths = |view: &View| -> Result<_> { graph::paths(view, &request.from, &request.to, &options) };
        call.read(&self.node, request.read, None, paths).await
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
