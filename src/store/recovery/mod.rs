//! From a directory on disk to a usable store: [`start`] opens it, and [`replace`] replaces a damaged one. [`offline`] reads a
//! store without opening it, and [`outdated`] deletes one to free space for a snapshot.

pub(crate) mod offline;
pub(crate) mod outdated;
pub(crate) mod replace;
pub(crate) mod start;
