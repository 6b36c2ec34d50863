//! Tracks failed writes in interactive transactions, so that a commit cannot silently apply only the successful ones.
//!
//! The caller's side has to remember them. The store never receives a value that could not be serialized, and does not know
//! whether a caller gave up on a call that timed out.
//!
//! An *unmet condition* (`AlreadyExists`, `ConditionFailed`, `NotFound`) does not count. It is information about the
//! data, and programs act on it within the transaction, as in "insert, or else update".

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::{Error, Result, limits};
use tokio::time::Instant;

/// How long a record is kept. No transaction stays open for longer, so older records belong to abandoned ones.
const RECORD_TTL: Duration = Duration::from_millis(limits::TRANSACTION_TIMEOUT_MAX_MS);

/// The failed writes of open transactions, by transaction id. For implementations of [`Storage`](crate::storage::Storage).
#[derive(Debug, Default)]
pub struct FailedWrites(Mutex<HashMap<String, Record>>);

#[derive(Debug)]
struct Record {
    since: Instant,
    /// The first write that failed, and why.
    failure: Option<String>,
    has_unmet_condition: bool,
}

/// A write in flight. If it is dropped without [`finish`](Self::finish), it counts as failed.
#[derive(Debug)]
pub struct PendingWrite<'a> {
    failed_writes: &'a FailedWrites,
    transaction: Option<String>,
    call: &'static str,
}

impl FailedWrites {
    /// Begins a write; `call` is its name in error messages. Without a transaction nothing is recorded.
    pub fn begin(&self, transaction: Option<&str>, call: &'static str) -> PendingWrite<'_> {
        PendingWrite { failed_writes: self, transaction: transaction.map(str::to_owned), call }
    }

    /// Checks that no write of the transaction has failed.
    ///
    /// Errors: `Refused`, which names the first failed write.
    pub fn check(&self, transaction: &str) -> Result<()> {
        let failure = self.records().get(transaction).and_then(|record| record.failure.clone());
        failure.map_or(Ok(()), |failure| Err(not_committed(&failure)))
    }

    /// Whether a write of the transaction returned an unmet condition.
    pub(crate) fn has_unmet_condition(&self, transaction: &str) -> bool {
        self.records().get(transaction).is_some_and(|record| record.has_unmet_condition)
    }

    /// Passes on the result of a commit or a rollback, and forgets the transaction unless it may still be open.
    pub fn end<T>(&self, transaction: &str, result: Result<T>) -> Result<T> {
        if matches!(result, Ok(_) | Err(Error::TransactionAborted(_))) {
            self.forget(transaction);
        }
        result
    }

    pub(super) fn forget(&self, transaction: &str) {
        self.records().remove(transaction);
    }

    fn record(&self, transaction: String, change: impl FnOnce(&mut Record)) {
        let since = Instant::now();
        let mut records = self.records();
        records.retain(|_, record| since.duration_since(record.since) < RECORD_TTL);
        change(records.entry(transaction).or_insert(Record { since, failure: None, has_unmet_condition: false }));
    }

    fn records(&self) -> MutexGuard<'_, HashMap<String, Record>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingWrite<'_> {
    /// Records the outcome of the write, and returns it.
    pub fn finish<T>(mut self, outcome: Result<T>) -> Result<T> {
        let Some(transaction) = self.transaction.take() else { return outcome };
        match &outcome {
            // The commit of an aborted transaction reports that itself.
            Ok(_) | Err(Error::TransactionAborted(_)) => {}
            Err(error) if is_unmet_condition(error) => {
                self.failed_writes.record(transaction, |record| record.has_unmet_condition = true);
            }
            Err(error) => self.fail(transaction, &error.to_string()),
        }
        outcome
    }

    fn fail(&self, transaction: String, reason: &str) {
        self.failed_writes.record(transaction, |record| {
            record.failure.get_or_insert_with(|| format!("{}: {reason}", self.call));
        });
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            self.fail(transaction, "it was cancelled before its response arrived");
        }
    }
}

pub(super) fn is_unmet_condition(error: &Error) -> bool {
    matches!(error, Error::AlreadyExists { .. } | Error::ConditionFailed(_) | Error::NotFound { .. })
}

/// The error for the commit of a transaction in which a write has failed.
pub(super) fn not_committed(failure: &str) -> Error {
    Error::Refused(format!("the transaction was not committed, because one of its writes has failed: {failure}"))
}
