//! Tests the guarantees of the core.
//!
//! `semantics` has one small test for each guarantee, `model` compares the core with a naive implementation on random histories,
//! `spills` compares apply in bounded memory with apply in memory,
//! and `pending` tests the buffered writes of interactive transactions. If one of these tests fails, never fix it by changing the
//! test: existing log entries and checkpoints rely on this behaviour.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    reason = "a test"
)]

mod model;
mod past;
mod pending;
mod semantics;
mod spills;
