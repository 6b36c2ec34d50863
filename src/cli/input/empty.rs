//! Refuses empty arguments, which usually come from an unset shell variable.
//!
//! In the protocol an empty prefix, pattern, filter, owner or service selects everything, so `--prefix "$UNSET"` would
//! list, watch or delete all there is. Whoever wants everything leaves the argument out. The rule covers every argument,
//! including those of future commands, unless it is listed here.

use clap::{Arg, ArgMatches, Command, error::ErrorKind, parser::ValueSource};

use super::grammar;

/// The ids of the arguments that may be empty. None of them selects data.
const MAY_BE_EMPTY: &[&str] = &[
    // What is stored, or passed to another program.
    "value",
    "content",
    "metadata",
    "schema_hint",
    "command",
    "program",
    // Texts for people.
    "author",
    "description",
    "node_description",
    "reason",
    "notes",
    "message",
    "feedback",
    // Settings that '' removes.
    "region",
    "location",
    "platform",
    "node_version",
    "public_key",
    "field",
    // The first page, and the default order.
    "cursor",
    "sort",
];

/// Errors: an argument on the command line is empty, and must not be.
pub(super) fn check(command: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    let mut arguments = grammar::arguments(command, matches);
    match arguments.find(|(argument, matches)| is_refused(argument, matches)) {
        Some((argument, _)) => {
            let advice = if argument.is_required_set() { "" } else { "; to do without it, leave it out" };
            let text = format!("{} must not be empty{advice}\n", grammar::argument_name(argument));
            Err(clap::Error::raw(ErrorKind::InvalidValue, text))
        }
        None => Ok(()),
    }
}

fn is_refused(argument: &Arg, matches: &ArgMatches) -> bool {
    let id = argument.get_id().as_str();
    if MAY_BE_EMPTY.contains(&id) || matches.value_source(id) != Some(ValueSource::CommandLine) {
        return false;
    }
    let mut occurrences = matches.get_raw_occurrences(id).into_iter().flatten().map(Iterator::collect::<Vec<_>>);
    occurrences.any(|values| matches!(values.as_slice(), [value] if value.is_empty()))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    /// Parses a command line in which `''` is an empty argument.
    fn parse(line: &str) -> Result<ArgMatches, clap::Error> {
        grammar::parse(format!("meshstore {line}").split(' ').map(|word| OsString::from(word.replace("''", ""))))
    }

    #[test]
    fn an_empty_argument_never_selects_everything() {
        for line in [
            "state list ''",
            "state delete --prefix ''",
            "state delete --matching=",
            "kv list -- ''",
            "kv clear -n ''",
            "kv query ''",
            "doc delete a.b ''",
            "doc delete a.b {} --in-batches --after ''",
            "doc update a.b '' {}",
            "doc --service '' count a.b",
            "doc count a.b --service ''",
            "mailbox configure '' --max-messages 1",
            "message retention set '' --max-count 1",
            "message list --to ''",
            "watch state --prefix ''",
            "watch kv -n ''",
            "etcd import localhost:2379 --prefix '' --delete",
            "audit list --collection ''",
            "state get a --transaction ''",
            "state get a --endpoints ''",
        ] {
            let message = parse(line).unwrap_err().to_string();
            assert!(message.contains("must not be empty"), "{line}: {message}");
        }
    }

    #[test]
    fn values_and_texts_may_be_empty() {
        for line in ["state put a ''", "state list --cursor ''", "lock a -- ''", "mesh change-node a --region ''"] {
            assert!(parse(line).is_ok(), "{line}");
        }
    }

    #[test]
    fn every_exception_names_an_argument() {
        fn has(command: &Command, id: &str) -> bool {
            command.get_arguments().any(|argument| argument.get_id() == id)
                || command.get_subcommands().any(|inner| has(inner, id))
        }
        let command = grammar::command();
        let unknown: Vec<_> = MAY_BE_EMPTY.iter().filter(|id| !has(&command, id)).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
