//! Tells a node that is still working on a call from one that is gone.
//!
//! A query may take longer than the timeout of an attempt. Started again at another node it would take as long again, and never
//! finish. So the client keeps waiting as long as the node answers requests for its status over the same connection. The status
//! must also show that the node is able to finish the work ([`Work`]): otherwise another node may be.

use std::time::Duration;

use bytes::Bytes;
use meshstore_api::{model::features, proto::v1::StatusResponse};
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Response, Status};

use super::multiplex::Line;
use crate::Client;

/// The method that is asked; its request is empty.
const STATUS: &str = "/meshstore.v1.Cluster/Status";
/// Programs of this feature level report whether they lead without a majority. Older ones may not.
const REPORTS_QUORUM: u32 = features::REQUESTS;

/// What a node is working on.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    /// It reads its own data, which must contain the revision `least`, and must know a leader.
    Read { least: u64 },
    /// It does what only the leader can do, so it must lead, and a majority must follow it.
    Lead,
}

/// Checks whether the node at the other end of a connection is alive.
pub(crate) struct Life<'a> {
    pub(crate) client: &'a Client,
    pub(crate) line: &'a Line,
    pub(crate) work: Work,
}

impl Life<'_> {
    /// Whether the node answers within `time` that it can finish its work.
    pub(crate) async fn is_shown(&self, time: Duration) -> bool {
        match (timeout(time, self.ask(time)).await, self.work) {
            (Ok(Ok(answer)), work) => {
                StatusResponse::decode(answer.into_inner()).is_ok_and(|status| work.can_be_done_by(&status))
            }
            // A node that refuses the request is alive. A status without a source was sent by the node.
            (Ok(Err(status)), Work::Read { .. }) => std::error::Error::source(&status).is_none(),
            (Ok(Err(_)), Work::Lead) | (Err(_), _) => false,
        }
    }

    async fn ask(&self, time: Duration) -> Result<Response<Bytes>, Status> {
        let mut request = self.client.request(Bytes::new(), &self.client.shared.names.trace());
        request.set_timeout(time);
        let line = self.line.clone();
        match self.work {
            Work::Read { .. } => line.call(STATUS, request).await,
            // The shared stream may be held up by another call, and the leader is asked about this one.
            Work::Lead => line.call_apart(STATUS, request).await,
        }
    }

    /// Waits for `answer`. Returns `None` as soon as the node has shown no sign of life for `time`.
    pub(crate) async fn wait_for<T>(&self, answer: impl Future<Output = T>, time: Duration) -> Option<T> {
        tokio::pin!(answer);
        loop {
            let look = async {
                let end = Instant::now() + time;
                // Nearly every answer arrives within this time, and then the node need not be asked.
                sleep(time / 2).await;
                // Boxed, since this is rarely reached and would otherwise make the future of every call larger.
                let lives = Box::pin(self.is_shown(time / 2)).await;
                if !lives && matches!(self.work, Work::Lead) {
                    // The outcome of a change that is given up is unknown, so its answer has until the end to arrive.
                    sleep_until(end).await;
                }
                lives
            };
            tokio::select! {
                biased;
                answer = &mut answer => return Some(answer),
                lives = look => if !lives { return None },
            }
        }
    }
}

impl Work {
    /// Whether a node with this status is able to finish the work.
    fn can_be_done_by(self, status: &StatusResponse) -> bool {
        match self {
            Self::Read { least } => status.leader_id != 0 && status.revision >= least,
            Self::Lead => {
                status.leader_id == status.node_id
                    && status.leader_id != 0
                    && !status.without_quorum
                    && status.known_feature_level >= REPORTS_QUORUM
            }
        }
    }
}
