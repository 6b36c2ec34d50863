//! Keeps track of the open views. Views never block the flusher: old versions are kept for them, up to a bound, beyond which the
//! oldest views are ended.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Tells the views of one revision whether they have been ended. Shared by all of them.
#[derive(Default)]
pub(crate) struct Token(AtomicBool);

impl Token {
    pub(crate) fn has_ended(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    fn end(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// The open views: for each revision their count and their token.
pub(crate) struct OpenViews {
    open: BTreeMap<u64, (usize, Arc<Token>)>,
    /// The oldest revision at which a view can be opened.
    oldest: u64,
}

impl OpenViews {
    /// No views are open, and none can be opened before `oldest`.
    pub(crate) fn new(oldest: u64) -> Self {
        Self { open: BTreeMap::new(), oldest }
    }

    /// The oldest revision at which a view can be opened.
    pub(crate) fn oldest(&self) -> u64 {
        self.oldest
    }

    /// The number of open views.
    pub(crate) fn count(&self) -> usize {
        self.open.values().map(|(count, _)| *count).sum()
    }

    /// Opens a view; `None` if the revision is too old. While a view is open, another one of the same revision can always be
    /// opened, because what it needs is still there.
    pub(crate) fn open(&mut self, revision: u64) -> Option<Arc<Token>> {
        if revision < self.oldest && !self.open.contains_key(&revision) {
            return None;
        }
        let (count, token) = self.open.entry(revision).or_default();
        *count += 1;
        Some(token.clone())
    }

    /// Closes a view. Returns whether it was the last one of an old revision, so that data kept for it may now be freed.
    pub(crate) fn close(&mut self, revision: u64, token: &Arc<Token>) -> bool {
        let Some((count, current)) = self.open.get_mut(&revision) else { return false };
        // The view was ended, and others have opened the same revision again since.
        if !Arc::ptr_eq(current, token) {
            return false;
        }
        *count -= 1;
        let last = *count == 0;
        if last {
            self.open.remove(&revision);
        }
        last && revision < self.oldest
    }

    /// Forbids opening views before `revision`.
    pub(crate) fn raise_oldest(&mut self, revision: u64) {
        self.oldest = self.oldest.max(revision);
    }

    /// Forbids opening views before `revision`, or before the oldest open view if that is older. Returns the lower of the two.
    pub(crate) fn settle(&mut self, revision: u64) -> u64 {
        let open = self.open.first_key_value().map_or(u64::MAX, |(open, _)| *open);
        self.raise_oldest(revision.min(open));
        revision.min(open)
    }

    /// Whether a view is open at a revision in `from..before`.
    pub(crate) fn any_within(&self, from: u64, before: u64) -> bool {
        from < before && self.open.range(from..before).next().is_some()
    }

    /// Ends the views of the oldest open revision, if it is below `before`. Returns whether there were any.
    pub(crate) fn end_oldest(&mut self, before: u64) -> bool {
        let Some((&revision, _)) = self.open.range(..before).next() else { return false };
        if let Some((_, token)) = self.open.remove(&revision) {
            token.end();
        }
        true
    }

    /// Ends all views. From then on the oldest revision that can be opened is `oldest`.
    pub(crate) fn end_all(&mut self, oldest: u64) {
        for (_, token) in std::mem::take(&mut self.open).into_values() {
            token.end();
        }
        self.oldest = oldest;
    }
}
