//! Reads data files through in the background, which verifies every checksum and count, and saves the maps that are missing.
//!
//! The compactor does this before it joins anything. It reads all files after a start that did not, and files without a map: those
//! of a snapshot, a backup, or a program that saves none.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meshstore_api::error::Fault;
use meshstore_platform::Step;

use super::{
    Files, StoredFile,
    format::{Map, Mapper, Reader},
};
use crate::{EngineKind, pace::Pace, shared::Shared};

/// Chunks that one step reads.
const STEP_CHUNKS: usize = 16;

/// The files that are still to be read.
#[derive(Default)]
pub(crate) struct Unread(Mutex<Vec<Arc<StoredFile>>>);

impl Unread {
    fn files(&self) -> MutexGuard<'_, Vec<Arc<StoredFile>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files().is_empty()
    }
}

/// Has all files read. Small ones are left out, since every start reads them.
pub(crate) fn all(shared: &Shared) {
    *shared.unread.files() = shared.files.set().newest_first().filter(|file| file.is_mapped()).cloned().collect();
}

/// Has the files read that lack their map.
pub(crate) fn unmapped(shared: &Shared) {
    if shared.options.engine == EngineKind::Sled {
        let set = shared.files.set();
        *shared.unread.files() = set.newest_first().filter(|file| lacks_map(&shared.files, file)).cloned().collect();
    }
}

fn lacks_map(files: &Files, file: &StoredFile) -> bool {
    file.is_mapped() && Map::load(&*files.disk, file.place.path()).is_none()
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Scrub(Option<Reading>);

struct Reading {
    number: u64,
    reader: Reader,
    mapper: Mapper,
}

impl Scrub {
    /// Reads some chunks, and says when to go on; `None` if there are none to read. Errors: damage, with file and offset.
    pub(crate) fn step(&mut self, shared: &Shared) -> Result<Option<Step>, Fault> {
        let begun = self.0.take();
        let next = shared.unread.files().first().cloned();
        let Some(file) = next else { return Ok(None) };
        if let Some(rest) = shared.head_start() {
            return Ok(Some(Step::WaitFor(rest)));
        }
        let clock = &*shared.environment.clock;
        let pace = Pace::begin(clock);
        let read = read(&shared.files, &file, begun.filter(|reading| reading.number == file.number));
        self.0 = read.map_err(|fault| Map::withdraw(&*shared.files.disk, file.place.path(), fault))?;
        if self.0.is_none() {
            shared.unread.files().retain(|unread| unread.number != file.number);
        }
        Ok(Some(pace.next(clock, false)))
    }
}

/// Begins or continues to read a file; `None` at its end.
fn read(files: &Files, file: &StoredFile, begun: Option<Reading>) -> Result<Option<Reading>, Fault> {
    let mut reading = match begun {
        Some(reading) => reading,
        None => Reading { number: file.number, reader: files.read(file)?, mapper: Mapper::default() },
    };
    let enough = reading.mapper.chunks() + STEP_CHUNKS;
    while reading.mapper.read(&mut reading.reader)? {
        if reading.mapper.chunks() > enough {
            return Ok(Some(reading));
        }
    }
    if lacks_map(files, file) {
        reading.mapper.finish().save(&*files.disk, file.place.path())?;
    }
    Ok(None)
}
