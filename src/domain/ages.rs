//! Computes the age of a write, for all jobs that delete by age.
//!
//! A write's age normally follows from its timestamp. But a leader whose clock was ahead leaves timestamps in the
//! future, and those writes would outlive their age limit by the clock error. So when a job finds such a timestamp, the
//! leader stores a *mark*: a revision, and a log time at which that revision already existed. Log time never runs fast,
//! so every write up to that revision is at least as old as the mark. A mark can therefore never make anything expire
//! early, whichever clock was wrong, and it survives restarts.
//!
//! All marks are stored in one record that nothing else reads, so they need no feature level.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use meshstore_api::{
    Result,
    model::{
        Key, ScopeId, keyspace,
        transaction::{Compare, Operation, Put, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

/// A timestamp is in the future if it is ahead of the current time by more than this. The tolerance allows for writes made
/// while a job reads.
const FUTURE_TOLERANCE_MS: u64 = 5_000;
/// Maximum number of marks that are kept. Dropping one only delays deletions.
const MAX_MARKS: usize = 64;
/// The pause between two marks.
const PAUSE_MS: u64 = 1_000;

/// All writes up to `revision` had been made at `log_time_ms`. Stored as two u64 BE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    revision: u64,
    log_time_ms: u64,
}

/// Shared by the jobs that delete by age. It provides their [`Ages`], and is also the sweep that stores the marks they
/// need. The default value has no source of log time, and relies on timestamps alone.
#[derive(Clone, Default)]
pub struct AgeMarks {
    log_time_ms: Option<Arc<dyn Fn() -> u64 + Send + Sync>>,
    /// The highest revision seen that has a timestamp in the future and no mark.
    unmarked_revision: Arc<AtomicU64>,
}

/// The ages of writes at one moment.
#[derive(Clone, Default)]
pub struct Ages {
    now_ms: u64,
    log_time_ms: u64,
    marks: Vec<Mark>,
    unmarked_revision: Arc<AtomicU64>,
}

impl AgeMarks {
    /// `log_time_ms` reads the leader's log time.
    pub fn new(log_time_ms: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { log_time_ms: Some(Arc::new(log_time_ms)), unmarked_revision: Arc::default() }
    }

    /// The ages at `now_ms`, in milliseconds since 1970. 0 means that the time is unknown, and nothing has an age.
    pub fn ages(&self, view: &View, now_ms: u64) -> Result<Ages> {
        let Some(log_time_ms) = self.log_time_ms.as_ref().filter(|_| now_ms > 0) else { return Ok(Ages::at(now_ms)) };
        let unmarked_revision = Arc::clone(&self.unmarked_revision);
        Ok(Ages { now_ms, log_time_ms: log_time_ms(), marks: read(view)?, unmarked_revision })
    }
}

impl Sweep for AgeMarks {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let unmarked_revision = self.unmarked_revision.swap(0, Relaxed);
        let Some(log_time_ms) = self.log_time_ms.as_ref().filter(|_| unmarked_revision > 0) else {
            return Ok(Step::Rest(PAUSE_MS));
        };
        let view = (context.view)()?;
        // Read after the view was opened, so that every write in the view is older.
        let new = Mark { revision: view.revision(), log_time_ms: log_time_ms() };
        let mut marks = read(&view)?;
        if marks.iter().any(|mark| mark.revision >= unmarked_revision) {
            return Ok(Step::Rest(PAUSE_MS));
        }
        marks.push(new);
        evict_cheapest_mark(&mut marks);
        let numbers = marks.iter().flat_map(|mark| [mark.revision, mark.log_time_ms]);
        let value: Vec<u8> = numbers.flat_map(u64::to_be_bytes).collect();
        let guard = Compare::written_at(key(), view.record(&key())?.map_or(0, |record| record.mod_revision));
        Ok(Step::Propose(vec![guard], Transaction::blind(vec![Operation::Put { key: key(), put: Put::value(value) }])))
    }
}

impl Ages {
    /// Computes ages from timestamps alone, without marks.
    pub fn at(now_ms: u64) -> Self {
        Self { now_ms, ..Self::default() }
    }

    /// The current time, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether a timestamp comes from a clock that was ahead.
    pub fn is_future(&self, stamp_ms: u64) -> bool {
        stamp_ms > self.now_ms.saturating_add(FUTURE_TOLERANCE_MS)
    }

    /// The time from which the age of a write counts: its timestamp, unless a mark shows that it is older. For a future
    /// timestamp without a mark, returns the current time and requests a mark.
    pub fn written_at_ms(&self, revision: u64, stamp_ms: u64) -> u64 {
        let covering = self.marks.iter().filter(|mark| mark.revision >= revision);
        match covering.map(|mark| self.log_time_ms.saturating_sub(mark.log_time_ms)).max() {
            Some(age_ms) => stamp_ms.min(self.now_ms.saturating_sub(age_ms)),
            None if self.is_future(stamp_ms) => {
                self.unmarked_revision.fetch_max(revision, Relaxed);
                self.now_ms
            }
            None => stamp_ms,
        }
    }

    /// The age of a write, in milliseconds.
    pub fn age_ms(&self, revision: u64, stamp_ms: u64) -> u64 {
        self.now_ms.saturating_sub(self.written_at_ms(revision, stamp_ms))
    }
}

fn key() -> Key {
    ScopeId::new(keyspace::STATE_CHECKS, keyspace::NO_SCOPE).key(b"ages")
}

/// The marks, oldest first.
fn read(view: &View) -> Result<Vec<Mark>> {
    let Some(record) = view.record(&key())? else { return Ok(Vec::new()) };
    let (numbers, _) = record.value.as_chunks::<8>();
    let (pairs, _) = numbers.as_chunks::<2>();
    let mark = |[revision, log_time_ms]: &[[u8; 8]; 2]| Mark {
        revision: u64::from_be_bytes(*revision),
        log_time_ms: u64::from_be_bytes(*log_time_ms),
    };
    Ok(pairs.iter().map(mark).collect())
}

/// If there are too many marks, drops the one whose loss delays deletions least, relative to the age of its writes.
fn evict_cheapest_mark(marks: &mut Vec<Mark>) {
    let Some(now_ms) = marks.last().filter(|_| marks.len() > MAX_MARKS).map(|last| last.log_time_ms) else { return };
    let cost = |neighbours: &[Mark]| {
        let [before, _, after] = neighbours else { return u128::MAX };
        let gap_ms = after.log_time_ms.saturating_sub(before.log_time_ms);
        (u128::from(gap_ms) << 32) / u128::from(now_ms.saturating_sub(after.log_time_ms).max(1))
    };
    if let Some((before, _)) = marks.windows(3).enumerate().min_by_key(|(_, neighbours)| cost(neighbours)) {
        marks.remove(before + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinned_marks_preserve_most_of_the_age_of_every_write() {
        let mut marks = Vec::new();
        for second in 1..=86_400 {
            marks.push(Mark { revision: second, log_time_ms: second * 1_000 });
            evict_cheapest_mark(&mut marks);
        }
        assert_eq!(marks.len(), MAX_MARKS);
        let ages = Ages { log_time_ms: 86_400_000, marks, ..Ages::at(1 << 40) };
        for second in 1..=86_400 {
            let true_ms = (86_400 - second) * 1_000;
            let age_ms = ages.age_ms(second, u64::MAX);
            assert!((true_ms * 2 / 3..=true_ms).contains(&age_ms), "{age_ms} ms instead of {true_ms}");
        }
    }
}
