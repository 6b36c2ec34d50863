//! Proves that data files and index are whole, before a store serves.
//!
//! One thread reads all data files, even if the index holds their content. Otherwise only a compaction or a rebuild would meet
//! the damage, and stop the node again and again. Other threads meanwhile count the content of the index against the accounts of
//! the newest checkpoint. Both happen after an orderly stop, too: the index has no checksums that could be trusted, and a bit on
//! the disk may flip while the node is down.
//!
//! The largest file is read first. Its keys tell where to split the index into stretches, which the other threads share.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    iter, mem,
    num::NonZero,
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::key::{self, PREFIX_BYTES},
};
use meshstore_platform::Clock;

use crate::{
    files::{FileSet, Files},
    index::engine::Engine,
    integrity::Audit,
};

/// Pairs of the largest file after which a new stretch begins.
const STRETCH_PAIRS: u64 = 16 << 10;
/// Pairs that are read from the index at once.
const PAGE_PAIRS: usize = 1_024;
/// How often progress is logged.
const SAY_EVERY: Duration = Duration::from_secs(5);

/// The result.
pub(crate) struct Proof {
    /// Errors: a data file is damaged; the fault names file and offset.
    pub(crate) files: Result<(), Fault>,
    /// Prefixes of dropped scopes of which the index still holds pairs. Errors: why the index cannot be trusted.
    pub(crate) index: Result<BTreeSet<Prefix>, String>,
}

type Prefix = [u8; PREFIX_BYTES];

/// A range of keys in the index: start (included) and end (excluded).
type Stretch = (Bytes, Option<Bytes>);

/// Reads all files and counts the content of the index, which takes as long as reading everything.
pub(crate) fn prove(
    clock: &dyn Clock,
    files: &Files,
    set: &FileSet,
    engine: &dyn Engine,
    audit: Box<dyn Audit>,
) -> Proof {
    let began = clock.monotonic();
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let (sender, receiver) = mpsc::sync_channel(threads);
    let stretches = Arc::new(Mutex::new(receiver));
    let (read, counted) = thread::scope(|scope| {
        let audit = &*audit;
        let counting: Vec<_> = iter::repeat_n(stretches, threads)
            .map(|stretches| scope.spawn(move || count(engine, audit, &stretches)))
            .collect();
        // Each side owns one end of the channel. If one side stops early, sends or receives of the other fail instead of
        // blocking.
        let read = read_all(clock, files, set, sender);
        let counted: Vec<_> = counting.into_iter().map(|counting| attempted(counting.join())).collect();
        (read, counted)
    });
    let counted: Result<Vec<_>, Fault> = counted.into_iter().collect();
    let index = counted.map_err(|fault| fault.to_string()).and_then(|counted| {
        let took_ms = clock.monotonic().saturating_sub(began).as_millis();
        let scanned: u64 = counted.iter().map(|counted| counted.pairs).sum();
        tracing::info!(scanned, took_ms, "scanned the index");
        audit.finish().map(|()| counted.into_iter().flat_map(|counted| counted.dropped).collect())
    });
    Proof { files: read, index }
}

/// The result of work with an index, where a panic counts as a fault: damaged index files may cause one.
pub(crate) fn attempted<T>(done: thread::Result<Result<T, Fault>>) -> Result<T, Fault> {
    done.unwrap_or_else(|panicked| {
        let text = panicked.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panicked.downcast_ref::<&str>().copied());
        Err(Fault::new(format!("it panicked: {}", text.unwrap_or("without a reason"))))
    })
}

fn read_all(clock: &dyn Clock, files: &Files, set: &FileSet, stretches: SyncSender<Stretch>) -> Result<(), Fault> {
    let mut largest_first: Vec<_> = set.newest_first().collect();
    largest_first.sort_by_key(|file| Reverse(file.bytes));
    let total: u64 = largest_first.iter().map(|file| file.bytes).sum();
    let mut begin = Bytes::new();
    let mut stretches = Some(stretches);
    let mut before = 0;
    let mut said = clock.monotonic();
    for file in largest_first {
        let mut reader = files.read(file)?;
        while let Some(pair) = reader.next() {
            let (key, _) = pair?;
            let (pairs, deletions) = reader.counts();
            if (pairs + deletions) % STRETCH_PAIRS != 0 {
                continue;
            }
            if let Some(stretches) = &stretches {
                // Fails if all counting threads have stopped because the index is broken.
                let _ = stretches.send((mem::replace(&mut begin, key.clone()), Some(key)));
            }
            let now = clock.monotonic();
            if now.saturating_sub(said) >= SAY_EVERY {
                let percent = (before + reader.position()) * 100 / total.max(1);
                tracing::info!(percent, "reading all files, and counting what the index holds");
                said = now;
            }
        }
        if let Some(stretches) = stretches.take() {
            let _ = stretches.send((mem::take(&mut begin), None));
        }
        before += file.bytes;
    }
    Ok(())
}

/// What was counted of an index.
#[derive(Default)]
pub(crate) struct Counted {
    pub(crate) pairs: u64,
    /// Prefixes of dropped scopes of which the index still holds pairs.
    pub(crate) dropped: BTreeSet<Prefix>,
}

impl Counted {
    /// Counts the first page of `start..end`. Returns where the next one begins, if there is one.
    pub(crate) fn page(
        &mut self,
        engine: &dyn Engine,
        audit: &dyn Audit,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let page = engine.range(start, end, PAGE_PAIRS)?;
        self.pairs += page.pairs.len() as u64;
        for (key, value) in &page.pairs {
            if audit.is_live(key) {
                audit.count(key, value)?;
            } else {
                self.dropped.extend(key::scope_of(key).map(|scope| scope.prefix()));
            }
        }
        Ok(page.pairs.last().filter(|_| !page.complete).map(|(last, _)| key::successor(last)))
    }
}

fn count(engine: &dyn Engine, audit: &dyn Audit, stretches: &Mutex<Receiver<Stretch>>) -> Result<Counted, Fault> {
    let mut counted = Counted::default();
    let next = || stretches.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while let Ok((begin, end)) = next() {
        let mut rest = Some(begin.to_vec());
        while let Some(start) = rest {
            rest = counted.page(engine, audit, &start, end.as_deref())?;
        }
    }
    Ok(counted)
}
