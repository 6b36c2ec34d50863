//! The view of an interactive transaction: committed state, overlaid with its own writes, and its read set, which the commit
//! validates (optimistic concurrency control).
//!
//! Reads are recorded as compares that hold as long as nothing has changed. For a record, the compare checks the
//! revision of its last write. For a range of records or [of an index](crate::index_range), it checks the number of
//! pairs and that none was written since. If a range is too long for that, its whole scope must be unchanged. Reads are
//! recorded below all layers, where the bytes are read. So whatever a layer does to serve a call, if the compares hold
//! at the commit, the transaction would read the same then. That makes it serializable: no lost updates, no phantoms.
//!
//! Reads of an index's build progress are not recorded, nor are reads that find marks in an index. Both only make the
//! query plan more conservative, which stays correct whatever happens later. A read that finds *no* marks is recorded,
//! since a plan then reads narrower ranges.
//!
//! A record that the transaction has written itself is not read from the committed state. But its version and creation time
//! depend on the record that it replaces, so reading it counts as reading that one, too. A write alone counts as no read. That is
//! why a write in a transaction does not return the new version: it would have to be read, and blind writes would conflict.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::{Error, Fault},
    model::{Key, ScopeId, key, keyspace, transaction::Compare},
};

use crate::{
    apply::overlay::{is_record_keyspace, merge_range},
    constants::UNCHANGED_KEYS,
    index_range,
    pending::Pending,
    stored,
    view::Source,
};

/// A committed view with pending writes on top.
pub struct TransactionView {
    /// The committed view.
    pub ground: Arc<dyn Source>,
    /// The pending writes, which must have been staged or rebased on `ground`.
    pub pending: Arc<Pending>,
    /// The read set; `None` if reads need not be recorded.
    pub reads: Option<SharedReads>,
}

/// The reads of a transaction, shared by all its views.
pub type SharedReads = Arc<Mutex<Reads>>;

/// The read set of a transaction.
#[derive(Clone, Debug, Default)]
pub struct Reads {
    /// For each record the revision of its last write; 0 if there was none.
    records: BTreeMap<Key, u64>,
    record_ranges: Ranges,
    index_ranges: Ranges,
    /// Scopes that must not have changed at all.
    scopes: BTreeSet<ScopeId>,
    /// Approximate size of the compares for records and scopes, in bytes.
    bytes: usize,
    limits: ReadLimits,
}

/// Ranges that were read.
#[derive(Clone, Debug, Default)]
struct Ranges {
    /// The start and the number of pairs of each range, keyed by its end.
    by_end: BTreeMap<Bytes, (Key, u64)>,
    /// The total number of pairs in the ranges of each scope. The commit has to check each of these pairs again.
    counts: BTreeMap<ScopeId, u64>,
    /// Approximate size of the resulting compares, in bytes.
    bytes: usize,
}

/// Limits of the read set.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadLimits {
    /// Number of compares.
    pub compares: usize,
    /// Size of the compares, in bytes.
    pub bytes: usize,
}

/// Max size of a compare, excluding its keys, in bytes.
const COMPARE_OVERHEAD_BYTES: usize = 32;
/// Once the recorded index ranges take this many bytes, further reads guard their whole index.
const INDEX_RANGE_BYTES: usize = 128 << 10;

impl Reads {
    /// An empty read set with these limits.
    pub fn new(limits: ReadLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Approximate size of the resulting compares, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes + self.record_ranges.bytes + self.index_ranges.bytes
    }

    /// Adds a record to the read set, with the revision of its last write; 0 if there is no record.
    pub fn note_record(&mut self, key: Key, revision: u64) {
        let bytes = key.as_bytes().len() + COMPARE_OVERHEAD_BYTES;
        if self.records.insert(key, revision).is_none() {
            self.bytes += bytes;
        }
    }

    fn note_scope(&mut self, scope: ScopeId) {
        if !self.scopes.insert(scope) {
            return;
        }
        self.bytes += COMPARE_OVERHEAD_BYTES;
        self.record_ranges.remove_scope(scope);
        self.index_ranges.remove_scope(scope);
    }

    /// The number of resulting compares, if the ranges of indexes are [widened](index_range::widen).
    pub fn len(&self) -> usize {
        self.records.len() + self.record_ranges.by_end.len() + self.index_ranges.counts.len() + self.scopes.len()
    }

    /// Whether nothing was read.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Forgets all reads.
    pub fn clear(&mut self) {
        *self = Self::new(self.limits);
    }

    /// Adds other reads of the same view.
    pub fn absorb(&mut self, other: &mut Self) {
        for (key, revision) in std::mem::take(&mut other.records) {
            self.note_record(key, revision);
        }
        for scope in std::mem::take(&mut other.scopes) {
            self.note_scope(scope);
        }
        let ranges = [&mut other.record_ranges, &mut other.index_ranges].map(std::mem::take);
        for (end, (start, count)) in ranges.into_iter().flat_map(|ranges| ranges.by_end) {
            self.note_range(start, end, count);
        }
    }

    /// The records that were read, each with the revision of its last write.
    pub fn records(&self) -> impl Iterator<Item = (&Key, u64)> {
        self.records.iter().map(|(key, revision)| (key, *revision))
    }

    /// Whether a record was read.
    pub fn has(&self, key: &Key) -> bool {
        self.records.contains_key(key)
    }

    /// The ranges and scopes that were read, as compares that hold while they have not changed since a revision.
    pub fn others(&self, since: u64) -> impl Iterator<Item = Compare> {
        let ranges = self.record_ranges.by_end.iter().chain(&self.index_ranges.by_end);
        let ranges = ranges.map(move |(end, (start, count))| Compare::Unchanged {
            start: start.clone(),
            end: end.clone(),
            count: *count,
            since,
        });
        ranges.chain(self.scopes.iter().map(move |scope| Compare::unchanged_since(*scope, since)))
    }

    fn note_range(&mut self, start: Key, end: Bytes, count: u64) {
        let scope = start.scope();
        if self.scopes.contains(&scope) {
            return;
        }
        let is_tracked = match is_record_keyspace(scope.keyspace) {
            true => self.record_ranges.insert(start, end, count),
            false => {
                index_range::has_ranges(scope)
                    && self.index_ranges.bytes < INDEX_RANGE_BYTES
                    && self.index_ranges.insert(start, end, count)
            }
        };
        if !is_tracked {
            self.note_scope(scope);
        }
    }
}

impl Ranges {
    /// Adds a range. Returns false if its scope would have more pairs than a commit may check one by one.
    fn insert(&mut self, mut start: Key, end: Bytes, mut count: u64) -> bool {
        let scope = start.scope();
        if self.by_end.get(&end).is_some_and(|(wider, _)| *wider <= start) {
            return true;
        }
        let in_scope = self.counts.entry(scope).or_default();
        *in_scope += count;
        if *in_scope > UNCHANGED_KEYS {
            return false;
        }
        // A list is read in consecutive parts, which are joined into one range.
        if let Some((before, earlier_count)) = self.by_end.get(start.as_bytes()).cloned()
            && before.scope() == scope
        {
            self.remove(start.as_bytes());
            start = before;
            count += earlier_count;
        }
        self.remove(&end);
        self.bytes += range_bytes(&start, &end);
        self.by_end.insert(end, (start, count));
        true
    }

    fn remove(&mut self, end: &[u8]) {
        if let Some((end, (start, _))) = self.by_end.remove_entry(end) {
            self.bytes -= range_bytes(&start, &end);
        }
    }

    fn remove_scope(&mut self, scope: ScopeId) {
        for (end, (start, _)) in self.by_end.extract_if(.., |_, (start, _)| start.scope() == scope) {
            self.bytes -= range_bytes(&start, &end);
        }
        self.counts.remove(&scope);
    }
}

fn range_bytes(start: &Key, end: &Bytes) -> usize {
    start.as_bytes().len() + end.len() + COMPARE_OVERHEAD_BYTES
}

impl TransactionView {
    fn reads(&self) -> Option<MutexGuard<'_, Reads>> {
        self.reads.as_ref().map(|reads| reads.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Adds the read of a key, with its result, to the read set.
    fn note(&self, pair_key: &[u8], found: Option<&Bytes>) -> Result<()> {
        let Some(mut reads) = self.reads().filter(|_| !is_index_progress(pair_key)) else { return Ok(()) };
        let key = Key::from_bytes(Bytes::copy_from_slice(pair_key));
        let key = key.ok_or_else(|| self.fault(Fault::bug("a key without a scope was read")))?;
        if is_record_keyspace(key.scope().keyspace) {
            let record = found.map(|bytes| stored::decode(pair_key, bytes)).transpose();
            let record = record.map_err(|fault| self.fault(fault))?;
            reads.note_record(key, record.map_or(0, |record| record.mod_revision));
        } else {
            reads.note_range(key, key::successor(pair_key).into(), found.is_some().into());
        }
        check_limits(&mut reads)
    }

    /// Adds the read of a range that had `count` pairs to the read set.
    fn note_range(&self, start: &[u8], end: Bytes, count: usize) -> Result<()> {
        let Some(mut reads) = self.reads().filter(|_| !is_index_progress(start)) else { return Ok(()) };
        let start = Key::from_bytes(Bytes::copy_from_slice(start));
        let start = start.ok_or_else(|| self.fault(Fault::bug("a range without a scope was read")))?;
        reads.note_range(start, end, count as u64);
        check_limits(&mut reads)
    }
}

/// Whether a pair is the build progress of an index. It influences how values are found, but not which, so reading it is not
/// recorded.
fn is_index_progress(pair_key: &[u8]) -> bool {
    let progress =
        |scope: ScopeId| matches!(scope.keyspace, keyspace::NAMESPACE_INDEXES | keyspace::COLLECTION_INDEXES);
    key::scope_of(pair_key).is_some_and(progress)
}

/// Errors: `Refused` if the limits are exceeded.
fn check_limits(reads: &mut Reads) -> Result<()> {
    if reads.len() <= reads.limits.compares && reads.bytes() <= reads.limits.bytes {
        return Ok(());
    }
    // The call fails and returns no data, so its reads need no validation.
    reads.clear();
    let ReadLimits { compares, bytes } = reads.limits;
    Err(Error::Refused(format!(
        "the transaction has read more than can be checked at the commit, which can take {compares} more records or \
         lists with {bytes} bytes of keys: read less, read whole lists instead of single records, or use a \
         read-committed transaction"
    )))
}

impl Source for TransactionView {
    fn get(&self, pair_key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(pending) = self.pending.pairs().get(pair_key) {
            let depends_on_committed =
                pending.is_some() && key::scope_of(pair_key).is_some_and(|s| is_record_keyspace(s.keyspace));
            if self.reads.is_some() && depends_on_committed {
                self.note(pair_key, self.ground.get(pair_key)?.as_ref())?;
            }
            return Ok(pending.clone());
        }
        let found = self.ground.get(pair_key)?;
        self.note(pair_key, found.as_ref())?;
        Ok(found)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let mut committed_keys: Vec<Bytes> = Vec::new();
        let found = merge_range(self.pending.pairs(), start, end, limit, |start, end, limit| {
            let page = self.ground.range(start, end, limit)?;
            committed_keys.extend(page.iter().map(|(key, _)| key.clone()));
            Ok::<_, Error>(page)
        })?;
        if self.reads.is_none() {
            return Ok(found);
        }
        // If the limit was reached, records after the last one returned do not count as read.
        let read_end = found.last().filter(|_| found.len() >= limit).map(|(key, _)| Bytes::from(key::successor(key)));
        let end = read_end.or_else(|| end.map(Bytes::copy_from_slice)).or_else(|| end_of_scope(start));
        let end = end.ok_or_else(|| self.fault(Fault::bug("a range without an end was read")))?;
        let count = committed_keys.iter().filter(|key| **key < end).count();
        if found.is_empty() || !index_range::holds_only_marks(start, &end) {
            self.note_range(start, end, count)?;
        }
        Ok(found)
    }

    /// If stored data seems inconsistent, the pending writes are assumed to be the reason. That is no fault of the storage, and
    /// only aborts the transaction.
    fn fault(&self, fault: Fault) -> Error {
        if self.pending.is_empty() {
            return self.ground.fault(fault);
        }
        tracing::error!(%fault, "a transaction's writes are inconsistent with the data that it reads");
        Error::TransactionAborted(
            "its writes do not fit the data that it reads; the leader's log has the details".into(),
        )
    }

    fn check(&self) -> Result<()> {
        self.ground.check()
    }

    fn committed(&self) -> Option<Arc<dyn Source>> {
        let Self { ground, reads, .. } = self;
        Some(Arc::new(Self { ground: Arc::clone(ground), pending: Arc::default(), reads: reads.clone() }))
    }
}

fn end_of_scope(start: &[u8]) -> Option<Bytes> {
    key::prefix_end(&key::scope_of(start)?.prefix())
}
