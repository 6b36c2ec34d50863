//! Runs the calls that search documents by a filter.
//!
//! They share their steps: enter the call's transaction, take turns with other searches, stay within the call's memory, and report to
//! the [query statistics](super::query_stats).

use meshstore_api::{
    Result, limits,
    model::{
        ReadMode,
        document::{Document, DocumentQuery, FoundDocuments, Modified},
    },
    proto::{convert::read_header, query::fields, v1},
};
use meshstore_core::View;
use meshstore_domain::documents::{access::Actor, read, write};
use meshstore_node::Node;
use tokio::time::Instant;
use tonic::Request;

use super::{
    Broker, actor, operations,
    query_stats::{PlanSink, QueryRecorder},
};
use crate::{
    door::{
        call::{Call, page_header},
        load_limits::{Memory, Part},
        required_permissions::{CollectionRequest, RequiredPermissions},
    },
    execution::{
        Core,
        intercept::{Intercepted, Interceptor},
        searches::{Purpose, Search},
        transactions::Target,
    },
};

/// The memory that a change by a filter takes while it is decided: the documents that match, and the transaction.
const DECISION_BYTES: usize = write::CHANGED_BYTES + limits::TRANSACTION_BYTES;

/// A call that searches a collection.
pub(super) struct QueryCall<'b> {
    broker: &'b Broker,
    call: Call,
    actor: Actor,
    recorder: QueryRecorder,
}

/// The store for a change by a filter: its views report their plans, are read in time slices, and have memory reserved.
type ChangeStore<'b> = Intercepted<Intercepted<Intercepted<Target<'b, Node>, PlanSink>, Search>, DecisionMemory>;

impl<'b> QueryCall<'b> {
    /// Opens a request, and starts to time it as `operation`. Errors: `InvalidArgument`; `PermissionDenied`.
    pub(super) async fn open<T: RequiredPermissions + CollectionRequest>(
        broker: &'b Broker,
        request: Request<T>,
        operation: &'static str,
    ) -> Result<(Self, T)> {
        let recorder = broker.queries.recorder(&request, operation);
        let (call, actor, request) = actor::open(request).await?;
        Ok((Self { broker, call, actor, recorder }, request))
    }

    /// Finds one page of documents.
    pub(super) async fn find(
        mut self,
        options: Option<v1::ReadOptions>,
        collection: &str,
        query: &DocumentQuery,
    ) -> Result<(v1::ReadHeader, FoundDocuments)> {
        let Broker { node, searches, .. } = self.broker;
        self.recorder.set_query(&query.filter, query.sort.clone());
        let search = read::search(&self.actor, collection, query)?;
        let target = self.call.enter(node.as_ref()).await?;
        let (header, view) = self.view(&target, options, search.revision(), collection, &query.related).await?;
        let read = move |view: &View| search.read(view);
        let found = self.call.search_page(node, searches, view, read, |found| &found.next_cursor).await?;
        Ok((page_header(header, found.documents.len(), query.limit.unwrap_or_default(), &found.next_cursor), found))
    }

    /// Counts the documents that match.
    pub(super) async fn count(
        mut self,
        options: Option<v1::ReadOptions>,
        collection: String,
        filter: String,
    ) -> Result<(v1::ReadHeader, u64)> {
        let Broker { node, searches, .. } = self.broker;
        self.recorder.set_query(&filter, []);
        let target = self.call.enter(node.as_ref()).await?;
        let reads_newest = options.is_none_or(|options| options.revision.is_none());
        // The totals do not include what a transaction has written, so in one the documents are counted one by one.
        if matches!(filter.trim(), "" | "{}") && reads_newest && target.accounts_are_shown() {
            let mode = ReadMode::from(options);
            let total =
                operations::count_all(node.as_ref(), &self.actor, &collection, mode, None, self.call.deadline).await?;
            self.call.check_permit()?;
            if let Some((count, stamp)) = total {
                return Ok((read_header(stamp, node.id()), count));
            }
        }
        let (header, view) = self.view(&target, options, None, &collection, &[]).await?;
        let actor = self.actor;
        let count = move |view: &View| read::count_documents(view, &actor, &collection, &filter);
        Ok((header, self.call.search(node.executor(), searches, view, count).await?))
    }

    /// The distinct values of a field among the documents that match, as JSON.
    pub(super) async fn distinct(
        mut self,
        options: Option<v1::ReadOptions>,
        collection: String,
        field: String,
        filter: String,
    ) -> Result<(v1::ReadHeader, Vec<String>)> {
        let Broker { node, searches, .. } = self.broker;
        self.recorder.set_query(&filter, []);
        let target = self.call.enter(node.as_ref()).await?;
        let (header, view) = self.view(&target, options, None, &collection, &[]).await?;
        let actor = self.actor;
        let distinct = move |view: &View| read::distinct_values(view, &actor, &collection, &field, &filter);
        Ok((header, self.call.search(node.executor(), searches, view, distinct).await?))
    }

    /// Updates the documents that match. Returns the revision and the counts.
    pub(super) async fn update(mut self, mut request: v1::UpdateRequest) -> Result<(u64, Modified)> {
        self.recorder.set_query(&request.filter_json, []);
        let attempt = request.attempt.take();
        let collection = request.collection.clone();
        let store = self.begin_change().await?;
        let modification = request.modification(self.broker.new_id());
        operations::update(&store, self.call.caller(attempt)?, &self.actor, &collection, &modification).await
    }

    /// Updates the first document that matches. Returns the revision, the counts and the document.
    pub(super) async fn find_and_update(
        mut self,
        mut request: v1::FindAndUpdateRequest,
    ) -> Result<(u64, Modified, Option<Document>)> {
        self.recorder.set_query(&request.filter_json, fields(request.sort.clone()));
        let attempt = request.attempt.take();
        let collection = request.collection.clone();
        let v1::Projection { include, exclude } = request.projection.take().unwrap_or_default();
        let store = self.begin_change().await?;
        let update = request.into_update(self.broker.new_id());
        let caller = self.call.caller(attempt)?;
        operations::find_and_update(&store, caller, &self.actor, &collection, &update, &include, &exclude).await
    }

    /// Deletes the documents that match. Returns the revision and their number.
    pub(super) async fn delete(mut self, request: v1::DeleteDocumentsRequest) -> Result<(u64, u64)> {
        let v1::DeleteDocumentsRequest { attempt, collection, filter_json, limit, if_revision, .. } = request;
        self.recorder.set_query(&filter_json, []);
        let store = self.begin_change().await?;
        let caller = self.call.caller(attempt)?;
        operations::delete(&store, caller, &self.actor, &collection, &filter_json, limit, if_revision).await
    }

    /// Opens the view to search, if the actor may still read the collection and those behind the `related` fields.
    async fn view(
        &self,
        target: &Target<'_, Node>,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        collection: &str,
        related: &[String],
    ) -> Result<(v1::ReadHeader, View)> {
        let node = self.broker.node.as_ref();
        let (view, stamp) = self.call.view(target, options, revision).await?;
        // The search checks the permissions in its own view, which is enough if that shows the newest committed state.
        if view.is_uncommitted() || view.revision() != node.revision() {
            operations::may_read(node, &self.actor, &view, collection, related)?;
        }
        Ok((read_header(stamp, node.id()), self.recorder.plan_sink().wrap_view(view)))
    }

    /// Waits for the transaction, for a turn to search, and for the memory of the first decision, in this order.
    async fn begin_change(&self) -> Result<ChangeStore<'b>> {
        let call = &self.call;
        let target = call.enter(self.broker.node.as_ref()).await?;
        let search = self.broker.searches.begin(Purpose::Change, &call.principal, call.deadline).await?;
        call.reserve_answer(DECISION_BYTES).await?;
        let store = Intercepted::new(target, self.recorder.plan_sink());
        let store = Intercepted::new(store, search);
        Ok(Intercepted::new(store, DecisionMemory(call.memory.clone())))
    }
}

/// Holds only the transaction while that is replicated, and [`DECISION_BYTES`] again if the change is decided anew.
struct DecisionMemory(Memory);

impl Interceptor for DecisionMemory {
    async fn before_read(&self, deadline: Instant) -> Result<()> {
        self.0.reserve_by(Part::Answer, DECISION_BYTES, deadline).await
    }

    fn before_propose(&self) {
        self.0.count(Part::Answer, limits::TRANSACTION_BYTES);
    }
}
