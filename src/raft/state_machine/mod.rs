//! The state machine behind openraft: committed entries are applied to the core, and snapshots are lists of files.
//!
//! [`Machine`] is the only place where replicated state changes. It owns the core's [`State`] behind a lock (the *apply
//! lock*), which all other code may hold only briefly. After each entry, and before any response is sent, it publishes
//! its [`Progress`]. So once a client has its response, the revision of its write is readable.

mod adapter;
pub(crate) mod progress;
pub mod snapshot;

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{
        Key, Position, ScopeId, features,
        outcome::Outcome,
        proposal::{Action, Batch, Guards, Proposal},
        transaction::Operation,
    },
};
use meshstore_core::{
    Base, BoundedApplied, Commit, LargeCommit, MemoryBound, Meta, State, batch, epoch, results::CallResult,
    session::Sessions,
};
use meshstore_platform::{
    Environment,
    executor::blocking_on_node_thread,
    metrics::Histogram,
    sabotage::Bug,
    timeline::{StageStart, Timeline},
};
use meshstore_store::{Checkpoint, Spill, Store, codec};
use openraft::{
    EntryPayload,
    entry::RaftEntry,
    storage::{Snapshot as RaftSnapshot, SnapshotMeta as RaftSnapshotMeta},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use self::progress::ProgressPublisher;
use crate::{
    log::Log,
    monitor::divergence::Checks,
    network::snapshot::{SnapshotReader, SnapshotSource},
    types::{
        Applied, Command, CommittedLeaderId, LogEntry, LogId, Membership, NodeId, StoredMembers, StoredMembership,
        StoredMembershipAt, log_id_of, membership_at_from_stored, membership_at_to_stored, membership_from_stored,
        position_of,
    },
};
pub use progress::Progress;

/// openraft's snapshot of our files.
pub type Snapshot = RaftSnapshot<CommittedLeaderId, Membership, SnapshotData>;
/// What openraft knows of a snapshot.
pub type SnapshotMeta = RaftSnapshotMeta<CommittedLeaderId, Membership>;

/// How often to check whether storage accepts writes again.
const BACKPRESSURE_POLL: Duration = Duration::from_millis(2);
/// How long a task that waits for the apply lock may block the other tasks on its thread.
const SHORT_WAIT: Duration = Duration::from_millis(10);

/// Observes applied entries. Its methods run within apply, so they must be quick.
pub trait Observer: Send + Sync + 'static {
    /// The commits of one entry, in order. Called under the apply lock, before readers can see them. A commit that is
    /// too large for memory is represented only by the outline that [`BoundedApplied`] describes.
    fn committed(&self, position: Position, commits: &[Commit]);

    /// Takes ownership of the commits of one entry. Called once readers can see `revision`.
    fn applied(&self, _revision: u64, _commits: Vec<Commit>) {}

    /// Like [`Observer::applied`], with the changes of the commits that are too large for memory.
    fn applied_with_large(&self, revision: u64, commits: Vec<Commit>, _large_commits: Vec<LargeCommit>) {
        self.applied(revision, commits);
    }

    /// Whether a scope can be watched, so that large commits must retain its changes.
    fn is_watchable(&self, _scope: ScopeId) -> bool {
        false
    }

    /// Called when the state was loaded from files (at startup, or from a snapshot), so that the commits which led to
    /// it are not observed.
    fn skipped(&self, _meta: &Meta) {}

    /// Called when this node has become the leader in this term. It may have lost leadership again since.
    fn leads(&self, _term: u64) {}

    /// For tests: whether storage is to lose a record that this entry has just written, as broken hardware might.
    fn loses_a_record(&self, _position: Position) -> bool {
        false
    }

    /// For tests: whether the next entry should be delayed, as it does while storage cannot keep up.
    fn holds_up_apply(&self) -> bool {
        false
    }
}

/// The files of an outgoing or incoming snapshot.
pub enum SnapshotData {
    /// This node's own, to be streamed to another node.
    Outgoing(meshstore_store::Snapshot),
    /// Received from another, verified and synced, to be installed.
    Incoming(meshstore_store::Received),
}

/// The state machine. Cheap to clone; all clones are one machine.
#[derive(Clone)]
pub struct Machine {
    inner: Arc<Inner>,
}

struct Inner {
    environment: Environment,
    core: Mutex<Core>,
    /// Held during the whole installation of a snapshot, which holds the core's lock only at its end.
    install_lock: Mutex<()>,
    store: Store,
    /// Set when Raft is recovered.
    log: OnceLock<Log>,
    publisher: ProgressPublisher,
    checks: Checks,
    observer: Option<Arc<dyn Observer>>,
    /// How long entries take to be applied.
    applies: Histogram,
    /// When entries were applied.
    timeline: Timeline,
    /// Called with a fault, which stops the node.
    fault: Arc<dyn Fn(Fault) + Send + Sync>,
}

struct Core {
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The applied position at the last freeze of the memtable. No position is frozen twice.
    last_frozen: Option<LogId>,
    /// Set when the node has stopped: nothing more is applied.
    stopped: bool,
}

/// Storage as the core sees it: everything written so far.
struct LatestState<'a>(&'a Store);

impl Base for LatestState<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.0.get_latest(key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        self.0.range_latest(start, end, limit)
    }

    fn write(&mut self, revision: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        self.0.write(revision, pairs);
        Ok(())
    }

    fn write_spill(&mut self, revision: u64, pairs: Arc<Spill>) -> Result<(), Fault> {
        self.0.write_spill(revision, pairs)
    }
}

impl Machine {
    /// The machine as of the newest checkpoint on disk; openraft replays the log from there.
    pub fn open(
        environment: Environment,
        store: Store,
        checks: Checks,
        observer: Option<Arc<dyn Observer>>,
        fault: Arc<dyn Fn(Fault) + Send + Sync>,
    ) -> Result<Self, Fault> {
        let core = match store.checkpoint() {
            Some(checkpoint) => Core::from_checkpoint(&checkpoint)?,
            None => Core {
                state: State::default(),
                applied: None,
                membership: StoredMembership::default(),
                last_frozen: None,
                stopped: false,
            },
        };
        let publisher = ProgressPublisher::new(core.progress(None));
        let core = Mutex::new(core);
        let applies = Histogram::default();
        let timeline = Timeline::default();
        let install_lock = Mutex::default();
        let inner = Inner {
            environment,
            core,
            install_lock,
            store,
            log: OnceLock::new(),
            publisher,
            checks,
            observer,
            applies,
            timeline,
            fault,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The underlying store.
    pub fn store(&self) -> &Store {
        &self.inner.store
    }

    /// How long it took to apply each entry, excluding the time that it was queued.
    pub fn applies(&self) -> &Histogram {
        &self.inner.applies
    }

    /// When the newest entries were applied.
    pub fn timeline(&self) -> &Timeline {
        &self.inner.timeline
    }

    /// The hashes of the state at some log indexes.
    pub fn checks(&self) -> &Checks {
        &self.inner.checks
    }

    /// A watch on the progress of apply.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.inner.publisher.progress()
    }

    /// A watch for jobs that ignore most entries. It fires, after [`Machine::progress`] is updated, only for the first
    /// entry of a term, an entry that brings the next expiry forward, and an entry at which the state hash is checked.
    pub fn milestones(&self) -> watch::Receiver<()> {
        self.inner.publisher.milestones()
    }

    /// A watch on the revision at which locks or their queues changed last.
    pub fn locks(&self) -> watch::Receiver<u64> {
        self.inner.publisher.locks()
    }

    /// Calls `read` with the applied position and the state's metadata, under the apply lock: it must be quick.
    pub fn with_state<T>(&self, read: impl FnOnce(Position, &Meta) -> T) -> T {
        let core = self.core();
        read(core.applied.map(position_of).unwrap_or_default(), core.state.meta())
    }

    /// The members as of the last applied entry. That membership is committed, so it is never rolled back.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.core().membership.membership().nodes().map(|(id, _)| *id).collect()
    }

    /// Freezes the memtable if a flush is due and something was applied since the last freeze.
    pub fn freeze_if_due(&self) {
        if self.inner.store.freeze_due() {
            self.freeze(&mut self.core());
        }
    }

    /// Freezes the memtable now, so that the next run reaches up to the last applied entry.
    pub fn freeze_now(&self) {
        self.freeze(&mut self.core());
    }

    fn freeze(&self, core: &mut Core) {
        let Some(applied) = core.applied.filter(|applied| core.last_frozen.as_ref() != Some(applied)) else { return };
        let meta = core.state.meta();
        self.inner.store.freeze(Checkpoint {
            position: position_of(applied),
            revision: meta.revision,
            membership: codec::encode_payload(&membership_at_to_stored(&core.membership)).into(),
            meta: meta.encode(),
            state_hash: meta.state_hash(),
            apply_version: meta.apply_version,
        });
        core.last_frozen = Some(applied);
    }

    /// Takes the apply lock. A large deletion holds it for seconds, and tasks that blocked their threads meanwhile would stop
    /// heartbeats and health checks.
    fn core(&self) -> MutexGuard<'_, Core> {
        let core = &self.inner.core;
        core.try_lock_for(SHORT_WAIT).unwrap_or_else(|| blocking_on_node_thread(|| core.lock()))
    }

    /// Stops applying entries. openraft's worker may keep running for a while after Raft has stopped; entries that it
    /// cannot apply then are still in the log. Waits for a snapshot that is being installed.
    pub fn stop_applying(&self) {
        let _install_guard = self.install_lock();
        self.core().stopped = true;
    }

    fn install_lock(&self) -> MutexGuard<'_, ()> {
        self.inner.install_lock.lock()
    }

    /// Applies one entry, and returns the outcomes of its proposals.
    fn apply_entry(&self, entry: &LogEntry) -> Result<Applied, Fault> {
        let clock = &self.inner.environment.clock;
        let started_at = clock.monotonic();
        let traced = StageStart::now();
        let index = entry.log_id().index;
        let _span = tracing::debug_span!("apply", entry = %position_of(entry.log_id())).entered();
        let applied = self.apply_to_core(entry)?;
        self.inner.applies.note(clock.monotonic().saturating_sub(started_at));
        if let Some(started) = traced {
            self.inner.timeline.note(index..=index, started);
        }
        tracing::debug!(proposals = applied.outcomes.len(), "applied");
        Ok(applied)
    }

    fn apply_to_core(&self, entry: &LogEntry) -> Result<Applied, Fault> {
        let mut core = self.core();
        if core.stopped {
            return Err(Fault::new("the node has stopped"));
        }
        let log_id = entry.log_id();
        let mut base = LatestState(&self.inner.store);
        let mut outcomes = Vec::new();
        let mut commits = Vec::new();
        let mut large_commits = Vec::new();
        let mut features_supported = Ok(());
        match entry.payload() {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                core.membership = StoredMembership::new(Some(log_id), membership.clone());
            }
            EntryPayload::Normal(Command(sealed)) => {
                let (batch, results) = batch::decode_with_results(sealed)
                    .map_err(|error| Fault::new(format!("log entry {} cannot be applied: {error}", log_id.index)))?;
                let Inner { store, observer, .. } = &*self.inner;
                let is_watchable = |scope| observer.as_ref().is_some_and(|observer| observer.is_watchable(scope));
                let bytes = store.entry_memory_bytes();
                let bound = MemoryBound { bytes, space: store.spill_space(), is_watchable: &is_watchable };
                // The entry does not say how many records expire, and a lease may hold as many keys as a large deletion
                // removes.
                let is_expiry_due = core.state.next_expiry_ms(&base)?.is_some_and(|at_ms| at_ms <= batch.log_time_ms);
                let may_take_long = is_expiry_due || batch.proposals.iter().any(is_large_deletion);
                let run = || apply(&mut core.state, &mut base, batch, &results, &bound, log_id.index);
                let applied = if may_take_long { blocking_on_node_thread(run) } else { run() };
                // After a fault the memtable may hold a part of this entry, so it must never be frozen.
                let bounded = applied.inspect_err(|_| core.last_frozen = core.applied)?;
                let applied = bounded.applied;
                large_commits = bounded.large_commits;
                self.inner.checks.committed(&applied.commits);
                if let Some(observer) = &self.inner.observer {
                    observer.committed(position_of(log_id), &applied.commits);
                    if observer.loses_a_record(position_of(log_id)) {
                        self.lose_a_record(&applied.commits);
                    }
                }
                features_supported = check_features(&applied.commits);
                outcomes = applied.outcomes;
                commits = applied.commits;
            }
        }
        core.applied = Some(log_id);
        if self.inner.checks.is_due(log_id.index) {
            self.inner.checks.note(log_id.index, core.state.meta().state_hash());
        }
        let next_expiry_ms = core.state.next_expiry_ms(&base)?;
        self.inner.publisher.publish(core.progress(next_expiry_ms), core.state.meta(), &self.inner.checks);
        if let Some(observer) = &self.inner.observer {
            observer.applied_with_large(core.state.meta().revision, commits, large_commits);
        }
        self.inner.store.settle(core.state.meta().revision);
        if self.inner.store.freeze_due() {
            self.freeze(&mut core);
        }
        features_supported.map(|()| Applied { outcomes })
    }

    fn lose_a_record(&self, commits: &[Commit]) {
        for commit in commits {
            for change in &commit.changes {
                if let meshstore_core::Change::Record { key, new: Some(_), .. } = change {
                    return self.inner.store.write(commit.revision, vec![(key.as_bytes().clone(), None)]);
                }
            }
        }
    }

    /// Backpressure: waits while storage cannot keep up with apply.
    async fn ready_for_writes(&self) {
        let is_blocked = || self.inner.observer.as_ref().is_some_and(|observer| observer.holds_up_apply());
        // Polls, because a flush has many steps and nothing signals the end of the last one.
        while (self.inner.store.is_backed_up() || is_blocked()) && !self.core().stopped {
            tokio::time::sleep(BACKPRESSURE_POLL).await;
        }
    }

    fn current_snapshot(&self) -> Result<Option<Snapshot>, Fault> {
        let Some(files) = self.inner.store.snapshot() else { return Ok(None) };
        let core = Core::from_checkpoint(files.checkpoint())?;
        let meta = SnapshotMeta { last_log_id: core.applied, last_membership: core.membership };
        Ok(Some(Snapshot { meta, snapshot: SnapshotData::Outgoing(files) }))
    }

    /// The newest snapshot of this node, and a reader of its bytes.
    ///
    /// Errors: nothing is flushed yet, or the files cannot be read.
    pub fn own_snapshot(&self) -> Result<(SnapshotMeta, Box<dyn SnapshotReader>), Fault> {
        let snapshot = self.current_snapshot()?.ok_or_else(|| Fault::new("nothing is flushed yet"))?;
        Ok((snapshot.meta, snapshot.snapshot.reader()?))
    }

    /// Applies entries in order, without Raft.
    pub async fn replay(&self, entries: Vec<LogEntry>) -> Result<(), Fault> {
        for entry in entries {
            self.ready_for_writes().await;
            self.apply_entry(&entry)?;
        }
        Ok(())
    }

    /// Begins a new [`epoch`] at a position after everything applied: the revision jumps above
    /// `used_revision`, all sessions are dropped, and `members` is the new membership. Freezes that state.
    pub fn begin_epoch_above(
        &self,
        used_revision: u64,
        position: Position,
        members: StoredMembers,
    ) -> Result<(), Fault> {
        let unusable = |error| Fault::bug(format!("the members are malformed: {error}"));
        let membership = membership_from_stored(members).map_err(unusable)?;
        let mut core = self.core();
        let mut meta = core.state.meta().clone();
        let last_kept = meta.revision;
        let wall_ms = self.inner.environment.clock.wall_ms();
        meta.revision = epoch::first_revision(used_revision.max(last_kept), wall_ms) - 1;
        meta.sessions = Sessions::default();
        let applied = log_id_of(position);
        core.state = State::from_meta(meta);
        let guards = Guards { security_revision: core.state.meta().security_revision(), ..Guards::default() };
        let action = Action::Transact(epoch::begin(last_kept));
        let proposals = vec![Proposal { principal: String::new(), call: None, guards, action }];
        let first =
            core.state.apply(&mut LatestState(&self.inner.store), &Batch { log_time_ms: 0, wall_ms, proposals })?;
        if !matches!(first.outcomes.as_slice(), [Outcome::Applied { .. }]) {
            return Err(Fault::bug("the first transaction of the new cluster was not applied"));
        }
        core.membership = StoredMembership::new(Some(applied), membership);
        core.applied = Some(applied);
        self.freeze(&mut core);
        self.inner.publisher.publish(core.progress(None), core.state.meta(), &self.inner.checks);
        Ok(())
    }

    fn install(&self, received: meshstore_store::Received) -> Result<(), Fault> {
        let _install_guard = self.install_lock();
        if self.core().stopped {
            return Err(Fault::new("the node has stopped"));
        }
        // Without the core's lock: on a slow disk, tasks that wait for the core would block all of Raft's threads. openraft
        // applies nothing until this is done.
        let built = self.inner.store.build(received)?;
        let mut core = self.core();
        let (checkpoint, replaced) = self.inner.store.install(built);
        *core = Core::from_checkpoint(&checkpoint)?;
        let base = LatestState(&self.inner.store);
        let newer = base.range(features::key(features::LEVEL + 1).as_bytes(), features::end().as_deref(), 1)?;
        if let Some(reached) = newer.into_iter().find_map(|(key, _)| features::level_at(&Key::from_bytes(key)?)) {
            features::check_known(reached)?;
        }
        let next_expiry_ms = core.state.next_expiry_ms(&base)?;
        self.inner.publisher.publish(core.progress(next_expiry_ms), core.state.meta(), &self.inner.checks);
        if let Some(observer) = &self.inner.observer {
            observer.skipped(core.state.meta());
        }
        drop(core);
        drop(replaced);
        Ok(())
    }

    /// Reports a fault, which stops the node. The returned error stops openraft as well.
    fn report_fault(&self, fault: Fault) -> io::Error {
        let error = io::Error::other(fault.to_string());
        if !self.core().stopped {
            (self.inner.fault)(fault);
        }
        error
    }
}

/// Checks that this binary supports each feature level that these commits activate, so that it can read later entries.
///
/// Errors: the binary is too old.
fn check_features(commits: &[Commit]) -> Result<(), Fault> {
    let reached = commits.iter().flat_map(|commit| &commit.changes).filter_map(|change| match change {
        meshstore_core::Change::Record { key, .. } => features::level_at(key),
        _ => None,
    });
    reached.max().map_or(Ok(()), features::check_known)
}

fn is_large_deletion(proposal: &Proposal) -> bool {
    let Action::Transact(transaction) = &proposal.action else { return false };
    transaction.then.iter().any(|operation| matches!(operation, Operation::RaiseLimits { .. }))
}

/// Applies a batch. The `sabotage` branches are deliberate bugs that the tests must detect.
fn apply(
    state: &mut State,
    base: &mut LatestState<'_>,
    mut batch: Batch,
    results: &[(u32, CallResult)],
    bound: &MemoryBound<'_>,
    index: u64,
) -> Result<BoundedApplied, Fault> {
    if Bug::SessionSkipped.is_on() {
        batch.proposals.iter_mut().for_each(|proposal| proposal.call = None);
    }
    let applied = state.apply_bounded(base, &batch, results, bound)?;
    if Bug::ApplyTwice.is_on() && index.is_multiple_of(50) {
        batch.proposals.iter_mut().for_each(|proposal| proposal.call = None);
        state.apply(base, &batch)?;
    }
    Ok(applied)
}

impl Core {
    fn from_checkpoint(checkpoint: &Checkpoint) -> Result<Self, Fault> {
        let unreadable = |error| Fault::new(format!("the membership of a checkpoint cannot be read: {error}"));
        let membership: StoredMembershipAt = codec::decode_payload(&checkpoint.membership).map_err(unreadable)?;
        let applied = Some(log_id_of(checkpoint.position));
        Ok(Self {
            state: State::from_meta(Meta::decode(&checkpoint.meta)?),
            applied,
            membership: membership_at_from_stored(membership).map_err(unreadable)?,
            last_frozen: applied,
            stopped: false,
        })
    }

    fn progress(&self, next_expiry_ms: Option<u64>) -> Progress {
        let meta = self.state.meta();
        Progress {
            position: self.applied.map(position_of).unwrap_or_default(),
            revision: meta.revision,
            log_time_ms: meta.log_time_ms,
            next_expiry_ms,
            security_revision: meta.security_revision(),
        }
    }
}
