//! Passes the messages of other nodes to openraft.

#![expect(clippy::result_large_err, reason = "they are openraft's own errors")]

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
    types::{Runtime, TypeConfig, Vote},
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
        self.raft.append_entries(request).await.map(Appended::of).map_err(fatal)
    }

    fn append_all(
        &self,
        requests: BoxStream<'static, Append>,
    ) -> BoxStream<'static, Result<Appended, Fatal<TypeConfig>>> {
        let raft = self.raft.clone();
        // It spawns a task, which needs a seed although it makes no random choices.
        let responses = Runtime::scope(0, async move { raft.stream_append(requests).boxed() });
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

    async fn install(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        data: SM::SnapshotData,
    ) -> Result<Installed, Fatal<TypeConfig>> {
        self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: data }).await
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

fn fatal(error: RaftError<TypeConfig>) -> Fatal<TypeConfig> {
    match error {
        RaftError::Fatal(fatal) => fatal,
        RaftError::APIError(never) => match never {},
    }
}
