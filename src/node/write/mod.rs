//! The path of a write: a [`request`] becomes a proposal, and the [`proposer`] packs proposals into log entries.
//!
//! Apply must be deterministic, so the leader decides [time](log_clock) and [`ids`] before an entry is written.

mod backlog;
mod batching;
mod congestion;
pub(crate) mod entry;
mod fair_queue;
pub(crate) mod ids;
pub(crate) mod internal;
pub(crate) mod log_clock;
pub(crate) mod proposer;
pub(crate) mod request;
pub(crate) mod results;
pub(crate) mod sessions;
pub(crate) mod urgency;
