//! Crash recovery of the write-ahead log: replays it at start, and cuts off a torn write at its end.
//!
//! A batch is written only when the previous one is synced, and its header says so. So after a crash only the last batch can
//! be incomplete, and it was never acknowledged as durable. A batch is replayed as a whole or not at all.
//!
//! Unreadable data is *damage* if
//! * it lies before the end of a segment other than the last, or
//! * any later header or marker says that it was synced, or
//! * none of its sectors is all zeros: segments are filled with zeros ahead of time, and a power cut leaves each sector
//!   either written or zero.
//!
//! Everything else is a torn end, and is truncated: it is overwritten with zeros, so that none of it can reappear. The last
//! batch is also written again and synced. If the process (not the machine) was killed, its bytes may be in the page cache only,
//! and after a failed sync even the next sync would not write them.

use std::{
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::{
    Environment,
    disk::{File, OpenMode},
};
use meshstore_store::{
    codec::{self, DecodeError, Envelope, Kind},
    encryption::FileKey,
};

use super::{
    Options,
    cipher::Cipher,
    format::{BATCH_BYTES, Checkpoint, SPARE, SegmentHeader, index_of, next_header_offset, parse_segment_name},
    index::{Index, Segment},
    reader::{HeaderSlot, SegmentReader, check_version},
    segment::Spare,
    state::position,
    terms::Terms,
    writer::ActiveSegment,
};

/// A log that was read and repaired, ready to be written to.
pub(super) struct Recovered {
    pub(super) log: u128,
    pub(super) checkpoint: Checkpoint,
    pub(super) index: Index,
    pub(super) terms: Terms,
    pub(super) current: ActiveSegment,
    /// Whether no marker follows the last batch.
    pub(super) unmarked: bool,
}

/// Reads the log in `directory`; creates one if there is none.
pub(super) fn recover(environment: &Environment, directory: &Path, options: Options) -> Result<Recovered, Fault> {
    let disk = &*environment.disk;
    let failed = |error: std::io::Error| Fault::io("cannot open the log in", directory, &error);
    disk.create_dir_all(directory).map_err(failed)?;
    if let Some(parent) = directory.parent() {
        disk.sync_dir(parent).map_err(failed)?;
    }
    let mut segments = Vec::new();
    for name in disk.list(directory).map_err(failed)? {
        match parse_segment_name(&name) {
            Some(sequence) => segments.push((sequence, directory.join(name))),
            // A segment that was being prepared, which holds nothing.
            None if name == SPARE => disk.remove_file(&directory.join(name)).map_err(failed)?,
            None => tracing::warn!(%name, "ignoring a foreign file in the directory of the log"),
        }
    }
    segments.sort();
    let Some(((oldest, _), (newest, _))) = segments.first().cloned().zip(segments.last().cloned()) else {
        return create(environment, directory, options);
    };
    for ((found, path), expected) in segments.iter().zip(oldest..) {
        if expected != *found {
            let reason = if *found < expected { "present twice" } else { "missing" };
            return Err(Fault::new(format!("log segment {expected:08} is {reason} before {}", path.display())));
        }
    }
    let mut replay = Replay::default();
    let mut files = Vec::new();
    for (sequence, path) in segments {
        files.push(OpenSegment::open(environment, sequence, path)?);
    }
    let ends = files.iter().skip(1).map(|next| Some(next.header.previous_end)).chain([None]).collect::<Vec<_>>();
    let mut current = None;
    for (file, end) in files.into_iter().zip(ends) {
        current = Some(replay.replay_segment(file, end)?);
    }
    let Some(current) = current else { return Err(Fault::bug(format!("log segment {newest:08} was not read"))) };
    replay.finish(directory, current)
}

fn create(environment: &Environment, directory: &Path, options: Options) -> Result<Recovered, Fault> {
    let disk = &*environment.disk;
    let log = environment.clock.random();
    let checkpoint = Checkpoint::default();
    let bytes = options.segment_bytes;
    let header = SegmentHeader { log, sequence: 1, bytes, previous_end: 0, checkpoint };
    let current = Spare::begin(disk, directory, bytes)?.into_segment(disk, directory, &header)?;
    let mut index = Index::default();
    index.add(current.for_index());
    Ok(Recovered { log, checkpoint, index, terms: Terms::default(), current, unmarked: false })
}

/// A segment whose header was read.
struct OpenSegment {
    path: PathBuf,
    file: Arc<dyn File>,
    cipher: Cipher,
    header: SegmentHeader,
    header_end: u64,
    length: u64,
}

impl OpenSegment {
    fn open(environment: &Environment, sequence: u64, path: PathBuf) -> Result<Self, Fault> {
        let failed = |error: std::io::Error| Fault::io("cannot read", &path, &error);
        let file: Arc<dyn File> = Arc::from(environment.disk.open(&path, OpenMode::Write).map_err(failed)?);
        let length = file.len().map_err(failed)?;
        let mut start = vec![0; usize::try_from(length.min(4096)).unwrap_or(0)];
        let cipher = Cipher::new(FileKey::read(environment.disk.keyring(), &*file, &path)?);
        let read = file.read_at(&mut start, cipher.header_offset()).map_err(failed)?;
        start.truncate(read);
        let (envelope, header_bytes) = codec::open_any(&start).map_err(|error| Fault::damaged(&path, 0, error))?;
        check_version(&path, 0, &envelope)?;
        if envelope.kind != Kind::LogSegment as u8 {
            return Err(Fault::damaged(&path, 0, "the segment header is missing"));
        }
        let header: SegmentHeader =
            codec::decode_payload(envelope.payload).map_err(|error| Fault::damaged(&path, 0, error))?;
        if header.sequence != sequence {
            let reason = format!("its header names segment {:08}", header.sequence);
            return Err(Fault::damaged(&path, 0, reason));
        }
        if header.bytes != length {
            let reason = format!("it has {length} bytes instead of {}", header.bytes);
            return Err(Fault::damaged(&path, header.bytes.min(length), reason));
        }
        let header_end = cipher.header_offset() + header_bytes as u64;
        Ok(Self { path, file, cipher, header, header_end, length })
    }

    fn read(&self) -> Result<Bytes, Fault> {
        let mut bytes = vec![0; usize::try_from(self.length).unwrap_or(0)];
        let read = self.file.read_at(&mut bytes, 0).map_err(|error| Fault::io("cannot read", &self.path, &error))?;
        bytes.truncate(read);
        Ok(bytes.into())
    }
}

/// The state of the log as replayed so far.
#[derive(Default)]
struct Replay {
    log: Option<u128>,
    checkpoint: Checkpoint,
    index: Index,
    terms: Terms,
    /// The last index in the segments that were already deleted, lowered by any later truncation.
    last_deleted: Option<u64>,
    /// Whether no marker follows the last batch.
    unmarked: bool,
}

impl Replay {
    /// Reads one segment. `end` is where it ends, as the header of the next one says. For the last segment it is
    /// `None`: its end has to be found, and is truncated if it is torn.
    fn replay_segment(&mut self, opened: OpenSegment, end: Option<u64>) -> Result<ActiveSegment, Fault> {
        let header = &opened.header;
        if *self.log.get_or_insert(header.log) != header.log {
            return Err(Fault::damaged(&opened.path, 0, "it belongs to another log"));
        }
        if !header.checkpoint.is_sound() {
            return Err(Fault::damaged(&opened.path, 0, "according to its header the log ends before its purged part"));
        }
        if self.index.segments() == 0 {
            self.checkpoint = header.checkpoint;
            self.last_deleted = index_of(header.checkpoint.last);
        } else if self.checkpoint != header.checkpoint {
            return Err(Fault::damaged(&opened.path, 0, "its header disagrees with the segments before it"));
        }
        self.index.add(Segment::new(header.sequence, opened.path.clone(), opened.file.clone(), opened.cipher.clone()));
        let bytes = opened.read()?;
        let mut reader =
            SegmentReader::new(opened.path.clone(), bytes, header, opened.header_end, opened.cipher.clone());
        self.unmarked = false;
        let found_end = self.replay_batches(&mut reader, opened.header_end, end)?;
        if end.is_none() {
            reader.repair_end(&*opened.file, found_end)?;
        }
        let OpenSegment { path, file, cipher, header, length, .. } = opened;
        Ok(ActiveSegment { sequence: header.sequence, path, file, cipher, bytes: length, end: found_end })
    }

    /// Reads batches from `at` on, and returns where they end.
    fn replay_batches(&mut self, reader: &mut SegmentReader, mut at: u64, end: Option<u64>) -> Result<u64, Fault> {
        while end.is_none_or(|end| at < end) {
            let header_offset = next_header_offset(at);
            let (records, marker) = match reader.header(header_offset)? {
                HeaderSlot::Batch { records, marker } => (records, marker),
                HeaderSlot::Unreadable(reason) => {
                    return end_if_torn(reader, at, header_offset..header_offset + BATCH_BYTES, end, &reason);
                }
            };
            // A batch is atomic, so all of it is checked before any record is replayed.
            if let Err((offset, reason)) = reader.check(&records)? {
                return end_if_torn(reader, at, offset..records.end, end, &reason);
            }
            at = records.end;
            self.replay_records(reader, records)?;
            self.unmarked = !marker;
        }
        if end.is_some_and(|end| at != end) {
            return Err(reader.damaged(at, "a batch extends beyond the end of the segment"));
        }
        Ok(at)
    }

    fn replay_records(&mut self, reader: &SegmentReader, records: Range<u64>) -> Result<(), Fault> {
        let mut at = records.start;
        while at < records.end {
            let (envelope, length) = reader.open(at).map_err(|error| reader.damaged(at, error))?;
            let replayed = self.replay_record(reader, at, &envelope, length);
            replayed.map_err(|reason| reader.damaged(at, reason))?;
            at += length as u64;
        }
        Ok(())
    }

    fn replay_record(
        &mut self,
        reader: &SegmentReader,
        at: u64,
        envelope: &Envelope<&[u8]>,
        length: usize,
    ) -> Result<(), String> {
        let payload = envelope.payload;
        let to_text = |error: DecodeError| error.to_string();
        if envelope.kind == Kind::LogEntry as u8 {
            let entry = position(&reader.entry(at, length).map_err(to_text)?);
            self.checkpoint.append(entry)?;
            self.terms.push(entry);
            self.index.note_written(entry.index);
            return self.index.push(entry.index, at).map_err(|fault| fault.to_string());
        }
        if envelope.kind == Kind::LogVote as u8 {
            self.checkpoint.vote = Some(codec::decode_payload(payload).map_err(to_text)?);
        } else if envelope.kind == Kind::LogCommitted as u8 {
            self.checkpoint.committed = Some(codec::decode_payload(payload).map_err(to_text)?);
        } else if envelope.kind == Kind::LogTruncate as u8 {
            self.truncate(codec::decode_payload(payload).map_err(to_text)?)?;
        } else if envelope.kind == Kind::LogPurge as u8 {
            self.purge(codec::decode_payload(payload).map_err(to_text)?)?;
        } else {
            return Err(format!("a record of kind {} is not allowed in a batch", envelope.kind));
        }
        Ok(())
    }

    fn truncate(&mut self, after: Option<Position>) -> Result<(), String> {
        self.checkpoint.truncate(after);
        let last = index_of(self.checkpoint.last);
        if let Some(kept) = self.checkpoint.last.filter(|_| last > index_of(self.checkpoint.purged))
            && !self.has_entry(kept.index)
        {
            return Err(format!("it truncates the log after entry {kept}, which is missing"));
        }
        self.last_deleted = self.last_deleted.min(last);
        self.index.truncate(last);
        self.terms.truncate(last);
        Ok(())
    }

    fn purge(&mut self, up_to: Position) -> Result<(), String> {
        self.checkpoint.purge(up_to);
        let purged = index_of(self.checkpoint.purged);
        let last = index_of(self.checkpoint.last);
        if purged < last && !self.has_entry(purged.map_or(0, |purged| purged.saturating_add(1))) {
            return Err(format!("it purges up to {up_to}, but the next entry is missing"));
        }
        self.index.purge(up_to.index);
        self.terms.purge(up_to.index, last);
        Ok(())
    }

    /// Whether an entry was read, or was in a deleted segment. Only for indexes up to the last entry.
    fn has_entry(&self, index: u64) -> bool {
        Some(index) <= self.last_deleted || self.terms.at(index).is_some()
    }

    /// Checks that every entry from the purged position to the end is there.
    fn finish(self, directory: &Path, current: ActiveSegment) -> Result<Recovered, Fault> {
        let Self { log, checkpoint, index, terms, last_deleted, unmarked } = self;
        if last_deleted > index_of(checkpoint.purged) {
            let oldest = index.oldest_sequence().unwrap_or(0);
            let missing = oldest.saturating_sub(1);
            let reason = format!("log segment {missing:08} is missing in {}: entries before", directory.display());
            return Err(Fault::new(format!("{reason} segment {oldest:08} are not purged")));
        }
        let Some(log) = log else { return Err(Fault::bug("a log without segments was read")) };
        Ok(Recovered { log, checkpoint, index, terms, current, unmarked })
    }
}

/// Returns `at` as the end of the log, if the unreadable bytes in `bad` are a torn end and not damage. If the segment
/// has a known `end` (it is not the last one), they are always damage.
fn end_if_torn(reader: &SegmentReader, at: u64, bad: Range<u64>, end: Option<u64>, reason: &str) -> Result<u64, Fault> {
    if end.is_some() {
        return Err(reader.damaged(bad.start, reason));
    }
    reader.check_torn_end(bad.start, bad.end, reason)?;
    Ok(at)
}
