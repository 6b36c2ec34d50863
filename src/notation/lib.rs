//! The notations in which people write documents: [`csv`] as spreadsheets save it, and the literal syntax of
//! [`mongosh`].
//!
//! Both become JSON text, in which numbers keep their digits. The CLI calls this crate directly, and the web console
//! calls it through its node, so both read the same input in the same way. Nothing here does I/O.

pub mod csv;
pub mod ids;
pub mod mongosh;
pub mod syntax;

/// A document of a file.
#[derive(Debug, PartialEq, Eq, serde::Serialize)]
pub struct Document {
    /// The line in which it begins, from 1.
    pub line: u64,
    /// Its JSON text.
    pub json: String,
}
