//! Coalesces appends to a follower while entries follow each other quickly.
//!
//! For each entry openraft sends each follower two appends: one with the entry, and one that says that it is committed. In a
//! *burst* two things wait, for [`MAX_DELAY`] at most:
//!
//! * News of a commit waits for the next entry, and travels with it.
//! * Entries wait for more if the follower's last answer came after its entries were committed. A quorum is quicker without that
//!   follower, and it syncs once for all of them. As soon as one of its answers is needed, it gets each entry at once again.
//!
//! A wait that has saved no append ends the burst. So a caller who writes and then reads from a follower is rarely held up.

use std::time::Duration;

use tokio::{sync::watch, time::Instant};

use crate::log::Log;

/// The longest wait, and the longest time between two entries of a burst.
const MAX_DELAY: Duration = Duration::from_millis(2);
/// This many quick entries in a row begin a burst.
const BURST_ENTRIES: u32 = 8;

/// Decides when the next append to one follower is made.
pub(super) struct Pacing {
    /// The last index of the leader's log.
    appended: watch::Receiver<u64>,
    /// The last index that was sent, and when.
    sent: u64,
    sent_at: Instant,
    /// Quick entries in a row, up to [`BURST_ENTRIES`].
    streak: u32,
}

impl Pacing {
    pub(super) fn new(appended: watch::Receiver<u64>) -> Self {
        Self { appended, sent: 0, sent_at: Instant::now(), streak: 0 }
    }

    /// Notes an append with entries up to `index`.
    pub(super) fn sent(&mut self, index: u64) {
        let now = Instant::now();
        if self.streak < BURST_ENTRIES {
            self.streak = if now - self.sent_at <= MAX_DELAY { self.streak + 1 } else { 0 };
        }
        self.sent = index;
        self.sent_at = now;
    }

    /// Waits until the next append is due.
    pub(super) async fn due(&mut self, is_needed: bool) {
        if self.streak < BURST_ENTRIES {
            return;
        }
        let sent = self.sent;
        let until = self.sent_at + MAX_DELAY;
        // Entries that are there already never wait, so a follower catches up at full speed.
        let has_saved = if is_needed || *self.appended.borrow() > sent {
            tokio::time::timeout_at(until, self.appended.wait_for(|last| *last > sent)).await.is_ok()
        } else {
            tokio::time::sleep_until(until).await;
            *self.appended.borrow() > sent + 1
        };
        if !has_saved {
            self.streak = 0;
        }
    }
}

/// Whether a follower's answer for the entries up to `index` helps to commit them.
pub(super) fn is_needed(log: &Log, index: u64) -> bool {
    log.committed().is_none_or(|committed| committed.index < index)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// Pacing after so many entries that came `apart`, and the end of the log.
    async fn after(entries: u32, apart: Duration) -> (Pacing, watch::Sender<u64>) {
        let log = watch::Sender::new(0);
        let mut pacing = Pacing::new(log.subscribe());
        for index in 1..=entries.into() {
            tokio::time::advance(apart).await;
            log.send_replace(index);
            pacing.sent(index);
        }
        (pacing, log)
    }

    /// How much simulated time passes until the next append is due, if so many entries come while it waits.
    async fn wait(pacing: &mut Pacing, log: &watch::Sender<u64>, entries: u64, is_needed: bool) -> Duration {
        let began = Instant::now();
        tokio::join!(pacing.due(is_needed), async { log.send_modify(|last| *last += entries) });
        pacing.sent(*log.borrow());
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_waits_outside_of_a_burst() {
        for (entries, apart) in [(BURST_ENTRIES - 1, Duration::ZERO), (100, MAX_DELAY * 2)] {
            let (mut pacing, _log) = after(entries, apart).await;
            assert!(pacing.due(false).now_or_never().is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_entries_that_no_quorum_needs_wait() {
        let (mut pacing, log) = after(BURST_ENTRIES, MAX_DELAY).await;
        assert_eq!(wait(&mut pacing, &log, 2, false).await, MAX_DELAY);
        assert_eq!(wait(&mut pacing, &log, 1, true).await, Duration::ZERO);
        assert_eq!(wait(&mut pacing, &log, 2, false).await, MAX_DELAY);
        log.send_modify(|last| *last += 1_000);
        assert!(pacing.due(false).now_or_never().is_some(), "it is catching up");
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_that_saves_nothing_ends_the_burst() {
        for (entries, is_needed) in [(0, true), (1, false)] {
            let (mut pacing, log) = after(BURST_ENTRIES, MAX_DELAY).await;
            assert_eq!(wait(&mut pacing, &log, entries, is_needed).await, MAX_DELAY);
            assert_eq!(wait(&mut pacing, &log, entries, is_needed).await, Duration::ZERO);
        }
    }
}
