//! `mesh_consensus_log`: after every crash, all that was acknowledged is there, and nothing reappears that was removed.

mod crashes;
mod damage;
mod encryption;
mod model;
mod use_cases;

use std::{
    future::Future,
    path::{Path, PathBuf},
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::{Clock, Disk, Environment, Step, Worker, executor::Tasks};
use meshstore_raft::{
    log::{Log, Options},
    types::{Command, LogEntry, Payload, log_id_of},
};
use meshstore_test_support::sim_disk::SimDisk;
use openraft::entry::RaftEntry;

pub const DIRECTORY: &str = "/data/mesh_consensus_log";

/// Small limits, so that a few entries fill batches, segments and the cached tail.
pub const SMALL: Options = Options { segment_bytes: 4096, batch_bytes: 1500, tail_bytes: 2000 };

/// A clock that only moves when a test advances it.
#[derive(Default)]
pub struct HandClock(AtomicU64);

impl HandClock {
    pub fn advance(&self, ms: u64) {
        self.0.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Clock for HandClock {
    fn wall_ms(&self) -> u64 {
        0
    }
    fn random(&self) -> u128 {
        0x1234_5678_9abc_def0
    }
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

/// A log whose writer the test steps by hand.
pub struct Stepped {
    pub log: Log,
    pub worker: Box<dyn Worker>,
    pub clock: Arc<HandClock>,
}

impl Stepped {
    pub fn open(disk: &SimDisk, options: Options) -> Result<Self, Fault> {
        Self::open_on(Arc::new(disk.clone()), options)
    }

    pub fn open_on(disk: Arc<dyn Disk>, options: Options) -> Result<Self, Fault> {
        let clock = Arc::new(HandClock::default());
        let executor = Arc::new(Tasks::default());
        let environment = Environment { disk, clock: clock.clone(), executor, ..Environment::real() };
        let (log, worker, _) = Log::open(&environment, Path::new(DIRECTORY), options)?;
        Ok(Self { log, worker, clock })
    }

    /// Steps the writer until it has nothing more to do at once.
    pub fn settle(&mut self) -> Result<Step, Fault> {
        loop {
            let step = self.worker.step()?;
            if step != Step::Again {
                return Ok(step);
            }
        }
    }

    /// Lets enough time pass for the log to write a marker.
    pub fn idle(&mut self) -> Result<Step, Fault> {
        self.settle()?;
        self.clock.advance(20);
        self.settle()
    }

    /// Steps the writer until the future is ready.
    pub fn finish<T>(&mut self, future: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let mut future = pin!(future);
        loop {
            if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return result;
            }
            self.worker.step()?;
        }
    }

    pub fn close(mut self) -> Result<(), Fault> {
        let log = self.log.clone();
        self.finish(log.close())
    }

    /// Appends entries. The returned value shows the callback's result, once it is called.
    pub fn append(&self, entries: Vec<LogEntry>) -> Result<AppendResult, Fault> {
        let ack = AppendResult::default();
        let callback_result = ack.clone();
        self.log.append(entries, move |result| *callback_result.0.lock().unwrap() = Some(result))?;
        Ok(ack)
    }

    pub fn all(&self) -> Vec<LogEntry> {
        self.log.entries(0..u64::MAX, usize::MAX).unwrap()
    }

    pub fn indexes(&self) -> Vec<u64> {
        self.all().iter().map(|entry| entry.log_id_parts().1).collect()
    }
}

/// The result that an append's callback was given, if it was called.
#[derive(Clone, Debug, Default)]
pub struct AppendResult(Arc<Mutex<Option<Result<(), Fault>>>>);

impl AppendResult {
    pub fn durable() -> Self {
        Self(Arc::new(Mutex::new(Some(Ok(())))))
    }

    pub fn get(&self) -> Option<Result<(), Fault>> {
        self.0.lock().unwrap().clone()
    }

    pub fn is_durable(&self) -> bool {
        matches!(self.get(), Some(Ok(())))
    }
}

pub fn at(term: u64, index: u64) -> Position {
    Position { term, index }
}

/// An entry with `bytes` bytes of payload, which differ by position; every fourth is all zeros.
pub fn entry(term: u64, index: u64, bytes: usize) -> LogEntry {
    let fill = if index % 4 == 3 { 0 } else { (term * 31 + index) as u8 | 1 };
    let payload = if bytes == 0 { Payload::Blank } else { Payload::Normal(Command(Bytes::from(vec![fill; bytes]))) };
    LogEntry::new(log_id_of(at(term, index)), payload)
}

pub fn entries(term: u64, indexes: std::ops::Range<u64>, bytes: usize) -> Vec<LogEntry> {
    indexes.map(|index| entry(term, index, bytes)).collect()
}

/// The segment files, oldest first.
pub fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    let names = disk.list(Path::new(DIRECTORY)).unwrap();
    names.iter().filter(|name| name.ends_with(".log")).map(|name| Path::new(DIRECTORY).join(name)).collect()
}
