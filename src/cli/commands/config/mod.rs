//! `meshstore config`: runtime configuration as JSON by key, and the check of `cluster.toml`.

mod check;

use clap::Subcommand;
use meshstore_client::HistoryTarget;

use crate::{
    failure::Failure,
    input::{
        self,
        at::At,
        keys::{DeleteArgs, KeySelector, KeysOnly, print_deleted},
        options::LeaseArgs,
        paging::{Listing, Paging},
    },
    output::{self, List},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or overwrite a configuration value
    #[command(after_help = "\
            JSON can also be read from a file with @FILE, or from standard input with -.\n\n\
            Examples:\n  \
            meshstore config save retry/limit '5'\n  \
            meshstore config save retry/limit @config.json")]
    Save {
        /// Key, up to 1,024 bytes
        key: String,
        /// JSON text, up to 1 MiB; stored unchanged [default: standard input]
        #[arg(value_name = "JSON", allow_hyphen_values = true)]
        value: Option<String>,
        #[command(flatten)]
        attachment: LeaseArgs,
    },
    /// Read a configuration value
    #[command(
        after_help = "Examples:\n  meshstore config get retry/limit\n  meshstore config get retry/limit --raw | jq ."
    )]
    Get {
        /// Key to read
        key: String,
        /// Print only the JSON text, exactly as stored
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    /// List keys in sorted order
    #[command(
        after_help = "Examples:\n  meshstore config list\n  meshstore config list retry/\n  meshstore config list --all --json\n  meshstore config list --all --keys"
    )]
    List {
        /// Only keys that begin with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        paging: Paging,
        #[command(flatten)]
        keys_only: KeysOnly,
        #[command(flatten)]
        at: At,
    },
    /// Delete a configuration value, or all that match a prefix or pattern
    #[command(
        after_help = "Examples:\n  meshstore config delete retry/limit\n  meshstore config delete --prefix retry/\n  meshstore config delete --matching '*/limit'"
    )]
    Delete {
        #[command(flatten)]
        target: DeleteArgs,
    },
    /// Check a cluster.toml and the certificates that it names, without starting a node
    #[command(
        after_help = "The command contacts no node. It checks all nodes of the file, or the one that you name, and exits with 2 at the first mistake. The options mean the same as for `meshstore serve`.\n\nExamples:\n  meshstore config check\n  meshstore config check /etc/meshstore/cluster.toml --node 2"
    )]
    Check(check::Check),
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Check(check) => check.run(out),
            Self::Save { key, value, attachment } => {
                let value = input::json(&input::or_stdin(value)?)?;
                out.written(attachment.writer(session)?.config().save_json(&key, &value).await?)
            }
            Self::Get { key, raw, at } => {
                let stored = at.reader(session, HistoryTarget::Config).await?.config().get(&key).await?;
                if raw {
                    return out.raw(stored.value.raw().as_bytes());
                }
                let (json, text) = output::stored_json("key", &key, "value", &stored);
                out.answer(&json, || text)
            }
            Self::List { prefix, paging, keys_only, at } => {
                let config = at.reader(session, HistoryTarget::Config).await?.config();
                let Listing { items: keys, next_cursor, revision } =
                    paging.fetch(config.list_all_keys(&prefix), config.list_keys(&prefix, paging.request())).await?;
                if keys_only.is_set() {
                    return keys_only.write(out, keys.iter().map(String::as_str), &next_cursor);
                }
                let rows = keys.iter().map(|key| vec![output::key(key)]).collect();
                let items = keys.into_iter().map(Into::into).collect();
                out.list(&["key"], List { items, rows, next_cursor, revision })
            }
            Self::Delete { target } => match target.selector() {
                KeySelector::Key(key) => out.written(session.writer()?.config().delete(&key).await?),
                KeySelector::Matching(pattern) => {
                    print_deleted(out, session.writer()?.config().delete_matching(&pattern).await?)
                }
            },
        }
    }
}
