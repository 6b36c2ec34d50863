//! The data broker: documents in collections. [`handler`] implements the calls that embedded stores also serve, and
//! this file the cluster-only calls.

pub(super) mod actor;
mod audited;
mod handler;
pub mod in_process;
pub mod operations;
pub mod query_stats;
mod upsert_retries;

use std::sync::Arc;

use meshstore_api::{
    Result,
    model::{
        document::{DocumentCopy, Grant, Permission},
        mesh::PageRequest,
    },
    proto::{ReadResponse, documents::permission, query::fields, v1},
};
use meshstore_core::View;
use meshstore_domain::documents::{access, access::requests, collection, manifest::Manifest, read, write::copy};
use meshstore_node::Node;
use tonic::Response;

use self::{
    actor::open,
    handler::{Handler, with_document_calls},
    query_stats::QueryStats,
};
use super::handlers::{
    RpcResult, {self},
};
use crate::{
    execution::searches::Searches,
    middleware::{
        call::Call,
        request::Request,
        required_permissions::{CollectionRequest, Collections, RequiredPermissions},
    },
};

/// The `Broker` service.
pub(super) struct Broker {
    node: Arc<Node>,
    searches: Searches,
    /// Statistics of queries.
    queries: QueryStats,
}

impl Broker {
    pub(super) fn new(node: Arc<Node>, searches: Searches, queries: QueryStats) -> Self {
        Self { node, searches, queries }
    }

    /// Opens a request. If `operation` is set, the call is a search and is timed under that name. Errors:
    /// `InvalidArgument`; `PermissionDenied`.
    async fn handler<T: RequiredPermissions + CollectionRequest>(
        &self,
        request: Request<T>,
        operation: Option<&'static str>,
    ) -> Result<(Handler<'_, Node>, T)> {
        let Self { node, searches, queries } = self;
        let recorder = operation.map(|operation| queries.recorder(&request, operation));
        let (call, actor, request) = open(request).await?;
        Ok((Handler { call, actor, store: node, searches, executor: node.executor(), recorder }, request))
    }
}

macro_rules! pass_to_handler {
    ($($name:ident($request:ident) -> $response:ident, $method:literal, $operation:expr;)*) => {$(
        async fn $name(self: Arc<Self>, request: Request<v1::$request>) -> RpcResult<v1::$response> {
            let (handler, request) = self.handler(request, $operation).await?;
            Ok(Response::new(handler.$name(request).await?))
        }
    )*};
}

impl handlers::Broker for Broker {
    with_document_calls!(pass_to_handler);

    async fn swap_collections(
        self: Arc<Self>,
        request: Request<v1::SwapCollectionsRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let swap = |view: &View| collection::swap_names(view, &actor, &request.collection, &request.other);
        call.change(&self.node, request.attempt, swap).await
    }

    async fn validate_collection(
        self: Arc<Self>,
        request: Request<v1::ValidateCollectionRequest>,
    ) -> RpcResult<v1::ValidateCollectionResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::ValidateCollectionRequest { read: options, collection, behind, .. } = request;
        let validate = move |view: &View| read::misfits(view, &actor, &collection, &behind);
        let (header, misfits) = call.scan(&self.node, &self.searches, options, validate).await?;
        Ok(Response::new(ReadResponse::with_header(header, misfits)))
    }

    async fn export_documents(
        self: Arc<Self>,
        request: Request<v1::ExportDocumentsRequest>,
    ) -> RpcResult<v1::ExportDocumentsResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::ExportDocumentsRequest { read: options, collection, after, .. } = request;
        let now_ms = self.node.log_time_ms();
        let export = move |view: &View| copy::export(view, &actor, &collection, &after, now_ms);
        let (header, (copies, next)) = call.scan(&self.node, &self.searches, options, export).await?;
        Ok(Response::new(v1::ExportDocumentsResponse { header: Some(header), documents: fields(copies), next }))
    }

    async fn import_documents(
        self: Arc<Self>,
        request: Request<v1::ImportDocumentsRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::ImportDocumentsRequest { attempt, collection, documents, .. } = request;
        let copies: Vec<DocumentCopy> = fields(documents);
        let revision = operations::import(&*self.node, call.caller(attempt)?, &actor, &collection, &copies).await?;
        Ok(Response::new(v1::WriteResponse { revision, leader_id: self.node.id() }))
    }

    async fn grant_access(self: Arc<Self>, request: Request<v1::GrantAccessRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::GrantAccessRequest { attempt, collection, target_service: service, reason, ttl_ms, .. } = request;
        let permission = permission(request.permission)?;

        let grant =
            Grant { collection, service, permission, reason, granted_by: String::new(), granted_at_ms: 0, ttl_ms };
        let decide = |view: &View| access::grant(view, &actor, &grant);
        call.change(&self.node, attempt, decide).await
    }

    async fn revoke_access(self: Arc<Self>, request: Request<v1::RevokeAccessRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::RevokeAccessRequest { attempt, collection, target_service, .. } = request;
        let decide = |view: &View| access::revoke_grant(view, &actor, &collection, &target_service);
        call.change(&self.node, attempt, decide).await
    }

    async fn list_grants(
        self: Arc<Self>,
        request: Request<v1::ListGrantsRequest>,
    ) -> RpcResult<v1::ListGrantsResponse> {
        let (call, actor, request) = open(request).await?;
        let page = PageRequest::from(request.page);
        let list = access::grants(&actor, &request.collection, &page)?;
        call.list(&self.node, request.read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn apply_manifest(
        self: Arc<Self>,
        request: Request<v1::ApplyManifestRequest>,
    ) -> RpcResult<v1::ApplyManifestResponse> {
        let principal = request.head.principal().clone();
        let (mut call, request) = Call::open(request).await?;
        let v1::ApplyManifestRequest { attempt, service, manifest, strict, dry_run, allow_removal } = request;
        let manifest = Manifest::parse(&manifest, strict)?.allowing_removal(allow_removal);
        let actor = call
            .authorise_actor(&principal, &service, Collections::Owner(manifest.service()), Permission::Admin)
            .await?;
        let caller = call.caller(attempt)?;
        let (revision, applied) =
            operations::apply_manifest(self.node.as_ref(), caller, &actor, &manifest, dry_run).await?;
        Ok(Response::new(v1::ApplyManifestResponse::new(revision, self.node.id(), applied)))
    }

    async fn list_access_requests(
        self: Arc<Self>,
        request: Request<v1::ListAccessRequestsRequest>,
    ) -> RpcResult<v1::ListAccessRequestsResponse> {
        let (call, actor, request) = open(request).await?;
        let page = PageRequest::from(request.page);
        let list = requests::requests(&actor, &request.owner, request.denied, &page)?;
        call.list(&self.node, request.read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn decide_access_request(
        self: Arc<Self>,
        request: Request<v1::DecideAccessRequestRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::DecideAccessRequestRequest {
            attempt,
            collection,
            target_service,
            allow,
            permission: requested,
            ttl_ms,
            ..
        } = request;
        let permission = (requested != 0).then(|| permission(requested)).transpose()?;
        let decision = if allow { requests::Decision::Grant { permission, ttl_ms } } else { requests::Decision::Deny };
        let decide = |view: &View| requests::decide_request(view, &actor, &collection, &target_service, decision);
        call.change(&self.node, attempt, decide).await
    }
}
