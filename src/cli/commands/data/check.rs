//! `meshstore data check` and `validate`: schema validation of stored documents, and checks for unapplied migrations, unbuilt
//! indexes and drift from the manifest or the tables.

use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_api::model::{migration::MigrationState, schema::Misfit};
use meshstore_client::{Broker, IndexState, ManifestOptions};
use serde_json::json;

use super::{
    generate::{self, Source},
    migration_file,
};
use crate::{
    failure::Failure,
    input,
    output::{cell, table},
    session::Session,
};

/// The exit code if a check fails.
const CHECK_FAILED: u8 = crate::failure::CONFLICT;
/// The number of problems that the text output lists for each check.
const MAX_LISTED_PROBLEMS: usize = 10;

struct Validation {
    /// How many documents were checked.
    checked: u64,
    /// The schema violations, each with the name of its collection.
    violations: Vec<(String, Misfit)>,
}

/// Validates all documents of a service against the schemas of their collections.
async fn validate_documents(broker: &Broker, service: &str) -> Result<Validation, Failure> {
    let mut violations = Vec::new();
    let mut checked = 0;
    for collection in broker.all_collections(service).await?.into_iter().filter(|entry| !entry.schema.is_empty()) {
        let bar = ProgressBar::new(collection.documents).with_message(collection.name.clone());
        if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos} of {len} documents of {msg}") {
            bar.set_style(style);
        }
        let mut scanned = 0;
        let documents = broker.collection(collection.name.as_str());
        let found = documents.misfits(|position| {
            scanned = position;
            bar.set_position(position);
        });
        violations.extend(found.await?.into_iter().map(|violation| (collection.name.clone(), violation)));
        checked += scanned;
        bar.finish_and_clear();
    }
    Ok(Validation { checked, violations })
}

pub(super) async fn validate(session: &Session, service: &str) -> Result<(), Failure> {
    let Validation { checked, violations } = validate_documents(&session.reader()?.broker(service), service).await?;
    let item = |(collection, entry): &(String, Misfit)| json!({ "collection": collection, "id": entry.id, "field": entry.field, "rule": entry.rule });
    let json = json!({ "checked": checked, "misfits": violations.iter().map(item).collect::<Vec<_>>() });
    session.out.print(&json, || match violations.is_empty() {
        true => format!("all {checked} documents fit"),
        false => table(
            &["collection", "id", "field", "what is wrong"],
            violations
                .iter()
                .map(|(name, entry)| vec![cell(name), cell(&entry.id), cell(&entry.field), cell(&entry.rule)]),
        ),
    })?;
    if violations.is_empty() { Ok(()) } else { Err(Failure::Exit(CHECK_FAILED)) }
}

/// A check, and the problems that it found.
struct Check {
    name: &'static str,
    problems: Vec<String>,
}

impl Check {
    fn text(&self) -> String {
        let Self { name, problems } = self;
        let mark = if problems.is_empty() { "ok " } else { "NOT" };
        let mut lines = vec![format!("{mark}  {name}")];
        lines.extend(problems.iter().take(MAX_LISTED_PROBLEMS).map(|problem| format!("       {problem}")));
        if problems.len() > MAX_LISTED_PROBLEMS {
            lines.push(format!("       and {} more (all with --json)", problems.len() - MAX_LISTED_PROBLEMS));
        }
        lines.join("\n")
    }
}

pub(super) async fn run(
    session: &Session,
    service: &str,
    directory: &Path,
    manifest: Option<&Path>,
    tables: &[PathBuf],
) -> Result<(), Failure> {
    let client = session.plain_client()?;
    let broker = client.broker(service);
    let mut checks = Vec::new();
    let started = client.migrations(service).all().await?;
    let pending = match migration_file::pending(migration_file::read_all(directory)?, &started) {
        Ok(files) => files.iter().map(|file| format!("{} is not applied", file.path.display())).collect(),
        Err(Failure::Api(error)) => vec![error.to_string()],
        Err(failure) => return Err(failure),
    };
    checks.push(Check { name: "migrations are applied", problems: pending });
    let in_progress =
        started.iter().filter(|entry| matches!(entry.state, MigrationState::Running | MigrationState::Paused));
    checks.push(Check {
        name: "none is under way",
        problems: in_progress.map(|entry| format!("{} {}", entry.version, entry.name)).collect(),
    });
    let mut indexes = Vec::new();
    for collection in broker.all_collections(service).await? {
        for index in &collection.indexes {
            let name = format!("{} of {}", index.spec.name, collection.name);
            match &index.state {
                IndexState::Ready => {}
                IndexState::Building => indexes.push(format!("{name} is being built")),
                IndexState::Failed(reason) => indexes.push(format!("{name} could not be built: {reason}")),
            }
        }
    }
    checks.push(Check { name: "indexes are built", problems: indexes });
    let violations = validate_documents(&broker, service).await?.violations;
    let describe = |(name, entry): (String, Misfit)| format!("{} of {name}: {} {}", entry.id, entry.field, entry.rule);
    checks
        .push(Check { name: "documents fit their schemas", problems: violations.into_iter().map(describe).collect() });
    if let Some(manifest) = manifest {
        let text = input::file_text(&manifest.to_string_lossy(), meshstore_api::limits::VALUE_BYTES)?;
        let applied =
            broker.apply(&text, ManifestOptions { strict: false, dry_run: true, allow_removal: true }).await?;
        let differing = applied.collections.into_iter().filter(|entry| {
            entry.created
                || entry.changed
                || !(entry.added_indexes.is_empty() && entry.dropped_indexes.is_empty() && entry.error.is_empty())
        });
        checks.push(Check {
            name: "collections are those of the manifest",
            problems: differing.map(|entry| entry.name).collect(),
        });
    }
    if !tables.is_empty() {
        let problems = generate::differing(&broker, service, Source::Tables(tables)).await?;
        checks.push(Check { name: "collections are those of the tables", problems });
    }
    let items = checks
        .iter()
        .map(|Check { name, problems }| json!({ "check": name, "ok": problems.is_empty(), "wrong": problems }));
    let passed = checks.iter().all(|check| check.problems.is_empty());
    session.out.print(&json!({ "ok": passed, "checks": items.collect::<Vec<_>>() }), || {
        checks.iter().map(Check::text).collect::<Vec<_>>().join("\n")
    })?;
    if passed { Ok(()) } else { Err(Failure::Exit(CHECK_FAILED)) }
}

#[cfg(test)]
mod tests {
    use super::Check;

    #[test]
    fn a_check_counts_the_problems_that_it_does_not_list() {
        let text =
            |count: u32| Check { name: "indexes", problems: (1..=count).map(|n| n.to_string()).collect() }.text();
        assert_eq!(text(0), "ok   indexes");
        assert!(text(10).ends_with("\n       10"));
        assert!(text(12).ends_with("\n       10\n       and 2 more (all with --json)"));
    }
}
