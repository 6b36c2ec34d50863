//! Entries of consensus logs, for clients and layers.

use std::ops::{RangeFrom, RangeFull, RangeInclusive};

use crate::model::{Position, mesh::Stored, proposal::Batch};

/// An entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
    /// The contents: JSON, exactly as it was appended.
    pub entry_json: String,
}

/// Identifies an entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// The group.
    pub group: String,
    /// The index.
    pub index: u64,
    /// The term.
    pub term: u64,
}

/// A range of indexes in which `last == 0` means the end of the log. For a computed bound that may be 0, such as the
/// last acknowledged index, write `first..=last` instead: see [`IndexRange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Indexes {
    /// The first index.
    pub first: u64,
    /// The last index, inclusive; 0 for the end of the log.
    pub last: u64,
}

impl Indexes {
    /// The last index, inclusive; `u64::MAX` for the end of the log.
    pub fn end(self) -> u64 {
        if self.last == 0 { u64::MAX } else { self.last }
    }
}

/// A range of indexes in a log, made from `first..=last`, `first..`, `..` or [`Indexes`]. It is empty if `last` is before `first`,
/// as in `1..=0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexRange {
    first: u64,
    last: Option<u64>,
}

impl IndexRange {
    /// The canonical empty range. It avoids a last index of 0, which list requests interpret as the end of the log.
    const EMPTY: Self = Self { first: 2, last: Some(1) };

    /// From `first` through `last`, or without `last` to the end of the log.
    pub fn new(first: u64, last: Option<u64>) -> Self {
        if last.is_some_and(|last| last < first) { Self::EMPTY } else { Self { first, last } }
    }

    /// The first index.
    pub fn first(self) -> u64 {
        self.first
    }

    /// The last index, inclusive; `None` for the end of the log.
    pub fn last(self) -> Option<u64> {
        self.last
    }

    /// The last index, inclusive; `u64::MAX` for the end of the log.
    pub fn end(self) -> u64 {
        self.last.unwrap_or(u64::MAX)
    }

    /// Whether no index is in the range.
    pub fn is_empty(self) -> bool {
        self == Self::EMPTY
    }

    /// The smallest [`Indexes`] that cover the range. `Indexes` cannot end at 0, so for `0..=0` the result also includes index 1.
    pub fn covering(self) -> Indexes {
        Indexes { first: self.first, last: self.last.map_or(0, |last| last.max(1)) }
    }

    /// Whether an index is in the range.
    pub fn contains(self, index: u64) -> bool {
        (self.first..=self.end()).contains(&index)
    }
}

impl From<Indexes> for IndexRange {
    fn from(Indexes { first, last }: Indexes) -> Self {
        Self::new(first, (last != 0).then_some(last))
    }
}

impl From<RangeInclusive<u64>> for IndexRange {
    fn from(range: RangeInclusive<u64>) -> Self {
        Self::new(*range.start(), Some(*range.end()))
    }
}

impl From<RangeFrom<u64>> for IndexRange {
    fn from(range: RangeFrom<u64>) -> Self {
        Self::new(range.start, None)
    }
}

impl From<RangeFull> for IndexRange {
    fn from(_: RangeFull) -> Self {
        Self::new(0, None)
    }
}

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftEntry {
    /// The position in the log.
    pub position: Position,
    /// The contents.
    pub payload: RaftPayload,
}

/// The contents of an entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftPayload {
    /// An empty entry, which a new leader appends first.
    Blank,
    /// The membership of the cluster.
    Membership {
        /// The sets of voters: two while the membership changes, otherwise one.
        voters: Vec<Vec<u64>>,
        /// All members including learners, with their addresses for clients.
        members: Vec<(u64, String)>,
    },
    /// A batch of proposals.
    Batch(Batch),
}

/// A part of a node's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftPart {
    /// The first index that the log still holds.
    pub first_index: u64,
    /// The highest index that is committed, and applied on this node.
    pub committed_index: u64,
    /// Consecutive entries.
    pub entries: Vec<RaftEntry>,
}

/// The position of an application's entry in the Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProposalPosition {
    /// The position of the log entry.
    pub position: Position,
    /// The position among the proposals in that log entry.
    pub ordinal: u32,
}

/// An entry of a group's log, with its revisions and times.
pub type StoredEntry = Stored<LogEntry>;
