//! Cache of decoded collections, since decoding one parses all its indexes. It serves the views that do not cache
//! [settings](View::setting): transactions, historical reads, and embedded stores.
//!
//! A decoded collection depends only on its name and its record, and the record is compared on every lookup. So nothing
//! has to be invalidated, and all stores in a process can share the cache.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use meshstore_api::{Result, model::Record};
use meshstore_core::View;

use super::Collection;

/// Maximum total bytes of the records whose collections are cached. The cache is cleared when it is full.
const MAX_BYTES: usize = 1 << 20;
/// Bytes that are charged for a collection in addition to its record.
const OVERHEAD_BYTES: usize = 1 << 10;

static CACHE: Mutex<Cache> = Mutex::new(Cache { by_name: BTreeMap::new(), bytes: 0 });

struct Cache {
    by_name: BTreeMap<String, Arc<Collection>>,
    /// The size of all entries added since the cache was cleared, including those that have been replaced.
    bytes: usize,
}

fn cache() -> MutexGuard<'static, Cache> {
    CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Like [`Collection::open`], but decodes a record only if it differs from the last one under this name.
pub(super) fn open(view: &View, name: &str, record: &Record) -> Result<Arc<Collection>> {
    let cached = cache().by_name.get(name).cloned();
    if let Some(collection) = cached.filter(|collection| collection.record.as_ref() == Some(record)) {
        return Ok(collection);
    }
    let collection = Arc::new(Collection::open(view, name, record.detached())?);
    let bytes = record.value.len() + OVERHEAD_BYTES;
    let mut cache = cache();
    if cache.bytes + bytes > MAX_BYTES {
        cache.by_name.clear();
        cache.bytes = 0;
    }
    cache.bytes += bytes;
    cache.by_name.insert(name.into(), Arc::clone(&collection));
    Ok(collection)
}
