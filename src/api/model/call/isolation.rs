//! The isolation levels of interactive transactions, which the leader keeps open between calls.

use std::time::Duration;

/// The header with the id of the transaction that a call is part of. It is a header and not a field, since it is the same for
/// all calls, and nodes that forward a call do not decode it. Its name must not start with `x-meshstore-`: such headers are
/// reserved for nodes, and removed when a call is forwarded to the leader.
pub const TRANSACTION: &str = "meshstore-transaction";
/// The revision that a transaction sees for records which it has written itself. No real revision is that high, so a condition
/// with this revision can only match the transaction's own write, even if the transaction is rolled back. (0 would not do: in
/// conditions it means that the record does not exist.)
pub const UNCOMMITTED: u64 = u64::MAX;

/// How a transaction is isolated from concurrent ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All reads see the revision at which the transaction began. The commit fails if others have changed anything that was
    /// read. So committed transactions have the same effect as if they had run one after the other.
    #[default]
    Serializable,
    /// Each read sees the newest committed state, and others may change what was read. The commit checks only what a write
    /// depends on, such as its condition. Lost updates are possible.
    ReadCommitted,
    /// Behaves like [`ReadCommitted`](Self::ReadCommitted): uncommitted writes of others are never visible.
    ReadUncommitted,
}

/// An interactive transaction that has just begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionStart {
    /// The id.
    pub id: String,
    /// The revision at which it began.
    pub revision: u64,
    /// The timeout.
    pub expires_in: Duration,
}
