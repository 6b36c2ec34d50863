//! Integrity checks: the interface through which storage has the core compare stored pairs with their expected totals.
//!
//! The core keeps an *account* for each scope: key count, bytes and hash. An *audit* recomputes these from the pairs. It has
//! nothing to do with the audit trail.

use meshstore_api::error::Fault;

/// Checks stored pairs against the accounts that the core keeps (per scope: key count, bytes, hash).
pub trait Auditor: Send + Sync + 'static {
    /// Begins an audit of all pairs against the accounts in `meta`, the state of the core in a checkpoint.
    fn begin(&self, meta: &[u8]) -> Result<Box<dyn Audit>, Fault>;
}

/// One integrity check. Several threads may call it at once.
pub trait Audit: Send + Sync {
    /// Whether the key's scope still exists. Pairs of dropped scopes are garbage: merges and compaction skip them, and they must
    /// not be counted.
    fn is_live(&self, key: &[u8]) -> bool;
    /// The expected totals of the scope with this key prefix; `None` if they are not known. They are used to estimate
    /// the garbage in the files.
    fn account(&self, _prefix: &[u8]) -> Option<ScopeAccount> {
        None
    }
    /// The bytes of all accounts together; `None` if they are not known.
    fn accounted_bytes(&self) -> Option<u64> {
        None
    }
    /// Adds one live pair to the recomputed totals.
    fn count(&self, key: &[u8], value: &[u8]) -> Result<(), Fault>;
    /// `Ok` if all accounts agree, else a description of the difference.
    fn finish(self: Box<Self>) -> Result<(), String>;
}

/// The live pairs of a scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScopeAccount {
    /// Their number.
    pub pairs: u64,
    /// The size of their keys and values. It may differ from the stored size by some overhead for each pair.
    pub bytes: u64,
}
