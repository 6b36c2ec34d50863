//! Values by key in namespaces: the storage contract.

mod delete_matching;
pub(crate) mod query;

use meshstore_api::{
    Error, Result,
    model::{
        kv::{
            DeleteResult, Deletion, Entry, KeyFilter, Metadata, Namespace, NamespaceChange, NamespaceSettings, Saved,
            Set, SetResult, StorageStatus, Value, Version,
        },
        mesh::Condition,
    },
    proto::{convert::expected, v1},
};
use serde::Serialize;

use crate::{Client, Page, PageRequest, ReadMode, Written, pages};

/// The values of a namespace; see [`Client::kv`].
#[derive(Clone, Debug)]
pub struct Kv {
    client: Client,
    namespace: String,
}

impl Kv {
    pub(super) fn of(client: Client, namespace: String) -> Self {
        Self { client, namespace }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn name(&self) -> &str {
        &self.namespace
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode), ..self }
    }

    /// Reads a value, with its attributes.
    ///
    /// Errors: `NotFound` if the value or the namespace does not exist; `TooStale` if no node is as fresh as the read mode
    /// demands.
    pub async fn get(&self, key: &str) -> Result<Entry> {
        self.get_as(key, (true, None)).await
    }

    /// Reads the version of a value that was current at a revision.
    ///
    /// Errors: as for [`get`](Self::get); `InvalidArgument` if the namespace no longer keeps that version.
    pub async fn get_at(&self, key: &str, revision: u64) -> Result<Entry> {
        self.get_as(key, (true, Some(revision))).await
    }

    /// Reads a value, with or without its attributes, now or as of a revision.
    pub(crate) async fn get_as(
        &self,
        key: &str,
        (include_metadata, as_of_revision): (bool, Option<u64>),
    ) -> Result<Entry> {
        let namespace = self.namespace.clone();
        let key = key.to_owned();
        let request = v1::StorageGetRequest { read: None, namespace, key, include_metadata, as_of_revision };
        expected("entry", self.client.read(request).await?.entry)?.try_into()
    }

    /// Creates or overwrites a value. Creates the namespace if it does not exist.
    ///
    /// Errors: `InvalidArgument` if the key is empty or longer than 1,024 bytes, or the value is not JSON or larger than 1 MiB;
    /// `AlreadyExists` if the value exists and must not be overwritten; `ConditionFailed` if the condition does not hold;
    /// `ResourceExhausted` if the namespace is full.
    pub async fn set(&self, set: Set) -> Result<Saved> {
        let namespace = self.namespace.clone();
        let set = Some(self.sent(set));
        let request = v1::StorageSetRequest { attempt: None, namespace, set };
        Ok(saved(&self.client.execute(request).await?))
    }

    /// Converts a write for the request. It gets this client's lease if it has none of its own.
    fn sent(&self, mut set: Set) -> v1::SetValue {
        set.lease = set.lease.or(Some(self.client.lease).filter(|lease| *lease > 0));
        set.into()
    }

    /// Creates or overwrites a value, which is serialized as JSON. Errors: as for [`set`](Self::set).
    pub async fn set_json(&self, key: &str, value: &(impl Serialize + ?Sized)) -> Result<Saved> {
        let value = self.client.begin_write("serializing its argument").finish(Value::json(value))?;
        self.set(Set::new(key, value)).await
    }

    /// Deletes a value, and returns whether it existed.
    ///
    /// Errors: `NotFound` if there is no such namespace.
    pub async fn delete(&self, key: &str) -> Result<bool> {
        self.delete_as(key, None).await
    }

    /// Deletes a value if the condition holds for it.
    ///
    /// Errors: as for [`delete`](Self::delete); `ConditionFailed` if the condition does not hold.
    pub async fn delete_if(&self, key: &str, condition: Condition) -> Result<bool> {
        self.delete_as(key, Some(condition)).await
    }

    /// Deletes a value, optionally under a condition.
    pub(crate) async fn delete_as(&self, key: &str, condition: Option<Condition>) -> Result<bool> {
        let namespace = self.namespace.clone();
        let condition = condition.map(Into::into);
        let request = v1::StorageDeleteRequest { attempt: None, namespace, key: key.into(), condition };
        Ok(self.client.execute(request).await?.deleted)
    }

    /// Whether a value exists.
    ///
    /// Errors: `NotFound` if there is no such namespace.
    pub async fn has(&self, key: &str) -> Result<bool> {
        let request = v1::StorageHasRequest { read: None, namespace: self.namespace.clone(), key: key.into() };
        Ok(self.client.read(request).await?.exists)
    }

    /// Reads up to 1,000 values at one revision. Returns the values that exist, and the keys of those that do not.
    ///
    /// Errors: `InvalidArgument` if there are too many keys, or the values are too large for one answer (3 MiB in total).
    pub async fn get_many(&self, keys: Vec<String>) -> Result<(Vec<Entry>, Vec<String>)> {
        self.get_many_as(keys, (true, None)).await
    }

    /// Reads several values, with or without their attributes. If a revision is given, that one is read, and kept readable for
    /// the next call.
    pub(crate) async fn get_many_as(
        &self,
        keys: Vec<String>,
        (include_metadata, revision): (bool, Option<u64>),
    ) -> Result<(Vec<Entry>, Vec<String>)> {
        let namespace = self.namespace.clone();
        let request = v1::StorageGetManyRequest { read: None, namespace, keys, include_metadata };
        let answer = match revision {
            Some(revision) => self.client.read_at(revision, request).await?,
            None => self.client.read(request).await?,
        };
        let entries = answer.entries.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok((entries, answer.missing))
    }

    /// Writes up to 1,024 values at one revision, all or none. If a key occurs several times, its last value is written.
    ///
    /// Errors: as for [`set`](Self::set).
    pub async fn set_many(&self, sets: Vec<Set>) -> Result<Vec<SetResult>> {
        self.set_many_as(sets, false).await
    }

    /// Like [`set_many`](Self::set_many), but writes those values that can be written. The results of the others contain their
    /// errors.
    pub async fn set_each(&self, sets: Vec<Set>) -> Result<Vec<SetResult>> {
        self.set_many_as(sets, true).await
    }

    /// Writes several values: all or none, or with `per_key` those that can be written.
    pub(crate) async fn set_many_as(&self, sets: Vec<Set>, per_key: bool) -> Result<Vec<SetResult>> {
        let namespace = self.namespace.clone();
        let sets = sets.into_iter().map(|set| self.sent(set)).collect();
        let request = v1::StorageSetManyRequest { attempt: None, namespace, sets, per_key };
        Ok(self.client.execute(request).await?.results.into_iter().map(Into::into).collect())
    }

    /// Deletes up to 1,024 values at one revision. Returns each key, and whether it existed.
    ///
    /// Errors: `NotFound` if there is no such namespace.
    pub async fn delete_many(&self, keys: Vec<String>) -> Result<Vec<(String, bool)>> {
        let results = self.delete_many_as(keys.into_iter().map(Into::into).collect(), false).await?;
        Ok(results.into_iter().map(|result| (result.key, result.deleted)).collect())
    }

    /// Like [`delete_many`](Self::delete_many), but each deletion can have a condition. Those that cannot be made contain the
    /// error in their result.
    pub async fn delete_each(&self, deletions: Vec<Deletion>) -> Result<Vec<DeleteResult>> {
        self.delete_many_as(deletions, true).await
    }

    /// Deletes several values: all or none, or with `per_key` those whose conditions hold.
    ///
    /// Errors: `NotFound` if there is no such namespace; without `per_key` `ConditionFailed` if a condition does not hold.
    pub async fn delete_many_as(&self, deletions: Vec<Deletion>, per_key: bool) -> Result<Vec<DeleteResult>> {
        let any = deletions.iter().any(|deletion| deletion.condition.is_some());
        let demanded = |Deletion { key, condition }| (key, condition.map(v1::WriteCondition::from).unwrap_or_default());
        let (keys, mut conditions): (Vec<_>, Vec<v1::WriteCondition>) = deletions.into_iter().map(demanded).unzip();
        if !any {
            conditions.clear();
        }
        let namespace = self.namespace.clone();
        let request = v1::StorageDeleteManyRequest { attempt: None, namespace, keys, conditions, per_key };
        Ok(self.client.execute(request).await?.results.into_iter().map(Into::into).collect())
    }

    /// A page of keys, in order.
    ///
    /// Errors: `NotFound` if the namespace does not exist; `InvalidArgument` if the pattern or the cursor is invalid.
    pub async fn list(&self, filter: KeyFilter) -> Result<Page<String>> {
        self.list_as(filter, false).await
    }

    /// Like [`list`](Self::list). With `keep` the revision is kept readable for further calls, even if this is the last page.
    pub(crate) async fn list_as(&self, filter: KeyFilter, keep: bool) -> Result<Page<String>> {
        let KeyFilter { pattern, limit, offset, cursor } = filter;
        let namespace = self.namespace.clone();
        let request = v1::StorageListRequest { read: None, namespace, pattern, limit, offset, cursor };
        self.client.read_as(request, keep).await?.try_into()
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
    ///
    /// Errors: `NotFound` if there is no such namespace.
    pub async fn count(&self) -> Result<u64> {
        let request = v1::StorageCountRequest { read: None, namespace: self.namespace.clone(), filter: None };
        Ok(self.client.read(request).await?.count)
    }

    /// The metadata of a value: when and by whom it was written, its revisions and version, its lease and its attributes.
    ///
    /// Errors: `NotFound` if the value does not exist.
    pub async fn metadata(&self, key: &str) -> Result<Metadata> {
        let request = v1::GetMetadataRequest { read: None, namespace: self.namespace.clone(), key: key.into() };
        Ok(expected("metadata", self.client.read(request).await?.metadata)?.into())
    }

    /// Sets the attributes of a value, a JSON object. With `merge` it is merged into the existing attributes, otherwise it
    /// replaces them.
    ///
    /// Errors: `NotFound` if the value does not exist; `InvalidArgument` if the text is not a JSON object, or is larger than 64
    /// KiB.
    pub async fn set_metadata(&self, key: &str, attributes: &str, merge: bool) -> Result<Written> {
        self.set_metadata_as(key, attributes, merge, None).await
    }

    /// Like [`set_metadata`](Self::set_metadata), if the attributes were last written at this revision; 0 means that there must
    /// be none.
    ///
    /// Errors: as for [`set_metadata`](Self::set_metadata); `ConditionFailed` if they have changed since.
    pub async fn set_metadata_if(&self, key: &str, attributes: &str, merge: bool, revision: u64) -> Result<Written> {
        self.set_metadata_as(key, attributes, merge, Some(revision)).await
    }

    /// Sets the attributes, optionally only if they were last written at the given revision.
    pub(crate) async fn set_metadata_as(
        &self,
        key: &str,
        attributes: &str,
        merge: bool,
        if_attributes_revision: Option<u64>,
    ) -> Result<Written> {
        let namespace = self.namespace.clone();
        let key = key.into();
        let metadata_json = attributes.into();
        let attempt = None;
        let merge = Some(merge);
        let request = v1::SetMetadataRequest { attempt, namespace, key, metadata_json, merge, if_attributes_revision };
        self.client.write(request).await
    }

    /// The versions of a value that the namespace keeps, the newest first.
    ///
    /// Errors: `NotFound` if the value does not exist.
    pub async fn history(&self, key: &str) -> Result<Vec<Version>> {
        let mut versions = Vec::new();
        let mut at = None;
        let mut starts = 1;
        loop {
            let namespace = self.namespace.clone();
            let key = key.to_owned();
            let before = at.map(|(_, before)| before);
            let request = v1::StorageHistoryRequest { read: None, namespace, key, before };
            // All parts are read at the revision of the first.
            let answer = match at {
                Some((revision, _)) => self.client.read_at(revision, request).await,
                None => self.client.read_as(request, true).await,
            };
            let answer = match answer {
                Err(Error::ViewTooOld { .. }) if starts < pages::MOST_STARTS => {
                    (starts, at) = (starts + 1, None);
                    versions.clear();
                    continue;
                }
                answer => answer?,
            };
            for version in answer.versions {
                versions.push(version.try_into()?);
            }
            let revision = expected("header", answer.header)?.revision;
            at = answer.more_before.map(|before| (revision, before));
            if at.is_none() {
                return Ok(versions);
            }
        }
    }

    /// Restores a value and its attributes as they were at a revision.
    ///
    /// Errors: `NotFound` if the value did not exist then; `InvalidArgument` if the namespace no longer keeps that version.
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
        let namespace = self.namespace.clone();
        let key = key.to_owned();
        let condition = condition.map(Into::into);
        let request = v1::StorageRestoreRequest { attempt: None, namespace, key, as_of_revision, condition };
        Ok(saved(&self.client.execute(request).await?))
    }

    /// Deletes all values of the namespace and their older versions at one revision. It is no error if the namespace does not
    /// exist.
    pub async fn clear(&self) -> Result<Written> {
        self.client.write(v1::StorageClearRequest { attempt: None, namespace: Some(self.namespace.clone()) }).await
    }
}

fn saved(answer: &v1::StorageSetResponse) -> Saved {
    Saved { revision: answer.revision, version: answer.version }
}

/// Namespaces; see [`Client::namespaces`].
#[derive(Clone, Debug)]
pub struct Namespaces {
    client: Client,
}

impl Namespaces {
    pub(super) fn of(client: Client) -> Self {
        Self { client }
    }

    /// Creates a namespace. `metadata` is a JSON object, or empty.
    ///
    /// Errors: `AlreadyExists`; `InvalidArgument` if the name is empty or contains one of `/ : *`.
    pub async fn create(&self, name: &str, metadata: &str, settings: NamespaceSettings) -> Result<Written> {
        let name = name.to_owned();
        let metadata_json = metadata.to_owned();
        let settings = Some(settings.into());
        self.client.write(v1::CreateNamespaceRequest { attempt: None, name, metadata_json, settings }).await
    }

    /// Changes the settings of a namespace. Lower limits apply to later writes: existing values stay, and surplus older
    /// versions are dropped when a value is next written.
    ///
    /// Errors: `NotFound`; `InvalidArgument`.
    pub async fn modify(&self, name: &str, change: NamespaceChange) -> Result<Written> {
        self.client.write(v1::ModifyNamespaceRequest::of(name, change)).await
    }

    /// Deletes a namespace. With `recursive` its values are deleted, too.
    ///
    /// Errors: `NotFound`; `Refused` if it contains values and `recursive` is false; `InvalidArgument` for the namespace
    /// `default`.
    pub async fn delete(&self, name: &str, recursive: bool) -> Result<Written> {
        self.client.write(v1::DeleteNamespaceRequest { attempt: None, name: name.into(), recursive }).await
    }

    /// Swaps the names of two namespaces at one revision, including their settings, indexes and older versions. Those who watch
    /// one of them receive the differences.
    ///
    /// Errors: `NotFound` if one of them does not exist; `InvalidArgument` if both names are the same.
    pub async fn swap(&self, name: &str, other: &str) -> Result<Written> {
        let name = name.into();
        let other = other.into();
        self.client.write(v1::SwapNamespacesRequest { attempt: None, name, other }).await
    }

    /// The settings and the size of a namespace.
    ///
    /// Errors: `NotFound`.
    pub async fn show(&self, name: &str) -> Result<Namespace> {
        let answer = self.client.read(v1::ShowNamespaceRequest { read: None, name: name.into() }).await?;
        expected("namespace", answer.namespace)?.try_into()
    }

    /// A page of namespaces, in order of their names.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list.
    pub async fn list(&self, page: PageRequest) -> Result<Page<Namespace>> {
        let request = |page: PageRequest| v1::ListNamespacesRequest { read: None, page: Some(page.into()) };
        pages::whole(page, async |page| self.client.read(request(page)).await?.try_into()).await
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
        let v1::MatchNamespacesResponse { header, namespaces, next_cursor, count } = self.client.read(request).await?;
        let items = namespaces.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok((Page { items, next_cursor, revision: expected("header", header)?.revision }, count))
    }

    /// All namespaces whose names match a pattern. Errors: as for [`matching`](Self::matching).
    pub async fn all_matching(&self, pattern: &str) -> Result<Vec<Namespace>> {
        pages::all(async |page| Ok(self.matching(pattern, page).await?.0)).await
    }

    /// Deletes all values of all namespaces at one revision. The namespaces remain.
    pub async fn clear_all(&self) -> Result<Written> {
        self.client.write(v1::StorageClearRequest { attempt: None, namespace: None }).await
    }

    /// How much is stored in all namespaces.
    pub async fn status(&self) -> Result<StorageStatus> {
        Ok(self.client.read(v1::StorageStatusRequest { read: None }).await?.into())
    }
}
