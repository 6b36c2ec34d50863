//! The grammar of the command line as a whole: command aliases, usage errors, completions and manual pages.

use std::ffi::{OsStr, OsString};

use clap::{
    Arg, ArgMatches, Command, CommandFactory,
    error::{ContextKind, ErrorKind},
    parser::ValueSource,
};
use meshstore_api::model::lookalike;

use super::{command_groups::with_grouped_help, empty, literal, pipe, trailing_options};
use crate::{Cli, output::lists};

/// Aliases familiar from shells, `etcdctl` and `consul`, each with its candidate commands. In each command group an
/// alias is attached to the first candidate that exists, unless the group already has a command with the alias's name.
const ALIASES: [(&str, &[&str]); 5] = [
    ("ls", &["list"]),
    ("rm", &["delete", "remove", "drop"]),
    ("del", &["delete"]),
    ("get", &["show"]),
    ("put", &["set", "save", "store"]),
];

/// Commands and options of `etcdctl` that do not exist here, and what to use instead.
const EQUIVALENTS: [(&[&str], &str); 7] = [
    (&["put", "get", "del"], "keys are in `meshstore kv` (JSON, in namespaces) or `meshstore state` (bytes)"),
    (&["snapshot"], "use `meshstore backup create` and `meshstore backup restore`"),
    (&["health", "endpoint", "alarm"], "use `meshstore status` or `meshstore doctor`"),
    (&["user", "role", "auth"], "use `meshstore security` for credentials, and `meshstore policy` for permissions"),
    (&["elect"], "use `meshstore election campaign`"),
    (&["--rev"], "a watch takes --after REVISION, which is exclusive, and a read takes --at REVISION"),
    (&["--ttl"], "`meshstore kv set` takes --ttl; other keys expire with a lease (`meshstore lease grant`, --lease)"),
];

/// The full command tree, including aliases and the CSV and TSV options.
pub(crate) fn command() -> Command {
    with_aliases(lists::with_table_options(Cli::command(), "meshstore"))
}

fn with_aliases(mut group: Command) -> Command {
    for (alias, names) in ALIASES {
        let target = names.iter().copied().find(|name| group.find_subcommand(name).is_some());
        if let Some(target) = target.filter(|_| group.find_subcommand(alias).is_none()) {
            group = group.mut_subcommands(|command| {
                if command.get_name() == target { command.visible_alias(alias) } else { command }
            });
        }
    }
    group.mut_subcommands(with_aliases)
}

/// Parses the command line. clap returns `--help` and `--version` as errors, too.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<ArgMatches, clap::Error> {
    let grammar = command();
    let mut arguments = trailing_options::move_to_front(&grammar, arguments);
    let mut matches = grammar.try_get_matches_from(&arguments).map_err(|error| {
        if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) {
            return with_grouped_help(command()).try_get_matches_from(&arguments).err().unwrap_or(error);
        }
        if !error.use_stderr() {
            return error;
        }
        // In the usage line of an error, clap shows options that come from the environment as if they had to be typed.
        let plain = without_environment(command()).try_get_matches_from(&arguments).err();
        plain.filter(|plain| plain.kind() == error.kind()).unwrap_or(error)
    })?;
    // Each step rebuilds the command tree, which is slow, so it is skipped unless an argument may concern it.
    if arguments.iter().any(|argument| argument.is_empty() || argument.as_encoded_bytes().ends_with(b"=")) {
        empty::check(&command(), &matches)?;
    }
    if literal::may_need_mark(&arguments) {
        let grammar = command();
        literal::mark(&grammar, &matches, &mut arguments);
        matches = grammar.try_get_matches_from(&arguments)?;
    }
    if arguments.iter().any(|argument| argument.as_encoded_bytes().ends_with(b"-")) {
        pipe::check(&command(), &matches)?;
    }
    Ok(matches)
}

/// The arguments of the invoked command and of the groups around it, each with the matches that hold its values.
pub(super) fn arguments<'a>(
    command: &'a Command,
    matches: &'a ArgMatches,
) -> impl Iterator<Item = (&'a Arg, &'a ArgMatches)> {
    let levels = std::iter::successors(Some((command, matches)), |&(command, matches)| {
        let (name, inner) = matches.subcommand()?;
        Some((command.find_subcommand(name)?, inner))
    });
    levels.flat_map(|(command, matches)| command.get_arguments().map(move |argument| (argument, matches)))
}

/// The values of an argument that stand on the command line, without defaults.
pub(super) fn typed_values<'a>(argument: &Arg, matches: &'a ArgMatches) -> impl Iterator<Item = &'a OsStr> + use<'a> {
    let id = argument.get_id().as_str();
    matches.get_raw(id).filter(|_| matches.value_source(id) == Some(ValueSource::CommandLine)).into_iter().flatten()
}

/// Whether the help calls the value of an argument by this name, such as `FILE`.
pub(super) fn has_value_name(argument: &Arg, name: &str) -> bool {
    argument.get_value_names().unwrap_or_default().iter().any(|value_name| value_name == name)
}

/// An argument as messages name it: `--prefix`, or `KEY`.
pub(super) fn argument_name(argument: &Arg) -> String {
    let value = || argument.get_value_names().and_then(<[_]>::first).map(ToString::to_string).unwrap_or_default();
    argument.get_long().map_or_else(value, |long| format!("--{long}"))
}

fn without_environment(command: Command) -> Command {
    command.mut_args(|argument| argument.env(None)).mut_subcommands(without_environment)
}

/// The full name of the invoked command, such as `meshstore state put`.
pub(crate) fn name(matches: &ArgMatches) -> String {
    let inner = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    inner.fold("meshstore".into(), |outer, (name, _)| format!("{outer} {name}"))
}

/// A tip for a mistake that clap's error does not explain: a no-break space in a pasted command, a program without `--`
/// before it, a name from `etcdctl`, or a value that was parsed as an option because it begins with `--`.
pub(crate) fn usage_tip(error: &clap::Error) -> String {
    if let Some(space) = std::env::args_os().find_map(|argument| lookalike::odd_space_in(&argument.to_string_lossy())) {
        return format!("\n  tip: the command line has {space}\n");
    }
    if let Some(word) = stray_program(error) {
        return format!("\n  tip: there is no command {word:?}; if it is a program to run, put '--' before it\n");
    }
    if let Some(equivalent) = equivalent(error) {
        return format!("\n  tip: {equivalent}\n");
    }
    let typed: Vec<_> = std::env::args_os().skip(1).take_while(|argument| argument != "--").collect();
    let option = typed.last().and_then(|last| last.to_str()).filter(|last| last.starts_with("--"));
    match (error.kind(), option) {
        (ErrorKind::MissingRequiredArgument, Some(option)) => {
            format!("\n  tip: to pass '{option}' as a value, use '-- {option}' after all options\n")
        }
        _ => String::new(),
    }
}

/// The equivalent of an unknown option or top-level command, if it is one from `etcdctl`.
fn equivalent(error: &clap::Error) -> Option<&'static str> {
    let usage = error.get(ContextKind::Usage)?.to_string();
    let unknown = match error.kind() {
        ErrorKind::InvalidSubcommand if usage.contains("meshstore [") => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let unknown = unknown?.to_string();
    let is_option = unknown.starts_with("--");
    let (_, equivalent) = EQUIVALENTS.into_iter().find(|(names, _)| names.contains(&unknown.as_str()))?;
    (is_option || error.kind() == ErrorKind::InvalidSubcommand).then_some(equivalent)
}

/// The unexpected argument, if the command takes either a subcommand or `-- PROGRAM`.
fn stray_program(error: &clap::Error) -> Option<String> {
    let takes_program = error.get(ContextKind::Usage)?.to_string().contains("[-- <PROGRAM>...] [COMMAND]");
    let word = error.get(ContextKind::InvalidArg)?.to_string();
    (error.kind() == ErrorKind::UnknownArgument && takes_program && !word.starts_with('-')).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_etcdctl_point_to_their_equivalents() {
        let tip = |typed| equivalent(&parse(format!("meshstore {typed}").split(' ').map(OsString::from)).unwrap_err());
        assert!(tip("snapshot save a").unwrap().contains("backup create"));
        assert!(tip("watch state --rev 3").unwrap().contains("--after"));
        assert!(tip("state put a 1 --ttl 5s").unwrap().contains("--lease"));
        assert_eq!(tip("member put"), None);
        assert_eq!(tip("status health"), None);
    }

    #[test]
    fn aliases_work_in_every_command_group() {
        command().debug_assert();
        for (typed, expected) in [
            ("state ls", "state list"),
            ("state rm a", "state delete"),
            ("kv put a 1", "kv set"),
            ("kv del a", "kv delete"),
            ("kv namespace ls", "kv namespace list"),
            ("route put a 1", "route save"),
            ("member rm 3", "member remove"),
            ("lease get 7", "lease show"),
            ("broker rm a.b", "broker drop"),
        ] {
            let matches = parse(format!("meshstore {typed}").split(' ').map(OsString::from)).unwrap();
            assert_eq!(name(&matches), format!("meshstore {expected}"));
        }
    }
}
