//! Namespaces: names, settings and scopes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Principal, Record, ScopeId,
        document::Permission,
        glob::Glob,
        key::prefix_end,
        keyspace::{self, NO_SCOPE},
        kind,
        kv::{self, DEFAULT_NAMESPACE, NamespaceChange, NamespaceSettings},
        mesh::{Page, PageRequest, Stored},
        policy::{ETCD_NAMESPACE, Resource, Rule, Surface},
        transaction::{Compare, Operation, Put, Relation, ScopeField, ScopeSettings},
    },
};
use meshstore_core::{
    View,
    history::{self, History},
};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{
    index::{self, Definition},
    key_text,
};
use crate::{
    Write, check, json,
    list::{Pager, Range, successor},
    scopes::Scopes,
};

const SCOPE: ScopeId = ScopeId::new(keyspace::NAMESPACES, NO_SCOPE);
/// Max older versions kept per value. The core has the same limit.
const MAX_HISTORY: u32 = 64;
/// How many namespaces are read at once.
const READ_BATCH: usize = 64;
/// Max operations of a transaction that clears all namespaces.
const MAX_CLEAR_OPERATIONS: usize = limits::LAYER_OPERATIONS - 8;
/// The prefix of a principal's own namespace.
const PRINCIPAL_PREFIX: &str = "principal://";

/// The record of a namespace without indexes. Frozen (kind `Namespace`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredNamespace {
    /// The scope of its values.
    values: u32,
    /// The scope of their attributes.
    attributes: u32,
    /// A JSON object.
    metadata: String,
    settings: NamespaceSettings,
}

/// The record of a namespace that has or had indexes. Frozen (kind `Namespace`, version 2). Every write of a value reads this
/// record and is guarded by it. So no further read is needed to find the indexes, and a write that misses a new one fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct IndexedNamespace {
    namespace: StoredNamespace,
    /// The revision of the last change to anything but the indexes; 0 means this record's own `mod_revision`.
    since: u64,
    indexes: Vec<Definition>,
}

/// A namespace as read from a view, or about to be created.
#[derive(Clone, Debug)]
pub struct Namespace {
    name: String,
    stored: StoredNamespace,
    /// Its indexes, in the order in which they were created.
    pub(super) indexes: Vec<Definition>,
    since: u64,
    /// The namespace's record; `None` if it has yet to be created.
    record: Option<Record>,
}

/// Checks the name of a namespace. An empty one means the default namespace. Errors: `InvalidArgument`.
pub fn check_name(name: &str) -> Result<&str> {
    if name.is_empty() {
        return Ok(DEFAULT_NAMESPACE);
    }
    check::check_length("namespace", name.len(), limits::ID_BYTES)?;
    let rest = name.strip_prefix(PRINCIPAL_PREFIX).unwrap_or(name);
    let has_principal_prefix = rest.len() < name.len();
    if rest.is_empty()
        || rest.contains('*')
        || rest.chars().any(char::is_control)
        || !has_principal_prefix && rest.contains(['/', ':'])
    {
        let rule = "must not contain * or control characters, and / or : only after principal://";
        return Err(Error::invalid("namespace", name, rule));
    }
    if rest.trim().is_empty() {
        return Err(Error::invalid("namespace", name, "must not be blank"));
    }
    Ok(name)
}

/// The rules that a principal has without a grant: it may write `principal://ID` and `principal://ID/namespace/*`. `ID`
/// is its full name, such as `person/ada`, or its bare name. A bare name belongs to a service, or to a person if it
/// contains `@`, so that no namespace has two owners.
pub fn own_rules(principal: &Principal) -> Vec<Rule> {
    let bare_name = match principal {
        Principal::Service(name) if !name.contains('@') && !["service", "person"].contains(&name.as_str()) => {
            Some(name)
        }
        Principal::Person(name) if name.contains('@') => Some(name),
        Principal::Service(_) | Principal::Person(_) => None,
        Principal::Node(_) | Principal::Anonymous => return vec![],
    };
    let resources = |id: String| {
        [
            Resource::one(Surface::Namespaces, &format!("{PRINCIPAL_PREFIX}{id}")),
            Resource::beginning(Surface::Namespaces, &format!("{PRINCIPAL_PREFIX}{id}/namespace/")),
        ]
    };
    let ids = [principal.to_string()].into_iter().chain(bare_name.cloned());
    ids.flat_map(resources).map(|resource| Rule { permission: Permission::Write, resource }).collect()
}

pub(super) fn record_key(name: &str) -> Key {
    SCOPE.key(name.as_bytes())
}

/// The scopes of the values and attributes of all namespaces.
pub(crate) fn all_scopes(view: &View) -> Result<Vec<ScopeId>> {
    let mut scopes = Vec::new();
    for (key, record) in view.records(SCOPE, &[], None, usize::MAX)? {
        let namespace = decode(view, &String::from_utf8_lossy(&key.user_bytes()), record)?;
        scopes.extend([namespace.values(), namespace.attributes()]);
    }
    Ok(scopes)
}

fn missing(name: &str) -> Error {
    Error::NotFound { kind: kind::NAMESPACE, name: name.into() }
}

pub(super) fn decode(view: &View, name: &str, record: Record) -> Result<Namespace> {
    let corrupt = |error| view.fault(Fault::bug(format!("the namespace {name:?} cannot be read: {error}")));
    let envelope = codec::open(&record.value, Kind::Namespace, 2).map_err(corrupt)?;
    let IndexedNamespace { namespace: stored, since, indexes } = match envelope.version {
        1 => {
            let namespace = codec::decode_payload(envelope.payload).map_err(corrupt)?;
            IndexedNamespace { namespace, since: 0, indexes: vec![] }
        }
        _ => codec::decode_payload(envelope.payload).map_err(corrupt)?,
    };
    if let Some(unknown) = indexes.iter().find(|index| !index.is_known()) {
        return Err(view.fault(Fault::bug(format!("{:?} has an index of unknown fields: {unknown:?}", name))));
    }
    Ok(Namespace { name: name.into(), stored, indexes, since, record: Some(record) })
}

impl Namespace {
    /// A namespace to be created. Errors: `InvalidArgument`; `Refused` if there are too many scopes.
    pub(super) fn new(name: &str, metadata: String, settings: NamespaceSettings, scopes: &mut Scopes) -> Result<Self> {
        let values = scopes.create()?;
        let attributes = scopes.create()?;
        let stored = StoredNamespace { values, attributes, metadata, settings };
        Ok(Self { name: check_name(name)?.into(), stored, indexes: vec![], since: 0, record: None })
    }

    /// Reads a namespace; `None` if it has no record. Errors: `InvalidArgument`.
    pub(crate) fn find(view: &View, name: &str) -> Result<Option<Self>> {
        let name = check_name(name)?;
        view.setting(&record_key(name), |record| decode(view, name, record))
    }

    /// Like [`find`](Self::find), but a missing namespace is an error: `NotFound`. Only the default namespace may have no record
    /// yet; it always exists, and is empty until it is first written.
    pub(super) fn existing(view: &View, name: &str) -> Result<Option<Self>> {
        let found = Self::find(view, name)?;
        match found {
            None if check_name(name)? != DEFAULT_NAMESPACE => Err(missing(name)),
            found => Ok(found),
        }
    }

    /// Reads a namespace that must have a record. Errors: `InvalidArgument`; `NotFound`.
    pub(crate) fn require(view: &View, name: &str) -> Result<Self> {
        Self::find(view, name)?.ok_or_else(|| missing(name))
    }

    /// A copy with a new name. Its history counts as beginning with the write that stores it.
    pub(super) fn renamed(&self, name: &str) -> Self {
        Self { name: name.into(), since: 0, ..self.clone() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The scope of its values.
    pub fn values(&self) -> ScopeId {
        ScopeId::new(keyspace::VALUES, self.stored.values)
    }

    pub(crate) fn attributes(&self) -> ScopeId {
        ScopeId::new(keyspace::ATTRIBUTES, self.stored.attributes)
    }

    pub(super) fn value_key(&self, key: &str) -> Key {
        self.values().key(key.as_bytes())
    }

    pub(super) fn attributes_key(&self, key: &str) -> Key {
        self.attributes().key(key.as_bytes())
    }

    /// The revision since which its settings, scopes and name are unchanged. Versions of values from before that
    /// revision may be missing.
    pub(super) fn history_start(&self) -> u64 {
        if self.since > 0 { self.since } else { self.record.as_ref().map_or(0, |record| record.mod_revision) }
    }

    /// Replaces the index definitions, and keeps the revision from which the history is complete.
    pub(super) fn with_indexes(self, indexes: Vec<Definition>) -> Self {
        Self { since: self.history_start(), indexes, ..self }
    }

    /// Whether it has a record.
    pub(super) fn has_record(&self) -> bool {
        self.record.is_some()
    }

    /// The key of the value to which these attributes belong.
    pub(super) fn value_key_of(&self, attributes: &Key) -> Key {
        self.values().key(&attributes.user_bytes())
    }

    /// How many older versions of each value it keeps.
    pub(super) fn history(&self) -> usize {
        self.stored.settings.history as usize
    }

    /// A guard that fails if the namespace has changed since it was read.
    pub(crate) fn guard(&self) -> Compare {
        super::unchanged(&record_key(&self.name), self.record.as_ref())
    }

    /// The error for a write that exceeds its limits.
    pub(crate) fn full(&self) -> Error {
        let NamespaceSettings { max_entries, max_bytes, .. } = self.stored.settings;
        let bounds = [(max_entries, "values"), (max_bytes, "bytes")];
        check::full(&format!("namespace {}", self.name), bounds, "delete values, or raise the limits of the namespace")
    }

    pub(super) fn put(&self) -> Operation {
        let value = if self.indexes.is_empty() && self.since == 0 {
            codec::encode(Kind::Namespace, &self.stored)
        } else {
            let namespace = self.stored.clone();
            let indexes = self.indexes.clone();
            let payload = codec::encode_payload(&IndexedNamespace { namespace, since: self.since, indexes });
            codec::seal(Kind::Namespace, 2, 0, &payload)
        };
        Operation::Put { key: record_key(&self.name), put: Put::value(value) }
    }

    /// The operations that create its scopes, or change their settings.
    pub(super) fn set_scopes(&self) -> [Operation; 2] {
        let NamespaceSettings { history, max_entries, max_bytes } = self.stored.settings;
        let settings = ScopeSettings { history, max_keys: max_entries, max_bytes };
        [
            Operation::SetScope { scope: self.values(), settings },
            Operation::SetScope { scope: self.attributes(), settings: ScopeSettings { history, ..Default::default() } },
        ]
    }

    /// The operations that drop its content and indexes. Attributes reference values, so their scope is dropped first.
    fn drop_scopes(&self, scopes: &mut Scopes) -> Vec<Operation> {
        // Two scopes: values and attributes.
        scopes.drop();
        scopes.drop();
        let mut operations =
            vec![Operation::DropScope { scope: self.attributes() }, Operation::DropScope { scope: self.values() }];
        operations.extend(self.indexes.iter().flat_map(|index| index.drop(scopes)));
        operations
    }

    /// The namespace as callers see it, without its size and indexes.
    fn describe(&self) -> kv::Namespace {
        let StoredNamespace { metadata: value, settings, .. } = self.stored.clone();
        let metadata = match &self.record {
            Some(record) => check::stored(record, value),
            None => {
                Stored { value, created_at_ms: 0, updated_at_ms: 0, create_revision: 0, mod_revision: 0, version: 0 }
            }
        };
        kv::Namespace { name: self.name.clone(), settings, metadata, entries: 0, bytes: 0, indexes: vec![] }
    }

    /// The namespace as callers see it, without its size.
    fn describe_with_indexes(&self, view: &View) -> Result<kv::Namespace> {
        Ok(kv::Namespace { indexes: index::describe_all(view, self)?, ..self.describe() })
    }
}

/// A namespace, with the guards and operations that a transaction needs to create it; no operations if it exists.
pub(super) struct Creation {
    pub(super) namespace: Namespace,
    pub(super) guards: Vec<Compare>,
    pub(super) operations: Vec<Operation>,
}

impl Creation {
    fn write(self) -> Write {
        Write::guarded(self.guards, self.operations)
    }
}

/// Prepares the creation of a namespace. Errors: `InvalidArgument`; `Refused` if there are too many scopes.
pub(super) fn creation(view: &View, name: &str, metadata: String, settings: NamespaceSettings) -> Result<Creation> {
    let mut scopes = Scopes::read(view)?;
    let namespace = Namespace::new(name, metadata, settings, &mut scopes)?;
    let mut operations = namespace.set_scopes().to_vec();
    operations.extend([namespace.put(), scopes.operation()]);
    Ok(Creation { guards: vec![namespace.guard(), scopes.guard()], namespace, operations })
}

/// The namespace for a write of values, with its guard. If it does not exist, the write creates it. Errors: as for [`creation`].
pub(super) fn for_writing(view: &View, name: &str) -> Result<Creation> {
    match Namespace::find(view, name)? {
        Some(namespace) => Ok(Creation { guards: vec![namespace.guard()], operations: vec![], namespace }),
        None => creation(view, name, "{}".into(), NamespaceSettings::default()),
    }
}

fn check_settings(settings: NamespaceSettings) -> Result<NamespaceSettings> {
    if settings.history > MAX_HISTORY {
        return Err(Error::invalid("history", settings.history.to_string(), format!("must be at most {MAX_HISTORY}")));
    }
    Ok(settings)
}

fn check_metadata(metadata: &str) -> Result<()> {
    json::check_object("metadata", metadata, limits::ATTRIBUTES_BYTES)
}

/// Creates a namespace. Errors: `InvalidArgument`, `AlreadyExists`.
pub fn create(view: &View, name: &str, metadata: &str, settings: NamespaceSettings) -> Result<Write> {
    let metadata = if metadata.is_empty() { "{}" } else { metadata };
    check_metadata(metadata)?;
    let settings = check_settings(settings)?;
    if name.is_empty() {
        return Err(Error::invalid("namespace", "", "must not be empty"));
    }
    if check_name(name)? == DEFAULT_NAMESPACE || Namespace::find(view, name)?.is_some() {
        return Err(Error::already_exists(kind::NAMESPACE, name));
    }
    Ok(creation(view, name, metadata.into(), settings)?.write())
}

/// Changes a namespace. Errors: `InvalidArgument`, `NotFound`.
pub fn modify(view: &View, name: &str, change: NamespaceChange) -> Result<Write> {
    let NamespaceChange { metadata, history, max_entries, max_bytes } = change;
    if let Some(metadata) = &metadata {
        check_metadata(metadata)?;
    }
    let found = Namespace::existing(view, name)?;
    let before = found.as_ref().map(|found| found.stored.settings).unwrap_or_default();
    let settings = check_settings(NamespaceSettings {
        history: history.unwrap_or(before.history),
        max_entries: max_entries.unwrap_or(before.max_entries),
        max_bytes: max_bytes.unwrap_or(before.max_bytes),
    })?;
    let Some(mut namespace) = found else {
        return Ok(creation(view, name, metadata.unwrap_or_else(|| "{}".into()), settings)?.write());
    };
    let metadata = metadata.unwrap_or_else(|| namespace.stored.metadata.clone());
    namespace.stored = StoredNamespace { metadata, settings, ..namespace.stored };
    namespace.since = 0;
    let mut operations = namespace.set_scopes().to_vec();
    operations.push(namespace.put());
    Ok(Write::guarded(vec![namespace.guard()], operations))
}

/// Deletes a namespace, with all its values if `recursive`. Errors: `InvalidArgument` for the default one; `NotFound`; `Refused`
/// if it holds values and `recursive` is not set.
pub fn delete(view: &View, name: &str, recursive: bool) -> Result<Write> {
    if check_name(name)? == DEFAULT_NAMESPACE {
        return Err(Error::invalid("namespace", DEFAULT_NAMESPACE, "the default namespace cannot be deleted"));
    }
    let namespace = Namespace::require(view, name)?;
    let mut scopes = Scopes::read(view)?;
    let mut guards = vec![namespace.guard(), scopes.guard()];
    if !recursive {
        if !view.records(namespace.values(), &[], None, 1)?.is_empty() {
            let rule = format!("namespace {name} contains values; delete them first, or delete it recursively");
            return Err(Error::Refused(rule));
        }
        let scope = namespace.values();
        let field = ScopeField::Count;
        guards.push(Compare::Scope { scope, field, relation: Relation::Equal, to: 0 });
    }
    let mut operations = namespace.drop_scopes(&mut scopes);
    operations.extend([Operation::Delete { key: record_key(name) }, scopes.operation()]);
    Ok(Write::guarded(guards, operations))
}

/// Deletes the content of a namespace. `None` if there is no such namespace. Errors: `InvalidArgument`.
pub fn clear(view: &View, name: &str) -> Result<Option<Write>> {
    replace_scopes(view, Namespace::find(view, name)?.into_iter().collect())
}

/// Deletes the content of all namespaces but that of etcd's API, whose clients are other programs than the caller. `None` if there
/// is nothing to clear. Errors: `Refused` if there are too many namespaces for one transaction.
pub fn clear_all(view: &View) -> Result<Option<Write>> {
    let mut namespaces = Vec::new();
    // Each namespace takes at least five operations, so a list that this limit cuts short is refused.
    for (key, record) in view.records(SCOPE, &[], None, MAX_CLEAR_OPERATIONS / 4)? {
        let name = key_text(&key);
        if name != ETCD_NAMESPACE {
            namespaces.push(decode(view, &name, record)?);
        }
    }
    replace_scopes(view, namespaces)
}

/// Empties namespaces by replacing their scopes with new ones.
fn replace_scopes(view: &View, namespaces: Vec<Namespace>) -> Result<Option<Write>> {
    if namespaces.is_empty() {
        return Ok(None);
    }
    let mut scopes = Scopes::read(view)?;
    let mut guards = vec![scopes.guard()];
    let mut operations = Vec::new();
    for mut namespace in namespaces {
        guards.push(namespace.guard());
        let old_history = History::of(view, namespace.values())?;
        guards.push(history::guard(view, namespace.values())?);
        operations.extend(namespace.drop_scopes(&mut scopes));
        let values = scopes.create()?;
        let attributes = scopes.create()?;
        namespace.stored = StoredNamespace { values, attributes, ..namespace.stored };
        namespace.since = 0;
        operations.extend(namespace.set_scopes());
        if let Some(History { limits, .. }) = old_history {
            operations.extend(history::begin(namespace.values(), limits, None));
            operations.extend(history::begin(namespace.attributes(), limits, None));
            if namespace.name == ETCD_NAMESPACE {
                operations.push(Operation::IndexKeys { scope: namespace.values() });
            }
        }
        for index in &mut namespace.indexes {
            operations.extend(index.create(&namespace.name, &mut scopes, true)?);
        }
        operations.push(namespace.put());
        if operations.len() > MAX_CLEAR_OPERATIONS {
            return Err(Error::Refused(format!(
                "there are too many namespaces to clear at once: it would take more than {MAX_CLEAR_OPERATIONS} \
                 operations, the limit for one transaction; clear them one by one"
            )));
        }
    }
    operations.push(scopes.operation());
    Ok(Some(Write::guarded(guards, operations)))
}

/// A namespace without its size, and the scope of its values, from which the caller gets the size. Errors: `InvalidArgument`,
/// `NotFound`.
pub fn show(view: &View, name: &str) -> Result<(kv::Namespace, Option<ScopeId>)> {
    match Namespace::existing(view, name)? {
        None => Ok(empty_default()),
        Some(found) => Ok((found.describe_with_indexes(view)?, Some(found.values()))),
    }
}

/// The default namespace before it is first written.
fn empty_default() -> (kv::Namespace, Option<ScopeId>) {
    let settings = NamespaceSettings::default();
    let stored = StoredNamespace { values: 0, attributes: 0, metadata: "{}".into(), settings };
    let name = DEFAULT_NAMESPACE.into();
    (Namespace { name, stored, indexes: vec![], since: 0, record: None }.describe(), None)
}

/// The names of the namespaces whose values have these scopes. Scopes of dropped namespaces are left out.
pub(crate) fn names_of(view: &View, mut scopes: BTreeSet<ScopeId>) -> Result<BTreeMap<ScopeId, String>> {
    let mut names = BTreeMap::new();
    let mut start = Vec::new();
    while !scopes.is_empty() {
        let records = view.records(SCOPE, &start, None, READ_BATCH)?;
        let ended = records.len() < READ_BATCH;
        for (key, record) in records {
            start = successor(&key.user_bytes());
            let namespace = decode(view, &key_text(&key), record)?;
            if scopes.remove(&namespace.values()) {
                names.insert(namespace.values(), namespace.name);
            }
        }
        if ended {
            break;
        }
    }
    Ok(names)
}

/// A namespace's position in the list, its key and its record. The default namespace has no record until it is first
/// written.
type PositionedRecord = (Bytes, (Key, Option<Record>));

/// A request for a page of namespaces.
#[derive(Debug)]
pub struct List {
    glob: Glob,
    pager: Pager,
}

/// Requests a page of all namespaces. Errors: `InvalidArgument`.
pub fn list(page: &PageRequest) -> Result<List> {
    matching("", page)
}

/// Requests a page of the namespaces whose names match a pattern ([`Glob`]). Errors: `InvalidArgument`.
pub fn matching(pattern: &str, page: &PageRequest) -> Result<List> {
    let glob = Glob::parse(pattern)?;
    Ok(List { pager: Pager::open(keyspace::NAMESPACES, &pattern, range(&glob), page)?, glob })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page; see [`show`] for its items. Errors: `InvalidArgument` for a cursor that this store did not
    /// issue.
    pub fn read(&self, view: &View) -> Result<Page<(kv::Namespace, Option<ScopeId>)>> {
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| records(view, start, end, limit);
        self.pager.read_filtered(view, fetch, |_, (key, record)| {
            let name = key_text(&key);
            if !self.glob.matches(&name) {
                return Ok(None);
            }
            let (namespace, scope) = match record {
                Some(record) => {
                    let found = decode(view, &name, record)?;
                    (found.describe_with_indexes(view)?, Some(found.values()))
                }
                None => empty_default(),
            };
            let indexes = namespace.indexes.len() * (limits::INDEX_FIELDS * limits::FIELD_BYTES + limits::ID_BYTES);
            let size = namespace.metadata.value.len() + limits::ID_BYTES + indexes;
            Ok(Some(((namespace, scope), size)))
        })
    }

    /// Counts the matching namespaces on all pages.
    pub fn count(&self, view: &View) -> Result<u64> {
        let mut count = 0;
        let Range { mut start, end } = range(&self.glob);
        loop {
            let found = records(view, &start, end.as_deref(), READ_BATCH)?;
            let ended = found.len() < READ_BATCH;
            for (position, (key, _)) in found {
                count += u64::from(self.glob.matches(&key_text(&key)));
                start = successor(&position);
            }
            if ended {
                return Ok(count);
            }
        }
    }
}

/// The key range that contains all names that match a pattern.
fn range(glob: &Glob) -> Range {
    let start = glob.prefix().as_bytes().to_vec();
    Range { end: prefix_end(&start), start }
}

/// Up to `limit` namespaces in the range `start..end`. The default namespace has no record until it is first written.
fn records(view: &View, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<PositionedRecord>> {
    let name = DEFAULT_NAMESPACE.as_bytes();
    let default = SCOPE.key(DEFAULT_NAMESPACE.as_bytes());
    let mut records: Vec<(Key, Option<Record>)> =
        view.records(SCOPE, start, end, limit)?.into_iter().map(|(key, record)| (key, Some(record))).collect();
    let is_past_page = records.last().filter(|_| records.len() == limit).is_some_and(|(last, _)| *last < default);
    if start <= name
        && end.is_none_or(|end| name < end)
        && !is_past_page
        && let Err(at) = records.binary_search_by(|(key, _)| key.cmp(&default))
    {
        records.insert(at, (default, None));
        records.truncate(limit);
    }
    Ok(records.into_iter().map(|(key, record)| (key.user_bytes(), (key, record))).collect())
}
