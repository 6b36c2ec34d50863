//! From a directory on disk to a usable store: [`start`] opens it, [`verify`] checks it, and [`replace`] exchanges a damaged one.
//! [`offline`] reads a store without opening it.

pub(crate) mod offline;
pub(crate) mod replace;
pub(crate) mod start;
pub(crate) mod verify;
