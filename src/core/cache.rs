//! An LRU cache of what readers have computed from the pairs of a scope, for as long as these pairs do not change.
//!
//! Nothing has to be invalidated. A result is keyed by the hash of its scope's account, so a reader of other pairs does not
//! find it. The cache belongs to one node and has no part in apply: it changes how fast a read is, never its result.

use std::{
    any::Any,
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use meshstore_api::model::ScopeId;

use crate::scope::Account;

/// Max results. They are few and large, so a list is enough to find them.
const MAX_RESULTS: usize = 64;

/// The results of one node. Clones share them.
#[derive(Clone)]
pub struct Cache {
    /// The least recently used result comes first.
    results: Arc<Mutex<VecDeque<CacheEntry>>>,
    max_bytes: usize,
}

struct CacheEntry {
    scope: ScopeId,
    hash: u128,
    name: String,
    result: Arc<dyn Any + Send + Sync>,
    bytes: usize,
}

/// The part of a cache that is valid for one scope at one revision.
pub struct ScopeCache {
    cache: Cache,
    scope: ScopeId,
    hash: u128,
}

impl Cache {
    /// An empty cache that holds at most this many bytes.
    pub fn new(max_bytes: usize) -> Self {
        Self { results: Arc::default(), max_bytes }
    }

    /// The part for a reader of `revision`. `newest` is the scope's account at that revision or a later one. `None` if the scope
    /// has changed since `revision`: its hash at that time is not known.
    pub fn of(&self, scope: ScopeId, newest: Account, revision: u64) -> Option<ScopeCache> {
        (newest.last_revision <= revision).then(|| ScopeCache { cache: self.clone(), scope, hash: newest.hash })
    }

    fn results(&self) -> MutexGuard<'_, VecDeque<CacheEntry>> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ScopeCache {
    /// The result with this name, if it was computed from the same pairs.
    pub fn get<T: Any + Send + Sync>(&self, name: &str) -> Option<Arc<T>> {
        let mut results = self.cache.results();
        let at = results
            .iter()
            .position(|entry| (entry.scope, entry.hash) == (self.scope, self.hash) && entry.name == name)?;
        let entry = results.remove(at)?;
        let result = Arc::clone(&entry.result);
        results.push_back(entry);
        result.downcast().ok()
    }

    /// Keeps a result that takes `bytes` of memory, unless that is more than half of the cache. It must depend on nothing but its
    /// name and the pairs of the scope.
    pub fn put<T: Any + Send + Sync>(&self, name: String, result: Arc<T>, bytes: usize) {
        let Self { cache, scope, hash } = self;
        if bytes > cache.max_bytes / 2 {
            return;
        }
        let mut results = cache.results();
        results.retain(|entry| entry.scope != *scope || entry.hash == *hash && entry.name != name);
        results.push_back(CacheEntry { scope: *scope, hash: *hash, name, result, bytes });
        while results.len() > MAX_RESULTS || results.iter().map(|entry| entry.bytes).sum::<usize>() > cache.max_bytes {
            results.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPE: ScopeId = ScopeId::new(1, 1);

    fn account(hash: u128, last_revision: u64) -> Account {
        Account { hash, last_revision, ..Account::default() }
    }

    #[test]
    fn a_result_is_found_only_for_the_same_pairs() {
        let cache = Cache::new(100);
        cache.of(SCOPE, account(7, 3), 5).unwrap().put("a".into(), Arc::new(1_u8), 1);
        let get = |scope, account, revision| cache.of(scope, account, revision)?.get::<u8>("a");
        assert_eq!(get(SCOPE, account(7, 3), 3), Some(Arc::new(1)));
        assert_eq!(get(SCOPE, account(7, 3), 9), Some(Arc::new(1)));
        assert_eq!(get(SCOPE, account(7, 3), 2), None, "a revision before the last change");
        assert_eq!(get(SCOPE, account(8, 6), 9), None, "the scope has changed");
        assert_eq!(get(ScopeId::new(1, 2), account(7, 3), 9), None, "another scope");
    }

    #[test]
    fn the_least_recently_used_result_makes_room() {
        let part = Cache::new(100).of(SCOPE, account(7, 3), 5).unwrap();
        let has = |name| part.get::<()>(name).is_some();
        part.put("a".into(), Arc::new(()), 40);
        part.put("b".into(), Arc::new(()), 40);
        assert!(has("a"));
        part.put("c".into(), Arc::new(()), 40);
        part.put("too large".into(), Arc::new(()), 51);
        assert_eq!(["a", "b", "c", "too large"].map(has), [true, false, true, false]);
    }
}
