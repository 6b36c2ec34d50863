//! Per-call context that all services share: session, read mode, transaction, trace and durations, and the item kinds
//! that errors name.

pub(super) mod duration;
pub mod isolation;
pub mod kind;
pub mod read;
pub mod session;
pub mod trace;
pub mod update_mask;
