//! Builds the indexes of namespaces that already contain values, in small parts between other writes.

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
    sweep::{Sight, Step, Sweep},
};
use meshstore_domain::kv::index::build::Build;
use tokio::sync::oneshot::Receiver;

use super::{Local, OWN, queue::Pending};

/// The wait until the next look for indexes to build if nothing is written. It can be long, since only a write creates such an
/// index.
const IDLE: Duration = Duration::from_secs(3_600);
/// The wait after a part failed, for example because the disk was full or one of its records had expired. A smaller part is
/// tried next.
const AGAIN: Duration = Duration::from_secs(1);

/// The progress of the builds: the next part to write, and the outcome of the last one.
#[derive(Default)]
pub(super) struct Building {
    build: Build,
    part: Option<Pending>,
    answer: Option<Receiver<Result<Outcome>>>,
}

impl Building {
    /// Takes the next part, to be written with the next batch.
    pub(super) fn take(&mut self) -> Option<Pending> {
        self.part.take()
    }

    /// Prepares the next part from the current state. Returns how long the writer may wait for other writes before it
    /// continues.
    pub(super) fn go_on(&mut self, local: &Local) -> Duration {
        let applied = |mut answer: Receiver<_>| matches!(answer.try_recv(), Ok(Ok(Outcome::Applied { .. })));
        let written = self.answer.take().is_none_or(applied);
        match written.then(|| self.step(local)) {
            Some(Ok(Step::Propose(compares, transaction))) => {
                let guards = Guards { compares, ..Guards::default() };
                let action = Action::Transact(transaction);
                let (part, answer) = Pending::own(Proposal { principal: OWN.into(), call: None, guards, action });
                (self.part, self.answer) = (Some(part), Some(answer));
                Duration::ZERO
            }
            Some(Ok(Step::Next)) => Duration::ZERO,
            Some(Ok(Step::Rest(_))) => IDLE,
            Some(Err(_)) | None => {
                self.build.begin_anew();
                AGAIN
            }
        }
    }

    fn step(&mut self, local: &Local) -> Result<Step> {
        let account = |id| {
            let account = |meta: &Meta| meta.scopes.get(&id).map(|scope| scope.account);
            account(local.state().meta()).unwrap_or_default()
        };
        self.build.step(&Sight { view: &|| local.view(None), wall_ms: local.clock.wall_ms(), account: &account })
    }
}
