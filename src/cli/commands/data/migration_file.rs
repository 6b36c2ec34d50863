//! Migration files: `0001_users.yaml` is the migration with version 1 and the name `users`.

use std::path::{Path, PathBuf};

use meshstore_api::{
    limits,
    model::{
        digits::Digits,
        file_kind::FileKind,
        migration::{Migration, MigrationFile, MigrationState, NewMigration},
    },
};
use serde_json::value::RawValue;

use crate::{failure::Failure, input};

/// A migration file.
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) version: u64,
    pub(super) name: String,
    pub(super) migration: MigrationFile,
    /// Its JSON, with all digits of its numbers.
    json: String,
}

/// The version and name in a file name.
fn parse_file_name(path: &Path) -> Option<(u64, String)> {
    let stem = path.file_stem()?.to_str()?;
    let (version, name) = stem.split_once(['_', '-'])?;
    Some((version.parse().ok().filter(|version| *version > 0)?, name.to_owned()))
}

/// The migrations in a directory, in the order of their versions; none if it does not exist.
pub(super) fn read_all(directory: &Path) -> Result<Vec<File>, Failure> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(vec![]),
        Err(error) => return Err(Failure::usage(format!("cannot read {}: {error}", directory.display()))),
    };
    let mut files: Vec<File> = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if !path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml" || extension == "json") {
            continue;
        }
        let file_name = path.display().to_string();
        let Some((version, name)) = parse_file_name(&path) else {
            return Err(Failure::usage(format!("{file_name} is not a migration: name the file like NUMBER_NAME.yaml")));
        };
        if let Some(duplicate) = files.iter().find(|file| file.version == version) {
            return Err(Failure::usage(format!(
                "{file_name} and {} have the same number: renumber one of them",
                duplicate.path.display()
            )));
        }
        let text = input::file_text(&file_name, limits::VALUE_BYTES)?;
        let in_file = |failure: Failure| failure.in_file(&file_name);
        let migration: MigrationFile = input::deserialize(FileKind::Migration, &text).map_err(in_file)?;
        let raw: Box<RawValue> = input::deserialize(FileKind::Migration, &text).map_err(in_file)?;
        let mut digits = Digits::default();
        let json = digits.read::<MigrationFile>("migration", raw.get()).and_then(|file| digits.written(&file))?;
        files.push(File { path, version, name, migration, json });
    }
    files.sort_by_key(|file| file.version);
    Ok(files)
}

impl File {
    /// Builds the request that starts this migration. `after` is the preceding version.
    pub(super) fn to_new(&self, after: u64) -> NewMigration {
        NewMigration { version: self.version, name: self.name.clone(), after, text: self.json.clone() }
    }

    /// Prefixes the error of a rejected migration with its file name.
    pub(super) fn refused(&self, error: meshstore_api::Error) -> Failure {
        use meshstore_api::Error::{AlreadyExists, InvalidArgument, NotFound, Refused};
        match error {
            AlreadyExists { .. } | InvalidArgument { .. } | NotFound { .. } | Refused(_) => {
                Failure::WithMessage { message: format!("{}: {error}", self.path.display()), error }
            }
            error => Failure::Api(error),
        }
    }

    /// Whether the file has the same content as a migration that was started.
    pub(super) fn matches(&self, started: &Migration) -> bool {
        MigrationFile::is_same(&started.text, &self.json)
    }
}

/// The migrations that are not applied yet. Errors: `Refused` if the file of an applied one was changed or is missing,
/// or a new one has too low a number.
pub(super) fn pending(files: Vec<File>, started: &[Migration]) -> Result<Vec<File>, Failure> {
    let applied: Vec<&Migration> =
        started.iter().filter(|migration| migration.state == MigrationState::Applied).collect();
    for migration in &applied {
        match files.iter().find(|file| file.version == migration.version) {
            Some(file) if file.matches(migration) => {}
            Some(file) => {
                return Err(Failure::Api(meshstore_api::Error::Refused(format!(
                    "{} was changed after it was applied: restore it, and write a new migration for the change",
                    file.path.display()
                ))));
            }
            None => {
                return Err(Failure::Api(meshstore_api::Error::Refused(format!(
                    "migration {} ({}) is applied, but its file is missing",
                    migration.version, migration.name
                ))));
            }
        }
    }
    let last = applied.last().map_or(0, |migration| migration.version);
    if let Some(out_of_order) = files
        .iter()
        .find(|file| file.version < last && !applied.iter().any(|migration| migration.version == file.version))
    {
        return Err(Failure::Api(meshstore_api::Error::Refused(format!(
            "{} comes before migration {last}, which is already applied: give it a higher number",
            out_of_order.path.display()
        ))));
    }
    Ok(files.into_iter().filter(|file| file.version > last).collect())
}
