//! After `--`, a value is literal: `@FILE` and `-` read nothing, and `@@` stays as it is.
//!
//! clap does not tell a command on which side of `--` an argument stood. So a value there that would have a special
//! meaning gets a mark, and the command line is parsed again. Keys, names and files have no such meaning, and get none.

use std::ffi::{OsStr, OsString};

use clap::{ArgMatches, Command};

use super::grammar;

/// Precedes a literal value. No argument of a process can contain it.
pub(super) const MARK: char = '\0';

/// The names of the positional arguments that may be given as `@FILE` or `-`.
const VALUES: [&str; 10] =
    ["VALUE", "JSON", "CONTENT", "DOCUMENT", "FILTER", "UPDATE", "PIPELINE", "PROJECTION", "ITEM", "ACTION"];

/// The argument for exactly this value.
pub(crate) fn marked(value: &str) -> String {
    format!("{MARK}{value}")
}

/// The words after `--`.
fn escaped_words(words: &[OsString]) -> &[OsString] {
    words.splitn(2, |word| word == "--").nth(1).unwrap_or_default()
}

fn is_special(word: &OsStr) -> bool {
    word == "-" || word.as_encoded_bytes().starts_with(b"@")
}

/// Whether [`mark`] may have something to do.
pub(super) fn may_need_mark(words: &[OsString]) -> bool {
    escaped_words(words).iter().any(|word| is_special(word))
}

/// Marks the values after `--` in a command line, which was parsed into `matches`.
pub(super) fn mark(command: &Command, matches: &ArgMatches, words: &mut [OsString]) {
    let mut is_value: Vec<bool> = Vec::new();
    for (argument, matches) in grammar::arguments(command, matches).filter(|(argument, _)| argument.is_positional()) {
        let count = grammar::typed_values(argument, matches).count();
        is_value.extend(std::iter::repeat_n(VALUES.iter().any(|name| grammar::has_value_name(argument, name)), count));
    }
    // The words after `--` are the last of the positional arguments.
    let escaped = escaped_words(words).len();
    for (word, is_value) in words.iter_mut().rev().take(escaped).zip(is_value.into_iter().rev()) {
        if is_value && is_special(word) {
            *word = marked(&word.to_string_lossy()).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values that the command gets for the argument with this id.
    fn values(line: &str, id: &str) -> Vec<String> {
        let matches = grammar::parse(format!("meshstore {line}").split(' ').map(OsString::from)).unwrap();
        let innermost = std::iter::successors(Some(&matches), |outer| Some(outer.subcommand()?.1)).last().unwrap();
        innermost.get_many::<String>(id).unwrap().cloned().collect()
    }

    #[test]
    fn only_values_after_the_separator_are_marked() {
        assert_eq!(values("state put -- @a @a", "key"), ["@a"]);
        assert_eq!(values("state put -- @a @a", "value"), [marked("@a")]);
        assert_eq!(values("state put -- -", "key"), ["-"]);
        assert_eq!(values("state put a -- -", "value"), [marked("-")]);
        assert_eq!(values("state put a @b", "value"), ["@b"]);
        assert_eq!(values("doc update a.b @a -- @b", "filter"), ["@a"]);
        assert_eq!(values("doc update a.b @a -- @b", "update"), [marked("@b")]);
        assert_eq!(values("doc find -- a.b @a", "filter"), [marked("@a")]);
        assert_eq!(values("txn -- -", "file"), ["-"]);
        assert_eq!(values("watch state a -- curl @a -", "command"), ["curl", "@a", "-"]);
    }
}
