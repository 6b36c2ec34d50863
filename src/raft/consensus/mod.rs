//! The handle on this node's running Raft. Its interface is free of openraft's types, so the modules above do not depend on
//! them.

pub(crate) mod leader_transfer;
pub mod members;
pub mod quorum_wait;
pub mod runtime;
pub mod vote_hold;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Cause, Error, Fault},
    model::Outcome,
};
use meshstore_platform::sabotage::Bug;
use openraft::{
    Config, LinearizerOption, LogIdOptionExt, ReadPolicy, ServerState, SnapshotPolicy,
    async_runtime::{Instant as _, watch::WatchReceiver},
    errors::{ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError},
    impls::OneshotResponder,
};
use tokio::sync::watch;

use self::{runtime::MIN_RPC_TIMEOUT, vote_hold::VoteHold};
use crate::{
    log::adapter::LogStore,
    monitor::{
        followers::Followers,
        freshness::{Lead, whole_ms},
    },
    network::PeerNetwork,
    state_machine::{Machine, SnapshotData},
    types::{Command, CommittedLeaderId, LogId, Member, NodeId, Position, Runtime, TypeConfig, position_of},
};

/// openraft with our types.
pub type Raft = openraft::Raft<TypeConfig, Machine>;

/// Election timing and log retention; equal on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The leader's heartbeat interval, in milliseconds.
    pub heartbeat_ms: u64,
    /// Minimum time without a leader before a follower asks for votes, in milliseconds.
    pub election_min_ms: u64,
    /// Upper bound of the election timeout, in milliseconds.
    pub election_max_ms: u64,
    /// How many entries that a snapshot covers stay in the log.
    pub keep_entries: u64,
}

/// A handle on the running Raft. Cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    raft: Raft,
    node_id: NodeId,
    followers: Arc<Followers>,
    hold: VoteHold,
    /// The last term in which this node started a leadership transfer.
    transfer_term: Arc<AtomicU64>,
    /// The last term in which this node is known to be deposed, even if openraft still reports it as the leader.
    deposed_term: watch::Sender<u64>,
}

/// The leader, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This node, in this term.
    Me {
        /// The term.
        term: u64,
    },
    /// Another node.
    Other {
        /// Its id.
        id: NodeId,
        /// Its addresses.
        member: Member,
    },
    /// There is no leader, or this node does not know it.
    Unknown,
}

/// Raft's state on this node, for status and metrics.
#[derive(Clone, Debug, Default)]
pub struct RaftStatus {
    /// leader, follower, candidate, learner, or stopped.
    pub role: &'static str,
    /// The leader, where one is known.
    pub leader_id: Option<NodeId>,
    /// The term.
    pub term: u64,
    /// Index of the last entry in the log.
    pub last_log_index: u64,
    /// Index of the last entry known to be committed.
    pub committed_index: u64,
    /// Index of the last entry that was purged.
    pub purged_index: u64,
    /// Voters and learners, each with whether it votes.
    pub members: Vec<(NodeId, Member, bool)>,
    /// On the leader: the last log index known to be on each member's disk, for the members that have responded.
    pub matched: BTreeMap<NodeId, u64>,
}

/// A voter that lacks at most this many entries may be made leader: it catches up in a moment.
const MAX_TRANSFER_LAG: u64 = 1_000;

impl RaftStatus {
    /// On the leader: the eligible voter with the most complete log; `None` if all of them are far behind. From the moment
    /// leadership is transferred until the new leader has the whole log, no node accepts writes.
    pub fn furthest_voter(&self, eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let voters = self.members.iter().filter(|(id, _, voter)| *voter && eligible(*id));
        let known = voters.filter_map(|(id, ..)| Some((*self.matched.get(id)?, *id)));
        let near = known.filter(|(matched, _)| self.last_log_index.saturating_sub(*matched) <= MAX_TRANSFER_LAG);
        near.max().map(|(_, id)| id)
    }
}

impl Consensus {
    /// Recovers Raft from the log and the state machine. Nothing runs before [`Consensus::run`]. `seed` determines its
    /// random choices (election timeouts).
    pub fn recover(
        node_id: NodeId,
        cluster_name: &str,
        timing: Timing,
        seed: u64,
        log: LogStore,
        machine: Machine,
        network: PeerNetwork<SnapshotData>,
    ) -> BoxFuture<'_, Result<Self, Fault>> {
        Box::pin(async move {
            let config = Config {
                cluster_name: cluster_name.into(),
                heartbeat_interval: timing.heartbeat_ms,
                election_timeout_min: timing.election_min_ms,
                election_timeout_max: timing.election_max_ms,
                enable_pre_vote: Some(true),
                // A leader that restarts would stand for election at once, before it is known to run at its recorded address.
                enable_leader_restore: Some(false),
                max_payload_entries: 1_024,
                max_append_entries: Some(4_096),
                // While Raft is blocked on a hung disk, the leader's repeated appends pile up in this queue.
                api_channel_size: Some(16),
                // A snapshot is the files of the last flush; the node triggers one when there is a new flush.
                snapshot_policy: SnapshotPolicy::Never,
                max_in_snapshot_log_to_keep: timing.keep_entries,
                replication_lag_threshold: 250_000,
                // Only whole batches are purged, so the log keeps at most twice `keep_entries`.
                purge_batch_size: timing.keep_entries.clamp(1, 4_096),
                // Only a hint for the transport, which ends a transfer when it makes no progress.
                install_snapshot_timeout: 3_600_000,
                ..Config::default()
            };
            let config =
                config.validate().map_err(|error| Fault::new(format!("the Raft timing is invalid: {error}")))?;
            let followers = Arc::clone(network.followers());
            let hold = VoteHold::begin(log.vote(), node_id, Duration::from_millis(timing.election_min_ms));
            machine.read_entries_from(log.log().clone());
            let build = Raft::build(node_id, Arc::new(config), network, log, machine);
            let raft = Runtime::scope(seed, build).await;
            let raft = raft.map_err(|fatal| Fault::new(format!("Raft cannot start from what is on disk: {fatal}")))?;
            Ok(Self {
                raft,
                node_id,
                followers,
                hold,
                transfer_term: Arc::default(),
                deposed_term: watch::Sender::new(0),
            })
        })
    }

    /// Starts the tasks of Raft on the current runtime.
    pub fn run(&self, seed: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let raft = self.raft.clone();
            Runtime::scope(seed, async move { raft.run() }).await;
        })
    }

    /// Sets whether this node may stand for election. It votes for others, and accepts their entries, in either case.
    pub fn set_stands_for_election(&self, stands: bool) {
        self.raft.runtime_config().elect(stands);
    }

    /// The restriction on this node's votes just after its start.
    pub fn hold(&self) -> VoteHold {
        self.hold
    }

    /// openraft's own handle, for the peer service.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Bootstraps a cluster of these voters. Done once, on one node.
    pub async fn initialise(&self, members: BTreeMap<NodeId, Member>) -> Result<(), Fault> {
        match self.raft.initialize(members).await {
            // Already initialised, before a crash.
            Ok(()) | Err(RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(Fault::new(format!("the cluster cannot be initialised: {error}"))),
        }
    }

    /// The current leader.
    pub fn leadership(&self) -> Leadership {
        match self.raft.as_leader() {
            Ok(leader) if self.is_deposed_in(*leader.to_committed_leader_id()) => Leadership::Unknown,
            Ok(leader) => Leadership::Me { term: *leader.to_committed_leader_id() },
            Err(forward) => match (forward.leader_id, forward.leader_node) {
                (Some(id), Some(member)) if id != self.node_id => Leadership::Other { id, member },
                _ => Leadership::Unknown,
            },
        }
    }

    fn is_deposed_in(&self, term: u64) -> bool {
        *self.deposed_term.borrow() >= term
    }

    /// Appends an entry, if this node still leads in `term`. Returns the entry's position and the outcomes of its proposals,
    /// once it is applied here.
    pub async fn submit(&self, batch: Bytes, term: u64) -> Result<(Position, Vec<Outcome>), Error> {
        self.begin_submit(batch, term).await?.await
    }

    /// Like [`submit`](Self::submit), but returns as soon as no later entry can overtake this one. The returned future waits until
    /// it is applied.
    pub async fn begin_submit(
        &self,
        batch: Bytes,
        term: u64,
    ) -> Result<impl Future<Output = Result<(Position, Vec<Outcome>), Error>> + use<>, Error> {
        let stopped = |_| Error::Unknown("the node stopped before it responded".into());
        let (responder, result) = OneshotResponder::new_pair();
        self.raft
            .write(Command(batch))
            .responder(responder)
            .with_leader(CommittedLeaderId::new(term))
            .await
            .map_err(|_| not_leader_error(None))?;
        let discarded = || Error::Unknown("the leader changed before the write was acknowledged".into());
        let mut deposed_term = self.deposed_term.subscribe();
        Ok(async move {
            let result = tokio::select! {
                biased;
                result = result => result.map_err(stopped)?,
                _ = deposed_term.wait_for(|deposed| *deposed >= term) => return Err(discarded()),
            };
            match result {
                Ok(written) => Ok((position_of(written.log_id), written.data.outcomes)),
                Err(ClientWriteError::ForwardToLeader(forward)) => Err(not_leader_error(Some(&forward))),
                Err(ClientWriteError::LogEntryDiscarded(_)) => Err(discarded()),
                Err(other) => Err(Error::Unknown(other.to_string())),
            }
        })
    }

    /// Returns the ReadIndex: an index that covers everything any node had applied before the call. Only a leader can
    /// provide it, after a round trip to a quorum.
    pub async fn read_index(&self) -> Result<u64, Error> {
        // The previous heartbeat may still be in flight, and the next is sent only after its response.
        let margin = self.quorum_distance().map_or(MIN_RPC_TIMEOUT, |distance| distance * 2);
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(lease + margin);
        match self.raft.get_read_log_id(option).await {
            Ok((read, _)) => Ok(read.index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(not_leader_error(Some(&forward)))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(Error::unavailable(Cause::NoQuorum, "the leader cannot reach a quorum"))
            }
            Err(RaftError::Fatal(fatal)) => {
                Err(Error::unavailable(Cause::Stopping, format!("the node is stopping: {fatal}")))
            }
        }
    }

    /// Returns the ReadIndex from the leader lease, without contacting a quorum; `None` if this node holds no valid
    /// lease. `applied` returns the last applied position.
    ///
    /// A node that has heard from a leader votes for no other candidate for the maximum election timeout, and after a
    /// restart for the minimum ([`self::vote_hold`]). So for the minimum election timeout after a quorum last
    /// acknowledged this node, no other node can have been elected and committed anything. The lease is 10% shorter, to
    /// allow for clock drift.
    pub fn leased_index(&self, applied: impl FnOnce() -> Position) -> Option<u64> {
        let lease = Duration::from_millis(self.raft.config().election_timeout_min) * 9 / 10;
        let lease = if Bug::LongLease.is_on() { lease * 100 } else { lease };
        // `leadership` measures the quorum's age by a clock that keeps running while the machine is suspended.
        let leadership = self.lead(applied)?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // openraft withholds this node's own vote based on the acknowledgements that it has processed, which may be fewer than
        // `leadership` counts. So the lease must hold by openraft's measure, too.
        let is_only_voter = metrics.membership_config.voter_ids().all(|voter| voter == self.node_id);
        let has_recent_quorum =
            is_only_voter || metrics.last_quorum_acked.is_some_and(|acked| acked.into_inner().elapsed() < lease);
        // A node that was asked to become leader may be elected at any time.
        let is_transferring = self.transfer_term.load(Ordering::Acquire) == metrics.current_term;
        let is_leader = metrics.state == ServerState::Leader && Duration::from_millis(leadership.quorum_age_ms) < lease;
        (is_leader && has_recent_quorum && !is_transferring).then_some(leadership.applied_index)
    }

    /// Notifies Raft that a storage flush has produced a newer snapshot, so that it may purge the log.
    pub async fn snapshot_advanced(&self) {
        // An error means that Raft has stopped.
        let _ = self.raft.trigger().snapshot().await;
    }

    /// On the leader: whether some member lacks entries that would be purged if there was a snapshot up to `index`, so that
    /// it would need that snapshot. Only members that have responded within the last `within` count.
    pub fn holds_up(&self, index: u64, within: Duration) -> bool {
        self.live_member_lacks(index.saturating_sub(self.raft.config().max_in_snapshot_log_to_keep), within)
    }

    /// Purges the log up to `index`, as far as a snapshot covers it, unless a member that has responded within the last `within`
    /// lacks that entry.
    pub async fn purge(&self, index: u64, within: Duration) {
        if !self.live_member_lacks(index, within) {
            self.force_purge(index).await;
        }
    }

    /// Purges the log up to `index`, as far as a snapshot covers it. A member that lacks that entry then needs a snapshot.
    pub async fn force_purge(&self, index: u64) {
        // An error means that Raft has stopped.
        let _ = self.raft.trigger().purge_log(index).await;
    }

    fn live_member_lacks(&self, needed: u64, within: Duration) -> bool {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = &metrics.replication else { return false };
        let Some(last_ack) = &metrics.heartbeat else { return false };
        replication.iter().any(|(id, matched)| {
            let is_responsive =
                last_ack.get(id).and_then(Option::as_ref).is_some_and(|last_ack| last_ack.elapsed() <= within);
            is_responsive && matched.as_ref().map_or(0, |matched| matched.index) < needed
        })
    }

    /// Resolves when anything that [`Consensus::status`] shows has changed; an error when Raft has stopped.
    pub async fn changed(&self, watch: &mut MetricsWatch) -> Result<(), Fault> {
        watch.0.changed().await.map_err(|_| Fault::new("Raft has stopped"))
    }

    /// A watch for [`Consensus::changed`].
    pub fn watch(&self) -> MetricsWatch {
        MetricsWatch(self.raft.metrics())
    }

    /// Resolves when [`Consensus::leadership`] may have changed, which an ordinary log entry never causes; an error
    /// when Raft has stopped.
    pub async fn leadership_changed(&self, watch: &mut LeadershipWatch) -> Result<(), Fault> {
        if !watch.has_change {
            watch.role.changed().await.map_err(|_| Fault::new("Raft has stopped"))?;
            watch.has_change = true;
        }
        // openraft updates the metrics from which the leadership is read a moment later.
        while !watch.is_caught_up() {
            self.changed(&mut watch.all).await?;
        }
        watch.has_change = false;
        Ok(())
    }

    /// A watch for [`Consensus::leadership_changed`].
    pub fn watch_leadership(&self) -> LeadershipWatch {
        LeadershipWatch { role: self.raft.server_metrics(), all: self.watch(), has_change: false }
    }

    /// Errors: Raft has stopped, and why.
    pub fn check_running(&self) -> Result<(), Fault> {
        let running = self.raft.metrics().borrow_watched().running_state.clone();
        running.map_err(|fatal| Fault::new(format!("Raft has stopped: {fatal}")))
    }

    /// Raft's state on this node.
    ///
    /// Errors: Raft has stopped, and why.
    pub fn status(&self) -> Result<RaftStatus, Fault> {
        self.check_running()?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: Vec<NodeId> = metrics.membership_config.membership().voter_ids().collect();
        let members = metrics.membership_config.membership().nodes();
        let is_deposed = metrics.state == ServerState::Leader && self.is_deposed_in(metrics.current_term);
        let state = if is_deposed { ServerState::Follower } else { metrics.state };
        Ok(RaftStatus {
            role: match state {
                ServerState::Leader => "leader",
                ServerState::Follower => "follower",
                ServerState::Candidate => "candidate",
                ServerState::Learner => "learner",
                ServerState::Shutdown => "stopped",
            },
            // After a restart the stored vote may still name this node as the leader, although it does not lead.
            leader_id: metrics.current_leader.filter(|id| *id != self.node_id || state == ServerState::Leader),
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: metrics.local_committed.index().unwrap_or(0),
            purged_index: metrics.purged.index().unwrap_or(0),
            members: members.map(|(id, member)| (*id, member.clone(), voters.contains(id))).collect(),
            matched: metrics.replication.as_ref().map(matched).unwrap_or_default(),
        })
    }

    /// On the leader, returns its commit index and how long ago a quorum last confirmed its leadership. `None` until it
    /// has applied an entry of its own term: before that, earlier leaders may have committed entries that it does not
    /// know to be committed. `applied` returns the last applied position.
    pub fn lead(&self, applied: impl FnOnce() -> Position) -> Option<Lead> {
        let quorum_age_ms = self.quorum_age_ms()?;
        let Leadership::Me { term } = self.leadership() else { return None };
        // Read last, so that it covers everything that was applied before that quorum responded.
        let applied = applied();
        (applied.term >= term).then(|| Lead { quorum_age_ms, applied_index: self.commit_index(applied.index) })
    }

    /// On the leader: an index that is committed, and beyond which no node has applied anything of this leader's term. `applied`
    /// is the index that is applied here, which may be less: apply waits when storage cannot keep up.
    ///
    /// Followers apply only up to the commit index that they are sent, so this is taken from outgoing appends. The
    /// commit index in openraft's metrics and the one in the log are unsuitable: both are updated after the index is
    /// sent to the followers.
    pub fn commit_index(&self, applied: u64) -> u64 {
        if Bug::AppliedReadIndex.is_on() {
            return applied;
        }
        applied.max(self.followers.announced())
    }

    /// On the leader: how long ago a quorum last acknowledged it, in milliseconds.
    pub fn quorum_age_ms(&self) -> Option<u64> {
        self.query_followers(Followers::quorum_age).map(whole_ms)
    }

    /// The round-trip time to a quorum, if it was measured recently.
    pub fn quorum_distance(&self) -> Option<Duration> {
        self.query_followers(Followers::quorum_distance)
    }

    /// The nearest nodes that form a quorum together with this one, if enough nodes have acknowledged it recently.
    pub fn nearest_quorum(&self) -> Option<BTreeSet<NodeId>> {
        self.query_followers(Followers::nearest_quorum)
    }

    fn query_followers<T>(&self, query: impl FnOnce(&Followers, NodeId, &[BTreeSet<NodeId>]) -> T) -> T {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        query(&self.followers, self.node_id, metrics.membership_config.membership().get_joint_config())
    }

    /// The data directory of each member, according to the newest local membership.
    pub fn directories(&self) -> BTreeMap<NodeId, u128> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().nodes().map(|(id, member)| (*id, member.directory)).collect()
    }

    /// The data directory of one member.
    pub fn directory_of(&self, node: NodeId) -> Option<u128> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&node).map(|member| member.directory)
    }

    /// Stops Raft.
    pub async fn shutdown(&self) {
        // An error means that it had already stopped.
        let _ = self.raft.shutdown().await;
    }
}

/// The last log index known to be on each member's disk. Members that were never heard from are left out, since nothing is
/// known of them.
fn matched(replication: &BTreeMap<NodeId, Option<LogId>>) -> BTreeMap<NodeId, u64> {
    replication.iter().filter_map(|(id, position)| Some((*id, position.as_ref()?.index))).collect()
}

/// A subscription to changes of Raft's state, for [`Consensus::changed`].
pub struct MetricsWatch(openraft::type_config::alias::WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>>);

/// A subscription to changes of the vote, the role and the members, for [`Consensus::leadership_changed`].
pub struct LeadershipWatch {
    role: openraft::type_config::alias::WatchReceiverOf<TypeConfig, openraft::metrics::RaftServerMetrics<TypeConfig>>,
    all: MetricsWatch,
    /// Whether a change was seen but not reported yet, so that a wait that is cancelled does not lose it.
    has_change: bool,
}

impl LeadershipWatch {
    fn is_caught_up(&self) -> bool {
        let role = self.role.borrow_watched().clone();
        let all = self.all.0.borrow_watched();
        all.vote == role.vote && all.state == role.state && all.membership_config == role.membership_config
    }
}

pub(crate) fn not_leader_error(forward: Option<&ForwardToLeader<TypeConfig>>) -> Error {
    let leader = forward.and_then(|forward| forward.leader_node.as_ref()).map(|member| member.client_address.clone());
    let lacks_quorum = forward.is_some_and(|forward| forward.reason == ForwardReason::LeaseExpired);
    let (cause, reason) = match lacks_quorum {
        true => (Cause::NoQuorum, "this node is leader, but no quorum responds to it in time"),
        false => (Cause::NotLeader, "this node is not the leader"),
    };
    Error::Unavailable { cause, reason: reason.into(), leader }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id_of;

    #[test]
    fn a_member_that_never_responded_has_no_match_index() {
        let at = |index| log_id_of(Position { term: 1, index });
        let replication = BTreeMap::from([(1, Some(at(5))), (2, None), (3, Some(at(0)))]);
        assert_eq!(matched(&replication), BTreeMap::from([(1, 5), (3, 0)]));
    }
}
