//! The client's session, which makes retried writes exactly-once: the store deduplicates them by sequence number.
//!
//! The first write opens the session. Each write takes the next *sequence* number and keeps it for all its attempts.
//! The store remembers the outcomes of all sequences from the lowest pending one onwards, and responds to a retry with
//! the remembered outcome. It remembers a limited number of outcomes, so at most [`WINDOW`] sequences may lie between
//! the lowest pending one and the next; further writes wait.
//!
//! A sequence is released when its caller has the response or has given up. No further attempt is made with it, and one that is
//! still in flight is refused when it arrives late, because later calls say that everything below their `answered_below` is
//! finished.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    model::{millis, session::Attempt},
    proto::v1,
};
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{Instant, timeout_at},
};

use super::{
    backoff::overloaded,
    call::Call,
    endpoints::{Preference, lock},
};
use crate::{Client, Shared};

/// The maximum distance between the lowest pending sequence and the next. It must stay below the 1,024 outcomes that the
/// store keeps.
const WINDOW: u64 = 1_000;

/// The session of a client. It is opened by the first write.
pub(crate) struct Session {
    ttl: Duration,
    open: Mutex<Option<Arc<OpenSession>>>,
    /// Held by the one caller that opens the session.
    opening: tokio::sync::Mutex<()>,
}

/// An open session.
struct OpenSession {
    id: u64,
    window: Mutex<SequenceWindow>,
    /// Wakes a write that waits for a slot in the window.
    capacity_available: Notify,
    _keep_alive: KeepAlive,
}

/// The sequences of a session.
struct SequenceWindow {
    next: u64,
    in_flight: BTreeSet<u64>,
}

/// The task that keeps a session alive; it ends with the session.
struct KeepAlive(AbortHandle);

/// The sequence number of one call, released when this is dropped.
pub(crate) struct SequenceGuard {
    open: Arc<OpenSession>,
    sequence: u64,
    attempts: u32,
}

impl Session {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, open: Mutex::default(), opening: tokio::sync::Mutex::default() }
    }

    /// Takes a sequence number for a call. Waits while too many are pending. Errors: `ResourceExhausted` if that takes too long.
    pub(crate) async fn next_sequence(&self, client: &Client, call: &Call<'_>) -> Result<SequenceGuard> {
        let deadline = call.deadline();
        let deadline_exceeded = |_| call.deadline_exceeded("waiting for a slot in the session");
        loop {
            let open = lock(&self.open).clone();
            if let Some(open) = open {
                return timeout_at(call.latest_start(), open.next_sequence()).await.map_err(|_| window_full());
            }
            // One caller opens the session while the others wait. If it gives up, the next one tries.
            let _opening = timeout_at(deadline, self.opening.lock()).await.map_err(deadline_exceeded)?;
            if lock(&self.open).is_none() {
                // No timeout here: the call has the same deadline, and its own error is more specific.
                self.start(client, deadline).await?;
            }
        }
    }

    async fn start(&self, client: &Client, deadline: Instant) -> Result<()> {
        let request = v1::OpenSessionRequest { ttl_ms: millis(self.ttl) };
        let response = client.outside().call_until(deadline, Preference::Leader, request).await?;
        let ttl = Duration::from_millis(response.ttl_ms).max(Duration::from_secs(1));
        *lock(&self.open) = Some(OpenSession::start(response.session, ttl, Arc::downgrade(&client.shared)));
        Ok(())
    }

    /// Stops using a session, if it is still the current one. Calls that already have a sequence in it can finish.
    pub(crate) fn forget(&self, session: u64) {
        let mut open = lock(&self.open);
        if open.as_ref().is_some_and(|open| open.id == session) {
            *open = None;
        }
    }

    /// Takes the current session out of use, and returns its id so that it can be closed.
    pub(crate) fn take(&self) -> Option<u64> {
        lock(&self.open).take().map(|open| open.id)
    }
}

fn window_full() -> Error {
    overloaded(format!("this client writes faster than the store commits: {WINDOW} earlier writes are still pending"))
}

impl OpenSession {
    fn start(id: u64, ttl: Duration, client: Weak<Shared>) -> Arc<Self> {
        let window = SequenceWindow { next: 1, in_flight: BTreeSet::new() };
        Arc::new_cyclic(|open| {
            let task = tokio::spawn(keep_alive(open.clone(), ttl, client));
            Self {
                id,
                window: Mutex::new(window),
                capacity_available: Notify::new(),
                _keep_alive: KeepAlive(task.abort_handle()),
            }
        })
    }

    async fn next_sequence(self: &Arc<Self>) -> SequenceGuard {
        loop {
            // Registers for the notification before checking the window, so that a release in between is not missed.
            let capacity_available = self.capacity_available.notified();
            if let Some(sequence) = self.try_reserve() {
                return SequenceGuard { open: self.clone(), sequence, attempts: 0 };
            }
            capacity_available.await;
        }
    }

    fn try_reserve(&self) -> Option<u64> {
        let mut window = lock(&self.window);
        if !window.has_capacity() {
            return None;
        }
        let sequence = window.next;
        window.next += 1;
        window.in_flight.insert(sequence);
        if window.has_capacity() {
            // A release wakes only one waiting call but may free several slots, so each one that finds a spare slot wakes the
            // next.
            self.capacity_available.notify_one();
        }
        Some(sequence)
    }

    fn release(&self, sequence: u64) {
        let mut window = lock(&self.window);
        window.in_flight.remove(&sequence);
        if window.has_capacity() {
            self.capacity_available.notify_one();
        }
    }
}

impl SequenceWindow {
    fn lowest_pending(&self) -> u64 {
        self.in_flight.first().copied().unwrap_or(self.next)
    }

    fn has_capacity(&self) -> bool {
        self.next - self.lowest_pending() < WINDOW
    }
}

impl SequenceGuard {
    pub(crate) fn session(&self) -> u64 {
        self.open.id
    }

    /// The session fields of the next attempt.
    pub(crate) fn next_attempt(&mut self) -> Attempt {
        self.attempts = self.attempts.saturating_add(1);
        let answered_below = lock(&self.open.window).lowest_pending();
        Attempt {
            session: self.open.id,
            sequence: self.sequence,
            answered_below,
            attempt: self.attempts,
            request: None,
        }
    }
}

impl Drop for SequenceGuard {
    fn drop(&mut self) {
        self.open.release(self.sequence);
    }
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Renews the session three times in each `ttl`, until it expires or the client is dropped. Writes cannot be relied on for that: one
/// that changes nothing, such as a link report that differs little, completes without a log entry.
///
/// A session that could not be renewed for its whole `ttl` has probably expired, and is given up. Otherwise, after an outage, the
/// first write of every client would take a log entry only to be refused.
async fn keep_alive(open: Weak<OpenSession>, ttl: Duration, client: Weak<Shared>) {
    let mut renewed_at = Instant::now();
    loop {
        // The session expires on a timer at the store. At this pace it survives one lost renewal.
        tokio::time::sleep(ttl / 3).await;
        let Some(open) = open.upgrade() else { return };
        let Some(shared) = client.upgrade() else { return };
        let session = open.id;
        drop(open);
        let client = Client::new(shared);
        match client.call(Preference::Leader, v1::KeepSessionRequest { session }).await {
            Ok(_) => renewed_at = Instant::now(),
            Err(error) if matches!(error, Error::SessionExpired { .. }) || renewed_at.elapsed() >= ttl => {
                return client.shared.session.forget(session);
            }
            Err(_) => {}
        }
    }
}
