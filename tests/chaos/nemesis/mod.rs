//! The faults that are injected into a cluster. Each has a name, may have requirements for the machine, and can be
//! healed.
//!
//! There is a file for each family: `processes`, `network`, `disk`, `copies`, `inner`, `machine`, `members`. To add a fault, write a
//! variant, a line in [`ALL`], and an arm in [`Nemesis::inject`]. The `heal` of its family undoes it, and must be harmless if
//! there is nothing to undo.

mod copies;
mod disk;
mod inner;
mod machine;
mod members;
pub mod network;
mod processes;

use std::{collections::BTreeSet, path::PathBuf};

use meshstore_dev::Links;
use rand::{RngExt, rngs::StdRng};

use super::{
    cluster::{Cluster, Settings},
    network::Network,
    tools::missing,
    volume::Volume,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nemesis {
    KillOne,
    KillLeader,
    KillMajority,
    KillAll,
    KillAtSync,
    Restart,
    PauseOne,
    PauseLeader,
    PauseMajority,
    PowerCutOne,
    PowerCutAll,
    IsolateOne,
    IsolateLeader,
    Halves,
    OneWayIn,
    OneWayOut,
    Ring,
    Bridge,
    CutClients,
    Delay,
    Loss,
    Duplicates,
    Reorder,
    Damage,
    FailingSync,
    LyingSync,
    SlowSync,
    LeaderLags,
    DiskFull,
    ReadOnly,
    FlippedBit,
    Truncated,
    Wiped,
    Copied,
    ClockJump,
    ClockRate,
    StarvedCpu,
    Replace,
    ReplaceLeader,
    Transfer,
    Upgrade,
    DropResponses,
    Throttle,
    LargePackets,
    HungDisk,
    SmallDisk,
    ClockYear,
}

/// What a fault requires of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    /// The faults of `meshstore dev`.
    Inner,
    /// Faults on real packets where possible, otherwise the link faults of `meshstore dev`.
    Links,
    Network,
    Volumes,
    Tracing,
    Groups,
    /// Another build of the binary.
    Binary,
}

use Nemesis::*;

/// All faults: name, requirement, and description.
pub const ALL: &[(Nemesis, &str, Needs, &str)] = &[
    (KillOne, "kill", Needs::Nothing, "SIGKILL of one node"),
    (KillLeader, "kill-leader", Needs::Nothing, "SIGKILL of the leader"),
    (KillMajority, "kill-majority", Needs::Nothing, "SIGKILL of a majority"),
    (KillAll, "kill-all", Needs::Nothing, "SIGKILL of all nodes at once"),
    (KillAtSync, "kill-at-sync", Needs::Tracing, "SIGKILL in the Nth call of fdatasync"),
    (Restart, "restart", Needs::Nothing, "SIGTERM of one node after the other"),
    (PauseOne, "pause", Needs::Nothing, "SIGSTOP of one node"),
    (PauseLeader, "pause-leader", Needs::Nothing, "SIGSTOP of the leader"),
    (PauseMajority, "pause-majority", Needs::Nothing, "SIGSTOP of a majority"),
    (PowerCutOne, "power", Needs::Volumes, "power cut of one node: unsynced pages are gone"),
    (PowerCutAll, "power-all", Needs::Volumes, "power cut of all nodes at once"),
    (IsolateOne, "isolate", Needs::Links, "one node is cut off from the others"),
    (IsolateLeader, "isolate-leader", Needs::Links, "the leader is cut off from the others"),
    (Halves, "halves", Needs::Links, "a minority is cut off from the majority"),
    (OneWayIn, "one-way-in", Needs::Links, "one node hears nothing, but is heard"),
    (OneWayOut, "one-way-out", Needs::Links, "one node is not heard, but hears"),
    (Ring, "ring", Needs::Links, "each node reaches its two neighbours only"),
    (Bridge, "bridge", Needs::Links, "two parts that reach each other by one node only"),
    (CutClients, "cut-clients", Needs::Links, "clients do not reach the leader, its peers do"),
    (Delay, "delay", Needs::Links, "20 to 80 ms each way"),
    (Loss, "loss", Needs::Network, "a tenth of all packets is lost"),
    (Duplicates, "duplicates", Needs::Network, "a third of all packets comes twice"),
    (Reorder, "reorder", Needs::Network, "a quarter of all packets is overtaken"),
    (Damage, "damage", Needs::Network, "one packet in fifty is damaged, with a right checksum"),
    (FailingSync, "failing-sync", Needs::Tracing, "fsync and fdatasync of one node fail with EIO"),
    (LyingSync, "lying-sync", Needs::Tracing, "fsync of one node does nothing; then SIGKILL"),
    (SlowSync, "slow-sync", Needs::Inner, "each sync of one node takes 300 ms more"),
    (LeaderLags, "lag-leader", Needs::Inner, "the leader applies later than its followers"),
    (DiskFull, "full", Needs::Volumes, "the disk of one node is full"),
    (ReadOnly, "read-only", Needs::Volumes, "the file system of one node takes no more writes"),
    (FlippedBit, "flip", Needs::Nothing, "one bit of a stopped node's files"),
    (Truncated, "truncate", Needs::Nothing, "a stopped node's file loses its end"),
    (Wiped, "wipe", Needs::Nothing, "a stopped node loses its directory"),
    (Copied, "copy", Needs::Nothing, "a copy of a node's directory is started beside it"),
    (ClockJump, "clock-jump", Needs::Inner, "the clock of one node jumps by up to a day"),
    (ClockRate, "clock-rate", Needs::Inner, "the clock of one node runs up to 5 times as fast, or slower"),
    (StarvedCpu, "starve", Needs::Groups, "one node gets a twentieth of a processor"),
    (Replace, "replace", Needs::Nothing, "one node is taken out for good, and a new one joins in its place"),
    (ReplaceLeader, "replace-leader", Needs::Nothing, "the same for the leader"),
    (Transfer, "transfer", Needs::Nothing, "another node is to lead"),
    (Upgrade, "upgrade", Needs::Binary, "one node after the other is started with the other build"),
    (DropResponses, "drop-answers", Needs::Inner, "half of all writes are executed without an answer"),
    (Throttle, "throttle", Needs::Links, "each link carries 1 to 20 Mbit/s"),
    (LargePackets, "large-packets", Needs::Links, "the leader's links lose packets over 1,200 bytes"),
    (HungDisk, "hung-disk", Needs::Inner, "every write and sync of the leader blocks"),
    (SmallDisk, "small-disk", Needs::Inner, "the disk of one node has at most 16 MiB free"),
    (ClockYear, "clock-year", Needs::Inner, "the leader's clock is a year ahead"),
];

/// The faults of the liveness phase. They are chosen only in runs with that phase, so that they do not affect a seed's
/// schedule in other runs.
pub const LASTING: [Nemesis; 5] = [Throttle, LargePackets, HungDisk, SmallDisk, ClockYear];

/// The cluster with the state of its faults.
pub struct World {
    pub cluster: Cluster,
    pub rng: StdRng,
    /// Another build, for upgrades.
    pub other_binary: Option<PathBuf>,
    /// Violations found while faults were injected.
    pub violations: Vec<String>,
    /// Directories that were moved aside: node, current path, original path.
    aside: Vec<(u64, PathBuf, PathBuf)>,
    /// Nodes whose disk has failed.
    broken: BTreeSet<u64>,
    /// Nodes that are to be removed; the outcome may be unknown.
    leaving: BTreeSet<u64>,
    /// The network's partitions and link limits.
    pub links: Links,
}

impl World {
    pub fn new(cluster: Cluster, rng: StdRng, other_binary: Option<PathBuf>) -> Self {
        let broken = BTreeSet::new();
        let leaving = BTreeSet::new();
        Self {
            cluster,
            rng,
            other_binary,
            violations: Vec::new(),
            aside: Vec::new(),
            broken,
            leaving,
            links: Links::default(),
        }
    }

    /// Whether the directory of a node was moved aside. The original path may be empty, or hold a damaged copy.
    fn is_aside(&self, id: u64) -> bool {
        self.aside.iter().any(|(node_id, ..)| *node_id == id)
    }

    /// A random node.
    fn any(&mut self) -> u64 {
        let ids = self.cluster.ids();
        ids[self.rng.random_range(0..ids.len())]
    }

    /// The leader, or a random node if there is none.
    pub async fn leader(&mut self) -> u64 {
        match self.cluster.leader().await {
            Some(leader) => leader,
            None => self.any(),
        }
    }

    /// This many random nodes.
    fn some(&mut self, count: usize) -> Vec<u64> {
        let mut ids = self.cluster.ids();
        while ids.len() > count {
            let out = self.rng.random_range(0..ids.len());
            ids.remove(out);
        }
        ids
    }

    fn majority(&mut self) -> Vec<u64> {
        self.some(self.cluster.nodes.len() / 2 + 1)
    }

    fn minority(&mut self) -> Vec<u64> {
        self.some((self.cluster.nodes.len() - 1) / 2)
    }

    /// Records a violation for each node that exited on its own, unless a fault allows that.
    pub fn watch(&mut self) {
        for node in &mut self.cluster.nodes {
            if node.has_ended() && !node.may_end && !self.leaving.contains(&node.id) {
                self.violations.push(format!("node {} ended by itself: {}", node.id, node.last_error()));
            }
        }
    }

    /// Undoes all faults, and waits until all nodes are ready.
    pub async fn heal(&mut self) {
        self.watch();
        inner::heal(self);
        network::heal(self);
        processes::heal(self);
        machine::heal(self);
        disk::heal(self).await;
        members::heal(self).await;
        let ready = loop {
            let ready = self.cluster.start_all().await;
            // An earlier fault may make a node exit only now; in that case it is started once more.
            let mut ended = self.cluster.nodes.iter().filter(|node| !node.runs()).peekable();
            if ended.peek().is_none() || ended.any(|node| !node.may_end) {
                break ready;
            }
        };
        self.cluster.nodes.iter_mut().for_each(|node| node.may_end = false);
        if let Err(error) = ready {
            self.violations.push(format!("after healing: {error}"));
        }
    }
}

impl Nemesis {
    pub fn by_name(name: &str) -> Option<Self> {
        ALL.iter().find(|(_, other, ..)| *other == name).map(|(nemesis, ..)| *nemesis)
    }

    fn row(self) -> &'static (Self, &'static str, Needs, &'static str) {
        ALL.iter().find(|(nemesis, ..)| *nemesis == self).expect("all are listed")
    }

    pub fn name(self) -> &'static str {
        self.row().1
    }

    fn needs(self) -> Needs {
        self.row().2
    }

    /// Why this fault cannot be injected on this machine; `None` if it can.
    pub fn missing(self, other_binary: bool) -> Option<String> {
        match self.needs() {
            Needs::Nothing => None,
            Needs::Network => Network::missing(),
            Needs::Volumes => Volume::missing(),
            Needs::Tracing => meshstore_test_support::strace_unavailable(),
            Needs::Inner => other_binary.then(|| "the other build may not take the faults of `meshstore dev`".into()),
            Needs::Links => Network::missing().filter(|_| other_binary),
            Needs::Groups => {
                let exists = std::path::Path::new("/sys/fs/cgroup/cpu/cpu.cfs_quota_us").exists();
                missing(true, &[]).or((!exists).then(|| "needs the cpu controller of cgroups v1".into()))
            }
            Needs::Binary => (!other_binary).then(|| "needs another build: MESHSTORE_OTHER_BINARY".into()),
        }
    }

    /// Adds what this fault needs to the settings of the cluster.
    pub fn ask(self, settings: &mut Settings) {
        match self.needs() {
            Needs::Network => settings.network = true,
            Needs::Volumes if settings.volumes.is_none() => {
                settings.volumes = Some(super::volume::FileSystem::Ext4);
            }
            Needs::Links if Network::missing().is_none() => settings.network = true,
            Needs::Links | Needs::Inner => settings.inner_faults = true,
            _ => {}
        }
    }

    /// Injects the fault. Returns a description.
    pub async fn inject(self, world: &mut World) -> String {
        match self {
            KillOne | KillLeader | KillMajority | KillAll | KillAtSync | Restart | PauseOne | PauseLeader
            | PauseMajority | Upgrade => processes::inject(self, world).await,
            IsolateOne | IsolateLeader | Halves | OneWayIn | OneWayOut | Ring | Bridge | CutClients | Delay | Loss
            | Duplicates | Reorder | Damage | Throttle | LargePackets => network::inject(self, world).await,
            PowerCutOne | PowerCutAll | FailingSync | LyingSync | DiskFull | ReadOnly | FlippedBit | Truncated
            | Wiped => disk::inject(self, world).await,
            SlowSync | LeaderLags | ClockJump | ClockRate | DropResponses | HungDisk | SmallDisk | ClockYear => {
                inner::inject(self, world).await
            }
            Copied => copies::inject(world).await,
            StarvedCpu => machine::starve(world),
            Replace | ReplaceLeader | Transfer => members::inject(self, world).await,
        }
    }
}

/// The names of all faults with their descriptions.
pub fn list() -> String {
    ALL.iter().map(|(_, name, needs, description)| format!("  {name:<16} {description} [{needs:?}]\n")).collect()
}
