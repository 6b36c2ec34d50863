//! What is stored in the record of a collection. Each version adds what the one before has no room for, and is only written
//! if a collection needs it, so that older programs can read all others.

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
struct WithText {
    collection: StoredCollection,
    texts: Vec<StoredText>,
}

/// Frozen (kind `Collection`, version 3): a collection with a schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WithSchema {
    pub(super) collection: StoredCollection,
    pub(super) texts: Vec<StoredText>,
    /// JSON, as it was declared; or empty.
    pub(super) schema: String,
    /// The fields that refer to documents, in the order of the schema.
    pub(super) relations: Vec<StoredRelation>,
}

/// Frozen (kind `Collection`, version 4): a collection that has been migrated, or is being migrated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Migrated {
    pub(super) collection: WithSchema,
    /// The shape in which documents are written now.
    pub(super) shape: u32,
    /// The steps from older shapes to the current one.
    pub(super) shapes: Vec<StoredShape>,
    pub(super) next: Option<StoredNext>,
}

/// What a collection is to become by a migration under way. Frozen (in kind `Collection`, version 4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredNext {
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

impl Migrated {
    pub(super) fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let envelope = codec::open(value, Kind::Collection, 4)?;
        let plain = |collection| Self { collection, shape: 0, shapes: vec![], next: None };
        let bare =
            |collection, texts| plain(WithSchema { collection, texts, schema: String::new(), relations: vec![] });
        Ok(match envelope.version {
            1 => bare(codec::decode_payload(envelope.payload)?, vec![]),
            2 => {
                let WithText { collection, texts } = codec::decode_payload(envelope.payload)?;
                bare(collection, texts)
            }
            3 => plain(codec::decode_payload(envelope.payload)?),
            _ => codec::decode_payload(envelope.payload)?,
        })
    }

    pub(super) fn encode(self) -> Bytes {
        let sealed = |version, payload: &[u8]| codec::seal(Kind::Collection, version, 0, payload);
        if self.shape > 0 || self.next.is_some() {
            return sealed(4, &codec::encode_payload(&self));
        }
        let WithSchema { collection, texts, schema, relations } = self.collection;
        match (schema.is_empty(), texts.is_empty()) {
            (true, true) => codec::encode(Kind::Collection, &collection),
            (true, false) => sealed(2, &codec::encode_payload(&WithText { collection, texts })),
            (false, _) => sealed(3, &codec::encode_payload(&WithSchema { collection, texts, schema, relations })),
        }
    }
}
