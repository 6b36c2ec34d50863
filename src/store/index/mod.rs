//! The index over the data files, for random reads. It holds nothing that the files do not, so it can be rebuilt at any time.
//!
//! [`engine`] is its interface, implemented by [`sled`], [`memory`] and [`fallback`]. The [`merger`] keeps it up to
//! date, and [`build`] makes a new one from the files.

pub(crate) mod background_build;
pub(crate) mod background_verify;
pub(crate) mod build;
pub mod engine;
pub(crate) mod fallback;
pub(crate) mod memory;
pub(crate) mod merger;
pub(crate) mod reclaim;
pub(crate) mod sled;
