//! The leader's reconciliation loop: completes interrupted membership changes, and promotes learners that have caught up.

use std::time::Duration;

use meshstore_api::error::Result;

use super::{
    Node,
    rules::{self, Step},
};

/// How often the leader looks for unfinished changes. No event says that a learner has caught up or a voter is back.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Brings the membership to the target state of the records, one change after the other, as long as this node runs and
/// whenever it leads. Nothing is kept in memory, so a new leader can resume the work.
pub(crate) async fn run_reconciler(node: Node) {
    let mut last_message = String::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let result = step(&node).await;
        let message = result.err().map(|error| error.to_string()).unwrap_or_default();
        if !message.is_empty() && message != last_message {
            tracing::info!("a requested change of the membership is not complete yet: {message}");
        }
        last_message = message;
    }
}

/// Makes the next change that is possible.
async fn step(node: &Node) -> Result<()> {
    if node.check_leads().is_err() {
        return Ok(());
    }
    let started = node.started_members().await?;
    // Another change of the membership is in progress; the next poll checks again.
    let Some(_guard) = node.try_lock_membership() else { return Ok(()) };
    node.record_known_moves().await?;
    let members = node.shared.consensus.members();
    let records = node.records()?;
    let (matched, last_index) = node.match_indexes();
    // A change that is not possible now (because voters are missing, say) does not hold up the others: adding a node
    // may be what unblocks it.
    let mut last_refusal = Ok(());
    for step in rules::next_steps(&members, &records, &matched, last_index) {
        if let Step::Add(id, _) = step
            && let Some(stored) = records.get(&id).filter(|stored| stored.record.is_announced())
        {
            if started.contains(&id) {
                match node.admit_announced(id, &stored.record).await {
                    Ok(()) => return Ok(()),
                    refused => last_refusal = refused,
                }
            }
            continue;
        }
        let precondition = match &step {
            // The node may not know yet that it was added, if the leader that added it has stopped. Entries that reach a node
            // without a cluster would look to it as if its log was lost.
            Step::Add(id, member) => node.invite(*id, member).await,
            step => node.check_quorum(&members, step).await,
        };
        if let Err(error) = precondition {
            last_refusal = Err(error);
            continue;
        }
        if step == Step::Remove(node.id()) {
            return Err(node.step_down_for_removal(&members).await);
        }
        node.execute_step(&members, &step).await?;
        tracing::info!(?step, "changed the membership");
        return Ok(());
    }
    last_refusal
}
