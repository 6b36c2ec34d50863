//! Released names and signatures that have a successor. Each forwards to it.

use std::path::PathBuf;

use meshstore_api::error::{Fault, Result};
use meshstore_core::{View, sweep::Sweep};
use meshstore_platform::Disk;
use meshstore_raft::types::NodeId;
use tokio::time::Instant;

use crate::{
    Decide, NextChanges, Node, Watcher,
    identity::{Joining, LockedDirectory},
};

impl Node {
    /// Forwards to `keep_for_pages`.
    #[deprecated(note = "use `keep_for_pages`")]
    pub fn keep_for_message_pages(&self, view: &View) {
        self.keep_for_pages(view);
    }

    /// Forwards to [`Self::local_view`].
    #[deprecated(note = "use `local_view`")]
    pub fn view_at_hand(&self) -> Result<View> {
        self.local_view()
    }

    /// Forwards to [`Self::local_view_until`].
    #[deprecated(note = "use `local_view_until`")]
    pub fn view_at_hand_until(&self, deadline: Instant) -> Result<View> {
        self.local_view_until(deadline)
    }

    /// Forwards to [`Self::empty_view`].
    #[deprecated(note = "use `empty_view`")]
    pub fn blind(&self) -> View {
        self.empty_view()
    }

    /// Forwards to [`Self::spawn_leader_job`].
    #[deprecated(note = "use `spawn_leader_job`")]
    pub fn keep_doing(&self, name: &'static str, decide: Decide) {
        self.spawn_leader_job(name, decide);
    }

    /// Forwards to [`Self::spawn_sweep`].
    #[deprecated(note = "use `spawn_sweep`")]
    pub fn keep_sweeping(&self, name: &'static str, sweep: impl Sweep + 'static) {
        self.spawn_sweep(name, sweep);
    }
}

impl Watcher {
    /// Forwards to [`Self::changes_after`].
    #[deprecated(note = "use `changes_after`")]
    pub fn look(&self, after: u64) -> Result<NextChanges> {
        self.changes_after(after)
    }

    /// Forwards to [`Self::count_sent`].
    #[deprecated(note = "use `count_sent`")]
    pub fn told(&self, changes: usize) {
        self.count_sent(changes);
    }
}

impl Joining<'_> {
    /// Forwards to [`Self::check_same_cluster`].
    #[deprecated(note = "use `check_same_cluster`")]
    pub async fn check_place(&self) -> Result<(), Fault> {
        self.check_same_cluster().await
    }
}

impl LockedDirectory {
    /// Forwards to [`Self::commit_epoch`].
    #[deprecated(note = "use `commit_epoch`")]
    pub fn commit(
        self,
        disk: &dyn Disk,
        node: NodeId,
        (directory, cluster): (u128, u128),
    ) -> Result<Option<PathBuf>, Fault> {
        self.commit_epoch(disk, node, directory, cluster)
    }
}
