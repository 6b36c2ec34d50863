//! Reads within a write. An operation may read single records, for example to return a changed document. Within an
//! interactive transaction these reads are served at once from its view, before or after the write depending on their
//! position, and the commit does not contain them.
//!
//! The guards that check whether other transactions have changed a scope are evaluated here, too.

use std::borrow::Cow;

use meshstore_api::{
    Result,
    model::{
        Key, OperationResult, Outcome,
        transaction::{Compare, Operation, Relation, ScopeField},
    },
};
use meshstore_core::{Pending, index_range, pending::CommittedState};

use super::{Transaction, committed_revision};
use crate::list::successor;

/// The operations of a write, split into writes and reads of single records.
pub(super) struct SplitOperations<'a> {
    pub(super) writes: Cow<'a, [Operation]>,
    /// The keys to read, with the positions of their operations.
    keys: Vec<(usize, &'a Key)>,
    /// The position of the first write.
    first_write: usize,
}

impl<'a> SplitOperations<'a> {
    pub(super) fn new(operations: &'a [Operation]) -> Self {
        let read_key = |operation: &'a Operation| match operation {
            Operation::Range { start, end, limit: 1 } if **end == *successor(start.as_bytes()) => Some(start),
            _ => None,
        };
        let numbered = operations.iter().enumerate();
        let keys: Vec<_> =
            numbered.filter_map(|(position, operation)| Some((position, read_key(operation)?))).collect();
        let writes = match keys.is_empty() {
            true => Cow::Borrowed(operations),
            false => operations.iter().filter(|operation| read_key(operation).is_none()).cloned().collect(),
        };
        let first_write = operations.iter().position(|operation| read_key(operation).is_none()).unwrap_or(0);
        Self { writes, keys, first_write }
    }

    /// Serves the reads that come before the first write, with their positions.
    ///
    /// Errors: those of the source.
    pub(super) fn read_before_writes(
        &self,
        transaction: &mut Transaction,
        committed: &CommittedState<'_>,
    ) -> Result<Vec<(usize, OperationResult)>> {
        let before = self.keys.iter().filter(|(position, _)| *position < self.first_write);
        before.map(|(position, key)| Ok((*position, transaction.read_record(committed, key)?))).collect()
    }

    /// Inserts the results of all reads into the outcome. Errors: those of the source.
    pub(super) fn insert_results(
        &self,
        transaction: &mut Transaction,
        committed: &CommittedState<'_>,
        mut outcome: Outcome,
        before: Vec<(usize, OperationResult)>,
    ) -> Result<Outcome> {
        let Outcome::Applied { succeeded: true, results, .. } = &mut outcome else { return Ok(outcome) };
        let mut reads = before;
        for (position, key) in self.keys.iter().filter(|(position, _)| *position >= self.first_write) {
            reads.push((*position, transaction.read_record(committed, key)?));
        }
        for (position, result) in reads {
            results.insert(position.min(results.len()), result);
        }
        Ok(outcome)
    }
}

impl Transaction {
    /// Reads a record from the transaction's view, and records the read.
    fn read_record(&mut self, committed: &CommittedState<'_>, key: &Key) -> Result<OperationResult> {
        if self.is_serializable() {
            self.reads.note_record(key.clone(), committed_revision(committed, key)?);
        }
        let found = self.pending.record(committed, key)?;
        Ok(OperationResult::Records(found.map(|record| (key.clone(), record)).into_iter().collect()))
    }

    /// The guards that remain to be evaluated on the transaction's view. A guard that a scope is unchanged would fail there once
    /// the transaction itself has written to the scope. Such guards are evaluated here, on the committed state, since the layer has
    /// seen the transaction's own writes. `None` if one of them does not hold.
    pub(super) fn guards_for_own_view<'g>(
        &self,
        committed: &CommittedState<'_>,
        guards: &'g [Compare],
    ) -> Result<Option<Cow<'g, [Compare]>>> {
        if !guards.iter().any(|guard| self.is_on_committed_state(guard)) {
            return Ok(Some(Cow::Borrowed(guards)));
        }
        let (on_committed, remaining): (Vec<_>, Vec<_>) =
            guards.iter().cloned().partition(|guard| self.is_on_committed_state(guard));
        for guard in &on_committed {
            if !Pending::holds(committed, guard)? {
                return Ok(None);
            }
        }
        Ok(Some(Cow::Owned(remaining)))
    }

    /// Whether a compare must be evaluated without this transaction's writes: it guards a range of an index, or a scope that the
    /// transaction has written to.
    pub(super) fn is_on_committed_state(&self, compare: &Compare) -> bool {
        index_range::is_guard(compare)
            || matches!(
                compare,
                Compare::Scope { scope, field: ScopeField::LastRevision, relation: Relation::LessOrEqual, .. }
                    if self.pending.writes_in(*scope)
            )
    }
}
