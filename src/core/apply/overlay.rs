//! The write set of a transaction, on top of the state before it. To roll back a refused transaction, the overlay is dropped.
//!
//! A transaction that outgrows its memory *spills*: its pairs move to a temporary file, and it forgets the records that it has
//! replaced. Both can be read again. A deletion is a tombstone among the pairs, and the base is unchanged until the commit.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{Key, Record, Refusal, ScopeId, isolation::UNCOMMITTED, key, keyspace},
};

use super::{
    compared::ComparedRecords,
    queue::CountedQueue,
    write_set::{EntryMemory, WriteSet},
};
use crate::{
    base::Base,
    constants::{DELETES, HISTORY, REPLACED_BYTES},
    derived,
    meta::Meta,
    scope::{self, Delta, Scope},
    stored,
};

/// Max pairs that are read from the base at once, in ranges that may hold many or large pairs.
const MAX_PAGE: usize = 64;
/// A scan begins with a page of this many pairs. Pages grow while they have fewer than [`PAGE_BYTES`], and shrink beyond that.
pub(crate) const FIRST_PAGE: usize = 8;
const PAGE_BYTES: usize = 512 << 10;
/// Memory overhead of a [`RecordChange`], excluding its key and old record. It covers the overlay and, later, the
/// change stream that watchers read.
const CHANGE_OVERHEAD_BYTES: usize = 640;

/// Why a transaction stops early.
#[derive(Debug)]
pub(crate) enum Abort {
    /// The state does not allow it.
    Refused(Refusal),
    /// The node is broken.
    Fault(Fault),
}

impl From<Fault> for Abort {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl From<Refusal> for Abort {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// A record that the transaction has written or deleted.
#[derive(Clone, Debug)]
pub(crate) struct RecordChange {
    /// The record before the transaction. A spill clears it; [`Overlay::for_each_change`] then reads it from the base
    /// again.
    pub(crate) old: Option<Record>,
    /// The record after the transaction.
    pub(crate) new: Option<Record>,
    /// Whether readers see a change. `Reindex` and a postponed expiry make a revision, but no event and no new `mod_revision`.
    pub(crate) visible: bool,
}

/// A unique entry that was claimed while another record owned it. That record must release it before the transaction ends.
#[derive(Clone, Debug)]
pub(crate) struct DisplacedEntry {
    /// The index.
    pub(crate) index: u32,
    /// The entry key.
    pub(crate) entry_key: Bytes,
    /// The previous owner.
    pub(crate) owner: Key,
}

/// An older version of a record, or the marker of a deletion, without its value.
struct OlderVersion {
    pair_key: Bytes,
    mod_revision: u64,
    is_deletion: bool,
}

/// The writes of a transaction so far.
pub(crate) struct Overlay<'a, B> {
    pub(crate) meta: &'a Meta,
    pub(crate) base: &'a B,
    /// The revision that the transaction will have.
    pub(crate) revision: u64,
    pub(crate) wall_ms: u64,
    /// The pairs to store, derived ones included.
    pub(crate) pairs: WriteSet,
    /// All records that were written, and those that were deleted since the last spill.
    pub(crate) changed_records: BTreeMap<Key, Box<RecordChange>>,
    /// The memory of the changes since the last spill.
    pub(super) change_bytes: usize,
    pub(super) compared_records: ComparedRecords,
    /// The queues whose lengths have changed, by their escaped names.
    pub(super) counted_queues: BTreeMap<Vec<u8>, Box<CountedQueue>>,
    /// Caches, per scope, whether any of its records may have a referrer.
    pub(super) referenced_scopes: BTreeMap<ScopeId, bool>,
    /// `None` if the transaction never spills.
    pub(crate) memory: Option<&'a EntryMemory<'a>>,
    /// Changes of the scopes' accounts.
    pub(crate) deltas: BTreeMap<ScopeId, Delta>,
    /// Changes of [`Meta::links`].
    pub(crate) links: BTreeMap<(ScopeId, ScopeId), i64>,
    /// Scopes that were created, changed or dropped (`None`).
    pub(crate) scopes: BTreeMap<ScopeId, Option<Scope>>,
    pub(crate) last_scope: u32,
    pub(crate) displaced: Vec<DisplacedEntry>,
    pub(crate) deleted_records: usize,
    pub(crate) max_deleted_records: usize,
    /// Whether a `restrict` reference to a deleted record was seen. The referrer must be deleted, too, before the
    /// transaction ends.
    pub(crate) has_seen_restrict: bool,
    /// Bytes of replaced and deleted records.
    pub(crate) replaced_bytes: usize,
    pub(crate) max_replaced_bytes: usize,
    /// Bytes of results returned.
    pub(crate) result_bytes: usize,
    /// How many keys `PutStamped` has made; the next one ends in this number.
    pub(crate) stamped_keys: u32,
}

impl<'a, B: Base> Overlay<'a, B> {
    pub(crate) fn new(meta: &'a Meta, base: &'a B, wall_ms: u64) -> Self {
        Self {
            meta,
            base,
            revision: meta.revision + 1,
            wall_ms,
            pairs: WriteSet::default(),
            changed_records: BTreeMap::new(),
            change_bytes: 0,
            compared_records: ComparedRecords::default(),
            counted_queues: BTreeMap::new(),
            referenced_scopes: BTreeMap::new(),
            memory: None,
            deltas: BTreeMap::new(),
            links: BTreeMap::new(),
            scopes: BTreeMap::new(),
            last_scope: meta.last_scope,
            displaced: Vec::new(),
            deleted_records: 0,
            max_deleted_records: DELETES,
            has_seen_restrict: false,
            replaced_bytes: 0,
            max_replaced_bytes: REPLACED_BYTES,
            result_bytes: 0,
            stamped_keys: 0,
        }
    }

    /// Lets the transaction spill when it exceeds the memory budget of its log entry.
    pub(crate) fn with_memory(self, memory: Option<&'a EntryMemory<'a>>) -> Self {
        Self { memory, ..self }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.pairs.memory_bytes + self.change_bytes
    }

    /// Spills if the transaction has exceeded its memory budget.
    pub(crate) fn spill_if_large(&mut self) -> Result<(), Fault> {
        if self.memory.is_some_and(|memory| self.memory_bytes() > memory.working_bytes()) {
            self.spill()?;
        }
        Ok(())
    }

    pub(crate) fn spill(&mut self) -> Result<(), Fault> {
        let Some(memory) = self.memory else { return Ok(()) };
        self.write_queue_lengths();
        self.pairs.spill_to(&memory.pairs_file)?;
        self.changed_records.retain(|_, change| {
            change.old = None;
            change.new.is_some()
        });
        self.change_bytes = 0;
        Ok(())
    }

    /// Whether the transaction has written or deleted a record.
    pub(crate) fn has_changed(&self, record_key: &Key) -> Result<bool, Fault> {
        Ok(self.changed_records.contains_key(record_key) || self.has_spilled(record_key)?)
    }

    fn has_spilled(&self, record_key: &Key) -> Result<bool, Fault> {
        Ok(self.pairs.spill.is_some()
            && is_record_keyspace(record_key.scope().keyspace)
            && self.pairs.spilled(record_key.as_bytes())?.is_some())
    }

    /// The keys of the next few records in `start..end` that the transaction has written or deleted, in order.
    pub(crate) fn next_changed(&self, start: &[u8], end: &[u8]) -> Result<Vec<Key>, Fault> {
        let in_memory = self.pairs.in_memory.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
        let mut keys: Vec<Bytes> = in_memory.take(MAX_PAGE).map(|(key, _)| key.clone()).collect();
        for pair in self.pairs.spill.iter().flat_map(|spill| spill.range(start, Some(end), false)).take(MAX_PAGE) {
            keys.push(Bytes::copy_from_slice(&pair?.0));
        }
        keys.sort_unstable();
        keys.truncate(MAX_PAGE);
        keys.into_iter().map(record_key_of).collect()
    }

    /// Calls `visit` with the key of each record that the transaction has written or deleted, in order. `visit` may write derived
    /// pairs, and spill.
    pub(crate) fn for_each_changed_key<E: From<Fault>>(
        &mut self,
        mut visit: impl FnMut(&mut Self, Key) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut start = vec![keyspace::FIRST_RECORD];
        loop {
            let keys = self.next_changed(&start, &[keyspace::LAST_RECORD + 1])?;
            let next = keys.get(MAX_PAGE - 1).map(|last| key::successor(last.as_bytes()));
            keys.into_iter().try_for_each(|record_key| visit(self, record_key))?;
            let Some(next) = next else { return Ok(()) };
            start = next;
        }
    }

    /// Like [`Overlay::for_each_changed_key`], with the changes that readers see in the scopes that `selects` accepts.
    pub(crate) fn for_each_change(
        &mut self,
        selects: impl Fn(&Self, ScopeId) -> bool,
        mut visit: impl FnMut(&mut Self, Key, RecordChange) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        if !self.deltas.keys().any(|scope| is_record_keyspace(scope.keyspace) && selects(self, *scope)) {
            return Ok(());
        }
        self.for_each_changed_key(|overlay, record_key| {
            if !selects(overlay, record_key.scope()) {
                return Ok(());
            }
            let deletion = RecordChange { old: None, new: None, visible: true };
            let mut change =
                overlay.changed_records.get(&record_key).map_or(deletion, |change| RecordChange::clone(change));
            if !change.visible {
                return Ok(());
            }
            if overlay.pairs.spill.is_some() {
                let old = overlay.base.get(record_key.as_bytes())?;
                change.old = old.map(|old| stored::decode(record_key.as_bytes(), &old)).transpose()?;
            }
            visit(overlay, record_key, change)
        })
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.pairs.is_empty() || !self.scopes.is_empty()
    }

    pub(crate) fn scope(&self, scope: ScopeId) -> Option<Scope> {
        match self.scopes.get(&scope) {
            Some(changed) => *changed,
            None => match self.meta.scopes.get(&scope) {
                Some(scope) => Some(*scope),
                None => scope::is_permanent(scope).then(Scope::default),
            },
        }
    }

    pub(crate) fn is_live(&self, scope: ScopeId) -> bool {
        match self.scopes.get(&scope) {
            Some(changed) => changed.is_some(),
            None => self.meta.is_live(scope),
        }
    }

    pub(crate) fn pair(&self, pair_key: &[u8]) -> Result<Option<Bytes>, Fault> {
        match self.pairs.get(pair_key)? {
            Some(pending) => Ok(pending),
            None => self.base.get(pair_key),
        }
    }

    /// Up to `limit` pairs in `start..end`, with the writes of this transaction.
    pub(crate) fn pairs_in(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        self.pairs.range(self.base, start, end, limit)
    }

    /// Calls `visit` with up to `limit` pairs in `start..end`, with the writes of this transaction, until it returns false. Reads
    /// page by page, so that few pairs are in memory at once.
    pub(crate) fn scan<E: From<Fault>>(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        mut visit: impl FnMut(Bytes, Bytes) -> Result<bool, E>,
    ) -> Result<(), E> {
        let mut from = Bytes::copy_from_slice(start);
        let mut remaining = limit;
        let mut page_size = FIRST_PAGE;
        while remaining > 0 {
            let page_limit = remaining.min(page_size);
            let page = self.pairs_in(&from, Some(end), page_limit)?;
            page_size = next_page_size(&page);
            remaining = if page.len() < page_limit { 0 } else { remaining - page_limit };
            if let Some((last, _)) = page.last() {
                from = key::successor(last).into();
            }
            for (key, value) in page {
                if !visit(key, value)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The current record of a key, with the writes of this transaction. Records of dropped scopes do not exist, and derived
    /// pairs are not records.
    pub(crate) fn record(&self, record_key: &Key) -> Result<Option<Record>, Fault> {
        if let Some(change) = self.changed_records.get(record_key) {
            return Ok(change.new.clone());
        }
        let Some(bytes) = self.stored_record(record_key)? else { return Ok(None) };
        stored::decode(record_key.as_bytes(), &bytes).map(Some)
    }

    /// Like [`Overlay::record`], for a record that is to be replaced, and is not among the changed records.
    pub(crate) fn take_record(&mut self, record_key: &Key) -> Result<Option<Record>, Fault> {
        if let Some(record) = self.compared_records.take(record_key) {
            return Ok(self.is_live(record_key.scope()).then_some(record));
        }
        self.stored_record(record_key)?.map(|bytes| stored::decode(record_key.as_bytes(), &bytes)).transpose()
    }

    /// Whether a record exists. Like [`Overlay::record`], but without decoding it.
    pub(crate) fn exists(&self, record_key: &Key) -> Result<bool, Fault> {
        match self.changed_records.get(record_key) {
            Some(change) => Ok(change.new.is_some()),
            None => Ok(self.stored_record(record_key)?.is_some()),
        }
    }

    fn stored_record(&self, record_key: &Key) -> Result<Option<Bytes>, Fault> {
        let scope = record_key.scope();
        // The spilled records that still exist are in `changed_records`, which callers have already checked.
        if is_record_keyspace(scope.keyspace) && self.is_live(scope) && !self.has_spilled(record_key)? {
            self.base.get(record_key.as_bytes())
        } else {
            Ok(None)
        }
    }

    /// Replaces a record and everything derived from it. `old` is the current record, which the caller has
    /// [taken](Overlay::take_record) after it has checked that the transaction has not written the key yet.
    pub(crate) fn replace(
        &mut self,
        record_key: &Key,
        old: Option<Record>,
        new: Option<Record>,
        visible: bool,
    ) -> Result<(), Abort> {
        // An entry of a dropped index is ignored. An entry of an index that was never created is refused: the index may still be
        // created, and would then lack the entry.
        for entry in new.iter().flat_map(|record| &record.entries) {
            if entry.scope > self.last_scope {
                let keyspace = if entry.unique { keyspace::UNIQUE } else { keyspace::ENTRIES };
                return Err(Refusal::NoSuchScope(ScopeId::new(keyspace, entry.scope)).into());
            }
        }
        let replaced = old.as_ref().filter(|old| !is_pending(old));
        if visible {
            self.keep_history(record_key, replaced, new.is_none())?;
        }
        let replaced_bytes = replaced.map_or(0, |replaced| scope::answer_bytes(record_key.as_bytes(), replaced));
        self.replaced_bytes += replaced_bytes;
        self.change_bytes += replaced_bytes;
        self.replace_derived(record_key, old.as_ref(), new.as_ref())?;
        self.replace_unique(record_key, old.as_ref(), new.as_ref())?;
        self.replace_indexed_key(record_key, old.as_ref(), new.as_ref());
        let delta = self.deltas.entry(record_key.scope()).or_default();
        if let Some(old) = &old {
            delta.subtract(scope::weigh_record(record_key.as_bytes(), old));
        }
        if let Some(new) = &new {
            delta.add(scope::weigh_record(record_key.as_bytes(), new));
        }
        delta.visible |= visible;
        let (stored, new) = new.map(stored::encode_shared).unzip();
        self.pairs.insert(record_key.as_bytes().clone(), stored);
        self.changed_records.insert(record_key.clone(), Box::new(RecordChange { old, new, visible }));
        self.change_bytes += CHANGE_OVERHEAD_BYTES;
        Ok(self.spill_if_large()?)
    }

    fn replace_derived(&mut self, record_key: &Key, old: Option<&Record>, new: Option<&Record>) -> Result<(), Fault> {
        for reference in new.iter().flat_map(|record| &record.references) {
            let target = reference.key.scope();
            self.ensure_derived_scope(target, derived::referrers_scope(target));
            self.referenced_scopes.insert(target, true);
        }
        let before = old.map(derived::pairs).unwrap_or_default();
        let after = new.map(derived::pairs).unwrap_or_default();
        for pair in before.iter().filter(|pair| pair.value_among(&after).is_none()) {
            self.set_derived(pair.key(record_key), Some(pair.value), None);
            self.count_queue_entry(pair, -1)?;
        }
        for pair in &after {
            let old_value = pair.value_among(&before);
            if old_value != Some(pair.value) {
                // Copied, because it may be a slice of a whole log entry.
                self.set_derived(pair.key(record_key), old_value, Some(Bytes::copy_from_slice(pair.value)));
            }
            if old_value.is_none() {
                self.count_queue_entry(pair, 1)?;
            }
        }
        for (record, step) in [(old, -1), (new, 1)] {
            if let Some(record) = record.filter(|record| !record.references.is_empty()) {
                self.count_links(record_key.scope(), record, step);
            }
        }
        Ok(())
    }

    /// Updates the counts of references between scopes: adds `step` for each distinct record in another scope that
    /// `record` references.
    fn count_links(&mut self, from: ScopeId, record: &Record, step: i64) {
        let mut targets: Vec<&Key> = record.references.iter().map(|reference| &reference.key).collect();
        targets.sort_unstable();
        targets.dedup();
        for target in targets.into_iter().filter(|target| target.scope() != from) {
            *self.links.entry((from, target.scope())).or_default() += step;
        }
    }

    /// Writes or removes a derived pair and updates the account of its scope. Does nothing if that scope was dropped.
    pub(crate) fn set_derived(&mut self, pair_key: Bytes, old: Option<&[u8]>, new: Option<Bytes>) {
        let Some(scope) = key::scope_of(&pair_key) else { return };
        if !self.is_live(scope) {
            return;
        }
        let delta = self.deltas.entry(scope).or_default();
        if let Some(old) = old {
            delta.subtract(scope::weigh_derived(&pair_key, old));
        }
        if let Some(new) = &new {
            delta.add(scope::weigh_derived(&pair_key, new));
        }
        delta.visible = true;
        self.pairs.insert(pair_key, new);
    }

    fn replace_unique(&mut self, record_key: &Key, old: Option<&Record>, new: Option<&Record>) -> Result<(), Abort> {
        for entry in old.iter().flat_map(|record| &record.entries).filter(|entry| entry.unique) {
            let slot = derived::unique_slot(entry.scope, &entry.key);
            let Some(value) = self.pair(&slot)? else { continue };
            if derived::parse_unique_owner(&value).as_ref() == Some(record_key) {
                self.set_derived(slot, Some(&value), None);
            }
        }
        for entry in new.iter().flat_map(|record| &record.entries).filter(|entry| entry.unique) {
            if !self.is_live(ScopeId::new(keyspace::UNIQUE, entry.scope)) {
                continue;
            }
            let slot = derived::unique_slot(entry.scope, &entry.key);
            let before = self.pair(&slot)?;
            let owner = before.as_ref().and_then(derived::parse_unique_owner);
            if let Some(owner) = owner.filter(|owner| owner != record_key) {
                self.displaced.push(DisplacedEntry { index: entry.scope, entry_key: entry.key.clone(), owner });
            }
            let value = derived::unique_value(record_key, &entry.payload);
            self.set_derived(slot, before.as_deref(), Some(value));
        }
        Ok(())
    }

    /// If the scope keeps history, saves the version that is being replaced, and a marker if the record is deleted. Then drops
    /// the oldest versions above the limit. Markers do not count towards the limit, and are dropped with the version that they
    /// ended.
    fn keep_history(&mut self, record_key: &Key, old: Option<&Record>, deleted: bool) -> Result<(), Fault> {
        let Some(old) = old else { return Ok(()) };
        let Some(scope) = self.scope(record_key.scope()) else { return Ok(()) };
        let keep = scope.settings.history.min(HISTORY) as usize;
        let derived_scope = derived::history_scope(record_key.scope());
        let has_history = self.scope(derived_scope).is_some_and(|derived_scope| derived_scope.account.count > 0);
        if keep == 0 && !has_history {
            return Ok(());
        }
        self.ensure_derived_scope(record_key.scope(), derived_scope);
        let slot = derived::history(record_key, old.mod_revision);
        // An import can give a record a revision that it has had before.
        let existing =
            self.pairs_in(&slot, Some(&key::successor(&slot)), 1)?.pop().filter(|_| old.mod_revision < self.revision);
        let earlier = existing.map(|(_, bytes)| stored::decode(&slot, &bytes)).transpose()?;
        self.set_history(&slot, earlier.as_ref(), Some(old))?;
        if deleted {
            let deletion = derived::deletion(self.revision, self.wall_ms);
            self.set_history(&derived::history(record_key, self.revision), None, Some(&deletion))?;
        }
        let all = self.versions(record_key)?;
        let mut excess = all.iter().filter(|version| !version.is_deletion).count().saturating_sub(keep);
        for version in &all {
            if version.is_deletion {
                self.drop_version(version)?;
            } else if excess > 0 {
                excess -= 1;
                self.drop_version(version)?;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// The older versions of a record and the markers of its deletions, oldest first.
    fn versions(&self, record_key: &Key) -> Result<Vec<OlderVersion>, Fault> {
        let prefix = derived::history_prefix(record_key);
        let max_entries = 2 * (HISTORY as usize + 1);
        let end = key::prefix_end(&prefix).ok_or_else(|| Fault::bug("the older versions of a record have no end"))?;
        let mut versions = Vec::new();
        self.scan(&prefix, &end, max_entries, |pair_key, bytes| {
            let record = stored::decode(&pair_key, &bytes)?;
            let pair_key = Bytes::copy_from_slice(&pair_key);
            let is_deletion = derived::is_deletion(&record);
            versions.push(OlderVersion { pair_key, mod_revision: record.mod_revision, is_deletion });
            Ok::<_, Fault>(true)
        })?;
        Ok(versions)
    }

    fn drop_version(&mut self, OlderVersion { pair_key, .. }: &OlderVersion) -> Result<(), Fault> {
        let bytes = self.pair(pair_key)?.ok_or_else(|| Fault::bug("an older version has vanished"))?;
        self.set_history(pair_key, Some(&stored::decode(pair_key, &bytes)?), None)
    }

    /// Drops the older versions of a record up to a revision, and returns their number.
    pub(crate) fn drop_versions(&mut self, record_key: &Key, until: u64) -> Result<u64, Fault> {
        // The pairs of a dropped scope stay until a compaction, which each replica runs at a different time.
        if !self.is_live(derived::history_scope(record_key.scope())) {
            return Ok(0);
        }
        let mut dropped = self.versions(record_key)?;
        dropped.retain(|version| version.mod_revision <= until);
        for version in &dropped {
            self.drop_version(version)?;
        }
        Ok(dropped.len() as u64)
    }

    /// Drops each of these pairs that is an orphan, because the scope of its record was dropped. Returns how many it
    /// dropped.
    pub(crate) fn drop_orphans(&mut self, pair_keys: &[Bytes]) -> Result<u64, Fault> {
        let mut dropped = 0;
        for pair_key in pair_keys {
            if key::scope_of(pair_key).is_some_and(|scope| self.is_live(scope))
                && derived::owner_scope(pair_key).is_some_and(|owner| !self.is_live(owner))
                && let Some(value) = self.pair(pair_key)?
            {
                self.set_derived(pair_key.clone(), Some(&value), None);
                dropped += 1;
            }
        }
        Ok(dropped)
    }

    /// Creates the scope for data derived from the records of scope `parent`, unless it exists. It is dropped with `parent`.
    pub(crate) fn ensure_derived_scope(&mut self, parent: ScopeId, derived_scope: ScopeId) {
        if !self.is_live(derived_scope)
            && let Some(scope) = self.scope(parent)
        {
            self.scopes.insert(derived_scope, Some(Scope { incarnation: scope.incarnation, ..Scope::default() }));
        }
    }

    fn set_history(&mut self, pair_key: &Bytes, old: Option<&Record>, new: Option<&Record>) -> Result<(), Fault> {
        let scope = key::scope_of(pair_key).ok_or_else(|| Fault::bug("a history key without a scope"))?;
        let delta = self.deltas.entry(scope).or_default();
        if let Some(old) = old {
            delta.subtract(scope::weigh_record(pair_key, old));
        }
        if let Some(new) = new {
            delta.add(scope::weigh_record(pair_key, new));
        }
        delta.visible = true;
        self.pairs.insert(pair_key.clone(), new.map(stored::encode));
        Ok(())
    }
}

/// How many pairs to read after this page.
pub(crate) fn next_page_size(page: &[(Bytes, Bytes)]) -> usize {
    let bytes: usize = page.iter().map(|(key, value)| key.len() + value.len()).sum();
    (page.len() * PAGE_BYTES / bytes.max(1)).min(2 * page.len()).clamp(1, MAX_PAGE)
}

pub(crate) fn record_key_of(pair_key: Bytes) -> Result<Key, Fault> {
    Key::from_bytes(pair_key).ok_or_else(|| Fault::bug("a stored key without a scope"))
}

/// Up to `limit` pairs in `start..end`: those that `range` returns, overlaid with pending writes.
pub(crate) fn merge_range<E>(
    pending: &BTreeMap<Bytes, Option<Bytes>>,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
    mut range: impl FnMut(&[u8], Option<&[u8]>, usize) -> Result<Vec<(Bytes, Bytes)>, E>,
) -> Result<Vec<(Bytes, Bytes)>, E> {
    if limit == 0 || end.is_some_and(|end| end <= start) {
        return Ok(Vec::new());
    }
    let upper = end.map_or(Bound::Unbounded, Bound::Excluded);
    let mut pending = pending.range::<[u8], _>((Bound::Included(start), upper)).peekable();
    if pending.peek().is_none() {
        return range(start, end, limit);
    }
    // Neither side is read further than needed for the result, since a transaction may read often while much is pending.
    let mut found = Vec::new();
    let mut from = Bytes::copy_from_slice(start);
    let mut page_size = limit.max(FIRST_PAGE);
    loop {
        let page = range(&from, end, page_size)?;
        let next = page.last().filter(|_| page.len() >= page_size).map(|(key, _)| key::successor(key).into());
        page_size = limit.max(next_page_size(&page));
        for (key, value) in page {
            while let Some((earlier, value)) = pending.next_if(|(pending, _)| **pending < key) {
                found.extend(value.clone().map(|value| (earlier.clone(), value)));
            }
            match pending.next_if(|(pending, _)| **pending == key) {
                Some((_, newer)) => found.extend(newer.clone().map(|newer| (key, newer))),
                None => found.push((key, value)),
            }
            if found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
        }
        let Some(next) = next else { break };
        from = next;
    }
    let rest = pending.filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
    let missing = limit.saturating_sub(found.len());
    found.extend(rest.take(missing));
    Ok(found)
}

/// Whether a record is a write of an [open transaction](crate::pending), which apply never sees. Writing it again makes no further version.
pub(super) fn is_pending(record: &Record) -> bool {
    record.mod_revision == UNCOMMITTED
}

/// Whether transactions can write records in a keyspace.
pub(crate) fn is_record_keyspace(keyspace: keyspace::Keyspace) -> bool {
    (keyspace::FIRST_RECORD..=keyspace::LAST_RECORD).contains(&keyspace)
}
