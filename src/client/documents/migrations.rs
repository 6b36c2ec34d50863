//! The migrations of a service's collections.

use std::time::Duration;

use meshstore_api::{
    Error, Result,
    model::migration::{Migration, MigrationState, NewMigration, Planned, Steer},
    proto::v1,
};

use crate::{Client, Written};

/// How often [`Migrations::wait`] polls for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The migrations of a service; see [`Client::migrations`].
#[derive(Clone, Debug)]
pub struct Migrations {
    client: Client,
    service: String,
}

impl Migrations {
    pub(crate) fn new(client: Client, service: String) -> Self {
        Self { client, service }
    }

    /// Starts a migration, and returns the changes that it makes; none if it is already in effect. With `dry_run` nothing is
    /// changed. If documents have to be checked, the migration continues in the background; see [`wait`](Self::wait).
    ///
    /// Errors: `InvalidArgument`; `Refused` if another migration is running, an earlier one is missing, this one was edited
    /// after it had been applied, or its changes are not possible.
    pub async fn begin(&self, new: NewMigration, dry_run: bool) -> Result<Vec<Planned>> {
        let NewMigration { version, name, after, text: migration } = new;
        let service = self.service.clone();
        let request = v1::BeginMigrationRequest { attempt: None, service, version, name, after, migration, dry_run };
        Ok(self.client.execute(request).await?.changes.into_iter().map(Into::into).collect())
    }

    /// Starts to undo a migration, which must be the latest one in effect.
    ///
    /// Errors: as for [`begin`](Self::begin).
    pub async fn undo(&self, version: u64, dry_run: bool) -> Result<Vec<Planned>> {
        let request = v1::UndoMigrationRequest { attempt: None, service: self.service.clone(), version, dry_run };
        Ok(self.client.execute(request).await?.changes.into_iter().map(Into::into).collect())
    }

    /// Pauses, resumes or cancels the running migration.
    ///
    /// Errors: `Refused` if none is running.
    pub async fn steer(&self, steer: Steer) -> Result<Written> {
        let steer = v1::MigrationSteer::from(steer).into();
        self.client.write(v1::SteerMigrationRequest { attempt: None, service: self.service.clone(), steer }).await
    }

    /// All migrations that were started, in the order of their versions.
    pub async fn all(&self) -> Result<Vec<Migration>> {
        let mut all: Vec<Migration> = Vec::new();
        loop {
            let after_version = all.last().map_or(0, |last| last.version);
            let request =
                v1::ListMigrationsRequest { read: None, service: self.service.clone(), behind: after_version };
            let v1::ListMigrationsResponse { migrations, more, .. } = self.client.read(request).await?;
            for migration in migrations {
                all.push(migration.try_into()?);
            }
            if !more {
                return Ok(all);
            }
        }
    }

    /// Waits until a migration is complete, cancelled or paused. `progress` is called with its current state. Unless it is
    /// paused, the next migration can then start.
    ///
    /// Errors: `NotFound` if it was never started; others as for any read.
    pub async fn wait(&self, version: u64, mut progress: impl FnMut(&Migration)) -> Result<Migration> {
        loop {
            let request = v1::ListMigrationsRequest {
                read: None,
                service: self.service.clone(),
                behind: version.saturating_sub(1),
            };
            let found =
                self.client.read(request).await?.migrations.into_iter().find(|migration| migration.version == version);
            let missing = || Error::NotFound {
                kind: meshstore_api::model::kind::MIGRATION,
                name: format!("{version} of {}", self.service),
            };
            let migration: Migration = found.ok_or_else(missing)?.try_into()?;
            progress(&migration);
            // After a migration has taken effect, references that are no longer needed may still have to be removed from
            // documents.
            let is_busy = migration.state == MigrationState::Running || !migration.work.is_empty();
            if !is_busy || migration.state == MigrationState::Paused {
                return Ok(migration);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
