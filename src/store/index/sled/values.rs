//! The value log (key-value separation): the values of the index on disk are in files next to sled, except for the shortest ones.
//!
//! sled copies a whole page, with all values on it, whenever one of its pairs changes, and reads the whole page for one value. So
//! sled stores only the [`ValuePointer`] of a value, and the value itself is appended to a file here. This more than halves the
//! CPU time of overwriting values of 4 KiB at random.
//!
//! ```text
//! file: entries, each an envelope (codec) of
//! entry: key length u32 | key | value      (little-endian)
//! ```
//!
//! Like the rest of the index these files need not be trusted: an entry that fails its checksum or has another key is never
//! served, and the index is rebuilt.
//!
//! Garbage collection works file by file. The entries of a file that are still in use are appended elsewhere, and once sled has
//! synced their new pointers, the file is removed. The counts of dead bytes are approximate and only serve to choose a file.
//! Whether an entry is in use is decided by whether sled refers to it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::ErrorKind,
    mem,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use bytes::{Buf, Bytes};
use meshstore_api::error::Fault;
use meshstore_platform::disk::PRIVATE_FILE;

use crate::codec::{self, Kind};

/// Files are emptied when this fraction (1/5) of all bytes is dead, so they take 1.25 times the live bytes.
pub(super) const DEAD_DIVISOR: u64 = 5;
/// The values are spread over about this many files, since emptying one needs space for a copy of it.
const TARGET_FILES: u64 = 32;
/// A new file is begun after this many bytes at the latest.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// The file that is being written is neither closed nor emptied below this size.
const MIN_FILE_BYTES: u64 = 16 << 20;
/// Bytes that are written at once, or read at once while a file is emptied; more if an entry is longer.
const PIECE_BYTES: usize = 1 << 20;
/// Max bytes that are read at once when entries are read in sequence.
const READ_AHEAD_BYTES: u32 = 64 << 10;
/// Values from this size on are returned as a slice of the bytes read; shorter ones are copied.
const ZERO_COPY_BYTES: usize = 4 << 10;
/// The only version of an entry. An index with another version is rebuilt.
const FORMAT: u8 = 1;

/// The location of a value's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValuePointer {
    file: u32,
    offset: u32,
    bytes: u32,
}

impl ValuePointer {
    pub(super) fn encode(self) -> [u8; 12] {
        let mut encoded = [0; 12];
        for (part, number) in encoded.as_chunks_mut().0.iter_mut().zip([self.file, self.offset, self.bytes]) {
            *part = number.to_le_bytes();
        }
        encoded
    }

    pub(super) fn decode(mut encoded: &[u8]) -> Option<Self> {
        let pointer = Self {
            file: encoded.try_get_u32_le().ok()?,
            offset: encoded.try_get_u32_le().ok()?,
            bytes: encoded.try_get_u32_le().ok()?,
        };
        encoded.is_empty().then_some(pointer)
    }

    /// The offset of the next entry.
    pub(super) fn end(self) -> u32 {
        self.offset.saturating_add(self.bytes)
    }
}

/// An entry with its location.
pub(super) struct Entry {
    pub(super) pointer: ValuePointer,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

/// Read-ahead buffer of one reader. Values that were merged together are stored in sequence, so more is read than was
/// requested.
#[derive(Default)]
pub(super) struct ReadAhead {
    file: u32,
    offset: u32,
    read: Bytes,
    /// File and end offset of the last requested entry.
    last: Option<(u32, u32)>,
    /// How many more entries the reader may request.
    remaining: u32,
}

impl ReadAhead {
    /// A buffer for a reader of up to this many entries.
    pub(super) fn for_entries(entries: usize) -> Self {
        Self { remaining: length(entries), ..Self::default() }
    }

    fn entry(&self, pointer: ValuePointer) -> Option<&[u8]> {
        let begin = pointer.offset.checked_sub(self.offset).filter(|_| self.file == pointer.file)?;
        let begin = usize::try_from(begin).ok()?;
        let bytes = usize::try_from(pointer.bytes).ok()?;
        self.read.get(begin..)?.get(..bytes)
    }
}

/// The value files of one index. Readers run concurrently with one writer.
pub(super) struct Values {
    directory: PathBuf,
    files: RwLock<Files>,
}

#[derive(Default)]
struct Files {
    stored: BTreeMap<u32, ValueFile>,
    /// The number of the file that is written; it exists once something was written.
    last: u32,
}

struct ValueFile {
    file: Arc<File>,
    bytes: u64,
    /// Approximate number of dead bytes, which no entry in sled refers to.
    dead: u64,
    /// Whether no entry in sled refers to the file any more.
    emptied: bool,
}

impl Values {
    /// Opens the files in a directory, which is created if necessary. Existing files are only read; new values go to a new file.
    /// `dead` is an earlier result of [`dead`](Self::dead).
    pub(super) fn open(directory: PathBuf, mut dead: &[u8]) -> Result<Self, Fault> {
        let failed = |path: &Path, error| Fault::io("opening", path, &error);
        fs::create_dir_all(&directory).map_err(|error| failed(&directory, error))?;
        let mut stored = BTreeMap::new();
        for listed in fs::read_dir(&directory).map_err(|error| failed(&directory, error))? {
            let path = listed.map_err(|error| failed(&directory, error))?.path();
            let number = path.file_name().and_then(|name| name.to_str()?.parse().ok());
            let number: u32 =
                number.ok_or_else(|| Fault::new(format!("{} is not a file of values", path.display())))?;
            let file = File::open(&path).map_err(|error| failed(&path, error))?;
            let bytes = file.metadata().map_err(|error| failed(&path, error))?.len();
            stored.insert(number, ValueFile { file: Arc::new(file), bytes, dead: 0, emptied: false });
        }
        while let Ok(number) = dead.try_get_u32_le()
            && let Ok(dead) = dead.try_get_u64_le()
        {
            if let Some(stored) = stored.get_mut(&number) {
                stored.dead = dead;
            }
        }
        let last = stored.last_key_value().map_or(0, |(last, _)| last + 1);
        Ok(Self { directory, files: RwLock::new(Files { stored, last }) })
    }

    fn files(&self) -> RwLockReadGuard<'_, Files> {
        self.files.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn files_mut(&self) -> RwLockWriteGuard<'_, Files> {
        self.files.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// A file and its length.
    fn file(&self, number: u32) -> Option<(Arc<File>, u64)> {
        self.files().stored.get(&number).map(|stored| (stored.file.clone(), stored.bytes))
    }

    fn path(&self, number: u32) -> PathBuf {
        self.directory.join(number.to_string())
    }

    fn damaged(&self, pointer: ValuePointer, reason: &str) -> Fault {
        // Not reported as damage, which would start a repair from peers: the index is rebuilt from this node's own
        // files.
        Fault::new(format!(
            "{} is not what was written at offset {}: {reason}",
            self.path(pointer.file).display(),
            pointer.offset
        ))
    }

    /// The value at a pointer, whose entry must have this key; `None` if the file was removed meanwhile.
    pub(super) fn get(
        &self,
        key: &[u8],
        pointer: ValuePointer,
        read_ahead: &mut ReadAhead,
    ) -> Result<Option<Bytes>, Fault> {
        if read_ahead.entry(pointer).is_none() {
            let Some((file, bytes)) = self.file(pointer.file) else { return Ok(None) };
            let rest = bytes.saturating_sub(pointer.offset.into());
            if u64::from(pointer.bytes) > rest {
                return Err(self.damaged(pointer, "it ends there"));
            }
            let is_sequential = read_ahead.last == Some((pointer.file, pointer.offset));
            let estimated_bytes = pointer.bytes.saturating_mul(read_ahead.remaining).min(READ_AHEAD_BYTES);
            let bytes = if is_sequential {
                u64::from(pointer.bytes.max(estimated_bytes)).min(rest)
            } else {
                pointer.bytes.into()
            };
            // Reuses the buffer, unless a returned value is still a slice of it.
            let mut read = mem::take(&mut read_ahead.read).try_into_mut().unwrap_or_default();
            read.resize(usize::try_from(bytes).unwrap_or(usize::MAX), 0);
            file.read_exact_at(&mut read, pointer.offset.into())
                .map_err(|error| Fault::io("reading", &self.path(pointer.file), &error))?;
            read_ahead.file = pointer.file;
            read_ahead.offset = pointer.offset;
            read_ahead.read = read.freeze();
        }
        read_ahead.last = Some((pointer.file, pointer.end()));
        read_ahead.remaining = read_ahead.remaining.saturating_sub(1);
        match read_ahead.entry(pointer).and_then(parse) {
            // Copied, because a slice would keep everything that was read with it in memory.
            Some((stored_key, value)) if stored_key == key && value.len() < ZERO_COPY_BYTES => {
                Ok(Some(Bytes::copy_from_slice(value)))
            }
            Some((stored_key, value)) if stored_key == key => Ok(Some(read_ahead.read.slice_ref(value))),
            _ => Err(self.damaged(pointer, "its checksum or its key differs")),
        }
    }

    /// Appends values. Returns pointers to them. Readers can use them at once; they are durable after a sync.
    pub(super) fn append<'a>(
        &self,
        pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<Vec<ValuePointer>, Fault> {
        let mut pointers = Vec::new();
        let mut piece = Vec::new();
        let mut pairs = pairs.into_iter().peekable();
        while pairs.peek().is_some() {
            let (number, file, begin) = self.active_file()?;
            let mut offset = length(begin);
            while piece.len() < PIECE_BYTES
                && let Some((key, value)) = pairs.next()
            {
                let bytes = push(key, value, &mut piece);
                pointers.push(ValuePointer { file: number, offset, bytes });
                offset = offset.saturating_add(bytes);
            }
            file.write_all_at(&piece, begin).map_err(|error| Fault::io("writing", &self.path(number), &error))?;
            if let Some(stored) = self.files_mut().stored.get_mut(&number) {
                stored.bytes += piece.len() as u64;
            }
            piece.clear();
        }
        Ok(pointers)
    }

    /// Number, handle and length of the file to write to. Begins a new one if the last is full.
    fn active_file(&self) -> Result<(u32, Arc<File>, u64), Fault> {
        let mut files = self.files_mut();
        let all_bytes: u64 = files.stored.values().map(|stored| stored.bytes).sum();
        let file_bytes = (all_bytes / TARGET_FILES).clamp(MIN_FILE_BYTES, MAX_FILE_BYTES);
        if files.stored.get(&files.last).is_some_and(|stored| stored.bytes >= file_bytes) {
            files.last += 1;
        }
        let number = files.last;
        if let Some(stored) = files.stored.get(&number) {
            return Ok((number, stored.file.clone(), stored.bytes));
        }
        let path = self.path(number);
        let file = File::options().read(true).write(true).create_new(true).mode(PRIVATE_FILE).open(&path);
        let file = Arc::new(file.map_err(|error| Fault::io("creating", &path, &error))?);
        files.stored.insert(number, ValueFile { file: file.clone(), bytes: 0, dead: 0, emptied: false });
        Ok((number, file, 0))
    }

    /// Counts entries as dead, because sled no longer refers to them. Returns their size in bytes.
    pub(super) fn free(&self, pointers: &[ValuePointer]) -> u64 {
        let mut files = self.files_mut();
        for pointer in pointers {
            if let Some(stored) = files.stored.get_mut(&pointer.file) {
                stored.dead += u64::from(pointer.bytes);
            }
        }
        pointers.iter().map(|pointer| u64::from(pointer.bytes)).sum()
    }

    /// The file with the largest share of dead bytes, if half of it is dead or the total is too high. Nothing is appended to it
    /// from then on.
    pub(super) fn next_to_collect(&self) -> Option<u32> {
        let mut files = self.files_mut();
        let last = files.last;
        let in_use = || files.stored.iter().filter(|(_, stored)| !stored.emptied);
        let all_bytes: u64 = in_use().map(|(_, stored)| stored.bytes).sum();
        let all_dead: u64 = in_use().map(|(_, stored)| stored.dead).sum();
        let divisor = if all_dead >= all_bytes / DEAD_DIVISOR { DEAD_DIVISOR } else { 2 };
        let (number, _) = in_use()
            .filter(|(number, stored)| **number != last || stored.bytes >= MIN_FILE_BYTES)
            .filter(|(_, stored)| stored.dead >= stored.bytes / divisor)
            .max_by_key(|(_, stored)| stored.dead * 1_000 / stored.bytes.max(1))?;
        let number = *number;
        files.last = last.max(number + 1);
        Some(number)
    }

    /// The next entries of a file from an offset on; none at the end of the file. Bytes that are not a valid entry are skipped: a
    /// killed process may leave half an entry and a power cut a hole, and entries in use may follow.
    pub(super) fn read(&self, number: u32, mut offset: u32) -> Result<Vec<Entry>, Fault> {
        let Some((file, bytes)) = self.file(number) else { return Ok(Vec::new()) };
        while u64::from(offset) < bytes {
            let piece = self.read_piece(number, &file, offset, bytes)?;
            let entries = entries(piece.clone(), ValuePointer { file: number, offset, bytes: 0 });
            if !entries.is_empty() {
                return Ok(entries);
            }
            offset = offset.saturating_add(length(next_envelope_offset(&piece)));
        }
        Ok(Vec::new())
    }

    /// A part of the file (`bytes` long) at an offset. If an entry begins there, the part holds at least all of it.
    fn read_piece(&self, number: u32, file: &File, offset: u32, bytes: u64) -> Result<Bytes, Fault> {
        let rest = usize::try_from(bytes.saturating_sub(offset.into())).unwrap_or(usize::MAX);
        let read = |bytes: usize| {
            let mut piece = vec![0; bytes.min(rest)];
            let read = file.read_exact_at(&mut piece, offset.into());
            read.map(|()| Bytes::from(piece)).map_err(|error| Fault::io("reading", &self.path(number), &error))
        };
        let piece = read(PIECE_BYTES)?;
        match codec::sealed_len(&piece).filter(|entry_bytes| (piece.len() + 1..=rest).contains(entry_bytes)) {
            Some(entry_bytes) => read(entry_bytes),
            None => Ok(piece),
        }
    }

    /// Marks a file as unused. The next sync may remove it.
    pub(super) fn mark_unused(&self, number: u32) {
        if let Some(stored) = self.files_mut().stored.get_mut(&number) {
            stored.emptied = true;
        }
    }

    /// Whether a file is marked as unused.
    pub(super) fn has_emptied(&self) -> bool {
        self.files().stored.values().any(|stored| stored.emptied)
    }

    /// The number of dead bytes of each file, encoded for the next [`open`](Self::open).
    pub(super) fn dead(&self) -> Vec<u8> {
        let files = self.files();
        files
            .stored
            .iter()
            .flat_map(|(number, stored)| {
                let number = number.to_le_bytes();
                let dead = stored.dead.to_le_bytes();
                number.into_iter().chain(dead)
            })
            .collect()
    }

    /// Removes the files that were marked as unused before the index was synced.
    pub(super) fn remove_emptied(&self) -> Result<(), Fault> {
        let emptied: Vec<u32> = {
            let mut files = self.files_mut();
            files.stored.extract_if(.., |_, stored| stored.emptied).map(|(number, _)| number).collect()
        };
        for path in emptied.into_iter().map(|number| self.path(number)) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(Fault::io("removing", &path, &error)),
                _ => {}
            }
        }
        Ok(())
    }
}

fn length(bytes: impl TryInto<u32>) -> u32 {
    bytes.try_into().unwrap_or(u32::MAX)
}

/// Appends an entry to a buffer. Returns its length.
fn push(key: &[u8], value: &[u8], piece: &mut Vec<u8>) -> u32 {
    let begin = piece.len();
    codec::seal_parts(piece, Kind::IndexValue, FORMAT, 0, &[&length(key.len()).to_le_bytes(), key, value]);
    length(piece.len() - begin)
}

/// The complete entries at the front of a piece, whose first byte is at `pointer`.
fn entries(mut piece: Bytes, mut pointer: ValuePointer) -> Vec<Entry> {
    let mut entries = Vec::new();
    while let Some(bytes) = codec::sealed_len(&piece).filter(|bytes| *bytes <= piece.len()) {
        let entry = piece.split_to(bytes);
        let Some((key, value)) = parse(&entry) else { break };
        pointer = ValuePointer { offset: pointer.end(), bytes: length(bytes), ..pointer };
        entries.push(Entry { pointer, key: entry.slice_ref(key), value: entry.slice_ref(value) });
    }
    entries
}

/// For a piece that does not begin with a valid entry, returns the next offset at which one may begin.
fn next_envelope_offset(piece: &[u8]) -> usize {
    let is_envelope_start = |at: &usize| piece.get(*at..).and_then(codec::sealed_len).is_some();
    // A header may be cut off at the end of the piece, so its last bytes are not skipped.
    let search_end = if piece.len() > codec::HEADER_BYTES { piece.len() - codec::HEADER_BYTES } else { piece.len() };
    (1..search_end).find(is_envelope_start).unwrap_or(search_end)
}

/// Key and value of an entry; `None` if it is damaged.
fn parse(entry: &[u8]) -> Option<(&[u8], &[u8])> {
    let payload = codec::open(entry, Kind::IndexValue, FORMAT).ok()?.payload;
    let (key_len, rest) = payload.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*key_len).try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_values_of_any_length_are_read_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let values = Values::open(directory.path().join("values"), &[]).unwrap();
        let lengths = [3 * PIECE_BYTES, 0, 700, PIECE_BYTES, 1, 2 * PIECE_BYTES];
        let pairs = lengths.map(|length| (length.to_string(), vec![7; length]));
        let pointers = values.append(pairs.iter().map(|(key, value)| (key.as_bytes(), value.as_slice()))).unwrap();
        let mut offset = 0;
        let mut read_ahead = ReadAhead::for_entries(pairs.len());
        for ((key, value), pointer) in pairs.iter().zip(pointers) {
            assert_eq!(
                values.get(key.as_bytes(), pointer, &mut read_ahead).unwrap().as_deref(),
                Some(value.as_slice())
            );
            let entries = values.read(0, offset).unwrap();
            let Entry { pointer: found, key: stored_key, value: read } = &entries[0];
            assert_eq!((*found, stored_key.as_ref(), read.as_ref()), (pointer, key.as_bytes(), value.as_slice()));
            offset = pointer.end();
        }
        assert!(values.read(0, offset).unwrap().is_empty());
    }

    #[test]
    fn entries_after_a_hole_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("values");
        let values = Values::open(path.clone(), &[]).unwrap();
        let pairs: Vec<_> = (0..10u8).map(|number| (vec![number], vec![number + 1; PIECE_BYTES / 3])).collect();
        let pointers = values.append(pairs.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
        // As after a power cut: the second to the sixth entry were never written, and the last is cut off.
        let file = File::options().write(true).open(path.join("0")).unwrap();
        let hole = vec![0; usize::try_from(pointers[6].offset - pointers[1].offset).unwrap() + 20];
        file.write_all_at(&hole, (pointers[1].offset - 10).into()).unwrap();
        file.set_len((pointers[9].end() - 1).into()).unwrap();
        let values = Values::open(path, &[]).unwrap();
        let mut offset = 0;
        let mut found = Vec::new();
        loop {
            let entries = values.read(0, offset).unwrap();
            let Some(last) = entries.last() else { break };
            offset = last.pointer.end();
            found.extend(entries.iter().map(|entry| entry.pointer));
        }
        assert_eq!(found, pointers[7..9]);
    }
}
