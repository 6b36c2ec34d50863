//! The fault `drop-answers` of `meshstore dev`: a write is executed, and the node disconnects instead of responding.
//!
//! Closing, rather than staying silent, ends the call also for a client without a timeout.

use std::sync::Arc;

use tokio::sync::Notify;

use super::request::Head;

/// Decides whether the response to a write is lost.
pub(crate) type DropsAnswer = Arc<dyn Fn() -> bool + Send + Sync>;

/// Closes a connection. Attached to its requests as an extension if this fault can be injected.
#[derive(Clone, Default)]
pub(crate) struct HangUp(Arc<Notify>);

impl HangUp {
    /// Waits until the connection is to be closed.
    pub(crate) async fn requested(&self) {
        self.0.notified().await;
    }
}

/// A write whose response may be lost.
pub(super) struct DroppedResponse<'d> {
    is_due: &'d DropsAnswer,
    hang_up: HangUp,
}

impl<'d> DroppedResponse<'d> {
    /// Opening a session does not count as a write here: a client that cannot open one would never get to its write.
    pub(super) fn of(drops_answer: Option<&'d DropsAnswer>, head: &Head) -> Option<Self> {
        let is_due = drops_answer.filter(|_| head.rpc.needs_leader() && head.rpc.may_write())?;
        Some(Self { is_due, hang_up: head.origin.hang_up.clone()? })
    }

    /// If the response is to be lost, closes the connection and never returns.
    pub(super) async fn hang_up_if_due(self) {
        if (self.is_due)() {
            self.hang_up.0.notify_one();
            std::future::pending().await
        }
    }
}
