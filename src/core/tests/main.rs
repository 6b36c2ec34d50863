//! Tests the guarantees of the core.
//!
//! `semantics` has one small test for each guarantee; `golden` pins every persisted byte; `model` compares the core with a naive
//! implementation on random histories. `messages` runs the cleanup that the message layer leaves to the leader, `topology`
//! conflicting changes of a mesh, and `pending` the buffered writes of open transactions. If one of these tests fails, never fix
//! it by changing the test: existing log entries and checkpoints rely on this behaviour.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    reason = "a test"
)]

mod golden;
mod messages;
mod model;
mod pending;
mod semantics;
mod store;
mod topology;
