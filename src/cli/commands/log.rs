//! `meshstore log`: reads and appends to the Raft log and the logs of consensus groups.

use clap::{Args, Subcommand};
use meshstore_client::{
    Client, ReadMode,
    consensus_log::{Entry, GroupLog, Indexes, RaftEntry, RaftOperation, RaftPart, RaftPayload, RaftProposal},
};
use serde_json::{Map, Value, json};

use crate::{
    failure::Failure,
    input::{self, paging::Paging},
    output::{self, table},
    session::Session,
};

const JSON: &str = "JSON can also be read from a file with @FILE, or from standard input with -.";
const ENTRY_COLUMNS: [&str; 4] = ["index", "term", "entry", "appended"];

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Append an entry to the Raft log, or with --group, --term and --index to a group's log
    #[command(
        after_help = format!("{JSON}\n\nExamples:\n  meshstore log append '{{\"note\":\"before the migration\"}}'\n  meshstore log append --group shard-7 --term 3 --index 42 @entry.json")
    )]
    Append {
        /// Use the log of this consensus group instead of the Raft log
        #[arg(long)]
        group: Option<String>,
        /// Term of the entry; required with --group
        #[arg(long, requires = "group")]
        term: Option<u64>,
        /// Index of the entry; required with --group
        #[arg(long, requires = "group")]
        index: Option<u64>,
        /// JSON text, up to 1 MiB; stored unchanged [default: standard input]
        #[arg(value_name = "JSON", allow_hyphen_values = true)]
        entry: Option<String>,
    },
    /// Show one entry of the Raft log (decoded) or of a group's log
    #[command(after_help = "Examples:\n  meshstore log get 17\n  meshstore log get --group shard-7 42 --json")]
    Get {
        #[command(flatten)]
        log: StoredLog,
        /// Index of the entry; with --appended, its revision
        index: u64,
        /// Term of the entry; only with --group [default: the highest]
        #[arg(long, requires = "group")]
        term: Option<u64>,
    },
    /// List committed entries of the leader's Raft log, or entries of a group's log
    #[command(
        after_help = "Examples:\n  meshstore log list\n  meshstore log list 100 120 --json\n  meshstore log list --group shard-7 --all\n  meshstore log list --appended"
    )]
    List {
        #[command(flatten)]
        log: StoredLog,
        /// First index [default: the first in the log]
        first: Option<u64>,
        /// Last index, inclusive [default: the last in the log]
        last: Option<u64>,
        #[command(flatten)]
        paging: Paging,
    },
    /// Delete a range of entries from a group's log, or from the appended entries (the Raft log does not allow that)
    #[command(after_help = "Example:\n  meshstore log delete --group shard-7 1 41")]
    Delete {
        #[command(flatten)]
        log: StoredLog,
        /// First index to delete; with --appended, the revision that `log append` printed
        first: u64,
        /// Last index to delete, inclusive; at most 4,096 entries at once
        last: u64,
    },
}

// No doc comment: clap would make it the description of each command.
#[derive(Args, Debug)]
pub(crate) struct StoredLog {
    /// Use the log of this consensus group instead of the Raft log
    #[arg(long)]
    group: Option<String>,
    /// Use the entries that were appended without --group, which outlive the Raft log; their indexes are revisions
    #[arg(long, conflicts_with = "group")]
    appended: bool,
}

impl StoredLog {
    /// `None` if the options choose the Raft log.
    fn open(&self, client: &Client) -> Option<GroupLog> {
        match &self.group {
            Some(group) => Some(client.group_log(group)),
            None => self.appended.then(|| client.raft_log().appended()),
        }
    }
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Append { group, term, index, entry } => {
                append(session, group, term, index, &input::or_stdin(entry)?).await
            }
            Self::Get { log, index, term } => match log.open(&session.reader()?) {
                Some(log) => {
                    let entry = log.get(index, term).await?;
                    session.out.print(&entry_json(&entry), || entry_text(&entry))
                }
                None => {
                    let part = raft(session)?.read(Indexes { first: index, last: index }, 1).await?;
                    let Some(entry) = part.entries.first() else {
                        return Err(Failure::Failed("the node sent no entry".into()));
                    };
                    session.out.print(&raft_json(entry), || raft_text(entry))
                }
            },
            Self::List { log, first, last, paging } => match log.open(&session.reader()?) {
                Some(log) => list_group(session, &log, first.unwrap_or(0), last.unwrap_or(0), paging).await,
                None => list_raft(session, first, last.unwrap_or(0), paging).await,
            },
            Self::Delete { log, first, last } => {
                if last < first || (last == 0 && !log.appended) {
                    return Err(Failure::usage("the last index must be at least 1, and not before the first"));
                }
                let log = log.open(&session.writer()?).ok_or_else(|| Failure::usage("give --group or --appended"))?;
                session.out.written(log.delete(first..=last).await?)
            }
        }
    }
}

async fn append(
    session: &Session,
    group: Option<String>,
    term: Option<u64>,
    index: Option<u64>,
    entry: &str,
) -> Result<(), Failure> {
    let entry = input::text(entry)?;
    let client = session.writer()?;
    match (group, term, index) {
        (None, ..) => {
            let appended = client.raft_log().append(&entry).await?;
            // The append is the only read or write of this client, so this is the revision that it wrote.
            let revision = client.last_seen_revision();
            let term = appended.position.term;
            let raft_index = appended.position.index;
            let ordinal = appended.ordinal;
            // No field is called `index`: that name means the revision with `--appended`, and the Raft index without.
            let json = json!({ "revision": revision, "raft_index": raft_index, "term": term, "ordinal": ordinal });
            session.out.print(&json, || {
                format!(
                    "appended at revision {revision}: get, list and delete take this number with --appended\n\
                     (in the Raft log: entry {raft_index} of term {term}, position {ordinal})"
                )
            })
        }
        (Some(group), Some(term), Some(index)) => {
            session.out.written(client.group_log(&group).append(term, index, &entry).await?)
        }
        _ => Err(Failure::usage("--group also needs --term and --index")),
    }
}

fn raft(session: &Session) -> Result<meshstore_client::consensus_log::RaftLog, Failure> {
    if session.options.read.is_some() {
        return Err(Failure::usage("--read does not apply: a node shows the committed entries of its own log"));
    }
    Ok(session.reader()?.raft_log())
}

/// How many entries of the Raft log one request reads.
const RAFT_PAGE: u32 = 1_000;

async fn list_raft(session: &Session, first: Option<u64>, last: u64, paging: Paging) -> Result<(), Failure> {
    let log = raft(session)?;
    let max_items = paging.max_items(&session.out);
    let limit = max_items.unwrap_or(RAFT_PAGE);
    if paging.cursor.is_some_and(|cursor| !cursor.is_empty()) {
        return Err(Failure::usage("the Raft log has no cursors: give the first index"));
    }
    let mut part = log.read(Indexes { first: first.unwrap_or(0), last }, limit).await?;
    if first.is_none() && part.entries.is_empty() && part.first_index > 0 {
        part = log.read(Indexes { first: part.first_index, last }, limit).await?;
    }
    let wants_more = |newest: &&RaftEntry| max_items.is_none() && (last == 0 || newest.index < last);
    while let Some(newest) = part.entries.last().filter(wants_more) {
        let next = log.read(Indexes { first: newest.index + 1, last }, limit).await?;
        if next.entries.is_empty() {
            break;
        }
        part.entries.extend(next.entries);
    }
    // The whole log includes what the application appended to its purged part. Like the rest, it is read without a quorum.
    let appended = match max_items.is_none() && first.is_none() && part.first_index > 0 {
        true => log.appended().with_read(ReadMode::AtLeast(0)).list_all(0..).await?,
        false => Vec::new(),
    };
    let json = json!({
        "node_id": part.node_id, "first_index": part.first_index, "committed_index": part.committed_index,
        "items": part.entries.iter().map(raft_json).collect::<Vec<_>>(),
        "appended": appended.iter().map(entry_json).collect::<Vec<_>>(),
    });
    if appended.is_empty() {
        return session.out.print(&json, || raft_list_text(&part));
    }
    session.out.print(&json, || {
        let appended = table(&ENTRY_COLUMNS, appended.iter().map(entry_row));
        format!("{}\n\nthe application's entries, by revision (--appended):\n{appended}", raft_list_text(&part))
    })
}

fn raft_list_text(part: &RaftPart) -> String {
    let rows = part.entries.iter().map(|entry| {
        let (kind, description) = summary(entry);
        vec![entry.index.to_string(), entry.term.to_string(), kind.into(), output::cell(&description)]
    });
    let rows: Vec<_> = rows.collect();
    let range =
        format!("node {} holds index {} to {} (committed)", part.node_id, part.first_index, part.committed_index);
    let list = if rows.is_empty() { "none".into() } else { table(&["index", "term", "kind", "what"], rows) };
    let newest = part.entries.last().map(|entry| entry.index).filter(|index| *index < part.committed_index);
    let more = newest.map(|index| format!("; this list ends at {index}")).unwrap_or_default();
    format!("{list}\n\n{range}{more}")
}

fn summary(entry: &RaftEntry) -> (&'static str, String) {
    match &entry.payload {
        None | Some(RaftPayload::Blank(_)) => ("blank", String::new()),
        Some(RaftPayload::Membership(membership)) => {
            let voters = membership.voters.iter().map(|set| format!("{:?}", set.node_ids)).collect::<Vec<_>>();
            ("membership", format!("voters {}, {} members", voters.join(" and "), membership.members.len()))
        }
        Some(RaftPayload::Batch(batch)) => {
            let listed: Vec<_> = batch.proposals.iter().map(proposal_text).collect();
            ("batch", listed.join("; "))
        }
    }
}

fn proposal_text(proposal: &RaftProposal) -> String {
    if let Some(entry) = &proposal.entry_json {
        return format!("application {entry}");
    }
    if proposal.operations.is_empty() {
        return proposal.action.replace('_', " ");
    }
    proposal.operations.iter().map(operation_text).collect::<Vec<_>>().join(", ")
}

fn operation_text(operation: &RaftOperation) -> String {
    let key = output::display_bytes(&operation.key);
    format!("{} {} {key}", operation.kind.replace('_', " "), operation.keyspace).trim_end().to_owned()
}

fn raft_text(entry: &RaftEntry) -> String {
    let (kind, description) = summary(entry);
    let mut lines = vec![("index", entry.index.to_string()), ("term", entry.term.to_string()), ("kind", kind.into())];
    match &entry.payload {
        Some(RaftPayload::Batch(batch)) => {
            lines.push(("log time", format!("{} ms", batch.log_time_ms)));
            lines.push(("wall time", output::time(batch.wall_time_ms)));
            let rows = batch.proposals.iter().map(|proposal| {
                let session = match proposal.session {
                    0 => String::new(),
                    session => format!("{session}/{}", proposal.sequence),
                };
                let ordinal = proposal.ordinal.to_string();
                let action = proposal.action.replace('_', " ");
                let description = output::cell(&proposal_text(proposal));
                vec![
                    ordinal,
                    output::cell(&proposal.principal),
                    session,
                    action,
                    proposal.compares.to_string(),
                    description,
                ]
            });
            let columns = ["place", "principal", "session/call", "action", "compares", "what"];
            format!("{}\n\n{}", output::fields(&lines), table(&columns, rows))
        }
        _ => {
            if !description.is_empty() {
                lines.push(("what", description));
            }
            output::fields(&lines)
        }
    }
}

fn raft_json(entry: &RaftEntry) -> Value {
    let mut object = Map::new();
    object.insert("index".into(), entry.index.into());
    object.insert("term".into(), entry.term.into());
    let (kind, payload) = match &entry.payload {
        None | Some(RaftPayload::Blank(_)) => ("blank", Value::Null),
        Some(RaftPayload::Membership(membership)) => {
            let voters: Vec<_> = membership.voters.iter().map(|set| &set.node_ids).collect();
            ("membership", json!({ "voters": voters, "members": membership.members }))
        }
        Some(RaftPayload::Batch(batch)) => {
            let proposals: Vec<_> = batch.proposals.iter().map(proposal_json).collect();
            let log_time_ms = batch.log_time_ms;
            let wall_time_ms = batch.wall_time_ms;
            ("batch", json!({ "log_time_ms": log_time_ms, "wall_time_ms": wall_time_ms, "proposals": proposals }))
        }
    };
    object.insert("kind".into(), kind.into());
    if !payload.is_null() {
        object.insert(kind.into(), payload);
    }
    Value::Object(object)
}

fn proposal_json(proposal: &RaftProposal) -> Value {
    let operations = |operations: &[RaftOperation]| {
        let listed = operations.iter().map(|operation| {
            let mut object = Map::new();
            object.insert("kind".into(), operation.kind.as_str().into());
            object.insert("keyspace".into(), operation.keyspace.as_str().into());
            output::put_bytes(&mut object, "key", &operation.key);
            object.insert("value_bytes".into(), operation.value_bytes.into());
            Value::Object(object)
        });
        listed.collect::<Vec<_>>()
    };
    json!({
        "ordinal": proposal.ordinal, "principal": proposal.principal, "session": proposal.session,
        "sequence": proposal.sequence, "action": proposal.action, "compares": proposal.compares,
        "operations": operations(&proposal.operations), "otherwise": operations(&proposal.otherwise),
        "entry": proposal.entry_json.as_deref().map(output::parsed),
    })
}

async fn list_group(session: &Session, log: &GroupLog, first: u64, last: u64, paging: Paging) -> Result<(), Failure> {
    let indexes = Indexes { first, last };
    paging.print(&session.out, &ENTRY_COLUMNS, |page| log.list(indexes, page), entry_json, entry_row).await
}

fn entry_row(entry: &Entry) -> Vec<String> {
    let value = output::cell(entry.stored.value.raw());
    vec![entry.index.to_string(), entry.term.to_string(), value, output::time(entry.stored.created_at_ms)]
}

fn entry_json(entry: &Entry) -> Value {
    let mut object = Map::new();
    object.insert("index".into(), entry.index.into());
    object.insert("term".into(), entry.term.into());
    object.insert("entry".into(), output::parsed(entry.stored.value.raw()));
    output::put_version(&mut object, &entry.stored);
    Value::Object(object)
}

fn entry_text(entry: &Entry) -> String {
    let value = entry.stored.value.raw().to_owned();
    let mut lines = vec![("index", entry.index.to_string()), ("term", entry.term.to_string()), ("entry", value)];
    lines.extend(output::version_fields(&entry.stored));
    output::fields(&lines)
}
