//! The cluster as a client sees it: members, status, read modes, and sessions for retries.

pub mod members;
pub mod reads;
pub mod sessions;
pub mod status;
