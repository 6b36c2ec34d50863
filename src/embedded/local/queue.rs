//! The queue of proposals for the writer thread.

use std::{
    collections::VecDeque,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result, limits,
    model::{Outcome, proposal::Proposal},
};
use meshstore_node::check_encoded;
use meshstore_store::codec;
use tokio::sync::oneshot;

use super::closed;

/// How long a caller should wait after it found the queue full, in milliseconds.
const RETRY_AFTER_MS: u64 = 50;

/// A proposal, and the channel for its outcome.
pub(super) struct Pending {
    pub(super) proposal: Proposal,
    pub(super) reply: oneshot::Sender<Result<Outcome>>,
    bytes: usize,
}

impl Pending {
    /// A proposal of the store itself, and the receiver for its outcome. It bypasses the queue.
    pub(super) fn own(proposal: Proposal) -> (Self, oneshot::Receiver<Result<Outcome>>) {
        let (reply, answer) = oneshot::channel();
        (Self { proposal, reply, bytes: 0 }, answer)
    }
}

/// A bounded queue, from which the writer thread takes proposals in batches.
#[derive(Default)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    arrived: Condvar,
}

#[derive(Default)]
struct Waiting {
    pending: VecDeque<Pending>,
    bytes: usize,
    closed: bool,
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a proposal. Errors: `InvalidArgument` if it is too large; `ResourceExhausted` if the queue is full; `Unavailable`
    /// if the store is closed.
    pub(super) fn push(&self, proposal: Proposal) -> Result<oneshot::Receiver<Result<Outcome>>> {
        let bytes = codec::payload_len(&proposal);
        check_encoded(bytes)?;
        let (reply, answer) = oneshot::channel();
        let mut waiting = self.waiting();
        if waiting.closed {
            return Err(closed());
        }
        if waiting.pending.len() >= limits::QUEUED_PROPOSALS || waiting.bytes + bytes > limits::QUEUED_BYTES {
            let reason = format!(
                "too many writes are waiting: the limit is {} writes or {} MiB",
                limits::QUEUED_PROPOSALS,
                limits::QUEUED_BYTES >> 20
            );
            return Err(Error::ResourceExhausted { reason, retry_after_ms: RETRY_AFTER_MS });
        }
        waiting.bytes += bytes;
        waiting.pending.push_back(Pending { proposal, reply, bytes });
        drop(waiting);
        self.arrived.notify_one();
        Ok(answer)
    }

    /// Takes the next batch, within the limits of a log entry. Waits up to `wait` for the first proposal. Returns `None` if the
    /// queue is closed and empty. Leaves out proposals whose callers have given up, so these are certain not to be applied.
    pub(super) fn take(&self, wait: Duration) -> Option<Vec<Pending>> {
        let nothing = |waiting: &mut Waiting| waiting.pending.is_empty() && !waiting.closed;
        let waited = self.arrived.wait_timeout_while(self.waiting(), wait, nothing);
        let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if waiting.pending.is_empty() && waiting.closed {
            return None;
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < limits::ENTRY_PROPOSALS
            && let Some(next) = waiting.pending.front()
            && (batch.is_empty() || bytes + next.bytes <= limits::ENTRY_BYTES)
            && let Some(next) = waiting.pending.pop_front()
        {
            bytes += next.bytes;
            waiting.bytes -= next.bytes;
            batch.push(next);
        }
        batch.retain(|pending| !pending.reply.is_closed());
        Some(batch)
    }

    /// Accepts no further proposals. Those in the queue are still written.
    pub(super) fn close(&self) {
        self.waiting().closed = true;
        self.arrived.notify_all();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.waiting().closed
    }
}
