//! Options shared by several commands: printing only the keys of a list, and deleting keys by prefix or pattern.

use std::io::{BufRead, BufReader, BufWriter, Seek, Write};

use clap::Args;
use meshstore_api::model::glob;
use meshstore_client::{Page, PageRequest};
use serde_json::json;
use tempfile::SpooledTempFile;

use super::paging::Paging;
use crate::{
    failure::Failure,
    output::{self, Output, terminal},
};

/// How many bytes of keys are buffered in memory before they spill to a file.
const IN_MEMORY: usize = 16 << 20;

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

    /// Prints a list that consists of keys: bare if these options say so, or else like any other list.
    pub(crate) async fn print<R>(
        self,
        out: &Output,
        paging: &Paging,
        fetch: impl Fn(PageRequest) -> R,
    ) -> Result<(), Failure>
    where
        R: Future<Output = meshstore_api::Result<Page<String>>>,
    {
        match self.is_set() {
            true => self.print_bare(out, paging, fetch, String::as_str).await,
            false => paging.print(out, &["key"], fetch, |key| json!(key), |key| vec![output::key(key)]).await,
        }
    }

    /// Prints the key of each item. Errors: `Usage` for a key that contains the separator.
    ///
    /// All keys are read before the first is printed. The next command of a pipe therefore acts on the whole list or on
    /// nothing, and may take longer than a cursor lasts.
    pub(crate) async fn print_bare<T, R>(
        self,
        out: &Output,
        paging: &Paging,
        fetch: impl Fn(PageRequest) -> R,
        key_of: impl Fn(&T) -> &str,
    ) -> Result<(), Failure>
    where
        R: Future<Output = meshstore_api::Result<Page<T>>>,
    {
        let separator = if self.null { b'\0' } else { b'\n' };
        let mut spooled = BufWriter::new(SpooledTempFile::new(IN_MEMORY));
        let mut pages = paging.without_default_limit().pages(out, fetch);
        let mut next_cursor = String::new();
        while let Some(page) = pages.next().await? {
            for key in page.items.iter().map(&key_of) {
                if key.as_bytes().contains(&separator) {
                    return Err(Failure::usage(format!(
                        "the key {} contains the separator of the list: use --null, with `xargs -0`",
                        output::key(key)
                    )));
                }
                spooled.write_all(key.as_bytes())?;
                spooled.write_all(&[separator])?;
            }
            next_cursor = page.next_cursor;
        }
        let mut keys = spooled.into_inner().map_err(std::io::Error::from)?;
        keys.rewind()?;
        let mut stdout = BufWriter::new(terminal::stdout());
        for key in BufReader::new(keys).split(separator) {
            stdout.write_all(&key?)?;
            stdout.write_all(&[separator])?;
        }
        stdout.flush()?;
        if !next_cursor.is_empty() {
            out.note(&output::more(&next_cursor));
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
    #[arg(long, value_name = "PREFIX", conflicts_with = "key")]
    prefix: Option<String>,
    /// Delete all keys that match PATTERN; * matches any characters, \* an asterisk
    #[arg(long, value_name = "PATTERN", conflicts_with_all = ["key", "prefix"])]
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
