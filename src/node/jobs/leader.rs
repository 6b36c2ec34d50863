//! Runs the leader's background jobs. They derive their work from the replicated state, so any leader can continue them.
//!
//! One rule paces them all. A job goes on at once after a proposal that was applied, and otherwise rests as long as it asks. After a
//! failure it keeps its position, and waits twice as long as after the previous one.

use std::{sync::PoisonError, time::Duration};

use meshstore_api::{
    error::{Error, Result},
    model::Outcome,
    redact,
};
use meshstore_core::sweep::{Step, Sweep, SweepContext};
use tokio::time::{Instant, sleep};

use crate::{INTERNAL_TIMEOUT, Node, Request};

/// How often a job checks whether this node has become the leader.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The wait after a first failure.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
/// The longest wait after a conflict, or an error that may pass.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The longest wait after a refusal.
const MAX_REFUSED_BACKOFF: Duration = Duration::from_secs(60);

/// A job of the leader. One that only reads the state is a [`Sweep`], whose methods these mirror.
pub trait Job: Send {
    /// Takes the next step.
    fn step(&mut self, node: &Node) -> impl Future<Output = Result<Step>> + Send;

    /// The last step has failed, or its proposal was not applied.
    fn after_failure(&mut self) {}

    /// This node has become the leader, or is no longer.
    fn begin_anew(&mut self);
}

/// Why a step has achieved nothing.
struct Failure {
    reason: String,
    /// Whether the same proposal would fail again.
    is_refusal: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let is_refusal = matches!(error, Error::InvalidArgument { .. } | Error::Refused(_));
        Self { reason: redact::error(&error), is_refusal }
    }
}

impl Node {
    /// Runs a sweep, as long as this node runs and whenever it leads.
    pub fn spawn_sweep(&self, name: &'static str, sweep: impl Sweep + 'static) {
        let task = tokio::spawn(self.clone().run_job(name, SweepJob { name, sweep: Some(Box::new(sweep)) }));
        self.shared.tasks.lock().unwrap_or_else(PoisonError::into_inner).push(task);
    }

    /// Runs a job whenever this node leads. Never returns.
    pub async fn run_job(self, name: &'static str, mut job: impl Job) {
        let mut leader_term = None;
        let mut backoff = Duration::ZERO;
        loop {
            let applied_term = self.shared.machine.progress().borrow().position.term;
            let leads = self.leads().filter(|term| *term == applied_term && self.has_floor());
            if leads != leader_term {
                job.begin_anew();
                leader_term = leads;
            }
            if leads.is_none() {
                sleep(IDLE_INTERVAL).await;
                continue;
            }
            let pause = match self.take_step(&mut job).await {
                // A step that only reads does not show that the failure is over.
                Ok(None) => Duration::ZERO,
                Ok(Some(rest)) => {
                    backoff = Duration::ZERO;
                    rest
                }
                Err(Failure { reason, is_refusal }) => {
                    job.after_failure();
                    backoff =
                        (backoff * 2).clamp(MIN_BACKOFF, if is_refusal { MAX_REFUSED_BACKOFF } else { MAX_BACKOFF });
                    if backoff > MAX_BACKOFF {
                        tracing::warn!(job = name, reason, again_in = ?backoff, "a background job is refused");
                    } else {
                        tracing::debug!(job = name, reason, "a step of a background job has failed");
                    }
                    backoff
                }
            };
            if pause.is_zero() {
                // Lets other tasks run, however much there is to do.
                tokio::task::yield_now().await;
            } else {
                sleep(pause).await;
            }
        }
    }

    /// Takes a step and executes it. Returns how long the job rests; `None` if the step has only led to another.
    async fn take_step(&self, job: &mut impl Job) -> Result<Option<Duration>, Failure> {
        let request = match job.step(self).await? {
            Step::Next => return Ok(None),
            Step::Rest(rest_ms) => return Ok(Some(Duration::from_millis(rest_ms))),
            Step::Propose(compares, transaction) => Request::own(compares, transaction),
        };
        match self.propose(request, Instant::now() + INTERNAL_TIMEOUT).await? {
            Outcome::Applied { .. } => Ok(Some(Duration::ZERO)),
            outcome => Err(Failure { reason: redact::outcome(&outcome), is_refusal: outcome != Outcome::Raced }),
        }
    }

    fn next_sweep_step(&self, sweep: &mut dyn Sweep) -> Result<Step> {
        let account = |id| {
            let read_account = |_, meta: &meshstore_core::Meta| meta.scopes.get(&id).map(|scope| scope.account);
            self.shared.machine.with_state(read_account).unwrap_or_default()
        };
        let wall_ms = self.earliest_wall_ms();
        sweep.step(&SweepContext { view: &|| self.view(None, None), wall_ms, account: &account })
    }
}

/// Takes the steps of a sweep on another thread, since they read records and wait for apply, which may be blocked on the disk.
struct SweepJob {
    name: &'static str,
    /// `None` while that thread has it, and after the thread has failed.
    sweep: Option<Box<dyn Sweep>>,
}

impl Job for SweepJob {
    async fn step(&mut self, node: &Node) -> Result<Step> {
        let Some(mut sweep) = self.sweep.take() else { return std::future::pending().await };
        let stepping_node = node.clone();
        let stepping = node.run_blocking(self.name, move || {
            let step = stepping_node.next_sweep_step(&mut *sweep);
            (sweep, step)
        });
        let stepped = stepping.await;
        let (sweep, step) =
            stepped.inspect_err(|error| tracing::error!(job = self.name, %error, "a background job has stopped"))?;
        self.sweep = Some(sweep);
        step
    }

    fn after_failure(&mut self) {
        self.sweep.iter_mut().for_each(|sweep| sweep.after_failure());
    }

    fn begin_anew(&mut self) {
        self.sweep.iter_mut().for_each(|sweep| sweep.begin_anew());
    }
}
