//! Counts the keys of a range. etcd tells with each page how many are left, so without the last count a list would take quadratic time.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use meshstore_api::{Result, limits, model::key::successor};
use meshstore_core::{View, view::Source as _};

/// How many lists are remembered.
const LISTS: usize = 64;
/// How many records are read at once.
const READ_BATCH: usize = 64;

/// The last counts of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Counts(Arc<Mutex<VecDeque<Count>>>);

struct Count {
    revision: u64,
    start: Vec<u8>,
    end: Bytes,
    keys: i64,
}

impl Counts {
    /// The number of stored keys in `start..end`.
    pub(crate) fn count(&self, view: &View, start: &[u8], end: Bytes) -> Result<i64> {
        let revision = view.revision();
        let earlier = {
            let mut recent = self.recent();
            let includes = |count: &Count| count.revision == revision && count.end == end && *count.start <= *start;
            recent.iter().position(includes).and_then(|at| recent.remove(at))
        };
        let keys = match earlier {
            Some(earlier) => earlier.keys - scan(view, &earlier.start, start.min(&end))?,
            None => scan(view, start, &end)?,
        };
        if start.len().max(end.len()) <= limits::CURSOR_BYTES {
            let mut recent = self.recent();
            recent.push_front(Count { revision, start: start.into(), end, keys });
            recent.truncate(LISTS);
        }
        Ok(keys)
    }

    fn recent(&self) -> MutexGuard<'_, VecDeque<Count>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn scan(view: &View, start: &[u8], end: &[u8]) -> Result<i64> {
    let mut next = start.to_vec();
    let mut keys = 0;
    while *next < *end {
        let pairs = view.range(&next, Some(end), READ_BATCH)?;
        keys += pairs.len() as u64;
        let Some((last, _)) = pairs.get(READ_BATCH - 1) else { break };
        next = successor(last);
    }
    Ok(keys.cast_signed())
}
