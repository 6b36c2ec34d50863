//! The storage contract's values and namespaces, as clients and layers use them.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Error, Result,
    model::{
        mesh::{Condition, Stored},
        query::Index,
        stored_json,
    },
};

/// The namespace that always exists, and is used if none is named.
pub const DEFAULT_NAMESPACE: &str = "default";

/// A stored value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A JSON text, stored byte for byte. Queries can search in it.
    Json(String),
    /// Bytes, which the store does not interpret.
    Bytes(Bytes),
}

impl Value {
    /// The length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Json(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
        }
    }

    /// Whether the length is 0.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A value with its key and metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Value,
    /// The metadata.
    pub metadata: Metadata,
}

/// The metadata of a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// When the value was created, in milliseconds since 1970.
    pub created_at_ms: u64,
    /// When the value or its attributes were last written, in milliseconds since 1970.
    pub updated_at_ms: u64,
    /// The revision that created the value.
    pub create_revision: u64,
    /// The revision of the last write of the value.
    pub mod_revision: u64,
    /// 1 when the value was created, and 1 more after each write.
    pub version: u64,
    /// The principal who last wrote the value.
    pub principal: String,
    /// The lease to which the value is attached, if any.
    pub lease: Option<u64>,
    /// The attributes that callers have set, as a JSON object; `None` if they were not requested.
    pub attributes: Option<String>,
    /// The revision of the last write of the attributes; 0 if there are none, or they were not requested.
    pub attributes_revision: u64,
}

/// A stored version of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Version {
    /// The value at that time.
    Value(Entry),
    /// A tombstone: the value was deleted.
    Deleted {
        /// The revision that deleted it.
        revision: u64,
        /// When it was deleted, in milliseconds since 1970.
        at_ms: u64,
    },
}

/// A write of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Value,
    /// A JSON object that is merged into the existing attributes; `None` leaves them as they are.
    pub attributes: Option<String>,
    /// Whether an existing value may be overwritten.
    pub overwrite: bool,
    /// A condition on the existing value.
    pub condition: Option<Condition>,
    /// The lease to attach the value to. `None` detaches it from any lease.
    pub lease: Option<u64>,
}

/// The write of a value that may have a time to live.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiring<W> {
    /// The write.
    pub write: W,
    /// The value is deleted this long after the write, at most ten years. `None`: it never expires.
    pub ttl: Option<Duration>,
}

impl<W> Expiring<W> {
    /// The write of a value that never expires.
    pub fn never(write: W) -> Self {
        Self { write, ttl: None }
    }
}

/// The result of writing a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The revision of the write.
    pub revision: u64,
    /// The new version of the value; 0 if the write was retried, and the result of the first attempt is no longer known.
    pub version: u64,
}

/// The result for one key of a batch write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetResult {
    /// The key.
    pub key: String,
    /// The new version of the value; 0 if it was not written, or if its version is no longer known.
    pub version: u64,
    /// Why the value was not written, or [`SetResult::LOST`]; empty on success.
    pub error: String,
}

/// The deletion of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The key.
    pub key: String,
    /// A condition on the existing value.
    pub condition: Option<Condition>,
}

impl<T: Into<String>> From<T> for Deletion {
    fn from(key: T) -> Self {
        Self { key: key.into(), condition: None }
    }
}

/// The result for one key of a batch deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteResult {
    /// The key.
    pub key: String,
    /// Whether the value existed and was deleted.
    pub deleted: bool,
    /// Why the value was not deleted; empty if it was, or did not exist.
    pub error: String,
}

impl SetResult {
    /// The error for a key if the call was executed by an earlier attempt, but its results are no longer known.
    pub const LOST: &str = "its outcome is no longer known; read the value";
}

/// Selects the keys of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyFilter {
    /// A pattern in which `*` matches any number of characters; empty for all keys.
    pub pattern: String,
    /// The maximum number of keys on the page; `None` for 100.
    pub limit: Option<u32>,
    /// How many keys to skip.
    pub offset: u64,
    /// The `next_cursor` of the previous page; empty for the first.
    pub cursor: String,
}

/// The settings of a namespace. Frozen (kind `Namespace`, version 1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceSettings {
    /// How many older versions of each value are kept, at most 64.
    pub history: u32,
    /// The maximum number of values; 0 for no limit.
    pub max_entries: u64,
    /// The maximum size in bytes, counted as key + value + 64 for each value; 0 for no limit.
    pub max_bytes: u64,
}

/// A change of a namespace. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceChange {
    /// The metadata, a JSON object.
    pub metadata: Option<String>,
    /// See [`NamespaceSettings::history`].
    pub history: Option<u32>,
    /// See [`NamespaceSettings::max_entries`].
    pub max_entries: Option<u64>,
    /// See [`NamespaceSettings::max_bytes`].
    pub max_bytes: Option<u64>,
}

/// A namespace, with its settings and size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// The name.
    pub name: String,
    /// The settings.
    pub settings: NamespaceSettings,
    /// The metadata, a JSON object, with its revisions and times. For `default` the version is 0 until it is first written.
    pub metadata: Stored<String>,
    /// The number of values.
    pub entries: u64,
    /// The size in bytes, counted as key + value + 64 for each value.
    pub bytes: u64,
    /// The indexes, in the order in which they were created.
    pub indexes: Vec<Index>,
}

/// The status of the storage contract.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageStatus {
    /// Whether the serving node knows a leader.
    pub healthy: bool,
    /// The number of values in all namespaces.
    pub entries: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The number of namespaces.
    pub namespaces: u64,
    /// The total number of values that the namespaces may hold; `None` if one of them has no limit.
    pub capacity: Option<u64>,
}

impl Value {
    /// Serializes a value as JSON. Errors: `InvalidArgument` if that is not possible.
    pub fn json(value: &(impl Serialize + ?Sized)) -> Result<Self> {
        stored_json::text("value", value).map(Self::Json)
    }

    /// Deserializes the value from JSON. Errors: `Unexpected` if it is not JSON, or does not have the shape of a `T`.
    pub fn parse<T: serde::de::DeserializeOwned>(&self) -> Result<T> {
        match self {
            Self::Json(text) => stored_json::Json::of(text.as_str()).parse(),
            Self::Bytes(_) => Err(Error::Unexpected("the value is stored as bytes, not as JSON".into())),
        }
    }
}

impl Set {
    /// A write that overwrites any existing value and keeps its attributes.
    pub fn new(key: impl Into<String>, value: Value) -> Self {
        Self { key: key.into(), value, attributes: None, overwrite: true, condition: None, lease: None }
    }

    /// Refuses to overwrite an existing value.
    #[must_use]
    pub fn create(self) -> Self {
        Self { overwrite: false, ..self }
    }

    /// Merges a JSON object of attributes into those of the value.
    #[must_use]
    pub fn attributes(self, attributes: impl Into<String>) -> Self {
        Self { attributes: Some(attributes.into()), ..self }
    }

    /// Attaches the value to a lease, so that it is deleted when the lease ends.
    #[must_use]
    pub fn attached_to(self, lease: u64) -> Self {
        Self { lease: Some(lease), ..self }
    }

    /// Writes only if this condition holds for the existing value.
    #[must_use]
    pub fn only_if(self, condition: Condition) -> Self {
        Self { condition: Some(condition), ..self }
    }
}
