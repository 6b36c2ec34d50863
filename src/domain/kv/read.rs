//! Reads of values: the current one, older versions (MVCC history, reads as of a revision), and lists of keys.

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId,
        glob::Glob,
        key::prefix_end,
        keyspace,
        kv::{self, Entry, KeyFilter, Metadata},
        mesh::{Page, PageRequest},
    },
};
use meshstore_core::{
    View,
    history::{History, Past},
    view::Version,
};

use super::{
    check_key, decode, missing,
    namespace::{Namespace, check_name},
    with_attributes,
};
use crate::{
    check,
    list::{Pager, Range, successor},
};

/// Reads a value: the newest version, or with `as_of` the one that was current at that revision. If `attributes` is
/// set, also reads the attributes.
///
/// Errors: `InvalidArgument`, also if the history does not reach back to the revision; `NotFound`.
pub fn get_entry(view: &View, namespace: &str, key: &str, attributes: bool, as_of: Option<u64>) -> Result<Entry> {
    get_with_record(view, namespace, key, attributes, as_of).map(|(entry, _)| entry)
}

/// Like [`get_entry`], and also returns the value's record.
pub(super) fn get_with_record(
    view: &View,
    namespace: &str,
    key: &str,
    attributes: bool,
    as_of: Option<u64>,
) -> Result<(Entry, Record)> {
    check_key(key)?;
    // Uncommitted writes of a transaction belong to no revision.
    let committed = as_of.map(|_| view.committed());
    let view = committed.as_ref().unwrap_or(view);
    let found = Namespace::find(view, namespace)?;
    let not_found = || missing(namespace, key);
    let namespace = found.as_ref().ok_or_else(not_found)?;
    if let Some(revision) = as_of.filter(|revision| *revision <= view.revision())
        && History::of(view, namespace.values())?.is_some_and(|history| history.start.revision <= revision)
    {
        let past = Past::view(view.clone(), revision, |_| None);
        match past.and_then(|past| get_with_record(&past, namespace.name(), key, attributes, None)) {
            Err(Error::ViewTooOld { .. }) => {}
            result => return result,
        }
    }
    let record_key = namespace.value_key(key);
    let record = match as_of {
        Some(revision) => as_of_revision(view, namespace, &record_key, revision)?,
        None => view.record(&record_key)?,
    };
    let record = record.ok_or_else(not_found)?;
    let entry = decode(view, key.into(), &record)?;
    if !attributes {
        return Ok((entry, record));
    }
    let attributes_key = namespace.attributes_key(key);
    let attributes = match as_of {
        Some(revision) => attributes_as_of(view, namespace, &attributes_key, &record, revision)?,
        None => view.record(&attributes_key)?,
    };
    Ok((with_attributes(view, entry, attributes.as_ref())?, record))
}

/// The attributes that a value had at a revision. Attributes are deleted with their value. So older ones under the same key,
/// which belonged to an earlier value, were created before this value.
fn attributes_as_of(
    view: &View,
    namespace: &Namespace,
    key: &Key,
    value: &Record,
    revision: u64,
) -> Result<Option<Record>> {
    let mut all = view.versions(key)?.into_iter().filter_map(Version::record).collect::<Vec<_>>();
    let may_be_incomplete = all.len() >= namespace.history() || revision < namespace.history_start();
    all.extend(view.record(key)?);
    let belongs_to_value = |record: &Record| record.create_revision >= value.create_revision;
    if let Some(position) = all.iter().rposition(|record| belongs_to_value(record) && record.mod_revision <= revision) {
        return Ok(Some(all.swap_remove(position)));
    }
    check_not_erased(view, key, revision)?;
    // No version from that revision is stored. The value had no attributes at the time if the stored versions of its
    // attributes go back to the first one, or if the history is known to be complete.
    let value_exists = view
        .record(&namespace.value_key_of(key))?
        .is_some_and(|current| current.create_revision == value.create_revision);
    let first = all.iter().find(|record| belongs_to_value(record));
    match value_exists {
        true if first.is_none_or(|first| first.version == 1) => Ok(None),
        false if !may_be_incomplete => Ok(None),
        _ => Err(too_old(namespace, revision)),
    }
}

/// Errors: `InvalidArgument` if an erasure may have dropped the version that a key had at a revision.
fn check_not_erased(view: &View, key: &Key, revision: u64) -> Result<()> {
    let floor = crate::erasure_state::floor(view, key.scope())?;
    if revision >= floor {
        return Ok(());
    }
    Err(Error::invalid(
        "as_of_revision",
        revision.to_string(),
        format!("is too old: the past before revision {floor} was erased"),
    ))
}

fn too_old(namespace: &Namespace, revision: u64) -> Error {
    let reason = match namespace.history() {
        0 => "the namespace keeps no older versions".into(),
        max => format!("the namespace keeps {max} older versions"),
    };
    Error::invalid("as_of_revision", revision.to_string(), format!("is too old: {reason}"))
}

/// The record as it was at a revision. Errors: `InvalidArgument` for a future revision, or if the history does not reach back
/// that far.
fn as_of_revision(view: &View, namespace: &Namespace, key: &Key, revision: u64) -> Result<Option<Record>> {
    if revision > view.revision() {
        let rule = format!("must be at most {}, the current revision", view.revision());
        return Err(Error::invalid("as_of_revision", revision.to_string(), rule));
    }
    let current = view.record(key)?;
    if revision == view.revision() || current.as_ref().is_some_and(|current| current.mod_revision <= revision) {
        return Ok(current);
    }
    let versions = view.versions(key)?;
    match versions.iter().rfind(|version| version.revision() <= revision) {
        Some(Version::Record(record)) => return Ok(Some(record.clone())),
        Some(Version::Deleted { .. }) => return Ok(None),
        None => {}
    }
    check_not_erased(view, key, revision)?;
    // No version that old is stored. There was no value then if the oldest stored version is a creation and no version was
    // discarded.
    let records: Vec<Record> = versions.into_iter().filter_map(Version::record).collect();
    let first = records.first().or(current.as_ref());
    let may_be_incomplete = records.len() >= namespace.history() || revision < namespace.history_start();
    if may_be_incomplete || first.is_some_and(|first| first.version > 1) {
        return Err(too_old(namespace, revision));
    }
    Ok(None)
}

/// The stored versions of a value, newest first, from before revision `before` if given. If they do not fit into one
/// response, also returns the revision at which to continue. Errors: `InvalidArgument`; `NotFound` if there is no
/// version at all.
pub fn history(
    view: &View,
    namespace: &str,
    key: &str,
    before: Option<u64>,
) -> Result<(Vec<kv::Version>, Option<u64>)> {
    check_key(key)?;
    let found = Namespace::find(view, namespace)?;
    let not_found = || missing(namespace, key);
    let namespace = found.as_ref().ok_or_else(not_found)?;
    let record_key = namespace.value_key(key);
    let current = view.record(&record_key)?.map(Version::Record);
    let all: Vec<Version> = current.into_iter().chain(view.versions(&record_key)?.into_iter().rev()).collect();
    if all.is_empty() {
        return Err(not_found());
    }
    let mut page = Vec::new();
    let mut bytes = 0;
    let mut last = None;
    for version in all.into_iter().filter(|version| before.is_none_or(|before| version.revision() < before)) {
        if bytes >= limits::PAGE_BYTES {
            return Ok((page, last));
        }
        last = Some(version.revision());
        page.push(match version {
            Version::Record(record) => {
                bytes += record.value.len();
                kv::Version::Value(decode(view, key.into(), &record)?)
            }
            Version::Deleted { revision, at_ms } => kv::Version::Deleted { revision, at_ms },
        });
    }
    Ok((page, None))
}

/// The metadata of a value, including attributes. Errors: `InvalidArgument`, `NotFound`.
pub fn metadata(view: &View, namespace: &str, key: &str) -> Result<Metadata> {
    get_entry(view, namespace, key, true, None).map(|entry| entry.metadata)
}

/// Whether a value exists. Errors: `InvalidArgument`.
pub fn has(view: &View, namespace: &str, key: &str) -> Result<bool> {
    check_key(key)?;
    let Some(namespace) = Namespace::find(view, namespace)? else { return Ok(false) };
    Ok(view.record(&namespace.value_key(key))?.is_some())
}

/// Reads several values. Also returns the keys that do not exist. Errors: `InvalidArgument`, also if the values are too
/// large for one response.
pub fn get_many(
    view: &View,
    namespace: &str,
    keys: Vec<String>,
    attributes: bool,
) -> Result<(Vec<Entry>, Vec<String>)> {
    check::check_count("keys", keys.len(), limits::KEYS)?;
    for key in &keys {
        check_key(key)?;
    }
    let Some(found) = Namespace::find(view, namespace)? else { return Ok((vec![], keys)) };
    let mut entries = Vec::new();
    let mut not_found = Vec::new();
    let mut bytes = 0;
    for key in keys {
        let Some(record) = view.record(&found.value_key(&key))? else {
            not_found.push(key);
            continue;
        };
        let mut entry = decode(view, key, &record)?;
        if attributes {
            let record = view.record(&found.attributes_key(&entry.key))?;
            entry = with_attributes(view, entry, record.as_ref())?;
        }
        bytes += entry.key.len() + entry.value.len() + entry.metadata.attributes.as_ref().map_or(0, String::len);
        if bytes > limits::MANY_BYTES {
            let max = limits::MANY_BYTES >> 20;
            let rule = format!("their values are too large for one response, which holds {max} MiB; ask for fewer");
            return Err(Error::invalid("keys", "", rule));
        }
        entries.push(entry);
    }
    Ok((entries, not_found))
}

/// The scope of a namespace's values; `None` if it was never written. Errors: `InvalidArgument`.
pub fn values_of(view: &View, namespace: &str) -> Result<Option<ScopeId>> {
    Ok(Namespace::find(view, namespace)?.map(|namespace| namespace.values()))
}

/// Counts the values of a scope by reading them.
pub fn count(view: &View, scope: ScopeId) -> Result<u64> {
    const READ_BATCH: usize = 64;
    let mut count = 0;
    let mut start = Vec::new();
    loop {
        let records = view.records(scope, &start, None, READ_BATCH)?;
        count += records.len() as u64;
        match records.last() {
            Some((last, _)) if records.len() == READ_BATCH => start = successor(&last.user_bytes()),
            _ => return Ok(count),
        }
    }
}

/// A request for a page of the keys that match a pattern.
#[derive(Debug)]
pub struct List {
    namespace: String,
    glob: Glob,
    pager: Pager,
    offset: u64,
    /// Whether the limit is 0, so that the page is empty.
    zero_limit: bool,
}

/// Requests a page of keys. Errors: `InvalidArgument`.
pub fn list(namespace: &str, filter: &KeyFilter) -> Result<List> {
    let KeyFilter { pattern, limit, offset, cursor } = filter;
    let namespace = check_name(namespace)?.to_owned();
    let glob = Glob::parse(pattern)?;
    if *offset > 0 && !cursor.is_empty() {
        return Err(Error::invalid(
            "offset",
            offset.to_string(),
            "must be 0 with a cursor: the first page has skipped these entries",
        ));
    }
    let prefix = glob.prefix().to_owned();
    let range = Range { end: prefix_end(prefix.as_bytes()), start: prefix.into() };
    let page = PageRequest { limit: limit.unwrap_or_default(), cursor: cursor.clone() };
    let pager = Pager::open(keyspace::VALUES, &(&namespace, pattern), range, &page)?;
    Ok(List { namespace, glob, pager, offset: *offset, zero_limit: *limit == Some(0) })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn read(&self, view: &View) -> Result<Page<String>> {
        let empty = Page { items: vec![], next_cursor: String::new(), revision: view.revision() };
        let Some(namespace) = Namespace::find(view, &self.namespace)? else { return Ok(empty) };
        if self.zero_limit {
            return Ok(empty);
        }
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| {
            let records = view.records(namespace.values(), start, end, limit)?;
            Ok(records.into_iter().map(|(key, _)| (key.user_bytes(), key)).collect())
        };
        let mut to_skip = self.offset;
        self.pager.read_filtered(view, fetch, |_, key| {
            let key = super::key_text(&key);
            if !self.glob.matches(&key) {
                return Ok(None);
            }
            if to_skip > 0 {
                to_skip -= 1;
                return Ok(None);
            }
            let size = key.len();
            Ok(Some((key, size)))
        })
    }
}
