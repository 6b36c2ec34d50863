//! A store whose workers the test steps by hand, next to a model that keeps every version.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{
        Position,
        key::{PREFIX_BYTES, ScopeId, scope_of},
    },
};
use meshstore_platform::{Clock, Disk, Environment, Step, executor::Threads};
use meshstore_store::{
    Checkpoint, EngineKind, NamedWorker, Options, Store, codec,
    engine::Pair,
    integrity::{Audit, Auditor, ScopeAccount},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::sync::watch;

pub const CLUSTER: u128 = 0xC1;

pub type Content = BTreeMap<Bytes, Bytes>;
pub type Prefix = [u8; PREFIX_BYTES];

/// The auditor's data in a checkpoint: number of pairs, a sum over them, dropped scopes, and the pairs and bytes of each scope.
type Meta = (u64, u64, Vec<Prefix>, BTreeMap<Prefix, [u64; 2]>);

/// Compares the number and sum of live pairs with those in the checkpoint.
pub struct TestAuditor;

struct TestAudit {
    expected: Meta,
    counted: Mutex<(u64, u64)>,
}

impl Auditor for TestAuditor {
    fn begin(&self, meta: &[u8]) -> Result<Box<dyn Audit>, Fault> {
        let expected = codec::decode_payload(meta).map_err(|error| Fault::new(format!("test meta: {error}")))?;
        Ok(Box::new(TestAudit { expected, counted: Mutex::default() }))
    }
}

impl Audit for TestAudit {
    fn is_live(&self, key: &[u8]) -> bool {
        scope_of(key).is_none_or(|scope| !self.expected.2.contains(&scope.prefix()))
    }

    fn account(&self, prefix: &[u8]) -> Option<ScopeAccount> {
        let [pairs, bytes] = self.expected.3.get(prefix).copied().unwrap_or_default();
        Some(ScopeAccount { pairs, bytes })
    }

    fn accounted_bytes(&self) -> Option<u64> {
        Some(self.expected.3.values().map(|[_, bytes]| bytes).sum())
    }

    fn count(&self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        let (pairs, sum) = &mut *self.counted.lock().unwrap();
        *pairs += 1;
        *sum = sum.wrapping_add(weight(key, value));
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<(), String> {
        let (pairs, sum, ..) = self.expected;
        let counted = self.counted.into_inner().unwrap();
        if counted == (pairs, sum) {
            return Ok(());
        }
        Err(format!("{} pairs, sum {:x}; expected {pairs}, sum {sum:x}", counted.0, counted.1))
    }
}

fn weight(key: &[u8], value: &[u8]) -> u64 {
    u64::from(crc32c::crc32c(key)) << 32 | u64::from(crc32c::crc32c(value))
}

/// A clock that only moves when a test advances it.
#[derive(Clone, Default)]
pub struct ManualClock(Arc<AtomicU64>);

impl ManualClock {
    pub fn advance(&self, time: Duration) {
        self.0.fetch_add(time.as_millis() as u64, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    fn random(&self) -> u128 {
        7
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::SeqCst))
    }
}

pub fn options(directory: impl AsRef<Path>, engine: EngineKind) -> Options {
    Options { engine, cache_bytes: 8 << 20, merge_pairs: 4, ..Options::new(directory.as_ref(), CLUSTER) }
}

/// A key in scope 1 of a keyspace that the index holds.
pub fn key(number: u32) -> Bytes {
    key_of(1, number)
}

/// Like [`key`] below `first_outside`; from there on a key of a keyspace that the index does not hold.
pub fn mixed_key(number: u32, first_outside: u32) -> Bytes {
    if number < first_outside { key(number) } else { unindexed_key(number) }
}

pub fn unindexed_key(number: u32) -> Bytes {
    ScopeId::new(0x41, 1).key(format!("key {number:05}").as_bytes()).as_bytes().clone()
}

pub fn key_of(scope: u32, number: u32) -> Bytes {
    ScopeId::new(0x11, scope).key(format!("key {number:05}").as_bytes()).as_bytes().clone()
}

pub fn value(text: impl AsRef<str>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref().as_bytes())
}

/// A value that cannot be compressed.
pub fn noise(seed: u64, bytes: usize) -> Bytes {
    let mut noise = vec![0_u8; bytes];
    StdRng::seed_from_u64(seed).fill(&mut noise[..]);
    noise.into()
}

/// Every version of every key.
#[derive(Clone, Default)]
pub struct Model {
    pub revision: u64,
    pub index: u64,
    pub writes: Vec<(u64, Vec<Pair>)>,
    pub dropped: Vec<(u64, Prefix)>,
}

impl Model {
    /// The content at a revision, without the scopes that were dropped by then.
    pub fn at(&self, revision: u64) -> Content {
        let mut content = Content::new();
        for (_, pairs) in self.writes.iter().take_while(|(at, _)| *at <= revision) {
            for (key, value) in pairs {
                match value {
                    Some(value) => content.insert(key.clone(), value.clone()),
                    None => content.remove(key),
                };
            }
        }
        let dropped = self.dropped_at(revision);
        content.retain(|key, _| !dropped.iter().any(|prefix| key.starts_with(prefix)));
        content
    }

    fn dropped_at(&self, revision: u64) -> Vec<Prefix> {
        self.dropped.iter().filter(|(at, _)| *at <= revision).map(|(_, prefix)| *prefix).collect()
    }

    /// The checkpoint of the newest revision.
    pub fn checkpoint(&self) -> Checkpoint {
        let content = self.at(self.revision);
        let sum = content.iter().fold(0u64, |sum, (key, value)| sum.wrapping_add(weight(key, value)));
        let mut accounts = BTreeMap::<Prefix, [u64; 2]>::new();
        for (key, value) in &content {
            let [pairs, bytes] = accounts.entry(key.first_chunk().copied().unwrap_or_default()).or_default();
            *pairs += 1;
            // As in the core, the accounted overhead of a pair differs from its overhead in the files.
            *bytes += (key.len() + value.len() + 64) as u64;
        }
        let meta: Meta = (content.len() as u64, sum, self.dropped_at(self.revision), accounts);
        Checkpoint {
            position: Position { term: 1, index: self.index },
            revision: self.revision,
            membership: Bytes::from_static(b"members"),
            meta: codec::encode_payload(&meta).into(),
            state_hash: u128::from(sum) << 64 | 5,
            apply_version: 1,
        }
    }
}

/// A running store with its model.
pub struct Bench {
    pub store: Store,
    pub workers: Vec<NamedWorker>,
    pub durable: watch::Sender<u64>,
    pub model: Model,
    pub clock: ManualClock,
}

pub const FLUSHER: usize = 0;
pub const MERGER: usize = 1;
pub const COMPACTOR: usize = 2;

impl Bench {
    pub fn open(disk: Arc<dyn Disk>, options: Options, model: Model) -> Result<Self, Fault> {
        let clock = ManualClock::default();
        let environment = Environment {
            disk,
            clock: Arc::new(clock.clone()),
            executor: Arc::new(Threads::default()),
            net: Arc::new(meshstore_platform::net::RealNet),
        };
        let durable = watch::Sender::new(u64::MAX);
        let (store, workers) = Store::open(&environment, options, Arc::new(TestAuditor), durable.subscribe())?;
        Ok(Self { store, workers, durable, model, clock })
    }

    pub fn write(&mut self, pairs: impl IntoIterator<Item = (Bytes, Option<Bytes>)>) {
        let pairs: BTreeMap<_, _> = pairs.into_iter().collect();
        let pairs: Vec<_> = pairs.into_iter().collect();
        self.model.revision += 1;
        self.model.index += 1;
        self.model.writes.push((self.model.revision, pairs.clone()));
        self.store.write(self.model.revision, pairs);
    }

    /// Writes one revision through a spill. Each part is sorted, and replaces those before it.
    pub fn spill(&mut self, parts: Vec<Vec<Pair>>) {
        let mut spill = meshstore_store::Spill::new(meshstore_store::SpillFile::new(self.store.spill_space()));
        parts.iter().for_each(|part| spill.add(part.clone()).unwrap());
        let pairs: BTreeMap<_, _> = parts.into_iter().flatten().collect();
        self.model.revision += 1;
        self.model.index += 1;
        self.model.writes.push((self.model.revision, pairs.into_iter().collect()));
        self.store.write_spill(self.model.revision, Arc::new(spill)).unwrap();
    }

    pub fn put(&mut self, number: u32, text: impl AsRef<str>) {
        self.write([(key(number), Some(value(text)))]);
    }

    pub fn drop_scope(&mut self, prefix: Prefix) {
        self.model.revision += 1;
        self.model.index += 1;
        self.model.dropped.push((self.model.revision, prefix));
    }

    pub fn freeze(&mut self) {
        self.store.freeze(self.model.checkpoint());
    }

    pub fn step(&mut self, worker: usize) -> Result<Step, Fault> {
        self.workers[worker].1.step()
    }

    /// Steps one worker until it has nothing to do.
    pub fn run(&mut self, worker: usize) {
        while self.step(worker).unwrap() == Step::Again {}
    }

    /// Steps all workers in turn until none has anything to do.
    pub fn settle(&mut self) -> Result<(), Fault> {
        for _ in 0..100_000 {
            let mut idle = true;
            for worker in 0..self.workers.len() {
                idle &= self.step(worker)? != Step::Again;
            }
            if idle {
                return Ok(());
            }
        }
        panic!("the workers never settle");
    }

    pub fn flush(&mut self) -> Result<(), Fault> {
        self.freeze();
        self.settle()
    }

    /// Closes the store cleanly.
    pub fn close(mut self) -> Result<Model, Fault> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let store = self.store.clone();
        let closing = runtime.spawn(async move { store.close().await });
        runtime.block_on(tokio::task::yield_now());
        // Drops each worker as soon as it is done, as its thread would: others may wait for that.
        while !self.workers.is_empty() {
            for (name, mut worker, signal) in std::mem::take(&mut self.workers) {
                if worker.step()? != Step::Done {
                    self.workers.push((name, worker, signal));
                }
            }
        }
        runtime.block_on(closing).unwrap();
        Ok(self.model)
    }

    /// Checks that the latest content equals the model.
    pub fn check_latest(&self) {
        let expected = self.model.at(self.model.revision);
        assert!(latest(&self.store) == expected, "the content differs from the model");
        // Only views read the index.
        let view = self.store.view(self.model.revision).unwrap();
        for (key, value) in &expected {
            assert_eq!(view.get(key).unwrap().as_ref(), Some(value));
        }
    }

    /// Checks that a view of this revision equals the model.
    pub fn check_view(&self, revision: u64) {
        let view = self.store.view(revision).unwrap();
        let content: Content = view.range(b"", None, usize::MAX).unwrap().into_iter().collect();
        assert_eq!(content, self.model.at(revision), "revision {revision}");
    }
}

pub fn latest(store: &Store) -> Content {
    let pairs = store.range_latest(b"", None, usize::MAX).unwrap();
    for (key, value) in &pairs {
        assert_eq!(store.get_latest(key).unwrap().as_ref(), Some(value));
    }
    pairs.into_iter().collect()
}
