//! What nodes learn about each other from Raft's messages: which [`followers`] respond, the [`freshness`] of the local data, free
//! disk [`space`], and [`divergence`] of state hashes. Also how a node reacts to a [`stall`] of its own log.

pub mod divergence;
pub mod followers;
pub mod freshness;
pub mod space;
pub mod stall;
