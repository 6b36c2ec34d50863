//! The storage engine above the log: memtable, files, index, views and snapshots, on disks that lose data, tear writes, fill up
//! and flip bits.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

mod caches;
mod crash;
mod damage;
mod dead_ranges;
mod disk_space;
mod encryption;
mod harness;
mod index;
mod index_in_use;
mod lifecycle;
mod model;
mod parts;
mod quick_start;
mod race;
mod read_cost;
mod replace;
mod snapshot;
mod spills;
