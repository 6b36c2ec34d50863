//! Wakeups for jobs that ignore most log entries. Waking them for each entry would cost every write a context switch.

use meshstore_raft::consensus::LeadershipWatch;
use tokio::sync::watch;

use crate::Shared;

/// Changes of the leadership, and the [milestones](meshstore_raft::state_machine::Machine::milestones) of apply.
pub(crate) struct Wakeups<'s> {
    shared: &'s Shared,
    leadership: LeadershipWatch,
    milestones: watch::Receiver<()>,
}

/// The node is stopping.
pub(crate) struct Stopped;

impl<'s> Wakeups<'s> {
    pub(crate) fn new(shared: &'s Shared) -> Self {
        Self { shared, leadership: shared.consensus.watch_leadership(), milestones: shared.machine.milestones() }
    }

    /// Waits for a leadership change or milestone since the last call.
    pub(crate) async fn next(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            changed = self.milestones.changed() => changed.map_err(|_| Stopped),
            changed = self.shared.consensus.leadership_changed(&mut self.leadership) => changed.map_err(|_| Stopped),
        }
    }
}
