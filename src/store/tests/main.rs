//! The storage engine above the log: memtable, files, index, views and snapshots.

#![allow(unreachable_pub, reason = "a test")]

mod crash;
mod damage;
mod harness;
mod index;
mod index_in_use;
mod lifecycle;
mod model;
mod quick_start;
mod race;
mod replace;
mod room;
mod snapshot;
