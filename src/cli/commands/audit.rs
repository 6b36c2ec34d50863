//! `meshstore audit`: shows, verifies and exports the audit trail.

use std::{
    io::{BufWriter, Write},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use meshstore_api::{
    Error,
    model::{
        Principal,
        audit::{OPERATIONS, is_operation},
        numbers::placeholder,
    },
};
use meshstore_client::{AuditFilter, AuditOutcome, AuditVerification, Audited, PageRequest};
use serde_json::{Value as Json, json};

use crate::{
    failure::Failure,
    input::{options::point_in_time, paging::Paging, pipe},
    output::{
        self, List,
        atomic_file::{AtomicFile, file_error},
        progress, time,
    },
    session::Session,
};

/// How many operations one request of an export reads.
const EXPORT_PAGE_SIZE: u32 = 1_000;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List operations, in the order in which they were recorded
    #[command(
        after_help = "Examples:\n  meshstore audit list --since 1h --service shop\n  meshstore audit list --collection shop.orders --operation delete --all\n  meshstore audit list --outcome denied --since 2026-12-01\n  meshstore audit list --principal person/ada --last 20"
    )]
    List {
        #[command(flatten)]
        args: FilterArgs,
        /// Show only the last N operations
        #[arg(long, value_name = "N", conflicts_with_all = ["limit", "cursor", "all"])]
        last: Option<usize>,
        #[command(flatten)]
        paging: Paging,
    },
    /// Check that no sealed record was altered, removed or added
    #[command(after_help = "\
            Exits with 5 if something is wrong. Keep the last seal elsewhere: with --seal you can check \
            later that nobody has replaced the whole trail.\n\n\
            Examples:\n  \
            meshstore audit verify\n  \
            meshstore audit verify --seal $(cat last-seal)")]
    Verify {
        /// A seal that an earlier run printed, and that must still be in the trail
        #[arg(long, default_value = "", hide_default_value = true, value_name = "SEAL")]
        seal: String,
    },
    /// Export operations to a file, one JSON object per line
    #[command(
        after_help = "Examples:\n  meshstore audit export december.jsonl --since 2026-12-01 --until 2027-01-01\n  meshstore audit export --service shop | jq .operation"
    )]
    Export {
        /// File to create; it must not exist yet [default: -, which is standard output]
        file: Option<PathBuf>,
        #[command(flatten)]
        args: FilterArgs,
    },
}

/// Selects operations.
#[derive(Args, Debug)]
pub(crate) struct FilterArgs {
    /// Only operations since this time: 2026-12-18T12:00:00Z, 2026-12-18 (UTC), or how long ago, such as 1h
    #[arg(long, value_name = "TIME", value_parser = point_in_time)]
    since: Option<u64>,
    /// Only operations before this time, in the same form
    #[arg(long, value_name = "TIME", value_parser = point_in_time)]
    until: Option<u64>,
    /// Only operations done for this service
    #[arg(long, default_value = "", hide_default_value = true, value_name = "SERVICE")]
    service: String,
    /// Only operations by this caller, such as person/ada or service/shop
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PRINCIPAL", value_parser = principal)]
    principal: String,
    /// Only operations on this collection, as SERVICE.COLLECTION
    #[arg(long, default_value = "", hide_default_value = true, value_name = "COLLECTION")]
    collection: String,
    /// Only operations with this name, such as insert or find
    #[arg(long, default_value = "", hide_default_value = true, value_name = "OPERATION", value_parser = operation)]
    operation: String,
    /// Only operations with this outcome: done, denied or failed
    #[arg(long, value_parser = outcome, value_name = "OUTCOME")]
    outcome: Option<AuditOutcome>,
}

fn principal(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    text.parse().map(|principal: Principal| principal.to_string())
}

fn outcome(text: &str) -> Result<AuditOutcome, &'static str> {
    text.parse()
}

/// Parses the name of an operation. Accepts the aliases that other databases use.
fn operation(text: &str) -> Result<String, String> {
    let name = text.to_lowercase().replace('_', "-");
    let name = match name.as_str() {
        "query" | "read" | "select" | "search-documents" => "find",
        "remove" => "delete",
        "add" | "create-document" => "insert",
        "findandupdate" | "findandmodify" | "find-and-modify" => "find-and-update",
        name => name,
    };
    match name.is_empty() || is_operation(name) {
        true => Ok(name.into()),
        false => Err(format!("must be one of {}", OPERATIONS.join(", "))),
    }
}

impl From<FilterArgs> for AuditFilter {
    fn from(args: FilterArgs) -> Self {
        let FilterArgs { since: since_ms, until: until_ms, service, principal, collection, operation, outcome } = args;
        Self { since_ms, until_ms, service, principal, collection, operation, outcome }
    }
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let audit = session.reader()?.audit();
        match self {
            Self::List { args, last, paging } => {
                let filter = args.into();
                let columns = ["at", "principal", "for", "operation", "collection", "count", "outcome", "by", "filter"];
                let Some(last) = last else {
                    return paging.print(&session.out, &columns, |page| audit.list(&filter, page), object, row).await;
                };
                let found = audit.last(&filter, last).await?;
                let items = found.iter().map(object).collect();
                let rows = found.iter().map(row).collect();
                session.out.list(&columns, List { items, rows, ..List::default() })
            }
            Self::Verify { seal } => verify(session, &seal).await,
            Self::Export { file, args } => export(session, file, args.into()).await,
        }
    }
}

/// An audit entry as JSON. `docs/guides/audit.md` explains the members.
fn object(operation: &Audited) -> Json {
    let Audited { recorded, ordinal, part, entry } = operation;
    json!({
        "timestamp": time(entry.at_ms), "service": entry.service, "operation": entry.operation,
        "collection": entry.collection, "filters": output::parsed(&entry.filter), "result_count": entry.count,
        "outcome": entry.outcome.name(), "principal": entry.principal, "allowed_by": entry.allowed_by,
        "revision": entry.revision, "request": entry.request_id(), "record": format!("{recorded}.{ordinal}.{part}"),
    })
}

fn row(Audited { entry, .. }: &Audited) -> Vec<String> {
    vec![
        time(entry.at_ms),
        output::cell(&entry.principal),
        output::cell(&entry.service),
        output::cell(&entry.operation),
        output::cell(&entry.collection),
        entry.count.to_string(),
        entry.outcome.name().into(),
        output::cell(&entry.allowed_by),
        output::cell(&entry.filter),
    ]
}

async fn verify(session: &Session, seal: &str) -> Result<(), Failure> {
    let bar = ProgressBar::new_spinner().with_prefix("operations");
    bar.set_style(progress::style("{prefix:>14} {human_pos} {per_sec}"));
    let verified = session.reader()?.audit().verify(seal, |verified| bar.set_position(verified.operations)).await?;
    bar.finish_and_clear();
    let AuditVerification { seals, operations, dropped, flaws, unsealed, last_seal, known, revision, .. } = &verified;
    let is_seal_missing = !seal.is_empty() && !known;
    let problems_json: Vec<Json> =
        flaws.iter().map(|problem| json!({ "record": problem.record, "what": problem.what })).collect();
    let json = json!({
        "seals": seals, "operations": operations, "dropped": dropped, "flaws": problems_json, "unsealed": unsealed,
        "last_seal": last_seal, "revision": revision, "seal_found": (!seal.is_empty()).then_some(known),
    });
    session.out.print(&json, || {
        let mut lines = vec![format!("{operations} operations sealed by {seals} seals, {unsealed} not sealed yet")];
        if *dropped > 0 {
            lines.push(format!("{dropped} older operations are no longer kept"));
        }
        lines.extend(flaws.iter().map(|problem| format!("{}: {}", problem.record, problem.what)));
        if is_seal_missing {
            lines.push(format!(
                "seal {seal} was not found: the trail before it was rewritten, or belongs to another cluster"
            ));
        }
        if !last_seal.is_empty() {
            lines.push(format!("last seal: {last_seal}"));
        }
        lines.join("\n")
    })?;
    match flaws.len() + usize::from(is_seal_missing) {
        0 => Ok(()),
        _ => Err(Failure::Exit(crate::failure::CONFLICT)),
    }
}

async fn export(session: &Session, file: Option<PathBuf>, filter: AuditFilter) -> Result<(), Failure> {
    let Some(file) = file.filter(|file| !pipe::is_dash(file)) else {
        let mut out = BufWriter::new(output::terminal::stdout());
        write_all(session, &filter, &mut out, &ProgressBar::hidden()).await?;
        return Ok(out.flush()?);
    };
    let bar = ProgressBar::new(0).with_prefix("revisions");
    bar.set_style(progress::style("{prefix:>14} [{bar:30}] {human_pos}/{human_len} {eta}"));
    let mut out = BufWriter::new(AtomicFile::create(&file, "an export")?);
    let ExportSummary { count, revision } = write_all(session, &filter, &mut out, &bar).await?;
    bar.finish_and_clear();
    out.into_inner().map_err(|error| file_error(error.error(), &file))?.commit(|_| Ok(()))?;
    let json = json!({ "file": file, "revision": revision, "operations": count });
    session.out.print(&json, || format!("{count} operations as of revision {revision} in {}", file.display()))
}

struct ExportSummary {
    /// How many operations were written.
    count: u64,
    /// The revision at which they were read.
    revision: u64,
}

/// Writes the operations as JSON lines, page by page.
async fn write_all(
    session: &Session,
    filter: &AuditFilter,
    out: &mut impl Write,
    bar: &ProgressBar,
) -> Result<ExportSummary, Failure> {
    let audit = session.reader()?.audit();
    let mut count = 0;
    let mut cursor = String::new();
    loop {
        let page = match audit.list(filter, PageRequest { limit: EXPORT_PAGE_SIZE, cursor }).await {
            Err(error @ Error::ViewTooOld { .. }) if count > 0 => {
                return Err(Failure::Failed(format!("{error}; export shorter periods, with --since and --until")));
            }
            page => page?,
        };
        bar.set_length(page.revision);
        for operation in &page.items {
            bar.set_position(operation.recorded);
            writeln!(out, "{}", placeholder::restore(&object(operation).to_string()))?;
            count += 1;
        }
        if page.next_cursor.is_empty() {
            return Ok(ExportSummary { count, revision: page.revision });
        }
        cursor = page.next_cursor;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_parsed_from_any_of_its_names() {
        for (text, name) in
            [("insert", "insert"), ("FIND", "find"), ("query", "find"), ("find_and_update", "find-and-update")]
        {
            assert_eq!(operation(text).unwrap(), name);
        }
        assert!(operation("deleted").unwrap_err().contains("find-and-update, replace, delete"));
        assert!(principal("ada").unwrap_err().contains("person/NAME"));
    }
}
