//! Offline access to the log of a stopped node: reading it, and creating a new one. Used to recover from a lost quorum.

use std::{path::Path, sync::Arc};

use meshstore_api::{error::Fault, limits, model::Position};
use meshstore_platform::{Environment, disk::read_only::ReadOnlyDisk};

use super::Log;
use crate::{
    log,
    types::{NodeId, StoredMembers, StoredVote},
};

/// Opens the log in a directory for reading. The files stay as they are: a torn end is ignored, not truncated.
///
/// Errors: damage, with file and offset.
pub fn open_read_only(environment: &Environment, directory: &Path) -> Result<Log, Fault> {
    let disk = Arc::new(ReadOnlyDisk(Arc::clone(&environment.disk)));
    let read_only = Environment { disk, ..environment.clone() };
    // Its writer is not started, so nothing can be appended.
    let (log, _, _) = Log::open(&read_only, directory, log::Options::default())?;
    Ok(log)
}

/// The last membership among the entries from index `from` on; `None` if there is none. Reads all of these entries.
///
/// Errors: damage, with file and offset.
pub fn members(log: &Log, from: u64) -> Result<Option<StoredMembers>, Fault> {
    let mut next = from.max(log.first_index());
    let mut found = None;
    loop {
        let entries = log.entries(next..u64::MAX, limits::APPEND_BYTES)?;
        if entries.is_empty() {
            return Ok(found);
        }
        next += entries.len() as u64;
        found = entries.iter().filter_map(crate::types::LogEntry::members).next_back().or(found);
    }
}

/// Creates a log in an empty directory, for a node whose state already reaches up to `position`. It contains a vote of the
/// node for itself in that term, so that the node can only lead in a later one.
pub async fn begin(environment: &Environment, directory: &Path, position: Position, node: NodeId) -> Result<(), Fault> {
    let (log, writer, signal) = Log::open(environment, directory, log::Options::default())?;
    let running = environment.executor.start("log-writer", writer, signal);
    log.set_purge_floor(position);
    log.save_vote(StoredVote { term: position.term, node, committed: false }).await?;
    log.purge(position).await?;
    log.close().await?;
    running.await.unwrap_or_else(|_| Err(Fault::new("the log-writer thread ended unexpectedly")))
}
