//! The handlers of the calls for collections and their documents, for nodes and embedded stores alike.
//!
//! The handlers that search all follow the same steps: enter the call's transaction, wait for the search scheduler,
//! stay within the call's memory, and report to the [query statistics](super::query_stats).

use meshstore_api::{
    Result, limits,
    model::{
        ReadMode,
        document::{AggregatedPage, NewDocument},
        mesh::{Page, PageRequest},
        query::SortField,
    },
    proto::{ReadResponse, convert::read_header, query::fields, v1},
};
use meshstore_core::View;
use meshstore_domain::documents::{
    access::Actor,
    aggregate::Aggregation,
    collection, read,
    write::{self, Replacement},
};
use meshstore_platform::executor::Executor;
use tokio::time::Instant;

use super::{
    operations::{self, UpdateKind},
    query_stats::{PlanSink, QueryRecorder},
};
use crate::{
    execution::{
        Core, Decision, DependsOn, change,
        intercept::{Intercepted, Interceptor},
        searches::{Purpose, Search, Searches},
        transactions::{Target, TransactionHost},
    },
    middleware::{
        call::{Call, page_header},
        load_limits::{Memory, Part},
    },
};

/// The memory that a filtered write needs while it is decided: the matching documents, and the transaction.
const DECISION_BYTES: usize = write::CHANGED_BYTES + limits::TRANSACTION_BYTES;

/// Handles one call on a store of the type `H`.
pub(super) struct Handler<'a, H> {
    pub(super) call: Call,
    pub(super) actor: Actor,
    pub(super) store: &'a H,
    pub(super) searches: &'a Searches,
    /// Runs long searches.
    pub(super) executor: &'a dyn Executor,
    /// `None` if the call does not search, or the store keeps no statistics.
    pub(super) recorder: Option<QueryRecorder>,
}

/// The store for a filtered write: its views report their query plans, are read in time slices, and have memory
/// reserved.
type ChangeStore<'a, H> = Intercepted<Intercepted<Intercepted<Target<'a, H>, PlanSink>, Search>, DecisionMemory>;

/// Invokes a macro with a line `name(Request) -> Response, "Method", operation;` for each call of the [`Handler`]. The operation is
/// its name in the query statistics, if it searches.
macro_rules! with_document_calls {
    ($callback:ident) => {
        $callback! {
            request_collection(RequestCollectionRequest) -> RequestCollectionResponse, "RequestCollection", None;
            drop_collection(DropCollectionRequest) -> WriteResponse, "DropCollection", None;
            show_collection(ShowCollectionRequest) -> ShowCollectionResponse, "ShowCollection", None;
            list_collections(ListCollectionsRequest) -> ListCollectionsResponse, "ListCollections", None;
            insert(InsertRequest) -> InsertResponse, "Insert", None;
            get_document(GetDocumentRequest) -> GetDocumentResponse, "GetDocument", None;
            replace(ReplaceRequest) -> WriteResponse, "Replace", None;
            find(FindRequest) -> FindResponse, "Find", Some("find");
            count_documents(CountDocumentsRequest) -> CountDocumentsResponse, "CountDocuments", Some("count");
            distinct(DistinctRequest) -> DistinctResponse, "Distinct", Some("distinct");
            aggregate(AggregateRequest) -> AggregateResponse, "Aggregate", Some("aggregate");
            update(UpdateRequest) -> UpdateResponse, "Update", Some("update");
            find_and_update(FindAndUpdateRequest) -> FindAndUpdateResponse, "FindAndUpdate", Some("find-and-update");
            delete_documents(DeleteDocumentsRequest) -> DeleteDocumentsResponse, "DeleteDocuments", Some("delete");
        }
    };
}
pub(super) use with_document_calls;

impl<'a, H: TransactionHost> Handler<'a, H> {
    pub(super) async fn request_collection(
        self,
        mut request: v1::RequestCollectionRequest,
    ) -> Result<v1::RequestCollectionResponse> {
        let caller = self.call.caller(request.attempt.take())?;
        let exactly = request.exactly;
        let name = request.collection.clone();
        let declaration = request.declaration()?;
        let (revision, declared) =
            operations::declare(self.store, caller, &self.actor, &name, &declaration, exactly).await?;
        let collection::Declared { name: collection_id, created, changed, added_indexes, dropped_indexes } = declared;
        let leader_id = self.store.id();
        Ok(v1::RequestCollectionResponse {
            revision,
            leader_id,
            collection_id,
            created,
            changed,
            added_indexes,
            dropped_indexes,
        })
    }

    pub(super) async fn drop_collection(self, request: v1::DropCollectionRequest) -> Result<v1::WriteResponse> {
        let decide = |view: &View| {
            Ok(Decision { write: Some(collection::drop(view, &self.actor, &request.collection)?), found: () })
        };
        let revision = change(self.store, self.call.caller(request.attempt)?, DependsOn::View, decide).await?.revision;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    pub(super) async fn show_collection(
        self,
        request: v1::ShowCollectionRequest,
    ) -> Result<v1::ShowCollectionResponse> {
        let (view, stamp) = self.call.view(self.store, request.read, None).await?;
        let actor = self.actor.clone();
        let found = self.search(view, move |view| collection::show(view, &actor, &request.collection)).await?;
        let collection = operations::with_sizes(self.store, vec![found]).pop().map(Into::into);
        Ok(v1::ShowCollectionResponse { header: Some(read_header(stamp, self.store.id())), collection })
    }

    pub(super) async fn list_collections(
        self,
        request: v1::ListCollectionsRequest,
    ) -> Result<v1::ListCollectionsResponse> {
        let page_request = PageRequest::from(request.page);
        let list = collection::list(&self.actor, &request.owner, &page_request)?;
        let (view, stamp) = self.call.view(self.store, request.read, list.revision()).await?;
        let Page { items, next_cursor, revision } = self.search(view.clone(), move |view| list.read(view)).await?;
        self.keep_for_next_page(&view, &next_cursor);
        let header = page_header(read_header(stamp, self.store.id()), items.len(), page_request.limit, &next_cursor);
        Ok(ReadResponse::with_header(
            header,
            Page { items: operations::with_sizes(self.store, items), next_cursor, revision },
        ))
    }

    pub(super) async fn insert(self, request: v1::InsertRequest) -> Result<v1::InsertResponse> {
        let v1::InsertRequest { attempt, collection, documents_json, each, .. } = request;
        let documents: Vec<_> =
            documents_json.into_iter().map(|json| NewDocument { json, id: self.new_id() }).collect();
        let target = self.call.enter(self.store).await?;
        let actor = operations::stamp(self.store, self.actor);
        let (revision, results) =
            operations::insert(&target, self.call.caller(attempt)?, &actor, &collection, &documents, each).await?;
        Ok(v1::InsertResponse { revision, leader_id: self.store.id(), results: fields(results) })
    }

    pub(super) async fn get_document(self, request: v1::GetDocumentRequest) -> Result<v1::GetDocumentResponse> {
        let v1::GetDocumentRequest { read, collection, id, projection, .. } = request;
        let v1::Projection { include, exclude } = projection.unwrap_or_default();
        let target = self.call.enter(self.store).await?;
        let (view, stamp) = self.call.view(&target, read, None).await?;
        self.call.reserve_response(limits::ANSWER_BYTES).await?;
        let document = read::get_document(&view, &self.actor, &collection, &id, &include, &exclude)?;
        self.recheck_access(&view, &collection, &[])?;
        Ok(v1::GetDocumentResponse {
            header: Some(read_header(stamp, self.store.id())),
            document: Some(document.into()),
            typed_fields: fields(read::typed_fields(&view, &self.actor, &collection, &[])?),
        })
    }

    pub(super) async fn replace(self, request: v1::ReplaceRequest) -> Result<v1::WriteResponse> {
        let v1::ReplaceRequest { attempt, collection, id, document_json, upsert, if_revision, .. } = request;
        let replacement = Replacement { id: &id, document: &document_json, if_revision, upsert };
        let target = self.call.enter(self.store).await?;
        let actor = operations::stamp(self.store, self.actor);
        let revision =
            operations::replace(&target, self.call.caller(attempt)?, &actor, &collection, &replacement).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    pub(super) async fn find(mut self, request: v1::FindRequest) -> Result<v1::FindResponse> {
        let v1::FindRequest { read, explain, .. } = request;
        let collection = request.collection.clone();
        let query = request.query();
        self.record(&query.filter, query.sort.clone());
        let search = read::search(&self.actor, &collection, &query)?;
        let target = self.call.enter(self.store).await?;
        let (header, view) = self.view(&target, read, search.revision(), &collection, &query.related).await?;
        let found = self.search(view.clone(), move |view| search.read(view)).await?;
        self.keep_for_next_page(&view, &found.next_cursor);
        let header = page_header(header, found.documents.len(), query.limit.unwrap_or_default(), &found.next_cursor);
        let typed_fields = fields(read::typed_fields(&view, &self.actor, &collection, &query.related)?);
        Ok(v1::FindResponse { typed_fields, ..v1::FindResponse::new(header, found, explain) })
    }

    pub(super) async fn count_documents(
        mut self,
        request: v1::CountDocumentsRequest,
    ) -> Result<v1::CountDocumentsResponse> {
        let v1::CountDocumentsRequest { read, collection, filter_json: filter, .. } = request;
        self.record(&filter, vec![]);
        let target = self.call.enter(self.store).await?;
        let reads_newest = read.is_none_or(|options| options.revision.is_none());
        // The totals do not include what a transaction has written, so in one the documents are counted one by one.
        if matches!(filter.trim(), "" | "{}") && reads_newest && target.accounts_are_shown() {
            let mode = ReadMode::from(read);
            let total =
                operations::count_all(self.store, &self.actor, &collection, mode, None, self.call.deadline).await?;
            self.call.check_permit()?;
            if let Some((count, stamp)) = total {
                return Ok(v1::CountDocumentsResponse { header: Some(read_header(stamp, self.store.id())), count });
            }
        }
        let (header, view) = self.view(&target, read, None, &collection, &[]).await?;
        let actor = self.actor.clone();
        let count = self.search(view, move |view| read::count_documents(view, &actor, &collection, &filter)).await?;
        Ok(v1::CountDocumentsResponse { header: Some(header), count })
    }

    pub(super) async fn distinct(mut self, request: v1::DistinctRequest) -> Result<v1::DistinctResponse> {
        let v1::DistinctRequest { read, collection, field, filter_json: filter, .. } = request;
        self.record(&filter, vec![]);
        let target = self.call.enter(self.store).await?;
        let (header, view) = self.view(&target, read, None, &collection, &[]).await?;
        let actor = self.actor.clone();
        let distinct = move |view: &View| {
            let values_json = read::distinct_values(view, &actor, &collection, &field, &filter)?;
            let typed_fields = fields(read::typed_fields_within(view, &actor, &collection, &field)?);
            Ok(v1::DistinctResponse { header: Some(header), values_json, typed_fields })
        };
        self.search(view, distinct).await
    }

    pub(super) async fn aggregate(mut self, request: v1::AggregateRequest) -> Result<v1::AggregateResponse> {
        let v1::AggregateRequest { read, collection, pipeline_json, cursor, explain, .. } = request;
        let aggregation = Aggregation::new(&self.actor, &collection, pipeline_json, &cursor)?;
        self.record(aggregation.filter(), vec![]);
        let target = self.call.enter(self.store).await?;
        let (header, view) = self.view(&target, read, aggregation.revision(), &collection, &[]).await?;
        let run = move |view: &View| aggregation.read(view);
        let AggregatedPage { documents, next_cursor, explanation, typed_fields } =
            self.call.search_within(limits::AGGREGATION_BYTES, self.executor, self.searches, view.clone(), run).await?;
        self.keep_for_next_page(&view, &next_cursor);
        Ok(v1::AggregateResponse {
            header: Some(header),
            documents_json: documents,
            next_cursor,
            explanation: explain.then(|| explanation.into()),
            typed_fields: fields(typed_fields),
        })
    }

    pub(super) async fn update(mut self, mut request: v1::UpdateRequest) -> Result<v1::UpdateResponse> {
        self.record(&request.filter_json, vec![]);
        let attempt = request.attempt.take();
        let collection = request.collection.clone();
        let store = self.begin_change().await?;
        let replacement = std::mem::take(&mut request.replacement_json);
        let kind = if replacement.is_empty() { UpdateKind::Modify } else { UpdateKind::Replace(&replacement) };
        let modification = request.modification(self.new_id());
        let actor = operations::stamp(self.store, self.actor);
        let caller = self.call.caller(attempt)?;
        let (revision, modified) = operations::update(&store, caller, &actor, &collection, &modification, kind).await?;
        Ok(v1::UpdateResponse {
            revision,
            leader_id: self.store.id(),
            matched: modified.matched,
            modified: modified.modified,
            upserted_id: modified.upserted_id,
        })
    }

    pub(super) async fn find_and_update(
        mut self,
        mut request: v1::FindAndUpdateRequest,
    ) -> Result<v1::FindAndUpdateResponse> {
        self.record(&request.filter_json, fields(request.sort.clone()));
        let attempt = request.attempt.take();
        let collection = request.collection.clone();
        let v1::Projection { include, exclude } = request.projection.take().unwrap_or_default();
        let store = self.begin_change().await?;
        let update = request.into_update(self.new_id());
        let actor = operations::stamp(self.store, self.actor);
        let caller = self.call.caller(attempt)?;
        let (revision, modified, document) =
            operations::find_and_update(&store, caller, &actor, &collection, &update, &include, &exclude).await?;
        // The change is made, so the call must not fail if the collection has been dropped since.
        let typed_fields = self.store.local_view().and_then(|view| read::typed_fields(&view, &actor, &collection, &[]));
        Ok(v1::FindAndUpdateResponse {
            revision,
            leader_id: self.store.id(),
            document: document.map(Into::into),
            matched: modified.matched,
            upserted_id: modified.upserted_id,
            typed_fields: fields(typed_fields.unwrap_or_default()),
        })
    }

    pub(super) async fn delete_documents(
        mut self,
        request: v1::DeleteDocumentsRequest,
    ) -> Result<v1::DeleteDocumentsResponse> {
        let v1::DeleteDocumentsRequest { attempt, collection, filter_json, limit, if_revision, .. } = request;
        self.record(&filter_json, vec![]);
        let store = self.begin_change().await?;
        let caller = self.call.caller(attempt)?;
        let (revision, deleted) =
            operations::delete(&store, caller, &self.actor, &collection, &filter_json, limit, if_revision).await?;
        Ok(v1::DeleteDocumentsResponse { revision, leader_id: self.store.id(), deleted })
    }

    /// An id for a document without one, greater than all ids that were generated before.
    fn new_id(&self) -> String {
        let (ms, random) = self.store.next_id_parts();
        ulid::Ulid::from_parts(ms, random).to_string()
    }

    fn record(&mut self, filter: &str, sort: Vec<SortField>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.set_query(filter, sort);
        }
    }

    fn plan_sink(&self) -> PlanSink {
        self.recorder.as_ref().map(QueryRecorder::plan_sink).unwrap_or_default()
    }

    /// Opens the view to search.
    async fn view(
        &self,
        target: &Target<'_, H>,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        collection: &str,
        related: &[String],
    ) -> Result<(v1::ReadHeader, View)> {
        let (view, stamp) = self.call.view(target, options, revision).await?;
        self.recheck_access(&view, collection, related)?;
        Ok((read_header(stamp, self.store.id()), self.plan_sink().wrap_view(view)))
    }

    /// Checks that the actor may still read the collection, and the collections that the `related` fields refer to.
    fn recheck_access(&self, view: &View, collection: &str, related: &[String]) -> Result<()> {
        // The layer checks the permissions in its own view, which is enough if that shows the newest committed state.
        if view.is_uncommitted() || view.revision() != self.store.revision() {
            operations::may_read(self.store, &self.actor, view, collection, related)?;
        }
        Ok(())
    }

    async fn search<T: Send + 'static>(
        &self,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.call.search(self.executor, self.searches, view, search).await
    }

    fn keep_for_next_page(&self, view: &View, next_cursor: &str) {
        if !next_cursor.is_empty() {
            self.store.keep_for_pages(view);
        }
    }

    /// Waits for the transaction, for a turn to search, and for the memory of the first decision, in this order.
    async fn begin_change(&self) -> Result<ChangeStore<'a, H>> {
        let call = &self.call;
        let target = call.enter(self.store).await?;
        let search = self.searches.begin(Purpose::Change, &call.principal, call.deadline).await?;
        call.reserve_response(DECISION_BYTES).await?;
        let store = Intercepted::new(target, self.plan_sink());
        let store = Intercepted::new(store, search);
        Ok(Intercepted::new(store, DecisionMemory(call.memory.clone())))
    }
}

/// Shrinks the reservation to the size of a transaction while the write is replicated, and reserves [`DECISION_BYTES`]
/// again if the decision is repeated.
struct DecisionMemory(Memory);

impl Interceptor for DecisionMemory {
    async fn before_read(&self, deadline: Instant) -> Result<()> {
        self.0.reserve_by(Part::Response, DECISION_BYTES, deadline).await
    }

    fn before_propose(&self) {
        self.0.count(Part::Response, limits::TRANSACTION_BYTES);
    }
}
