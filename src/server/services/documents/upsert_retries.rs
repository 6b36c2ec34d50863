//! Returns an error that explains the cause when an upsert starves.
//!
//! An upsert whose filter cannot use an index inserts only if the whole collection is unchanged since its search. On a
//! large, busy collection that never happens. A deadline error would advise the caller to allow more time, which does
//! not help.

use std::sync::atomic::{AtomicU32, Ordering};

use meshstore_api::{Error, Result, model::document::Modified};
use meshstore_domain::{Write, transaction::is_whole_scan};

/// After this many lost races, an exceeded deadline is attributed to them.
const MIN_LOST_RACES: u32 = 2;

/// Counts the decisions of one call that depended on the whole collection. If the call is decided again, all of them
/// lost a race.
#[derive(Default)]
pub(super) struct UpsertRetries(AtomicU32);

impl UpsertRetries {
    /// Counts a decision and returns it. Errors: those of the decision, with `Refused` for a deadline that passed
    /// during a retry.
    pub(super) fn check(
        &self,
        collection: &str,
        decision: Result<(Option<Write>, Modified)>,
    ) -> Result<(Option<Write>, Modified)> {
        let lost_races = self.0.load(Ordering::Relaxed);
        match &decision {
            Ok((Some(write), _)) if write.guards.iter().any(is_whole_scan) => {
                self.0.store(lost_races + 1, Ordering::Relaxed);
                decision
            }
            Err(Error::DeadlineExceeded { .. }) if lost_races >= MIN_LOST_RACES => Err(Error::Refused(format!(
                "the upsert was not applied: other writes to {collection} outdated its search {lost_races} times in a row; add an \
                 index on the fields of its filter"
            ))),
            _ => decision,
        }
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::{ScopeId, keyspace, transaction::Compare};

    use super::*;

    /// The error of a call whose deadline passes after these decisions.
    fn error_after(decisions: usize, guards: &[Compare]) -> Error {
        let retries = UpsertRetries::default();
        for _ in 0..decisions {
            let write = Write::guarded(guards.to_vec(), vec![]);
            retries.check("shop.orders", Ok((Some(write), Modified::default()))).unwrap();
        }
        let timeout = Error::DeadlineExceeded {
            cause: meshstore_api::error::Cause::Other,
            deadline_ms: 1,
            waiting_for: "it".into(),
            may_have_applied: false,
        };
        retries.check("shop.orders", Err(timeout)).map(drop).unwrap_err()
    }

    #[test]
    fn only_repeated_races_for_the_whole_collection_explain_a_deadline() {
        let unindexed = [Compare::unchanged_since(ScopeId::new(keyspace::DOCUMENTS, 1_000), 7)];
        assert!(matches!(error_after(5, &unindexed), Error::Refused(reason) if reason.contains("5 times")));
        assert!(matches!(error_after(1, &unindexed), Error::DeadlineExceeded { .. }));
        assert!(matches!(error_after(5, &[]), Error::DeadlineExceeded { .. }));
    }
}
