//! `meshstore data check` and `validate`.

use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_api::model::{migration::MigrationState, schema::Misfit};
use meshstore_client::{Broker, IndexState};
use serde_json::json;

use super::migration_file;
use crate::{
    failure::Failure,
    input,
    output::{cell, table, visible},
    session::Session,
};

/// The exit code if a check fails.
const FOUND: u8 = crate::failure::CONFLICT;

/// How many documents were checked, and those that do not fit, with their collections.
async fn misfits(broker: &Broker, service: &str) -> Result<(u64, Vec<(String, Misfit)>), Failure> {
    let mut all = Vec::new();
    let mut checked = 0;
    for collection in broker.all_collections(service).await?.into_iter().filter(|one| !one.schema.is_empty()) {
        let bar = ProgressBar::new(collection.documents).with_message(collection.name.clone());
        if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos} of {len} documents of {msg}") {
            bar.set_style(style);
        }
        let mut looked = 0;
        let documents = broker.collection(collection.name.as_str());
        let found = documents.misfits(|done| {
            looked = done;
            bar.set_position(done);
        });
        all.extend(found.await?.into_iter().map(|misfit| (collection.name.clone(), misfit)));
        checked += looked;
        bar.finish_and_clear();
    }
    Ok((checked, all))
}

pub(super) async fn validate(session: &Session, service: &str) -> Result<(), Failure> {
    let (checked, found) = misfits(&session.reader()?.broker(service), service).await?;
    let item = |(collection, one): &(String, Misfit)| json!({ "collection": collection, "id": one.id, "field": one.field, "rule": one.rule });
    let json = json!({ "checked": checked, "misfits": found.iter().map(item).collect::<Vec<_>>() });
    let row = |text: &str| cell(&visible(text));
    session.out.answer(&json, || match found.is_empty() {
        true => format!("all {checked} documents fit"),
        false => table(
            &["collection", "id", "field", "what is wrong"],
            found.iter().map(|(name, one)| vec![row(name), row(&one.id), row(&one.field), row(&one.rule)]),
        ),
    })?;
    if found.is_empty() { Ok(()) } else { Err(Failure::Said(FOUND)) }
}

/// A check, and the problems that it found.
struct Check {
    name: &'static str,
    problems: Vec<String>,
}

pub(super) async fn all(
    session: &Session,
    service: &str,
    directory: &Path,
    manifest: Option<&Path>,
) -> Result<(), Failure> {
    let client = session.outside()?;
    let broker = client.broker(service);
    let mut looked = Vec::new();
    let begun = client.migrations(service).all().await?;
    let waiting = match migration_file::pending(migration_file::all(directory)?, &begun) {
        Ok(files) => files.iter().map(|file| format!("{} is not applied", file.path.display())).collect(),
        Err(Failure::Answer(error)) => vec![error.to_string()],
        Err(failure) => return Err(failure),
    };
    looked.push(Check { name: "migrations are applied", problems: waiting });
    let open = begun.iter().filter(|one| matches!(one.state, MigrationState::Running | MigrationState::Paused));
    looked.push(Check {
        name: "none is under way",
        problems: open.map(|one| format!("{} {}", one.version, one.name)).collect(),
    });
    let mut indexes = Vec::new();
    for collection in broker.all_collections(service).await? {
        for index in &collection.indexes {
            let name = format!("{} of {}", index.spec.name, collection.name);
            match &index.state {
                IndexState::Ready => {}
                IndexState::Building => indexes.push(format!("{name} is being built")),
                IndexState::Failed(why) => indexes.push(format!("{name} could not be built: {why}")),
            }
        }
    }
    looked.push(Check { name: "indexes are built", problems: indexes });
    let (_, found) = misfits(&broker, service).await?;
    let told = |(name, one): (String, Misfit)| format!("{} of {name}: {} {}", one.id, one.field, one.rule);
    looked.push(Check { name: "documents fit their schemas", problems: found.into_iter().map(told).collect() });
    if let Some(manifest) = manifest {
        let text = input::file_text(&manifest.to_string_lossy(), meshstore_api::limits::VALUE_BYTES)?;
        let applied = broker.apply_manifest(&text, (false, true)).await?;
        let others = applied.collections.into_iter().filter(|one| {
            one.created
                || one.changed
                || !(one.added_indexes.is_empty() && one.dropped_indexes.is_empty() && one.error.is_empty())
        });
        looked.push(Check {
            name: "collections are those of the manifest",
            problems: others.map(|one| one.name).collect(),
        });
    }
    let items = looked
        .iter()
        .map(|Check { name, problems }| json!({ "check": name, "ok": problems.is_empty(), "wrong": problems }));
    let well = looked.iter().all(|check| check.problems.is_empty());
    session.out.answer(&json!({ "ok": well, "checks": items.collect::<Vec<_>>() }), || {
        let line = |Check { name, problems }: &Check| {
            let mark = if problems.is_empty() { "ok " } else { "NOT" };
            let problems: String = problems.iter().take(10).map(|one| format!("\n       {}", visible(one))).collect();
            format!("{mark}  {name}{problems}")
        };
        looked.iter().map(line).collect::<Vec<_>>().join("\n")
    })?;
    if well { Ok(()) } else { Err(Failure::Said(FOUND)) }
}
