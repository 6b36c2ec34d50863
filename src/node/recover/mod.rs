//! Disaster recovery, offline: when a quorum is lost permanently, when all nodes are, or when a node has to come back as a new
//! one.
//!
//! [`survey()`] compares what survived, and changes nothing. [`apply`] makes the first node of a new cluster from a survivor,
//! [`restore()`] from a backup, and [`rehearse()`] finds out whether a backup can be restored. To put a directory aside there is
//! [`LockedDirectory::set_aside`](crate::identity::LockedDirectory::set_aside).

mod rehearse;
mod restore;
mod survey;

pub use rehearse::rehearse;
pub use restore::{NewCluster, NewEpoch, RestoreOptions, Restored, apply, restore};
pub use survey::{Survey, Survivor, survey};
