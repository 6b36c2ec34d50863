//! The `Storage` service: the storage contract, with its transactions.

mod audited;
pub mod operations;

use std::sync::Arc;

use meshstore_api::{
    Result,
    model::{
        ReadMode,
        kv::{Deletion, KeyFilter},
        mesh::{Page, PageRequest},
    },
    proto::{
        convert::{read_header, required},
        kv::{condition, isolation},
        query::{fields, filter},
        v1,
    },
};
use meshstore_core::View;
use meshstore_domain::kv::{index, namespace, query, read};
use meshstore_node::Node;
use tonic::{Request, Response};

use self::operations::Freshness;
use super::handlers::{self, Answer};
use crate::{
    door::call::{Call, page_header, written},
    execution::{
        Core,
        searches::Searches,
        transactions::{Options, Transactions},
    },
};

/// The `Storage` service.
pub(super) struct Storage {
    node: Arc<Node>,
    transactions: Transactions,
    searches: Searches,
}

impl Storage {
    pub(super) fn new(node: Arc<Node>, transactions: Transactions, searches: Searches) -> Self {
        Self { node, transactions, searches }
    }
}

fn freshness(call: &Call, options: Option<v1::ReadOptions>) -> Freshness {
    let revision = options.and_then(|options| options.revision);
    (ReadMode::from(options), revision, call.deadline)
}

impl handlers::Storage for Storage {
    async fn get(self: Arc<Self>, request: Request<v1::StorageGetRequest>) -> Answer<v1::StorageGetResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::StorageGetRequest { read, namespace, key, include_metadata, as_of_revision } = request;
        let wanted = (include_metadata, as_of_revision);
        call.read(&self.node, read, None, |view| read::get(view, &namespace, &key, wanted)).await
    }

    async fn set(self: Arc<Self>, request: Request<v1::StorageSetRequest>) -> Answer<v1::StorageSetResponse> {
        let (call, v1::StorageSetRequest { attempt, namespace, set }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let sets = vec![required("set", set)?.try_into()?];
        let (revision, results) = operations::set(&place, call.caller(attempt)?, &namespace, (sets, false)).await?;
        let version = results.first().map_or(0, |result| result.version);
        Ok(Response::new(v1::StorageSetResponse { revision, leader_id: self.node.id(), version }))
    }

    async fn delete(self: Arc<Self>, request: Request<v1::StorageDeleteRequest>) -> Answer<v1::StorageDeleteResponse> {
        let (call, request) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let v1::StorageDeleteRequest { attempt, namespace, key, condition: only_if } = request;
        let what = (vec![Deletion { key, condition: condition(only_if)? }], false);
        let (revision, results) = operations::delete(&place, call.caller(attempt)?, &namespace, what).await?;
        let deleted = results.first().is_some_and(|result| result.deleted);
        Ok(Response::new(v1::StorageDeleteResponse { revision, leader_id: self.node.id(), deleted }))
    }

    async fn has(self: Arc<Self>, request: Request<v1::StorageHasRequest>) -> Answer<v1::StorageHasResponse> {
        let (call, v1::StorageHasRequest { read, namespace, key }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| read::has(view, &namespace, &key)).await
    }

    async fn get_many(
        self: Arc<Self>,
        request: Request<v1::StorageGetManyRequest>,
    ) -> Answer<v1::StorageGetManyResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::StorageGetManyRequest { read, namespace, keys, include_metadata } = request;
        call.read(&self.node, read, None, |view| read::get_many(view, &namespace, keys, include_metadata)).await
    }

    async fn set_many(
        self: Arc<Self>,
        request: Request<v1::StorageSetManyRequest>,
    ) -> Answer<v1::StorageSetManyResponse> {
        let (call, v1::StorageSetManyRequest { attempt, namespace, sets, per_key }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let sets = sets.into_iter().map(TryInto::try_into).collect::<Result<Vec<_>>>()?;
        let (revision, results) = operations::set(&place, call.caller(attempt)?, &namespace, (sets, per_key)).await?;
        let results = results.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::StorageSetManyResponse { revision, leader_id: self.node.id(), results }))
    }

    async fn delete_many(
        self: Arc<Self>,
        request: Request<v1::StorageDeleteManyRequest>,
    ) -> Answer<v1::StorageDeleteManyResponse> {
        let (call, request) = Call::open(request).await?;
        let attempt = request.attempt;
        let namespace = request.namespace.clone();
        let per_key = request.per_key;
        let place = call.place(&self.node).await?;
        let what = (request.deletions()?, per_key);
        let (revision, results) = operations::delete(&place, call.caller(attempt)?, &namespace, what).await?;
        let results = results.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::StorageDeleteManyResponse { revision, leader_id: self.node.id(), results }))
    }

    async fn list(self: Arc<Self>, request: Request<v1::StorageListRequest>) -> Answer<v1::StorageListResponse> {
        let (call, request) = Call::open(request).await?;
        let options = request.read;
        let namespace = request.namespace.clone();
        let limit = request.limit.unwrap_or_default();
        let list = read::list(&namespace, &KeyFilter::from(request))?;
        call.list(&self.node, options, (list.revision(), limit), |view| list.read(view)).await
    }

    async fn count(self: Arc<Self>, request: Request<v1::StorageCountRequest>) -> Answer<v1::StorageCountResponse> {
        let (call, v1::StorageCountRequest { read, namespace, filter: sent }) = Call::open(request).await?;
        let filter = filter(sent)?;
        let place = call.place(&self.node).await?;
        // The totals do not include what a transaction has written, so in one the values are counted one by one.
        let (count, stamp) = if filter.is_empty() && place.accounts_are_shown() {
            let counted = operations::count(&place, &namespace, freshness(&call, read)).await?;
            call.check_permit()?;
            counted
        } else {
            let (view, stamp) = call.view((&place, &self.node), read, None).await?;
            let count = move |view: &View| query::count(view, &namespace, &filter);
            (call.search(&self.node, (view, &self.searches), count).await?, stamp)
        };
        Ok(Response::new(v1::StorageCountResponse { header: Some(read_header(stamp, self.node.id())), count }))
    }

    async fn query(self: Arc<Self>, request: Request<v1::StorageQueryRequest>) -> Answer<v1::StorageQueryResponse> {
        let (call, request) = Call::open(request).await?;
        let read = request.read;
        let namespace = request.namespace.clone();
        let explain = request.explain;
        let limit = request.limit.unwrap_or_default();
        let search = query::search(&namespace, &request.open()?)?;
        let place = call.place(&self.node).await?;
        let (view, stamp) = call.view((&place, &self.node), read, search.revision()).await?;
        let read = move |view: &View| search.read(view);
        let found = call.search_page(&self.node, (view, &self.searches), read, |found| &found.next_cursor).await?;
        let header = read_header(stamp, self.node.id());
        let header = page_header(header, (found.entries.len(), limit), &found.next_cursor);
        Ok(Response::new((header, found, explain).into()))
    }

    async fn create_index(self: Arc<Self>, request: Request<v1::CreateIndexRequest>) -> Answer<v1::WriteResponse> {
        let (call, v1::CreateIndexRequest { attempt, namespace, name, fields: of }) = Call::open(request).await?;
        let caller = call.caller(attempt)?;
        let place = (namespace.as_str(), name.as_str());
        Ok(written(&self.node, operations::create_index(self.node.as_ref(), caller, place, fields(of)).await?))
    }

    async fn drop_index(self: Arc<Self>, request: Request<v1::DropIndexRequest>) -> Answer<v1::WriteResponse> {
        let (call, v1::DropIndexRequest { attempt, namespace, name }) = Call::open(request).await?;
        let caller = call.caller(attempt)?;
        let place = (namespace.as_str(), name.as_str());
        Ok(written(&self.node, operations::drop_index(self.node.as_ref(), caller, place).await?))
    }

    async fn list_indexes(
        self: Arc<Self>,
        request: Request<v1::ListIndexesRequest>,
    ) -> Answer<v1::ListIndexesResponse> {
        let (call, v1::ListIndexesRequest { read, namespace }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| index::list(view, &namespace)).await
    }

    async fn create_namespace(
        self: Arc<Self>,
        request: Request<v1::CreateNamespaceRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, request) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let v1::CreateNamespaceRequest { attempt, name, metadata_json, settings } = request;
        let settings = settings.unwrap_or_default().into();
        let caller = call.caller(attempt)?;
        let revision = operations::create_namespace(&place, caller, (&name, &metadata_json), settings).await?;
        Ok(written(&self.node, revision))
    }

    async fn modify_namespace(
        self: Arc<Self>,
        request: Request<v1::ModifyNamespaceRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, mut request) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let caller = call.caller(request.attempt.take())?;
        let (name, change) = request.open();
        Ok(written(&self.node, operations::modify_namespace(&place, caller, &name, change).await?))
    }

    async fn delete_namespace(
        self: Arc<Self>,
        request: Request<v1::DeleteNamespaceRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, v1::DeleteNamespaceRequest { attempt, name, recursive }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let caller = call.caller(attempt)?;
        Ok(written(&self.node, operations::delete_namespace(&place, caller, &name, recursive).await?))
    }

    async fn swap_namespaces(
        self: Arc<Self>,
        request: Request<v1::SwapNamespacesRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, v1::SwapNamespacesRequest { attempt, name, other }) = Call::open(request).await?;
        let caller = call.caller(attempt)?;
        Ok(written(&self.node, operations::swap_namespaces(&*self.node, caller, (&name, &other)).await?))
    }

    async fn show_namespace(
        self: Arc<Self>,
        request: Request<v1::ShowNamespaceRequest>,
    ) -> Answer<v1::ShowNamespaceResponse> {
        let (call, v1::ShowNamespaceRequest { read, name }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let (shown, stamp) = operations::show_namespace(&place, &name, freshness(&call, read)).await?;
        call.check_permit()?;
        let header = Some(read_header(stamp, self.node.id()));
        Ok(Response::new(v1::ShowNamespaceResponse { header, namespace: Some(shown.into()) }))
    }

    async fn list_namespaces(
        self: Arc<Self>,
        request: Request<v1::ListNamespacesRequest>,
    ) -> Answer<v1::ListNamespacesResponse> {
        let (call, v1::ListNamespacesRequest { read, page }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let page = PageRequest::from(page);
        let list = namespace::list(&page)?;
        let measure = |view: &View| {
            let Page { items, next_cursor, revision } = list.read(view)?;
            Ok(Page { items: operations::measured(&place, items), next_cursor, revision })
        };
        call.list_in((&place, &self.node), read, (list.revision(), page.limit), measure).await
    }

    async fn match_namespaces(
        self: Arc<Self>,
        request: Request<v1::MatchNamespacesRequest>,
    ) -> Answer<v1::MatchNamespacesResponse> {
        let (call, v1::MatchNamespacesRequest { read, pattern, page }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let asked = PageRequest::from(page);
        let list = namespace::matching(&pattern, &asked)?;
        let (view, stamp) = call.view((&place, &self.node), read, list.revision()).await?;
        let found = move |view: &View| Ok((list.read(view)?, list.count(view)?));
        let (page, count) =
            call.search_page(&self.node, (view, &self.searches), found, |(page, _)| &page.next_cursor).await?;
        let header = read_header(stamp, self.node.id());
        Ok(Response::new(v1::MatchNamespacesResponse {
            header: Some(page_header(header, (page.items.len(), asked.limit), &page.next_cursor)),
            namespaces: operations::measured(&place, page.items).into_iter().map(Into::into).collect(),
            next_cursor: page.next_cursor,
            count,
        }))
    }

    async fn get_metadata(
        self: Arc<Self>,
        request: Request<v1::GetMetadataRequest>,
    ) -> Answer<v1::GetMetadataResponse> {
        let (call, v1::GetMetadataRequest { read, namespace, key }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| read::metadata(view, &namespace, &key)).await
    }

    async fn set_metadata(self: Arc<Self>, request: Request<v1::SetMetadataRequest>) -> Answer<v1::WriteResponse> {
        let (call, request) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let v1::SetMetadataRequest { attempt, namespace, key, metadata_json, merge, if_attributes_revision } = request;
        let caller = call.caller(attempt)?;
        let how = (merge.unwrap_or(true), if_attributes_revision);
        let value = (namespace.as_str(), key.as_str());
        Ok(written(&self.node, operations::set_attributes(&place, caller, value, &metadata_json, how).await?))
    }

    async fn history(
        self: Arc<Self>,
        request: Request<v1::StorageHistoryRequest>,
    ) -> Answer<v1::StorageHistoryResponse> {
        let (call, v1::StorageHistoryRequest { read, namespace, key, before }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| read::history(view, &namespace, &key, before)).await
    }

    async fn restore(self: Arc<Self>, request: Request<v1::StorageRestoreRequest>) -> Answer<v1::StorageSetResponse> {
        let (call, request) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let v1::StorageRestoreRequest { attempt, namespace, key, as_of_revision, condition: only_if } = request;
        let caller = call.caller(attempt)?;
        let what = (as_of_revision, condition(only_if)?);
        let (revision, version) = operations::restore(&place, caller, (&namespace, &key), what).await?;
        Ok(Response::new(v1::StorageSetResponse { revision, leader_id: self.node.id(), version }))
    }

    async fn clear(self: Arc<Self>, request: Request<v1::StorageClearRequest>) -> Answer<v1::WriteResponse> {
        let (call, v1::StorageClearRequest { attempt, namespace }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let caller = call.caller(attempt)?;
        Ok(written(&self.node, operations::clear(&place, caller, namespace.as_deref()).await?))
    }

    async fn get_status(
        self: Arc<Self>,
        request: Request<v1::StorageStatusRequest>,
    ) -> Answer<v1::StorageStatusResponse> {
        let (call, v1::StorageStatusRequest { read }) = Call::open(request).await?;
        let place = call.place(&self.node).await?;
        let (status, stamp) = operations::status(&place, freshness(&call, read)).await?;
        call.check_permit()?;
        Ok(Response::new((read_header(stamp, self.node.id()), status).into()))
    }

    async fn begin_transaction(
        self: Arc<Self>,
        request: Request<v1::BeginTransactionRequest>,
    ) -> Answer<v1::BeginTransactionResponse> {
        let (call, v1::BeginTransactionRequest { isolation: level, timeout_ms }) = Call::open(request).await?;
        let options = Options { isolation: isolation(level)?, timeout_ms };
        let begun = self.transactions.begin(self.node.as_ref(), &call.principal, options, call.deadline).await?;
        Ok(Response::new((self.node.id(), begun).into()))
    }

    async fn commit(self: Arc<Self>, request: Request<v1::CommitTransactionRequest>) -> Answer<v1::WriteResponse> {
        let (call, request) = Call::open(request).await?;
        let v1::CommitTransactionRequest { attempt, transaction, despite_refusals } = request;
        let caller = call.caller(attempt)?;
        let which = (transaction.as_str(), despite_refusals);
        Ok(written(&self.node, self.transactions.commit(self.node.as_ref(), caller, which).await?))
    }

    async fn rollback(
        self: Arc<Self>,
        request: Request<v1::RollbackTransactionRequest>,
    ) -> Answer<v1::RollbackTransactionResponse> {
        let (call, v1::RollbackTransactionRequest { transaction }) = Call::open(request).await?;
        self.transactions.rollback(self.node.as_ref(), call.caller(None)?, &transaction).await?;
        Ok(Response::new(v1::RollbackTransactionResponse {}))
    }
}
