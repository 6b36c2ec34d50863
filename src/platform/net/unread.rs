//! Detects slow consumers: connections whose other end does not read its responses.
//!
//! Such responses stay in memory. TCP does not show this: an HTTP/2 client may read the connection and respond to
//! pings, and still never open the flow control window of a call. So the code that sends a response records here when
//! each piece was handed to the transport and when it was consumed. A connection is stuck if a piece stays unconsumed
//! for too long.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

/// How long a piece of a response may stay unconsumed.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The unconsumed response pieces of one connection.
#[derive(Debug, Default)]
pub struct Unread {
    /// When each piece was handed out, by its number. Numbers are ascending.
    waiting: Mutex<BTreeMap<u64, Instant>>,
    next: AtomicU64,
    /// The number of waiting pieces, readable without the lock.
    count: AtomicUsize,
}

impl Unread {
    /// Records that a piece was handed to the transport. Returns its number.
    pub fn handed(&self) -> u64 {
        let mut waiting = self.waiting();
        let number = self.next.fetch_add(1, Relaxed);
        waiting.insert(number, Instant::now());
        self.count.store(waiting.len(), Relaxed);
        number
    }

    /// Records that a piece was consumed, or is no longer needed.
    pub fn taken(&self, number: u64) {
        let mut waiting = self.waiting();
        waiting.remove(&number);
        self.count.store(waiting.len(), Relaxed);
    }

    /// Whether any piece has waited for too long.
    pub fn is_stuck(&self) -> bool {
        if self.count.load(Relaxed) == 0 {
            return false;
        }
        self.waiting().first_key_value().is_some_and(|(_, since)| since.elapsed() >= MAX_WAIT)
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_oldest_unread_piece_determines_whether_a_connection_is_stuck() {
        let unread = Unread::default();
        let first = unread.handed();
        tokio::time::advance(MAX_WAIT / 2).await;
        let second = unread.handed();
        tokio::time::advance(MAX_WAIT / 2).await;
        assert!(unread.is_stuck());
        unread.taken(first);
        assert!(!unread.is_stuck());
        tokio::time::advance(MAX_WAIT / 2).await;
        assert!(unread.is_stuck());
        unread.taken(second);
        assert!(!unread.is_stuck());
    }
}
