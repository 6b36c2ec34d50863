//! Reads data files and verifies every checksum and count.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::{Buf, Bytes, BytesMut};
use meshstore_api::error::{Fault, is_corruption};
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};
use xxhash_rust::xxh3::Xxh3;

use super::{
    BLOCK_BYTES_MAX, FileKind, Header, META_BYTES_MAX, Map, StoredTrailer,
    block::{RawPair, open_block},
    decode_header,
    map::MapBuilder,
    open_envelope,
};
use crate::{
    codec::{
        DecodeError, Kind, {self},
    },
    encryption,
    index::engine::Pair,
};

/// Reads a file, pair by pair. The pairs are verified as a whole only when the iterator has ended without an error: then every
/// byte was read and agrees with the trailer.
pub struct Reader {
    file: Box<dyn File>,
    length: u64,
    content: Content,
    /// Whether the trailer was reached or an error occurred.
    ended: bool,
}

impl Reader {
    /// Opens a file that must belong to this cluster, and reads its header.
    pub fn open(disk: &Arc<dyn Disk>, path: &Path, cluster: u128) -> Result<Self, Fault> {
        let reader = Self::open_any(disk, path)?;
        if reader.header().cluster != cluster {
            return Err(Fault::new(format!(
                "{} belongs to cluster {:032x}, this node to {cluster:032x}",
                path.display(),
                reader.header().cluster
            )));
        }
        Ok(reader)
    }

    /// Opens a file of any cluster, and reads its header.
    pub fn open_any(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Fault> {
        let failed = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::NotFound => Fault::damaged(path, 0, "it is missing"),
            _ => Fault::io("opening", path, &error),
        };
        let file = disk.open(path, OpenMode::Read).map_err(failed)?;
        Self::of(encryption::decrypted(&**disk, file, path)?, path)
    }

    /// Reads the header of an open file. `path` is only used in messages.
    pub fn of(file: Box<dyn File>, path: &Path) -> Result<Self, Fault> {
        let length = file.len().map_err(|error| Fault::io("looking into", path, &error))?;
        let sealed = read_envelope(&*file, path, 0, length)?;
        Ok(Self { file, length, content: Content::begin(&sealed, path)?, ended: false })
    }

    /// The header.
    pub fn header(&self) -> &Header {
        &self.content.header
    }

    /// Pairs and deletions read so far.
    pub fn counts(&self) -> (u64, u64) {
        (self.content.totals.pairs, self.content.totals.deletions)
    }

    /// Bytes read so far.
    pub fn position(&self) -> u64 {
        self.content.offset
    }

    /// The file's length, in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Also builds the map of the file. To be called before the first pair is read.
    pub(crate) fn mapping(mut self) -> Self {
        self.content.map = Some(MapBuilder::default());
        self
    }

    /// The map that a [mapping](Reader::mapping) reader has built, once it has ended without an error.
    pub(crate) fn into_map(self) -> Result<Map, Fault> {
        let complete = self.content.map.filter(|_| self.content.offset == self.length);
        complete.map(MapBuilder::finish).ok_or_else(|| Fault::bug("the map of a file that was not read to its end"))
    }

    fn next_pair(&mut self) -> Result<Option<Pair>, Fault> {
        while self.content.block.is_empty() {
            let offset = self.content.offset;
            self.content.load(&read_envelope(&*self.file, &self.content.path, offset, self.length)?)?;
            if self.content.is_complete {
                return self.check_end(offset).map(|()| None);
            }
        }
        self.content.take_pair().map(Some)
    }

    /// Checks that nothing but padding follows the trailer.
    fn check_end(&self, trailer_offset: u64) -> Result<(), Fault> {
        let Content { path, offset, .. } = &self.content;
        let trailing = self.length.saturating_sub(*offset);
        let is_padding = |rest: &[u8]| rest.len() as u64 == trailing && codec::open(rest, Kind::Padding, 1).is_ok();
        if trailing > 0 && !read_envelope(&*self.file, path, *offset, self.length).is_ok_and(|rest| is_padding(&rest)) {
            return Err(Fault::damaged(
                path,
                trailer_offset,
                format!("{trailing} unexpected bytes follow the trailer"),
            ));
        }
        Ok(())
    }
}

/// Like [`Reader`], for a file that arrives in pieces and is not stored. It holds one envelope and the last piece in memory.
pub(crate) struct Decoder {
    path: PathBuf,
    pending: BytesMut,
    /// `None` until the header has arrived.
    content: Option<Content>,
}

impl Decoder {
    /// `path` is only used in messages.
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), pending: BytesMut::new(), content: None }
    }

    /// Appends the next bytes. Errors: the header is damaged.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.pending.extend_from_slice(bytes);
        if self.content.is_none()
            && let Some(sealed) = take_envelope(&mut self.pending, META_BYTES_MAX, &self.path, 0)?
        {
            self.content = Some(Content::begin(&sealed, &self.path)?);
        }
        Ok(())
    }

    pub(crate) fn header(&self) -> Option<&Header> {
        self.content.as_ref().map(|content| &content.header)
    }

    /// The next pair; `None` if more bytes are needed, or the file has ended.
    pub(crate) fn next_pair(&mut self) -> Result<Option<Pair>, Fault> {
        let Some(content) = &mut self.content else { return Ok(None) };
        while content.block.is_empty() {
            if content.is_complete && !self.pending.is_empty() {
                return Err(content.damaged("unexpected bytes follow the trailer"));
            }
            // Compression may enlarge a block.
            match take_envelope(&mut self.pending, 2 * BLOCK_BYTES_MAX, &self.path, content.offset)? {
                Some(sealed) => content.load(&sealed)?,
                None => return Ok(None),
            }
        }
        content.take_pair().map(Some)
    }

    /// To be called after the last pair. Errors: the file is incomplete.
    pub(crate) fn finish(self) -> Result<Header, Fault> {
        match self.content {
            Some(content) if content.is_complete => Ok(content.header),
            content => Err(Fault::damaged(&self.path, content.map_or(0, |content| content.offset), DecodeError::Short)),
        }
    }
}

/// Takes the envelope at the front of `pending`, which is at `offset` of its file; `None` if it has not arrived completely.
fn take_envelope(
    pending: &mut BytesMut,
    max_bytes: usize,
    path: &Path,
    offset: u64,
) -> Result<Option<BytesMut>, Fault> {
    match codec::sealed_len(pending).filter(|bytes| *bytes <= max_bytes) {
        Some(bytes) => Ok((bytes <= pending.len()).then(|| pending.split_to(bytes))),
        None if pending.len() < codec::HEADER_BYTES => Ok(None),
        None => Err(Fault::damaged(path, offset, "no envelope begins here")),
    }
}

/// Decodes and verifies the envelopes of a file, which it is given in order.
struct Content {
    path: PathBuf,
    /// The offset of the next envelope.
    offset: u64,
    header: Header,
    /// The rest of the current block.
    block: Bytes,
    /// Builds the map of the file while reading, if requested.
    map: Option<MapBuilder>,
    last_key: Option<Bytes>,
    hash: Xxh3,
    /// The totals of what was read so far, which the trailer must match.
    totals: StoredTrailer,
    /// Whether the trailer was reached, and matches.
    is_complete: bool,
}

impl Content {
    fn begin(sealed_header: &[u8], path: &Path) -> Result<Self, Fault> {
        let damaged = |error: DecodeError| error.at(path, 0);
        let payload = open_envelope(sealed_header, Kind::FileHeader).map_err(damaged)?;
        let header = decode_header(payload).map_err(damaged)?;
        let mut hash = Xxh3::new();
        hash.update(payload);
        Ok(Self {
            path: path.to_owned(),
            offset: sealed_header.len() as u64,
            header,
            block: Bytes::new(),
            map: None,
            last_key: None,
            hash,
            totals: StoredTrailer::default(),
            is_complete: false,
        })
    }

    fn damaged(&self, reason: impl std::fmt::Display) -> Fault {
        Fault::damaged(&self.path, self.offset, reason)
    }

    /// The next pair of the current block, which must not be empty.
    fn take_pair(&mut self) -> Result<Pair, Fault> {
        let first = RawPair::first_of(&self.block).ok_or_else(|| self.damaged("a pair is cut short"))?;
        let pair = first.share(&self.block);
        let bytes = first.bytes;
        if self.last_key.as_ref().is_some_and(|last| *last >= pair.0) {
            return Err(self.damaged("keys are out of order"));
        }
        match pair.1 {
            Some(_) => self.totals.pairs += 1,
            None if self.header.kind == FileKind::Base => return Err(self.damaged("a base holds a deletion")),
            None => self.totals.deletions += 1,
        }
        self.last_key = Some(pair.0.clone());
        self.block.advance(bytes);
        Ok(pair)
    }

    /// Processes the next envelope: a block, or the trailer.
    fn load(&mut self, sealed: &[u8]) -> Result<(), Fault> {
        let (envelope, _) = codec::open_any(sealed).map_err(|error| self.damaged(error))?;
        if envelope.kind == Kind::FileTrailer as u8 {
            self.check_trailer(sealed)?;
            self.is_complete = true;
        } else {
            self.block = open_block(sealed).map_err(|error| self.damaged(error))?;
            if let Some(map) = &mut self.map {
                map.add_block(self.offset, sealed.len(), &self.block);
            }
            self.hash.update(&self.block);
            self.totals.bytes += self.block.len() as u64;
        }
        self.offset += sealed.len() as u64;
        Ok(())
    }

    fn check_trailer(&mut self, sealed: &[u8]) -> Result<(), Fault> {
        let trailer: StoredTrailer = open_envelope(sealed, Kind::FileTrailer)
            .and_then(codec::decode_payload)
            .map_err(|error| self.damaged(error))?;
        self.totals.content = self.hash.digest128();
        if self.totals != trailer {
            return Err(self.damaged(format!("the trailer says {trailer:?}, the file holds {:?}", self.totals)));
        }
        Ok(())
    }
}

impl Iterator for Reader {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let pair = self.next_pair().transpose();
        self.ended = !matches!(pair, Some(Ok(_)));
        pair
    }
}

/// Reads the envelope at an offset. A length that reaches beyond the end of the file is refused before memory is allocated. No
/// byte is read twice, because the file may be a stream that can be read only once.
fn read_envelope(file: &dyn File, path: &Path, offset: u64, length: u64) -> Result<Vec<u8>, Fault> {
    let damaged = |error: DecodeError| Fault::damaged(path, offset, error);
    let mut header_bytes = [0; codec::HEADER_BYTES];
    read_exactly(file, path, &mut header_bytes, offset, offset)?;
    let Some(sealed_len) = codec::sealed_len(&header_bytes) else {
        return Err(damaged(DecodeError::Payload("no envelope begins here".into())));
    };
    if sealed_len as u64 > length.saturating_sub(offset) {
        return Err(damaged(DecodeError::Short));
    }
    let mut sealed = vec![0; sealed_len];
    if let Some((begin, rest)) = sealed.split_first_chunk_mut() {
        *begin = header_bytes;
        read_exactly(file, path, rest, offset + codec::HEADER_BYTES as u64, offset)?;
    }
    Ok(sealed)
}

/// Fills a buffer with the bytes at `offset`, which are a part of the envelope at `envelope_offset`.
pub(super) fn read_exactly(
    file: &dyn File,
    path: &Path,
    buffer: &mut [u8],
    offset: u64,
    envelope_offset: u64,
) -> Result<(), Fault> {
    let damaged = |reason: DecodeError| Fault::damaged(path, envelope_offset, reason);
    match file.read_at(buffer, offset) {
        Ok(read) if read == buffer.len() => Ok(()),
        Ok(_) => Err(damaged(DecodeError::Short)),
        // The file is read through another format, such as encryption, which reports damage. A disk never returns this error.
        Err(error) if is_corruption(&error) => Err(damaged(DecodeError::Payload(error.to_string()))),
        Err(error) => Err(Fault::io("reading", path, &error)),
    }
}
