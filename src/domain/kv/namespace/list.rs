//! Lists of namespaces, in the order of their names.

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{
        Key, Record, ScopeId,
        glob::Glob,
        key::prefix_end,
        keyspace,
        kv::{self, DEFAULT_NAMESPACE},
        mesh::{Page, PageRequest},
    },
};
use meshstore_core::View;

use super::{CHUNK, SCOPE, open, unwritten};
use crate::{
    kv::key_text,
    list::{Range, Walk, successor},
};

/// A namespace and its position in the list; no record: the default one before it is first written.
type Found = (Bytes, (Key, Option<Record>));

/// A request for a page of namespaces.
#[derive(Debug)]
pub struct List {
    glob: Glob,
    walk: Walk,
}

/// Requests a page of all namespaces. Errors: `InvalidArgument`.
pub fn list(page: &PageRequest) -> Result<List> {
    matching("", page)
}

/// Requests a page of the namespaces whose names match a pattern ([`Glob`]). Errors: `InvalidArgument`.
pub fn matching(pattern: &str, page: &PageRequest) -> Result<List> {
    let glob = Glob::parse(pattern)?;
    Ok(List { walk: Walk::open(keyspace::NAMESPACES, &pattern, range(&glob), page)?, glob })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.walk.revision()
    }

    /// Reads the page; see [`show`](super::show) for its items. Errors: `InvalidArgument` for a cursor that this store did not
    /// make.
    pub fn read(&self, view: &View) -> Result<Page<(kv::Namespace, Option<ScopeId>)>> {
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| records(view, start, end, limit);
        self.walk.read_some(view, fetch, |_, (key, record)| {
            let name = key_text(&key);
            if !self.glob.matches(&name) {
                return Ok(None);
            }
            let shown = match record {
                Some(record) => {
                    let found = open(view, &name, record)?;
                    (found.shown_of(view)?, Some(found.values()))
                }
                None => unwritten(),
            };
            let indexes = shown.0.indexes.len() * (limits::INDEX_FIELDS * limits::FIELD_BYTES + limits::ID_BYTES);
            let size = shown.0.metadata.value.len() + limits::ID_BYTES + indexes;
            Ok(Some((shown, size)))
        })
    }

    /// Counts what is on all pages together.
    pub fn count(&self, view: &View) -> Result<u64> {
        let mut count = 0;
        let Range { mut start, end } = range(&self.glob);
        loop {
            let found = records(view, &start, end.as_deref(), CHUNK)?;
            let ended = found.len() < CHUNK;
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

/// Where the names that match a pattern are.
fn range(glob: &Glob) -> Range {
    let start = glob.prefix().as_bytes().to_vec();
    Range { end: prefix_end(&start), start }
}

/// Up to `limit` namespaces from `start` to before `end`. The default one has no record before it is first written.
fn records(view: &View, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<Found>> {
    let name = DEFAULT_NAMESPACE.as_bytes();
    let default = SCOPE.key(DEFAULT_NAMESPACE.as_bytes());
    let mut records: Vec<(Key, Option<Record>)> =
        view.records(SCOPE, start, end, limit)?.into_iter().map(|(key, record)| (key, Some(record))).collect();
    let behind = records.last().filter(|_| records.len() == limit).is_some_and(|(last, _)| *last < default);
    if start <= name
        && end.is_none_or(|end| name < end)
        && !behind
        && let Err(at) = records.binary_search_by(|(key, _)| key.cmp(&default))
    {
        records.insert(at, (default, None));
        records.truncate(limit);
    }
    Ok(records.into_iter().map(|(key, record)| (key.user_bytes(), (key, record))).collect())
}
