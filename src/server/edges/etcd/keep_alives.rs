//! Runs the keep-alives of a stream in rounds, so that they share log entries.
//!
//! A client that holds many leases sends their keep-alives one by one, and each entry would find only a few. Every keep-alive
//! stays a transaction of its own, so a lease that has expired, or that the caller may not renew, affects no other.

use std::{sync::Arc, time::Duration};

use futures_util::{Stream, TryStreamExt as _};
use tokio::time::{Instant, sleep_until};

/// How many keep-alives of a stream are in flight at once.
const CONCURRENT: usize = 256;
/// How long a round waits for further keep-alives.
const ROUND: Duration = Duration::from_millis(10);

/// The results of the keep-alives, in their order. One that finds no other in flight begins at once, and the rest with the next round.
pub(super) fn in_rounds<T, E, F: Future<Output = Result<T, E>>>(
    keep_alives: impl Stream<Item = Result<F, E>>,
) -> impl Stream<Item = Result<T, E>> {
    let in_flight = Arc::new(());
    let mut round_at = Instant::now();
    let join_round = move |keep_alive: F| {
        let is_alone = Arc::strong_count(&in_flight) == 1;
        let flight = Arc::clone(&in_flight);
        let now = Instant::now();
        if !is_alone && round_at <= now {
            round_at = now + ROUND;
        }
        let begins_at = (!is_alone).then_some(round_at);
        async move {
            if let Some(begins_at) = begins_at {
                sleep_until(begins_at).await;
            }
            let result = keep_alive.await;
            drop(flight);
            result
        }
    };
    keep_alives.map_ok(join_round).try_buffered(CONCURRENT)
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use tokio::time::sleep;

    use super::*;

    /// When each keep-alive begins, in milliseconds, if one arrives every `interval_ms` and each takes 3 ms.
    async fn beginnings(count: usize, interval_ms: u64) -> Vec<u128> {
        let started = Instant::now();
        let keep_alive = async move || {
            let began = started.elapsed().as_millis();
            sleep(Duration::from_millis(3)).await;
            Ok::<_, ()>(began)
        };
        let arrivals = stream::repeat(()).take(count).then(|()| sleep(Duration::from_millis(interval_ms)));
        in_rounds(arrivals.map(|()| Ok(keep_alive()))).try_collect().await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_keep_alives_that_overlap_wait_for_a_round() {
        assert_eq!(beginnings(3, 5).await, [5, 10, 15]);
        assert_eq!(beginnings(21, 1).await, [[1].as_slice(), &[12; 10], &[22; 10]].concat());
    }
}
