//! Applies log entries to the state: a pure function of both.

mod cascade;
pub(crate) mod commit;
mod compare;
mod compared;
mod constraints;
mod expiry;
mod guards;
mod history;
mod key_index;
mod operation;
pub(crate) mod overlay;
mod queue;
mod write_set;

use meshstore_api::{
    error::Fault,
    model::{
        OperationResult, Outcome, Refusal, key,
        proposal::{Action, Batch, Call, Proposal},
        transaction::{Operation, Put, Transaction},
    },
};
use meshstore_store::{Pair, codec};

pub use self::write_set::MemoryBound;
use self::{
    guards::HeldGuards,
    overlay::{Abort, Overlay},
    write_set::EntryMemory,
};
use crate::{
    base::Base,
    change::Commit,
    constants::{APPLY_VERSION, OUTCOME_BYTES, SESSIONS},
    derived,
    large_commit::LargeCommit,
    meta::{self, Meta},
    results::{self, CallResult},
    session::CallStatus,
};

/// The replicated state, except for the stored pairs, which are in a [`Base`].
#[derive(Clone, Debug, Default)]
pub struct State {
    meta: Meta,
    /// A lower bound of when the next record expires, in milliseconds of log time. Derived from the pairs; `None` if not known.
    next_expiry_ms: Option<u64>,
}

/// The result of applying a batch.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// One outcome for each proposal.
    pub outcomes: Vec<Outcome>,
    /// The transactions that changed something, including expiries, in order of revision.
    pub commits: Vec<Commit>,
}

/// The result of applying a batch in bounded memory.
#[derive(Debug)]
pub struct BoundedApplied {
    /// Outcomes and commits. A large commit appears here only in outline: its dropped scopes, and its written records
    /// without their previous versions.
    pub applied: Applied,
    /// The commits that did not fit into memory, in order of revision.
    pub large_commits: Vec<LargeCommit>,
}

/// The state that accumulates while a batch is applied.
struct BatchProgress<'a> {
    commits: Vec<Commit>,
    large_commits: Vec<LargeCommit>,
    memory: Option<EntryMemory<'a>>,
    held_guards: HeldGuards<'a>,
}

impl State {
    /// The state of a checkpoint.
    pub fn from_meta(meta: Meta) -> Self {
        Self { meta, next_expiry_ms: None }
    }

    /// The part of the state that is not stored as pairs.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// When the next record expires, if any does. The leader should advance log time by then.
    pub fn next_expiry_ms(&mut self, base: &impl Base) -> Result<Option<u64>, Fault> {
        if self.next_expiry_ms.is_none() && self.has_expiries() {
            let first = base.range(&derived::EXPIRY.prefix(), None, 1)?;
            self.next_expiry_ms = first.first().and_then(|(pair_key, _)| Some(derived::parse_expiry(pair_key)?.0));
        }
        Ok(self.next_expiry_ms.filter(|_| self.has_expiries()))
    }

    /// Applies the batch of one log entry. An `Err` means that the node is broken; a refused proposal is an outcome.
    pub fn apply(&mut self, base: &mut impl Base, batch: &Batch) -> Result<Applied, Fault> {
        self.apply_with_results(base, batch, &[])
    }

    /// Like [`State::apply`], for a log entry whose calls may carry results to be stored in their sessions.
    pub fn apply_with_results(
        &mut self,
        base: &mut impl Base,
        batch: &Batch,
        results: &[(u32, CallResult)],
    ) -> Result<Applied, Fault> {
        Ok(self.apply_batch(base, batch, results, None)?.applied)
    }

    /// Like [`State::apply_with_results`], with the same outcomes and state. Data that exceeds the bound is spilled to
    /// temporary files.
    pub fn apply_bounded(
        &mut self,
        base: &mut impl Base,
        batch: &Batch,
        results: &[(u32, CallResult)],
        bound: &MemoryBound<'_>,
    ) -> Result<BoundedApplied, Fault> {
        self.apply_batch(base, batch, results, Some(EntryMemory::new(bound)))
    }

    fn apply_batch<'a>(
        &mut self,
        base: &mut impl Base,
        batch: &'a Batch,
        results: &[(u32, CallResult)],
        memory: Option<EntryMemory<'a>>,
    ) -> Result<BoundedApplied, Fault> {
        let mut results = results.iter().peekable();
        let proposals = batch.proposals.len();
        let mut outcomes = Vec::with_capacity(proposals);
        let mut progress = BatchProgress {
            commits: Vec::with_capacity(proposals),
            large_commits: Vec::new(),
            memory,
            held_guards: HeldGuards::default(),
        };
        for (ordinal, proposal) in (0..).zip(&batch.proposals) {
            self.advance_time(base, batch, &mut progress)?;
            let result = results.next_if(|(position, _)| *position == ordinal).map(|(_, result)| result);
            let outcome = self.apply_one(base, batch, proposal, result, &mut progress)?;
            outcomes.push(outcome);
        }
        let BatchProgress { commits, large_commits, .. } = progress;
        Ok(BoundedApplied { applied: Applied { outcomes, commits }, large_commits })
    }

    fn has_expiries(&self) -> bool {
        self.meta.scopes.get(&derived::EXPIRY).is_some_and(|scope| scope.account.count > 0)
    }

    /// Advances log time, and deletes the records that have expired.
    fn advance_time(
        &mut self,
        base: &mut impl Base,
        batch: &Batch,
        progress: &mut BatchProgress<'_>,
    ) -> Result<(), Fault> {
        self.meta.log_time_ms = self.meta.log_time_ms.max(batch.log_time_ms);
        let now_ms = self.meta.log_time_ms;
        self.meta.sessions.expire(now_ms);
        if !self.has_expiries() || self.next_expiry_ms.is_some_and(|next| next > now_ms) {
            return Ok(());
        }
        let mut overlay = Overlay::new(&self.meta, &*base, batch.wall_ms).with_memory(progress.memory.as_ref());
        let next = match overlay.expire(now_ms) {
            Ok(next) => next,
            Err(Abort::Fault(fault)) => return Err(fault),
            Err(Abort::Refused(refusal)) => return Err(Fault::bug(format!("expiry was refused: {refusal}"))),
        };
        // Set before the effect is committed, which may lower it again: a record whose expiry was postponed may be due earlier.
        let effect = overlay.has_changes().then(|| overlay.finish("")).transpose()?;
        self.next_expiry_ms = next;
        match effect {
            Some(effect) => self.commit_effect(base, effect, progress),
            None => Ok(()),
        }
    }

    fn apply_one<'a>(
        &mut self,
        base: &mut impl Base,
        batch: &Batch,
        proposal: &'a Proposal,
        result: Option<&CallResult>,
        progress: &mut BatchProgress<'a>,
    ) -> Result<Outcome, Fault> {
        let now_ms = self.meta.log_time_ms;
        if let Some(call) = &proposal.call {
            match self.meta.sessions.look_up(call, &proposal.principal, now_ms) {
                CallStatus::New => {}
                CallStatus::Answered(outcome) => {
                    return Overlay::new(&self.meta, &*base, 0).with_results(call, outcome);
                }
                CallStatus::Another => return Ok(self.refused_outcome(Refusal::NumberUsed { sequence: call.sequence })),
                CallStatus::Expired => return Ok(Outcome::SessionExpired),
            }
        }
        let outcome = match &proposal.action {
            Action::Transact(transaction) => self.transact(base, batch, proposal, transaction, result, progress)?,
            Action::OpenSession { ttl_ms } => self.open_session(&proposal.principal, *ttl_ms, now_ms),
            Action::KeepSession { session } if self.meta.sessions.keep(*session, &proposal.principal, now_ms) => {
                self.empty_outcome(true)
            }
            Action::KeepSession { .. } => Outcome::SessionExpired,
            Action::CloseSession { session } => {
                let closed = self.meta.sessions.close(*session, &proposal.principal);
                self.empty_outcome(closed)
            }
            Action::Refuse { reason } => self.refused_outcome(Refusal::Layer(reason.clone())),
            Action::Tick => self.empty_outcome(true),
            Action::SetApplyVersion(version) if *version > APPLY_VERSION => {
                return Err(meta::unknown_version(*version));
            }
            Action::SetApplyVersion(version) => {
                self.meta.apply_version = self.meta.apply_version.max(*version);
                self.empty_outcome(true)
            }
        };
        // `Raced` is not remembered, so that the call can be proposed again under the same sequence number.
        if let Some(call) = proposal.call.as_ref().filter(|_| outcome != Outcome::Raced) {
            self.meta.sessions.record(call, &outcome);
        }
        Ok(outcome)
    }

    fn transact<'a>(
        &mut self,
        base: &mut impl Base,
        batch: &Batch,
        proposal: &'a Proposal,
        transaction: &Transaction,
        result: Option<&CallResult>,
        progress: &mut BatchProgress<'a>,
    ) -> Result<Outcome, Fault> {
        let mut overlay = Overlay::new(&self.meta, &*base, batch.wall_ms).with_memory(progress.memory.as_ref());
        if !overlay.guards_hold(&proposal.guards, progress.held_guards)? {
            return Ok(Outcome::Raced);
        }
        progress.held_guards = HeldGuards { compares: &proposal.guards.compares, revision: self.meta.revision };
        let succeeded = overlay.all_hold(&transaction.compares)?;
        let operations = if succeeded { &transaction.then } else { &transaction.otherwise };
        let run = |overlay: &mut Overlay<'_, _>| {
            let mut results = Vec::with_capacity(operations.len());
            for operation in operations {
                results.push(overlay.execute(operation, self.meta.log_time_ms)?);
            }
            overlay.check_constraints()?;
            if let Some((call, result)) = proposal.call.as_ref().zip(result) {
                result.attach(call.session, call.sequence, &mut results);
                overlay.store_large_results(call, &results)?;
            }
            Ok(results)
        };
        let results = match run(&mut overlay) {
            Ok(results) => results,
            Err(Abort::Refused(refusal)) => return Ok(self.refused_outcome(refusal)),
            Err(Abort::Fault(fault)) => return Err(fault),
        };
        if overlay.has_changes() {
            let effect = overlay.finish(&proposal.principal)?;
            self.commit_effect(base, effect, progress)?;
        }
        Ok(Outcome::Applied { revision: self.meta.revision, succeeded, results })
    }

    fn commit_effect(
        &mut self,
        base: &mut impl Base,
        effect: commit::Effect,
        progress: &mut BatchProgress<'_>,
    ) -> Result<(), Fault> {
        effect.apply_to(&mut self.meta);
        effect.pairs.iter().for_each(|pair| self.note_expiry(pair));
        match effect.spill {
            Some(spill) => {
                let start = derived::EXPIRY.prefix();
                for pair in spill.range(&start, key::prefix_end(&start).as_deref(), false) {
                    self.note_expiry(&pair?);
                }
                base.write_spill(effect.commit.revision, spill)?;
            }
            None => base.write(effect.commit.revision, effect.pairs)?,
        }
        if let Some(memory) = &mut progress.memory {
            memory.used_bytes += effect.memory_bytes;
        }
        progress.commits.push(effect.commit);
        progress.large_commits.extend(effect.large_commit);
        Ok(())
    }

    /// Lowers `next_expiry_ms` if the pair is a new expiry that is due earlier.
    fn note_expiry(&mut self, (pair_key, value): &Pair) {
        if value.is_some() && key::scope_of(pair_key) == Some(derived::EXPIRY) {
            let at_ms = derived::parse_expiry(pair_key).map(|(at_ms, _)| at_ms);
            self.next_expiry_ms = self.next_expiry_ms.zip(at_ms).map(|(next, at_ms)| next.min(at_ms));
        }
    }

    fn open_session(&mut self, principal: &str, ttl_ms: u64, now_ms: u64) -> Outcome {
        if self.meta.sessions.len() >= SESSIONS {
            return self.refused_outcome(Refusal::TooManySessions);
        }
        self.meta.revision += 1;
        self.meta.sessions.open(self.meta.revision, principal, ttl_ms, now_ms);
        self.empty_outcome(true)
    }

    fn empty_outcome(&self, succeeded: bool) -> Outcome {
        Outcome::Applied { revision: self.meta.revision, succeeded, results: Vec::new() }
    }

    fn refused_outcome(&self, refusal: Refusal) -> Outcome {
        Outcome::Refused { revision: self.meta.revision, refusal }
    }
}

impl<B: Base> Overlay<'_, B> {
    /// Stores the results of a call as a record, if they are too large for its session.
    fn store_large_results(&mut self, call: &Call, results: &Vec<OperationResult>) -> Result<(), Abort> {
        if codec::payload_len(results) > OUTCOME_BYTES {
            let key = results::key(call.session, call.sequence);
            let put = Put::value(codec::encode_payload(results));
            self.execute(&Operation::Put { key, put }, self.meta.log_time_ms)?;
        }
        Ok(())
    }

    /// Completes a remembered outcome with the results that were stored as a record, if there is one.
    fn with_results(&self, call: &Call, outcome: Outcome) -> Result<Outcome, Fault> {
        if let Outcome::AppliedEarlier { revision, succeeded } = outcome
            && let Some(record) = self.record(&results::key(call.session, call.sequence))?
        {
            return Ok(Outcome::Applied { revision, succeeded, results: results::decode(&record)? });
        }
        Ok(outcome)
    }
}
