//! Exports a namespace to a file of JSON lines, imports such a file, or copies a namespace to another backend.
//!
//! The documentation for users is that of `meshstore::contract::transfer`, in `src/lib.rs`.

mod compare;
mod export;
mod import;
mod line;

use std::io;

use meshstore_api::Error;

pub use self::{
    compare::{Difference, Keys, compare_namespaces, compare_parts},
    export::{Exported, export},
    import::{IfExists, Imported, copy_namespace, import},
};

/// The progress of an export or import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// How many values have been processed.
    pub done: u64,
    /// The approximate total number of values.
    pub of: u64,
}

/// A callback for the progress.
pub type OnProgress<'a> = &'a mut (dyn FnMut(Progress) + Send);

/// The error that ended an export or import.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A line of the file is invalid. Nothing was written.
    #[error("line {number}: {what}")]
    Line {
        /// The number of the line, from 1.
        number: u64,
        /// What is wrong with it.
        what: String,
    },
    /// The store refused a value. Earlier batches have been written.
    #[error("line {number} (key {key}): {error}; {written} values were written before")]
    Value {
        /// The number of its line, or when copying the position of the value; from 1.
        number: u64,
        /// The key of the value.
        key: String,
        /// The error message of the store.
        error: String,
        /// How many values had been written before.
        written: u64,
    },
    /// The store refused a whole batch. Earlier batches have been written.
    #[error("{error}; {written} values were written before")]
    Batch {
        /// The error of the store.
        error: Error,
        /// How many values had been written before.
        written: u64,
    },
    /// The store returned an error. Nothing was written.
    #[error(transparent)]
    Answer(#[from] Error),
    /// The file cannot be read or written.
    #[error("the file: {0}")]
    File(#[from] io::Error),
}
