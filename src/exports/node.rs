//! The released paths of `meshstore_node`. They are internal, so this list does not grow.

pub use meshstore_node::{
    Asked, ChangeContext, Consumers, Counts, Decide, Faults, Group, Hub, IdGenerator, Leader, Listed, ListedMember,
    Look, Measures, MemberList, MemberStatus, NewAddresses, NextChanges, Node, PagedViews, Parts, Permit, Piece, Queue,
    Queues, RemovedMember, Request, Running, Status, Vitals, WatchCounts, Watcher, check_encoded, check_keys,
    check_size, is_from_earlier_epoch, is_of_another, start,
};

pub mod backup {
    pub use meshstore_node::backup::{BackupFile, Contents, Kept, Outgoing, TemporaryBackup, padding};
}

pub mod identity {
    pub use meshstore_node::identity::{
        Address, Directory, Formed, Held, Joining, LockedDirectory, PAUSE, check_membership, form_cluster, identify,
        join_cluster, lost_log, recognise,
    };

    pub use crate::node::identity::bootstrap as form;

    pub mod bootstrap {
        pub use meshstore_node::identity::bootstrap::{
            Address, Formed, PAUSE, check_membership, form_cluster, identify, lost_log,
        };
    }
}

pub mod recover {
    pub use meshstore_node::recover::{
        Made, NewCluster, NewEpoch, Restored, Survey, Survivor, apply, rehearse, restore, survey,
    };
}
