//! A running node: writes, reads, background jobs, start and stop.
//!
//! [`Node`] is one cheap handle. The path of a write: [`Node::propose`] → the proposer packs the queued proposals into one log
//! entry → Raft → the state machine applies it → the outcome comes back. The path of a read: freshness (a read index, a
//! revision to wait for, or an age), then a view of one revision.
//!
//! The first fault stops the node, and so does a worker that ends unexpectedly (fail-stop). A broken node serves nobody,
//! and does not transfer leadership.

pub mod backup;
mod files;
pub mod identity;
mod jobs;
mod lifecycle;
mod members;
mod monitor;
mod peers;
mod read;
pub mod recover;
mod watch;
mod write;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
pub use files::inventory::check_keys;
pub use jobs::leader::Job;
pub use lifecycle::{
    fault::Faults,
    start::{Parts, Running, start, start_with},
};
pub use members::{ChangeContext, ListedMember, MemberList, NewAddresses, RemovedMember};
use meshstore_api::{
    error::{Error, Result},
    limits,
    model::{
        Outcome,
        proposal::{Action, Call, Guards, Proposal},
        session::Attempt,
        transaction::Transaction,
    },
};
use meshstore_core::cache::Cache;
use meshstore_platform::{Clock as _, Environment, config::MemoryShares, executor, sabotage::Bug};
use meshstore_raft::{
    consensus::{Consensus, Leadership},
    log::{self, Log},
    monitor::stall::Watchdog,
    network::Peers,
    state_machine::Machine,
};
use meshstore_store::StoreStatus;
pub use monitor::{
    disk_space::spill_capacity,
    health::{Leader, Vitals},
    metrics::{Counts, Measures},
    status::{MemberStatus, Status},
};
pub use read::pages::PagedViews;
use tokio::{sync, task::JoinHandle, time::Instant};
pub use watch::{
    Acceptance, Activity, Group, Hub, Listener, NextChanges, Offer, Piece, Queue, Queues, WatchCounts, Watcher,
    is_from_earlier_epoch,
};
pub use write::{
    entry::{Receipt, check_encoded},
    ids::IdGenerator,
    request::{Permit, Request, Source},
};

use self::{
    monitor::elections::Elections,
    read::read_index::ReadIndex,
    write::{
        log_clock::{Hold, LogClock},
        proposer::{Proposer, Submission},
        urgency,
    },
};

/// The principal of a node's own proposals.
const NODE_PRINCIPAL: &str = "node";
/// The deadline of a node's own proposals.
const INTERNAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A running node. Cheap to clone; all clones are one node.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

/// Where the log is in a data directory.
const LOG_DIR: &str = "mesh_consensus_log";
/// Where base, runs and index are in a data directory.
const STORAGE_DIR: &str = "storage";
/// The file that reserves disk space in a data directory.
const RESERVE_FILE: &str = "reserve";

/// What the parts of a node share.
struct Shared {
    environment: Environment,
    node_id: u64,
    directory: Arc<identity::Directory>,
    machine: Machine,
    consensus: Consensus,
    log: Log,
    proposer: Mutex<Option<Proposer>>,
    read_index: ReadIndex,
    pages: PagedViews<meshstore_store::View>,
    cache: Cache,
    memory: MemoryShares,
    watches: Arc<Hub>,
    network: Arc<Peers>,
    watchdog: Arc<Watchdog>,
    log_clock: Arc<LogClock>,
    cluster_clock: Arc<monitor::clock::ClusterClock>,
    measures: Arc<Measures>,
    faults: Faults,
    disk_layout: monitor::disk_space::DiskLayout,
    keys: files::keys::Keys,
    rewrites: files::rewrite::Rewrites,
    divergence: monitor::divergence::Divergence,
    membership: members::Membership,
    ids: write::ids::IdGenerator,
    scope_turn: sync::Mutex<()>,
    /// On the leader: why writes are refused because of the other nodes' disks.
    write_refusal: ArcSwapOption<String>,
    /// On the leader: the size of the results that are stored for retries, measured at most a second ago.
    stored_result_bytes: AtomicU64,
    elections: Elections,
    /// The settings that are reported to `meshstore doctor`.
    doctor_config: monitor::doctor::DoctorConfig,
    stopping: AtomicBool,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Shared {
    fn cluster(&self) -> Option<u128> {
        self.directory.identity().cluster()
    }

    /// Errors: `Unavailable` if the node is stopping.
    fn check_running(&self) -> Result<()> {
        if self.stopping.load(Ordering::Acquire) { Err(Error::stopping()) } else { Ok(()) }
    }

    async fn propose(self: &Arc<Self>, proposal: Proposal, deadline: Instant) -> Result<Outcome> {
        self.check_disk_space(&proposal)?;
        self.submit(Submission::from(&proposal), deadline).await.map(|receipt| receipt.outcome)
    }

    /// Hands a proposal to the proposer, even if the disks are short of space. Every proposal passes through here, except
    /// that of the floor, which precedes them.
    async fn submit(self: &Arc<Self>, submission: Submission<'_>, deadline: Instant) -> Result<Receipt> {
        self.check_state()?;
        if !self.membership.knows_floor() {
            Node { shared: Arc::clone(self) }.reach_floor(deadline).await?;
        }
        let proposer = self.proposer()?;
        let span = monitor::spans::start("propose");
        let proposed = proposer.propose(submission, deadline).await;
        if let Some(span) = span {
            self.trace_proposal(&span, &proposed);
        }
        proposed
    }

    /// Errors: `Unavailable` if the node is stopping.
    fn proposer(&self) -> Result<Proposer> {
        self.proposer.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone().ok_or_else(Error::stopping)
    }

    /// Proposes an action on behalf of the node itself.
    async fn propose_own(self: &Arc<Self>, action: Action) -> Result<Outcome> {
        let guards = self.with_security_guard(Guards::default());
        let proposal = Proposal { principal: NODE_PRINCIPAL.into(), call: None, guards, action };
        self.propose(proposal, Instant::now() + INTERNAL_TIMEOUT).await
    }

    /// Adds the guard that the permissions stay as they are until the proposal is applied.
    fn with_security_guard(&self, guards: Guards) -> Guards {
        Guards { security_revision: self.security_revision(), ..guards }
    }

    fn security_revision(&self) -> u64 {
        self.machine.progress().borrow().security_revision
    }
}

impl Node {
    /// This node's id.
    pub fn id(&self) -> u64 {
        self.shared.node_id
    }

    /// The leader, as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        self.shared.consensus.leadership()
    }

    /// Whether it makes progress and is in contact with a quorum, by the same rule as `/readyz`.
    pub fn is_healthy(&self) -> bool {
        self.check_ready().is_ok()
    }

    /// The members of the cluster, as this node's log has them. Waits until that is known. Errors: `Unavailable` when the
    /// node stops.
    pub async fn member_ids(&self) -> Result<Vec<u64>> {
        let consensus = &self.shared.consensus;
        let mut watch = consensus.watch();
        loop {
            let members = consensus.members().all;
            if !members.is_empty() {
                return Ok(members.into_keys().collect());
            }
            consensus.changed(&mut watch).await.map_err(|_| Error::stopping())?;
        }
    }

    /// The term in which this node leads, if it does.
    pub fn leads(&self) -> Option<u64> {
        match self.leadership() {
            Leadership::Me { term } => Some(term),
            _ => None,
        }
    }

    /// Whether this node leads and has applied an entry of its own term, and with it everything that was acknowledged before.
    pub fn is_current(&self) -> bool {
        let applied = self.applied_term();
        self.leads() == Some(applied)
    }

    /// The term of the last entry that is applied here.
    pub fn applied_term(&self) -> u64 {
        self.shared.machine.progress().borrow().position.term
    }

    /// Whether the local state is known to differ from the majority's.
    pub fn has_diverged(&self) -> bool {
        self.shared.check_state().is_err()
    }

    /// The connections to the other nodes.
    pub fn network(&self) -> &Arc<Peers> {
        &self.shared.network
    }

    /// Where faults are reported and waited for.
    pub fn faults(&self) -> &Faults {
        &self.shared.faults
    }

    /// The state of storage, for status and metrics.
    pub fn storage_status(&self) -> StoreStatus {
        self.shared.machine.store().status()
    }

    /// How much memory the parts of this node may take.
    pub fn memory_shares(&self) -> &MemoryShares {
        &self.shared.memory
    }

    /// The log's statistics since the node started.
    pub fn log_statistics(&self) -> log::Statistics {
        self.shared.log.statistics()
    }

    /// Proposes a transaction; only a leader can. Returns once a quorum has it on disk and it is applied here.
    ///
    /// Errors: `Unavailable` (certainly not applied; with the leader, if one is known), `ResourceExhausted`
    /// (it would wait too long for the log, too much is kept for retries, or disk space is low), `Unknown`, `DeadlineExceeded`, `InvalidArgument` if it
    /// is too large.
    pub async fn propose(&self, request: Request, deadline: Instant) -> Result<Outcome> {
        self.propose_for_receipt(request, deadline).await.map(|receipt| receipt.outcome)
    }

    /// As [`Node::propose`], and says where in the log the proposal is.
    pub async fn propose_for_receipt(&self, request: Request, deadline: Instant) -> Result<Receipt> {
        let shared = &self.shared;
        let Request { principal, source, attempt, guards, transaction, permit, term, result } = request;
        let result = self.keepable_result(attempt, result)?;
        check_size(&transaction)?;
        let call = attempt.map(Call::from);
        let action = Action::Transact(transaction);
        let mut proposal = Proposal { principal, call, guards, action };
        let hold = self.hold_for_renewal(&proposal)?;
        loop {
            let checked_revision =
                permit.as_ref().map_or_else(|| Ok(shared.security_revision()), |permit| permit.check())?;
            proposal.guards.security_revision = checked_revision;
            shared.check_disk_space(&proposal)?;
            let submission =
                Submission { proposal: &proposal, source, result: result.as_ref(), term, hold: hold.as_ref() };
            let receipt = shared.submit(submission, deadline).await?;
            // Nothing was applied, perhaps because the permissions have changed. Then they are checked again.
            if receipt.outcome != Outcome::Raced || shared.security_revision() == checked_revision {
                return Ok(receipt);
            }
        }
    }

    /// If a proposal renews leases, keeps them from expiring.
    fn hold_for_renewal(&self, proposal: &Proposal) -> Result<Option<Arc<Hold>>> {
        if !urgency::only_renews(proposal) || Bug::LogTimeNotHeld.is_on() {
            return Ok(None);
        }
        let view = self.local_view()?;
        let mut expiries_ms = Vec::new();
        for key in urgency::stored_keys(proposal) {
            expiries_ms.extend(view.record(key)?.and_then(|lease| lease.expires_at_ms));
        }
        Ok(Hold::before(&self.shared.log_clock, &self.shared.environment.clock, &expiries_ms).map(Arc::new))
    }

    /// The revision of the last change of the permissions that is applied here.
    pub fn security_revision(&self) -> u64 {
        self.shared.security_revision()
    }

    /// Closes a session call that a layer has refused, so that no other attempt of it is executed later. If one was
    /// executed already, this returns its outcome. Errors: as for [`Node::propose`].
    pub async fn refuse(
        &self,
        principal: String,
        attempt: Attempt,
        reason: String,
        deadline: Instant,
    ) -> Result<Outcome> {
        let guards = self.shared.with_security_guard(Guards::default());
        let call = Some(attempt.into());
        let proposal = Proposal { principal, call, guards, action: Action::Refuse { reason } };
        self.shared.propose(proposal, deadline).await
    }

    /// Waits until the state is newer than `revision`, and returns its revision. Errors: `Unavailable` when the node stops.
    pub async fn changed_since(&self, revision: u64) -> Result<u64> {
        let mut progress = self.shared.machine.progress();
        let newer = progress.wait_for(|progress| progress.revision > revision).await;
        newer.map(|progress| progress.revision).map_err(|_| Error::stopping())
    }

    /// A watch on the last change of locks or their queues that is applied here.
    pub fn locks(&self) -> sync::watch::Receiver<u64> {
        self.shared.machine.locks()
    }

    /// Log time: the current one on the leader; elsewhere (and before a leader's clock runs) that of the last entry applied
    /// here.
    pub fn log_time_ms(&self) -> u64 {
        let applied_ms = self.shared.machine.progress().borrow().log_time_ms;
        match self.shared.consensus.leadership() {
            Leadership::Me { term } => {
                let now = self.shared.environment.clock.monotonic();
                self.shared.log_clock.now_ms(term, now).max(applied_ms)
            }
            _ => applied_ms,
        }
    }

    /// The components of a new id: milliseconds since 1970, and random bits.
    pub fn id_parts(&self) -> (u64, u128) {
        let clock = &self.shared.cluster_clock;
        (clock.wall_ms(), clock.random())
    }

    /// As [`Node::id_parts`], for ids that have to sort in the order in which they are made: each is greater than those
    /// before.
    pub fn next_id_parts(&self) -> (u64, u128) {
        let (wall_ms, random) = self.id_parts();
        self.shared.ids.next(wall_ms, random)
    }

    /// The cluster's time for timestamps, in milliseconds since 1970. To delete by age, use [`Node::earliest_wall_ms`].
    pub fn wall_ms(&self) -> u64 {
        self.shared.cluster_clock.wall_ms()
    }

    /// The executor for background work.
    pub fn executor(&self) -> &dyn executor::Executor {
        self.shared.environment.executor.as_ref()
    }

    /// Runs work that takes long on a thread of its own. Errors: `Unexpected` if it panicked.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let done = executor::run_blocking(self.executor(), name, move || Ok(work())).await;
        done.map_err(|fault| Error::Unexpected(fault.to_string()))
    }
}

/// Checks that a transaction is within the limits of what a layer may propose. Errors: `InvalidArgument`.
pub fn check_size(transaction: &Transaction) -> Result<()> {
    let counts = [
        ("compares", transaction.compares.len(), limits::COMPARES),
        ("then", transaction.then.len(), limits::LAYER_OPERATIONS),
        ("otherwise", transaction.otherwise.len(), limits::LAYER_OPERATIONS),
    ];
    match counts.into_iter().find(|(_, count, max)| count > max) {
        None => Ok(()),
        Some((field, count, max)) => {
            Err(Error::invalid(field, format!("{count} items"), format!("at most {max} items")))
        }
    }
}
