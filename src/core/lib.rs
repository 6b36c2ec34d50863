//! The core: a replicated, ordered store of versioned records, changed only by compare-and-write transactions. It knows nothing
//! of messages or documents; those are layers above.
//!
//! [`State::apply`] is a pure function of (state, log entry). It uses no clock, no randomness, no iteration order of a hash map,
//! and no limit that a release may change; it may not even import `limits`. So two replicas at the same log index hold the same
//! logical records, and [`Meta::state_hash`] proves it. The behavior of this module is frozen and pinned by
//! its golden tests: today's log entries must replay under every later version.
//!
//! The path of a proposal: [`apply`] (advance log time, look up the session, check guards) → `compare` → `operation`,
//! which writes to an `overlay` of pending writes → `constraints` (the checks deferred until after the last operation)
//! → `commit`. A refusal drops the overlay, so nothing has changed. An `Err` means that the node is broken; a refused
//! proposal is an [`Outcome`](meshstore_api::model::Outcome).
//!
//! A transaction writes each key at most once. Its compares are evaluated against the state before it; unique entries,
//! references and scope limits are checked after its last operation.
//!
//! Anything that can be decided before the log is left out on purpose. Validation of names, JSON, limits and permissions lives in
//! the layers, so that followers only write bytes.

pub mod apply;
pub mod base;
pub mod batch;
pub mod cache;
pub mod change;
pub mod constants;
mod derived;
pub mod epoch;
pub mod history;
pub mod index_range;
pub mod integrity;
pub mod key_index;
pub mod large_commit;
pub mod meta;
pub mod pending;
pub mod queue;
pub mod results;
pub mod scope;
pub mod session;
pub mod stored;
pub mod sweep;
pub mod transaction_view;
pub mod view;

pub use apply::{Applied, BoundedApplied, MemoryBound, State};
pub use base::Base;
pub use change::{Change, Commit, Interest};
pub use large_commit::{ChangedRecords, LargeCommit};
pub use meta::Meta;
pub use pending::Pending;
pub use view::View;
