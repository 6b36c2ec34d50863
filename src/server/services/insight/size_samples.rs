//! Daily samples of the sizes of collections, which the leader takes.

use std::time::Duration;

use meshstore_api::Result;
use meshstore_domain::documents::collection::growth;
use meshstore_node::{Node, Request};
use tokio::time::{Instant, sleep};

use crate::execution::blocking;

/// How often the leader checks whether today's sample is missing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one proposal.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Takes the samples whenever this node leads.
pub async fn run(node: Node) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if node.leads().is_some()
            && let Err(error) = sample_if_due(&node).await
        {
            tracing::debug!(%error, "the sizes of collections could not be recorded; trying again");
        }
    }
}

async fn sample_if_due(node: &Node) -> Result<()> {
    let view = node.local_view()?;
    let now_ms = node.wall_ms();
    if !growth::is_due(&view, now_ms)? {
        return Ok(());
    }
    let all = growth::all(&view)?;
    let scopes: Vec<_> = all.iter().map(|(_, scope)| *scope).collect();
    let (_, accounts) = blocking(|| node.accounts(&scopes));
    let sizes = all.into_iter().zip(accounts).filter_map(|((name, _), account)| Some((name, account?)));
    let write = growth::sample(&view, now_ms, sizes.collect())?;
    // If another node sampled first, the guards fail and its sample stays.
    node.propose(Request::own(write.guards, write.transaction), Instant::now() + PROPOSAL_TIMEOUT).await.map(drop)
}
