//! What the tests of several crates share.
//!
//! Without features it depends only on the lowest crates, so that their tests do not wait for a server to compile.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    missing_docs,
    reason = "test code"
)]

pub mod failing_disk;
pub mod faketime;
pub mod keys;
#[cfg(feature = "raft")]
pub mod lag;
#[cfg(feature = "cluster")]
pub mod lasting;
#[cfg(feature = "cluster")]
pub mod nodes;
#[cfg(feature = "cluster")]
pub mod ports;
#[cfg(feature = "cluster")]
pub mod processes;
pub mod sim_disk;
#[cfg(feature = "cluster")]
pub mod simulated;
mod skip;
pub mod state_machine;

use std::path::PathBuf;

pub use self::skip::{has_program, skip, strace_unavailable};

/// The folder of the profile that the running test was built with, such as `target/checked`.
pub fn profile_directory() -> PathBuf {
    // Cargo puts a test's program at `PROFILE/build/PACKAGE/HASH/out/NAME`.
    std::env::current_exe().unwrap().ancestors().nth(5).unwrap().to_owned()
}
