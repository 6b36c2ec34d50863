//! Consensus: openraft with our own log, state machine and network.
//!
//! `consensus` is the handle that the rest of the node uses, `state_machine` applies the log. `log` is the write-ahead
//! log. `network` is the client side of the connections between nodes, `peer` the server side. `types` and `wire` have
//! the frozen forms of entries and messages. `monitor` keeps what nodes learn about each other from these messages.
//!
//! * No other module names openraft, and openraft's own types are never serialised, since they change between its releases.
//! * Votes and entries go through one writer, in order. Nothing is reported as durable before it is synced, and the
//!   first write or sync that fails stops the log permanently.

pub mod consensus;
pub mod log;
mod messages;
pub mod monitor;
pub mod network;
pub mod peer;
pub mod state_machine;
pub mod types;
pub mod wire;
