//! A single SQLite file as a backend.
//!
//! The file contains the core's key-value pairs, as the storage of a cluster does, and the core's metadata.
//! ([`backends`](crate::backends) explains why this gives the same results as a cluster.) Its tables are internal, not
//! an interface: their contents are encoded and checksummed, and must be read through the store.
//!
//! * **Each batch is one SQLite transaction**: pairs, metadata and the list of dropped scopes are committed together, with
//!   `synchronous = FULL` and a write-ahead log (WAL). So every acknowledged write is on disk, and after a crash or a power
//!   failure the file has the state of the last commit.
//! * **Each view is a read transaction** on a connection of its own. So it sees one revision, whatever is written in the
//!   meantime.
//! * **One process at a time** can open a file. The lock is on a separate file, `FILE-lock`: the operating system would release
//!   a lock on the file itself as soon as any of its descriptors is closed. While the store is open, `FILE-wal` and `FILE-shm`
//!   exist next to it and belong to it.
//! * **Files of other programs are not changed**: a store is recognized by its application id.
//! * **A full disk does not stop the store**: the transaction is rolled back, and the store continues. Any other error of the
//!   file stops it.

pub use meshstore_embedded::sqlite::{Sqlite, SqliteFile};
