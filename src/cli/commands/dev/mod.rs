//! `meshstore dev`: runs a cluster on this machine (`start`), injects faults into it (`control`), and tests one (`check`).

mod check;
mod control;
mod render;
mod start;

use std::{env, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use meshstore_api::model::millis;
use meshstore_dev::{Error, Fault, Request};
use meshstore_platform::{Clock as _, clock::RealClock};

use crate::{
    failure::Failure,
    input::options::{Options, duration},
    output::Output,
};

#[derive(Args, Debug)]
#[command(
    subcommand_value_name = "COMMAND",
    after_help = "Without a command it starts real nodes on free ports, and prints their addresses. They end with it, and so does \
        their data, unless you pass --data. It needs no root.\n\n\
        Faults add up, and last until `heal`. NODES are ids, leader, follower, followers or all, separated by commas.\n\n\
        Examples:\n  meshstore dev --nodes 3\n  meshstore dev partition leader\n  meshstore dev heal\n  \
        meshstore dev --chaos --seed 7 -- pytest\n  meshstore dev check"
)]
pub(crate) struct Dev {
    #[command(flatten)]
    start: start::Start,
    /// Directory of the running cluster to control [default: MESHSTORE_DEV_CLUSTER, or the only one that runs]
    #[arg(long, global = true, value_name = "DIR")]
    cluster: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Control(control::Command),
    /// Test a new cluster under faults, and check its consistency and liveness
    Check(check::Check),
}

/// The choice of a schedule of faults.
#[derive(Args, Debug, Default, PartialEq)]
struct ScheduleArgs {
    /// Seed of the fault schedule; the same seed gives the same schedule [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Faults to schedule. Without --outage, the last four occur only if you name them [default: all]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = Fault::NAMES)]
    faults: Vec<String>,
    /// Duration of each fault, from 1s to 1h, to outlast leases and sessions. Without it, each lasts 1s to 2s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    outage: Option<Duration>,
}

impl ScheduleArgs {
    /// The given seed, or a new one that is short enough to type.
    fn choose_seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| (RealClock.random() % 1_000_000) as u64)
    }

    /// The request that begins this schedule.
    fn request(&self, seed: u64) -> Request {
        Request::Chaos { seed, faults: self.faults.clone(), outage_ms: self.outage.map(millis) }
    }
}

/// What the nodes run, and how.
#[derive(Args, Debug, Default, PartialEq)]
struct NodesArgs {
    /// Number of nodes, up to 9 [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(meshstore_dev::MAX_NODES)))]
    nodes: Option<u8>,
    /// A setting of cluster.toml, such as raft.lease_reads=true; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// The meshstore binary that the nodes run [default: this one]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

impl NodesArgs {
    fn options(&self) -> Result<meshstore_dev::Options, Failure> {
        let binary = self.binary.clone().map_or_else(env::current_exe, Ok)?;
        Ok(meshstore_dev::Options { binary, nodes: self.nodes, settings: self.set.clone(), ..Default::default() })
    }
}

impl Dev {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        self.reject_inapplicable_options(options)?;
        let out = Output::chosen(options);
        let mut runtime = match self.command {
            Some(Command::Check(_)) => tokio::runtime::Builder::new_multi_thread(),
            _ => tokio::runtime::Builder::new_current_thread(),
        };
        let runtime = runtime.enable_all().build()?;
        let result = match self.command {
            None => runtime.block_on(self.start.run(&out)),
            Some(Command::Check(check)) => runtime.block_on(check.run(&out, options.read)),
            Some(Command::Control(command)) => {
                let from_environment = env::var_os("MESHSTORE_DEV_CLUSTER").filter(|path| !path.is_empty());
                runtime.block_on(command.run(&out, self.cluster.or(from_environment.map(PathBuf::from)).as_deref()))
            }
        };
        // A thread may still be reading standard input, or checking a history.
        runtime.shutdown_background();
        result
    }

    fn reject_inapplicable_options(&self, options: &Options) -> Result<(), Failure> {
        let reason = if self.command.is_some() && self.start != start::Start::default() {
            "the options before this command are for starting a cluster; write those of the command after it"
        } else if self.cluster.is_some() && !matches!(self.command, Some(Command::Control(_))) {
            "--cluster names a cluster that runs, but this starts a new one"
        } else if options.read.is_some() && !matches!(self.command, Some(Command::Check(_))) {
            "--read applies only to `meshstore dev check`"
        } else if options.timeout.is_some() || options.fence.is_some() {
            "--timeout and --fence do not apply to `meshstore dev`"
        } else {
            return Ok(());
        };
        Err(Failure::usage(reason))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(message) => Self::Usage(message),
            Error::Unavailable(message) => Self::Unavailable(message),
            Error::Failed(message) => Self::Failed(message),
        }
    }
}
