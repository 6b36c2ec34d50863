//! The commands of `meshstore dev` that send a request to the supervisor of a running cluster.

use std::path::Path;

use clap::{Args, Subcommand};
use meshstore_api::model::millis;
use meshstore_dev::{Fault, Reply, Request, control};
use serde_json::json;

use super::{ScheduleArgs, render};
use crate::{failure::Failure, input::options::duration, output::Output};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show the nodes, their faults, and the address of the console
    #[command(after_help = "Example:\n  meshstore dev status --json")]
    Status,
    /// Print the variables that point clients at the cluster
    #[command(after_help = "Example:\n  eval \"$(meshstore dev env)\"")]
    Env,
    /// Wait for a leader that has a majority, and print its id
    #[command(after_help = "Example:\n  meshstore dev leader")]
    Leader,
    /// Cut nodes off from each other, or from the clients
    #[command(
        after_help = "One group is cut off from all other nodes. Several are cut off from each other, and a node in no group \
        reaches them all. A cut link is silent; what was sent arrives when it is healed.\n\nExamples:\n  \
        meshstore dev partition leader\n  meshstore dev partition 1,2 3,4,5\n  meshstore dev partition followers leader --one-way\n  \
        meshstore dev partition clients leader\n  meshstore dev partition pid:4711\n  meshstore dev partition ring"
    )]
    Partition {
        /// Ids, leader, follower, followers, all, clients, or pid:ID for one client, separated by commas. Or one shape: halves, bridge or ring
        #[arg(value_name = "GROUP", required = true)]
        groups: Vec<String>,
        /// Cut only what the first group sends
        #[arg(long)]
        one_way: bool,
    },
    /// Kill nodes with SIGKILL; their data stays
    #[command(after_help = "Example:\n  meshstore dev kill leader")]
    Kill(Nodes),
    /// Freeze nodes with SIGSTOP; their connections stay open
    #[command(after_help = "Example:\n  meshstore dev pause 1,2")]
    Pause(Nodes),
    /// Resume paused nodes
    #[command(after_help = "Example:\n  meshstore dev resume 1")]
    Resume(AllByDefault),
    /// Restart nodes one by one; running nodes get SIGTERM first
    #[command(after_help = "Example:\n  meshstore dev restart all")]
    Restart(Nodes),
    /// Delay all traffic to and from nodes
    #[command(
        after_help = "A delay near the election timeout (300ms) works like a partition.\n\nExample:\n  meshstore dev delay all 50ms"
    )]
    Delay(Delayed),
    /// Limit the bandwidth between nodes and their peers, or of the clients
    #[command(after_help = "Examples:\n  meshstore dev throttle all 4mbit\n  meshstore dev throttle clients 500kbit")]
    Throttle {
        #[command(flatten)]
        parties: Parties,
        /// Rate per link and direction, such as 500kbit or 4mbit; 0 ends this fault
        #[arg(value_name = "RATE", value_parser = bits_per_second)]
        bits_per_second: u64,
    },
    /// Drop large packets between nodes and their peers, or of the clients
    #[command(
        after_help = "As in an MTU black hole, heartbeats pass, and a connection stalls at its first large packet.\n\n\
        Example:\n  meshstore dev drop-packets leader --larger-than 1200"
    )]
    DropPackets {
        #[command(flatten)]
        parties: Parties,
        /// Size of the largest packet that passes, from 256 to 9000; 0 ends this fault
        #[arg(long, value_name = "BYTES", default_value_t = 1_200)]
        larger_than: u64,
    },
    /// Set the wall clock of nodes ahead or back
    #[command(after_help = "Example:\n  meshstore dev skew leader -10m")]
    Skew {
        #[command(flatten)]
        nodes: Nodes,
        /// Offset, such as 1h or -30s
        #[arg(value_name = "TIME", value_parser = offset_ms, allow_hyphen_values = true)]
        ms: i64,
    },
    /// Slow down every fsync on nodes
    #[command(after_help = "Example:\n  meshstore dev slow-disk followers 300ms")]
    SlowDisk(Delayed),
    /// Make every write and sync of nodes block
    #[command(after_help = "Example:\n  meshstore dev hang-disk leader")]
    HangDisk(Nodes),
    /// Give nodes a small disk, which their own writes can fill
    #[command(after_help = "Example:\n  meshstore dev shrink-disk all --free-mib 100")]
    ShrinkDisk {
        #[command(flatten)]
        nodes: Nodes,
        /// Initial free space, excluding the reserve
        #[arg(long, value_name = "N", default_value_t = 64)]
        free_mib: u64,
    },
    /// Simulate a full disk on nodes
    #[command(
        after_help = "Without a majority that has free space, writes are refused; reads and deletes continue. No real disk is \
        filled.\n\nExample:\n  meshstore dev fill-disk"
    )]
    FillDisk(AllByDefault),
    /// Make nodes apply committed writes late
    #[command(after_help = "Example:\n  meshstore dev lag followers 2s")]
    Lag(Delayed),
    /// Execute writes, and close the connection instead of responding
    #[command(after_help = "Examples:\n  meshstore dev drop-answers\n  meshstore dev drop-answers leader --percent 20")]
    DropAnswers {
        #[command(flatten)]
        nodes: AllByDefault,
        /// Percentage of responses to drop
        #[arg(long, value_name = "N", default_value_t = 100)]
        percent: u8,
    },
    /// Inject and heal faults on a schedule, until `heal`
    #[command(after_help = "Example:\n  meshstore dev chaos --seed 7 --faults kill,partition")]
    Chaos(ScheduleArgs),
    /// End all faults, start stopped nodes, and wait until all are ready
    #[command(after_help = "Example:\n  meshstore dev heal")]
    Heal,
    /// Start one more node, and wait until it is a voter
    #[command(after_help = "Example:\n  meshstore dev add")]
    Add {
        /// Its id, up to 99 [default: the next one]
        id: Option<u64>,
    },
    /// Remove a node from the cluster permanently
    #[command(after_help = "Example:\n  meshstore dev remove leader")]
    Remove {
        /// An id, leader or follower
        node: String,
    },
    /// Show the faults and elections so far
    #[command(after_help = "Example:\n  meshstore dev timeline")]
    Timeline,
    /// Stop the cluster, and wait until it exits
    #[command(after_help = "Example:\n  meshstore dev stop")]
    Stop,
}

#[derive(Args, Debug)]
pub(super) struct Nodes {
    /// Ids, leader, follower, followers or all, separated by commas
    nodes: String,
}

#[derive(Args, Debug)]
pub(super) struct Parties {
    /// Ids, leader, follower, followers, all or clients, separated by commas
    nodes: String,
}

#[derive(Args, Debug)]
pub(super) struct AllByDefault {
    /// Ids, leader, follower, followers or all, separated by commas
    #[arg(default_value = "all")]
    nodes: String,
}

#[derive(Args, Debug)]
pub(super) struct Delayed {
    /// Ids, leader, follower, followers or all, separated by commas
    nodes: String,
    /// Delay, up to 1h; 0 ends this fault
    #[arg(value_name = "TIME", default_value = "100ms", value_parser = |text: &str| duration(text).map(millis))]
    ms: u64,
}

fn offset_ms(text: &str) -> Result<i64, String> {
    let ms = i64::try_from(millis(duration(text.strip_prefix(['+', '-']).unwrap_or(text))?)).unwrap_or(i64::MAX);
    Ok(if text.starts_with('-') { -ms } else { ms })
}

/// Parses a bandwidth in the notation of `tc`.
fn bits_per_second(text: &str) -> Result<u64, &'static str> {
    let text = text.to_lowercase();
    let units = [("gbit", 1_000_000_000), ("mbit", 1_000_000), ("kbit", 1_000), ("bit", 1)];
    let parse = |(unit, bits): (&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(bits);
    let rate = if text == "0" { Some(0) } else { units.into_iter().find_map(parse) };
    rate.ok_or("write a bandwidth like 500kbit, 4mbit or 1gbit")
}

impl Command {
    pub(super) async fn run(self, out: &Output, cluster: Option<&Path>) -> Result<(), Failure> {
        let print: fn(&Output, Reply) -> Result<(), Failure> = match self {
            Self::Status => |out, Reply { status, .. }| out.print(&json!(status), || render::status(&status)),
            Self::Env => {
                |out, Reply { status, .. }| out.print(&json!(status.environment), || render::environment(&status))
            }
            Self::Timeline => |out, Reply { status, .. }| {
                out.print(&json!({ "timeline": status.timeline }), || render::timeline(&status.timeline))
            },
            Self::Leader => |out, Reply { done, nodes, .. }| {
                out.print(&json!({ "done": done, "nodes": nodes }), || nodes.iter().map(u64::to_string).collect())
            },
            _ => |out, Reply { done, nodes, .. }| out.print(&json!({ "done": done, "nodes": nodes }), || done.clone()),
        };
        print(out, control::ask(cluster, self.request()).await?)
    }

    fn request(self) -> Request {
        Request::Inject(match self {
            Self::Partition { groups, one_way } => Fault::Partition { groups, one_way },
            Self::Kill(Nodes { nodes }) => Fault::Kill { nodes },
            Self::Pause(Nodes { nodes }) => Fault::Pause { nodes },
            Self::Restart(Nodes { nodes }) => Fault::Restart { nodes },
            Self::Delay(Delayed { nodes, ms }) => Fault::Delay { nodes, ms },
            Self::Skew { nodes: Nodes { nodes }, ms } => Fault::Skew { nodes, ms },
            Self::SlowDisk(Delayed { nodes, ms }) => Fault::SlowDisk { nodes, ms },
            Self::FillDisk(AllByDefault { nodes }) => Fault::FillDisk { nodes },
            Self::Lag(Delayed { nodes, ms }) => Fault::Lag { nodes, ms },
            Self::DropAnswers { nodes: AllByDefault { nodes }, percent } => Fault::DropAnswers { nodes, percent },
            Self::Throttle { parties: Parties { nodes }, bits_per_second } => {
                Fault::Throttle { nodes, bits_per_second }
            }
            Self::DropPackets { parties: Parties { nodes }, larger_than } => Fault::DropPackets { nodes, larger_than },
            Self::HangDisk(Nodes { nodes }) => Fault::HangDisk { nodes },
            Self::ShrinkDisk { nodes: Nodes { nodes }, free_mib } => Fault::ShrinkDisk { nodes, free_mib },
            Self::Status | Self::Env | Self::Timeline => return Request::Status,
            Self::Leader => return Request::Leader,
            Self::Resume(AllByDefault { nodes }) => return Request::Resume { nodes },
            Self::Chaos(schedule) => return schedule.request(schedule.choose_seed()),
            Self::Heal => return Request::Heal,
            Self::Add { id } => return Request::Add { id },
            Self::Remove { node } => return Request::Remove { node },
            Self::Stop => return Request::Stop,
        })
    }
}
