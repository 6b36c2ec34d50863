//! Verifies the integrity of data files and index, before a store serves.
//!
//! One thread reads all data files, even if the index holds their content. Otherwise only a compaction or a rebuild would meet
//! the damage, and stop the node again and again. Other threads meanwhile scan the index, and compare key count, bytes and hash of
//! each scope with the newest checkpoint. Both happen after a clean shutdown, too: the index has no checksums that could be
//! trusted, and a bit on the disk may flip while the node is down.
//!
//! The largest file is read first. Its keys tell where to split the index into key ranges, which the other threads share.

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

/// Pairs of the largest file after which a new key range begins.
const RANGE_PAIRS: u64 = 16 << 10;
/// Pairs that are read from the index at once.
const PAGE_PAIRS: usize = 1_024;
/// How often progress is logged.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The result of verifying the data files and the index.
pub(crate) struct VerifyReport {
    /// Errors: a data file is damaged; the fault names file and offset.
    pub(crate) files: Result<(), Fault>,
    /// Prefixes of dropped scopes of which the index still holds pairs. Errors: why the index cannot be trusted.
    pub(crate) index: Result<BTreeSet<Prefix>, String>,
}

type Prefix = [u8; PREFIX_BYTES];

/// A range of keys in the index: start (included) and end (excluded).
type KeyRange = (Bytes, Option<Bytes>);

/// Reads all files and scans the index, which takes as long as reading everything.
pub(crate) fn verify_store(
    clock: &dyn Clock,
    files: &Files,
    set: &FileSet,
    engine: &dyn Engine,
    integrity_check: Box<dyn Audit>,
) -> VerifyReport {
    let began = clock.monotonic();
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let (sender, receiver) = mpsc::sync_channel(threads);
    let ranges = Arc::new(Mutex::new(receiver));
    let (read, scans) = thread::scope(|scope| {
        let integrity_check = &*integrity_check;
        let scanners: Vec<_> = iter::repeat_n(ranges, threads)
            .map(|ranges| scope.spawn(move || scan_ranges(engine, integrity_check, &ranges)))
            .collect();
        // Each side owns one end of the channel. If one side stops early, sends or receives of the other fail instead of
        // blocking.
        let read = read_all(clock, files, set, sender);
        let scans: Vec<_> = scanners.into_iter().map(|scanner| panic_to_fault(scanner.join())).collect();
        (read, scans)
    });
    let scans: Result<Vec<_>, Fault> = scans.into_iter().collect();
    let index = scans.map_err(|fault| fault.to_string()).and_then(|scans| {
        let took_ms = clock.monotonic().saturating_sub(began).as_millis();
        let scanned: u64 = scans.iter().map(|scan| scan.pairs).sum();
        tracing::info!(scanned, took_ms, "scanned the index");
        integrity_check.finish().map(|()| scans.into_iter().flat_map(|scan| scan.dropped).collect())
    });
    VerifyReport { files: read, index }
}

/// The result of work with an index, where a panic counts as a fault: damaged index files may cause one.
pub(crate) fn panic_to_fault<T>(done: thread::Result<Result<T, Fault>>) -> Result<T, Fault> {
    done.unwrap_or_else(|panicked| {
        let text = panicked.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panicked.downcast_ref::<&str>().copied());
        Err(Fault::new(format!("it panicked: {}", text.unwrap_or("without a reason"))))
    })
}

fn read_all(clock: &dyn Clock, files: &Files, set: &FileSet, ranges: SyncSender<KeyRange>) -> Result<(), Fault> {
    let mut largest_first: Vec<_> = set.newest_first().collect();
    largest_first.sort_by_key(|file| Reverse(file.bytes));
    let total: u64 = largest_first.iter().map(|file| file.bytes).sum();
    let mut begin = Bytes::new();
    let mut ranges = Some(ranges);
    let mut bytes_done = 0;
    let mut last_logged = clock.monotonic();
    for file in largest_first {
        let mut reader = files.read(file)?;
        while let Some(pair) = reader.next() {
            let (key, _) = pair?;
            let (pairs, deletions) = reader.counts();
            if (pairs + deletions) % RANGE_PAIRS != 0 {
                continue;
            }
            if let Some(ranges) = &ranges {
                // Fails if all scanning threads have stopped because the index is broken.
                let _ = ranges.send((mem::replace(&mut begin, key.clone()), Some(key)));
            }
            let now = clock.monotonic();
            if now.saturating_sub(last_logged) >= PROGRESS_LOG_INTERVAL {
                let percent = (bytes_done + reader.position()) * 100 / total.max(1);
                tracing::info!(percent, "reading all files, and counting what the index holds");
                last_logged = now;
            }
        }
        if let Some(ranges) = ranges.take() {
            let _ = ranges.send((mem::take(&mut begin), None));
        }
        bytes_done += file.bytes;
    }
    Ok(())
}

/// What a scan of an index has found so far.
#[derive(Default)]
pub(crate) struct IndexScan {
    pub(crate) pairs: u64,
    /// Prefixes of dropped scopes of which the index still holds pairs.
    pub(crate) dropped: BTreeSet<Prefix>,
}

impl IndexScan {
    /// Feeds the first page of `start..end` to the integrity check. Returns where the next page begins, if there is one.
    pub(crate) fn check_page(
        &mut self,
        engine: &dyn Engine,
        integrity_check: &dyn Audit,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let page = engine.range(start, end, PAGE_PAIRS)?;
        self.pairs += page.pairs.len() as u64;
        for (key, value) in &page.pairs {
            if integrity_check.is_live(key) {
                integrity_check.count(key, value)?;
            } else {
                self.dropped.extend(key::scope_of(key).map(|scope| scope.prefix()));
            }
        }
        Ok(page.pairs.last().filter(|_| !page.complete).map(|(last, _)| key::successor(last)))
    }
}

fn scan_ranges(
    engine: &dyn Engine,
    integrity_check: &dyn Audit,
    ranges: &Mutex<Receiver<KeyRange>>,
) -> Result<IndexScan, Fault> {
    let mut scan = IndexScan::default();
    let next = || ranges.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while let Ok((begin, end)) = next() {
        let mut rest = Some(begin.to_vec());
        while let Some(start) = rest {
            rest = scan.check_page(engine, integrity_check, &start, end.as_deref())?;
        }
    }
    Ok(scan)
}
