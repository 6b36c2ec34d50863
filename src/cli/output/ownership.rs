//! Changes the owner (chown) of the files that root writes into a data directory to the owner of that directory.
//!
//! Operators restore with `sudo`, but the node runs as a dedicated user, who could not open root's files. If the data
//! directory does not exist yet, the owner of its nearest existing ancestor is used.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{MetadataExt, lchown},
    path::{Path, PathBuf},
};

use super::{Output, atomic_file::file_error};
use crate::failure::Failure;

/// The owner of a data directory, as found before anything is written.
pub(crate) struct Owner {
    uid: u32,
    gid: u32,
    /// The data directory.
    data: PathBuf,
    /// The outermost directory in its path that does not exist yet.
    first_missing_dir: Option<PathBuf>,
    /// The entries of the data directory before the command ran.
    entries_before: BTreeSet<PathBuf>,
}

impl Owner {
    pub(crate) fn of(data: &Path) -> Result<Self, Failure> {
        let inspect = || {
            let data = std::path::absolute(data)?;
            let metadata = fs::metadata(nearest_existing(&data)?)?;
            let first_missing_dir = data.ancestors().take_while(|path| !path.exists()).last().map(Path::to_owned);
            let entries_before = if data.is_dir() { entries(&data)? } else { BTreeSet::new() };
            Ok(Self { uid: metadata.uid(), gid: metadata.gid(), data, first_missing_dir, entries_before })
        };
        inspect().map_err(|error: io::Error| file_error(&error, data))
    }

    /// When run as root, changes the owner of the files that the command wrote. Passes the command's result through.
    pub(crate) fn chown_after<T>(&self, out: &Output, result: Result<T, Failure>) -> Result<T, Failure> {
        if !rustix::process::geteuid().is_root() || self.uid == 0 {
            return result;
        }
        let chowned = self.chown_written(result.is_ok());
        let value = result?;
        let Self { uid, gid, .. } = self;
        let data = self.data.display();
        chowned.map_err(|error| {
            Failure::Failed(format!(
                "{data} is complete, but belongs to root: {error}; run `chown -R {uid}:{gid} {data}`"
            ))
        })?;
        out.note(&format!("The files in {data} belong to user {uid}, who owns the directory."));
        Ok(value)
    }

    fn chown_written(&self, has_succeeded: bool) -> io::Result<()> {
        if let Some(created) = &self.first_missing_dir {
            return self.chown_tree(created);
        }
        // A failed command leaves its lock file. It may also have refused a directory that is not a node's, whose files must
        // stay as they are.
        let is_written_by_us = |path: &&PathBuf| {
            if has_succeeded { !path.ends_with("lost+found") } else { !self.entries_before.contains(*path) }
        };
        entries(&self.data)?.iter().filter(is_written_by_us).try_for_each(|path| self.chown_tree(path))
    }

    /// Recursively changes the owner of root's files, without following links. A directory is changed after its content,
    /// so that the new owner cannot modify it during the walk.
    fn chown_tree(&self, path: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        if metadata.uid() != 0 {
            return Ok(());
        }
        if metadata.is_dir() {
            entries(path)?.iter().try_for_each(|inner| self.chown_tree(inner))?;
        }
        lchown(path, Some(self.uid), Some(self.gid))
    }
}

fn entries(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// The directory if it exists, or else its nearest existing ancestor.
pub(crate) fn nearest_existing(directory: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(directory)?;
    absolute
        .ancestors()
        .find(|ancestor| ancestor.exists())
        .map(Path::to_owned)
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}
