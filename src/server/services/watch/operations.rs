//! A single watch: what a node sends to a watcher, message by message.
//!
//! A watch has a position, the revision up to which everything was sent. From there it reads the ring of recent changes
//! (`node::watch`). A message is made only when the watcher is ready for it, and encoded once for all who are told the same. A
//! slow watcher therefore costs one message, and the group of changes that it is reading, which is shared with others. If the
//! ring has dropped changes that a watcher has not seen, the watch ends with `NoLongerCovered`.
//!
//! A watch in the read mode *stale* ends with `TooStale` once the node's data is older than that mode allows: a node that is cut off
//! hears of no changes, and its silence would say that there are none.
//!
//! When the node stops, a watch sends what is known, reports its position, and ends. So the next node can continue from there,
//! however rare progress messages are.
//!
//! A watch may begin with the current content, read from one view in parts; storage keeps that view open for a limited time. It
//! may also begin after an earlier revision. Then it first has to find out where the namespace's values were stored *at that
//! revision*: the first change of the namespace's record since then tells, and if there is none, the record as it is now.
//!
//! Before each message the newest state at hand is asked whether the watcher may still read the target. That state is at least as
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
    watch::{Part, Subscription, TopologyReplay},
};
use meshstore_node::{Group, Node, Piece, Watcher, is_from_earlier_epoch};
use tokio::time::Instant;

/// How many groups of changes are examined before other tasks get the thread.
const GROUPS_PER_YIELD: usize = 64;

/// The shortest and the longest time between two checks of the age of the node's data.
const AGE_CHECK_MIN_MS: u64 = limits::WATCH_PROGRESS_MIN_MS;
const AGE_CHECK_MAX_MS: u64 = limits::WATCH_PROGRESS_MAX_MS;

/// What the watch is sending.
enum Phase {
    /// The current content, from this key on.
    Content(View, Vec<u8>),
    /// Stored history, which covers any revision.
    TopologyReplay(View, TopologyReplay),
    /// New changes from the ring.
    Changes,
}

/// The result of one step.
enum Step {
    Send(WatchMessage),
    /// Nothing to send yet; another step may find something. Other tasks get the thread first.
    Again,
    /// Nothing to send until something changes.
    Wait,
}

/// A position in a group of changes: the next commit, and the next change within it.
struct Cursor {
    group: Arc<Group>,
    commit: usize,
    change: usize,
}

/// How old the node's data may be.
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

    /// Errors: `TooStale`.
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
    /// Since this revision there was nothing to tell, and the target has not moved.
    quiet_since: u64,
    /// The message that was made last, if it can be given to others. Its bytes are still missing.
    shareable: Option<Piece>,
    /// Entries of the history that did not fit into the last message.
    rest: VecDeque<Change>,
    /// The group of changes that is being sent.
    group: Option<Cursor>,
    started: bool,
    /// Whether the final position was sent because the node stops.
    ended: bool,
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
    /// Begins a watch. `actor`: who watches, if the target is a collection.
    ///
    /// Errors: `NotFound` for a collection; `PermissionDenied`; `InvalidArgument`, also for a revision that is still to come;
    /// `NoLongerCovered`; `ResourceExhausted` if the node serves too many; those of a read.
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
                // A view that stays open is made of the same revision, while the first one still holds it: the first one ends
                // with the call's deadline.
                let (at, _) = node.read(mode, None, deadline).await?;
                let view = node.view_of(at.revision())?;
                resolve(node, &mut subscription, &view)?;
                (view.revision(), Phase::Content(view, Vec::new()))
            }
            Start::After(revision) => {
                let mut now = view_at_least(node, revision, deadline).await?;
                if subscription.check(|| Ok(now.clone())).is_err() {
                    // The permission may depend on something written since, such as the collection or a grant.
                    (now, _) = node.read(mode, None, deadline).await?;
                }
                if subscription.is_history() {
                    if revision > 0 && is_from_earlier_epoch(revision, now.revision()) {
                        // The revision is from before a restored backup, say, so what the watcher knows may never have happened
                        // in this history.
                        return Err(Error::NoLongerCovered { revision, oldest: now.revision() });
                    }
                    (revision, Phase::TopologyReplay(node.view_of(now.revision())?, TopologyReplay::after(revision)))
                } else {
                    resolve_at(&mut subscription, &mut watcher, revision, &now, &empty_view).await?;
                    (revision, Phase::Changes)
                }
            }
        };
        subscription.check(|| node.local_view())?;
        watcher.follow(subscription.scopes());
        watcher.share(subscription.name());
        if matches!(phase, Phase::Changes) {
            // Looks for the position now, so that an error is the answer to the call and not the end of a stream that has begun.
            watcher.changes_after(position)?;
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
            quiet_since: position,
            shareable: None,
            rest: VecDeque::new(),
            group: None,
            started: false,
            ended: false,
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
            if let Some(bytes) = self.take_shared()? {
                self.subscription.check(|| self.node.local_view())?;
                return Ok(bytes);
            }
            match self.step()? {
                Step::Send(message) => {
                    if matches!(message, WatchMessage::Content { .. } | WatchMessage::Changes { .. }) {
                        self.subscription.check(|| self.node.local_view())?;
                    }
                    let bytes = encode(message)?;
                    if let Some(shareable) = self.shareable.take() {
                        self.watcher.give(Piece { bytes: bytes.clone(), ..shareable });
                    }
                    return Ok(bytes);
                }
                Step::Again => tokio::task::yield_now().await,
                Step::Wait => self.wait().await,
            }
        }
    }

    /// Waits until something has changed, or a report of progress or a check of the age is due.
    async fn wait(&mut self) {
        let due = self.age_limit.as_ref().map_or(self.next_progress, |limit| limit.next_check.min(self.next_progress));
        tokio::select! {
            () = self.watcher.woken() => {}
            () = tokio::time::sleep_until(due) => {}
        }
    }

    /// The next messages, if another watcher has encoded them already.
    fn take_shared(&mut self) -> Result<Option<Bytes>> {
        let is_between_commits = self.group.as_ref().is_none_or(|cursor| cursor.change == 0);
        if !self.started || self.ended || !matches!(self.phase, Phase::Changes) {
            return Ok(None);
        }
        if !is_between_commits || !self.rest.is_empty() {
            return Ok(None);
        }
        let Some(piece) = self.watcher.take(self.position) else { return Ok(None) };
        self.node.check_state()?;
        self.group = None;
        self.position = piece.until;
        self.quiet_since = piece.until;
        self.watcher.count_sent(piece.changes);
        Ok(Some(piece.bytes))
    }

    fn step(&mut self) -> Result<Step> {
        self.node.check_state()?;
        if self.ended || !matches!(self.phase, Phase::Changes) {
            self.watcher.check_open()?;
        }
        if !self.started {
            self.started = true;
            return Ok(Step::Send(WatchMessage::Started { node_id: self.node.id(), revision: self.position }));
        }
        if !self.rest.is_empty() {
            return Ok(Step::Send(self.next_from_history()));
        }
        match &mut self.phase {
            Phase::Content(view, from) => {
                let Part { changes, next } = self.subscription.part(view, from)?;
                let revision = view.revision();
                let last = next.is_none();
                match next {
                    Some(next) => *from = next,
                    None => self.phase = Phase::Changes,
                }
                if changes.is_empty() && !last {
                    return Ok(Step::Again);
                }
                self.watcher.count_sent(changes.len());
                Ok(Step::Send(WatchMessage::Content { revision, records: changes, last }))
            }
            Phase::TopologyReplay(view, past) => match past.next(view)? {
                Some((revision, entries)) => {
                    self.position = revision;
                    self.rest.extend(entries);
                    Ok(Step::Send(self.next_from_history()))
                }
                None => {
                    self.position = view.revision();
                    self.quiet_since = view.revision();
                    self.phase = Phase::Changes;
                    Ok(Step::Again)
                }
            },
            Phase::Changes => self.changes(),
        }
    }

    fn changes(&mut self) -> Result<Step> {
        for _ in 0..GROUPS_PER_YIELD {
            if let Some(message) = self.next_from_group()? {
                return Ok(Step::Send(message));
            }
            let batch = match self.watcher.changes_after(self.position) {
                // The history is stored completely, so it can be read from there.
                Err(Error::NoLongerCovered { .. }) if self.subscription.is_history() => {
                    let view = self.node.view_of(self.node.local_view()?.revision())?;
                    self.phase = Phase::TopologyReplay(view, TopologyReplay::after(self.position));
                    return Ok(Step::Again);
                }
                batch => batch?,
            };
            self.position = batch.until;
            match batch.group {
                Some(group) => {
                    let commit = group.commits().partition_point(|commit| commit.revision <= self.position);
                    self.group = Some(Cursor { group, commit, change: 0 });
                }
                None if !batch.newest => {}
                None if self.watcher.check_open().is_err() => {
                    self.ended = true;
                    return Ok(Step::Send(self.progress()));
                }
                None if Instant::now() >= self.next_progress => return Ok(Step::Send(self.progress())),
                None => return Ok(Step::Wait),
            }
        }
        // Even if no change concerns the watcher, it may be waiting for a sign of progress.
        if Instant::now() >= self.next_progress && self.group.is_none() {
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
        while let Some(Cursor { group, commit: at, change }) = &mut self.group {
            let Some(commit) = group.commits().get(*at) else { break };
            let is_continuation = *change > 0;
            let (changes, next) = self.subscription.changes(&self.empty_view, commit, *change)?;
            self.position = commit.revision;
            (*at, *change) = next.map_or((*at + 1, 0), |next| (*at, next));
            if self.subscription.has_moved() {
                // Messages are not shared across a move: each watcher must find the target's new scope itself.
                self.quiet_since = self.position;
                self.subscription.check(|| self.node.local_view())?;
                self.watcher.follow(self.subscription.scopes());
            }
            // A watcher who was told that more follows waits for it, even if the rest turns out to be empty.
            if !changes.is_empty() || is_continuation {
                self.watcher.count_sent(changes.len());
                let after = self.quiet_since;
                let until = self.position;
                let is_whole = after < until && next.is_none() && !is_continuation;
                self.shareable = is_whole.then(|| Piece { after, until, changes: changes.len(), bytes: Bytes::new() });
                self.quiet_since = until;
                return Ok(Some(WatchMessage::Changes { revision: until, changes, more: next.is_some() }));
            }
        }
        self.group = None;
        Ok(None)
    }

    /// As many of the remaining history entries as fit into a message.
    fn next_from_history(&mut self) -> WatchMessage {
        let mut changes = Vec::new();
        let mut bytes = 0;
        while let Some(change) = self.rest.pop_front() {
            bytes += change.bytes();
            changes.push(change);
            if bytes >= limits::PAGE_BYTES {
                break;
            }
        }
        self.watcher.count_sent(changes.len());
        WatchMessage::Changes { revision: self.position, changes, more: !self.rest.is_empty() }
    }
}

/// A view of this revision or a later one. If this node has not applied the revision yet, it asks the leader how far the others
/// are. Errors: `InvalidArgument` if the revision does not exist yet. Such a revision is from another history or mistyped, and
/// the watch would wait for ever.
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

/// Finds where its target was stored at an older revision.
///
/// Errors: `NoLongerCovered`; `Unavailable` if the node stops.
async fn resolve_at(
    subscription: &mut Subscription,
    watcher: &mut Watcher,
    revision: u64,
    now: &View,
    empty_view: &View,
) -> Result<()> {
    let Some(home) = subscription.definition_scope() else { return Ok(()) };
    watcher.follow(vec![home]);
    let mut position = revision;
    while position < now.revision() {
        let batch = watcher.changes_after(position)?;
        position = batch.until;
        let Some(group) = batch.group else {
            // What the view shows already will be in the ring in a moment.
            watcher.check_open()?;
            tokio::task::yield_now().await;
            continue;
        };
        for commit in group.commits().iter().filter(|commit| commit.revision > revision) {
            if subscription.resolve_before(empty_view, commit)? {
                return Ok(());
            }
            position = position.max(commit.revision);
        }
    }
    subscription.resolve(now)
}
