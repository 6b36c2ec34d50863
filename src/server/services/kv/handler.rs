//! The handlers of the storage contract: the one place where a request becomes a read or a change of the domain.
//!
//! They are generic over the store. A node reaches them after the checks of the [middleware](crate::middleware), an embedded store
//! through [`Handler::in_process`]. They take and return messages as values, and fail with an `Error` instead of a gRPC status,
//! so a call within a process encodes nothing.

use std::mem;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Principal, ReadMode, ReadStamp,
        kv::{Deletion, KeyFilter},
        mesh::{Page, PageRequest},
    },
    proto::{
        ReadResponse,
        convert::{read_header, required},
        kv::{condition, isolation},
        query::{fields, filter, take_notation},
        storage_service::StorageService,
        v1,
    },
};
use meshstore_core::View;
use meshstore_domain::kv::{counter::Increment, expiry, index, namespace, query, read, restore::Restore};
use meshstore_node::Node;
use meshstore_platform::executor::{Executor, Threads};
use tokio::time::Instant;

use super::{
    Storage,
    operations::{self, Freshness},
};
use crate::{
    execution::{
        Core,
        searches::Searches,
        transactions::{CommitOptions, Options, Target, TransactionHost, Transactions},
    },
    middleware::call::{Call, page_header},
};

/// Handles one call of the storage contract on a store of the type `H`.
pub struct Handler<'a, H> {
    call: Call,
    store: &'a H,
    transactions: &'a Transactions,
    searches: &'a Searches,
    /// Runs long searches.
    executor: &'a dyn Executor,
    /// Whether the response stays in this process, and so need not fit into a gRPC message.
    is_in_process: bool,
}

impl<'a> Handler<'a, Node> {
    /// Creates the handler for a call that a node has received.
    pub(super) fn new(service: &'a Storage, call: Call) -> Self {
        let Storage { node, transactions, searches } = service;
        Self { call, store: node, transactions, searches, executor: node.executor(), is_in_process: false }
    }
}

impl<'a, H: TransactionHost> Handler<'a, H> {
    /// Creates the handler for a call from the application that embeds the store, in the interactive transaction with
    /// the given id if there is one. Such a call has all permissions, is not audited, and reserves no memory.
    pub fn in_process(
        store: &'a H,
        transactions: &'a Transactions,
        searches: &'a Searches,
        principal: &Principal,
        transaction: Option<&str>,
        deadline: Instant,
    ) -> Self {
        let call = Call::in_process(principal, transactions, transaction, deadline);
        Self { call, store, transactions, searches, executor: &Threads {}, is_in_process: true }
    }
}

impl<H: TransactionHost> StorageService for Handler<'_, H> {
    async fn get(self, request: v1::StorageGetRequest) -> Result<v1::StorageGetResponse> {
        let v1::StorageGetRequest { read, namespace, key, include_metadata, as_of_revision } = request;
        let (header, entry) =
            self.read(read, |view| read::get_entry(view, &namespace, &key, include_metadata, as_of_revision)).await?;
        Ok(ReadResponse::with_header(header, entry))
    }

    async fn set(self, request: v1::StorageSetRequest) -> Result<v1::StorageSetResponse> {
        let v1::StorageSetRequest { attempt, namespace, set } = request;
        let target = self.call.enter(self.store).await?;
        let sets = vec![required("set", set)?.try_into()?];
        let (revision, results) = operations::set(&target, self.call.caller(attempt)?, &namespace, sets, false).await?;
        let version = results.first().map_or(0, |result| result.version);
        Ok(v1::StorageSetResponse { revision, leader_id: self.store.id(), version })
    }

    async fn delete(self, request: v1::StorageDeleteRequest) -> Result<v1::StorageDeleteResponse> {
        let v1::StorageDeleteRequest { attempt, namespace, key, condition: only_if } = request;
        let target = self.call.enter(self.store).await?;
        let deletions = vec![Deletion { key, condition: condition(only_if)? }];
        let caller = self.call.caller(attempt)?;
        let (revision, results) = operations::delete(&target, caller, &namespace, deletions, false).await?;
        let deleted = results.first().is_some_and(|result| result.deleted);
        Ok(v1::StorageDeleteResponse { revision, leader_id: self.store.id(), deleted })
    }

    async fn has(self, request: v1::StorageHasRequest) -> Result<v1::StorageHasResponse> {
        let (header, exists) =
            self.read(request.read, |view| read::has(view, &request.namespace, &request.key)).await?;
        Ok(ReadResponse::with_header(header, exists))
    }

    async fn increment(self, request: v1::StorageIncrementRequest) -> Result<v1::StorageIncrementResponse> {
        let v1::StorageIncrementRequest { attempt, namespace, key, by_json, ttl_ms } = request;
        let target = self.call.enter(self.store).await?;
        let _turn = self.transactions.key_turns().wait(&namespace, &key, self.call.deadline).await?;
        let increment = Increment { namespace: &namespace, key: &key, by: &by_json, ttl_ms };
        let (revision, value_json) = operations::increment(&target, self.call.caller(attempt)?, &increment).await?;
        Ok(v1::StorageIncrementResponse { revision, leader_id: self.store.id(), value_json })
    }

    async fn get_time_to_live(self, request: v1::StorageTimeToLiveRequest) -> Result<v1::StorageTimeToLiveResponse> {
        let v1::StorageTimeToLiveRequest { read, namespace, keys } = request;
        let (header, found) =
            self.read(read, |view| expiry::remaining(view, &namespace, keys, self.store.log_time_ms())).await?;
        let values = found.into_iter().map(|(key, remaining_ms)| v1::ValueTimeToLive { key, remaining_ms }).collect();
        Ok(v1::StorageTimeToLiveResponse { header: Some(header), values })
    }

    async fn get_many(self, request: v1::StorageGetManyRequest) -> Result<v1::StorageGetManyResponse> {
        let v1::StorageGetManyRequest { read, namespace, keys, include_metadata } = request;
        let (header, values) = self.read(read, |view| read::get_many(view, &namespace, keys, include_metadata)).await?;
        Ok(ReadResponse::with_header(header, values))
    }

    async fn set_many(self, request: v1::StorageSetManyRequest) -> Result<v1::StorageSetManyResponse> {
        let v1::StorageSetManyRequest { attempt, namespace, sets, per_key } = request;
        let target = self.call.enter(self.store).await?;
        let sets = sets.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        let caller = self.call.caller(attempt)?;
        let (revision, results) = operations::set(&target, caller, &namespace, sets, per_key).await?;
        Ok(v1::StorageSetManyResponse { revision, leader_id: self.store.id(), results: fields(results) })
    }

    async fn delete_many(self, mut request: v1::StorageDeleteManyRequest) -> Result<v1::StorageDeleteManyResponse> {
        let v1::StorageDeleteManyRequest { attempt, per_key, .. } = request;
        let namespace = mem::take(&mut request.namespace);
        let target = self.call.enter(self.store).await?;
        let deletions = request.deletions()?;
        let caller = self.call.caller(attempt)?;
        let (revision, results) = operations::delete(&target, caller, &namespace, deletions, per_key).await?;
        Ok(v1::StorageDeleteManyResponse { revision, leader_id: self.store.id(), results: fields(results) })
    }

    async fn list(self, request: v1::StorageListRequest) -> Result<v1::StorageListResponse> {
        let v1::StorageListRequest { read, namespace, pattern, limit, offset, cursor } = request;
        let list = read::list(&namespace, &KeyFilter { pattern, limit, offset, cursor })?;
        let target = self.call.enter(self.store).await?;
        let limit = limit.unwrap_or_default();
        let (header, page) = self.read_page(&target, read, list.revision(), limit, |view| list.read(view)).await?;
        Ok(ReadResponse::with_header(header, page))
    }

    async fn count(self, mut request: v1::StorageCountRequest) -> Result<v1::StorageCountResponse> {
        let notation = take_notation(&mut request.filter)?;
        let v1::StorageCountRequest { read, namespace, .. } = request;
        let filter = filter(request.filter)?;
        let target = self.call.enter(self.store).await?;
        // The totals do not include what a transaction has written, so in one the values are counted one by one.
        let (count, stamp) = if filter.is_empty() && matches!(notation.trim(), "" | "{}") && target.accounts_are_shown()
        {
            let total = operations::count(&target, &namespace, self.freshness(read)).await?;
            self.call.check_permit()?;
            total
        } else {
            let (view, stamp) = self.call.view(&target, read, None).await?;
            (self.search(view, move |view| query::count(view, &namespace, &filter, &notation)).await?, stamp)
        };
        Ok(v1::StorageCountResponse { header: Some(self.header(stamp)), count })
    }

    async fn query(self, mut request: v1::StorageQueryRequest) -> Result<v1::StorageQueryResponse> {
        let v1::StorageQueryRequest { read, limit, explain, .. } = request;
        let namespace = mem::take(&mut request.namespace);
        let notation = take_notation(&mut request.filter)?;
        let search = query::search(&namespace, &request.open()?, &notation)?;
        let target = self.call.enter(self.store).await?;
        let (view, stamp) = self.call.view(&target, read, search.revision()).await?;
        let found = self.search(view.clone(), move |view| search.read(view)).await?;
        let header = self.finish_page(&view, stamp, found.entries.len(), limit.unwrap_or_default(), &found.next_cursor);
        Ok(v1::StorageQueryResponse::new(header, found, explain))
    }

    async fn create_index(self, request: v1::CreateIndexRequest) -> Result<v1::WriteResponse> {
        let v1::CreateIndexRequest { attempt, namespace, name, .. } = request;
        let caller = self.call.caller(attempt)?;
        let revision = operations::create_index(self.store, caller, &namespace, &name, fields(request.fields)).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn drop_index(self, request: v1::DropIndexRequest) -> Result<v1::WriteResponse> {
        let v1::DropIndexRequest { attempt, namespace, name } = request;
        let revision = operations::drop_index(self.store, self.call.caller(attempt)?, &namespace, &name).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn list_indexes(self, request: v1::ListIndexesRequest) -> Result<v1::ListIndexesResponse> {
        let (header, indexes) = self.read(request.read, |view| index::list(view, &request.namespace)).await?;
        Ok(ReadResponse::with_header(header, indexes))
    }

    async fn create_namespace(self, request: v1::CreateNamespaceRequest) -> Result<v1::WriteResponse> {
        let v1::CreateNamespaceRequest { attempt, name, metadata_json, settings } = request;
        let target = self.call.enter(self.store).await?;
        let settings = settings.unwrap_or_default().into();
        let caller = self.call.caller(attempt)?;
        let revision = operations::create_namespace(&target, caller, &name, &metadata_json, settings).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn modify_namespace(self, request: v1::ModifyNamespaceRequest) -> Result<v1::WriteResponse> {
        let target = self.call.enter(self.store).await?;
        let caller = self.call.caller(request.attempt)?;
        let (name, change) = request.open();
        let revision = operations::modify_namespace(&target, caller, &name, change).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn delete_namespace(self, request: v1::DeleteNamespaceRequest) -> Result<v1::WriteResponse> {
        let v1::DeleteNamespaceRequest { attempt, name, recursive } = request;
        let target = self.call.enter(self.store).await?;
        let revision = operations::delete_namespace(&target, self.call.caller(attempt)?, &name, recursive).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn swap_namespaces(self, request: v1::SwapNamespacesRequest) -> Result<v1::WriteResponse> {
        let v1::SwapNamespacesRequest { attempt, name, other } = request;
        let revision = operations::swap_namespaces(self.store, self.call.caller(attempt)?, &name, &other).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn show_namespace(self, request: v1::ShowNamespaceRequest) -> Result<v1::ShowNamespaceResponse> {
        let v1::ShowNamespaceRequest { read, name } = request;
        let target = self.call.enter(self.store).await?;
        let (namespace, stamp) = operations::show_namespace(&target, &name, self.freshness(read)).await?;
        self.call.check_permit()?;
        Ok(v1::ShowNamespaceResponse { header: Some(self.header(stamp)), namespace: Some(namespace.into()) })
    }

    async fn list_namespaces(self, request: v1::ListNamespacesRequest) -> Result<v1::ListNamespacesResponse> {
        let target = self.call.enter(self.store).await?;
        let page = PageRequest::from(request.page);
        let list = namespace::list(&page)?;
        let read_with_sizes = |view: &View| {
            let Page { items, next_cursor, revision } = list.read(view)?;
            Ok(Page { items: operations::with_sizes(&target, items), next_cursor, revision })
        };
        let (header, page) =
            self.read_page(&target, request.read, list.revision(), page.limit, read_with_sizes).await?;
        Ok(ReadResponse::with_header(header, page))
    }

    async fn match_namespaces(self, request: v1::MatchNamespacesRequest) -> Result<v1::MatchNamespacesResponse> {
        let target = self.call.enter(self.store).await?;
        let page_request = PageRequest::from(request.page);
        let list = namespace::matching(&request.pattern, &page_request)?;
        let (view, stamp) = self.call.view(&target, request.read, list.revision()).await?;
        let (page, count) = self.search(view.clone(), move |view| Ok((list.read(view)?, list.count(view)?))).await?;
        Ok(v1::MatchNamespacesResponse {
            header: Some(self.finish_page(&view, stamp, page.items.len(), page_request.limit, &page.next_cursor)),
            namespaces: fields(operations::with_sizes(&target, page.items)),
            next_cursor: page.next_cursor,
            count,
        })
    }

    async fn get_metadata(self, request: v1::GetMetadataRequest) -> Result<v1::GetMetadataResponse> {
        let (header, metadata) =
            self.read(request.read, |view| read::metadata(view, &request.namespace, &request.key)).await?;
        Ok(ReadResponse::with_header(header, metadata))
    }

    async fn set_metadata(self, request: v1::SetMetadataRequest) -> Result<v1::WriteResponse> {
        let v1::SetMetadataRequest {
            attempt,
            namespace,
            key,
            metadata_json: json,
            merge,
            if_attributes_revision: if_revision,
        } = request;
        let target = self.call.enter(self.store).await?;
        let caller = self.call.caller(attempt)?;
        let merge = merge.unwrap_or(true);
        let revision = operations::set_attributes(&target, caller, &namespace, &key, &json, merge, if_revision).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn history(self, request: v1::StorageHistoryRequest) -> Result<v1::StorageHistoryResponse> {
        let v1::StorageHistoryRequest { read, namespace, key, before } = request;
        if self.is_in_process {
            // One response holds all versions, so no revision is kept readable for a further one.
            let read = read.map(|read| v1::ReadOptions { keep: false, ..read });
            let (header, versions) =
                self.read(read, |view| operations::full_history(view, &namespace, &key, before)).await?;
            return Ok(ReadResponse::with_header(header, (versions, None)));
        }
        let (header, versions) = self.read(read, |view| read::history(view, &namespace, &key, before)).await?;
        Ok(ReadResponse::with_header(header, versions))
    }

    async fn restore(self, request: v1::StorageRestoreRequest) -> Result<v1::StorageSetResponse> {
        let v1::StorageRestoreRequest { attempt, namespace, key, as_of_revision, condition: only_if } = request;
        let target = self.call.enter(self.store).await?;
        let caller = self.call.caller(attempt)?;
        let restore =
            Restore { namespace: &namespace, key: &key, revision: as_of_revision, condition: condition(only_if)? };
        let saved = operations::restore(&target, caller, &restore, self.store.log_time_ms()).await?;
        Ok(v1::StorageSetResponse { revision: saved.revision, leader_id: self.store.id(), version: saved.version })
    }

    async fn clear(self, request: v1::StorageClearRequest) -> Result<v1::WriteResponse> {
        let v1::StorageClearRequest { attempt, namespace } = request;
        let rule = "is required; to clear all namespaces, call ClearAll, or upgrade the client";
        let namespace = namespace.ok_or_else(|| Error::invalid("namespace", "", rule))?;
        let target = self.call.enter(self.store).await?;
        let revision = operations::clear(&target, self.call.caller(attempt)?, &namespace).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn clear_all(self, request: v1::StorageClearAllRequest) -> Result<v1::WriteResponse> {
        let target = self.call.enter(self.store).await?;
        let revision = operations::clear_all(&target, self.call.caller(request.attempt)?).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn get_status(self, request: v1::StorageStatusRequest) -> Result<v1::StorageStatusResponse> {
        let target = self.call.enter(self.store).await?;
        let (mut status, stamp) = operations::status(&target, self.freshness(request.read)).await?;
        status.capacity = status.capacity.into_iter().chain(self.store.capacity()).min();
        self.call.check_permit()?;
        Ok(ReadResponse::with_header(self.header(stamp), status))
    }

    async fn begin_transaction(self, request: v1::BeginTransactionRequest) -> Result<v1::BeginTransactionResponse> {
        let options =
            Options { isolation: isolation(request.isolation)?, timeout_ms: request.timeout_ms, is_provisional: false };
        let transaction =
            self.transactions.begin(self.store, &self.call.principal, options, self.call.deadline).await?;
        Ok(v1::BeginTransactionResponse::new(self.store.id(), transaction))
    }

    async fn commit(self, request: v1::CommitTransactionRequest) -> Result<v1::WriteResponse> {
        let v1::CommitTransactionRequest { attempt, transaction, despite_refusals } = request;
        let caller = self.call.caller(attempt)?;
        let options = CommitOptions { despite_refusals, ..CommitOptions::default() };
        let revision = self.transactions.commit_transaction(self.store, caller, &transaction, options).await?;
        Ok(v1::WriteResponse { revision, leader_id: self.store.id() })
    }

    async fn rollback(self, request: v1::RollbackTransactionRequest) -> Result<v1::RollbackTransactionResponse> {
        self.transactions.rollback(self.store, self.call.caller(None)?, &request.transaction).await?;
        Ok(v1::RollbackTransactionResponse {})
    }
}

impl<H: TransactionHost> Handler<'_, H> {
    /// Runs `read` on a view that is as fresh as `options` demand, in the call's transaction if it has one.
    async fn read<T>(
        &self,
        options: Option<v1::ReadOptions>,
        read: impl FnOnce(&View) -> Result<T>,
    ) -> Result<(v1::ReadHeader, T)> {
        let target = self.call.enter(self.store).await?;
        let (view, stamp) = self.call.view(&target, options, None).await?;
        self.call.reserve_response(limits::ANSWER_BYTES).await?;
        Ok((self.header(stamp), read(&view)?))
    }

    /// Reads one page of a list. `revision` is that of the previous pages, if any.
    async fn read_page<T>(
        &self,
        target: &Target<'_, H>,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        limit: u32,
        read: impl FnOnce(&View) -> Result<Page<T>>,
    ) -> Result<(v1::ReadHeader, Page<T>)> {
        let (view, stamp) = self.call.view(target, options, revision).await?;
        self.call.reserve_response(limits::ANSWER_BYTES).await?;
        let page = read(&view)?;
        Ok((self.finish_page(&view, stamp, page.items.len(), limit, &page.next_cursor), page))
    }

    /// Keeps the revision of a page readable if another page follows, and returns the page's header.
    fn finish_page(
        &self,
        view: &View,
        stamp: ReadStamp,
        items: usize,
        limit: u32,
        next_cursor: &str,
    ) -> v1::ReadHeader {
        if !next_cursor.is_empty() {
            self.store.keep_for_pages(view);
        }
        page_header(self.header(stamp), items, limit, next_cursor)
    }

    /// Runs a read that may examine much data, under the scheduler of searches.
    async fn search<T: Send + 'static>(
        &self,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.call.search(self.executor, self.searches, view, search).await
    }

    fn freshness(&self, options: Option<v1::ReadOptions>) -> Freshness {
        let revision = options.and_then(|options| options.revision);
        Freshness { mode: ReadMode::from(options), revision, deadline: self.call.deadline }
    }

    fn header(&self, stamp: ReadStamp) -> v1::ReadHeader {
        read_header(stamp, self.store.id())
    }
}
