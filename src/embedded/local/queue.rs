//! The queue of proposals for the writer thread. It is bounded (backpressure), and drained in batches.

use std::{
    collections::VecDeque,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{Outcome, proposal::Proposal},
};
use meshstore_node::check_encoded;
use meshstore_store::codec;
use tokio::sync::oneshot;

use super::closed;

/// How long a caller should wait after it found the queue full, in milliseconds.
const RETRY_AFTER_MS: u64 = 50;

/// A proposal, and the channel for its outcome.
pub(super) struct QueuedProposal {
    pub(super) proposal: Proposal,
    pub(super) reply: oneshot::Sender<Result<Outcome>>,
    bytes: usize,
}

impl QueuedProposal {
    /// A proposal of the store itself, and the receiver for its outcome. It bypasses the queue.
    pub(super) fn internal(proposal: Proposal) -> (Self, oneshot::Receiver<Result<Outcome>>) {
        let (reply, outcome) = oneshot::channel();
        (Self { proposal, reply, bytes: 0 }, outcome)
    }
}

/// A bounded queue, from which the writer thread takes proposals in batches.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<QueueState>,
    arrived: Condvar,
}

#[derive(Default)]
struct QueueState {
    pending: VecDeque<QueuedProposal>,
    bytes: usize,
    closed: bool,
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a proposal. Errors: `InvalidArgument` if it is too large; `ResourceExhausted` if the queue is full; `Unavailable`
    /// if the store is closed.
    pub(super) fn push(&self, proposal: Proposal) -> Result<oneshot::Receiver<Result<Outcome>>> {
        let bytes = codec::payload_len(&proposal);
        check_encoded(bytes)?;
        let (reply, outcome) = oneshot::channel();
        let mut state = self.state();
        if state.closed {
            return Err(closed());
        }
        if state.pending.len() >= limits::QUEUED_PROPOSALS || state.bytes + bytes > limits::QUEUED_BYTES {
            let reason = format!(
                "too many writes are waiting: the limit is {} writes or {} MiB",
                limits::QUEUED_PROPOSALS,
                limits::QUEUED_BYTES >> 20
            );
            return Err(Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS });
        }
        state.bytes += bytes;
        state.pending.push_back(QueuedProposal { proposal, reply, bytes });
        drop(state);
        self.arrived.notify_one();
        Ok(outcome)
    }

    /// Takes the next batch, within the limits of a log entry. Waits up to `wait` for the first proposal. Returns `None` if the
    /// queue is closed and empty. Leaves out proposals whose callers have given up, so these are certain not to be applied.
    pub(super) fn pop_batch(&self, wait: Duration) -> Option<Vec<QueuedProposal>> {
        let is_idle = |state: &mut QueueState| state.pending.is_empty() && !state.closed;
        let waited = self.arrived.wait_timeout_while(self.state(), wait, is_idle);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.pending.is_empty() && state.closed {
            return None;
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < limits::ENTRY_PROPOSALS
            && let Some(next) = state.pending.front()
            && (batch.is_empty() || bytes + next.bytes <= limits::ENTRY_BYTES)
            && let Some(next) = state.pending.pop_front()
        {
            bytes += next.bytes;
            state.bytes -= next.bytes;
            batch.push(next);
        }
        batch.retain(|pending| !pending.reply.is_closed());
        Some(batch)
    }

    /// Accepts no further proposals. Those in the queue are still written.
    pub(super) fn close(&self) {
        self.state().closed = true;
        self.arrived.notify_all();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state().closed
    }
}
