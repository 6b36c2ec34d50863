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
    /// The part of the cache for a reader of `revision`. `newest` is the scope's account at that revision or a later
    /// one. `None` if the scope has changed since `revision`: its hash at that time is not known.
    #[deprecated(note = "a `View` caches what is computed from a scope")]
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    #[expect(deprecated, reason = "the released call is what is tested")]
    fn a_cached_result_is_found_only_for_the_same_pairs() {
        let cache = Cache::new(10_000);
        let of = |hash, last_revision, revision| {
            cache.of(ScopeId::new(1, 1), Account { hash, last_revision, ..Account::default() }, revision)
        };
        of(7, 3, 5).unwrap().put("a".into(), Arc::new(1_u8), 1);
        assert_eq!(of(7, 3, 3).unwrap().get::<u8>("a"), Some(Arc::new(1)));
        assert!(of(7, 3, 2).is_none(), "a revision before the last change");
        assert_eq!(of(8, 6, 9).unwrap().get::<u8>("a"), None, "the scope has changed");
    }
}
