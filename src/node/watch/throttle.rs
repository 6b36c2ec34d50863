//! Limits how often the watchers of a key or prefix (a *slot*) are woken, if there are many of them.
//!
//! Waking a watcher and sending to it costs about the same for one change as for a hundred. So when many watchers of a slot
//! were woken, further changes of that slot are batched for a time that grows with their number. A change after a quiet time is
//! delivered at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::key_index::SlotId;

/// Slots with fewer watchers are not throttled.
const MIN_WATCHERS: u32 = 32;
/// How much each woken watcher delays the next wake-up of its slot.
const DELAY_PER_WATCHER: Duration = Duration::from_micros(100);
const MAX_DELAY: Duration = Duration::from_millis(100);

/// The throttled slots, each with the earliest time of its next wake-up.
#[derive(Default)]
pub(super) struct Throttle {
    until: BTreeMap<SlotId, Instant>,
    /// The slots that have changed while throttled.
    changed: BTreeSet<SlotId>,
}

impl Throttle {
    /// When the next delayed wake-up is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.changed.iter().filter_map(|slot| self.until.get(slot)).min().copied()
    }

    /// Adds slots that have changed, and calls `wake` for all that are due. `wake` returns how many watchers it has woken.
    pub(super) fn wake(&mut self, changed: BTreeSet<SlotId>, mut wake: impl FnMut(SlotId) -> usize) {
        let now = Instant::now();
        self.until.retain(|_, until| *until > now);
        self.changed.extend(changed);
        self.changed.retain(|slot| {
            if self.until.contains_key(slot) {
                return true;
            }
            let woken = u32::try_from(wake(*slot)).unwrap_or(u32::MAX);
            if woken >= MIN_WATCHERS {
                self.until.insert(*slot, now + (DELAY_PER_WATCHER * woken).min(MAX_DELAY));
            }
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_slots_with_many_watchers_are_throttled_and_no_wakeup_is_lost() {
        let busy_slot = 1;
        let quiet_slot = 2;
        let mut throttle = Throttle::default();
        let woken = |throttle: &mut Throttle, changed: &[SlotId]| {
            let mut woken = Vec::new();
            throttle.wake(changed.iter().copied().collect(), |slot| {
                woken.push(slot);
                if slot == busy_slot { 5_000 } else { 3 }
            });
            woken
        };
        assert_eq!(
            (woken(&mut throttle, &[busy_slot, quiet_slot]), throttle.next_due()),
            (vec![busy_slot, quiet_slot], None)
        );
        assert_eq!(woken(&mut throttle, &[busy_slot, quiet_slot]), [quiet_slot]);
        assert_eq!(throttle.next_due(), Some(Instant::now() + MAX_DELAY));
        tokio::time::advance(MAX_DELAY).await;
        assert_eq!((woken(&mut throttle, &[]), throttle.next_due()), (vec![busy_slot], None));
    }
}
