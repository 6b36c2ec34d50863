//! The faults of a seed: which node they hit, when they begin and end. A seed uses only some kinds of faults, so that runs differ
//! in more than the order of events. All faults are undone before the end, so that the cluster can show what it has kept.

use std::time::Duration;

use meshstore_test_support::{lasting::Lasting, sim_disk::Loss};
use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};

/// One fault, or its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A node's machine loses power; `Loss` says how much unsynced data its disk loses.
    Crash(u64, Loss),
    /// The current leader's machine loses power.
    CrashLeader(Loss),
    /// The current leader loses power. Once another is elected, that one is cut off, and all other nodes lose power at once,
    /// restart, and elect a leader among themselves. If votes were not synced, one term could get two leaders.
    Coup,
    /// A node starts again, with a healthy disk.
    Restart(u64),
    /// A node is told to shut down; a later `Restart` starts it again.
    Stop(u64),
    /// No packets pass from the first to the second node of each pair.
    Cut(Vec<(u64, u64)>),
    /// The current leader is cut off from all other nodes.
    CutLeader,
    /// All packets pass again.
    HealNetwork,
    /// Packets take up to this long.
    Delay(Duration),
    /// Packets between these two nodes take up to this long.
    SlowLink(u64, u64, Duration),
    /// Round-trip time between any two nodes.
    Distance(Duration),
    /// This many packets per million are lost.
    Lose(u32),
    /// The node dies during its n-th disk operation from now.
    DieAt(u64, u64),
    /// The next sync of a file fails, and the data it should have written is lost.
    FailSync(u64),
    /// This many bytes are left on the node's disk.
    Fill(u64, u64),
    /// Each step of the node's disk takes up to this long.
    SlowDisk(u64, Duration),
    /// The current leader applies entries only once per this period, so its followers are ahead of it.
    LeaderLags(Duration),
    /// All nodes apply entries at once again.
    LagEnds,
    /// The node's wall clock is ahead by this many milliseconds.
    Clock(u64, i64),
    /// The node's machine wakes up after sleeping for this long.
    Wake(u64, Duration),
    /// The node's storage loses the next record that it should write. No plan contains this: until the loss is noticed, clients
    /// may get wrong responses.
    LoseRecord(u64),
    /// The current leader's storage loses the next record.
    LeaderLosesRecord,
    /// A node gets a fault that ends only with `LastingEnds`. Only for runs with a liveness phase.
    Lasting(u64, Lasting),
    /// The current leader gets such a fault.
    LeaderLasting(Lasting),
    /// Heals all permanent faults of links and clocks, and all hung disks.
    LastingEnds,
}

/// Usual longest duration of a disk step.
pub const DISK_STEP: Duration = Duration::from_millis(3);
/// Usual longest delay of a packet.
pub const DELAY: Duration = Duration::from_millis(2);

/// A kind of episode: a fault and its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    CrashOne,
    CrashSome,
    CrashAll,
    DieAt,
    FailSync,
    Full,
    SlowDisk,
    Stop,
    CutOne,
    CutLeader,
    CutHalves,
    CutBridge,
    CutRing,
    CutOneWay,
    Delay,
    SlowLink,
    Lose,
    Clock,
    Storm,
    Coup,
}

const KINDS: [Kind; 20] = [
    Kind::CrashOne,
    Kind::CrashSome,
    Kind::CrashAll,
    Kind::DieAt,
    Kind::FailSync,
    Kind::Full,
    Kind::SlowDisk,
    Kind::Stop,
    Kind::CutOne,
    Kind::CutLeader,
    Kind::CutHalves,
    Kind::CutBridge,
    Kind::CutRing,
    Kind::CutOneWay,
    Kind::Delay,
    Kind::SlowLink,
    Kind::Lose,
    Kind::Clock,
    Kind::Storm,
    Kind::Coup,
];

/// Chooses the faults of a seed, in order of time.
pub fn plan(rng: &mut StdRng, nodes: u64, length: Duration) -> Vec<(Duration, Fault)> {
    let share = rng.random_range(0.1..0.8);
    let mut kinds: Vec<Kind> = KINDS.into_iter().filter(|_| rng.random_bool(share)).collect();
    kinds.extend(KINDS.choose(rng));
    let calm_ms = rng.random_range(100..4_000);
    let mut plan = Vec::new();
    let mut at = Duration::from_millis(rng.random_range(1_000..4_000));
    while at < length {
        let lasts = Duration::from_millis(rng.random_range(50..4_000));
        let kind = *kinds.choose(rng).unwrap();
        if kind == Kind::Storm {
            let storm = storm(rng, nodes);
            plan.extend(storm.into_iter().map(|(after, fault)| (at + after, fault)));
            at += STORM + lasts;
            continue;
        }
        let (faults, ends) = episode(rng, kind, nodes);
        plan.extend(faults.into_iter().map(|fault| (at, fault)));
        plan.extend(ends.into_iter().map(|end| (at + lasts, end)));
        // The next episode may begin before this one is over.
        at += Duration::from_millis(rng.random_range(0..calm_ms)) + lasts.mul_f64(rng.random_range(0.2..1.2));
    }
    plan.sort_by_key(|(at, _)| *at);
    plan
}

/// One seed in eight has distant nodes: their round-trip time while faults happen.
pub fn distance(rng: &mut StdRng) -> Option<Duration> {
    rng.random_bool(0.125).then(|| Duration::from_millis(rng.random_range(60..=250)))
}

/// In one seed of eight, machines sleep. A sleeping machine is cut off from the others.
pub fn sleeps(rng: &mut StdRng, nodes: u64, length: Duration) -> Vec<(Duration, Fault)> {
    let mut sleeps = Vec::new();
    if !rng.random_bool(0.125) {
        return sleeps;
    }
    let mut at = Duration::from_millis(rng.random_range(1_000..8_000));
    while at < length {
        let node = rng.random_range(1..=nodes);
        let others: Vec<u64> = (1..=nodes).filter(|other| *other != node).collect();
        let wakes = at + Duration::from_millis(rng.random_range(2_000..6_000));
        let slept = Duration::from_secs(*[5, 60, 3_600, 86_400].choose(rng).unwrap());
        sleeps.push((at, Fault::Cut(between(&[node], &others))));
        sleeps.extend([(wakes, Fault::Wake(node, slept)), (wakes, Fault::HealNetwork)]);
        at = wakes + Duration::from_millis(rng.random_range(1_000..20_000));
    }
    sleeps
}

/// In half of the seeds, leaders occasionally apply later than their followers. Without this a leader is always first,
/// since apply takes no simulated time.
pub fn lags(rng: &mut StdRng, length: Duration) -> Vec<(Duration, Fault)> {
    let mut lags = Vec::new();
    if !rng.random_bool(0.5) {
        return lags;
    }
    let mut at = Duration::from_millis(rng.random_range(1_000..4_000));
    while at < length {
        let ends = at + Duration::from_millis(rng.random_range(1_000..5_000));
        lags.push((at, Fault::LeaderLags(Duration::from_millis(rng.random_range(20..400)))));
        lags.push((ends, Fault::LagEnds));
        at = ends + Duration::from_millis(rng.random_range(500..6_000));
    }
    lags
}

/// Transient versions of the liveness phase's faults, which come and go among the other faults before that phase:
/// low-bandwidth links, lost packets, hung disks and wrong clocks. Only one node has them at a time, so a majority of
/// the clocks is always right.
pub fn passing(rng: &mut StdRng, nodes: u64, length: Duration) -> Vec<(Duration, Fault)> {
    let mut faults = Vec::new();
    let mut at = Duration::from_millis(rng.random_range(1_000..8_000));
    while at < length {
        let thin = Lasting::ThinLinks(rng.random_range(1..=20) * 1_000_000);
        let fault = *[thin, Lasting::LargePacketsLost, Lasting::HungDisk, Lasting::ClockAhead].choose(rng).unwrap();
        let node = rng.random_range(1..=nodes);
        faults.push((at, if rng.random_bool(0.5) { Fault::LeaderLasting(fault) } else { Fault::Lasting(node, fault) }));
        at += Duration::from_millis(rng.random_range(500..12_000));
        faults.push((at, Fault::LastingEnds));
        at += Duration::from_millis(rng.random_range(1_000..15_000));
    }
    faults
}

/// Length of a storm.
const STORM: Duration = Duration::from_secs(4);

/// A storm of elections on slow disks: leaders are cut off or lose power as soon as they are elected, and so do nodes that have
/// just voted; all restart at once.
fn storm(rng: &mut StdRng, nodes: u64) -> Vec<(Duration, Fault)> {
    let mut storm: Vec<(Duration, Fault)> = Vec::new();
    let step = Duration::from_millis(rng.random_range(20..200));
    storm.extend((1..=nodes).map(|node| (Duration::ZERO, Fault::SlowDisk(node, step))));
    let mut at = Duration::ZERO;
    while at < STORM {
        let fault = match rng.random_range(0..10) {
            0..3 => Fault::CrashLeader(Loss::Everything),
            3..6 => Fault::Crash(rng.random_range(1..=nodes), Loss::Everything),
            6..8 => Fault::CutLeader,
            _ => Fault::HealNetwork,
        };
        storm.push((at, fault));
        let back = Duration::from_millis(rng.random_range(5..60));
        storm.extend((1..=nodes).map(|node| (at + back, Fault::Restart(node))));
        at += back + Duration::from_millis(rng.random_range(0..500));
    }
    storm.push((at, Fault::HealNetwork));
    storm.extend((1..=nodes).map(|node| (at, Fault::SlowDisk(node, DISK_STEP))));
    storm
}

/// The pairs in both directions between nodes of the left and of the right group.
fn between(left: &[u64], right: &[u64]) -> Vec<(u64, u64)> {
    left.iter().flat_map(|a| right.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).filter(|(a, b)| a != b).collect()
}

fn episode(rng: &mut StdRng, kind: Kind, nodes: u64) -> (Vec<Fault>, Vec<Fault>) {
    let mut all: Vec<u64> = (1..=nodes).collect();
    all.shuffle(rng);
    let (node, others) = all.split_first().unwrap();
    let node = *node;
    let loss = *[Loss::Torn, Loss::Everything, Loss::Nothing].choose(rng).unwrap();
    let crash = |ids: &[u64]| {
        let ends = ids.iter().map(|node| Fault::Restart(*node)).collect();
        (ids.iter().map(|node| Fault::Crash(*node, loss)).collect::<Vec<_>>(), ends)
    };
    let cut = |pairs| (vec![Fault::Cut(pairs)], vec![Fault::HealNetwork]);
    match kind {
        Kind::CrashOne => crash(&[node]),
        Kind::CrashSome => crash(&all[..rng.random_range(1..=all.len())]),
        Kind::CrashAll => crash(&all),
        Kind::DieAt => (vec![Fault::DieAt(node, rng.random_range(1..60))], vec![Fault::Restart(node)]),
        Kind::FailSync => (vec![Fault::FailSync(node)], vec![Fault::Restart(node)]),
        Kind::Full => (vec![Fault::Fill(node, rng.random_range(0..200_000))], vec![Fault::Restart(node)]),
        Kind::SlowDisk => {
            let step = Duration::from_millis(rng.random_range(10..400));
            (vec![Fault::SlowDisk(node, step)], vec![Fault::SlowDisk(node, DISK_STEP)])
        }
        Kind::Stop => (vec![Fault::Stop(node)], vec![Fault::Restart(node)]),
        Kind::CutOne => cut(between(&[node], others)),
        Kind::CutLeader => (vec![Fault::CutLeader], vec![Fault::HealNetwork]),
        Kind::CutHalves => {
            let (left, right) = all.split_at(all.len() / 2);
            cut(between(left, right))
        }
        // Two halves that cannot reach each other, but both reach one node between them.
        Kind::CutBridge => {
            let (left, right) = others.split_at(others.len() / 2);
            cut(between(left, right))
        }
        // Each node reaches only its two neighbours.
        Kind::CutRing => {
            let apart = |a: usize, b: usize| a.abs_diff(b) > 1 && a.abs_diff(b) < all.len() - 1;
            let positions = 0..all.len();
            cut(positions
                .clone()
                .flat_map(|a| positions.clone().filter(move |b| apart(a, *b)).map(move |b| (a, b)))
                .map(|(a, b)| (all[a], all[b]))
                .collect())
        }
        Kind::Storm => (vec![], vec![]),
        Kind::Coup => (vec![Fault::Coup], vec![]),
        Kind::CutOneWay => {
            let inward = rng.random_bool(0.5);
            cut(others.iter().map(|other| if inward { (*other, node) } else { (node, *other) }).collect())
        }
        Kind::Delay => (vec![Fault::Delay(Duration::from_millis(rng.random_range(5..300)))], vec![Fault::Delay(DELAY)]),
        Kind::SlowLink => match others.first() {
            Some(other) => {
                let slow = Duration::from_millis(rng.random_range(20..800));
                (vec![Fault::SlowLink(node, *other, slow)], vec![Fault::SlowLink(node, *other, DELAY)])
            }
            None => (vec![], vec![]),
        },
        Kind::Lose => (vec![Fault::Lose(rng.random_range(100..50_000))], vec![Fault::Lose(0)]),
        Kind::Clock => {
            let ahead = *[-86_400_000, -3_600_000, -1_000, 1_000, 3_600_000, 86_400_000].choose(rng).unwrap();
            (vec![Fault::Clock(node, ahead)], vec![Fault::Clock(node, 0)])
        }
    }
}
