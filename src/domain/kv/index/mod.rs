//! Secondary indexes on fields of the values of a namespace.
//!
//! **An index consists of** its definition in the record of the namespace, a scope of the core with the entries of all
//! values, made from their fields by [`order::key`], and a record of its build progress. The core removes a value's
//! entries together with the value. Every write of a value puts entries into all indexes, including unfinished ones. A
//! write reads the namespace's record anyway and is guarded by it, and creating an index changes that record, so no
//! write can miss an index. [`build::Build`] adds entries for the values that were there before. Queries use an index
//! only once it is complete.
//!
//! **Invariants.** Each value has exactly one entry, even if it lacks all fields of the index. The entry depends on the value
//! alone. So an index contains every value and can sort them all, and entries can be rebuilt at any time. Long fields are truncated
//! ([`order::INDEXED_LENGTH`]) rather than refused, since a write must not fail because somebody indexes a field. A value with
//! a truncated field also has the entry [`TRUNCATED_MARK`], and an index with such an entry is not used for sorting.
//!
//! *Why definitions are stored in the namespace, and progress is not*: a write reads the namespace's record anyway, so
//! it gets the definitions without an extra read. Progress changes while values are being written, and would make the
//! guard of every such write fail.
//!
//! Dropping an index drops its scope at once. Values keep the names of its entries until they are written again; the core ignores
//! them. Entries do not count towards the limits of a namespace. Clearing a namespace gives its indexes new, empty scopes.
//!
//! Indexes are not supported on `$key`, since values are ordered by key already; on attributes, since these are written without
//! their value; and on the elements of lists, since a condition would then have two meanings, and sorted results would repeat
//! values.

pub mod build;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Entry, Key, Record, ScopeId,
        keyspace::{self, NO_SCOPE},
        kind,
        kv::{NamespaceSettings, Value},
        query::{Index, SortField},
        transaction::{Compare, Operation, Put, Relation, ScopeField, ScopeSettings},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::namespace::{self, Namespace};
use crate::{
    Write, check,
    query::{
        Document, Field,
        order::{self, By},
    },
    scopes::Scopes,
    search::{SearchIndex, TRUNCATED_MARK},
};

const PROGRESS: ScopeId = ScopeId::new(keyspace::NAMESPACE_INDEXES, NO_SCOPE);

/// The definition of an index. Frozen (in kind `Namespace`, version 2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Definition {
    pub(super) name: String,
    /// The scope of its entries.
    scope: u32,
    fields: Vec<IndexedField>,
}

/// A field of an index. Frozen (in kind `Namespace`, version 2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct IndexedField {
    field: String,
    descending: bool,
}

/// The build progress of an index. Frozen (kind `NamespaceIndex`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    namespace: String,
    /// How many values were processed.
    built: u64,
    /// The key of the last processed value; `None` if the index is complete.
    last_key: Option<Bytes>,
}

impl Definition {
    /// The scope of its entries.
    fn entries_scope(&self) -> ScopeId {
        ScopeId::new(keyspace::ENTRIES, self.scope)
    }

    fn progress_key(&self) -> Key {
        PROGRESS.key(&self.scope.to_be_bytes())
    }

    fn set_progress(&self, namespace: &str, last_key: Option<Bytes>) -> Operation {
        let progress = Progress { namespace: namespace.into(), built: 0, last_key };
        Operation::Put { key: self.progress_key(), put: Put::value(codec::encode(Kind::NamespaceIndex, &progress)) }
    }

    /// Creates a scope for the entries. `is_complete` is set if the namespace is empty, so that there is nothing to
    /// build. Errors: `Refused` if there are too many scopes.
    pub(super) fn create(&mut self, namespace: &str, scopes: &mut Scopes, is_complete: bool) -> Result<[Operation; 2]> {
        self.scope = scopes.create()?;
        let scope = Operation::SetScope { scope: self.entries_scope(), settings: ScopeSettings::default() };
        Ok([scope, self.set_progress(namespace, (!is_complete).then(Bytes::new))])
    }

    /// The operations that drop the index.
    pub(super) fn drop(&self, scopes: &mut Scopes) -> [Operation; 2] {
        scopes.drop();
        [Operation::DropScope { scope: self.entries_scope() }, Operation::Delete { key: self.progress_key() }]
    }

    /// Whether this release knows all fields of the index.
    pub(super) fn is_known(&self) -> bool {
        !self.by().is_empty()
    }

    /// The fields. Their names were checked when the index was created and again when it was read, so parsing cannot fail.
    fn by(&self) -> Vec<By> {
        let by = |IndexedField { field, descending }: &IndexedField| {
            Field::parse("fields", field).map(|field| By { field, descending: *descending })
        };
        self.fields.iter().map(by).collect::<Result<_>>().unwrap_or_default()
    }

    /// The entries of a value.
    fn entries(&self, document: &Document<'_>) -> impl Iterator<Item = Entry> {
        let (key, truncated) = order::key(document, &self.by(), Some(order::INDEXED_LENGTH));
        let scope = self.scope;
        let keys = [Some(Bytes::from(key)), truncated.then_some(Bytes::from_static(TRUNCATED_MARK))];
        keys.into_iter().flatten().map(move |key| Entry { scope, key, payload: Bytes::new(), unique: false })
    }

    fn progress(&self, view: &View) -> Result<(Progress, Record)> {
        let corrupt =
            |reason: String| view.fault(Fault::bug(format!("the index {:?} cannot be read: {reason}", self.name)));
        let record = view.record(&self.progress_key())?;
        let record = record.ok_or_else(|| corrupt("its progress is missing".into()))?;
        let progress = codec::decode(Kind::NamespaceIndex, &record.value);
        Ok((progress.map_err(|error| corrupt(error.to_string()))?, record))
    }
}

/// The entries of a value in all indexes of its namespace.
pub(super) fn entries(namespace: &Namespace, value: &Value) -> Vec<Entry> {
    let value = match value {
        Value::Json(text) => Some(text.as_str()),
        Value::Bytes(_) => None,
    };
    entries_of(namespace, value)
}

fn entries_of(namespace: &Namespace, value: Option<&str>) -> Vec<Entry> {
    let document = Document { key: "", value, attributes: None };
    namespace.indexes.iter().flat_map(|index| index.entries(&document)).collect()
}

/// The indexes of a namespace, as callers see them.
pub(super) fn describe_all(view: &View, namespace: &Namespace) -> Result<Vec<Index>> {
    let describe = |index: &Definition| {
        let field = |IndexedField { field, descending }: &IndexedField| SortField {
            field: field.clone(),
            descending: *descending,
        };
        let (Progress { built, last_key, .. }, _) = index.progress(view)?;
        let fields = index.fields.iter().map(field).collect();
        Ok(Index { name: index.name.clone(), fields, ready: last_key.is_none(), built })
    };
    namespace.indexes.iter().map(describe).collect()
}

/// The indexes of a namespace, as the query planner sees them.
pub(super) struct SearchIndexes {
    /// The indexes that are fully built.
    pub(super) ready: Vec<SearchIndex>,
    /// The names of the indexes that are still being built.
    pub(super) building: Vec<String>,
}

/// Reads which indexes a query can use.
pub(super) fn for_search(view: &View, namespace: &Namespace) -> Result<SearchIndexes> {
    let mut ready = Vec::new();
    let mut building = Vec::new();
    for index in &namespace.indexes {
        if !view.has_index(index.scope)? {
            continue;
        }
        match index.progress(view)?.0.last_key {
            None => {
                let name = index.name.clone();
                let by = index.by();
                ready.push(SearchIndex {
                    name,
                    scope: index.scope,
                    by,
                    multikey: false,
                    has_marks: None,
                    is_unique: false,
                    has_sort_order: true,
                });
            }
            Some(_) => building.push(index.name.clone()),
        }
    }
    Ok(SearchIndexes { ready, building })
}

/// The indexes of a namespace, in the order in which they were created. Errors: `InvalidArgument`, `NotFound`.
pub fn list(view: &View, namespace: &str) -> Result<Vec<Index>> {
    Namespace::find(view, namespace)?.map_or(Ok(vec![]), |found| describe_all(view, &found))
}

fn check(name: &str, fields: Vec<SortField>) -> Result<Vec<IndexedField>> {
    check::check_name("name", name, limits::ID_BYTES)?;
    if name.trim().is_empty() || name.chars().any(char::is_control) {
        return Err(Error::invalid("name", name, "must not be blank or contain control characters"));
    }
    check::check_nonempty_count("fields", fields.len(), limits::INDEX_FIELDS)?;
    let mut checked = Vec::new();
    let mut seen = Vec::new();
    for (position, SortField { field, descending }) in fields.into_iter().enumerate() {
        let location = format!("fields[{position}]");
        let parsed = Field::parse(&location, &field)?;
        if !matches!(parsed, Field::Value(_)) {
            return Err(Error::invalid(location, field, "must be a field of the value"));
        }
        if seen.contains(&parsed) {
            return Err(Error::invalid(location, field, "must not appear twice"));
        }
        seen.push(parsed);
        checked.push(IndexedField { field, descending });
    }
    Ok(checked)
}

/// Creates an index, and its namespace if that does not exist. If the namespace has values, the index is built in the background.
///
/// Errors: `InvalidArgument`; `AlreadyExists`; `Refused` if there are too many.
pub fn create(view: &View, namespace: &str, name: &str, fields: Vec<SortField>) -> Result<Write> {
    let fields = check(name, fields)?;
    let mut scopes = Scopes::read(view)?;
    let found = match Namespace::find(view, namespace)? {
        Some(found) => found,
        None => Namespace::new(namespace, "{}".into(), NamespaceSettings::default(), &mut scopes)?,
    };
    if found.indexes.iter().any(|index| index.name == name) {
        return Err(Error::already_exists(kind::INDEX, display_name(found.name(), name)));
    }
    if found.indexes.len() >= limits::INDEXES {
        let rule = format!("namespace {} already has {} indexes, which is the limit", found.name(), limits::INDEXES);
        return Err(Error::Refused(rule));
    }
    let mut guards = vec![found.guard(), scopes.guard()];
    let mut operations = if found.has_record() { vec![] } else { found.set_scopes().to_vec() };
    let empty = !found.has_record() || view.records(found.values(), &[], None, 1)?.is_empty();
    if empty && found.has_record() {
        let scope = found.values();
        let field = ScopeField::Count;
        guards.push(Compare::Scope { scope, field, relation: Relation::Equal, to: 0 });
    }
    let mut index = Definition { name: name.into(), scope: 0, fields };
    operations.extend(index.create(found.name(), &mut scopes, empty)?);
    let mut indexes = found.indexes.clone();
    indexes.push(index);
    operations.extend([found.with_indexes(indexes).put(), scopes.operation()]);
    Ok(Write::guarded(guards, operations))
}

/// Drops an index. Errors: `InvalidArgument`; `NotFound`.
pub fn drop(view: &View, namespace: &str, name: &str) -> Result<Write> {
    let namespace = namespace::check_name(namespace)?;
    let found = Namespace::existing(view, namespace)?;
    let missing = || {
        let name = display_name(namespace, name);
        Error::NotFound { kind: kind::INDEX, name }
    };
    let namespace = found.as_ref().ok_or_else(missing)?;
    let index = namespace.indexes.iter().find(|index| index.name == name).ok_or_else(missing)?;
    let mut scopes = Scopes::read(view)?;
    let guards = vec![namespace.guard(), scopes.guard()];
    let mut operations = index.drop(&mut scopes).to_vec();
    let indexes = namespace.indexes.iter().filter(|index| index.name != name).cloned().collect();
    operations.extend([namespace.clone().with_indexes(indexes).put(), scopes.operation()]);
    Ok(Write::guarded(guards, operations))
}

/// The name of an index in messages.
fn display_name(namespace: &str, name: &str) -> String {
    format!("{name} of namespace {namespace}")
}
