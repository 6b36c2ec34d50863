//! The proposals that wait for a log entry: which are admitted, and in which order they leave.
//!
//! [Urgent](super::urgency) proposals have queues of their own, and a share of every entry. Within a queue, [tenants](Tenant) get
//! [equal shares](super::fair_queue) of the bytes. A bulk proposal is admitted only if it is expected to leave within a third of its
//! caller's time. So under overload the log commits writes whose callers still wait, and the others are refused at once.

use std::{mem, sync::Arc, time::Duration};

use meshstore_api::{
    error::{Cause, Error, Result},
    limits,
    model::millis,
};
use meshstore_platform::sabotage::Bug;
use tokio::{sync::oneshot, time::Instant};

use super::{
    congestion::Congestion,
    entry::{EncodedProposal, Receipt},
    fair_queue::{FairQueue, Ticket},
    log_clock::Hold,
    request::Source,
    urgency::Urgency,
};

/// Maximum entries in flight.
const MAX_IN_FLIGHT: usize = 4;
/// Maximum bytes in each of the urgent queues.
const URGENT_BYTES: usize = 2 * limits::TRANSACTION_BYTES;
/// The share of urgent proposals in an entry, in bytes. The last may exceed it.
const URGENT_ENTRY_BYTES: usize = 128 << 10;
/// This fraction (1/8) of a queue is kept for tenants that have nothing in it.
const RESERVE_DIVISOR: usize = 8;
/// The earliest that a refused caller should retry.
const MIN_RETRY_AFTER: Duration = Duration::from_millis(50);

/// Who gets a share of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tenant {
    pub(super) principal: String,
    pub(super) source: Source,
}

pub(super) struct QueuedProposal {
    pub(super) encoded: EncodedProposal,
    pub(super) reply: oneshot::Sender<Result<Receipt>>,
    /// Set for a renewal. It holds log time back until the proposal has an outcome.
    pub(super) _hold: Option<Arc<Hold>>,
}

/// An entry in flight.
#[derive(Clone, Copy)]
pub(super) struct Flight {
    cost: usize,
    /// The cost of all entries in flight when this one was submitted, including it.
    load: usize,
    submitted_at: Instant,
}

#[derive(Default)]
pub(super) struct Backlog {
    renewals: FairQueue<Tenant, QueuedProposal>,
    observations: FairQueue<Tenant, QueuedProposal>,
    bulk: FairQueue<Tenant, QueuedProposal>,
    entries_in_flight: usize,
    cost_in_flight: usize,
    congestion: Congestion,
    /// When a proposal last arrived in an empty backlog.
    waiting_since: Option<Instant>,
    /// When the last entry was applied.
    last_progress: Option<Instant>,
}

impl Backlog {
    /// How many proposals wait.
    pub(super) fn len(&self) -> usize {
        self.renewals.len() + self.observations.len() + self.bulk.len()
    }

    /// The bytes of all proposals that wait or are in flight.
    pub(super) fn bytes(&self) -> usize {
        self.renewals.cost() + self.observations.cost() + self.bulk.cost() + self.cost_in_flight
    }

    pub(super) fn is_idle(&self) -> bool {
        self.entries_in_flight == 0 && self.len() == 0
    }

    /// Queues a proposal whose caller waits for `time_left`. Errors: `ResourceExhausted`.
    pub(super) fn admit(
        &mut self,
        urgency: Urgency,
        tenant: &Tenant,
        queued: QueuedProposal,
        time_left: Duration,
    ) -> Result<Ticket> {
        let cost = queued.encoded.cost();
        let wait = self.congestion.time_for(|| self.bulk.cost_ahead(tenant, cost));
        // Leaves the write enough time to commit after its wait.
        let patience = (time_left / 3).min(time_left.saturating_sub(2 * self.congestion.target_latency()));
        if urgency == Urgency::Bulk && wait > patience && !Bug::EverythingAdmitted.is_on() {
            let reason = format!(
                "the store is overloaded: this write would wait {} ms for the log, and has only {} ms",
                millis(wait),
                millis(time_left)
            );
            return Err(overloaded(reason, wait));
        }
        if self.len() == 0 {
            self.waiting_since = Some(queued.encoded.created_at);
        }
        let max_bytes = if urgency == Urgency::Bulk { limits::QUEUED_BYTES } else { URGENT_BYTES };
        let queue = self.queue(urgency);
        let exceeds = |used: usize, limit: usize| {
            used > limit || (used > limit - limit / RESERVE_DIVISOR && queue.has_flow(tenant))
        };
        if exceeds(queue.len() + 1, limits::QUEUED_PROPOSALS) || exceeds(queue.cost() + cost, max_bytes) {
            let reason = format!(
                "{} writes with {} MiB are waiting for the log, which is the limit",
                queue.len(),
                queue.cost() >> 20
            );
            return Err(overloaded(reason, MIN_RETRY_AFTER));
        }
        Ok(queue.push(tenant, cost, queued))
    }

    /// Removes a proposal, unless it is in an entry. Returns whether it did.
    pub(super) fn withdraw(&mut self, urgency: Urgency, tenant: &Tenant, ticket: Ticket) -> bool {
        self.queue(urgency).withdraw(tenant, ticket).is_some()
    }

    /// The error for a proposal that was withdrawn because it has waited too long.
    pub(super) fn timed_out(&self, queued_at: Instant) -> Error {
        let waited = queued_at.elapsed();
        if self.last_progress > Some(queued_at) {
            let reason = format!("the store is overloaded: this write has waited {} ms for the log", millis(waited));
            return overloaded(reason, MIN_RETRY_AFTER);
        }
        // This node may be cut off, so the caller should look for another leader.
        Error::unavailable(Cause::Other, format!("the leader has committed nothing for {} ms", millis(waited)))
    }

    /// Whether [`Self::take_entry`] would return something.
    pub(super) fn has_entry(&self) -> bool {
        let has_urgent = self.renewals.len() + self.observations.len() > 0;
        self.entries_in_flight < MAX_IN_FLIGHT && (has_urgent || (self.bulk.len() > 0 && self.free_window() > 0))
    }

    /// Since when proposals have been waiting, if they are fewer than `proposals` and do not fill an entry.
    pub(super) fn short_since(&self, proposals: usize) -> Option<Instant> {
        let entry_bytes = self.congestion.entry_bytes().min(limits::ENTRY_BYTES);
        self.waiting_since.filter(|_| self.len() < proposals && self.bulk.cost() < entry_bytes)
    }

    /// Takes the proposals of the next entry.
    pub(super) fn take_entry(&mut self) -> Vec<QueuedProposal> {
        let mut batch = Vec::new();
        let mut cost = 0;
        while batch.len() < limits::ENTRY_PROPOSALS / 2
            && cost < URGENT_ENTRY_BYTES
            && let Some(urgent) = self.renewals.pop().or_else(|| self.observations.pop())
        {
            cost += urgent.encoded.cost();
            batch.push(urgent);
        }
        // The first bulk proposal is taken whatever its size, since urgent ones could otherwise keep it out of every entry.
        let mut bulk_cost = 0;
        let window = self.free_window().min(self.congestion.entry_bytes());
        while batch.len() < limits::ENTRY_PROPOSALS
            && let Some(next_cost) = self.bulk.next_cost()
            && (bulk_cost + next_cost <= window.min(limits::ENTRY_BYTES.saturating_sub(cost))
                || (bulk_cost == 0 && window > 0))
        {
            bulk_cost += next_cost;
            batch.extend(self.bulk.pop());
        }
        batch
    }

    /// Counts an entry as in flight.
    pub(super) fn begin_flight(&mut self, cost: usize) -> Flight {
        self.entries_in_flight += 1;
        self.cost_in_flight += cost;
        Flight { cost, load: self.cost_in_flight, submitted_at: Instant::now() }
    }

    /// Ends a flight. Only an applied entry says something about the log's speed.
    pub(super) fn end_flight(&mut self, flight: Flight, is_applied: bool) {
        self.entries_in_flight -= 1;
        self.cost_in_flight -= flight.cost;
        if is_applied {
            let now = Instant::now();
            self.congestion.observe(flight.load, now - flight.submitted_at);
            self.last_progress = Some(now);
        }
        if self.is_idle() {
            self.congestion.become_idle();
        }
    }

    /// Drops all waiting proposals, which tells their callers that no outcome will come.
    pub(super) fn clear(&mut self) {
        for queue in [&mut self.renewals, &mut self.observations, &mut self.bulk] {
            drop(mem::take(queue));
        }
    }

    fn free_window(&self) -> usize {
        self.congestion.window().saturating_sub(self.cost_in_flight)
    }

    fn queue(&mut self, urgency: Urgency) -> &mut FairQueue<Tenant, QueuedProposal> {
        match urgency {
            Urgency::Renewal => &mut self.renewals,
            Urgency::Observation => &mut self.observations,
            Urgency::Bulk => &mut self.bulk,
        }
    }
}

fn overloaded(reason: String, retry_after: Duration) -> Error {
    Error::ResourceExhausted {
        cause: Cause::Overloaded,
        reason,
        retry_after_ms: millis(retry_after.max(MIN_RETRY_AFTER)),
    }
}
