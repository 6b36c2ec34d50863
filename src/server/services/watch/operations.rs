//! A single watch (change stream): what a node sends to a watcher, message by message.
//!
//! A watch has a position, the revision up to which everything was sent. From there it reads the ring buffer of recent changes
//! (`node::watch`). A message is made only when the watcher is ready for it, and encoded once for all watchers of the same
//! subscription, which share it as a [`Piece`] in the node's message cache. A slow watcher therefore costs one message, and the
//! group of changes that it is reading, which is shared with others, or on disk if it is large. If the ring has dropped changes that
//! a watcher has not seen, it reads them from the target's history on disk. Without one the watch ends with `NoLongerCovered`.
//!
//! A watch in the read mode *stale* ends with `TooStale` once the node's data is older than that mode allows: a node that is cut off
//! receives no changes, and the watcher would conclude that there are none.
//!
//! When the node stops, a watch sends the changes that it has, reports its position, and ends. So the client can resume
//! from there on another node, however rare progress messages are.
//!
//! A watch may begin with the current content, read from one view in parts; storage keeps that view open for a limited time. It
//! may also begin after an earlier revision. Then it first has to find the scope that held the target *at that revision*, since
//! swapping or clearing a namespace *moves* its name to another scope.
//!
//! The topology has a *history*: a stored log of all its changes. A topology watch replays from that log whatever the
//! ring no longer has.
//!
//! Before each message the watcher's permission is checked on the newest local state. That state is at least as
//! new as the message, so nothing that was written after a revocation is sent, however far behind the watch is.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        ReadMode,
        watch::{Change, Start, WatchMessage, WatchRequest},
    },
};
use meshstore_core::View;
use meshstore_domain::{
    documents::access::Actor,
    history,
    watch::{Part, Subscription, TopologyReplay},
};
use meshstore_node::{Group, NextChanges, Node, Piece, Watcher, is_from_earlier_epoch};
use tokio::time::Instant;

use crate::execution::blocking;

/// How many groups of changes are examined before the task yields.
const GROUPS_PER_YIELD: usize = 64;

/// The shortest and the longest time between two checks of the age of the node's data.
const AGE_CHECK_MIN_MS: u64 = limits::WATCH_PROGRESS_MIN_MS;
const AGE_CHECK_MAX_MS: u64 = limits::WATCH_PROGRESS_MAX_MS;

/// What the watch is sending.
enum Phase {
    /// The initial content, read from `view`.
    Content { view: View, next_key: Vec<u8> },
    /// The topology's history, up to the revision of `view`.
    TopologyReplay { view: View, replay: TopologyReplay },
    /// New changes from the ring.
    Changes,
}

/// The result of one step.
enum Step {
    Send(WatchMessage),
    /// Nothing to send yet; another step may find something. The task yields first.
    Again,
    /// Nothing to send until something changes.
    Wait,
}

/// A position in a group of changes: the next commit, and the next change within it.
struct Cursor {
    group: Arc<Group>,
    commit_index: usize,
    change_index: usize,
    /// Within a large commit, the key of the next change instead.
    next_key: Option<Bytes>,
}

impl Cursor {
    fn is_within_commit(&self) -> bool {
        self.change_index > 0 || self.next_key.is_some()
    }
}

/// The staleness limit of a watch: the maximum age of the node's data.
struct AgeLimit {
    max_age_ms: u64,
    /// The data cannot be too old before this time.
    next_check: Instant,
}

impl AgeLimit {
    /// The limit of a read mode, if it has one. Errors: `TooStale`.
    fn of(node: &Node, mode: ReadMode) -> Result<Option<Self>> {
        let ReadMode::Stale(max_age) = mode else { return Ok(None) };
        let max_age_ms = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
        let mut limit = Self { max_age_ms, next_check: Instant::now() };
        limit.check(node)?;
        Ok(Some(limit))
    }

    /// Checks the age of the node's data, if a check is due. Errors: `TooStale`.
    fn check(&mut self, node: &Node) -> Result<()> {
        let now = Instant::now();
        if now < self.next_check {
            return Ok(());
        }
        let age_ms = node.age_ms();
        let left_ms = self.max_age_ms.checked_sub(age_ms);
        let left_ms = left_ms.ok_or(Error::TooStale { age_ms, max_age_ms: self.max_age_ms })?;
        self.next_check = now + Duration::from_millis(left_ms.clamp(AGE_CHECK_MIN_MS, AGE_CHECK_MAX_MS));
        Ok(())
    }
}

/// A watch that is being served.
pub struct Watch {
    node: Node,
    watcher: Watcher,
    subscription: Subscription,
    /// A view without records, to which faults are reported.
    empty_view: View,
    phase: Phase,
    /// Everything up to this revision was sent.
    position: u64,
    /// The revision of the last message with changes, or of the target's last move. Nothing between it and `position` concerned
    /// this watch, so a shared message covers that span, too.
    last_change_revision: u64,
    /// The cache entry for the message that was just made, if it can be shared. Its bytes are added once it is encoded.
    cache_entry: Option<Piece>,
    /// Entries of the topology's history that did not fit into the last message.
    unsent_entries: VecDeque<Change>,
    /// The group of changes that is being sent.
    cursor: Option<Cursor>,
    is_started: bool,
    /// Whether the final position was sent because the node stops.
    has_ended: bool,
    progress_interval: Duration,
    next_progress: Instant,
    age_limit: Option<AgeLimit>,
}

/// Finds where the watched target is stored in a view. Only a caller who may watch it learns that it does not exist.
fn resolve(node: &Node, subscription: &mut Subscription, view: &View) -> Result<()> {
    let Err(missing) = subscription.resolve(view) else { return Ok(()) };
    subscription.check(|| node.local_view())?;
    Err(missing)
}

impl Watch {
    /// Begins a watch. `actor` is the watching service or person, and matters only if the target is a collection.
    ///
    /// Errors: `NotFound` for a collection; `PermissionDenied`; `InvalidArgument`, also for a future revision;
    /// `NoLongerCovered`; `ResourceExhausted` if the node serves too many watches; those of a read.
    pub async fn open(node: &Node, actor: &Actor, request: WatchRequest, deadline: Instant) -> Result<Self> {
        let WatchRequest { target, start, mode, progress_ms, previous } = request;
        let mut subscription = Subscription::open(actor, target, previous)?;
        let mut watcher = node.watches().watcher()?;
        let age_limit = AgeLimit::of(node, mode)?;
        let empty_view = node.empty_view();
        let (position, phase) = match start {
            Start::Now => {
                let (view, _) = node.read(mode, None, deadline).await?;
                resolve(node, &mut subscription, &view)?;
                (view.revision(), Phase::Changes)
            }
            Start::Current if subscription.is_history() => {
                let rule = "a watch of the topology always shows its history: start it after revision 0";
                return Err(Error::invalid("current", "", rule));
            }
            Start::Current => {
                // The view of a read expires at the call's deadline. So a second one without a deadline is opened, while the
                // first still pins the revision.
                let (read_view, _) = node.read(mode, None, deadline).await?;
                let view = node.view_of(read_view.revision())?;
                resolve(node, &mut subscription, &view)?;
                (view.revision(), Phase::Content { view, next_key: Vec::new() })
            }
            Start::After(revision) => {
                let mut current_view = view_at_least(node, revision, deadline).await?;
                if subscription.check(|| Ok(current_view.clone())).is_err() {
                    // The permission may depend on something written since, such as the collection or a grant.
                    (current_view, _) = node.read(mode, None, deadline).await?;
                }
                if subscription.is_history() {
                    let is_lost = revision < meshstore_core::epoch::start(&current_view)?
                        || is_from_earlier_epoch(revision, current_view.revision());
                    if revision > 0 && is_lost {
                        // The cluster was restored or recovered since, so the watcher may have seen changes that are lost.
                        return Err(Error::NoLongerCovered { revision, oldest: current_view.revision() });
                    }
                    let view = node.view_of(current_view.revision())?;
                    (revision, Phase::TopologyReplay { replay: TopologyReplay::begin(&view, revision)?, view })
                } else {
                    resolve_at(node, &mut subscription, &mut watcher, revision, &current_view).await?;
                    (revision, Phase::Changes)
                }
            }
        };
        subscription.check(|| node.local_view())?;
        watcher.follow_only(subscription.interests());
        watcher.share(subscription.name());
        if matches!(phase, Phase::Changes) {
            // If the position is not covered, the call fails here, before its stream begins.
            changes_after(node, &watcher, &subscription, position)?;
        }
        let progress_interval = Duration::from_millis(progress_ms);
        let node = node.clone();
        let next_progress = Instant::now() + progress_interval;
        Ok(Self {
            node,
            watcher,
            subscription,
            empty_view,
            phase,
            position,
            last_change_revision: position,
            cache_entry: None,
            unsent_entries: VecDeque::new(),
            cursor: None,
            is_started: false,
            has_ended: false,
            progress_interval,
            next_progress,
            age_limit,
        })
    }

    /// Waits for the next messages, which `encode` turns into bytes. After an error nothing more comes.
    ///
    /// Errors: `NoLongerCovered`; `ViewTooOld` if the content was read too slowly; `NotFound` if the target is gone;
    /// `PermissionDenied` if the caller may no longer read it; `TooStale`; `Unavailable` if the node stops.
    pub async fn next(&mut self, encode: impl Fn(WatchMessage) -> Result<Bytes>) -> Result<Bytes> {
        loop {
            if let Some(limit) = &mut self.age_limit {
                limit.check(&self.node)?;
            }
            if let Some(bytes) = self.next_from_cache()? {
                self.subscription.check(|| self.node.local_view())?;
                return Ok(bytes);
            }
            match self.step()? {
                Step::Send(message) => {
                    if matches!(message, WatchMessage::Content { .. } | WatchMessage::Changes { .. }) {
                        self.subscription.check(|| self.node.local_view())?;
                    }
                    let bytes = encode(message)?;
                    if let Some(cache_entry) = self.cache_entry.take() {
                        self.watcher.give(Piece { bytes: bytes.clone(), ..cache_entry });
                    }
                    return Ok(bytes);
                }
                Step::Again => tokio::task::yield_now().await,
                Step::Wait => self.wait().await,
            }
        }
    }

    /// Waits until something has changed, or a progress report or a staleness check is due.
    async fn wait(&mut self) {
        let due = self.age_limit.as_ref().map_or(self.next_progress, |limit| limit.next_check.min(self.next_progress));
        tokio::select! {
            () = self.watcher.woken() => {}
            () = tokio::time::sleep_until(due) => {}
        }
    }

    /// The next messages from the message cache, if another watcher has encoded them already.
    fn next_from_cache(&mut self) -> Result<Option<Bytes>> {
        let is_between_commits = self.cursor.as_ref().is_none_or(|cursor| !cursor.is_within_commit());
        if !self.is_started || self.has_ended || !matches!(self.phase, Phase::Changes) {
            return Ok(None);
        }
        if !is_between_commits || !self.unsent_entries.is_empty() {
            return Ok(None);
        }
        let Some(cached) = self.watcher.take(self.position) else { return Ok(None) };
        self.node.check_state()?;
        self.cursor = None;
        self.position = cached.until;
        self.last_change_revision = cached.until;
        self.watcher.count_sent(cached.changes);
        Ok(Some(cached.bytes))
    }

    fn step(&mut self) -> Result<Step> {
        self.node.check_state()?;
        if self.has_ended || !matches!(self.phase, Phase::Changes) {
            self.watcher.check_open()?;
        }
        if !self.is_started {
            self.is_started = true;
            return Ok(Step::Send(WatchMessage::Started { node_id: self.node.id(), revision: self.position }));
        }
        if !self.unsent_entries.is_empty() {
            return Ok(Step::Send(self.next_from_topology_history()));
        }
        match &mut self.phase {
            Phase::Content { view, next_key } => {
                let Part { changes, next } = self.subscription.part(view, next_key)?;
                let revision = view.revision();
                let last = next.is_none();
                match next {
                    Some(next) => *next_key = next,
                    None => self.phase = Phase::Changes,
                }
                if changes.is_empty() && !last {
                    return Ok(Step::Again);
                }
                self.watcher.count_sent(changes.len());
                Ok(Step::Send(WatchMessage::Content { revision, records: changes, last }))
            }
            Phase::TopologyReplay { view, replay } => match replay.next(view)? {
                Some((revision, entries)) => {
                    self.position = revision;
                    self.unsent_entries.extend(entries);
                    Ok(Step::Send(self.next_from_topology_history()))
                }
                None => {
                    self.position = view.revision();
                    self.last_change_revision = view.revision();
                    self.phase = Phase::Changes;
                    Ok(Step::Again)
                }
            },
            Phase::Changes => self.step_through_ring(),
        }
    }

    fn step_through_ring(&mut self) -> Result<Step> {
        for _ in 0..GROUPS_PER_YIELD {
            if let Some(message) = self.next_from_group()? {
                return Ok(Step::Send(message));
            }
            let batch = match changes_after(&self.node, &self.watcher, &self.subscription, self.position) {
                // What the ring has dropped is still in the topology's history.
                Err(Error::NoLongerCovered { .. }) if self.subscription.is_history() => {
                    let view = self.node.view_of(self.node.local_view()?.revision())?;
                    self.phase = Phase::TopologyReplay { replay: TopologyReplay::begin(&view, self.position)?, view };
                    return Ok(Step::Again);
                }
                batch => batch?,
            };
            self.position = batch.until;
            match batch.group {
                Some(group) => {
                    let commit_index = group.commits().partition_point(|commit| commit.revision <= self.position);
                    self.cursor = Some(Cursor { group, commit_index, change_index: 0, next_key: None });
                }
                None if !batch.newest => {}
                None if self.watcher.check_open().is_err() => {
                    self.has_ended = true;
                    return Ok(Step::Send(self.progress()));
                }
                None if Instant::now() >= self.next_progress => return Ok(Step::Send(self.progress())),
                None => return Ok(Step::Wait),
            }
        }
        // Even if no change concerns the watcher, it may be waiting for a sign of progress.
        if Instant::now() >= self.next_progress && self.cursor.is_none() {
            return Ok(Step::Send(self.progress()));
        }
        Ok(Step::Again)
    }

    fn progress(&mut self) -> WatchMessage {
        self.next_progress = Instant::now() + self.progress_interval;
        WatchMessage::Progress { revision: self.position, age_ms: self.node.age_ms() }
    }

    /// The next message of the current group; `None` if nothing is left of it.
    fn next_from_group(&mut self) -> Result<Option<WatchMessage>> {
        while let Some(cursor) = &mut self.cursor {
            let is_continuation = cursor.is_within_commit();
            let Cursor { group, commit_index, change_index, next_key } = cursor;
            let Some(commit) = group.commits().get(*commit_index) else { break };
            let changes = if let Some(large) = group.large_commit(commit.revision) {
                let view = self.node.local_view()?;
                let from = next_key.clone().unwrap_or_default();
                let (changes, rest) = blocking(|| self.subscription.changes_of_large(&view, commit, large, from))?;
                *next_key = rest;
                changes
            } else {
                let state = self.subscription.needs_state().then(|| self.node.local_view()).transpose()?;
                let view = state.as_ref().unwrap_or(&self.empty_view);
                let (changes, rest) = self.subscription.changes(view, commit, *change_index)?;
                *change_index = rest.unwrap_or(0);
                changes
            };
            self.position = commit.revision;
            let more = cursor.is_within_commit();
            cursor.commit_index += usize::from(!more);
            if cursor.commit_index == cursor.group.commits().len() {
                // A slow reader must not keep the group in memory.
                self.cursor = None;
            }
            // Reading the flag resets it, so each move is handled once.
            if self.subscription.has_moved() {
                // Messages are not shared across a move: each watcher must find the target's new scope itself.
                self.last_change_revision = self.position;
                self.subscription.check(|| self.node.local_view())?;
                self.watcher.follow_only(self.subscription.interests());
            }
            // After a message with `more`, the watcher waits for the rest of the commit, even if that is empty.
            if !changes.is_empty() || is_continuation {
                self.watcher.count_sent(changes.len());
                let after = self.last_change_revision;
                let until = self.position;
                let is_whole_commit = after < until && !more && !is_continuation;
                self.cache_entry =
                    is_whole_commit.then(|| Piece { after, until, changes: changes.len(), bytes: Bytes::new() });
                self.last_change_revision = until;
                return Ok(Some(WatchMessage::Changes { revision: until, changes, more }));
            }
        }
        self.cursor = None;
        Ok(None)
    }

    /// As many of the unsent entries of the topology's history as fit into a message.
    fn next_from_topology_history(&mut self) -> WatchMessage {
        let mut changes = Vec::new();
        let mut bytes = 0;
        while let Some(change) = self.unsent_entries.pop_front() {
            bytes += change.bytes();
            changes.push(change);
            if bytes >= limits::PAGE_BYTES {
                break;
            }
        }
        self.watcher.count_sent(changes.len());
        WatchMessage::Changes { revision: self.position, changes, more: !self.unsent_entries.is_empty() }
    }
}

/// The changes after a revision: from memory if they are still there, otherwise from disk. Errors: `NoLongerCovered`.
fn changes_after(node: &Node, watcher: &Watcher, subscription: &Subscription, after: u64) -> Result<NextChanges> {
    if let Some(recent) = watcher.recent_changes_after(after) {
        return Ok(recent);
    }
    let view = node.local_view()?;
    match history::covering(&view, &subscription.scopes(), after)? {
        Some(histories) => blocking(|| watcher.kept_changes_after(&view, &histories, after)),
        None => watcher.changes_after(after),
    }
}

/// A view of this revision or a later one. If this node has not applied the revision yet, it reads linearizably. Errors:
/// `InvalidArgument` if the revision does not exist yet. Such a revision is from another cluster or mistyped, and the watch would
/// wait forever.
async fn view_at_least(node: &Node, revision: u64, deadline: Instant) -> Result<View> {
    if node.revision() >= revision {
        return node.local_view();
    }
    let (view, _) = node.read(ReadMode::Linearizable, None, deadline).await?;
    if view.revision() < revision {
        let rule = format!("must be at most {}, the current revision", view.revision());
        return Err(Error::invalid("after_revision", revision.to_string(), rule));
    }
    Ok(view)
}

/// Finds the scope that held the target at an older revision. The first change of the target's definition since then shows it; if
/// there is none, the current view does.
///
/// Errors: `NoLongerCovered`; `Unavailable` if the node stops.
async fn resolve_at(
    node: &Node,
    subscription: &mut Subscription,
    watcher: &mut Watcher,
    revision: u64,
    current_view: &View,
) -> Result<()> {
    let Some(definition_scope) = subscription.definition_scope() else { return Ok(()) };
    watcher.follow(vec![definition_scope]);
    let mut position = revision;
    while position < current_view.revision() {
        let batch = match watcher.recent_changes_after(position) {
            Some(batch) => batch,
            None => match node.past_view(current_view.clone(), revision).and_then(|past| subscription.resolve(&past)) {
                Err(Error::ViewTooOld { .. } | Error::NotFound { .. }) => watcher.changes_after(position)?,
                resolved => return resolved,
            },
        };
        position = batch.until;
        let Some(group) = batch.group else {
            // Apply has published the view's revision, and is about to put it into the ring.
            watcher.check_open()?;
            tokio::task::yield_now().await;
            continue;
        };
        for commit in group.commits().iter().filter(|commit| commit.revision > revision) {
            let mut is_resolved = subscription.resolve_before(current_view, commit)?;
            if let Some(large) = group.large_commit(commit.revision) {
                large.for_each_in(current_view, definition_scope, |one| {
                    is_resolved |= subscription.resolve_before(current_view, one)?;
                    Ok(())
                })?;
            }
            if is_resolved {
                return Ok(());
            }
            position = position.max(commit.revision);
        }
    }
    subscription.resolve(current_view)
}
