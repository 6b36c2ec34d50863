//! Leases, locks, watches and histories.

pub mod history;
pub mod lease;
pub mod watch;
