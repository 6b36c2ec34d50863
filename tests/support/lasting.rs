//! The faults that are permanent during a liveness phase, for the simulation and the chaos tests. None of them excuses
//! a cluster from making progress: they hit a minority, or are ordinary operating conditions.

use std::time::Duration;

use meshstore_dev::{Links, Party};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

/// How far a wrong clock is ahead.
pub const YEAR_MS: i64 = 365 * 86_400_000;
/// How long the leader's clock is ahead in an excursion.
pub const EXCURSION: Duration = Duration::from_secs(6);
/// The one-way delay of low-bandwidth links.
pub const THIN_LINK_DELAY: Duration = Duration::from_millis(50);
const BITS_PER_SECOND: [u64; 3] = [1_000_000, 4_000_000, 20_000_000];
const MAX_PACKET_BYTES: u64 = 1_200;

/// A fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    /// The node keeps whatever faults it had when the phase began.
    Unhealed,
    Down,
    Isolated,
    /// The node can send, but not receive.
    Deaf,
    /// The node can receive, but not send.
    Mute,
    /// The node's links are limited to this many bits per second.
    ThinLinks(u64),
    /// Its links lose large packets, so that only heartbeats pass.
    LargePacketsLost,
    HungDisk,
    /// Another program has filled its disk.
    FullDisk,
    ClockAhead,
}

impl Lasting {
    pub fn choose(rng: &mut StdRng) -> Self {
        let thin = Self::ThinLinks(*BITS_PER_SECOND.choose(rng).unwrap());
        let all = [
            Self::Unhealed,
            Self::Down,
            Self::Isolated,
            Self::Deaf,
            Self::Mute,
            thin,
            Self::LargePacketsLost,
            Self::HungDisk,
            Self::FullDisk,
            Self::ClockAhead,
        ];
        *all.choose(rng).unwrap()
    }

    /// Whether the node must catch up despite this fault.
    pub fn is_reachable(self) -> bool {
        matches!(self, Self::ThinLinks(_) | Self::ClockAhead)
    }

    /// Adds this fault to the links among `all` nodes, if it is a network fault.
    pub fn add_to(self, links: &mut Links, node: u64, all: &[u64]) {
        let node = Party::Node(node);
        let all: Vec<Party> = all.iter().copied().map(Party::Node).collect();
        match self {
            Self::Isolated => links.cut(&[node], &all),
            Self::Deaf => links.cut_one_way(&all, &[node]),
            Self::Mute => links.cut_one_way(&[node], &all),
            Self::ThinLinks(bits_per_second) => links.throttle(node, bits_per_second),
            Self::LargePacketsLost => links.drop_packets(node, MAX_PACKET_BYTES),
            Self::Unhealed | Self::Down | Self::HungDisk | Self::FullDisk | Self::ClockAhead => {}
        }
    }
}

/// All faults of a liveness phase.
#[derive(Clone, Debug, Default)]
pub struct Scenario {
    /// One for each node of the minority.
    pub minority: Vec<Lasting>,
    /// Whether the first of these hits the leader. Otherwise all hit followers.
    pub hits_leader: bool,
    /// The bandwidth limit of all links, which then also have a high latency.
    pub bits_per_second: Option<u64>,
    /// Whether the live data takes more than a third of each disk.
    pub small_disks: bool,
    /// Whether the leader's clock is a year ahead for the first seconds.
    pub clock_excursion: bool,
}

impl Scenario {
    pub fn choose(rng: &mut StdRng, nodes: u64) -> Self {
        let size = if rng.random_bool(0.85) { (nodes - 1) / 2 } else { 0 };
        let minority: Vec<Lasting> = (0..size).map(|_| Lasting::choose(rng)).collect();
        Self {
            hits_leader: rng.random_bool(0.5),
            bits_per_second: rng.random_bool(0.25).then(|| *BITS_PER_SECOND.choose(rng).unwrap()),
            small_disks: rng.random_bool(0.25),
            // A majority of the clocks must be right.
            clock_excursion: rng.random_bool(0.3) && !minority.contains(&Lasting::ClockAhead),
            minority,
        }
    }

    /// The nodes of the minority, with their faults.
    pub fn victims(&self, all: &[u64], leader: u64) -> Vec<(u64, Lasting)> {
        let followers = all.iter().copied().filter(|id| *id != leader);
        self.hits_leader.then_some(leader).into_iter().chain(followers).zip(self.minority.iter().copied()).collect()
    }

    /// The bandwidth of the slowest link.
    pub fn thinnest(&self) -> Option<u64> {
        let rate = |fault: &Lasting| if let Lasting::ThinLinks(rate) = fault { Some(*rate) } else { None };
        self.minority.iter().filter_map(rate).chain(self.bits_per_second).min()
    }

    /// Whether the disks are size-limited. While a leader has free space, it may retain its log for a member that
    /// responds but lags. So usage of an unlimited disk must level off only if there is no such member.
    pub fn limits_disks(&self) -> bool {
        self.small_disks || self.minority.iter().any(|fault| !matches!(fault, Lasting::Down | Lasting::Isolated))
    }
}

/// The value of a gauge in the text of `/metrics`.
pub fn gauge(metrics: &str, name: &str) -> Option<u64> {
    metrics
        .lines()
        .find_map(|line| line.strip_prefix("meshstore_")?.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}
