//! Domain logic above the core: a layer turns one domain call into one transaction, and stored records back into domain values.
//!
//! Layers are pure functions. In mesh storage a write is built from its arguments alone, without reading or waiting.
//! Elsewhere it is prepared against a [`View`](meshstore_core::View), a snapshot of one revision, and guarded by what
//! it read there. A read is a function of a view; the server decides which node serves the view and how fresh it must
//! be. No layer depends on tonic, openraft or tokio.
//!
//! Concurrency control is optimistic. A *guard* is a precondition on what the layer read: if it fails at apply, nothing is
//! written, and the server runs the layer again on a newer view. A *compare* is the caller's own condition: if it fails, that
//! is the result of the call.
//!
//! The log holds the transaction that a layer built from a call, never the call itself. So any release may change a
//! layer's rules: replaying old log entries still gives what was decided then. JSON that is stored is checked and then
//! kept byte for byte.

pub mod ages;
pub mod audit;
pub mod backups;
mod check;
pub mod consensus_log;
pub mod documents;
pub mod erasure;
mod erasure_state;
pub mod history;
pub mod json;
pub mod kv;
pub mod large_deletion;
pub mod lease;
pub mod lease_keys;
mod list;
pub mod lock;
pub mod mesh;
mod outcome;
pub mod policy;
pub mod presence;
pub mod query;
pub mod refusal;
pub mod registry;
mod scopes;
mod search;
#[cfg(test)]
mod testing;
pub mod topology;
pub mod transaction;
pub mod watch;
mod watch_filter;
mod write;
pub mod yaml;

pub use self::{
    list::page_limit,
    write::{AffectedCollection, Meaning, Write, WriteResult},
};
