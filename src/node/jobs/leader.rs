//! Background jobs of the layers, which run on the leader. They derive their work from the replicated state.

use std::{sync::Arc, time::Duration};

use meshstore_api::{
    error::{Error, Result},
    model::{
        Outcome,
        transaction::{Compare, Transaction},
    },
    redact,
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};
use tokio::time::Instant;

use crate::{INTERNAL_TIMEOUT, Node, Request};

/// Minimum time between two runs of a job, however often the state changes.
const MIN_INTERVAL: Duration = Duration::from_millis(200);

/// After each refusal the wait until the next proposal doubles, up to this.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// How often a sweep checks whether it may run while this node is not the leader, and how long it waits after an error.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Decides from the latest state what to do next: a transaction, and the compares that guard it.
pub type Decide = Arc<dyn Fn(&View) -> Result<Option<(Vec<Compare>, Transaction)>> + Send + Sync>;

impl Node {
    /// Proposes the transactions that `decide` returns, as long as this node runs and whenever it leads. Nothing is
    /// kept in memory, since the state says what is left to do. So if a proposal is lost (the leader changed, a
    /// concurrent write won the race), `decide` is called again.
    pub fn spawn_leader_job(&self, name: &'static str, decide: Decide) {
        let node = self.clone();
        let task = tokio::spawn(async move { node.run_leader_job(name, decide).await });
        self.shared.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(task);
    }

    async fn run_leader_job(&self, name: &'static str, decide: Decide) {
        let mut progress = self.shared.machine.progress();
        let mut pause = MIN_INTERVAL;
        loop {
            // Read before the view is opened, so that the view shows every change up to here.
            let applied = progress.borrow_and_update().position;
            if self.leads() == Some(applied.term) && self.has_floor() {
                match self.view(None, None).and_then(|view| decide(&view)) {
                    Ok(None) => {}
                    Ok(Some((compares, transaction))) => {
                        pause = match self.propose_for_job(name, Request::own(compares, transaction)).await {
                            None => MIN_INTERVAL,
                            Some(reason) => {
                                let backoff = (pause * 2).min(MAX_BACKOFF);
                                tracing::warn!(job = name, reason, again_in = ?backoff, "refused");
                                backoff
                            }
                        };
                        tokio::time::sleep(pause).await;
                        continue;
                    }
                    Err(error) => tracing::warn!(
                        job = name,
                        error = redact::error(&error),
                        "a background job failed; trying again"
                    ),
                }
            }
            if progress.changed().await.is_err() {
                return;
            }
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }

    /// Proposes a job's transaction. Returns the reason if it is refused, so that the job backs off; otherwise `None`.
    async fn propose_for_job(&self, name: &'static str, request: Request) -> Option<String> {
        match self.propose(request, Instant::now() + INTERNAL_TIMEOUT).await {
            Ok(Outcome::Applied { revision, .. }) => tracing::info!(job = name, revision, "done"),
            Ok(Outcome::Raced) => {}
            Ok(outcome) => return Some(redact::outcome(&outcome)),
            Err(error @ (Error::InvalidArgument { .. } | Error::Refused(_))) => return Some(redact::error(&error)),
            Err(error) => {
                tracing::debug!(job = name, error = redact::error(&error), "a background job failed; trying again")
            }
        }
        None
    }

    /// Runs a sweep, as long as this node runs and whenever it leads. The sweep restarts when the node becomes leader, and
    /// when one of its proposals was not applied.
    pub fn spawn_sweep(&self, name: &'static str, sweep: impl Sweep + 'static) {
        let node = self.clone();
        let task = tokio::spawn(async move { node.sweep(name, Box::new(sweep)).await });
        self.shared.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(task);
    }

    async fn sweep(&self, name: &'static str, mut sweep: Box<dyn Sweep>) {
        let mut leader_term = None;
        loop {
            let applied_term = self.shared.machine.progress().borrow().position.term;
            let leads = self.leads().filter(|term| *term == applied_term && self.has_floor());
            if leads != leader_term {
                sweep.begin_anew();
                leader_term = leads;
            }
            let mut pause = IDLE_INTERVAL;
            if leads.is_some() {
                // Runs on a separate thread, since a step reads records and waits for apply, which may be blocked on
                // the disk.
                let node = self.clone();
                let stepping = self.run_blocking(name, move || {
                    let step = node.next_sweep_step(&mut *sweep);
                    (sweep, step)
                });
                let step;
                (sweep, step) = match stepping.await {
                    Ok(stepped) => stepped,
                    Err(error) => return tracing::error!(job = name, %error, "a background job has stopped"),
                };
                pause = self.execute_sweep_step(name, &mut *sweep, step).await;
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
    fn next_sweep_step(&self, sweep: &mut dyn Sweep) -> Result<Step> {
        let account = |id| {
            let read_account = |_, meta: &meshstore_core::Meta| meta.scopes.get(&id).map(|scope| scope.account);
            self.shared.machine.with_state(read_account).unwrap_or_default()
        };
        let wall_ms = self.earliest_wall_ms();
        sweep.step(&SweepContext { view: &|| self.view(None, None), wall_ms, account: &account })
    }

    /// Executes a step. Returns how long the sweep waits before the next one.
    async fn execute_sweep_step(&self, name: &'static str, sweep: &mut dyn Sweep, step: Result<Step>) -> Duration {
        let failure = match step {
            Ok(Step::Next) => return Duration::ZERO,
            Ok(Step::Rest(rest_ms)) => return Duration::from_millis(rest_ms),
            Ok(Step::Propose(compares, transaction)) => {
                match self.propose(Request::own(compares, transaction), Instant::now() + INTERNAL_TIMEOUT).await {
                    Ok(Outcome::Applied { .. }) => return Duration::ZERO,
                    Ok(outcome) => redact::outcome(&outcome),
                    Err(error) => redact::error(&error),
                }
            }
            Err(error) => redact::error(&error),
        };
        tracing::debug!(job = name, reason = failure, "restarting a background job");
        sweep.begin_anew();
        IDLE_INTERVAL
    }
}
