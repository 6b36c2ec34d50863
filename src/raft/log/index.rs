//! The location of each entry on disk: a four-byte offset per entry, grouped by segment.

use std::{
    collections::VecDeque,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::disk::File;
use meshstore_store::codec::{self, HEADER_BYTES};
use openraft::entry::RaftEntry;

use super::cipher::Cipher;
use crate::types::LogEntry;

/// A segment, and the readable entries in it.
pub(super) struct Segment {
    sequence: u64,
    path: Arc<Path>,
    file: Arc<dyn File>,
    cipher: Cipher,
    /// The highest index that was ever written to it, even if that entry is truncated.
    highest: Option<u64>,
    /// The index of the first of `offsets`.
    first: u64,
    offsets: Vec<u32>,
}

/// All segments, oldest first.
#[derive(Default)]
pub(super) struct Index {
    segments: VecDeque<Segment>,
}

/// Consecutive entries of one segment, to be read without any lock: what is written there is never
/// overwritten, and a removed file can still be read through handles that are still open.
pub(super) struct Run {
    path: Arc<Path>,
    file: Arc<dyn File>,
    cipher: Cipher,
    first: u64,
    offsets: Vec<u32>,
}

impl Segment {
    /// A segment without entries.
    pub(super) fn new(sequence: u64, path: PathBuf, file: Arc<dyn File>, cipher: Cipher) -> Self {
        Self { sequence, path: Arc::from(path), file, cipher, highest: None, first: 0, offsets: Vec::new() }
    }

    fn end(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }
}

impl Index {
    /// Adds the next segment.
    pub(super) fn add(&mut self, segment: Segment) {
        self.segments.push_back(segment);
    }

    /// How many segments there are.
    pub(super) fn segments(&self) -> usize {
        self.segments.len()
    }

    /// Notes that an entry was written to the last segment, whether it can still be read or not.
    pub(super) fn note_written(&mut self, index: u64) {
        if let Some(segment) = self.segments.back_mut() {
            segment.highest = segment.highest.max(Some(index));
        }
    }

    /// Adds an entry in the last segment. It has to follow all others.
    pub(super) fn push(&mut self, index: u64, offset: u64) -> Result<(), Fault> {
        let next_index = self.segments.iter().rev().find(|segment| !segment.offsets.is_empty()).map(Segment::end);
        let Some((segment, offset)) = self.segments.back_mut().zip(u32::try_from(offset).ok()) else {
            return Err(Fault::bug(format!("no segment can hold entry {index} at {offset}")));
        };
        if next_index.is_some_and(|next| next != index) {
            return Err(Fault::bug(format!("entry {index} was written where {next_index:?} follows")));
        }
        if segment.offsets.is_empty() {
            segment.first = index;
        }
        segment.offsets.push(offset);
        Ok(())
    }

    /// Removes the entries after `last`, or all entries if it is `None`.
    pub(super) fn truncate(&mut self, last: Option<u64>) {
        let retained_end = last.map_or(0, |last| last.saturating_add(1));
        for segment in self.segments.iter_mut().rev().filter(|segment| !segment.offsets.is_empty()) {
            let kept = usize::try_from(retained_end.saturating_sub(segment.first)).unwrap_or(usize::MAX);
            segment.offsets.truncate(kept);
            if kept > 0 {
                break;
            }
        }
    }

    /// Removes the offsets of each segment that has no entries after `up_to`.
    pub(super) fn purge(&mut self, up_to: u64) {
        for segment in self.segments.iter_mut().filter(|segment| !segment.offsets.is_empty()) {
            if segment.end() > up_to.saturating_add(1) {
                break;
            }
            segment.offsets = Vec::new();
        }
    }

    /// Removes the oldest segment and returns its path, if it is not the last one and none of it is needed once `purged` is
    /// durable.
    pub(super) fn remove_purged(&mut self, purged: Option<u64>) -> Option<Arc<Path>> {
        let oldest = self.segments.front()?;
        if self.segments.len() < 2 || oldest.highest > purged {
            return None;
        }
        self.segments.pop_front().map(|segment| segment.path)
    }

    /// The index of the last entry that is not in one of the newest `segments` segments.
    pub(super) fn last_before(&self, segments: usize) -> Option<u64> {
        let mut older = self.segments.iter().rev().skip(segments);
        older.find(|segment| !segment.offsets.is_empty()).map(|segment| segment.end() - 1)
    }

    /// The sequence number of the oldest segment.
    pub(super) fn oldest_sequence(&self) -> Option<u64> {
        self.segments.front().map(|segment| segment.sequence)
    }

    /// The sequence number of the newest segment.
    pub(super) fn newest_sequence(&self) -> Option<u64> {
        self.segments.back().map(|segment| segment.sequence)
    }

    /// The highest index that was written to the segments before this one.
    pub(super) fn highest_before(&self, sequence: u64) -> Option<u64> {
        self.segments.iter().filter(|segment| segment.sequence < sequence).filter_map(|segment| segment.highest).max()
    }

    /// Plans to read the entries of `range`, all of which are on disk: about `max_bytes` (which may be exceeded by one
    /// or two entries), and at least one entry. Also returns the unused part of `max_bytes`. Errors: the index of an
    /// entry that is missing.
    pub(super) fn runs(&self, range: Range<u64>, max_bytes: usize) -> Result<(Vec<Run>, usize), u64> {
        let mut runs: Vec<Run> = Vec::new();
        let mut at = range.start;
        let mut remaining = max_bytes;
        while at < range.end && (remaining > 0 || runs.is_empty()) {
            let (run, is_limited) = self.run(at..range.end, remaining).ok_or(at)?;
            at = run.end();
            remaining = remaining.saturating_sub(run.span());
            runs.push(run);
            if is_limited {
                break;
            }
        }
        Ok((runs, remaining))
    }

    /// The part of `range` that is in the same segment as its first entry, up to `max_bytes` but at least one entry, and
    /// whether that limit cut it; `None` if the first entry is not on disk.
    fn run(&self, range: Range<u64>, max_bytes: usize) -> Option<(Run, bool)> {
        let segment = self.segments.iter().find(|segment| (segment.first..segment.end()).contains(&range.start))?;
        let from = usize::try_from(range.start - segment.first).ok()?;
        let to = usize::try_from(range.end.min(segment.end()) - segment.first).ok()?;
        let offsets = segment.offsets.get(from..to)?;
        let start = *offsets.first()?;
        let count = offsets.partition_point(|offset| (offset - start) as usize <= max_bytes).max(1);
        let is_limited = count < offsets.len();
        let offsets = offsets.iter().copied().take(count).collect();
        let Segment { path, file, cipher, .. } = segment;
        Some((
            Run { path: path.clone(), file: file.clone(), cipher: cipher.clone(), first: range.start, offsets },
            is_limited,
        ))
    }
}

impl Run {
    /// The index after its last entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }

    /// The bytes from its first entry to its last.
    pub(super) fn span(&self) -> usize {
        let first = self.offsets.first();
        let last = self.offsets.last();
        first.zip(last).map_or(0, |(first, last)| (last - first) as usize)
    }

    /// Reads the entries.
    pub(super) fn read(&self) -> Result<Vec<LogEntry>, Fault> {
        let Some((&first, &last)) = self.offsets.first().zip(self.offsets.last()) else { return Ok(Vec::new()) };
        let header = self.bytes(u64::from(last), HEADER_BYTES)?;
        let length = codec::sealed_len(&header).ok_or_else(|| self.damaged(last, "no entry begins here"))?;
        let bytes = self.bytes(u64::from(first), (last - first) as usize + length)?;
        let mut entries: Vec<LogEntry> = Vec::with_capacity(self.offsets.len());
        // The offsets come first in the zip, so that the index is never advanced beyond the last entry, where it could
        // overflow.
        for (&offset, index) in self.offsets.iter().zip(self.first..) {
            let at = (offset - first) as usize;
            let end = bytes.get(at..).and_then(codec::sealed_len).map(|length| at.saturating_add(length));
            let Some(end) = end.filter(|end| *end <= bytes.len()) else {
                return Err(self.damaged(offset, "no entry begins here"));
            };
            let entry = self.cipher.read(bytes.slice(at..end)).map_err(|error| self.damaged(offset, error))?;
            if entry.log_id_parts().1 != index {
                return Err(self.damaged(offset, format!("entry {index} should stand here")));
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    fn bytes(&self, offset: u64, length: usize) -> Result<Bytes, Fault> {
        let mut buffer = vec![0; length];
        let read =
            self.file.read_at(&mut buffer, offset).map_err(|error| Fault::io("cannot read", &self.path, &error))?;
        if read != length {
            return Err(Fault::damaged(&self.path, offset, "the file ends inside an entry"));
        }
        Ok(buffer.into())
    }

    fn damaged(&self, offset: u32, reason: impl std::fmt::Display) -> Fault {
        Fault::damaged(&self.path, u64::from(offset), reason)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    struct NoFile;

    impl File for NoFile {
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }
        fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
            Ok(())
        }
        fn len(&self) -> io::Result<u64> {
            Ok(0)
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Ok(())
        }
        fn sync(&self) -> io::Result<()> {
            Ok(())
        }
        fn try_lock(&self) -> io::Result<bool> {
            Ok(true)
        }
    }

    fn index(segments: &[Range<u64>]) -> Index {
        let mut index = Index::default();
        for (sequence, range) in (1..).zip(segments) {
            index.add(Segment::new(sequence, format!("{sequence}").into(), Arc::new(NoFile), Cipher::default()));
            for at in range.clone() {
                index.note_written(at);
                index.push(at, (at - range.start) * 100).unwrap();
            }
        }
        index
    }

    fn found(index: &Index, range: Range<u64>) -> Option<(u64, usize)> {
        index.run(range, usize::MAX).map(|(run, _)| (run.first, run.offsets.len()))
    }

    #[test]
    fn a_run_ends_with_its_segment_or_its_bytes() {
        let index = index(&[5..10, 10..12]);
        assert_eq!(found(&index, 6..12), Some((6, 4)));
        assert_eq!(found(&index, 10..11), Some((10, 1)));
        assert_eq!(found(&index, 4..5), None);
        assert_eq!(found(&index, 12..13), None);
        assert_eq!(index.run(5..10, 250).map(|(run, cut)| (run.offsets.len(), cut)), Some((3, true)));
        assert_eq!(index.run(5..10, 400).map(|(run, cut)| (run.offsets.len(), cut)), Some((5, false)));
    }

    /// The limit applies to all runs together, even if the next entry is larger than the remaining budget.
    #[test]
    fn no_more_is_read_than_was_requested() {
        let index = index(&[5..10, 10..500]);
        let read =
            |range, bytes| index.runs(range, bytes).map(|(runs, _)| runs.iter().map(|run| run.offsets.len()).collect());
        assert_eq!(read(5..500, 250), Ok(vec![3]));
        assert_eq!(read(5..500, 650), Ok(vec![5, 3]));
        assert_eq!(read(5..500, 1), Ok(vec![1]));
        assert_eq!(read(5..10, 0), Ok(vec![1]));
        assert_eq!(read(5..500, usize::MAX), Ok(vec![5, 490]));
        assert_eq!(read(490..501, 10_000), Err::<Vec<usize>, _>(500));
    }

    #[test]
    fn truncation_spans_segments_and_new_entries_follow() {
        let mut index = index(&[5..10, 10..12]);
        index.truncate(Some(7));
        assert_eq!(found(&index, 7..20), Some((7, 1)));
        assert_eq!(found(&index, 8..20), None);
        assert!(index.push(9, 300).is_err(), "a hole");
        index.push(8, 300).unwrap();
        assert_eq!(found(&index, 8..20), Some((8, 1)));
        index.truncate(None);
        assert_eq!(found(&index, 5..20), None);
    }

    #[test]
    fn a_segment_is_removed_when_every_entry_it_ever_held_is_purged() {
        let mut index = index(&[5..10, 10..12]);
        index.truncate(Some(7));
        index.purge(7);
        assert_eq!(found(&index, 7..20), None);
        assert_eq!(index.remove_purged(Some(7)), None, "entry 9 was there: who reads from here on needs its end");
        assert!(index.remove_purged(Some(9)).is_some());
        assert_eq!(index.remove_purged(Some(20)), None, "the last stays");
    }
}
