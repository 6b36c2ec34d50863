//! A view: an MVCC snapshot, a consistent read of one revision, for as long as it is open.
//!
//! Views block nothing. Old memtables and files are kept for them; if those take too much memory, or space on a disk that is short
//! of it, the oldest views are ended, and their readers get [`ViewError::TooOld`]. Page cursors hold no view open: they name a
//! revision and a position, so a listing that is paused for long may end with that error, too.

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::{error::Fault, model::ScopeId};

use super::{open_views::Token, tables::Tables};
use crate::{read, shared::Shared};

/// Why a view cannot be opened, or can no longer be read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ViewError {
    /// The revision is no longer kept. Either newer data was flushed before the view was opened, or the view was
    /// ended because too much was kept for it or a snapshot was installed.
    #[error("revision {revision} is no longer readable (the oldest is {oldest})")]
    TooOld {
        /// The requested revision.
        revision: u64,
        /// The oldest revision at which a view can be opened.
        oldest: u64,
    },
    /// A data file is damaged or cannot be read.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A consistent read of one revision. The versions that it needs are kept while it is open, within
/// [`crate::Options::undo_bytes`], so drop it soon.
pub struct View {
    shared: Arc<Shared>,
    revision: u64,
    token: Arc<Token>,
}

impl View {
    pub(crate) fn open(shared: Arc<Shared>, revision: u64) -> Result<Self, ViewError> {
        let opened = {
            let mut views = shared.views();
            views.open(revision).ok_or(views.oldest())
        };
        match opened {
            Ok(token) => Ok(Self { shared, revision, token }),
            Err(oldest) => Err(ViewError::TooOld { revision, oldest }),
        }
    }

    /// The revision of the view.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A revision since which nothing was written to a scope: all views that return the same one show the same pairs there. `None`
    /// if the scope may have been written after this view's revision.
    pub fn unchanged_since(&self, scope: ScopeId) -> Option<u64> {
        Some(self.shared.last_writes.of(scope)).filter(|written| *written <= self.revision)
    }

    /// The value of a key. Errors: `TooOld` if the view was ended meanwhile.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        self.read(|tables| read::get(tables, key, self.revision))
    }

    /// Up to `limit` pairs with `start <= key < end` (`None`: to the last key), in order; fewer only if there
    /// are no more. Errors: `TooOld` if the view was ended meanwhile.
    pub fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, ViewError> {
        self.read(|tables| read::range(tables, start, end, limit, self.revision, false))
    }

    /// Like [`View::range`], but the last pairs, in reverse order. Errors: `TooOld` if the view was ended meanwhile.
    pub fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, ViewError> {
        self.read(|tables| read::range(tables, start, end, limit, self.revision, true))
    }

    /// Reads from the tables that can show this revision. The result is valid only if the view is still open afterwards, since
    /// what a view needs is dropped only after it was ended.
    fn read<T>(&self, read: impl FnOnce(&Tables) -> Result<T, Fault>) -> Result<T, ViewError> {
        let too_old = || ViewError::TooOld { revision: self.revision, oldest: self.shared.views().oldest() };
        let current = self.shared.tables.load();
        let result = if current.files.revision() <= self.revision || current.is_closed {
            read(&current)
        } else {
            let pinned = self.shared.views().pinned_for(self.revision);
            read(&*pinned.ok_or_else(too_old)?)
        };
        if self.token.has_ended() { Err(too_old()) } else { Ok(result?) }
    }
}

impl Drop for View {
    fn drop(&mut self) {
        // The flusher frees what the view needed, so that this reader does not wait for it.
        if self.shared.views().close(self.revision, &self.token) {
            self.shared.flusher.raise();
        }
    }
}
