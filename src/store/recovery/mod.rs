//! From a directory on disk to a usable store: [`start`] opens it, and [`replace`] exchanges a damaged one. [`offline`] reads a
//! store without opening it.

pub(crate) mod offline;
pub(crate) mod replace;
pub(crate) mod start;
