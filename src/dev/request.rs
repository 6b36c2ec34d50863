//! The supervisor's requests and responses.
//!
//! `nodes` are named as on the command line: ids, `leader`, `follower`, `followers` or `all`, separated by commas.

#![allow(missing_docs, reason = "`meshstore dev --help` explains the requests")]

use std::{collections::BTreeMap, fmt, path::PathBuf};

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    Status,
    Leader,
    Inject(Fault),
    Resume { nodes: String },
    Heal,
    Chaos { seed: u64, faults: Vec<String>, outage_ms: Option<u64> },
    Add { id: Option<u64> },
    Remove { node: String },
    Stop,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Fault {
    Partition { groups: Vec<String>, one_way: bool },
    Kill { nodes: String },
    Pause { nodes: String },
    Restart { nodes: String },
    Delay { nodes: String, ms: u64 },
    Skew { nodes: String, ms: i64 },
    SlowDisk { nodes: String, ms: u64 },
    FillDisk { nodes: String },
    Lag { nodes: String, ms: u64 },
    DropAnswers { nodes: String, percent: u8 },
    Throttle { nodes: String, bits_per_second: u64 },
    DropPackets { nodes: String, larger_than: u64 },
    HangDisk { nodes: String },
    ShrinkDisk { nodes: String, free_mib: u64 },
}

impl Fault {
    /// The names of all faults.
    pub const NAMES: [&str; 14] = [
        "partition",
        "kill",
        "pause",
        "restart",
        "delay",
        "skew",
        "slow-disk",
        "fill-disk",
        "lag",
        "drop-answers",
        "throttle",
        "drop-packets",
        "hang-disk",
        "shrink-disk",
    ];

    /// The name of its command.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Partition { .. } => "partition",
            Self::Kill { .. } => "kill",
            Self::Pause { .. } => "pause",
            Self::Restart { .. } => "restart",
            Self::Delay { .. } => "delay",
            Self::Skew { .. } => "skew",
            Self::SlowDisk { .. } => "slow-disk",
            Self::FillDisk { .. } => "fill-disk",
            Self::Lag { .. } => "lag",
            Self::DropAnswers { .. } => "drop-answers",
            Self::Throttle { .. } => "throttle",
            Self::DropPackets { .. } => "drop-packets",
            Self::HangDisk { .. } => "hang-disk",
            Self::ShrinkDisk { .. } => "shrink-disk",
        }
    }
}

/// Formats the fault as the arguments of `meshstore dev` that inject it.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.name())?;
        match self {
            Self::Partition { groups, one_way } => {
                write!(f, "{}{}", groups.join(" "), if *one_way { " --one-way" } else { "" })
            }
            Self::Kill { nodes }
            | Self::Pause { nodes }
            | Self::Restart { nodes }
            | Self::FillDisk { nodes }
            | Self::HangDisk { nodes } => f.write_str(nodes),
            Self::Delay { nodes, ms } | Self::SlowDisk { nodes, ms } | Self::Lag { nodes, ms } => {
                write!(f, "{nodes} {}", time(*ms))
            }
            Self::Skew { nodes, ms } => {
                write!(f, "{nodes} {}{}", if *ms < 0 { '-' } else { '+' }, time(ms.unsigned_abs()))
            }
            Self::DropAnswers { nodes, percent } => write!(f, "{nodes} --percent {percent}"),
            Self::Throttle { nodes, bits_per_second } => write!(f, "{nodes} {}", rate(*bits_per_second)),
            Self::DropPackets { nodes, larger_than } => write!(f, "{nodes} --larger-than {larger_than}"),
            Self::ShrinkDisk { nodes, free_mib } => write!(f, "{nodes} --free-mib {free_mib}"),
        }
    }
}

/// Formats a bandwidth in the notation of `tc`, in the largest unit that divides it evenly.
pub(crate) fn rate(bits_per_second: u64) -> String {
    let mut units = [(1_000_000_000, "gbit"), (1_000_000, "mbit"), (1_000, "kbit")].into_iter();
    let fits = |(bits, _): &(u64, &str)| bits_per_second > 0 && bits_per_second.is_multiple_of(*bits);
    let (bits, unit) = units.find(fits).unwrap_or((1, "bit"));
    format!("{}{unit}", bits_per_second / bits)
}

/// Formats a duration in the largest unit that divides it evenly.
pub(crate) fn time(ms: u64) -> String {
    let mut units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")].into_iter();
    let (unit_ms, unit) = units.find(|(unit_ms, _)| ms > 0 && ms.is_multiple_of(*unit_ms)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / unit_ms)
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Reply {
    /// What was done, in a sentence.
    pub done: String,
    /// The nodes that the request affected.
    pub nodes: Vec<u64>,
    /// The cluster's status after the request.
    pub status: Status,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Status {
    /// The directory with the data and logs. It identifies the cluster.
    pub directory: PathBuf,
    /// The process id of the supervisor.
    pub pid: u32,
    pub endpoints: Vec<String>,
    /// The URL of a console, with the key that its fault controls need.
    pub console: Option<String>,
    /// The environment variables that point clients at the cluster; those without a value must be unset.
    pub environment: BTreeMap<String, Option<String>>,
    pub leader: Option<u64>,
    /// The seed of the schedule that is running.
    pub chaos_seed: Option<u64>,
    pub nodes: Vec<NodeStatus>,
    pub timeline: Vec<Event>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct NodeStatus {
    pub id: u64,
    /// `leader`, `follower`, `not ready`, `paused` or `down`.
    pub state: String,
    pub pid: Option<u32>,
    pub client: String,
    pub peer: String,
    pub http: String,
    pub log: PathBuf,
    /// Human-readable descriptions of its faults.
    pub faults: Vec<String>,
}

/// A timeline entry: a command run on the cluster, or something observed in it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Event {
    /// The time since the start of the supervisor.
    pub at_ms: u64,
    /// The `meshstore dev` command that caused the event; `None` for an observed event, such as an election.
    pub command: Option<String>,
    pub what: String,
    /// Whether the event is a failure that no injected fault explains, such as a crashed node.
    pub is_problem: bool,
    /// Whether a majority of the nodes was healthy and connected after the event, so that writes were expected to
    /// succeed.
    #[serde(skip)]
    pub has_healthy_majority: bool,
}
