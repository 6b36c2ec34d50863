//! Released names and signatures that have a successor. Each forwards to it.

use meshstore_api::{
    Result,
    model::{
        ScopeId,
        transaction::{Compare, Operation},
    },
};

use crate::{
    cache::{Cache, ScopeCache},
    pending::{CommittedState, Pending, StageOutcome, WriteLimits},
    scope::Account,
};

impl Cache {
    /// The part for a reader of `revision`. `newest` is the scope's account at that revision or a later one. `None` if the scope
    /// has changed since `revision`: its hash at that time is not known.
    pub fn of(&self, scope: ScopeId, newest: Account, revision: u64) -> Option<ScopeCache> {
        (newest.last_revision <= revision).then(|| self.of_version(scope, newest.hash))
    }
}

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
