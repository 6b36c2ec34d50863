//! The election timeouts of `cluster.toml`, and the warning when the round-trip time to a quorum (*distance*) exceeds them.

use std::{sync::Arc, time::Duration};

use crate::Shared;

/// How often to check whether the other nodes are too far away.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// `election_min_ms` and `election_max_ms`. A follower asks for votes when it has heard nothing for `max` plus a random time
/// between the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elections {
    /// The minimum election timeout: the shortest time that a candidate gets to collect its votes.
    pub min: Duration,
    /// How long a node refuses to vote for others after contact with a leader.
    pub max: Duration,
}

impl Elections {
    /// The earliest time at which another leader can be elected, counted from when a quorum last acknowledged the
    /// current one.
    pub(crate) fn earliest_failover(self) -> Duration {
        self.max + self.min
    }

    /// Why elections are late or fail if a quorum takes this long to respond, and what to write into `cluster.toml`; `None` if
    /// the timeouts suffice.
    pub(crate) fn too_short_for(self, distance: Duration) -> Option<String> {
        if distance <= self.min {
            return None;
        }
        let latency_ms = distance.as_millis();
        let min_ms = self.min.as_millis();
        let suggested_min_ms = (latency_ms * 3 / 2).next_multiple_of(50);
        let suggested_max_ms = (suggested_min_ms * 5 / 3).next_multiple_of(50);
        Some(format!(
            "a quorum responds to this node only after {latency_ms} ms, which is longer than election_min_ms = {min_ms}: \
             set election_min_ms = {suggested_min_ms} and election_max_ms = {suggested_max_ms} in cluster.toml on all nodes"
        ))
    }
}

impl Shared {
    /// Why the election timeouts are too short for the distance of the other nodes, if they are.
    pub(crate) fn distance_warning(&self) -> Option<String> {
        self.consensus.quorum_distance().and_then(|distance| self.elections.too_short_for(distance))
    }
}

/// Logs a warning when the other nodes become too far away.
pub(crate) async fn watch_distance(shared: Arc<Shared>) {
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    let mut was_too_far = false;
    let mut warned = false;
    loop {
        ticks.tick().await;
        let too_far = shared.distance_warning();
        // Warns only after two consecutive checks, since the first responses wait for a connection to be opened.
        if let Some(reason) = too_far.as_ref().filter(|_| was_too_far && !warned) {
            tracing::warn!("elections may fail: {reason}");
            warned = true;
        }
        was_too_far = too_far.is_some();
        warned &= was_too_far;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_names_the_short_timeout_and_suggests_values() {
        let ms = Duration::from_millis;
        let defaults = Elections { min: ms(300), max: ms(500) };
        assert_eq!(defaults.too_short_for(ms(250)), None);
        let advice = defaults.too_short_for(ms(420)).unwrap();
        assert!(advice.contains("after 420 ms, which is longer than election_min_ms = 300"), "{advice}");
        assert!(advice.contains("set election_min_ms = 650 and election_max_ms = 1100 in cluster.toml"), "{advice}");
        assert_eq!(Elections { min: ms(650), max: ms(1_100) }.too_short_for(ms(420)), None);
    }
}
