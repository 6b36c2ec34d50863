//! Records when the newest log entries passed through each processing stage, for tracing.
//!
//! The log and the state machine work on entries, each of which holds many calls, on threads that know nothing of these calls. So
//! they record their timings here, and each traced call looks up its entry afterwards. Nothing is recorded unless tracing is on.

use std::{
    collections::VecDeque,
    ops::{Range, RangeInclusive},
    sync::{Mutex, PoisonError},
    time::SystemTime,
};

use meshstore_api::telemetry;

/// How many records are kept. A call looks up its entry immediately, and only a few entries are in flight.
const MAX_RECORDS: usize = 256;

/// The start and the end of some work, in wall time.
pub type Period = Range<SystemTime>;

/// The timings of one stage, by range of log indexes.
#[derive(Debug, Default)]
pub struct Timeline(Mutex<VecDeque<(RangeInclusive<u64>, Period)>>);

/// The wall time at which a stage began.
#[derive(Clone, Copy, Debug)]
pub struct StageStart(SystemTime);

impl StageStart {
    /// Begins now; `None` if traces are off.
    pub fn now() -> Option<Self> {
        telemetry::is_on().then(|| Self(now()))
    }
}

impl Timeline {
    /// Records that the work on these entries ends now.
    pub fn note(&self, indexes: RangeInclusive<u64>, StageStart(start): StageStart) {
        let mut records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        records.truncate(MAX_RECORDS - 1);
        records.push_front((indexes, start..now()));
    }

    /// When the newest entry with this index was processed; `None` if its processing has not finished, or its record
    /// was evicted.
    pub fn of(&self, index: u64) -> Option<Period> {
        let records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        records.iter().find(|(indexes, _)| indexes.contains(&index)).map(|(_, period)| period.clone())
    }
}

#[expect(clippy::disallowed_methods, reason = "spans are in the machine's time, and no decision depends on them")]
fn now() -> SystemTime {
    SystemTime::now()
}
