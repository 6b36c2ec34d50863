//! Preallocates segments: files filled with zeros and synced ahead of time. A batch then overwrites blocks that the file already
//! owns, and its sync has no metadata to write.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use meshstore_api::error::Fault;
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};
use meshstore_store::{
    codec::{self, Kind},
    encryption::FileKey,
};

use super::{
    cipher::Cipher,
    format::{SPARE, SegmentHeader, segment_name},
    writer::ActiveSegment,
};

/// Zeros are written in pieces of this size, in bytes.
const FILL_BYTES: u64 = 256 << 10;

/// The next segment while it is prepared: zeros up to `filled`, durable, under a name that recovery removes.
pub(super) struct Spare {
    path: PathBuf,
    file: Arc<dyn File>,
    filled: u64,
    bytes: u64,
}

impl Spare {
    /// Creates the empty file of a spare segment, which is to be filled up to `bytes`.
    pub(super) fn begin(disk: &dyn Disk, directory: &Path, bytes: u64) -> Result<Self, Fault> {
        let path = directory.join(SPARE);
        let file = disk.open(&path, OpenMode::Create).map_err(|error| Fault::io("cannot create", &path, &error))?;
        Ok(Self { path, file: Arc::from(file), filled: 0, bytes })
    }

    /// How many bytes remain to be filled.
    pub(super) fn unfilled_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.filled)
    }

    /// Shrinks it to `min_bytes`, or to the part that is already filled if that is larger.
    pub(super) fn shrink(&mut self, min_bytes: u64) -> Result<(), Fault> {
        self.bytes = self.filled.max(min_bytes);
        self.file.set_len(self.bytes).map_err(|error| Fault::io("cannot shorten", &self.path, &error))
    }

    /// Its size when it is ready.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether [`fill`](Self::fill) has something to do.
    pub(super) fn needs_fill(&self, up_to: u64) -> bool {
        let up_to = up_to.min(self.bytes);
        up_to > self.filled && (up_to == self.bytes || up_to - self.filled >= FILL_BYTES)
    }

    /// Fills it up to `up_to`, unless less than a piece is missing (the last piece may be shorter).
    pub(super) fn fill(&mut self, up_to: u64) -> Result<(), Fault> {
        if !self.needs_fill(up_to) {
            return Ok(());
        }
        let up_to = up_to.min(self.bytes);
        write_zeros(&*self.file, self.filled, up_to)
            .and_then(|()| self.file.sync())
            .map_err(|error| Fault::io("cannot prepare", &self.path, &error))?;
        self.filled = up_to;
        Ok(())
    }

    /// Makes it a segment. The header is durable before the file gets its name, so a segment without a complete header
    /// is damaged.
    pub(super) fn into_segment(
        mut self,
        disk: &dyn Disk,
        directory: &Path,
        header: &SegmentHeader,
    ) -> Result<ActiveSegment, Fault> {
        self.fill(self.bytes)?;
        let first = header.checkpoint.next_index().unwrap_or(0);
        let path = directory.join(segment_name(header.sequence, first));
        let sealed = codec::encode(Kind::LogSegment, header);
        let cipher = Cipher::new(FileKey::write_new(disk, &*self.file, &self.path)?);
        let created = self.file.write_all_at(&sealed, cipher.header_offset()).and_then(|()| self.file.sync());
        created
            .and_then(|()| disk.rename(&self.path, &path))
            .and_then(|()| disk.sync_dir(directory))
            .map_err(|error| Fault::io("cannot create", &path, &error))?;
        let end = cipher.header_offset() + sealed.len() as u64;
        Ok(ActiveSegment { sequence: header.sequence, path, file: self.file, cipher, bytes: header.bytes, end })
    }
}

/// Writes zeros from one offset up to another.
pub(super) fn write_zeros(file: &dyn File, mut from: u64, to: u64) -> std::io::Result<()> {
    let zeros = vec![0; usize::try_from(to.saturating_sub(from).min(FILL_BYTES)).unwrap_or(0)];
    while from < to {
        let piece = usize::try_from((to - from).min(FILL_BYTES)).unwrap_or(0);
        file.write_all_at(zeros.get(..piece).unwrap_or_default(), from)?;
        from += piece as u64;
    }
    Ok(())
}
