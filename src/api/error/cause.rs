//! The causes of errors, and their names on the wire.

/// Why a call failed, where the variant of [`Error`](super::Error) leaves that open. Branch on this, never on an error's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// No leader is known, for example during an election.
    NoLeader,
    /// Only the leader serves the call, and this node does not lead.
    NotLeader,
    /// The leader does not hear from a majority of the voters.
    NoQuorum,
    /// The node or embedded store is shutting down, or has stopped.
    Stopping,
    /// The node has not found its cluster yet.
    Starting,
    /// The node does not know the call: upgrade the nodes before the clients.
    UnknownCall,
    /// There is no connection to the node, or from it to the leader.
    Unreachable,
    /// Too much work is in progress. Waiting helps.
    Overloaded,
    /// A disk is short of space.
    DiskFull,
    /// A rate or a capacity that an operator has set is used up.
    Quota,
    /// A mailbox is at its limit, and refuses senders.
    MailboxFull,
    /// An engine's outbox is at its limit.
    OutboxFull,
    /// Others held the lock for as long as the call waited.
    LockHeld,
    /// None of the above, or a cause that this client does not know.
    Other,
}

const NAMES: &[(Cause, &str)] = &[
    (Cause::NoLeader, "NO_LEADER"),
    (Cause::NotLeader, "NOT_LEADER"),
    (Cause::NoQuorum, "NO_QUORUM"),
    (Cause::Stopping, "STOPPING"),
    (Cause::Starting, "STARTING"),
    (Cause::UnknownCall, "UNKNOWN_CALL"),
    (Cause::Unreachable, "UNREACHABLE"),
    (Cause::Overloaded, "OVERLOADED"),
    (Cause::DiskFull, "DISK_FULL"),
    (Cause::Quota, "QUOTA"),
    (Cause::MailboxFull, "MAILBOX_FULL"),
    (Cause::OutboxFull, "OUTBOX_FULL"),
    (Cause::LockHeld, "LOCK_HELD"),
];

impl Cause {
    /// The value of `cause` in the metadata of `google.rpc.ErrorInfo`; `None` for [`Cause::Other`].
    pub fn name(self) -> Option<&'static str> {
        NAMES.iter().find(|(cause, _)| *cause == self).map(|(_, name)| *name)
    }

    /// The cause with this [name](Self::name).
    pub fn from_name(name: &str) -> Self {
        NAMES.iter().find(|(_, known)| *known == name).map_or(Self::Other, |(cause, _)| *cause)
    }
}
