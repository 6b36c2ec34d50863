//! Conversions of migrations.

use super::{list, v1};
use crate::{
    Error, Result,
    model::migration::{Migration, MigrationState, NewMigration, Planned, Progress, Steer},
};

convert_enum!(Steer <=> v1::MigrationSteer { Pause, Resume, Cancel });

impl v1::SteerMigrationRequest {
    /// The action in the request. Errors: `InvalidArgument` if it is missing.
    pub fn action(&self) -> Result<Steer> {
        Steer::from_wire(self.steer)
            .ok_or_else(|| Error::invalid("steer", self.steer.to_string(), "must be pause, resume or cancel"))
    }
}

impl From<v1::BeginMigrationRequest> for NewMigration {
    fn from(request: v1::BeginMigrationRequest) -> Self {
        let v1::BeginMigrationRequest { version, name, after, migration: text, .. } = request;
        Self { version, name, after, text }
    }
}

convert_struct!(Planned <=> PlannedChange { change, breaking });
convert_enum!(MigrationState <=> v1::MigrationState { Running, Paused, Applied, Withdrawn });
convert_struct!(Progress <=> MigrationProgress { collection, done, documents });

try_convert_struct!(Migration <=> Migration {
    version, name, text = migration_json, author, state via state_number, back, failed, begun_at_ms, changed_at_ms,
    work via list,
});

read_response!(ListMigrationsResponse, (Vec<Migration>, bool), |(migrations, more)| Self {
    migrations: list::convert(migrations),
    more
});

/// The state of a migration in a response.
mod state_number {
    use super::{Error, MigrationState, Result, v1};

    pub(super) fn convert(value: MigrationState) -> i32 {
        v1::MigrationState::from(value).into()
    }

    pub(super) fn try_convert(_field: &str, value: i32) -> Result<MigrationState> {
        MigrationState::from_wire(value)
            .ok_or_else(|| Error::Unexpected(format!("a migration has the unknown state {value}")))
    }
}
