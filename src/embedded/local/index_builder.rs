//! Index backfill: builds the indexes of namespaces and collections that are not empty, in small parts between other writes.

use std::time::Duration;

use meshstore_api::{
    Result,
    model::{
        Outcome,
        proposal::{Action, Guards, Proposal},
    },
};
use meshstore_core::{
    Meta,
    sweep::{Step, Sweep, SweepContext},
};
use tokio::sync::oneshot::Receiver;

use super::{Local, STORE_PRINCIPAL, queue::QueuedProposal};

/// How long the writer sleeps when there is no index to build. It can be long: only a write can create an index, and
/// every write wakes the writer.
const IDLE_WAIT: Duration = Duration::from_secs(3_600);
/// The wait after a part failed, for example because the disk was full or one of its records had expired. A smaller part is
/// tried next.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// The progress of the builds: the next part to write, and the outcome of the last one.
#[derive(Default)]
pub(super) struct IndexBuilder<B> {
    build: B,
    part: Option<QueuedProposal>,
    outcome: Option<Receiver<Result<Outcome>>>,
}

impl<B: Sweep> IndexBuilder<B> {
    /// Takes the next part, to be written with the next batch.
    pub(super) fn take_part(&mut self) -> Option<QueuedProposal> {
        self.part.take()
    }

    /// Prepares the next part from the current state. Returns how long the writer may wait for other writes before it
    /// continues.
    pub(super) fn prepare_next(&mut self, local: &Local) -> Duration {
        let was_applied = |mut outcome: Receiver<_>| matches!(outcome.try_recv(), Ok(Ok(Outcome::Applied { .. })));
        let last_part_succeeded = self.outcome.take().is_none_or(was_applied);
        match last_part_succeeded.then(|| self.step(local)) {
            Some(Ok(Step::Propose(compares, transaction))) => {
                let guards = Guards { compares, ..Guards::default() };
                let action = Action::Transact(transaction);
                let (part, outcome) = QueuedProposal::internal(Proposal {
                    principal: STORE_PRINCIPAL.into(),
                    call: None,
                    guards,
                    action,
                });
                self.part = Some(part);
                self.outcome = Some(outcome);
                Duration::ZERO
            }
            Some(Ok(Step::Next)) => Duration::ZERO,
            Some(Ok(Step::Rest(_))) => IDLE_WAIT,
            Some(Err(_)) | None => {
                self.build.after_failure();
                RETRY_WAIT
            }
        }
    }

    fn step(&mut self, local: &Local) -> Result<Step> {
        let account = |id| {
            let account = |meta: &Meta| meta.scopes.get(&id).map(|scope| scope.account);
            account(local.state().meta()).unwrap_or_default()
        };
        self.build.step(&SweepContext { view: &|| local.view(None), wall_ms: local.clock.wall_ms(), account: &account })
    }
}
