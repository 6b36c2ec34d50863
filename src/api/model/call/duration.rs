//! Durations as they appear in requests and errors.

use std::time::Duration;

/// A duration in whole milliseconds, rounded down. Saturates at `u64::MAX`.
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
