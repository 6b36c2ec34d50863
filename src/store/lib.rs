//! The storage engine: an ordered, multi-version (MVCC) map of bytes to bytes, with one writer and many readers. Its files form a
//! log-structured merge (LSM) tree.
//!
//! The source of truth on disk is the Raft log (which lives elsewhere) and two kinds of checksummed, write-once files: *runs*,
//! each the content of one flushed memtable, and the *parts* of the *base*, which hold everything up to a log position,
//! each for one key range. A pointer file, the manifest, names them.
//! Reads use these files directly, through filters and a cache of their blocks. sled holds a copy of the
//! mesh's own keyspaces for reads by key; it can be deleted and rebuilt at any time, so nothing depends on its durability.
//!
//! ```text
//!  write ─► memtable ─freeze─► frozen tables ─flusher─► runs ─compactor─► base
//!                                                        └───────┬─────────┘
//!  view(R) ◄─ memtables ≤ R, then the files ◄─ block cache ◄─────┴─merger─► index (sled)
//! ```
//!
//! * The writer (apply) writes to memory, or [spills](memtable::spill) a large revision. It freezes the memtable at a [`Checkpoint`] and continues with an empty one.
//! * The [flusher](memtable::flush) writes a frozen table as a run once the log is durable up to the same position, so no run
//!   ever holds what the log could still lose. After that the log may be purged up to there. The [compactor](files::compact)
//!   merges files, and the [merger](index::merger) brings the index up to date. All three are step functions, so that the
//!   simulation can drive them.
//! * A [`View`] shows one revision and holds no lock between its reads; [`read`] explains why that is correct.
//! * A [`Snapshot`] is a list of files, merged while it streams. Run, base, snapshot and backup share [one format](mod@file).
//! * After each [start](recovery::start) the files and the index are verified. Damage in a data file is a fault that names file
//!   and offset; damage in the index only costs a rebuild in the background.
//! * Runs, bases and maps may be [encrypted](encryption), and then so are the values of the index.
//! * The first sync that fails stops the worker, and with it the node: after a failed sync, a later one that succeeds
//!   proves nothing. A full disk is no such fault. Work that runs out of space before it has changed anything is
//!   retried later; a file whose sync failed for lack of space is deleted and rewritten, never synced again.
//!
//! Storage handles bytes, not records. It gets what it needs to know about records (the totals of each scope, dropped
//! scopes) from an [`integrity::Auditor`]. sled is used in `index/sled` only, bincode in `codec.rs` only.

mod checkpoint;
pub mod codec;
pub mod encryption;
mod files;
mod index;
pub mod integrity;
pub mod memtable;
mod merge;
mod pace;
mod read;
mod recovery;
mod shared;
mod snapshot;
mod store;

pub use self::files::format as file;
pub use self::index::engine;
pub use checkpoint::Checkpoint;
pub use files::holds_data;
pub use files::rewrite::{Rewrite, RewriteProgress};
pub use index::engine::Pair;
pub use memtable::spill::{Spill, SpillFile, SpillRange, SpillSpace};
pub use read::view::{View, ViewError};
pub use recovery::offline::{Archive, Pairs};
pub use recovery::outdated::Outdated;
pub use recovery::replace::{Prepared, Replacement, set_aside};
pub use snapshot::backup::Backup;
pub use snapshot::receive::{Built, Incoming, ReceiveError, Received, Replaced};
pub use snapshot::{Snapshot, SnapshotReader};
pub use store::{EngineKind, NamedWorker, Options, Store, StoreStatus};
