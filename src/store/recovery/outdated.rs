//! Lets a snapshot replace the files of a store on a disk that has no space for both.
//!
//! A running store cannot give up its files. It leaves a mark, an empty file whose name has the log index of the snapshot, and the
//! node restarts. At startup the node decides whether the files may be deleted.

use std::path::{Path, PathBuf};

use meshstore_api::error::Fault;
use meshstore_platform::disk::{Disk, OpenMode, sync_parent};

use super::replace::temporary_path;

const MARK_PREFIX: &str = "outdated-by-";

/// The mark in a store's directory that says that a snapshot did not fit next to its files.
pub struct Outdated {
    directory: PathBuf,
    /// The log index that the snapshot reaches.
    pub snapshot_index: u64,
}

impl Outdated {
    pub(crate) fn mark(disk: &dyn Disk, directory: &Path, snapshot_index: u64) -> Result<(), Fault> {
        let path = Self { directory: directory.to_owned(), snapshot_index }.path();
        // Not synced: if the mark is lost, the next snapshot also runs out of space and sets it again.
        disk.open(&path, OpenMode::Create).map(drop).map_err(|error| Fault::io("creating", &path, &error))
    }

    /// The mark of a store that is not open, if it has one.
    pub fn find(disk: &dyn Disk, directory: &Path) -> Result<Option<Self>, Fault> {
        let failed = |error| Fault::io("looking into", directory, &error);
        if !disk.exists(directory).map_err(failed)? {
            return Ok(None);
        }
        let names = disk.list(directory).map_err(failed)?;
        let index = names.iter().find_map(|name| name.strip_prefix(MARK_PREFIX)?.parse().ok());
        Ok(index.map(|snapshot_index| Self { directory: directory.to_owned(), snapshot_index }))
    }

    /// Removes the mark, and keeps the store.
    pub fn dismiss(self, disk: &dyn Disk) -> Result<(), Fault> {
        disk.remove_file(&self.path()).map_err(|error| Fault::io("removing", &self.path(), &error))
    }

    /// Deletes the store. A crash leaves either the whole store, or only a temporary directory that the next
    /// [`Replacement`](crate::Replacement) removes.
    pub fn delete_store(self, disk: &dyn Disk) -> Result<(), Fault> {
        let failed = |error| Fault::io("removing", &self.directory, &error);
        let temporary = temporary_path(&self.directory);
        if disk.exists(&temporary).map_err(failed)? {
            disk.remove_dir_all(&temporary).map_err(failed)?;
        }
        disk.rename(&self.directory, &temporary).map_err(failed)?;
        sync_parent(disk, &self.directory)?;
        disk.remove_dir_all(&temporary).map_err(failed)
    }

    fn path(&self) -> PathBuf {
        self.directory.join(format!("{MARK_PREFIX}{}", self.snapshot_index))
    }
}
