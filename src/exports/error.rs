//! The two kinds of failure.
//!
//! An [`Error`] is the result of a failed call. Its variants are chosen by what the caller should do next. A [`Fault`] means a
//! broken node (I/O, a checksum, an impossible state), and stops that node.

pub use meshstore_api::error::{Error, Fault, Result};
#[doc(hidden)]
pub use meshstore_api::error::{is_corruption, is_disk_full, says_damage, says_full};
