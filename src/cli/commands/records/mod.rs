//! The generic command behind `state`, `node-state`, `route` and `config`: save, get, list and delete records by key.
//!
//! Each of these implements [`Keyspace`] with its names and its client calls.

pub(crate) mod render;

use std::{fmt::Debug, marker::PhantomData};

use clap::{Args, Subcommand};
use meshstore_client::{Client, HistoryTarget, Stored, Written};

use self::render::RecordValue;
use crate::{
    failure::Failure,
    input::{self, at::At, options::LeaseArgs, paging::Paging},
    output::Output,
    session::Session,
};

/// A keyspace of mesh storage.
pub(crate) trait Keyspace: Debug {
    const NAMES: Names;
    const EXAMPLES: Examples;
    const HISTORY: HistoryTarget;

    type Value: RecordValue;
    type ListArgs: Args + Debug;
    type DeleteArgs: Args + Debug;

    /// `argument` is the value as it was typed: text, `@FILE` or `-`.
    async fn save(client: &Client, key: &str, argument: &str) -> Result<Written, Failure>;
    async fn get(client: &Client, key: &str) -> meshstore_api::Result<Stored<Self::Value>>;
    async fn list(client: &Client, arguments: Self::ListArgs, paging: &Paging, out: &Output) -> Result<(), Failure>;
    async fn delete(client: &Client, arguments: Self::DeleteArgs, out: &Output) -> Result<(), Failure>;
}

/// The terms that help and output use for the parts of a keyspace.
pub(crate) struct Names {
    /// The subcommand that writes a record.
    pub(crate) save: &'static str,
    /// The name of one record, with its article, such as "a value".
    pub(crate) record: &'static str,
    /// What `list` prints, and in which order.
    pub(crate) list: &'static str,
    pub(crate) key_argument: &'static str,
    pub(crate) key_help: &'static str,
    pub(crate) key_field: &'static str,
    pub(crate) value_field: &'static str,
}

/// The command lines that the help of each subcommand shows, without `meshstore`.
pub(crate) struct Examples {
    pub(crate) save: &'static [&'static str],
    pub(crate) get: &'static [&'static str],
    pub(crate) list: &'static [&'static str],
    pub(crate) delete: &'static [&'static str],
}

fn examples(lines: &[&str]) -> String {
    format!("Examples:\n  meshstore {}", lines.join("\n  meshstore "))
}

#[derive(Args, Debug)]
pub(crate) struct KeyArg<K: Keyspace> {
    #[arg(value_name = K::NAMES.key_argument, help = K::NAMES.key_help)]
    pub(crate) key: String,
    #[arg(skip)]
    keyspace: PhantomData<K>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command<K: Keyspace> {
    #[command(name = K::NAMES.save, about = format!("Create or overwrite {}", K::NAMES.record))]
    #[command(after_help = format!("{}\n\n{}", K::Value::SOURCES, examples(K::EXAMPLES.save)))]
    Save {
        #[command(flatten)]
        target: KeyArg<K>,
        /// Value, at most 1 MiB; stored unchanged [default: standard input]
        #[arg(value_name = K::Value::ARGUMENT, allow_hyphen_values = true)]
        value: Option<String>,
        #[command(flatten)]
        attachment: LeaseArgs,
    },
    #[command(about = format!("Print {}", K::NAMES.record), after_help = examples(K::EXAMPLES.get))]
    Get {
        #[command(flatten)]
        target: KeyArg<K>,
        /// Print only the value, exactly as it was stored
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    #[command(about = format!("List {}", K::NAMES.list), after_help = examples(K::EXAMPLES.list))]
    List {
        #[command(flatten)]
        paging: Paging,
        #[command(flatten)]
        arguments: K::ListArgs,
        #[command(flatten)]
        at: At,
    },
    #[command(about = format!("Delete {}", K::NAMES.record), after_help = examples(K::EXAMPLES.delete))]
    Delete {
        #[command(flatten)]
        arguments: K::DeleteArgs,
    },
}

impl<K: Keyspace> Command<K> {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Save { target, value, attachment } => {
                let value = input::or_stdin(value)?;
                out.written(K::save(&attachment.writer(session)?, &target.key, &value).await?)
            }
            Self::Get { target, raw, at } => {
                let stored = K::get(&at.reader(session, K::HISTORY).await?, &target.key).await?;
                if raw { out.raw(stored.value.as_bytes()) } else { render::record::<K>(out, &target.key, &stored) }
            }
            Self::List { paging, arguments, at } => {
                K::list(&at.reader(session, K::HISTORY).await?, arguments, &paging, out).await
            }
            Self::Delete { arguments } => K::delete(&session.writer()?, arguments, out).await,
        }
    }
}
