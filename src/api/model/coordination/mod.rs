//! Leases, locks and watches.

pub mod lease;
pub mod watch;
