//! Opens a SQLite file: locks it, checks that it is a store, and reads its state.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use meshstore_api::error::Fault;
use meshstore_core::Meta;
use meshstore_platform::{
    Environment,
    disk::{Disk, File, OpenMode, sync_parent},
};
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension};

/// The application id that marks a file as a store: "MSST".
const APPLICATION_ID: i32 = 0x4D53_5354;
/// The version of the layout that this binary writes, and the latest that it can read. It must also increase when
/// stored pairs get a form that an older binary would treat as corrupt: unlike in a cluster, no feature level prevents
/// that.
const LAYOUT: i32 = 1;
/// How long SQLite waits for its own locks. Readers and the writer only compete for them when the write-ahead log is restarted
/// or removed.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

/// Tables without row ids are stored in the order of their keys, which makes range reads fast. The schema is frozen (layout 1).
const TABLES: &str = "
    CREATE TABLE pairs (key BLOB PRIMARY KEY NOT NULL, value BLOB NOT NULL) WITHOUT ROWID;
    CREATE TABLE state (id INTEGER PRIMARY KEY CHECK (id = 0), revision INTEGER NOT NULL, meta BLOB NOT NULL);
    CREATE TABLE forgotten (prefix BLOB PRIMARY KEY NOT NULL) WITHOUT ROWID;
";

/// The location of a store. The file is locked for this process while this exists.
pub(super) struct LockedFile {
    pub(super) path: PathBuf,
    _lock: Box<dyn File>,
}

/// An open store file, with its state.
pub(super) struct Database {
    pub(super) locked_file: LockedFile,
    /// The connection for writing.
    pub(super) connection: Connection,
    /// The core's metadata as of the last commit.
    pub(super) meta: Meta,
}

impl LockedFile {
    /// Describes an error in this file as a fault.
    pub(super) fn fault(&self, action: &str, error: &rusqlite::Error) -> Fault {
        fault(action, &self.path, error)
    }

    /// Opens a connection for reading.
    pub(super) fn reader(&self) -> Result<Connection, Fault> {
        connect(&self.path, OpenFlags::SQLITE_OPEN_READ_ONLY)
    }
}

/// Describes a SQLite error as a fault. Corrupt files are reported as damage.
fn fault(action: &str, path: &Path, error: &rusqlite::Error) -> Fault {
    let reason = format!("cannot {action} {}: {error}", path.display());
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Fault::damage(reason),
        _ => Fault::new(reason),
    }
}

fn connect(path: &Path, mode: OpenFlags) -> Result<Connection, Fault> {
    // SQLite need not lock the connection, since it is always used by one thread at a time.
    let flags = mode | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags).map_err(|error| fault("open", path, &error))?;
    connection.busy_timeout(BUSY_TIMEOUT).map_err(|error| fault("open", path, &error))?;
    // On macOS a plain fsync leaves the data in the drive's cache. Readers need this, too, since the last connection to close
    // writes a checkpoint. Other systems ignore it.
    connection.pragma_update(None, "fullfsync", true).map_err(|error| fault("open", path, &error))?;
    Ok(connection)
}

/// Opens a file for this process alone. A new or empty file becomes a store.
pub(super) fn open(environment: &Environment, path: &Path) -> Result<Database, Fault> {
    let disk = environment.disk.as_ref();
    let path = &canonical_path(disk, path)?;
    // SQLite takes a file of one byte for an empty one, and would overwrite it.
    if path.metadata().is_ok_and(|metadata| metadata.len() == 1) {
        return Err(foreign(path, "not a SQLite file"));
    }
    let mut lock_path = path.as_os_str().to_owned();
    lock_path.push("-lock");
    let lock_path = PathBuf::from(lock_path);
    // An existing file is not truncated, since it may not be ours.
    let lock_mode = if lock_path.exists() { OpenMode::Write } else { OpenMode::Create };
    let lock = disk.open(&lock_path, lock_mode).map_err(|error| Fault::io("cannot open", &lock_path, &error))?;
    if !lock.try_lock().map_err(|error| Fault::io("cannot lock", &lock_path, &error))? {
        let reason = "is open already, in this or another process; only one store can use a file at a time";
        return Err(Fault::new(format!("{} {reason}", path.display())));
    }
    // SQLite would create a file that all users can read. It gives its write-ahead log the mode of this one.
    if !disk.exists(path).map_err(|error| Fault::io("cannot open", path, &error))? {
        disk.open(path, OpenMode::Create).map_err(|error| Fault::io("cannot create", path, &error))?;
    }
    let connection = connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    let to_fault = |action: &'static str| move |error| fault(action, path, &error);
    if is_new(&connection, path)? {
        create(&connection).map_err(to_fault("create a store in"))?;
        sync_parent(disk, path)?;
    }
    let mode: String =
        connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0)).map_err(to_fault("open"))?;
    if mode != "wal" {
        let reason = "cannot use a write-ahead log: its file system does not support shared memory";
        return Err(Fault::new(format!("{} {reason}", path.display())));
    }
    connection.execute_batch(SETTINGS).map_err(to_fault("open"))?;
    let read = "SELECT revision, meta FROM state WHERE id = 0";
    let found: Option<(i64, Vec<u8>)> =
        connection.query_row(read, [], |row| Ok((row.get(0)?, row.get(1)?))).optional().map_err(to_fault("read"))?;
    let damaged = |description: &str| Fault::damage(format!("{} is damaged: {description}", path.display()));
    let (revision, meta) = found.ok_or_else(|| damaged("it has no state"))?;
    let meta = Meta::decode(&meta).map_err(|fault| damaged(&fault.to_string()))?;
    if i64::try_from(meta.revision) != Ok(revision) {
        return Err(damaged("its state and its revision come from different commits"));
    }
    Ok(Database { locked_file: LockedFile { path: path.clone(), _lock: lock }, connection, meta })
}

/// Settings of the writing connection: every commit is synced, and the file of the write-ahead log is truncated to 64 MiB after
/// it was larger.
const SETTINGS: &str = "
    PRAGMA synchronous = FULL;
    PRAGMA journal_size_limit = 67108864;
";

/// The canonical path of the file, so that all processes use the same lock file. Creates the file if it does not exist, also at
/// the target of a symbolic link.
fn canonical_path(disk: &dyn Disk, path: &Path) -> Result<PathBuf, Fault> {
    if !path.exists() {
        drop(disk.open(path, OpenMode::Create).map_err(|error| Fault::io("cannot create", path, &error))?);
        sync_parent(disk, path)?;
    }
    path.canonicalize().map_err(|error| Fault::io("cannot find", path, &error))
}

/// Whether the file is empty, and must become a store. Errors: the file belongs to another program, or to a newer version of
/// this one.
fn is_new(connection: &Connection, path: &Path) -> Result<bool, Fault> {
    let number = |sql: &str| connection.query_row(sql, [], |row| row.get::<_, i32>(0));
    let to_fault = |error: rusqlite::Error| match error.sqlite_error_code() {
        Some(ErrorCode::NotADatabase) => foreign(path, "not a SQLite file"),
        _ => fault("open", path, &error),
    };
    match number("PRAGMA application_id").map_err(to_fault)? {
        APPLICATION_ID => match number("PRAGMA user_version").map_err(to_fault)? {
            LAYOUT => Ok(false),
            newer => Err(Fault::new(format!(
                "{} has layout {newer}, but this program knows only up to {LAYOUT}: use a newer meshstore",
                path.display()
            ))),
        },
        0 if number("SELECT count(*) FROM sqlite_schema").map_err(to_fault)? == 0 => Ok(true),
        _ => Err(foreign(path, "a SQLite database of another program")),
    }
}

fn foreign(path: &Path, description: &str) -> Fault {
    Fault::new(format!("{} is {description}; it was not changed", path.display()))
}

/// Turns an empty file into a store, in one transaction.
fn create(connection: &Connection) -> rusqlite::Result<()> {
    // Values are often too long for SQLite's default pages of 4 KiB, and would need overflow pages.
    connection.execute_batch("PRAGMA page_size = 8192; PRAGMA synchronous = FULL; BEGIN IMMEDIATE;")?;
    connection.execute_batch(TABLES)?;
    let meta = Meta::default();
    connection.execute("INSERT INTO state VALUES (0, 0, ?1)", [meta.encode().as_ref()])?;
    connection.pragma_update(None, "application_id", APPLICATION_ID)?;
    connection.pragma_update(None, "user_version", LAYOUT)?;
    connection.execute_batch("COMMIT")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_has_exactly_this_layout() {
        let temp_dir = tempfile::tempdir().unwrap();
        let path = temp_dir.path().join("s.db");
        let Database { connection, meta, .. } = open(&Environment::real(), &path).unwrap();
        assert_eq!(meta, Meta::default());
        let mut schema =
            connection.prepare("SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY name").unwrap();
        let tables: Vec<String> =
            schema.query_map([], |row| row.get(0)).unwrap().collect::<rusqlite::Result<_>>().unwrap();
        let expected = [
            "CREATE TABLE forgotten (prefix BLOB PRIMARY KEY NOT NULL) WITHOUT ROWID",
            "CREATE TABLE pairs (key BLOB PRIMARY KEY NOT NULL, value BLOB NOT NULL) WITHOUT ROWID",
            "CREATE TABLE state (id INTEGER PRIMARY KEY CHECK (id = 0), revision INTEGER NOT NULL, meta BLOB NOT NULL)",
        ];
        assert_eq!(tables, expected);
        let number =
            |name: &str| connection.query_row(&format!("PRAGMA {name}"), [], |row| row.get::<_, i64>(0)).unwrap();
        let settings = ["application_id", "user_version", "page_size", "synchronous", "fullfsync"].map(number);
        assert_eq!(settings, [0x4D53_5354, 1, 8_192, 2, 1]);
    }
}
