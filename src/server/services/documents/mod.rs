//! The data broker: documents in collections.

mod audited;
pub mod operations;
pub mod query_stats;

use std::sync::Arc;

use meshstore_api::{
    Result,
    model::{
        Principal, ReadMode,
        document::{Grant, Inserted, NewDocument, Permission},
        features,
        mesh::{Page, PageRequest},
        policy::{Resource, Rule, Surface},
    },
    proto::{convert::read_header, documents::permission, query::fields, v1},
};
use meshstore_core::View;
use meshstore_domain::documents::{
    access::{self, Actor},
    collection,
    manifest::Manifest,
    read, requests,
};
use meshstore_node::Node;
use meshstore_platform::security::Access;
use tonic::{Request, Response};

use self::query_stats::{DECISION_BYTES, Remembered};
use super::handlers::{self, Answer};
use crate::{
    door::{
        authorise::Asked,
        call::{Call, page_header, written},
        principal_of,
        required_permissions::{Needs, Owned, Whose},
    },
    execution::{
        Core,
        searches::{Purpose, Search, Searches},
    },
};

/// The `Broker` service.
pub(super) struct Broker {
    node: Arc<Node>,
    searches: Searches,
    /// Statistics of queries.
    queries: Remembered,
}

impl Broker {
    pub(super) fn new(node: Arc<Node>, searches: Searches, queries: Remembered) -> Self {
        Self { node, searches, queries }
    }

    /// Waits for its turn to make a change that may have to search many documents.
    async fn search(&self, call: &Call) -> Result<Search> {
        let turn = self.searches.begin(Purpose::Change, &call.principal, call.deadline).await?;
        call.reserve_answer(DECISION_BYTES).await?;
        Ok(turn)
    }

    /// An id for a document without one, greater than all ids that were generated before.
    fn new_id(&self) -> String {
        let (ms, chance) = self.node.next_id_parts();
        ulid::Ulid::from_parts(ms, chance).to_string()
    }
}

/// Opens a request about collections. Returns the call, the actor on whose behalf it is made, and the request.
pub(super) async fn open<T: Needs + Owned>(request: Request<T>) -> Result<(Call, Actor, T)> {
    let principal = principal_of(request.extensions());
    let permission = match request.extensions().get() {
        Some(Asked { access: Access::Of(permission, _), .. }) => *permission,
        _ => Permission::Admin,
    };
    let (mut call, request) = Call::open(request).await?;
    let (service, whose) = request.owned();
    let actor = call.acts((&principal, service), whose, permission).await?;
    Ok((call, actor, request))
}

impl Call {
    /// Determines on whose behalf the call is made, and checks the caller's rules for the collections concerned. A service needs
    /// no rule for its own collections or for those that others have granted to it, which the layer checks. Everything else needs
    /// a rule.
    ///
    /// Errors: `InvalidArgument` for an invalid name; `PermissionDenied`.
    pub(super) async fn acts(
        &mut self,
        (principal, service): (&Principal, &str),
        whose: Whose<'_>,
        permission: Permission,
    ) -> Result<Actor> {
        let actor = Actor::new(principal, service)?;
        let Some(permit) = self.permit.take() else { return Ok(actor) };
        let all_of = |owner: &str| match owner {
            "" => Resource::all(Surface::Collections),
            owner => Resource::beginning(Surface::Collections, &format!("{owner}.")),
        };
        let resource = match (principal, whose) {
            // Whoever acts as a service can do everything that the service can, and so must be allowed all of that.
            (Principal::Person(_), _) if !service.is_empty() => all_of(service),
            (_, Whose::Owner(owner)) => all_of(owner),
            (_, Whose::Collection(name)) => Resource::one(Surface::Collections, &actor.full_name(name)?),
        };
        if let Principal::Service(own) = principal {
            let (permit, by_rule) = permit.or_owner(own, Rule { permission, resource }, self.deadline).await?;
            self.permit = Some(permit);
            return Ok(if by_rule { actor.by_rule() } else { actor });
        }
        let permission = if service.is_empty() { permission } else { Permission::Admin };
        self.permit = Some(permit.and(Rule { permission, resource }, self.deadline).await?);
        Ok(actor)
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
        let place = (&actor, name.as_str());
        let (revision, declared) =
            operations::declare(self.node.as_ref(), call.caller(attempt)?, place, (&declaration, exactly)).await?;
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
        let swap = |view: &View| collection::swap(view, &actor, (&request.collection, &request.other));
        call.change(&self.node, request.attempt, swap).await
    }

    async fn show_collection(
        self: Arc<Self>,
        request: Request<v1::ShowCollectionRequest>,
    ) -> Answer<v1::ShowCollectionResponse> {
        let (call, actor, request) = open(request).await?;
        let place = call.place(&self.node).await?;
        let (view, stamp) = call.view((&place, &self.node), request.read, None).await?;
        let show = move |view: &View| collection::show(view, &actor, &request.collection);
        let shown = call.search(&self.node, (view, &self.searches), show).await?;
        let shown = operations::measured(self.node.as_ref(), vec![shown]).into_iter().next().map(Into::into);
        let header = Some(read_header(stamp, self.node.id()));
        Ok(Response::new(v1::ShowCollectionResponse { header, collection: shown }))
    }

    async fn list_collections(
        self: Arc<Self>,
        request: Request<v1::ListCollectionsRequest>,
    ) -> Answer<v1::ListCollectionsResponse> {
        let (call, actor, request) = open(request).await?;
        let wanted = PageRequest::from(request.page);
        let list = collection::list(&actor, &request.owner, &wanted)?;
        let place = call.place(&self.node).await?;
        let (view, stamp) = call.view((&place, &self.node), request.read, list.revision()).await?;
        let read = move |view: &View| list.read(view);
        let page = call.search_page(&self.node, (view, &self.searches), read, |page| &page.next_cursor).await?;
        let Page { items, next_cursor, revision } = page;
        let page = Page { items: operations::measured(self.node.as_ref(), items), next_cursor, revision };
        let header =
            page_header(read_header(stamp, self.node.id()), (page.items.len(), wanted.limit), &page.next_cursor);
        Ok(Response::new((header, page).into()))
    }

    async fn validate_collection(
        self: Arc<Self>,
        request: Request<v1::ValidateCollectionRequest>,
    ) -> Answer<v1::ValidateCollectionResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::ValidateCollectionRequest { read: options, collection, behind, .. } = request;
        let place = call.place(&self.node).await?;
        let (view, stamp) = call.view((&place, &self.node), options, None).await?;
        let look = move |view: &View| read::misfits(view, &actor, &collection, &behind);
        let found = call.search(&self.node, (view, &self.searches), look).await?;
        Ok(Response::new((read_header(stamp, self.node.id()), found).into()))
    }

    async fn insert(self: Arc<Self>, request: Request<v1::InsertRequest>) -> Answer<v1::InsertResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::InsertRequest { attempt, collection, documents_json, each, .. } = request;
        let new = |json| NewDocument { json, id: self.new_id() };
        let documents: Vec<NewDocument> = documents_json.into_iter().map(new).collect();
        let place = call.place(&self.node).await?;
        let of = (&actor, collection.as_str());
        let (revision, results) = operations::insert(&place, call.caller(attempt)?, of, (&documents, each)).await?;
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
            let document = read::get(view, &actor, (&collection, &id), (&include, &exclude))?;
            operations::may_read(self.node.as_ref(), &actor, view, (&collection, &[]))?;
            Ok(document)
        };
        call.read(&self.node, read, None, get).await
    }

    async fn find(self: Arc<Self>, request: Request<v1::FindRequest>) -> Answer<v1::FindResponse> {
        let mut listening = self.queries.listen(&request, "find");
        let (call, actor, request) = open(request).await?;
        let options = request.read;
        let explain = request.explain;
        let collection = request.collection.clone();
        let query = request.query();
        listening.asks(&query.filter, query.sort.clone());
        let search = read::search(&actor, &collection, &query)?;
        let place = call.place(&self.node).await?;
        let (view, stamp) = call.view((&place, &self.node), options, search.revision()).await?;
        operations::may_read(self.node.as_ref(), &actor, &view, (&collection, &query.related))?;
        let read = move |view: &View| search.read(view);
        let among = (listening.to(view), &self.searches);
        let found = call.search_page(&self.node, among, read, |found| &found.next_cursor).await?;
        let limit = query.limit.unwrap_or_default();
        let header = read_header(stamp, self.node.id());
        let header = page_header(header, (found.documents.len(), limit), &found.next_cursor);
        Ok(Response::new((header, found, explain).into()))
    }

    async fn count_documents(
        self: Arc<Self>,
        request: Request<v1::CountDocumentsRequest>,
    ) -> Answer<v1::CountDocumentsResponse> {
        let mut listening = self.queries.listen(&request, "count");
        let (call, actor, request) = open(request).await?;
        let v1::CountDocumentsRequest { read: options, collection, filter_json, .. } = request;
        listening.asks(&filter_json, []);
        let exactly = options.and_then(|options| options.revision);
        let place = call.place(&self.node).await?;
        // The totals do not include what a transaction has written, so in one the documents are counted one by one.
        let all = match filter_json.trim().is_empty() && exactly.is_none() && place.accounts_are_shown() {
            true => {
                let freshness = (ReadMode::from(options), None, call.deadline);
                let counted = operations::count_all(self.node.as_ref(), (&actor, &collection), freshness).await?;
                call.check_permit()?;
                counted
            }
            false => None,
        };
        let (count, stamp) = if let Some(all) = all {
            all
        } else {
            let (view, stamp) = call.view((&place, &self.node), options, None).await?;
            operations::may_read(self.node.as_ref(), &actor, &view, (&collection, &[]))?;
            let count = move |view: &View| read::count(view, &actor, (&collection, &filter_json));
            (call.search(&self.node, (listening.to(view), &self.searches), count).await?, stamp)
        };
        Ok(Response::new(v1::CountDocumentsResponse { header: Some(read_header(stamp, self.node.id())), count }))
    }

    async fn distinct(self: Arc<Self>, request: Request<v1::DistinctRequest>) -> Answer<v1::DistinctResponse> {
        let mut listening = self.queries.listen(&request, "distinct");
        let (call, actor, request) = open(request).await?;
        let v1::DistinctRequest { read: options, collection, field, filter_json, .. } = request;
        listening.asks(&filter_json, []);
        let place = call.place(&self.node).await?;
        let (view, stamp) = call.view((&place, &self.node), options, None).await?;
        operations::may_read(self.node.as_ref(), &actor, &view, (&collection, &[]))?;
        let distinct = move |view: &View| read::distinct(view, &actor, &collection, (&field, &filter_json));
        let values_json = call.search(&self.node, (listening.to(view), &self.searches), distinct).await?;
        Ok(Response::new(v1::DistinctResponse { header: Some(read_header(stamp, self.node.id())), values_json }))
    }

    async fn update(self: Arc<Self>, request: Request<v1::UpdateRequest>) -> Answer<v1::UpdateResponse> {
        let mut listening = self.queries.listen(&request, "update");
        let (call, actor, mut request) = open(request).await?;
        listening.asks(&request.filter_json, []);
        let attempt = request.attempt.take();
        let collection = request.collection.clone();
        let place = call.place(&self.node).await?;
        let search = self.search(&call).await?;
        let of = (&actor, collection.as_str());
        let modification = request.modification(self.new_id());
        let core = listening.over(&place, &search, call.memory.clone());
        let (revision, modified) = operations::update(&core, call.caller(attempt)?, of, &modification).await?;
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
        let mut listening = self.queries.listen(&request, "find-and-update");
        let (call, actor, mut request) = open(request).await?;
        listening.asks(&request.filter_json, fields(request.sort.clone()));
        let attempt = request.attempt.take();
        let collection = request.collection.clone();
        let v1::Projection { include, exclude } = request.projection.take().unwrap_or_default();
        let place = call.place(&self.node).await?;
        let search = self.search(&call).await?;
        let of = (&actor, collection.as_str());
        let wanted = request.wanted(self.new_id());
        let what = (&wanted, (include.as_slice(), exclude.as_slice()));
        let core = listening.over(&place, &search, call.memory.clone());
        let (revision, modified, document) =
            operations::find_and_update(&core, call.caller(attempt)?, of, what).await?;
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
        let what = (document_json.as_str(), if_revision, upsert);
        let place = call.place(&self.node).await?;
        let of = (&actor, collection.as_str(), id.as_str());
        let revision = operations::replace(&place, call.caller(attempt)?, of, what).await?;
        Ok(written(&self.node, revision))
    }

    async fn delete_documents(
        self: Arc<Self>,
        request: Request<v1::DeleteDocumentsRequest>,
    ) -> Answer<v1::DeleteDocumentsResponse> {
        let mut listening = self.queries.listen(&request, "delete");
        let (call, actor, request) = open(request).await?;
        let v1::DeleteDocumentsRequest { attempt, collection, filter_json, limit, if_revision, .. } = request;
        listening.asks(&filter_json, []);
        let place = call.place(&self.node).await?;
        let search = self.search(&call).await?;
        let of = (&actor, collection.as_str());
        let which = (filter_json.as_str(), limit, if_revision);
        let core = listening.over(&place, &search, call.memory.clone());
        let (revision, deleted) = operations::delete(&core, call.caller(attempt)?, of, which).await?;
        Ok(Response::new(v1::DeleteDocumentsResponse { revision, leader_id: self.node.id(), deleted }))
    }

    async fn grant_access(self: Arc<Self>, request: Request<v1::GrantAccessRequest>) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::GrantAccessRequest { attempt, collection, target_service: service, reason, ttl_ms, .. } = request;
        let permission = permission(request.permission)?;
        let granted_by = String::new();
        let granted_at_ms = 0;
        let grant = Grant { collection, service, permission, reason, granted_by, granted_at_ms, ttl_ms };
        let decide = |view: &View| access::grant(view, &actor, &grant);
        call.change(&self.node, attempt, decide).await
    }

    async fn revoke_access(self: Arc<Self>, request: Request<v1::RevokeAccessRequest>) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let v1::RevokeAccessRequest { attempt, collection, target_service, .. } = request;
        let decide = |view: &View| access::revoke(view, &actor, (&collection, &target_service));
        call.change(&self.node, attempt, decide).await
    }

    async fn list_grants(self: Arc<Self>, request: Request<v1::ListGrantsRequest>) -> Answer<v1::ListGrantsResponse> {
        let (call, actor, request) = open(request).await?;
        let page = PageRequest::from(request.page);
        let list = access::grants(&actor, &request.collection, &page)?;
        call.list(&self.node, request.read, (list.revision(), page.limit), |view| list.read(view)).await
    }

    async fn apply_manifest(
        self: Arc<Self>,
        request: Request<v1::ApplyManifestRequest>,
    ) -> Answer<v1::ApplyManifestResponse> {
        let principal = principal_of(request.extensions());
        let (mut call, request) = Call::open(request).await?;
        let v1::ApplyManifestRequest { attempt, service: named, manifest, strict, dry_run } = request;
        let manifest = Manifest::parse(&manifest, strict)?;
        let actor = call.acts((&principal, &named), Whose::Owner(manifest.service()), Permission::Admin).await?;
        let caller = call.caller(attempt)?;
        let (revision, applied) =
            operations::apply_manifest(self.node.as_ref(), caller, &actor, (&manifest, dry_run)).await?;
        Ok(Response::new((revision, self.node.id(), applied).into()))
    }

    async fn list_access_requests(
        self: Arc<Self>,
        request: Request<v1::ListAccessRequestsRequest>,
    ) -> Answer<v1::ListAccessRequestsResponse> {
        let (call, actor, request) = open(request).await?;
        let page = PageRequest::from(request.page);
        let list = requests::requests(&actor, &request.owner, request.denied, &page)?;
        call.list(&self.node, request.read, (list.revision(), page.limit), |view| list.read(view)).await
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
            permission: asked,
            ttl_ms,
            ..
        } = request;
        let permission = (asked != 0).then(|| permission(asked)).transpose()?;
        let decide =
            |view: &View| requests::decide(view, &actor, (&collection, &target_service), (allow, permission, ttl_ms));
        call.change(&self.node, attempt, decide).await
    }
}
