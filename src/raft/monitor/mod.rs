//! What nodes learn about each other from Raft's messages: which [`followers`] answer, the [`freshness`] of the local data, free
//! disk [`space`], and [`divergence`] of state hashes.

pub mod divergence;
pub mod followers;
pub mod freshness;
pub mod space;
