//! The index on disk: sled, in a directory that can be deleted and rebuilt.
//!
//! Measurements of sled 0.34.7 decide how it is used here:
//!
//! * Only plain `insert` and `remove`, never a batch or a transaction. Those take a process-wide lock, and concurrent reads fall
//!   to a tenth of their speed.
//! * On Linux its `flush` never calls fsync. So after it, every file of the directory is synced through our own descriptors. The
//!   kernel reports a write error once to each descriptor that was open at the time. sled may have consumed the report to its own
//!   descriptor, so a second one is kept open here.
//! * Its background thread is off. After a burst of writes it can go on moving the same pages forever, at half a megabyte per second.
//!   Writes clean up dead segments, too, so the file is as large under load without it. But it does not shrink while idle.
//! * A write that finds no space breaks sled permanently, reads included. So before each write, sled's file is given as many blocks
//!   as the write can need ([`PREALLOCATE_BYTES`]). If there are none, the write fails here and never reaches sled.
//! * A leaf holds up to 17 values whatever their size, and is copied as a whole whenever one of them changes. A page over 128 KiB
//!   becomes a file of its own that is never synced. So values of [`EXTERNAL_VALUE_BYTES`] or more are kept in files next to sled
//!   ([`values`]), and sled stores only where they are.
//! * It may panic on damaged files, in `open` and later. Panics are caught, and the index is [rebuilt](super::merger).
//! * To step back to the page before another, its iterators guess a key: the one before the page's first key, followed by four
//!   bytes 0xFF. If there are keys beyond that guess, they loop or panic. So no stored key has four such bytes in a row
//!   ([`keys`]).
//!
//! The first byte of a stored value says whether the value itself follows, or a pointer to it.

mod keys;
mod values;

use std::{
    fs,
    io::ErrorKind,
    mem,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::error::{Fault, is_disk_full};
use meshstore_platform::{
    Disk,
    disk::{PRIVATE_FILE, RealDisk},
    os,
};
use sled::{Config, Db, IVec, Mode, Tree};

use self::{
    keys::{escape, unescape},
    values::{DEAD_DIVISOR, ReadAhead, ValuePointer, Values},
};
use super::engine::{Engine, Page, Pair, ROOM_BYTES};

/// Values from this size on are kept next to sled. This keeps sled's pages small enough for its cache: a get of 256 bytes among
/// 100,000 values takes 4 µs instead of 16. For shorter values, the pointer would take more space than it saves.
const EXTERNAL_VALUE_BYTES: usize = 128;
/// Disk blocks that sled's file must own beyond its end before a write: more than one write takes, including pages that sled
/// moves.
const PREALLOCATE_BYTES: u64 = ROOM_BYTES;
/// How many times to try to lock an index. After a close in the same process, sled's threads may hold the lock a little longer.
const LOCK_TRIES: u32 = 200;
/// Pause between two tries.
const LOCK_WAIT: Duration = Duration::from_millis(10);

/// The name of sled's data file.
const DATA_FILE: &str = "db";

/// First byte of a stored value: the value itself follows.
const TAG_INLINE: u8 = 0;
/// First byte of a stored value: a pointer to it in the files next to sled follows. (1 is taken by another layout.)
const TAG_POINTER: u8 = 2;
/// The key under which the counts of dead bytes are stored for [`Values::open`]. It is outside the tree of pairs.
const DEAD_BYTES_KEY: &[u8] = b"dead";

/// sled, in a directory of its own.
pub(crate) struct Sled {
    directory: PathBuf,
    /// sled's data file, opened before any write, so that every failed sync is reported on it.
    data_file: fs::File,
    db: Db,
    pairs: Tree,
    values: Values,
    writing: Mutex<WriterState>,
    /// Whether sled itself found no space for a write, which breaks it.
    ran_out: AtomicBool,
    /// Whether sled has detected corruption.
    corrupt: AtomicBool,
}

/// State that only the writer uses.
#[derive(Default)]
struct WriterState {
    /// Buffer for a stored value, which sled then copies.
    scratch: Vec<u8>,
    /// The value file that is being emptied, and the offset reached.
    collecting: Option<(u32, u32)>,
}

impl Sled {
    /// Opens the index in a directory, or creates it. May panic if its files are damaged.
    pub(crate) fn open(directory: &Path, cache_bytes: u64) -> Result<Self, Fault> {
        let failed = |operation: &str, error: &dyn std::fmt::Display| {
            Fault::new(format!("{operation} the index {}: {error}", directory.display()))
        };
        // sled would create a directory and a file that all users can read.
        RealDisk.create_dir_all(directory).map_err(|error| failed("creating", &error))?;
        let path = directory.join(DATA_FILE);
        let data_file =
            fs::File::options().read(true).write(true).create(true).truncate(false).mode(PRIVATE_FILE).open(&path);
        let data_file = data_file.map_err(|error| Fault::io("opening", &path, &error))?;
        let config =
            Config::new().path(directory).cache_capacity(cache_bytes).mode(Mode::HighThroughput).flush_every_ms(None);
        let mut attempts = 0;
        let db = loop {
            match config.open() {
                Ok(db) => break db,
                Err(error) if attempts < LOCK_TRIES && error.to_string().contains("could not acquire lock") => {
                    attempts += 1;
                    thread::sleep(LOCK_WAIT);
                }
                Err(error) => return Err(failed("opening", &error)),
            }
        };
        let pairs = db.open_tree("pairs").map_err(|error| failed("opening", &error))?;
        let dead = db.get(DEAD_BYTES_KEY).map_err(|error| failed("reading", &error))?.unwrap_or_default();
        let values = Values::open(directory.join("values"), &dead)?;
        Ok(Self {
            directory: directory.to_owned(),
            data_file,
            db,
            pairs,
            values,
            writing: Mutex::default(),
            ran_out: AtomicBool::new(false),
            corrupt: AtomicBool::new(false),
        })
    }

    fn fault(&self, error: sled::Error) -> Fault {
        match &error {
            sled::Error::Io(error) if is_disk_full(error) => self.ran_out.store(true, Ordering::Release),
            // The disk has failed, unless a file is too short or missing.
            sled::Error::Io(error) if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::NotFound) => {}
            _ => self.corrupt.store(true, Ordering::Release),
        }
        Fault::new(format!("the index {} is broken: {error}", self.directory.display()))
    }

    /// Reserves disk space for sled's next write.
    ///
    /// Errors: the disk is full.
    fn preallocate(&self) -> Result<(), Fault> {
        match os::allocate_beyond_end(&self.data_file, PREALLOCATE_BYTES) {
            Err(error) if is_disk_full(&error) => Err(Fault::io("writing", &self.directory, &error)),
            // Not every file system supports this. On those, a full disk only shows when sled writes.
            _ => Ok(()),
        }
    }

    /// Syncs sled's data file. Reports earlier failures to write it back, too.
    fn sync_data_file(&self) -> Result<(), Fault> {
        self.data_file.sync_all().map_err(|error| sync_fault(&self.directory.join(DATA_FILE), &error))
    }

    fn damaged(&self, key: &[u8], reason: &str) -> Fault {
        Fault::new(format!(
            "the index {} is damaged at key {}: {reason}",
            self.directory.display(),
            meshstore_api::redact::key(key)
        ))
    }

    fn writing(&self) -> MutexGuard<'_, WriterState> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The value that a stored entry stands for; `None` if it was moved or removed meanwhile.
    fn load(&self, key: &[u8], stored: &[u8], read_ahead: &mut ReadAhead) -> Result<Option<Bytes>, Fault> {
        match stored.split_first() {
            Some((&TAG_INLINE, value)) => Ok(Some(Bytes::copy_from_slice(value))),
            _ => self.values.get(key, pointer(stored).ok_or_else(|| self.damaged(key, "not a value"))?, read_ahead),
        }
    }

    /// The value of a stored key, given its entry in sled. Retries if the entry changes concurrently.
    fn resolve(&self, key: &[u8], mut stored: IVec, read_ahead: &mut ReadAhead) -> Result<Option<Bytes>, Fault> {
        loop {
            if let Some(value) = self.load(key, &stored, read_ahead)? {
                return Ok(Some(value));
            }
            match self.pairs.get(key).map_err(|error| self.fault(error))? {
                None => return Ok(None),
                Some(current) if current == stored => return Err(self.damaged(key, "its value is missing")),
                Some(current) => stored = current,
            }
        }
    }

    /// The stored entries in a range of keys.
    fn within(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Result<(IVec, IVec), sled::Error>> {
        let found = match end {
            Some(end) if end <= start => None,
            Some(end) => Some(self.pairs.range(escape(start)..escape(end))),
            None => Some(self.pairs.range(escape(start)..)),
        };
        found.into_iter().flatten()
    }

    /// The key and value of a stored entry; `None` if it was removed meanwhile.
    fn pair(
        &self,
        found: Result<(IVec, IVec), sled::Error>,
        read_ahead: &mut ReadAhead,
    ) -> Result<Option<(Bytes, Bytes)>, Fault> {
        let (stored, value) = found.map_err(|error| self.fault(error))?;
        let key = unescape(&stored).ok_or_else(|| self.damaged(&stored, "it is not as keys are stored"))?;
        Ok(self.resolve(&stored, value, read_ahead)?.map(|value| (key, value)))
    }

    /// Stores an entry in sled. Returns the previous one.
    fn put(&self, key: &[u8], tag: u8, payload: &[u8], scratch: &mut Vec<u8>) -> Result<Option<IVec>, Fault> {
        scratch.clear();
        scratch.push(tag);
        scratch.extend_from_slice(payload);
        self.pairs.insert(key, scratch.as_slice()).map_err(|error| self.fault(error))
    }

    /// Stores in sled how much of each value file is dead. This happens with each write that frees something: sled
    /// persists removals on its own, and if the process is killed before the next sync, nothing else would know that this space
    /// can be reclaimed.
    fn save_dead_bytes(&self) -> Result<(), Fault> {
        self.db.insert(DEAD_BYTES_KEY, self.values.dead()).map(drop).map_err(|error| self.fault(error))
    }

    /// Garbage-collects about `bytes` of the value files with the most garbage: entries still in use are appended to
    /// another file.
    fn collect_garbage(
        &self,
        WriterState { scratch, collecting }: &mut WriterState,
        mut bytes: u64,
    ) -> Result<(), Fault> {
        while bytes > 0
            && let Some((file, offset)) = collecting.take().or_else(|| Some((self.values.next_to_collect()?, 0)))
        {
            let entries = self.values.read(file, offset)?;
            let Some(end) = entries.last().map(|last| last.pointer.end()) else {
                self.values.mark_unused(file);
                continue;
            };
            bytes = bytes.saturating_sub((end - offset).into());
            *collecting = Some((file, end));
            let mut used = Vec::new();
            for entry in &entries {
                let stored = self.pairs.get(&entry.key).map_err(|error| self.fault(error))?;
                if stored.as_deref().and_then(pointer) == Some(entry.pointer) {
                    used.push((entry.key.as_ref(), entry.value.as_ref()));
                }
            }
            for ((key, _), pointer) in used.iter().zip(self.values.append(used.iter().copied())?) {
                self.put(key, TAG_POINTER, &pointer.encode(), scratch)?;
            }
        }
        Ok(())
    }
}

/// The pointer in a stored entry, if its value is kept next to sled.
fn pointer(stored: &[u8]) -> Option<ValuePointer> {
    stored.strip_prefix(&[TAG_POINTER]).and_then(ValuePointer::decode)
}

impl Engine for Sled {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let key = escape(key);
        match self.pairs.get(&key).map_err(|error| self.fault(error))? {
            Some(stored) => self.resolve(&key, stored, &mut ReadAhead::default()),
            None => Ok(None),
        }
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        let mut read_ahead = ReadAhead::for_entries(limit);
        Page::fill(self.within(start, end), limit, |pair| self.pair(pair, &mut read_ahead))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
        let mut read_ahead = ReadAhead::default();
        Page::fill(self.within(start, end).rev(), limit, |pair| self.pair(pair, &mut read_ahead))
    }

    fn write(&self, pairs: &[Pair]) -> Result<(), Fault> {
        let mut writing = self.writing();
        self.preallocate()?;
        let pairs: Vec<_> = pairs.iter().map(|(key, value)| (escape(key), value.as_deref())).collect();
        let is_external = |value: &&[u8]| value.len() >= EXTERNAL_VALUE_BYTES;
        // Written before sled's entries, so that a reader that finds a pointer finds the value there.
        let mut pointers = self
            .values
            .append(pairs.iter().filter_map(|(key, value)| Some((key.as_ref(), value.filter(is_external)?))))?
            .into_iter();
        let mut freed = Vec::new();
        for (key, value) in &pairs {
            let before = match value {
                None => self.pairs.remove(key).map_err(|error| self.fault(error))?,
                Some(value) => match is_external(value).then(|| pointers.next()).flatten() {
                    Some(pointer) => self.put(key, TAG_POINTER, &pointer.encode(), &mut writing.scratch)?,
                    None => self.put(key, TAG_INLINE, value, &mut writing.scratch)?,
                },
            };
            freed.extend(before.as_deref().and_then(pointer));
        }
        let freed = self.values.free(&freed);
        if freed > 0 {
            self.save_dead_bytes()?;
        }
        // At least that fraction of an emptied file is dead, so this keeps up with any load.
        match self.collect_garbage(&mut writing, DEAD_DIVISOR * freed) {
            // A later write resumes the garbage collection.
            Err(fault) if fault.is_full() => Ok(()),
            emptied => emptied,
        }
    }

    fn sync(&self) -> Result<(), Fault> {
        // Holding the lock keeps writers from emptying a file meanwhile.
        let _writing = self.writing();
        self.preallocate()?;
        self.save_dead_bytes()?;
        self.db.flush().map_err(|error| self.fault(error))?;
        self.sync_data_file()?;
        sync_index(&self.directory)?;
        self.values.remove_emptied()
    }

    fn sync_frees_space(&self) -> bool {
        self.values.has_emptied()
    }

    fn close(self: Box<Self>) -> Result<(), Fault> {
        let synced = self.sync();
        let Self { directory, data_file, db, pairs, .. } = *self;
        if let Err(fault) = synced {
            if fault.is_full() {
                // Dropping the handles would make sled write.
                mem::forget((db, pairs));
            }
            return Err(fault);
        }
        // sled's threads write until the last handle is gone. Only then can everything be finally synced.
        drop((pairs, db));
        data_file.sync_all().map_err(|error| sync_fault(&directory.join(DATA_FILE), &error))?;
        sync_index(&directory)
    }

    fn ran_out(&self) -> bool {
        self.ran_out.load(Ordering::Acquire)
    }

    fn is_damaged(&self) -> bool {
        self.corrupt.load(Ordering::Acquire) || matches!(self.directory.join(DATA_FILE).try_exists(), Ok(false))
    }

    fn abandon(self: Box<Self>) {
        let Self { data_file, db, pairs, .. } = *self;
        // The file stays open in the leaked handles and would keep its disk space even after it is removed.
        let _ = data_file.set_len(0);
        mem::forget((db, pairs));
    }
}

/// Syncs all files of an index, and its entry in the parent directory.
fn sync_index(directory: &Path) -> Result<(), Fault> {
    sync_files(directory)?;
    directory.parent().map_or(Ok(()), sync_path)
}

/// Syncs all files in a directory and its subdirectories, and the directories themselves.
fn sync_files(directory: &Path) -> Result<(), Fault> {
    let listing_failed = |error: std::io::Error| Fault::io("listing", directory, &error);
    for entry in fs::read_dir(directory).map_err(listing_failed)? {
        let path = entry.map_err(listing_failed)?.path();
        if path.is_dir() { sync_files(&path)? } else { sync_path(&path)? }
    }
    sync_path(directory)
}

fn sync_path(path: &Path) -> Result<(), Fault> {
    match fs::File::open(path).and_then(|file| file.sync_all()) {
        // sled may replace its snapshot file at any time, having synced the new one.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        synced => synced.map_err(|error| sync_fault(path, &error)),
    }
}

/// The fault of a failed sync. It is never [`Fault::is_full`], even if the disk is full, because that would cause a
/// retry, which would succeed although the data of the failed sync is lost.
fn sync_fault(path: &Path, error: &std::io::Error) -> Fault {
    Fault::new(format!("syncing {}: {error}", path.display()))
}

#[cfg(test)]
mod tests;
