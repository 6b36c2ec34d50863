//! Receives messages for the free handlers through a prefetching [`Consumer`], and starts their jobs.
//!
//! A handler that has finished takes the next prefetched message itself. So the dispatcher works once for each batch, not for each
//! message.

use std::{convert::Infallible, sync::Arc, time::Duration};

use meshstore_api::{Error, Result};
use tokio::{
    sync::Semaphore,
    task::AbortHandle,
    time::{Instant, sleep, timeout},
};

use super::{
    RunOptions,
    control::{Activity, is_ownership_lost, is_transient},
    job::Job,
    worker::Worker,
};
use crate::{
    Delivery, Mailbox,
    mailbox::{Consumer, Demand, MAX_POLL_WAIT},
};

/// The most messages in a batch, unless more handlers are free.
const PREFETCH: u32 = 256;
/// How often mail for other nodes is forwarded while all handlers are busy. The interval doubles whenever there is
/// nothing to forward.
const MIN_TRANSIT_INTERVAL: Duration = Duration::from_millis(100);
const MAX_TRANSIT_INTERVAL: Duration = Duration::from_secs(1);
/// After this long with all handlers busy, a runner tells the store that it is still there.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(400);
/// How long a stopping run waits for each of its final calls.
pub(super) const FINAL_CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Dispatcher {
    worker: Arc<Worker>,
    supervisor: AbortHandle,
    /// The consumer of the latest presence. Jobs outlive the presence under which they began.
    consumer: Option<Arc<Consumer>>,
    /// A permit for each handler that is free.
    slots: Arc<Semaphore>,
    transit_interval: Duration,
    /// When the store said that the next message must be handled with no other, if its latest response did.
    exclusive_since: Option<Instant>,
}

impl Dispatcher {
    pub(super) fn new(worker: Worker) -> Self {
        let worker = Arc::new(worker);
        Self {
            supervisor: tokio::spawn(Arc::clone(&worker).supervise_slow_jobs()).abort_handle(),
            slots: Arc::new(Semaphore::new(worker.options.concurrency as usize)),
            worker,
            consumer: None,
            transit_interval: MIN_TRANSIT_INTERVAL,
            exclusive_since: None,
        }
    }

    /// Consumes a mailbox until its fence or lease has ended, and returns that error. Cancel-safe.
    pub(super) async fn consume(&mut self, mailbox: &Mailbox) -> Error {
        let consumer = Arc::new(Consumer::for_runner(mailbox.clone(), PREFETCH));
        self.consumer = Some(Arc::clone(&consumer));
        // At first, and after an error, a call that does not wait confirms at once that the store is reachable.
        let mut wait = Duration::ZERO;
        loop {
            match self.step(mailbox, &consumer, wait).await {
                Ok(()) => wait = MAX_POLL_WAIT,
                Err(error) if is_ownership_lost(&error) => return error,
                Err(error) => {
                    wait = Duration::ZERO;
                    self.worker.control.fail(Activity::Receiving, error).await;
                }
            }
        }
    }

    async fn step(&mut self, mailbox: &Mailbox, consumer: &Arc<Consumer>, wait: Duration) -> Result<()> {
        let free = u32::try_from(self.slots.available_permits()).unwrap_or(u32::MAX);
        if free == 0 {
            return self.wait_for_slots(mailbox, 1).await;
        }
        let RunOptions { concurrency, handler_timeout, .. } = self.worker.options;
        let is_busy = free < concurrency;
        // A handler that outlives its timeout may never end.
        let patience = self.exclusive_since.and_then(|since| handler_timeout.checked_sub(since.elapsed()));
        if let Some(patience) = patience.filter(|patience| is_busy && !patience.is_zero()) {
            return timeout(patience, self.wait_for_slots(mailbox, concurrency)).await.unwrap_or(Ok(()));
        }
        let worker = &self.worker;
        let is_busy = is_busy && self.exclusive_since.is_none();
        let demand = Demand { messages: free, wait, unfinished: worker.end_batch(), is_busy };
        let is_exclusive = worker.control.monitor(Activity::Receiving, wait, consumer.fill(demand)).await?;
        self.exclusive_since = is_exclusive.then(Instant::now);
        let transit = consumer.take_all(|delivery| worker.bypasses_handler(delivery));
        while let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned()
            && let Some(delivery) = consumer.try_next()
        {
            Job::start(worker, consumer, delivery, slot);
        }
        worker.control.succeed(Activity::Receiving);
        let claims: Vec<_> = transit.iter().map(Delivery::claim).collect();
        while !claims.is_empty()
            && let Err(error) = mailbox.forward_transit(claims.clone(), true).await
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

    /// Waits for a while until `count` handlers are free. Meanwhile mail for other nodes must move on, and requests must find the runner.
    async fn wait_for_slots(&mut self, mailbox: &Mailbox, count: u32) -> Result<()> {
        if !self.worker.forwards_transit {
            return tokio::select! {
                _ = self.slots.acquire_many(count) => Ok(()),
                Err(error) = announce(mailbox) => Err(error),
            };
        }
        if timeout(self.transit_interval, self.slots.acquire_many(count)).await.is_err() {
            self.transit_interval = match mailbox.forward_transit(Vec::new(), true).await? {
                true => MIN_TRANSIT_INTERVAL,
                false => (self.transit_interval * 2).min(MAX_TRANSIT_INTERVAL),
            };
            self.worker.control.succeed(Activity::Receiving);
        }
        Ok(())
    }

    /// Releases the prefetched messages of a stopping run, waits for its handlers, and sends their acknowledgements.
    pub(super) async fn finish(self) {
        let close = async || {
            let Some(consumer) = &self.consumer else { return true };
            matches!(timeout(FINAL_CALL_TIMEOUT, consumer.close()).await, Ok(Ok(())))
        };
        let limit = self.worker.options.shutdown_timeout.saturating_add(FINAL_CALL_TIMEOUT);
        let (_, finished) = tokio::join!(close(), timeout(limit, self.worker.finish_jobs()));
        if finished.is_err() || !close().await {
            tracing::warn!("the store has not confirmed the last messages, so they will be delivered again");
        }
    }
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        self.supervisor.abort();
        self.worker.abandon_jobs();
    }
}

/// Keeps a call open that receives nothing.
async fn announce(mailbox: &Mailbox) -> Result<Infallible> {
    loop {
        sleep(ANNOUNCE_AFTER).await;
        mailbox.stand_by().await?;
    }
}
