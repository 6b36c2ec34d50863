//! Counts the keys of a range. etcd reports with each page how many are left, so without caching the previous count, paging
//! through a list would take quadratic time.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use meshstore_api::{Result, limits, model::ScopeId};
use meshstore_core::{View, key_index};

/// How many counts are cached. Each paginated list uses one entry.
const MAX_CACHED_COUNTS: usize = 64;

/// A node's cache of recent counts. Clones share it.
#[derive(Clone, Default)]
pub struct Counts(Arc<Mutex<VecDeque<Count>>>);

struct Count {
    revision: u64,
    scope: ScopeId,
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    keys: i64,
}

impl Counts {
    /// The number of keys in `start..end`, where `start` is before `end`.
    pub(crate) fn count(&self, view: &View, scope: ScopeId, start: &[u8], end: Option<&[u8]>) -> Result<i64> {
        let revision = view.revision();
        let earlier = {
            let mut recent = self.recent();
            let includes = |count: &Count| {
                count.revision == revision
                    && count.scope == scope
                    && count.end.as_deref() == end
                    && *count.start <= *start
            };
            recent.iter().position(includes).and_then(|at| recent.remove(at))
        };
        let keys = match earlier {
            Some(earlier) => earlier.keys - key_index::count(view, scope, &earlier.start, Some(start))?.cast_signed(),
            None => key_index::count(view, scope, start, end)?.cast_signed(),
        };
        if start.len().max(end.map_or(0, <[u8]>::len)) <= limits::CURSOR_BYTES {
            let mut recent = self.recent();
            recent.push_front(Count { revision, scope, start: start.into(), end: end.map(Vec::from), keys });
            recent.truncate(MAX_CACHED_COUNTS);
        }
        Ok(keys)
    }

    fn recent(&self) -> MutexGuard<'_, VecDeque<Count>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
