//! Tests log, storage and state machine together, driven as openraft does: its own test suite, restarts after every kind of step,
//! a kill at every change of the disk, equal states on all paths, and failing syncs. `guards` runs them under openraft itself.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

mod guards;
mod history;
mod kills;
#[path = "../support/lag.rs"]
mod lag;
mod one_state;
mod reopening;
mod replica;
mod suite;
#[path = "../support/mod.rs"]
mod support;
mod syncs;
