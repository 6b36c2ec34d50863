//! The shared vocabulary of client, core, layers and services: plain data.
//!
//! * Nothing here does I/O, or uses tokio or tonic.
//! * Types that are part of log entries or files are frozen: their fields do not change, and enums get new variants only at the end,
//!   behind a feature level. `keyspace.rs` has the key schema on one page.
//! * Byte strings of a log entry or a stored record are decoded without copying (`zero_copy.rs`). So a value is copied only once
//!   between the log and the memtable. Whatever outlives its log entry must copy the keys that it keeps (`detached`), since
//!   they would keep the whole entry in memory.
//! * Numbers keep all their digits: see [`numbers`].
//!
//! The folders group the files by subject. Module paths omit the private folders: `state_machine/key.rs` is
//! `model::key`.

mod call;
mod coordination;
mod documents;
mod formats;
mod meshes;
pub mod numbers;
pub mod registry;
mod security;
mod state_machine;
mod storage;

pub use call::{isolation, kind, read, session, trace, update_mask};
pub use coordination::{history, lease, watch};
pub use documents::{declaration, document, duplicate, insight, migration, schema};
pub use formats::{file_kind, json, json_value, lookalike, settings_file, stored_json, text, text_file};
pub use meshes::{consensus_log, health, mail, mailbox, mesh, paths, presence, service, topology};
pub use numbers::{digits, finite};
pub use security::{audit, identity, pem, policy, principal};
pub use state_machine::{features, key, keyspace, outcome, position, proposal, record, transaction, zero_copy};
pub use storage::{filter, glob, kv, query};

pub use call::duration::millis;
pub use key::{Key, ScopeId};
pub use outcome::{OperationResult, Outcome, Refusal};
pub use position::Position;
pub use principal::Principal;
pub use read::{ReadMode, ReadStamp};
pub use record::{Entry, Record, Reference, ReferenceMode};
