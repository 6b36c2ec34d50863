//! Interactive transactions with optimistic concurrency control (OCC): writes are buffered between calls, and the read set is
//! validated at the commit.
//!
//! The ordinary layers handle a transaction's calls, on a view that includes its own writes ([`TransactionView`]). The
//! writes that they would propose are buffered here instead ([`Pending`]). The commit validates three things:
//!
//! * what was *read*, if the transaction is serializable. Reads are recorded below all layers, so this does not depend on what a
//!   layer does to serve a call;
//! * what each *write depended on*, at any isolation level: the guards and compares that its layer gave it. Conditions
//!   on the transaction's own writes are evaluated when the write is staged; what remains is the condition on the
//!   underlying committed records;
//! * what the *response* to a write revealed: "deleted" says that the record existed.
//!
//! The commit is one ordinary transaction of the core, guarded by all of these. So nothing is locked and nobody waits.
//! Of two transactions that conflict the second to commit is aborted, and its client learns which record conflicted.
//!
//! Limits: pending writes are combined and overlaid on views key by key, so operations that have no single key or no
//! known result are refused (dropping a scope, deleting a range, adding to a number). The sizes of scopes are taken
//! from the newest state, not from the transaction's revision, so that a write over a limit is refused at once. What
//! such a refusal, or the size of a namespace, reveals is not checked at the commit.

mod conflict;
mod guards;
mod operation_reads;

use std::{collections::BTreeMap, sync::Arc};

pub use conflict::{commit_error, describe_conflict, is_whole_scan};
use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, OperationResult, Outcome, Refusal, ScopeId,
        isolation::Isolation,
        keyspace,
        session::Attempt,
        transaction::{self as core, Compare, Operation},
    },
};
use meshstore_core::{
    Pending, View,
    constants::SESSION_OUTCOMES,
    index_range,
    pending::{CommittedState, StageOutcome, WriteLimits},
    results::CallResult,
    stored,
    transaction_view::{ReadLimits, Reads, SharedReads, TransactionView},
    view::Source,
};
use meshstore_store::codec;

use self::{guards::GuardSet, operation_reads::SplitOperations};
use super::{check, refusal};

/// Upper bound on the encoded size of a proposal without its operations and compares, in bytes.
const PROPOSAL_BYTES: usize = 4 << 10;

/// An interactive transaction: its pending writes, its read set and the guards of its commit.
#[derive(Clone, Debug)]
pub struct Transaction {
    isolation: Isolation,
    /// The revision at which it began. A serializable transaction reads as of this one.
    revision: u64,
    pending: Arc<Pending>,
    /// The revision of the view on which `pending` is based.
    base_revision: u64,
    reads: Reads,
    guards: GuardSet,
    /// The outcomes of its writes, by client session, for the deduplication of retries.
    sessions: BTreeMap<u64, SessionOutcomes>,
}

/// The outcomes of one session's writes.
#[derive(Clone, Debug, Default)]
struct SessionOutcomes {
    /// The client has received the responses to all lower sequence numbers.
    answered_below: u64,
    /// By sequence number.
    outcomes: BTreeMap<u64, CachedOutcome>,
}

/// The outcome of a write, kept for retries.
#[derive(Clone, Debug)]
struct CachedOutcome {
    /// Distinguishes a retry from a different request with the same sequence number.
    request_hash: Option<u64>,
    outcome: Outcome,
}

/// For how many sessions outcomes are remembered. A client normally has one.
const MAX_SESSIONS: usize = 16;

impl Transaction {
    /// Begins a transaction at a revision.
    pub fn begin(isolation: Isolation, revision: u64) -> Self {
        Self {
            isolation,
            revision,
            pending: Arc::default(),
            base_revision: revision,
            reads: Reads::default(),
            guards: GuardSet::default(),
            sessions: BTreeMap::new(),
        }
    }

    /// Whether all its reads show the revision at which it began, and are checked.
    pub fn is_serializable(&self) -> bool {
        self.isolation == Isolation::Serializable
    }

    /// The revision at which it began.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether it has written nothing.
    pub fn is_read_only(&self) -> bool {
        self.pending.is_empty()
    }

    /// Encoded size of everything that the commit will propose.
    fn bytes(&self) -> usize {
        self.pending.bytes() + self.guards.bytes + self.reads.bytes()
    }

    /// Approximate size in memory, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes() + self.pending.held()
    }

    /// What it has written.
    pub fn pending(&self) -> &Pending {
        &self.pending
    }

    /// Rebases the pending writes on the view that the next call sees.
    ///
    /// Errors: `TransactionAborted` if others have changed what the writes depend on; `Refused` if the view is older (a
    /// later page of a list), and the writes cannot be applied to its state.
    pub fn rebase(&mut self, committed: &CommittedState<'_>, revision: u64) -> Result<()> {
        if revision == self.base_revision {
            return Ok(());
        }
        self.check_definitions(committed, revision)?;
        if self.pending.is_empty() {
            // Discards the cached sizes of scopes, so that they are read again.
            self.pending = Arc::default();
        } else {
            match self.pending.laid_over(committed)? {
                Ok(rebased) => self.pending = Arc::new(rebased),
                Err(_) if revision < self.base_revision => return Err(stale_cursor()),
                Err(refusal) => {
                    let reason = refusal::describe(&refusal);
                    let text = format!("its writes conflict with what others have changed since it began: {reason}");
                    return Err(Error::TransactionAborted(text));
                }
            }
        }
        self.base_revision = revision;
        Ok(())
    }

    /// Checks that the definitions that the writes depend on (namespaces, collections, scope numbers, the topology)
    /// have not changed since the writes were staged. Otherwise records read from now on could not be combined with the
    /// pending ones.
    fn check_definitions(&self, committed: &CommittedState<'_>, revision: u64) -> Result<()> {
        let is_definition = |key: &Key| {
            matches!(
                key.scope().keyspace,
                keyspace::NAMESPACES | keyspace::COLLECTIONS | keyspace::SCOPE_NUMBERS | keyspace::TOPOLOGY
            )
        };
        for (key, mod_revision) in self.guards.records.iter().filter(|(key, _)| is_definition(key)) {
            if committed_revision(committed, key)? == *mod_revision {
                continue;
            }
            return Err(if revision < self.base_revision { stale_cursor() } else { self.conflict_on(key) });
        }
        Ok(())
    }

    /// The view for a call in the transaction, which includes its own writes. If the transaction is serializable, also the read set
    /// in which the reads of the call are recorded, in at most `max_bytes` bytes.
    pub fn view(&self, committed: Arc<dyn Source>, max_bytes: usize) -> (View, Option<SharedReads>) {
        let read_limits = ReadLimits {
            compares: limits::COMPARES.saturating_sub(self.reads.len() + self.guards.len()),
            bytes: (limits::TRANSACTION_BYTES - PROPOSAL_BYTES).saturating_sub(self.bytes()).min(max_bytes),
        };
        let reads = self.is_serializable().then(|| SharedReads::new(Reads::new(read_limits).into()));
        let source = TransactionView { ground: committed, pending: Arc::clone(&self.pending), reads: reads.clone() };
        (View::new(self.base_revision, Box::new(source)), reads)
    }

    /// Adds the reads of a call to those that the commit checks.
    pub fn add_reads(&mut self, reads: &mut Reads) {
        self.reads.absorb(reads);
    }

    /// The outcome of a retried write; `None` if the write is new. An attempt that arrives after the client has seen
    /// the response is not executed, as with writes outside of transactions.
    pub fn earlier_outcome(&mut self, attempt: Option<Attempt>) -> Option<Outcome> {
        let Attempt { session, sequence, answered_below, request, .. } = attempt?;
        if !self.sessions.contains_key(&session) && self.sessions.len() >= MAX_SESSIONS {
            return None;
        }
        let calls = self.sessions.entry(session).or_default();
        if answered_below > calls.answered_below {
            calls.answered_below = answered_below;
            calls.outcomes = calls.outcomes.split_off(&answered_below);
        }
        if sequence < calls.answered_below {
            return Some(Outcome::SessionExpired);
        }
        let CachedOutcome { request_hash, outcome } = calls.outcomes.get(&sequence)?;
        if request_hash.zip(request).is_some_and(|(first, retry)| first != retry) {
            return Some(Outcome::Refused { revision: self.base_revision, refusal: Refusal::NumberUsed { sequence } });
        }
        Some(outcome.clone())
    }

    /// Adds the result of a write that has just been staged to its outcome, and caches the outcome for retries.
    pub fn keep_result(&mut self, attempt: Attempt, result: &CallResult, outcome: &mut Outcome) {
        if let Outcome::Applied { results, .. } = outcome {
            result.attach(attempt.session, attempt.sequence, results);
            self.remember_outcome(attempt, outcome);
        }
    }

    fn remember_outcome(&mut self, Attempt { session, sequence, request, .. }: Attempt, outcome: &Outcome) {
        let Some(calls) = self.sessions.get_mut(&session) else { return };
        calls.outcomes.insert(sequence, CachedOutcome { request_hash: request, outcome: outcome.clone() });
        while calls.outcomes.len() > SESSION_OUTCOMES {
            if let Some((oldest, _)) = calls.outcomes.pop_first() {
                calls.answered_below = calls.answered_below.max(oldest + 1);
            }
        }
    }

    /// Makes the commit depend on a compare that is not evaluated now.
    ///
    /// Errors: `TransactionAborted` if the commit already depends on another state of the same record.
    pub fn add_guard(&mut self, compare: Compare) -> Result<()> {
        self.guards.add(compare).map_err(|key| self.conflict_on(&key))
    }

    /// Stages a write that a layer has prepared on the transaction's view. The outcome is what the core would return,
    /// except that the versions of written records are 0: they are known only at the commit. Reading them now would
    /// count as a read, and make blind writes conflict.
    ///
    /// Errors: `Refused` if the transaction would be too large, or the write cannot be deferred until the commit;
    /// `TransactionAborted` if others have changed what the write depends on. After an error nothing is added.
    pub fn stage(
        &mut self,
        committed: &CommittedState<'_>,
        guards: &[Compare],
        transaction: &core::Transaction,
        attempt: Option<Attempt>,
    ) -> Result<Outcome> {
        let core::Transaction { compares, then, otherwise } = transaction;
        if !otherwise.is_empty() {
            return Err(Error::Refused(
                "a transaction cannot contain operations for the case that a condition does not hold".into(),
            ));
        }
        let operations = SplitOperations::new(then);
        let before = operations.read_before_writes(self, committed)?;
        let outcome = self.stage_writes(committed, guards, compares, &operations.writes)?;
        let outcome = operations.insert_results(self, committed, outcome, before)?;
        if let Some(attempt) = attempt
            && matches!(outcome, Outcome::Applied { .. })
        {
            self.remember_outcome(attempt, &outcome);
        }
        Ok(outcome)
    }

    /// Evaluates guards and compares, checks the limits, and adds the operations to the pending writes.
    fn stage_writes(
        &mut self,
        committed: &CommittedState<'_>,
        guards: &[Compare],
        compares: &[Compare],
        then: &[Operation],
    ) -> Result<Outcome> {
        let mut new_guards = GuardSet::default();
        for compare in guards.iter().chain(compares) {
            if let Some(compare) = self.committed_guard(committed, compare)? {
                new_guards.add(compare).map_err(|key| self.conflict_on(&key))?;
            }
        }
        if self.is_serializable() {
            self.guard_deletions(committed, then, &mut new_guards)?;
        }
        self.guard_recreations(then, &mut new_guards)?;
        self.guards.check(&new_guards).map_err(|key| self.conflict_on(&key))?;
        self.check_count(then, &new_guards)?;
        let max = limits::TRANSACTION_BYTES - PROPOSAL_BYTES;
        let guard_bytes = self.reads.bytes() + self.guards.bytes + new_guards.bytes;
        let revision = self.base_revision;
        let available_bytes = max.saturating_sub(guard_bytes);
        let reads = &self.reads;
        let compares_before = self.reads.len() + self.guards.len() + new_guards.len();
        let cascade_fits =
            |cascaded: &[Key]| compares_before + unguarded_keys(reads, cascaded).count() <= limits::COMPARES;
        let write_limits = WriteLimits { bytes: available_bytes, with: &cascade_fits };
        let staged = match self.guards_for_own_view(committed, guards)? {
            Some(guards) => Arc::make_mut(&mut self.pending).stage(committed, &guards, compares, then, write_limits)?,
            None => StageOutcome::Raced,
        };
        Ok(match staged {
            StageOutcome::TooLarge(bytes) => {
                check::check_length("transaction", bytes + guard_bytes, max)?;
                return Err(Error::Unexpected("what is too large is not".into()));
            }
            StageOutcome::Taken(results, cascaded) => {
                self.guards.merge(new_guards);
                self.guard_cascade(committed, &cascaded)?;
                let results = results.into_iter().map(without_version).collect();
                Outcome::Applied { revision, succeeded: true, results }
            }
            StageOutcome::Unmet => {
                self.record_compare_reads(committed, compares)?;
                Outcome::Applied { revision, succeeded: false, results: vec![] }
            }
            // Guards on a whole scope are evaluated against the newest state, even if the transaction reads an older
            // one. So the layer would only prepare the same write again.
            StageOutcome::Raced if self.is_serializable() => {
                return Err(self.aborted("others have changed data that a write depends on"));
            }
            StageOutcome::Raced => Outcome::Raced,
            StageOutcome::Refused(Refusal::NoSuchScope(_) | Refusal::ScopeNotNew(_)) if self.is_serializable() => {
                return Err(self.aborted("others have changed the namespaces or the collections"));
            }
            StageOutcome::Refused(Refusal::NoSuchScope(_) | Refusal::ScopeNotNew(_)) => Outcome::Raced,
            StageOutcome::Refused(refusal) => {
                self.record_refusal_reads(committed, &refusal)?;
                Outcome::Refused { revision, refusal }
            }
        })
    }

    /// Makes the commit depend on records that are deleted along with others. The commit deletes them by key, so each must be
    /// unchanged by then, and must not have come to belong to another record.
    fn guard_cascade(&mut self, committed: &CommittedState<'_>, cascaded: &[Key]) -> Result<()> {
        for key in unguarded_keys(&self.reads, cascaded) {
            let unchanged = Compare::written_at(key.clone(), committed_revision(committed, key)?);
            self.guards.add(unchanged).map_err(|key| self.conflict_on(&key))?;
        }
        Ok(())
    }

    /// Adds to the read set what a refusal has revealed: that a record exists, or that it does not.
    fn record_refusal_reads(&mut self, committed: &CommittedState<'_>, refusal: &Refusal) -> Result<()> {
        let (Refusal::UniqueTaken { owner: revealed, .. }
        | Refusal::MissingReference { missing: revealed, .. }
        | Refusal::Restricted { referrer: revealed, .. }) = refusal
        else {
            return Ok(());
        };
        if self.is_serializable() && !self.pending.writes(revealed) {
            self.reads.note_record(revealed.clone(), committed_revision(committed, revealed)?);
        }
        Ok(())
    }

    /// The guards of the commit, and the transaction that it proposes.
    pub fn commit(&self) -> (Vec<Compare>, core::Transaction) {
        let GuardSet { records, exists, others, .. } = &self.guards;
        let read = self.reads.records().filter(|(key, _)| !records.contains_key(*key));
        let written = records.iter().map(|(key, mod_revision)| (key, *mod_revision)).chain(read);
        let exists = exists.iter().map(|(key, exists)| Compare::Exists { key: key.clone(), exists: *exists });
        let guards = written.map(|(key, mod_revision)| Compare::written_at(key.clone(), mod_revision)).chain(exists);
        let mut guards: Vec<_> = guards.chain(others.iter().cloned()).chain(self.reads.others(self.revision)).collect();
        if guards.len() > limits::COMPARES {
            index_range::widen(&mut guards);
        }
        (guards, core::Transaction::blind(self.pending.operations()))
    }

    /// Translates a compare on the transaction's view into one on the underlying committed records. Returns `None` if
    /// nothing remains to be checked at the commit.
    fn committed_guard(&self, committed: &CommittedState<'_>, compare: &Compare) -> Result<Option<Compare>> {
        Ok(match compare {
            Compare::Number { key, .. } if self.pending.writes(key) => {
                Some(Compare::written_at(key.clone(), committed_revision(committed, key)?))
            }
            Compare::Exists { key, .. } | Compare::Value { key, .. } | Compare::HasEntry { key, .. }
                if self.pending.writes(key) =>
            {
                None
            }
            unchanged if self.is_on_committed_state(unchanged) => Some(unchanged.clone()),
            Compare::Scope { scope, .. } if self.pending.writes_in(*scope) => return Err(unsupported_range_guard()),
            Compare::Unchanged { start, .. } if self.pending.writes_in(start.scope()) => {
                return Err(unsupported_range_guard());
            }
            other => Some(other.clone()),
        })
    }

    /// Makes the commit depend on what the responses to deletions reveal: whether the record existed.
    fn guard_deletions(
        &self,
        committed: &CommittedState<'_>,
        operations: &[Operation],
        new_guards: &mut GuardSet,
    ) -> Result<()> {
        for operation in operations {
            let Operation::Delete { key } = operation else { continue };
            // If a compare of this write already checks whether the record exists, the response reveals nothing more.
            if !self.pending.writes(key) && !new_guards.exists.contains_key(key) {
                let exists = committed.source.get(key.as_bytes())?.is_some();
                new_guards.add(Compare::Exists { key: key.clone(), exists }).map_err(|key| self.conflict_on(&key))?;
            }
        }
        Ok(())
    }

    /// Records what a compare that did not hold has revealed: the state of its record.
    fn record_compare_reads(&mut self, committed: &CommittedState<'_>, compares: &[Compare]) -> Result<()> {
        if !self.is_serializable() {
            return Ok(());
        }
        for compare in compares {
            let (Compare::Exists { key, .. } | Compare::Number { key, .. } | Compare::Value { key, .. }) = compare
            else {
                continue;
            };
            if !self.pending.writes(key) {
                self.reads.note_record(key.clone(), committed_revision(committed, key)?);
            }
        }
        Ok(())
    }

    /// Handles records that this transaction deleted and now writes again: the commit overwrites them instead of deleting them.
    /// References that others have made to them meanwhile would survive, although a deletion would have cascaded to the
    /// referring records. So the commit has a guard that their scope has no new references.
    fn guard_recreations(&self, operations: &[Operation], new_guards: &mut GuardSet) -> Result<()> {
        for operation in operations {
            let Operation::Put { key, .. } = operation else { continue };
            let can_be_referenced = matches!(key.scope().keyspace, keyspace::VALUES | keyspace::DOCUMENTS);
            if can_be_referenced && self.pending.deletes(key) {
                let referrers = ScopeId::new(keyspace::REFERRERS, key.scope().scope);
                let unchanged = Compare::unchanged_since(referrers, self.revision);
                new_guards.add(unchanged).map_err(|key| self.conflict_on(&key))?;
            }
        }
        Ok(())
    }

    fn check_count(&self, operations: &[Operation], new_guards: &GuardSet) -> Result<()> {
        let keys = operations.iter().filter_map(|operation| match operation {
            Operation::Put { key, .. } | Operation::PutUntil { key, .. } | Operation::Delete { key } => Some(key),
            _ => None,
        });
        let records = self.pending.len() + keys.filter(|key| !self.pending.writes(key)).count();
        let compares = self.reads.len() + self.guards.len() + new_guards.len();
        let within = |count: usize, max: usize, verb: &str| {
            let rule = || format!("may {verb} at most {max} records; split it");
            if count <= max { Ok(()) } else { Err(Error::invalid("transaction", format!("{count} records"), rule())) }
        };
        within(records, limits::TRANSACTION_RECORDS, "write")?;
        within(compares, limits::COMPARES, "depend on")
    }

    fn aborted(&self, reason: &str) -> Error {
        Error::TransactionAborted(format!("{reason} after revision {}", self.revision))
    }

    fn conflict_on(&self, key: &Key) -> Error {
        Error::TransactionAborted(format!(
            "{} was changed by others after a write that depends on it",
            refusal::describe_key(key)
        ))
    }
}

/// The keys of cascaded deletions that still need a guard at the commit. Records that were read are guarded
/// already, and attributes can never belong to another value.
fn unguarded_keys<'k>(reads: &Reads, cascaded: &'k [Key]) -> impl Iterator<Item = &'k Key> {
    cascaded.iter().filter(|key| key.scope().keyspace != keyspace::ATTRIBUTES && !reads.has(key))
}

fn stale_cursor() -> Error {
    Error::Refused("the transaction has written data since the previous page was read: start the list again".into())
}

/// Encoded size of operations.
pub fn bytes_of(operations: &[Operation]) -> usize {
    operations.iter().map(codec::payload_len).sum()
}

fn unsupported_range_guard() -> Error {
    Error::Refused(
        "a transaction cannot check whether a list is unchanged if it has written to that list itself".into(),
    )
}

/// The revision of the last write of a committed record; 0 if the record does not exist.
fn committed_revision(committed: &CommittedState<'_>, key: &Key) -> Result<u64> {
    let Some(bytes) = committed.source.get(key.as_bytes())? else { return Ok(0) };
    let record = stored::decode(key.as_bytes(), &bytes).map_err(|fault| committed.source.fault(fault))?;
    Ok(record.mod_revision)
}

fn without_version(result: OperationResult) -> OperationResult {
    match result {
        OperationResult::Put { key, version: _ } => OperationResult::Put { key, version: 0 },
        other => other,
    }
}
