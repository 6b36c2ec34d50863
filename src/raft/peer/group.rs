//! Passes the messages of other nodes to openraft, and works around its mishandling of some of them.

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use openraft::{
    Raft, RaftState,
    errors::{Fatal, RaftError},
    storage::RaftStateMachine,
};

use super::{Consensus, SnapshotReceiver};
use crate::{
    consensus::vote_hold::VoteHold,
    types::{LogId, Runtime, StoredVote, TypeConfig, Vote, position_of},
    wire::{Append, Appended, Installed, Snapshot, SnapshotMeta, Transfer, Transferred, VoteRequest, VoteResponse},
};

/// A running openraft instance, and the receiver of its snapshots.
pub struct Group<SM: RaftStateMachine<TypeConfig>, R> {
    raft: Raft<TypeConfig, SM>,
    receiver: R,
    hold: VoteHold,
}

impl<SM: RaftStateMachine<TypeConfig>, R> Group<SM, R> {
    /// Wraps a running Raft. `hold` decides which vote requests are refused.
    pub fn new(raft: Raft<TypeConfig, SM>, receiver: R, hold: VoteHold) -> Self {
        Self { raft, receiver, hold }
    }
}

impl<SM, R> Consensus for Group<SM, R>
where
    SM: RaftStateMachine<TypeConfig>,
    R: SnapshotReceiver<Data = SM::SnapshotData>,
{
    type Receiver = R;

    async fn append(&self, request: Append) -> Result<Appended, Fatal<TypeConfig>> {
        self.raft.append_entries(without_later_commit(request)).await.map(Appended::of).map_err(fatal)
    }

    fn append_all(
        &self,
        requests: BoxStream<'static, Append>,
    ) -> BoxStream<'static, Result<Appended, Fatal<TypeConfig>>> {
        let raft = self.raft.clone();
        // It spawns a task, which needs a seed although it makes no random choices.
        let responses =
            Runtime::scope(0, async move { raft.stream_append(requests.map(without_later_commit)).boxed() });
        stream::once(responses).flatten().map_ok(Appended::of).boxed()
    }

    async fn vote(&self, request: VoteRequest) -> Result<VoteResponse, Fatal<TypeConfig>> {
        if self.hold.refuses(&request) {
            return self.vote_refusal().await;
        }
        let local_vote = self.read_state(|state| *state.vote_ref()).await?;
        self.raft.vote(request.for_voter(local_vote)).await.map_err(fatal)
    }

    async fn pre_vote(&self, request: VoteRequest) -> Result<VoteResponse, Fatal<TypeConfig>> {
        if self.hold.refuses(&request) {
            return self.vote_refusal().await;
        }
        self.raft.pre_vote(openraft::raft::VoteRequest::new(request.vote, request.last_log_id)).await.map_err(fatal)
    }

    async fn transfer(&self, request: Transfer) -> Result<Transferred, Fatal<TypeConfig>> {
        self.raft.handle_transfer_leader(request).await
    }

    fn receiver(&self) -> &R {
        &self.receiver
    }

    /// Installs the snapshot between two empty appends, like heartbeats from its sender. Both appends mark the
    /// snapshot's last entry as committed, and each completes only when everything before it is on disk.
    ///
    /// * The first makes openraft skip the snapshot if the log has that entry, instead of installing it over newer entries.
    /// * It also empties openraft's queue. If the snapshot waited there, apply could overtake it and look for entries that openraft
    ///   already counts as purged.
    /// * The second waits for the disk if the snapshot was skipped. openraft would respond before the entries are synced.
    async fn install(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        data: SM::SnapshotData,
    ) -> Result<Installed, Fatal<TypeConfig>> {
        let last = meta.last_log_id;
        let in_log = self.if_in_log(last).await?;
        self.append(Append { vote, prev_log_id: in_log, entries: Vec::new(), leader_commit: last }).await?;
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: data }).await?;
        let synced = self.append(Append { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last }).await?;
        Ok(match synced {
            Appended::HigherVote(vote) => Installed { vote },
            _ => installed,
        })
    }
}

impl<SM, R> Group<SM, R>
where
    SM: RaftStateMachine<TypeConfig>,
{
    /// The response to a candidate that gets no vote.
    async fn vote_refusal(&self) -> Result<VoteResponse, Fatal<TypeConfig>> {
        let respond =
            |state: &RaftState<TypeConfig>| VoteResponse::new(state.vote_ref(), state.log_ids.last().copied(), false);
        self.read_state(respond).await
    }

    /// `entry`, if the log has it.
    async fn if_in_log(&self, entry: Option<LogId>) -> Result<Option<LogId>, Fatal<TypeConfig>> {
        let find =
            move |state: &RaftState<TypeConfig>| entry.filter(|entry| state.log_ids.get(entry.index) == Some(*entry));
        self.read_state(find).await
    }

    /// Like openraft's `with_raft_state`, but logs no error if Raft stops or the request is cancelled. Both are normal here.
    async fn read_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
    ) -> Result<T, Fatal<TypeConfig>> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.raft.external_request(|state| drop(sender.send(read(state)))).await?;
        receiver.await.map_err(|_| Fatal::Stopped)
    }
}

/// Removes a commit index of a later term than the append's own. A leader of release 0.1.2 or older sends one if it is
/// re-elected while the replication stream of its earlier term is building an append. The entries that this node has
/// from the earlier term may have been replaced since, and must not be treated as committed.
fn without_later_commit(append: Append) -> Append {
    let term = StoredVote::from(append.vote).term;
    let leader_commit = append.leader_commit.filter(|committed| position_of(*committed).term <= term);
    Append { leader_commit, ..append }
}

fn fatal(error: RaftError<TypeConfig>) -> Fatal<TypeConfig> {
    match error {
        RaftError::Fatal(fatal) => fatal,
        RaftError::APIError(never) => match never {},
    }
}
