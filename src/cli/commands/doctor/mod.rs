//! `meshstore doctor`: diagnoses a running cluster, or a machine before its node starts (preflight checks), and says what to change.
//!
//! `cluster.rs` and `machine.rs` take the measurements. `rules.rs` has the thresholds that both use, `tls.rs` checks
//! certificates and tokens, and `quorum.rs` reports members that are down. Findings are sorted by severity, and advice
//! is given only if it can be followed in the cluster's current state. The command changes nothing.

mod cluster;
mod encryption;
mod machine;
mod quorum;
mod rules;
mod tls;

use std::{cmp::Reverse, fmt::Write as _};

use clap::{Args, Subcommand};
use serde_json::json;

use super::serve::Setup;
use crate::{
    failure::{CONFLICT, Failure},
    session::Session,
};

#[derive(Args, Debug)]
#[command(
    after_help = "The command asks every member about its clock, disk, limits, version, settings, certificates and tokens, and for its round trips to the others. The worst findings come first. With TLS it needs the permission to administer the cluster. It exits with 5 if it finds a problem; warnings do not count.\n\nExamples:\n  meshstore doctor\n  meshstore doctor --json\n  meshstore doctor machine --config cluster.toml --node 2 --data data/2"
)]
pub(crate) struct Doctor {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check this machine before its node starts: ports, disk, limits, certificates, and connectivity to other nodes
    #[command(
        after_help = "The options mean the same as for `meshstore serve`. The command writes a temporary file of 200 KiB, to time the disk.\n\nExamples:\n  meshstore doctor machine\n  meshstore doctor machine --config cluster.toml --node 2 --data /var/lib/meshstore"
    )]
    Machine(Setup),
}

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Ok,
    /// The cluster works, but slower or less safely than it should.
    Warning,
    /// Something fails now, or soon will.
    Problem,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }
}

/// An observation, and advice on what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    topic: &'static str,
    level: Level,
    observation: String,
    /// Empty if healthy.
    advice: String,
    /// Whether following the advice restarts nodes or needs all members. While a voter is down, that would fail or lose
    /// the quorum.
    needs_all_voters: bool,
}

impl Finding {
    fn ok(topic: &'static str, observation: impl Into<String>) -> Self {
        Self {
            topic,
            level: Level::Ok,
            observation: observation.into(),
            advice: String::new(),
            needs_all_voters: false,
        }
    }

    fn warning(self, advice: impl Into<String>) -> Self {
        Self { level: Level::Warning, advice: advice.into(), ..self }
    }

    fn problem(self, advice: impl Into<String>) -> Self {
        Self { level: Level::Problem, advice: advice.into(), ..self }
    }

    fn needing_all_voters(self) -> Self {
        Self { needs_all_voters: true, ..self }
    }
}

impl Doctor {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if session.options.read.is_some() {
            return Err(Failure::usage("--read does not apply: a node always reports its current state"));
        }
        let mut findings = match self.command {
            Some(Command::Machine(setup)) => machine::examine(&setup).await?,
            None => cluster::examine(session).await?,
        };
        // The sort is stable, so a lost quorum stays in front of the problems that it causes.
        findings.sort_by_key(|finding| Reverse(finding.level));
        let object = |Finding { topic, level, observation, advice, .. }: &Finding| json!({ "topic": topic, "level": level.name(), "seen": observation, "advice": Some(advice).filter(|it| !it.is_empty()) });
        session
            .out
            .print(&json!({ "findings": findings.iter().map(object).collect::<Vec<_>>() }), || text(&findings))?;
        if findings.iter().any(|finding| finding.level == Level::Problem) {
            Err(Failure::Exit(CONFLICT))
        } else {
            Ok(())
        }
    }
}

fn text(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { topic, level, observation, advice, .. } in findings {
        let _ = writeln!(text, "{:8} {topic:12} {observation}", level.name());
        if !advice.is_empty() {
            let _ = writeln!(text, "{:21} -> {advice}", "");
        }
    }
    let count = |level: Level| match findings.iter().filter(|finding| finding.level == level).count() {
        0 => format!("no {}s", level.name()),
        1 => format!("1 {}", level.name()),
        many => format!("{many} {}s", level.name()),
    };
    format!("{text}\n{}, {}", count(Level::Problem), count(Level::Warning))
}
