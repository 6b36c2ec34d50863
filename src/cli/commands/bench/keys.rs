//! The keys of a benchmark. Each run has a prefix of its own, so it overwrites and deletes neither users' keys nor those
//! of another run.

use meshstore_platform::{Clock, clock::RealClock};

/// The prefix of all keys that `bench` writes.
const ROOT: &str = "meshstore-bench/";

/// Numbered keys under one prefix.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub(super) prefix: String,
}

impl Keys {
    /// Keys that no other run uses.
    pub(super) fn temporary() -> Self {
        Self { prefix: format!("{ROOT}{:08x}/", RealClock.random() >> 96) }
    }

    /// The keys that runs with `--keep` share if they have the same number of keys and size of values.
    pub(super) fn kept(count: u64, value_bytes: u32) -> Self {
        Self { prefix: format!("{ROOT}{count}x{value_bytes}/") }
    }

    /// The keys of `bench fill`.
    pub(super) fn filled() -> Self {
        Self { prefix: format!("{ROOT}fill/") }
    }

    pub(super) fn key(&self, number: u64) -> String {
        format!("{}{number:010}", self.prefix)
    }

    /// The key that exists once all others are written. It sorts first, so an interrupted deletion does not leave it.
    pub(super) fn marker(&self) -> &str {
        &self.prefix
    }

    /// Says how to delete the keys.
    pub(super) fn deletion_hint(&self) -> String {
        format!("`meshstore state delete --prefix {}` deletes them", self.prefix)
    }
}
