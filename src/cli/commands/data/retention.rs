//! `meshstore data retention`: expiry (TTL) of documents by age, optionally with archiving.

use std::time::Duration;

use clap::{Args, Subcommand};
use meshstore_api::model::millis;
use meshstore_client::{DocumentRetention, DocumentRetentionChange, Documents, RetentionStatus, Written};
use serde_json::{Value as Json, json};

use crate::{failure::Failure, input::options, output::fields, session::Session};

const DAY_MS: u64 = 86_400_000;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Delete documents automatically when they reach a certain age
    #[command(after_help = "\
            The leader deletes expired documents, with a delay of up to a hundredth of the age, at most a day. \
            Documents to which others refer with `onDelete: restrict` stay.\n\n\
            With --field, documents without a valid date in that field stay, too. Valid dates are strings such as \
            2026-12-20 and 2026-12-20T17:25:20Z, and seconds or milliseconds since 1970. A year alone (2026) is no \
            date, and neither is 0.\n\n\
            If the collection has a limit already, the settings that are not given stay as they are.\n\n\
            Examples:\n  \
            meshstore data retention set shop.events --after 30d\n  \
            meshstore data retention set shop.orders --after 365d --archive \\\n    \
            --field closed_at")]
    Set(Set),
    /// Show the limit, how many documents were deleted, and how many stay and why
    #[command(after_help = "Example:\n  meshstore data retention show shop.orders")]
    Show {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
    },
    /// Remove the limit, so that documents are kept forever
    #[command(after_help = "Example:\n  meshstore data retention clear shop.orders")]
    Clear {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Set {
    /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
    collection: String,
    /// Age at which documents are deleted, such as 365d or 12h
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    after: Duration,
    /// Field with the date from which the age counts; '' for the insertion [default: when the document was inserted]
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Write documents to the backup location that cluster.toml names before they are deleted
    #[arg(long)]
    archive: bool,
    /// Stop archiving. Without either flag the setting stays
    #[arg(long, conflicts_with = "archive")]
    no_archive: bool,
}

impl Set {
    /// Changes the given settings of the collection's retention, and keeps the others.
    async fn apply(self, documents: &Documents) -> meshstore_api::Result<Written> {
        let archive = (self.archive || self.no_archive).then_some(self.archive);
        documents
            .set_retention(DocumentRetentionChange { after_ms: Some(millis(self.after)), field: self.field, archive })
            .await
    }
}

/// Parses an age such as `365d` or `12h`.
fn parse_age(text: &str) -> Result<Duration, String> {
    match text.strip_suffix('d').map(|days| days.parse::<u32>()) {
        Some(Ok(days)) => Ok(Duration::from_millis(u64::from(days) * DAY_MS)),
        Some(Err(_)) => Err("write a time like 365d, 12h or 10m".into()),
        None => options::duration(text).map_err(|_| "write a time like 365d, 12h or 10m".into()),
    }
}

/// A duration in its largest whole unit.
pub(super) fn format_age(ms: u64) -> String {
    let units = [(DAY_MS, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let whole = units.iter().find(|(unit, _)| ms >= *unit && ms.is_multiple_of(*unit));
    whole.map_or_else(|| format!("{ms}ms"), |(unit, name)| format!("{}{name}", ms / unit))
}

impl Command {
    pub(crate) async fn run(self, session: &Session, service: &str) -> Result<(), Failure> {
        let out = &session.out;
        let writer = |name: String| Ok::<Documents, Failure>(session.writer()?.broker(service).collection(name));
        match self {
            Self::Set(set) => {
                let documents = writer(set.collection.clone())?;
                out.written(set.apply(&documents).await?)
            }
            Self::Show { collection } => {
                let retained = session.reader()?.broker(service).collection(collection).retention().await?;
                out.print(&object(&retained), || lines(&retained))
            }
            Self::Clear { collection } => out.written(writer(collection)?.clear_retention().await?),
        }
    }
}

fn object(retained: &RetentionStatus) -> Json {
    let RetentionStatus { collection, retention, deleted, archived, held, held_by, undated, problem } = retained;
    let DocumentRetention { after_ms, field, archive } = retention;
    let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    json!({
        "collection": collection, "after_ms": after_ms, "field": non_empty(field), "archive": archive, "deleted": deleted,
        "archived": archived, "held": held, "held_by": non_empty(held_by), "undated": undated, "problem": non_empty(problem),
    })
}

fn lines(retained: &RetentionStatus) -> String {
    let RetentionStatus { collection, retention, deleted, archived, held, held_by, undated, problem } = retained;
    let DocumentRetention { after_ms, field, archive } = retention;
    let since = if field.is_empty() { "they were inserted".into() } else { format!("the date in {field}") };
    let action = if *archive { "archived and deleted" } else { "deleted" };
    let mut lines = vec![
        ("collection", collection.to_owned()),
        ("documents", format!("{action} {} after {since}", format_age(*after_ms))),
        ("deleted", format!("{deleted}, {archived} of them archived")),
    ];
    if *held > 0 {
        let example = if held_by.is_empty() { String::new() } else { format!(", for example: {held_by}") };
        lines.push(("held", format!("{held} stay because other documents refer to them{example}")));
    }
    if *undated > 0 {
        lines.push(("undated", format!("{undated} stay because there is no date in {field}")));
    }
    if !problem.is_empty() {
        lines.push(("problem", problem.to_owned()));
    }
    fields(&lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_in_days_are_parsed_and_formatted() {
        for (text, ms) in [("365d", 365 * DAY_MS), ("12h", 43_200_000), ("90s", 90_000), ("1500ms", 1_500)] {
            assert_eq!(parse_age(text), Ok(Duration::from_millis(ms)), "{text}");
            assert_eq!(format_age(ms), text);
        }
        for invalid in ["", "d", "-1d", "1.5d", "365", "1y", "99999999999d"] {
            assert!(parse_age(invalid).is_err(), "{invalid}");
        }
    }
}
