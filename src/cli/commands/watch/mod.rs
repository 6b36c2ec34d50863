//! `meshstore watch`: prints a change stream, from now or from an earlier revision.
//!
//! Each change is one line: `+` created, `~` changed, `-` deleted, `=` current content. With `--json` each line is an
//! object.

mod handler;

use std::{
    io::{
        IsTerminal, {self},
    },
    time::Duration,
};

use clap::{Args, Subcommand};
use meshstore_client::{
    Changed, Document, Event, Keys, Message, NamespaceEvent, Stored, Target, WatchBuilder, Watched,
};
use serde_json::{Map, Value, json};

use self::handler::HELP;
use super::{doc, kv, mesh, message, records, state};
use crate::{
    failure::Failure,
    input::{
        options::duration,
        {self},
    },
    output::{
        Output, cell, display_bytes, parsed, {self},
    },
    session::Session,
};

/// The keys to watch.
#[derive(Args, Clone, Debug)]
pub(crate) struct KeyArgs {
    /// Watch only this key. It is the id of a message or node, or the destination of a route
    #[arg(value_name = "KEY")]
    only: Option<String>,
    /// Watch only keys that begin with this text
    #[arg(long, value_name = "PREFIX", conflicts_with = "only")]
    prefix: Option<String>,
    /// Watch all keys. This is the default; say so if COMMAND is a single word, which is otherwise taken as KEY
    #[arg(long, conflicts_with_all = ["only", "prefix"])]
    all: bool,
}

impl KeyArgs {
    /// Resolves the keys to watch. If no option selects any, a single word after `--` is taken as the key, as in
    /// every other command, so that a key is never run as a program.
    fn keys(self, args: &mut WatchArgs, out: &Output) -> Keys {
        let is_key = self.only.is_none() && self.prefix.is_none() && !self.all && args.command.len() == 1;
        let only = if is_key { args.command.pop() } else { self.only };
        if let Some(key) = only.as_ref().filter(|_| is_key && !out.json && io::stderr().is_terminal()) {
            out.note(&format!("watching the key {key}; to run it as a command for all keys, add --all"));
        }
        match (only, self.prefix) {
            (Some(key), _) => Keys::One(key),
            (None, Some(prefix)) => Keys::Prefix(prefix),
            (None, None) => Keys::All,
        }
    }
}

/// Where the watch begins, and when it ends.
#[derive(Args, Clone, Debug)]
pub(crate) struct WatchArgs {
    /// Begin with the first change after this revision [default: with the next change]
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
    /// End after this many changes, but show the last transaction completely. Values shown by --current count, too
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Interval for printing the revision up to which all changes were shown, such as 5s; 50ms to 60s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    progress: Option<Duration>,
    /// Do not set MESHSTORE_WATCH_VALUE, so that COMMAND also runs for values that do not fit into a variable
    #[arg(long, requires = "command")]
    no_value: bool,
    /// Command to run for each change, with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Whether the current content is shown first.
#[derive(Args, Clone, Debug)]
pub(crate) struct InitialContent {
    /// Show the current content first, then its changes
    #[arg(long, conflicts_with = "after")]
    current: bool,
}

/// The options of a watch on keys.
#[derive(Args, Clone, Debug)]
pub(crate) struct KeyWatch {
    #[command(flatten)]
    key_args: KeyArgs,
    #[command(flatten)]
    first: InitialContent,
    #[command(flatten)]
    args: WatchArgs,
}

impl KeyWatch {
    fn into_parts(
        mut self,
        table: impl FnOnce(Keys) -> Target,
        out: &Output,
    ) -> (Target, Option<InitialContent>, WatchArgs) {
        (table(self.key_args.keys(&mut self.args, out)), Some(self.first), self.args)
    }
}

const RESUME_HELP: &str = "The watch runs until you press Ctrl-C. If its node fails, it continues at another one. If no node still has all \
                        changes since then, it shows the differences from what it showed before, marked (resynced).";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Watch the values of a namespace, which need not exist yet
    #[command(after_help = format!("{RESUME_HELP}\n\n{HELP}\n\nExamples:\n  meshstore watch kv -n users\n  meshstore watch kv user:1 -n users --current\n  meshstore watch kv -n users --prefix user: --after 1042 --json"))]
    Kv {
        #[command(flatten)]
        key_args: KeyArgs,
        /// Namespace to watch
        #[arg(long, short, default_value = "default")]
        namespace: String,
        /// Also show the attributes of values, and changes of attributes alone
        #[arg(long)]
        metadata: bool,
        #[command(flatten)]
        first: InitialContent,
        #[command(flatten)]
        args: WatchArgs,
    },
    /// Watch shared state, by key
    #[command(after_help = format!("{RESUME_HELP}\n\n{HELP}\n\nExample:\n  meshstore watch state --prefix flags/ --current"))]
    State(KeyWatch),
    /// Watch messages, by id
    #[command(after_help = format!("{RESUME_HELP}\n\n{HELP}\n\nExample:\n  meshstore watch messages --json | jq ."))]
    Messages {
        /// Watch only messages to this receiver
        #[arg(long, value_name = "NODE", conflicts_with_all = ["only", "prefix"])]
        to: Option<String>,
        /// Watch only messages from this sender
        #[arg(long, value_name = "NODE", conflicts_with_all = ["only", "prefix"])]
        from: Option<String>,
        #[command(flatten)]
        keyed: KeyWatch,
    },
    /// Watch the routing table, by destination
    #[command(after_help = format!("{RESUME_HELP}\n\n{HELP}\n\nExample:\n  meshstore watch routes --current"))]
    Routes(KeyWatch),
    /// Watch the runtime state of mesh nodes, by node id
    #[command(after_help = format!("{RESUME_HELP}\n\n{HELP}\n\nExample:\n  meshstore watch node-state node-1"))]
    NodeState(KeyWatch),
    /// Watch runtime configuration, by key
    #[command(after_help = format!("{RESUME_HELP}\n\n{HELP}\n\nExamples:\n  meshstore watch config --prefix log.\n  meshstore watch config --prefix proxy/ -- systemctl reload proxy"))]
    Config(KeyWatch),
    /// Watch the documents of a collection
    #[command(
        after_help = format!("{RESUME_HELP} It also ends when the collection is dropped, or when you may no longer read it.\n\nWith FILTER you see only documents that match. One that begins to match appears as new, one that no longer matches as deleted.\n\n{HELP}\n\nExamples:\n  meshstore watch documents shop.orders --current\n  meshstore watch documents shop.orders '{{\"state\": \"new\"}}' --json")
    )]
    Documents {
        /// Collection, as SERVICE.COLLECTION; for your own service the name of the collection is enough
        #[arg(required_unless_present = "command")]
        collection: Option<String>,
        /// Filter as JSON, such as '{"state": "new"}'; @FILE reads a file, - standard input [default: all documents]
        #[arg(default_value = "", hide_default_value = true)]
        filter: String,
        /// Watch on behalf of this service [default: the service that you are authenticated as, if any]
        #[arg(long, default_value = "", hide_default_value = true, value_name = "SERVICE")]
        service: String,
        #[command(flatten)]
        first: InitialContent,
        #[command(flatten)]
        args: WatchArgs,
    },
    /// Watch the definition of meshes: their nodes, routes and regions
    #[command(
        after_help = format!("The watch runs until you press Ctrl-C. The whole history is kept, so --after 0 shows all of it.\n\n{HELP}\n\nExample:\n  meshstore watch topology --after 0")
    )]
    Topology {
        #[command(flatten)]
        args: WatchArgs,
    },
    /// Watch what decides the paths of a mesh: its nodes and routes, who is present, and the link reports
    #[command(after_help = format!("{RESUME_HELP} Changes of the routes of other meshes are shown, too.\n\n{HELP}\n\nExample:\n  meshstore watch graph geant --current"))]
    Graph {
        /// Name of the mesh
        mesh: String,
        #[command(flatten)]
        first: InitialContent,
        #[command(flatten)]
        args: WatchArgs,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (target, first, args) = match self {
            Self::Kv { key_args, namespace, metadata, first, mut args } => (
                Target::Values { namespace, keys: key_args.keys(&mut args, &session.out), attributes: metadata },
                Some(first),
                args,
            ),
            Self::State(keyed) => keyed.into_parts(Target::State, &session.out),
            Self::Messages { to: None, from: None, keyed } => keyed.into_parts(Target::Messages, &session.out),
            Self::Messages { to, from, keyed } => (Target::Mailbox { to, from }, Some(keyed.first), keyed.args),
            Self::Routes(keyed) => keyed.into_parts(Target::Routes, &session.out),
            Self::NodeState(keyed) => keyed.into_parts(Target::NodeStates, &session.out),
            Self::Config(keyed) => keyed.into_parts(Target::Config, &session.out),
            Self::Documents { collection, filter, service, first, mut args } => {
                let (collection, filter) = arguments_of_documents(collection, filter, &mut args.command);
                let filter = input::mongosh("filter", &filter)?;
                (Target::Documents { service, collection, filter }, Some(first), args)
            }
            Self::Topology { args } => (Target::Topology, None, args),
            Self::Graph { mesh, first, args } => {
                let mesh_id = session.reader()?.topology().mesh_by_name(&mesh).await?.value.id;
                (Target::Graph { mesh_id }, Some(first), args)
            }
        };
        let mut builder = session.reader()?.watch(target);
        if first.is_some_and(|first| first.current) {
            builder = builder.current();
        }
        if let Some(revision) = args.after {
            builder = builder.after(revision);
        }
        if let Some(every) = args.progress {
            builder = builder.progress(every);
        }
        tokio::select! {
            done = show(session, builder, &args) => done,
            // Ctrl-C is the normal end of a watch, not an error.
            ended = tokio::signal::ctrl_c() => Ok(ended?),
        }
    }
}

/// Resolves the collection and the filter, either of which may follow `--`. A single word there is taken as the filter
/// if it looks like one, or if the collection also followed `--`.
fn arguments_of_documents(collection: Option<String>, filter: String, words: &mut Vec<String>) -> (String, String) {
    let is_escaped = collection.is_none();
    let collection = collection.unwrap_or_else(|| words.drain(..words.len().min(1)).collect());
    let looks_like_filter = |word: &str| word.is_empty() || word.trim_start().starts_with(['{', '@', '-']);
    match words.as_slice() {
        [word] if filter.is_empty() && (is_escaped || looks_like_filter(word)) => {
            let filter = input::literal::marked(word);
            words.clear();
            (collection, filter)
        }
        _ => (collection, filter),
    }
}

async fn show(session: &Session, builder: WatchBuilder, args: &WatchArgs) -> Result<(), Failure> {
    let out = &session.out;
    let mut watch = builder.start().await?;
    let mut count = 0;
    while args.count.is_none_or(|max| count < max) {
        match watch.next().await? {
            Event::Content { revision, records } => {
                let left = args.count.map_or(usize::MAX, |max| usize::try_from(max - count).unwrap_or(usize::MAX));
                count += records.len() as u64;
                for record in records.iter().take(left) {
                    let object = object(revision, "there", record, false);
                    out.print(&object, || line(revision, '=', record, false))?;
                    handler::run(out, args, &object).await?;
                }
            }
            Event::Changes { revision, changes, resynced } => {
                count += changes.len() as u64;
                for change in &changes {
                    let (name, sign) = kind(change, resynced);
                    let object = object(revision, name, change, resynced);
                    out.print(&object, || line(revision, sign, change, resynced))?;
                    handler::run(out, args, &object).await?;
                }
            }
            Event::Current { revision } => out.print(&json!({ "event": "current", "revision": revision }), || {
                format!("revision {revision}  end of the current content; changes follow")
            })?,
            // The command is run only for changes, so it would never learn that some are missing.
            Event::Reset { after, complete: false } if !args.command.is_empty() => {
                return Err(Failure::Unmet(format!(
                    "the changes after revision {after} are no longer kept, and the watch cannot tell what was deleted since \
                     then: discard what the command has derived from earlier changes, and begin again with --current"
                )));
            }
            Event::Reset { after, complete } => {
                let caveat = if complete { "" } else { ", without deletions" };
                out.print(&json!({ "event": "reset", "after_revision": after, "complete": complete }), || {
                    format!("the changes after revision {after} are no longer kept; the differences follow{caveat}")
                })?;
            }
            Event::Progress { revision } if args.progress.is_some() => {
                out.print(&json!({ "event": "progress", "revision": revision }), || {
                    format!("revision {revision}  all changes shown")
                })?;
            }
            Event::Progress { .. } => {}
        }
    }
    Ok(())
}

/// The event name of a change in JSON, and its sign in text. After a resync it is unknown whether a record is new, so
/// it counts as changed.
pub(super) fn kind(change: &Watched, resynced: bool) -> (&'static str, char) {
    let classify = |now: bool, before: bool| match (now, before) {
        (true, false) if !resynced => ("created", '+'),
        (true, _) => ("changed", '~'),
        (false, _) => ("deleted", '-'),
    };
    match change {
        // The version tells whether the value is new, even if the event lacks the previous value.
        Watched::Value { now, before, .. } => {
            let is_first_version = now.as_ref().is_some_and(|entry| entry.metadata.version == 1);
            classify(now.is_some(), before.is_some() || !is_first_version)
        }
        Watched::Attributes { .. } => ("attributes", '~'),
        Watched::Namespace(NamespaceEvent::Created) => ("namespace_created", '+'),
        Watched::Namespace(NamespaceEvent::Cleared) => ("namespace_cleared", '-'),
        Watched::Namespace(NamespaceEvent::Deleted) => ("namespace_deleted", '-'),
        Watched::Message(changed) => stored_kind(changed, classify),
        Watched::State(changed) => stored_kind(changed, classify),
        Watched::NodeState(changed) | Watched::Route(changed) | Watched::Config(changed) => {
            stored_kind(changed, classify)
        }
        Watched::Topology(_) => ("topology", '~'),
        // Graph events do not say whether an item is new.
        Watched::Graph(change) => classify(change.item.is_some(), true),
        // A document that begins to match the filter counts as new, however often it was written before.
        Watched::Document { now, before, .. } => classify(now.is_some(), before.is_some()),
    }
}

fn stored_kind<T>(changed: &Changed<T>, classify: impl Fn(bool, bool) -> (&'static str, char)) -> (&'static str, char) {
    let is_first_version = changed.now.as_ref().is_some_and(|stored| stored.version == 1);
    classify(changed.now.is_some(), changed.before.is_some() || !is_first_version)
}

pub(super) fn object(revision: u64, event: &str, change: &Watched, resynced: bool) -> Value {
    let mut object = Map::from_iter([("event".to_owned(), event.into()), ("revision".to_owned(), revision.into())]);
    if let Some(key) = change.key() {
        object.insert("key".into(), key.into());
    }
    if resynced {
        object.insert("resynced".into(), true.into());
    }
    let (now, before) = match change {
        Watched::Value { now, before, .. } => {
            (now.as_ref().map(kv::render::object), before.as_ref().map(kv::render::object))
        }
        Watched::Attributes { now, before, .. } => (now.as_deref().map(parsed), before.as_deref().map(parsed)),
        Watched::Namespace(_) => (None, None),
        Watched::Message(Changed { now, before, .. }) => {
            (now.as_ref().map(message::object), before.as_ref().map(message::object))
        }
        Watched::State(Changed { key, now, before }) => {
            let to_json =
                |stored: &Option<_>| stored.as_ref().map(|stored| records::render::object::<state::State>(key, stored));
            (to_json(now), to_json(before))
        }
        Watched::NodeState(Changed { key, now, before }) => (json("node_id", key, now), json("node_id", key, before)),
        Watched::Route(Changed { key, now, before }) => {
            (json("destination", key, now), json("destination", key, before))
        }
        Watched::Config(Changed { key, now, before }) => (json("key", key, now), json("key", key, before)),
        Watched::Topology(entry) => (Some(mesh::render::entry_json(entry)), None),
        Watched::Graph(change) => (change.item.as_ref().map(mesh::presence::item_json), None),
        Watched::Document { now, before, .. } => (now.as_ref().map(doc::object), before.as_ref().map(doc::object)),
    };
    object.extend(now.map(|now| ("now".to_owned(), now)));
    object.extend(before.map(|before| ("before".to_owned(), before)));
    Value::Object(object)
}

fn json(key_name: &'static str, key: &str, stored: &Option<Stored<String>>) -> Option<Value> {
    let stored = stored.as_ref()?;
    let mut object = Map::from_iter([(key_name.to_owned(), key.into()), ("value".to_owned(), parsed(&stored.value))]);
    output::put_version(&mut object, stored);
    Some(Value::Object(object))
}

/// A record's content after and before a change, formatted as table cells.
pub(super) struct Texts {
    pub(super) now: Option<String>,
    before: Option<String>,
}

pub(super) fn texts(change: &Watched) -> Texts {
    let (now, before) = match change {
        Watched::Value { now, before, .. } => {
            let text = |entry: &Option<meshstore_client::Entry>| {
                entry.as_ref().map(|entry| {
                    let attributes = entry.metadata.attributes.as_deref().filter(|json| *json != "{}");
                    let value = cell(&display_bytes(kv::render::bytes(&entry.value)));
                    attributes.map_or(value.clone(), |json| format!("{value}  metadata {}", cell(json)))
                })
            };
            (text(now), text(before))
        }
        Watched::Attributes { now, before, .. } => {
            let text = |text: &Option<String>| text.as_ref().map(|text| format!("metadata {}", cell(text)));
            (text(now), text(before))
        }
        Watched::Message(Changed { now, before, .. }) => {
            (now.as_ref().map(message_text), before.as_ref().map(message_text))
        }
        Watched::State(Changed { now, before, .. }) => {
            let text =
                |stored: &Option<Stored<bytes::Bytes>>| stored.as_ref().map(|json| cell(&display_bytes(&json.value)));
            (text(now), text(before))
        }
        Watched::NodeState(changed) | Watched::Route(changed) | Watched::Config(changed) => {
            let text = |stored: &Option<Stored<String>>| stored.as_ref().map(|json| cell(&json.value));
            (text(&changed.now), text(&changed.before))
        }
        Watched::Document { now, before, .. } => {
            let text = |document: &Option<Document>| document.as_ref().map(|json| cell(&json.json));
            (text(now), text(before))
        }
        Watched::Graph(change) => (change.item.as_ref().map(mesh::presence::item_text), None),
        Watched::Namespace(_) | Watched::Topology(_) => (None, None),
    };
    Texts { now, before }
}

fn line(revision: u64, sign: char, change: &Watched, resynced: bool) -> String {
    let mark = if resynced { "  (resynced)" } else { "" };
    let Texts { now, before } = match change {
        Watched::Namespace(event) => {
            let description = match event {
                NamespaceEvent::Created => "is created",
                NamespaceEvent::Cleared => "is cleared: all its values are deleted",
                NamespaceEvent::Deleted => "is deleted, with all its values",
            };
            return format!("revision {revision}  {sign} the namespace {description}{mark}");
        }
        Watched::Topology(entry) => {
            return mesh::render::entry_text(entry, &mesh::render::names(std::slice::from_ref(entry)));
        }
        _ => texts(change),
    };
    let mut line = format!("revision {revision}  {sign} {}", cell(change.key().unwrap_or_default()));
    if let Some(now) = now {
        line.push_str(&format!("  {now}"));
    }
    if let Some(before) = before {
        line.push_str(&format!("  (was {before})"));
    }
    line + mark
}

fn message_text(stored: &Stored<Message>) -> String {
    let Message { from, to, content, timestamp, large, envelope, .. } = &stored.value;
    let content = match large {
        Some(large) => format!("({} bytes)", large.size),
        None => cell(&display_bytes(content)),
    };
    let envelope =
        if envelope.is_empty() { String::new() } else { format!(" ({})", message::envelope::cell(envelope)) };
    format!("{from} -> {to} at {timestamp}{envelope}: {content}")
}
