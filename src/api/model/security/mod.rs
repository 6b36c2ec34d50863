//! Principals, role-based access control, the audit trail, and private keys.

pub mod audit;
pub mod identity;
mod key_range;
pub mod pem;
pub mod policy;
pub mod principal;
