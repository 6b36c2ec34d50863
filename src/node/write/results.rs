//! The leader's part in keeping the results of writes for retries ([`meshstore_core::results`]): it limits their space, and deletes
//! those that no session remembers any more.

use std::sync::atomic::Ordering::Relaxed;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Outcome,
        session::Attempt,
        transaction::{Operation, Transaction},
    },
};
use meshstore_core::{
    results::{self, CallResult, RememberedCalls, Space},
    sweep::{Step, Sweep, SweepContext},
};
use tokio::time::Instant;

use crate::{INTERNAL_TIMEOUT, Node, Request};

/// How often the leader looks for results to delete, in milliseconds.
const SWEEP_INTERVAL_MS: u64 = 1_000;

impl Node {
    /// The result that the session of a call keeps. Errors: `ResourceExhausted` while too many results are kept.
    pub(crate) fn keepable_result(
        &self,
        attempt: Option<Attempt>,
        result: Option<CallResult>,
    ) -> Result<Option<CallResult>> {
        let Some((attempt, result)) = attempt.zip(result) else { return Ok(None) };
        let stored_bytes = self.shared.stored_result_bytes.load(Relaxed);
        if stored_bytes >= limits::RESULTS_SOFT_BYTES {
            let space = Space { stored_bytes, soft_limit: limits::RESULTS_SOFT_BYTES, limit: limits::RESULTS_BYTES };
            space.check(&self.local_view()?, &attempt.into())?;
        }
        // A larger result does not fit into a response either.
        Ok(Some(result).filter(|result| result.found.len() <= limits::ANSWER_BYTES))
    }

    /// Deletes forgotten results, as long as this node runs and whenever it leads.
    pub fn spawn_result_sweep(&self) {
        self.spawn_sweep("deletion of confirmed results", ResultSweep(self.clone()));
    }

    /// Deletes all forgotten results now.
    pub(super) async fn delete_forgotten_results(&self) -> Result<()> {
        while let Some(deletion) = self.next_result_deletion()? {
            match self.propose(Request::own(vec![], deletion), Instant::now() + INTERNAL_TIMEOUT).await? {
                Outcome::Applied { .. } | Outcome::Raced => {}
                other => return Err(Error::Unexpected(format!("the results of writes were not deleted: {other:?}"))),
            }
        }
        Ok(())
    }

    /// The transaction that deletes some forgotten results. It needs no guard, since a session never remembers a call again.
    fn next_result_deletion(&self) -> Result<Option<Transaction>> {
        // The view is opened first, since a record that is newer than the list of remembered calls would look
        // forgotten.
        let view = self.local_view()?;
        let remembered = self.shared.machine.with_state(|_, meta| RememberedCalls::of(&meta.sessions));
        let deletions: Vec<_> = remembered.forgotten(&view)?.into_iter().map(|key| Operation::Delete { key }).collect();
        Ok((!deletions.is_empty()).then(|| Transaction::blind(deletions)))
    }
}

struct ResultSweep(Node);

impl Sweep for ResultSweep {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let Self(node) = self;
        let stored = (context.account)(results::SCOPE);
        // Writes read this copy, since the account itself is locked while an entry is applied.
        node.shared.stored_result_bytes.store(stored.bytes, Relaxed);
        let deletion = if stored.count == 0 { None } else { node.next_result_deletion()? };
        Ok(deletion.map_or(Step::Rest(SWEEP_INTERVAL_MS), |deletion| Step::Propose(vec![], deletion)))
    }
}
