//! `meshstore kv`: the key-value API of the storage contract, with namespaces, history, queries and transactions.

mod batch;
mod export_import;
mod index;
mod namespace;
pub(super) mod query;
pub(super) mod render;
mod transaction;

use std::time::Duration;

use clap::{Args, Subcommand};
use meshstore_api::model::{glob, millis};
use meshstore_client::{Condition, HistoryTarget, KeyFilter, Kv, PageRequest, Saved, Set, Value};
use serde_json::{json, value::RawValue};

use crate::{
    failure::Failure,
    input::{
        self,
        at::At,
        keys::{DeleteArgs, KeySelector, KeysOnly, print_deleted},
        options::{LeaseArgs, duration},
        paging::Paging,
    },
    output::{self, Output},
    session::Session,
};

const VALUE_HELP: &str = "VALUE is JSON (with --bytes: any bytes). It can also be read from a file with @FILE, or from standard input with -.";

/// A JSON number with all its digits.
type Number = Box<RawValue>;

/// The namespace.
#[derive(Args, Clone, Debug)]
pub(crate) struct NamespaceArg {
    /// Namespace
    #[arg(long, short, default_value = "default")]
    namespace: String,
}

impl NamespaceArg {
    fn reader(&self, session: &Session) -> Result<Kv, Failure> {
        Ok(session.reader()?.kv(&self.namespace))
    }

    async fn reader_at(&self, session: &Session, at: At) -> Result<Kv, Failure> {
        Ok(at.reader(session, HistoryTarget::Namespace(self.namespace.clone())).await?.kv(&self.namespace))
    }

    fn writer(&self, session: &Session) -> Result<Kv, Failure> {
        Ok(session.writer()?.kv(&self.namespace))
    }
}

/// Conditions on the existing value.
#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
pub(crate) struct ConditionArgs {
    /// Only if the value has version N; 0 means that it must not exist
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
    /// Only if the value was last written at this revision; 0 means that it must not exist
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
}

impl ConditionArgs {
    fn condition(&self) -> Option<Condition> {
        let revision = self.if_revision.map(Condition::ModRevision);
        self.if_version.map(Condition::Version).or(revision)
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show a value
    #[command(
        after_help = "Examples:\n  meshstore kv get user:1 -n users\n  meshstore kv get user:1 -n users --raw | jq .\n  meshstore kv get user:1 -n users --as-of 1042"
    )]
    Get {
        /// Key of the value
        key: String,
        #[command(flatten)]
        target: NamespaceArg,
        /// Show the version that was current at this revision, if the namespace still keeps it
        #[arg(long, value_name = "REVISION", conflicts_with = "at")]
        as_of: Option<u64>,
        /// Print only the value, exactly as stored
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    /// Create or overwrite a value; also creates a missing namespace
    #[command(after_help = format!("{VALUE_HELP}\n\nExamples:\n  meshstore kv set user:1 '{{\"name\": \"Ada\"}}' -n users\n  meshstore kv set user:1 @ada.json -n users --create \\\n    --metadata '{{\"source\": \"import\"}}'\n  meshstore kv set logo @logo.png --bytes"))]
    Set {
        /// Key, up to 1,024 bytes
        key: String,
        /// Value, up to 1 MiB [default: standard input]
        #[arg(allow_hyphen_values = true)]
        value: Option<String>,
        #[command(flatten)]
        target: NamespaceArg,
        /// Store any bytes instead of JSON
        #[arg(long)]
        bytes: bool,
        /// Attributes as a JSON object, merged with existing ones
        #[arg(long, value_name = "JSON")]
        metadata: Option<String>,
        /// Fail if the value already exists
        #[arg(long)]
        create: bool,
        #[command(flatten)]
        precondition: ConditionArgs,
        #[command(flatten)]
        lease_args: LeaseArgs,
        /// Delete the value after this time, such as 30s or 7d. Without --ttl it stays, even if it had one before
        #[arg(long, value_name = "TIME", value_parser = time_to_live, conflicts_with = "lease")]
        ttl: Option<Duration>,
    },
    /// Add to a number atomically, and print the sum; a missing value counts as 0
    #[command(
        visible_alias = "increment",
        after_help = "\
            Examples:\n  \
            meshstore kv incr visits\n  \
            meshstore kv incr balance -0.25 -n accounts\n  \
            meshstore kv incr logins:ada --ttl 1m"
    )]
    Incr {
        /// Key of the value
        key: String,
        /// Number to add
        #[arg(default_value = "1", value_parser = number, allow_negative_numbers = true)]
        by: Number,
        #[command(flatten)]
        target: NamespaceArg,
        /// If this creates the value, delete it after this time; an existing one keeps its expiry
        #[arg(long, value_name = "TIME", value_parser = time_to_live)]
        ttl: Option<Duration>,
    },
    /// Show a value's remaining time to live
    #[command(after_help = "Example:\n  meshstore kv ttl session:1 -n sessions")]
    Ttl {
        /// Key of the value
        key: String,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// Delete a value, or all that match a prefix or pattern
    #[command(after_help = "\
            It is not an error if the value does not exist.\n\n\
            Examples:\n  \
            meshstore kv delete user:1 -n users\n  \
            meshstore kv delete --prefix test/ -n users\n  \
            meshstore kv delete --matching 'user:*:draft' -n users")]
    Delete {
        #[command(flatten)]
        keys: DeleteArgs,
        #[command(flatten)]
        target: NamespaceArg,
        #[command(flatten)]
        precondition: ConditionArgs,
    },
    /// Check whether a value exists; exits with 3 if not
    #[command(after_help = "Example:\n  meshstore kv has user:1 -n users && echo yes")]
    Has {
        /// Key of the value
        key: String,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// Show several values, as of one revision
    #[command(after_help = "Example:\n  meshstore kv get-many user:1 user:2 -n users")]
    GetMany {
        /// Keys of the values, up to 1,000
        #[arg(required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// Write several values from a file, all or none
    SetMany(batch::SetMany),
    /// Delete several values, all or none
    #[command(after_help = "\
            To delete keys that another command prints, use `xargs -0`. For a prefix or pattern, `meshstore kv \
            delete --prefix` or `--matching` is enough.\n\n\
            Examples:\n  \
            meshstore kv delete-many user:1 user:2 -n users\n  \
            meshstore kv list 'user:*' -n users --null \\\n    \
            | xargs -0 meshstore kv delete-many -n users --")]
    DeleteMany {
        /// Keys of the values, up to 1,024
        #[arg(required = true)]
        keys: Vec<String>,
        /// Delete as many as possible, and report why the others were refused; exits with 5 if there are any
        #[arg(long)]
        each: bool,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// List keys in sorted order
    #[command(after_help = "\
            A PATTERN without * is a prefix. In any other, * matches any number of characters, and \\* an asterisk.\n\n\
            Examples:\n  \
            meshstore kv list -n users\n  \
            meshstore kv list 'user:*' -n users --limit 10 --offset 20\n  \
            meshstore kv list user: -n users --json\n  \
            meshstore kv list 'user:*' -n users --null \\\n    \
            | xargs -0 meshstore kv get-many -n users --\n\n\
            To delete them: meshstore kv delete --matching 'user:*' -n users")]
    List {
        /// Only keys with this prefix, or that match this pattern, such as 'user:*:draft' [default: all keys]
        #[arg(default_value = "", hide_default_value = true)]
        pattern: String,
        #[command(flatten)]
        target: NamespaceArg,
        /// Maximum number of keys, 0 to 1000 [default: all; 100 in a table on a terminal]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=1000))]
        #[arg(allow_negative_numbers = true)]
        limit: Option<u32>,
        /// Skip this many keys
        #[arg(long, value_name = "N", default_value_t = 0)]
        #[arg(allow_negative_numbers = true)]
        offset: u64,
        /// Continue after an earlier page, with the cursor that it printed
        #[arg(long, value_name = "CURSOR", conflicts_with = "offset")]
        cursor: Option<String>,
        /// List all keys, also in a table on a terminal
        #[arg(long, conflicts_with_all = ["limit", "offset", "cursor"])]
        all: bool,
        #[command(flatten)]
        keys_only: KeysOnly,
        #[command(flatten)]
        at: At,
    },
    /// Count the values of a namespace, or those that match a filter
    #[command(after_help = "\
            `meshstore kv query --help` describes filters and conditions.\n\n\
            Examples:\n  \
            meshstore kv count -n users\n  \
            meshstore kv count -n users --where 'age>=18'")]
    Count {
        #[command(flatten)]
        filter_args: query::FilterArgs,
        #[command(flatten)]
        target: NamespaceArg,
        #[command(flatten)]
        at: At,
    },
    /// Find values that match a filter
    Query(query::Query),
    /// Create, drop and list indexes of a namespace
    #[command(subcommand)]
    Index(index::Command),
    /// Show when, by whom and at which revision a value was written, and its attributes
    #[command(after_help = "Example:\n  meshstore kv metadata user:1 -n users")]
    Metadata {
        /// Key of the value
        key: String,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// Set the attributes of a value
    #[command(
        after_help = "Examples:\n  meshstore kv set-metadata user:1 '{\"checked\": true}' -n users\n  meshstore kv set-metadata user:1 '{}' -n users --replace"
    )]
    SetMetadata {
        /// Key of the value
        key: String,
        /// JSON object, up to 64 KiB; @FILE reads a file, - standard input [default: standard input]
        #[arg(value_name = "JSON")]
        attributes: Option<String>,
        #[command(flatten)]
        target: NamespaceArg,
        /// Replace all existing attributes instead of merging
        #[arg(long)]
        replace: bool,
        /// Only if the attributes were last written at this revision; 0 means that there must be none
        #[arg(long, value_name = "REVISION")]
        if_revision: Option<u64>,
    },
    /// Show all versions of a value that its namespace keeps
    #[command(after_help = "Example:\n  meshstore kv history user:1 -n users")]
    History {
        /// Key of the value
        key: String,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// Restore a value as it was at a revision, with its attributes, lease and expiry
    #[command(after_help = "Example:\n  meshstore kv restore user:1 --as-of 1042 -n users")]
    Restore {
        /// Key of the value
        key: String,
        /// Revision to restore, if the namespace still keeps it
        #[arg(long, value_name = "REVISION")]
        as_of: u64,
        #[command(flatten)]
        target: NamespaceArg,
        #[command(flatten)]
        precondition: ConditionArgs,
    },
    /// Delete all values of a namespace, with their older versions
    #[command(after_help = "Examples:\n  meshstore kv clear -n users\n  meshstore kv clear --all-namespaces")]
    Clear {
        /// Namespace
        #[arg(long, short, required_unless_present = "all_namespaces")]
        namespace: Option<String>,
        /// Clear all namespaces except etcd
        #[arg(long, conflicts_with = "namespace")]
        all_namespaces: bool,
    },
    /// Export all values of a namespace to a file of JSON lines
    Export(export_import::Export),
    /// Import values from a file of JSON lines into a namespace
    Import(export_import::Import),
    /// Show how much is stored in all namespaces
    #[command(after_help = "Example:\n  meshstore kv status")]
    Status,
    /// Begin a transaction, and print its ID
    Begin(transaction::Begin),
    /// Commit a transaction: all its changes at one revision, or none
    #[command(after_help = "\
            Nothing is written if others have changed data that the transaction read, or if it has timed out. Nor \
            if one of its commands was refused when it tried to change something: then commit with \
            --despite-refusals, or roll back.\n\n\
            Example:\n  \
            meshstore kv commit $MESHSTORE_TRANSACTION")]
    Commit {
        /// ID of the transaction [default: the one from --transaction or MESHSTORE_TRANSACTION]
        id: Option<String>,
        /// Commit even if a change in the transaction was refused, without that change
        #[arg(long)]
        despite_refusals: bool,
    },
    /// Roll back a transaction, so that nothing is changed
    #[command(after_help = "Example:\n  meshstore kv rollback $MESHSTORE_TRANSACTION")]
    Rollback {
        /// ID of the transaction [default: the one from --transaction or MESHSTORE_TRANSACTION]
        id: Option<String>,
    },
    /// Create, show, change and delete namespaces
    #[command(subcommand)]
    Namespace(namespace::Command),
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Get { key, target, as_of, raw, at } => {
                get(session, &target.reader_at(session, at).await?, &key, as_of, raw).await
            }
            Self::Set { key, value, target, bytes, metadata, create, precondition, lease_args, ttl } => {
                let value = input::or_stdin(value)?;
                let value = match bytes {
                    true => Value::Bytes(input::bytes(&value)?.into()),
                    false => Value::Json(input::json(&value)?),
                };
                let condition = precondition.condition();
                let lease = lease_args.lease;
                let set = Set { key, value, attributes: metadata, overwrite: !create, condition, lease };
                let kv = target.writer(session)?;
                let saved = match ttl {
                    Some(ttl) => kv.set_expiring(set, ttl).await?,
                    None => kv.set(set).await?,
                };
                print_saved(session, saved)
            }
            Self::Incr { key, by, target, ttl } => {
                let sum = target.writer(session)?.increment(&key, by, ttl).await?;
                out.print(&json!({ "value": output::parsed(sum.get()) }), || sum.to_string())
            }
            Self::Ttl { key, target } => print_time_to_live(out, &target.reader(session)?, &key).await,
            Self::Delete { keys, target, precondition } => match keys.selector() {
                KeySelector::Key(key) => delete(session, &target, &key, &precondition).await,
                KeySelector::Matching(_) if precondition.condition().is_some() => {
                    Err(Failure::usage("--if-version and --if-revision work only with a single key"))
                }
                KeySelector::Matching(pattern) => {
                    print_deleted(out, target.writer(session)?.delete_matching(&pattern).await?)
                }
            },
            Self::Has { key, target } => {
                let exists = target.reader(session)?.has(&key).await?;
                out.print(&json!({ "exists": exists }), || if exists { "yes" } else { "no" }.into())?;
                if exists { Ok(()) } else { Err(Failure::Exit(crate::failure::NOT_FOUND)) }
            }
            Self::GetMany { keys, target } => batch::get(session, &target, keys).await,
            Self::SetMany(many) => many.run(session).await,
            Self::DeleteMany { keys, each, target } => batch::delete(session, &target, keys, each).await,
            Self::List { pattern, target, limit, offset, cursor, all, keys_only, at } => {
                let kv = target.reader_at(session, at).await?;
                let pattern = glob::pattern_or_prefix(&pattern)?;
                let fetch = |PageRequest { limit, cursor }| {
                    let offset = if cursor.is_empty() { offset } else { 0 };
                    kv.list(KeyFilter { pattern: pattern.clone(), limit: Some(limit), offset, cursor })
                };
                keys_only.print(out, &Paging { limit, cursor, all }, fetch).await
            }
            Self::Count { filter_args, target, at } => {
                let kv = target.reader_at(session, at).await?;
                let count = filter_args.query(&kv)?.count().await?;
                out.print(&json!({ "count": count }), || count.to_string())
            }
            Self::Metadata { key, target } => {
                let metadata = target.reader(session)?.metadata(&key).await?;
                let json = serde_json::Value::Object(render::metadata(&metadata));
                out.print(&json, || output::fields(&render::metadata_lines(&metadata)))
            }
            Self::SetMetadata { key, attributes, target, replace, if_revision } => {
                let kv = target.writer(session)?;
                let attributes = input::json(&input::or_stdin(attributes)?)?;
                out.written(match if_revision {
                    Some(revision) => kv.set_metadata_if(&key, &attributes, !replace, revision).await?,
                    None => kv.set_metadata(&key, &attributes, !replace).await?,
                })
            }
            Self::History { key, target } => {
                let versions = target.reader(session)?.history(&key).await?;
                render::history(session, &versions)
            }
            Self::Restore { key, as_of, target, precondition } => print_saved(
                session,
                target.writer(session)?.restore_version(&key, as_of, precondition.condition()).await?,
            ),
            Self::Clear { namespace: Some(namespace), .. } => clear_namespace(session, namespace).await,
            // clap guarantees that `--all-namespaces` was given if there is no namespace.
            Self::Clear { namespace: None, .. } => out.written(session.writer()?.namespaces().clear_all().await?),
            Self::Export(export) => export.run(session).await,
            Self::Import(import) => import.run(session).await,
            Self::Status => render::status(session, &session.reader()?.namespaces().status().await?),
            Self::Query(query) => query.run(session).await,
            Self::Index(command) => command.run(session).await,
            Self::Begin(begin) => begin.run(session).await,
            Self::Commit { id, despite_refusals } => transaction::commit(session, id, despite_refusals).await,
            Self::Rollback { id } => transaction::rollback(session, id).await,
            Self::Namespace(command) => command.run(session).await,
        }
    }
}

fn number(text: &str) -> Result<Number, &'static str> {
    let is_number = text.starts_with(|char: char| char == '-' || char.is_ascii_digit());
    RawValue::from_string(text.into()).ok().filter(|_| is_number).ok_or("must be a number, such as 5 or -0.25")
}

fn time_to_live(text: &str) -> Result<Duration, String> {
    Some(duration(text)?).filter(|ttl| !ttl.is_zero()).ok_or_else(|| "must be at least 1ms".into())
}

async fn print_time_to_live(out: &Output, kv: &Kv, key: &str) -> Result<(), Failure> {
    let remaining_ms = kv.time_to_live(key).await?.map(millis);
    if remaining_ms.is_none() {
        // `None` means either no TTL or no value. This call fails in the second case.
        kv.metadata(key).await?;
    }
    out.print(&json!({ "remaining_ms": remaining_ms }), || match remaining_ms {
        Some(ms) => format!("{ms} ms left"),
        None => "no time to live".into(),
    })
}

async fn clear_namespace(session: &Session, namespace: String) -> Result<(), Failure> {
    let client = session.writer()?;
    // A missing namespace is most likely a typo, so report it.
    client.namespaces().show(&namespace).await?;
    session.out.written(client.kv(namespace).clear().await?)
}

async fn get(session: &Session, kv: &Kv, key: &str, as_of: Option<u64>, raw: bool) -> Result<(), Failure> {
    let entry = match as_of {
        Some(revision) => kv.get_at(key, revision).await?,
        None => kv.get(key).await?,
    };
    if raw {
        return session.out.raw(render::bytes(&entry.value));
    }
    session.out.print(&render::object(&entry), || render::lines(&entry))
}

async fn delete(
    session: &Session,
    target: &NamespaceArg,
    key: &str,
    precondition: &ConditionArgs,
) -> Result<(), Failure> {
    let kv = target.writer(session)?;
    let deleted = match precondition.condition() {
        Some(condition) => kv.delete_if(key, condition).await?,
        None => kv.delete(key).await?,
    };
    let text = if deleted { "deleted" } else { "there was nothing to delete" };
    session.out.print(&json!({ "deleted": deleted }), || text.into())
}

fn print_saved(session: &Session, saved: Saved) -> Result<(), Failure> {
    let Saved { revision, version } = saved;
    session.out.print(&json!({ "revision": revision, "version": version }), || match session.out.in_transaction {
        true => Output::pending_commit(revision),
        false => format!("done at revision {revision}: version {version}"),
    })
}
