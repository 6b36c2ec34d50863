//! Lets a crowd of watchers rest between two changes.
//!
//! Waking a watcher and sending to it costs about the same for one change as for a hundred. So when many watchers of a scope were
//! woken, further changes of that scope gather for a time that grows with their number. A change after a quiet time is told at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use meshstore_api::model::ScopeId;
use tokio::time::Instant;

/// Fewer watchers of a scope never rest.
const CROWD: u32 = 32;
/// The rest for each watcher that was woken, and the longest rest.
const EACH: Duration = Duration::from_micros(100);
const LONGEST: Duration = Duration::from_millis(100);

/// See the module's text.
#[derive(Default)]
pub(super) struct Rests {
    until: BTreeMap<ScopeId, Instant>,
    /// The scopes that have changed during their rest.
    changed: BTreeSet<ScopeId>,
}

impl Rests {
    /// When the next rest ends during which something has changed.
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
            if woken >= CROWD {
                self.until.insert(*scope, now + (EACH * woken).min(LONGEST));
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
        let mut rests = Rests::default();
        let woken = |rests: &mut Rests, changed: &[ScopeId]| {
            let mut woken = Vec::new();
            rests.wake(changed.iter().copied().collect(), |scope| {
                woken.push(scope);
                if scope == crowd { 5_000 } else { 3 }
            });
            woken
        };
        assert_eq!((woken(&mut rests, &[crowd, few]), rests.next_due()), (vec![crowd, few], None));
        assert_eq!(woken(&mut rests, &[crowd, few]), [few]);
        assert_eq!(rests.next_due(), Some(Instant::now() + LONGEST));
        tokio::time::advance(LONGEST).await;
        assert_eq!((woken(&mut rests, &[]), rests.next_due()), (vec![crowd], None));
    }
}
