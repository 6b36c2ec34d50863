//! `meshstore message`: messages between mesh nodes.

pub(crate) mod content;
pub(crate) mod envelope;
mod retention;
mod trace;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use meshstore_api::limits;
use meshstore_client::{Message, MessageFilter, Stored};
use meshstore_platform::{Clock, clock::RealClock};
use serde_json::{Map, Value};

use crate::{
    failure::Failure,
    input::{self, options::point_in_time, paging::Paging, pipe},
    output::{self, List, pages::ListPrinter},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Store a message; this overwrites one with the same id, sender and receiver
    #[command(
        after_help = "Pass CONTENT as text, @FILE to read a file, or - to read standard input. Write @@ for a leading @. Content over 1 MiB is sent in chunks.\n\nExamples:\n  meshstore message store --from node-1 --to node-2 hello\n  meshstore message store --id m-7 --from node-1 --to node-2 \\\n    --timestamp 1700000000 @photo.jpg\n  meshstore message store --from node-1 --to node-2 --file film.mp4"
    )]
    Store(Store),
    /// Print a message
    #[command(
        after_help = "If the content is larger than 1 MiB, only its size is shown. Use --raw or --output to get it.\n\nExamples:\n  meshstore message get m-7\n  meshstore message get m-7 --raw > photo.jpg\n  meshstore message get m-8 --output film.mp4"
    )]
    Get {
        /// Id of the message
        id: String,
        /// Print only the content, exactly as it was stored
        #[arg(long, conflicts_with_all = ["json", "output"])]
        raw: bool,
        /// Write the content to this new file, which appears only when it is complete; - is standard output
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// List messages, ordered by timestamp, then by id
    #[command(
        after_help = "Examples:\n  meshstore message list\n  meshstore message list --to node-2 --since 1700000000\n  meshstore message list --from node-1 --to node-2 --json"
    )]
    List(ListArguments),
    /// Say where a message is and why, or why it was discarded
    #[command(
        after_help = "For a publication, it shows each copy. An acknowledged message leaves a trace, with each of its hops, only after `history keep messages`. The command exits with 3 if there is no trace.\n\nExample:\n  meshstore message trace m-7"
    )]
    Trace {
        /// Id of the message or publication
        id: String,
    },
    /// Delete a message
    #[command(after_help = "Example:\n  meshstore message delete m-7")]
    Delete {
        /// Id of the message
        id: String,
    },
    /// Limit how long messages are kept, and how many, for each receiver
    #[command(subcommand)]
    Retention(retention::Command),
}

#[derive(Args, Debug)]
pub(crate) struct Store {
    /// Id of the message, at most 255 bytes [default: a random one, which is printed]
    #[arg(long)]
    id: Option<String>,
    /// Sender of the message
    #[arg(long, value_name = "NODE")]
    from: String,
    /// Receiver of the message
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Timestamp, a whole number in any unit; lists are ordered by it [default: now, in milliseconds since 1970]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    timestamp: Option<i64>,
    /// Read the content from this file; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "content")]
    file: Option<String>,
    /// Content of the message, at most 64 MiB [default: standard input]
    #[arg(allow_hyphen_values = true)]
    content: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct ListArguments {
    /// List only messages from this sender
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// List only messages to this receiver
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// List only messages with this timestamp or a later one. If timestamps are milliseconds since 1970, you can also
    /// write a date, or how long ago, such as 1h
    #[arg(long, value_name = "TIMESTAMP", allow_negative_numbers = true, value_parser = timestamp)]
    since: Option<i64>,
    /// List only messages with an earlier timestamp; written like --since
    #[arg(long, value_name = "TIMESTAMP", allow_negative_numbers = true, value_parser = timestamp)]
    until: Option<i64>,
    #[command(flatten)]
    paging: Paging,
}

/// Parses a timestamp: a number is taken unchanged, a date or a time ago becomes milliseconds since 1970, as in the
/// default of `--timestamp`.
fn timestamp(text: &str) -> Result<i64, &'static str> {
    match text.parse() {
        Ok(number) => Ok(number),
        Err(_) => point_in_time(text).map(|ms| i64::try_from(ms).unwrap_or(i64::MAX)),
    }
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Store(store) => store.run(session).await,
            Self::Get { id, raw: true, .. } => {
                content::write_out(session.reader()?.messages().read_large(&id).await?, out).await
            }
            Self::Get { id, output: Some(file), .. } if pipe::is_dash(&file) => {
                if out.json {
                    return Err(Failure::usage("--output - prints only the content: leave out --json"));
                }
                content::write_out(session.reader()?.messages().read_large(&id).await?, out).await
            }
            Self::Get { id, output: Some(file), .. } => {
                let message = session.reader()?.messages().read_large(&id).await?;
                let stored = content::save(message, &file).await?;
                out.print(&object(&stored), || text(&stored))
            }
            Self::Get { id, .. } => {
                let stored = session.reader()?.messages().get(&id).await?;
                out.print(&object(&stored), || text(&stored))
            }
            Self::List(list) => list.run(session).await,
            Self::Trace { id } => trace::run(session, &id).await,
            Self::Delete { id } => out.written(session.writer()?.messages().delete(&id).await?),
            Self::Retention(command) => command.run(session).await,
        }
    }
}

impl Store {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { id, from, to, timestamp, file, content } = self;
        let content = match file {
            Some(file) => input::file(&file, limits::LARGE_MESSAGE_BYTES)?,
            None => input::bytes_up_to(&input::or_stdin(content)?, limits::LARGE_MESSAGE_BYTES)?,
        };
        let id = id.unwrap_or_else(|| format!("{:032x}", RealClock.random()));
        let timestamp = timestamp.unwrap_or_else(|| i64::try_from(RealClock.wall_ms()).unwrap_or(i64::MAX));
        let message = Message { id: id.clone(), from, to, content: content.into(), timestamp, ..Message::default() };
        let written = content::store(&session.writer()?.messages(), message).await?;
        let json = serde_json::json!({ "id": id, "revision": written.revision, "leader_id": written.leader_id });
        session.out.print(&json, || {
            let revision = written.revision;
            let leader = written.leader_id;
            match session.out.in_transaction {
                true => output::Output::pending_commit(revision),
                false => format!("stored {id} at revision {revision} (leader: node {leader})"),
            }
        })
    }
}

impl ListArguments {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { from, to, since, until, paging } = self;
        let filter = MessageFilter { from, to, since, until };
        let messages = session.reader()?.messages();
        let mut pages = paging.pages(&session.out, |page| messages.list(filter.clone(), page));
        let mut printer = ListPrinter::new(&session.out);
        while let Some(page) = pages.next().await? {
            let mut columns = vec!["timestamp", "id", "from", "to", "content", "revision"];
            let mut list = List::of(&page, object, row);
            envelope::add_column(&mut columns, &mut list.rows, page.items.iter().map(|stored| &stored.value.envelope));
            printer.print(&columns, list)?;
        }
        printer.finish()
    }
}

pub(crate) fn object(stored: &Stored<Message>) -> Value {
    let Message { id, from, to, content, timestamp, large, envelope } = &stored.value;
    let mut object = Map::new();
    object.insert("id".into(), id.as_str().into());
    object.insert("from".into(), from.as_str().into());
    object.insert("to".into(), to.as_str().into());
    object.insert("timestamp".into(), (*timestamp).into());
    match large {
        None => output::put_bytes(&mut object, "content", content),
        Some(large) => {
            object.insert("content_bytes".into(), large.size.into());
        }
    }
    output::put_version(&mut object, stored);
    if !envelope.is_empty() {
        object.insert("envelope".into(), envelope::object(envelope));
    }
    Value::Object(object)
}

fn text(stored: &Stored<Message>) -> String {
    let Message { id, from, to, timestamp, .. } = &stored.value;
    let mut lines =
        vec![("id", id.clone()), ("from", from.clone()), ("to", to.clone()), ("timestamp", timestamp.to_string())];
    lines.extend(envelope::fields(&stored.value.envelope));
    lines.push(("content", content::display(&stored.value)));
    lines.extend(output::version_fields(stored));
    output::fields(&lines)
}

fn row(stored: &Stored<Message>) -> Vec<String> {
    let Message { id, from, to, timestamp, .. } = &stored.value;
    let content = output::cell(&content::display(&stored.value));
    vec![
        timestamp.to_string(),
        output::cell(id),
        output::cell(from),
        output::cell(to),
        content,
        stored.mod_revision.to_string(),
    ]
}
