//! Exports a namespace to a file of JSON lines, imports such a file, or copies a namespace to another backend.
//!
//! ```text
//! {"meshstore_export":1,"namespace":"users","revision":42}            what this is, and of which revision
//! {"key":"logo","bytes":"iVBORw0KGgo="}                                bytes, in base64
//! {"key":"user:1","value":{"name": "Ada"},"metadata":{"source":"x"}}   JSON, exactly as it is stored
//! {"key":"user:2","json":"{\n  \"name\": \"Alan\"\n}"}                 JSON with line breaks, as a string
//! {"end":true,"values":3}                                              so a file that was cut off is noticed
//! ```
//!
//! An export shows one revision. An import checks the whole file before it writes anything, so a mistake is reported with its
//! line, and nothing has changed. Then it writes in batches, each at one revision. If it is interrupted it can simply be
//! repeated: values that were already written are written again with the same result, or skipped. Files that are written by
//! hand may omit the header and trailer lines of an export.
//!
//! **What is included**: values, their attributes, and as `ttl_ms` the time that an expiring one still had. Times, version
//! numbers and older versions are managed by the store, and start anew.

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
#[allow(deprecated, reason = "released names")]
#[doc(hidden)] // Released name.
pub use super::compat::{compare, copy};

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
