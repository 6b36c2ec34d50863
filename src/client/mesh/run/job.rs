//! A job: one message in the hands of a handler.
//!
//! A job that ends quickly and well needs no task and no timer: it leaves its acknowledgement with the consumer, and passes its slot
//! on to the next prefetched message. Any other is [supervised](super::worker).

use std::{any::Any, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use meshstore_api::Error;
use opentelemetry::trace::FutureExt as _;
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::sleep,
};
use tracing::instrument::WithSubscriber;

use super::worker::{HandlerOutcome, Undeliverable, Unsettled, Worker};
use crate::{Delivery, mailbox::Consumer};

/// A handler is repeated at once after this many conflicts, and after a random pause from then on.
const IMMEDIATE_REPEATS: u32 = 2;
const MAX_CONFLICT_PAUSE: Duration = Duration::from_millis(100);

/// Why a handler has failed. Any error converts into it with `?`, and a string with `into`.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// Runs the jobs of a runner.
pub trait Handler: Send + Sync + 'static {
    /// Begins to work on a job, without waiting for that.
    fn start(self: Arc<Self>, job: Job);
    /// Notes that the runner no longer waits for the job with this id.
    fn cancel(&self, _id: u64) {}
}

/// A message that is being handled, and one unit of the runner's concurrency. Dropping it counts as a failure.
pub struct Job {
    id: u64,
    delivery: Delivery,
    worker: Arc<Worker>,
    consumer: Arc<Consumer>,
    slot: OwnedSemaphorePermit,
    /// Gets `None` if the job has settled the message itself.
    ended: oneshot::Sender<Option<Unsettled>>,
}

impl Job {
    fn new(worker: Arc<Worker>, consumer: Arc<Consumer>, delivery: Delivery, slot: OwnedSemaphorePermit) -> Self {
        let (id, ended) = worker.register(delivery.clone());
        Self { id, delivery, worker, consumer, slot, ended }
    }

    /// Gives a message to the handler, or a notice to its callback.
    pub(super) fn start(
        worker: &Arc<Worker>,
        consumer: &Arc<Consumer>,
        delivery: Delivery,
        slot: OwnedSemaphorePermit,
    ) {
        let mut job = Self::new(Arc::clone(worker), Arc::clone(consumer), delivery, slot);
        let handler = Arc::clone(&worker.handler);
        if is_ready(&job.delivery) {
            return handler.start(job);
        }
        let prepare = async move {
            let failure = match Undeliverable::of(&job.delivery) {
                Some(notice) => {
                    let callback = AssertUnwindSafe(|| (job.worker.options.on_undeliverable.0)(notice));
                    std::panic::catch_unwind(callback).err().map(|panic| describe_panic(panic.as_ref()))
                }
                None => match job.delivery.clone().with_content().await {
                    Ok(whole) => {
                        job.delivery = whole;
                        return handler.start(job);
                    }
                    Err(error) => Some(error.to_string()),
                },
            };
            job.finish(failure).into_iter().for_each(|next| Arc::clone(&handler).start(next));
        };
        tokio::spawn(prepare.with_current_subscriber());
    }

    /// Identifies it within its run.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The message.
    pub fn delivery(&self) -> &Delivery {
        &self.delivery
    }

    /// Whether the runner no longer waits for it, since it has timed out or the run has ended.
    pub fn is_cancelled(&self) -> bool {
        self.ended.is_closed()
    }

    /// Has the message settled by the handler's result, unless the handler has settled it. Returns the next job of the same slot, if
    /// a message is prefetched. Must be called within the runtime.
    #[must_use]
    pub fn finish(self, failure: Option<String>) -> Option<Self> {
        let Self { id, delivery, worker, consumer, slot, ended } = self;
        worker.note_return(id);
        let needs_call = delivery.is_request() || worker.is_transit(&delivery) || failure.is_some();
        if needs_call && !delivery.is_settled() {
            let outcome = failure.map_or(HandlerOutcome::Handled, HandlerOutcome::Failed);
            // This fails if the job is cancelled.
            let _ = ended.send(Some(Unsettled { outcome, _slot: slot }));
            worker.supervise(id);
            return None;
        }
        // Before the supervisor learns of the end, since a stopping run then sends the last acknowledgements.
        if !ended.is_closed() && !delivery.is_settled() {
            consumer.ack(delivery.claim());
        }
        let _ = ended.send(None);
        worker.forget(id);
        if worker.control.is_ending() {
            return None;
        }
        let next = consumer.take_if(|next| is_ready(next) && !worker.bypasses_handler(next))?;
        Some(Self::new(worker, consumer, next, slot))
    }
}

/// Whether a message can go to the handler as it is.
fn is_ready(delivery: &Delivery) -> bool {
    delivery.message().large.is_none() && Undeliverable::of(delivery).is_none()
}

fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    format!("it panicked: {}", message.unwrap_or("no message"))
}

/// A handler that is an async function. Each busy slot has a task.
pub(super) struct AsyncHandler<H>(pub(super) H);

impl<H, F> Handler for AsyncHandler<H>
where
    H: Fn(Delivery) -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    fn start(self: Arc<Self>, first: Job) {
        let work = async move {
            let mut next = Some(first);
            while let Some(mut job) = next {
                let handling = self.call(&job.delivery, &job.worker).with_context(job.delivery.trace_context());
                let failure = tokio::select! {
                    biased;
                    () = job.ended.closed() => return,
                    result = AssertUnwindSafe(handling).catch_unwind() => {
                        result.unwrap_or_else(|panic| Some(describe_panic(panic.as_ref())))
                    }
                };
                next = job.finish(failure);
                tokio::task::coop::consume_budget().await;
            }
        };
        tokio::spawn(work.with_current_subscriber());
    }
}

impl<H, F> AsyncHandler<H>
where
    H: Fn(Delivery) -> F,
    F: Future<Output = Result<(), HandlerError>>,
{
    /// Calls the function, and again after each conflict. Returns why it has failed, if it has.
    async fn call(&self, delivery: &Delivery, worker: &Worker) -> Option<String> {
        let mut conflicts = 0u32;
        loop {
            let error = (self.0)(delivery.clone()).await.err()?;
            let is_conflict = matches!(error.downcast_ref(), Some(Error::Conflict(_) | Error::TransactionAborted(_)));
            if !(delivery.take_conflict() || is_conflict) || delivery.is_settled() {
                return Some(error.to_string());
            }
            conflicts += 1;
            if let Some(doublings) = conflicts.checked_sub(IMMEDIATE_REPEATS + 1) {
                let pause = Duration::from_millis(2u64.saturating_pow(doublings)).min(MAX_CONFLICT_PAUSE / 2);
                sleep(worker.control.client.shared.jitter.spread(pause)).await;
            }
        }
    }
}
