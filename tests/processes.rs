//! The tests that run the `meshstore` binary: as a CLI, in clusters, and under chaos.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

#[allow(clippy::disallowed_methods, reason = "faults follow the machine's clock")]
mod chaos;
mod cli;
mod cluster;
