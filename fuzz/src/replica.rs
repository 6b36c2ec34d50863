//! An in-memory replica, with views for the layers to read.

use std::sync::Arc;

use bytes::Bytes;
use meshstore::{Cause, Error, Result};
use meshstore_api::{
    error::Fault,
    model::{
        Outcome,
        proposal::{Action, Batch, Guards, Proposal},
        transaction::Compare,
    },
};
use meshstore_core::{Commit, Meta, State, View, view::Source};
use meshstore_test_support::state_machine::{Pairs, logged};

/// A state machine and its key-value pairs. Cloning is cheap, because the pairs are copied on write.
#[derive(Clone, Default)]
pub struct Replica {
    state: State,
    pairs: Arc<Pairs>,
    /// Log time of the next batch.
    pub log_time_ms: u64,
    /// Wall time of the next batch.
    pub wall_ms: u64,
}

impl Replica {
    /// An empty replica with the given log time and wall time.
    pub fn at(log_time_ms: u64, wall_ms: u64) -> Self {
        Self { log_time_ms, wall_ms, ..Self::default() }
    }

    /// Applies an action without guards, then audits the state.
    pub fn apply(&mut self, action: Action) -> Outcome {
        let (outcome, _) = self.propose(vec![], action);
        self.audit();
        outcome
    }

    /// Applies a proposal guarded by `compares`. Returns its outcome and the resulting commits.
    pub fn propose(&mut self, compares: Vec<Compare>, action: Action) -> (Outcome, Vec<Commit>) {
        let guards = Guards { compares, ..Guards::default() };
        let proposal = Proposal { principal: "p".into(), call: None, guards, action };
        let log_time_ms = self.log_time_ms;
        let wall_ms = self.wall_ms;
        let batch = logged(&Batch { log_time_ms, wall_ms, proposals: vec![proposal] });
        let applied = self.state.apply(Arc::make_mut(&mut self.pairs), &batch).expect("no proposal breaks a node");
        (applied.outcomes.into_iter().next().expect("one outcome for one proposal"), applied.commits)
    }

    /// Asserts that the totals recorded for each scope match the stored pairs.
    pub fn audit(&self) {
        self.pairs.audit(self.state.meta());
    }

    pub fn meta(&self) -> &Meta {
        self.state.meta()
    }

    pub fn revision(&self) -> u64 {
        self.state.meta().revision
    }

    pub fn view(&self) -> View {
        View::new(self.revision(), Box::new(PairsSource(Arc::clone(&self.pairs))))
    }
}

struct PairsSource(Arc<Pairs>);

impl Source for PairsSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        use meshstore_core::Base;
        Ok(self.0.range(start, end, limit).expect("a map does not fail"))
    }

    fn fault(&self, fault: Fault) -> Error {
        Error::unavailable(Cause::Other, fault.to_string())
    }
}
