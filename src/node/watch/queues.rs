//! What the consumers of a queue share on the leader: a signal for new entries, and which entries each is about to take.
//!
//! None of it is needed for safety, which rests on the guards of their proposals. It saves polling, and races that all but one
//! would lose.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use meshstore_api::model::Key;
use meshstore_core::{Change, Commit};
use tokio::{sync::Notify, time::Instant};

use super::lock;

/// For how long a survey of the claims of a queue is relied on.
const SURVEY_LIFETIME: Duration = Duration::from_millis(500);

/// The queues that have consumers, by name.
#[derive(Default)]
pub struct Queues {
    by_name: Mutex<HashMap<Vec<u8>, Arc<Queue>>>,
    /// Held by the one call that puts old records into queues.
    pub backfill: tokio::sync::Mutex<()>,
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
    /// The calls that may have claims: those that the last survey found, and those that have come since.
    pub request_ids: HashSet<u64>,
    /// The leases that may have claims, likewise.
    pub leases: HashSet<u64>,
    /// The calls whose claim is being proposed.
    pub claiming: HashSet<u64>,
    last_survey: Option<Survey>,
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

    /// Wakes one waiting consumer, or else the next that waits. It wakes another if it leaves something for them.
    pub fn wake_one(&self) {
        self.signal.notify_one();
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

    /// Wakes a consumer of a queue, if it has any.
    pub fn wake_one(&self, name: &[u8]) {
        if let Some(queue) = lock(&self.by_name).get(name) {
            queue.wake_one();
        }
    }

    /// Wakes a consumer of each queue to which commits have added a record.
    pub(super) fn committed(&self, commits: &[Commit]) {
        for change in commits.iter().flat_map(|commit| &commit.changes) {
            let Change::Record { new: Some(record), .. } = change else { continue };
            for name in record.entries.iter().filter_map(|entry| entry.queue()) {
                self.wake_one(&name);
            }
        }
    }

    /// Wakes all waiting consumers.
    pub(super) fn wake_all(&self) {
        for queue in lock(&self.by_name).values() {
            queue.signal.notify_waiters();
        }
    }

    /// Forgets the queues that have no consumer now.
    pub(crate) fn drop_unused(&self) {
        lock(&self.by_name).retain(|_, queue| Arc::strong_count(queue) > 1);
    }
}
