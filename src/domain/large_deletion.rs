//! Deletions beyond the usual limits of a transaction: of a range, or of everything attached to a lease.
//!
//! Such a deletion takes one revision. While a node applies it, the node spills it to a temporary file and applies
//! nothing else.

use meshstore_api::{
    Error, Result, limits,
    model::{Key, transaction::Operation},
};
use meshstore_core::{
    View,
    constants::{DELETES, REPLACED_BYTES},
    view::Source as _,
};

use crate::{Write, list::successor};

/// How many records are read at once.
const READ_BATCH: usize = 32;
/// An upper bound on the overhead that apply charges for a record, in addition to its stored bytes.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// The operation that must precede such a deletion.
pub const RAISE_LIMITS: Operation = Operation::RaiseLimits {
    deleted_records: limits::LARGE_DELETION_RECORDS,
    replaced_bytes: limits::LARGE_DELETION_BYTES,
};

/// Whether a write deletes a range beyond the usual limits. Errors: `Refused` if it is beyond the raised ones, too.
pub fn is_needed(view: &View, write: &Write) -> Result<bool> {
    let [Operation::DeleteRange { start, end }] = write.transaction.then.as_slice() else { return Ok(false) };
    let Size { records, bytes } = Size::of_range(view, start, end)?;
    Ok(records > DELETES || bytes > REPLACED_BYTES)
}

/// About how many bytes a write spills: the records that it deletes, once for the history and once for watchers.
pub fn spill_bytes(view: &View, write: &Write) -> Result<usize> {
    let bytes_of = |operation: &Operation| match operation {
        Operation::Delete { key } => Ok(view.record(key)?.map_or(0, |record| record.value.len())),
        Operation::DeleteRange { start, end } => Size::of_range(view, start, end).map(|size| size.bytes),
        _ => Ok(0),
    };
    Ok(2 * write.transaction.then.iter().map(bytes_of).sum::<Result<usize>>()?)
}

struct Size {
    records: usize,
    bytes: usize,
}

impl Size {
    /// Errors: `Refused` if the range is beyond the raised limits.
    fn of_range(view: &View, start: &Key, end: &[u8]) -> Result<Self> {
        let mut start = start.as_bytes().to_vec();
        let mut records = 0;
        let mut bytes = 0;
        while *start < *end {
            let pairs = view.range(&start, Some(end), READ_BATCH)?;
            let Some((last, _)) = pairs.last() else { break };
            start = successor(last);
            records += pairs.len();
            bytes += pairs.iter().map(|(key, value)| key.len() + value.len() + RECORD_OVERHEAD_BYTES).sum::<usize>();
            check_size(records, bytes)?;
        }
        Ok(Self { records, bytes })
    }
}

/// Checks a deletion against the raised limits. Errors: `Refused`.
pub fn check_size(records: usize, bytes: usize) -> Result<()> {
    if records <= limits::LARGE_DELETION_RECORDS as usize && bytes <= limits::LARGE_DELETION_BYTES as usize {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "one request can delete at most {} records with {} MiB together, so nothing was deleted; delete smaller ranges",
        limits::LARGE_DELETION_RECORDS,
        limits::LARGE_DELETION_BYTES >> 20
    )))
}
