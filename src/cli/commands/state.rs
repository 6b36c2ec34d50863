//! `meshstore state`: shared state, as bytes by key.

use clap::Subcommand;
use meshstore_client::{HistoryTarget, Stored};
use serde_json::{Map, Value};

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

const VALUES: &str = "Pass VALUE as text, @FILE to read a file, or - to read standard input. Write @@ for a leading @.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or overwrite a value
    #[command(after_help = format!("{VALUES}\n\nExamples:\n  meshstore state put greeting hello\n  meshstore state put logo @logo.png\n  date | meshstore state put now"))]
    Put {
        /// Key, at most 1,024 bytes
        key: String,
        /// Value, at most 1 MiB [default: standard input]
        #[arg(allow_hyphen_values = true)]
        value: Option<String>,
        #[command(flatten)]
        attachment: LeaseArgs,
    },
    /// Print a value
    #[command(
        after_help = "Examples:\n  meshstore state get greeting\n  meshstore state get logo --raw > logo.png\n  meshstore state get greeting --read stale:1s"
    )]
    Get {
        /// Key of the value
        key: String,
        /// Print only the value, exactly as it was stored
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    /// List keys and values, ordered by key
    #[command(
        after_help = "Examples:\n  meshstore state list\n  meshstore state list user/ --limit 10\n  meshstore state list --all --json\n  meshstore state list user/ --all --null | xargs -0 -n 1 meshstore state get"
    )]
    List {
        /// List only keys that begin with this text [default: all]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        paging: Paging,
        #[command(flatten)]
        keys_only: KeysOnly,
        #[command(flatten)]
        at: At,
    },
    /// Delete a value, or all values whose keys match
    #[command(
        after_help = "Examples:\n  meshstore state delete greeting\n  meshstore state delete --prefix user/\n  meshstore state delete --matching 'user/*/draft'"
    )]
    Delete {
        #[command(flatten)]
        target: DeleteArgs,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Put { key, value, attachment } => {
                let value = input::bytes(&input::or_stdin(value)?)?;
                out.written(attachment.writer(session)?.state().put(&key, value).await?)
            }
            Self::Get { key, raw, at } => {
                let stored = at.reader(session, HistoryTarget::State).await?.state().get(&key).await?;
                if raw {
                    return out.raw(&stored.value);
                }
                out.answer(&object(&key, &stored), || {
                    let key = output::visible(&key).into_owned();
                    let mut lines = vec![("key", key), ("value", output::display_bytes(&stored.value))];
                    lines.extend(output::version_fields(&stored));
                    output::fields(&lines)
                })
            }
            Self::List { prefix, paging, keys_only, at } => {
                let state = at.reader(session, HistoryTarget::State).await?.state();
                let Listing { items: values, next_cursor, revision } =
                    paging.fetch(state.list_all(&prefix), state.list(&prefix, paging.request())).await?;
                if keys_only.is_set() {
                    return keys_only.write(out, values.iter().map(|(key, _)| key.as_str()), &next_cursor);
                }
                let items = values.iter().map(|(key, stored)| object(key, stored)).collect();
                let rows = values.iter().map(|(key, stored)| row(key, stored)).collect();
                let list = List { items, rows, next_cursor, revision };
                out.list(&["key", "value", "version", "revision", "updated"], list)
            }
            Self::Delete { target } => match target.selector() {
                KeySelector::Key(key) => out.written(session.writer()?.state().delete(&key).await?),
                KeySelector::Matching(pattern) => {
                    print_deleted(out, session.writer()?.state().delete_matching(&pattern).await?)
                }
            },
        }
    }
}

pub(crate) fn object(key: &str, stored: &Stored<bytes::Bytes>) -> Value {
    let mut object = Map::new();
    object.insert("key".into(), key.into());
    output::put_bytes(&mut object, "value", &stored.value);
    output::put_version(&mut object, stored);
    Value::Object(object)
}

fn row(key: &str, stored: &Stored<bytes::Bytes>) -> Vec<String> {
    let version = stored.version.to_string();
    let revision = stored.mod_revision.to_string();
    let value = output::cell(&output::display_bytes(&stored.value));
    vec![output::cell(&output::key(key)), value, version, revision, output::time(stored.updated_at_ms)]
}
