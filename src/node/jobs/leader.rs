//! Jobs of layers, done by whoever leads. The state says what there is to do.

use std::{sync::Arc, time::Duration};

use meshstore_api::{
    error::{Error, Result},
    model::{
        Outcome,
        transaction::{Compare, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Sight, Step, Sweep},
};
use tokio::time::Instant;

use crate::{Node, OWN_DEADLINE, Request};

/// The shortest time between two looks at the state, however often it changes.
const PAUSE: Duration = Duration::from_millis(200);

/// After each refusal the wait until the next proposal doubles, up to this.
const REFUSED: Duration = Duration::from_secs(60);

/// How often a sweep looks whether it may go on while this node does not lead, and how long it waits after an error.
const IDLE: Duration = Duration::from_secs(1);

/// Decides by the newest state what to do now: a transaction, and the compares that guard it.
pub type Decide = Arc<dyn Fn(&View) -> Result<Option<(Vec<Compare>, Transaction)>> + Send + Sync>;

impl Node {
    /// Does what `decide` says, as long as this node runs and whenever it leads. Nothing is kept in memory, since the state
    /// says what is left to do. So if a proposal is lost (the leader changed, somebody else was faster) it is decided anew.
    pub fn keep_doing(&self, name: &'static str, decide: Decide) {
        let node = self.clone();
        let task = tokio::spawn(async move { node.work(name, decide).await });
        self.shared.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(task);
    }

    async fn work(&self, name: &'static str, decide: Decide) {
        let mut progress = self.shared.machine.progress();
        let mut pause = PAUSE;
        loop {
            // Read before the view is opened, so that the view shows every change up to here.
            let applied = progress.borrow_and_update().position;
            if self.leads() == Some(applied.term) {
                match self.view(None, None).and_then(|view| decide(&view)) {
                    Ok(None) => {}
                    Ok(Some((compares, transaction))) => {
                        pause = match self.do_once(name, Request::own(compares, transaction)).await {
                            None => PAUSE,
                            Some(reason) => {
                                let longer = (pause * 2).min(REFUSED);
                                tracing::warn!(job = name, reason, again_in = ?longer, "refused");
                                longer
                            }
                        };
                        tokio::time::sleep(pause).await;
                        continue;
                    }
                    Err(error) => tracing::warn!(job = name, %error, "a background job failed; trying again"),
                }
            }
            if progress.changed().await.is_err() {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Proposes what there is to do. Returns the reason if the state refuses it; after other failures it is decided anew.
    async fn do_once(&self, name: &'static str, request: Request) -> Option<String> {
        match self.propose(request, Instant::now() + OWN_DEADLINE).await {
            Ok(Outcome::Applied { revision, .. }) => tracing::info!(job = name, revision, "done"),
            Ok(Outcome::Raced) => {}
            Ok(outcome) => return Some(format!("{outcome:?}")),
            Err(error @ (Error::InvalidArgument { .. } | Error::Refused(_))) => return Some(error.to_string()),
            Err(error) => tracing::debug!(job = name, %error, "a background job failed; trying again"),
        }
        None
    }

    /// Runs a sweep, as long as this node runs and whenever it leads. The sweep begins anew when the node comes to lead, and
    /// when one of its proposals was not applied.
    pub fn keep_sweeping(&self, name: &'static str, sweep: impl Sweep + 'static) {
        let node = self.clone();
        let task = tokio::spawn(async move { node.sweep(name, Box::new(sweep)).await });
        self.shared.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(task);
    }

    async fn sweep(&self, name: &'static str, mut sweep: Box<dyn Sweep>) {
        let mut led_in = None;
        loop {
            let applied = self.shared.machine.progress().borrow().position.term;
            let leads = self.leads().filter(|term| *term == applied);
            if leads != led_in {
                sweep.begin_anew();
                led_in = leads;
            }
            let mut pause = IDLE;
            if leads.is_some() {
                // On a thread of its own: a step waits for apply, which a disk may hold up, and reads records.
                let node = self.clone();
                let stepping = self.run_blocking(name, move || {
                    let step = node.step_of(&mut *sweep);
                    (sweep, step)
                });
                let step;
                (sweep, step) = match stepping.await {
                    Ok(stepped) => stepped,
                    Err(error) => return tracing::error!(job = name, %error, "a background job has stopped"),
                };
                pause = self.sweep_on(name, &mut *sweep, step).await;
            }
            if pause.is_zero() {
                // Lets other tasks run, however much there is to do.
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// The next step of a sweep.
    fn step_of(&self, sweep: &mut dyn Sweep) -> Result<Step> {
        let account = |id| {
            let look = |_, meta: &meshstore_core::Meta| meta.scopes.get(&id).map(|scope| scope.account);
            self.shared.machine.with_state(look).unwrap_or_default()
        };
        let wall_ms = self.shared.environment.clock.wall_ms();
        sweep.step(&Sight { view: &|| self.view(None, None), wall_ms, account: &account })
    }

    /// Does what a step asks for. Returns how long the sweep waits before the next one.
    async fn sweep_on(&self, name: &'static str, sweep: &mut dyn Sweep, step: Result<Step>) -> Duration {
        let failed = match step {
            Ok(Step::Next) => return Duration::ZERO,
            Ok(Step::Rest(rest_ms)) => return Duration::from_millis(rest_ms),
            Ok(Step::Propose(compares, transaction)) => {
                match self.propose(Request::own(compares, transaction), Instant::now() + OWN_DEADLINE).await {
                    Ok(Outcome::Applied { .. }) => return Duration::ZERO,
                    Ok(outcome) => format!("{outcome:?}"),
                    Err(error) => error.to_string(),
                }
            }
            Err(error) => error.to_string(),
        };
        tracing::debug!(job = name, reason = failed, "restarting a background job");
        sweep.begin_anew();
        IDLE
    }
}
