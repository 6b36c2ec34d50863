//! What a mesh stores: messages and state, its topology, what is observed in it, and the logs of its consensus groups.

pub mod consensus_log;
pub mod health;
pub mod mail;
pub mod mailbox;
pub mod mesh;
pub mod paths;
pub mod presence;
pub mod service;
pub mod topology;
