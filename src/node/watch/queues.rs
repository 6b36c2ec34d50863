//! What the leader's writers and the owner of a queue share: a signal for new entries, the offer of a waiting consumer, and statistics.
//!
//! None of it is needed for safety, which rests on the guards of proposals. It avoids polling, and saves log writes.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::model::Key;
use meshstore_core::{Change, Commit};
use tokio::{
    sync::{Notify, futures::Notified, oneshot},
    time::Instant,
};

use super::lock;

/// How long an idle queue is retained after its last consumer.
const IDLE_RETENTION: Duration = Duration::from_secs(60);
/// With more queues than this, none is remembered without consumers.
const MAX_IDLE_QUEUES: usize = 10_000;
/// The longest expected gap between two calls of a consumer.
const CALL_GAP: Duration = Duration::from_secs(1);
/// How long consumers may take to find a new leader.
const FAILOVER_GRACE: Duration = Duration::from_secs(4);
/// The time constant of rates.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// The queues that have consumers, by name.
#[derive(Default)]
pub struct Queues {
    by_name: Mutex<HashMap<Vec<u8>, Arc<Queue>>>,
    /// When this node last took over from another leader.
    took_over_at: Mutex<Option<Instant>>,
}

/// One queue.
#[derive(Default)]
pub struct Queue {
    changed: Notify,
    called: Notify,
    offer: Mutex<Option<Offer>>,
    activity: Mutex<Activity>,
}

/// A waiting consumer's claim on the next entry, for the writer that takes it.
pub struct Offer {
    /// The payload of the claimed entry.
    pub payload: Bytes,
    /// How long the claim lasts, in milliseconds.
    pub claim_ms: u64,
    /// Gets the key of the record once the outcome of the write is known. It is dropped if that stays unknown.
    pub written: oneshot::Sender<Key>,
}

/// Consumption statistics of a queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// The receive calls in progress.
    pub calls: u64,
    /// Deliveries, including redeliveries.
    pub deliveries: Rate,
    /// Deliveries of entries that were delivered before.
    pub redeliveries: Rate,
    /// Acknowledged entries.
    pub acknowledgements: Rate,
    /// The sum of the times from the arrival of an entry to its first delivery, in milliseconds.
    pub waited_ms: u64,
    /// When it was last changed.
    updated_at: Option<Instant>,
}

/// A count of events, and their exponential moving average per second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rate {
    /// The events so far.
    pub total: u64,
    per_second: f64,
    at: Option<Instant>,
}

impl Rate {
    /// Counts events that have just happened.
    pub fn add(&mut self, events: usize) {
        if events > 0 {
            let per_second = self.per_second() + events as f64 / RATE_WINDOW.as_secs_f64();
            *self = Self { total: self.total + events as u64, per_second, at: Some(Instant::now()) };
        }
    }

    /// The current rate.
    pub fn per_second(self) -> f64 {
        self.at.map_or(0.0, |at| self.per_second * (-at.elapsed().div_duration_f64(RATE_WINDOW)).exp())
    }
}

impl Queue {
    /// The statistics, for updating.
    pub fn activity(&self) -> MutexGuard<'_, Activity> {
        let mut activity = lock(&self.activity);
        activity.updated_at = Some(Instant::now());
        activity
    }

    /// Wakes its owner.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Waits until there may be something to take.
    pub async fn woken(&self) {
        self.changed.notified().await;
    }

    /// Replaces the offer, and returns the previous one unless a writer has taken it.
    pub fn replace_offer(&self, offer: Option<Offer>) -> Option<Offer> {
        std::mem::replace(&mut lock(&self.offer), offer)
    }

    /// Sets the number of receive calls in progress.
    pub fn set_calls(&self, calls: u64) {
        if lock(&self.activity).calls != calls {
            self.activity().calls = calls;
            self.called.notify_waiters();
        }
    }

    /// Whether a receive call is in progress.
    pub fn has_calls(&self) -> bool {
        lock(&self.activity).calls > 0
    }

    /// Completes when the number of calls changes after this function was called.
    pub fn next_call(&self) -> Notified<'_> {
        self.called.notified()
    }

    fn is_recent(&self) -> bool {
        lock(&self.activity).updated_at.is_some_and(|at| at.elapsed() < IDLE_RETENTION)
    }
}

impl Queues {
    /// The queue with this name. It is signalled for as long as the result is kept.
    pub fn open(&self, name: &[u8]) -> Arc<Queue> {
        Arc::clone(lock(&self.by_name).entry(name.to_vec()).or_default())
    }

    /// Until when a queue may have a consumer that is about to call.
    pub fn expects_consumer_until(&self, queue: &Queue) -> Option<Instant> {
        let after_last_call = lock(&queue.activity).updated_at.map(|at| at + CALL_GAP);
        after_last_call.max(lock(&self.took_over_at).map(|at| at + FAILOVER_GRACE))
    }

    /// Whether a queue has had a receive call lately.
    pub fn has_had_consumer(&self, name: &[u8]) -> bool {
        lock(&self.by_name).get(name).is_some_and(|queue| queue.is_recent())
    }

    /// Notes that this node has become the leader.
    pub(crate) fn take_over(&self) {
        *lock(&self.took_over_at) = Some(Instant::now());
    }

    /// The statistics of the queues whose names have a prefix, in order of their names.
    pub fn activity(&self, prefix: &[u8]) -> impl Iterator<Item = (Vec<u8>, Activity)> + use<> {
        let mut queues: Vec<_> = lock(&self.by_name)
            .iter()
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(name, queue)| (name.clone(), *lock(&queue.activity)))
            .collect();
        queues.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        queues.into_iter()
    }

    /// Takes the offer of a queue, if it has one.
    pub fn take_offer(&self, name: &[u8]) -> Option<Offer> {
        lock(&self.by_name).get(name)?.replace_offer(None)
    }

    /// Wakes the owner of a queue, if it has one.
    pub fn wake(&self, name: &[u8]) {
        if let Some(queue) = lock(&self.by_name).get(name) {
            queue.wake();
        }
    }

    /// Wakes the owner of each queue to which commits have added a record.
    pub(super) fn committed(&self, commits: &[Commit]) {
        let mut previous_key = None;
        for change in commits.iter().flat_map(|commit| &commit.changes) {
            let Change::Record { new: Some(record), .. } = change else { continue };
            for entry in record.entries.iter().filter(|entry| entry.is_queued()) {
                // Single messages to one queue have equal keys.
                if previous_key.replace(&entry.key) != Some(&entry.key)
                    && let Some(name) = entry.queue()
                {
                    self.wake(&name);
                }
            }
        }
    }

    /// Wakes all owners.
    pub(super) fn wake_all(&self) {
        lock(&self.by_name).values().for_each(|queue| queue.wake());
    }

    /// Forgets the queues that have had no consumer for a while.
    pub(crate) fn drop_unused(&self) {
        let mut by_name = lock(&self.by_name);
        let keeps_idle = by_name.len() <= MAX_IDLE_QUEUES;
        by_name.retain(|_, queue| Arc::strong_count(queue) > 1 || (keeps_idle && queue.is_recent()));
    }
}
