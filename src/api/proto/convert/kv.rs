//! Conversions of the storage contract.

use std::time::Duration;

use super::{
    ReadResponse, expected, list, required, stored,
    v1::{self, storage_value, storage_version, write_condition},
    version_of,
};
use crate::{
    Error, Result,
    model::{
        isolation::{Isolation, TransactionStart},
        kv::{
            DeleteResult, Deletion, Entry, Expiring, KeyFilter, Metadata, Namespace, NamespaceChange,
            NamespaceSettings, Saved, Set, SetResult, StorageStatus, Value, Version,
        },
        mesh::Condition,
    },
};

impl From<Value> for v1::StorageValue {
    fn from(value: Value) -> Self {
        let value = match value {
            Value::Json(text) => storage_value::Value::Json(text),
            Value::Bytes(bytes) => storage_value::Value::Data(bytes),
        };
        Self { value: Some(value) }
    }
}

/// Converts a value; `None` if it is missing.
fn value(value: Option<v1::StorageValue>) -> Option<Value> {
    match value?.value? {
        storage_value::Value::Json(text) => Some(Value::Json(text)),
        storage_value::Value::Data(bytes) => Some(Value::Bytes(bytes)),
    }
}

convert_struct!(Metadata <=> StorageMetadata {
    created_at_ms, updated_at_ms, create_revision, mod_revision, version, principal, attributes = attributes_json,
    attributes_revision, lease,
});

impl From<Entry> for v1::StorageEntry {
    fn from(entry: Entry) -> Self {
        let Entry { key, value, metadata } = entry;
        Self { key, value: Some(value.into()), metadata: Some(metadata.into()) }
    }
}

impl TryFrom<v1::StorageEntry> for Entry {
    type Error = Error;

    fn try_from(entry: v1::StorageEntry) -> Result<Self> {
        let v1::StorageEntry { key, value: wire, metadata } = entry;
        Ok(Self { key, value: expected("value", value(wire))?, metadata: expected("metadata", metadata)?.into() })
    }
}

impl From<Condition> for v1::WriteCondition {
    fn from(condition: Condition) -> Self {
        use write_condition::Condition as Wire;
        let condition = match condition {
            Condition::Exists => Wire::Exists(true),
            Condition::Missing => Wire::Exists(false),
            Condition::Version(version) => Wire::Version(version),
            Condition::ModRevision(revision) => Wire::ModRevision(revision),
        };
        Self { condition: Some(condition) }
    }
}

/// Converts the condition of a write. Errors: `InvalidArgument` if it is empty.
pub fn condition(condition: Option<v1::WriteCondition>) -> Result<Option<Condition>> {
    use write_condition::Condition as Wire;
    let Some(condition) = condition else { return Ok(None) };
    Ok(Some(match required("condition", condition.condition)? {
        Wire::Exists(true) => Condition::Exists,
        Wire::Exists(false) => Condition::Missing,
        Wire::Version(version) => Condition::Version(version),
        Wire::ModRevision(revision) => Condition::ModRevision(revision),
    }))
}

impl From<Set> for v1::SetValue {
    fn from(set: Set) -> Self {
        let Set { key, value, attributes: metadata_json, overwrite, condition, lease } = set;
        let condition = condition.map(Into::into);
        let lease = lease.unwrap_or_default();
        Self { key, value: Some(value.into()), metadata_json, overwrite: Some(overwrite), condition, lease, ttl_ms: 0 }
    }
}

impl TryFrom<v1::SetValue> for Expiring<Set> {
    type Error = Error;

    fn try_from(set: v1::SetValue) -> Result<Self> {
        Ok(Self { ttl: (set.ttl_ms > 0).then(|| Duration::from_millis(set.ttl_ms)), write: set.try_into()? })
    }
}

impl TryFrom<v1::SetValue> for Set {
    type Error = Error;

    fn try_from(set: v1::SetValue) -> Result<Self> {
        let v1::SetValue {
            key,
            value: wire,
            metadata_json: attributes,
            overwrite,
            condition: only_if,
            lease,
            ttl_ms: _,
        } = set;
        Ok(Self {
            key,
            value: required("value", value(wire))?,
            attributes,
            overwrite: overwrite.unwrap_or(true),
            condition: condition(only_if)?,
            lease: Some(lease).filter(|lease| *lease > 0),
        })
    }
}

convert_struct!(SetResult <=> SetResult { key, version, error });

impl v1::StorageDeleteManyRequest {
    /// The deletions in the request. Errors: `InvalidArgument` if there are conditions, but not one for each key.
    pub fn deletions(self) -> Result<Vec<Deletion>> {
        let Self { keys, conditions, .. } = self;
        if !conditions.is_empty() && conditions.len() != keys.len() {
            let rule = format!("must have one item for each of the {} keys, or none", keys.len());
            return Err(Error::invalid("conditions", conditions.len().to_string(), rule));
        }
        let mut conditions = conditions.into_iter();
        let deletion = |key| {
            let wire_condition = conditions.next().filter(|only_if| only_if.condition.is_some());
            Ok(Deletion { key, condition: condition(wire_condition)? })
        };
        keys.into_iter().map(deletion).collect()
    }
}

convert_struct!(DeleteResult <=> DeleteResult { key, deleted, error });
read_response!(StorageGetResponse, Entry, |entry| Self { entry: Some(entry.into()) });
read_response!(StorageHasResponse, bool, |exists| Self { exists });
read_response!(StorageGetManyResponse, (Vec<Entry>, Vec<String>), |(entries, missing)| Self {
    entries: list::convert(entries),
    missing
});
read_response!(GetMetadataResponse, Metadata, |metadata| Self { metadata: Some(metadata.into()) });
read_response!(StorageHistoryResponse, (Vec<Version>, Option<u64>), |(versions, more_before)| Self {
    versions: list::convert(versions),
    more_before
});

impl From<Version> for v1::StorageVersion {
    fn from(version: Version) -> Self {
        let version = match version {
            Version::Value(entry) => storage_version::Version::Entry(entry.into()),
            Version::Deleted { revision, at_ms } => {
                storage_version::Version::Deletion(v1::StorageDeletion { revision, deleted_at_ms: at_ms })
            }
        };
        Self { version: Some(version) }
    }
}

impl TryFrom<v1::StorageVersion> for Version {
    type Error = Error;

    fn try_from(wire: v1::StorageVersion) -> Result<Self> {
        Ok(match expected("version", wire.version)? {
            storage_version::Version::Entry(entry) => Self::Value(entry.try_into()?),
            storage_version::Version::Deletion(v1::StorageDeletion { revision, deleted_at_ms }) => {
                Self::Deleted { revision, at_ms: deleted_at_ms }
            }
        })
    }
}

convert_struct!(NamespaceSettings <=> NamespaceSettings { history, max_entries, max_bytes });

impl v1::ModifyNamespaceRequest {
    /// Creates the request from a change.
    pub fn of(name: &str, change: NamespaceChange) -> Self {
        let NamespaceChange { metadata: metadata_json, history, max_entries, max_bytes } = change;
        Self { attempt: None, name: name.into(), metadata_json, history, max_entries, max_bytes }
    }

    /// The name of the namespace, and the change.
    pub fn open(self) -> (String, NamespaceChange) {
        let Self { attempt: _, name, metadata_json: metadata, history, max_entries, max_bytes } = self;
        (name, NamespaceChange { metadata, history, max_entries, max_bytes })
    }
}

impl From<Namespace> for v1::NamespaceInfo {
    fn from(namespace: Namespace) -> Self {
        let Namespace { name, settings, metadata, entries, bytes, indexes } = namespace;
        let version = Some(version_of(&metadata));
        let settings = Some(settings.into());
        let indexes = list::convert(indexes);
        Self { name, settings, metadata_json: metadata.value, version, entries, bytes, indexes }
    }
}

impl TryFrom<v1::NamespaceInfo> for Namespace {
    type Error = Error;

    fn try_from(wire: v1::NamespaceInfo) -> Result<Self> {
        let v1::NamespaceInfo { name, settings, metadata_json, version, entries, bytes, indexes } = wire;
        let settings = expected("settings", settings)?.into();
        let metadata = stored(metadata_json, version)?;
        Ok(Self { name, settings, metadata, entries, bytes, indexes: list::convert(indexes) })
    }
}

impl From<v1::StorageListRequest> for KeyFilter {
    fn from(request: v1::StorageListRequest) -> Self {
        let v1::StorageListRequest { pattern, limit, offset, cursor, .. } = request;
        Self { pattern, limit, offset, cursor }
    }
}

impl ReadResponse for v1::StorageStatusResponse {
    type Body = StorageStatus;

    fn with_header(header: v1::ReadHeader, status: StorageStatus) -> Self {
        let StorageStatus { healthy, entries, bytes, namespaces, capacity } = status;
        Self { header: Some(header), healthy, entries, bytes, namespaces, capacity: capacity.unwrap_or_default() }
    }
}

impl From<v1::StorageStatusResponse> for StorageStatus {
    fn from(response: v1::StorageStatusResponse) -> Self {
        let v1::StorageStatusResponse { header: _, healthy, entries, bytes, namespaces, capacity } = response;
        Self { healthy, entries, bytes, namespaces, capacity: (capacity > 0).then_some(capacity) }
    }
}

impl From<v1::StorageSetResponse> for Saved {
    fn from(response: v1::StorageSetResponse) -> Self {
        Self { revision: response.revision, version: response.version }
    }
}

convert_enum!(Isolation <=> v1::Isolation { Serializable, ReadCommitted, ReadUncommitted });

/// Converts an isolation level. Errors: `InvalidArgument` for an unknown number.
pub fn isolation(number: i32) -> Result<Isolation> {
    if number == i32::from(v1::Isolation::Unspecified) {
        return Ok(Isolation::Serializable);
    }
    let rule = "must be serializable (1), read-committed (2) or read-uncommitted (3)";
    Isolation::from_wire(number).ok_or_else(|| Error::invalid("isolation", number.to_string(), rule))
}

impl v1::BeginTransactionResponse {
    /// Builds the response for a transaction that this leader has started.
    pub fn new(leader_id: u64, started: TransactionStart) -> Self {
        let TransactionStart { id: transaction, revision, expires_in } = started;
        let expires_in_ms = u64::try_from(expires_in.as_millis()).unwrap_or(u64::MAX);
        Self { transaction, revision, expires_in_ms, leader_id }
    }
}

impl From<v1::BeginTransactionResponse> for TransactionStart {
    fn from(response: v1::BeginTransactionResponse) -> Self {
        let v1::BeginTransactionResponse { transaction: id, revision, expires_in_ms, leader_id: _ } = response;
        Self { id, revision, expires_in: Duration::from_millis(expires_in_ms) }
    }
}
