//! Mesh storage: the records of a mesh network, with one handle for each kind.
//!
//! Messages, shared state, node states, routes and configuration are plain records by key. The topology defines the meshes
//! themselves and keeps its history; presence and paths are what is observed in them. Consensus logs hold entries by term and index.

pub(crate) mod config;
pub mod consensus_log;
pub(crate) mod engine;
pub(crate) mod large_messages;
pub mod mailbox;
pub(crate) mod messages;
pub(crate) mod node_state;
mod paths;
pub mod presence;
pub(crate) mod retention;
pub(crate) mod routes;
pub mod run;
pub(crate) mod state;
pub mod topology;
