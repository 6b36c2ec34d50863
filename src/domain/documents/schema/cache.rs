//! Cache of parsed schemas and migration steps, keyed by their JSON. Each write and read of a document needs those of its
//! collection, and parsing them takes long.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use meshstore_api::Result;

/// Most entries of a cache.
const READY: usize = 64;

/// See the module's text.
pub(in crate::documents) struct Ready<T>(Mutex<BTreeMap<String, Arc<T>>>);

impl<T> Ready<T> {
    pub(in crate::documents) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// The cached value for a text, or else what `read` makes of it. Errors: those of `read`.
    pub(in crate::documents) fn of(&self, text: &str, read: impl FnOnce(&str) -> Result<T>) -> Result<Arc<T>> {
        let ready = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = ready().get(text) {
            return Ok(Arc::clone(found));
        }
        let found = Arc::new(read(text)?);
        let mut ready = ready();
        if ready.len() >= READY {
            ready.clear();
        }
        ready.insert(text.into(), Arc::clone(&found));
        Ok(found)
    }
}
