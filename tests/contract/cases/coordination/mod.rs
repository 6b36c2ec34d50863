//! Leases, locks and leader elections.

pub mod leases;
pub mod locks;
