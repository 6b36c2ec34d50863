//! Writes the file of a SQLite store: its [`Keeper`], which commits each batch as one SQLite transaction.

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key::prefix_end};
use meshstore_core::{Base, Meta};
use rusqlite::{Connection, ErrorCode, OptionalExtension, params};

use super::{
    file::LockedFile,
    readers::{get, range},
};
use crate::local::Keeper;

/// How many pairs are deleted in one transaction.
const DELETE_BATCH: i64 = 1_000;
/// The limit for the write-ahead log, in pages of 8 KiB. When open views make it grow beyond that, they are ended.
const MAX_WAL_PAGES: i64 = 32 << 10;
/// The number of batches between two checks of the write-ahead log's size.
const WAL_CHECK_INTERVAL: u64 = 64;

/// The connection for writing, and its state.
pub(super) struct Writer {
    connection: Connection,
    /// Declared after the connection, so that the lock is released only when that is closed.
    locked_file: Arc<LockedFile>,
    /// Whether a transaction with uncommitted writes is open.
    in_transaction: bool,
    /// Whether dropped scopes may still have pairs in the file.
    has_dropped_scopes: bool,
    /// Whether the last error was a full disk.
    is_disk_full: bool,
    /// The revision of the last commit.
    revision: i64,
    /// The number of batches so far, for [`WAL_CHECK_INTERVAL`].
    batches: u64,
}

impl Writer {
    /// `revision` is that of the last commit.
    pub(super) fn new(locked_file: Arc<LockedFile>, connection: Connection, revision: u64) -> Self {
        let revision = i64::try_from(revision).unwrap_or(i64::MAX);
        // `has_dropped_scopes` is true at first, since the previous process may have left something to delete.
        Self {
            connection,
            locked_file,
            in_transaction: false,
            has_dropped_scopes: true,
            is_disk_full: false,
            revision,
            batches: 0,
        }
    }

    /// Executes SQL in the open transaction, and begins one if necessary.
    fn execute<T>(
        &mut self,
        action: &str,
        statements: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, Fault> {
        let begun = if self.in_transaction { Ok(()) } else { self.connection.execute_batch("BEGIN IMMEDIATE") };
        self.in_transaction |= begun.is_ok();
        begun.and_then(|()| statements(&self.connection)).map_err(|error| {
            self.is_disk_full = error.sqlite_error_code() == Some(ErrorCode::DiskFull);
            self.locked_file.fault(action, &error)
        })
    }

    fn commit_transaction(&mut self) -> Result<(), Fault> {
        self.execute("commit to", |connection| connection.execute_batch("COMMIT"))?;
        self.in_transaction = false;
        Ok(())
    }

    /// Deletes some pairs of dropped scopes, and returns whether there may be more.
    fn delete_dropped_pairs(&mut self) -> Result<bool, Fault> {
        let first = "SELECT prefix FROM forgotten LIMIT 1";
        let prefix: Option<Vec<u8>> = self.execute("read", |connection| {
            connection.prepare_cached(first)?.query_row([], |row| row.get(0)).optional()
        })?;
        let Some(prefix) = prefix else { return Ok(false) };
        let end = prefix_end(&prefix).unwrap_or_default();
        self.execute("free in", |connection| {
            let part = "DELETE FROM pairs WHERE key IN (SELECT key FROM pairs WHERE key >= ?1 AND key < ?2 LIMIT ?3)";
            let freed = connection.prepare_cached(part)?.execute(params![prefix, end.as_ref(), DELETE_BATCH])?;
            if i64::try_from(freed).is_ok_and(|freed| freed < DELETE_BATCH) {
                connection.prepare_cached("DELETE FROM forgotten WHERE prefix = ?1")?.execute([&prefix])?;
            }
            Ok(true)
        })
    }

    fn roll_back(&mut self) -> rusqlite::Result<()> {
        // After some errors SQLite has already rolled back.
        if !self.connection.is_autocommit() {
            self.connection.execute_batch("ROLLBACK")?;
        }
        self.in_transaction = false;
        Ok(())
    }
}

impl Base for Writer {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        get(&self.connection, key).map_err(|error| self.locked_file.fault("read", &error))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        range(&self.connection, start, end, limit, false).map_err(|error| self.locked_file.fault("read", &error))
    }

    fn write(&mut self, _revision: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        self.execute("write", |connection| {
            let mut put = connection.prepare_cached("INSERT OR REPLACE INTO pairs VALUES (?1, ?2)")?;
            let mut remove = connection.prepare_cached("DELETE FROM pairs WHERE key = ?1")?;
            for (key, value) in &pairs {
                match value {
                    Some(value) => put.execute([key.as_ref(), value.as_ref()])?,
                    None => remove.execute([key.as_ref()])?,
                };
            }
            Ok(())
        })
    }
}

impl Keeper for Writer {
    fn forget(&mut self, prefix: &[u8]) -> Result<(), Fault> {
        self.has_dropped_scopes = true;
        let add = "INSERT OR IGNORE INTO forgotten VALUES (?1)";
        self.execute("write", |connection| connection.prepare_cached(add)?.execute([prefix]).map(drop))
    }

    fn commit(&mut self, meta: &Meta) -> Result<(), Fault> {
        let revision = i64::try_from(meta.revision).map_err(|_| Fault::bug("more revisions than SQLite counts"))?;
        // The condition on the old revision also detects if another program has written to the file in spite of the lock.
        let update = "UPDATE state SET revision = ?1, meta = ?2 WHERE id = 0 AND revision = ?3";
        let before = self.revision;
        let meta = meta.encode();
        let updated = self.execute("write", |connection| {
            connection.prepare_cached(update)?.execute(params![revision, meta.as_ref(), before])
        })?;
        if updated != 1 {
            self.roll_back().map_err(|error| self.locked_file.fault("roll back in", &error))?;
            return Err(Fault::damage(format!(
                "{} was changed by another program after revision {before}; only one store can use a file at a time",
                self.locked_file.path.display()
            )));
        }
        self.commit_transaction()?;
        self.revision = revision;
        Ok(())
    }

    fn is_held_up(&mut self) -> bool {
        self.batches += 1;
        if self.in_transaction || !self.batches.is_multiple_of(WAL_CHECK_INTERVAL) {
            return false;
        }
        // SQLite can only restart the write-ahead log when no view reads from it.
        let wal_pages = self.connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| row.get::<_, i64>(1));
        let large = wal_pages.is_ok_and(|pages| pages > MAX_WAL_PAGES);
        if large {
            tracing::warn!(path = %self.locked_file.path.display(), "the write-ahead log is large: ending older views");
        }
        large
    }

    fn take_back(&mut self) -> Option<Meta> {
        if !std::mem::take(&mut self.is_disk_full) {
            return None;
        }
        self.roll_back().ok()?;
        let read = "SELECT meta FROM state WHERE id = 0";
        let meta: Vec<u8> = self.connection.query_row(read, [], |row| row.get(0)).ok()?;
        Meta::decode(&meta).ok()
    }

    fn reclaim(&mut self) -> Result<bool, Fault> {
        if !self.has_dropped_scopes {
            return Ok(false);
        }
        let freed = self.delete_dropped_pairs().and_then(|more| self.commit_transaction().map(|()| more));
        match freed {
            // Deleting needs space in the write-ahead log. If the disk is full, it is tried again with the next write.
            Err(fault) if !std::mem::take(&mut self.is_disk_full) => Err(fault),
            Err(_) => self.roll_back().map(|()| false).map_err(|error| self.locked_file.fault("roll back in", &error)),
            Ok(more) => {
                self.has_dropped_scopes = more;
                Ok(more)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use meshstore_platform::Environment;

    use super::*;
    use crate::sqlite::file;

    fn open(temp_dir: &std::path::Path) -> (Writer, Meta) {
        let file::Database { locked_file, connection, meta } =
            file::open(&Environment::real(), &temp_dir.join("s.db")).unwrap();
        (Writer::new(Arc::new(locked_file), connection, meta.revision), meta)
    }

    fn pair(key: impl ToString, value: Option<usize>) -> (Bytes, Option<Bytes>) {
        (key.to_string().into(), value.map(|bytes| vec![7; bytes].into()))
    }

    fn meta(revision: u64) -> Meta {
        Meta { revision, ..Meta::default() }
    }

    #[test]
    fn uncommitted_writes_are_absent_after_reopening() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (mut file, first) = open(temp_dir.path());
        assert_eq!(first, Meta::default());
        file.write(1, vec![pair("a", Some(1))]).unwrap();
        file.commit(&meta(1)).unwrap();
        file.write(2, vec![pair("a", None), pair("b", Some(1))]).unwrap();
        assert_eq!(file.range(b"", None, 10).unwrap().len(), 1, "it reads what it wrote");
        drop(file);
        let (file, stored_meta) = open(temp_dir.path());
        assert_eq!(stored_meta, meta(1));
        assert!(file.get(b"a").unwrap().is_some() && file.get(b"b").unwrap().is_none());
    }

    #[test]
    fn a_full_disk_rolls_back_only_the_current_batch() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (mut file, _) = open(temp_dir.path());
        file.write(1, vec![pair("a", Some(1))]).unwrap();
        file.commit(&meta(1)).unwrap();
        // Limits the size of the file, which has the same effect as a full disk.
        file.connection.execute_batch("PRAGMA max_page_count = 8").unwrap();
        let wrote = file.write(2, vec![pair("a", None), pair("b", Some(1 << 20))]);
        let error = wrote.and_then(|()| file.commit(&meta(2))).unwrap_err();
        assert!(error.to_string().contains("full"), "{error}");
        assert_eq!(file.take_back(), Some(meta(1)));
        assert!(file.get(b"a").unwrap().is_some() && file.get(b"b").unwrap().is_none());
        file.write(2, vec![pair("c", Some(1))]).unwrap();
        file.commit(&meta(2)).unwrap();
        assert_eq!(file.take_back(), None, "nothing is wrong");
    }

    #[test]
    fn dropped_scopes_are_deleted_incrementally_even_after_a_restart() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (mut file, _) = open(temp_dir.path());
        let many = usize::try_from(DELETE_BATCH).unwrap() * 2 + 1;
        file.write(1, (0..many).map(|n| pair(format!("a{n}"), Some(1))).chain([pair("b", Some(1))]).collect()).unwrap();
        file.forget(b"a").unwrap();
        file.commit(&meta(1)).unwrap();
        assert!(file.reclaim().unwrap());
        assert_eq!(file.range(b"", None, usize::MAX).unwrap().len(), many + 1 - 1_000);
        drop(file);
        let (mut file, _) = open(temp_dir.path());
        while file.reclaim().unwrap() {}
        assert_eq!(file.range(b"", None, 10).unwrap(), [("b".into(), vec![7].into())]);
        assert!(!file.has_dropped_scopes);
    }
}
