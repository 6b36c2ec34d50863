//! Options of several commands: to print only the keys of a list, and to delete keys by prefix or pattern.

use std::io::{self, Write};

use clap::{Args, builder::NonEmptyStringValueParser};
use meshstore_api::model::glob;
use serde_json::json;

use crate::{failure::Failure, output::Output};

/// Options to print only the keys of a list.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Bare {
    /// Print only the keys, one per line
    #[arg(long, conflicts_with = "json")]
    keys: bool,
    /// Print only the keys, each followed by a zero byte, as input for `xargs -0`
    #[arg(long, conflicts_with = "json")]
    null: bool,
}

impl Bare {
    /// Whether only the keys are wanted.
    pub(crate) fn is_wanted(self) -> bool {
        self.keys || self.null
    }

    /// Prints the keys. Errors: `Usage` for a key that contains the separator.
    pub(crate) fn write<'k>(
        self,
        out: &Output,
        keys: impl IntoIterator<Item = &'k str>,
        next_cursor: &str,
    ) -> Result<(), Failure> {
        let end = if self.null { '\0' } else { '\n' };
        let mut text = String::new();
        for key in keys {
            if key.contains(end) {
                let shown = crate::output::key(key);
                return Err(Failure::usage(format!(
                    "the key {shown} contains the separator of the list: use --null, with `xargs -0`"
                )));
            }
            text.push_str(key);
            text.push(end);
        }
        out.raw(text.as_bytes())?;
        if !next_cursor.is_empty() {
            // Not among the keys, but nobody should take a page for all.
            let _ = writeln!(io::stderr(), "more with --cursor {next_cursor} (or all with --all)");
        }
        Ok(())
    }
}

/// What is deleted: one key, or all that match a prefix or pattern.
#[derive(Args, Clone, Debug)]
pub(crate) struct Which {
    /// Key to delete
    #[arg(required_unless_present_any = ["prefix", "matching"])]
    key: Option<String>,
    /// Delete all keys that begin with PREFIX
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "key")]
    prefix: Option<String>,
    /// Delete all keys that match PATTERN; * matches any characters, \* an asterisk
    #[arg(long, value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new(), conflicts_with_all = ["key", "prefix"])]
    matching: Option<String>,
}

/// What is deleted, as a key or a pattern.
pub(crate) enum Named {
    Key(String),
    /// All that match this pattern.
    Matching(String),
}

impl Which {
    pub(crate) fn named(self) -> Named {
        let Self { key, prefix, matching } = self;
        match prefix.map(|prefix| glob::pattern_of_prefix(&prefix)).or(matching) {
            Some(pattern) => Named::Matching(pattern),
            None => Named::Key(key.unwrap_or_default()),
        }
    }
}

/// Prints how many keys were deleted.
pub(crate) fn deleted(out: &Output, count: u64) -> Result<(), Failure> {
    out.answer(&json!({ "deleted": count }), || match (out.waits, count) {
        (true, 1..) => format!("{count} will be deleted at the commit"),
        _ => format!("{count} deleted"),
    })
}
