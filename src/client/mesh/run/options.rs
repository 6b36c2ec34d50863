//! The settings of runners.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use meshstore_api::{Error, Result, limits};

use super::Undeliverable;

/// The cap of the exponential retry delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
const MAX_INITIAL_RETRY_DELAY: Duration = Duration::from_millis(limits::DELAY_MAX_MS);

/// How a runner handles messages.
#[derive(Clone, Debug)]
#[must_use]
pub struct RunOptions {
    pub(super) concurrency: u32,
    pub(super) max_attempts: u32,
    retry_delay: Duration,
    pub(super) handler_timeout: Duration,
    pub(super) shutdown_timeout: Duration,
    pub(super) on_undeliverable: NoticeCallback,
}

#[derive(Clone)]
pub(super) struct NoticeCallback(pub(super) Arc<dyn Fn(Undeliverable) + Send + Sync>);

impl fmt::Debug for NoticeCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NoticeCallback").finish_non_exhaustive()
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
            on_undeliverable: NoticeCallback(Arc::new(warn)),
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
        Self { on_undeliverable: NoticeCallback(Arc::new(callback)), ..self }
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
        Self { run, cache: None, assume_links: true, handle_transit: false }
    }
}

impl EngineOptions {
    /// Keeps the graph and the services in this file, and serves them from it at the next start until the store responds.
    pub fn cache(self, path: impl Into<PathBuf>) -> Self {
        Self { cache: Some(path.into()), ..self }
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
