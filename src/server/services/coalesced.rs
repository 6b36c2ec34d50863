//! Request coalescing: concurrent callers share one computation of a value.
//!
//! A caller only gets a value whose computation began after it asked, so sharing never makes a response stale. However many callers
//! wait, each waits for two computations at most.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::{Mutex, watch};

/// A value that is computed on demand, by one caller at a time.
#[derive(Default)]
pub(super) struct Coalesced<T> {
    /// How many computations have begun.
    started: AtomicU64,
    turn: Mutex<()>,
    latest: watch::Sender<Computed<T>>,
}

#[derive(Default)]
struct Computed<T> {
    /// The number of the computation, from 1.
    number: u64,
    value: T,
}

impl<T: Clone> Coalesced<T> {
    /// Runs `compute`, or returns the result of a computation that another caller has begun since this call.
    pub(super) async fn get(&self, compute: impl FnOnce() -> T) -> T {
        let started_before = self.started.load(SeqCst);
        let mut latest = self.latest.subscribe();
        let shared = async {
            latest.wait_for(|computed| computed.number > started_before).await.map(|computed| computed.value.clone())
        };
        let _turn = tokio::select! {
            biased;
            Ok(value) = shared => return value,
            turn = self.turn.lock() => turn,
        };
        let number = self.started.fetch_add(1, SeqCst) + 1;
        let value = compute();
        self.latest.send_replace(Computed { number, value: value.clone() });
        value
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test]
    async fn callers_share_the_first_computation_that_starts_after_their_request() {
        let coalesced = Coalesced::default();
        let computations = AtomicU64::new(0);
        let compute = || computations.fetch_add(1, SeqCst) + 1;
        let mut latecomers = Box::pin(join_all((0..10).map(|_| coalesced.get(compute))));
        let first = coalesced.get(|| {
            assert!((&mut latecomers).now_or_never().is_none());
            compute()
        });
        assert_eq!(first.await, 1);
        assert_eq!(latecomers.await, [2; 10]);
        assert_eq!(coalesced.get(compute).await, 3);
    }
}
