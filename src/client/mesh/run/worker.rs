//! Supervises the jobs that are slow or need a call: keeps their claims alive, cancels them in time, and settles their messages.

use std::{
    collections::{HashMap, HashSet},
    future::pending,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result, limits,
    model::{
        kind,
        mail::{DESTINATION_HEADER, ERROR_HEADER, MESSAGE_ID_HEADER, UNDELIVERABLE_HEADER},
        millis,
    },
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, oneshot},
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::{Dispatch, instrument::WithSubscriber};

use super::{
    Handler, RunOptions,
    control::{Control, is_transient},
};
use crate::{Delivery, mailbox::Nack};

/// A job that is still running after at most this long gets a task that supervises it.
const SUPERVISE_AFTER: Duration = Duration::from_millis(10);

/// The notice that a routed message will not reach its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Undeliverable {
    /// The id of the message.
    pub message_id: String,
    /// Its destination.
    pub destination: String,
    /// Its correlation id.
    pub correlation_id: String,
    /// `expired`, `no-such-node`, `hop-limit` or `dead-letter`.
    pub reason: String,
    /// The address of the last node that had the message. Unless it has expired, it is a dead letter there.
    pub node: String,
}

impl Undeliverable {
    pub(super) fn of(delivery: &Delivery) -> Option<Self> {
        let header = |name| delivery.envelope().headers.get(name).cloned();
        Some(Self {
            reason: header(UNDELIVERABLE_HEADER)?,
            message_id: header(MESSAGE_ID_HEADER)?,
            destination: header(DESTINATION_HEADER)?,
            correlation_id: delivery.envelope().correlation_id.clone(),
            node: delivery.message().from.clone(),
        })
    }
}

/// How the handler has ended.
pub(super) enum HandlerOutcome {
    Handled,
    Failed(String),
    /// It was cancelled because the run ends.
    Interrupted,
}

/// A job whose message must be settled by a call. Until then its slot stays taken.
pub(super) struct Unsettled {
    pub(super) outcome: HandlerOutcome,
    pub(super) _slot: OwnedSemaphorePermit,
}

/// The shared state for handling messages.
pub(super) struct Worker {
    pub(super) control: Arc<Control>,
    pub(super) options: RunOptions,
    pub(super) handler: Arc<dyn Handler>,
    /// The name of the node, for an engine.
    node: Option<String>,
    /// Whether mail for other nodes bypasses the handler.
    pub(super) forwards_transit: bool,
    /// The subscriber of the run. Jobs may end on threads that have another.
    log: Dispatch,
    jobs: Mutex<Jobs>,
    has_jobs: Notify,
}

#[derive(Default)]
struct Jobs {
    unsupervised: HashMap<u64, RunningJob>,
    supervised: JoinSet<()>,
    /// The jobs of the latest batch whose handlers have not returned.
    unfinished: HashSet<u64>,
    last_id: u64,
    /// Whether the supervisor sleeps until the next job begins.
    is_idle: bool,
    /// Whether the run is over, so that no job is waited for.
    is_over: bool,
}

struct RunningJob {
    delivery: Delivery,
    started_at: Instant,
    ended: oneshot::Receiver<Option<Unsettled>>,
}

impl Worker {
    pub(super) fn new(control: Arc<Control>, options: RunOptions, handler: Arc<dyn Handler>) -> Self {
        let log = tracing::dispatcher::get_default(Dispatch::clone);
        let jobs = Mutex::default();
        Self { control, options, handler, node: None, forwards_transit: false, log, jobs, has_jobs: Notify::new() }
    }

    /// This worker for the engine of a node.
    pub(super) fn of_node(self, node: String, forwards_transit: bool) -> Self {
        Self { node: Some(node), forwards_transit, ..self }
    }

    /// Whether a message is for another node.
    pub(super) fn is_transit(&self, delivery: &Delivery) -> bool {
        let destination = delivery.envelope().destination.as_str();
        self.node.as_deref().is_some_and(|node| !["", node, delivery.mailbox().name()].contains(&destination))
    }

    pub(super) fn bypasses_handler(&self, delivery: &Delivery) -> bool {
        self.forwards_transit && self.is_transit(delivery)
    }

    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a job begins. Returns its id, and the channel on which it reports its end.
    pub(super) fn register(&self, delivery: Delivery) -> (u64, oneshot::Sender<Option<Unsettled>>) {
        let (sender, ended) = oneshot::channel();
        let mut jobs = self.jobs();
        jobs.last_id += 1;
        let id = jobs.last_id;
        jobs.unfinished.insert(id);
        if !jobs.is_over {
            jobs.unsupervised.insert(id, RunningJob { delivery, started_at: Instant::now(), ended });
        }
        if std::mem::take(&mut jobs.is_idle) {
            self.has_jobs.notify_one();
        }
        (id, sender)
    }

    pub(super) fn note_return(&self, id: u64) {
        self.jobs().unfinished.remove(&id);
    }

    /// Returns how many handlers of the latest batch have not returned.
    pub(super) fn end_batch(&self) -> usize {
        self.jobs().unfinished.drain().count()
    }

    pub(super) fn forget(&self, id: u64) {
        self.jobs().unsupervised.remove(&id);
    }

    /// Gives a job its task, unless it has one.
    pub(super) fn supervise(self: &Arc<Self>, id: u64) {
        let mut jobs = self.jobs();
        while jobs.supervised.try_join_next().is_some() {}
        if let Some(job) = jobs.unsupervised.remove(&id) {
            jobs.supervised.spawn(Arc::clone(self).attend(id, job).with_subscriber(self.log.clone()));
        }
    }

    fn supervise_all(self: &Arc<Self>) {
        let running: Vec<u64> = self.jobs().unsupervised.keys().copied().collect();
        running.into_iter().for_each(|id| self.supervise(id));
    }

    /// Looks for running jobs at intervals, for as long as new ones begin.
    pub(super) async fn supervise_slow_jobs(self: Arc<Self>) {
        loop {
            let last_id = self.jobs().last_id;
            sleep(SUPERVISE_AFTER).await;
            self.supervise_all();
            let is_idle = {
                let mut jobs = self.jobs();
                jobs.is_idle = jobs.last_id == last_id;
                jobs.is_idle
            };
            if is_idle {
                self.has_jobs.notified().await;
            }
        }
    }

    /// Waits until the messages of all jobs are settled.
    pub(super) async fn finish_jobs(self: &Arc<Self>) {
        loop {
            self.supervise_all();
            let mut supervised = std::mem::take(&mut self.jobs().supervised);
            if supervised.is_empty() {
                return;
            }
            while supervised.join_next().await.is_some() {}
        }
    }

    /// Cancels all jobs, whose claims then expire.
    pub(super) fn abandon_jobs(&self) {
        *self.jobs() = Jobs { is_over: true, ..Jobs::default() };
    }

    async fn attend(self: Arc<Self>, id: u64, RunningJob { delivery, started_at, ended }: RunningJob) {
        let RunOptions { handler_timeout, shutdown_timeout, .. } = self.options;
        let shutdown = async {
            drop(self.control.ending().await);
            sleep(shutdown_timeout).await;
        };
        let cancel = |outcome| {
            self.handler.cancel(id);
            (outcome, None)
        };
        let handling = async {
            let (mut outcome, _slot) = tokio::select! {
                biased;
                ended = ended => match ended {
                    Ok(None) => return,
                    Ok(Some(Unsettled { outcome, _slot: slot })) => (outcome, Some(slot)),
                    Err(_) => (HandlerOutcome::Failed("it was abandoned".into()), None),
                },
                () = sleep(handler_timeout.saturating_sub(started_at.elapsed())) => {
                    cancel(HandlerOutcome::Failed(format!("it took longer than {handler_timeout:?}")))
                }
                () = shutdown => cancel(HandlerOutcome::Interrupted),
            };
            if let HandlerOutcome::Failed(reason) = &mut outcome {
                tracing::warn!(
                    id = delivery.message().id,
                    attempt = delivery.attempt(),
                    reason,
                    "a handler has failed"
                );
                reason.truncate(reason.floor_char_boundary(limits::ID_BYTES));
            }
            self.settle(&delivery, &outcome).await;
        };
        tokio::select! {
            biased;
            () = handling => {}
            () = extend_claim_periodically(&delivery) => {}
        }
    }

    /// Settles a message according to the handler's outcome. Retries throughout an outage, during which the claim does
    /// not expire.
    async fn settle(&self, delivery: &Delivery, outcome: &HandlerOutcome) {
        while !delivery.is_settled() {
            match self.try_settle(delivery, outcome).await {
                Ok(()) => return,
                Err(error) if is_transient(&error) && !error.is_full() => self.control.pause().await,
                // The handler may have settled it through the mailbox.
                Err(Error::NotFound { kind: kind::CLAIM, .. }) => return,
                Err(error) => {
                    return tracing::warn!(id = delivery.message().id, %error, "a message will be delivered again");
                }
            }
        }
    }

    async fn try_settle(&self, delivery: &Delivery, outcome: &HandlerOutcome) -> Result<()> {
        let mailbox = delivery.mailbox();
        match outcome {
            HandlerOutcome::Handled if self.is_transit(delivery) => {
                mailbox.forward_transit(vec![delivery.claim()], false).await.map(drop)
            }
            HandlerOutcome::Handled => delivery.reply("").await.map(drop),
            // The sender of the request is waiting, and decides whether to try again.
            HandlerOutcome::Failed(reason) if delivery.is_request() => {
                delivery.commit_mail(vec![delivery.reply_mail("")?.with_header(ERROR_HEADER, reason)]).await.map(drop)
            }
            HandlerOutcome::Failed(reason) => {
                let dead_letter = delivery.attempt() >= self.options.max_attempts;
                let delay = if dead_letter { Duration::ZERO } else { self.options.delay_after(delivery.attempt()) };
                let nack = Nack { delay_ms: millis(delay), dead_letter, reason: reason.clone() };
                mailbox.nack([delivery.claim()], nack).await.map(drop)
            }
            HandlerOutcome::Interrupted => mailbox.release([delivery.claim()]).await,
        }
    }
}

/// Extends a claim for as long as it exists. Never returns: a handler is not cancelled for a lost claim.
async fn extend_claim_periodically(delivery: &Delivery) {
    let mut interval = delivery.claim_time() / 3;
    loop {
        sleep(interval).await;
        if delivery.is_settled() {
            break;
        }
        match delivery.mailbox().extend([delivery.claim()], None).await {
            Ok(_) => interval = delivery.claim_time() / 3,
            Err(error) if is_transient(&error) => interval = delivery.claim_time() / 30,
            Err(_) => break,
        }
    }
    pending().await
}
