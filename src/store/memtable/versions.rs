//! The versions of the keys in a memtable. A slot has the newest, and links to the superseded ones in the table's [`UndoLog`].
//!
//! The log is trimmed from its front without touching a slot: a link to a dropped version simply leads nowhere.

use std::{collections::VecDeque, mem};

use bytes::Bytes;

/// Memory overhead of a superseded version, excluding its value, in bytes.
pub(super) const VERSION_OVERHEAD: usize = 96;
/// The log is allocated in blocks of this many versions.
const BLOCK_VERSIONS: usize = 256;
/// A position that the log never reaches.
const NO_VERSION: usize = usize::MAX;

pub(super) struct Version {
    pub(super) revision: u64,
    /// `None` for a tombstone.
    pub(super) value: Option<Bytes>,
}

impl Version {
    pub(super) fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The head of a key's chain of versions.
pub(super) struct Versions {
    pub(super) newest: Version,
    /// The position of the version before it in the log.
    previous: usize,
}

impl Versions {
    pub(super) fn new(newest: Version) -> Self {
        Self { newest, previous: NO_VERSION }
    }
}

/// A version that was replaced by a newer one.
pub(super) struct Superseded {
    version: Version,
    /// The revision of the newer version.
    pub(super) superseded_at: u64,
    /// The position of the key's version before it.
    previous: usize,
    /// The position of the key's last version in an earlier block, by which a reader of an old revision skips the many versions
    /// of a hot key.
    skip: usize,
}

impl Superseded {
    /// The memory that dropping it frees, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.version.bytes() + VERSION_OVERHEAD
    }
}

/// The superseded versions of all keys, in the order in which they were superseded.
#[derive(Default)]
pub(super) struct UndoLog {
    blocks: VecDeque<VecDeque<Superseded>>,
    /// The position of the oldest version.
    start: usize,
    /// The position of the next one.
    end: usize,
}

impl UndoLog {
    /// The newest version of a key that is not newer than `revision`.
    pub(super) fn version_at<'v>(&'v self, versions: &'v Versions, revision: u64) -> Option<&'v Version> {
        if versions.newest.revision <= revision {
            return Some(&versions.newest);
        }
        let mut older = self.get(versions.previous)?;
        while older.version.revision > revision {
            let skipped_to = self.get(older.skip).filter(|target| target.version.revision > revision);
            older = skipped_to.or_else(|| self.get(older.previous))?;
        }
        Some(&older.version)
    }

    /// Gives a key a newer version, and keeps the one that it replaces.
    pub(super) fn supersede(&mut self, versions: &mut Versions, newer: Version) {
        let superseded_at = newer.revision;
        let Versions { newest: version, previous } =
            mem::replace(versions, Versions { newest: newer, previous: self.end });
        let skip = match previous / BLOCK_VERSIONS == self.end / BLOCK_VERSIONS {
            true => self.get(previous).map_or(NO_VERSION, |previous| previous.skip),
            false => previous,
        };
        if self.end.is_multiple_of(BLOCK_VERSIONS) {
            self.blocks.push_back(VecDeque::with_capacity(BLOCK_VERSIONS));
        }
        if let Some(block) = self.blocks.back_mut() {
            block.push_back(Superseded { version, superseded_at, previous, skip });
        }
        self.end += 1;
    }

    /// Removes the oldest version, if it was superseded at or before `revision`.
    pub(super) fn pop_up_to(&mut self, revision: u64) -> Option<Superseded> {
        let oldest = self.blocks.front_mut()?.pop_front_if(|oldest| oldest.superseded_at <= revision)?;
        self.start += 1;
        if self.start.is_multiple_of(BLOCK_VERSIONS) {
            self.blocks.pop_front();
        }
        Some(oldest)
    }

    /// Oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Superseded> {
        self.blocks.iter().flatten()
    }

    fn get(&self, position: usize) -> Option<&Superseded> {
        let from_start = position.checked_sub(self.start)?;
        let block = self.blocks.get(position / BLOCK_VERSIONS - self.start / BLOCK_VERSIONS)?;
        // Only the first block may have lost its front.
        block.get(from_start.min(position % BLOCK_VERSIONS))
    }
}
