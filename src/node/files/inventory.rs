//! An inventory of the master key that each file in a data directory needs. It is read from the files themselves, so it
//! includes files that are pinned by a reader or left over from a crash.

use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use meshstore_api::error::Fault;
use meshstore_platform::{
    Disk,
    disk::OpenMode,
    encryption::{KeyId, Keyring},
};
use meshstore_store::encryption;

use crate::{LOG_DIR, STORAGE_DIR, identity};

/// The files that hold data.
const EXTENSIONS: [&str; 4] = [".log", ".run", ".base", ".map"];

pub(crate) struct Inventory {
    files: Vec<DataFile>,
    /// Directories with data that a repair or a recovery has set aside. Only an operator removes them.
    pub(crate) set_aside: Vec<String>,
}

struct DataFile {
    path: PathBuf,
    /// `None` if the file is not encrypted.
    key: Option<KeyId>,
    bytes: u64,
}

impl Inventory {
    pub(crate) fn take(disk: &dyn Disk, data_dir: &Path) -> Result<Self, Fault> {
        let mut files = Vec::new();
        for directory in [LOG_DIR, STORAGE_DIR].map(|name| data_dir.join(name)) {
            let names = if_present(disk.list(&directory), &directory)?.unwrap_or_default();
            for name in names.iter().filter(|name| EXTENSIONS.iter().any(|extension| name.ends_with(extension))) {
                let path = directory.join(name);
                let Some(file) = if_present(disk.open(&path, OpenMode::Read), &path)? else { continue };
                // The length is read first, since a new file is empty until it has its key header.
                let bytes = file.len().map_err(|error| Fault::io("looking into", &path, &error))?;
                files.push(DataFile { key: encryption::master_key_of(&*file, &path)?, path, bytes });
            }
        }
        let names = if_present(disk.list(data_dir), data_dir)?.unwrap_or_default();
        let set_aside = names.iter().filter(|name| identity::is_set_aside(name));
        Ok(Self { files, set_aside: set_aside.map(|name| data_dir.join(name).display().to_string()).collect() })
    }

    /// The total size of the files whose key matches `selects`, in bytes.
    pub(crate) fn bytes(&self, selects: impl Fn(Option<KeyId>) -> bool) -> u64 {
        self.files.iter().filter(|file| selects(file.key)).map(|file| file.bytes).sum()
    }

    /// The key of each encrypted file.
    pub(super) fn keys(&self) -> impl Iterator<Item = KeyId> {
        self.files.iter().filter_map(|file| file.key)
    }

    /// Checks that these keys open all files, and that a key which is used for the first time can be fetched again.
    pub(crate) fn check_keys(&self, keyring: Option<&Keyring>) -> Result<(), Fault> {
        for DataFile { path, key, .. } in &self.files {
            let required = key.map(|key| encryption::require_key(keyring, key, path)).transpose();
            required.map_err(|fault| fault.with_advice("nothing was changed"))?;
        }
        keyring.map_or(Ok(()), |keyring| self.check_first_use(keyring))
    }

    /// Checks that the key source returns the current key again, if no file uses that key yet.
    pub(super) fn check_first_use(&self, keyring: &Keyring) -> Result<(), Fault> {
        if let Some(current) = keyring.current()
            && self.bytes(|key| key == Some(current)) == 0
            && !keyring.read_again()?.ids().contains(&current)
        {
            return Err(Fault::new(format!(
                "{} gives another key each time, so no file could be opened again: it must fetch a key, not create one",
                keyring.source()
            )));
        }
        Ok(())
    }
}

/// Syncs the directories, so that deletions of files are durable.
pub(super) fn sync_removals(disk: &dyn Disk, data_dir: &Path) -> Result<(), Fault> {
    let sync = |directory: PathBuf| disk.sync_dir(&directory).map_err(|error| Fault::io("syncing", &directory, &error));
    [LOG_DIR, STORAGE_DIR].into_iter().try_for_each(|name| sync(data_dir.join(name)))
}

/// Maps `NotFound` to `None`, since a running node removes files at any time.
fn if_present<T>(result: io::Result<T>, path: &Path) -> Result<Option<T>, Fault> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| Fault::io("looking into", path, &error)),
    }
}

/// Checks that the disk's keyring can decrypt all files in a data directory, if the directory exists. Changes nothing.
pub fn check_keys(disk: &dyn Disk, data_dir: &Path) -> Result<(), Fault> {
    Inventory::take(disk, data_dir)?.check_keys(disk.keyring())
}
