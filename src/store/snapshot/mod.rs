//! Snapshots of the store. A snapshot only pins the current data files, so taking one copies nothing, holds no view
//! open and does not block writes. Its reader merges those files in key order and streams the result as one *base*
//! file: the complete state, without tombstones.

pub(crate) mod backup;
pub(crate) mod receive;
pub(crate) mod unpack;

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use meshstore_api::{error::Fault, limits};

use crate::{
    checkpoint::Checkpoint,
    files::{
        FileSet, Source,
        format::{Encoder, FileKind},
    },
    integrity::Audit,
    merge::Merge,
    shared::Shared,
};

/// Size of the chunks that a reader returns.
const PIECE_BYTES: usize = 256 << 10;

const _: () = assert!(PIECE_BYTES <= limits::SNAPSHOT_CHUNK_BYTES);

/// All key-value pairs as of the newest data file's checkpoint. The files stay on disk for as long as the snapshot or
/// one of its readers needs them. Cheap to clone.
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

    /// An upper bound of the bytes that a reader will return.
    pub fn bytes(&self) -> u64 {
        self.set.bytes()
    }

    /// Streams the snapshot as one base file, in pieces of at most [`limits::SNAPSHOT_CHUNK_BYTES`]. Each reader goes through the
    /// files again. It blocks on file reads: do not use it in an async task. A fault means that a file is damaged; the stream
    /// then ends there, incomplete.
    pub fn reader(&self) -> Result<SnapshotReader, Fault> {
        let files = &self.shared.files;
        let mut buffer = Vec::with_capacity(PIECE_BYTES * 2);
        let encoder = Encoder::new(FileKind::Base, files.cluster, &self.checkpoint, &mut buffer)?;
        Ok(SnapshotReader {
            shared: Arc::clone(&self.shared),
            pairs: Merge::new(files.read_set(&self.set)),
            integrity_check: self.shared.auditor.begin(&self.checkpoint.meta)?,
            encoder: Some(encoder),
            buffer,
            ready: Bytes::new(),
            is_yielding: false,
        })
    }
}

/// An iterator over the bytes of a [`Snapshot`], encoded as one base file.
pub struct SnapshotReader {
    shared: Arc<Shared>,
    pairs: Merge<Source>,
    /// Used only to skip the keys of dropped scopes. The reader does not verify totals.
    integrity_check: Box<dyn Audit>,
    /// `None` once the trailer is written, or after a fault.
    encoder: Option<Encoder>,
    buffer: Vec<u8>,
    /// Finished bytes, handed out piece by piece.
    ready: Bytes,
    /// Whether the reader gives up when disk space is short; see [`Self::yielding`].
    is_yielding: bool,
}

impl SnapshotReader {
    /// Makes the reader fail with a [full disk](Fault::is_full) if the files that it pins take up space that writes
    /// need. Intended for transfers that are retried on failure.
    #[must_use]
    pub fn yielding(self) -> Self {
        Self { is_yielding: true, ..self }
    }

    /// Fails if this reader is [yielding](Self::yielding) and unfinished, and compaction needs the disk space of the
    /// files that snapshots pin.
    pub fn check_space(&self) -> Result<(), Fault> {
        if self.is_yielding && self.encoder.is_some() && self.shared.needs_pinned_space.load(Ordering::Acquire) {
            return Err(Fault::full("the sender is short of disk space, and must compact its files first"));
        }
        Ok(())
    }

    fn fill(&mut self) -> Result<(), Fault> {
        self.check_space()?;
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
            // If a file is damaged, make the next start verify all files before it serves. Otherwise the node might
            // become leader after each restart, and hit the same damage again before it has verified that file.
            self.shared.files.invalidate_maps(fault.clone());
            return Some(Err(fault));
        }
        if self.ready.is_empty() {
            return None;
        }
        Some(Ok(self.ready.split_to(PIECE_BYTES.min(self.ready.len()))))
    }
}
