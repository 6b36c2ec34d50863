//! The operator commands: mailbox status, settings and dead letters.

use std::time::Duration;

use clap::{Args, ValueEnum};
use meshstore_api::{limits, model::millis};
use meshstore_client::mailbox::{DeadLetter, DiscardedMail, MailboxSettingsChange, MailboxStatus, WhenFull};
use serde_json::{Value, json};

use crate::{
    commands::message,
    failure::Failure,
    input::{options::duration, paging::Paging},
    output::{self, List, pages::ListPrinter},
    session::Session,
};

#[derive(Args, Debug)]
pub(crate) struct Configure {
    /// Name of the receiver
    #[arg(required_unless_present = "all_others")]
    mailbox: Option<String>,
    /// The common settings, which a mailbox inherits unless it has its own value
    #[arg(long, conflicts_with = "mailbox")]
    all_others: bool,
    #[command(flatten)]
    changes: Changes,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
struct Changes {
    /// The mailbox is full at this many messages, dead letters included; 0 lifts the limit
    #[arg(long, value_name = "N")]
    max_messages: Option<u64>,
    /// What a full mailbox does with another message; initially refuse
    #[arg(long, value_name = "ACTION")]
    when_full: Option<FullAction>,
    /// Delete messages that are older than this, such as 7d; at least 1s, or 0 to lift the limit
    #[arg(long, value_name = "TIME", value_parser = duration)]
    max_age: Option<Duration>,
    /// Make a message a dead letter after this many deliveries; 0 lifts the limit
    #[arg(long, value_name = "N")]
    max_deliveries: Option<u32>,
    /// How long a claim lasts unless the consumer says otherwise, 100ms to 12h; initially 30s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    claim: Option<Duration>,
    /// How long a deduplication key is remembered, 1s to 7d; initially 2m
    #[arg(long, value_name = "TIME", value_parser = duration)]
    dedup_window: Option<Duration>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FullAction {
    /// Accept it, and delete the earliest arrival
    DropOldest,
    /// Reject the message
    Refuse,
}

impl Configure {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let client = session.writer()?;
        session.out.written(match self.mailbox {
            Some(name) => client.mailbox(name).configure(self.changes).await?,
            None => client.mailboxes().configure(self.changes).await?,
        })
    }
}

impl From<Changes> for MailboxSettingsChange {
    fn from(changes: Changes) -> Self {
        let when_full = changes.when_full.map(|action| match action {
            FullAction::Refuse => WhenFull::Refuse,
            FullAction::DropOldest => WhenFull::DropOldest,
        });
        Self {
            max_messages: changes.max_messages.map(|max| (max > 0).then_some(max)),
            when_full,
            max_age_ms: changes.max_age.map(millis).map(|max| (max > 0).then_some(max)),
            max_deliveries: changes.max_deliveries.map(|max| (max > 0).then_some(max)),
            claim_ms: changes.claim.map(millis).map(Some),
            dedup_window_ms: changes.dedup_window.map(millis).map(Some),
        }
    }
}

fn format_duration(ms: u64) -> String {
    format!("{:?}", Duration::from_millis(ms))
}

fn status_object(status: &MailboxStatus) -> Value {
    let DiscardedMail { dropped, expired, missed } = status.discarded;
    json!({
        "mailbox": status.mailbox, "depth": status.depth(), "ready": status.ready, "claimed": status.claimed,
        "delayed": status.delayed, "dead_letters": status.dead_letters, "oldest_age_ms": status.oldest_age_ms,
        "blocked": status.blocked,
        "discarded": { "dropped": dropped, "expired": expired, "missed": missed },
    })
}

const STATUS_COLUMNS: [&str; 9] =
    ["mailbox", "depth", "ready", "claimed", "delayed", "dead letters", "oldest", "blocked", "discarded"];

fn status_row(status: &MailboxStatus) -> Vec<String> {
    let counts = [status.depth(), status.ready, status.claimed, status.delayed, status.dead_letters];
    let oldest = if status.ready + status.claimed == 0 { "-".into() } else { format_duration(status.oldest_age_ms) };
    let name = output::cell(&output::key(&status.mailbox));
    let mut row = vec![name];
    row.extend(counts.map(|count| count.to_string()));
    row.extend([oldest, status.blocked.to_string(), discarded_text(&status.discarded)]);
    row
}

/// The counters that are not 0, such as `3 dropped, 1 missed`.
fn discarded_text(discarded: &DiscardedMail) -> String {
    let counters = [(discarded.dropped, "dropped"), (discarded.expired, "expired"), (discarded.missed, "missed")];
    let texts: Vec<String> =
        counters.iter().filter(|(count, _)| *count > 0).map(|(count, cause)| format!("{count} {cause}")).collect();
    if texts.is_empty() { "0".into() } else { texts.join(", ") }
}

pub(super) async fn list(session: &Session, prefix: &str, paging: &Paging) -> Result<(), Failure> {
    let mailboxes = session.reader()?.mailboxes();
    paging.print(&session.out, &STATUS_COLUMNS, |page| mailboxes.list(prefix, page), status_object, status_row).await
}

pub(super) async fn show(session: &Session, name: String) -> Result<(), Failure> {
    let mailbox = session.reader()?.mailbox(name);
    let status = mailbox.status().await?;
    let settings = mailbox.settings().await?;
    let claim_ms = settings.claim_ms.unwrap_or(limits::CLAIM_DEFAULT_MS);
    let dedup_window_ms = settings.dedup_window_ms.unwrap_or(limits::DEDUP_WINDOW_DEFAULT_MS);
    let when_full = match settings.when_full {
        WhenFull::Refuse if settings.max_messages.is_some() => "refuse",
        // As in the API, a mailbox without a limit refuses nobody.
        WhenFull::Refuse | WhenFull::DropOldest => "drop-oldest",
    };
    let mut object = status_object(&status);
    if let Value::Object(members) = &mut object {
        let settings = json!({
            "max_messages": settings.max_messages, "when_full": when_full, "max_age_ms": settings.max_age_ms,
            "max_deliveries": settings.max_deliveries, "claim_ms": claim_ms, "dedup_window_ms": dedup_window_ms,
        });
        members.insert("settings".into(), settings);
    }
    session.out.print(&object, || {
        let limit = |limit: Option<String>| limit.unwrap_or_else(|| "-".into());
        let mut lines: Vec<_> = STATUS_COLUMNS.into_iter().zip(status_row(&status)).collect();
        lines.extend([
            ("max messages", limit(settings.max_messages.map(|max| format!("{max}, then {when_full}")))),
            ("max age", limit(settings.max_age_ms.map(format_duration))),
            ("max deliveries", limit(settings.max_deliveries.map(|max| max.to_string()))),
            ("claim", format_duration(claim_ms)),
            ("dedup window", format_duration(dedup_window_ms)),
        ]);
        output::fields(&lines)
    })
}

pub(super) async fn dead_letters(session: &Session, name: String, paging: &Paging) -> Result<(), Failure> {
    let mailbox = session.reader()?.mailbox(name);
    let mut pages = paging.pages(&session.out, |page| mailbox.dead_letters(page));
    let mut printer = ListPrinter::new(&session.out);
    while let Some(page) = pages.next().await? {
        let mut columns = vec!["id", "from", "deliveries", "reason", "content"];
        let mut list = List::of(&page, dead_letter_object, dead_letter_row);
        let envelopes = page.items.iter().map(|letter| &letter.stored.value.envelope);
        message::envelope::add_column(&mut columns, &mut list.rows, envelopes);
        printer.print(&columns, list)?;
    }
    printer.finish()
}

fn dead_letter_object(DeadLetter { stored, delivery_count, reason }: &DeadLetter) -> Value {
    let mut object = message::object(stored);
    if let Value::Object(members) = &mut object {
        members.insert("delivery_count".into(), (*delivery_count).into());
        members.insert("reason".into(), reason.as_str().into());
    }
    object
}

fn dead_letter_row(DeadLetter { stored, delivery_count, reason }: &DeadLetter) -> Vec<String> {
    let content = output::cell(&message::content::display(&stored.value));
    vec![
        output::cell(&stored.value.id),
        output::cell(&stored.value.from),
        delivery_count.to_string(),
        output::cell(reason),
        content,
    ]
}
