//! Released names and signatures that have a successor. Each forwards to it.

use meshstore_api::{
    Result,
    model::transaction::{Compare, Operation},
};

use crate::pending::{CommittedState, Pending, StageOutcome, WriteLimits};

impl Pending {
    /// Forwards to [`Self::stage`].
    #[deprecated(note = "use `stage`")]
    pub fn take(
        &mut self,
        committed: &CommittedState<'_>,
        (guards, compares): (&[Compare], &[Compare]),
        operations: &[Operation],
        limits: WriteLimits<'_>,
    ) -> Result<StageOutcome> {
        self.stage(committed, guards, compares, operations, limits)
    }
}
