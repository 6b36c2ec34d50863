//! The data broker's collections and documents, and the requests about them.

use crate::model::update_mask::CollectionSettingsChange;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Error, Result,
    model::{
        query::{Explanation, SortField},
        schema::TypedField,
        stored_json,
    },
};

/// A page of the results of an aggregation pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AggregatedPage {
    /// The results, as JSON objects.
    pub documents: Vec<String>,
    /// The cursor of the next page; empty if this is the last.
    pub next_cursor: String,
    /// How the input documents of the pipeline were found.
    pub explanation: Explanation,
    /// The fields of the results that have a declared type.
    pub typed_fields: Vec<TypedField>,
}

/// The declaration of a collection by its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declaration {
    /// The purpose of the collection.
    pub description: String,
    /// A description of the documents for human readers: a JSON object with the types of fields. It is not enforced. Empty if
    /// there is none.
    pub schema_hint: String,
    /// The schema (`model::schema`) to which documents must conform, as JSON; empty for none. `None` leaves it as it is.
    pub schema: Option<String>,
    /// The limits to change. A new collection has no others.
    pub settings: CollectionSettingsChange,
    /// The indexes. `None` leaves them as they are.
    pub indexes: Option<Vec<IndexSpec>>,
    /// Whether to remove the rules that `schema` omits, and the uniqueness of an index that is declared without it. Otherwise such
    /// a declaration is refused.
    pub allow_removal: bool,
}

/// The limits of a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CollectionSettings {
    /// How long a document is kept after its last write, in milliseconds of log time; 0 for no limit.
    pub ttl_ms: u64,
    /// The maximum number of documents; 0 for no limit.
    pub max_documents: u64,
    /// The maximum size in bytes, counted as id + document + 64 for each document; 0 for no limit.
    pub max_bytes: u64,
}

/// The definition of an index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexSpec {
    /// The name. If it is empty, it is derived from the fields, such as `type_1_timestamp_-1`.
    pub name: String,
    /// The indexed fields, in order.
    pub fields: Vec<SortField>,
    /// Whether no two documents may have the same values in all fields. A missing field counts as null.
    pub unique: bool,
    /// A filter as JSON, for a partial index: it contains only the documents that match. Empty for all documents.
    pub filter: String,
    /// Makes this a full-text index on the words in its fields, for `$text`. `None` for an index on their values.
    pub text: Option<TextIndex>,
}

/// The settings of a full-text index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextIndex {
    /// The language for stemming, such as `german`. Empty means `english`, and `none` disables stemming.
    pub language: String,
    /// The weight of each field, from 1 to 1,000. If empty, all have the weight 1.
    pub weights: Vec<u32>,
}

/// An existing index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollectionIndex {
    /// Its definition, with its name.
    pub spec: IndexSpec,
    /// Whether it is complete.
    pub state: IndexState,
    /// How many documents have been processed to build it.
    pub built: u64,
}

/// The state of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexState {
    /// It is complete, and used by queries.
    Ready,
    /// It is being built, and not used by queries yet.
    Building,
    /// It could not be built, for this reason, and is not maintained.
    Failed(String),
}

/// An existing collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collection {
    /// `service.collection`.
    pub name: String,
    /// The service that owns it.
    pub owner: String,
    /// The purpose of the collection.
    pub description: String,
    /// See [`Declaration::schema_hint`].
    pub schema_hint: String,
    /// See [`Declaration::schema`]; empty if there is none.
    pub schema: String,
    /// Its limits.
    pub settings: CollectionSettings,
    /// Its indexes, in the order in which they were created.
    pub indexes: Vec<CollectionIndex>,
    /// When it was created, in milliseconds since 1970.
    pub created_at_ms: u64,
    /// The revision that created it.
    pub create_revision: u64,
    /// The number of documents that the caller may see.
    pub documents: u64,
    /// Their size in bytes, counted as id + document + 64 for each.
    pub bytes: u64,
}

/// A document with its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The id.
    pub id: String,
    /// The document as a JSON object with `_id` first, or the part of it that a projection selects.
    pub json: String,
    /// When it was inserted, in milliseconds since 1970.
    pub created_at_ms: u64,
    /// When it was last written, in milliseconds since 1970.
    pub updated_at_ms: u64,
    /// The revision of the last write.
    pub revision: u64,
    /// 1 when it was inserted, and 1 more after each write.
    pub version: u64,
    /// The service that inserted it.
    pub owner: String,
    /// The relevance for the `$text` part of the query, in millionths. Comparable only within one query; 0 without `$text`.
    pub score_millionths: u64,
}

/// A query for documents of a collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentQuery {
    /// A filter as JSON; empty for all documents.
    pub filter: String,
    /// The fields to return, in addition to the id; empty for all.
    pub include: Vec<String>,
    /// The fields to leave out.
    pub exclude: Vec<String>,
    /// The relations to follow: a field that refers to other documents, or `collection.field` for documents that refer to this
    /// one. Related documents are returned in the member `_related`.
    pub related: Vec<String>,
    /// The fields to sort by. Documents that are equal in all of them are in the order of their ids. Without any, results of
    /// `$text` are sorted by relevance.
    pub sort: Vec<SortField>,
    /// The maximum number of documents on the page; `None` for 100.
    pub limit: Option<u32>,
    /// How many documents to skip before the first page.
    pub skip: u64,
    /// The `next_cursor` of the previous page; empty for the first.
    pub cursor: String,
}

/// A page of results, and the query plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundDocuments {
    /// The documents.
    pub documents: Vec<Document>,
    /// The cursor for the next page; empty if there is none.
    pub next_cursor: String,
    /// The query plan.
    pub explanation: Explanation,
}

/// A document to insert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewDocument {
    /// A JSON object. If it has a member `_id`, that must be a string, and is the id.
    pub json: String,
    /// The id if the document has no `_id`.
    pub id: String,
}

/// A document with what protects and ends it, on its way to another collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DocumentCopy {
    /// A JSON object with `_id`.
    pub json: String,
    /// The service or principal that inserted the original.
    pub owner: String,
    /// The milliseconds until it expires; 0 if it never does.
    pub ttl_ms: u64,
}

/// The result for one document of a batch insert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inserted {
    /// The id; empty if it has none, because it was not a valid document.
    pub id: String,
    /// The reason why it was not inserted; empty if it was.
    pub error: String,
}

/// An update of documents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Modification {
    /// A filter as JSON. It must not be empty; `{}` selects all documents.
    pub filter: String,
    /// The update as JSON.
    pub update: String,
    /// Whether to insert a document if none matches. Its id is `new_id`, unless the filter contains one.
    pub upsert: bool,
    /// The id of an inserted document; see `upsert`.
    pub new_id: String,
    /// The maximum number of documents, taken in the order of their ids. 0 for all that match, which must fit into one
    /// transaction.
    pub limit: u64,
    /// Updates only if all these documents were last written at this revision.
    pub if_revision: Option<u64>,
}

/// Checks that the filter of an update or deletion is not empty: a forgotten filter must not select all documents. Errors:
/// `InvalidArgument`.
pub fn check_filter_given(filter: &str) -> Result<()> {
    match filter.trim() {
        "" => {
            let rule = "must not be empty: it selects the documents to change or delete; use {} for all of them";
            Err(Error::invalid("filter", "", rule))
        }
        _ => Ok(()),
    }
}

/// The result of an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Modified {
    /// How many documents matched the filter, up to the limit.
    pub matched: u64,
    /// How many of them were changed.
    pub modified: u64,
    /// The id of the document that was inserted by an upsert; empty if there is none.
    pub upserted_id: String,
}

/// An update of a single document, which is returned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FindAndUpdate {
    /// The update, whose limit is 1.
    pub modification: Modification,
    /// Updates the first document in this order.
    pub sort: Vec<SortField>,
    /// Whether to return the document as it was before the update.
    pub before: bool,
}

/// The access that a service can have to another's collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Permission {
    /// Reading documents.
    Read,
    /// Reading and writing documents.
    Write,
    /// Reading, writing, and granting access to others.
    Admin,
}

impl Permission {
    /// The name in text form, such as `read`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// The permission as a verb, for messages.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "change",
            Self::Admin => "administer",
        }
    }
}

impl std::fmt::Display for Permission {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for Permission {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        [Self::Read, Self::Write, Self::Admin]
            .into_iter()
            .find(|permission| permission.name() == name)
            .ok_or("must be read, write or admin")
    }
}

/// A request of a service for access to another's collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRequest {
    /// `service.collection`.
    pub collection: String,
    /// The service that requests access.
    pub service: String,
    /// The requested access.
    pub permission: Permission,
    /// The reason.
    pub reason: String,
    /// When access was requested or denied, in milliseconds since 1970.
    pub at_ms: u64,
    /// Who denied the request; empty while it is pending.
    pub denied_by: String,
}

/// The result for a collection in a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredCollection {
    /// `service.collection`, or the text in the manifest if that is not a valid name.
    pub name: String,
    /// Whether it was created.
    pub created: bool,
    /// Whether the description, the schema hint or the limits were changed.
    pub changed: bool,
    /// The indexes that were added, and are now being built.
    pub added_indexes: Vec<String>,
    /// The indexes that were dropped.
    pub dropped_indexes: Vec<String>,
    /// The reason why nothing was changed; empty if there was no error.
    pub error: String,
}

/// The result for an access request in a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedAccess {
    /// `service.collection`.
    pub collection: String,
    /// The requested access.
    pub permission: Permission,
    /// The state of the request.
    pub state: RequestState,
    /// The reason why access could not be requested; empty if there was no error.
    pub error: String,
}

/// The state of an access request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestState {
    /// Access was granted.
    Granted,
    /// The owner has not decided yet.
    Pending,
    /// The owner has denied it.
    Denied,
}

/// The result of applying a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedManifest {
    /// The service to which the manifest belongs.
    pub service: String,
    /// The results for its collections, in order.
    pub collections: Vec<DeclaredCollection>,
    /// The results for its access requests, in order.
    pub requests: Vec<RequestedAccess>,
    /// Warnings about likely mistakes in the manifest.
    pub warnings: Vec<String>,
}

/// A service's access to another's collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// `service.collection`.
    pub collection: String,
    /// The service that has access.
    pub service: String,
    /// The granted access.
    pub permission: Permission,
    /// The reason.
    pub reason: String,
    /// Who granted it.
    pub granted_by: String,
    /// When it was granted, in milliseconds since 1970.
    pub granted_at_ms: u64,
    /// How long the grant is valid from then on, in milliseconds of log time; 0 until it is revoked.
    pub ttl_ms: u64,
}

impl Document {
    /// Deserializes the document from its JSON. Errors: `Unexpected` if it does not have the shape of a `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        stored_json::Json::of(self.json.as_str()).parse()
    }
}
