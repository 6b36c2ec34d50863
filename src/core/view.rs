//! Read access to the records and index entries of one revision, for the layers.

use std::{any::Any, sync::Arc};

use bytes::{Buf as _, Bytes};
use meshstore_api::{
    error::{Fault, Result},
    model::{
        Key, Record, ScopeId,
        key::{self, PREFIX_BYTES},
        keyspace,
        query::Explanation,
    },
    redact,
};

use crate::{
    cache::ScopeCache,
    derived,
    queue::{self, QueueLengths},
    scope, stored,
};

/// Provides the stored pairs of a view. A source that hits a fault reports it to its node and returns `Unavailable`.
pub trait Source: Send + Sync {
    /// The stored value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;
    /// Up to `limit` stored pairs with `start <= key < end`, in order.
    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>>;
    /// Reports a fault. Returns the error for the reader.
    fn fault(&self, fault: Fault) -> meshstore_api::Error;

    /// Like `range`, but the last pairs, in reverse order. By default the whole range is read for this.
    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let all = self.range(start, end, usize::MAX)?;
        Ok(all.into_iter().rev().take(limit).collect())
    }

    /// Checks that the caller still waits for the result. Errors: `DeadlineExceeded`.
    fn check(&self) -> Result<()> {
        Ok(())
    }

    /// This source without the uncommitted writes of a transaction; `None` if it has none.
    fn committed(&self) -> Option<Arc<dyn Source>> {
        None
    }

    /// The current state, if this source shows an earlier one.
    fn present(&self) -> Option<&View> {
        None
    }
    /// Receives the explanation of a search in a collection. Most sources ignore it.
    fn searched(&self, _collection: &str, _explanation: &Explanation) {}

    /// The cache for results computed from the pairs of a scope; `None` if they must be computed each time. A transaction has no
    /// cache: it must track what it reads, and shows its own writes.
    fn cache(&self, _scope: ScopeId) -> Option<ScopeCache> {
        None
    }
}

/// All records as of one revision. Clones share the source.
#[derive(Clone)]
pub struct View {
    revision: u64,
    source: Arc<dyn Source>,
}

/// An entry of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The key in the index.
    pub entry_key: Vec<u8>,
    /// The record that it belongs to.
    pub record_key: Key,
    /// Its position in the index. To read the next page, continue after the last position.
    pub position: Bytes,
    /// The payload that was stored with it.
    pub payload: Bytes,
}

/// An upper bound on the entries in a record's history: its versions, and the deletion markers between them.
const MAX_HISTORY_ENTRIES: usize = 2 * crate::constants::HISTORY as usize + 2;

/// The approximate ratio of a setting's decoded size to its stored size.
const DECODED_FACTOR: usize = 4;

/// A cached result of [`View::has_any`].
struct HasAny {
    end: Option<Vec<u8>>,
    found: bool,
}

/// An entry in the history of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Version {
    /// An older version of the record.
    Record(Record),
    /// The record was deleted.
    Deleted {
        /// The revision that deleted it.
        revision: u64,
        /// The time of the deletion, in milliseconds since 1970.
        at_ms: u64,
    },
}

impl Version {
    /// The revision of the write or deletion.
    pub fn revision(&self) -> u64 {
        match self {
            Self::Record(record) => record.mod_revision,
            Self::Deleted { revision, .. } => *revision,
        }
    }

    /// The record, unless this is a deletion.
    pub fn record(self) -> Option<Record> {
        match self {
            Self::Record(record) => Some(record),
            Self::Deleted { .. } => None,
        }
    }
}

/// A view can be the source of another view, which adds pending writes to it.
impl Source for View {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.source.get(key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.source.range(start, end, limit)
    }

    fn fault(&self, fault: Fault) -> meshstore_api::Error {
        self.source.fault(fault)
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.source.range_back(start, end, limit)
    }

    fn check(&self) -> Result<()> {
        self.source.check()
    }

    fn committed(&self) -> Option<Arc<dyn Source>> {
        self.source.committed()
    }

    fn present(&self) -> Option<&View> {
        self.source.present()
    }

    fn searched(&self, collection: &str, explanation: &Explanation) {
        self.source.searched(collection, explanation);
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        self.source.cache(scope)
    }
}

impl View {
    /// A view of `source`, which shows `revision`.
    pub fn new(revision: u64, source: Box<dyn Source>) -> Self {
        Self { revision, source: source.into() }
    }

    /// The revision that all reads of this view show.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// This view without the uncommitted writes of a transaction.
    #[must_use]
    pub fn committed(&self) -> Self {
        match self.source.committed() {
            Some(source) => Self { revision: self.revision, source },
            None => self.clone(),
        }
    }

    /// The view against which permissions are checked: the current one if this view is historical, otherwise this one.
    pub fn for_permissions(&self) -> &Self {
        self.source.present().unwrap_or(self)
    }

    /// Whether an index can be read. Indexes keep no history, so in the [past](crate::history::Past) only an unchanged one can.
    pub fn has_index(&self, index: u32) -> Result<bool> {
        if self.source.present().is_none() {
            return Ok(true);
        }
        match self.entries(index, &[], None, 1) {
            Err(meshstore_api::Error::ViewTooOld { .. }) => Ok(false),
            read => read.map(|_| true),
        }
    }

    /// Whether this view belongs to a transaction, and so may show uncommitted writes.
    pub fn is_uncommitted(&self) -> bool {
        self.source.committed().is_some()
    }

    /// Checks that the caller still waits for the result. To be called from time to time during long computations between reads.
    ///
    /// Errors: `DeadlineExceeded`.
    pub fn check(&self) -> Result<()> {
        self.source.check()
    }

    /// Passes the explanation of a search in a collection to the source.
    pub fn searched(&self, collection: &str, explanation: &Explanation) {
        self.source.searched(collection, explanation);
    }

    /// The record of a key.
    pub fn record(&self, key: &Key) -> Result<Option<Record>> {
        let Some(stored) = self.source.get(key.as_bytes())? else { return Ok(None) };
        stored::decode(key.as_bytes(), &stored).map(Some).map_err(|fault| self.source.fault(fault))
    }

    /// A record that many calls read and few write, decoded by `decode`. It is read and decoded again only after a write to its
    /// scope, so `decode` must depend on nothing but the key and the record.
    pub fn setting<T: Any + Clone + Send + Sync>(
        &self,
        key: &Key,
        decode: impl FnOnce(Record) -> Result<T>,
    ) -> Result<Option<T>> {
        let cache = self.source.cache(key.scope());
        if let Some(setting) = cache.as_ref().and_then(|cache| cache.get_by_key::<Option<T>>(key)) {
            return Ok(Option::clone(&setting));
        }
        let record = self.record(key)?;
        let Some(cache) = cache else { return record.map(decode).transpose() };
        let bytes = record.as_ref().map_or(0, |record| DECODED_FACTOR * scope::answer_bytes(key.as_bytes(), record));
        let setting = record.map(|record| decode(record.detached())).transpose()?;
        cache.put_by_key(key, Arc::new(setting.clone()), bytes);
        Ok(setting)
    }

    /// A value that `compute` derives from the records of one scope, and returns with its size in bytes. As with a
    /// [setting](View::setting), it is computed again only after a write to the scope. `name` is a key in that scope, which
    /// identifies the value.
    pub fn derived<T: Any + Send + Sync>(
        &self,
        name: &Key,
        compute: impl FnOnce() -> Result<(T, usize)>,
    ) -> Result<Arc<T>> {
        let cache = self.source.cache(name.scope());
        if let Some(value) = cache.as_ref().and_then(|cache| cache.get_by_key::<T>(name)) {
            return Ok(value);
        }
        let (value, bytes) = compute()?;
        let value = Arc::new(value);
        if let Some(cache) = cache {
            cache.put_by_key(name, Arc::<T>::clone(&value), bytes);
        }
        Ok(value)
    }

    /// Whether a scope has a pair in `start..end` (`None`: to its end). As with a [setting](View::setting), the result
    /// is cached, and read again only after a write to the scope.
    pub fn has_any(&self, scope: ScopeId, start: &[u8], end: Option<&[u8]>) -> Result<bool> {
        let read = || Ok(!self.pairs(scope, start, end, 1)?.is_empty());
        let Some(cache) = self.source.cache(scope) else { return read() };
        let name = scope.key(start);
        match cache.get_by_key::<HasAny>(&name).filter(|cached| cached.end.as_deref() == end) {
            Some(cached) => Ok(cached.found),
            None => read()
                .inspect(|&found| cache.put_by_key(&name, Arc::new(HasAny { end: end.map(Into::into), found }), 0)),
        }
    }

    /// Like [`View::record`], but cheaper: the record's index entries are left out.
    pub fn record_without_entries(&self, key: &Key) -> Result<Option<Record>> {
        let Some(stored) = self.source.get(key.as_bytes())? else { return Ok(None) };
        stored::decode_without_entries(key.as_bytes(), stored).map(Some).map_err(|fault| self.source.fault(fault))
    }

    /// Up to `limit` records of a scope whose keys, without the scope's prefix, are in `start..end` (`None`: to the scope's end).
    pub fn records(
        &self,
        scope: ScopeId,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Key, Record)>> {
        self.decoded(self.pairs(scope, start, end, limit)?, |key, stored| stored::decode(key, &stored))
    }

    /// Like [`View::records`], but cheaper: the records' index entries are left out.
    pub fn records_without_entries(
        &self,
        scope: ScopeId,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Key, Record)>> {
        self.decoded(self.pairs(scope, start, end, limit)?, stored::decode_without_entries)
    }

    /// Like [`View::records`], but the last records, in reverse order.
    pub fn records_back(
        &self,
        scope: ScopeId,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Key, Record)>> {
        let pairs = match bounds(scope, start, end, limit) {
            Some((start, end)) => self.source.range_back(start.as_bytes(), end.as_deref(), limit)?,
            None => Vec::new(),
        };
        self.decoded(pairs, |key, stored| stored::decode(key, &stored))
    }

    fn decoded(
        &self,
        pairs: Vec<(Bytes, Bytes)>,
        decode: impl Fn(&[u8], Bytes) -> Result<Record, Fault>,
    ) -> Result<Vec<(Key, Record)>> {
        let mut records = Vec::with_capacity(pairs.len());
        for (key, stored) in pairs {
            let record = decode(&key, stored).map_err(|fault| self.source.fault(fault))?;
            let key = Key::from_bytes(key).ok_or_else(|| self.source.fault(Fault::bug("a key without a scope")))?;
            records.push((key, record));
        }
        Ok(records)
    }

    /// Up to `limit` entries of an index whose positions are in `start..end` (`None`: to its end). A position is the escaped
    /// entry key followed by the record key; see [`key::escape`].
    pub fn entries(&self, index: u32, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<IndexEntry>> {
        self.index_entries(index, self.pairs(ScopeId::new(keyspace::ENTRIES, index), start, end, limit)?)
    }

    /// Like [`View::entries`], but the last entries, in reverse order.
    pub fn entries_back(&self, index: u32, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<IndexEntry>> {
        let pairs = match bounds(ScopeId::new(keyspace::ENTRIES, index), start, end, limit) {
            Some((start, end)) => self.source.range_back(start.as_bytes(), end.as_deref(), limit)?,
            None => Vec::new(),
        };
        self.index_entries(index, pairs)
    }

    fn index_entries(&self, index: u32, pairs: Vec<(Bytes, Bytes)>) -> Result<Vec<IndexEntry>> {
        let malformed = || self.source.fault(Fault::new(format!("index {index} holds a malformed entry")));
        let mut entries = Vec::with_capacity(pairs.len());
        for (mut position, payload) in pairs {
            position.advance(PREFIX_BYTES.min(position.len()));
            let (entry_key, record_key) = key::unescape(&position).ok_or_else(malformed)?;
            let record_key = Key::from_bytes(position.slice_ref(record_key)).ok_or_else(malformed)?;
            entries.push(IndexEntry { entry_key, record_key, position, payload });
        }
        Ok(entries)
    }

    /// How many entries a queue has.
    pub fn queue_lengths(&self, name: &[u8]) -> Result<QueueLengths> {
        let stored = self.source.get(&queue::lengths_key(name))?;
        Ok(QueueLengths::decode(stored.as_deref().unwrap_or_default()))
    }

    /// The names and lengths of up to `limit` queues that have entries, with names in `start..end` (`None`: to the last).
    pub fn queues(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, QueueLengths)>> {
        let pairs = self.pairs(queue::LENGTHS, start, end, limit)?;
        let decode = |(key, value): (Bytes, Bytes)| (key.slice(PREFIX_BYTES..), QueueLengths::decode(&value));
        Ok(pairs.into_iter().map(decode).collect())
    }

    /// The older versions of a record that its scope retains, oldest first.
    pub fn versions(&self, key: &Key) -> Result<Vec<Version>> {
        let prefix = derived::history_prefix(key);
        let stored = self.source.range(&prefix, key::prefix_end(&prefix).as_deref(), MAX_HISTORY_ENTRIES)?;
        let mut versions = Vec::with_capacity(stored.len());
        for (pair_key, bytes) in stored {
            let record = stored::decode(&pair_key, &bytes).map_err(|fault| self.source.fault(fault))?;
            versions.push(match derived::is_deletion(&record) {
                true => Version::Deleted { revision: record.mod_revision, at_ms: record.updated_at_ms },
                false => Version::Record(record),
            });
        }
        Ok(versions)
    }

    /// The first key of a scope that has [older versions](View::versions), after `after` if given. The key may have no
    /// current record.
    pub fn next_key_with_versions(&self, scope: ScopeId, after: Option<&Key>) -> Result<Option<Key>> {
        let common_prefix = derived::history_scope(scope).key(&[scope.keyspace]).as_bytes().clone();
        let start = after
            .and_then(|after| key::prefix_end(&derived::history_prefix(after)))
            .unwrap_or_else(|| common_prefix.clone());
        let Some((pair_key, _)) = self.source.range(&start, key::prefix_end(&common_prefix).as_deref(), 1)?.pop()
        else {
            return Ok(None);
        };
        let unescaped = pair_key.get(common_prefix.len()..).and_then(key::unescape);
        let (user_bytes, _) =
            unescaped.ok_or_else(|| self.source.fault(Fault::bug("an older version without a key")))?;
        Ok(Some(scope.key(&user_bytes)))
    }

    /// The keys of up to `limit` referrers and expiries of all scopes, after `after` if given, each with the scope of its record.
    pub fn expiries_and_referrers(&self, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, ScopeId)>> {
        let start = after.map_or_else(|| vec![keyspace::REFERRERS], key::successor);
        let pairs = self.source.range(&start, Some(&[keyspace::EXPIRY + 1]), limit)?;
        let malformed = || self.source.fault(Fault::new("a referrer or an expiry is malformed"));
        let with_owner =
            |(pair_key, _)| derived::owner_scope(&pair_key).map(|owner| (pair_key, owner)).ok_or_else(malformed);
        pairs.into_iter().map(with_owner).collect()
    }

    /// Up to `limit` keys of records that reference a record. Records of dropped scopes may be among them.
    pub fn referrers(&self, target: &Key, limit: usize) -> Result<Vec<Key>> {
        self.referrers_from(target, &[], None, limit)
    }

    /// Like [`View::referrers`], but only from one scope, and only keys after `after` if given.
    pub fn referrers_in(&self, target: &Key, scope: ScopeId, after: Option<&Key>, limit: usize) -> Result<Vec<Key>> {
        self.referrers_from(target, scope.key(&[]).as_bytes(), after, limit)
    }

    /// Referrers whose keys begin with `key_prefix` and come after `after`.
    fn referrers_from(&self, target: &Key, key_prefix: &[u8], after: Option<&Key>, limit: usize) -> Result<Vec<Key>> {
        let malformed =
            || self.source.fault(Fault::new(format!("a referrer of {} is malformed", redact::key(target.as_bytes()))));
        let prefix = derived::referrers_prefix(target);
        let common_prefix = [prefix.as_ref(), key_prefix].concat();
        let start =
            after.map_or_else(|| common_prefix.clone(), |after| [prefix.as_ref(), after.as_bytes(), &[0]].concat());
        let pairs = self.source.range(&start, key::prefix_end(&common_prefix).as_deref(), limit)?;
        let parse = |(pair_key, value): (Bytes, Bytes)| derived::parse_referrer(&pair_key, &value, prefix.len());
        pairs.into_iter().map(|pair| parse(pair).map(|(key, _)| key).ok_or_else(malformed)).collect()
    }

    /// The record that owns a unique entry.
    pub fn owner(&self, index: u32, entry_key: &[u8]) -> Result<Option<Key>> {
        let Some(slot) = self.source.get(&derived::unique_slot(index, entry_key))? else { return Ok(None) };
        let malformed = || self.source.fault(Fault::new(format!("unique index {index} holds a malformed entry")));
        derived::parse_unique_owner(&slot).ok_or_else(malformed).map(Some)
    }

    /// Reports that stored data is inconsistent. Returns the error for the reader.
    pub fn fault(&self, fault: Fault) -> meshstore_api::Error {
        self.source.fault(fault)
    }

    pub(crate) fn pairs(
        &self,
        scope: ScopeId,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>> {
        match bounds(scope, start, end, limit) {
            Some((start, end)) => self.source.range(start.as_bytes(), end.as_deref(), limit),
            None => Ok(Vec::new()),
        }
    }
}

/// The keys that bound a range in a scope; `None` if the range is empty. Sources rely on that, since an ordered map panics on a
/// range that ends before it starts.
fn bounds(scope: ScopeId, start: &[u8], end: Option<&[u8]>, limit: usize) -> Option<(Key, Option<Bytes>)> {
    let start = scope.key(start);
    let end = match end {
        Some(end) => Some(scope.key(end).as_bytes().clone()),
        None => key::prefix_end(&scope.prefix()),
    };
    let is_empty = limit == 0 || end.as_ref().is_some_and(|end| end <= start.as_bytes());
    (!is_empty).then_some((start, end))
}
