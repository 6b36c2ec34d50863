//! Lets a connection send the responses that are ready at about the same time with one system call.
//!
//! The task of each response wakes the task of the connection, and tokio runs a task that was just woken before all others. So the
//! responses to one log entry or one read index would leave one by one. While other calls are in flight, the connection therefore
//! goes to the back of the queue once. It waits for no timer, and not at all for a single caller. Disabling tokio's LIFO slot
//! would do the same, but needs `--cfg tokio_unstable`, which `cargo install` does not pass.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

/// The number of a connection's calls whose responses have not begun.
#[derive(Clone, Default)]
pub(super) struct PendingCalls(Arc<AtomicUsize>);

/// Counts a call until it is dropped.
pub(super) struct PendingCall(PendingCalls);

impl PendingCalls {
    pub(super) fn begin(&self) -> PendingCall {
        self.0.fetch_add(1, Relaxed);
        PendingCall(self.clone())
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}

/// The future of a connection, which lets the other tasks go first whenever it is woken while calls are pending.
pub(super) struct Gathering<F> {
    connection: F,
    pending: PendingCalls,
    has_yielded: bool,
}

impl<F> Gathering<F> {
    pub(super) fn new(connection: F, pending: PendingCalls) -> Self {
        Self { connection, pending, has_yielded: false }
    }
}

impl<F: Future + Unpin> Future for Gathering<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.has_yielded = !self.has_yielded && self.pending.0.load(Relaxed) > 0;
        if self.has_yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut self.connection).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_connection_yields_once_and_only_while_calls_are_pending() {
        let pending = PendingCalls::default();
        let call = pending.begin();
        let mut busy = Gathering::new(ready(()), pending.clone());
        assert!((&mut busy).now_or_never().is_none());
        assert!(busy.now_or_never().is_some(), "a call that takes long holds up no other");
        drop(call);
        assert!(Gathering::new(ready(()), pending).now_or_never().is_some());
    }
}
