//! Coalesces appends to a follower while entries follow each other quickly.
//!
//! For each entry openraft sends each follower two appends: one with the entry, and one that says that it is committed.
//! During a *burst* of entries both may be delayed, by a few milliseconds at most:
//!
//! * A new commit index waits for the next entry, and travels with it.
//! * Entries are held back and batched if the follower's last response came after its entries were committed. The
//!   quorum does not depend on that follower, and batching lets it sync once for several entries. Once one of its
//!   responses is needed for a commit, it gets each entry immediately again.
//!
//! A wait that has saved no append ends the burst. So a caller who writes and then reads from a follower is rarely held up.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::log::Log;

/// The longest wait, and the longest time between two entries of a burst, while appends are small.
const SHORT_DELAY: Duration = Duration::from_millis(2);
/// The counterpart of `SHORT_DELAY` for large appends. Entries that batch many callers' writes come further apart,
/// since they take time to fill and to apply.
const LONG_DELAY: Duration = Duration::from_millis(6);
/// The average size from which appends count as large, in bytes.
const LARGE_BYTES: u64 = 4 << 10;
/// A burst begins after this many consecutive entries, each within the maximum delay of the previous one.
const BURST_ENTRIES: u32 = 8;

/// Decides when the next append to one follower is made.
pub(super) struct Pacing {
    /// The last index of the leader's log.
    appended: watch::Receiver<u64>,
    /// Whether the follower's last response has helped to commit its entries.
    is_needed: watch::Receiver<bool>,
    /// The last index that was sent, and when.
    sent: u64,
    sent_at: Instant,
    /// Consecutive entries that came within the maximum delay, up to [`BURST_ENTRIES`].
    streak: u32,
    /// A moving average of the size of appends.
    average_bytes: u64,
}

impl Pacing {
    pub(super) fn new(appended: watch::Receiver<u64>, is_needed: watch::Receiver<bool>) -> Self {
        Self { appended, is_needed, sent: 0, sent_at: Instant::now(), streak: 0, average_bytes: 0 }
    }

    /// Notes an append with `bytes` of entries, up to `index`.
    pub(super) fn sent(&mut self, index: u64, bytes: u64) {
        self.average_bytes = self.average_bytes.midpoint(bytes);
        let now = Instant::now();
        if self.streak < BURST_ENTRIES {
            self.streak = if now - self.sent_at <= self.max_delay() { self.streak + 1 } else { 0 };
        }
        self.sent = index;
        self.sent_at = now;
    }

    fn max_delay(&self) -> Duration {
        if self.average_bytes < LARGE_BYTES { SHORT_DELAY } else { LONG_DELAY }
    }

    /// Waits until the next append is due.
    pub(super) async fn due(&mut self) {
        if self.streak < BURST_ENTRIES {
            return;
        }
        let sent = self.sent;
        let until = self.sent_at + self.max_delay();
        // Entries that are already in the log are never delayed, so a follower catches up at full speed.
        let is_behind = *self.appended.borrow() > sent;
        // The response to the last append comes during this wait. If that were missed, all followers could be waiting at once.
        let has_saved = if is_behind || timeout_at(until, self.is_needed.wait_for(|needed| *needed)).await.is_ok() {
            timeout_at(until, self.appended.wait_for(|last| *last > sent)).await.is_ok()
        } else {
            *self.appended.borrow() > sent + 1
        };
        if !has_saved {
            self.streak = 0;
        }
    }
}

/// Whether a follower's response for the entries up to `index` helps to commit them.
pub(super) fn is_needed(log: &Log, index: u64) -> bool {
    log.committed().is_none_or(|committed| committed.index < index)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    struct Leader {
        pacing: Pacing,
        log: watch::Sender<u64>,
        is_needed: watch::Sender<bool>,
    }

    impl Leader {
        /// A leader that has sent `entries` small entries, `interval` apart. The follower is not needed.
        async fn after(entries: u32, interval: Duration) -> Self {
            Self::after_entries_of(1, entries, interval).await
        }

        async fn after_entries_of(bytes: u64, entries: u32, interval: Duration) -> Self {
            let log = watch::Sender::new(0);
            let is_needed = watch::Sender::new(false);
            let mut pacing = Pacing::new(log.subscribe(), is_needed.subscribe());
            for index in 1..=entries.into() {
                tokio::time::advance(interval).await;
                log.send_replace(index);
                pacing.sent(index, bytes);
            }
            Self { pacing, log, is_needed }
        }

        /// How much simulated time passes until the next append is due, if a response and `entries` entries arrive
        /// while it waits.
        async fn wait(&mut self, entries: u64, is_needed: bool) -> Duration {
            let began = Instant::now();
            self.is_needed.send_replace(false);
            let meanwhile = async {
                self.is_needed.send_replace(is_needed);
                self.log.send_modify(|last| *last += entries);
            };
            tokio::join!(self.pacing.due(), meanwhile);
            self.pacing.sent(*self.log.borrow(), 1);
            began.elapsed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_waits_outside_of_a_burst() {
        for (entries, interval) in [(BURST_ENTRIES - 1, Duration::ZERO), (100, SHORT_DELAY * 2)] {
            let mut leader = Leader::after(entries, interval).await;
            assert!(leader.pacing.due().now_or_never().is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_entries_that_no_quorum_needs_wait() {
        let mut leader = Leader::after(BURST_ENTRIES, SHORT_DELAY).await;
        assert_eq!(leader.wait(2, false).await, SHORT_DELAY);
        assert_eq!(leader.wait(1, true).await, Duration::ZERO);
        assert_eq!(leader.wait(2, false).await, SHORT_DELAY);
        leader.log.send_modify(|last| *last += 1_000);
        assert!(leader.pacing.due().now_or_never().is_some(), "it is catching up");
    }

    #[tokio::test(start_paused = true)]
    async fn large_entries_may_come_further_apart() {
        let mut leader = Leader::after_entries_of(2 * LARGE_BYTES, BURST_ENTRIES, LONG_DELAY).await;
        assert_eq!(leader.wait(2, false).await, LONG_DELAY);
        assert_eq!(leader.wait(2, false).await, SHORT_DELAY, "small ones have followed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_that_saves_nothing_ends_the_burst() {
        for (entries, is_needed) in [(0, true), (1, false)] {
            let mut leader = Leader::after(BURST_ENTRIES, SHORT_DELAY).await;
            assert_eq!(leader.wait(entries, is_needed).await, SHORT_DELAY);
            assert_eq!(leader.wait(entries, is_needed).await, Duration::ZERO);
        }
    }
}
