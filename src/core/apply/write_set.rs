//! The pairs that a transaction has written so far: in memory, and beyond a limit in a [`Spill`].
//!
//! Where they are kept never changes what a transaction reads or writes. So each node may have a limit of its own.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{ScopeId, key::successor, keyspace},
};
use meshstore_store::{Pair, Spill, SpillFile, SpillSpace};

use super::overlay::merge_range;
use crate::base::Base;

/// Memory overhead of a pair, excluding its key and value. It covers the write set and, later, the memtable.
const PAIR_OVERHEAD_BYTES: usize = 320;
/// When a log entry has used up its memory budget, each further transaction may still keep this fraction (1/512) of the
/// budget in memory.
const SMALL_TRANSACTION_DIVISOR: usize = 512;

/// The memory budget for applying one log entry, and where to spill what exceeds it.
pub struct MemoryBound<'a> {
    /// How many bytes the entry's transactions may keep in memory: their pairs, and the records that they replace.
    pub bytes: usize,
    /// Where spills are written.
    pub space: SpillSpace,
    /// Whether a scope can be watched. The changes of other scopes are left out of a
    /// [`LargeCommit`](crate::LargeCommit).
    pub is_watchable: &'a dyn Fn(ScopeId) -> bool,
}

/// Tracks the use of a [`MemoryBound`] while an entry is applied.
pub(crate) struct EntryMemory<'a> {
    pub(crate) bound: &'a MemoryBound<'a>,
    /// Bytes that the entry's committed transactions keep in memory.
    pub(crate) used_bytes: usize,
    pub(crate) pairs_file: Arc<SpillFile>,
    /// A file of its own, since watchers may need it for longer than the memtable needs the pairs.
    pub(crate) changes_file: Arc<SpillFile>,
}

impl<'a> EntryMemory<'a> {
    pub(crate) fn new(bound: &'a MemoryBound<'a>) -> Self {
        let file = || SpillFile::new(bound.space.clone());
        Self { bound, used_bytes: 0, pairs_file: file(), changes_file: file() }
    }

    /// Bytes that the next transaction may hold in memory while it runs. Spilling less at once would make many small
    /// blocks.
    pub(crate) fn working_bytes(&self) -> usize {
        self.available_bytes().max(self.bound.bytes / 2)
    }

    /// Bytes that the next transaction may leave in memory when it commits.
    pub(crate) fn available_bytes(&self) -> usize {
        self.bound.bytes.saturating_sub(self.used_bytes).max(self.bound.bytes / SMALL_TRANSACTION_DIVISOR)
    }
}

/// Pairs to store; `None` removes a key.
#[derive(Default)]
pub(crate) struct WriteSet {
    /// The pairs in memory. They take precedence over the spilled ones.
    pub(crate) in_memory: BTreeMap<Bytes, Option<Bytes>>,
    /// The entries of indexes that are not unique. No operation reads them, and none is written twice, so they need no order.
    index_entries: Vec<Pair>,
    pub(crate) memory_bytes: usize,
    pub(crate) spill: Option<Arc<Spill>>,
}

impl WriteSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.in_memory.is_empty() && self.index_entries.is_empty() && self.spill.is_none()
    }

    pub(crate) fn insert(&mut self, key: Bytes, value: Option<Bytes>) {
        self.memory_bytes += key.len() + value.as_ref().map_or(0, Bytes::len) + PAIR_OVERHEAD_BYTES;
        if key.first() == Some(&keyspace::ENTRIES) {
            self.index_entries.push((key, value));
        } else {
            self.in_memory.insert(key, value);
        }
    }

    /// Takes the pairs that are in memory, in no particular order.
    pub(crate) fn take_pairs(&mut self) -> Vec<Pair> {
        self.memory_bytes = 0;
        let mut pairs = std::mem::take(&mut self.index_entries);
        pairs.extend(std::mem::take(&mut self.in_memory));
        pairs
    }

    /// The value written for a key (`Some(None)`: deleted); `None` if the key was not written.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, Fault> {
        match self.in_memory.get(key) {
            Some(value) => Ok(Some(value.clone())),
            None => self.spilled(key),
        }
    }

    /// Like [`WriteSet::get`], for the spilled pairs only.
    pub(crate) fn spilled(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, Fault> {
        self.spill.as_ref().map_or(Ok(None), |spill| spill.get(key))
    }

    /// Up to `limit` pairs of `base` in `start..end`, with these writes.
    pub(crate) fn range(
        &self,
        base: &impl Base,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        merge_range(&self.in_memory, start, end, limit, |start, end, limit| match &self.spill {
            Some(spill) => range_with_spill(base, spill, start, end, limit),
            None => base.range(start, end, limit),
        })
    }

    /// Moves the pairs from memory to the spill.
    pub(crate) fn spill_to(&mut self, file: &Arc<SpillFile>) -> Result<(), Fault> {
        let mut pairs = self.take_pairs();
        pairs.sort_by(|(a, _), (b, _)| a.cmp(b));
        let spill = self.spill.get_or_insert_with(|| Arc::new(Spill::new(Arc::clone(file))));
        let spill = Arc::get_mut(spill).ok_or_else(|| Fault::bug("a spill was written while it was read"))?;
        spill.add(pairs)
    }
}

/// Up to `limit` pairs of `base` in `start..end`, overlaid with a spill. It goes through the range in windows of spilled pairs.
fn range_with_spill(
    base: &impl Base,
    spill: &Arc<Spill>,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<(Bytes, Bytes)>, Fault> {
    const WINDOW: usize = 16;
    let mut spilled = spill.range(start, end, false);
    let mut found = Vec::new();
    let mut from = start.to_vec();
    while found.len() < limit {
        let window: BTreeMap<Bytes, Option<Bytes>> = spilled.by_ref().take(WINDOW).collect::<Result<_, _>>()?;
        let last = window.last_key_value().filter(|_| window.len() == WINDOW);
        let next = last.map(|(key, _)| successor(key));
        let stored = |start: &[u8], end: Option<&[u8]>, limit| base.range(start, end, limit);
        found.extend(merge_range(&window, &from, next.as_deref().or(end), limit - found.len(), stored)?);
        let Some(next) = next else { break };
        from = next;
    }
    Ok(found)
}
