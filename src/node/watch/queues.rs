//! The state that the consumers of a queue share on the leader: a signal for new entries, which entries each is about
//! to take, and statistics.
//!
//! None of it is needed for safety, which rests on the guards of their proposals. It avoids polling, and races for the
//! same entry that all but one consumer would lose.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use meshstore_api::model::Key;
use meshstore_core::{Change, Commit};
use tokio::{sync::Notify, time::Instant};

use super::lock;

/// How long a survey (a scan of a queue's claims) stays valid.
const SURVEY_LIFETIME: Duration = Duration::from_millis(500);
/// How long an idle queue is retained after its last consumer.
const IDLE_RETENTION: Duration = Duration::from_secs(60);
/// With more queues than this, none is remembered without consumers.
const MAX_IDLE_QUEUES: usize = 10_000;
/// Maximum number of cancelled calls that a queue remembers.
const MAX_CANCELLED: usize = 1_024;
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
    signal: Notify,
    consumers: Mutex<Consumers>,
}

/// What the leader remembers of the consumers of a queue.
#[derive(Default)]
pub struct Consumers {
    /// The records whose state a proposal in flight will change.
    pub reserved: HashSet<Key>,
    /// The ids of the calls that may hold claims: those found by the last survey, and those added since.
    pub request_ids: HashSet<u64>,
    /// The leases that may hold claims: those found by the last survey, and those added since.
    pub leases: HashSet<u64>,
    /// The calls whose claim is being proposed.
    pub claiming: HashSet<u64>,
    last_survey: Option<Survey>,
    /// The latest calls whose callers have stopped waiting.
    cancelled: VecDeque<u64>,
    /// Whether the next claim begins with the delayed entries.
    is_turn_of_delayed: bool,
    activity: Activity,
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

struct Survey {
    term: u64,
    at: Instant,
}

impl Consumers {
    /// Notes that a call may have claims.
    pub fn add_holder(&mut self, request_id: u64, lease: u64) {
        self.request_ids.insert(request_id);
        self.leases.insert(lease);
    }

    /// Whether the claims must be surveyed, because they have not been for a while, or not in this term.
    pub fn needs_survey(&self, term: u64) -> bool {
        self.last_survey.as_ref().is_none_or(|last| last.term != term || last.at.elapsed() >= SURVEY_LIFETIME)
    }

    /// Notes that nobody waits for the response to a call any more.
    pub fn cancel(&mut self, request_id: u64) {
        if self.cancelled.len() == MAX_CANCELLED {
            self.cancelled.pop_front();
        }
        self.cancelled.push_back(request_id);
        self.activity.updated_at = Some(Instant::now());
    }

    /// Whether a call was cancelled.
    pub fn is_cancelled(&self, request_id: u64) -> bool {
        self.cancelled.contains(&request_id)
    }

    /// Whether the next claim begins with the delayed entries. The other lane is next after each [`end_turn`](Self::end_turn).
    pub fn is_turn_of_delayed(&self) -> bool {
        self.is_turn_of_delayed
    }

    /// Notes that a call has taken entries.
    pub fn end_turn(&mut self) {
        self.is_turn_of_delayed = !self.is_turn_of_delayed;
    }

    /// The statistics, for updating.
    pub fn activity(&mut self) -> &mut Activity {
        self.activity.updated_at = Some(Instant::now());
        &mut self.activity
    }

    /// Notes that the claims were surveyed now.
    pub fn set_surveyed(&mut self, term: u64) {
        self.last_survey = Some(Survey { term, at: Instant::now() });
    }
}

impl Queue {
    /// Locks what is known of its consumers.
    pub fn consumers(&self) -> MutexGuard<'_, Consumers> {
        lock(&self.consumers)
    }

    /// Wakes one waiting consumer, or else the next that waits. The woken consumer wakes another if it leaves entries
    /// in the queue.
    pub fn wake_one(&self) {
        self.signal.notify_one();
    }

    /// Whether a receive call is in progress.
    pub fn has_calls(&self) -> bool {
        self.consumers().activity.calls > 0
    }

    /// Waits until there may be something to take.
    pub async fn woken(&self) {
        self.signal.notified().await;
    }
}

impl Queues {
    /// The queue with this name. It is signalled for as long as the result is kept.
    pub fn open(&self, name: &[u8]) -> Arc<Queue> {
        Arc::clone(lock(&self.by_name).entry(name.to_vec()).or_default())
    }

    /// Whether a queue may have a consumer that is about to call.
    pub fn expects_consumer(&self, queue: &Queue) -> bool {
        let was_active = queue.consumers().activity.updated_at.is_some_and(|at| at.elapsed() < CALL_GAP);
        was_active || lock(&self.took_over_at).is_some_and(|at| at.elapsed() < FAILOVER_GRACE)
    }

    /// Whether a queue has had a receive call lately.
    pub fn has_had_consumer(&self, name: &[u8]) -> bool {
        let queue = lock(&self.by_name).get(name).cloned();
        queue.is_some_and(|queue| queue.consumers().activity.updated_at.is_some_and(|at| at.elapsed() < IDLE_RETENTION))
    }

    /// Notes that this node has become the leader.
    pub(crate) fn take_over(&self) {
        *lock(&self.took_over_at) = Some(Instant::now());
    }

    /// The statistics of the queues whose names have a prefix, in order of their names.
    pub fn activity(&self, prefix: &[u8]) -> impl Iterator<Item = (Vec<u8>, Activity)> + use<> {
        // Copied first: a consumer may hold the lock of its queue for a while, and apply must not wait for that.
        let mut queues: Vec<_> = lock(&self.by_name)
            .iter()
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(name, queue)| (name.clone(), Arc::clone(queue)))
            .collect();
        queues.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        queues.into_iter().map(|(name, queue)| (name, queue.consumers().activity))
    }

    /// Wakes a consumer of a queue, if it has any.
    pub fn wake_one(&self, name: &[u8]) {
        if let Some(queue) = lock(&self.by_name).get(name) {
            queue.wake_one();
        }
    }

    /// Wakes a consumer of each queue to which commits have added a record.
    pub(super) fn committed(&self, commits: &[Commit]) {
        let mut previous_key = None;
        for change in commits.iter().flat_map(|commit| &commit.changes) {
            let Change::Record { new: Some(record), .. } = change else { continue };
            for entry in record.entries.iter().filter(|entry| entry.is_queued()) {
                // Single messages to one queue have equal keys. One consumer can take them all, or else wakes the next.
                if previous_key.replace(&entry.key) != Some(&entry.key)
                    && let Some(name) = entry.queue()
                {
                    self.wake_one(&name);
                }
            }
        }
    }

    /// Wakes all waiting consumers.
    pub(super) fn wake_all(&self) {
        for queue in lock(&self.by_name).values() {
            queue.signal.notify_waiters();
        }
    }

    /// Forgets the queues that have had no consumer for a while.
    pub(crate) fn drop_unused(&self) {
        let mut by_name = lock(&self.by_name);
        let keeps_idle = by_name.len() <= MAX_IDLE_QUEUES;
        let is_recent =
            |queue: &Queue| queue.consumers().activity.updated_at.is_some_and(|at| at.elapsed() < IDLE_RETENTION);
        by_name.retain(|_, queue| Arc::strong_count(queue) > 1 || (keeps_idle && is_recent(queue)));
    }
}
