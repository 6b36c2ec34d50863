//! Secondary indexes on the documents of a collection: compound, multikey, unique, partial and full-text.
//!
//! **An index** consists of its definition, stored in its collection's record; a scope of the core that holds the
//! entries of each document; and a record of its build progress. Documents own their entries, so the core deletes them
//! together. Every document write adds entries to all indexes, including those that are not built yet. No write can be
//! missed: creating an index changes the collection's record, which guards every such write. [`Build`] backfills the
//! existing documents.
//!
//! **Entries.** A field has an entry for every value under its path, and for every element of a value that is a list
//! ([`key::components`]); an index on several fields has one for every combination. So for any filter, every matching
//! document has an entry within the ranges that the plan scans. A document with a list in an indexed field also has a
//! [`MULTIKEY_MARK`] entry, and one whose value was too long and therefore truncated has a [`TRUNCATED_MARK`] entry. An
//! index with such marks cannot provide a sort order, and with [`MULTIKEY_MARK`] a range is narrowed by only one of its
//! bounds, since different elements may satisfy each.
//!
//! **Unique indexes** have a second scope, in which the core enforces that each entry is unique. They need both scopes,
//! since unique entries cannot be scanned in order. Unique entries are never truncated: a value that is too long is
//! refused. A document whose indexed fields are all missing or null has no unique entry. If existing documents have
//! duplicate values, or too much data in a field, the index cannot be built. Its scopes are then dropped, its progress
//! record says why and which documents conflict, and it enforces nothing: a failed index must not make writes fail.
//!
//! **Partial indexes** only have entries of documents that match their filter, and serve queries that imply this filter.
//!
//! **Datetimes.** If the schema declares a field as a `datetime`, an index orders its values by time
//! ([`datetime`](super::json::datetime)), and the definition names the field differently
//! ([`path::datetime_index_path`]). An index created before that declaration, or by a release without datetime indexes,
//! holds the strings as they were written. It still narrows a search, with bounds that are a day wider, since every hit
//! is checked against the filter; but it cannot provide a sort order until its collection is declared again.
//!
//! **Text indexes** have a different kind of entry, which [`text`] generates, and serve only `$text` queries.

pub(super) mod build;
mod changes;
mod definition;
pub(super) mod key;
mod spec;
mod unique;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::{Cause, Fault},
    model::{
        Entry, Key, Record, ScopeId,
        document::{CollectionIndex, IndexSpec, IndexState},
        key::prefix_end,
        keyspace::{self, NO_SCOPE},
        query::SortField,
        transaction::{Operation, Put, ScopeSettings},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

pub use self::build::Build;
pub(crate) use self::build::erase_traces;
use self::definition::IndexedField;
pub(crate) use self::unique::duplicate_error;
pub(super) use self::{
    changes::{MigrationIndexes, Plan, plan_migration},
    definition::{Definition, IndexRules},
    spec::{auto_name, check_all},
};
use super::{
    Document,
    collection::Collection,
    filter::Matcher,
    json::path::{self, Metadata, Path, SortPath},
    text::{self, Ranking, StoredText, TextIndexer, Visibility},
};
use crate::{
    query::{
        Field,
        order::{self, By},
        value::Segment,
    },
    scopes::Scopes,
    search::{self, SearchIndex, TRUNCATED_MARK},
};

const PROGRESS: ScopeId = ScopeId::new(keyspace::COLLECTION_INDEXES, NO_SCOPE);
/// The mark of a document that has a list in an indexed field.
const MULTIKEY_MARK: &[u8] = &[keyspace::INDEX_MARK, 1];
/// Maximum number of entries of one document in one index.
const MAX_ENTRIES: usize = 1_000;
/// Longest entry of a unique index, in bytes.
const MAX_UNIQUE_BYTES: usize = 1_024;
/// Bytes that are charged for an entry in addition to its key.
const ENTRY_OVERHEAD: usize = 16;
/// Maximum bytes of entries of one document, in all indexes.
const MAX_ENTRY_BYTES: usize = 256 << 10;
/// The retry-after for a text search whose index is still being built, in milliseconds.
const RETRY_AFTER_MS: u64 = 200;

/// The build progress of an index. Frozen (kind `CollectionIndex`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    collection: String,
    /// The number of documents indexed so far.
    built: u64,
    /// The id of the last indexed document; `None` once the index is complete.
    behind: Option<Bytes>,
    /// Why the build failed; empty if it did not.
    failed: String,
}

/// An index, with its definition parsed.
#[derive(Clone, Debug)]
pub(super) struct Index {
    pub(super) definition: Definition,
    fields: Vec<SortPath>,
    /// The indexed fields that are ordered as datetimes.
    datetimes: Vec<Vec<Segment>>,
    /// The filter of a partial index.
    filter: Option<Matcher>,
    /// Set for a text index.
    text: Option<TextIndexer>,
}

impl Index {
    /// Parses a stored index. Errors: if this release cannot parse its fields or its filter.
    pub(super) fn open(definition: Definition, texts: &[StoredText]) -> Result<Self> {
        let field = |field: &IndexedField| {
            Ok(SortPath { path: path::parse("field", field.name())?, descending: field.descending })
        };
        let fields = definition.fields.iter().map(field).collect::<Result<_>>()?;
        let datetimes = definition.fields.iter().filter(|field| field.is_datetime());
        let datetimes = datetimes.map(|field| path::segments("field", field.name())).collect::<Result<_>>()?;
        let filter = match definition.filter.as_str() {
            "" => None,
            filter => Some(Matcher::parse_stored(filter)?),
        };
        let text = texts.iter().find(|text| text.scope == definition.scope).map(TextIndexer::open).transpose()?;
        Ok(Self { definition, fields, datetimes, filter, text })
    }

    /// The settings that are stored for a text index in addition to its definition; `None` for other indexes.
    pub(super) fn stored_text(&self) -> Option<StoredText> {
        self.text.as_ref().map(|text| text.stored(self.definition.scope))
    }

    fn new(spec: IndexSpec, scopes: &mut Scopes, index_rules: &IndexRules) -> Result<Self> {
        let IndexSpec { name, fields, unique, filter, text } = spec;
        let text = text.as_ref().map(TextIndexer::new).transpose()?;
        let is_text = text.is_some();
        let definition = Definition {
            name,
            scope: scopes.create()?,
            unique: if unique { scopes.create()? } else { 0 },
            fields: fields.into_iter().map(|field| index_rules.field(field, is_text)).collect(),
            filter: index_rules.filter(filter),
            failed: false,
        };
        Ok(Self { text, ..Self::open(definition, &[])? })
    }

    /// Whether it could not be built.
    pub(super) fn is_failed(&self) -> bool {
        self.definition.failed
    }

    /// The index as it was declared, with all defaults filled in.
    pub(super) fn spec(&self) -> IndexSpec {
        let Definition { name, unique, fields, .. } = &self.definition;
        let field = |field: &IndexedField| SortField { field: field.name().to_owned(), descending: field.descending };
        let fields = fields.iter().map(field).collect();
        let text = self.text.as_ref().map(TextIndexer::to_spec);
        let filter = self.definition.declared_filter().to_owned();
        IndexSpec { name: name.clone(), fields, unique: *unique > 0, filter, text }
    }

    fn scopes(&self) -> impl Iterator<Item = ScopeId> {
        let Definition { scope, unique, .. } = self.definition;
        let unique = (unique > 0).then(|| ScopeId::new(keyspace::UNIQUE, unique));
        [Some(ScopeId::new(keyspace::ENTRIES, scope)), unique].into_iter().flatten()
    }

    fn progress_key(&self) -> Key {
        PROGRESS.key(&self.definition.scope.to_be_bytes())
    }

    pub(super) fn fields(&self) -> &[SortPath] {
        &self.fields
    }

    /// The scope of its entries.
    pub(super) fn scope(&self) -> u32 {
        self.definition.scope
    }

    /// The operation that marks the index as complete, with `built` documents.
    pub(super) fn mark_built(&self, collection: &str, built: u64) -> Operation {
        self.put_progress(&Progress { collection: collection.into(), built, behind: None, failed: String::new() })
    }

    /// The operation that records the new name of its collection. A running build may then index some documents twice.
    pub(super) fn record_rename(&self, view: &View, collection: &str) -> Result<Operation> {
        Ok(self.put_progress(&Progress { collection: collection.into(), ..self.progress(view)? }))
    }

    /// The operations that create the index. With `is_built` it starts out complete, and needs no [`Build`].
    pub(super) fn create(&self, collection: &str, is_built: bool) -> Vec<Operation> {
        let set = |scope| Operation::SetScope { scope, settings: ScopeSettings::default() };
        let progress = Progress {
            collection: collection.into(),
            built: 0,
            behind: (!is_built).then(Bytes::new),
            failed: String::new(),
        };
        self.scopes().map(set).chain([self.put_progress(&progress)]).collect()
    }

    fn put_progress(&self, progress: &Progress) -> Operation {
        Operation::Put { key: self.progress_key(), put: Put::value(codec::encode(Kind::CollectionIndex, progress)) }
    }

    /// Drops its scopes. A failed index has none left: they were dropped when its build was aborted.
    fn drop_scopes(&self, scopes: &mut Scopes) -> Vec<Operation> {
        if self.definition.failed {
            return Vec::new();
        }
        let mut drop = |scope| {
            scopes.drop();
            Operation::DropScope { scope }
        };
        self.scopes().map(&mut drop).collect()
    }

    /// Drops the index.
    pub(super) fn drop(&self, scopes: &mut Scopes) -> Vec<Operation> {
        let mut operations = self.drop_scopes(scopes);
        operations.push(Operation::Delete { key: self.progress_key() });
        operations
    }

    fn progress(&self, view: &View) -> Result<Progress> {
        let name = &self.definition.name;
        let corrupt = |reason: String| view.fault(Fault::bug(format!("the index {name:?} cannot be read: {reason}")));
        let decode = |record: Record| {
            codec::decode(Kind::CollectionIndex, &record.value).map_err(|error| corrupt(error.to_string()))
        };
        view.setting(&self.progress_key(), decode)?.ok_or_else(|| corrupt("its progress is missing".into()))
    }

    /// When it was declared, in milliseconds since 1970.
    pub(super) fn declared_at_ms(&self, view: &View) -> Result<u64> {
        Ok(view.record(&self.progress_key())?.map_or(0, |record| record.created_at_ms))
    }

    /// The index as callers see it.
    pub(super) fn describe(&self, view: &View) -> Result<CollectionIndex> {
        let Progress { built, behind, failed, .. } = self.progress(view)?;
        let state = match (failed.is_empty(), behind) {
            (false, _) => IndexState::Failed(failed),
            (true, Some(_)) => IndexState::Building,
            (true, None) => IndexState::Ready,
        };
        Ok(CollectionIndex { spec: self.spec(), state, built })
    }

    /// Appends a document's entries to `into`, which holds its entries for other indexes. Errors: `InvalidArgument` if
    /// there are too many entries, or their total size is too large.
    fn add_entries(&self, document: &Document<'_>, into: &mut Vec<Entry>) -> Result<()> {
        self.add_entries_unbounded(document, into)?;
        if into.iter().map(|entry| entry.key.len() + ENTRY_OVERHEAD).sum::<usize>() > MAX_ENTRY_BYTES {
            let rule = format!(
                "would make more than {MAX_ENTRY_BYTES} bytes of index entries with the index {} (document {})",
                self.definition.name, document.id
            );
            return Err(Error::invalid("document", "", rule));
        }
        Ok(())
    }

    /// Adds the entries of a document, without checking their total size.
    fn add_entries_unbounded(&self, document: &Document<'_>, into: &mut Vec<Entry>) -> Result<()> {
        // Use the datetime fields that the index was created with, even if the schema has changed since.
        let with_datetimes =
            |datetimes| Document { metadata: Metadata { datetimes, ..document.metadata }, ..*document };
        if self.definition.failed || self.filter.as_ref().is_some_and(|filter| !filter.matches(&with_datetimes(&[]))) {
            return Ok(());
        }
        let document = &with_datetimes(&self.datetimes);
        if let Some(text) = &self.text {
            let scope = self.definition.scope;
            let entry = |(key, payload)| Entry { scope, key, payload, unique: false };
            into.extend(text.entries(&self.fields, document).into_iter().map(entry));
            return Ok(());
        }
        let mut truncated = false;
        let keys = self.key_combinations(document, |path| {
            let (components, shortened) = key::components(document, path, Some(order::INDEXED_LENGTH));
            truncated |= shortened;
            components
        })?;
        let Definition { scope, unique, .. } = self.definition;
        let entry = |scope, key: Bytes, unique| Entry { scope, key, payload: Bytes::new(), unique };
        let is_multikey = self.fields.iter().any(|SortPath { path, .. }| key::is_multikey(document, path));
        for mark in [truncated.then_some(TRUNCATED_MARK), is_multikey.then_some(MULTIKEY_MARK)].into_iter().flatten() {
            into.push(entry(scope, Bytes::from_static(mark), false));
        }
        into.extend(keys.into_iter().map(|key| entry(scope, key.into(), false)));
        if unique > 0 {
            let null_key: Vec<u8> = self
                .fields
                .iter()
                .flat_map(|SortPath { descending, .. }| order::directed(key::NULL.to_vec(), *descending))
                .collect();
            let keys = self.key_combinations(document, |path| key::unique(document, path))?;
            for key in keys.into_iter().filter(|key| *key != null_key) {
                if key.len() > MAX_UNIQUE_BYTES {
                    let rule = format!(
                        "must be at most {MAX_UNIQUE_BYTES} bytes in the fields of the unique index {} (in document {})",
                        self.definition.name, document.id
                    );
                    return Err(Error::invalid("document", "", rule));
                }
                into.push(entry(unique, key.into(), true));
            }
        }
        Ok(())
    }

    /// Every combination of the components of its fields.
    fn key_combinations(
        &self,
        document: &Document<'_>,
        mut components: impl FnMut(&Path) -> Vec<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>> {
        let mut keys = vec![Vec::new()];
        for SortPath { path, descending } in &self.fields {
            let components = components(path);
            if keys.len().saturating_mul(components.len()) > MAX_ENTRIES {
                let rule = format!(
                    "has lists in it that would make more than {MAX_ENTRIES} entries in the index {} (document {})",
                    self.definition.name, document.id
                );
                return Err(Error::invalid("document", "", rule));
            }
            let directed: Vec<Vec<u8>> =
                components.into_iter().map(|component| order::directed(component, *descending)).collect();
            let concat = |key: &Vec<u8>, next: &Vec<u8>| [key.as_slice(), next.as_slice()].concat();
            keys = keys.iter().flat_map(|key| directed.iter().map(move |next| concat(key, next))).collect();
        }
        Ok(keys)
    }

    /// The key of a document in an index that is not multikey, where each document has exactly one entry.
    pub(super) fn entry(index: &SearchIndex, document: &Document<'_>) -> Vec<u8> {
        let component = |By { field, descending }: &By| {
            let (path, datetimes) = match field {
                Field::Value(path) => match path::strip_datetime_prefix(path) {
                    Some(path) => (Path::Member(path.to_vec()), vec![path.to_vec()]),
                    None => (Path::Member(path.clone()), vec![]),
                },
                _ => (Path::Id, vec![]),
            };
            let document = Document { metadata: Metadata { datetimes: &datetimes, ..document.metadata }, ..*document };
            let components = key::components(&document, &path, Some(order::INDEXED_LENGTH)).0;
            order::directed(components.into_iter().next().unwrap_or_default(), *descending)
        };
        index.by.iter().flat_map(component).collect()
    }

    /// Whether a partial index has every document that its filter matches. One that was built under the legacy filter rules
    /// may not.
    fn is_complete_for(&self, filter: &Matcher) -> bool {
        self.definition.uses_current_rules() || filter.is_legacy_compatible()
    }

    /// Whether the index has every document that `matcher` can match.
    fn serves(&self, matcher: &Matcher, datetimes: &[Vec<Segment>]) -> bool {
        // The filter of an index compares datetimes as strings, and that of the query by time.
        let is_reliable = |filter: &Matcher| self.is_complete_for(filter) && !filter.mentions_any(datetimes);
        self.filter.as_ref().is_none_or(|filter| is_reliable(filter) && matcher.implies(filter))
    }

    /// The index as the query planner sees it; `None` if its first field is of no use to the search, which rules out its other
    /// fields too. `datetimes` are the fields that the schema declares as datetimes.
    fn for_planner(
        &self,
        view: &View,
        datetimes: &[Vec<Segment>],
        is_useful: impl Fn(&Field) -> bool,
    ) -> Result<Option<SearchIndex>> {
        let by = |SortPath { path, descending }: &SortPath| {
            Some(By { field: path.index_field(&self.datetimes)?, descending: *descending })
        };
        let by: Vec<By> = self.fields.iter().filter_map(by).collect();
        if by.first().is_some_and(|first| !is_useful(&first.field)) {
            return Ok(None);
        }
        let name = self.definition.name.clone();
        let scope = self.definition.scope;
        let has_marks = search::has_marks(view, scope)?;
        let multikey =
            has_marks && !view.entries(scope, MULTIKEY_MARK, prefix_end(MULTIKEY_MARK).as_deref(), 1)?.is_empty();
        let is_unique = self.definition.unique > 0;
        let has_sort_order = self
            .fields
            .iter()
            .all(|SortPath { path, .. }| path.is_datetime(&self.datetimes) == path.is_datetime(datetimes));
        Ok(Some(SearchIndex { name, scope, by, multikey, has_marks: Some(has_marks), is_unique, has_sort_order }))
    }
}

/// The name of the index of a collection that has this scope.
pub(crate) fn index_name(collection: &Collection, scope: ScopeId) -> Option<&str> {
    let index = collection.all_indexes().find(|index| index.scopes().any(|own| own == scope))?;
    Some(&index.definition.name)
}

/// The text index of a collection, if it has one.
pub(super) fn text_index(collection: &Collection) -> Option<&Index> {
    collection.indexes.iter().find(|index| index.text.is_some() && !index.definition.failed)
}

impl Index {
    /// Searches a text index for the documents that are visible to the caller and match according to the entries alone.
    ///
    /// Unlike other queries, this one cannot fall back to a scan, which would tokenize every document for each search.
    ///
    /// Errors: `ResourceExhausted` while the index is being built; `Refused` if too many documents match.
    pub(super) fn search(&self, view: &View, query: &text::TextQuery, visibility: Visibility<'_>) -> Result<Ranking> {
        let Progress { built, behind, .. } = self.progress(view)?;
        if behind.is_some() {
            let name = &self.definition.name;
            let reason = format!("the text index {name} is being built, and has {built} documents so far");
            return Err(Error::ResourceExhausted { cause: Cause::Other, reason, retry_after_ms: RETRY_AFTER_MS });
        }
        match &self.text {
            Some(text) => text.search(view, self.definition.scope, query, visibility),
            None => Ok(Ranking::default()),
        }
    }

    /// Whether a candidate document contains the query's phrases, which the index entries alone cannot show.
    pub(super) fn has_phrases(&self, document: &Document<'_>, query: &text::TextQuery) -> bool {
        self.text.as_ref().is_some_and(|text| text.has_phrases(&self.fields, document, query))
    }
}

/// A document's entries in the given indexes. Errors: `InvalidArgument` if there are too many entries, or their total
/// size is too large.
pub(super) fn entries(indexes: &[Index], document: &Document<'_>) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    indexes.iter().try_for_each(|index| index.add_entries(document, &mut entries))?;
    Ok(entries)
}

/// The indexes that the query planner can choose from.
pub(super) struct UsableIndexes {
    /// The complete indexes that can serve the filter.
    pub(super) ready: Vec<SearchIndex>,
    /// The names of the indexes that are still being built.
    pub(super) building: Vec<String>,
}

/// Finds the indexes that have every document that a filter matches, and whose first field is useful to the search.
pub(super) fn usable_indexes(
    view: &View,
    collection: &Collection,
    matcher: &Matcher,
    is_useful: impl Fn(&Field) -> bool,
) -> Result<UsableIndexes> {
    let datetimes = collection.datetimes();
    let mut ready = Vec::new();
    let mut building = Vec::new();
    for index in collection.indexes.iter().filter(|index| !index.definition.failed && index.text.is_none()) {
        if !view.has_index(index.definition.scope)? {
            continue;
        }
        match index.progress(view)?.behind {
            Some(_) => building.push(index.definition.name.clone()),
            None if index.serves(matcher, datetimes) => ready.extend(index.for_planner(view, datetimes, &is_useful)?),
            None => {}
        }
    }
    Ok(UsableIndexes { ready, building })
}
