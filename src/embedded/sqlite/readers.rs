//! Views of a SQLite store: each is a read transaction on a connection of its own.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use meshstore_api::error::Fault;
use rusqlite::{Connection, OptionalExtension, params};

use super::file::LockedFile;
use crate::local::{Pairs, Reader};

/// How many idle connections are kept for further views.
const MAX_IDLE_CONNECTIONS: usize = 8;
/// How many views may be open at the same time. Each of them has two files open.
const MAX_VIEWS: usize = 400;

/// Reads the value of a key.
pub(super) fn get(connection: &Connection, key: &[u8]) -> rusqlite::Result<Option<Bytes>> {
    let mut select = connection.prepare_cached("SELECT value FROM pairs WHERE key = ?1")?;
    select.query_row([key], |row| row.get::<_, Vec<u8>>(0)).optional().map(|value| value.map(Bytes::from))
}

/// Up to `limit` pairs with `start <= key < end`, in ascending order; with `descending`, the last ones in descending order.
pub(super) fn range(
    connection: &Connection,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
    descending: bool,
) -> rusqlite::Result<Vec<(Bytes, Bytes)>> {
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let pair = |row: &rusqlite::Row<'_>| Ok((row.get::<_, Vec<u8>>(0)?.into(), row.get::<_, Vec<u8>>(1)?.into()));
    let select = match (end.is_some(), descending) {
        (true, false) => "SELECT key, value FROM pairs WHERE key >= ?1 AND key < ?2 ORDER BY key LIMIT ?3",
        (true, true) => "SELECT key, value FROM pairs WHERE key >= ?1 AND key < ?2 ORDER BY key DESC LIMIT ?3",
        (false, false) => "SELECT key, value FROM pairs WHERE key >= ?1 ORDER BY key LIMIT ?2",
        (false, true) => "SELECT key, value FROM pairs WHERE key >= ?1 ORDER BY key DESC LIMIT ?2",
    };
    let mut select = connection.prepare_cached(select)?;
    match end {
        Some(end) => select.query_map(params![start, end, limit], pair)?.collect(),
        None => select.query_map(params![start, limit], pair)?.collect(),
    }
}

/// Opens views, and keeps idle connections for them.
pub(super) struct Readers {
    idle: Arc<Mutex<Vec<Connection>>>,
    /// Declared after the connections, so that the lock is released only when they are closed.
    locked_file: Arc<LockedFile>,
}

impl Readers {
    pub(super) fn new(locked_file: Arc<LockedFile>) -> Self {
        Self { locked_file, idle: Arc::default() }
    }
}

impl Reader for Readers {
    fn newest(&self) -> Result<(u64, Box<dyn Pairs>), Fault> {
        // This object and each open view hold one reference.
        if Arc::strong_count(&self.idle) > MAX_VIEWS {
            return Err(Fault::new(format!(
                "{MAX_VIEWS} views of {} are open, which is the limit",
                self.locked_file.path.display()
            )));
        }
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let connection = match idle {
            Some(connection) => connection,
            None => self.locked_file.reader()?,
        };
        // SQLite takes the snapshot at the first read of the transaction, so this query determines the revision.
        let begun = connection.execute_batch("BEGIN").and_then(|()| {
            let mut select = connection.prepare_cached("SELECT revision FROM state WHERE id = 0")?;
            select.query_row([], |row| row.get::<_, i64>(0))
        });
        let revision = begun.map_err(|error| self.locked_file.fault("read", &error))?;
        let locked_file = Arc::clone(&self.locked_file);
        let idle = Arc::clone(&self.idle);
        let transaction = ReadTransaction { connection: Mutex::new(Some(connection)), locked_file, idle };
        Ok((u64::try_from(revision).unwrap_or_default(), Box::new(transaction)))
    }
}

/// A view. Dropping it ends the read transaction.
struct ReadTransaction {
    /// `None` only during `drop`.
    connection: Mutex<Option<Connection>>,
    idle: Arc<Mutex<Vec<Connection>>>,
    /// Declared after the connections, so that the lock is released only when they are closed.
    locked_file: Arc<LockedFile>,
}

impl ReadTransaction {
    fn query<T>(&self, read: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, Fault> {
        let connection = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        let connection = connection.as_ref().ok_or_else(|| Fault::bug("a view that was dropped is read"))?;
        read(connection).map_err(|error| self.locked_file.fault("read", &error))
    }
}

impl Pairs for ReadTransaction {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.query(|connection| get(connection, key))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        self.query(|connection| range(connection, start, end, limit, false))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        self.query(|connection| range(connection, start, end, limit, true))
    }
}

impl Drop for ReadTransaction {
    fn drop(&mut self) {
        let connection = self.connection.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        // If the transaction cannot be ended, the connection is closed, which also ends it.
        let Some(connection) = connection.filter(|connection| connection.execute_batch("COMMIT").is_ok()) else {
            return;
        };
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(connection);
        }
    }
}
