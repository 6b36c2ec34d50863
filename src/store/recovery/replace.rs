//! Makes a complete new storage directory next to one that cannot be used, and then swaps it in.
//!
//! The new base is written under `DIRECTORY.new`, synced, read back completely and named by a manifest. Then the old
//! directory is renamed to `DIRECTORY.damaged-N`, and the new one takes its name. A crash before the renames leaves the
//! old directory as it was. A crash between them leaves no directory; the next start then finds that the log begins
//! after the state, and repeats the replacement. Only unfinished replacements are deleted: a directory that was set
//! aside stays until an operator removes it.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use meshstore_api::error::Fault;
use meshstore_platform::{
    Environment,
    disk::{Disk, sync_parent},
};

use crate::{
    Options,
    checkpoint::Checkpoint,
    files::{
        format::FileKind,
        manifest::{Manifest, ManifestEntry},
        parts::{Destination, NewPart, PartWriter, part_bytes},
    },
    index::engine::Pair,
    integrity::Auditor,
    snapshot::{
        receive::ReceiveError,
        unpack::{Unpacker, verify},
    },
};

/// A storage directory that is being written, under a temporary name.
pub struct Replacement {
    auditor: Arc<dyn Auditor>,
    directory: PathBuf,
    new: Destination,
    part_bytes: u64,
    unpacker: Box<Unpacker>,
}

/// A storage directory that is complete, but not in place yet.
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
        let new = temporary_path(directory);
        let create = || {
            if disk.exists(&new)? {
                disk.remove_dir_all(&new)?;
            }
            disk.create_dir_all(&new)
        };
        create().map_err(|error| Fault::io("making", &new, &error))?;
        let part_bytes = part_bytes(Options::new(directory, cluster).flush_bytes, 0);
        let new = Destination { disk, directory: new, cluster, next_number: Arc::new(AtomicU64::new(1)) };
        let unpacker = Box::new(Unpacker::new(new.clone(), part_bytes));
        Ok(Self { auditor, directory: directory.to_owned(), new, part_bytes, unpacker })
    }

    /// Appends the next bytes of a received base. Writes to disk: do not call this from an async task.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.unpacker.push(bytes)
    }

    /// Writes a base with these pairs, instead of a received one. They must be in order and without deletions.
    pub fn write(
        self,
        checkpoint: &Checkpoint,
        pairs: impl IntoIterator<Item = Result<Pair, Fault>>,
    ) -> Result<Prepared, ReceiveError> {
        let mut writer =
            PartWriter::new(self.new.clone(), Arc::new(checkpoint.clone()), FileKind::Base, self.part_bytes);
        for pair in pairs {
            let (key, value) = pair?;
            writer.push(&key, &value.ok_or_else(|| ReceiveError::Refused("a base holds a deletion".into()))?)?;
        }
        let parts = writer.finish_with_checkpoint()?;
        verify(&self.new, &parts, checkpoint, &*self.auditor)?;
        Ok(Prepared::commit(self.directory, self.new, checkpoint.clone(), &parts)?)
    }

    /// Finishes a received base: syncs it and reads all of it back.
    ///
    /// Errors: `Refused` if it is not a complete, undamaged base of this cluster.
    pub fn finish(self) -> Result<Prepared, ReceiveError> {
        let (checkpoint, parts) = self.unpacker.finish(&*self.auditor)?;
        Ok(Prepared::commit(self.directory, self.new, checkpoint, &parts)?)
    }
}

impl Prepared {
    /// Completes the new directory with the maps and the manifest of its verified parts.
    fn commit(directory: PathBuf, new: Destination, checkpoint: Checkpoint, parts: &[NewPart]) -> Result<Self, Fault> {
        let Destination { disk, directory: new, cluster, next_number } = new;
        for part in parts {
            part.file.map.save(&*disk, part.path())?;
            part.file.guard.keep();
        }
        let mut listed = parts.iter().map(|part| ManifestEntry::new(part.number, part.file.bytes));
        let base = listed.next();
        let next_number = next_number.load(Ordering::Relaxed);
        Manifest { cluster, next_number, base, runs: listed.collect(), ..Manifest::default() }.write(&disk, &new)?;
        let pairs = parts.iter().map(|part| part.file.map.pairs()).sum();
        Ok(Self { disk, directory, new, checkpoint, pairs })
    }

    /// The checkpoint whose state it holds.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// How many pairs it holds.
    pub fn pairs(&self) -> u64 {
        self.pairs
    }

    /// Moves the directory into place. Returns the new path of the old directory, if there was one.
    pub fn put_in_place(self) -> Result<Option<PathBuf>, Fault> {
        let Self { disk, directory, new, .. } = self;
        let aside = set_aside(&*disk, &directory)?;
        disk.rename(&new, &directory).map_err(|error| Fault::io("putting in place", &new, &error))?;
        sync_parent(&*disk, &directory)?;
        Ok(aside)
    }
}

/// Where the replacement of a directory is written.
pub(super) fn temporary_path(directory: &Path) -> PathBuf {
    directory.with_extension("new")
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
