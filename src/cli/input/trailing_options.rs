//! Recognises options that follow positional arguments which may begin with a hyphen.
//!
//! In a variadic argument such as search terms (`orders -archive`) or index fields (`-age`), clap treats everything
//! after the first value as more values, even options. This module therefore moves the options in front of the values
//! before clap parses the command line. Everything after `--` is a value.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Returns the command line with the options moved in front of the variadic argument, if the command has one.
pub(crate) fn move_to_front(command: &Command, arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments = arguments.into_iter();
    let mut arranged: Vec<OsString> = arguments.by_ref().take(1).collect();
    let mut path = vec![command];
    let takes_hyphen_list = |path: &[&Command]| {
        let mut all = path.last().into_iter().flat_map(|command| command.get_positionals());
        all.any(|arg| {
            arg.is_allow_hyphen_values_set() && arg.get_num_args().is_some_and(|count| count.max_values() > 1)
        })
    };
    while !takes_hyphen_list(&path) {
        let Some(argument) = arguments.next() else { return arranged };
        let text = argument.to_string_lossy().into_owned();
        let subcommand = path.last().and_then(|command| command.find_subcommand(&text));
        let is_option = text.starts_with('-');
        arranged.push(argument);
        match subcommand {
            _ if takes_next(&path, &text) => arranged.extend(arguments.next()),
            Some(subcommand) => path.push(subcommand),
            None if is_option && text != "--" => {}
            // The command has no such variadic argument, so the rest stays as it is.
            None => {
                arranged.extend(arguments);
                return arranged;
            }
        }
    }
    let mut words = Vec::new();
    while let Some(argument) = arguments.next() {
        match argument.to_string_lossy().as_ref() {
            "--" => words.extend(arguments.by_ref()),
            text if text.starts_with("--") || option(&path, text).is_some() => {
                let takes_next = takes_next(&path, text);
                arranged.push(argument);
                arranged.extend(arguments.by_ref().take(usize::from(takes_next)));
            }
            _ => words.push(argument),
        }
    }
    if !words.is_empty() {
        arranged.push("--".into());
    }
    arranged.extend(words);
    arranged
}

/// Looks up the option that `text` names, in the current command and its parents.
fn option<'c>(path: &[&'c Command], text: &str) -> Option<&'c Arg> {
    let long = text.strip_prefix("--");
    let short = text.strip_prefix('-').filter(|short| short.chars().count() == 1);
    let mut all = path.iter().flat_map(|command| command.get_arguments());
    all.find(|arg| match long {
        Some(long) => arg.get_long().is_some_and(|name| name == long),
        None => arg.get_short().is_some_and(|name| short.is_some_and(|short| short.starts_with(name))),
    })
}

/// Whether the next argument is the value of this option.
fn takes_next(path: &[&Command], text: &str) -> bool {
    text != "--" && option(path, text).is_some_and(|arg| arg.get_action().takes_values())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_after_positional_words_are_recognized() {
        let rearrange = |line: &str| {
            let line = line.split(' ').map(OsString::from);
            let all = move_to_front(&crate::input::grammar::command(), line);
            all.iter().map(|arg| arg.to_str().unwrap()).collect::<Vec<_>>().join(" ")
        };
        for (typed, expected) in [
            ("m registry search typed --json", "m registry search --json -- typed"),
            ("m registry search a -b --status active c", "m registry search --status active -- a -b c"),
            (
                "m --timeout 1s registry --by ada search a --limit=3",
                "m --timeout 1s registry --by ada search --limit=3 -- a",
            ),
            ("m registry search a -- --json", "m registry search -- a --json"),
            ("m registry search --json", "m registry search --json"),
            // Nothing else is touched.
            ("m registry list --status active", "m registry list --status active"),
            ("m state put search --json", "m state put search --json"),
            ("m --version", "m --version"),
        ] {
            assert_eq!(rearrange(typed), expected, "{typed}");
        }
    }
}
