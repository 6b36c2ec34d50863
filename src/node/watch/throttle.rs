//! Limits how often the watchers of a scope are woken, if there are many of them.
//!
//! Waking a watcher and sending to it costs about the same for one change as for a hundred. So when many watchers of a scope
//! were woken, further changes of that scope gather for a time that grows with their number. A change after a quiet time is
//! delivered at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use meshstore_api::model::ScopeId;
use tokio::time::Instant;

/// Scopes with fewer watchers are not throttled.
const MIN_WATCHERS: u32 = 32;
/// How much each woken watcher delays the next wake-up of its scope.
const DELAY_PER_WATCHER: Duration = Duration::from_micros(100);
const MAX_DELAY: Duration = Duration::from_millis(100);

/// The throttled scopes, each with the earliest time of its next wake-up.
#[derive(Default)]
pub(super) struct Throttle {
    until: BTreeMap<ScopeId, Instant>,
    /// The scopes that have changed while throttled.
    changed: BTreeSet<ScopeId>,
}

impl Throttle {
    /// When the next delayed wake-up is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.changed.iter().filter_map(|scope| self.until.get(scope)).min().copied()
    }

    /// Adds scopes that have changed, and calls `wake` for all that are due. It returns how many watchers it has woken.
    pub(super) fn wake(&mut self, changed: BTreeSet<ScopeId>, mut wake: impl FnMut(ScopeId) -> usize) {
        let now = Instant::now();
        self.until.retain(|_, until| *until > now);
        self.changed.extend(changed);
        self.changed.retain(|scope| {
            if self.until.contains_key(scope) {
                return true;
            }
            let woken = u32::try_from(wake(*scope)).unwrap_or(u32::MAX);
            if woken >= MIN_WATCHERS {
                self.until.insert(*scope, now + (DELAY_PER_WATCHER * woken).min(MAX_DELAY));
            }
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_crowd_rests_and_misses_nothing_while_others_are_woken_at_once() {
        let crowd = ScopeId::new(1, 1);
        let few = ScopeId::new(1, 2);
        let mut throttle = Throttle::default();
        let woken = |throttle: &mut Throttle, changed: &[ScopeId]| {
            let mut woken = Vec::new();
            throttle.wake(changed.iter().copied().collect(), |scope| {
                woken.push(scope);
                if scope == crowd { 5_000 } else { 3 }
            });
            woken
        };
        assert_eq!((woken(&mut throttle, &[crowd, few]), throttle.next_due()), (vec![crowd, few], None));
        assert_eq!(woken(&mut throttle, &[crowd, few]), [few]);
        assert_eq!(throttle.next_due(), Some(Instant::now() + MAX_DELAY));
        tokio::time::advance(MAX_DELAY).await;
        assert_eq!((woken(&mut throttle, &[]), throttle.next_due()), (vec![crowd], None));
    }
}
