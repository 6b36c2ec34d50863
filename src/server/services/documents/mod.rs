//! The data broker: documents in collections.

pub(super) mod actor;
mod audited;
pub mod operations;
mod queries;
pub mod query_stats;

use std::sync::Arc;

use meshstore_api::{
    model::{
        document::{Grant, Inserted, NewDocument, Permission},
        features,
        mesh::{Page, PageRequest},
    },
    proto::{ReadResponse, documents::permission, v1},
};
use meshstore_core::View;
use meshstore_domain::documents::{access, access::requests, collection, manifest::Manifest, read, write::Replacement};
use meshstore_node::Node;
use tonic::{Request, Response};

use self::{actor::open, queries::QueryCall, query_stats::QueryStats};
use super::handlers::{
    Answer, {self},
};
use crate::{
    door::{
        call::{Call, write_response},
        principal_of,
        required_permissions::Collections,
    },
    execution::searches::Searches,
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

    /// An id for a document without one, greater than all ids that were generated before.
    fn new_id(&self) -> String {
        let (ms, random) = self.node.next_id_parts();
        ulid::Ulid::from_parts(ms, random).to_string()
    }
}

impl handlers::Broker for Broker {
    async fn request_collection(
        self: Arc<Self>,
        request: Request<v1::RequestCollectionRequest>,
    ) -> Answer<v1::RequestCollectionResponse> {
        let (call, actor, mut request) = open(request).await?;
        let attempt = request.attempt.take();
        let exactly = request.exactly;
        let name = request.collection.clone();
        let declaration = request.declaration();

        let (revision, declared) =
            operations::declare(self.node.as_ref(), call.caller(attempt)?, &actor, &name, &declaration, exactly)
                .await?;
        let collection::Declared { name: collection_id, created, changed, added_indexes, dropped_indexes } = declared;
        let leader_id = self.node.id();
        Ok(Response::new(v1::RequestCollectionResponse {
            revision,
            leader_id,
            collection_id,
            created,
            changed,
            added_indexes,
            dropped_indexes,
        }))
    }

    async fn drop_collection(
        self: Arc<Self>,
        request: Request<v1::DropCollectionRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let drop = |view: &View| collection::drop(view, &actor, &request.collection);
        call.change(&self.node, request.attempt, drop).await
    }

    async fn swap_collections(
        self: Arc<Self>,
        request: Request<v1::SwapCollectionsRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        // An older node would tell watchers that both collections were dropped.
        self.node.require(features::DATA_LAYER, call.deadline).await?;
        let swap = |view: &View| collection::swap_names(view, &actor, &request.collection, &request.other);
        call.change(&self.node, request.attempt, swap).await
    }

    async fn show_collection(
        self: Arc<Self>,
        request: Request<v1::ShowCollectionRequest>,
    ) -> Answer<v1::ShowCollectionResponse> {
        let (call, actor, request) = open(request).await?;
        let options = request.read;
        let show = move |view: &View| collection::show(view, &actor, &request.collection);
        let (header, collection) = call.scan(&self.node, &self.searches, options, show).await?;
        let collection =
            operations::with_sizes(self.node.as_ref(), vec![collection]).into_iter().next().map(Into::into);
        Ok(Response::new(v1::ShowCollectionResponse { header: Some(header), collection }))
    }

    async fn list_collections(
        self: Arc<Self>,
        request: Request<v1::ListCollectionsRequest>,
    ) -> Answer<v1::ListCollectionsResponse> {
        let (call, actor, request) = open(request).await?;
        let page_request = PageRequest::from(request.page);
        let list = collection::list(&actor, &request.owner, &page_request)?;
        let (header, page) = call
            .scan_page(&self.node, &self.searches, request.read, list.revision(), page_request.limit, move |view| {
                list.read(view)
            })
            .await?;
        let Page { items, next_cursor, revision } = page;
        let page = Page { items: operations::with_sizes(self.node.as_ref(), items), next_cursor, revision };
        Ok(Response::new(ReadResponse::with_header(header, page)))
    }

    async fn validate_collection(
        self: Arc<Self>,
        request: Request<v1::ValidateCollectionRequest>,
    ) -> Answer<v1::ValidateCollectionResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::ValidateCollectionRequest { read: options, collection, behind, .. } = request;
        let validate = move |view: &View| read::misfits(view, &actor, &collection, &behind);
        Ok(Response::new(call.scan(&self.node, &self.searches, options, validate).await?.into()))
    }

    async fn insert(self: Arc<Self>, request: Request<v1::InsertRequest>) -> Answer<v1::InsertResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::InsertRequest { attempt, collection, documents_json, each, .. } = request;
        let new = |json| NewDocument { json, id: self.new_id() };
        let documents: Vec<NewDocument> = documents_json.into_iter().map(new).collect();
        let target = call.enter(self.node.as_ref()).await?;

        let (revision, results) =
            operations::insert(&target, call.caller(attempt)?, &actor, &collection, &documents, each).await?;
        Ok(Response::new(v1::InsertResponse {
            revision,
            leader_id: self.node.id(),
            results: results.into_iter().map(|result: Inserted| result.into()).collect(),
        }))
    }

    async fn get_document(
        self: Arc<Self>,
        request: Request<v1::GetDocumentRequest>,
    ) -> Answer<v1::GetDocumentResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::GetDocumentRequest { read, collection, id, projection, .. } = request;
        let v1::Projection { include, exclude } = projection.unwrap_or_default();
        let get = |view: &View| {
            let document = read::get_document(view, &actor, &collection, &id, &include, &exclude)?;
            operations::may_read(self.node.as_ref(), &actor, view, &collection, &[])?;
            Ok(document)
        };
        call.read(&self.node, read, None, get).await
    }

    async fn find(self: Arc<Self>, request: Request<v1::FindRequest>) -> Answer<v1::FindResponse> {
        let (call, request) = QueryCall::open(&self, request, "find").await?;
        let options = request.read;
        let explain = request.explain;
        let collection = request.collection.clone();
        let (header, found) = call.find(options, &collection, &request.query()).await?;
        Ok(Response::new(v1::FindResponse::new(header, found, explain)))
    }

    async fn count_documents(
        self: Arc<Self>,
        request: Request<v1::CountDocumentsRequest>,
    ) -> Answer<v1::CountDocumentsResponse> {
        let (call, request) = QueryCall::open(&self, request, "count").await?;
        let (header, count) = call.count(request.read, request.collection, request.filter_json).await?;
        Ok(Response::new(v1::CountDocumentsResponse { header: Some(header), count }))
    }

    async fn distinct(self: Arc<Self>, request: Request<v1::DistinctRequest>) -> Answer<v1::DistinctResponse> {
        let (call, request) = QueryCall::open(&self, request, "distinct").await?;
        let (header, values_json) =
            call.distinct(request.read, request.collection, request.field, request.filter_json).await?;
        Ok(Response::new(v1::DistinctResponse { header: Some(header), values_json }))
    }

    async fn update(self: Arc<Self>, request: Request<v1::UpdateRequest>) -> Answer<v1::UpdateResponse> {
        let (call, request) = QueryCall::open(&self, request, "update").await?;
        let (revision, modified) = call.update(request).await?;
        Ok(Response::new(v1::UpdateResponse {
            revision,
            leader_id: self.node.id(),
            matched: modified.matched,
            modified: modified.modified,
            upserted_id: modified.upserted_id,
        }))
    }

    async fn find_and_update(
        self: Arc<Self>,
        request: Request<v1::FindAndUpdateRequest>,
    ) -> Answer<v1::FindAndUpdateResponse> {
        let (call, request) = QueryCall::open(&self, request, "find-and-update").await?;
        let (revision, modified, document) = call.find_and_update(request).await?;
        Ok(Response::new(v1::FindAndUpdateResponse {
            revision,
            leader_id: self.node.id(),
            document: document.map(Into::into),
            matched: modified.matched,
            upserted_id: modified.upserted_id,
        }))
    }

    async fn replace(self: Arc<Self>, request: Request<v1::ReplaceRequest>) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::ReplaceRequest { attempt, collection, id, document_json, upsert, if_revision, .. } = request;
        let replacement = Replacement { id: &id, document: &document_json, if_revision, upsert };
        let target = call.enter(self.node.as_ref()).await?;

        let revision = operations::replace(&target, call.caller(attempt)?, &actor, &collection, &replacement).await?;
        Ok(write_response(&self.node, revision))
    }

    async fn delete_documents(
        self: Arc<Self>,
        request: Request<v1::DeleteDocumentsRequest>,
    ) -> Answer<v1::DeleteDocumentsResponse> {
        let (call, request) = QueryCall::open(&self, request, "delete").await?;
        let (revision, deleted) = call.delete(request).await?;
        Ok(Response::new(v1::DeleteDocumentsResponse { revision, leader_id: self.node.id(), deleted }))
    }

    async fn grant_access(self: Arc<Self>, request: Request<v1::GrantAccessRequest>) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::GrantAccessRequest { attempt, collection, target_service: service, reason, ttl_ms, .. } = request;
        let permission = permission(request.permission)?;

        let grant =
            Grant { collection, service, permission, reason, granted_by: String::new(), granted_at_ms: 0, ttl_ms };
        let decide = |view: &View| access::grant(view, &actor, &grant);
        call.change(&self.node, attempt, decide).await
    }

    async fn revoke_access(self: Arc<Self>, request: Request<v1::RevokeAccessRequest>) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::RevokeAccessRequest { attempt, collection, target_service, .. } = request;
        let decide = |view: &View| access::revoke_grant(view, &actor, &collection, &target_service);
        call.change(&self.node, attempt, decide).await
    }

    async fn list_grants(self: Arc<Self>, request: Request<v1::ListGrantsRequest>) -> Answer<v1::ListGrantsResponse> {
        let (call, actor, request) = open(request).await?;
        let page = PageRequest::from(request.page);
        let list = access::grants(&actor, &request.collection, &page)?;
        call.list(&self.node, request.read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn apply_manifest(
        self: Arc<Self>,
        request: Request<v1::ApplyManifestRequest>,
    ) -> Answer<v1::ApplyManifestResponse> {
        let principal = principal_of(request.extensions());
        let (mut call, request) = Call::open(request).await?;
        let v1::ApplyManifestRequest { attempt, service, manifest, strict, dry_run } = request;
        let manifest = Manifest::parse(&manifest, strict)?;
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
    ) -> Answer<v1::ListAccessRequestsResponse> {
        let (call, actor, request) = open(request).await?;
        let page = PageRequest::from(request.page);
        let list = requests::requests(&actor, &request.owner, request.denied, &page)?;
        call.list(&self.node, request.read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn decide_access_request(
        self: Arc<Self>,
        request: Request<v1::DecideAccessRequestRequest>,
    ) -> Answer<v1::WriteResponse> {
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
