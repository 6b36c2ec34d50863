//! Counts the writes that were refused because of overload, by principal.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// How many principals are counted by name.
const MAX_PRINCIPALS: usize = 100;
/// The name under which all further principals are counted.
const OTHERS: &str = "others";
/// An overload is over once nothing was refused for this long.
const EPISODE_GAP: Duration = Duration::from_secs(60);

/// The refused writes of each principal.
#[derive(Default)]
pub struct Shedding(Mutex<BTreeMap<String, Shed>>);

struct Shed {
    total: u64,
    /// How many of them belong to the last overload.
    in_episode: u64,
    last_at: Instant,
}

impl Shedding {
    pub(crate) fn record(&self, principal: &str) {
        let now = Instant::now();
        let mut principals = self.principals();
        let name =
            if principals.len() < MAX_PRINCIPALS || principals.contains_key(principal) { principal } else { OTHERS };
        let shed = principals.entry(name.to_owned()).or_insert(Shed { total: 0, in_episode: 0, last_at: now });
        if now - shed.last_at > EPISODE_GAP {
            shed.in_episode = 0;
        }
        shed.total += 1;
        shed.in_episode += 1;
        shed.last_at = now;
        let is_first = shed.in_episode == 1;
        drop(principals);
        if is_first {
            tracing::warn!(principal, "the store is overloaded, and refuses writes");
        }
    }

    /// The refusals since the node started.
    pub fn totals(&self) -> Vec<(String, u64)> {
        self.principals().iter().map(|(name, shed)| (name.clone(), shed.total)).collect()
    }

    /// The refusals of overloads that have lasted into the last minute.
    pub(crate) fn recent(&self) -> Vec<(String, u64)> {
        let principals = self.principals();
        let recent = principals.iter().filter(|(_, shed)| shed.last_at.elapsed() <= EPISODE_GAP);
        recent.map(|(name, shed)| (name.clone(), shed.in_episode)).collect()
    }

    fn principals(&self) -> MutexGuard<'_, BTreeMap<String, Shed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_overload_is_recent_for_a_minute_and_stays_in_the_totals() {
        let shedding = Shedding::default();
        ["noisy", "noisy", "other"].into_iter().for_each(|principal| shedding.record(principal));
        tokio::time::advance(EPISODE_GAP * 2).await;
        shedding.record("noisy");
        assert_eq!(shedding.recent(), [("noisy".into(), 1)]);
        assert_eq!(shedding.totals(), [("noisy".into(), 3), ("other".into(), 1)]);
    }

    #[tokio::test]
    async fn further_principals_share_one_name() {
        let shedding = Shedding::default();
        (0..MAX_PRINCIPALS + 7).for_each(|number| shedding.record(&format!("service/{number}")));
        assert_eq!(shedding.totals().first(), Some(&(OTHERS.into(), 7)));
    }
}
