//! Conversions of migrations.

use super::v1;
use crate::{
    Error, Result,
    model::migration::{Migration, MigrationState, NewMigration, Planned, Progress, Steer},
};

impl From<Steer> for v1::MigrationSteer {
    fn from(steer: Steer) -> Self {
        match steer {
            Steer::Pause => Self::Pause,
            Steer::Resume => Self::Resume,
            Steer::Cancel => Self::Cancel,
        }
    }
}

impl v1::SteerMigrationRequest {
    /// The action in the request. Errors: `InvalidArgument` if it is missing.
    pub fn wanted(&self) -> Result<Steer> {
        match self.steer() {
            v1::MigrationSteer::Pause => Ok(Steer::Pause),
            v1::MigrationSteer::Resume => Ok(Steer::Resume),
            v1::MigrationSteer::Cancel => Ok(Steer::Cancel),
            v1::MigrationSteer::Unspecified => {
                Err(Error::invalid("steer", self.steer.to_string(), "must be pause, resume or cancel"))
            }
        }
    }
}

impl From<v1::BeginMigrationRequest> for NewMigration {
    fn from(request: v1::BeginMigrationRequest) -> Self {
        let v1::BeginMigrationRequest { version, name, after, migration: text, .. } = request;
        Self { version, name, after, text }
    }
}

impl From<Planned> for v1::PlannedChange {
    fn from(Planned { change, breaking }: Planned) -> Self {
        Self { change, breaking }
    }
}

impl From<v1::PlannedChange> for Planned {
    fn from(v1::PlannedChange { change, breaking }: v1::PlannedChange) -> Self {
        Self { change, breaking }
    }
}

impl From<Progress> for v1::MigrationProgress {
    fn from(Progress { collection, done, documents }: Progress) -> Self {
        Self { collection, done, documents }
    }
}

impl From<v1::MigrationProgress> for Progress {
    fn from(v1::MigrationProgress { collection, done, documents }: v1::MigrationProgress) -> Self {
        Self { collection, done, documents }
    }
}

impl From<Migration> for v1::Migration {
    fn from(migration: Migration) -> Self {
        let Migration { version, name, text, author, state, back, failed, begun_at_ms, changed_at_ms, work } =
            migration;
        let state = match state {
            MigrationState::Running => v1::MigrationState::Running,
            MigrationState::Paused => v1::MigrationState::Paused,
            MigrationState::Applied => v1::MigrationState::Applied,
            MigrationState::Withdrawn => v1::MigrationState::Withdrawn,
        };
        let work = work.into_iter().map(Into::into).collect();
        let migration_json = text;
        let state = state.into();
        Self { version, name, migration_json, author, state, back, failed, begun_at_ms, changed_at_ms, work }
    }
}

impl TryFrom<v1::Migration> for Migration {
    type Error = Error;

    fn try_from(sent: v1::Migration) -> Result<Self> {
        let state = match sent.state() {
            v1::MigrationState::Running => MigrationState::Running,
            v1::MigrationState::Paused => MigrationState::Paused,
            v1::MigrationState::Applied => MigrationState::Applied,
            v1::MigrationState::Withdrawn => MigrationState::Withdrawn,
            v1::MigrationState::Unspecified => {
                return Err(Error::Unexpected(format!("a migration has the unknown state {}", sent.state)));
            }
        };
        let v1::Migration { version, name, migration_json: text, author, back, failed, .. } = sent;
        let begun_at_ms = sent.begun_at_ms;
        let changed_at_ms = sent.changed_at_ms;
        let work = sent.work.into_iter().map(Into::into).collect();
        Ok(Self { version, name, text, author, state, back, failed, begun_at_ms, changed_at_ms, work })
    }
}

impl From<(v1::ReadHeader, (Vec<Migration>, bool))> for v1::ListMigrationsResponse {
    fn from((header, (migrations, more)): (v1::ReadHeader, (Vec<Migration>, bool))) -> Self {
        Self { header: Some(header), migrations: migrations.into_iter().map(Into::into).collect(), more }
    }
}
