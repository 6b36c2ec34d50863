//! What a mesh stores: messages and state, its topology, and the logs of its consensus groups.

pub mod consensus_log;
pub mod mailbox;
pub mod mesh;
pub mod topology;
