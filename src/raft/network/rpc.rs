//! The RPCs to other nodes that openraft does not make: state hash, forwarded write, leadership confirmation, takeover and ReadIndex.
//!
//! Each makes one attempt within a timeout, on a pooled connection ([`super::peers`]).

use std::{fmt, time::Duration};

use meshstore_api::{
    error::{Cause, Error, Result},
    model::transaction::Transaction,
    proto::v1::{FollowsRequest, Frame, ReadIndexRequest, StateHashRequest},
};

use super::peers::{Lane, Peers, status_text};
use crate::{
    types::{Member, NodeId, StoredVote},
    wire::{self, Transfer},
};

impl Peers {
    /// Asks a node for the hash of its state at a log index; `None` if it has not applied that index yet, or does not respond.
    pub async fn state_hash(&self, node: NodeId, member: &Member, index: u64, timeout: Duration) -> Option<u128> {
        let mut client = self.client(node, member, Lane::Liveness).ok()?;
        let response = tokio::time::timeout(timeout, client.state_hash(StateHashRequest { index })).await;
        wire::open_state_hash(index, response.ok()?.ok()?.get_ref())
    }

    /// Forwards a write: asks the leader to propose a transaction for this node, and waits until it is applied there.
    ///
    /// Errors: any error that the leader returns; `Unknown` if there is no response, or it cannot be decoded.
    pub async fn write(
        &self,
        leader: NodeId,
        member: &Member,
        transaction: &Transaction,
        timeout: Duration,
    ) -> Result<()> {
        let no_response = |reason: &dyn fmt::Display| Error::Unknown(format!("the leader, node {leader}: {reason}"));
        let mut client = self.client(leader, member, Lane::Forward).map_err(|error| no_response(&error))?;
        let envelope = wire::write(transaction.clone());
        let call = self.next_call();
        let response = tokio::time::timeout(timeout, client.write(Frame { envelope, call })).await;
        // A single error status does not end the connection, since the leader's own errors arrive that way.
        match &response {
            Ok(Ok(_)) => self.note_answer(leader, Lane::Forward),
            _ => self.note_failure(leader, Lane::Forward),
        }
        let Frame { envelope, call: echoed_call } =
            response.map_err(|_| no_response(&format_args!("no response within {timeout:?}")))??.into_inner();
        let decoded = wire::answers(call, echoed_call).and_then(|()| wire::open_written(&envelope));
        decoded.map_err(|error| {
            self.discard_connection(leader, Lane::Forward);
            no_response(&error)
        })
    }

    /// Asks a member whether it still follows this node as the leader of a term. `None` if it does not respond in time.
    pub async fn confirm_leadership(&self, node: NodeId, term: u64, timeout: Duration) -> Option<bool> {
        let members = self.members();
        let mut client = self.client(node, members.all.get(&node)?, Lane::Liveness).ok()?;
        let request = FollowsRequest { term, leader: self.identity().node(), call: self.next_call() };
        let sent_at = self.followers().now();
        // An error status keeps the connection: this leader's heartbeats use the same lane, and discard it if it is broken.
        let response = tokio::time::timeout(timeout, client.follows(request)).await.ok()?.ok()?;
        self.followers().answered(node, sent_at);
        let follows = wire::open_follows(&request, response.get_ref());
        if follows.is_err() {
            self.discard_connection(node, Lane::Liveness);
        }
        follows.ok()
    }

    /// Asks a member to stand for election at once, with whatever log it has. Returns whether it agreed in time.
    pub(crate) async fn request_takeover(&self, node: NodeId, term: u64, timeout: Duration) -> bool {
        let members = self.members();
        let Some(mut client) = members.all.get(&node).and_then(|member| self.client(node, member, Lane::Liveness).ok())
        else {
            return false;
        };
        let vote = StoredVote { term, node: self.identity().node(), committed: true };
        let envelope = wire::transfer(&Transfer::new(vote.into(), node, None));
        let request = client.transfer_leader(Frame { envelope, call: self.next_call() });
        let Ok(Ok(response)) = tokio::time::timeout(timeout, request).await else { return false };
        matches!(wire::open_transferred(&response.get_ref().envelope), Ok(Ok(())))
    }

    /// ReadIndex: asks the leader for an index that covers every entry that any node had applied before this call.
    ///
    /// Errors: `Unavailable`, if it does not respond in time or is not the leader.
    pub async fn read_index(&self, leader: NodeId, member: &Member, timeout: Duration) -> Result<u64> {
        let unavailable = |error: &dyn fmt::Display| {
            Error::unavailable(
                Cause::Unreachable,
                format!(
                    "node {leader}, the last known leader, did not confirm the read ({error}); if it is down, reads resume once a \
                 quorum has elected another"
                ),
            )
        };
        let mut client = self.client(leader, member, Lane::Liveness).map_err(|error| unavailable(&error))?;
        let call = self.next_call();
        let response = tokio::time::timeout(timeout, client.read_index(ReadIndexRequest { call })).await;
        // A follower sends no heartbeats that would notice a broken connection, so this call has to.
        match &response {
            Ok(Ok(_)) => self.note_answer(leader, Lane::Liveness),
            Ok(Err(status)) => self.note_status(leader, Lane::Liveness, status),
            Err(_) => self.note_failure(leader, Lane::Liveness),
        }
        let response = response.map_err(|_| unavailable(&format_args!("no response within {timeout:?}")))?;
        let response = response.map_err(|status| unavailable(&status_text(&status)))?;
        wire::open_read_index(call, response.into_inner()).map_err(|error| {
            self.discard_connection(leader, Lane::Liveness);
            unavailable(&error)
        })
    }
}
