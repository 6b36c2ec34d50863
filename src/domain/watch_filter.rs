//! The code shared by the watches of all layers: key filters, and the pages of the initial snapshot.

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{
        Key, Record, ScopeId,
        key::prefix_end,
        watch::{Change, Keys},
    },
};
use meshstore_core::{Interest, View};

use crate::list::successor;

/// How many records are read at once.
const READ_BATCH: usize = 32;
/// Max records that are examined for one part.
const MAX_EXAMINED: usize = limits::PAGE_MAX;

/// The keys that are watched.
#[derive(Clone, Debug)]
pub(crate) struct Filter(Keys);

impl Filter {
    pub(crate) fn new(keys: Keys) -> Self {
        Self(keys)
    }

    /// Whether a key is watched.
    pub(crate) fn selects(&self, key: &[u8]) -> bool {
        match &self.0 {
            Keys::All => true,
            Keys::One(one) => key == one.as_bytes(),
            Keys::Prefix(prefix) => key.starts_with(prefix.as_bytes()),
        }
    }

    /// The watched records of a scope.
    pub(crate) fn interest(&self, scope: ScopeId) -> Interest {
        match &self.0 {
            Keys::All => Interest::all_of(scope),
            Keys::One(key) => Interest::Key(scope.key(key.as_bytes())),
            Keys::Prefix(prefix) => Interest::Prefix(scope.key(prefix.as_bytes())),
        }
    }

    fn range(&self) -> (Vec<u8>, Option<Bytes>) {
        match &self.0 {
            Keys::All => (vec![], None),
            Keys::One(key) => (key.as_bytes().to_vec(), Some(successor(key.as_bytes()).into())),
            Keys::Prefix(prefix) => (prefix.as_bytes().to_vec(), prefix_end(prefix.as_bytes())),
        }
    }

    /// Reads a part of the records of a scope, beginning at a position. `to_change` turns each into a change, or leaves it out.
    pub(crate) fn part(
        &self,
        view: &View,
        scope: ScopeId,
        from: &[u8],
        to_change: impl Fn(Key, Record) -> Result<Option<Change>>,
    ) -> Result<Part> {
        let (start, end) = self.range();
        let mut start = start.max(from.to_vec());
        let mut part = Part::default();
        let mut bytes = 0;
        let mut examined = 0;
        loop {
            let records = view.records(scope, &start, end.as_deref(), READ_BATCH)?;
            let ended = records.len() < READ_BATCH;
            for (key, record) in records {
                start = successor(&key.user_bytes());
                if let Some(change) = to_change(key, record)? {
                    bytes += change.bytes();
                    part.changes.push(change);
                }
                examined += 1;
                if bytes >= limits::PAGE_BYTES || examined >= MAX_EXAMINED {
                    part.next = Some(start);
                    return Ok(part);
                }
            }
            if ended {
                return Ok(part);
            }
        }
    }
}

/// A page of the initial snapshot of a watch.
#[derive(Debug, Default)]
pub struct Part {
    /// The records, as changes.
    pub changes: Vec<Change>,
    /// Where the next part begins; `None` if this is the last part.
    pub next: Option<Vec<u8>>,
}
