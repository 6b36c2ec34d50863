//! Receives a snapshot and installs it, replacing the entire state.
//!
//! The snapshot is [unpacked](super::unpack) into a new base, verified completely and synced. Then the manifest switches to it, atomically. A crash
//! before the switch leaves the old state; one after it leaves the received state.
//!
//! All disk I/O happens without holding the core's lock; the install itself only swaps pointers. Afterwards the merger
//! builds a new index.

use std::sync::{Arc, PoisonError, atomic::Ordering};

use meshstore_api::error::Fault;

use super::unpack::Unpacker;
use crate::{
    checkpoint::Checkpoint,
    files::{
        parts::{NewPart, part_bytes},
        usage::scale,
    },
    read::tables::Tables,
    recovery::outdated::Outdated,
    shared::{MemtableAges, Shared},
};

/// A snapshot is written in steps of this size. Each step after the first must fit on the disk before it begins.
const SPACE_CHECK_BYTES: u64 = 8 << 20;

/// Why a snapshot was not received.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The received bytes are not a complete, undamaged base of this cluster. This node is unchanged.
    #[error("the snapshot is refused: {0}")]
    Refused(String),
    /// The disk of this node failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A snapshot that is being received. If dropped before it is installed, it leaves no file behind.
pub struct Incoming {
    shared: Arc<Shared>,
    unpacker: Box<Unpacker>,
    length: u64,
    /// How many bytes were on disk at the last check of the free space.
    checked_bytes: u64,
}

/// A snapshot that was received, verified and synced. If dropped before it is installed, it leaves no file behind.
pub struct Received {
    parts: Vec<NewPart>,
    checkpoint: Checkpoint,
}

impl Incoming {
    pub(crate) fn begin(shared: Arc<Shared>) -> Self {
        let unpacker = Unpacker::new(shared.files.destination(), part_bytes(shared.options.flush_bytes, 0));
        Self { shared, unpacker: Box::new(unpacker), length: 0, checked_bytes: 0 }
    }

    /// Appends the next bytes. Writes to disk: do not call this from an async task.
    ///
    /// Errors: also if the write would leave too little free space, so that the snapshot runs out of space and the log
    /// does not. If the snapshot would fit in place of the current files, they are marked as outdated, and the fault
    /// [asks for a restart](Fault::asks_for_rebuild).
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        let Err(fault) = self.write(bytes) else { return Ok(()) };
        let written = self.unpacker.written();
        self.unpacker.abort(fault.clone());
        let Some(checkpoint) = self.unpacker.checkpoint().filter(|_| fault.is_full()) else { return Err(fault) };
        if !self.fits_in_place_of_files(checkpoint, written)? {
            return Err(fault);
        }
        Outdated::mark(&*self.shared.files.disk, &self.shared.files.directory, checkpoint.position.index)?;
        Err(Fault::rebuild(format!("{fault}; the node restarts to fetch the snapshot in place of its outdated data")))
    }

    /// Whether the snapshot is newer than the current files, and would leave enough free space if they were deleted.
    /// `written` is how many of its bytes reached the disk.
    fn fits_in_place_of_files(&self, snapshot: &Checkpoint, written: u64) -> Result<bool, Fault> {
        let Shared { files, auditor, .. } = &*self.shared;
        let set = files.set();
        let is_newer = set.checkpoint.as_ref().is_some_and(|local| local.position.index < snapshot.position.index);
        let Some(raw_bytes) = auditor.begin(&snapshot.meta)?.accounted_bytes().filter(|_| is_newer) else {
            return Ok(false);
        };
        // It presumably compresses as well as the present data.
        let snapshot_bytes = scale(raw_bytes, set.bytes(), set.raw_bytes()).max(written);
        Ok(snapshot_bytes.saturating_add(self.shared.min_free_bytes())
            <= files.free_bytes()?.saturating_add(set.bytes()))
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        let written = self.unpacker.written();
        if written + bytes.len() as u64 >= self.checked_bytes + SPACE_CHECK_BYTES {
            // The workers drop the index and reclaim garbage if space gets tight.
            self.shared.wake_workers();
            self.check_disk_space(SPACE_CHECK_BYTES)?;
            self.checked_bytes = written;
        }
        self.unpacker.push(bytes)?;
        // The log and the flusher write meanwhile, and an install that finds no space for its manifest stops the node.
        self.check_disk_space(0)?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    fn check_disk_space(&self, bytes: u64) -> Result<(), Fault> {
        let free = self.shared.files.free_bytes()?;
        let directory = self.shared.files.directory.display();
        if free < self.shared.options.floor_bytes.saturating_add(bytes) {
            // The workers may free space for the next attempt.
            self.shared.wake_workers();
            return Err(Fault::full(format!(
                "there is no space for a snapshot in {directory}: {} MiB are free",
                free >> 20
            )));
        }
        Ok(())
    }

    /// Bytes received so far.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Syncs the files and reads them back to verify checksums, counts, order and the accounts of the core. Takes as long as reading
    /// them: do not call this from an async task.
    pub fn finish(self) -> Result<Received, ReceiveError> {
        let (checkpoint, parts) = self.unpacker.finish(&*self.shared.auditor)?;
        Ok(Received { parts, checkpoint })
    }
}

impl Received {
    /// The checkpoint whose state it holds.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// How many pairs it holds.
    pub fn pairs(&self) -> u64 {
        self.parts.iter().map(|part| part.file.map.pairs()).sum()
    }

    /// Switches the manifest to the received base.
    pub(crate) fn build(self, shared: &Shared) -> Result<Built, Fault> {
        let Self { parts, checkpoint } = self;
        let open = |part: NewPart| shared.files.open_new(part.number, part.kind, &checkpoint, part.file);
        let parts = parts.into_iter().map(open).collect::<Result<_, _>>()?;
        shared.files.commit_generation(parts, checkpoint.clone())?;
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
        shared.last_writes.note_all(checkpoint.revision);
        shared.update(|tables| {
            // Ended before the tables change, so that a view that is still being read notices.
            shared.views().end_all(checkpoint.revision);
            shared.index_pending.store(true, Ordering::Release);
            *tables = Tables::new(shared.files.set());
        });
        let active_since = shared.environment.clock.monotonic();
        *shared.ages.lock().unwrap_or_else(PoisonError::into_inner) =
            MemtableAges { active_since, written_since: None };
        shared.wake_workers();
        (checkpoint, replaced)
    }
}

/// The state that a snapshot has replaced. Its files are removed once it is dropped.
pub struct Replaced(#[expect(dead_code, reason = "it is kept, and not looked at")] Arc<Tables>);
