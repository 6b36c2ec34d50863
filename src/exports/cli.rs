//! The released paths of `meshstore_cli`. They are internal, so this list does not grow.

pub use meshstore_cli::main;
