//! Values of a Rust type, which are stored as JSON.

use std::{any::type_name, fmt, marker::PhantomData, sync::Arc};

use meshstore_api::{Error, Result, model::finite};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    Condition, DeleteOptions, Entry, Filter, GetOptions, Metadata, QueryOptions, Saved, SetOptions, SortField, Storage,
    Value, walk::Walk,
};
use crate::{
    pages::MAX_LIST_ATTEMPTS,
    transport::backoff::Jitter,
    write_back::{Defaults, round_trip, write_back},
};

/// How many times a read-modify-write is tried before it gives up because of conflicts.
const MAX_ATTEMPTS: u32 = 32;

impl dyn Storage {
    /// Accesses the values of a namespace as values of the type `T`.
    pub fn typed<T: Serialize + DeserializeOwned>(self: &Arc<Self>, namespace: impl Into<String>) -> Typed<T> {
        Typed { storage: Arc::clone(self), namespace: namespace.into(), value_type: PhantomData }
    }
}

/// The values of a namespace, each of which is the JSON of a `T`. Create it with the method `typed` of an `Arc<dyn
/// `[`Storage`]`>`.
///
/// A write keeps the fields of the stored value that `T` does not have. [`Storage::set`] removes them. It is `Refused`
/// if a list element with such fields cannot be matched with certainty.
///
/// ```
/// # use std::sync::Arc;
/// # use meshstore::contract::{Modify, Storage, Typed};
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Account {
///     owner: String,
///     cents: i64,
/// }
///
/// async fn pay_in(storage: Arc<dyn Storage>, owner: &str, cents: i64) -> meshstore::Result<()> {
///     let accounts: Typed<Account> = storage.typed("accounts");
///     accounts
///         .read_modify_write(owner, |account| {
///             let before = account.map_or(0, |account| account.cents);
///             Ok::<_, meshstore::Error>(Modify::Write(Account { owner: owner.into(), cents: before + cents }))
///         })
///         .await?;
///     Ok(())
/// }
/// ```
pub struct Typed<T> {
    storage: Arc<dyn Storage>,
    namespace: String,
    value_type: PhantomData<fn(T) -> T>,
}

/// A value of the type `T`, with its key and metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedEntry<T> {
    /// The key.
    pub key: String,
    /// The value.
    pub value: T,
    /// The metadata, without attributes.
    pub metadata: Metadata,
}

/// The decision of a read-modify-write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Modify<T> {
    /// Write this value.
    Write(T),
    /// Delete the value.
    Delete,
    /// Leave the value as it is.
    Leave,
}

impl<T> Clone for Typed<T> {
    fn clone(&self) -> Self {
        Self { storage: Arc::clone(&self.storage), namespace: self.namespace.clone(), value_type: PhantomData }
    }
}

impl<T> fmt::Debug for Typed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Typed").field("namespace", &self.namespace).field("of", &type_name::<T>()).finish()
    }
}

impl<T: Serialize + DeserializeOwned> Typed<T> {
    /// The namespace of the values.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Reads a value.
    ///
    /// Errors: `NotFound` if the value does not exist; `Unexpected` if the value does not have the shape of a
    /// `T`, with the path of the mismatch.
    pub async fn get(&self, key: &str) -> Result<TypedEntry<T>> {
        let entry = self.storage.get(key, GetOptions::from(self.namespace.as_str())).await?;
        self.parse(entry)
    }

    /// Reads a value; `None` if it does not exist.
    ///
    /// Errors: `Unexpected` if the value does not have the shape of a `T`, with the path of the mismatch.
    pub async fn find(&self, key: &str) -> Result<Option<TypedEntry<T>>> {
        self.find_entry(key).await?.map(|entry| self.parse(entry)).transpose()
    }

    async fn find_entry(&self, key: &str) -> Result<Option<Entry>> {
        match self.storage.get(key, GetOptions::from(self.namespace.as_str())).await {
            Ok(entry) => Ok(Some(entry)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates or overwrites a value.
    ///
    /// Errors: `InvalidArgument` if the value cannot be serialized as JSON, with the path of the problem; `Conflict` if
    /// others kept changing it; others as for [`get`](Storage::get) and [`set`](Storage::set).
    pub async fn set(&self, key: &str, value: &T) -> Result<Saved> {
        self.overwrite(key, value, None).await
    }

    /// Creates a value, and does not overwrite an existing one.
    ///
    /// Errors: `AlreadyExists`; others as for [`set`](Self::set).
    pub async fn create(&self, key: &str, value: &T) -> Result<Saved> {
        let options = SetOptions { overwrite: false, ..SetOptions::from(self.namespace.as_str()) };
        self.storage.set(key, Value::Json(self.serialize(key, value)?), options).await
    }

    /// Writes a value if the condition holds for the existing one.
    ///
    /// Errors: `ConditionFailed`; others as for [`set`](Self::set).
    pub async fn compare_and_set(&self, key: &str, value: &T, condition: Condition) -> Result<Saved> {
        self.overwrite(key, value, Some(condition)).await
    }

    /// Deletes a value, and returns whether it existed.
    pub async fn delete(&self, key: &str) -> Result<bool> {
        self.storage.delete(key, self.namespace.as_str().into()).await
    }

    /// All values whose keys match a pattern, in the order of their keys, at one revision. They must fit into memory.
    ///
    /// Errors: `Unexpected` if a value does not have the shape of a `T`, with the
    /// path of the mismatch.
    pub async fn list(&self, pattern: &str) -> Result<Vec<TypedEntry<T>>> {
        let mut attempts = 1;
        loop {
            match self.list_once(pattern).await {
                Err(Error::ViewTooOld { .. }) if attempts < MAX_LIST_ATTEMPTS => attempts += 1,
                result => return result,
            }
        }
    }

    async fn list_once(&self, pattern: &str) -> Result<Vec<TypedEntry<T>>> {
        let mut walk = Walk::begin(self.storage.as_ref(), &self.namespace, pattern, false).await?;
        let mut all = Vec::new();
        while let Some(entries) = walk.next().await? {
            for entry in entries {
                all.push(self.parse(entry)?);
            }
        }
        Ok(all)
    }

    /// All values that match a filter, sorted by these fields, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`query`](Storage::query); `Unexpected` if a value does not have the shape of a `T`, with the path of
    /// the mismatch.
    pub async fn query(&self, filter: Filter, sort: Vec<SortField>) -> Result<Vec<TypedEntry<T>>> {
        let mut all = Vec::new();
        let mut cursor = String::new();
        let mut attempts = 1;
        loop {
            let sort = sort.clone();
            let options = QueryOptions { sort, cursor, ..QueryOptions::from(self.namespace.as_str()) };
            match self.storage.query(filter.clone(), options).await {
                Ok(page) => {
                    for entry in page.items {
                        all.push(self.parse(entry)?);
                    }
                    cursor = page.next_cursor;
                    if cursor.is_empty() {
                        return Ok(all);
                    }
                }
                Err(Error::ViewTooOld { .. }) if attempts < MAX_LIST_ATTEMPTS => {
                    attempts += 1;
                    all = Vec::new();
                    cursor = String::new();
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads a value, lets `modify` decide what to do with it, and does that if the value has not changed in the meantime.
    /// After a conflict it starts again, a limited number of times and with growing pauses. So `modify` may be called several
    /// times, and its last decision counts. Returns whether anything was changed.
    ///
    /// Errors: those of `modify`, which end the attempts; `Conflict` if every attempt had a conflict; others as for
    /// [`get`](Self::get) and [`set`](Self::set). After an error that [may have applied](Error::may_have_applied), the change
    /// was made once or not at all.
    pub async fn read_modify_write<E: From<Error>>(
        &self,
        key: &str,
        mut modify: impl FnMut(Option<T>) -> Result<Modify<T>, E>,
    ) -> Result<bool, E> {
        let jitter = Jitter::new(None);
        for attempt in 1..=MAX_ATTEMPTS {
            let found = self.find_entry(key).await?;
            // Compares the revision and not the version: a value that was deleted and created again has version 1 again.
            let unchanged =
                found.as_ref().map_or(Condition::Missing, |found| Condition::ModRevision(found.metadata.mod_revision));
            let before = found.clone().map(|found| self.parse(found)).transpose()?;
            let result = match modify(before.map(|before| before.value))? {
                Modify::Write(value) => {
                    let text = Self::merged(found.as_ref(), &self.serialize(key, &value)?, Defaults::Omit)?;
                    self.write(key, text, Some(unchanged)).await.map(|_| true)
                }
                Modify::Delete if unchanged == Condition::Missing => return Ok(false),
                Modify::Delete => self.storage.delete(key, self.only_if(unchanged)).await,
                Modify::Leave => return Ok(false),
            };
            match result {
                Err(Error::ConditionFailed(_)) => tokio::time::sleep(jitter.backoff(attempt)).await,
                result => return Ok(result?),
            }
        }
        Err(Error::Conflict(self.describe(key)).into())
    }

    fn only_if(&self, condition: Condition) -> DeleteOptions {
        DeleteOptions { condition: Some(condition), ..DeleteOptions::from(self.namespace.as_str()) }
    }

    async fn overwrite(&self, key: &str, value: &T, condition: Option<Condition>) -> Result<Saved> {
        let after = self.serialize(key, value)?;
        let jitter = Jitter::new(None);
        for attempt in 1..=MAX_ATTEMPTS {
            let found = self.find_entry(key).await?;
            let text = Self::merged(found.as_ref(), &after, Defaults::Write)?;
            // The read may be stale, so the write is guarded by it. Under lasting contention, a write that takes nothing from the
            // stored value goes through without that.
            let needs_guard = text != after || attempt < MAX_ATTEMPTS;
            let unchanged = match (condition, found) {
                (None | Some(Condition::Exists), Some(found)) if needs_guard => {
                    Condition::ModRevision(found.metadata.mod_revision)
                }
                (None, None) if needs_guard => Condition::Missing,
                _ => return self.write(key, text, condition).await,
            };
            match self.write(key, text, Some(unchanged)).await {
                Err(Error::ConditionFailed(_)) => tokio::time::sleep(jitter.backoff(attempt)).await,
                result => return result,
            }
        }
        Err(Error::Conflict(self.describe(key)))
    }

    fn merged(found: Option<&Entry>, after: &str, defaults: Defaults) -> Result<String> {
        match found {
            Some(Entry { value: Value::Json(stored), .. }) => write_back(stored, after, defaults, round_trip::<T>),
            _ => Ok(after.into()),
        }
    }

    async fn write(&self, key: &str, text: String, condition: Option<Condition>) -> Result<Saved> {
        let options = SetOptions { condition, ..SetOptions::from(self.namespace.as_str()) };
        self.storage.set(key, Value::Json(text), options).await
    }

    fn serialize(&self, key: &str, value: &T) -> Result<String> {
        finite::check(value).map_err(|error| {
            let rule = format!("must be writable as JSON, for {}: {error}", self.describe(key));
            Error::invalid("value", "", rule)
        })?;
        let mut text = Vec::new();
        let written = serde_path_to_error::serialize(value, &mut serde_json::Serializer::new(&mut text));
        written.map_err(|error| {
            let rule = format!(
                "must be writable as JSON, for {}: {}{}",
                self.describe(key),
                path_prefix(error.path()),
                error.inner()
            );
            Error::invalid("value", "", rule)
        })?;
        String::from_utf8(text).map_err(|error| Error::Unexpected(format!("the JSON is not valid text: {error}")))
    }

    fn parse(&self, entry: Entry) -> Result<TypedEntry<T>> {
        let Entry { key, value, metadata } = entry;
        let invalid = |problem: String| {
            Error::Unexpected(format!(
                "the value {} is not a valid {}: {problem}",
                self.describe(&key),
                type_name::<T>()
            ))
        };
        let Value::Json(text) = value else { return Err(invalid("it is stored as bytes, not as JSON".into())) };
        let parsed = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(&text));
        let value = parsed.map_err(|error| invalid(format!("{}{}", path_prefix(error.path()), error.inner())))?;
        Ok(TypedEntry { key, value, metadata })
    }

    fn describe(&self, key: &str) -> String {
        let namespace =
            if self.namespace.is_empty() { meshstore_api::model::kv::DEFAULT_NAMESPACE } else { &self.namespace };
        format!("{key} in namespace {namespace}")
    }
}

/// A prefix for an error message that names the path within the value; empty if the error concerns the whole value.
fn path_prefix(path: &serde_path_to_error::Path) -> String {
    match path.to_string() {
        root if root == "." => String::new(),
        path => format!("{path}: "),
    }
}
