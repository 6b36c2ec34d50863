//! A store in memory. It keeps versions of keys (MVCC) in the memtable of [`meshstore_store`]; each reader sees one revision.
//!
//! A memtable never removes anything. So it is replaced by a new one, without obsolete versions, as soon as these outnumber the
//! live ones or take more bytes. The cost for each write is therefore constant on average. Open views keep the old memtable
//! until they are dropped.

use std::{
    collections::HashSet,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::key::{PREFIX_BYTES, prefix_end},
};
use meshstore_core::{Base, Meta};
use meshstore_platform::Environment;
use meshstore_store::memtable::Memtable;

use super::{
    local::{self, Handle, Keeper, Local, Pairs, Reader},
    storage::{Backend, Store},
};

/// The memtable is not replaced until the obsolete versions exceed this count or size.
const MIN_GARBAGE: Usage = Usage { versions: 4_096, bytes: 4 << 20 };

/// A number of versions, and their size in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    versions: usize,
    bytes: usize,
}

impl Usage {
    fn of(key: &[u8], value: &[u8]) -> Self {
        Self { versions: 1, bytes: key.len() + value.len() }
    }

    fn add(&mut self, other: Self) {
        self.versions += other.versions;
        self.bytes += other.bytes;
    }

    fn subtract(&mut self, other: Self) {
        self.versions -= other.versions;
        self.bytes -= other.bytes;
    }

    /// Whether either number exceeds both `other` and `bound`.
    fn exceeds(self, other: Self, bound: Self) -> bool {
        self.versions > other.versions.max(bound.versions) || self.bytes > other.bytes.max(bound.bytes)
    }
}

/// A store in memory, which is gone when the last handle is dropped. Clones are handles on the same store.
///
/// ```
/// use std::sync::Arc;
///
/// use meshstore::{
///     backends::Memory,
///     contract::{Storage, Value},
/// };
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let storage: Arc<dyn Storage> = Arc::new(Memory::new()?);
/// storage.set("greeting", Value::json("hello")?, "notes".into()).await?;
/// assert_eq!(storage.count("notes".into()).await?, 1);
/// # Ok(())
/// # }
/// ```
pub type Memory = Store<InMemory>;

/// Data in memory.
#[derive(Clone)]
pub struct InMemory(Handle);

impl Memory {
    /// Creates an empty store.
    ///
    /// Errors: the writer thread cannot be started.
    pub fn new() -> Result<Self, Fault> {
        Self::open(&Environment::real())
    }

    /// Creates an empty store for at most this many values, in all namespaces together. A write beyond that fails with
    /// `ResourceExhausted`. Errors: as for [`new`](Self::new).
    pub fn with_capacity(values: u64) -> Result<Self, Fault> {
        Self::new().inspect(|store| store.core().limit_values(values))
    }

    fn open(environment: &Environment) -> Result<Self, Fault> {
        let empty = LastCommit { table: Arc::new(Memtable::default()), revision: 0 };
        let last_commit = Arc::new(Mutex::new(empty));
        let keeper = TableWriter::new(Arc::clone(&last_commit));
        let handle = local::start(environment, keeper, TableReader(last_commit), Meta::default())?;
        Ok(Self::from_backend(InMemory(handle)))
    }
}

impl Backend for InMemory {
    type Core = Local;
    type Handle = Handle;

    fn core(&self) -> &Local {
        &self.0
    }

    fn handle(&self) -> Handle {
        self.0.clone()
    }

    fn is_durable(&self) -> bool {
        false
    }
}

/// The memtable and the revision that readers see.
struct LastCommit {
    table: Arc<Memtable>,
    revision: u64,
}

fn lock(last_commit: &Mutex<LastCommit>) -> MutexGuard<'_, LastCommit> {
    last_commit.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes to the memtable, and counts live and obsolete versions.
struct TableWriter {
    last_commit: Arc<Mutex<LastCommit>>,
    /// The newest versions of existing keys.
    live: Usage,
    /// Obsolete versions and tombstones, which later views do not see.
    garbage: Usage,
    /// The prefixes of dropped scopes.
    dropped_scopes: HashSet<Prefix>,
    /// The dropped scopes whose pairs are still counted in `live`.
    uncounted: Vec<Prefix>,
}

/// The first bytes of all keys in a scope.
type Prefix = [u8; PREFIX_BYTES];

impl TableWriter {
    fn new(last_commit: Arc<Mutex<LastCommit>>) -> Self {
        Self {
            last_commit,
            live: Usage::default(),
            garbage: Usage::default(),
            dropped_scopes: HashSet::new(),
            uncounted: Vec::new(),
        }
    }

    fn is_in_dropped_scope(&self, key: &[u8]) -> bool {
        key.first_chunk().is_some_and(|prefix| self.dropped_scopes.contains(prefix))
    }

    fn table(&self) -> Arc<Memtable> {
        Arc::clone(&lock(&self.last_commit).table)
    }
}

fn get(table: &Memtable, key: &[u8], revision: u64) -> Option<Bytes> {
    table.get(key, revision).flatten()
}

fn range(table: &Memtable, start: &[u8], end: Option<&[u8]>, limit: usize, revision: u64) -> Vec<(Bytes, Bytes)> {
    let pairs = table.scan(Bound::Included(start), end, revision);
    pairs.filter_map(|(key, value)| Some((key, value?))).take(limit).collect()
}

impl Base for TableWriter {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(get(&self.table(), key, u64::MAX))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        Ok(range(&self.table(), start, end, limit, u64::MAX))
    }

    fn write(&mut self, revision: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        let table = self.table();
        for (key, value) in pairs {
            if let Some(before) = get(&table, &key, u64::MAX) {
                let before = Usage::of(&key, &before);
                self.live.subtract(before);
                self.garbage.add(before);
            }
            match &value {
                Some(value) => self.live.add(Usage::of(&key, value)),
                None => self.garbage.add(Usage::of(&key, &[])),
            }
            table.insert(revision, key, value);
        }
        Ok(())
    }
}

impl Keeper for TableWriter {
    fn forget(&mut self, prefix: &[u8]) -> Result<(), Fault> {
        let prefix = *prefix.first_chunk().ok_or_else(|| Fault::bug("a scope without a prefix"))?;
        if self.dropped_scopes.insert(prefix) {
            self.uncounted.push(prefix);
        }
        Ok(())
    }

    fn commit(&mut self, meta: &Meta) -> Result<(), Fault> {
        lock(&self.last_commit).revision = meta.revision;
        Ok(())
    }

    /// A memtable cannot be rolled back. That does no harm: in memory, only a bug causes a fault.
    fn take_back(&mut self) -> Option<Meta> {
        None
    }

    fn reclaim(&mut self) -> Result<bool, Fault> {
        // Counted here and not in `forget`, since a scope may hold many pairs.
        for prefix in std::mem::take(&mut self.uncounted) {
            let table = self.table();
            let end = prefix_end(&prefix);
            for (key, value) in table.scan(Bound::Included(&prefix), end.as_deref(), u64::MAX) {
                if let Some(value) = value {
                    let dropped = Usage::of(&key, &value);
                    self.live.subtract(dropped);
                    self.garbage.add(dropped);
                }
            }
        }
        if !self.garbage.exceeds(self.live, MIN_GARBAGE) {
            return Ok(false);
        }
        let old = self.table();
        let new = Memtable::default();
        let revision = lock(&self.last_commit).revision;
        self.live = Usage::default();
        for (key, value) in old.scan(Bound::Unbounded, None, u64::MAX) {
            if let Some(value) = value.filter(|_| !self.is_in_dropped_scope(&key)) {
                self.live.add(Usage::of(&key, &value));
                new.insert(revision, key, Some(value));
            }
        }
        self.garbage = Usage::default();
        self.dropped_scopes.clear();
        lock(&self.last_commit).table = Arc::new(new);
        Ok(false)
    }
}

/// Opens snapshots of the last commit.
struct TableReader(Arc<Mutex<LastCommit>>);

impl Reader for TableReader {
    fn newest(&self) -> Result<(u64, Box<dyn Pairs>), Fault> {
        let LastCommit { table, revision } = &*lock(&self.0);
        Ok((*revision, Box::new(TableSnapshot { table: Arc::clone(table), revision: *revision })))
    }
}

/// A snapshot: the memtable as of a revision.
struct TableSnapshot {
    table: Arc<Memtable>,
    revision: u64,
}

impl Pairs for TableSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(get(&self.table, key, self.revision))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        Ok(range(&self.table, start, end, limit, self.revision))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let pairs = self.table.scan_back(start, end, self.revision);
        Ok(pairs.filter_map(|(key, value)| Some((key, value?))).take(limit).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meshstore_api::model::{
        ReadMode, keyspace,
        transaction::{Operation, Put, Transaction},
    };
    use meshstore_node::Request;
    use meshstore_platform::clock::testing::ManualClock;
    use meshstore_server::execution::Core;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_read_first_expires_records_that_are_due() {
        let manual_clock = Arc::new(ManualClock::default());
        let clock: Arc<ManualClock> = Arc::clone(&manual_clock);
        let store = Memory::open(&Environment { clock, ..Environment::real() }).unwrap();
        let core = store.core();
        let deadline = Instant::now() + Duration::from_secs(60);
        let key = meshstore_api::model::ScopeId::new(keyspace::STATE, keyspace::NO_SCOPE).key(b"k");
        let put = Put { ttl_ms: Some(1_000), ..Put::value("v") };
        let then = vec![Operation::Put { key: key.clone(), put }];
        let transaction = Transaction { then, ..Transaction::default() };
        let request = Request::new("test".into(), Vec::new(), transaction);
        core.propose(request, deadline).await.unwrap();
        let read = async || core.read(ReadMode::Linearizable, None, deadline).await.unwrap().0.record(&key).unwrap();
        manual_clock.set_ms(999);
        assert!(read().await.is_some());
        manual_clock.set_ms(1_000);
        assert!(read().await.is_none());
    }

    fn versions() -> (TableWriter, TableReader) {
        let last_commit = Arc::new(Mutex::new(LastCommit { table: Arc::default(), revision: 0 }));
        (TableWriter::new(Arc::clone(&last_commit)), TableReader(last_commit))
    }

    fn write(versions: &mut TableWriter, revision: u64, key: String, value: Option<&'static str>) {
        versions.write(revision, vec![(key.into(), value.map(Bytes::from))]).unwrap();
        versions.commit(&Meta { revision, ..Meta::default() }).unwrap();
        assert!(!versions.reclaim().unwrap());
    }

    #[test]
    fn obsolete_versions_are_freed_and_open_views_stay_readable() {
        let (mut versions, reader) = versions();
        write(&mut versions, 1, "kept".into(), Some("first"));
        write(&mut versions, 2, "gone".into(), Some("first"));
        let (revision, view) = reader.newest().unwrap();
        let before = versions.table();
        for revision in 3.. {
            write(&mut versions, revision, "gone".into(), (revision % 2 == 0).then_some("later"));
            if !Arc::ptr_eq(&before, &versions.table()) {
                break;
            }
        }
        let live = versions.live;
        let garbage = versions.garbage;
        assert_eq!((live.versions, garbage), (1, Usage::default()), "a deletion was the last, and is not carried over");
        assert_eq!(revision, 2);
        let first = [("gone", "first"), ("kept", "first")].map(|(key, value)| (key.into(), value.into()));
        assert_eq!(view.range(b"", None, 10).unwrap(), first);
        let (_, now) = reader.newest().unwrap();
        assert_eq!(now.range(b"", None, 10).unwrap(), [("kept".into(), "first".into())]);
    }

    #[test]
    fn a_dropped_scope_is_freed_with_the_other_garbage() {
        let (mut versions, reader) = versions();
        let many = MIN_GARBAGE.versions as u64 + 1;
        for revision in 1..=many {
            write(&mut versions, revision, format!("a____/{revision}"), Some("v"));
        }
        write(&mut versions, many + 1, "b____/1".into(), Some("v"));
        versions.forget(b"a____").unwrap();
        assert!(!versions.reclaim().unwrap());
        assert_eq!((versions.live.versions, versions.table().bytes() < 1_000), (1, true));
        assert_eq!(reader.newest().unwrap().1.range(b"", None, 10).unwrap(), [("b____/1".into(), "v".into())]);
    }

    #[test]
    fn large_values_are_freed_however_few_they_are() {
        let (mut versions, reader) = versions();
        let large = Bytes::from(vec![7; 1 << 20]);
        for revision in 1..=100 {
            versions.write(revision, vec![("key__".into(), Some(large.clone()))]).unwrap();
            versions.commit(&Meta { revision, ..Meta::default() }).unwrap();
            versions.reclaim().unwrap();
            assert!(versions.table().bytes() < 8 << 20, "{} bytes", versions.table().bytes());
        }
        assert_eq!(reader.newest().unwrap().1.get(b"key__").unwrap(), Some(large));
    }
}
