//! The read path: waits for the consistency that the caller asks for (linearizable, at least a revision, bounded staleness),
//! then opens an MVCC snapshot (*view*) of one revision.

pub(crate) mod confirm;
pub(crate) mod leader_lease;
pub(crate) mod pages;
pub(crate) mod raft_log;
pub(crate) mod read_index;

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    error::{Cause, Error, Fault, Result},
    model::{ReadMode, ReadStamp, ScopeId},
};
use meshstore_core::{
    View,
    cache::ScopeCache,
    history::Past,
    scope::{self, Account, Scope},
    view::Source,
};
use meshstore_platform::sabotage::Bug;
use meshstore_raft::{monitor::stall::STALL_TIME, state_machine::Progress};
use meshstore_store::ViewError;
use tokio::time::Instant;

use crate::{INTERNAL_TIMEOUT, Node, lifecycle::fault::Faults, monitor::spans};

/// How often a node that is waiting to serve reads retries, if nothing wakes it earlier.
const READ_RETRY: Duration = Duration::from_millis(50);

/// How many times opening a view is retried if a merge has just made its revision unreadable.
const VIEW_ATTEMPTS: usize = 5;

impl Node {
    /// A view that is as fresh as `mode` requires, of `revision` if one is named (the next page of a list), else of the
    /// newest revision here.
    ///
    /// Errors: `Unavailable` if no leader confirms a linearizable read, or this follower does not catch up; `TooStale`;
    /// `ViewTooOld`, here or from the view, if the named revision is no longer kept; `DeadlineExceeded`.
    pub async fn read(&self, mode: ReadMode, revision: Option<u64>, deadline: Instant) -> Result<(View, ReadStamp)> {
        let shared = &self.shared;
        shared.check_running()?;
        shared.check_state()?;
        shared.measures.count_read(mode);
        let deadline = Deadline::new(deadline);
        let age_ms = match mode {
            ReadMode::Linearizable if Bug::StaleRead.is_on() => 0,
            ReadMode::Linearizable => {
                let _span = spans::start("wait for the read index");
                let index = tokio::time::timeout_at(deadline.at, shared.read_index.get()).await;
                let index = index.map_err(|_| deadline.exceeded("a quorum to confirm the leader"))??;
                self.wait_until_applied(|progress| progress.position.index >= index, deadline).await?;
                if self.leads().is_some() {
                    self.reach_floor(deadline.at).await?;
                }
                0
            }
            ReadMode::AtLeast(min_revision) => {
                self.wait_until_applied(|progress| progress.revision >= min_revision, deadline).await?;
                self.age_ms()
            }
            ReadMode::Stale(max_age) => {
                let age_ms = self.age_ms();
                let max_age_ms = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
                if age_ms > max_age_ms {
                    return Err(Error::TooStale { age_ms, max_age_ms });
                }
                age_ms
            }
        };
        if let Some(revision) = revision {
            self.wait_until_applied(|progress| progress.revision >= revision, deadline).await?;
        }
        let until = Some(deadline);
        let present = self.view(None, until)?;
        let view = match revision.filter(|revision| *revision < present.revision()) {
            None => present,
            Some(revision) => match shared.machine.store().view(revision) {
                Ok(retained) => {
                    View::new(revision, Box::new(NodeView { present: Some(present), ..self.source(retained, until) }))
                }
                Err(ViewError::TooOld { .. }) => self.past_view(present, revision)?,
                Err(error) => return Err(view_error(error, &shared.faults)),
            },
        };
        // A divergence may have been detected while this read waited.
        shared.check_state()?;
        let stamp = ReadStamp { revision: view.revision(), age_ms };
        Ok((view, stamp))
    }

    /// Waits until enough of the log is applied here. A follower gives up if it makes no progress, so that the client tries
    /// another node.
    async fn wait_until_applied(&self, is_enough: impl Fn(&Progress) -> bool, deadline: Deadline) -> Result<()> {
        let mut progress = self.shared.machine.progress();
        while !is_enough(&progress.borrow_and_update()) {
            let until = deadline.at.min(Instant::now() + STALL_TIME);
            match tokio::time::timeout_at(until, progress.changed()).await {
                Ok(changed) => changed.map_err(|_| Error::stopping())?,
                Err(_) if until == deadline.at => {
                    return Err(deadline.exceeded("this node to apply the writes that the read must show"));
                }
                // This node is current, so the caller waits for a revision that does not exist yet.
                Err(_) if Duration::from_millis(self.age_ms()) < STALL_TIME => {}
                Err(_) if self.leads().is_some() => {}
                Err(_) => {
                    return Err(Error::unavailable(
                        Cause::Other,
                        format!(
                            "node {} is behind, and has applied nothing for {} s; try another node",
                            self.id(),
                            STALL_TIME.as_secs()
                        ),
                    ));
                }
            }
        }
        Ok(())
    }

    /// A view of a revision before `present`. It can read scopes that keep a history, and scopes that have not changed
    /// since that revision.
    pub fn past_view(&self, present: View, revision: u64) -> Result<View> {
        let node = Arc::downgrade(&self.shared);
        Past::view(present, revision, move |id| {
            match node.upgrade()?.machine.with_state(|_, meta| meta.scopes.get(&id).copied()) {
                _ if Bug::PastNotUndone.is_on() => Some(0),
                Some(scope) => Some(scope.account.last_revision.max(scope.incarnation)),
                None => scope::is_permanent(id).then_some(0),
            }
        })
    }

    /// Keeps the revision of a view readable for a minute, for the next page of a list.
    pub fn keep_for_pages(&self, view: &View) {
        // An error is ignored here, since the next page reports it.
        if let Ok(pinned) = self.shared.machine.store().view(view.revision()) {
            self.shared.pages.keep(view.revision(), pinned);
        }
    }

    /// The revision of the newest state here, and the account (record count, bytes, hash) of each of these scopes; `None`
    /// for one that does not exist.
    pub fn accounts(&self, ids: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        self.shared.machine.with_state(|_, meta| {
            let account = |scope| meta.scopes.get(scope).map(|scope| scope.account);
            (meta.revision, ids.iter().map(account).collect())
        })
    }

    /// The revision at which any of these scopes last changed in the newest state here; 0 if none exists.
    pub fn last_change(&self, ids: &[ScopeId]) -> u64 {
        let (_, accounts) = self.accounts(ids);
        accounts.iter().flatten().map(|account| account.last_revision).max().unwrap_or_default()
    }

    /// The highest scope number assigned so far, and these scopes in the newest state here; `None` for one that does
    /// not exist.
    pub fn scopes(&self, ids: &[ScopeId]) -> (u32, Vec<Option<Scope>>) {
        self.shared
            .machine
            .with_state(|_, meta| (meta.last_scope, ids.iter().map(|scope| meta.scopes.get(scope).copied()).collect()))
    }

    /// The lock that serialises calls which create or drop scopes. It only avoids conflicts; their guards ensure
    /// safety.
    pub fn scope_turn(&self) -> &tokio::sync::Mutex<()> {
        &self.shared.scope_turn
    }

    /// An upper bound of the staleness of the local data, in milliseconds; `u64::MAX` if this node has not heard from a leader.
    pub fn age_ms(&self) -> u64 {
        let freshness = self.shared.network.freshness();
        if self.leads().is_none() {
            return freshness.age_ms(self.applied_index());
        }
        let Some(leadership) = freshness.lead() else { return u64::MAX };
        let applied = self.applied_index();
        // Called even if the result is unused: it also drops the samples that `applied` covers.
        let age_ms = freshness.age_ms(applied);
        if applied >= leadership.applied_index { leadership.quorum_age_ms } else { age_ms }
    }

    /// On the leader: waits until it has applied up to its commit index. No quorum is contacted, so another node may
    /// already be leader and have newer entries. Returns the term in which this node leads: if an entry of that term is
    /// committed later, there was no newer leader.
    ///
    /// Errors: `DeadlineExceeded`; `Unavailable` when the node stops, or has become a follower that does not catch up.
    pub async fn catch_up(&self, deadline: Instant) -> Result<Option<u64>> {
        let term = self.leads();
        let applied_index = self.applied_index();
        let committed = self.shared.consensus.commit_index(applied_index);
        if applied_index < committed {
            self.wait_until_applied(|progress| progress.position.index >= committed, Deadline::new(deadline)).await?;
        }
        Ok(term)
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.shared.machine.progress().borrow().position.index
    }

    /// Waits until a linearizable read succeeds here, without a timeout. Errors: `Unavailable` when the node stops.
    pub async fn can_be_read(&self) -> Result<()> {
        let mut watch = self.shared.consensus.watch();
        // Only a real read proves it: the stored vote may show an election that was won before a restart.
        while self.read(ReadMode::Linearizable, None, Instant::now() + INTERNAL_TIMEOUT).await.is_err() {
            self.shared.check_running()?;
            let changed = tokio::time::timeout(READ_RETRY, self.shared.consensus.changed(&mut watch)).await;
            changed.unwrap_or(Ok(())).map_err(|_| Error::stopping())?;
        }
        Ok(())
    }

    /// A view of the requested revision, or of the newest one here, without any check of freshness.
    pub(crate) fn view(&self, requested: Option<u64>, until: Option<Deadline>) -> Result<View> {
        let store = self.shared.machine.store();
        let mut attempts = 0;
        loop {
            let revision = requested.unwrap_or_else(|| self.shared.machine.progress().borrow().revision);
            match store.view(revision) {
                Ok(view) => return Ok(View::new(revision, Box::new(self.source(view, until)))),
                // Between reading the newest revision and opening it, the revision advanced and a merge began.
                Err(ViewError::TooOld { .. }) if requested.is_none() && attempts < VIEW_ATTEMPTS => attempts += 1,
                Err(error) => return Err(view_error(error, &self.shared.faults)),
            }
        }
    }

    fn source(&self, view: meshstore_store::View, until: Option<Deadline>) -> NodeView {
        NodeView { view, faults: self.shared.faults.clone(), node: Arc::downgrade(&self.shared), until, present: None }
    }

    /// A view of the newest state here, which may be stale. For decisions that are guarded when they are proposed.
    ///
    /// Errors: `Unavailable` if the node is stopping, or its state is known to be wrong.
    pub fn local_view(&self) -> Result<View> {
        self.shared.check_running()?;
        self.shared.check_state()?;
        self.view(None, None)
    }

    /// As [`Node::local_view`], but reads from it fail with `DeadlineExceeded` after the deadline.
    pub fn local_view_until(&self, deadline: Instant) -> Result<View> {
        self.shared.check_running()?;
        self.shared.check_state()?;
        self.view(None, Some(Deadline::new(deadline)))
    }
}

/// The deadline of a call.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    at: Instant,
    /// The time that the call was given, for the error message.
    budget: Duration,
}

impl Deadline {
    fn new(at: Instant) -> Self {
        Self { at, budget: at.saturating_duration_since(Instant::now()) }
    }

    fn exceeded(self, waiting_for: &str) -> Error {
        Error::DeadlineExceeded {
            cause: Cause::Other,
            deadline_ms: u64::try_from(self.budget.as_millis()).unwrap_or(u64::MAX),
            waiting_for: waiting_for.into(),
            may_have_applied: false,
        }
    }
}

/// Adapts a storage view to the `Source` that the core's views read from.
pub(crate) struct NodeView {
    pub(crate) view: meshstore_store::View,
    pub(crate) faults: Faults,
    /// The running node, which has the cache. Weak, since the node keeps views, too.
    pub(crate) node: Weak<crate::Shared>,
    /// Reads fail after this deadline.
    pub(crate) until: Option<Deadline>,
    /// The newest state, if the caller has named an earlier one.
    pub(crate) present: Option<View>,
}

impl NodeView {
    fn finish_read<T>(&self, read: std::result::Result<T, ViewError>) -> Result<T> {
        self.check()?;
        read.map_err(|error| view_error(error, &self.faults))
    }
}

impl Source for NodeView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.finish_read(self.view.get(key))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.finish_read(self.view.range(start, end, limit))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.finish_read(self.view.range_back(start, end, limit))
    }

    fn fault(&self, fault: Fault) -> Error {
        self.faults.report(fault);
        Error::stopping()
    }

    fn check(&self) -> Result<()> {
        if let Some(deadline) = self.until.filter(|deadline| Instant::now() >= deadline.at) {
            return Err(deadline.exceeded("the search to finish; narrow the query, or allow more time"));
        }
        Ok(())
    }

    fn present(&self) -> Option<&View> {
        self.present.as_ref()
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        // The version is a revision at which the scope had the pairs of this view.
        let version = self.view.unchanged_since(scope).unwrap_or_else(|| self.view.revision());
        let version = if Bug::SettingsNotRefreshed.is_on() { 0 } else { version };
        Some(self.node.upgrade()?.cache.of_version(scope, version.into()))
    }
}

/// A source without data, through which a layer can report damage in a record that it got elsewhere.
pub(crate) struct EmptySource(pub(crate) Faults);

impl Source for EmptySource {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>> {
        Ok(None)
    }

    fn range(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Ok(Vec::new())
    }

    fn fault(&self, fault: Fault) -> Error {
        self.0.report(fault);
        Error::stopping()
    }
}

/// The error for the reader. A fault is also reported to the node.
pub(crate) fn view_error(error: ViewError, faults: &Faults) -> Error {
    match error {
        ViewError::TooOld { revision, oldest } => Error::ViewTooOld { revision, oldest },
        ViewError::Fault(fault) => {
            faults.report(fault);
            Error::stopping()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meshstore_core::integrity::Accounts;
    use meshstore_platform::Environment;
    use meshstore_store::{EngineKind, Options, Store};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_view_stops_reading_after_its_deadline() {
        let directory = tempfile::TempDir::new().unwrap();
        let options = Options { engine: EngineKind::Memory, ..Options::new(directory.path(), 1) };
        let durable = tokio::sync::watch::channel(0).1;
        let (store, _workers) = Store::open(&Environment::real(), options, Arc::new(Accounts), durable).unwrap();
        store.write(1, vec![(Bytes::from_static(b"key"), Some(Bytes::from_static(b"value")))]);
        let budget = Duration::from_secs(2);
        let until = Some(Deadline { at: Instant::now() + budget, budget });
        let source = NodeView {
            view: store.view(1).unwrap(),
            faults: Faults::default(),
            node: Weak::new(),
            until,
            present: None,
        };
        assert!(source.get(b"key").unwrap().is_some());
        assert_eq!(source.range(b"a", None, 10).unwrap().len(), 1);
        tokio::time::advance(budget).await;
        for error in [source.get(b"key").unwrap_err(), source.range(b"a", None, 10).unwrap_err()] {
            let Error::DeadlineExceeded { deadline_ms: 2_000, may_have_applied: false, .. } = error else {
                panic!("{error}")
            };
        }
    }
}
