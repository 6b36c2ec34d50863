//! The interface of sweeps: background work on the leader that goes through many records in small steps. What is left to do
//! follows from the state. A sweep only remembers its position, so a new leader can start it again at any time.

use meshstore_api::{
    error::Result,
    model::{
        ScopeId,
        transaction::{Compare, Transaction},
    },
};

use crate::{View, scope::Account};

/// What a step can read.
pub struct SweepContext<'a> {
    /// Opens a view of the newest revision. A view kept for later steps costs memory, and may be ended.
    pub view: &'a dyn Fn() -> Result<View>,
    /// The current wall time, in milliseconds since 1970.
    pub wall_ms: u64,
    /// Count, bytes and last change of a scope, at the revision of an earlier view or a later one.
    pub account: &'a dyn Fn(ScopeId) -> Account,
}

/// What to do after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose this transaction with these guards, then take the next step.
    Propose(Vec<Compare>, Transaction),
    /// Take the next step soon.
    Next,
    /// Take the next step after this many milliseconds.
    Rest(u64),
}

/// Background work in steps, each of which reads a bounded part of the state.
pub trait Sweep: Send {
    /// Takes the next step.
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step>;

    /// The last step has failed, or its proposal was not applied. The sweep keeps its position, since starting over could lose the same
    /// race forever. It must only make sure that it comes back to that work.
    fn after_failure(&mut self) {}

    /// Forgets what it has learned, because another node was leader in between.
    fn begin_anew(&mut self) {}
}

/// A sweep that remembers nothing.
impl<F: Fn(&SweepContext<'_>) -> Result<Step> + Send> Sweep for F {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        self(context)
    }
}

/// How many records a pass may read in vain without a longer pause.
const FREE_READS: u64 = 1_000;
/// The pause for each further one, in milliseconds. A read takes some microseconds, so rescans use about a thousandth of a core.
const PAUSE_PER_READ_MS: u64 = 10;

/// How long a sweep waits before it reads again what it has found to need nothing, in milliseconds.
pub fn rescan_pause_ms(reads: u64) -> u64 {
    reads.saturating_sub(FREE_READS) * PAUSE_PER_READ_MS
}
