//! What is stored in the record of a collection. Each version adds what the previous one cannot represent, and is only written
//! if a collection needs it.

use bytes::Bytes;
use meshstore_store::codec::{self, DecodeError, Kind};
use serde::{Deserialize, Serialize};

use crate::documents::{index::Definition, schema::StoredRelation, shape::StoredShape, text::StoredText};

/// Frozen (kind `Collection`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredCollection {
    /// The scope of its documents.
    pub(super) documents: u32,
    pub(super) owner: String,
    pub(super) description: String,
    /// JSON, or empty.
    pub(super) schema_hint: String,
    pub(super) ttl_ms: u64,
    pub(super) max_documents: u64,
    pub(super) max_bytes: u64,
    pub(super) indexes: Vec<Definition>,
}

/// Frozen (kind `Collection`, version 2): a collection with a text index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CollectionV2 {
    collection: StoredCollection,
    texts: Vec<StoredText>,
}

/// Frozen (kind `Collection`, version 3): a collection with a schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CollectionV3 {
    pub(super) collection: StoredCollection,
    pub(super) texts: Vec<StoredText>,
    /// JSON, as it was declared; or empty.
    pub(super) schema: String,
    /// The fields that refer to documents, in the order of the schema.
    pub(super) relations: Vec<StoredRelation>,
}

/// Frozen (kind `Collection`, version 4): a collection that has been migrated, or is being migrated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CollectionV4 {
    pub(super) collection: CollectionV3,
    /// The shape in which documents are written now.
    pub(super) shape: u32,
    /// The steps from older shapes to the current one.
    pub(super) shapes: Vec<StoredShape>,
    pub(super) next: Option<StoredPendingMigration>,
}

/// The target definition of a migration in progress. Frozen (in kind `Collection`, version 4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredPendingMigration {
    /// The version of the migration.
    pub(super) migration: u64,
    /// JSON.
    pub(super) steps: String,
    /// JSON, or empty.
    pub(super) schema: String,
    pub(super) relations: Vec<StoredRelation>,
    /// The indexes that will be dropped, by the scopes of their entries.
    pub(super) dropped: Vec<u32>,
    /// The indexes that are added.
    pub(super) indexes: Vec<Definition>,
    pub(super) texts: Vec<StoredText>,
}

impl CollectionV4 {
    /// Decodes a record of any version.
    pub(super) fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let envelope = codec::open(value, Kind::Collection, 4)?;
        let from_v3 = |collection| Self { collection, shape: 0, shapes: vec![], next: None };
        let from_v2 =
            |collection, texts| from_v3(CollectionV3 { collection, texts, schema: String::new(), relations: vec![] });
        Ok(match envelope.version {
            1 => from_v2(codec::decode_payload(envelope.payload)?, vec![]),
            2 => {
                let CollectionV2 { collection, texts } = codec::decode_payload(envelope.payload)?;
                from_v2(collection, texts)
            }
            3 => from_v3(codec::decode_payload(envelope.payload)?),
            _ => codec::decode_payload(envelope.payload)?,
        })
    }

    /// Encodes the record in the oldest version that can hold it.
    pub(super) fn encode(self) -> Bytes {
        let sealed = |version, payload: &[u8]| codec::seal(Kind::Collection, version, 0, payload);
        if self.shape > 0 || self.next.is_some() {
            return sealed(4, &codec::encode_payload(&self));
        }
        let CollectionV3 { collection, texts, schema, relations } = self.collection;
        match (schema.is_empty(), texts.is_empty()) {
            (true, true) => codec::encode(Kind::Collection, &collection),
            (true, false) => sealed(2, &codec::encode_payload(&CollectionV2 { collection, texts })),
            (false, _) => sealed(3, &codec::encode_payload(&CollectionV3 { collection, texts, schema, relations })),
        }
    }
}
