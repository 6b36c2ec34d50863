//! Pagination: pins the revisions whose next page may be requested soon.
//!
//! A page cursor holds nothing open, since its client may never come back. But under load a flush makes a revision
//! unreadable within seconds, and a list of many pages would never finish. So after each page that has a next one, a
//! node keeps a view of its revision open for a short time. Storage limits what that may cost.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// How long a revision is kept after its last page: long enough for a person who reads it.
const RETENTION: Duration = Duration::from_secs(60);
/// The default limit on retained revisions.
const MAX_REVISIONS: usize = 64;

/// The views that are kept for pages.
pub struct PagedViews<V> {
    max_revisions: usize,
    retained: Mutex<Retained<V>>,
}

struct Retained<V> {
    /// Keyed by expiry time and revision.
    views: BTreeMap<(Instant, u64), V>,
    expiry_by_revision: BTreeMap<u64, Instant>,
    /// Views of revisions before this one are not renewed.
    renewed_from: u64,
}

impl<V> Retained<V> {
    fn drop_first(&mut self) {
        if let Some(((_, revision), _)) = self.views.pop_first() {
            self.expiry_by_revision.remove(&revision);
        }
    }
}

impl<V> Default for PagedViews<V> {
    fn default() -> Self {
        Self::new(MAX_REVISIONS)
    }
}

impl<V> PagedViews<V> {
    /// Creates an empty set. Beyond `max_revisions`, the least recently used revision is dropped.
    pub fn new(max_revisions: usize) -> Self {
        Self {
            max_revisions,
            retained: Mutex::new(Retained {
                views: BTreeMap::new(),
                expiry_by_revision: BTreeMap::new(),
                renewed_from: 0,
            }),
        }
    }

    /// Keeps a view of a revision.
    pub fn keep(&self, revision: u64, view: V) {
        let mut retained = self.retained();
        if revision < retained.renewed_from {
            return;
        }
        let expiry = Instant::now() + RETENTION;
        if let Some(earlier) = retained.expiry_by_revision.insert(revision, expiry) {
            retained.views.remove(&(earlier, revision));
        }
        retained.views.insert((expiry, revision), view);
        if retained.views.len() > self.max_revisions {
            retained.drop_first();
        }
    }

    /// Lets the views before a revision expire, however often their pages are read.
    pub(crate) fn stop_renewing_before(&self, revision: u64) {
        let mut retained = self.retained();
        retained.renewed_from = retained.renewed_from.max(revision);
    }

    /// Whether a view before this revision is kept.
    pub(crate) fn has_any_before(&self, revision: u64) -> bool {
        self.retained().expiry_by_revision.range(..revision).next().is_some()
    }

    /// Drops the views that have been kept long enough.
    pub fn expire(&self) {
        let now = Instant::now();
        let mut retained = self.retained();
        while retained.views.keys().next().is_some_and(|(expiry, _)| *expiry <= now) {
            retained.drop_first();
        }
    }

    /// Drops all views.
    pub fn clear(&self) {
        let mut retained = self.retained();
        retained.views.clear();
        retained.expiry_by_revision.clear();
    }

    fn retained(&self) -> MutexGuard<'_, Retained<V>> {
        self.retained.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use meshstore_api::model::Position;
    use meshstore_core::{Meta, integrity::Accounts};
    use meshstore_platform::Environment;
    use meshstore_store::{Checkpoint, EngineKind, Store};
    use tokio::sync::watch;

    use super::*;

    /// A store whose runs are on disk, in a directory that lives as long as it.
    fn open(temp_dir: &std::path::Path) -> Store {
        let environment = Environment::real();
        let options =
            meshstore_store::Options { engine: EngineKind::Memory, ..meshstore_store::Options::new(temp_dir, 1) };
        let durable = watch::Sender::new(u64::MAX).subscribe();
        let (store, workers) = Store::open(&environment, options, Arc::new(Accounts), durable).unwrap();
        for (name, worker, signal) in workers {
            drop(environment.executor.start(name, worker, signal));
        }
        store
    }

    /// Writes a revision and has it flushed, so that no older one can be opened any more.
    async fn flush(store: &Store, revision: u64) {
        store.write(revision, vec![(Bytes::from_static(b"key"), Some(revision.to_string().into()))]);
        let meta = Meta::default();
        store.freeze(Checkpoint {
            position: Position { index: revision, ..Position::default() },
            revision,
            membership: Bytes::new(),
            meta: meta.encode(),
            state_hash: meta.state_hash(),
            apply_version: meta.apply_version,
        });
        // The workers run on their own threads, and send no notification when the new file is visible to readers.
        while store.status().oldest_revision < revision {
            std::thread::yield_now();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_revision_stays_readable_for_a_while_after_its_last_page() {
        let temp_dir = tempfile::tempdir().unwrap();
        let store = open(temp_dir.path());
        let pages = PagedViews::default();
        let keep = |revision| pages.keep(revision, store.view(revision).unwrap());
        flush(&store, 1).await;
        let page = store.view(1).unwrap();
        keep(page.revision());
        drop(page);
        flush(&store, 2).await;
        tokio::time::advance(RETENTION / 2).await;
        pages.expire();
        let next = store.view(1).unwrap();
        assert_eq!(next.get(b"key").unwrap().unwrap(), "1");
        keep(1);
        drop(next);
        tokio::time::advance(RETENTION - Duration::from_millis(1)).await;
        pages.expire();
        assert!(store.view(1).is_ok(), "the second page began the time anew");
        tokio::time::advance(Duration::from_millis(1)).await;
        pages.expire();
        assert!(store.view(1).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_revision_that_is_no_longer_renewed_expires_although_it_is_read() {
        let pages = PagedViews::default();
        pages.keep(1, ());
        pages.stop_renewing_before(2);
        for is_retained in [true, false] {
            tokio::time::advance(RETENTION / 2).await;
            pages.keep(1, ());
            pages.keep(2, ());
            pages.expire();
            assert_eq!(pages.has_any_before(2), is_retained);
        }
        assert!(pages.has_any_before(3));
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_retained_revisions_is_limited() {
        let temp_dir = tempfile::tempdir().unwrap();
        let store = open(temp_dir.path());
        let pages = PagedViews::default();
        let keep = |revision| pages.keep(revision, store.view(revision).unwrap());
        let last = MAX_REVISIONS as u64 + 1;
        for revision in 1..=last {
            store.write(revision, vec![(Bytes::from_static(b"key"), Some(revision.to_string().into()))]);
            keep(revision);
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        flush(&store, last + 1).await;
        assert!(store.view(1).is_err(), "the one that was kept first made room");
        assert!((2..=last).all(|revision| store.view(revision).is_ok()));
        pages.clear();
        assert!((1..=last).all(|revision| store.view(revision).is_err()));
    }
}
