//! Migrations as files: `0001_users.yaml` is version 1, called `users`.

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
fn named(path: &Path) -> Option<(u64, String)> {
    let stem = path.file_stem()?.to_str()?;
    let (version, name) = stem.split_once(['_', '-'])?;
    Some((version.parse().ok().filter(|version| *version > 0)?, name.to_owned()))
}

/// The migrations in a directory, in the order of their versions; none if it does not exist.
pub(super) fn all(directory: &Path) -> Result<Vec<File>, Failure> {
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
        let shown = path.display().to_string();
        let Some((version, name)) = named(&path) else {
            return Err(Failure::usage(format!("{shown} is not a migration: name the file like NUMBER_NAME.yaml")));
        };
        if let Some(twin) = files.iter().find(|file| file.version == version) {
            return Err(Failure::usage(format!(
                "{shown} and {} have the same number: renumber one of them",
                twin.path.display()
            )));
        }
        let text = input::file_text(&shown, limits::VALUE_BYTES)?;
        let of_file = |failure: Failure| failure.of_file(&shown);
        let migration: MigrationFile = input::described(FileKind::Migration, &text).map_err(of_file)?;
        let written: Box<RawValue> = input::described(FileKind::Migration, &text).map_err(of_file)?;
        let mut digits = Digits::default();
        let json = digits.read::<MigrationFile>("migration", written.get()).and_then(|file| digits.written(&file))?;
        files.push(File { path, version, name, migration, json });
    }
    files.sort_by_key(|file| file.version);
    Ok(files)
}

impl File {
    /// The migration for the request; `after` is the version before it.
    pub(super) fn to_new(&self, after: u64) -> NewMigration {
        NewMigration { version: self.version, name: self.name.clone(), after, text: self.json.clone() }
    }

    /// The error of a migration that was refused, with the name of its file.
    pub(super) fn refused(&self, error: meshstore_api::Error) -> Failure {
        use meshstore_api::Error::{AlreadyExists, InvalidArgument, NotFound, Refused};
        match error {
            AlreadyExists { .. } | InvalidArgument { .. } | NotFound { .. } | Refused(_) => {
                Failure::Partly { said: format!("{}: {error}", self.path.display()), error }
            }
            error => Failure::Answer(error),
        }
    }

    /// Whether the file has the same content as a migration that was started.
    pub(super) fn says(&self, begun: &Migration) -> bool {
        MigrationFile::is_same(&begun.text, &self.json)
    }
}

/// The migrations that are not applied yet. Errors: `Refused` if the file of an applied one was changed or is missing,
/// or a new one has too low a number.
pub(super) fn pending(files: Vec<File>, begun: &[Migration]) -> Result<Vec<File>, Failure> {
    let applied: Vec<&Migration> = begun.iter().filter(|one| one.state == MigrationState::Applied).collect();
    for one in &applied {
        match files.iter().find(|file| file.version == one.version) {
            Some(file) if file.says(one) => {}
            Some(file) => {
                return Err(Failure::Answer(meshstore_api::Error::Refused(format!(
                    "{} was changed after it was applied: restore it, and write a new migration for the change",
                    file.path.display()
                ))));
            }
            None => {
                return Err(Failure::Answer(meshstore_api::Error::Refused(format!(
                    "migration {} ({}) is applied, but its file is missing",
                    one.version, one.name
                ))));
            }
        }
    }
    let last = applied.last().map_or(0, |one| one.version);
    if let Some(late) =
        files.iter().find(|file| file.version < last && !applied.iter().any(|one| one.version == file.version))
    {
        return Err(Failure::Answer(meshstore_api::Error::Refused(format!(
            "{} comes before migration {last}, which is already applied: give it a higher number",
            late.path.display()
        ))));
    }
    Ok(files.into_iter().filter(|file| file.version > last).collect())
}
