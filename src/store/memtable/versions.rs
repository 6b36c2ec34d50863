//! The versions of one key in a memtable.

use std::{collections::VecDeque, mem};

use bytes::Bytes;

pub(super) struct Version {
    pub(super) revision: u64,
    pub(super) value: Option<Bytes>,
}

impl Version {
    pub(super) fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }
}

pub(super) struct Versions {
    pub(super) newest: Version,
    older: Older,
}

/// The superseded versions. A key that is written and then deleted, as the entries of a queue are, needs no allocation for them.
#[derive(Default)]
enum Older {
    #[default]
    None,
    One(Version),
    /// Oldest first.
    Many(VecDeque<Version>),
}

impl Versions {
    pub(super) fn new(newest: Version) -> Self {
        Self { newest, older: Older::None }
    }

    /// The newest version that is not newer than `revision`.
    pub(super) fn at(&self, revision: u64) -> Option<&Version> {
        let is_visible = |version: &Version| version.revision <= revision;
        if is_visible(&self.newest) {
            return Some(&self.newest);
        }
        match &self.older {
            Older::None => None,
            Older::One(only) => is_visible(only).then_some(only),
            Older::Many(older) => older.get(older.partition_point(is_visible).checked_sub(1)?),
        }
    }

    /// Keeps the version that the newest has just replaced.
    pub(super) fn keep(&mut self, superseded: Version) {
        self.older = match mem::take(&mut self.older) {
            Older::None => Older::One(superseded),
            Older::One(first) => Older::Many([first, superseded].into()),
            Older::Many(mut older) => {
                older.push_back(superseded);
                Older::Many(older)
            }
        };
    }

    /// Drops the oldest of the superseded versions.
    pub(super) fn drop_oldest(&mut self) {
        match &mut self.older {
            Older::Many(older) if older.len() > 1 => drop(older.pop_front()),
            older => *older = Older::None,
        }
    }
}
