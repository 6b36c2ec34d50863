//! The backup that a command reads: from a file, a backup location or a pipe.

use std::{
    fs::{
        File, {self},
    },
    io::{
        IsTerminal, Read, {self},
    },
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use clap::Args;
use meshstore_node::backup::BackupFile;
use meshstore_platform::{Environment, disk::OpenMode};
use meshstore_server::backup::{
    BackupSource, Key, {self},
};

use super::read_progress;
use crate::{
    failure::Failure,
    input::{
        pipe::{
            STANDARD_INPUT, {self},
        },
        {self},
    },
};

#[derive(Args, Debug)]
pub(crate) struct SourceArgs {
    /// Backup to read: a file, - for standard input, LOCATION/NAME.backup, or LOCATION for the newest one in it
    backup: String,
    /// Cluster whose newest backup to read, if the location has backups of several: its ID, as `backup list` shows it
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    cluster: Option<String>,
    /// File with a private key (from `age-keygen`) to decrypt the backup
    #[arg(long, value_name = "FILE")]
    pub(super) identity: Option<PathBuf>,
}

impl SourceArgs {
    /// Locates the backup. A pipe is returned as [`BackupSource::File`].
    pub(super) async fn find(&self, environment: &Environment) -> Result<BackupSource, Failure> {
        // `-` means standard input, even if a directory has that name.
        if pipe::is_dash(&self.backup) && self.cluster.is_none() {
            return Ok(BackupSource::File(self.backup.clone().into()));
        }
        Ok(backup::find(&environment.disk, &self.backup, self.cluster.as_deref()).await?)
    }

    /// Locates and opens the backup. A piped backup is first copied to a temporary file in `temp_dir`.
    pub(super) async fn open(&self, environment: &Environment, temp_dir: &Path) -> Result<BackupFile, Failure> {
        self.open_found(environment, &self.find(environment).await?, temp_dir)
    }

    /// Opens a backup that [`Self::find`] has located.
    pub(super) fn open_found(
        &self,
        environment: &Environment,
        source: &BackupSource,
        temp_dir: &Path,
    ) -> Result<BackupFile, Failure> {
        let key = self.identity.as_deref().map(private_key).transpose()?;
        let Some(mut pipe) = self.pipe()? else {
            return Ok(source.open(&environment.disk, key.as_ref(), read_progress())?);
        };
        let name = input::name(&self.backup);
        // A pipe cannot be read directly: validation needs the backup's length, and decryption seeks to its end.
        let mut copy = || {
            let temporary = tempfile::NamedTempFile::new_in(temp_dir)?;
            let file = environment.disk.open(temporary.path(), OpenMode::Read)?;
            // `into_file` unlinks the file before anything is written, so it is cleaned up however the command exits.
            io::copy(&mut pipe, &mut temporary.into_file())?;
            Ok(file)
        };
        let file = copy().map_err(|error: io::Error| {
            Failure::Failed(format!("cannot copy {name} to a temporary file in {}: {error}", temp_dir.display()))
        })?;
        if file.is_empty()? {
            return Err(Failure::Failed(format!("{name} is empty, so it is no backup")));
        }
        Ok(backup::open(file, name.into(), key.as_ref(), read_progress())?)
    }

    /// The pipe that the backup comes from, if any: standard input, or a named pipe, such as `<(...)` of a shell.
    fn pipe(&self) -> Result<Option<Box<dyn Read>>, Failure> {
        if pipe::is_dash(&self.backup) {
            if io::stdin().is_terminal() {
                return Err(Failure::usage("standard input is a terminal: pipe a backup in, or name a file"));
            }
            return Ok(Some(Box::new(io::stdin().lock())));
        }
        match fs::metadata(&self.backup) {
            Ok(metadata) if metadata.file_type().is_fifo() => Ok(Some(Box::new(File::open(&self.backup)?))),
            _ => Ok(None),
        }
    }
}

/// The private keys in the file of `--identity`; `-` is standard input.
pub(crate) fn private_key(path: &Path) -> Result<Key, Failure> {
    if pipe::is_dash(path) {
        return Ok(Key::parse(&pipe::settings()?, Path::new(STANDARD_INPUT))?);
    }
    Ok(Key::read(&Environment::real().disk, path)?)
}

fn cluster_id(text: &str) -> Result<String, &'static str> {
    if (8..=32).contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err("write the ID of a cluster, or its first 8 hex digits, as `meshstore backup list` shows them")
}
