//! Watches (change streams): the changes that this node has applied recently, and their fan-out to watchers.
//!
//! The [`Hub`] is the observer of the state machine, which calls it under the apply lock. There it only puts the
//! commits into a [`ring`], and looks up which of the watched keys and prefixes they touch ([`key_index`]). A task of
//! its own wakes their watchers, once for all changes since the last wakeup ([`throttle`]). So applying costs the same
//! however many watchers there are, and a write that nobody watches wakes nothing. Readers can see a revision before it
//! is in the ring, so a watcher can read any change that it is notified of.
//!
//! A [`Watcher`] reads the ring from its own position, one group at a time, and buffers nothing. There is no
//! backpressure: if the ring drops an unread change that concerns a watcher, the watcher continues from the [`history`]
//! on disk, or gets `NoLongerCovered` if there is none. The memory for reads from histories is bounded across all
//! watchers ([`read_ahead`]), and a [`LargeCommit`] stays on disk.
//!
//! Watchers with identical requests share the encoded messages ([`message_cache`]). After a start the ring is filled again, as
//! the unflushed log is replayed; an installed snapshot empties it.

mod key_index;
mod message_cache;
mod queues;
mod read_ahead;
mod ring;
mod throttle;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{
            AtomicBool, AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use meshstore_api::{
    error::{Cause, Error, Result},
    limits,
    model::{Key, Position, ScopeId},
};
use meshstore_core::{
    ChangedRecords as _, Commit, Interest, LargeCommit, Meta, View,
    history::{self, Commits, History, NextCommits},
};
use meshstore_raft::state_machine::Observer;
use tokio::sync::Notify;

use self::{
    key_index::{KeyIndex, SlotId},
    message_cache::MessageCache,
    read_ahead::ReadAhead,
    ring::{Ring, is_watchable},
    throttle::Throttle,
};
pub use self::{
    message_cache::Piece,
    queues::{Acceptance, Activity, Listener, Offer, Queue, Queues},
    ring::{Group, NextChanges, is_from_earlier_epoch},
};
use crate::{Node, read::EmptySource};

/// The retry delay that is suggested to a caller when the limit of watches is reached.
const RETRY_AFTER_MS: u64 = 1_000;

/// Keeps the recent changes of a node and wakes the watchers whom they concern.
pub struct Hub {
    recent: Mutex<Recent>,
    message_cache: Mutex<MessageCache>,
    /// The watchers to wake, by slot and watcher.
    waiting: Mutex<BTreeMap<(SlotId, u64), Arc<Notify>>>,
    queues: Queues,
    read_ahead: ReadAhead,
    /// Signals that watchers may have to be woken.
    touched: Notify,
    watchers: AtomicUsize,
    next_id: AtomicU64,
    closed: AtomicBool,
    sent: AtomicU64,
    overtaken: AtomicU64,
    /// Another observer, to which calls are passed on.
    next_observer: Option<Arc<dyn Observer>>,
}

struct Recent {
    ring: Ring,
    index: KeyIndex,
    /// The slots whose watchers have to be woken.
    touched: BTreeSet<SlotId>,
}

/// The counters at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// Active watches.
    pub watchers: u64,
    /// Bytes of the changes that are kept for them.
    pub ring_bytes: u64,
    /// The oldest revision since which all changes are kept.
    pub oldest_revision: u64,
    /// Changes that were sent.
    pub told: u64,
    /// Watches that fell behind the ring and got `NoLongerCovered`.
    pub overtaken: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Hub {
    /// An empty hub, which keeps this many bytes of changes.
    pub(crate) fn new(bytes: usize, next_observer: Option<Arc<dyn Observer>>) -> Arc<Self> {
        Arc::new(Self {
            recent: Mutex::new(Recent { ring: Ring::new(bytes), index: KeyIndex::default(), touched: BTreeSet::new() }),
            message_cache: Mutex::default(),
            waiting: Mutex::default(),
            queues: Queues::default(),
            read_ahead: ReadAhead::new(bytes),
            touched: Notify::new(),
            watchers: AtomicUsize::new(0),
            next_id: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            sent: AtomicU64::new(0),
            overtaken: AtomicU64::new(0),
            next_observer,
        })
    }

    /// Wakes watchers for as long as the node lives.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut throttle = Throttle::default();
        loop {
            match throttle.next_due() {
                Some(due) => drop(tokio::time::timeout_at(due, self.touched.notified()).await),
                None => self.touched.notified().await,
            }
            let touched = std::mem::take(&mut lock(&self.recent).touched);
            let waiting = lock(&self.waiting);
            throttle.wake(touched, |slot| {
                waiting.range((slot, 0)..=(slot, u64::MAX)).inspect(|(_, wake)| wake.notify_one()).count()
            });
        }
    }

    /// Drops the changes up to a revision from memory, so that no watch can start before it and show them.
    pub fn forget(&self, until: u64) {
        {
            let Recent { ring, index, .. } = &mut *lock(&self.recent);
            ring.forget(until);
            index.evict(ring.oldest_of_all());
        }
        lock(&self.message_cache).clear();
    }

    /// Ends all watches and rejects new ones. Called when the node stops.
    pub fn close(&self) {
        self.closed.store(true, SeqCst);
        self.queues.wake_all();
        for wake in lock(&self.waiting).values() {
            wake.notify_one();
        }
    }

    /// A new watcher, which sees nothing before it [`follow`](Watcher::follow)s something.
    ///
    /// Errors: `ResourceExhausted`; `Unavailable` if the node is stopping.
    pub fn watcher(self: &Arc<Self>) -> Result<Watcher> {
        let active = self.watchers.fetch_add(1, SeqCst);
        // The watcher is created before the checks, so that dropping it decrements the count on every error path.
        let id = self.next_id.fetch_add(1, Relaxed);
        let watcher = Watcher {
            hub: Arc::clone(self),
            id,
            slots: BTreeMap::new(),
            scopes: Vec::new(),
            topic: None,
            wake: Arc::default(),
        };
        if active >= limits::WATCHES {
            let reason = format!("this node serves {} watches, which is the limit", limits::WATCHES);
            return Err(Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS });
        }
        watcher.check_open().map(|()| watcher)
    }

    /// The queues that have consumers on this node.
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    /// Errors: `Unavailable` if the node is stopping.
    pub fn check_open(&self) -> Result<()> {
        match self.closed.load(SeqCst) {
            true => Err(Error::stopping()),
            false => Ok(()),
        }
    }

    fn counts(&self) -> WatchCounts {
        let recent = lock(&self.recent);
        WatchCounts {
            watchers: self.watchers.load(Relaxed) as u64,
            ring_bytes: recent.ring.bytes() as u64,
            oldest_revision: recent.ring.oldest_of_all(),
            told: self.sent.load(Relaxed),
            overtaken: self.overtaken.load(Relaxed),
        }
    }
}

impl Observer for Hub {
    fn committed(&self, position: Position, commits: &[Commit]) {
        if let Some(next_observer) = &self.next_observer {
            next_observer.committed(position, commits);
        }
    }

    fn applied(&self, revision: u64, commits: Vec<Commit>) {
        self.applied_with_large(revision, commits, Vec::new());
    }

    fn is_watchable(&self, scope: ScopeId) -> bool {
        is_watchable(scope)
    }

    fn applied_with_large(&self, revision: u64, commits: Vec<Commit>, large_commits: Vec<LargeCommit>) {
        self.queues.committed(&commits);
        let group = Group::from_commits(commits, large_commits);
        let Recent { ring, index, touched } = &mut *lock(&self.recent);
        if let Some(group) = &group {
            index.add(group, touched);
        }
        ring.push(revision, group);
        index.evict(ring.oldest_of_all());
        if !touched.is_empty() {
            self.touched.notify_one();
        }
    }

    fn skipped(&self, meta: &Meta) {
        let changed = meta.scopes.iter().map(|(id, scope)| (*id, scope.account.last_revision));
        {
            let Recent { ring, index, .. } = &mut *lock(&self.recent);
            let seen = ring.newest();
            ring.reset(meta.revision, changed);
            index.reset(meta.revision, |scope| ring.oldest(&[scope]) > seen);
        }
        lock(&self.message_cache).clear();
        for wake in lock(&self.waiting).values() {
            wake.notify_one();
        }
    }

    fn leads(&self, term: u64) {
        if term > 1 {
            self.queues.take_over();
        }
        if let Some(next_observer) = &self.next_observer {
            next_observer.leads(term);
        }
    }

    fn loses_a_record(&self, position: Position) -> bool {
        self.next_observer.as_ref().is_some_and(|next_observer| next_observer.loses_a_record(position))
    }

    fn holds_up_apply(&self) -> bool {
        self.next_observer.as_ref().is_some_and(|next_observer| next_observer.holds_up_apply())
    }
}

/// One watcher of this node's changes.
pub struct Watcher {
    hub: Arc<Hub>,
    id: u64,
    slots: BTreeMap<Interest, SlotId>,
    /// The scopes of its interests.
    scopes: Vec<ScopeId>,
    /// Its topic in the message cache.
    topic: Option<Arc<str>>,
    wake: Arc<Notify>,
}

impl Watcher {
    /// Sets the scopes whose changes it sees from now on.
    pub fn follow(&mut self, scopes: Vec<ScopeId>) {
        self.follow_only(scopes.into_iter().map(Interest::all_of));
    }

    /// Sets the records whose changes it sees from now on. The caller must check for changes before it waits again.
    pub fn follow_only(&mut self, interests: impl IntoIterator<Item = Interest>) {
        let interests: BTreeSet<Interest> = interests.into_iter().collect();
        for (_, slot) in self.slots.extract_if(.., |interest, _| !interests.contains(interest)) {
            lock(&self.hub.waiting).remove(&(slot, self.id));
            lock(&self.hub.recent).index.release(slot);
        }
        self.scopes.clear();
        interests.into_iter().for_each(|interest| self.follow_also(interest));
    }

    /// Adds to the records whose changes it sees. The caller must check for changes before it waits again.
    pub fn follow_also(&mut self, interest: Interest) {
        if !self.scopes.contains(&interest.scope()) {
            self.scopes.push(interest.scope());
        }
        if self.slots.contains_key(&interest) {
            return;
        }
        let slot = {
            let Recent { ring, index, .. } = &mut *lock(&self.hub.recent);
            index.acquire(&interest, ring.newest())
        };
        lock(&self.hub.waiting).insert((slot, self.id), Arc::clone(&self.wake));
        self.slots.insert(interest, slot);
    }

    /// How many different interests it follows.
    pub fn interest_count(&self) -> usize {
        self.slots.len()
    }

    /// What has changed after a revision. A group may also hold changes that the watcher does not follow.
    ///
    /// Errors: `NoLongerCovered` if not all of it is kept.
    pub fn changes_after(&self, after: u64) -> Result<NextChanges> {
        self.recent_changes_after(after).ok_or_else(|| {
            self.hub.overtaken.fetch_add(1, Relaxed);
            Error::NoLongerCovered { revision: after, oldest: lock(&self.hub.recent).ring.oldest(&self.scopes) }
        })
    }

    /// Like [`Self::changes_after`], for a watcher that can fall back to a history; `None` if not all changes are in
    /// memory.
    pub fn recent_changes_after(&self, after: u64) -> Option<NextChanges> {
        let recent = lock(&self.hub.recent);
        let hit = recent.index.next_hit(after, self.slots.values().copied());
        recent.ring.changes_at(after, &hit).or_else(|| recent.ring.changes_after(after, &self.scopes))
    }

    /// Like [`Self::changes_after`], from histories that cover the revision. It reads from disk.
    pub fn kept_changes_after(&self, view: &View, histories: &[History], after: u64) -> Result<NextChanges> {
        let is_followed = |key: &Key| self.slots.keys().any(|interest| interest.may_include(key));
        let reservation = self.hub.read_ahead.reserve(histories.len());
        let next = history::next_commits(view, histories, after, is_followed, reservation.read_bytes())?;
        let (Commits { commits, until }, large_commits) = match next {
            NextCommits::Small(commits) => (commits, Vec::new()),
            NextCommits::Large(large) => {
                let revision = large.revision();
                (Commits { commits: vec![Commit { revision, changes: Vec::new() }], until: revision }, vec![large])
            }
        };
        let until = commits.first().map_or(until, |first| first.revision - 1);
        let group = Group::from_commits(commits, large_commits).map(|group| Arc::new(group.holding(reservation)));
        Ok(NextChanges { group, until, newest: false })
    }

    /// Shares encoded messages with all watchers that pass the same name. They must all receive identical messages.
    pub fn share(&mut self, name: &Arc<str>) {
        let mut message_cache = lock(&self.hub.message_cache);
        message_cache.subscribe(name);
        if let Some(before) = self.topic.replace(Arc::clone(name)) {
            message_cache.unsubscribe(&before);
        }
    }

    /// Offers the encoded message of one revision to the other watchers of the topic.
    pub fn give(&self, message: Piece) {
        if let Some(name) = &self.topic {
            lock(&self.hub.message_cache).put(name, message);
        }
    }

    /// Cached messages that follow revision `after`; `None` if the caller has to use [`Self::changes_after`]. They stay
    /// in the cache for the other watchers.
    pub fn take(&self, after: u64) -> Option<Piece> {
        lock(&self.hub.message_cache).get(self.topic.as_ref()?, after)
    }

    /// Waits until there may be something new.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Counts changes that were sent.
    pub fn count_sent(&self, changes: usize) {
        self.hub.sent.fetch_add(changes as u64, Relaxed);
    }

    /// Errors: `Unavailable` if the node is stopping.
    pub fn check_open(&self) -> Result<()> {
        self.hub.check_open()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.follow(Vec::new());
        if let Some(name) = &self.topic {
            lock(&self.hub.message_cache).unsubscribe(name);
        }
        self.hub.watchers.fetch_sub(1, SeqCst);
    }
}

impl Node {
    /// The changes that this node has applied recently, for watchers.
    pub fn watches(&self) -> &Arc<Hub> {
        &self.shared.watches
    }

    /// A view of this revision, for as long as it is open and storage can keep it.
    ///
    /// Errors: `ViewTooOld`; `Unavailable` if the node is stopping, or its state is known to be wrong.
    pub fn view_of(&self, revision: u64) -> Result<View> {
        self.shared.check_state()?;
        self.view(Some(revision), None)
    }

    /// A view without data. A layer that gets its records from another source uses it to report a damaged record.
    pub fn empty_view(&self) -> View {
        View::new(0, Box::new(EmptySource(self.shared.faults.clone())))
    }

    /// Errors: `Unavailable` if the state here is known to be wrong.
    pub fn check_state(&self) -> Result<()> {
        self.shared.check_state()
    }

    /// The revision of the newest state here.
    pub fn revision(&self) -> u64 {
        self.shared.machine.progress().borrow().revision
    }

    /// The counters of watches, for metrics.
    pub fn watch_counts(&self) -> WatchCounts {
        self.shared.watches.counts()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt as _;
    use meshstore_api::model::{Key, Record, keyspace};
    use meshstore_core::{
        Change,
        scope::{Account, Scope},
    };
    use tokio::time::Duration;

    use super::*;

    const SCOPE: ScopeId = ScopeId::new(keyspace::STATE, 0);
    const OTHER: ScopeId = ScopeId::new(keyspace::VALUES, 1_024);

    fn commit(revision: u64, scope: ScopeId) -> Vec<Commit> {
        put(revision, scope.key(b"k"))
    }

    fn put(revision: u64, key: Key) -> Vec<Commit> {
        let record = Record {
            value: Bytes::new(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            created_at_ms: 0,
            updated_at_ms: 0,
            expires_at_ms: None,
            entries: vec![],
            references: vec![],
        };
        vec![Commit { revision, changes: vec![Change::Record { key, old: None, new: Some(record) }] }]
    }

    async fn is_woken(watcher: &Watcher) -> bool {
        tokio::time::timeout(Duration::from_millis(1), watcher.woken()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_wakes_only_the_watchers_of_its_scope() {
        let hub = Hub::new(1 << 20, None);
        let running = tokio::spawn(Arc::clone(&hub).run());
        let mut one = hub.watcher().unwrap();
        let mut other = hub.watcher().unwrap();
        one.follow(vec![SCOPE]);
        other.follow(vec![OTHER]);
        hub.applied(1, commit(1, SCOPE));
        assert!(is_woken(&one).await && !is_woken(&other).await);
        other.follow(vec![OTHER, SCOPE]);
        hub.applied(2, commit(2, SCOPE));
        assert!(is_woken(&one).await && is_woken(&other).await);
        other.follow(vec![]);
        hub.applied(3, commit(3, OTHER));
        assert!(!is_woken(&one).await && !is_woken(&other).await);
        assert_eq!(hub.counts().watchers, 2);
        drop((one, other));
        assert_eq!(hub.counts().watchers, 0);
        assert!(lock(&hub.waiting).is_empty() && lock(&hub.recent).index.is_empty());
        running.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn skipped_revisions_and_shutdown_are_reported_to_watchers() {
        let hub = Hub::new(1 << 20, None);
        let mut watcher = hub.watcher().unwrap();
        watcher.follow(vec![SCOPE]);
        let account = Account { last_revision: 7, ..Account::default() };
        let scopes = [(SCOPE, Scope { account, ..Scope::default() })].into();
        hub.skipped(&Meta { revision: 7, scopes, ..Meta::default() });
        assert!(is_woken(&watcher).await);
        assert_eq!(watcher.changes_after(6).unwrap_err(), Error::NoLongerCovered { revision: 6, oldest: 7 });
        assert!(watcher.changes_after(7).unwrap().newest);
        assert_eq!((hub.counts().overtaken, hub.counts().oldest_revision), (1, 7));
        hub.close();
        assert!(is_woken(&watcher).await);
        assert!(matches!(watcher.check_open(), Err(Error::Unavailable { .. })));
        assert!(matches!(hub.watcher(), Err(Error::Unavailable { .. })));
    }

    #[test]
    fn the_number_of_watchers_is_limited() {
        let hub = Hub::new(1 << 20, None);
        let mut watchers: Vec<Watcher> = (0..limits::WATCHES).map(|_| hub.watcher().unwrap()).collect();
        assert!(matches!(hub.watcher(), Err(Error::ResourceExhausted { .. })));
        watchers.pop();
        assert!(hub.watcher().is_ok());
    }

    fn following(hub: &Arc<Hub>, interest: Interest) -> Watcher {
        let mut watcher = hub.watcher().unwrap();
        watcher.follow_only([interest]);
        watcher
    }

    /// The revisions of the groups that a watcher has to read.
    fn groups(watcher: &Watcher, mut after: u64) -> Result<Vec<u64>> {
        let mut found = Vec::new();
        loop {
            let next = watcher.changes_after(after)?;
            after = next.group.as_ref().map_or(next.until, |group| group.commits()[0].revision);
            found.extend(next.group.map(|_| after));
            if next.newest {
                return Ok(found);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_wakes_only_the_watchers_of_its_key_and_its_prefixes() {
        let hub = Hub::new(1 << 20, None);
        let key = |n: usize| SCOPE.key(format!("key/{n}").as_bytes());
        let mut watchers: Vec<_> = (0..5_000).map(|n| following(&hub, Interest::Key(key(n)))).collect();
        watchers.extend([4, 42, 420, 5].map(|n| following(&hub, Interest::Prefix(key(n)))));
        for revision in 1..=100 {
            hub.applied(revision, commit(revision, SCOPE));
        }
        assert!(hub.touched.notified().now_or_never().is_none(), "not even the hub's task is woken");
        let running = tokio::spawn(Arc::clone(&hub).run());
        hub.applied(101, put(101, key(42)));
        tokio::time::sleep(Duration::from_secs(1)).await;
        let woken = (0..watchers.len())
            .filter(|n| Box::pin(tokio::task::unconstrained(watchers[*n].woken())).now_or_never().is_some());
        assert_eq!(woken.collect::<Vec<_>>(), [42, 5_000, 5_001]);
        for (n, watcher) in watchers.iter().enumerate() {
            let expected = if [42, 5_000, 5_001].contains(&n) { vec![101] } else { vec![] };
            assert_eq!(groups(watcher, 0).unwrap(), expected);
        }
        assert_eq!(watchers[0].changes_after(0).unwrap().until, 101, "progress goes on");
        running.abort();
    }

    #[test]
    fn a_watcher_is_overtaken_only_by_changes_that_it_watches() {
        let hub = Hub::new(8_000, None);
        let watcher = following(&hub, Interest::Key(SCOPE.key(b"mine")));
        let others = |revisions: std::ops::Range<u64>| revisions.for_each(|at| hub.applied(at, commit(at, SCOPE)));
        others(1..100);
        hub.applied(100, put(100, SCOPE.key(b"mine")));
        others(101..103);
        hub.applied(103, put(103, SCOPE.key(b"mine")));
        assert!(hub.counts().oldest_revision > 50);
        assert_eq!(groups(&watcher, 0).unwrap(), [100, 103]);
        // For revisions from before a key was watched, the ring can filter only by scope.
        let late = following(&hub, Interest::Key(SCOPE.key(b"late")));
        assert_eq!(groups(&late, 100).unwrap(), [101, 102, 103]);
        assert!(matches!(groups(&late, 0), Err(Error::NoLongerCovered { .. })));
        others(104..200);
        assert!(matches!(groups(&watcher, 100), Err(Error::NoLongerCovered { .. })));
        assert_eq!(groups(&watcher, 103).unwrap(), [0; 0]);
    }

    #[test]
    fn a_snapshot_ends_the_watchers_of_the_scopes_that_it_changes() {
        let hub = Hub::new(1 << 20, None);
        let [changed, unchanged] = [SCOPE, OTHER].map(|scope| following(&hub, Interest::Key(scope.key(b"mine"))));
        let behind = following(&hub, Interest::Key(OTHER.key(b"k")));
        hub.applied(1, commit(1, SCOPE));
        hub.applied(2, commit(2, OTHER));
        let scope =
            |last_revision| Scope { account: Account { last_revision, ..Account::default() }, ..Scope::default() };
        hub.skipped(&Meta { revision: 9, scopes: [(SCOPE, scope(5)), (OTHER, scope(2))].into(), ..Meta::default() });
        assert!(changed.changes_after(2).is_err() && behind.changes_after(1).is_err());
        assert_eq!(unchanged.changes_after(0).unwrap().until, 9);
    }
}
