//! Writes the base as *parts*: files of bounded size whose key ranges do not overlap, so that each can be replaced on its own.
//!
//! A part is an ordinary run without tombstones. Only the first file of a whole new base has the kind `Base`, since the manifest
//! allows only one. So a release that knows nothing of parts reads them as a base with runs on top, and finds the same data.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use meshstore_api::error::Fault;
use meshstore_platform::Disk;

use super::{
    file_name,
    format::{FileKind, MappedFile, Writer},
};
use crate::checkpoint::Checkpoint;

/// A large base is cut into about this many parts. Each is an open file, and repeats the checkpoint in its header.
const TARGET_PARTS: u64 = 32;
/// The smallest part size, in bytes: one block.
const MIN_PART_BYTES: u64 = 4 << 10;

/// The size at which the parts of a base of `base_bytes` are cut: half a memtable, or more if that would make too many.
pub(crate) fn part_bytes(flush_bytes: usize, base_bytes: u64) -> u64 {
    (flush_bytes as u64 / 2).max(base_bytes / TARGET_PARTS).max(MIN_PART_BYTES)
}

/// Where new data files are created.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) directory: PathBuf,
    pub(crate) cluster: u128,
    pub(crate) next_number: Arc<AtomicU64>,
}

/// A complete, durable part that no manifest names yet. Dropping it removes the file.
pub(crate) struct NewPart {
    pub(crate) number: u64,
    pub(crate) kind: FileKind,
    pub(crate) file: MappedFile,
}

impl NewPart {
    pub(crate) fn path(&self) -> &Path {
        self.file.guard.path()
    }
}

struct OpenPart {
    number: u64,
    kind: FileKind,
    writer: Writer,
}

/// Writes ascending pairs into as many parts as they need. Dropping it removes all of them.
pub(crate) struct PartWriter {
    destination: Destination,
    checkpoint: Arc<Checkpoint>,
    next_kind: FileKind,
    part_bytes: u64,
    open: Option<OpenPart>,
    complete: Vec<NewPart>,
    complete_bytes: u64,
}

impl PartWriter {
    /// Creates no file before the first pair. The first part is of `first_kind`.
    pub(crate) fn new(
        destination: Destination,
        checkpoint: Arc<Checkpoint>,
        first_kind: FileKind,
        part_bytes: u64,
    ) -> Self {
        Self {
            destination,
            checkpoint,
            next_kind: first_kind,
            part_bytes,
            open: None,
            complete: Vec::new(),
            complete_bytes: 0,
        }
    }

    /// Adds a pair. Keys must be ascending.
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        // The size of a snapshot is not known in advance, so its parts grow with it.
        let part_bytes = self.part_bytes.max(self.complete_bytes / TARGET_PARTS);
        let writer = self.writer()?;
        writer.push(key, Some(value))?;
        if writer.content_bytes() >= part_bytes {
            self.close_part()?;
        }
        Ok(())
    }

    /// The approximate size of all parts so far, in bytes.
    pub(crate) fn written(&self) -> u64 {
        self.complete_bytes + self.open.as_ref().map_or(0, |open| open.writer.content_bytes())
    }

    /// The parts in key order; none if there was no pair.
    pub(crate) fn finish(mut self) -> Result<Vec<NewPart>, Fault> {
        self.close_part()?;
        Ok(self.complete)
    }

    /// Like [`PartWriter::finish`], but if no pair was added, writes one empty part, whose header records the
    /// checkpoint.
    pub(crate) fn finish_with_checkpoint(mut self) -> Result<Vec<NewPart>, Fault> {
        if self.complete.is_empty() {
            self.writer()?;
        }
        self.finish()
    }

    fn writer(&mut self) -> Result<&mut Writer, Fault> {
        let open = match self.open.take() {
            Some(open) => open,
            None => {
                let Destination { disk, directory, cluster, next_number } = &self.destination;
                let number = next_number.fetch_add(1, Ordering::Relaxed);
                let kind = std::mem::replace(&mut self.next_kind, FileKind::Run);
                let path = directory.join(file_name(number, kind));
                OpenPart { number, kind, writer: Writer::create(disk, &path, kind, *cluster, &self.checkpoint)? }
            }
        };
        Ok(&mut self.open.insert(open).writer)
    }

    fn close_part(&mut self) -> Result<(), Fault> {
        let Some(OpenPart { number, kind, writer }) = self.open.take() else { return Ok(()) };
        let file = writer.finish_with_map()?;
        self.complete_bytes += file.bytes;
        self.complete.push(NewPart { number, kind, file });
        Ok(())
    }
}
