//! Scrubbing: reads data files in the background, which verifies every checksum and count, and saves the maps that are missing.
//!
//! The compactor does this before any compaction. It reads all files after a start that did not, and files without a map: those
//! of a snapshot, a backup, or a program that saves none.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meshstore_api::error::Fault;
use meshstore_platform::Step;

use super::{
    Files, StoredFile,
    format::{Map, MapBuilder, Reader},
};
use crate::{EngineKind, pace::Pace, shared::Shared};

/// Chunks that one step reads.
const STEP_CHUNKS: usize = 16;

/// The files that are still to be read.
#[derive(Default)]
pub(crate) struct ScrubQueue(Mutex<Vec<Arc<StoredFile>>>);

impl ScrubQueue {
    fn files(&self) -> MutexGuard<'_, Vec<Arc<StoredFile>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files().is_empty()
    }
}

/// Queues all files for verification. Small ones are left out, since every start reads them.
pub(crate) fn queue_all(shared: &Shared) {
    *shared.scrub_queue.files() = shared.files.set().newest_first().filter(|file| file.is_mapped()).cloned().collect();
}

/// Queues the files that lack their map.
pub(crate) fn queue_unmapped(shared: &Shared) {
    if shared.options.engine == EngineKind::Sled {
        let set = shared.files.set();
        *shared.scrub_queue.files() =
            set.newest_first().filter(|file| lacks_map(&shared.files, file)).cloned().collect();
    }
}

fn lacks_map(files: &Files, file: &StoredFile) -> bool {
    file.is_mapped() && Map::load(&*files.disk, file.guard.path()).is_none()
}

/// Verifies the queued files, a few chunks in each step.
#[derive(Default)]
pub(crate) struct Scrub(Option<FileScan>);

struct FileScan {
    number: u64,
    reader: Reader,
    mapper: MapBuilder,
}

impl Scrub {
    /// Reads some chunks, and says when to go on; `None` if there are none to read. Errors: damage, with file and offset.
    pub(crate) fn step(&mut self, shared: &Shared) -> Result<Option<Step>, Fault> {
        let in_progress = self.0.take();
        let next = shared.scrub_queue.files().first().cloned();
        let Some(file) = next else { return Ok(None) };
        if let Some(delay) = shared.verification_delay() {
            return Ok(Some(Step::WaitFor(delay)));
        }
        let clock = &*shared.environment.clock;
        let pace = Pace::begin(clock);
        let read = read(&shared.files, &file, in_progress.filter(|scan| scan.number == file.number));
        self.0 = read.map_err(|fault| Map::invalidate(&*shared.files.disk, file.guard.path(), fault))?;
        if self.0.is_none() {
            shared.scrub_queue.files().retain(|queued| queued.number != file.number);
        }
        Ok(Some(pace.next(clock, false)))
    }
}

/// Begins or continues to read a file; `None` at its end.
fn read(files: &Files, file: &StoredFile, in_progress: Option<FileScan>) -> Result<Option<FileScan>, Fault> {
    let mut scan = match in_progress {
        Some(scan) => scan,
        None => FileScan { number: file.number, reader: files.read(file)?, mapper: MapBuilder::default() },
    };
    let last_chunk = scan.mapper.chunks() + STEP_CHUNKS;
    while scan.mapper.read(&mut scan.reader)? {
        if scan.mapper.chunks() > last_chunk {
            return Ok(Some(scan));
        }
    }
    if lacks_map(files, file) {
        scan.mapper.finish().save(&*files.disk, file.guard.path())?;
    }
    Ok(None)
}
