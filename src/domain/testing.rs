//! A store for the unit tests of the layers: it lays out records as the core does, but knows nothing of revisions or compares.
//! The contract tests cover those on the real core.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::{Cause, Fault},
    model::{Entry, Key, Record, ScopeId, key, keyspace, transaction::Operation},
};
use meshstore_core::{
    View,
    cache::{Cache, ScopeCache},
    stored,
    view::Source,
};

use crate::Write;

/// Stored key-value pairs.
#[derive(Clone, Default)]
pub(crate) struct Pairs(BTreeMap<Bytes, Bytes>);

impl Pairs {
    /// Applies a write: stores what it puts and removes what it deletes. Guards and compares are ignored.
    pub(crate) fn put(&mut self, write: Write) {
        self.apply(write.transaction.then);
    }

    /// Applies operations.
    pub(crate) fn apply(&mut self, operations: Vec<Operation>) {
        for operation in operations {
            match operation {
                Operation::Put { key, put } => {
                    let record = Record {
                        value: put.value,
                        create_revision: 3,
                        mod_revision: 4,
                        version: 2,
                        created_at_ms: 10,
                        updated_at_ms: 20,
                        expires_at_ms: None,
                        entries: put.entries,
                        references: put.references,
                    };
                    self.replace(&key, Some(record));
                }
                Operation::Reindex { key, entries } => {
                    let Some(record) = self.record(&key) else { continue };
                    self.replace(&key, Some(Record { entries, ..record }));
                }
                Operation::Delete { key } => self.replace(&key, None),
                Operation::DropScope { scope } => self.0.retain(|key, _| !key.starts_with(&scope.prefix())),
                Operation::DeleteRange { start, end } => {
                    self.0.retain(|key, _| !(start.as_bytes()..&end).contains(&key));
                }
                Operation::SetScope { .. } => {}
                other => panic!("{other:?} is not laid out here"),
            }
        }
    }

    fn record(&self, key: &Key) -> Option<Record> {
        self.0.get(key.as_bytes()).map(|bytes| stored::decode(key.as_bytes(), bytes).unwrap())
    }

    fn replace(&mut self, key: &Key, record: Option<Record>) {
        let entry_key = |entry: &Entry| {
            let mut position = Vec::new();
            key::escape(&mut position, &entry.key);
            position.extend_from_slice(key.as_bytes());
            ScopeId::new(keyspace::ENTRIES, entry.scope).key(&position).as_bytes().clone()
        };
        for entry in self.record(key).iter().flat_map(|record| &record.entries) {
            self.0.remove(&entry_key(entry));
        }
        match record {
            None => drop(self.0.remove(key.as_bytes())),
            Some(record) => {
                self.0.extend(record.entries.iter().map(|entry| (entry_key(entry), entry.payload.clone())));
                self.0.insert(key.as_bytes().clone(), stored::encode(&record));
            }
        }
    }

    /// A view of the pairs that claims to show `revision`.
    pub(crate) fn view(&self, revision: u64) -> View {
        View::new(revision, Box::new(self.clone()))
    }
}

impl Source for Pairs {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let bounds = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let pairs = self.0.range::<[u8], _>(bounds).take(limit);
        Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn fault(&self, fault: Fault) -> Error {
        Error::unavailable(Cause::Other, fault.to_string())
    }
}

/// A view with the cache of a node. All its scopes count as unchanged, whatever its revision is.
pub(crate) fn with_cache(view: &View, cache: &Cache) -> View {
    View::new(view.revision(), Box::new(CachingSource { view: view.clone(), cache: cache.clone() }))
}

struct CachingSource {
    view: View,
    cache: Cache,
}

impl Source for CachingSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Source::get(&self.view, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Source::range(&self.view, start, end, limit)
    }

    fn fault(&self, fault: Fault) -> Error {
        panic!("{fault}")
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        Some(self.cache.of_version(scope, 0))
    }
}
