//! Renders the status and timeline of a `meshstore dev` cluster as text.

use meshstore_dev::{Event, NodeStatus, Status};

use crate::output::{fields, shell_quote, table};

pub(super) fn status(status: &Status) -> String {
    let row =
        |node: &NodeStatus| vec![node.id.to_string(), node.state.clone(), node.client.clone(), node.faults.join("; ")];
    let mut facts = vec![("endpoints", status.endpoints.join(","))];
    facts.extend(status.console.clone().map(|url| ("console", url)));
    facts.push(("directory", status.directory.display().to_string()));
    facts.extend(status.chaos_seed.map(|seed| ("chaos", format!("seed {seed}"))));
    format!("{}\n\n{}", table(&["node", "state", "address", "faults"], status.nodes.iter().map(row)), fields(&facts))
}

/// The message printed when a cluster is ready.
pub(super) fn welcome(started: &Status, is_detached: bool) -> String {
    let problems = started.timeline.iter().filter(|event| event.is_problem);
    let warnings: String = problems.map(|event| format!("warning: {}\n\n", event.what)).collect();
    let prompt = if is_detached { "Try" } else { "Ctrl-C stops it. In another shell, try" };
    let victim = if started.nodes.len() > 1 { "leader" } else { "clients" };
    format!(
        "{}\n\n{warnings}The cluster is ready. {prompt}:\n  eval \"$(meshstore dev env --cluster {})\"\n  meshstore state put greeting hello\n  \
         meshstore dev partition {victim}\n  meshstore dev heal\n{}",
        status(started),
        shell_quote(&started.directory),
        if is_detached { "  meshstore dev stop" } else { "" }
    )
}

/// POSIX shell commands that point clients at the cluster. `unset` is emitted only for variables set in this process.
pub(super) fn environment(status: &Status) -> String {
    let line = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => Some(format!("export {name}={}", shell_quote(value))),
        None => std::env::var_os(name).map(|_| format!("unset {name}")),
    };
    status.environment.iter().filter_map(line).collect::<Vec<_>>().join("\n")
}

pub(super) fn timeline(events: &[Event]) -> String {
    events.iter().map(event).collect::<Vec<_>>().join("\n")
}

pub(super) fn event(event: &Event) -> String {
    let command = event.command.as_deref().unwrap_or(if event.is_problem { "PROBLEM" } else { "" });
    format!("{:7.2} s  {command:<36}  {}", event.at_ms as f64 / 1e3, event.what)
}
