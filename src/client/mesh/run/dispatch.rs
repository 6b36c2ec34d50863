//! Claims as many messages as there are free handlers, and starts their handling.
//!
//! Nothing is prefetched, so a message never waits behind a slow handler while another consumer is idle.

use std::{iter, sync::Arc, time::Duration};

use meshstore_api::{Error, Result};
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};
use tracing::instrument::WithSubscriber;

use super::{
    control::{Activity, is_ownership_lost, is_transient},
    handling::{Slot, Worker},
};
use crate::{Delivery, Mailbox, mailbox::MAX_POLL_WAIT};

/// How often mail for other nodes is forwarded while all handlers are busy. The interval doubles whenever there is
/// nothing to forward.
const MIN_TRANSIT_INTERVAL: Duration = Duration::from_millis(100);
const MAX_TRANSIT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping run waits for each of its final calls.
pub(super) const FINAL_CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Dispatcher {
    worker: Arc<Worker>,
    /// Whether mail for other nodes bypasses the handler.
    forwards_transit: bool,
    /// Handlers outlive the presence under which they began.
    handlers: JoinSet<()>,
    /// A permit for each free [`Slot`].
    slots: Arc<Semaphore>,
    transit_interval: Duration,
}

impl Dispatcher {
    pub(super) fn new(worker: Worker, forwards_transit: bool) -> Self {
        let slots = Arc::new(Semaphore::new(worker.options.concurrency as usize));
        Self {
            worker: Arc::new(worker),
            forwards_transit,
            handlers: JoinSet::new(),
            slots,
            transit_interval: MIN_TRANSIT_INTERVAL,
        }
    }

    /// Consumes a mailbox until its fence or lease has ended, and returns that error. Cancel-safe.
    pub(super) async fn consume(&mut self, mailbox: &Mailbox) -> Error {
        // At first, and after an error, a call that does not wait confirms at once that the store is reachable.
        let mut wait = Duration::ZERO;
        loop {
            match self.step(mailbox, wait).await {
                Ok(()) => wait = MAX_POLL_WAIT,
                Err(error) if is_ownership_lost(&error) => return error,
                Err(error) => {
                    wait = Duration::ZERO;
                    self.worker.control.fail(Activity::Receiving, error).await;
                }
            }
        }
    }

    async fn step(&mut self, mailbox: &Mailbox, wait: Duration) -> Result<()> {
        let Self { worker, forwards_transit, handlers, slots, transit_interval } = self;
        while handlers.try_join_next().is_some() {}
        let free = u32::try_from(slots.available_permits()).unwrap_or(u32::MAX);
        if free == 0 {
            if timeout(*transit_interval, slots.acquire()).await.is_err() && *forwards_transit {
                *transit_interval = match mailbox.route(Vec::new(), true).await? {
                    true => MIN_TRANSIT_INTERVAL,
                    false => (*transit_interval * 2).min(MAX_TRANSIT_INTERVAL),
                };
                worker.control.succeed(Activity::Receiving);
            }
            return Ok(());
        }
        let deliveries = worker.control.monitor(Activity::Receiving, wait, mailbox.claim(free, wait)).await?;
        let (transit, local): (Vec<_>, _) =
            deliveries.into_iter().partition(|next| *forwards_transit && worker.is_transit(next));
        let permits = iter::from_fn(|| Arc::clone(slots).try_acquire_owned().ok());
        for (delivery, permit) in local.into_iter().zip(permits) {
            let slot = Slot { _permit: Arc::new(permit) };
            handlers.spawn(Arc::clone(worker).handle(delivery, slot).with_current_subscriber());
        }
        worker.control.succeed(Activity::Receiving);
        let claims: Vec<_> = transit.iter().map(Delivery::claim).collect();
        while !claims.is_empty()
            && let Err(error) = mailbox.route(claims.clone(), true).await
        {
            // If the disk is full, give up and let the claims expire, so that later messages can be processed in the
            // meantime.
            if !is_transient(&error) || error.is_full() {
                return Err(error);
            }
            worker.control.pause().await;
        }
        Ok(())
    }

    /// Waits for the handlers of a stopping run.
    pub(super) async fn finish(mut self) {
        let limit = self.worker.options.shutdown_timeout.saturating_add(FINAL_CALL_TIMEOUT);
        if timeout(limit, async { while self.handlers.join_next().await.is_some() {} }).await.is_err() {
            tracing::warn!("the store does not respond, so the last messages will be delivered again");
        }
    }
}
