//! The congestion window of a [link](super::link): how many bytes may be in flight.
//!
//! The window is what the link has been seen to carry in its base round-trip time plus [`QUEUE_DELAY`]. That keeps the link busy, and
//! the queue before its bottleneck short.
//!
//! The base round-trip time is the shortest of the last two periods, so it follows a change of the route. It must not include our
//! own queue, or the window would grow forever. So at the start of each period the window is too small to keep the link busy, which
//! drains the queue. All links of a node do that at the same time, since they may share the bottleneck.

use std::time::Duration;

/// How long bulk data may delay other packets. It is well below any election timeout.
const QUEUE_DELAY: Duration = Duration::from_millis(100);
/// How often the base round-trip time is remeasured.
const PERIOD: Duration = Duration::from_secs(5);
const INITIAL_BYTES: usize = 16 << 10;
const MIN_BYTES: usize = 8 << 10;
/// More than HTTP/2's flow control allows anyway.
const MAX_BYTES: usize = 8 << 20;
/// The window shrinks after this many late probes in a row. Fewer may be due to a lost packet or a busy node.
const LATE_PROBES: u32 = 3;
/// How many probes are sent for each window of data.
const PROBES_PER_WINDOW: usize = 4;

/// A link's congestion window. All times are counted from an epoch that the links of a node share.
pub(super) struct Window {
    bytes: usize,
    /// Cumulative byte counts: `sent` in total, `probed` up to the last probe, and `settled` for those no longer in
    /// flight.
    sent: u64,
    probed: u64,
    settled: u64,
    /// When `settled` last grew, or the link began to send after it was empty.
    settled_at: Duration,
    base: BaseRoundTrip,
    late_probes: u32,
}

/// A request that follows some data. Its response says that the data has arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    /// The data that was in flight when the probe was sent.
    from: u64,
    to: u64,
    /// When the link began to carry this data.
    since: Duration,
    sent_at: Duration,
}

/// The shortest round trips of the last two periods in which there were any.
#[derive(Default)]
struct BaseRoundTrip {
    period: u128,
    current: Option<Duration>,
    previous: Option<Duration>,
}

impl BaseRoundTrip {
    fn get(&self) -> Duration {
        self.current.into_iter().chain(self.previous).min().unwrap_or_default()
    }

    fn note(&mut self, now: Duration, round_trip: Duration) {
        let period = now.as_millis() / PERIOD.as_millis();
        if period != self.period {
            *self = Self { period, current: None, previous: self.current };
        }
        self.current = Some(self.current.map_or(round_trip, |shortest| shortest.min(round_trip)));
    }
}

impl Default for Window {
    fn default() -> Self {
        Self {
            bytes: INITIAL_BYTES,
            sent: 0,
            probed: 0,
            settled: 0,
            settled_at: Duration::ZERO,
            base: BaseRoundTrip::default(),
            late_probes: 0,
        }
    }
}

impl Window {
    /// Its size at this time.
    pub(super) fn bytes(&self, now: Duration) -> usize {
        let target_ms = self.target().as_millis();
        if now.as_millis() % PERIOD.as_millis() >= 2 * target_ms {
            return self.bytes;
        }
        let without_queue = self.bytes as u128 * self.base.get().as_millis() / target_ms;
        usize::try_from(without_queue * 3 / 4).unwrap_or(self.bytes).max(self.bytes / 4).max(MIN_BYTES)
    }

    /// The bytes that are in flight.
    pub(super) fn in_flight(&self) -> usize {
        between(self.settled, self.sent)
    }

    /// How many bytes may be sent now, at most up to the next probe; 0 if the window is full.
    pub(super) fn sendable_bytes(&self, now: Duration) -> usize {
        let until_probe = self.probe_interval(now).saturating_sub(between(self.probed, self.sent)).max(1);
        // Without a probe in flight, nothing would ever open the window.
        let may_send = self.in_flight() + until_probe <= self.bytes(now) || self.probed <= self.settled;
        if may_send { until_probe } else { 0 }
    }

    /// Notes that bytes are sent. Returns the probe that must follow them, if one is due.
    pub(super) fn send(&mut self, now: Duration, bytes: usize) -> Option<Probe> {
        if self.sent == self.settled {
            self.settled_at = now;
        }
        self.sent += bytes as u64;
        if between(self.probed, self.sent) < self.probe_interval(now) {
            return None;
        }
        self.probed = self.sent;
        Some(Probe { from: self.settled, to: self.sent, since: self.settled_at, sent_at: now })
    }

    /// Notes the response to a probe, and adapts the size.
    pub(super) fn on_probe_response(&mut self, now: Duration, probe: Probe) {
        let round_trip = now.saturating_sub(probe.sent_at);
        self.base.note(now, round_trip);
        let elapsed = now.saturating_sub(probe.since).as_micros().max(1);
        let target_bytes = u128::from(probe.to - probe.from) * self.target().as_micros() / elapsed;
        let target_bytes = usize::try_from(target_bytes).unwrap_or(usize::MAX);
        self.late_probes = if round_trip > self.target() { self.late_probes.saturating_add(1) } else { 0 };
        // It doubles at most once per round trip, since a traffic shaper lets a short burst pass at any speed.
        let max = self.bytes + between(self.settled, probe.to);
        let min = if self.late_probes >= LATE_PROBES { self.bytes / 2 } else { self.bytes };
        self.bytes = target_bytes.clamp(min, max).clamp(MIN_BYTES, MAX_BYTES);
        self.settle(now, probe);
    }

    /// Notes that the data before a probe is no longer in flight: it has arrived, or was lost with its connection.
    pub(super) fn settle(&mut self, now: Duration, probe: Probe) {
        self.settled = self.settled.max(probe.to);
        self.settled_at = now;
    }

    /// The round-trip time of a link that is just saturated.
    fn target(&self) -> Duration {
        self.base.get() + QUEUE_DELAY
    }

    fn probe_interval(&self, now: Duration) -> usize {
        self.bytes(now) / PROBES_PER_WINDOW
    }
}

/// The bytes between two positions.
fn between(from: u64, to: u64) -> usize {
    usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const STEP: Duration = Duration::from_millis(1);

    /// Senders that always have data, behind one bottleneck with a queue of any length.
    struct Bottleneck {
        bytes_per_second: f64,
        round_trip: Duration,
        senders: Vec<Window>,
        now: Duration,
        /// When the queue will be empty.
        busy_until: Duration,
        responses: VecDeque<ProbeResponse>,
    }

    struct ProbeResponse {
        at: Duration,
        sender: usize,
        probe: Probe,
    }

    #[derive(Debug, Default)]
    struct Measurements {
        utilisation: f64,
        longest_queue: Duration,
    }

    impl Bottleneck {
        fn new(mbit: u32, round_trip_ms: u64) -> Self {
            Self {
                bytes_per_second: f64::from(mbit) * 125_000.0,
                round_trip: Duration::from_millis(round_trip_ms),
                senders: vec![Window::default()],
                now: Duration::ZERO,
                busy_until: Duration::ZERO,
                responses: VecDeque::new(),
            }
        }

        fn run(&mut self, seconds: u32) -> Measurements {
            let mut measured = Measurements::default();
            let mut busy = Duration::ZERO;
            for _ in 0..seconds * 1_000 {
                self.now += STEP;
                while let Some(response) = self.responses.pop_front_if(|response| response.at <= self.now) {
                    self.senders[response.sender].on_probe_response(self.now, response.probe);
                }
                for (sender, window) in self.senders.iter_mut().enumerate() {
                    while let bytes @ 1.. = window.sendable_bytes(self.now) {
                        let duration = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
                        busy += duration;
                        self.busy_until = self.busy_until.max(self.now) + duration;
                        let at = self.busy_until + self.round_trip;
                        self.responses.extend(window.send(self.now, bytes).map(|probe| ProbeResponse {
                            at,
                            sender,
                            probe,
                        }));
                    }
                }
                measured.longest_queue = measured.longest_queue.max(self.busy_until.saturating_sub(self.now));
            }
            Measurements { utilisation: busy.as_secs_f64() / f64::from(seconds), ..measured }
        }
    }

    fn assert_busy_with_a_short_queue(measured: &Measurements, case: &str) {
        assert!(measured.utilisation > 0.85 && measured.longest_queue < QUEUE_DELAY * 3, "{case}: {measured:?}");
    }

    #[test]
    fn a_link_is_kept_busy_and_its_queue_short() {
        for mbit in [1, 4, 20, 100] {
            for round_trip_ms in [0, 20, 100, 250] {
                let measured = Bottleneck::new(mbit, round_trip_ms).run(120);
                assert_busy_with_a_short_queue(&measured, &format!("{mbit} Mbit/s, {round_trip_ms} ms"));
            }
        }
    }

    #[test]
    fn links_that_share_a_bottleneck_do_not_drive_up_its_queue() {
        let mut bottleneck = Bottleneck::new(4, 100);
        for _ in 0..3 {
            bottleneck.run(7);
            bottleneck.senders.push(Window::default());
        }
        bottleneck.run(20);
        assert_busy_with_a_short_queue(&bottleneck.run(300), "four senders");
    }

    #[test]
    fn the_window_follows_a_change_of_the_link() {
        let mut bottleneck = Bottleneck::new(20, 10);
        bottleneck.run(20);
        bottleneck.round_trip = Duration::from_millis(250);
        bottleneck.run(20);
        assert_busy_with_a_short_queue(&bottleneck.run(20), "a longer route");
        bottleneck.bytes_per_second /= 20.0;
        bottleneck.run(20);
        assert_busy_with_a_short_queue(&bottleneck.run(20), "a thinner link");
    }

    #[test]
    fn a_trickle_does_not_open_the_window() {
        let mut window = Window::default();
        for second in 1..1_000 {
            let now = Duration::from_secs(second);
            if let Some(probe) = window.send(now, 500) {
                window.on_probe_response(now + STEP, probe);
            }
        }
        assert_eq!(window.bytes, INITIAL_BYTES);
    }
}
