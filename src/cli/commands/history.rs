//! `meshstore history`: manages and reads the on-disk change history of a namespace, a collection or a mesh table.

use std::time::Duration;

use clap::{Args, Subcommand};
use meshstore_api::{Error, model::millis};
use meshstore_client::{HistoryLimits, HistoryStatus, HistoryTarget, PastChange};
use serde_json::{Value, json};

use super::watch;
use crate::{
    failure::Failure,
    input::{
        at::{Moment, moment},
        options::duration,
        paging::Paging,
    },
    output::{self, cell, fields},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Keep all changes from now on, or change the limits
    #[command(
        after_help = "Without a limit, changes are kept until you compact them. A limit that you omit stays as it is, and 0 removes one. As far back as the history reaches, --at reads the past, and watches resume on any node.\n\nExamples:\n  meshstore history keep config --max-age 30d\n  meshstore history keep namespace:etcd --max-revisions 100000"
    )]
    Keep {
        #[command(flatten)]
        of: TargetArg,
        /// Drop changes that are older than this, such as 1h or 30d
        #[arg(long, value_name = "TIME", value_parser = duration)]
        max_age: Option<Duration>,
        /// Drop the oldest changes beyond this size
        #[arg(long, value_name = "BYTES")]
        max_bytes: Option<u64>,
        /// Drop changes that are more than N revisions old
        #[arg(long, value_name = "N")]
        max_revisions: Option<u64>,
    },
    /// Show how far back a history reaches, its size and its limits
    #[command(after_help = "Example:\n  meshstore history show collection:shop.orders")]
    Show(TargetArg),
    /// List who changed a key, when and how, newest first
    #[command(after_help = "Example:\n  meshstore history list route 10.0.0.0/8")]
    List {
        #[command(flatten)]
        of: TargetArg,
        /// Key, or the ID of a document, a message or a node
        key: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// Discard history before a revision or a time, and free its space
    #[command(after_help = "Example:\n  meshstore history compact config 7d")]
    Compact {
        #[command(flatten)]
        of: TargetArg,
        /// The oldest state that stays readable
        #[arg(value_name = "REVISION|TIME", value_parser = moment)]
        oldest: Moment,
    },
    /// Stop keeping changes, and discard the history
    #[command(after_help = "Example:\n  meshstore history drop config")]
    Drop(TargetArg),
}

#[derive(Args, Debug)]
pub(crate) struct TargetArg {
    /// One of namespace:NAME, collection:SERVICE.NAME, state, node-state, route, config, messages
    target: HistoryTarget,
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Keep { of: args, max_age, max_bytes, max_revisions } => {
                let history = session.writer()?.history(&args.target);
                let current = match history.show().await {
                    Err(Error::NotFound { .. }) => HistoryLimits::default(),
                    status => status?.limits,
                };
                let limits = HistoryLimits {
                    max_age_ms: max_age.map_or(current.max_age_ms, millis),
                    max_bytes: max_bytes.unwrap_or(current.max_bytes),
                    max_revisions: max_revisions.unwrap_or(current.max_revisions),
                };
                out.written(history.keep(limits).await?)
            }
            Self::Show(args) => show(session, session.reader()?.history(&args.target).show().await?),
            Self::List { of: args, key, paging } => {
                let history = session.reader()?.history(&args.target);
                let columns = ["revision", "time", "by", "change", "value"];
                paging.print(out, &columns, |page| history.changes(&key, page), object, row).await
            }
            Self::Compact { of: args, oldest } => {
                let revision = oldest.revision(&session.plain_client()?, &args.target).await?;
                out.written(session.writer()?.history(&args.target).compact(revision).await?)
            }
            Self::Drop(args) => out.written(session.writer()?.history(&args.target).drop().await?),
        }
    }
}

fn show(session: &Session, status: HistoryStatus) -> Result<(), Failure> {
    let HistoryStatus { limits, oldest_revision, oldest_at_ms, changes, bytes } = status;
    let json = json!({
        "oldest_revision": oldest_revision,
        "oldest_at_ms": oldest_at_ms,
        "changes": changes,
        "bytes": bytes,
        "limits": limits,
    });
    let limit = |max: u64, unit: &str| if max == 0 { "none".into() } else { format!("{max}{unit}") };
    session.out.print(&json, || {
        fields(&[
            ("oldest revision", oldest_revision.to_string()),
            ("oldest time", output::time(oldest_at_ms)),
            ("changes", changes.to_string()),
            ("bytes", bytes.to_string()),
            ("max age", limit(limits.max_age_ms / 1_000, "s")),
            ("max bytes", limit(limits.max_bytes, "")),
            ("max revisions", limit(limits.max_revisions, "")),
        ])
    })
}

/// The JSON object that `meshstore watch` prints, with time and principal.
fn object(PastChange { revision, at_ms, principal, change }: &PastChange) -> Value {
    let mut object = watch::object(*revision, watch::kind(change, false).0, change, false);
    if let Some(fields) = object.as_object_mut() {
        fields.insert("at_ms".into(), json!(at_ms));
        fields.insert("principal".into(), json!(principal));
    }
    object
}

fn row(PastChange { revision, at_ms, principal, change }: &PastChange) -> Vec<String> {
    let author = if principal.is_empty() { "(expiry)".into() } else { cell(principal) };
    let value = watch::texts(change).now.unwrap_or_default();
    vec![revision.to_string(), output::time(*at_ms), author, watch::kind(change, false).0.into(), value]
}
