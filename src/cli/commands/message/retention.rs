//! `meshstore message retention`: limits on the age and number of the messages to a receiver.

use std::time::Duration;

use clap::{Args, Subcommand};
use meshstore_api::model::millis;
use meshstore_client::{Retention, RetentionChange, Stored};
use serde_json::{Map, Value};

use crate::{
    failure::Failure,
    input::{options, paging::Paging},
    output,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set how long messages to a receiver are kept, and how many; omitted limits are unchanged
    #[command(
        after_help = "Give --max-age, --max-count, or both. The age of a message counts from when it was stored, by the leader's clock. If there are too many messages, those that were stored first are deleted, whatever their timestamps, unless the mailbox refuses senders.\n\nExamples:\n  meshstore message retention set node-2 --max-count 10000\n  meshstore message retention set --all-others --max-age 168h"
    )]
    Set(Set),
    /// Show the retention rule of a receiver
    #[command(after_help = "Example:\n  meshstore message retention get node-2")]
    Get(Mailbox),
    /// List all retention rules, ordered by receiver
    #[command(after_help = "Example:\n  meshstore message retention list")]
    List(Paging),
    /// Delete the retention rule of a receiver
    #[command(after_help = "Example:\n  meshstore message retention delete node-2")]
    Delete(Mailbox),
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct Mailbox {
    /// Receiver of the messages
    mailbox: Option<String>,
    /// The common rule, whose limits a receiver inherits unless it has its own
    #[arg(long)]
    all_others: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Set {
    #[command(flatten)]
    mailbox: Mailbox,
    /// Delete messages that are older than this, such as 7d; at least 1s, or 0 to lift the limit
    #[arg(long, value_name = "TIME", value_parser = options::duration, required_unless_present = "max_count")]
    max_age: Option<Duration>,
    /// Keep at most this many messages; 0 lifts the limit
    #[arg(long, value_name = "N")]
    max_count: Option<u64>,
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Set(Set { mailbox, max_age, max_count }) => {
                let limit = |limit: u64| (limit > 0).then_some(limit);
                let change =
                    RetentionChange { max_age_ms: max_age.map(millis).map(limit), max_count: max_count.map(limit) };
                out.written(session.writer()?.retention().set(mailbox.mailbox.as_deref(), change).await?)
            }
            Self::Get(mailbox) => {
                let name = mailbox.mailbox.unwrap_or_default();
                let named = Some(name.as_str()).filter(|name| !name.is_empty());
                let stored = session.reader()?.retention().get(named).await?;
                out.print(&object(&name, &stored), || text(&name, &stored))
            }
            Self::List(paging) => {
                let rules = session.reader()?.retention();
                let columns = ["receiver", "max age", "max count", "revision"];
                let object = |(mailbox, stored): &(String, Stored<Retention>)| object(mailbox, stored);
                paging.print(out, &columns, |page| rules.list(page), object, row).await
            }
            Self::Delete(mailbox) => {
                out.written(session.writer()?.retention().delete(mailbox.mailbox.as_deref()).await?)
            }
        }
    }
}

fn object(mailbox: &str, stored: &Stored<Retention>) -> Value {
    let mut object = Map::new();
    object.insert("mailbox".into(), mailbox.into());
    object.insert("max_age_ms".into(), stored.value.max_age_ms.into());
    object.insert("max_count".into(), stored.value.max_count.into());
    output::put_version(&mut object, stored);
    Value::Object(object)
}

fn name(mailbox: &str) -> String {
    if mailbox.is_empty() { "(all others)".into() } else { mailbox.to_owned() }
}

fn age(max_age_ms: Option<u64>) -> String {
    max_age_ms.map_or_else(|| "-".into(), |age_ms| format!("{:?}", Duration::from_millis(age_ms)))
}

fn count(max_count: Option<u64>) -> String {
    max_count.map_or_else(|| "-".into(), |count| count.to_string())
}

fn text(mailbox: &str, stored: &Stored<Retention>) -> String {
    let Retention { max_age_ms, max_count } = stored.value;
    let mut lines = vec![("receiver", name(mailbox)), ("max age", age(max_age_ms)), ("max count", count(max_count))];
    lines.extend(output::version_fields(stored));
    output::fields(&lines)
}

fn row((mailbox, stored): &(String, Stored<Retention>)) -> Vec<String> {
    let Retention { max_age_ms, max_count } = stored.value;
    vec![output::cell(&name(mailbox)), age(max_age_ms), count(max_count), stored.mod_revision.to_string()]
}
