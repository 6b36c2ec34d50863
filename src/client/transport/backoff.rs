//! The wait before the next attempt: exponential backoff with jitter, so that clients that failed together do not retry
//! together. The retry loop is in `call.rs`: [`Call::wait_to_retry`](super::call::Call::wait_to_retry) decides whether to retry.
//!
//! The jitter comes from a small generator (SplitMix64), which a simulation can seed to get the same waits for the same calls.

use std::{
    hash::{BuildHasher, RandomState},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use meshstore_api::{Error, error::Cause, model::trace::TraceParent, telemetry};

const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// When a call that the client itself has refused should be retried, in milliseconds.
const RETRY_AFTER_MS: u64 = 100;

/// The error for a call that is not sent, because the client has too many others.
pub(super) fn overloaded(reason: String) -> Error {
    Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS }
}

/// A pseudo-random generator, for jitter and for the ids of traces and requests.
#[derive(Debug)]
pub(crate) struct Jitter(AtomicU64);

impl Jitter {
    /// Seeds the generator; without a seed, from the operating system.
    pub(crate) fn new(seed: Option<u64>) -> Self {
        Self(AtomicU64::new(seed.unwrap_or_else(fresh_seed)))
    }

    /// The next pseudo-random number.
    pub(crate) fn next(&self) -> u64 {
        const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
        let mut mixed = self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// The trace of a new call: that of the caller's span, or else a new one.
    pub(crate) fn trace(&self) -> TraceParent {
        let inherited = telemetry::current().and_then(|context| telemetry::header_of(&context));
        inherited.unwrap_or_else(|| TraceParent::without_span(u128::from(self.next()) << 64 | u128::from(self.next())))
    }

    /// The wait after `failures` failed attempts (at least 1): between 50% and 100% of a step that doubles each
    /// time.
    pub(crate) fn backoff(&self, failures: u32) -> Duration {
        let step = INITIAL_BACKOFF.saturating_mul(1 << failures.saturating_sub(1).min(10)).min(MAX_BACKOFF);
        self.spread(step / 2)
    }

    /// A random time between `time` and twice `time`.
    pub(crate) fn spread(&self, time: Duration) -> Duration {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        time + Duration::from_nanos(self.next() % nanos.max(1))
    }
}

/// A seed that no other process has. The keys of std's hash maps are not enough: children of `fork` inherit them, and would
/// all generate the same trace ids.
fn fresh_seed() -> u64 {
    let mut bytes = [0; 8];
    match meshstore_api::tls::provider().secure_random.fill(&mut bytes) {
        Ok(()) => u64::from_le_bytes(bytes),
        Err(_) => RandomState::new().hash_one(std::process::id()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_a_maximum_and_is_deterministic_per_seed() {
        let waits = |seed| {
            let jitter = Jitter::new(Some(seed));
            (1..40).map(|failures| jitter.backoff(failures)).collect::<Vec<_>>()
        };
        assert_eq!(waits(1), waits(1));
        assert_ne!(waits(1), waits(2));
        assert!(waits(1).iter().all(|wait| (INITIAL_BACKOFF / 2..=MAX_BACKOFF).contains(wait)));
        assert!(waits(1)[6..].iter().all(|wait| *wait >= MAX_BACKOFF / 2));
    }
}
