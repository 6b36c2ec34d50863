//! Limits the links or the CPU of a running system, in the same way for all systems.

use std::{fmt, fs, process::Command};

use anyhow::{Context, Result, ensure};

use crate::{processes::processors, systems::System};

/// The buffer before a limited link. The default of 1,000 would delay every packet by 600 ms at 10 Mbit/s.
const QUEUED_PACKETS: u32 = 64;

#[derive(Clone, Copy)]
pub(super) enum Bottleneck {
    /// The traffic between the nodes shares twice this bandwidth: that of the leader's two links. Clients are not limited.
    Links { mbit: u32 },
    /// The nodes share one core, and this process gets the others.
    OneCore,
}

/// Lifts a bottleneck when it is dropped.
pub(super) struct Imposed(Bottleneck);

impl Bottleneck {
    pub(super) fn impose(self, system: &System) -> Result<Imposed> {
        match self {
            Self::Links { mbit } => {
                let interfaces = fs::read_to_string("/proc/net/route")?.lines().count() - 1;
                ensure!(
                    interfaces == 0,
                    "links can be limited only in a network namespace without routes: use scripts/bench"
                );
                run("tc qdisc add dev lo root handle 1: htb default 1")?;
                run(&format!("tc class add dev lo parent 1: classid 1:1 htb rate {}mbit quantum 1500", 2 * mbit))?;
                run(&format!("tc qdisc add dev lo parent 1:1 pfifo limit {QUEUED_PACKETS}"))?;
                for endpoint in system.endpoints() {
                    let (_, port) = endpoint.rsplit_once(':').context("an endpoint has no port")?;
                    for direction in ["sport", "dport"] {
                        run(&format!(
                            "tc filter add dev lo parent 1: protocol ip u32 match ip {direction} {port} 0xffff flowid 1:0"
                        ))?;
                    }
                }
            }
            Self::OneCore => {
                ensure!(processors() > 1, "the load needs a core of its own");
                pin(std::process::id(), &format!("1-{}", processors() - 1))?;
                system.pids().into_iter().try_for_each(|pid| pin(pid, "0"))?;
            }
        }
        Ok(Imposed(self))
    }
}

impl Drop for Imposed {
    fn drop(&mut self) {
        let lifted = match self.0 {
            Bottleneck::Links { .. } => run("tc qdisc delete dev lo root"),
            // The kernel leaves out the cores that do not exist.
            Bottleneck::OneCore => pin(std::process::id(), "0-1023"),
        };
        if let Err(error) = lifted {
            eprintln!("{error:#}");
        }
    }
}

impl fmt::Display for Bottleneck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Links { mbit } => write!(f, "links of {mbit} Mbit/s"),
            Self::OneCore => f.write_str("one core"),
        }
    }
}

fn pin(pid: u32, cores: &str) -> Result<()> {
    run(&format!("taskset --all-tasks --cpu-list --pid {cores} {pid}"))
}

fn run(line: &str) -> Result<()> {
    let mut words = line.split(' ');
    let output =
        Command::new(words.next().unwrap_or_default()).args(words).output().with_context(|| line.to_owned())?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
