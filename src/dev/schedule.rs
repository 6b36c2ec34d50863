//! The fault schedule that a seed generates.
//!
//! A schedule is a series of episodes, each healed before the next. Episodes are shuffled in rounds, so every kind
//! occurs once per round of about half a minute. An episode is short compared with a client's default deadline, so that
//! a correct program's requests still succeed. Roles, such as the leader, are resolved only when the fault is injected.
//!
//! With an *outage*, episodes last as long as the user specifies, so that they can outlast leases. Such a schedule also
//! includes the faults that matter only when they last long. Users keep seeds in their tests, so a schedule without an
//! outage draws no random numbers for those faults, unless the user names them.

use std::time::Duration;

use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};

use crate::{Error, Fault, Result};

const YEAR_MS: i64 = 365 * 86_400_000;
const MAX_OUTAGE: Duration = Duration::from_secs(3_600);

/// A fault-free period, then faults injected one after the other. All are healed `hold` after the last one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Episode {
    /// The time without faults before it.
    pub(crate) calm: Duration,
    /// The faults, which are cumulative.
    pub(crate) faults: Vec<Fault>,
    /// The wait after each fault.
    pub(crate) hold: Duration,
}

/// An endless series of episodes.
pub(crate) struct Schedule {
    rng: StdRng,
    nodes: Vec<u64>,
    /// The names of the faults to choose from; all if empty.
    allowed: Vec<String>,
    /// How long each episode lasts; by default one to two seconds.
    outage: Option<Duration>,
    round: Vec<Vec<Fault>>,
}

impl Schedule {
    /// Errors: `Invalid` if `faults` has an unknown name, or the outage is out of range.
    pub(crate) fn new(seed: u64, nodes: Vec<u64>, faults: Vec<String>, outage: Option<Duration>) -> Result<Self> {
        if outage.is_some_and(|outage| !(Duration::from_secs(1)..=MAX_OUTAGE).contains(&outage)) {
            return Err(Error::Invalid("--outage must be from 1s to 1h".into()));
        }
        if let Some(unknown) = faults.iter().find(|name| !Fault::NAMES.contains(&name.as_str())) {
            return Err(Error::Invalid(format!(
                "there is no fault {unknown:?}; choose from {}",
                Fault::NAMES.join(", ")
            )));
        }
        Ok(Self { rng: StdRng::seed_from_u64(seed), nodes, allowed: faults, outage, round: Vec::new() })
    }

    fn generate_round(&mut self) {
        let leader = || "leader".to_owned();
        let all = || "all".to_owned();
        let skew_ms = self.rng.random_range(1..=30) * if self.rng.random() { 60_000 } else { -60_000 };
        self.round = vec![
            vec![partition(&[if self.nodes.len() > 1 { "leader" } else { "clients" }], false)],
            vec![self.random_partition()],
            vec![Fault::Kill { nodes: self.victim() }],
            // This loses any write that was acknowledged before it reached the disk.
            vec![Fault::SlowDisk { nodes: all(), ms: 400 }, Fault::Kill { nodes: all() }],
            vec![Fault::Pause { nodes: self.victim() }],
            vec![Fault::Restart { nodes: self.victim() }],
            vec![Fault::Delay { nodes: self.victim(), ms: self.rng.random_range(20..=120) }],
            vec![Fault::Skew { nodes: self.victim(), ms: skew_ms }],
            vec![Fault::SlowDisk { nodes: self.victim(), ms: self.rng.random_range(50..=400) }],
            vec![Fault::FillDisk { nodes: self.victim() }],
            vec![Fault::Lag { nodes: leader(), ms: self.rng.random_range(50..=300) }],
            vec![Fault::DropAnswers { nodes: all(), percent: self.rng.random_range(20..=80) }],
        ];
        if self.outage.is_some() {
            // Log time does not advance without a leader, so leases expire only if the cluster keeps running while
            // their holders are cut off.
            self.round.push(vec![partition(&["all", "clients"], false)]);
            self.round.push(vec![Fault::Skew { nodes: leader(), ms: YEAR_MS }]);
        }
        self.add_lasting_faults();
        let is_allowed =
            |fault: &Fault| self.allowed.is_empty() || self.allowed.iter().any(|name| name == fault.name());
        self.round.iter_mut().for_each(|faults| faults.retain(is_allowed));
        self.round.retain(|faults| !faults.is_empty());
        self.round.shuffle(&mut self.rng);
    }

    fn add_lasting_faults(&mut self) {
        let is_enabled = |schedule: &Self, name: &str| {
            schedule.outage.is_some() || schedule.allowed.iter().any(|allowed| allowed == name)
        };
        if is_enabled(self, "throttle") {
            let bits_per_second = self.rng.random_range(1..=20) * 1_000_000;
            self.round.push(vec![Fault::Throttle { nodes: "all".into(), bits_per_second }]);
        }
        if is_enabled(self, "drop-packets") {
            let fault = Fault::DropPackets { nodes: self.victim(), larger_than: self.rng.random_range(500..=1_400) };
            self.round.push(vec![fault]);
        }
        if is_enabled(self, "hang-disk") {
            let fault = Fault::HangDisk { nodes: self.victim() };
            self.round.push(vec![fault]);
        }
        if is_enabled(self, "shrink-disk") {
            let fault = Fault::ShrinkDisk { nodes: self.victim(), free_mib: self.rng.random_range(0..=16) };
            self.round.push(vec![fault]);
        }
    }

    /// Picks a fault's target: the leader or a random node, with equal probability.
    fn victim(&mut self) -> String {
        let any = self.nodes.choose(&mut self.rng);
        any.filter(|_| self.rng.random()).map_or("leader".into(), u64::to_string)
    }

    fn random_partition(&mut self) -> Fault {
        let shapes = match self.nodes.len() {
            0..=1 => 2,
            2 => 4,
            _ => 7,
        };
        match self.rng.random_range(0..shapes) {
            0 => partition(&["clients", "leader"], false),
            1 => partition(&["leader", "clients"], true),
            2 => partition(&["leader", "followers"], true),
            3 => partition(&["followers", "leader"], true),
            4 => partition(&["halves"], false),
            5 => partition(&["bridge"], false),
            _ => partition(&["ring"], false),
        }
    }
}

fn partition(groups: &[&str], one_way: bool) -> Fault {
    Fault::Partition { groups: groups.iter().map(ToString::to_string).collect(), one_way }
}

impl Iterator for Schedule {
    type Item = Episode;

    fn next(&mut self) -> Option<Episode> {
        if self.round.is_empty() {
            self.generate_round();
        }
        let faults = self.round.pop()?;
        let calm = Duration::from_millis(self.rng.random_range(200..700));
        let hold = match self.outage {
            Some(outage) => outage / faults.len() as u32,
            None => Duration::from_millis(self.rng.random_range(1_200..2_000) / faults.len() as u64),
        };
        Some(Episode { calm, faults, hold })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn round(seed: u64, faults: &[&str]) -> Vec<Episode> {
        let faults = faults.iter().map(ToString::to_string).collect();
        Schedule::new(seed, vec![1, 2, 3], faults, None).unwrap().take(12).collect()
    }

    fn names(episodes: &[Episode]) -> BTreeSet<&'static str> {
        episodes.iter().flat_map(|episode| &episode.faults).map(Fault::name).collect()
    }

    #[test]
    fn a_seed_gives_the_same_schedule_again() {
        // Users keep seeds in their tests, so a new version of `rand` must not change this unnoticed.
        let faults: Vec<_> =
            round(7, &[]).iter().take(3).flat_map(|episode| &episode.faults).map(Fault::to_string).collect();
        assert_eq!(faults, ["partition leader followers --one-way", "kill leader", "slow-disk leader 303ms"]);
        assert_eq!(round(7, &[]), round(7, &[]));
        assert_ne!(round(7, &[]), round(8, &[]));
    }

    #[test]
    fn a_round_has_every_fault_that_is_allowed_and_no_other() {
        assert_eq!(names(&round(1, &[])), Fault::NAMES[..10].iter().copied().collect());
        for name in Fault::NAMES {
            assert_eq!(names(&round(1, &[name])), [name].into());
        }
        assert!(Schedule::new(1, vec![1], vec!["flood".into()], None).is_err());
    }

    #[test]
    fn with_an_outage_a_round_has_every_fault_and_each_episode_lasts_that_long() {
        let outage = Duration::from_secs(30);
        let round: Vec<_> = Schedule::new(1, vec![1, 2, 3], vec![], Some(outage)).unwrap().take(18).collect();
        assert_eq!(names(&round), Fault::NAMES.into());
        assert!(round.iter().all(|episode| episode.hold * episode.faults.len() as u32 == outage));
        assert!(Schedule::new(1, vec![1], vec![], Some(Duration::ZERO)).is_err());
    }
}
