//! Lets a write wait out a brief loss of contact between the leader and its quorum.
//!
//! openraft refuses writes once no quorum has responded for the maximum election timeout. A few lost packets are enough
//! for that, and a caller who does not retry would get an error from a healthy cluster. A leader that is cut off must
//! still refuse soon, so that callers look for the new leader.

use std::time::Duration;

use meshstore_api::error::{Cause, Error};
use openraft::{
    RaftMetrics, ServerState,
    async_runtime::{Instant as _, watch::WatchReceiver},
};
use tokio::time::{Instant, timeout_at};

use super::Consensus;
use crate::types::TypeConfig;

/// Writes wait until the quorum has been silent for this multiple of the maximum election timeout.
const MAX_SILENT_TIMEOUTS: u32 = 4;

/// Whether a write was refused only because the quorum is silent.
pub fn is_no_quorum(error: &Error) -> bool {
    error.cause() == Cause::NoQuorum
}

impl Consensus {
    /// Waits until a quorum responds or this node no longer leads. Returns false if it gave up: at `until`, or because the quorum
    /// has been silent for too long.
    pub async fn wait_for_quorum(&self, until: Instant) -> bool {
        let timeout = Duration::from_millis(self.raft().config().election_timeout_max);
        let mut metrics = self.raft().metrics();
        // A leader that was just elected has had no response yet.
        let remaining = silence(&metrics.borrow_watched())
            .map_or(timeout, |since| (timeout * MAX_SILENT_TIMEOUTS).saturating_sub(since));
        let lacks_quorum = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.state == ServerState::Leader && silence(metrics).is_none_or(|since| since >= timeout)
        };
        let quorum_wait = async {
            while lacks_quorum(&metrics.borrow_watched()) {
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        timeout_at(until.min(Instant::now() + remaining), quorum_wait).await.unwrap_or(false)
    }
}

/// The time since the newest append that a quorum has acknowledged was sent.
fn silence(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    metrics.last_quorum_acked.map(|acked| acked.into_inner().elapsed())
}
