//! Keeps retries from multiplying the load of an overloaded store.
//!
//! A call that was refused because of overload needs a token to try again, and each call that succeeds adds one. So a burst of
//! writes drains as fast as the store takes them, and a lasting overload sees no more retries than successes.

use std::time::Duration;

use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, timeout, timeout_at},
};

/// How many tokens can be saved.
const MAX_TOKENS: usize = 32;
/// Without tokens, one call may retry after this long, to find out whether the overload is over.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct RetryBudget {
    tokens: Semaphore,
    /// Held by the call that gets the next token. The others wait for it in order.
    first_in_line: Mutex<()>,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self { tokens: Semaphore::new(MAX_TOKENS), first_in_line: Mutex::new(()) }
    }
}

impl RetryBudget {
    pub(super) fn record_success(&self) {
        if self.tokens.available_permits() < MAX_TOKENS {
            self.tokens.add_permits(1);
        }
    }

    /// Waits until a call may retry. Returns false if that is not by `until`.
    pub(super) async fn take(&self, until: Instant) -> bool {
        let take = async {
            let _first = self.first_in_line.lock().await;
            if let Ok(Ok(token)) = timeout(PROBE_INTERVAL, self.tokens.acquire()).await {
                token.forget();
            }
        };
        timeout_at(until, take).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// How many of 1,000 calls may retry within just over a second.
    async fn retries(budget: &RetryBudget) -> usize {
        let until = Instant::now() + Duration::from_millis(1_050);
        join_all((0..1_000).map(|_| budget.take(until))).await.into_iter().filter(|may_retry| *may_retry).count()
    }

    #[tokio::test(start_paused = true)]
    async fn retries_are_limited_to_the_successes_and_a_few_probes() {
        let budget = RetryBudget::default();
        assert_eq!(retries(&budget).await, MAX_TOKENS + 10);
        (0..7).for_each(|_| budget.record_success());
        assert_eq!(retries(&budget).await, 7 + 10);
        (0..1_000).for_each(|_| budget.record_success());
        assert_eq!(retries(&budget).await, MAX_TOKENS + 10);
    }
}
