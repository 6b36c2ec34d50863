//! Coordination between processes: leases, and the locks and elections that are built on them.
//!
//! The client always considers a lease lost before the store expires it, so a holder learns of the loss before a successor starts.

pub(crate) mod clock;
pub(crate) mod election;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod renewal_rounds;
