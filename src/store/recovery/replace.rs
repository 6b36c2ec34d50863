//! Makes a complete new storage directory beside one that cannot be used, and then puts it in its place.
//!
//! The new base is written under `DIRECTORY.new`, synced, read back completely and named by a manifest. Then the old directory is
//! renamed to `DIRECTORY.damaged-N`, and the new one takes its name. A crash before the renames leaves the old directory as it
//! was. A crash between them leaves no directory; the next start then finds that the log begins after the state, and repeats the
//! replacement. Only unfinished replacements are deleted: a directory that was set aside stays until a person removes it.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use meshstore_api::error::Fault;
use meshstore_platform::{
    Environment,
    disk::{Disk, File, sync_parent},
};

use crate::{
    checkpoint::Checkpoint,
    encryption,
    files::{
        file_name,
        format::{FileKind, Writer},
        manifest::{Manifest, ManifestEntry},
    },
    index::engine::Pair,
    integrity::Auditor,
    snapshot::receive::{ReceiveError, verify},
};

/// The number of the only file in a new directory.
const BASE_NUMBER: u64 = 1;

/// A storage directory that is being written, under a temporary name.
pub struct Replacement {
    disk: Arc<dyn Disk>,
    auditor: Arc<dyn Auditor>,
    directory: PathBuf,
    new: PathBuf,
    cluster: u128,
    file: Option<Box<dyn File>>,
    length: u64,
}

/// A storage directory that is complete, but not in its place yet.
pub struct Prepared {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    new: PathBuf,
    checkpoint: Checkpoint,
    pairs: u64,
}

impl Replacement {
    /// Begins to replace the storage in `directory`. An unfinished earlier attempt is removed.
    pub fn begin(
        environment: &Environment,
        directory: &Path,
        cluster: u128,
        auditor: Arc<dyn Auditor>,
    ) -> Result<Self, Fault> {
        let disk = Arc::clone(&environment.disk);
        let new = directory.with_extension("new");
        let create = || {
            if disk.exists(&new)? {
                disk.remove_dir_all(&new)?;
            }
            disk.create_dir_all(&new)
        };
        create().map_err(|error| Fault::io("making", &new, &error))?;
        Ok(Self { disk, auditor, directory: directory.to_owned(), new, cluster, file: None, length: 0 })
    }

    fn base(&self) -> PathBuf {
        self.new.join(file_name(BASE_NUMBER, FileKind::Base))
    }

    /// Appends the next bytes of a received base. Writes to disk: do not call this from an async task.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        let path = self.base();
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(encryption::create(&*self.disk, &path)?),
        };
        file.write_all_at(bytes, self.length).map_err(|error| Fault::io("writing", &path, &error))?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Writes a base with these pairs, instead of a received one. They must be in order and without deletions.
    pub fn write(
        mut self,
        checkpoint: &Checkpoint,
        pairs: impl IntoIterator<Item = Result<Pair, Fault>>,
    ) -> Result<Prepared, ReceiveError> {
        let mut writer = Writer::create(&self.disk, &self.base(), FileKind::Base, self.cluster, checkpoint)?;
        for pair in pairs {
            let (key, value) = pair?;
            writer.push(&key, value.as_deref())?;
        }
        let (length, guard) = writer.finish()?;
        guard.keep();
        self.length = length;
        self.complete()
    }

    /// Ends a received base: syncs it and reads all of it back.
    ///
    /// Errors: `Refused` if it is no complete, undamaged base of this cluster.
    pub fn finish(mut self) -> Result<Prepared, ReceiveError> {
        if let Some(file) = self.file.take() {
            file.sync().map_err(|error| Fault::io("syncing", &self.base(), &error))?;
        }
        self.complete()
    }

    fn complete(self) -> Result<Prepared, ReceiveError> {
        let Self { ref disk, ref auditor, cluster, length, .. } = self;
        let (checkpoint, map) = verify(disk, &self.base(), cluster, &**auditor)?;
        map.save(&**disk, &self.base())?;
        let base = Some(ManifestEntry::new(BASE_NUMBER, length));
        // Writing the manifest also syncs the directory, and with it the name of the base.
        Manifest { cluster, next_number: BASE_NUMBER + 1, base, ..Manifest::default() }.write(disk, &self.new)?;
        let Self { disk, directory, new, .. } = self;
        Ok(Prepared { disk, directory, new, checkpoint, pairs: map.pairs() })
    }
}

impl Prepared {
    /// The checkpoint whose state it holds.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// How many pairs it holds.
    pub fn pairs(&self) -> u64 {
        self.pairs
    }

    /// Moves the directory into its place. Returns the new path of the old directory, if there was one.
    pub fn put_in_place(self) -> Result<Option<PathBuf>, Fault> {
        let Self { disk, directory, new, .. } = self;
        let aside = set_aside(&*disk, &directory)?;
        disk.rename(&new, &directory).map_err(|error| Fault::io("putting in place", &new, &error))?;
        sync_parent(&*disk, &directory)?;
        Ok(aside)
    }
}

/// Renames a directory durably to an unused name, `NAME.damaged-N`. Returns that path; `None` if there is no such directory.
pub fn set_aside(disk: &dyn Disk, directory: &Path) -> Result<Option<PathBuf>, Fault> {
    let failed = |error| Fault::io("setting aside", directory, &error);
    if !disk.exists(directory).map_err(failed)? {
        return Ok(None);
    }
    for number in 1..u32::MAX {
        let aside = directory.with_extension(format!("damaged-{number}"));
        if !disk.exists(&aside).map_err(failed)? {
            disk.rename(directory, &aside).map_err(failed)?;
            sync_parent(disk, directory)?;
            return Ok(Some(aside));
        }
    }
    Err(Fault::new(format!("no free name is left to which {} could be moved", directory.display())))
}
