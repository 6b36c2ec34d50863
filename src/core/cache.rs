//! A cache of what readers have computed from the pairs of a scope: decoded settings, the matches of text searches, and sorted keys.
//!
//! Nothing has to be invalidated. A result is stored with the version of its scope, so a reader of another version does not find
//! it. The cache belongs to one node and has no part in apply: it changes how fast a read is, never its result.

use std::{
    any::Any,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use meshstore_api::model::{Key, ScopeId};
use quick_cache::{Weighter, unsync};
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

/// Memory overhead of a result, on top of its name and its reported size, in bytes.
const OVERHEAD_BYTES: usize = 256;

/// The result cache of one node. Clones share its contents.
#[derive(Clone)]
pub struct Cache {
    results: Arc<Mutex<Results>>,
    max_bytes: usize,
}

/// The results, keyed by scope and name.
type Results = unsync::Cache<Key, CacheEntry, ByMemory, Xxh3DefaultBuilder>;

struct CacheEntry {
    version: u128,
    result: Arc<dyn Any + Send + Sync>,
    bytes: usize,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Key, CacheEntry> for ByMemory {
    fn weight(&self, name: &Key, entry: &CacheEntry) -> u64 {
        (name.as_bytes().len() + entry.bytes + OVERHEAD_BYTES) as u64
    }
}

/// The part of a cache that is valid for one scope at one revision.
pub struct ScopeCache {
    cache: Cache,
    scope: ScopeId,
    version: u128,
}

impl Cache {
    /// An empty cache that holds at most this many bytes.
    pub fn new(max_bytes: usize) -> Self {
        let results = Results::with(max_bytes as u64, ByMemory, Xxh3DefaultBuilder, Default::default());
        Self { results: Arc::new(Mutex::new(results)), max_bytes }
    }

    /// The part of the cache for readers of one version of a scope. Readers with the same `version` must see the same
    /// pairs.
    pub fn of_version(&self, scope: ScopeId, version: u128) -> ScopeCache {
        ScopeCache { cache: self.clone(), scope, version }
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ScopeCache {
    /// The result with this name, if it was computed from the same pairs.
    pub fn get<T: Any + Send + Sync>(&self, name: &str) -> Option<Arc<T>> {
        self.get_by_key(&self.scope.key(name.as_bytes()))
    }

    /// Caches a result that takes `bytes` of memory, unless that is more than half of the cache. The result must be
    /// determined by its name and the pairs of the scope.
    pub fn put<T: Any + Send + Sync>(&self, name: String, result: Arc<T>, bytes: usize) {
        self.put_by_key(&self.scope.key(name.as_bytes()), result, bytes);
    }

    /// The size of the largest result that is cached.
    pub fn max_result_bytes(&self) -> usize {
        self.cache.max_bytes / 2
    }

    pub(crate) fn get_by_key<T: Any + Send + Sync>(&self, name: &Key) -> Option<Arc<T>> {
        let results = self.cache.results();
        let entry = results.get(name).filter(|entry| entry.version == self.version)?;
        Arc::clone(&entry.result).downcast().ok()
    }

    pub(crate) fn put_by_key(&self, name: &Key, result: Arc<dyn Any + Send + Sync>, bytes: usize) {
        if bytes <= self.max_result_bytes() {
            // Copied, since it may be a slice of a whole request.
            let name = self.scope.key(&name.user_bytes());
            self.cache.results().insert(name, CacheEntry { version: self.version, result, bytes });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPE: ScopeId = ScopeId::new(1, 1);

    #[test]
    fn a_result_is_found_only_for_the_same_pairs() {
        let cache = Cache::new(10_000);
        cache.of_version(SCOPE, 7).put("a".into(), Arc::new(1_u8), 1);
        let get = |scope, version| cache.of_version(scope, version).get::<u8>("a");
        assert_eq!(get(SCOPE, 7), Some(Arc::new(1)));
        assert_eq!(get(SCOPE, 6), None, "an earlier version");
        assert_eq!(get(SCOPE, 8), None, "a later version");
        assert_eq!(get(ScopeId::new(1, 2), 7), None, "another scope");
    }

    #[test]
    fn cached_results_stay_within_the_memory_limit() {
        let part = Cache::new(10_000).of_version(SCOPE, 7);
        let has = |name: &str| part.get::<()>(name).is_some();
        part.put("too large".into(), Arc::new(()), 5_001);
        assert!(!has("too large"));
        for name in ["a", "b", "c"] {
            part.put(name.into(), Arc::new(()), 4_000);
            assert!(has(name));
        }
        assert_eq!(["a", "b", "c"].into_iter().filter(|name| has(name)).count(), 2);
    }
}
