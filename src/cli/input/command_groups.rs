//! Lists the commands by task in `meshstore --help`. clap itself has only one heading for subcommands.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: &[(&str, &[&str])] = &[
    ("Run a mesh", &["dev", "init", "serve", "status", "doctor", "studio", "mesh", "mailbox", "message", "backup"]),
    ("Keep the data of a mesh", &["state", "node-state", "route", "config", "log"]),
    ("Store other data", &["kv", "doc", "broker", "data", "registry", "history"]),
    ("Coordinate processes", &["txn", "watch", "lease", "lock", "election"]),
    ("Secure a cluster", &["security", "policy", "whoami", "audit", "encryption", "erase"]),
    ("Maintain a cluster", &["member", "verify", "recover", "etcd", "bench"]),
    ("Other", &["completions", "manual", "version"]),
];

/// Replaces clap's list of commands. That hides them, so the result is unfit for completions and manual pages.
pub(super) fn with_grouped_help(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut list = format!("{header}Commands:{header:#}");
    for (heading, names) in GROUPS {
        let _ = writeln!(list, "\n {header}{heading}{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().unwrap_or_default();
            let _ = writeln!(list, "  {literal}{:width$}{literal:#}  {about}", command.get_name());
        }
    }
    let usage = format!("{literal}meshstore{literal:#} [OPTIONS] <COMMAND>");
    root.mut_subcommands(|command| command.hide(true))
        .help_template(format!("{{about}}\n\n{{usage-heading}} {usage}\n\n{list}\n{{all-args}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::grammar;

    #[test]
    fn help_lists_every_visible_command_once() {
        let help = grammar::parse(["meshstore", "--help"].map(Into::into)).unwrap_err().to_string();
        assert!(GROUPS.iter().all(|(heading, _)| help.contains(&format!("\n {heading}\n"))), "{help}");
        for command in grammar::command().get_subcommands() {
            let name = command.get_name();
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), usize::from(!command.is_hide_set()), "{name}");
        }
    }
}
