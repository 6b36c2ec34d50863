//! Messages: single ones, lists, large ones in chunks, and their retention.

pub mod large;
pub mod lists;
pub mod retention;
pub mod single;
