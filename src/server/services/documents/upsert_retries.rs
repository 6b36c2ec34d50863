//! Names the cause when an upsert starves.
//!
//! An upsert that no index serves inserts only if the whole collection is unchanged since its search. On a large, busy collection that
//! never happens. A deadline error would advise the caller to allow more time, which does not help.

use std::sync::atomic::{AtomicU32, Ordering};

use meshstore_api::{Error, Result};
use meshstore_domain::{Write, transaction::is_whole_scan};
use tokio::time::Instant;

/// So many searches in a row must have been outdated by other writes.
const MIN_RETRIES: u32 = 2;

/// Counts the decisions of one call that depend on the whole collection.
pub(super) struct UpsertRetries {
    started_at: Instant,
    deadline: Instant,
    decisions: AtomicU32,
}

impl UpsertRetries {
    pub(super) fn new(deadline: Instant) -> Self {
        Self { started_at: Instant::now(), deadline, decisions: AtomicU32::new(0) }
    }

    /// Notes a decision. Errors: `Refused` if it is a retry, and there is hardly time for another.
    pub(super) fn check(&self, collection: &str, write: Option<&Write>) -> Result<()> {
        if !write.is_some_and(|write| write.guards.iter().any(is_whole_scan)) {
            return Ok(());
        }
        let retries = self.decisions.fetch_add(1, Ordering::Relaxed);
        let time_per_decision = self.started_at.elapsed() / (retries + 1);
        if retries < MIN_RETRIES || Instant::now() + 3 * time_per_decision < self.deadline {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "the upsert was not applied: other writes to {collection} outdated its search {retries} times in a row; add an index on \
             the fields of its filter"
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meshstore_api::model::{ScopeId, keyspace, transaction::Compare};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_upsert_without_an_index_is_refused_and_only_near_its_deadline() {
        let guard = Compare::unchanged_since(ScopeId::new(keyspace::DOCUMENTS, 1_000), 7);
        let unindexed = Write::guarded(vec![guard], vec![]);
        let indexed = Write::guarded(vec![], vec![]);
        let retries = UpsertRetries::new(Instant::now() + Duration::from_secs(10));
        for second in 1..10 {
            tokio::time::advance(Duration::from_secs(1)).await;
            retries.check("shop.orders", Some(&indexed)).unwrap();
            assert_eq!(retries.check("shop.orders", Some(&unindexed)).is_err(), second >= 7, "after {second} s");
        }
    }
}
