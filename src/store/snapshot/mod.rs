//! Snapshots: a list of files that are merged in key order into one base while it is read. Nothing is built ahead, no view is
//! held open, and no write waits.

pub(crate) mod backup;
pub(crate) mod receive;

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::{error::Fault, limits};

use crate::{
    checkpoint::Checkpoint,
    files::{
        FileSet,
        format::{Encoder, FileKind, Reader},
    },
    integrity::Audit,
    merge::Merge,
    shared::Shared,
};

/// Size of the pieces in which a reader answers.
const PIECE_BYTES: usize = 256 << 10;

const _: () = assert!(PIECE_BYTES <= limits::SNAPSHOT_CHUNK_BYTES);

/// All pairs as of the newest file. Its files are kept while it or one of its readers lives. Cheap to clone.
#[derive(Clone)]
pub struct Snapshot {
    shared: Arc<Shared>,
    set: Arc<FileSet>,
    checkpoint: Arc<Checkpoint>,
}

impl Snapshot {
    pub(crate) fn newest(shared: Arc<Shared>) -> Option<Self> {
        let set = shared.files.set();
        let checkpoint = set.checkpoint.clone()?;
        Some(Self { shared, set, checkpoint })
    }

    /// The checkpoint whose state it holds.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// An upper bound of the bytes that a reader will answer.
    pub fn bytes(&self) -> u64 {
        self.set.newest_first().map(|file| file.bytes).sum()
    }

    /// Streams the snapshot as one base file, in pieces of at most [`limits::SNAPSHOT_CHUNK_BYTES`]. Each reader goes through the
    /// files again. It blocks on file reads: do not use it in an async task. A fault means that a file is damaged; the stream
    /// then ends there, incomplete.
    pub fn reader(&self) -> Result<SnapshotReader, Fault> {
        let files = &self.shared.files;
        let readers = self.set.newest_first().map(|file| files.read(file)).collect::<Result<Vec<_>, _>>()?;
        let mut buffer = Vec::with_capacity(PIECE_BYTES * 2);
        let encoder = Encoder::new(FileKind::Base, files.cluster, &self.checkpoint, &mut buffer)?;
        Ok(SnapshotReader {
            shared: Arc::clone(&self.shared),
            _set: self.set.clone(),
            pairs: Merge::new(readers),
            integrity_check: self.shared.auditor.begin(&self.checkpoint.meta)?,
            encoder: Some(encoder),
            buffer,
            ready: Bytes::new(),
        })
    }
}

/// An iterator over the bytes of a [`Snapshot`], encoded as one base file.
pub struct SnapshotReader {
    shared: Arc<Shared>,
    /// Keeps the files until the last byte is read.
    _set: Arc<FileSet>,
    pairs: Merge<Reader>,
    integrity_check: Box<dyn Audit>,
    /// `None` once the trailer is written, or after a fault.
    encoder: Option<Encoder>,
    buffer: Vec<u8>,
    /// Finished bytes, handed out piece by piece.
    ready: Bytes,
}

impl SnapshotReader {
    fn fill(&mut self) -> Result<(), Fault> {
        while self.buffer.len() < PIECE_BYTES {
            let Some(encoder) = &mut self.encoder else { break };
            match self.pairs.next() {
                Some(pair) => {
                    if let (key, Some(value)) = pair?
                        && self.integrity_check.is_live(&key)
                    {
                        encoder.push(&key, Some(&value), &mut self.buffer)?;
                    }
                }
                None => {
                    if let Some(encoder) = self.encoder.take() {
                        encoder.finish(&mut self.buffer)?;
                    }
                }
            }
        }
        self.ready = std::mem::take(&mut self.buffer).into();
        Ok(())
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<Bytes, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ready.is_empty()
            && let Err(fault) = self.fill()
        {
            self.encoder = None;
            self.buffer = Vec::new();
            // Otherwise the node might lead and meet the damage again after each start, before it has verified this file.
            self.shared.files.invalidate_maps(fault.clone());
            return Some(Err(fault));
        }
        if self.ready.is_empty() {
            return None;
        }
        Some(Ok(self.ready.split_to(PIECE_BYTES.min(self.ready.len()))))
    }
}
