//! Leases, locks and fencing tokens, as clients and layers use them.

use std::fmt;

use bytes::Bytes;

use crate::model::mesh::RecordId;

/// A lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Its id.
    pub id: u64,
    /// The time to live, counted from the last renewal, in milliseconds of log time.
    pub ttl_ms: u64,
    /// The remaining time, in milliseconds. The leader uses its clock; another node uses the time of the last entry that it has
    /// applied, so its value may be too high, but never too low.
    pub remaining_ms: u64,
    /// The principal who created it.
    pub principal: String,
    /// When it was granted, in milliseconds since 1970.
    pub granted_at_ms: u64,
    /// When it was last renewed, in milliseconds since 1970.
    pub kept_at_ms: u64,
    /// The revision that granted it.
    pub create_revision: u64,
    /// The revision of the last renewal.
    pub mod_revision: u64,
    /// 1 when it was granted, and 1 more after each renewal.
    pub version: u64,
}

/// A key that is attached to a lease, and is deleted with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachedKey {
    /// A record of mesh storage.
    Record(RecordId),
    /// A value of the storage contract.
    Value {
        /// Its namespace.
        namespace: String,
        /// Its key.
        key: String,
    },
    /// A lock that the lease holds.
    Lock(String),
    /// A lock for which the lease waits.
    WaitsFor(String),
}

impl fmt::Display for AttachedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Record(RecordId::Message(id)) => write!(f, "message {id}"),
            Self::Record(RecordId::State(key)) => write!(f, "state {key}"),
            Self::Record(RecordId::NodeState(node_id)) => write!(f, "node state {node_id}"),
            Self::Record(RecordId::Route(destination)) => write!(f, "route {destination}"),
            Self::Record(RecordId::Config(key)) => write!(f, "config {key}"),
            Self::Record(RecordId::LogEntry(id)) => write!(f, "log entry {}/{} of {}", id.term, id.index, id.group),
            Self::Value { namespace, key } => write!(f, "value {key} in namespace {namespace}"),
            Self::Lock(name) => write!(f, "lock {name}"),
            Self::WaitsFor(name) => write!(f, "place in the queue of lock {name}"),
        }
    }
}

/// The result of renewing several leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renewals {
    /// The id of each lease that was renewed, and its new time to live in milliseconds.
    pub kept: Vec<(u64, u64)>,
    /// The leases that do not exist, or have expired.
    pub missing: Vec<u64>,
}

/// Makes a write depend on a lock: it is refused unless the lock is held with this token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The name of the lock.
    pub lock: String,
    /// The fencing token.
    pub token: u64,
}

/// The holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The fencing token, which is greater than those of all earlier holders.
    pub token: u64,
    /// The lease with which the lock is held.
    pub lease: u64,
    /// The principal who took the lock.
    pub principal: String,
    /// The value that the holder published.
    pub value: Bytes,
    /// When the lock was taken, in milliseconds since 1970.
    pub since_ms: u64,
}
