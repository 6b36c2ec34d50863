//! The storage contract as a Rust trait: one interface for all backends.
//!
//! The documentation for users is that of `meshstore::contract`, in `src/lib.rs`.
//! The tests in `tests/contract/storage` check the promises of the trait on every backend.

mod options;
mod remote;
pub mod transfer;
pub mod transport;
mod typed;
mod walk;

use std::{collections::BTreeMap, time::Duration};

pub use meshstore_api::model::{
    filter::{Filter, Operator},
    isolation::{Isolation, TransactionStart},
    kv::{
        DeleteResult, Deletion, Entry, Expiring, Metadata, Namespace, NamespaceChange, NamespaceSettings, Saved,
        SetResult, StorageStatus, Value, Version,
    },
    mesh::{Condition, Page, PageRequest},
    query::{Access, Explanation, Found, Index, SortField},
};
use meshstore_api::{Error, Result};
/// The attribute for implementations of [`Storage`]. The trait uses it because async functions in traits cannot yet be called
/// through `dyn`. It costs no further dependency, since tonic needs it anyway.
pub use tonic::async_trait;

pub use self::{
    options::*,
    remote::Remote,
    typed::{Modify, Typed, TypedEntry},
};
use crate::Client;

/// A key-value store with namespaces.
///
/// * **A namespace** is created by the first write to it, or by [`create_namespace`](Self::create_namespace). `default` always
///   exists, and is used if no namespace is named. One that does not exist is empty. Names contain no `*`, and `/` or `:` only
///   after `principal://`.
/// * **A value** is a JSON text, which is stored byte for byte, or bytes. It has at most 1 MiB, and its key at most 1,024
///   bytes. Keys are ordered by their bytes.
/// * **Every write** is atomic and creates one revision. It is visible when it is acknowledged, and also durable if the backend
///   is. A call that is refused has changed nothing.
/// * **Every read** sees a single revision, which includes all writes that were acknowledged before the read began. (For a
///   [`Remote`], its client's read mode decides this.)
/// * **Overwriting** replaces the value, and merges the given metadata into the existing metadata. Deleting a key that does not
///   exist is not an error; reading it is.
/// * **Errors** are of the type [`Error`], and the same for the same mistake on every backend: `InvalidArgument`, `NotFound`,
///   `AlreadyExists`, `ConditionFailed`, `Refused`. In addition, each call may fail with `Unavailable` (the backend has stopped
///   or cannot be reached), and a remote one with the errors of a network call.
#[async_trait]
pub trait Storage: Send + Sync + 'static {
    /// What this backend supports. A call that it does not support fails with an error that says so, and changes nothing.
    fn properties(&self) -> Properties;

    /// The client of the cluster, if this backend is one. Only a cluster has leases.
    fn cluster(&self) -> Option<&Client> {
        None
    }

    /// Reads a value. With `include_metadata` also its attributes, and with `as_of_revision` as it was at that revision.
    ///
    /// Errors: `NotFound` if the value does not exist; `InvalidArgument` if the namespace no longer keeps that
    /// version.
    async fn get(&self, key: &str, options: GetOptions) -> Result<Entry>;

    /// Creates or overwrites a value.
    ///
    /// Errors: `InvalidArgument` if the key, the value or the metadata is invalid; `AlreadyExists` if the value exists and
    /// `overwrite` is false; `ConditionFailed`; `ResourceExhausted` if the namespace is full.
    async fn set(&self, key: &str, value: Value, options: SetOptions) -> Result<Saved>;

    /// Deletes a value and its metadata, and returns whether it existed.
    ///
    /// Errors: `ConditionFailed`.
    async fn delete(&self, key: &str, options: DeleteOptions) -> Result<bool>;

    /// Whether a value exists.
    async fn has(&self, key: &str, options: HasOptions) -> Result<bool>;

    /// Reads up to 1,000 values at one revision. Returns the values that exist, and the keys of those that do not.
    ///
    /// Errors: `InvalidArgument` if there are too many keys, or the values are too
    /// large in total (3 MiB); `ViewTooOld` if the requested revision can no longer be read.
    async fn get_many(&self, keys: Vec<String>, options: GetManyOptions) -> Result<(Vec<Entry>, Vec<String>)>;

    /// Writes up to 1,024 values at one revision, all or none. With `per_key`, the values that can be written are
    /// written, and the results of the others contain their errors. If a key occurs several times, its last value is
    /// written.
    ///
    /// Errors: as for [`set`](Self::set).
    async fn set_many(&self, entries: Vec<SetEntry>, options: SetManyOptions) -> Result<Vec<SetResult>>;

    /// Like [`set_many`](Self::set_many), for values that may have a time to live. A later write without one removes the expiry.
    ///
    /// Errors: as for [`set`](Self::set); `Refused` if the backend cannot expire values.
    async fn set_expiring(&self, entries: Vec<Expiring<SetEntry>>, options: SetManyOptions) -> Result<Vec<SetResult>> {
        if entries.iter().any(|entry| entry.ttl.is_some()) {
            return Err(Error::Refused("this backend does not support a time to live".into()));
        }
        self.set_many(entries.into_iter().map(|entry| entry.write).collect(), options).await
    }

    /// The remaining time to live of up to 1,000 values or their leases, for those that expire.
    async fn time_to_live(
        &self,
        _keys: Vec<String>,
        _options: TimeToLiveOptions,
    ) -> Result<BTreeMap<String, Duration>> {
        Ok(BTreeMap::new())
    }

    /// Adds a JSON number to a value, exactly and atomically, and returns the sum. A missing value counts as 0. The value keeps
    /// its attributes, its lease, and the time at which it expires.
    ///
    /// Errors: `InvalidArgument`; `Refused` if the value is not a number, or the backend cannot increment.
    async fn increment(&self, _key: &str, _by: &str, _options: IncrementOptions) -> Result<Value> {
        Err(Error::Refused("this backend does not support increments".into()))
    }

    /// Deletes up to 1,024 values at one revision: all or none, or with `per_key` those whose conditions hold. A plain key also
    /// converts to a [`Deletion`].
    ///
    /// Errors: `ConditionFailed` if a condition does not hold and `per_key` is
    /// false.
    async fn delete_many(&self, deletions: Vec<Deletion>, options: DeleteManyOptions) -> Result<Vec<DeleteResult>>;

    /// A page of the keys that match a pattern, in order. All pages of a list are read at one revision, which stays readable
    /// for some seconds after each page.
    ///
    /// Errors: `InvalidArgument` if the pattern, the limit or the cursor is
    /// invalid; `ViewTooOld` if too much time passed since the last page.
    async fn list(&self, options: ListOptions) -> Result<Page<String>>;

    /// A page of the values that match a filter. All pages of a query are read at one revision, which stays readable for some
    /// seconds after each page.
    ///
    /// Errors: `InvalidArgument` if the filter, a field, the limit or the cursor is
    /// invalid; `Refused` if the values to be sorted need too much memory; `ViewTooOld` if too much time passed since the last
    /// page.
    async fn query(&self, filter: Filter, options: QueryOptions) -> Result<Page<Entry>>;

    /// Like [`query`](Self::query), and also returns the query plan: what was scanned, which indexes were usable, and which of
    /// them are still being built.
    ///
    /// Errors: as for [`query`](Self::query); `Refused` if the backend does not support indexes.
    async fn explain(&self, _filter: Filter, _options: QueryOptions) -> Result<Found> {
        Err(no_indexes())
    }

    /// Creates an index on fields of the values of a namespace, and returns the revision of the change. If the namespace
    /// already contains values, the index is built in the background; [`list_indexes`](Self::list_indexes) shows when it is
    /// complete and used by queries.
    ///
    /// Errors: `InvalidArgument` if a field is invalid, or there are more than 4; `AlreadyExists`;
    /// `Refused` if it already has 16 indexes, or the backend does not support indexes.
    async fn create_index(&self, _namespace: &str, _name: &str, _fields: Vec<SortField>) -> Result<u64> {
        Err(no_indexes())
    }

    /// Drops an index, and returns the revision of the change.
    ///
    /// Errors: `NotFound`; `Refused` if the backend does not support indexes.
    async fn drop_index(&self, _namespace: &str, _name: &str) -> Result<u64> {
        Err(no_indexes())
    }

    /// The indexes of a namespace, in the order in which they were created.
    ///
    /// Errors: `Refused` if the backend does not support indexes.
    async fn list_indexes(&self, _namespace: &str) -> Result<Vec<Index>> {
        Err(no_indexes())
    }

    /// Counts the values of a namespace, or those that match a filter.
    ///
    /// Errors: `InvalidArgument` if the filter is invalid.
    async fn count(&self, options: CountOptions) -> Result<u64>;

    /// Creates a namespace, and returns the revision of the change.
    ///
    /// Errors: `AlreadyExists`; `InvalidArgument` if the name, the metadata or a setting is invalid.
    async fn create_namespace(&self, name: &str, options: CreateNamespaceOptions) -> Result<u64>;

    /// Changes the settings of a namespace, and returns the revision of the change. Lower limits apply only to later writes.
    ///
    /// Errors: `NotFound`; `InvalidArgument`.
    async fn modify_namespace(&self, name: &str, change: NamespaceChange) -> Result<u64>;

    /// Deletes a namespace, and returns the revision of the change. With `recursive` its values are deleted, too.
    ///
    /// Errors: `NotFound`; `Refused` if it contains values and `recursive` is false; `InvalidArgument` for the namespace
    /// `default`.
    async fn delete_namespace(&self, name: &str, options: DeleteNamespaceOptions) -> Result<u64>;

    /// The settings of a namespace, and how much it contains.
    ///
    /// Errors: `NotFound`.
    async fn show_namespace(&self, name: &str) -> Result<Namespace>;

    /// A page of the namespaces, in order of their names.
    ///
    /// Errors: `InvalidArgument` if the limit or the cursor is invalid; `ViewTooOld`.
    async fn list_namespaces(&self, page: PageRequest) -> Result<Page<Namespace>>;

    /// The metadata of a value, including its attributes.
    ///
    /// Errors: `NotFound` if the value does not exist.
    async fn get_metadata(&self, key: &str, options: GetMetadataOptions) -> Result<Metadata>;

    /// Merges a JSON object into the attributes of a value, or without `merge` replaces them. Returns the revision of the
    /// change.
    ///
    /// Errors: `NotFound` if the value does not exist; `InvalidArgument` if the text is not a JSON object, or is larger than 64
    /// KiB; `ConditionFailed`.
    async fn set_metadata(&self, key: &str, metadata: &str, options: SetMetadataOptions) -> Result<u64>;

    /// The versions of a value that its namespace keeps, the newest first.
    ///
    /// Errors: `NotFound` if the value does not exist.
    async fn history(&self, key: &str, options: HistoryOptions) -> Result<Vec<Version>>;

    /// Restores a value and its attributes as they were at a revision, with the same lease or time of expiry.
    ///
    /// Errors: `NotFound` if the value did not exist then; `InvalidArgument` if the namespace no longer keeps that version;
    /// `Refused` if its lease or time to live has ended.
    async fn restore(&self, key: &str, as_of_revision: u64, options: RestoreOptions) -> Result<Saved>;

    /// Deletes all values of one namespace, or of all except `etcd`, including older versions, and returns the revision of the
    /// change. The namespaces remain. It is not an error if the namespace does not exist.
    ///
    /// Errors: `InvalidArgument` if the name is empty; `Refused` if there are too many namespaces for one transaction.
    async fn clear(&self, options: ClearOptions) -> Result<u64>;

    /// How much is stored, and whether the backend is healthy.
    async fn get_status(&self) -> Result<StorageStatus>;

    /// Begins a transaction. Calls become part of it if their options contain its id; calls whose options have no such field
    /// cannot be part of one. Others see its writes only after the commit.
    ///
    /// Errors: `Refused` if the backend does not support transactions; `InvalidArgument` if the timeout is too long;
    /// `ResourceExhausted` if too many transactions are open.
    async fn begin_transaction(&self, _options: BeginTransactionOptions) -> Result<TransactionStart> {
        Err(no_transactions())
    }

    /// Commits all writes of a transaction atomically, and returns their revision. If one of the writes has failed, rolls the
    /// transaction back instead. `AlreadyExists`, `ConditionFailed` and `NotFound` do not count as failures: they are results
    /// on which the caller may have acted.
    ///
    /// Errors: `TransactionAborted` if nothing was written because others changed what the transaction relies on, because of
    /// its timeout, or because its leader was lost; `InvalidArgument` if the id is unknown or the transaction has ended;
    /// `Refused`, also after a failed write.
    async fn commit(&self, _transaction: &str) -> Result<u64> {
        Err(no_transactions())
    }

    /// Commits the writes of a transaction that succeeded, even if others failed. Errors: as for [`commit`](Self::commit).
    async fn commit_despite_failures(&self, transaction: &str) -> Result<u64> {
        self.commit(transaction).await
    }

    /// Ends a transaction without writing anything. It is not an error if it has already been rolled back.
    ///
    /// Errors: `InvalidArgument` if the id is unknown or the transaction has been committed; `TransactionAborted`; `Refused`.
    async fn rollback(&self, _transaction: &str) -> Result<()> {
        Err(no_transactions())
    }
}

/// The error of a backend without indexes.
fn no_indexes() -> Error {
    Error::Refused("this backend does not support indexes, as its properties say".into())
}

/// The error of a backend without transactions.
fn no_transactions() -> Error {
    Error::Refused("this backend does not support transactions, as its properties say".into())
}
