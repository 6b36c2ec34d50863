//! The document store: JSON objects by id, in collections that services own.
//!
//! A document is a record in the scope of its collection, keyed by its id. The record's value is a [`StoredDocument`];
//! timestamps, revision and version are the metadata that the core keeps for every record. Types marked *frozen* are
//! persisted: their encoding must never change.
//!
//! * [`collection`] defines collections, [`access`] who may use them, [`index`] their indexes, and [`text`] full-text
//!   indexes.
//! * A filter is a [`filter::Matcher`], which is evaluated on the values that a [`json::path`] finds. [`read`] returns
//!   pages of matching documents, and [`aggregate`] runs aggregation pipelines over them.
//! * [`mod@write`] inserts, changes and deletes documents; an [`update::Update`] says how one is changed.
//! * [`watch::DocumentWatch`] reports changes to watchers.
//! * [`retention`] deletes documents by age, [`collection::growth`] records how collections have grown, and [`read::query_shape`] groups
//!   similar queries.
//!
//! Filters, updates and the treatment of lists follow MongoDB, which users of document stores know. The differences: numbers
//! are decimals and never rounded, types are not converted, regular expressions run in linear time, and an unknown operator
//! or a negative `$size` is refused.
//!
//! A collection can be migrated ([`migration`]) without rewriting its documents: each is stored as it was written, and
//! brought to the collection's current [`shape`] when it is read.
//!
//! Writes use optimistic concurrency control. Each is computed on a view, and guarded by everything that it read (the
//! collection, the grant that allows it, and the documents that it changes). If any of these has changed when the write
//! is applied, the write is refused and retried on a newer view.

pub mod access;
pub mod aggregate;
pub mod collection;
mod filter;
pub mod index;
mod json;
pub mod manifest;
pub mod migration;
pub(crate) mod outdated;
pub mod read;
pub mod retention;
mod schema;
mod shape;
#[cfg(test)]
mod tests;
mod text;
mod update;
pub(crate) mod watch;
pub mod write;

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{Key, Record, document, zero_copy},
    redact,
};
use meshstore_store::codec::{self, DecodeError, Kind};
use serde::{Deserialize, Serialize};

pub use self::filter::ValueFilter;
use self::{
    json::path::{Document, Metadata},
    read::projection::Projection,
    schema::Schema,
};

/// Frozen (kind `Document`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredDocument {
    /// The service or principal that inserted the document.
    owner: String,
    /// A JSON object, without the id.
    #[serde(deserialize_with = "meshstore_api::model::zero_copy::deserialize")]
    json: Bytes,
}

/// Frozen (kind `Document`, version 2): a document written after its collection was migrated, or rewritten by the store
/// itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ShapedDocument {
    document: StoredDocument,
    /// The shape in which it was written: how many migrations had changed the documents of its collection by then.
    shape: u32,
    /// The time of the last write by a caller, if the store itself has rewritten the record since. Otherwise 0, and the
    /// record's timestamp applies.
    updated_at_ms: u64,
}

/// Encodes a document in the oldest format that can hold it.
fn encode_document(owner: &str, json: &str, shape: u32, updated_at_ms: u64) -> Bytes {
    let document = StoredDocument { owner: owner.into(), json: Bytes::copy_from_slice(json.as_bytes()) };
    if shape == 0 && updated_at_ms == 0 {
        return codec::encode(Kind::Document, &document);
    }
    let shaped = ShapedDocument { document, shape, updated_at_ms };
    codec::seal(Kind::Document, 2, 0, &codec::encode_payload(&shaped))
}

/// A stored document, decoded.
struct DecodedDocument {
    id: String,
    owner: String,
    json: Bytes,
    shape: u32,
    /// The time of the last write by a caller if the store has rewritten the record since; otherwise 0.
    updated_at_ms: u64,
    /// The revision of the last migration that changed the document without rewriting it; 0 if there was none.
    migrated_revision: u64,
    /// The schema of its collection; `None` until [`Collection::try_decode`](collection::Collection::try_decode) sets it.
    schema: Option<Arc<Schema>>,
}

/// Decodes a document as it was written. [`Collection::decode`](collection::Collection::decode) also brings it to its current
/// shape.
fn decode_document(key: &Key, record: &Record) -> std::result::Result<DecodedDocument, Fault> {
    let corrupt = |error: &dyn std::fmt::Display| {
        Fault::bug(format!("the document {} cannot be read: {error}", redact::key(key.as_bytes())))
    };
    let read = || {
        let envelope = codec::open(&record.value, Kind::Document, 2)?;
        match envelope.version {
            1 => Ok(ShapedDocument { document: codec::decode_payload(envelope.payload)?, shape: 0, updated_at_ms: 0 }),
            _ => codec::decode_payload(envelope.payload),
        }
    };
    let shaped = zero_copy::within(&record.value, read);
    let ShapedDocument { document, shape, updated_at_ms } = shaped.map_err(|error: DecodeError| corrupt(&error))?;
    let StoredDocument { owner, json } = document;
    let id = String::from_utf8(key.user_bytes().into()).map_err(|error| corrupt(&error))?;
    std::str::from_utf8(&json).map_err(|error| corrupt(&error))?;
    Ok(DecodedDocument { id, owner, json, shape, updated_at_ms, migrated_revision: 0, schema: None })
}

/// Whether the document's last write was an internal rewrite by the store, which did not change its content.
fn is_internal_rewrite(key: &Key, record: &Record) -> bool {
    decode_document(key, record).is_ok_and(|decoded| decoded.updated_at_ms > 0)
}

impl DecodedDocument {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.json).unwrap_or_default()
    }

    /// The time of the last write by a caller, in milliseconds since 1970.
    fn updated_at_ms(&self, record: &Record) -> u64 {
        if self.updated_at_ms > 0 { self.updated_at_ms } else { record.updated_at_ms }
    }

    /// The revision at which its content last changed, by a write or a migration.
    fn revision(&self, record: &Record) -> u64 {
        record.mod_revision.max(self.migrated_revision)
    }

    /// The document as filters, sort orders and indexes see it.
    fn document(&self, record: &Record) -> Document<'_> {
        let metadata = Metadata {
            created_at_ms: record.created_at_ms,
            updated_at_ms: self.updated_at_ms(record),
            revision: self.revision(record),
            owner: &self.owner,
            datetimes: self.schema.as_ref().map_or(&[][..], |schema| schema.datetimes()),
        };
        Document { id: &self.id, text: self.text(), metadata }
    }

    /// The document as callers see it.
    fn into_response(self, record: &Record, projection: &Projection) -> document::Document {
        document::Document {
            json: projection.apply(&self.id, self.text()),
            created_at_ms: record.created_at_ms,
            updated_at_ms: self.updated_at_ms(record),
            revision: self.revision(record),
            version: record.version,
            owner: self.owner,
            id: self.id,
            score_millionths: 0,
        }
    }
}
