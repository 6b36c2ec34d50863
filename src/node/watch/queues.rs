//! What the leader's writers and the owner of a queue share: a signal for new entries, the offer of a waiting consumer, and statistics.
//!
//! None of it is needed for safety, which rests on the guards of proposals. It avoids polling, and saves log writes.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{Key, keyspace::INDEX_MESSAGE_CLAIMED},
};
use meshstore_core::{Change, Commit};
use tokio::{
    sync::{Notify, futures::Notified, oneshot},
    time::Instant,
};

use super::lock;
use crate::Node;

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
/// The rate to which that of a single event falls within a minute.
const MIN_RATE: f64 = 0.000_25;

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
    /// The queues whose owners take entries from this one, too. The one whose offer was taken last is at the back.
    listeners: Mutex<VecDeque<Arc<Self>>>,
}

/// Keeps the owner of one queue informed of another, until it is dropped.
pub struct Listener {
    source: Arc<Queue>,
    listener: Arc<Queue>,
}

/// Decides whether an offer holds for a record, given the name of its queue, its key and its value.
pub type Acceptance = Arc<dyn Fn(&Node, &str, &Key, &Bytes) -> Result<bool> + Send + Sync>;

/// A waiting consumer's claim on the next entry, for the writer that takes it.
pub struct Offer {
    /// The payload of the claimed entry.
    pub payload: Bytes,
    /// How long the claim lasts, in milliseconds.
    pub claim_ms: u64,
    /// Gets the key of the record once the outcome of the write is known. It is dropped if that stays unknown.
    pub written: oneshot::Sender<Key>,
    /// Set if it also holds for the queues to which its owner [listens](Queue::listen).
    pub takes_from_others: Option<Acceptance>,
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
    pub waited_ms: Rate,
    /// Requests that have an outcome.
    pub requests: Rate,
    /// Those of them that have failed or timed out.
    pub failed_requests: Rate,
    /// The sum of their durations, in milliseconds.
    pub request_ms: Rate,
    /// When the engine of its node last asked for entries.
    demanded_at: Option<Instant>,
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

    /// The current mean of a sum, for each of these events per second; `None` if there were none lately.
    pub fn mean_per(self, events_per_second: f64) -> Option<f64> {
        (events_per_second > MIN_RATE).then(|| self.per_second() / events_per_second)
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

    /// Wakes its owner, and those that listen to it.
    pub fn wake(&self) {
        self.changed.notify_one();
        lock(&self.listeners).iter().for_each(|listener| listener.changed.notify_one());
    }

    /// Lets the owner of another queue take entries from this one.
    pub fn listen(self: &Arc<Self>, listener: &Arc<Self>) -> Listener {
        lock(&self.listeners).push_back(Arc::clone(listener));
        Listener { source: Arc::clone(self), listener: Arc::clone(listener) }
    }

    /// Notes that the engine of its node is asking for entries.
    pub fn note_demand(&self) {
        self.activity().demanded_at = Some(Instant::now());
    }

    /// Takes the offer of the first listener that accepts a record. Listeners take turns.
    fn take_listeners_offer(&self, accepts: impl Fn(&Acceptance) -> bool) -> Option<Offer> {
        let listeners = lock(&self.listeners).clone();
        for (position, listener) in listeners.iter().enumerate() {
            let acceptance = lock(&listener.offer).as_ref().and_then(|offer| offer.takes_from_others.clone());
            if acceptance.is_some_and(|acceptance| accepts(&acceptance))
                && let Some(offer) = lock(&listener.offer).take_if(|offer| offer.takes_from_others.is_some())
            {
                let mut listeners = lock(&self.listeners);
                let passed = (position + 1).min(listeners.len());
                listeners.rotate_left(passed);
                listener.changed.notify_one();
                return Some(offer);
            }
        }
        None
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

impl Drop for Listener {
    fn drop(&mut self) {
        let mut listeners = lock(&self.source.listeners);
        if let Some(position) = listeners.iter().position(|listener| Arc::ptr_eq(listener, &self.listener)) {
            listeners.remove(position);
        }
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

    /// How long ago the engine of a queue's node last asked for entries, if it has lately.
    pub fn silence(&self, name: &[u8]) -> Option<Duration> {
        let demanded_at = lock(&self.get(name)?.activity).demanded_at;
        demanded_at.map(|at| at.elapsed())
    }

    fn get(&self, name: &[u8]) -> Option<Arc<Queue>> {
        lock(&self.by_name).get(name).cloned()
    }

    /// Takes the offer of a queue for a record, or else that of a listener, if there is one.
    pub fn take_offer(&self, node: &Node, name: &[u8], key: &Key, value: &Bytes) -> Option<Offer> {
        let queue = self.get(name)?;
        let accepts = |accepts: &Acceptance| accepts(node, &String::from_utf8_lossy(name), key, value) == Ok(true);
        queue.replace_offer(None).or_else(|| queue.take_listeners_offer(accepts))
    }

    /// Wakes the owners that take entries from a queue.
    pub fn wake(&self, name: &[u8]) {
        if let Some(queue) = self.get(name) {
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
                    && let Some(queue) = entry.queue().and_then(|name| self.get(&name))
                {
                    // An entry that arrives claimed is nothing for the listeners.
                    if entry.scope == INDEX_MESSAGE_CLAIMED { queue.changed.notify_one() } else { queue.wake() }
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
