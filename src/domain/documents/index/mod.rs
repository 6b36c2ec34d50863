//! Indexes on fields of the documents of a collection.
//!
//! **An index** is its definition, in the record of its collection; a scope of the core that holds the entries of each
//! document; and a record of how far it is built. Documents own their entries, so the core deletes them together. Every write
//! of a document puts its entries into all indexes, including those that are not built yet. None can be missed: creating an
//! index changes the collection's record, by which every such write is guarded. [`Build`] enters the documents that were
//! there before.
//!
//! **Entries.** A field has an entry for every value under its path, and for every element of a value that is a list
//! ([`key::all`]); an index on several fields has one for every combination. So one rule holds whatever a filter asks:
//! of every document that matches, some entry is within the ranges that the plan goes through. A document with a list in an
//! indexed field also has the mark [`LISTS`] among its entries, and one whose value was too long and therefore cut has the
//! mark [`TRUNCATED_MARK`]. An index with such marks gives no sort order, and with [`LISTS`] a range is narrowed by one of its bounds
//! only, since different elements may satisfy each.
//!
//! **Unique indexes** have a second scope, in which the core keeps each entry unique. They need both, since unique entries
//! cannot be walked in order. Nothing is cut there: what is too long is refused. A document whose indexed fields are all
//! missing or null has no unique entry. If documents that were there before have the same values, or too much in a field, the
//! index cannot be built. Then its scopes are dropped, its record says why and which documents are in the way, and it
//! enforces nothing: a write must not fail because of it.
//!
//! **Partial indexes** only have entries of documents that match their filter, and serve queries that imply this filter.
//!
//! **Moments.** For a field that the schema declares as a `datetime` an index orders values by time
//! ([`moment`](super::json::datetime)). Its definition then names the field differently ([`path::moments_of`]). An index from before
//! that declaration, or from before there were such indexes, holds the texts as they were written. It still narrows a search,
//! with bounds that are a day wider, since whatever it finds is checked against the filter; but it gives no sort order until
//! its collection is declared again.
//!
//! **Text indexes** have entries of another kind, which [`text`] makes, and serve `$text` alone.

pub(super) mod build;
mod changes;
mod definition;
pub(super) mod key;
mod spec;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Entry, Key, ScopeId,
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
use self::definition::IndexedField;
pub(super) use self::{
    changes::{Plan, replaced},
    definition::{Definition, Making},
    spec::{auto_name, check_all},
};
use super::{
    Document,
    collection::Collection,
    filter::Matcher,
    json::path::{self, Known, Path},
    text::{self, Ranked, Seen, StoredText, Text},
};
use crate::{
    query::{
        Field,
        order::{self, By},
        value::Segment,
    },
    scopes::Scopes,
    search::{SearchIndex, TRUNCATED_MARK},
};

const PROGRESS: ScopeId = ScopeId::new(keyspace::COLLECTION_INDEXES, NO_SCOPE);
/// The mark of a document that has a list in an indexed field.
const LISTS: &[u8] = &[keyspace::INDEX_MARK, 1];
/// Most entries of one document in one index.
const ENTRIES: usize = 1_000;
/// Longest entry of a unique index, in bytes.
const UNIQUE_BYTES: usize = 1_024;
/// Bytes that an entry counts beside those of its key.
const ENTRY_AROUND: usize = 16;
/// Most bytes of entries of one document, in all indexes.
const ENTRY_BYTES: usize = 256 << 10;
/// When a text search should be repeated if its index is still being built, in milliseconds.
const RETRY_AFTER_MS: u64 = 200;

/// Frozen (kind `CollectionIndex`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    collection: String,
    /// Documents that have been entered.
    built: u64,
    /// The id of the last of them; `None`: the index is complete.
    behind: Option<Bytes>,
    /// Why building was given up; empty: it was not.
    failed: String,
}

/// An index, with its definition parsed.
#[derive(Clone, Debug)]
pub(super) struct Index {
    pub(super) definition: Definition,
    fields: Vec<(Path, bool)>,
    /// Those of its fields that it orders as moments.
    moments: Vec<Vec<Segment>>,
    /// The filter of a partial index.
    filter: Option<Matcher>,
    /// `None`: an index of values, not of words.
    text: Option<Text>,
}

impl Index {
    /// Parses a stored index. Errors: this program does not know its fields or its filter.
    pub(super) fn open(definition: Definition, texts: &[StoredText]) -> Result<Self> {
        let field = |field: &IndexedField| Ok((path::parse("field", field.name())?, field.descending));
        let fields = definition.fields.iter().map(field).collect::<Result<_>>()?;
        let moments = definition.fields.iter().filter(|field| field.knows_moments());
        let moments = moments.map(|field| path::segments("field", field.name())).collect::<Result<_>>()?;
        let filter = match definition.filter.as_str() {
            "" => None,
            filter => Some(Matcher::parse(filter)?),
        };
        let text = texts.iter().find(|text| text.scope == definition.scope).map(Text::open).transpose()?;
        Ok(Self { definition, fields, moments, filter, text })
    }

    /// What is stored of a text index beside its definition.
    pub(super) fn stored_text(&self) -> Option<StoredText> {
        self.text.as_ref().map(|text| text.stored(self.definition.scope))
    }

    fn new(spec: IndexSpec, scopes: &mut Scopes, making: &Making) -> Result<Self> {
        let IndexSpec { name, fields, unique, filter, text } = spec;
        let text = text.as_ref().map(Text::new).transpose()?;
        let is_text = text.is_some();
        let definition = Definition {
            name,
            scope: scopes.create()?,
            unique: if unique { scopes.create()? } else { 0 },
            fields: fields.into_iter().map(|field| making.field(field, is_text)).collect(),
            filter: making.filter(filter),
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
        let text = self.text.as_ref().map(Text::declared);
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

    /// The scope of its entries.
    pub(super) fn scope(&self) -> u32 {
        self.definition.scope
    }

    /// Notes that it is complete, with this many documents.
    pub(super) fn built(&self, collection: &str, built: u64) -> Operation {
        self.note(&Progress { collection: collection.into(), built, behind: None, failed: String::new() })
    }

    /// Notes the new name of its collection. If it is being built, a part may be built twice.
    pub(super) fn moved(&self, view: &View, collection: &str) -> Result<Operation> {
        Ok(self.note(&Progress { collection: collection.into(), ..self.progress(view)? }))
    }

    /// Creates its scopes. `all`: no [`Build`] is needed to complete it.
    pub(super) fn create(&self, collection: &str, all: bool) -> Vec<Operation> {
        let set = |scope| Operation::SetScope { scope, settings: ScopeSettings::default() };
        let progress = Progress {
            collection: collection.into(),
            built: 0,
            behind: (!all).then(Bytes::new),
            failed: String::new(),
        };
        self.scopes().map(set).chain([self.note(&progress)]).collect()
    }

    fn note(&self, progress: &Progress) -> Operation {
        Operation::Put { key: self.progress_key(), put: Put::value(codec::encode(Kind::CollectionIndex, progress)) }
    }

    /// Drops its scopes. Those of an index that could not be built were dropped when it was given up.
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
        let broken = |why: String| view.fault(Fault::bug(format!("the index {name:?} cannot be read: {why}")));
        let record = view.record(&self.progress_key())?;
        let record = record.ok_or_else(|| broken("its progress is missing".into()))?;
        codec::decode(Kind::CollectionIndex, &record.value).map_err(|error| broken(error.to_string()))
    }

    /// When it was declared, in milliseconds since 1970.
    pub(super) fn declared_at_ms(&self, view: &View) -> Result<u64> {
        Ok(view.record(&self.progress_key())?.map_or(0, |record| record.created_at_ms))
    }

    /// The index as callers see it.
    pub(super) fn shown(&self, view: &View) -> Result<CollectionIndex> {
        let Progress { built, behind, failed, .. } = self.progress(view)?;
        let state = match (failed.is_empty(), behind) {
            (false, _) => IndexState::Failed(failed),
            (true, Some(_)) => IndexState::Building,
            (true, None) => IndexState::Ready,
        };
        Ok(CollectionIndex { spec: self.spec(), state, built })
    }

    /// The name of the index in messages.
    fn label(&self, collection: &str) -> String {
        format!("unique index {} of {collection}", self.definition.name)
    }

    /// Adds the entries of a document to those that it has in other indexes. Errors: `InvalidArgument` if they are too many,
    /// or too large together.
    fn enter(&self, document: &Document<'_>, into: &mut Vec<Entry>) -> Result<()> {
        self.enter_all(document, into)?;
        if into.iter().map(|entry| entry.key.len() + ENTRY_AROUND).sum::<usize>() > ENTRY_BYTES {
            let rule = format!(
                "would make more than {ENTRY_BYTES} bytes of index entries with the index {} (document {})",
                self.definition.name, document.id
            );
            return Err(Error::invalid("document", "", rule));
        }
        Ok(())
    }

    fn enter_all(&self, document: &Document<'_>, into: &mut Vec<Entry>) -> Result<()> {
        // The index keeps the moments that it was declared with, whatever the schema says today.
        let of = |moments| Document { known: Known { moments, ..document.known }, ..*document };
        if self.definition.failed || self.filter.as_ref().is_some_and(|filter| !filter.matches(&of(&[]))) {
            return Ok(());
        }
        let document = &of(&self.moments);
        if let Some(text) = &self.text {
            let scope = self.definition.scope;
            let entry = |(key, payload)| Entry { scope, key, payload, unique: false };
            into.extend(text.entries(&self.fields, document).into_iter().map(entry));
            return Ok(());
        }
        let mut cut = false;
        let keys = self.combined(document, |path| {
            let (components, shortened) = key::all(document, path, Some(order::INDEXED_LENGTH));
            cut |= shortened;
            components
        })?;
        let Definition { scope, unique, .. } = self.definition;
        let entry = |scope, key: Bytes, unique| Entry { scope, key, payload: Bytes::new(), unique };
        let lists = self.fields.iter().any(|(path, _)| key::is_plural(document, path));
        for mark in [cut.then_some(TRUNCATED_MARK), lists.then_some(LISTS)].into_iter().flatten() {
            into.push(entry(scope, Bytes::from_static(mark), false));
        }
        into.extend(keys.into_iter().map(|key| entry(scope, key.into(), false)));
        if unique > 0 {
            let nothing: Vec<u8> = self
                .fields
                .iter()
                .flat_map(|(_, descending)| order::directed(key::NOTHING.to_vec(), *descending))
                .collect();
            let keys = self.combined(document, |path| key::unique(document, path))?;
            for key in keys.into_iter().filter(|key| *key != nothing) {
                if key.len() > UNIQUE_BYTES {
                    let rule = format!(
                        "must be at most {UNIQUE_BYTES} bytes in the fields of the unique index {} (in document {})",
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
    fn combined(
        &self,
        document: &Document<'_>,
        mut components: impl FnMut(&Path) -> Vec<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>> {
        let mut keys = vec![Vec::new()];
        for (path, descending) in &self.fields {
            let components = components(path);
            if keys.len().saturating_mul(components.len()) > ENTRIES {
                let rule = format!(
                    "has lists in it that would make more than {ENTRIES} entries in the index {} (document {})",
                    self.definition.name, document.id
                );
                return Err(Error::invalid("document", "", rule));
            }
            let directed: Vec<Vec<u8>> =
                components.into_iter().map(|component| order::directed(component, *descending)).collect();
            let joined = |key: &Vec<u8>, next: &Vec<u8>| [key.as_slice(), next.as_slice()].concat();
            keys = keys.iter().flat_map(|key| directed.iter().map(move |next| joined(key, next))).collect();
        }
        Ok(keys)
    }

    /// The entry of a document that has just one in the index.
    pub(super) fn entry(usable: &SearchIndex, document: &Document<'_>) -> Vec<u8> {
        let component = |By { field, descending }: &By| {
            let (path, moments) = match field {
                Field::Value(path) => match path::field_of_moments(path) {
                    Some(path) => (Path::Of(path.to_vec()), vec![path.to_vec()]),
                    None => (Path::Of(path.clone()), vec![]),
                },
                _ => (Path::Id, vec![]),
            };
            let document = Document { known: Known { moments: &moments, ..document.known }, ..*document };
            let components = key::all(&document, &path, Some(order::INDEXED_LENGTH)).0;
            order::directed(components.into_iter().next().unwrap_or_default(), *descending)
        };
        usable.by.iter().flat_map(component).collect()
    }

    /// Whether it has all documents that its filter lets through by today's rules. An older index may have chosen them by
    /// others.
    fn is_settled(&self, filter: &Matcher) -> bool {
        self.definition.is_settled() || filter.is_settled()
    }

    /// Whether it has all documents that a query can want.
    fn serves(&self, matcher: &Matcher, moments: &[Vec<Segment>]) -> bool {
        // The filter of an index compares moments as texts, and that of the query by time.
        let is_sure = |filter: &Matcher| self.is_settled(filter) && !filter.asks_of(moments);
        self.filter.as_ref().is_none_or(|filter| is_sure(filter) && matcher.implies(filter))
    }

    fn usable(&self, view: &View) -> Result<SearchIndex> {
        let by = |(path, descending): &(Path, bool)| {
            Some(By { field: path.indexed(&self.moments)?, descending: *descending })
        };
        let by = self.fields.iter().filter_map(by);
        let name = self.definition.name.clone();
        let scope = self.definition.scope;
        let several = !view.entries(scope, LISTS, prefix_end(LISTS).as_deref(), 1)?.is_empty();
        Ok(SearchIndex { name, scope, by: by.collect(), several })
    }
}

/// The text index of a collection, if it has one.
pub(super) fn of_text(collection: &Collection) -> Option<&Index> {
    collection.indexes.iter().find(|index| index.text.is_some() && !index.definition.failed)
}

impl Index {
    /// Searches a text index: the documents that match as far as the entries tell, of those that the caller sees.
    ///
    /// Unlike other queries, this one cannot do without its index: all documents would have to be split into words for each
    /// search.
    ///
    /// Errors: `ResourceExhausted` while the index is being built; `Refused` if too many documents match.
    pub(super) fn search(&self, view: &View, wanted: &text::Wanted, seen: Seen<'_>) -> Result<Ranked> {
        let Progress { built, behind, .. } = self.progress(view)?;
        if behind.is_some() {
            let name = &self.definition.name;
            let reason = format!("the text index {name} is being built, and has {built} documents so far");
            return Err(Error::ResourceExhausted { reason, retry_after_ms: RETRY_AFTER_MS });
        }
        match &self.text {
            Some(text) => text.search(view, self.definition.scope, wanted, seen),
            None => Ok(Ranked::default()),
        }
    }

    /// Whether a document that was found has the phrases that are searched for, which the entries alone do not tell.
    pub(super) fn has_phrases(&self, document: &Document<'_>, wanted: &text::Wanted) -> bool {
        self.text.as_ref().is_some_and(|text| text.has_phrases(&self.fields, document, wanted))
    }
}

/// The entries of a document in some indexes. Errors: `InvalidArgument` if they are too many, or too large together.
pub(super) fn entries(indexes: &[Index], document: &Document<'_>) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    indexes.iter().try_for_each(|index| index.enter(document, &mut entries))?;
    Ok(entries)
}

/// The scopes of a collection's unique indexes, with the names by which a refusal of the core is reported.
pub(crate) fn labels(collection: &Collection) -> Vec<(u32, String)> {
    let unique = collection.all_indexes().filter(|index| index.definition.unique > 0);
    unique.map(|index| (index.definition.unique, index.label(collection.name()))).collect()
}

/// The indexes that are built and have all documents that a query can want, and the names of those that are still being
/// built.
pub(super) fn usable(
    view: &View,
    collection: &Collection,
    matcher: &Matcher,
) -> Result<(Vec<SearchIndex>, Vec<String>)> {
    let mut ready = Vec::new();
    let mut building = Vec::new();
    for index in collection.indexes.iter().filter(|index| !index.definition.failed && index.text.is_none()) {
        match index.progress(view)?.behind {
            Some(_) => building.push(index.definition.name.clone()),
            None if index.serves(matcher, collection.moments()) => ready.push(index.usable(view)?),
            None => {}
        }
    }
    Ok((ready, building))
}
