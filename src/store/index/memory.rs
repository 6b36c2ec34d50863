//! The index in memory, for tests, the simulation and `--engine memory`. The simulation needs it because sled has threads and
//! files of its own, which a simulation cannot control. The index is lost when the process ends and rebuilt from base and runs at
//! the next start.

use std::{
    collections::{BTreeMap, btree_map},
    ops::Bound,
    sync::{PoisonError, RwLock},
};

use bytes::Bytes;
use meshstore_api::error::Fault;

use super::engine::{Engine, Page, Pair};

/// An ordered map behind a lock.
#[derive(Default)]
pub(crate) struct Memory(RwLock<BTreeMap<Bytes, Bytes>>);

impl Memory {
    fn within(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        read: impl FnOnce(btree_map::Range<'_, Bytes, Bytes>) -> Result<Page, Fault>,
    ) -> Result<Page, Fault> {
        if end.is_some_and(|end| end <= start) {
            return Ok(Page { pairs: Vec::new(), complete: true });
        }
        let map = self.0.read().unwrap_or_else(PoisonError::into_inner);
        read(map.range::<[u8], _>((Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded))))
    }
}

impl Engine for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.0.read().unwrap_or_else(PoisonError::into_inner).get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        self.within(start, end, |pairs| Page::fill(pairs, limit, |(key, value)| Ok(Some((key.clone(), value.clone())))))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        self.within(start, end, |pairs| {
            Page::fill(pairs.rev(), limit, |(key, value)| Ok(Some((key.clone(), value.clone()))))
        })
    }

    fn write(&self, pairs: &[Pair]) -> Result<(), Fault> {
        let mut map = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for (key, value) in pairs {
            // Copied, because a slice of a block would keep the whole block in memory.
            match value {
                Some(value) => map.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
                None => map.remove(key),
            };
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), Fault> {
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<(), Fault> {
        Ok(())
    }
}
