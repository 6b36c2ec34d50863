//! Liveness probes, which distinguish a slow node from a dead one.
//!
//! A query may take longer than the timeout of an attempt. Restarted on another node it would take as long again, and never
//! finish. So the client keeps waiting as long as the node responds to status requests over the same connection. The status
//! must also show that the node is able to finish the work ([`Work`]): if it is not, another node may be able to.

use std::{error::Error as _, time::Duration};

use bytes::Bytes;
use meshstore_api::proto::v1::StatusResponse;
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Response, Status};

use super::multiplex::Connection;
use crate::Client;

/// The method that a probe calls; its request is empty.
const STATUS_METHOD: &str = "/meshstore.v1.Cluster/Status";

/// What a node is working on.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    /// A local read. The node must have applied `min_revision`, and must know a leader.
    Read { min_revision: u64 },
    /// Work that only the leader can do. The node must be the leader, and have a quorum.
    LeaderOnly,
    /// An upload, which a follower forwards. The node must know a leader, and must not be a leader without a quorum.
    Upload,
}

/// Checks whether the node at the other end of a connection is alive.
pub(crate) struct LivenessProbe<'a> {
    pub(crate) client: &'a Client,
    pub(crate) connection: &'a Connection,
    pub(crate) work: Work,
}

impl LivenessProbe<'_> {
    /// Whether the node reports within `timeout` that it can finish its work.
    pub(crate) async fn is_alive(&self, timeout: Duration) -> bool {
        let frames_before = self.connection.received.frames();
        match (tokio::time::timeout(timeout, self.request_status(timeout)).await, self.work) {
            (Ok(Ok(response)), work) => {
                StatusResponse::decode(response.into_inner()).is_ok_and(|status| work.can_be_done_by(&status))
            }
            // A node that refuses the request is alive. A status without a source was sent by the node.
            (Ok(Err(status)), Work::Read { .. } | Work::Upload) if status.source().is_none() => true,
            // On a slow link, the status queues behind a large response.
            (_, Work::Read { .. }) => self.connection.received.frames() > frames_before,
            (_, Work::LeaderOnly | Work::Upload) => false,
        }
    }

    async fn request_status(&self, timeout: Duration) -> Result<Response<Bytes>, Status> {
        let mut request = self.client.new_request(Bytes::new(), &self.client.shared.trace_ids.trace());
        request.set_timeout(timeout);
        let connection = self.connection.clone();
        match self.work {
            Work::Read { .. } => connection.call(STATUS_METHOD, request, None).await,
            // Bypass the shared stream: another call may be blocking it, which would make a healthy leader look dead.
            Work::LeaderOnly | Work::Upload => connection.call_unmultiplexed(STATUS_METHOD, request).await,
        }
    }

    /// Waits for `response`. Returns `None` as soon as the node has shown no sign of life for `timeout`.
    pub(crate) async fn wait_for<T>(&self, response: impl Future<Output = T>, timeout: Duration) -> Option<T> {
        tokio::pin!(response);
        loop {
            let probe = async {
                let end = Instant::now() + timeout;
                // Nearly every response arrives within this time, and then no probe is sent.
                sleep(timeout / 2).await;
                // Boxed, since this is rarely reached and would otherwise make the future of every call larger.
                let alive = Box::pin(self.is_alive(timeout / 2)).await;
                if !alive && matches!(self.work, Work::LeaderOnly) {
                    // An abandoned write has an unknown outcome, so wait the full timeout for its response.
                    sleep_until(end).await;
                }
                alive
            };
            tokio::select! {
                biased;
                response = &mut response => return Some(response),
                alive = probe => if !alive { return None },
            }
        }
    }
}

impl Work {
    /// Whether a node with this status is able to finish the work.
    fn can_be_done_by(self, status: &StatusResponse) -> bool {
        match self {
            Self::Read { min_revision } => status.leader_id != 0 && status.revision >= min_revision,
            Self::Upload => status.leader_id != 0 && !status.without_quorum,
            Self::LeaderOnly => status.leader_id == status.node_id && status.leader_id != 0 && !status.without_quorum,
        }
    }
}
