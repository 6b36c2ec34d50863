//! The settings of runners.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result, limits};

use super::{RefusedMail, Undeliverable};

/// The cap of the exponential retry delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
const MAX_INITIAL_RETRY_DELAY: Duration = Duration::from_millis(limits::DELAY_MAX_MS);
const DEFAULT_OUTBOX_LIMIT_BYTES: u64 = 256 << 20;

/// How a runner handles messages.
#[derive(Clone, Debug)]
#[must_use]
pub struct RunOptions {
    pub(super) concurrency: u32,
    pub(super) max_attempts: u32,
    retry_delay: Duration,
    pub(super) handler_timeout: Duration,
    pub(super) shutdown_timeout: Duration,
    pub(super) on_undeliverable: Callback<dyn Fn(Undeliverable) + Send + Sync>,
}

/// A function of the program.
pub(super) struct Callback<F: ?Sized>(pub(super) Arc<F>);

pub(super) type RefusalCallback = Callback<dyn Fn(RefusedMail) -> BoxFuture<'static, ()> + Send + Sync>;

impl<F: ?Sized> Clone for Callback<F> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<F: ?Sized> fmt::Debug for Callback<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callback").finish_non_exhaustive()
    }
}

impl Default for RunOptions {
    fn default() -> Self {
        let warn = |Undeliverable { message_id, destination, reason, .. }| {
            tracing::warn!(message_id, destination, reason, "a message was not delivered");
        };
        Self {
            concurrency: 1,
            max_attempts: 5,
            retry_delay: Duration::from_secs(1),
            handler_timeout: Duration::from_secs(600),
            shutdown_timeout: Duration::from_secs(10),
            on_undeliverable: Callback(Arc::new(warn)),
        }
    }
}

impl RunOptions {
    /// How many messages are handled at once, from 1 to 1,000. Default: 1.
    pub fn concurrency(self, concurrency: u32) -> Self {
        Self { concurrency, ..self }
    }

    /// A message becomes a dead letter if the handler fails on this [attempt](crate::Delivery::attempt) or a later one. Default: 5.
    pub fn max_attempts(self, max_attempts: u32) -> Self {
        Self { max_attempts, ..self }
    }

    /// The delay before the first retry. It doubles with each further retry, up to a minute. Default: 1 second.
    pub fn retry_delay(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// A handler that takes longer is cancelled, and counts as failed. Until then its claim is extended. Default: 10
    /// minutes.
    pub fn handler_timeout(self, handler_timeout: Duration) -> Self {
        Self { handler_timeout, ..self }
    }

    /// How long a stopping runner waits for its handlers. It then cancels them, and releases their messages. Default:
    /// 10 seconds.
    pub fn shutdown_timeout(self, shutdown_timeout: Duration) -> Self {
        Self { shutdown_timeout, ..self }
    }

    /// Sets the callback for notices that routed mail from this mailbox was undeliverable. Such notices bypass the
    /// handler. Default: log a warning.
    pub fn on_undeliverable(self, callback: impl Fn(Undeliverable) + Send + Sync + 'static) -> Self {
        Self { on_undeliverable: Callback(Arc::new(callback)), ..self }
    }

    /// Errors: `InvalidArgument`.
    pub(super) fn check(&self) -> Result<()> {
        if !(1..=limits::MAILBOX_BATCH).contains(&(self.concurrency as usize)) {
            let rule = format!("must be from 1 to {}", limits::MAILBOX_BATCH);
            return Err(Error::invalid("concurrency", self.concurrency.to_string(), rule));
        }
        if self.max_attempts == 0 {
            return Err(Error::invalid("max_attempts", "0", "must be at least 1"));
        }
        if self.handler_timeout.is_zero() {
            return Err(Error::invalid("handler_timeout", "0", "must be positive"));
        }
        if self.retry_delay > MAX_INITIAL_RETRY_DELAY {
            return Err(Error::invalid("retry_delay", format!("{:?}", self.retry_delay), "must be at most 30 days"));
        }
        Ok(())
    }

    /// The delay after the handler has failed on this attempt.
    pub(super) fn delay_after(&self, attempt: u32) -> Duration {
        let doubled = self.retry_delay.saturating_mul(2u32.saturating_pow(attempt.saturating_sub(1)));
        doubled.min(MAX_RETRY_DELAY).max(self.retry_delay)
    }
}

/// How an engine runs.
#[derive(Clone, Debug)]
#[must_use]
pub struct EngineOptions {
    pub(super) run: RunOptions,
    pub(super) cache: Option<PathBuf>,
    pub(super) outbox: Option<PathBuf>,
    pub(super) outbox_limit_bytes: u64,
    pub(super) on_refused: RefusalCallback,
    pub(super) on_restored: Callback<dyn Fn() + Send + Sync>,
    pub(super) assume_links: bool,
    pub(super) handle_transit: bool,
}

impl Default for EngineOptions {
    fn default() -> Self {
        RunOptions::default().into()
    }
}

impl From<RunOptions> for EngineOptions {
    fn from(run: RunOptions) -> Self {
        let log_refusal = |RefusedMail { mail, reason, .. }| -> BoxFuture<'static, ()> {
            tracing::error!(message_id = mail.map(|mail| mail.message.id), reason, "the outbox has dropped a message");
            Box::pin(async {})
        };
        let log_restore = || tracing::warn!("the store was restored from a backup, so recent writes may be lost");
        Self {
            run,
            cache: None,
            outbox: None,
            outbox_limit_bytes: DEFAULT_OUTBOX_LIMIT_BYTES,
            on_refused: Callback(Arc::new(log_refusal)),
            on_restored: Callback(Arc::new(log_restore)),
            assume_links: true,
            handle_transit: false,
        }
    }
}

impl EngineOptions {
    /// Keeps the graph and the services in this file, and serves them from it at the next start until the store responds.
    pub fn cache(self, path: impl Into<PathBuf>) -> Self {
        Self { cache: Some(path.into()), ..self }
    }

    /// Keeps an outbox in this directory, which is created if needed. The runner's `send`, `route` and `publish` then return once the
    /// message is synced there, and the store gets each message exactly once and in order, whenever it can be reached.
    pub fn outbox(self, directory: impl Into<PathBuf>) -> Self {
        Self { outbox: Some(directory.into()), ..self }
    }

    /// The outbox refuses a message with which those that wait would exceed this size. Default: 256 MiB.
    pub fn outbox_limit(self, bytes: u64) -> Self {
        Self { outbox_limit_bytes: bytes, ..self }
    }

    /// Sets the callback for messages that the outbox has accepted, but that the store refuses for good, that expire in it, or that
    /// are damaged. A message is deleted when the callback returns, so a crash may repeat the call. It must not block. Default: log an
    /// error.
    pub fn on_refused(self, callback: impl Fn(RefusedMail) + Send + Sync + 'static) -> Self {
        self.on_refused_async(move |refused| {
            callback(refused);
            Box::pin(async {})
        })
    }

    /// Like [`on_refused`](Self::on_refused), but the message is deleted when the future has finished.
    #[doc(hidden)] // For the Python package.
    pub fn on_refused_async(
        self,
        callback: impl Fn(RefusedMail) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        Self { on_refused: Callback(Arc::new(callback)), ..self }
    }

    /// Sets the callback for when the engine finds that the store was restored from a backup or recovered, so that recent writes may be
    /// lost. With a cache file or an outbox, it also notices a restore from while it was not running. Default: log a warning.
    pub fn on_restored(self, callback: impl Fn() + Send + Sync + 'static) -> Self {
        Self { on_restored: Callback(Arc::new(callback)), ..self }
    }

    /// Whether the links to all neighbours count as up until the engine reports otherwise. Default: true.
    pub fn assume_links(self, assume_links: bool) -> Self {
        Self { assume_links, ..self }
    }

    /// Whether the handler also gets the mail for other nodes. Mail that it does not settle is then forwarded. Default: false.
    pub fn handle_transit(self, handle_transit: bool) -> Self {
        Self { handle_transit, ..self }
    }
}
