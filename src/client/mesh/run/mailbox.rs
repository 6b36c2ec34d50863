//! Runs a message handler on one mailbox. Unlike an engine's runner, it does not join a mesh.

use std::sync::Arc;

use meshstore_api::Result;
use tokio::sync::watch;

use super::{
    HandlerError, RunOptions, RunStatus, StopReason,
    control::{Activity, Control},
    dispatch::Dispatcher,
    job::{AsyncHandler, Handler},
    worker::Worker,
};
use crate::{Delivery, Mailbox};

impl Mailbox {
    /// A runner, which hands the messages of this mailbox to a handler.
    ///
    /// Errors: `InvalidArgument`.
    pub fn runner(&self, options: RunOptions) -> Result<MailboxRunner> {
        options.check()?;
        Ok(MailboxRunner { control: Arc::new(Control::new(self.client.clone())), mailbox: self.clone(), options })
    }
}

/// Hands the messages of a mailbox to a handler; see [`Mailbox::runner`]. Clones control the same run.
#[derive(Clone, Debug)]
pub struct MailboxRunner {
    control: Arc<Control>,
    mailbox: Mailbox,
    options: RunOptions,
}

impl MailboxRunner {
    /// Runs until it is [stopped](Self::stop), through any outage. A message is acknowledged when its handler returns
    /// `Ok`. If the handler fails or panics, the message is retried, and finally becomes a dead letter. If it fails because of a
    /// conflict, it is repeated at once, which is no new attempt.
    ///
    /// Errors: `InvalidArgument`, `Unauthenticated` or `PermissionDenied` at the start; `Fenced` or `NotFound` if the
    /// mailbox's fencing token is stale or its lease has ended; `Refused` if this runner was started before.
    pub async fn run<F>(&self, handler: impl Fn(Delivery) -> F + Send + Sync + 'static) -> Result<StopReason>
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Box::pin(self.run_with(Arc::new(AsyncHandler(handler)))).await
    }

    /// Like [`run`](Self::run), but takes a type-erased handler.
    #[doc(hidden)] // For the Python package.
    pub async fn run_with(&self, handler: Arc<dyn Handler>) -> Result<StopReason> {
        let Self { control, mailbox, options } = self;
        let _running = control.begin(&[Activity::Receiving])?;
        let mut dispatcher = Dispatcher::new(Worker::new(Arc::clone(control), options.clone(), handler));
        tokio::select! {
            biased;
            _ = control.ending() => {}
            loss = dispatcher.consume(mailbox) => control.end(Err(loss)),
        }
        dispatcher.finish().await;
        control.ending().await
    }

    /// Makes [`run`](Self::run) take no more messages, wait for its handlers, and return.
    pub fn stop(&self) {
        self.control.end(Ok(StopReason::Stopped));
    }

    /// The current status.
    pub fn status(&self) -> RunStatus {
        self.watch_status().borrow().clone()
    }

    /// A channel with each change of the status.
    pub fn watch_status(&self) -> watch::Receiver<RunStatus> {
        self.control.status()
    }

    /// Waits until the runner is connected.
    ///
    /// Errors: the error that ended the run; `Refused` if it ended without an error.
    pub async fn ready(&self) -> Result<()> {
        self.control.unless_ending(self.control.connected()).await
    }
}
