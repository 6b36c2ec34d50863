//! The memory and the time that a pipeline may take.

use std::cell::Cell;

use meshstore_api::{Error, Result, limits};
use meshstore_core::View;

use crate::search::BYTES_PER_CHECK;

/// The overhead of an allocation or of a table entry, in bytes.
pub(super) const OVERHEAD: usize = 32;

/// Accounts for the memory and the work of the stages of one pipeline.
pub(super) struct Budget<'v> {
    view: &'v View,
    held_bytes: Cell<usize>,
    /// Bytes that the stages have processed since the view was last checked.
    unchecked_bytes: Cell<usize>,
}

impl<'v> Budget<'v> {
    pub(super) fn new(view: &'v View) -> Self {
        Self { view, held_bytes: Cell::new(0), unchecked_bytes: Cell::new(0) }
    }

    /// Counts work on this many bytes. Checking the view yields to other searches. Errors: `DeadlineExceeded`.
    pub(super) fn work(&self, bytes: usize) -> Result<()> {
        let bytes = self.unchecked_bytes.get() + bytes + OVERHEAD;
        self.unchecked_bytes.set(bytes % BYTES_PER_CHECK);
        (0..bytes / BYTES_PER_CHECK).try_for_each(|_| self.view.check())
    }

    /// Charges memory to the budget until it is released. Errors: `Refused` beyond the limit.
    pub(super) fn hold(&self, bytes: usize) -> Result<()> {
        self.held_bytes.update(|held| held + bytes);
        if self.held_bytes.get() > limits::AGGREGATION_BYTES {
            return Err(Error::Refused(format!(
                "the pipeline would keep more than {} MiB in its groups and sorts; narrow it by $match, group by fewer values, \
                 or give a $sort a $project before it or a $limit after it",
                limits::AGGREGATION_BYTES >> 20
            )));
        }
        Ok(())
    }

    /// Charges memory to the budget while `work` runs.
    pub(super) fn holding<T>(&self, bytes: usize, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.hold(bytes)?;
        let result = work();
        self.release(bytes);
        result
    }

    pub(super) fn release(&self, bytes: usize) {
        self.held_bytes.update(|held| held.saturating_sub(bytes));
    }
}
