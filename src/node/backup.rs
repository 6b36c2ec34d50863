//! Online backups: a consistent snapshot of the whole state at one revision, as one file.
//!
//! The files of a node are its state as of a flush, so a backup is a flush and a pass over them: no view is held, no
//! write waits, and any node can make one. A backup includes sessions and members, but not the log, which is not needed
//! to restore it.

use std::{io, path::PathBuf, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, stream::BoxStream};
use meshstore_api::{
    error::{Cause, Error, Fault, Result},
    model::{Position, ReadMode},
};
use meshstore_core::{Meta, integrity::Accounts};
use meshstore_platform::{Disk, Environment, config::Encryption, disk::File};
use meshstore_raft::{
    network::snapshot,
    state_machine::snapshot::Pieces,
    types::{NodeId, StoredMembershipAt},
};
use meshstore_store::{
    Checkpoint,
    codec::{self, Kind},
    encryption,
};
use tokio::time::Instant;

use crate::{Node, monitor::status, peers};

/// A summary of a backup's contents.
#[derive(Clone, Debug)]
pub struct Contents {
    /// The cluster from which it was taken.
    pub cluster: u128,
    /// The last log entry that is in it.
    pub position: Position,
    /// Its revision.
    pub revision: u64,
    /// Log time, in milliseconds.
    pub log_time_ms: u64,
    /// The hash of the state.
    pub state_hash: u128,
    /// The members: id, peer address, client address, whether it votes.
    pub members: Vec<(NodeId, String, String, bool)>,
    /// Open sessions.
    pub sessions: u64,
    /// The id, record count and size in bytes of each keyspace that holds records.
    pub keyspaces: Vec<(u8, u64, u64)>,
}

/// A backup that is being made.
pub struct Outgoing {
    /// A summary of its contents.
    pub contents: Contents,
    /// An upper bound of its size, in bytes.
    pub bytes: u64,
    /// The file, in pieces. It is complete only if the stream ends without an error.
    pub pieces: BoxStream<'static, std::result::Result<Bytes, String>>,
}

/// A stored backup, opened. It is read once, sequentially.
pub struct BackupFile {
    /// Its bytes.
    pub file: Box<dyn File>,
    /// Its path, for error messages.
    pub path: PathBuf,
}

impl Contents {
    /// The contents of the backup that begins with these bytes; `None` if more are needed.
    ///
    /// Errors: the bytes are not the start of a backup, or a newer binary made it.
    pub fn front(bytes: &[u8]) -> std::result::Result<Option<Self>, Fault> {
        let header = meshstore_store::Backup::front(bytes);
        let header = header.map_err(|error| Fault::new(format!("the received data is not a backup: {error}")))?;
        header.map(|(cluster, checkpoint)| Self::from_checkpoint(cluster, &checkpoint)).transpose()
    }

    /// Summarises the state at a checkpoint. Errors: a newer binary wrote it, or it is damaged.
    pub(crate) fn from_checkpoint(cluster: u128, checkpoint: &Checkpoint) -> std::result::Result<Self, Fault> {
        let meta = Meta::decode(&checkpoint.meta)?;
        if meta.state_hash() != checkpoint.state_hash {
            return Err(Fault::damage("the hash of the state differs from its recorded hash"));
        }
        let members: StoredMembershipAt = codec::decode_payload(&checkpoint.membership)
            .map_err(|error| Fault::damage(format!("the members cannot be read: {error}")))?;
        let voters = members.membership.configs;
        let member = |(id, member): (NodeId, meshstore_raft::types::Member)| {
            let votes = voters.iter().any(|config| config.contains(&id));
            (id, member.peer_address, member.client_address, votes)
        };
        Ok(Self {
            cluster,
            position: checkpoint.position,
            revision: checkpoint.revision,
            log_time_ms: meta.log_time_ms,
            state_hash: checkpoint.state_hash,
            members: members.membership.members.into_iter().map(member).collect(),
            sessions: meta.sessions.len() as u64,
            keyspaces: status::keyspaces(&meta),
        })
    }
}

impl Node {
    /// Creates a full backup that is at least as fresh as a read in this mode. Flushes first if necessary.
    ///
    /// Errors: any error of a read; `Unavailable` if this node's disk does not keep up.
    pub async fn backup(
        &self,
        mode: ReadMode,
        deadline: Instant,
    ) -> Result<impl Future<Output = Result<Outgoing>> + use<>> {
        drop(self.read(mode, None, deadline).await?);
        let shared = Arc::clone(&self.shared);
        let index = shared.machine.progress().borrow().position.index;
        Ok(async move {
            let unavailable = |reason: String| {
                Error::unavailable(Cause::Other, format!("node {} cannot be backed up: it {reason}", shared.node_id))
            };
            peers::flush_up_to(&shared.machine, index).await.map_err(unavailable)?;
            let files = shared.machine.store().snapshot().ok_or_else(|| unavailable("holds nothing yet".into()))?;
            let cluster = shared.cluster().ok_or_else(|| unavailable("belongs to no cluster yet".into()))?;
            let to_error = |fault: Fault| Error::Unexpected(fault.to_string());
            let contents = Contents::from_checkpoint(cluster, files.checkpoint()).map_err(to_error)?;
            let bytes = files.bytes();
            let reader = Pieces::of(&files).map_err(to_error)?;
            let pieces = snapshot::pieces(Box::new(reader), shared.environment.executor.as_ref());
            Ok(Outgoing { contents, bytes, pieces: pieces.boxed() })
        })
    }
}

impl BackupFile {
    /// Reads all of it, and returns its contents, the number of its key-value pairs, and its size in bytes.
    ///
    /// Errors: it is not a backup, or damaged, with file and offset.
    pub fn inspect(self) -> std::result::Result<(Contents, u64, u64), Fault> {
        let found = meshstore_store::Backup::inspect(self.file, &self.path, &Accounts)?;
        Ok((Contents::from_checkpoint(found.cluster, &found.checkpoint)?, found.pairs, found.bytes))
    }
}

/// A backup that is being written to a file which only this process can decrypt.
pub struct TemporaryBackup {
    disk: Arc<dyn Disk>,
    file: Box<dyn File>,
    path: PathBuf,
}

impl TemporaryBackup {
    /// Creates the file. The caller removes it.
    pub fn create(environment: &Environment, path: PathBuf) -> std::result::Result<Self, Fault> {
        let disk = environment.with_encryption(Some(&Encryption::temporary()))?.disk;
        Ok(Self { file: encryption::create(&*disk, &path)?, disk, path })
    }

    /// Completes the file, and opens it.
    pub fn finish(self) -> std::result::Result<BackupFile, Fault> {
        self.file.sync().map_err(|error| Fault::io("writing", &self.path, &error))?;
        Ok(BackupFile { file: encryption::open(&*self.disk, &self.path)?, path: self.path })
    }
}

impl io::Write for TemporaryBackup {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all_at(bytes, self.file.len()?).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Padding for a backup of `bytes` bytes, so that the total length modulo `unit` is `remainder`.
pub fn padding(bytes: usize, unit: usize, remainder: usize) -> Bytes {
    let zeros = (unit + remainder - (bytes + codec::HEADER_BYTES) % unit) % unit;
    codec::seal(Kind::Padding, 1, 0, &vec![0; zeros])
}
