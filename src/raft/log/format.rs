//! The on-disk format of a segment. Everything here is frozen, since later releases must read it.
//!
//! ```text
//! <sequence, 8 digits>-<index of the first entry that it may hold, 20 digits>.log
//!
//! key header, if it is encrypted | LogSegment header | batch | batch | LogSynced | batch ... | zeros
//! batch = LogBatch header | records: LogEntry, LogVote, LogCommitted, LogTruncate, LogPurge
//! ```
//!
//! Batch headers ([`StoredBatch`]) and markers have a fixed size and never cross a sector; up to 68 zeros of padding before them
//! ensure that. So after a power cut a header is either whole or all zeros, and anything else is damage.

use meshstore_api::model::Position;
use meshstore_store::codec::{self, DecodeError, HEADER_BYTES, Kind};
use serde::{Deserialize, Serialize};

use crate::types::StoredVote;

/// A disk writes this many bytes atomically.
pub(super) const SECTOR: u64 = 512;
/// The whole size of a batch header, and of a marker.
pub(super) const BATCH_BYTES: u64 = HEADER_BYTES as u64 + 56;
/// The name of a segment that is being prepared.
pub(super) const SPARE: &str = "spare";

/// The content of a batch header or a marker. Since it includes the log's random id, no bytes that a user stores in an entry
/// can be mistaken for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    /// The log's random id.
    pub(super) log: u128,
    /// The location of this header or marker.
    pub(super) at: Location,
    /// Bytes of the records after it; 0 for a marker.
    pub(super) bytes: u64,
    /// Everything before this was synced when this was written.
    pub(super) synced: Location,
}

/// An offset in a segment. Ordered as the log is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    /// The segment's sequence number.
    pub(super) segment: u64,
    /// The offset in it.
    pub(super) offset: u64,
}

/// [`Batch`], frozen, with a fixed size.
#[derive(Serialize, Deserialize)]
struct StoredBatch {
    log: [u8; 16],
    segment: [u8; 8],
    offset: [u8; 8],
    bytes: [u8; 8],
    synced_segment: [u8; 8],
    synced_offset: [u8; 8],
}

impl Batch {
    /// Encodes it as an envelope of [`BATCH_BYTES`].
    pub(super) fn encode(&self, kind: Kind) -> bytes::Bytes {
        let stored = StoredBatch {
            log: self.log.to_le_bytes(),
            segment: self.at.segment.to_le_bytes(),
            offset: self.at.offset.to_le_bytes(),
            bytes: self.bytes.to_le_bytes(),
            synced_segment: self.synced.segment.to_le_bytes(),
            synced_offset: self.synced.offset.to_le_bytes(),
        };
        codec::encode(kind, &stored)
    }

    /// Decodes the payload of such an envelope.
    pub(super) fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let stored: StoredBatch = codec::decode_payload(payload)?;
        let location =
            |segment, offset| Location { segment: u64::from_le_bytes(segment), offset: u64::from_le_bytes(offset) };
        Ok(Self {
            log: u128::from_le_bytes(stored.log),
            at: location(stored.segment, stored.offset),
            bytes: u64::from_le_bytes(stored.bytes),
            synced: location(stored.synced_segment, stored.synced_offset),
        })
    }
}

/// The first record of a segment. It summarizes the log before it, so all earlier segments can be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SegmentHeader {
    /// The log's random id.
    pub(super) log: u128,
    /// This segment's number, 1 for the log's first.
    pub(super) sequence: u64,
    /// The file's size.
    pub(super) bytes: u64,
    /// Where the segment before this one ends; 0 if there is none.
    pub(super) previous_end: u64,
    /// Summary of the log before this segment.
    pub(super) checkpoint: Checkpoint,
}

/// Summary of the log up to some point in it: everything but the entries themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The vote.
    pub(super) vote: Option<StoredVote>,
    /// The last entry that is known to be committed.
    pub(super) committed: Option<Position>,
    /// The last entry that is purged.
    pub(super) purged: Option<Position>,
    /// The last entry; the purged position if there is none after it.
    pub(super) last: Option<Position>,
}

impl Checkpoint {
    /// Whether it is consistent: the log never ends before the purged position.
    pub(super) fn is_sound(&self) -> bool {
        index_of(self.purged) <= index_of(self.last)
    }

    /// The index that the next entry has to have; `None` if the log never held one, and any will do.
    pub(super) fn next_index(&self) -> Option<u64> {
        self.last.map(|last| last.index.saturating_add(1))
    }

    /// Records an appended entry; returns the reason as an error if it cannot follow the last one.
    pub(super) fn append(&mut self, entry: Position) -> Result<(), String> {
        if self.next_index().is_some_and(|next| next != entry.index) {
            let last = self.last.unwrap_or_default();
            return Err(format!("entry {entry} cannot follow {last}"));
        }
        if entry.index == u64::MAX {
            return Err(format!("entry {entry} is invalid: no other could follow it"));
        }
        self.last = Some(entry);
        Ok(())
    }

    /// Removes the entries that follow `after`, but none that are purged.
    pub(super) fn truncate(&mut self, after: Option<Position>) {
        let last_retained = if index_of(after) < index_of(self.purged) { self.purged } else { after };
        if index_of(last_retained) < index_of(self.last) {
            self.last = last_retained;
        }
    }

    /// Purges the entries up to `up_to`, which may be beyond the last one.
    pub(super) fn purge(&mut self, up_to: Position) {
        if Some(up_to.index) > index_of(self.purged) {
            self.purged = Some(up_to);
            if Some(up_to.index) >= index_of(self.last) {
                self.last = Some(up_to);
            }
        }
    }
}

/// The index of a position; `None` is before every index.
pub(super) fn index_of(position: Option<Position>) -> Option<u64> {
    position.map(|position| position.index)
}

/// A segment's file name.
pub(super) fn segment_name(sequence: u64, first: u64) -> String {
    format!("{sequence:08}-{first:020}.log")
}

/// The sequence number in a segment's file name; `None` if it is not one.
pub(super) fn parse_segment_name(name: &str) -> Option<u64> {
    let (sequence, first) = name.strip_suffix(".log")?.split_once('-')?;
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    (sequence.len() >= 8 && first.len() == 20 && digits(sequence) && digits(first)).then_some(())?;
    sequence.parse().ok()
}

/// The first offset at or after `offset` where a batch header fits: it must not cross a sector.
pub(super) fn next_header_offset(offset: u64) -> u64 {
    let remaining = SECTOR - offset % SECTOR;
    if remaining < BATCH_BYTES { offset + remaining } else { offset }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn a_batch_header_has_exactly_these_bytes() {
        let batch = Batch {
            log: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
            at: Location { segment: 3, offset: 512 },
            bytes: 1000,
            synced: Location { segment: 2, offset: 70_000 },
        };
        let sealed = batch.encode(Kind::LogBatch);
        assert_eq!(sealed.len() as u64, BATCH_BYTES);
        assert_eq!(
            hex(&sealed),
            "4d5311010038000000a4df6f6e100f0e0d0c0b0a0908070605040302010300000000000000\
             0002000000000000e80300000000000002000000000000007011010000000000"
        );
        assert_eq!(Batch::decode(&sealed[HEADER_BYTES..]), Ok(batch));
    }

    #[test]
    fn a_segment_header_has_exactly_these_bytes() {
        let header = SegmentHeader {
            log: 7,
            sequence: 2,
            bytes: 65_536,
            previous_end: 300,
            checkpoint: Checkpoint {
                vote: Some(StoredVote { term: 4, node: 1, committed: true }),
                committed: Some(Position { term: 3, index: 9 }),
                purged: None,
                last: Some(Position { term: 4, index: 11 }),
            },
        };
        let sealed = codec::encode(Kind::LogSegment, &header);
        assert_eq!(hex(&sealed), "4d5310010015000000cf4809150702fc00000100fb2c01010401010103090001040b");
        assert_eq!(codec::decode(Kind::LogSegment, &sealed), Ok(header));
    }

    #[test]
    fn the_small_records_have_exactly_these_bytes() {
        let vote = codec::encode(Kind::LogVote, &StoredVote { term: 5, node: 2, committed: false });
        assert_eq!(hex(&vote), "4d5313010003000000f3799f66050200");
        let position = Position { term: 1, index: 300 };
        assert_eq!(hex(&codec::encode(Kind::LogCommitted, &position)), "4d5314010004000000d027f5c701fb2c01");
        assert_eq!(hex(&codec::encode(Kind::LogTruncate, &None::<Position>)), "4d531501000100000010076d3000");
        assert_eq!(hex(&codec::encode(Kind::LogPurge, &position)), "4d5316010004000000a3befaec01fb2c01");
    }

    #[test]
    fn segment_names_contain_sequence_and_first_index() {
        assert_eq!(segment_name(12, 345), "00000012-00000000000000000345.log");
        assert_eq!(parse_segment_name("00000012-00000000000000000345.log"), Some(12));
        for foreign in ["spare", "00000012.log", "0000001x-00000000000000000345.log", "1-2.log"] {
            assert_eq!(parse_segment_name(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn a_header_never_crosses_a_sector() {
        for offset in 0..2 * SECTOR {
            let aligned = next_header_offset(offset);
            assert!(aligned >= offset && aligned - offset < BATCH_BYTES);
            assert_eq!(aligned / SECTOR, (aligned + BATCH_BYTES - 1) / SECTOR);
        }
    }
}
