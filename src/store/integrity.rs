//! Integrity checks of stored key-value pairs. The state machine (`meshstore_core`, "the core") implements these
//! traits, and the store calls them.
//!
//! The core keeps an *account* for each scope (a namespace, collection or index, for example): its key count, bytes and
//! hash. An *audit* recomputes these totals from the pairs and compares them. It is unrelated to the audit trail.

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

/// The totals of a scope's live key-value pairs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScopeAccount {
    /// The number of pairs.
    pub pairs: u64,
    /// The size of their keys and values. It may differ from the stored size by some overhead for each pair.
    pub bytes: u64,
}
