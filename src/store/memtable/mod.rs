//! The memtable: recent versions of keys (MVCC), in memory.
//!
//! One writer, any number of readers. Each key has a [slot](slots) with its [versions]. A hash index finds the slot of a key, and a
//! [tree](order) keeps the slots in key order. Reading or overwriting a record needs only the index; the tree changes only when a new
//! key is added. One lock guards all three. The writer holds it for one key at a time, and a scan for a small batch.
//!
//! A version is never changed once written, so a reader of revision R always sees the same data: the newest version of
//! each key that is not newer than R.
//!
//! A superseded version is kept only for readers of older revisions. The memtable does not know which revisions can
//! still be read; the store passes it the revision up to which superseded versions may be dropped
//! ([`Memtable::retire`]). So a key that is overwritten again and again takes little memory. It also costs the disk
//! only one write for each flush, and not one for each overwrite.
//!
//! A revision that is too large for memory is attached as a [spill]. If one of its keys already has a slot, the new
//! version is also added to that slot. So a version in a slot is never older than a spilled one that the same reader
//! can see, and readers check the slots first.

mod dead_ranges;
pub(crate) mod flush;
#[cfg(test)]
mod model_tests;
mod order;
mod scan;
mod slots;
pub(crate) mod spill;
mod versions;

use std::{
    ops::{Bound, Range},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key::successor};

pub use self::scan::{Scan, ScanBack};
use self::{
    dead_ranges::DeadRanges,
    order::KeyOrder,
    scan::{Direction, KeyRange},
    slots::{SlotHash, SlotId, Slots},
    spill::Spill,
    versions::{UndoLog, VERSION_OVERHEAD, Version, Versions},
};
use crate::{index::engine::Pair, merge::Merge};

/// Memory overhead of a key, excluding the key and its newest value: slot, entries in tree and hash index, and the
/// reference count of the value.
const SLOT_OVERHEAD: usize = 128;

/// The keys and versions that are in memory.
#[derive(Default)]
struct Contents {
    slots: Slots,
    order: KeyOrder,
    undo_log: UndoLog,
}

impl Contents {
    fn find(&self, key: &[u8]) -> Option<SlotId> {
        match SlotHash::of(key) {
            Some(hash) => self.slots.find(hash, key),
            None => self.order.get(&self.slots, key),
        }
    }

    fn value_at(&self, slot: SlotId, revision: u64) -> Option<Option<Bytes>> {
        self.undo_log.version_at(self.slots.versions(slot), revision).map(|version| version.value.clone())
    }
}

/// The pairs of a revision that is too large for memory.
struct SpilledRevision {
    revision: u64,
    pairs: Arc<Spill>,
}

/// Recent versions of keys.
#[derive(Default)]
pub struct Memtable {
    contents: RwLock<Contents>,
    superseded_bytes: AtomicUsize,
    bytes: AtomicUsize,
    /// Total bytes written so far, including what was dropped since.
    written: AtomicUsize,
    /// The lowest revision in the table plus one; 0 while the table is empty.
    lowest: AtomicU64,
    /// The highest revision in the table.
    highest: AtomicU64,
    /// The revision at which the table before it was frozen. All newer versions are in this table.
    begins_after: u64,
    dead_ranges: Mutex<DeadRanges>,
    /// Oldest first.
    spilled: RwLock<Vec<SpilledRevision>>,
    /// Lets readers skip the lock of `spilled`, since most tables have no spill.
    has_spills: AtomicBool,
}

impl Memtable {
    /// The table that follows this one, which was frozen at `revision`. It inherits the dead ranges that a base of
    /// `base_revision` has not made obsolete.
    pub(crate) fn successor(&self, revision: u64, base_revision: u64) -> Self {
        let dead_ranges = Mutex::new(self.dead_ranges().newer_than(base_revision));
        Self { begins_after: revision, highest: AtomicU64::new(revision), dead_ranges, ..Self::default() }
    }

    /// Adds a version: a value, or `None` for a deletion (a tombstone). Only one thread may write.
    pub fn insert(&self, revision: u64, key: Bytes, value: Option<Bytes>) {
        let hash = SlotHash::of(&key);
        let is_live = value.is_some();
        let version = Version { revision, value };
        let bytes = version.bytes();
        self.written.fetch_add(key.len() + bytes + VERSION_OVERHEAD, Ordering::Relaxed);
        let mut contents = self.write();
        let Contents { slots, order, .. } = &mut *contents;
        let hashed = hash.and_then(|hash| slots.find(hash, &key));
        match hashed.map_or_else(|| order.find(slots, &key), Ok) {
            Ok(slot) => self.supersede(&mut contents, slot, version),
            Err(position) => {
                let slot = slots.add(hash, &key, Versions::new(version));
                order.insert(slots, position, slot);
                self.bytes.fetch_add(key.len() + bytes + SLOT_OVERHEAD, Ordering::Relaxed);
            }
        }
        // Unlocked before the dead ranges are locked, since `add_dead_range` takes the two locks in the opposite order.
        drop(contents);
        self.note_revision(revision);
        if is_live {
            self.dead_ranges().remove_key(&key);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, Contents> {
        self.contents.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Contents> {
        self.contents.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_revision(&self, revision: u64) {
        if self.lowest.load(Ordering::Relaxed) == 0 {
            self.lowest.store(revision.saturating_add(1), Ordering::Release);
        }
        self.highest.store(revision, Ordering::Release);
    }

    /// Adds all pairs of a revision. They count as if they were in memory, so that the table is flushed just as early.
    pub(crate) fn attach(&self, revision: u64, pairs: Arc<Spill>) -> Result<(), Fault> {
        // Registered first, so that no range with one of its keys is reported as dead after the loop has passed that key.
        let spilled = SpilledRevision { revision, pairs: Arc::clone(&pairs) };
        self.spilled.write().unwrap_or_else(PoisonError::into_inner).push(spilled);
        self.has_spills.store(true, Ordering::Release);
        self.note_revision(revision);
        self.bytes.fetch_add(pairs.bytes(), Ordering::Relaxed);
        self.written.fetch_add(pairs.bytes(), Ordering::Relaxed);
        for pair in pairs.range(&[], None, false) {
            let (key, value) = pair?;
            if value.is_some() {
                self.dead_ranges().remove_key(&key);
            }
            let mut contents = self.write();
            if let Some(slot) = contents.find(&key) {
                // Copied, since it is a slice of a block.
                let value = value.as_deref().map(Bytes::copy_from_slice);
                self.supersede(&mut contents, slot, Version { revision, value });
            }
        }
        Ok(())
    }

    /// The spills that a reader of a revision sees, newest first.
    pub(crate) fn spills(&self, revision: u64) -> Vec<Arc<Spill>> {
        if !self.has_spills.load(Ordering::Acquire) {
            return Vec::new();
        }
        let spilled = self.spilled.read().unwrap_or_else(PoisonError::into_inner);
        spilled.iter().rev().filter(|spill| spill.revision <= revision).map(|spill| Arc::clone(&spill.pairs)).collect()
    }

    fn has_spill_after(&self, revision: u64) -> bool {
        self.spilled.read().unwrap_or_else(PoisonError::into_inner).last().is_some_and(|last| last.revision > revision)
    }

    /// Like [`Memtable::get`], with the spilled revisions.
    pub(crate) fn get_with_spills(&self, key: &[u8], revision: u64) -> Result<Option<Option<Bytes>>, Fault> {
        if let Some(version) = self.get(key, revision) {
            return Ok(Some(version));
        }
        self.spills(revision).iter().find_map(|spill| spill.get(key).transpose()).transpose()
    }

    fn dead_ranges(&self) -> MutexGuard<'_, DeadRanges> {
        self.dead_ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The [dead range](dead_ranges) around a key, which a scan at `revision` may jump over.
    pub(crate) fn dead_range(&self, key: &[u8], revision: u64) -> Option<Range<Bytes>> {
        self.dead_ranges().containing(key, revision)
    }

    /// Records that the whole store has no live key in a range at a revision. Does nothing if the range may hold newer
    /// versions.
    pub(crate) fn add_dead_range(&self, Range { start, end }: Range<Bytes>, revision: u64) {
        let mut dead_ranges = self.dead_ranges();
        let is_known = dead_ranges.containing(&start, revision).is_some_and(|known| known.end >= end);
        if is_known || revision < self.begins_after || self.has_spill_after(revision) {
            return;
        }
        let Contents { slots, order, .. } = &*self.read();
        let stays_dead = |slot| {
            let newest = &slots.versions(slot).newest;
            newest.value.is_none() && newest.revision <= revision
        };
        if order.range(slots, &start, Some(&end)).all(stays_dead) {
            dead_ranges.add(start, end, revision);
        }
    }

    /// The highest revision in the table; while it is empty, that of the table before it.
    pub(crate) fn highest(&self) -> u64 {
        self.highest.load(Ordering::Acquire)
    }

    /// Adds a version of a key that is already in the table.
    fn supersede(&self, contents: &mut Contents, slot: SlotId, version: Version) {
        let versions = contents.slots.versions_mut(slot);
        let replaced_bytes = versions.newest.bytes();
        if versions.newest.revision == version.revision {
            // Both writes have the same revision, so no reader can have seen the first.
            self.bytes.fetch_add(version.bytes(), Ordering::Relaxed);
            self.bytes.fetch_sub(replaced_bytes, Ordering::Relaxed);
            versions.newest = version;
        } else {
            self.bytes.fetch_add(version.bytes() + VERSION_OVERHEAD, Ordering::Relaxed);
            self.superseded_bytes.fetch_add(replaced_bytes + VERSION_OVERHEAD, Ordering::Relaxed);
            contents.undo_log.supersede(versions, version);
        }
    }

    /// The revision up to which [`Memtable::retire`] must be called to bring superseded versions down to `bytes`; `None` if they
    /// take no more than that.
    pub fn to_retire(&self, bytes: usize) -> Option<u64> {
        let mut remaining = self.superseded_bytes();
        let contents = self.read();
        let needed = contents.undo_log.iter().take_while(|version| {
            let more = remaining > bytes;
            remaining = remaining.saturating_sub(version.bytes());
            more
        });
        needed.last().map(|version| version.superseded_at)
    }

    /// Drops all versions that were superseded at or before `revision`. The caller guarantees that nobody reads at an older
    /// revision any more. Only the writer may call this.
    pub fn retire(&self, revision: u64) {
        // Each version is freed outside of the lock.
        for superseded in std::iter::from_fn(|| self.write().undo_log.pop_up_to(revision)) {
            let bytes = superseded.bytes();
            self.superseded_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// The newest version of a key up to a revision: `None` if the table has none, `Some(None)` if it is a deletion.
    pub fn get(&self, key: &[u8], revision: u64) -> Option<Option<Bytes>> {
        let contents = self.read();
        contents.value_at(contents.find(key)?, revision)
    }

    /// For each key in `start..end` (`None`: to the last key) its newest version up to a revision, in key order, with deletions.
    pub fn scan(&self, start: Bound<&[u8]>, end: Option<&[u8]>, revision: u64) -> Scan<'_> {
        let start = match start {
            Bound::Included(key) => key.into(),
            Bound::Excluded(key) => successor(key),
            Bound::Unbounded => Vec::new(),
        };
        Scan::new(self, KeyRange { start, end: end.map(Into::into) }, Direction::Ascending, revision)
    }

    /// The newest version of each key from `start` on, in key order, with deletions and with the spilled revisions.
    fn newest_from<'t>(&'t self, start: &[u8]) -> Box<dyn Iterator<Item = Result<Pair, Fault>> + 't> {
        let in_memory = Box::new(self.scan(Bound::Included(start), None, u64::MAX).map(Ok));
        let spills = self.spills(u64::MAX);
        if spills.is_empty() {
            return in_memory;
        }
        let mut sources: Vec<Box<dyn Iterator<Item = Result<Pair, Fault>> + 't>> = vec![in_memory];
        for spill in spills {
            sources.push(Box::new(spill.range(start, None, false)));
        }
        Box::new(Merge::new(sources))
    }

    /// Like [`Memtable::scan`], but in reverse order, from the greatest key on.
    pub fn scan_back(&self, start: &[u8], end: Option<&[u8]>, revision: u64) -> ScanBack<'_> {
        Scan::new(self, KeyRange { start: start.into(), end: end.map(Into::into) }, Direction::Descending, revision)
    }

    /// Approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Approximate memory use of superseded versions, in bytes.
    pub fn superseded_bytes(&self) -> usize {
        self.superseded_bytes.load(Ordering::Relaxed)
    }

    /// Approximate total of bytes written so far, including what was dropped since.
    pub fn written_bytes(&self) -> usize {
        self.written.load(Ordering::Relaxed)
    }

    /// The number of keys.
    pub fn keys(&self) -> usize {
        self.read().slots.len()
    }

    /// Whether nothing was written yet.
    pub fn is_empty(&self) -> bool {
        self.lowest().is_none()
    }

    /// The lowest revision in the table; `None` while it is empty.
    pub fn lowest(&self) -> Option<u64> {
        self.lowest.load(Ordering::Acquire).checked_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn table() -> Memtable {
        let table = Memtable::default();
        for revision in 1..=20 {
            table.insert(revision, bytes("hot"), Some(bytes(&revision.to_string())));
        }
        table.insert(5, bytes("a"), Some(bytes("first")));
        table.insert(9, bytes("a"), None);
        table.insert(30, bytes("z"), Some(bytes("late")));
        table
    }

    #[test]
    fn a_reader_sees_the_newest_version_up_to_its_revision() {
        let table = table();
        assert_eq!(table.get(b"a", 4), None);
        assert_eq!(table.get(b"a", 5), Some(Some(bytes("first"))));
        assert_eq!(table.get(b"a", 8), Some(Some(bytes("first"))));
        assert_eq!(table.get(b"a", 9), Some(None));
        assert_eq!(table.get(b"hot", 17), Some(Some(bytes("17"))));
        assert_eq!(table.get(b"ho", 17), None);
        assert_eq!(table.lowest(), Some(1));
    }

    #[test]
    fn a_scan_shows_each_key_once() {
        let table = table();
        let scan = |start, end, revision| table.scan(start, end, revision).collect::<Vec<_>>();
        let hot = |n: u64| (bytes("hot"), Some(bytes(&n.to_string())));
        assert_eq!(scan(Bound::Unbounded, None, 0), []);
        assert_eq!(scan(Bound::Unbounded, None, 7), [(bytes("a"), Some(bytes("first"))), hot(7)]);
        assert_eq!(
            scan(Bound::Unbounded, None, u64::MAX),
            [(bytes("a"), None), hot(20), (bytes("z"), Some(bytes("late")))]
        );
        assert_eq!(scan(Bound::Excluded(b"a"), Some(b"z"), u64::MAX), [hot(20)]);
        assert_eq!(scan(Bound::Included(b"hot"), Some(b"hot\0"), 3), [hot(3)]);
        let back = |start: &[u8], end, revision| table.scan_back(start, end, revision).collect::<Vec<_>>();
        assert_eq!(back(b"", None, 7), [hot(7), (bytes("a"), Some(bytes("first")))]);
        assert_eq!(back(b"b", Some(b"z"), u64::MAX), [hot(20)]);
        assert_eq!(back(b"b", Some(b"hot"), u64::MAX), []);
    }

    #[test]
    fn retiring_drops_only_the_versions_that_older_readers_need() {
        let table = Memtable::default();
        for revision in 1..=20 {
            table.insert(revision, bytes("hot"), Some(bytes("value")));
            if revision % 5 == 0 {
                table.insert(revision, bytes("warm"), Some(bytes(&revision.to_string())));
            }
        }
        let each = "value".len() + VERSION_OVERHEAD;
        assert_eq!(table.to_retire(table.superseded_bytes()), None);
        assert_eq!(table.to_retire(table.superseded_bytes() - each), Some(2), "the first is enough");
        let before = table.bytes();
        let written = table.written_bytes();
        table.retire(10);
        assert!(table.bytes() < before && table.written_bytes() == written);
        for revision in 10..=20 {
            assert_eq!(table.get(b"hot", revision), Some(Some(bytes("value"))));
        }
        assert_eq!(table.get(b"hot", 9), None, "gone");
        assert_eq!(table.get(b"warm", 14), Some(Some(bytes("10"))));
        table.retire(u64::MAX);
        assert_eq!((table.superseded_bytes(), table.to_retire(0)), (0, None));
        let newest = [(bytes("hot"), Some(bytes("value"))), (bytes("warm"), Some(bytes("20")))];
        assert_eq!(table.scan(Bound::Unbounded, None, u64::MAX).collect::<Vec<_>>(), newest);
        assert_eq!(table.bytes(), 2 * SLOT_OVERHEAD + "hotvaluewarm20".len());
    }

    #[test]
    fn the_last_write_of_a_key_in_one_revision_wins() {
        let table = Memtable::default();
        table.insert(1, bytes("key"), Some(bytes("first")));
        table.insert(1, bytes("key"), None);
        assert_eq!((table.get(b"key", 1), table.superseded_bytes()), (Some(None), 0));
        assert_eq!(table.bytes(), SLOT_OVERHEAD + "key".len());
    }

    #[test]
    fn short_and_long_keys_sort_together() {
        let keys: Vec<String> =
            (36..56).flat_map(|len| ["", "\0", "\0\0", "\u{1}"].map(|end| "k".repeat(len) + end)).collect();
        let table = Memtable::default();
        for (revision, key) in (1..).zip(keys.iter().rev()) {
            table.insert(revision, bytes(key), Some(bytes(key)));
        }
        let scanned: Vec<Pair> = table.scan(Bound::Unbounded, None, u64::MAX).collect();
        assert_eq!(scanned, keys.iter().map(|key| (bytes(key), Some(bytes(key)))).collect::<Vec<_>>());
        for key in &keys {
            assert_eq!(table.get(key.as_bytes(), u64::MAX), Some(Some(bytes(key))));
        }
    }
}
