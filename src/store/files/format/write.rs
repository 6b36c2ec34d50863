//! Writes the file format: to a file, or to the reader of a snapshot.

use std::{path::Path, sync::Arc};

use meshstore_api::error::Fault;
use meshstore_platform::{Disk, disk::File};
use xxhash_rust::xxh3::Xxh3;

use super::{
    BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_ZSTD_LEVEL, CHUNK_BYTES, FORMAT, FileKind, Map, StoredTrailer, ZSTD_LEVEL,
    encode_header, map::MapBuilder, zstd_failed,
};
use crate::{
    checkpoint::Checkpoint,
    codec::{self, Kind},
    encryption,
    files::disposable::Disposable,
};

/// Bytes that a [`Writer`] collects before it writes them to the file.
const BUFFER_BYTES: usize = 256 << 10;

/// Encodes header, sorted pairs and trailer, and appends the bytes to the caller's buffer.
pub struct Encoder {
    compressor: zstd::bulk::Compressor<'static>,
    /// A block is closed before it would have more bytes than this.
    block_bytes: usize,
    /// The pairs of the open block.
    raw: Vec<u8>,
    /// Bytes encoded so far.
    offset: u64,
    hash: Xxh3,
    trailer: StoredTrailer,
    map: Option<MapBuilder>,
}

impl Encoder {
    /// Encodes the header of a file that will be read front to back: a snapshot or a backup.
    pub fn new(kind: FileKind, cluster: u128, checkpoint: &Checkpoint, out: &mut Vec<u8>) -> Result<Self, Fault> {
        let header = encode_header(kind, cluster, checkpoint)?;
        codec::seal_into(out, Kind::FileHeader, FORMAT, 0, &header);
        let mut hash = Xxh3::new();
        hash.update(&header);
        Ok(Self {
            compressor: zstd::bulk::Compressor::new(ZSTD_LEVEL).map_err(zstd_failed)?,
            block_bytes: CHUNK_BYTES,
            raw: Vec::with_capacity(CHUNK_BYTES),
            offset: (codec::HEADER_BYTES + header.len()) as u64,
            hash,
            trailer: StoredTrailer::default(),
            map: None,
        })
    }

    /// Encodes small blocks instead, and builds their map.
    fn for_random_reads(mut self) -> Result<Self, Fault> {
        self.compressor.set_compression_level(BLOCK_ZSTD_LEVEL).map_err(zstd_failed)?;
        Ok(Self { block_bytes: BLOCK_BYTES, map: Some(MapBuilder::default()), ..self })
    }

    /// Adds a pair. Keys must be ascending.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>, out: &mut Vec<u8>) -> Result<(), Fault> {
        let value_len = value.map_or(0, <[u8]>::len);
        let bytes = 8usize.saturating_add(key.len()).saturating_add(value_len);
        if !self.raw.is_empty() && self.raw.len().saturating_add(bytes) > self.block_bytes {
            self.close_block(out)?;
        }
        let too_long = || Fault::bug(format!("a pair of {bytes} bytes does not fit into a block"));
        if bytes > BLOCK_BYTES_MAX {
            return Err(too_long());
        }
        let key_len = u32::try_from(key.len()).map_err(|_| too_long())?;
        let value_field = match value {
            Some(_) => u32::try_from(value_len).map_err(|_| too_long())?.saturating_add(1),
            None => 0,
        };
        self.raw.extend_from_slice(&key_len.to_le_bytes());
        self.raw.extend_from_slice(&value_field.to_le_bytes());
        self.raw.extend_from_slice(key);
        self.raw.extend_from_slice(value.unwrap_or_default());
        match value {
            Some(_) => self.trailer.pairs += 1,
            None => self.trailer.deletions += 1,
        }
        Ok(())
    }

    /// Encodes the trailer.
    pub fn finish(mut self, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.end(out)
    }

    fn end(&mut self, out: &mut Vec<u8>) -> Result<(), Fault> {
        if !self.raw.is_empty() {
            self.close_block(out)?;
        }
        self.trailer.content = self.hash.digest128();
        codec::seal_into(out, Kind::FileTrailer, FORMAT, 0, &codec::encode_payload(&self.trailer));
        Ok(())
    }

    fn close_block(&mut self, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.hash.update(&self.raw);
        self.trailer.bytes += self.raw.len() as u64;
        let raw_len = u32::try_from(self.raw.len()).map_err(|_| Fault::bug("a block over 4 GiB"))?;
        let compressed = self.compressor.compress(&self.raw).map_err(zstd_failed)?;
        let before = out.len();
        codec::seal_parts(out, Kind::FileChunk, FORMAT, 0, &[&raw_len.to_le_bytes(), &compressed]);
        let sealed_bytes = out.len() - before;
        if let Some(map) = &mut self.map {
            map.add_block(self.offset, sealed_bytes, &self.raw);
        }
        self.offset += sealed_bytes as u64;
        self.raw.clear();
        Ok(())
    }
}

/// Writes a new file. If dropped before [`Writer::finish`], it removes the file.
pub struct Writer {
    disk: Arc<dyn Disk>,
    file: Box<dyn File>,
    guard: Disposable,
    encoder: Encoder,
    buffer: Vec<u8>,
    offset: u64,
    header_bytes: u64,
}

/// A complete, durable file with its map.
pub(crate) struct MappedFile {
    pub(crate) bytes: u64,
    pub(crate) guard: Disposable,
    pub(crate) map: Map,
}

impl Writer {
    /// Creates the file, or truncates it.
    pub fn create(
        disk: &Arc<dyn Disk>,
        path: &Path,
        kind: FileKind,
        cluster: u128,
        checkpoint: &Checkpoint,
    ) -> Result<Self, Fault> {
        let file = encryption::create(&**disk, path)?;
        let guard = Disposable::file(disk.clone(), path.to_owned());
        guard.dispose();
        let mut buffer = Vec::with_capacity(BUFFER_BYTES + CHUNK_BYTES);
        let encoder = Encoder::new(kind, cluster, checkpoint, &mut buffer)?.for_random_reads()?;
        let header_bytes = encoder.offset;
        Ok(Self { disk: disk.clone(), file, guard, encoder, buffer, offset: 0, header_bytes })
    }

    /// Adds a pair. Keys must be ascending.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
        self.encoder.push(key, value, &mut self.buffer)?;
        if self.buffer.len() >= BUFFER_BYTES {
            self.write()?;
        }
        Ok(())
    }

    /// Bytes in the file so far.
    pub fn written(&self) -> u64 {
        self.offset
    }

    /// Size of the blocks so far; the open one counts as uncompressed.
    pub(crate) fn content_bytes(&self) -> u64 {
        self.encoder.offset - self.header_bytes + self.encoder.raw.len() as u64
    }

    /// Completes the file and makes its content and name durable. Returns its length in bytes, and a guard that removes the file
    /// when dropped, unless told to keep it.
    pub fn finish(self) -> Result<(u64, Disposable), Fault> {
        self.finish_with_map().map(|file| (file.bytes, file.guard))
    }

    /// Like [`Writer::finish`], and returns the map of the file, too.
    pub(crate) fn finish_with_map(mut self) -> Result<MappedFile, Fault> {
        self.encoder.end(&mut self.buffer)?;
        self.write()?;
        let failed = |operation, error| Fault::io(operation, self.guard.path(), &error);
        self.file.sync().map_err(|error| failed("syncing", error))?;
        let directory = self.guard.path().parent().unwrap_or(Path::new("/"));
        self.disk.sync_dir(directory).map_err(|error| failed("syncing the directory of", error))?;
        Ok(MappedFile { bytes: self.offset, guard: self.guard, map: self.encoder.map.unwrap_or_default().finish() })
    }

    fn write(&mut self) -> Result<(), Fault> {
        self.file
            .write_all_at(&self.buffer, self.offset)
            .map_err(|error| Fault::io("writing", self.guard.path(), &error))?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
