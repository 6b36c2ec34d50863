//! `meshstore data migrate`, `rollback`, `status`, `pause`, `resume` and `cancel`.

use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_api::model::migration::{Down, Migration, MigrationFile, MigrationState, Planned, Steer};
use meshstore_client::Migrations;
use serde_json::{Value, json};

use super::{
    losses::{self, Forecast, Loss},
    migration_file, migrations,
};
use crate::{
    failure::Failure,
    output::{cell, table, time, visible},
    session::Session,
};

/// A migration that was run, or that a dry run has planned.
struct Summary {
    version: u64,
    name: String,
    changes: Vec<Planned>,
    documents: u64,
    losses: Vec<Loss>,
}

fn json(summaries: &[Summary], dry_run: bool) -> Value {
    let change = |step: &Planned| json!({ "change": step.change, "breaking": step.breaking });
    let migration = |summary: &Summary| {
        let changes: Vec<Value> = summary.changes.iter().map(change).collect();
        let losses: Vec<Value> = summary.losses.iter().map(Loss::json).collect();
        json!({ "version": summary.version, "name": summary.name, "changes": changes, "documents": summary.documents, "losses": losses })
    };
    json!({ "migrations": summaries.iter().map(migration).collect::<Vec<_>>(), "dry_run": dry_run })
}

/// A human-readable description of a migration.
fn summary_text(summary: &Summary, verb: &str) -> String {
    let mut text = format!("{verb} {} {}", summary.version, visible(&summary.name));
    if summary.documents > 0 {
        text.push_str(&format!(" ({} documents)", summary.documents));
    }
    for Planned { change, breaking } in &summary.changes {
        let mark = if *breaking { "  (breaking)" } else { "" };
        text.push_str(&format!("\n  {}{mark}", visible(change)));
    }
    text
}

/// Waits until a migration or its rollback completes, and returns the number of documents processed. Errors: `Refused`
/// if it failed or was paused.
pub(super) async fn wait_for_completion(
    migrations: &Migrations,
    version: u64,
    is_rollback: bool,
) -> Result<u64, Failure> {
    let bar = ProgressBar::new(0);
    let mut documents = 0;
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos} of {len} documents, {eta} left") {
        bar.set_style(style);
    }
    let show = |migration: &Migration| {
        let (done, total) =
            migration.work.iter().fold((0, 0), |(done, total), work| (done + work.done, total + work.documents));
        documents = total.max(documents);
        bar.set_length(total);
        bar.set_position(done);
    };
    let migration = migrations.wait(version, show).await;
    bar.finish_and_clear();
    let migration = migration?;
    let expected = if is_rollback { MigrationState::Withdrawn } else { MigrationState::Applied };
    match migration.state {
        state if state == expected => Ok(documents),
        MigrationState::Paused => Err(Failure::Api(meshstore_api::Error::Refused(format!(
            "migration {version} is paused; continue it with `meshstore data resume`"
        )))),
        _ => Err(Failure::Api(meshstore_api::Error::Refused(format!(
            "migration {version} ({}) cannot be {}, and nothing was changed: {}",
            migration.name,
            if is_rollback { "undone" } else { "applied" },
            migration.failed
        )))),
    }
}

pub(super) async fn up(
    session: &Session,
    service: &str,
    directory: &Path,
    to: Option<u64>,
    dry_run: bool,
) -> Result<(), Failure> {
    let migrations = migrations(session, service)?;
    let started = migrations.all().await?;
    let mut after = started
        .iter()
        .filter(|migration| migration.state == MigrationState::Applied)
        .map(|migration| migration.version)
        .max()
        .unwrap_or(0);
    let mut pending = migration_file::pending(migration_file::read_all(directory)?, &started)?;
    pending.retain(|file| to.is_none_or(|to| file.version <= to));
    let mut summaries = Vec::new();
    let broker = session.plain_client()?.broker(service);
    let mut forecast = Forecast::default();
    for file in pending {
        if !dry_run {
            forecast = Forecast::default();
        }
        let title = format!("migration {}", file.version);
        if let Down::Never(_) = file.migration.down {
            session.out.note(&format!("warning: {title} is irreversible"));
        }
        let risks = forecast.risks(&file.migration.up, Some(&file.migration.down));
        let losses = losses::report(session, &broker, &title, risks).await;
        let changes = match dry_run && !summaries.is_empty() {
            // Its changes depend on the result of the migrations before it, which a dry run does not have.
            true => vec![],
            false => migrations.begin(file.to_new(after), dry_run).await.map_err(|error| file.refused(error))?,
        };
        let documents = if dry_run { 0 } else { wait_for_completion(&migrations, file.version, false).await? };
        after = file.version;
        let summary = Summary { version: file.version, name: file.name, changes, documents, losses };
        if !session.out.json {
            session.out.line(&summary_text(&summary, if dry_run { "would apply" } else { "applied" }))?;
        }
        summaries.push(summary);
    }
    match (session.out.json, summaries.is_empty()) {
        (true, _) => session.out.line(&json(&summaries, dry_run).to_string()),
        (false, true) => {
            let missing = match directory.exists() {
                true => String::new(),
                false => format!(", and there is no directory {}", visible(&directory.to_string_lossy())),
            };
            session.out.line(&format!("nothing to do: {service} is at version {after}{missing}"))
        }
        (false, false) => Ok(()),
    }
}

pub(super) async fn down(session: &Session, service: &str, to: Option<u64>, dry_run: bool) -> Result<(), Failure> {
    let migrations = migrations(session, service)?;
    let mut applied = migrations.all().await?;
    applied.retain(|migration| migration.state == MigrationState::Applied);
    let previous_version = applied.iter().rev().nth(1).map_or(0, |migration| migration.version);
    let target_version = to.unwrap_or(previous_version);
    let mut summaries = Vec::new();
    let broker = session.plain_client()?.broker(service);
    let mut forecast = Forecast::default();
    for Migration { version, name, text, .. } in
        applied.into_iter().rev().filter(|migration| migration.version > target_version)
    {
        if !dry_run {
            forecast = Forecast::default();
        }
        let risks = match serde_json::from_str(&text) {
            Ok(MigrationFile { down: Down::Changes(changes), .. }) => forecast.risks(&changes, None),
            // The cluster refuses an irreversible migration, and may know changes that this binary does not.
            _ => vec![],
        };
        let losses = losses::report(session, &broker, &format!("undoing migration {version}"), risks).await;
        let changes = if dry_run && !summaries.is_empty() { vec![] } else { migrations.undo(version, dry_run).await? };
        let documents = if dry_run { 0 } else { wait_for_completion(&migrations, version, true).await? };
        let summary = Summary { version, name, changes, documents, losses };
        if !session.out.json {
            session.out.line(&summary_text(&summary, if dry_run { "would undo" } else { "undid" }))?;
        }
        summaries.push(summary);
    }
    match (session.out.json, summaries.is_empty()) {
        (true, _) => session.out.line(&json(&summaries, dry_run).to_string()),
        (false, true) => session.out.line("nothing to undo"),
        (false, false) => Ok(()),
    }
}

fn state_name(migration: &Migration) -> &'static str {
    match (migration.state, migration.back, migration.failed.is_empty()) {
        (MigrationState::Running, false, _) => "under way",
        (MigrationState::Running, true, _) => "being undone",
        (MigrationState::Paused, ..) => "paused",
        (MigrationState::Applied, ..) => "applied",
        (MigrationState::Withdrawn, true, true) => "undone",
        (MigrationState::Withdrawn, ..) => "failed",
    }
}

pub(super) async fn status(session: &Session, service: &str, directory: &Path) -> Result<(), Failure> {
    let files = migration_file::read_all(directory)?;
    let started = migrations(session, service)?.all().await?;
    let mut items = Vec::new();
    let mut rows = Vec::new();
    for migration in &started {
        let file = files.iter().find(|file| file.version == migration.version);
        let changed = migration.state == MigrationState::Applied && file.is_some_and(|file| !file.matches(migration));
        let (done, documents) =
            migration.work.iter().fold((0, 0), |(done, total), work| (done + work.done, total + work.documents));
        let note = match (migration.failed.is_empty(), changed, migration.work.is_empty()) {
            (false, ..) => migration.failed.clone(),
            (_, true, _) => "its file was changed afterwards".into(),
            (.., false) => format!("{done} of {documents} documents"),
            _ => String::new(),
        };
        items.push(json!({
            "version": migration.version, "name": migration.name, "state": state_name(migration), "by": migration.author, "begun_at": time(migration.begun_at_ms),
            "changed_at": time(migration.changed_at_ms), "failed": migration.failed, "file_changed": changed, "done": done, "documents": documents,
        }));
        let name = cell(&visible(&migration.name));
        let at = time(migration.changed_at_ms);
        rows.push(vec![
            migration.version.to_string(),
            name,
            state_name(migration).into(),
            at,
            cell(&visible(&migration.author)),
            visible(&note).into_owned(),
        ]);
    }
    for file in files.iter().filter(|file| !started.iter().any(|migration| migration.version == file.version)) {
        items.push(json!({ "version": file.version, "name": file.name, "state": "waiting" }));
        let name = cell(&visible(&file.name));
        rows.push(vec![file.version.to_string(), name, "waiting".into(), String::new(), String::new(), String::new()]);
    }
    session.out.print(&json!({ "service": service, "migrations": items }), || match rows.is_empty() {
        true => format!("{service} has no migrations, and neither has {}", directory.display()),
        false => table(&["version", "name", "state", "since", "by", ""], rows),
    })
}

pub(super) async fn steer(session: &Session, service: &str, steer: Steer) -> Result<(), Failure> {
    session.out.written(migrations(session, service)?.steer(steer).await?)
}
