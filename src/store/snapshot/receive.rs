//! Receives a snapshot and installs it in place of everything.
//!
//! The snapshot is received as a new base, verified completely and synced. Then the manifest switches to it, atomically. A crash
//! before the switch leaves the old state; one after it leaves the received state.
//!
//! All that touches the disk happens without the lock of the core; the install itself only exchanges pointers. Afterwards the
//! compactor rewrites the base with small blocks, and the merger builds a new index.

use std::{
    path::Path,
    sync::{Arc, PoisonError, atomic::Ordering},
};

use meshstore_api::error::Fault;
use meshstore_platform::disk::{Disk, File};

use super::backup::verify_base;
use crate::{
    checkpoint::Checkpoint,
    encryption,
    files::{
        disposable::Disposable,
        format::{FileKind, Map, MappedFile, Reader},
    },
    integrity::Auditor,
    read::tables::Tables,
    shared::{Ages, Shared},
};

/// The free disk space is checked each time that this many bytes were received.
const SPACE_CHECK_BYTES: u64 = 8 << 20;

/// Why a snapshot was not received.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The received bytes are no complete, undamaged base of this cluster. This node is unchanged.
    #[error("the snapshot is refused: {0}")]
    Refused(String),
    /// The disk of this node failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A snapshot that is being received. If dropped before it is installed, it leaves no file behind.
pub struct Incoming {
    shared: Arc<Shared>,
    file: Box<dyn File>,
    guard: Disposable,
    number: u64,
    length: u64,
}

/// A snapshot that was received, verified and synced. If dropped before it is installed, it leaves no file behind.
pub struct Received {
    file: Box<MappedFile>,
    number: u64,
    checkpoint: Checkpoint,
}

impl Incoming {
    pub(crate) fn begin(shared: Arc<Shared>) -> Result<Self, Fault> {
        let number = shared.files.new_number();
        let path = shared.files.path(number, FileKind::Base);
        let file = encryption::create(&*shared.files.disk, &path)?;
        let guard = Disposable::file(shared.files.disk.clone(), path);
        guard.dispose();
        Ok(Self { shared, file, guard, number, length: 0 })
    }

    /// Appends the next bytes. Writes to disk: do not call this from an async task.
    ///
    /// Errors: also when it would leave too little free space, so that the snapshot fails and not the log.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        if self.length / SPACE_CHECK_BYTES != (self.length + bytes.len() as u64) / SPACE_CHECK_BYTES {
            self.check_disk_space()?;
        }
        let written = self.file.write_all_at(bytes, self.length);
        written.map_err(|error| Fault::io("writing", self.guard.path(), &error))?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    fn check_disk_space(&self) -> Result<(), Fault> {
        let free = self.shared.files.free_bytes()?;
        let path = self.guard.path();
        if free < self.shared.options.floor_bytes.saturating_add(SPACE_CHECK_BYTES) {
            return Err(Fault::new(format!("there is no room for {}: {} MiB are free", path.display(), free >> 20)));
        }
        Ok(())
    }

    /// Bytes received so far.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Syncs the file and reads all of it back to verify checksums, counts, order, cluster and the accounts of the core. Takes as
    /// long as reading the file: do not call this from an async task.
    pub fn finish(self) -> Result<Received, ReceiveError> {
        let Self { shared, file, guard, number, length } = self;
        let failed = |error| Fault::io("syncing", guard.path(), &error);
        file.sync().map_err(failed)?;
        shared.files.disk.sync_dir(&shared.files.directory).map_err(failed)?;
        drop(file);
        let (checkpoint, map) = verify(&shared.files.disk, guard.path(), shared.files.cluster, &*shared.auditor)?;
        Ok(Received { file: Box::new(MappedFile { bytes: length, guard, map }), number, checkpoint })
    }
}

/// Verifies a received base. Returns its checkpoint and its map.
pub(crate) fn verify(
    disk: &Arc<dyn Disk>,
    path: &Path,
    cluster: u128,
    auditor: &dyn Auditor,
) -> Result<(Checkpoint, Map), ReceiveError> {
    let refused = |fault: Fault| ReceiveError::Refused(fault.to_string());
    let mut reader = Reader::open(disk, path, cluster).map_err(refused)?.mapping();
    let (checkpoint, _) = verify_base(&mut reader, auditor).map_err(refused)?.map_err(ReceiveError::Refused)?;
    Ok((checkpoint, reader.into_map()?))
}

impl Received {
    /// The checkpoint whose state it holds.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// How many pairs it holds.
    pub fn pairs(&self) -> u64 {
        self.file.map.pairs()
    }

    /// Switches the manifest to the received base.
    pub(crate) fn build(self, shared: &Shared) -> Result<Built, Fault> {
        let Self { file, number, checkpoint } = self;
        let base = shared.files.open_new(number, checkpoint.revision, *file)?;
        shared.files.commit_generation(base, checkpoint.clone())?;
        Ok(Built { checkpoint })
    }
}

/// A snapshot that the manifest names, ready to be installed.
pub struct Built {
    checkpoint: Checkpoint,
}

impl Built {
    /// Ends all views and switches readers to the new files.
    pub(crate) fn install(self, shared: &Shared) -> (Checkpoint, Replaced) {
        let Self { checkpoint } = self;
        let replaced = Replaced(shared.tables.load_full());
        shared.update(|tables| {
            // Ended before the tables change, so that a view that is still read notices.
            shared.views().end_all(checkpoint.revision);
            shared.index_pending.store(true, Ordering::Release);
            *tables = Tables::new(shared.files.set());
        });
        let active_since = shared.environment.clock.monotonic();
        *shared.ages.lock().unwrap_or_else(PoisonError::into_inner) = Ages { active_since, written_since: None };
        shared.wake_workers();
        (checkpoint, replaced)
    }
}

/// The state that a snapshot has replaced. Its files are removed once it is dropped.
pub struct Replaced(#[expect(dead_code, reason = "it is kept, and not looked at")] Arc<Tables>);
