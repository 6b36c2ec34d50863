//! Reports the revision of an engine's copy of the graph, for `mesh converged`.
//!
//! The store takes an engine without a copy to be current, so such an engine sends nothing. Presences and links of other nodes are
//! not topology, and cause no report: otherwise every join in a mesh of `n` engines would cost `n` writes.

use std::future::pending;

use meshstore_api::{
    model::{
        presence::{LINKS_KEY_PREFIX, PRESENCE_KEY_PREFIX},
        watch::Change,
    },
    proto::v1,
};
use tokio::sync::watch;

use super::{
    control::{Control, is_transient},
    membership::Joined,
};

/// Whether a change of the graph needs a report. `presence_key` is that of the engine's own presence.
pub(super) fn needs_report(change: &Change, presence_key: &str) -> bool {
    let Change::Graph(change) = change else { return false };
    let is_observation = change.key.starts_with(PRESENCE_KEY_PREFIX) || change.key.starts_with(LINKS_KEY_PREFIX);
    !is_observation || change.key == presence_key
}

/// Reports each revision that `applied` gets during one presence.
pub(super) async fn report(control: &Control, joined: &Joined, mut applied: watch::Receiver<u64>) -> ! {
    let Joined { mailbox, fence, .. } = joined;
    let token = fence.token;
    let mut reported = 0;
    // The token is the revision of the join. A copy from before it may have missed anything.
    while let Ok(revision) = applied.wait_for(|at| *at >= token && *at != reported).await.map(|at| *at) {
        let request = v1::ReportGraphRevisionRequest { attempt: None, node: mailbox.name().into(), token, revision };
        match mailbox.client.write(request).await {
            Ok(_) => reported = revision,
            Err(error) if is_transient(&error) => {}
            Err(error) => {
                // A leader of the previous release lacks the call. The engine works all the same.
                tracing::debug!(%error, revision, "the revision of the graph is not reported");
                reported = revision;
            }
        }
        // Pausing lets a burst of changes share one report.
        control.pause().await;
    }
    pending().await
}
