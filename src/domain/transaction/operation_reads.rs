//! Reads within a write. An operation may read single records, for example to answer a changed document. Within an open
//! transaction these reads are answered at once from its view, before or after the write as their position says, and the commit
//! does not contain them.
//!
//! The guards that ask whether others have changed a scope are evaluated here, too.

use std::borrow::Cow;

use meshstore_api::{
    Result,
    model::{
        Key, OperationResult, Outcome,
        transaction::{Compare, Operation, Relation, ScopeField},
    },
};
use meshstore_core::{Pending, pending::Ground};

use super::{Transaction, written_at};
use crate::list::successor;

/// The operations of a write, split into writes and reads of single records.
pub(super) struct Asked<'a> {
    pub(super) writes: Cow<'a, [Operation]>,
    /// The keys to read, with the positions of their operations.
    keys: Vec<(usize, &'a Key)>,
    /// The position of the first write.
    first: usize,
}

impl<'a> Asked<'a> {
    pub(super) fn apart(operations: &'a [Operation]) -> Self {
        let record = |operation: &'a Operation| match operation {
            Operation::Range { start, end, limit: 1 } if **end == *successor(start.as_bytes()) => Some(start),
            _ => None,
        };
        let places = operations.iter().enumerate();
        let keys: Vec<_> = places.filter_map(|(at, operation)| Some((at, record(operation)?))).collect();
        let writes = match keys.is_empty() {
            true => Cow::Borrowed(operations),
            false => operations.iter().filter(|operation| record(operation).is_none()).cloned().collect(),
        };
        let first = operations.iter().position(|operation| record(operation).is_none()).unwrap_or(0);
        Self { writes, keys, first }
    }

    /// Answers the reads that stand before the first write, with their positions.
    ///
    /// Errors: those of the source.
    pub(super) fn before(
        &self,
        transaction: &mut Transaction,
        ground: &Ground<'_>,
    ) -> Result<Vec<(usize, OperationResult)>> {
        let before = self.keys.iter().filter(|(at, _)| *at < self.first);
        before.map(|(at, key)| Ok((*at, transaction.shown(ground, key)?))).collect()
    }

    /// Inserts the answers to all reads into the outcome. Errors: those of the source.
    pub(super) fn answer(
        &self,
        transaction: &mut Transaction,
        ground: &Ground<'_>,
        (mut outcome, before): (Outcome, Vec<(usize, OperationResult)>),
    ) -> Result<Outcome> {
        let Outcome::Applied { succeeded: true, results, .. } = &mut outcome else { return Ok(outcome) };
        let mut answers = before;
        for (at, key) in self.keys.iter().filter(|(at, _)| *at >= self.first) {
            answers.push((*at, transaction.shown(ground, key)?));
        }
        for (at, answer) in answers {
            results.insert(at.min(results.len()), answer);
        }
        Ok(outcome)
    }
}

impl Transaction {
    /// Reads a record from the transaction's view, and records the read.
    fn shown(&mut self, ground: &Ground<'_>, key: &Key) -> Result<OperationResult> {
        if self.is_serializable() {
            self.reads.note_record(key.clone(), written_at(ground, key)?);
        }
        let found = self.pending.record(ground, key)?;
        Ok(OperationResult::Records(found.map(|record| (key.clone(), record)).into_iter().collect()))
    }

    /// The guards to evaluate on the transaction's view; `None` if one of the others does not hold. A guard that nobody has
    /// changed a scope would fail there once the transaction itself has written to the scope. So it is evaluated on the committed
    /// state; the layer has seen the transaction's own writes.
    pub(super) fn of_all<'g>(&self, ground: &Ground<'_>, guards: &'g [Compare]) -> Result<Option<Cow<'g, [Compare]>>> {
        if !guards.iter().any(|guard| self.is_of_others(guard)) {
            return Ok(Some(Cow::Borrowed(guards)));
        }
        let (others, all): (Vec<_>, Vec<_>) = guards.iter().cloned().partition(|guard| self.is_of_others(guard));
        for guard in &others {
            if !Pending::holds(ground, guard)? {
                return Ok(None);
            }
        }
        Ok(Some(Cow::Owned(all)))
    }

    pub(super) fn is_of_others(&self, compare: &Compare) -> bool {
        matches!(
            compare,
            Compare::Scope { scope, field: ScopeField::LastRevision, relation: Relation::LessOrEqual, .. }
                if self.pending.writes_in(*scope)
        )
    }
}
