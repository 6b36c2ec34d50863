//! An index that needs no disk space: it reads base and runs directly.
//!
//! It is used while the index on disk [is verified](super::background_verify) after a start, when a start finds no room for
//! one, and when one [breaks](FailoverEngine), by damage or a full disk. A read decompresses a whole chunk, so a real index
//! replaces it as soon as it can ([`super::background_build`]). Its content is that of a real index: the files that are marked
//! as indexed. Writes do nothing; it [follows](Standby::refresh_files) the set of files instead.

use std::{
    panic::{self, AssertUnwindSafe},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::Signal;

use super::engine::{Closed, Engine, Page, Pair};
use crate::{
    files::{
        FileSet, Files, StoredFile,
        format::{Chunks, Map},
    },
    merge::Merge,
    recovery::verify::panic_to_fault,
};

/// An [`Engine`] that serves reads from the data files and ignores writes.
pub(crate) struct DirectIndex {
    /// The files with their numbers, newest first.
    files: ArcSwap<Vec<(u64, Arc<Chunks>)>>,
}

impl DirectIndex {
    /// Opens files, which must be given newest first. Those without a saved map are read through.
    pub(crate) fn open<'a>(
        files: &Files,
        stored_files: impl IntoIterator<Item = &'a Arc<StoredFile>>,
    ) -> Result<Arc<Self>, Fault> {
        let opened = stored_files.into_iter().map(|file| open(files, file)).collect::<Result<_, _>>()?;
        Ok(Arc::new(Self { files: ArcSwap::from_pointee(opened) }))
    }

    /// Opens all files of a set, if none but small ones must be read through for it.
    pub(crate) fn open_quickly(files: &Files, set: &FileSet) -> Result<Option<Arc<Self>>, Fault> {
        let mut opened = Vec::new();
        for file in set.newest_first() {
            let path = file.guard.path();
            let map = match file.is_mapped() {
                true => Map::load(&*files.disk, path),
                false => Some(Map::read_through(files.read(file)?)?),
            };
            let Some(map) = map else { return Ok(None) };
            opened.push((file.number, Arc::new(Chunks::with_map(&files.disk, path, map)?)));
        }
        Ok(Some(Arc::new(Self { files: ArcSwap::from_pointee(opened) })))
    }

    /// The number of chunks in all files.
    pub(crate) fn chunks(&self) -> usize {
        self.files.load().iter().map(|(_, file)| file.count()).sum()
    }

    /// How much of the data lies before a key, in per cent.
    pub(crate) fn percent_before(&self, key: &[u8]) -> u8 {
        let before: usize = self.files.load().iter().map(|(_, file)| file.chunks_before(key)).sum();
        u8::try_from(before * 100 / self.chunks().max(1)).unwrap_or(u8::MAX)
    }

    /// Adds files that have become indexed, and closes those that no longer belong to the set.
    fn refresh_files(&self, files: &Files, set: &FileSet) -> Result<(), Fault> {
        let before = self.files.load();
        let opened = indexed_files(set).map(|file| match before.iter().find(|(number, _)| *number == file.number) {
            Some(known) => Ok(known.clone()),
            None => open(files, file),
        });
        self.files.store(Arc::new(opened.collect::<Result<_, _>>()?));
        Ok(())
    }

    fn page(&self, start: &[u8], end: Option<&[u8]>, limit: usize, back: bool) -> Result<Page, Fault> {
        let files = self.files.load();
        let ranges = files.iter().map(|(_, file)| file.range(start, end, back));
        let merged = if back { Merge::back(ranges) } else { Merge::new(ranges) };
        Page::fill(merged, limit, |pair| {
            let (key, value) = pair?;
            // Copied, because a slice would keep the whole chunk in memory.
            Ok(value.map(|value| (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value))))
        })
    }
}

/// The files that are marked as indexed, newest first.
pub(crate) fn indexed_files(set: &FileSet) -> impl Iterator<Item = &Arc<StoredFile>> {
    set.newest_first().filter(|file| file.indexed)
}

fn open(files: &Files, file: &StoredFile) -> Result<(u64, Arc<Chunks>), Fault> {
    Ok((file.number, Arc::new(Chunks::open(&files.disk, file.guard.path())?)))
}

impl Engine for Arc<DirectIndex> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        for (_, file) in self.files.load().iter() {
            if let Some(value) = file.get(key)? {
                return Ok(value.map(|value| Bytes::copy_from_slice(&value)));
            }
        }
        Ok(None)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        self.page(start, end, limit, false)
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        self.page(start, end, limit, true)
    }

    fn write(&self, _: &[Pair]) -> Result<(), Fault> {
        // The pairs are in a run already.
        Ok(())
    }

    fn sync(&self) -> Result<(), Fault> {
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<(), Fault> {
        Ok(())
    }
}

/// Holds the [`DirectIndex`], if one had to take the place of an index on disk.
#[derive(Default)]
pub(crate) struct Standby {
    direct: OnceLock<Arc<DirectIndex>>,
    switch_lock: Mutex<()>,
}

impl Standby {
    /// A direct index is in use from the beginning.
    pub(crate) fn with(direct: Arc<DirectIndex>) -> Self {
        Self { direct: OnceLock::from(direct), switch_lock: Mutex::default() }
    }

    /// The direct index, if it is in use.
    pub(crate) fn get(&self) -> Option<&Arc<DirectIndex>> {
        self.direct.get()
    }

    /// Updates the direct index to the current set of files. Does nothing if `index` is no longer the current index.
    pub(crate) fn refresh_files(&self, files: &Files, index: u64) -> Result<(), Fault> {
        // With this lock, a concurrent `fail_over` either sees the new files or is finished before.
        let _one_at_a_time = self.switch_lock.lock().unwrap_or_else(PoisonError::into_inner);
        match (self.get(), files.set_if_current(index)) {
            (Some(direct), Some(set)) => direct.refresh_files(files, &set),
            _ => Ok(()),
        }
    }

    /// Switches to the direct index. Returns whether this call did so: not if another was first, or if `index` is not the current
    /// index.
    fn fail_over(&self, files: &Files, index: u64) -> Result<bool, Fault> {
        let _one_at_a_time = self.switch_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let is_direct = self.get().is_some();
        let Some(set) = files.set_if_current(index).filter(|_| !is_direct) else { return Ok(false) };
        Ok(self.direct.set(DirectIndex::open(files, indexed_files(&set))?).is_ok())
    }
}

/// An index on disk that switches to direct reads if it breaks. Its caller notices nothing: the operation is repeated on the data
/// files, and the merger builds a new index. A failed fsync is passed on, since it means that the disk cannot be trusted.
pub(crate) struct FailoverEngine {
    /// `None` once it is closed.
    engine: Option<Box<dyn Engine>>,
    standby: Arc<Standby>,
    files: Arc<Files>,
    number: u64,
    merger: Signal,
}

impl FailoverEngine {
    /// Wraps the index with this number.
    pub(crate) fn new(
        engine: Box<dyn Engine>,
        standby: Arc<Standby>,
        files: Arc<Files>,
        number: u64,
        merger: Signal,
    ) -> Self {
        Self { engine: Some(engine), standby, files, number, merger }
    }

    fn engine(&self) -> &dyn Engine {
        self.engine.as_deref().unwrap_or(&Closed)
    }

    /// Reads or writes. Any fault means that the engine is broken, except one that only says to try again when there is room.
    fn with_failover<T>(&self, operation: impl Fn(&dyn Engine) -> Result<T, Fault>) -> Result<T, Fault> {
        if let Some(direct) = self.standby.get() {
            return operation(direct);
        }
        match panic_to_fault(panic::catch_unwind(AssertUnwindSafe(|| operation(self.engine())))) {
            Err(fault) if !fault.is_full() => operation(self.fall_back(fault)?),
            done => done,
        }
    }

    /// Gives up the engine because of this fault. Errors: that fault, if this is not the current index; damage in a data file.
    fn fall_back(&self, fault: Fault) -> Result<&Arc<DirectIndex>, Fault> {
        if self.standby.fail_over(&self.files, self.number)? {
            if self.engine().ran_out() {
                tracing::warn!(%fault, "no room for the index: reading directly from the files until there is room");
            } else {
                tracing::warn!(%fault, "the index is damaged: reading directly from the files while it is rebuilt");
            }
            self.merger.raise();
        }
        self.standby.get().ok_or(fault)
    }

    fn is_broken(&self) -> bool {
        self.standby.get().is_some() || self.engine().ran_out()
    }
}

impl Engine for FailoverEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.with_failover(|engine| engine.get(key))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        self.with_failover(|engine| engine.range(start, end, limit))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        self.with_failover(|engine| engine.range_back(start, end, limit))
    }

    fn write(&self, pairs: &[Pair]) -> Result<(), Fault> {
        self.with_failover(|engine| engine.write(pairs))
    }

    fn sync(&self) -> Result<(), Fault> {
        // A failure of the disk goes into the inner result, so that it causes no failover.
        self.with_failover(|engine| match engine.sync() {
            Err(fault) if engine.ran_out() || engine.is_damaged() => Err(fault),
            synced => Ok(synced),
        })?
    }

    fn close(mut self: Box<Self>) -> Result<(), Fault> {
        // Finds damage that would make closing fail. If there is no room, closing says so again.
        if let Err(fault) = self.sync()
            && !fault.is_full()
        {
            return Err(fault);
        }
        if self.is_broken() {
            return Ok(());
        }
        self.engine.take().map_or(Ok(()), Engine::close)
    }
}

impl Drop for FailoverEngine {
    fn drop(&mut self) {
        // Closing a broken engine in order could wait for threads that have died.
        if self.is_broken() || self.engine().is_damaged() {
            self.engine.take().into_iter().for_each(Engine::abandon);
        }
    }
}
