//! The ledger records in order what the nodes did and which faults happened. It is the trace of a seed, and the input of the
//! invariants. The calls of clients are in the histories of their workloads instead.

use std::{
    fmt::Write as _,
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore_api::model::Position;
use meshstore_core::Commit;
use meshstore_raft::state_machine::Observer;

use super::environment::Knobs;

/// An event at a simulated time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A node was started.
    Started { node: u64 },
    /// A node became leader.
    Leads { node: u64, term: u64 },
    /// A node applied an entry.
    Applied { node: u64, position: Position, commits: Vec<Commit> },
    /// A fault began or ended.
    Fault(String),
    /// A node stopped by itself.
    Stopped { node: u64, reason: String },
    /// The result of an operator's change of the membership.
    Churned { change: String, outcome: String },
    /// A node has reported that it needs no old key.
    Rotated { node: u64 },
    /// The summary of a liveness phase that was passed.
    Live(String),
    /// The members of the cluster at the end.
    Members { nodes: Vec<u64> },
    /// The status that a node reported at the end.
    Final { node: u64, applied_index: u64, revision: u64, state_hash: String },
}

/// The ledger. Clones are handles of the same ledger.
#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<Vec<(Duration, Event)>>>);

impl Ledger {
    /// Records an event that happens on a host.
    pub fn record(&self, event: Event) {
        self.record_at(turmoil::sim_elapsed().unwrap_or_default(), event);
    }

    /// Records an event outside of any host.
    pub fn record_at(&self, at: Duration, event: Event) {
        self.0.lock().unwrap().push((at, event));
    }

    pub fn events(&self) -> Vec<(Duration, Event)> {
        self.0.lock().unwrap().clone()
    }

    /// The node that last became leader.
    pub fn leader(&self) -> Option<u64> {
        let events = self.0.lock().unwrap();
        events.iter().rev().find_map(|(_, event)| match event {
            Event::Leads { node, .. } => Some(*node),
            _ => None,
        })
    }

    /// How often a node became leader.
    pub fn elections(&self) -> usize {
        self.0.lock().unwrap().iter().filter(|(_, event)| matches!(event, Event::Leads { .. })).count()
    }

    /// An observer that records a node's events, and injects faults into its apply.
    pub fn observer(&self, node: u64, knobs: Arc<Knobs>) -> Arc<dyn Observer> {
        Arc::new(NodeObserver { node, ledger: self.clone(), knobs })
    }

    /// A readable account of a failed seed, without the applied entries.
    pub fn history(&self) -> String {
        let mut text = String::new();
        for (at, event) in self.0.lock().unwrap().iter() {
            if !matches!(event, Event::Applied { .. }) {
                let _ = writeln!(text, "{:>9.3} s  {event:?}", at.as_secs_f64());
            }
        }
        text
    }
}

struct NodeObserver {
    node: u64,
    ledger: Ledger,
    knobs: Arc<Knobs>,
}

impl Observer for NodeObserver {
    fn committed(&self, position: Position, commits: &[Commit]) {
        self.ledger.record(Event::Applied { node: self.node, position, commits: commits.to_vec() });
    }

    fn leads(&self, term: u64) {
        self.ledger.record(Event::Leads { node: self.node, term });
    }

    fn loses_a_record(&self, _: Position) -> bool {
        self.knobs.take_loss()
    }

    fn holds_up_apply(&self) -> bool {
        self.knobs.holds_up_apply()
    }
}
