//! What nodes learn about each other from Raft's messages: which [`followers`] respond, the [`freshness`] of the local data, free
//! disk [`space`], and [`divergence`] of state hashes. And what a node does when it finds its own log in a [`stall`].

pub mod divergence;
pub mod followers;
pub mod freshness;
pub mod space;
pub mod stall;
