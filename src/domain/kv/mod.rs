//! The key-value store (the *storage contract*): values by key, in namespaces.
//!
//! A namespace is a record and two scopes of the core, one for values and one for the attributes that callers attach to them
//! ([`namespace`]). Dropping or clearing a namespace drops its scopes, so it takes no longer for a million values than for one.
//! The core enforces the limits of a namespace and keeps older versions. Attributes have records of their own, which reference
//! the values and are deleted with them. So a value without attributes can be written without reading the previous one.
//!
//! Every write is prepared against a view and guarded by what it read there: the namespace, and the records that its
//! conditions refer to ([`mod@write`]). That way an error can name the key, its version or the limit, and a write that
//! lost a race is prepared again. [`read`] has the reads; [`query`] finds values by their content, with the help of
//! [`index`].
//!
//! A write creates the namespace that it names, and a read treats a missing one as empty. Overwriting replaces the value and
//! merges the attributes. Deleting a missing key is not an error, but reading it is. Keys are ordered by their bytes.

pub mod counter;
pub mod expiry;
pub mod index;
pub mod namespace;
pub mod query;
pub mod raw;
pub mod read;
pub mod restore;
pub mod swap;
pub(super) mod watch;
pub mod write;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, kind,
        kv::{DEFAULT_NAMESPACE, Entry, Metadata, Value},
        mesh::Condition,
        transaction::Compare,
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use crate::{check, json};

/// A value as it is stored. Frozen (kind `StoredValue`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredValue {
    format: Format,
    /// The principal that wrote it.
    principal: String,
    data: Bytes,
}

/// Frozen: variants may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Format {
    Json,
    Bytes,
}

/// Encodes a value for its record.
fn encode(value: Value, principal: &str) -> Bytes {
    let (format, data) = match value {
        Value::Json(text) => (Format::Json, text.into()),
        Value::Bytes(bytes) => (Format::Bytes, bytes),
    };
    codec::encode(Kind::StoredValue, &StoredValue { format, principal: principal.into(), data })
}

/// Decodes a value and its metadata, without attributes.
fn decode(view: &View, key: String, record: &Record) -> Result<Entry> {
    let corrupt = |error: &dyn std::fmt::Display| view.fault(Fault::bug(format!("a stored value is broken: {error}")));
    let stored: StoredValue = codec::decode(Kind::StoredValue, &record.value).map_err(|error| corrupt(&error))?;
    let value = match stored.format {
        Format::Json => Value::Json(String::from_utf8(stored.data.into()).map_err(|error| corrupt(&error))?),
        Format::Bytes => Value::Bytes(stored.data),
    };
    let metadata = Metadata {
        created_at_ms: record.created_at_ms,
        updated_at_ms: record.updated_at_ms,
        create_revision: record.create_revision,
        mod_revision: record.mod_revision,
        version: record.version,
        principal: stored.principal,
        lease: crate::lease::of_record(record),
        attributes: None,
        attributes_revision: 0,
    };
    Ok(Entry { key, value, metadata })
}

/// The JSON text of a stored value, for queries; `None` if the value is bytes.
fn text(view: &View, record: &Record) -> Result<Option<Bytes>> {
    let corrupt = |error| view.fault(Fault::bug(format!("a stored value is broken: {error}")));
    let StoredValue { format, data, .. } = codec::decode(Kind::StoredValue, &record.value).map_err(corrupt)?;
    Ok(matches!(format, Format::Json).then_some(data))
}

/// Adds the attributes to an entry. `attributes` is `None` if the value has no attributes record.
fn with_attributes(view: &View, mut entry: Entry, attributes: Option<&Record>) -> Result<Entry> {
    let metadata = &mut entry.metadata;
    metadata.attributes = Some(attributes.map_or(Ok("{}".into()), |record| decode_attributes(view, record))?);
    metadata.attributes_revision = attributes.map_or(0, |record| record.mod_revision);
    metadata.updated_at_ms = attributes.map_or(0, |record| record.updated_at_ms).max(metadata.updated_at_ms);
    Ok(entry)
}

/// The attributes as a JSON text. It was checked when they were written.
fn decode_attributes(view: &View, record: &Record) -> Result<String> {
    let corrupt = |error| view.fault(Fault::bug(format!("stored attributes are not UTF-8: {error}")));
    String::from_utf8(record.value.to_vec()).map_err(corrupt)
}

/// The key of a value or a namespace as a text. Bytes that are not UTF-8, which only [`raw`] writes, become U+FFFD.
pub(crate) fn key_text(key: &Key) -> String {
    String::from_utf8_lossy(&key.user_bytes()).into_owned()
}

/// Checks a key. Errors: `InvalidArgument`.
fn check_key(key: &str) -> Result<()> {
    check::check_name("key", key, limits::KEY_BYTES)?;
    if key.trim().is_empty() {
        return Err(Error::invalid("key", key, "must not be blank"));
    }
    Ok(())
}

/// Checks that a value can be stored. Errors: `InvalidArgument`.
fn check_value(value: &Value) -> Result<()> {
    match value {
        Value::Json(text) => json::check("value", text),
        Value::Bytes(bytes) => check::check_size("value", bytes.len()),
    }
}

/// The name of a value in messages.
fn display_name(namespace: &str, key: &str) -> String {
    format!("{key} in namespace {}", if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace })
}

fn missing(namespace: &str, key: &str) -> Error {
    Error::NotFound { kind: kind::VALUE, name: display_name(namespace, key) }
}

/// A guard that fails if the record has changed since it was read.
fn unchanged(key: &Key, record: Option<&Record>) -> Compare {
    Compare::written_at(key.clone(), record.map_or(0, |record| record.mod_revision))
}

/// Whether a condition holds for a record.
fn holds(condition: Condition, record: Option<&Record>) -> bool {
    match condition {
        Condition::Exists => record.is_some(),
        Condition::Missing => record.is_none(),
        Condition::Version(version) => record.map_or(0, |record| record.version) == version,
        Condition::ModRevision(revision) => record.map_or(0, |record| record.mod_revision) == revision,
    }
}
