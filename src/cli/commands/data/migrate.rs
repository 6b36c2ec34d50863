//! `meshstore data migrate`, `rollback`, `status`, `pause`, `resume` and `cancel`.

use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_api::model::migration::{Migration, MigrationState, Planned, Steer};
use meshstore_client::Migrations;
use serde_json::{Value, json};

use super::{migration_file, migrations};
use crate::{
    failure::Failure,
    output::{cell, table, time, visible},
    session::Session,
};

/// A migration that was run, or would be.
struct Done {
    version: u64,
    name: String,
    changes: Vec<Planned>,
    documents: u64,
}

fn json(done: &[Done], dry_run: bool) -> Value {
    let change = |one: &Planned| json!({ "change": one.change, "breaking": one.breaking });
    let one = |done: &Done| {
        let changes: Vec<Value> = done.changes.iter().map(change).collect();
        json!({ "version": done.version, "name": done.name, "changes": changes, "documents": done.documents })
    };
    json!({ "migrations": done.iter().map(one).collect::<Vec<_>>(), "dry_run": dry_run })
}

/// The description of a migration, for people.
fn told(done: &Done, word: &str) -> String {
    let mut text = format!("{word} {} {}", done.version, visible(&done.name));
    if done.documents > 0 {
        text.push_str(&format!(" ({} documents)", done.documents));
    }
    for Planned { change, breaking } in &done.changes {
        let mark = if *breaking { "  (breaking)" } else { "" };
        text.push_str(&format!("\n  {}{mark}", visible(change)));
    }
    text
}

/// Waits until a migration is complete, and returns the number of its documents. Errors: why it failed.
pub(super) async fn ended(migrations: &Migrations, version: u64, back: bool) -> Result<u64, Failure> {
    let bar = ProgressBar::new(0);
    let mut documents = 0;
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos} of {len} documents, {eta} left") {
        bar.set_style(style);
    }
    let show = |one: &Migration| {
        let (done, all) = one.work.iter().fold((0, 0), |(done, all), one| (done + one.done, all + one.documents));
        documents = all.max(documents);
        bar.set_length(all);
        bar.set_position(done);
    };
    let one = migrations.ended(version, show).await;
    bar.finish_and_clear();
    let one = one?;
    let wanted = if back { MigrationState::Withdrawn } else { MigrationState::Applied };
    match one.state {
        state if state == wanted => Ok(documents),
        MigrationState::Paused => Err(Failure::Answer(meshstore_api::Error::Refused(format!(
            "migration {version} is paused; continue it with `meshstore data resume`"
        )))),
        _ => Err(Failure::Answer(meshstore_api::Error::Refused(format!(
            "migration {version} ({}) cannot be {}, and nothing was changed: {}",
            one.name,
            if back { "undone" } else { "applied" },
            one.failed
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
    let begun = migrations.all().await?;
    let mut after =
        begun.iter().filter(|one| one.state == MigrationState::Applied).map(|one| one.version).max().unwrap_or(0);
    let mut pending = migration_file::pending(migration_file::all(directory)?, &begun)?;
    pending.retain(|file| to.is_none_or(|to| file.version <= to));
    let mut all = Vec::new();
    for file in pending {
        let changes = match dry_run && !all.is_empty() {
            // Its changes depend on the result of the migrations before it, which a dry run does not have.
            true => vec![],
            false => migrations.begin(file.to_new(after), dry_run).await.map_err(|error| file.refused(error))?,
        };
        let documents = if dry_run { 0 } else { ended(&migrations, file.version, false).await? };
        after = file.version;
        let done = Done { version: file.version, name: file.name, changes, documents };
        if !session.out.json {
            session.out.line(&told(&done, if dry_run { "would apply" } else { "applied" }))?;
        }
        all.push(done);
    }
    match (session.out.json, all.is_empty()) {
        (true, _) => session.out.line(&json(&all, dry_run).to_string()),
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
    applied.retain(|one| one.state == MigrationState::Applied);
    let before = applied.iter().rev().nth(1).map_or(0, |one| one.version);
    let behind = to.unwrap_or(before);
    let mut all = Vec::new();
    for Migration { version, name, .. } in applied.into_iter().rev().filter(|one| one.version > behind) {
        let changes = if dry_run && !all.is_empty() { vec![] } else { migrations.undo(version, dry_run).await? };
        let documents = if dry_run { 0 } else { ended(&migrations, version, true).await? };
        let done = Done { version, name, changes, documents };
        if !session.out.json {
            session.out.line(&told(&done, if dry_run { "would undo" } else { "undid" }))?;
        }
        all.push(done);
    }
    match (session.out.json, all.is_empty()) {
        (true, _) => session.out.line(&json(&all, dry_run).to_string()),
        (false, true) => session.out.line("nothing to undo"),
        (false, false) => Ok(()),
    }
}

fn word(one: &Migration) -> &'static str {
    match (one.state, one.back, one.failed.is_empty()) {
        (MigrationState::Running, false, _) => "under way",
        (MigrationState::Running, true, _) => "being undone",
        (MigrationState::Paused, ..) => "paused",
        (MigrationState::Applied, ..) => "applied",
        (MigrationState::Withdrawn, true, true) => "undone",
        (MigrationState::Withdrawn, ..) => "failed",
    }
}

pub(super) async fn status(session: &Session, service: &str, directory: &Path) -> Result<(), Failure> {
    let files = migration_file::all(directory)?;
    let begun = migrations(session, service)?.all().await?;
    let mut items = Vec::new();
    let mut rows = Vec::new();
    for one in &begun {
        let file = files.iter().find(|file| file.version == one.version);
        let changed = one.state == MigrationState::Applied && file.is_some_and(|file| !file.says(one));
        let (done, documents) = one.work.iter().fold((0, 0), |(done, all), one| (done + one.done, all + one.documents));
        let note = match (one.failed.is_empty(), changed, one.work.is_empty()) {
            (false, ..) => one.failed.clone(),
            (_, true, _) => "its file was changed afterwards".into(),
            (.., false) => format!("{done} of {documents} documents"),
            _ => String::new(),
        };
        items.push(json!({
            "version": one.version, "name": one.name, "state": word(one), "by": one.author, "begun_at": time(one.begun_at_ms),
            "changed_at": time(one.changed_at_ms), "failed": one.failed, "file_changed": changed, "done": done, "documents": documents,
        }));
        let name = cell(&visible(&one.name));
        let at = time(one.changed_at_ms);
        rows.push(vec![
            one.version.to_string(),
            name,
            word(one).into(),
            at,
            cell(&visible(&one.author)),
            visible(&note).into_owned(),
        ]);
    }
    for file in files.iter().filter(|file| !begun.iter().any(|one| one.version == file.version)) {
        items.push(json!({ "version": file.version, "name": file.name, "state": "waiting" }));
        let name = cell(&visible(&file.name));
        rows.push(vec![file.version.to_string(), name, "waiting".into(), String::new(), String::new(), String::new()]);
    }
    session.out.answer(&json!({ "service": service, "migrations": items }), || match rows.is_empty() {
        true => format!("{service} has no migrations, and neither has {}", directory.display()),
        false => table(&["version", "name", "state", "since", "by", ""], rows),
    })
}

pub(super) async fn steer(session: &Session, service: &str, steer: Steer) -> Result<(), Failure> {
    session.out.written(migrations(session, service)?.steer(steer).await?)
}
