//! The one implementation of [`Storage`]: each call becomes a request of the gRPC service `Storage`, which a [`Transport`]
//! delivers to the server's handlers.
//!
//! [`Remote`](super::Remote) sends the request to a cluster. A store in the process passes it to the same handlers as a value,
//! without encoding it. So a backend has no code for individual calls, and cannot give one a meaning of its own.

use std::{collections::BTreeMap, time::Duration};

use meshstore_api::{
    Error, Result, limits,
    model::{kv::Set, millis},
    proto::{convert::expected, query::fields, storage_service::StorageRequest, v1},
};

use super::{
    DeleteResult, Deletion, Entry, Expiring, Filter, Found, Index, Metadata, Namespace, NamespaceChange, Page,
    PageRequest, Saved, SetResult, SortField, Storage, StorageStatus, TransactionStart, Value, Version, async_trait,
    options::*,
};
use crate::{Client, pages};

/// Delivers requests to the handlers of the storage contract. Every transport is a [`Storage`].
///
/// Beginning and ending a transaction have methods of their own, because the caller's side keeps state for them.
pub trait Transport: Send + Sync + 'static {
    /// Whether acknowledged writes survive the end of the process.
    fn is_durable(&self) -> bool;

    /// The client that makes the calls, if they go to a cluster. Written values are attached to its lease, if it has one.
    fn remote_client(&self) -> Option<&Client> {
        None
    }

    /// Makes a call, in the given transaction if there is one. A write that fails in a transaction is remembered for the commit.
    ///
    /// The transport chooses the read mode and the session: a request sets only `read.revision` and `read.keep`.
    fn call<R: StorageRequest>(
        &self,
        transaction: Option<&str>,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> + Send;

    /// Begins a transaction.
    fn open_transaction(
        &self,
        request: v1::BeginTransactionRequest,
    ) -> impl Future<Output = Result<v1::BeginTransactionResponse>> + Send;

    /// Commits a transaction, and returns its revision. After a failed write it rolls back instead, unless `despite_failures`.
    fn commit_transaction(&self, id: &str, despite_failures: bool) -> impl Future<Output = Result<u64>> + Send;

    /// Rolls a transaction back.
    fn roll_back_transaction(&self, id: &str) -> impl Future<Output = Result<()>> + Send;
}

#[async_trait]
impl<T: Transport> Storage for T {
    fn properties(&self) -> Properties {
        Properties {
            supports_transactions: true,
            supports_query: true,
            supports_indexes: true,
            supports_metadata: true,
            is_durable: self.is_durable(),
        }
    }

    fn cluster(&self) -> Option<&Client> {
        self.remote_client()
    }

    async fn get(&self, key: &str, options: GetOptions) -> Result<Entry> {
        let GetOptions { namespace, include_metadata, as_of_revision, transaction } = options;
        let request =
            v1::StorageGetRequest { read: None, namespace, key: key.into(), include_metadata, as_of_revision };
        expected("entry", self.call(transaction.as_deref(), request).await?.entry)?.try_into()
    }

    async fn set(&self, key: &str, value: Value, mut options: SetOptions) -> Result<Saved> {
        let transaction = options.transaction.take();
        let (namespace, set) = options.set(key, value);
        let request = v1::StorageSetRequest { attempt: None, namespace, set: Some(set_value(self, set, None)) };
        Ok(self.call(transaction.as_deref(), request).await?.into())
    }

    async fn delete(&self, key: &str, options: DeleteOptions) -> Result<bool> {
        let DeleteOptions { namespace, condition, transaction } = options;
        let condition = condition.map(Into::into);
        let request = v1::StorageDeleteRequest { attempt: None, namespace, key: key.into(), condition };
        Ok(self.call(transaction.as_deref(), request).await?.deleted)
    }

    async fn has(&self, key: &str, options: HasOptions) -> Result<bool> {
        let HasOptions { namespace, transaction } = options;
        let request = v1::StorageHasRequest { read: None, namespace, key: key.into() };
        Ok(self.call(transaction.as_deref(), request).await?.exists)
    }

    async fn get_many(&self, keys: Vec<String>, options: GetManyOptions) -> Result<(Vec<Entry>, Vec<String>)> {
        let GetManyOptions { namespace, include_metadata, revision, transaction } = options;
        let read = revision.is_some().then(|| keep_readable(revision));
        let request = v1::StorageGetManyRequest { read, namespace, keys, include_metadata };
        let response = self.call(transaction.as_deref(), request).await?;
        let entries = response.entries.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok((entries, response.missing))
    }

    async fn set_many(&self, entries: Vec<SetEntry>, options: SetManyOptions) -> Result<Vec<SetResult>> {
        self.set_expiring(entries.into_iter().map(Expiring::never).collect(), options).await
    }

    async fn set_expiring(&self, entries: Vec<Expiring<SetEntry>>, options: SetManyOptions) -> Result<Vec<SetResult>> {
        let sets = entries.into_iter().map(|entry| set_value(self, options.set(entry.write), entry.ttl)).collect();
        let SetManyOptions { namespace, per_key, transaction, .. } = options;
        let request = v1::StorageSetManyRequest { attempt: None, namespace, sets, per_key };
        Ok(fields(self.call(transaction.as_deref(), request).await?.results))
    }

    async fn time_to_live(&self, keys: Vec<String>, options: TimeToLiveOptions) -> Result<BTreeMap<String, Duration>> {
        let TimeToLiveOptions { namespace, revision, transaction } = options;
        let read = revision.is_some().then(|| keep_readable(revision));
        let response =
            self.call(transaction.as_deref(), v1::StorageTimeToLiveRequest { read, namespace, keys }).await?;
        let expiring = response.values.into_iter().filter(|value| value.remaining_ms > 0);
        Ok(expiring.map(|value| (value.key, Duration::from_millis(value.remaining_ms))).collect())
    }

    async fn increment(&self, key: &str, by: &str, options: IncrementOptions) -> Result<Value> {
        let IncrementOptions { namespace, ttl, transaction } = options;
        let request = v1::StorageIncrementRequest {
            attempt: None,
            namespace,
            key: key.into(),
            by_json: by.into(),
            ttl_ms: ttl_ms(ttl),
        };
        Ok(Value::Json(self.call(transaction.as_deref(), request).await?.value_json))
    }

    async fn delete_many(&self, deletions: Vec<Deletion>, options: DeleteManyOptions) -> Result<Vec<DeleteResult>> {
        let DeleteManyOptions { namespace, per_key, transaction } = options;
        // A request has a condition for each key, or none at all.
        let mut conditions = Vec::new();
        if deletions.iter().any(|deletion| deletion.condition.is_some()) {
            conditions.extend(
                deletions.iter().map(|deletion| deletion.condition.map(v1::WriteCondition::from).unwrap_or_default()),
            );
        }
        let keys = deletions.into_iter().map(|deletion| deletion.key).collect();
        let request = v1::StorageDeleteManyRequest { attempt: None, namespace, keys, conditions, per_key };
        Ok(fields(self.call(transaction.as_deref(), request).await?.results))
    }

    async fn list(&self, options: ListOptions) -> Result<Page<String>> {
        let ListOptions { namespace, pattern, limit, offset, cursor, keep_revision, transaction } = options;
        let read = keep_revision.then(|| keep_readable(None));
        let request = v1::StorageListRequest { read, namespace, pattern, limit, offset, cursor };
        self.call(transaction.as_deref(), request).await?.try_into()
    }

    async fn query(&self, filter: Filter, mut options: QueryOptions) -> Result<Page<Entry>> {
        let transaction = options.transaction.take();
        query_full_page(self, transaction.as_deref(), query_request(filter, options)?).await?.try_into()
    }

    async fn explain(&self, filter: Filter, mut options: QueryOptions) -> Result<Found> {
        let transaction = options.transaction.take();
        explain(self, transaction.as_deref(), query_request(filter, options)?).await
    }

    async fn create_index(&self, namespace: &str, name: &str, sort_fields: Vec<SortField>) -> Result<u64> {
        let fields = fields(sort_fields);
        let request = v1::CreateIndexRequest { attempt: None, namespace: namespace.into(), name: name.into(), fields };
        Ok(self.call(None, request).await?.revision)
    }

    async fn drop_index(&self, namespace: &str, name: &str) -> Result<u64> {
        let request = v1::DropIndexRequest { attempt: None, namespace: namespace.into(), name: name.into() };
        Ok(self.call(None, request).await?.revision)
    }

    async fn list_indexes(&self, namespace: &str) -> Result<Vec<Index>> {
        let request = v1::ListIndexesRequest { read: None, namespace: namespace.into() };
        Ok(fields(self.call(None, request).await?.indexes))
    }

    async fn count(&self, options: CountOptions) -> Result<u64> {
        let CountOptions { namespace, filter, transaction } = options;
        if let Some(filter) = &filter {
            filter.check()?;
        }
        let request = v1::StorageCountRequest { read: None, namespace, filter: filter.map(Into::into) };
        Ok(self.call(transaction.as_deref(), request).await?.count)
    }

    async fn create_namespace(&self, name: &str, options: CreateNamespaceOptions) -> Result<u64> {
        let CreateNamespaceOptions { metadata, settings, transaction } = options;
        let request = v1::CreateNamespaceRequest {
            attempt: None,
            name: name.into(),
            metadata_json: metadata.unwrap_or_default(),
            settings: Some(settings.into()),
        };
        Ok(self.call(transaction.as_deref(), request).await?.revision)
    }

    async fn modify_namespace(&self, name: &str, change: NamespaceChange) -> Result<u64> {
        Ok(self.call(None, v1::ModifyNamespaceRequest::of(name, change)).await?.revision)
    }

    async fn delete_namespace(&self, name: &str, options: DeleteNamespaceOptions) -> Result<u64> {
        let request = v1::DeleteNamespaceRequest { attempt: None, name: name.into(), recursive: options.recursive };
        Ok(self.call(None, request).await?.revision)
    }

    async fn show_namespace(&self, name: &str) -> Result<Namespace> {
        let request = v1::ShowNamespaceRequest { read: None, name: name.into() };
        expected("namespace", self.call(None, request).await?.namespace)?.try_into()
    }

    async fn list_namespaces(&self, page: PageRequest) -> Result<Page<Namespace>> {
        let read = |page: PageRequest| async move {
            self.call(None, v1::ListNamespacesRequest { read: None, page: Some(page.into()) }).await?.try_into()
        };
        pages::fill(page, read).await
    }

    async fn get_metadata(&self, key: &str, options: GetMetadataOptions) -> Result<Metadata> {
        let GetMetadataOptions { namespace, transaction } = options;
        let request = v1::GetMetadataRequest { read: None, namespace, key: key.into() };
        Ok(expected("metadata", self.call(transaction.as_deref(), request).await?.metadata)?.into())
    }

    async fn set_metadata(&self, key: &str, metadata: &str, options: SetMetadataOptions) -> Result<u64> {
        let SetMetadataOptions { namespace, merge, if_attributes_revision, transaction } = options;
        let request = v1::SetMetadataRequest {
            attempt: None,
            namespace,
            key: key.into(),
            metadata_json: metadata.into(),
            merge: Some(merge),
            if_attributes_revision,
        };
        Ok(self.call(transaction.as_deref(), request).await?.revision)
    }

    async fn history(&self, key: &str, options: HistoryOptions) -> Result<Vec<Version>> {
        let mut attempts = 1;
        loop {
            match read_history(self, key, &options).await {
                Err(Error::ViewTooOld { .. }) if attempts < pages::MAX_LIST_ATTEMPTS => attempts += 1,
                result => return result,
            }
        }
    }

    async fn restore(&self, key: &str, as_of_revision: u64, options: RestoreOptions) -> Result<Saved> {
        let RestoreOptions { namespace, condition, transaction } = options;
        let condition = condition.map(Into::into);
        let request =
            v1::StorageRestoreRequest { attempt: None, namespace, key: key.into(), as_of_revision, condition };
        Ok(self.call(transaction.as_deref(), request).await?.into())
    }

    async fn clear(&self, options: ClearOptions) -> Result<u64> {
        let response = match options.namespace {
            None => self.call(None, v1::StorageClearAllRequest { attempt: None }).await?,
            Some(namespace) => {
                let namespace = Some(explicit_namespace("namespace", &namespace)?);
                self.call(None, v1::StorageClearRequest { attempt: None, namespace }).await?
            }
        };
        Ok(response.revision)
    }

    async fn get_status(&self) -> Result<StorageStatus> {
        Ok(self.call(None, v1::StorageStatusRequest { read: None }).await?.into())
    }

    async fn begin_transaction(&self, options: BeginTransactionOptions) -> Result<TransactionStart> {
        let isolation = v1::Isolation::from(options.isolation).into();
        let timeout_ms = match options.timeout {
            // At least 1, because 0 means the default.
            Some(timeout) => millis(timeout).max(1),
            None => limits::TRANSACTION_TIMEOUT_DEFAULT_MS,
        };
        Ok(self.open_transaction(v1::BeginTransactionRequest { isolation, timeout_ms }).await?.into())
    }

    async fn commit(&self, transaction: &str) -> Result<u64> {
        self.commit_transaction(transaction, false).await
    }

    async fn commit_despite_failures(&self, transaction: &str) -> Result<u64> {
        self.commit_transaction(transaction, true).await
    }

    async fn rollback(&self, transaction: &str) -> Result<()> {
        self.roll_back_transaction(transaction).await
    }
}

/// Continues a query until its page has `limit` values or none are left. A single response ends early if the values are large.
///
/// Errors: as for [`Storage::query`].
pub async fn query_full_page(
    transport: &impl Transport,
    transaction: Option<&str>,
    request: v1::StorageQueryRequest,
) -> Result<v1::StorageQueryResponse> {
    let limit = request.limit.map_or(limits::PAGE_DEFAULT, |limit| limit as usize);
    let mut page = transport.call(transaction, request.clone()).await?;
    while !page.next_cursor.is_empty() && page.entries.len() < limit {
        let remaining = u32::try_from(limit - page.entries.len()).ok();
        let next = v1::StorageQueryRequest { limit: remaining, offset: 0, cursor: page.next_cursor, ..request.clone() };
        let response = transport.call(transaction, next).await?;
        page.entries.extend(response.entries);
        page.next_cursor = response.next_cursor;
    }
    Ok(page)
}

/// Runs a query, and returns a page and the query plan.
pub(crate) async fn explain(
    transport: &impl Transport,
    transaction: Option<&str>,
    request: v1::StorageQueryRequest,
) -> Result<Found> {
    let mut response = transport.call(transaction, v1::StorageQueryRequest { explain: true, ..request }).await?;
    let explanation = expected("explanation", response.explanation.take())?.try_into()?;
    let Page { items: entries, next_cursor, .. } = response.try_into()?;
    Ok(Found { entries, next_cursor, explanation })
}

fn query_request(filter: Filter, options: QueryOptions) -> Result<v1::StorageQueryRequest> {
    // Checked before the conversion, which recurses as deep as the filter is nested.
    filter.check()?;
    let (namespace, query) = options.query(filter);
    Ok(v1::StorageQueryRequest::of(&namespace, query, false))
}

/// Reads all versions of a value. If they take several responses, all are read at the revision of the first.
async fn read_history(transport: &impl Transport, key: &str, options: &HistoryOptions) -> Result<Vec<Version>> {
    let mut versions = Vec::new();
    let mut revision = None;
    let mut before = None;
    loop {
        let read = Some(keep_readable(revision));
        let request = v1::StorageHistoryRequest { read, namespace: options.namespace.clone(), key: key.into(), before };
        let response = transport.call(options.transaction.as_deref(), request).await?;
        for version in response.versions {
            versions.push(version.try_into()?);
        }
        revision = Some(expected("header", response.header)?.revision);
        before = response.more_before;
        if before.is_none() {
            return Ok(versions);
        }
    }
}

/// Converts a write to its protobuf message. A write without a lease of its own gets the transport's lease.
pub(crate) fn set_value(transport: &impl Transport, set: Set, ttl: Option<Duration>) -> v1::SetValue {
    let clients_lease = transport.remote_client().map(|client| client.lease).filter(|lease| *lease > 0);
    v1::SetValue { ttl_ms: ttl_ms(ttl), ..Set { lease: set.lease.or(clients_lease), ..set }.into() }
}

/// A time to live on the wire. It is at least 1 if there is one, because 0 means no expiry.
fn ttl_ms(ttl: Option<Duration>) -> u64 {
    ttl.map_or(0, |ttl| millis(ttl).max(1))
}

/// Options to read at `revision` if one is given, and to keep the revision that was read available for the next request.
fn keep_readable(revision: Option<u64>) -> v1::ReadOptions {
    v1::ReadOptions { revision, keep: true, ..Default::default() }
}

/// The name of a namespace that is about to lose all its values. An empty one is most likely a variable that was not set, and must
/// not stand for `default` as it does in other calls.
pub(crate) fn explicit_namespace(field: &str, name: &str) -> Result<String> {
    if name.is_empty() {
        return Err(Error::invalid(field, "", "must not be empty; the default namespace is named \"default\""));
    }
    Ok(name.into())
}
