//! A ring buffer of the latest changes, bounded in bytes.
//!
//! A [`Group`] is what one log entry changed in the keyspaces that can be watched. The oldest groups are dropped first.
//! For each scope the ring remembers its last change, and the last one that was dropped. So a watcher of a quiet
//! namespace stays covered however much others write, even after a reset from a snapshot, and needs no scan. The newest
//! group always stays, so that a change larger than the ring reaches the watchers that keep up. A commit that is too
//! large for memory is in a temporary file, whose size counts towards the limit.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use meshstore_api::model::{
    Entry, Record, Reference, ScopeId,
    keyspace::{
        ATTRIBUTES, COLLECTIONS, DOCUMENTS, ENGINES, GRANTS, INDEX_MESSAGE_FROM, INDEX_MESSAGE_TO,
        INDEX_MESSAGE_UNLISTED, Keyspace, LEASES, LINK_REPORTS, MESSAGES, NAMESPACES, NODE_STATE, PRESENCE, REQUESTS,
        ROUTING_TABLE, RUNTIME_CONFIG, STATE, TOPOLOGY, TOPOLOGY_CHANGES, VALUES,
    },
};
use meshstore_core::{Change, ChangedRecords as _, Commit, LargeCommit, epoch, history::EPOCH_GAP};

use super::{key_index::NextHit, read_ahead::Reservation};

/// The keyspaces whose changes are kept.
const WATCHABLE: [Keyspace; 17] = [
    MESSAGES,
    STATE,
    NODE_STATE,
    ROUTING_TABLE,
    RUNTIME_CONFIG,
    TOPOLOGY,
    TOPOLOGY_CHANGES,
    PRESENCE,
    LINK_REPORTS,
    NAMESPACES,
    VALUES,
    ATTRIBUTES,
    COLLECTIONS,
    DOCUMENTS,
    GRANTS,
    ENGINES,
    REQUESTS,
];
/// The memory that a change takes besides its key and values, in bytes.
const CHANGE_BYTES: usize = 512;
/// The memory that a group takes besides its changes, in bytes.
const GROUP_BYTES: usize = 256;
/// Maximum number of scopes whose last change is remembered.
const MAX_SCOPES: usize = 1 << 16;
/// A new epoch that has no epoch record in the state has jumped by 2^32 revisions from its backup or survivor. The old
/// cluster may have written up to 2^28 revisions after that, so revisions of the old epoch are at least this far
/// behind.
const MIN_EPOCH_GAP: u64 = (1 << 32) - (1 << 28);

/// Whether the changes of a scope are kept.
pub(super) fn is_watchable(scope: ScopeId) -> bool {
    WATCHABLE.contains(&scope.keyspace)
}

/// Whether a revision is so far behind `newest` that it must be of an earlier epoch: of the cluster from which this one was
/// restored or recovered.
pub fn is_from_earlier_epoch(revision: u64, newest: u64) -> bool {
    newest.saturating_sub(revision) >= MIN_EPOCH_GAP
}

/// Maximum number of groups that one search scans, since it holds a lock that apply needs.
const MAX_SCANNED_GROUPS: usize = 1_024;

/// What one log entry changed in the keyspaces that can be watched.
#[derive(Debug)]
pub struct Group {
    commits: Vec<Commit>,
    /// In order of revision.
    large_commits: Vec<LargeCommit>,
    /// Sorted, for binary search.
    scopes: Vec<ScopeId>,
    bytes: usize,
    /// The memory reservation, if a single watcher has read this group from a history.
    _reservation: Option<Reservation>,
}

impl Group {
    /// The part of these commits that is kept; `None` if there is none.
    pub(super) fn from_commits(mut commits: Vec<Commit>, mut large_commits: Vec<LargeCommit>) -> Option<Self> {
        large_commits.retain(|large| !large.scopes().is_empty());
        let mut scopes = BTreeSet::<ScopeId>::new();
        let mut bytes = GROUP_BYTES;
        commits.retain_mut(|commit| {
            let large = find_large(&large_commits, commit.revision);
            if let Some(large) = large {
                commit.changes.retain(|change| matches!(change, Change::ScopeDropped { .. }));
                scopes.extend(large.scopes());
                bytes += large.spilled_bytes();
            }
            commit.changes.retain_mut(|change| {
                let (scope, size) = match change {
                    Change::Record { key, old, new } => {
                        (key.scope(), key.as_bytes().len() + strip_record(old) + strip_record(new))
                    }
                    Change::ScopeDropped { scope } => (*scope, 0),
                };
                let retained = is_watchable(scope);
                if retained {
                    if let Change::Record { key, .. } = change {
                        // The key is a slice of the log entry, which would stay in memory with it. The values are shared with
                        // the store.
                        *key = key.detached();
                    }
                    scopes.insert(scope);
                    bytes += size + CHANGE_BYTES;
                }
                retained
            });
            // The vector was allocated for all changes of the entry.
            commit.changes.shrink_to_fit();
            !commit.changes.is_empty() || large.is_some()
        });
        commits.shrink_to_fit();
        let scopes = scopes.into_iter().collect();
        (!commits.is_empty()).then_some(Self { commits, large_commits, scopes, bytes, _reservation: None })
    }

    /// Attaches a memory reservation, shrunk to the size of the group.
    pub(super) fn holding(self, mut reservation: Reservation) -> Self {
        reservation.shrink_to(self.bytes);
        Self { _reservation: Some(reservation), ..self }
    }

    /// The changes of records in one of its commits, if they are too large for memory.
    pub fn large_commit(&self, revision: u64) -> Option<&LargeCommit> {
        find_large(&self.large_commits, revision)
    }

    pub(super) fn large_commits(&self) -> &[LargeCommit] {
        &self.large_commits
    }

    /// Its commits, in order of revision. A [large](Self::large_commit) one has only the scopes that it drops.
    pub fn commits(&self) -> &[Commit] {
        &self.commits
    }

    fn last_revision(&self) -> u64 {
        self.commits.last().map_or(0, |commit| commit.revision)
    }

    fn touches(&self, scopes: &[ScopeId]) -> bool {
        scopes.iter().any(|scope| self.scopes.binary_search(scope).is_ok())
    }
}

fn find_large(large_commits: &[LargeCommit], revision: u64) -> Option<&LargeCommit> {
    large_commits.get(large_commits.binary_search_by_key(&revision, LargeCommit::revision).ok()?)
}

/// The indexes by whose entries watchers select records: the sender and the receiver of a message.
const SELECTING_INDEXES: [u32; 3] = [INDEX_MESSAGE_FROM, INDEX_MESSAGE_TO, INDEX_MESSAGE_UNLISTED];

/// Removes from a record the parts that watchers neither see nor filter by. Returns the size of the rest.
fn strip_record(record: &mut Option<Record>) -> usize {
    let Some(record) = record else { return 0 };
    let leases = record.references.iter().filter(|reference| reference.key.scope().keyspace == LEASES);
    let leases = leases.map(|reference| Reference { key: reference.key.detached(), ..*reference }).collect();
    record.references = leases;
    // Entries need no copy, since they are slices of the same stored record as the value.
    record.entries.retain(|entry| !entry.unique && SELECTING_INDEXES.contains(&entry.scope));
    record.entries.shrink_to_fit();
    record.value.len()
        + record.entries.iter().map(|entry| size_of::<Entry>() + entry.key.len() + entry.payload.len()).sum::<usize>()
}

/// The result of searching the ring for changes after a revision.
#[derive(Debug)]
pub struct NextChanges {
    /// The next group that may concern the watcher.
    pub group: Option<Arc<Group>>,
    /// No change up to this revision concerns the watcher. If there is a `group`, this revision precedes it.
    pub until: u64,
    /// Whether the search reached the newest revision, so that the watcher has caught up.
    pub newest: bool,
}

/// A buffer of the latest groups that is bounded in bytes, with the last change and last eviction of each scope.
#[derive(Debug, Default)]
pub(super) struct Ring {
    groups: VecDeque<Arc<Group>>,
    bytes: usize,
    max_bytes: usize,
    /// All changes after this revision were seen.
    complete_after: u64,
    /// The first revision of the current epoch.
    epoch_start: u64,
    /// The revision of the state.
    newest: u64,
    /// The newest revision whose changes were dropped.
    evicted: u64,
    scopes: BTreeMap<ScopeId, ScopeRevisions>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ScopeRevisions {
    /// The revision of its last change.
    newest: u64,
    /// The revision of the last change that was dropped.
    evicted: u64,
}

impl Ring {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, ..Self::default() }
    }

    /// Adds what an entry changed, if something of it is kept. The state is at `revision` now.
    pub(super) fn push(&mut self, revision: u64, group: Option<Group>) {
        self.newest = revision;
        let Some(group) = group else { return };
        self.bytes += group.bytes;
        for scope in &group.scopes {
            self.scopes.entry(*scope).or_default().newest = group.last_revision();
        }
        self.groups.push_back(Arc::new(group));
        while self.bytes > self.max_bytes && self.groups.len() > 1 {
            self.evict_oldest();
        }
        if self.scopes.len() > MAX_SCOPES {
            self.complete_after = self.evicted;
            self.scopes.retain(|_, revisions| revisions.newest > self.evicted);
        }
    }

    /// Drops the groups that have changes up to a revision.
    pub(super) fn forget(&mut self, until: u64) {
        while self.groups.front().and_then(|oldest| oldest.commits.first()).is_some_and(|first| first.revision <= until)
        {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        let Some(oldest) = self.groups.pop_front() else { return };
        self.bytes -= oldest.bytes;
        self.evicted = oldest.last_revision();
        for scope in &oldest.scopes {
            self.scopes.entry(*scope).or_default().evicted = oldest.last_revision();
        }
    }

    /// Starts over: the state is at `revision`, and the changes that led there were not seen. `changed` is the last change of
    /// each scope.
    pub(super) fn reset(&mut self, revision: u64, changed: impl Iterator<Item = (ScopeId, u64)>) {
        let changed: BTreeMap<ScopeId, u64> = changed.collect();
        let epoch_start = changed.get(&epoch::SCOPE).copied().unwrap_or_default();
        let retained = changed.into_iter().filter(|(scope, _)| is_watchable(*scope));
        let scopes: BTreeMap<_, _> = retained
            .map(|(scope, newest)| (scope, ScopeRevisions { newest, evicted: newest }))
            .take(MAX_SCOPES + 1)
            .collect();
        *self = Self { epoch_start, newest: revision, evicted: revision, ..Self::new(self.max_bytes) };
        if scopes.len() > MAX_SCOPES {
            self.complete_after = revision;
        } else {
            self.scopes = scopes;
        }
    }

    /// The oldest revision since which all changes of these scopes are kept.
    pub(super) fn oldest(&self, scopes: &[ScopeId]) -> u64 {
        let evicted = scopes.iter().filter_map(|scope| self.scopes.get(scope)).map(|revisions| revisions.evicted);
        evicted.fold(self.complete_after.max(self.epoch_start), u64::max)
    }

    /// The oldest revision since which all changes are kept.
    pub(super) fn oldest_of_all(&self) -> u64 {
        self.complete_after.max(self.evicted)
    }

    /// The revision of the state.
    pub(super) fn newest(&self) -> u64 {
        self.newest
    }

    fn is_of_another_epoch(&self, revision: u64) -> bool {
        revision < self.epoch_start || self.newest.saturating_sub(revision) >= EPOCH_GAP
    }

    /// The next changes after a revision, using the watcher's next hit; `None` if the hit is unknown, or the revision
    /// is from another epoch.
    pub(super) fn changes_at(&self, after: u64, hit: &NextHit) -> Option<NextChanges> {
        if self.is_of_another_epoch(after) {
            return None;
        }
        match hit {
            NextHit::Unknown => None,
            NextHit::None => Some(NextChanges { group: None, until: after.max(self.newest), newest: true }),
            NextHit::At(revision) => {
                let at = self.groups.binary_search_by_key(revision, |group| group.last_revision()).ok()?;
                let group = self.groups.get(at)?;
                let until = after.max(group.commits.first()?.revision.saturating_sub(1));
                Some(NextChanges { group: Some(Arc::clone(group)), until, newest: false })
            }
        }
    }

    /// The next group after a revision that touches these scopes; `None` if changes in between were dropped.
    pub(super) fn changes_after(&self, after: u64, scopes: &[ScopeId]) -> Option<NextChanges> {
        if after < self.oldest(scopes) || self.is_of_another_epoch(after) {
            return None;
        }
        let changed = |scope: &ScopeId| self.scopes.get(scope).is_some_and(|revisions| revisions.newest > after);
        if !scopes.iter().any(changed) && self.complete_after <= after {
            return Some(NextChanges { group: None, until: after.max(self.newest), newest: true });
        }
        let first = self.groups.partition_point(|group| group.last_revision() <= after);
        let mut until = after;
        for group in self.groups.iter().skip(first).take(MAX_SCANNED_GROUPS) {
            if group.touches(scopes) {
                return Some(NextChanges { group: Some(Arc::clone(group)), until, newest: false });
            }
            until = group.last_revision();
        }
        let newest = first + MAX_SCANNED_GROUPS >= self.groups.len();
        Some(NextChanges { group: None, until: if newest { after.max(self.newest) } else { until }, newest })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// Pushes commits into the ring, and returns the scopes that they touch.
    fn push(ring: &mut Ring, revision: u64, commits: Vec<Commit>) -> Vec<ScopeId> {
        let group = Group::from_commits(commits, Vec::new());
        let touched = group.as_ref().map(|group| group.scopes.clone()).unwrap_or_default();
        ring.push(revision, group);
        touched
    }

    const STATES: ScopeId = ScopeId::new(STATE, 0);
    const ROUTES: ScopeId = ScopeId::new(ROUTING_TABLE, 0);

    fn record(revision: u64, bytes: usize) -> Record {
        Record {
            value: Bytes::from(vec![b'v'; bytes]),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            created_at_ms: 0,
            updated_at_ms: 0,
            expires_at_ms: None,
            entries: vec![Entry { scope: 1, key: "e".into(), payload: Bytes::new(), unique: false }],
            references: vec![],
        }
    }

    fn commit(revision: u64, scope: ScopeId, bytes: usize) -> Commit {
        let key = scope.key(b"k");
        let new = Some(record(revision, bytes));
        Commit { revision, changes: vec![Change::Record { key, old: None, new }] }
    }

    fn revisions(ring: &Ring, mut after: u64, scopes: &[ScopeId]) -> Vec<u64> {
        let mut found = Vec::new();
        loop {
            let next = ring.changes_after(after, scopes).expect("covered");
            match next.group {
                Some(group) => {
                    found.extend(
                        group.commits().iter().map(|commit| commit.revision).filter(|revision| *revision > after),
                    );
                    after = group.last_revision();
                }
                None if next.newest => return found,
                None => after = next.until,
            }
        }
    }

    #[test]
    fn the_changes_of_a_scope_after_a_revision_are_found() {
        let mut ring = Ring::new(1 << 20);
        ring.reset(10, std::iter::empty());
        ring.complete_after = 10;
        assert_eq!(push(&mut ring, 12, vec![commit(11, STATES, 1), commit(12, ROUTES, 1)]), [STATES, ROUTES]);
        assert_eq!(push(&mut ring, 13, vec![]), []);
        push(&mut ring, 15, vec![commit(15, ROUTES, 1)]);
        assert_eq!(revisions(&ring, 10, &[STATES]), [11, 12]);
        assert_eq!(revisions(&ring, 11, &[STATES]), [12]);
        assert_eq!(revisions(&ring, 12, &[ROUTES, STATES]), [15]);
        assert_eq!(revisions(&ring, 12, &[STATES]), [0; 0]);
        assert_eq!(ring.changes_after(15, &[STATES]).unwrap().until, 15);
        assert_eq!(ring.changes_after(12, &[STATES]).unwrap().until, 15);
        assert!(ring.changes_after(9, &[STATES]).is_none());
    }

    #[test]
    fn evicting_the_oldest_groups_affects_only_watchers_that_need_them() {
        let mut ring = Ring::new(4_000);
        push(&mut ring, 1, vec![commit(1, ROUTES, 1)]);
        for revision in 2..=40 {
            push(&mut ring, revision, vec![commit(revision, STATES, 1_000)]);
            assert!(ring.bytes() <= 4_000, "{}", ring.bytes());
        }
        let retained = revisions(&ring, ring.oldest(&[STATES]), &[STATES]);
        assert_eq!(retained, ((41 - retained.len() as u64)..=40).collect::<Vec<_>>());
        assert_eq!(ring.oldest(&[STATES]), retained[0] - 1);
        assert_eq!((ring.oldest(&[ROUTES]), ring.oldest_of_all()), (1, retained[0] - 1));
        assert!(ring.changes_after(retained[0] - 2, &[STATES]).is_none());
        assert!(ring.changes_after(0, &[ROUTES]).is_none());
        assert_eq!(revisions(&ring, 1, &[ROUTES]), [0; 0]);
        assert_eq!(ring.changes_after(1, &[ROUTES]).unwrap().until, 40);
        ring.reset(50, [(ROUTES, 1), (STATES, 40)].into_iter());
        assert_eq!((ring.bytes(), ring.oldest(&[ROUTES]), ring.oldest(&[STATES])), (0, 1, 40));
        assert!(ring.changes_after(0, &[ROUTES]).is_none() && ring.changes_after(39, &[STATES]).is_none());
        for (after, scope) in [(1, ROUTES), (40, STATES), (41, STATES)] {
            let next = ring.changes_after(after, &[scope]).expect("nothing of it has changed since");
            assert!(next.newest && next.group.is_none() && next.until == 50);
        }
        ring.reset(50 + EPOCH_GAP, [(STATES, 40)].into_iter());
        assert!(ring.changes_after(45, &[STATES]).is_none(), "of another history nothing is known");
        assert!(ring.changes_after(50 + EPOCH_GAP, &[STATES]).is_some());
    }

    #[test]
    fn beyond_the_scope_limit_evictions_are_tracked_for_all_scopes_together() {
        let values = |n: usize| ScopeId::new(VALUES, 1_024 + u32::try_from(n).unwrap());
        let mut ring = Ring::new(4_000);
        for n in 0..MAX_SCOPES {
            let revision = n as u64 + 1;
            push(&mut ring, revision, vec![commit(revision, values(n), 1)]);
        }
        assert_eq!(ring.oldest(&[values(0)]), 1);
        assert_eq!(ring.changes_after(1, &[values(0)]).unwrap().until, MAX_SCOPES as u64);
        push(&mut ring, MAX_SCOPES as u64 + 1, vec![commit(MAX_SCOPES as u64 + 1, values(MAX_SCOPES), 1)]);
        assert!(ring.changes_after(1, &[values(0)]).is_none());
        assert_eq!(revisions(&ring, MAX_SCOPES as u64, &[values(MAX_SCOPES)]), [MAX_SCOPES as u64 + 1]);
        ring.reset(90_000, (0..=MAX_SCOPES).map(|n| (values(n), 5)));
        assert_eq!(ring.oldest(&[values(0)]), 90_000);
    }

    #[test]
    fn a_change_that_is_larger_than_the_ring_is_kept_until_the_next() {
        let mut ring = Ring::new(1_000);
        push(&mut ring, 1, vec![commit(1, STATES, 100)]);
        push(&mut ring, 2, vec![commit(2, STATES, 5_000)]);
        assert_eq!(revisions(&ring, 1, &[STATES]), [2]);
        assert!(ring.bytes() > 5_000);
        push(&mut ring, 3, vec![commit(3, STATES, 1)]);
        assert!(ring.bytes() < 1_000);
        assert!(ring.changes_after(1, &[STATES]).is_none());
        assert_eq!(revisions(&ring, 2, &[STATES]), [3]);
    }

    #[test]
    fn unwatchable_changes_are_not_retained() {
        let mut ring = Ring::new(1 << 20);
        let chunks = ScopeId::new(meshstore_api::model::keyspace::MESSAGE_CHUNKS, 0);
        assert_eq!(push(&mut ring, 1, vec![commit(1, chunks, 1 << 20)]), []);
        assert_eq!(ring.bytes(), 0);
        let dropped = Change::ScopeDropped { scope: ScopeId::new(VALUES, 1_024) };
        let both = Commit { revision: 2, changes: vec![commit(2, chunks, 9).changes.remove(0), dropped.clone()] };
        push(&mut ring, 2, vec![both]);
        let group = ring.changes_after(0, &[ScopeId::new(VALUES, 1_024)]).unwrap().group.unwrap();
        assert_eq!(group.commits(), [Commit { revision: 2, changes: vec![dropped] }]);
        push(&mut ring, 3, vec![commit(3, STATES, 9)]);
        let group = ring.changes_after(2, &[STATES]).unwrap().group.unwrap();
        let Change::Record { new: Some(record), .. } = &group.commits()[0].changes[0] else { panic!("{group:?}") };
        assert!(record.entries.is_empty());
    }

    #[test]
    fn a_lookup_scans_a_limited_number_of_groups_and_reports_its_position() {
        let mut ring = Ring::new(64 << 20);
        for revision in 1..=3_000 {
            push(&mut ring, revision, vec![commit(revision, STATES, 1)]);
        }
        let next = ring.changes_after(0, &[ROUTES]).unwrap();
        assert!(next.group.is_none() && next.newest && next.until == 3_000, "nothing of it has changed");
        push(&mut ring, 3_001, vec![commit(3_001, ROUTES, 1)]);
        let next = ring.changes_after(0, &[ROUTES]).unwrap();
        assert!(next.group.is_none() && !next.newest);
        assert_eq!(next.until, MAX_SCANNED_GROUPS as u64);
        assert_eq!(revisions(&ring, 0, &[ROUTES]), [3_001]);
    }
}
