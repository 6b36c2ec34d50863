//! A view: an MVCC snapshot, a consistent read of one revision, for as long as it is open.
//!
//! Views pin nothing on disk and block nobody. Old versions are kept for them in memory, up to a bound; beyond it the oldest
//! views are ended, and their readers get [`ViewError::TooOld`]. Page cursors hold no view open: they name a revision and a
//! position, so a list that is left for long may end with that error, too.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use meshstore_api::error::Fault;

use super::open_views::Token;
use crate::{read, shared::Shared};

/// Why a view cannot be opened, or can no longer be read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ViewError {
    /// The revision is no longer kept. Either newer data was merged into the index before the view was opened, or the view was
    /// ended because too much was kept for it or a snapshot was installed.
    #[error("revision {revision} is no longer readable (the oldest is {oldest})")]
    TooOld {
        /// The requested revision.
        revision: u64,
        /// The oldest revision at which a view can be opened.
        oldest: u64,
    },
    /// The index is broken.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A consistent read of one revision. The versions that it needs are kept while it is open, within
/// [`crate::Options::undo_bytes`], so drop it soon.
pub struct View {
    shared: Arc<Shared>,
    revision: u64,
    token: Arc<Token>,
    /// The number of the index when the view was opened.
    index_number: u64,
}

impl View {
    pub(crate) fn open(shared: Arc<Shared>, revision: u64) -> Result<Self, ViewError> {
        let index_number = shared.tables.load().index_number;
        let opened = {
            let mut views = shared.views();
            views.open(revision).ok_or(views.oldest())
        };
        match opened {
            Ok(token) => Ok(Self { shared, revision, token, index_number }),
            Err(oldest) => Err(ViewError::TooOld { revision, oldest }),
        }
    }

    /// The revision of the view.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The value of a key. Errors: `TooOld` if the view was ended meanwhile.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        let value = read::get(&self.shared.tables, key, self.revision);
        self.check_still_open(value)
    }

    /// Up to `limit` pairs with `start <= key < end` (`None`: to the last key), in order; fewer only if there
    /// are no more. Errors: `TooOld` if the view was ended meanwhile.
    pub fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, ViewError> {
        let pairs = read::range(&self.shared.tables, start, end, limit, self.revision, false);
        self.check_still_open(pairs)
    }

    /// Like [`View::range`], but the last pairs, in reverse order. Errors: `TooOld` if the view was ended meanwhile.
    pub fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, ViewError> {
        let pairs = read::range(&self.shared.tables, start, end, limit, self.revision, true);
        self.check_still_open(pairs)
    }

    /// Passes on what was read only if the view has not been ended; otherwise versions may have been missing.
    fn check_still_open<T>(&self, read: Result<T, Fault>) -> Result<T, ViewError> {
        if self.token.has_ended() || self.has_lost_a_scope() {
            return Err(ViewError::TooOld { revision: self.revision, oldest: self.shared.views().oldest() });
        }
        Ok(read?)
    }

    /// Whether only the index still had a dropped scope that this view may read, and that index has broken.
    fn has_lost_a_scope(&self) -> bool {
        if self.revision >= self.shared.compacted_drop_revision.load(Ordering::Acquire) {
            return false;
        }
        let tables = self.shared.tables.load();
        tables.index_number != self.index_number || tables.index.standby.get().is_some()
    }
}

impl Drop for View {
    fn drop(&mut self) {
        // The merger frees what the view needed, so that this reader does not wait for it.
        if self.shared.views().close(self.revision, &self.token) {
            self.shared.merger.raise();
        }
    }
}
