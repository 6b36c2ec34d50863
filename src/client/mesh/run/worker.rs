//! The handling of one message: runs the handler, keeps the claim alive meanwhile, and settles the message by the result.

use std::{fmt, future::pending, pin::Pin, sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result, limits,
    model::{
        kind,
        mail::{DESTINATION_HEADER, ERROR_HEADER, MESSAGE_ID_HEADER, UNDELIVERABLE_HEADER},
        millis,
    },
};
use opentelemetry::trace::FutureExt;
use tokio::{sync::OwnedSemaphorePermit, task::JoinSet, time::sleep};

use super::{
    RunOptions,
    control::{Control, is_transient},
};
use crate::{Delivery, mailbox::Nack};

/// Why a handler has failed. Any error converts into it with `?`, and a string with `into`.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

type HandlerFuture = Pin<Box<dyn Future<Output = Result<(), HandlerError>> + Send>>;

/// One unit of a runner's concurrency. It is free again when all of its clones are dropped.
#[derive(Clone, Debug)]
pub struct Slot {
    pub(super) _permit: Arc<OwnedSemaphorePermit>,
}

/// A type-erased handler, so that the loops are compiled only once.
pub struct Handler(Box<dyn Fn(Delivery, Slot) -> HandlerFuture + Send + Sync>);

impl Handler {
    pub(super) fn new<F>(handler: impl Fn(Delivery) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Self::with_slot(move |delivery, _| handler(delivery))
    }

    /// Creates a handler whose work continues after its future is dropped, for example on a thread. The handler holds
    /// the slot until that work ends.
    pub fn with_slot<F>(handler: impl Fn(Delivery, Slot) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Self(Box::new(move |delivery, slot| Box::pin(handler(delivery, slot))))
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler").finish_non_exhaustive()
    }
}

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
    fn of(delivery: &Delivery) -> Option<Self> {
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
enum HandlerOutcome {
    Handled,
    Failed(String),
    /// It was cancelled because the run ends.
    Interrupted,
}

/// The shared state for handling messages.
pub(super) struct Worker {
    pub(super) control: Arc<Control>,
    pub(super) options: RunOptions,
    pub(super) handler: Handler,
    /// The name of the node, for an engine.
    pub(super) node: Option<String>,
}

impl Worker {
    /// Whether a message is for another node.
    pub(super) fn is_transit(&self, delivery: &Delivery) -> bool {
        let destination = delivery.envelope().destination.as_str();
        self.node.as_deref().is_some_and(|node| !["", node, delivery.mailbox().name()].contains(&destination))
    }

    pub(super) async fn handle(self: Arc<Self>, delivery: Delivery, slot: Slot) {
        let handling = async {
            let outcome = self.run_handler(&delivery, slot.clone()).await;
            self.settle(&delivery, &outcome).await;
        };
        tokio::select! {
            biased;
            () = handling => {}
            () = extend_claim_periodically(&delivery) => {}
        }
    }

    async fn run_handler(self: &Arc<Self>, delivery: &Delivery, slot: Slot) -> HandlerOutcome {
        let RunOptions { handler_timeout, shutdown_timeout, .. } = self.options;
        // Running the handler in its own task turns a panic into an error. The task is aborted when the `JoinSet` is
        // dropped.
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(self).call(delivery.clone(), slot).with_context(delivery.trace_context()));
        let shutdown = async {
            drop(self.control.ending().await);
            sleep(shutdown_timeout).await;
        };
        let reason = tokio::select! {
            biased;
            Some(result) = task.join_next() => match result {
                Ok(Ok(())) => return HandlerOutcome::Handled,
                Ok(Err(error)) => error.to_string(),
                Err(panic) => panic.to_string(),
            },
            () = sleep(handler_timeout) => format!("it took longer than {handler_timeout:?}"),
            () = shutdown => return HandlerOutcome::Interrupted,
        };
        tracing::warn!(id = delivery.message().id, attempt = delivery.delivery_count(), reason, "a handler has failed");
        HandlerOutcome::Failed(truncate_reason(reason))
    }

    async fn call(self: Arc<Self>, delivery: Delivery, slot: Slot) -> Result<(), HandlerError> {
        let Some(notice) = Undeliverable::of(&delivery) else {
            return (self.handler.0)(delivery.with_content().await?, slot).await;
        };
        (self.options.on_undeliverable.0)(notice);
        Ok(())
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
                mailbox.route(vec![delivery.claim()], false).await.map(drop)
            }
            HandlerOutcome::Handled if delivery.is_request() => delivery.reply("").await.map(drop),
            HandlerOutcome::Handled => delivery.ack().await.map(drop),
            // The sender of the request is waiting, and decides whether to try again.
            HandlerOutcome::Failed(reason) if delivery.is_request() => {
                delivery.commit_mail(vec![delivery.reply_mail("")?.with_header(ERROR_HEADER, reason)]).await.map(drop)
            }
            HandlerOutcome::Failed(reason) => {
                let dead_letter = delivery.delivery_count() >= self.options.max_attempts;
                let delay =
                    if dead_letter { Duration::ZERO } else { self.options.delay_after(delivery.delivery_count()) };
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

/// Cuts a reason to the length that the store accepts.
fn truncate_reason(reason: String) -> String {
    reason
        .char_indices()
        .take_while(|(at, character)| at + character.len_utf8() <= limits::ID_BYTES)
        .map(|(_, character)| character)
        .collect()
}
