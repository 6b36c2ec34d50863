//! The files of an outbox: a redb database with the numbered messages, and a lock. The layout is in `docs/internals/formats.md`.
//!
//! Damage must not pass for a crash. So commits have two phases, without which redb would silently roll back a damaged last commit,
//! and a new database gets its name only once it is complete. redb verifies its checksums only when it opens a file, so each record
//! has one of its own.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use meshstore_api::{limits, model::mail::Mail, proto::v1};
use prost::Message;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

const DATABASE: &str = "outbox.redb";
const NEW_DATABASE: &str = "new.redb";
const LOCK: &str = "lock";
/// Clients in other languages name their files like this, too.
const DATABASE_PREFIX: &str = "outbox.";

const MESSAGES: TableDefinition<u64, &[u8]> = TableDefinition::new("messages");
const HEADER: TableDefinition<(), &[u8]> = TableDefinition::new("header");

/// The queue is written at one end and read at the other, so a larger cache would not help.
const CACHE_BYTES: usize = 8 << 20;
/// A read ends with the record that reaches this size.
const READ_BYTES: usize = limits::ENTRY_BYTES;

/// Why the files cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("is in use by another engine")]
    Locked,
    #[error("has the file {0}, which is the outbox of a client in another language")]
    OtherFormat(String),
    #[error("is damaged ({0}); move the directory away to start without its messages")]
    Damaged(String),
    #[error("cannot be read or written: {0}")]
    Io(#[from] io::Error),
}

impl From<redb::Error> for FileError {
    fn from(error: redb::Error) -> Self {
        match error {
            redb::Error::DatabaseAlreadyOpen => Self::Locked,
            redb::Error::Io(error)
                if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                Self::Io(error)
            }
            error => Self::Damaged(error.to_string()),
        }
    }
}

/// The engine that uses an outbox. Frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Owner {
    #[prost(string, tag = "1")]
    pub(super) mesh: String,
    #[prost(string, tag = "2")]
    pub(super) node: String,
    /// Empty until it has joined.
    #[prost(string, tag = "3")]
    pub(super) address: String,
    /// The token of its last presence.
    #[prost(uint64, tag = "4")]
    pub(super) token: u64,
}

/// What the database says about itself. Frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Contents {
    #[prost(message, required, tag = "1")]
    pub(super) owner: Owner,
    /// The number of the last message that was removed. The others follow it without gaps.
    #[prost(uint64, tag = "2")]
    pub(super) removed: u64,
    #[prost(uint64, tag = "3")]
    pub(super) messages: u64,
    /// The size of their records.
    #[prost(uint64, tag = "4")]
    pub(super) bytes: u64,
    #[prost(uint64, optional, tag = "5")]
    pub(super) oldest_accepted_at_ms: Option<u64>,
}

/// An accepted message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) run: u64,
    /// Milliseconds since 1970, by the engine's clock.
    pub(super) accepted_at_ms: u64,
    pub(super) mail: Mail,
}

/// Frozen.
#[derive(Message)]
struct StoredRecord {
    #[prost(fixed64, tag = "1")]
    run: u64,
    #[prost(uint64, tag = "2")]
    accepted_at_ms: u64,
    #[prost(message, required, tag = "3")]
    mail: v1::Mail,
}

impl Record {
    pub(super) fn encode(self) -> Vec<u8> {
        let Self { run, accepted_at_ms, mail } = self;
        seal(&StoredRecord { run, accepted_at_ms, mail: mail.into() })
    }

    /// `None` if it is damaged.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let StoredRecord { run, accepted_at_ms, mail } = unseal(bytes)?;
        Some(Self { run, accepted_at_ms, mail: mail.try_into().ok()? })
    }
}

/// What a commit does besides appending.
#[derive(Debug)]
pub(super) enum Change {
    /// Removes the messages up to this number.
    Remove(u64),
    Owner(Owner),
}

#[derive(Debug)]
pub(super) struct OutboxFile {
    path: PathBuf,
    /// `None` after an error, such as a full disk, since redb then refuses everything until it is opened again.
    database: Option<Database>,
    contents: Contents,
    /// Declared last, so that it is released after the database.
    _lock: File,
}

impl OutboxFile {
    /// Locks a directory, creates what is missing, and verifies the whole database.
    pub(super) fn open(directory: &Path) -> Result<Self, FileError> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(directory)?;
        for entry in fs::read_dir(directory)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.starts_with(DATABASE_PREFIX) && name != DATABASE {
                return Err(FileError::OtherFormat(name));
            }
        }
        let lock = open_private(&directory.join(LOCK))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => FileError::Locked,
            TryLockError::Error(error) => error.into(),
        })?;
        // The program may change its working directory before the database is opened again.
        let directory = fs::canonicalize(directory)?;
        let path = directory.join(DATABASE);
        if !path.try_exists()? {
            create(&directory)?;
        }
        let mut file = Self { path, database: None, contents: Contents::default(), _lock: lock };
        file.with_database(|_, _| Ok(()))?;
        Ok(file)
    }

    pub(super) fn contents(&self) -> &Contents {
        &self.contents
    }

    /// The oldest messages with their numbers, up to about 1 MiB. A record is `None` if it is damaged or missing.
    pub(super) fn read(&mut self, max_messages: usize) -> Result<Vec<(u64, Option<Record>)>, FileError> {
        self.with_database(|database, Contents { removed, messages, .. }| {
            let transaction = database.begin_read()?;
            let table = transaction.open_table(MESSAGES)?;
            let mut records = Vec::new();
            let mut bytes = 0;
            for sequence in (*removed + 1..=*removed + *messages).take(max_messages) {
                let stored = table.get(sequence)?;
                bytes += stored.as_ref().map_or(0, |stored| stored.value().len());
                records.push((sequence, stored.and_then(|stored| Record::decode(stored.value()))));
                if bytes >= READ_BYTES {
                    break;
                }
            }
            Ok(records)
        })
    }

    /// Makes a change and appends encoded records, atomically and durably.
    pub(super) fn commit(&mut self, records: &[Vec<u8>], change: Option<Change>) -> Result<(), FileError> {
        if records.is_empty() && change.is_none() {
            return Ok(());
        }
        self.with_database(|database, contents| {
            *contents = write(database, contents.clone(), records, change)?;
            Ok(())
        })
    }

    fn with_database<T>(
        &mut self,
        action: impl FnOnce(&Database, &mut Contents) -> Result<T, redb::Error>,
    ) -> Result<T, FileError> {
        let database = match self.database.take() {
            Some(database) => database,
            None => {
                let (database, contents) = load(&self.path)?;
                self.contents = contents;
                database
            }
        };
        let result = action(&database, &mut self.contents)?;
        self.database = Some(database);
        Ok(result)
    }
}

fn create(directory: &Path) -> Result<(), FileError> {
    let new_path = directory.join(NEW_DATABASE);
    open_private(&new_path)?.set_len(0)?;
    let database = Database::create(&new_path).map_err(redb::Error::from)?;
    write(&database, Contents::default(), &[], None)?;
    database.close().map_err(redb::Error::from)?;
    fs::rename(new_path, directory.join(DATABASE))?;
    // The directory itself may be new, too.
    #[cfg(unix)]
    for changed in directory.ancestors().take(2) {
        File::open(changed)?.sync_all()?;
    }
    Ok(())
}

fn load(path: &Path) -> Result<(Database, Contents), redb::Error> {
    let database = Database::builder().set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true).open(path)?;
    let contents = database.begin_read()?.open_table(HEADER)?.get(())?.and_then(|header| unseal(header.value()));
    let contents = contents.ok_or_else(|| redb::Error::Corrupted("its header cannot be read".into()))?;
    Ok((database, contents))
}

/// Commits a transaction, and returns the contents after it.
fn write(
    database: &Database,
    mut contents: Contents,
    records: &[Vec<u8>],
    change: Option<Change>,
) -> Result<Contents, redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true);
    let mut table = transaction.open_table(MESSAGES)?;
    match change {
        Some(Change::Remove(last)) => {
            table.retain_in(..=last, |_, record| {
                contents.bytes = contents.bytes.saturating_sub(record.len() as u64);
                false
            })?;
            let count = last.saturating_sub(contents.removed).min(contents.messages);
            contents.removed += count;
            contents.messages -= count;
            contents.oldest_accepted_at_ms = None;
        }
        Some(Change::Owner(owner)) => contents.owner = owner,
        None => {}
    }
    // The size of a record that went missing was never subtracted.
    if contents.messages == 0 {
        contents.bytes = 0;
    }
    for record in records {
        contents.messages += 1;
        contents.bytes += record.len() as u64;
        table.insert(contents.removed + contents.messages, record.as_slice())?;
    }
    if contents.oldest_accepted_at_ms.is_none() {
        let oldest = table.first()?.and_then(|(_, record)| Record::decode(record.value()));
        contents.oldest_accepted_at_ms = oldest.map(|record| record.accepted_at_ms);
    }
    drop(table);
    transaction.open_table(HEADER)?.insert((), seal(&contents).as_slice())?;
    transaction.commit()?;
    Ok(contents)
}

fn open_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create(true).truncate(false).open(path)
}

/// A message after its CRC-32C.
fn seal(message: &impl Message) -> Vec<u8> {
    let encoded = message.encode_to_vec();
    [&crc32c::crc32c(&encoded).to_be_bytes(), encoded.as_slice()].concat()
}

fn unseal<M: Message + Default>(bytes: &[u8]) -> Option<M> {
    let (checksum, encoded) = bytes.split_first_chunk()?;
    let is_intact = u32::from_be_bytes(*checksum) == crc32c::crc32c(encoded);
    is_intact.then(|| M::decode(Bytes::copy_from_slice(encoded)).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(content: &'static str) -> Record {
        Record { run: 1, accepted_at_ms: 2, mail: Mail::new("f", "t", content) }
    }

    #[test]
    fn a_record_and_the_header_have_exactly_these_bytes() {
        assert_eq!(
            &record("c").encode()[4..],
            b"\x09\x01\0\0\0\0\0\0\0\x10\x02\x1a\x0b\x0a\x09\x12\x01f\x1a\x01t\x22\x01c"
        );
        let owner = Owner { mesh: "m".into(), node: "n".into(), address: "a".into(), token: 1 };
        let contents = Contents { owner, removed: 2, messages: 3, bytes: 4, oldest_accepted_at_ms: Some(5) };
        assert_eq!(
            &seal(&contents)[4..],
            b"\x0a\x0b\x0a\x01m\x12\x01n\x1a\x01a\x20\x01\x10\x02\x18\x03\x20\x04\x28\x05"
        );
    }

    #[test]
    fn a_damaged_record_is_read_as_none_between_its_neighbours() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = OutboxFile::open(directory.path()).unwrap();
        let mut records = ["one", "two", "three"].map(|content| record(content).encode());
        *records[1].last_mut().unwrap() ^= 1;
        file.commit(&records, None).unwrap();
        assert_eq!(file.read(10).unwrap(), [(1, Some(record("one"))), (2, None), (3, Some(record("three")))]);

        file.commit(&[], Some(Change::Remove(2))).unwrap();
        assert_eq!((file.contents().messages, file.contents().bytes), (1, records[2].len() as u64));
    }
}
