//! Tests log, storage and state machine together, driven as openraft does: its own test suite, restarts after every kind of step,
//! a kill at every change of the disk, and equal states on all paths. `guards` runs them under openraft itself, and `log` tests
//! the log alone.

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
mod log;
mod one_state;
mod reopening;
mod replica;
mod suite;
