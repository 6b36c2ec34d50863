//! Reads the Raft log, including entries that were acknowledged but have not reached this node yet.

use std::time::Duration;

use meshstore_api::{
    Error, Result,
    model::{
        ReadMode,
        consensus_log::{Indexes, RaftPart},
    },
};
use meshstore_node::Node;
use tokio::time::Instant;

/// How long a read of the Raft log waits for entries that were acknowledged, and have not arrived here.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads a range of entries. Errors: `NotFound`; those of a read.
pub(super) async fn read_raft(node: &Node, indexes: Indexes, limit: usize, deadline: Instant) -> Result<RaftPart> {
    let part = match node.read_log(indexes, limit).await {
        // The entry may have been acknowledged although this node does not know yet that it is committed.
        Err(Error::NotFound { .. }) => {
            node.read(ReadMode::Linearizable, None, deadline).await?;
            node.read_log(indexes, limit).await?
        }
        // The same holds for the end of a range. A node without a quorum still returns the entries that it has.
        Ok(part) if part.committed_index < indexes.end() => {
            let wait = (deadline.saturating_duration_since(Instant::now()) / 2).min(CATCH_UP_TIMEOUT);
            match node.read(ReadMode::Linearizable, None, Instant::now() + wait).await {
                Ok(_) => node.read_log(indexes, limit).await?,
                Err(_) => part,
            }
        }
        part => part?,
    };
    Ok(part)
}
