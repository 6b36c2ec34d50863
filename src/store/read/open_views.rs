//! Keeps track of the open views. Views never block the flusher: a view that a flush overtakes continues reading the memtable and
//! the files from before that flush. These are *pinned* for it, up to a bound, beyond which the oldest views are ended.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use super::tables::Tables;

/// A flag that is set when the views of one revision are ended. Shared by all of them.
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
    /// The tables from before a flush, by the revision of that flush. They serve the views from their files' revision up to it.
    pinned: BTreeMap<u64, Arc<Tables>>,
}

impl OpenViews {
    /// No views are open, and none can be opened before `oldest`.
    pub(crate) fn new(oldest: u64) -> Self {
        Self { open: BTreeMap::new(), oldest, pinned: BTreeMap::new() }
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
    fn raise_oldest(&mut self, revision: u64) {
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

    /// To be called before readers are given files of a later revision than those of `tables`. From then on no older view can be
    /// opened; for those that are open, the files and the memtables that they need are pinned.
    pub(crate) fn pin_before_publish(&mut self, tables: &Tables, revision: u64) {
        self.raise_oldest(revision);
        if !self.any_within(tables.files.revision(), revision) {
            return;
        }
        let mut pinned = Tables::new(Arc::clone(&tables.files));
        let mut needed = tables
            .frozen
            .iter()
            .filter(|frozen| frozen.table.lowest().is_some_and(|lowest| self.any_within(lowest, revision)));
        if let Some(newest) = needed.next() {
            pinned.active = Arc::clone(&newest.table);
            pinned.frozen = needed.cloned().collect();
        }
        self.pinned.insert(revision, Arc::new(pinned));
    }

    /// The tables for a view that was overtaken; `None` if it has been ended.
    pub(crate) fn pinned_for(&self, revision: u64) -> Option<Arc<Tables>> {
        let (_, tables) = self.pinned.range(revision.saturating_add(1)..).next()?;
        (tables.files.revision() <= revision).then(|| Arc::clone(tables))
    }

    /// An exclusive upper bound on the revisions served by the pinned tables that `selects` accepts; 0 if there are no
    /// such tables.
    pub(crate) fn pinned_before(&self, selects: impl Fn(&Tables) -> bool) -> u64 {
        self.pinned.iter().rfind(|(_, tables)| selects(tables)).map_or(0, |(before, _)| *before)
    }

    /// Size of the pinned memtables, in bytes.
    pub(crate) fn pinned_bytes(&self) -> usize {
        self.pinned.values().map(|tables| tables.memtable_bytes()).sum()
    }

    /// Removes and returns the pinned tables that no open view needs.
    pub(crate) fn take_unused(&mut self) -> Vec<Arc<Tables>> {
        let open = &self.open;
        let is_unused =
            |before: &u64, tables: &mut Arc<Tables>| open.range(tables.files.revision()..*before).next().is_none();
        self.pinned.extract_if(.., is_unused).map(|(_, tables)| tables).collect()
    }

    /// Ends the views of the oldest pinned tables that `selects` accepts, and removes and returns these tables. `None`
    /// if there are none.
    pub(crate) fn end_oldest(&mut self, selects: impl Fn(&Tables) -> bool) -> Option<Arc<Tables>> {
        let (before, tables) = self.pinned.extract_if(.., |_, tables| selects(tables)).next()?;
        for (_, (_, token)) in self.open.extract_if(tables.files.revision()..before, |_, _| true) {
            token.end();
        }
        Some(tables)
    }

    /// Ends all views. From then on the oldest revision that can be opened is `oldest`.
    pub(crate) fn end_all(&mut self, oldest: u64) {
        for (_, token) in std::mem::take(&mut self.open).into_values() {
            token.end();
        }
        self.oldest = oldest;
    }
}
