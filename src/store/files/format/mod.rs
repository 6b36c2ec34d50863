//! The sorted, immutable file format (an SSTable) of runs, bases, Raft snapshots and backups.
//!
//! ```text
//! header envelope    kind, cluster, position, revision, apply version, state hash, membership, meta (zstd)
//! block envelope ..  raw length u32 | zstd of pairs, sorted by key: up to 4 KiB of them, 64 KiB in snapshots and backups
//! trailer envelope   pairs, deletions, bytes, hash of header and pairs
//! ```
//!
//! A pair is `key length u32 | 1 + value length u32, 0 for a deletion | key | value` (little-endian). Nothing follows the
//! trailer. Files are written once, front to back, and read the same way; neither writer nor reader holds more than a block in
//! memory. Each envelope has its own checksum, and the trailer has one of the whole content, which reveals lost or repeated
//! blocks. With its [map] a file also supports [random access](SortedFile). Every error names file and offset.

mod block;
mod cache;
mod filter;
mod map;
mod read;
mod sorted_file;
mod write;

use std::cell::RefCell;

use bytes::Bytes;
pub(crate) use cache::BlockCache;
pub(crate) use filter::KeyHash;
pub(crate) use map::{MAPPED_BYTES, Map, ScopeSize};
use meshstore_api::{error::Fault, model::Position};
pub(crate) use read::Decoder;
pub use read::Reader;
use serde::{Deserialize, Serialize};
pub(crate) use sorted_file::Caching;
pub use sorted_file::{SortedFile, SortedFile as Chunks};
pub(crate) use write::MappedFile;
pub use write::{Encoder, Writer};
use zstd::bulk::Decompressor;

use crate::{
    checkpoint::Checkpoint,
    codec::{self, DecodeError, Kind},
};

/// Max bytes of pairs in a block of a run or base, unless it holds a single pair. A read decompresses a whole block.
const BLOCK_BYTES: usize = 4 << 10;
/// Max bytes of pairs in a block of a snapshot or backup, which are read front to back: larger blocks compress better.
pub const CHUNK_BYTES: usize = 64 << 10;
/// Max bytes in a block with a single pair. It exceeds the largest pair that a transaction can write.
const BLOCK_BYTES_MAX: usize = 64 << 20;
/// Max bytes of uncompressed meta.
const META_BYTES_MAX: usize = 1 << 30;
/// The format version that this binary writes, and the newest that it reads.
const FORMAT: u8 = 1;
/// zstd's fastest ordinary level, which still halves most data.
const ZSTD_LEVEL: i32 = 1;
/// The level for small blocks. It leaves out the Huffman coding, whose tables cost more than all the rest of reading a block.
const BLOCK_ZSTD_LEVEL: i32 = -1;
/// The highest compression ratio of zstd: a block of at least 4 bytes decompresses to at most 128 KiB.
const ZSTD_RATIO_MAX: usize = (128 << 10) / 4;

/// The kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileKind {
    /// Changes since the previous file: newest values and deletions (tombstones).
    Run,
    /// The bottom file, without deletions: the complete state, or in a store the first part of the base.
    Base,
}

/// The header of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The kind of the file.
    pub kind: FileKind,
    /// Id of the cluster that the file belongs to.
    pub cluster: u128,
    /// The checkpoint that is reached when this file and all before it are read.
    pub checkpoint: Checkpoint,
}

/// Frozen: version 1 of the format.
#[derive(Serialize, Deserialize)]
struct StoredHeader {
    kind: FileKind,
    cluster: u128,
    position: Position,
    revision: u64,
    apply_version: u32,
    state_hash: u128,
    membership: Bytes,
    meta_bytes: u64,
    meta_zstd: Bytes,
}

/// Frozen: version 1 of the format.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StoredTrailer {
    pairs: u64,
    deletions: u64,
    bytes: u64,
    content: u128,
}

/// The payload of a header envelope.
fn encode_header(kind: FileKind, cluster: u128, checkpoint: &Checkpoint) -> Result<Vec<u8>, Fault> {
    if checkpoint.meta.len() > META_BYTES_MAX {
        return Err(Fault::bug(format!("{} bytes of meta", checkpoint.meta.len())));
    }
    let meta_zstd = zstd::bulk::compress(&checkpoint.meta, ZSTD_LEVEL).map_err(zstd_failed)?;
    Ok(codec::encode_payload(&StoredHeader {
        kind,
        cluster,
        position: checkpoint.position,
        revision: checkpoint.revision,
        apply_version: checkpoint.apply_version,
        state_hash: checkpoint.state_hash,
        membership: checkpoint.membership.clone(),
        meta_bytes: checkpoint.meta.len() as u64,
        meta_zstd: meta_zstd.into(),
    }))
}

fn zstd_failed(error: std::io::Error) -> Fault {
    Fault::bug(format!("zstd cannot compress: {error}"))
}

/// Decodes the header from the first envelope of a file.
pub fn decode_front(sealed: &[u8]) -> Result<Header, DecodeError> {
    decode_header(open_envelope(sealed, Kind::FileHeader)?)
}

fn decode_header(payload: &[u8]) -> Result<Header, DecodeError> {
    let stored: StoredHeader = codec::decode_payload(payload)?;
    let malformed = |reason: &dyn std::fmt::Display| DecodeError::Payload(format!("meta: {reason}"));
    let meta_bytes = usize::try_from(stored.meta_bytes).unwrap_or(usize::MAX);
    if meta_bytes > META_BYTES_MAX {
        return Err(malformed(&format!("{meta_bytes} bytes")));
    }
    let meta = decompress(&stored.meta_zstd, meta_bytes).map_err(|error| malformed(&error))?;
    let checkpoint = Checkpoint {
        position: stored.position,
        revision: stored.revision,
        membership: stored.membership,
        meta: meta.into(),
        state_hash: stored.state_hash,
        apply_version: stored.apply_version,
    };
    Ok(Header { kind: stored.kind, cluster: stored.cluster, checkpoint })
}

/// Decompresses data whose exact size is known; `Err` says what is wrong. Since the memory is allocated first, a size that so
/// little input cannot produce is refused.
fn decompress(compressed: &[u8], bytes: usize) -> Result<Vec<u8>, String> {
    if bytes / ZSTD_RATIO_MAX > compressed.len() {
        return Err(format!("{bytes} bytes, of {} compressed", compressed.len()));
    }
    thread_local! {
        /// Reused, since creating a decompressor takes longer than decompressing a block.
        static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
    }
    let mut raw = Vec::with_capacity(bytes);
    DECOMPRESSOR
        .with_borrow_mut(|decompressor| decompressor.decompress_to_buffer(compressed, &mut raw))
        .map_err(|error| error.to_string())?;
    if raw.len() == bytes { Ok(raw) } else { Err("not as long as it should be".into()) }
}

/// Opens an envelope of one of the kinds of this format.
fn open_envelope(bytes: &[u8], kind: Kind) -> Result<&[u8], DecodeError> {
    codec::open(bytes, kind, FORMAT).map(|envelope| envelope.payload)
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use meshstore_platform::{
        Disk,
        disk::{OpenMode, RealDisk},
    };

    use super::*;

    fn checkpoint() -> Checkpoint {
        Checkpoint {
            position: Position { term: 2, index: 300 },
            revision: 70_000,
            membership: Bytes::from_static(b"mm"),
            meta: Bytes::from_static(b"meta"),
            state_hash: 5,
            apply_version: 1,
        }
    }

    fn encode() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut encoder = Encoder::new(FileKind::Run, 7, &checkpoint(), &mut bytes).unwrap();
        encoder.push(b"a", Some(b"1"), &mut bytes).unwrap();
        encoder.push(b"b", None, &mut bytes).unwrap();
        encoder.push(b"c", Some(b""), &mut bytes).unwrap();
        encoder.finish(&mut bytes).unwrap();
        bytes
    }

    fn read(path: &Path, bytes: &[u8]) -> (Header, Vec<(Bytes, Option<Bytes>)>) {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        disk.open(path, OpenMode::Create).unwrap().write_all_at(bytes, 0).unwrap();
        let mut reader = Reader::open(&disk, path, 7).unwrap();
        let pairs = (&mut reader).map(|pair| pair.unwrap()).collect();
        assert_eq!(reader.counts(), (2, 1));
        (reader.header().clone(), pairs)
    }

    /// Version 1 of the format, which must stay readable forever. Only decoding is tested, since a later zstd may compress
    /// differently.
    const FORMAT_1: &[u8] = b"MS\x06\x01\x00\x1f\x00\x00\x00\xde?1n\x00\x07\x02\xfb,\x01\xfcp\x11\x01\x00\x01\x05\x02mm\x04\r(\xb5/\xfd \x04!\x00\x00meta\
        MS\x07\x01\x00)\x00\x00\x00yg+h\x1c\x00\x00\x00(\xb5/\xfd \x1c\xe1\x00\x00\x01\x00\x00\x00\x02\x00\x00\x00a1\x01\x00\x00\x00\x00\x00\x00\x00b\x01\x00\x00\x00\x01\x00\x00\x00c\
        MS\x08\x01\x00\x14\x00\x00\x001\xd8qR\x02\x01\x1c\xfe\xff5FA4\x1dB\xc02\x93\x16\xd8\xad&{c";

    #[test]
    fn an_impossible_decompressed_length_is_refused() {
        let zeros = vec![0; 8 << 20];
        let compressed = zstd::bulk::compress(&zeros, ZSTD_LEVEL).unwrap();
        assert_eq!(decompress(&compressed, zeros.len()), Ok(zeros));
        assert_eq!(decompress(&zstd::bulk::compress(b"", ZSTD_LEVEL).unwrap(), 0), Ok(vec![]));
        assert!(decompress(&compressed, META_BYTES_MAX).unwrap_err().contains("compressed"));
        assert!(decompress(&compressed, (8 << 20) + 1).is_err());
    }

    #[test]
    fn format_1_stays_readable() {
        let directory = tempfile::tempdir().unwrap();
        for bytes in [FORMAT_1, &encode()] {
            let (header, pairs) = read(&directory.path().join("file"), bytes);
            assert_eq!(header, Header { kind: FileKind::Run, cluster: 7, checkpoint: checkpoint() });
            let expected: [(&[u8], Option<&[u8]>); 3] = [(b"a", Some(b"1")), (b"b", None), (b"c", Some(b""))];
            assert_eq!(
                pairs,
                expected.map(|(key, value)| (key.to_vec().into(), value.map(|value| value.to_vec().into())))
            );
        }
    }
}
