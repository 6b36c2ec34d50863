//! Exact numbers in JSON.

pub mod digits;
pub mod finite;
