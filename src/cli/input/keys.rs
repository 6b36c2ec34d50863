//! Options shared by several commands: printing only the keys of a list, and deleting keys by prefix or pattern.

use std::io::{self, Write};

use clap::{Args, builder::NonEmptyStringValueParser};
use meshstore_api::model::glob;
use serde_json::json;

use crate::{failure::Failure, output::Output};

/// Which keys are listed, and how.
#[derive(Args, Clone, Debug)]
pub(crate) struct ListArgs {
    /// List only keys with this prefix [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    #[command(flatten)]
    pub(crate) keys_only: KeysOnly,
}

/// Options to print only the keys of a list.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct KeysOnly {
    /// Print only the keys, one per line
    #[arg(long, conflicts_with = "json")]
    keys: bool,
    /// Print only the keys, each followed by a zero byte, as input for `xargs -0`
    #[arg(long, conflicts_with = "json")]
    null: bool,
}

impl KeysOnly {
    /// Whether only the keys are to be printed.
    pub(crate) fn is_set(self) -> bool {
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
                let display_key = crate::output::key(key);
                return Err(Failure::usage(format!(
                    "the key {display_key} contains the separator of the list: use --null, with `xargs -0`"
                )));
            }
            text.push_str(key);
            text.push(end);
        }
        out.raw(text.as_bytes())?;
        if !next_cursor.is_empty() {
            // Goes to standard error: it must not be read as a key, but one page must not be mistaken for the whole list.
            let _ = writeln!(io::stderr(), "more with --cursor {next_cursor} (or all with --all)");
        }
        Ok(())
    }
}

/// What is deleted: one key, or all that match a prefix or pattern.
#[derive(Args, Clone, Debug)]
pub(crate) struct DeleteArgs {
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

/// The keys to delete.
pub(crate) enum KeySelector {
    Key(String),
    /// All keys that match this glob pattern.
    Matching(String),
}

impl DeleteArgs {
    pub(crate) fn selector(self) -> KeySelector {
        let Self { key, prefix, matching } = self;
        match prefix.map(|prefix| glob::pattern_of_prefix(&prefix)).or(matching) {
            Some(pattern) => KeySelector::Matching(pattern),
            None => KeySelector::Key(key.unwrap_or_default()),
        }
    }
}

/// Prints how many keys were deleted.
pub(crate) fn print_deleted(out: &Output, count: u64) -> Result<(), Failure> {
    out.print(&json!({ "deleted": count }), || match (out.in_transaction, count) {
        (true, 1..) => format!("{count} will be deleted at the commit"),
        _ => format!("{count} deleted"),
    })
}
