//! Rate limiting: the quota of requests per second that each principal has on one node.
//!
//! This is the generic cell rate algorithm (GCRA), equivalent to a token bucket that holds one second of calls.

use std::{collections::HashMap, time::Duration};

use meshstore_api::{Error, Result, error::Cause, model::Principal};
use tokio::time::Instant;

/// Once this many principals are tracked, those without a backlog are evicted.
const MAX_CALLERS: usize = 10_000;

/// When each limited caller's next call would be due if its calls were spread evenly.
#[derive(Default)]
pub(super) struct RateLimiter(HashMap<Principal, Instant>);

impl RateLimiter {
    /// Counts a call of a principal that may make `rate` requests per second. Bursts of up to `rate` calls are allowed. Errors:
    /// `ResourceExhausted`.
    pub(super) fn admit(&mut self, principal: &Principal, rate: u32, now: Instant) -> Result<()> {
        if self.0.len() >= MAX_CALLERS {
            self.0.retain(|_, due| *due > now);
        }
        let due = self.0.get(principal).copied().unwrap_or(now).max(now);
        let backlog = due.duration_since(now);
        let interval = Duration::from_secs(1) / rate;
        if backlog + interval > Duration::from_secs(1) {
            let wait = backlog + interval - Duration::from_secs(1);
            return Err(Error::ResourceExhausted {
                cause: Cause::Quota,
                reason: format!("{principal} may make at most {rate} requests per second on this node"),
                retry_after_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1),
            });
        }
        self.0.insert(principal.clone(), due + interval);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_limited_to_one_second_of_calls() {
        let mut call_rates = RateLimiter::default();
        let start = Instant::now();
        let billing = Principal::Service("billing".into());
        let other = Principal::Service("other".into());
        let mut wait_ms =
            |principal: &Principal, ms: u64| match call_rates.admit(principal, 10, start + Duration::from_millis(ms)) {
                Ok(()) => 0,
                Err(Error::ResourceExhausted { retry_after_ms, .. }) => retry_after_ms,
                Err(other) => panic!("{other}"),
            };
        assert!((0..10).all(|_| wait_ms(&billing, 0) == 0));
        assert_eq!((wait_ms(&billing, 0), wait_ms(&other, 0)), (100, 0));
        assert_eq!((wait_ms(&billing, 40), wait_ms(&billing, 100), wait_ms(&billing, 100)), (60, 0, 100));
        assert!((0..10).all(|_| wait_ms(&billing, 5_000) == 0));
        assert_eq!(wait_ms(&billing, 5_000), 100);
    }
}
