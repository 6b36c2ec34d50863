//! The released paths of `meshstore_platform::metrics`. They are internal, so this list does not grow.

pub use meshstore_platform::metrics::{Histogram, Text, UnderWay, resident_bytes};
