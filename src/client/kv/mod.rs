//! Key-value namespaces: the client's handles for the storage contract.
//!
//! Most methods are shorthands for the methods of [`Storage`]. A method builds its own request where it needs more than
//! the trait offers (a lease for each value, the leader's id in [`Written`]). So does [`Kv::get`], to save the trait's
//! boxed future.

mod delete_matching;
pub(crate) mod query;

use std::time::Duration;

use meshstore_api::{
    Result,
    model::{
        kv::{
            DeleteResult, Deletion, Entry, KeyFilter, Metadata, Namespace, NamespaceChange, NamespaceSettings, Saved,
            Set, SetResult, StorageStatus, Value, Version,
        },
        mesh::Condition,
    },
    proto::{convert::expected, v1},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Client, Page, PageRequest, ReadMode, Written, pages,
    storage::{
        DeleteManyOptions, DeleteOptions, GetManyOptions, GetOptions, IncrementOptions, ListOptions, Remote,
        RestoreOptions, Storage,
        transport::{Transport, explicit_namespace, set_value},
    },
};

/// The values of a namespace; see [`Client::kv`].
#[derive(Clone, Debug)]
pub struct Kv {
    storage: Remote,
    namespace: String,
}

impl Kv {
    pub(super) fn new(client: Client, namespace: String) -> Self {
        Self { storage: Remote::new(client), namespace }
    }

    pub(super) fn client(&self) -> &Client {
        self.storage.client()
    }

    pub(super) fn name(&self) -> &str {
        &self.namespace
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { storage: Remote::new(self.client().clone().with_read(mode)), ..self }
    }

    /// Reads a value, with its attributes.
    ///
    /// Errors: `NotFound` if the value does not exist; `TooStale` if no node is as fresh as the read mode
    /// demands.
    pub async fn get(&self, key: &str) -> Result<Entry> {
        let request = v1::StorageGetRequest {
            namespace: self.namespace.clone(),
            key: key.into(),
            include_metadata: true,
            ..Default::default()
        };
        expected("entry", self.storage.call(None, request).await?.entry)?.try_into()
    }

    /// Reads the version of a value that was current at a revision.
    ///
    /// Errors: as for [`get`](Self::get); `InvalidArgument` if the namespace no longer keeps that version.
    pub async fn get_at(&self, key: &str, revision: u64) -> Result<Entry> {
        let options = GetOptions { include_metadata: true, as_of_revision: Some(revision), ..self.name().into() };
        self.storage.get(key, options).await
    }

    /// Creates or overwrites a value. Creates the namespace if it does not exist.
    ///
    /// Errors: `InvalidArgument` if the key is empty or longer than 1,024 bytes, or the value is not JSON or larger than 1 MiB;
    /// `AlreadyExists` if the value exists and must not be overwritten; `ConditionFailed` if the condition does not hold;
    /// `ResourceExhausted` if the namespace is full.
    pub async fn set(&self, set: Set) -> Result<Saved> {
        self.write_value(set, None).await
    }

    /// Like [`set`](Self::set), for a value that is deleted after `ttl`. A later write without a time to live removes the expiry.
    pub async fn set_expiring(&self, set: Set, ttl: Duration) -> Result<Saved> {
        self.write_value(set, Some(ttl)).await
    }

    async fn write_value(&self, set: Set, ttl: Option<Duration>) -> Result<Saved> {
        let namespace = self.namespace.clone();
        let set = Some(set_value(&self.storage, set, ttl));
        let request = v1::StorageSetRequest { attempt: None, namespace, set };
        Ok(self.client().execute(request).await?.into())
    }

    /// Creates or overwrites a whole value, which is serialized as JSON. To keep the stored fields that a type lacks, use
    /// [`Typed`](crate::storage::Typed).
    ///
    /// Errors: as for [`set`](Self::set).
    pub async fn set_json(&self, key: &str, value: &(impl Serialize + ?Sized)) -> Result<Saved> {
        let value = self.client().begin_write("serializing its argument").finish(Value::json(value))?;
        self.set(Set::new(key, value)).await
    }

    /// Adds to a number, exactly and atomically, and returns the sum. A missing value counts as 0, and is created with
    /// the time to live `ttl`; an existing value keeps its expiry time.
    ///
    /// Errors: `InvalidArgument`; `Refused` if the value is not a number; `Unexpected` if the sum was written, but is not an `N`.
    pub async fn increment<N: Serialize + DeserializeOwned>(
        &self,
        key: &str,
        by: N,
        ttl: Option<Duration>,
    ) -> Result<N> {
        let by = self.client().serialize_for_write("by", &by)?;
        self.storage.increment(key, &by, IncrementOptions { ttl, ..self.name().into() }).await?.parse()
    }

    /// The remaining time to live of a value or its lease; `None` if it does not exist, or does not expire.
    pub async fn time_to_live(&self, key: &str) -> Result<Option<Duration>> {
        Ok(self.storage.time_to_live(vec![key.into()], self.name().into()).await?.remove(key))
    }

    /// Deletes a value, and returns whether it existed.
    pub async fn delete(&self, key: &str) -> Result<bool> {
        self.storage.delete(key, self.name().into()).await
    }

    /// Deletes a value if the condition holds for it.
    ///
    /// Errors: as for [`delete`](Self::delete); `ConditionFailed` if the condition does not hold.
    pub async fn delete_if(&self, key: &str, condition: Condition) -> Result<bool> {
        self.storage.delete(key, DeleteOptions { condition: Some(condition), ..self.name().into() }).await
    }

    /// Whether a value exists.
    pub async fn has(&self, key: &str) -> Result<bool> {
        self.storage.has(key, self.name().into()).await
    }

    /// Reads up to 1,000 values at one revision. Returns the values that exist, and the keys of those that do not.
    ///
    /// Errors: `InvalidArgument` if there are too many keys, or the values are too large for one response (3 MiB in total).
    pub async fn get_many(&self, keys: Vec<String>) -> Result<(Vec<Entry>, Vec<String>)> {
        self.storage.get_many(keys, GetManyOptions { include_metadata: true, ..self.name().into() }).await
    }

    /// Writes up to 1,024 values at one revision, all or none. If a key occurs several times, its last value is written.
    ///
    /// Errors: as for [`set`](Self::set).
    pub async fn set_many(&self, sets: Vec<Set>) -> Result<Vec<SetResult>> {
        self.write_values(sets, false).await
    }

    /// Like [`set_many`](Self::set_many), but writes those values that can be written. The results of the others contain their
    /// errors.
    pub async fn set_each(&self, sets: Vec<Set>) -> Result<Vec<SetResult>> {
        self.write_values(sets, true).await
    }

    /// Writes several values: all or none, or with `per_key` those that can be written.
    async fn write_values(&self, sets: Vec<Set>, per_key: bool) -> Result<Vec<SetResult>> {
        let namespace = self.namespace.clone();
        let sets = sets.into_iter().map(|set| set_value(&self.storage, set, None)).collect();
        let request = v1::StorageSetManyRequest { attempt: None, namespace, sets, per_key };
        Ok(self.client().execute(request).await?.results.into_iter().map(Into::into).collect())
    }

    /// Deletes up to 1,024 values at one revision. Returns each key, and whether it existed.
    pub async fn delete_many(&self, keys: Vec<String>) -> Result<Vec<(String, bool)>> {
        let results = self.delete_many_as(keys.into_iter().map(Into::into).collect(), false).await?;
        Ok(results.into_iter().map(|result| (result.key, result.deleted)).collect())
    }

    /// Like [`delete_many`](Self::delete_many), but each deletion can have a condition. A deletion that fails has its
    /// error in its result.
    pub async fn delete_each(&self, deletions: Vec<Deletion>) -> Result<Vec<DeleteResult>> {
        self.delete_many_as(deletions, true).await
    }

    /// Deletes several values: all or none, or with `per_key` those whose conditions hold.
    ///
    /// Errors: without `per_key` `ConditionFailed` if a condition does not hold.
    pub async fn delete_many_as(&self, deletions: Vec<Deletion>, per_key: bool) -> Result<Vec<DeleteResult>> {
        self.storage.delete_many(deletions, DeleteManyOptions { per_key, ..self.name().into() }).await
    }

    /// A page of keys, in order.
    ///
    /// Errors: `InvalidArgument` if the pattern or the cursor is invalid.
    pub async fn list(&self, filter: KeyFilter) -> Result<Page<String>> {
        let KeyFilter { pattern, limit, offset, cursor } = filter;
        self.storage.list(ListOptions { pattern, limit, offset, cursor, ..self.name().into() }).await
    }

    /// All keys that match a pattern, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, pattern: &str) -> Result<Vec<String>> {
        pages::all(move |PageRequest { limit, cursor }| {
            self.list(KeyFilter { pattern: pattern.into(), limit: Some(limit), offset: 0, cursor })
        })
        .await
    }

    /// The number of values in the namespace.
    pub async fn count(&self) -> Result<u64> {
        self.storage.count(self.name().into()).await
    }

    /// The metadata of a value: when and by whom it was written, its revisions and version, its lease and its attributes.
    ///
    /// Errors: `NotFound` if the value does not exist.
    pub async fn metadata(&self, key: &str) -> Result<Metadata> {
        self.storage.get_metadata(key, self.name().into()).await
    }

    /// Sets the attributes of a value, a JSON object. With `merge` it is merged into the existing attributes, otherwise it
    /// replaces them.
    ///
    /// Errors: `NotFound` if the value does not exist; `InvalidArgument` if the text is not a JSON object, or is larger than 64
    /// KiB.
    pub async fn set_metadata(&self, key: &str, attributes: &str, merge: bool) -> Result<Written> {
        self.write_metadata(key, attributes, merge, None).await
    }

    /// Like [`set_metadata`](Self::set_metadata), if the attributes were last written at this revision; 0 means that there must
    /// be none.
    ///
    /// Errors: as for [`set_metadata`](Self::set_metadata); `ConditionFailed` if they have changed since.
    pub async fn set_metadata_if(&self, key: &str, attributes: &str, merge: bool, revision: u64) -> Result<Written> {
        self.write_metadata(key, attributes, merge, Some(revision)).await
    }

    /// Sets the attributes, optionally only if they were last written at the given revision.
    async fn write_metadata(
        &self,
        key: &str,
        attributes: &str,
        merge: bool,
        if_attributes_revision: Option<u64>,
    ) -> Result<Written> {
        let request = v1::SetMetadataRequest {
            attempt: None,
            namespace: self.namespace.clone(),
            key: key.into(),
            metadata_json: attributes.into(),
            merge: Some(merge),
            if_attributes_revision,
        };
        self.client().write(request).await
    }

    /// The versions of a value that the namespace keeps, the newest first.
    ///
    /// Errors: `NotFound` if the value does not exist.
    pub async fn history(&self, key: &str) -> Result<Vec<Version>> {
        self.storage.history(key, self.name().into()).await
    }

    /// Restores a value and its attributes as they were at a revision, with the same lease or time of expiry.
    ///
    /// Errors: `NotFound` if the value did not exist then; `InvalidArgument` if the namespace no longer keeps that version;
    /// `Refused` if its lease or time to live has ended.
    pub async fn restore(&self, key: &str, revision: u64) -> Result<Saved> {
        self.restore_version(key, revision, None).await
    }

    /// Like [`restore`](Self::restore), if the condition holds for the current value.
    ///
    /// Errors: as for [`restore`](Self::restore); `ConditionFailed` if the condition does not hold.
    pub async fn restore_if(&self, key: &str, revision: u64, condition: Condition) -> Result<Saved> {
        self.restore_version(key, revision, Some(condition)).await
    }

    /// Restores an older value with a condition; see [`restore`](Self::restore).
    pub async fn restore_version(&self, key: &str, as_of_revision: u64, condition: Option<Condition>) -> Result<Saved> {
        self.storage.restore(key, as_of_revision, RestoreOptions { condition, ..self.name().into() }).await
    }

    /// Deletes all values of the namespace and their older versions at one revision. It is not an error if the namespace does not
    /// exist.
    ///
    /// Errors: `InvalidArgument` if the name of the namespace is empty.
    pub async fn clear(&self) -> Result<Written> {
        let name =
            self.client().begin_write("checking its namespace").finish(explicit_namespace("namespace", self.name()))?;
        self.client().write(v1::StorageClearRequest { attempt: None, namespace: Some(name) }).await
    }
}

/// Namespaces; see [`Client::namespaces`].
#[derive(Clone, Debug)]
pub struct Namespaces {
    storage: Remote,
}

impl Namespaces {
    pub(super) fn new(client: Client) -> Self {
        Self { storage: Remote::new(client) }
    }

    fn client(&self) -> &Client {
        self.storage.client()
    }

    /// Creates a namespace. `metadata` is a JSON object, or empty.
    ///
    /// Errors: `AlreadyExists`; `InvalidArgument` if the name is empty or contains one of `/ : *`.
    pub async fn create(&self, name: &str, metadata: &str, settings: NamespaceSettings) -> Result<Written> {
        let name = name.to_owned();
        let metadata_json = metadata.to_owned();
        let settings = Some(settings.into());
        self.client().write(v1::CreateNamespaceRequest { attempt: None, name, metadata_json, settings }).await
    }

    /// Changes the settings of a namespace. Lower limits apply to later writes: existing values stay, and surplus older
    /// versions are dropped when a value is next written.
    ///
    /// Errors: `NotFound`; `InvalidArgument`.
    pub async fn modify(&self, name: &str, change: NamespaceChange) -> Result<Written> {
        self.client().write(v1::ModifyNamespaceRequest::of(name, change)).await
    }

    /// Deletes a namespace. With `recursive` its values are deleted, too.
    ///
    /// Errors: `NotFound`; `Refused` if it contains values and `recursive` is false; `InvalidArgument` for the namespace
    /// `default`.
    pub async fn delete(&self, name: &str, recursive: bool) -> Result<Written> {
        self.client().write(v1::DeleteNamespaceRequest { attempt: None, name: name.into(), recursive }).await
    }

    /// Swaps the names of two namespaces at one revision, including their settings, indexes and older versions. Watches
    /// of either namespace receive the differences.
    ///
    /// Errors: `NotFound` if one of them does not exist; `InvalidArgument` if a name is empty, or both are the same.
    pub async fn swap(&self, name: &str, other: &str) -> Result<Written> {
        let name = explicit_namespace("name", name)?;
        let other = explicit_namespace("other", other)?;
        self.client().write(v1::SwapNamespacesRequest { attempt: None, name, other }).await
    }

    /// The settings and the size of a namespace.
    ///
    /// Errors: `NotFound`.
    pub async fn show(&self, name: &str) -> Result<Namespace> {
        self.storage.show_namespace(name).await
    }

    /// A page of namespaces, in order of their names.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list.
    pub async fn list(&self, page: PageRequest) -> Result<Page<Namespace>> {
        self.storage.list_namespaces(page).await
    }

    /// All namespaces.
    ///
    /// Errors: as for any read.
    pub async fn list_all(&self) -> Result<Vec<Namespace>> {
        pages::all(move |page| self.list(page)).await
    }

    /// A page of the namespaces whose names match a pattern, such as `billing*`, and how many match on all pages together.
    ///
    /// Errors: `InvalidArgument` if the pattern is invalid, or the cursor is not from this list.
    pub async fn matching(&self, pattern: &str, page: PageRequest) -> Result<(Page<Namespace>, u64)> {
        let request = v1::MatchNamespacesRequest { read: None, pattern: pattern.into(), page: Some(page.into()) };
        let v1::MatchNamespacesResponse { header, namespaces, next_cursor, count } =
            self.client().read(request).await?;
        let items = namespaces.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok((Page { items, next_cursor, revision: expected("header", header)?.revision }, count))
    }

    /// All namespaces whose names match a pattern. Errors: as for [`matching`](Self::matching).
    pub async fn all_matching(&self, pattern: &str) -> Result<Vec<Namespace>> {
        pages::all(async |page| Ok(self.matching(pattern, page).await?.0)).await
    }

    /// Deletes all values of all namespaces except `etcd` at one revision. The namespaces remain.
    pub async fn clear_all(&self) -> Result<Written> {
        self.client().write(v1::StorageClearAllRequest { attempt: None }).await
    }

    /// How much is stored in all namespaces.
    pub async fn status(&self) -> Result<StorageStatus> {
        self.storage.get_status().await
    }
}
