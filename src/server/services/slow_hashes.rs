//! Limits how many passwords or join keys are hashed at once. Each takes about ten milliseconds of a core, and 19 MiB.

use std::sync::Arc;

use meshstore_api::{Error, Result};
use meshstore_node::Node;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use crate::protocol::timeout;

const MAX_CONCURRENT: usize = 2;

/// Clones share the same limit.
#[derive(Clone, Debug)]
pub(super) struct SlowHashes {
    turns: Arc<Semaphore>,
}

impl Default for SlowHashes {
    fn default() -> Self {
        Self { turns: Arc::new(Semaphore::new(MAX_CONCURRENT)) }
    }
}

impl SlowHashes {
    /// Waits for a turn and runs `work` on a thread of its own. Errors: `DeadlineExceeded`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        node: &Node,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let time_left = deadline.saturating_duration_since(Instant::now());
        let timed_out =
            |_| timeout::exceeded(time_left, "this node to finish checking other passwords or join keys", false);
        let turn = timeout_at(deadline, Arc::clone(&self.turns).acquire_owned()).await.map_err(timed_out)?;
        let turn = turn.map_err(|closed| Error::Unexpected(closed.to_string()))?;
        // The turn is held until the thread ends, even if nobody waits for the result any more, because it limits the number of
        // threads.
        let job = move || {
            let _turn = turn;
            work()
        };
        node.run_blocking("slow-hash", job).await
    }
}
