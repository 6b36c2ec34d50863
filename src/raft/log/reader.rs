//! Reads one segment at start, and decides whether unreadable bytes are damage (see [`super::recovery`] for the rules).

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::disk::File;
use meshstore_store::codec::{self, DecodeError, Envelope, Kind};

use super::{
    cipher::Cipher,
    format::{BATCH_BYTES, Batch, SECTOR, SegmentHeader},
    segment::write_zeros,
};
use crate::types::LogEntry;

/// The newest version of the log's records that this binary knows.
const MAX_VERSION: u8 = 1;
/// The block size used when scanning for zeros, in bytes.
const BLOCK_BYTES: usize = 4096;

/// One segment while it is read.
pub(super) struct SegmentReader {
    path: PathBuf,
    sequence: u64,
    log: u128,
    cipher: Cipher,
    bytes: Bytes,
    /// Everything before this is known to be synced.
    synced: u64,
}

/// What was found at an offset where a batch header is expected.
pub(super) enum HeaderSlot {
    /// A batch or a marker (which has no records).
    Batch { records: Range<u64>, marker: bool },
    /// Nothing readable, and why.
    Unreadable(String),
}

/// Refuses records that a newer binary wrote.
pub(super) fn check_version(path: &Path, offset: u64, envelope: &Envelope<&[u8]>) -> Result<(), Fault> {
    let known = [
        Kind::LogSegment,
        Kind::LogBatch,
        Kind::LogEntry,
        Kind::LogVote,
        Kind::LogCommitted,
        Kind::LogTruncate,
        Kind::LogPurge,
        Kind::LogSynced,
    ];
    let at = |reason: &dyn std::fmt::Display| Fault::new(format!("{} at offset {offset}: {reason}", path.display()));
    let Some(kind) = known.into_iter().find(|kind| *kind as u8 == envelope.kind) else {
        let reason = format!("a record of kind {} is unknown to this program; use a newer meshstore", envelope.kind);
        return Err(at(&reason));
    };
    if envelope.version == 0 || envelope.version > MAX_VERSION {
        return Err(at(&DecodeError::Newer { kind, version: envelope.version, known: MAX_VERSION }));
    }
    Ok(())
}

impl SegmentReader {
    /// A reader over the whole content of a segment file.
    pub(super) fn new(path: PathBuf, bytes: Bytes, header: &SegmentHeader, header_end: u64, cipher: Cipher) -> Self {
        Self { path, sequence: header.sequence, log: header.log, cipher, bytes, synced: header_end }
    }

    /// The bytes from an offset on.
    fn bytes_from(&self, at: u64) -> &[u8] {
        usize::try_from(at).ok().and_then(|at| self.bytes.get(at..)).unwrap_or_default()
    }

    fn slice(&self, range: Range<u64>) -> &[u8] {
        let length = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(0);
        let bytes = self.bytes_from(range.start);
        bytes.get(..length).unwrap_or(bytes)
    }

    /// The record at `at`, and its length.
    pub(super) fn open(&self, at: u64) -> Result<(Envelope<&[u8]>, usize), DecodeError> {
        codec::open_any(self.bytes_from(at))
    }

    /// The entry in the record at `at`.
    pub(super) fn entry(&self, at: u64, length: usize) -> Result<LogEntry, DecodeError> {
        let record = self.slice(at..at.saturating_add(length as u64));
        self.cipher.read(self.bytes.slice_ref(record))
    }

    /// A damage fault that names this file and an offset.
    pub(super) fn damaged(&self, at: u64, reason: impl std::fmt::Display) -> Fault {
        Fault::damaged(&self.path, at, reason)
    }

    /// Reads the batch header or marker at `offset`.
    pub(super) fn header(&mut self, offset: u64) -> Result<HeaderSlot, Fault> {
        if is_zero(self.slice(offset..offset + BATCH_BYTES)) {
            return Ok(HeaderSlot::Unreadable("zeros where a batch should begin".into()));
        }
        let envelope = match self.open(offset) {
            Ok((envelope, _)) => envelope,
            Err(error) => return Ok(HeaderSlot::Unreadable(error.to_string())),
        };
        check_version(&self.path, offset, &envelope)?;
        let marker = envelope.kind == Kind::LogSynced as u8;
        if !marker && envelope.kind != Kind::LogBatch as u8 {
            return Err(self.damaged(offset, "a record stands outside of a batch"));
        }
        let batch = Batch::decode(envelope.payload).map_err(|error| self.damaged(offset, error))?;
        let records = offset + BATCH_BYTES..(offset + BATCH_BYTES).saturating_add(batch.bytes);
        if !self.belongs_here(&batch, offset) || records.end > self.bytes.len() as u64 {
            return Err(self.damaged(offset, "a batch header that belongs elsewhere"));
        }
        if batch.synced.segment == self.sequence {
            self.synced = self.synced.max(batch.synced.offset);
        }
        Ok(HeaderSlot::Batch { records, marker })
    }

    fn belongs_here(&self, batch: &Batch, offset: u64) -> bool {
        batch.log == self.log && batch.at.segment == self.sequence && batch.at.offset == offset
    }

    /// Checks the records of a batch without replaying them. The inner error is the offset of the first unreadable record, and
    /// the reason.
    pub(super) fn check(&self, records: &Range<u64>) -> Result<Result<(), (u64, String)>, Fault> {
        let mut at = records.start;
        while at < records.end {
            match self.open(at) {
                Ok((envelope, length)) => {
                    check_version(&self.path, at, &envelope)?;
                    let end = at + length as u64;
                    if end > records.end {
                        return Ok(Err((at, "a record extends beyond the end of its batch".into())));
                    }
                    at = end;
                }
                Err(error) => return Ok(Err((at, error.to_string()))),
            }
        }
        Ok(Ok(()))
    }

    /// Decides whether the unreadable bytes at `bad_offset`, in the log's last segment, are a torn end (`Ok`) or damage. The batch
    /// or header that they belong to reaches up to `batch_end`.
    pub(super) fn check_torn_end(&self, bad_offset: u64, batch_end: u64, reason: &str) -> Result<(), Fault> {
        if let Some(at) = self.find_sync_proof(bad_offset) {
            return Err(
                self.damaged(bad_offset, format!("{reason}; the record at {at} shows that this part was synced"))
            );
        }
        // Sectors that a power cut kept from being written are still zeros.
        let mut at = bad_offset;
        let end = batch_end.min(self.bytes.len() as u64);
        let mut torn = at >= end;
        while at < end && !torn {
            let next = (at / SECTOR + 1).saturating_mul(SECTOR).min(end);
            torn = is_zero(self.slice(at..next));
            at = next;
        }
        if torn { Ok(()) } else { Err(self.damaged(bad_offset, reason)) }
    }

    /// The offset of a later batch header or marker which proves that the bytes at `bad_offset` were synced.
    fn find_sync_proof(&self, bad_offset: u64) -> Option<u64> {
        let mut at = bad_offset + 1;
        while let Some(rest) = Some(self.bytes_from(at)).filter(|rest| !rest.is_empty()) {
            let block = rest.get(..BLOCK_BYTES).unwrap_or(rest);
            if is_zero(block) {
                at += block.len() as u64;
                continue;
            }
            let proves_sync = |at: &u64| self.batch_at(*at).is_some_and(|batch| batch.synced.offset > bad_offset);
            if let Some(found) = (at..at + block.len() as u64).find(proves_sync) {
                return Some(found);
            }
            at += block.len() as u64;
        }
        None
    }

    fn batch_at(&self, at: u64) -> Option<Batch> {
        let bytes = self.bytes_from(at);
        // A cheap test first, since this is called for every offset.
        codec::sealed_len(bytes).filter(|length| *length as u64 == BATCH_BYTES)?;
        let (envelope, _) = codec::open_any(bytes).ok()?;
        let is_header = [Kind::LogBatch as u8, Kind::LogSynced as u8].contains(&envelope.kind);
        let batch = Batch::decode(envelope.payload).ok().filter(|_| is_header)?;
        (self.belongs_here(&batch, at) && batch.synced.segment == self.sequence).then_some(batch)
    }

    /// Prepares the segment for being written from `end` on: rewrites the bytes that are not known to be synced, zeroes
    /// everything after `end`, and syncs both.
    pub(super) fn repair_end(&self, file: &dyn File, end: u64) -> Result<(), Fault> {
        let failed = |error: std::io::Error| Fault::io("cannot repair the end of", &self.path, &error);
        let mut changed = self.synced < end;
        if changed {
            file.write_all_at(self.slice(self.synced..end), self.synced).map_err(failed)?;
        }
        let mut at = end;
        while let Some(rest) = Some(self.bytes_from(at)).filter(|rest| !rest.is_empty()) {
            let block = rest.get(..BLOCK_BYTES).unwrap_or(rest);
            let next = at + block.len() as u64;
            if !is_zero(block) {
                changed = true;
                write_zeros(file, at, next).map_err(failed)?;
            }
            at = next;
        }
        if changed { file.sync().map_err(failed) } else { Ok(()) }
    }
}

/// Whether all bytes (at most a block) are zero.
fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    // Comparing slices is fast even in builds without optimisation.
    ZEROS.get(..bytes.len()).is_some_and(|zeros| zeros == bytes)
}
