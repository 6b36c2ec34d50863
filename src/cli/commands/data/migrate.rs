//! `meshstore data migrate`, `rollback`, `status`, `pause`, `resume` and `cancel`.

use std::path::Path;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use meshstore_api::model::{
    json::parsed,
    migration::{Change, Down, Migration, MigrationFile, MigrationState, Planned, Steer},
};
use meshstore_client::{Broker, Migrations};
use meshstore_domain::documents::migration::losses::Forecast;
use serde_json::{Value, json};

use super::{
    losses::{self, Loss},
    migration_file, migrations,
};
use crate::{
    failure::Failure,
    output::{cell, table, time},
    session::Session,
};

/// The options that `migrate` and `rollback` share.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct Mode {
    /// Show what would be done, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Go ahead even if documents or values are destroyed, or rules of a schema are removed
    #[arg(long)]
    confirm: bool,
}

/// The changes of one migration or rollback, as far as they matter for a forecast of its losses.
struct Step<'s> {
    service: &'s str,
    title: String,
    changes: &'s [Change],
    down: Option<&'s Down>,
}

impl Step<'_> {
    async fn losses(&self, broker: &Broker, forecast: &mut Forecast) -> Result<Vec<Loss>, Failure> {
        let existing = broker.all_collections(self.service).await?;
        let removals = losses::removed_rules(forecast, self.changes, &existing)?;
        let mut all = losses::count(broker, &self.title, forecast.risks(self.changes, self.down)).await;
        all.extend(removals.into_iter().map(|message| Loss::of_rules(&self.title, message)));
        Ok(all)
    }
}

impl Mode {
    fn refuses_losses(self) -> bool {
        !self.dry_run && !self.confirm
    }

    /// Checks a run of several steps before the first begins, so that it does not stop halfway. Errors: `Unmet`.
    async fn check_all(self, broker: &Broker, steps: &[Step<'_>]) -> Result<(), Failure> {
        if !self.refuses_losses() || steps.len() < 2 {
            return Ok(());
        }
        let mut forecast = Forecast::default();
        let mut all = Vec::new();
        for step in steps {
            all.extend(step.losses(broker, &mut forecast).await?);
        }
        losses::check_none_destroys(&all)
    }

    /// Reports the losses of the next step. They are counted anew, since documents are written while earlier steps run.
    /// `forecast` has the earlier steps of a dry run. Errors: `Unmet` if data or rules would be lost without `--confirm`.
    async fn check_next(
        self,
        session: &Session,
        broker: &Broker,
        step: &Step<'_>,
        forecast: &mut Forecast,
    ) -> Result<Vec<Loss>, Failure> {
        if !self.dry_run {
            *forecast = Forecast::default();
        }
        let losses = step.losses(broker, forecast).await?;
        if self.refuses_losses() {
            losses::check_none_destroys(&losses)?;
        }
        losses::warn(session, &losses);
        Ok(losses)
    }
}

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
    let mut text = format!("{verb} {} {}", summary.version, summary.name);
    if summary.documents > 0 {
        text.push_str(&format!(" ({} documents)", summary.documents));
    }
    for Planned { change, breaking } in &summary.changes {
        let mark = if *breaking { "  (breaking)" } else { "" };
        text.push_str(&format!("\n  {change}{mark}"));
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
    mode: Mode,
) -> Result<(), Failure> {
    let dry_run = mode.dry_run;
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
    let steps: Vec<Step<'_>> = pending
        .iter()
        .map(|file| Step {
            service,
            title: format!("migration {}", file.version),
            changes: &file.migration.up,
            down: Some(&file.migration.down),
        })
        .collect();
    mode.check_all(&broker, &steps).await?;
    for (file, step) in pending.iter().zip(&steps) {
        let losses = mode.check_next(session, &broker, step, &mut forecast).await?;
        if let Down::Never(_) = file.migration.down {
            session.out.note(&format!("warning: {} is irreversible", step.title));
        }
        let changes = match dry_run && !summaries.is_empty() {
            // Its changes depend on the result of the migrations before it, which a dry run does not have.
            true => vec![],
            false => migrations.begin(file.to_new(after), dry_run).await.map_err(|error| file.refused(error))?,
        };
        let documents = if dry_run { 0 } else { wait_for_completion(&migrations, file.version, false).await? };
        after = file.version;
        let summary = Summary { version: file.version, name: file.name.clone(), changes, documents, losses };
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
                false => format!(", and there is no directory {}", directory.display()),
            };
            session.out.line(&format!("nothing to do: {service} is at version {after}{missing}"))
        }
        (false, false) => Ok(()),
    }
}

pub(super) async fn down(session: &Session, service: &str, to: Option<u64>, mode: Mode) -> Result<(), Failure> {
    let dry_run = mode.dry_run;
    let migrations = migrations(session, service)?;
    let mut applied = migrations.all().await?;
    applied.retain(|migration| migration.state == MigrationState::Applied);
    let previous_version = applied.iter().rev().nth(1).map_or(0, |migration| migration.version);
    let target_version = to.unwrap_or(previous_version);
    let mut summaries = Vec::new();
    let broker = session.plain_client()?.broker(service);
    let mut forecast = Forecast::default();
    applied.retain(|migration| migration.version > target_version);
    applied.reverse();
    let undoing = applied.iter().map(undoing_changes).collect::<Result<Vec<_>, _>>()?;
    let steps: Vec<Step<'_>> = applied
        .iter()
        .zip(&undoing)
        .map(|(migration, changes)| Step {
            service,
            title: format!("undoing migration {}", migration.version),
            changes,
            down: None,
        })
        .collect();
    mode.check_all(&broker, &steps).await?;
    for (Migration { version, name, .. }, step) in applied.into_iter().zip(&steps) {
        let losses = mode.check_next(session, &broker, step, &mut forecast).await?;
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

/// The changes that undo a migration. Errors: `Unmet` if it is irreversible.
fn undoing_changes(migration: &Migration) -> Result<Vec<Change>, Failure> {
    let MigrationFile { down, .. } = parsed("migration", &migration.text)?;
    match down {
        Down::Changes(changes) => Ok(changes),
        Down::Never(_) => Err(Failure::Unmet(format!(
            "migration {} is irreversible, so nothing was undone: restore a backup, or write a new migration",
            migration.version
        ))),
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
        let name = cell(&migration.name);
        let at = time(migration.changed_at_ms);
        rows.push(vec![
            migration.version.to_string(),
            name,
            state_name(migration).into(),
            at,
            cell(&migration.author),
            note,
        ]);
    }
    for file in files.iter().filter(|file| !started.iter().any(|migration| migration.version == file.version)) {
        items.push(json!({ "version": file.version, "name": file.name, "state": "waiting" }));
        let name = cell(&file.name);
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
