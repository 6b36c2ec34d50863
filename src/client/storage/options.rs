//! The options of the contract's calls.
//!
//! Each call has an options struct of its own, so that it can get further options without breaking callers, and what is left
//! out has the same meaning on every backend: that of `Default`. The name of a namespace converts to such a struct:
//! `storage.get("user:1", "users".into())`. An empty name means the namespace `default`, but `clear` refuses it.

use std::time::Duration;

use meshstore_api::model::{
    kv::{KeyFilter, Set},
    query::Query,
};

use super::{Condition, Filter, Isolation, NamespaceSettings, SortField, Value};

/// What a backend supports, in addition to values and namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Properties {
    /// Whether calls can be made in transactions.
    pub supports_transactions: bool,
    /// Whether values can be queried by their contents.
    pub supports_query: bool,
    /// Whether namespaces can have indexes on fields of their values.
    pub supports_indexes: bool,
    /// Whether values have metadata: times, versions, author and attributes.
    pub supports_metadata: bool,
    /// Whether acknowledged writes survive the end of the process, even if it crashes.
    pub is_durable: bool,
}

/// Implements the conversion from the name of a namespace; all other options have their defaults.
macro_rules! impl_from_namespace {
    ($($options:ident),+ $(,)?) => {$(
        impl From<&str> for $options {
            #[allow(clippy::needless_update, reason = "some are nothing but a namespace")]
            fn from(namespace: &str) -> Self {
                Self { namespace: namespace.into(), ..Self::default() }
            }
        }
    )+};
}

impl_from_namespace!(
    GetOptions,
    SetOptions,
    DeleteOptions,
    HasOptions,
    GetManyOptions,
    SetManyOptions,
    DeleteManyOptions,
    ListOptions,
    QueryOptions,
    CountOptions,
    GetMetadataOptions,
    SetMetadataOptions,
    HistoryOptions,
    RestoreOptions,
    IncrementOptions,
    TimeToLiveOptions,
);

/// The options of [`get`](super::Storage::get).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// Whether to return the attributes, too. Times and versions are always returned.
    pub include_metadata: bool,
    /// Reads the version that was current at this revision, if the namespace keeps it.
    pub as_of_revision: Option<u64>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`set`](super::Storage::set).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// A JSON object that is merged into the existing attributes; `None` leaves them as they are.
    pub metadata: Option<String>,
    /// Whether an existing value may be overwritten. Default: `true`.
    pub overwrite: bool,
    /// A condition on the existing value, for compare-and-set.
    pub condition: Option<Condition>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

impl Default for SetOptions {
    fn default() -> Self {
        Self { namespace: String::new(), metadata: None, overwrite: true, condition: None, transaction: None }
    }
}

impl SetOptions {
    /// Splits the options into the namespace and the write.
    pub fn set(self, key: &str, value: Value) -> (String, Set) {
        let Self { namespace, metadata, overwrite, condition, .. } = self;
        (namespace, Set { key: key.into(), value, attributes: metadata, overwrite, condition, lease: None })
    }
}

/// The options of [`delete`](super::Storage::delete).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// A condition on the existing value.
    pub condition: Option<Condition>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`has`](super::Storage::has).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HasOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`get_many`](super::Storage::get_many).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetManyOptions {
    /// The namespace of the values.
    pub namespace: String,
    /// Whether to return the attributes, too.
    pub include_metadata: bool,
    /// Reads at this revision, which a page of a list must have returned within the last few seconds. The revision then
    /// stays readable for a few more seconds.
    pub revision: Option<u64>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// One of several values to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetEntry {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Value,
    /// The attributes of this value. Without them, those in the options apply.
    pub metadata: Option<String>,
    /// Whether this value may overwrite an existing one. Without it, the options decide.
    pub overwrite: Option<bool>,
    /// A condition on the existing value.
    pub condition: Option<Condition>,
}

impl SetEntry {
    /// A value for which the options decide everything else.
    pub fn new(key: impl Into<String>, value: Value) -> Self {
        Self { key: key.into(), value, metadata: None, overwrite: None, condition: None }
    }
}

/// The options of [`set_many`](super::Storage::set_many).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetManyOptions {
    /// The namespace of the values.
    pub namespace: String,
    /// The attributes of all values that have none of their own.
    pub metadata: Option<String>,
    /// Whether existing values may be overwritten. Default: `true`.
    pub overwrite: bool,
    /// Whether to write those values that can be written, even if others cannot.
    pub per_key: bool,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

impl Default for SetManyOptions {
    fn default() -> Self {
        Self { namespace: String::new(), metadata: None, overwrite: true, per_key: false, transaction: None }
    }
}

impl SetManyOptions {
    /// Converts the entries to writes. Each entry's own fields take precedence over the options.
    pub fn sets(&self, entries: Vec<SetEntry>) -> Vec<Set> {
        entries.into_iter().map(|entry| self.set(entry)).collect()
    }

    pub(super) fn set(&self, entry: SetEntry) -> Set {
        Set {
            key: entry.key,
            value: entry.value,
            attributes: entry.metadata.or_else(|| self.metadata.clone()),
            overwrite: entry.overwrite.unwrap_or(self.overwrite),
            condition: entry.condition,
            lease: None,
        }
    }
}

/// The options of [`increment`](super::Storage::increment).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncrementOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// The time to live of the value if this call creates it.
    pub ttl: Option<Duration>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`time_to_live`](super::Storage::time_to_live).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeToLiveOptions {
    /// The namespace of the values.
    pub namespace: String,
    /// As in [`GetManyOptions`].
    pub revision: Option<u64>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`delete_many`](super::Storage::delete_many).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteManyOptions {
    /// The namespace of the values.
    pub namespace: String,
    /// Whether to delete those values whose conditions hold, even if others remain.
    pub per_key: bool,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`list`](super::Storage::list).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// The namespace of the keys.
    pub namespace: String,
    /// A pattern in which `*` matches any number of characters, and `\*` an asterisk. Empty for all keys.
    pub pattern: String,
    /// The maximum number of keys on the page, up to 1,000. `None` means 100, and 0 returns no keys.
    pub limit: Option<u32>,
    /// How many keys to skip.
    pub offset: u64,
    /// The `next_cursor` of the previous page; empty for the first.
    pub cursor: String,
    /// Whether to keep the revision readable for some seconds even after the last page, for
    /// [`get_many`](super::Storage::get_many).
    pub keep_revision: bool,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

impl ListOptions {
    /// Splits the options into the namespace, the filter, and whether to keep the revision.
    pub fn filter(self) -> (String, KeyFilter, bool) {
        let Self { namespace, pattern, limit, offset, cursor, keep_revision, .. } = self;
        (namespace, KeyFilter { pattern, limit, offset, cursor }, keep_revision)
    }
}

/// The options of [`query`](super::Storage::query).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryOptions {
    /// The namespace of the values.
    pub namespace: String,
    /// The fields to sort by. Values that are equal in all of them are in the order of their keys.
    pub sort: Vec<SortField>,
    /// The maximum number of values on the page, up to 1,000. `None` means 100, and 0 returns no values.
    pub limit: Option<u32>,
    /// How many values to skip.
    pub offset: u64,
    /// The `next_cursor` of the previous page; empty for the first.
    pub cursor: String,
    /// Whether to return the attributes, too.
    pub include_metadata: bool,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

impl QueryOptions {
    /// Splits the options into the namespace and the query.
    pub fn query(self, filter: Filter) -> (String, Query) {
        let Self { namespace, sort, limit, offset, cursor, include_metadata: attributes, .. } = self;
        (namespace, Query { filter, sort, limit, offset, cursor, attributes })
    }
}

/// The options of [`count`](super::Storage::count).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CountOptions {
    /// The namespace of the values.
    pub namespace: String,
    /// Counts only the values that match this filter.
    pub filter: Option<Filter>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`create_namespace`](super::Storage::create_namespace).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateNamespaceOptions {
    /// A JSON object with attributes of the namespace; `None` for an empty one.
    pub metadata: Option<String>,
    /// How many older versions the namespace keeps, and how much it may contain.
    pub settings: NamespaceSettings,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`delete_namespace`](super::Storage::delete_namespace).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeleteNamespaceOptions {
    /// Whether to delete the namespace even if it contains values, and delete those values with it.
    pub recursive: bool,
}

/// The options of [`get_metadata`](super::Storage::get_metadata).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetMetadataOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`set_metadata`](super::Storage::set_metadata).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetMetadataOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// Whether to keep existing attributes that are not mentioned. Default: `true`.
    pub merge: bool,
    /// Writes only if the attributes were last written at this revision; 0 means that there must be none.
    pub if_attributes_revision: Option<u64>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

impl Default for SetMetadataOptions {
    fn default() -> Self {
        Self { namespace: String::new(), merge: true, if_attributes_revision: None, transaction: None }
    }
}

/// The options of [`history`](super::Storage::history).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`restore`](super::Storage::restore).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// The namespace of the value.
    pub namespace: String,
    /// A condition on the existing value.
    pub condition: Option<Condition>,
    /// The id of the transaction that the call is part of, if any.
    pub transaction: Option<String>,
}

/// The options of [`begin_transaction`](super::Storage::begin_transaction).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BeginTransactionOptions {
    /// How the transaction is isolated from others. Default: serializable.
    pub isolation: Isolation,
    /// The timeout, at most 5 minutes. `None` means 30 seconds.
    pub timeout: Option<Duration>,
}

/// The options of [`clear`](super::Storage::clear).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClearOptions {
    /// The namespace to clear; `None` for all except `etcd`, which holds the keys of etcd's clients.
    pub namespace: Option<String>,
}

impl From<&str> for ClearOptions {
    fn from(namespace: &str) -> Self {
        Self { namespace: Some(namespace.into()) }
    }
}
