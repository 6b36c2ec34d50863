//! Cache of parsed schemas and migration steps, keyed by their JSON. Every document read and write needs its
//! collection's schema and steps, and parsing them is slow.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use meshstore_api::Result;

/// Maximum number of entries of a cache.
const CAPACITY: usize = 64;

/// Parsed values by their source text. It is cleared when it is full.
pub(in crate::documents) struct ParseCache<T>(Mutex<BTreeMap<String, Arc<T>>>);

impl<T> ParseCache<T> {
    pub(in crate::documents) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// The cached value for a text, calling `parse` on a miss. Errors: those of `parse`.
    pub(in crate::documents) fn get_or_parse(
        &self,
        text: &str,
        parse: impl FnOnce(&str) -> Result<T>,
    ) -> Result<Arc<T>> {
        let entries = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(parsed) = entries().get(text) {
            return Ok(Arc::clone(parsed));
        }
        let parsed = Arc::new(parse(text)?);
        let mut entries = entries();
        if entries.len() >= CAPACITY {
            entries.clear();
        }
        entries.insert(text.into(), Arc::clone(&parsed));
        Ok(parsed)
    }
}
