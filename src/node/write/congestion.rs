//! Congestion control: how much may be in flight, and how fast the log commits.
//!
//! What is in flight can neither be reordered nor refused any more. So there should be just enough of it to keep links, disks and
//! CPUs busy, and the rest should wait in the [backlog](super::backlog). As in TCP Vegas, the window follows the latency of entries,
//! whichever resource is the bottleneck.

use std::time::Duration;

/// The least window, in bytes.
const MIN_WINDOW: usize = 64 << 10;
/// An entry that finds no more than this in flight, itself included, measures the latency of an idle log.
const LIGHT_LOAD: usize = 16 << 10;
/// The window aims at one and a half times the idle latency, plus this.
const QUEUEING_DELAY: Duration = Duration::from_millis(75);

pub(super) struct Congestion {
    idle_latency: Duration,
    window: usize,
    /// Bytes per second, if the last entry has shown the limit. A lightly loaded log does not show how much more it could take.
    capacity: Option<f64>,
}

impl Default for Congestion {
    fn default() -> Self {
        Self { idle_latency: Duration::ZERO, window: MIN_WINDOW, capacity: None }
    }
}

impl Congestion {
    /// How many bytes may be in flight. The last proposal may exceed it.
    pub(super) fn window(&self) -> usize {
        self.window
    }

    /// How long an entry takes while the window is full.
    pub(super) fn target_latency(&self) -> Duration {
        self.idle_latency * 3 / 2 + QUEUEING_DELAY
    }

    /// How long the log takes for this many bytes; zero if it is not saturated.
    pub(super) fn time_for(&self, bytes: impl FnOnce() -> usize) -> Duration {
        self.capacity.map_or(Duration::ZERO, |capacity| Duration::from_secs_f64(bytes() as f64 / capacity))
    }

    /// Learns from an applied entry. `load` is what was in flight when it was submitted, including itself.
    pub(super) fn observe(&mut self, load: usize, latency: Duration) {
        let latency = latency.max(Duration::from_micros(1));
        // A window that has shrunk to the least, which one proposal can exceed, must notice if the latency has risen for good.
        let has_collapsed = self.window == MIN_WINDOW && self.capacity.is_some();
        let light_load = if has_collapsed { 2 * MIN_WINDOW } else { LIGHT_LOAD };
        if load <= light_load || latency < self.idle_latency {
            self.idle_latency = latency;
        }
        let target = self.target_latency();
        let throughput = load as f64 / latency.as_secs_f64();
        self.window = MIN_WINDOW.max((throughput * target.as_secs_f64()) as usize);
        self.capacity = (latency > (self.idle_latency + target) / 2).then_some(throughput);
    }

    /// The share of the window for one entry. So one entry can be replicated while another is applied.
    pub(super) fn entry_bytes(&self) -> usize {
        self.window / 2
    }

    /// Forgets the capacity, which may be another when the next burst comes.
    pub(super) fn become_idle(&mut self) {
        self.capacity = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Keeps the window full for some rounds, on a link with this round trip. Returns the last latency.
    fn saturate(congestion: &mut Congestion, round_trip: Duration, bytes_per_ms: usize) -> Duration {
        let mut latency = Duration::ZERO;
        for _ in 0..20 {
            let load = congestion.window();
            latency = round_trip.max(MS * u32::try_from(load / bytes_per_ms).unwrap());
            congestion.observe(load, latency);
        }
        latency
    }

    #[test]
    fn the_window_fills_a_link_and_queues_little() {
        for (round_trip, bytes_per_ms) in [(MS, 100_000), (MS * 100, 100_000), (MS * 20, 6_000)] {
            let mut congestion = Congestion::default();
            congestion.observe(300, round_trip);
            let latency = saturate(&mut congestion, round_trip, bytes_per_ms);
            assert!(latency.abs_diff(round_trip * 3 / 2 + QUEUEING_DELAY) <= MS * 2, "{latency:?}");
            assert!(congestion.time_for(|| 1_000 * bytes_per_ms).abs_diff(MS * 1_000) < MS * 20);
        }
    }

    #[test]
    fn the_window_recovers_when_the_latency_has_risen_for_good() {
        let mut congestion = Congestion::default();
        saturate(&mut congestion, MS, 1_000);
        saturate(&mut congestion, MS * 1_200, 100_000);
        assert!(congestion.window() > 100 * MIN_WINDOW, "{}", congestion.window());
    }

    #[test]
    fn a_light_load_predicts_no_wait() {
        let mut congestion = Congestion::default();
        congestion.observe(300, MS * 400);
        assert_eq!(congestion.time_for(|| 64 << 20), Duration::ZERO);
    }
}
