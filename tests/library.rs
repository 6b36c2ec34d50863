//! The tests that need no `meshstore` binary. They share one test executable, since each executable compiles and links
//! much of the product.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

mod contract;
mod corpus;
mod docs;
mod formats;
mod runner;
mod tidy;
