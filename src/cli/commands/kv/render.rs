//! Prints values and their metadata, as text or JSON.

use meshstore_client::{Entry, Metadata, StorageStatus, Value, Version};
use serde_json::{Map, Value as Json, json};

use crate::{
    failure::Failure,
    output::{self, List, time},
    session::Session,
};

/// The bytes of a value.
pub(crate) fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Json(text) => text.as_bytes(),
        Value::Bytes(bytes) => bytes,
    }
}

/// A value with its metadata, as a JSON object.
pub(crate) fn object(entry: &Entry) -> Json {
    let mut object = Map::from_iter([("key".to_owned(), Json::from(entry.key.as_str()))]);
    match &entry.value {
        Value::Json(text) => drop(object.insert("value".into(), output::parsed(text))),
        Value::Bytes(bytes) => output::put_bytes(&mut object, "bytes", bytes),
    }
    object.extend(metadata(&entry.metadata));
    Json::Object(object)
}

/// The metadata of a value, as members of a JSON object.
pub(super) fn metadata(metadata: &Metadata) -> Map<String, Json> {
    let mut members = Map::from_iter([
        ("version".to_owned(), metadata.version.into()),
        ("create_revision".to_owned(), metadata.create_revision.into()),
        ("mod_revision".to_owned(), metadata.mod_revision.into()),
        ("created_at_ms".to_owned(), metadata.created_at_ms.into()),
        ("updated_at_ms".to_owned(), metadata.updated_at_ms.into()),
        ("principal".to_owned(), metadata.principal.as_str().into()),
    ]);
    if let Some(lease) = metadata.lease {
        members.insert("lease".into(), lease.into());
    }
    if let Some(attributes) = &metadata.attributes {
        members.insert("metadata".into(), output::parsed(attributes));
        members.insert("metadata_revision".into(), metadata.attributes_revision.into());
    }
    members
}

/// A value with its metadata, as text.
pub(super) fn lines(entry: &Entry) -> String {
    let mut lines = vec![("key", entry.key.clone()), ("value", value(&entry.value))];
    lines.extend(metadata_lines(&entry.metadata));
    output::fields(&lines)
}

fn value(value: &Value) -> String {
    output::display_bytes(bytes(value))
}

/// The metadata of a value, as lines of text.
pub(super) fn metadata_lines(metadata: &Metadata) -> Vec<(&'static str, String)> {
    let written = metadata.mod_revision;
    let version = metadata.version;
    // Attributes have their own revision; the update time belongs to the later of the two writes.
    let updated = written.max(metadata.attributes_revision);
    let version =
        if updated == written { version.to_string() } else { format!("{version} ({})", output::revision(written)) };
    let mut lines = vec![
        ("version", version),
        ("created", format!("{} ({})", time(metadata.created_at_ms), output::revision(metadata.create_revision))),
        ("updated", format!("{} ({})", time(metadata.updated_at_ms), output::revision(updated))),
        ("by", metadata.principal.clone()),
    ];
    if let Some(lease) = metadata.lease {
        lines.push(("lease", lease.to_string()));
    }
    if let Some(attributes) = metadata.attributes.as_ref().filter(|_| metadata.attributes_revision > 0) {
        let revision = output::revision(metadata.attributes_revision);
        lines.push(("metadata", format!("{attributes} ({revision})")));
    }
    lines
}

/// The columns of [`row`].
pub(super) const COLUMNS: [&str; 5] = ["key", "value", "version", "revision", "updated"];

/// A value as a row of a table.
pub(super) fn row(entry: &Entry) -> Vec<String> {
    let metadata = &entry.metadata;
    vec![
        output::cell(&output::key(&entry.key)),
        output::cell(&value(&entry.value)),
        metadata.version.to_string(),
        output::revision_cell(metadata.mod_revision),
        time(metadata.updated_at_ms),
    ]
}

/// Prints the versions of a value.
pub(super) fn history(session: &Session, versions: &[Version]) -> Result<(), Failure> {
    let item = |version: &Version| match version {
        Version::Value(entry) => object(entry),
        Version::Deleted { revision, at_ms } => json!({ "deleted_revision": revision, "deleted_at_ms": at_ms }),
    };
    let row = |version: &Version| match version {
        Version::Value(Entry { value: found, metadata, .. }) => vec![
            output::revision_cell(metadata.mod_revision),
            metadata.version.to_string(),
            output::cell(&value(found)),
            time(metadata.updated_at_ms),
            output::cell(&metadata.principal),
        ],
        Version::Deleted { revision, at_ms } => {
            vec![revision.to_string(), String::new(), "(deleted)".into(), time(*at_ms), String::new()]
        }
    };
    let items = versions.iter().map(item).collect();
    let rows = versions.iter().map(row).collect();
    let list = List { items, rows, ..List::default() };
    session.out.list(&["revision", "version", "value", "written", "by"], list)
}

/// Prints the storage usage.
pub(super) fn status(session: &Session, status: &StorageStatus) -> Result<(), Failure> {
    let StorageStatus { healthy, entries, bytes, namespaces, capacity } = status;
    let json = json!({
        "healthy": healthy, "size": entries, "bytes": bytes, "namespaces": namespaces, "capacity": capacity,
    });
    session.out.print(&json, || {
        output::fields(&[
            ("healthy", if *healthy { "yes" } else { "no" }.into()),
            ("values", entries.to_string()),
            ("bytes", bytes.to_string()),
            ("namespaces", namespaces.to_string()),
            ("capacity", capacity.map_or("unlimited".into(), |capacity| format!("{capacity} values"))),
        ])
    })
}
