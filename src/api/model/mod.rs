//! The shared vocabulary of client, core, layers and services: plain data.
//!
//! * Nothing here does I/O, or uses tokio or tonic.
//! * Types that are part of log entries or files are frozen: their fields do not change, and enums get new variants only at the
//!   end. `keyspace.rs` has the key schema on one page.
//! * Byte strings of a log entry or a stored record are decoded without copying (`zero_copy.rs`). So a value is copied only once
//!   between the log and the memtable. Whatever outlives its log entry must copy the keys that it keeps (`detached`), since
//!   they would keep the whole entry in memory.
//! * Numbers keep all their digits: documents are never parsed into values, and schemas and migrations use `digits.rs`.

pub mod audit;
pub mod consensus_log;
pub mod declaration;
pub mod digits;
pub mod document;
pub mod features;
pub mod file_kind;
pub mod filter;
pub mod finite;
pub mod glob;
pub mod insight;
pub mod isolation;
pub mod json;
pub mod key;
pub mod keyspace;
pub mod kind;
pub mod kv;
pub mod lease;
pub mod lookalike;
pub mod mesh;
pub mod migration;
pub mod outcome;
pub mod pem;
pub mod policy;
pub mod position;
pub mod principal;
pub mod proposal;
pub mod query;
pub mod read;
pub mod record;
pub mod registry;
pub mod schema;
pub mod session;
pub mod stored_json;
pub mod text;
pub mod text_file;
pub mod topology;
pub mod trace;
pub mod transaction;
pub mod watch;
pub mod zero_copy;

pub use key::{Key, ScopeId};
pub use outcome::{OperationResult, Outcome, Refusal};
pub use position::Position;
pub use principal::Principal;
pub use read::{ReadMode, ReadStamp};
pub use record::{Entry, Record, Reference, ReferenceMode};
