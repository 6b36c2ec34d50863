//! The fuzz targets, one module each. A module's `run` takes the bytes of one test case.
//!
//! `cargo fuzz` searches for inputs (`fuzz_targets/`, `scripts/fuzz`). The store's `tests/corpus.rs` includes this file and
//! replays every saved input (`corpus/`, `findings/`) in each run of `scripts/test`. A target must therefore be fast and
//! deterministic, and report a failure by panicking.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    dead_code,
    missing_docs,
    unreachable_pub,
    reason = "test code, of which each program uses a part"
)]

pub mod apply;
pub mod config;
pub mod envelope;
pub mod file;
mod input;
pub mod log;
pub mod peer;
mod replica;
pub mod request;
pub mod stream;
pub mod topology;
mod wire;
mod world;

/// A target's name, and the function that runs one case.
pub type Target = (&'static str, fn(&[u8]));

/// All fuzz targets.
pub const TARGETS: &[Target] = &[
    ("apply", apply::run),
    ("config", config::run),
    ("envelope", envelope::run),
    ("file", file::run),
    ("log", log::run),
    ("peer", peer::run),
    ("request", request::run),
    ("stream", stream::run),
    ("topology", topology::run),
];
