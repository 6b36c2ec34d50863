//! Creating, scheduling and restoring backups, and the object stores that hold them.

mod create;
mod extract;
mod object_stores;
pub mod restore;
mod schedule;
