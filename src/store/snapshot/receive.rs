//! Receives a snapshot and installs it in place of everything.
//!
//! The snapshot is received as a new base, verified completely and synced. Then the manifest switches to it, atomically, and the
//! index is built. A crash before the switch leaves the old state; one after it leaves the received state, and the next start
//! builds the index.
//!
//! The new index is built beside the old one, without the lock of the core, and then takes its place at once. Building takes
//! minutes. Tasks that need the core would otherwise wait all that time and occupy Raft's threads, until the leader gives the
//! connection up and sends the whole snapshot again.

use std::{
    path::Path,
    sync::{Arc, PoisonError, atomic::Ordering},
};

use meshstore_api::error::Fault;
use meshstore_platform::disk::{Disk, File, OpenMode};

use super::backup::verify_base;
use crate::{
    checkpoint::Checkpoint,
    files::{
        FileSet, StoredFile,
        disposable::Disposable,
        format::{FileKind, Reader},
        scrub,
    },
    integrity::Auditor,
    read::tables::{Index, Tables},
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
    guard: Disposable,
    number: u64,
    length: u64,
    checkpoint: Checkpoint,
    pairs: u64,
}

impl Incoming {
    pub(crate) fn begin(shared: Arc<Shared>) -> Result<Self, Fault> {
        let number = shared.files.new_number();
        let path = shared.files.path(number, FileKind::Base);
        let opened = shared.files.disk.open(&path, OpenMode::Create);
        let file = opened.map_err(|error| Fault::io("creating", &path, &error))?;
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
        let verified = verify(&shared.files.disk, guard.path(), shared.files.cluster, &*shared.auditor);
        let verified = verified.map_err(|fault| ReceiveError::Refused(fault.to_string()))?;
        let (checkpoint, pairs) = verified.map_err(ReceiveError::Refused)?;
        Ok(Received { guard, number, length, checkpoint, pairs })
    }
}

/// Verifies a received file. Returns its checkpoint and number of pairs, or how it differs from its recorded totals.
pub(crate) fn verify(
    disk: &Arc<dyn Disk>,
    path: &Path,
    cluster: u128,
    auditor: &dyn Auditor,
) -> Result<Result<(Checkpoint, u64), String>, Fault> {
    verify_base(&mut Reader::open(disk, path, cluster)?, auditor)
}

impl Received {
    /// The checkpoint whose state it holds.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// How many pairs it holds.
    pub fn pairs(&self) -> u64 {
        self.pairs
    }

    /// Switches the manifest to the received base, and builds an index for it.
    pub(crate) fn build(self, shared: &Shared) -> Result<Built, Fault> {
        let Self { guard, number, length, checkpoint, .. } = self;
        let file = StoredFile { number, bytes: length, indexed: false, guard: Arc::new(guard) };
        let index_number = shared.files.commit_new_index(|set| {
            file.guard.keep();
            let checkpoint = Some(Arc::new(checkpoint.clone()));
            *set = FileSet { base: Some(Arc::new(file)), runs: Vec::new(), checkpoint };
        })?;
        let index = shared.index_loader().build(index_number)?;
        shared.files.commit(index_number, |set| set.mark_indexed(|_| true))?;
        scrub::queue_unmapped(shared);
        Ok(Built { index_number, index, checkpoint })
    }
}

/// A snapshot with its index, ready to be installed.
pub struct Built {
    index_number: u64,
    index: Index,
    checkpoint: Checkpoint,
}

impl Built {
    /// Ends all views and switches readers to the new index.
    pub(crate) fn install(self, shared: &Shared) -> (Checkpoint, Replaced) {
        let Self { index_number, index, checkpoint } = self;
        if let Some(guard) = &shared.tables.load().index.guard {
            guard.dispose();
        }
        // Ended before the tables change, so that a view that is still read notices.
        shared.views().end_all(checkpoint.revision);
        shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner).clear();
        shared.merged_revision.store(checkpoint.revision, Ordering::Release);
        let fresh = Tables::new(index_number, Arc::new(index));
        let replaced = Replaced(shared.tables.load_full());
        shared.update(|tables| *tables = fresh);
        let active_since = shared.environment.clock.monotonic();
        *shared.ages.lock().unwrap_or_else(PoisonError::into_inner) = Ages { active_since, written_since: None };
        shared.flusher.raise();
        shared.merger.raise();
        shared.compactor.raise();
        (checkpoint, replaced)
    }
}

/// The state that a snapshot has replaced. Dropping it closes the old index and removes its files, which takes a while.
pub struct Replaced(#[expect(dead_code, reason = "it is kept, and not looked at")] Arc<Tables>);
