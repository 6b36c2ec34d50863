//! A single SQLite file as a backend.
//!
//! The file contains the core's key-value pairs, as the storage of a cluster does, and the core's metadata.
//! ([The crate](crate) explains why this gives the same results as a cluster.) Its tables are internal, not an interface: their
//! contents are encoded and checksummed by [`meshstore_store::codec`], and must be read through the store.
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

mod file;
mod readers;
mod writer;

use std::{path::Path, sync::Arc};

use meshstore_api::error::Fault;
use meshstore_platform::Environment;

use crate::{
    local::{self, Handle, Local},
    storage::{Backend, Store},
};

/// A store in a single SQLite file. Clones are handles on the same store. It is closed when the last handle is dropped, or at
/// [`close`](Self::close).
///
/// ```no_run
/// use std::sync::Arc;
///
/// use meshstore::{
///     Sqlite,
///     contract::{Storage, Value},
/// };
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let storage: Arc<dyn Storage> = Arc::new(Sqlite::open("notes.db".as_ref())?);
/// storage.set("greeting", Value::json("hello")?, "notes".into()).await?;
/// # Ok(())
/// # }
/// ```
pub type Sqlite = Store<SqliteFile>;

/// Data in an SQLite file.
#[derive(Clone)]
pub struct SqliteFile(Handle);

impl Sqlite {
    /// Opens a file, which is created if it does not exist.
    ///
    /// Errors: the file is already open, in this process or another; it is another kind of file, damaged, or from a newer
    /// version; it cannot be read or written.
    pub fn open(path: &Path) -> Result<Self, Fault> {
        let environment = Environment::real();
        let file::Database { locked_file, connection, meta } = file::open(&environment, path)?;
        let locked_file = Arc::new(locked_file);
        let keeper = writer::Writer::new(Arc::clone(&locked_file), connection, meta.revision);
        let handle = local::start(&environment, keeper, readers::Readers::new(locked_file), meta)?;
        Ok(Self::from_backend(SqliteFile(handle)))
    }

    /// Finishes the writes in progress, and closes the file. Later calls fail. May block until the disk has synced.
    pub fn close(&self) {
        // Transactions hold views of the file. They are ended first, so that SQLite can clean up, and again afterwards, in case
        // one was begun in the meantime.
        self.transactions.end_all();
        self.backend.0.close();
        self.transactions.end_all();
    }
}

impl Backend for SqliteFile {
    type Core = Local;
    type Handle = Handle;

    fn core(&self) -> &Local {
        &self.0
    }

    fn handle(&self) -> Handle {
        self.0.clone()
    }

    fn is_durable(&self) -> bool {
        true
    }
}
