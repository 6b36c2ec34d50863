//! Consensus: openraft with our own log, state machine and network.
//!
//! `consensus` is the handle that the rest of the node uses, `state_machine` applies the log. `log` is the write-ahead log.
//! `network` is the calling side of the connections between nodes, `peer` the called side. `types` and `wire` have the frozen
//! forms of entries and messages.
//!
//! * No other module names openraft, and openraft's own types are never serialised: we use an alpha version, whose types may
//!   change between releases. (0.9, the stable line, waits for the disk once for each client write, so it cannot group
//!   commits, and it has neither pre-vote nor leadership transfer.)
//! * Where openraft has a known defect, our guard stands beside the call. `docs/testing.md` lists them, with their tests.
//! * Votes and entries go through one writer, in order. Nothing is reported as durable before it is synced, and the first
//!   write or sync that fails ends the log.

mod attempts;
pub mod consensus;
pub mod divergence;
pub mod followers;
pub mod freshness;
mod hand_over;
pub mod log;
pub mod log_store;
pub mod members;
pub mod network;
pub mod offline;
pub mod peer;
mod progress;
pub mod quorum_wait;
pub mod runtime;
pub mod snapshot;
pub mod space;
pub mod state_machine;
pub mod types;
pub mod vote_hold;
pub mod wire;
