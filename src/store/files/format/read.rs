//! Reads data files and verifies every checksum and count.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::{Buf, Bytes};
use meshstore_api::error::{Fault, is_corruption};
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};
use xxhash_rust::xxh3::Xxh3;

use super::{
    FileKind, Header, Map, StoredTrailer,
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
    path: PathBuf,
    length: u64,
    /// The offset of the next envelope.
    offset: u64,
    header: Header,
    /// The rest of the current block.
    block: Bytes,
    /// Makes the map of the file on the way, if that is wanted.
    map: Option<MapBuilder>,
    last_key: Option<Bytes>,
    hash: Xxh3,
    /// The totals of what was read so far, which the trailer must match.
    totals: StoredTrailer,
    /// Whether the trailer was reached or an error occurred.
    ended: bool,
}

impl Reader {
    /// Opens a file that must belong to this cluster, and reads its header.
    pub fn open(disk: &Arc<dyn Disk>, path: &Path, cluster: u128) -> Result<Self, Fault> {
        let reader = Self::open_any(disk, path)?;
        if reader.header.cluster != cluster {
            return Err(Fault::new(format!(
                "{} belongs to cluster {:032x}, this node to {cluster:032x}",
                path.display(),
                reader.header.cluster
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
        let damaged = |error: DecodeError| error.at(path, 0);
        let payload = open_envelope(&sealed, Kind::FileHeader).map_err(damaged)?;
        let header = decode_header(payload).map_err(damaged)?;
        let mut hash = Xxh3::new();
        hash.update(payload);
        Ok(Self {
            file,
            path: path.to_owned(),
            length,
            offset: sealed.len() as u64,
            header,
            block: Bytes::new(),
            map: None,
            last_key: None,
            hash,
            totals: StoredTrailer::default(),
            ended: false,
        })
    }

    /// The header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Pairs and deletions read so far.
    pub fn counts(&self) -> (u64, u64) {
        (self.totals.pairs, self.totals.deletions)
    }

    /// Bytes read so far.
    pub fn position(&self) -> u64 {
        self.offset
    }

    /// The file's length, in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Also makes the map of the file. To be called before the first pair is read.
    pub(crate) fn mapping(self) -> Self {
        Self { map: Some(MapBuilder::default()), ..self }
    }

    /// The map that a [mapping](Reader::mapping) reader has made, once it has ended without an error.
    pub(crate) fn into_map(self) -> Result<Map, Fault> {
        let complete = self.map.filter(|_| self.offset == self.length);
        complete.map(MapBuilder::finish).ok_or_else(|| Fault::bug("the map of a file that was not read to its end"))
    }

    fn damaged(&self, what: impl std::fmt::Display) -> Fault {
        Fault::damaged(&self.path, self.offset, what)
    }

    fn next_pair(&mut self) -> Result<Option<Pair>, Fault> {
        while self.block.is_empty() {
            if !self.load_next_block()? {
                return Ok(None);
            }
        }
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
        Ok(Some(pair))
    }

    /// Reads the next envelope; false if it was the trailer.
    fn load_next_block(&mut self) -> Result<bool, Fault> {
        let sealed = read_envelope(&*self.file, &self.path, self.offset, self.length)?;
        let (envelope, _) = codec::open_any(&sealed).map_err(|error| self.damaged(error))?;
        let more = if envelope.kind == Kind::FileTrailer as u8 {
            self.check_trailer(&sealed)?;
            false
        } else {
            self.block = open_block(&sealed).map_err(|error| self.damaged(error))?;
            if let Some(map) = &mut self.map {
                map.add_block(self.offset, sealed.len(), &self.block);
            }
            self.hash.update(&self.block);
            self.totals.bytes += self.block.len() as u64;
            true
        };
        self.offset += sealed.len() as u64;
        Ok(more)
    }

    fn check_trailer(&mut self, sealed: &[u8]) -> Result<(), Fault> {
        let trailer: StoredTrailer = open_envelope(sealed, Kind::FileTrailer)
            .and_then(codec::decode_payload)
            .map_err(|error| self.damaged(error))?;
        self.totals.content = self.hash.digest128();
        if self.totals != trailer {
            return Err(self.damaged(format!("the trailer says {trailer:?}, the file holds {:?}", self.totals)));
        }
        let trailing = self.length - self.offset.saturating_add(sealed.len() as u64).min(self.length);
        let is_padding = |rest: &[u8]| rest.len() as u64 == trailing && codec::open(rest, Kind::Padding, 1).is_ok();
        if trailing > 0
            && !read_envelope(&*self.file, &self.path, self.length - trailing, self.length)
                .is_ok_and(|rest| is_padding(&rest))
        {
            return Err(self.damaged(format!("{trailing} unexpected bytes follow the trailer")));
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
    let damaged = |what: DecodeError| Fault::damaged(path, offset, what);
    let mut front = [0; codec::HEADER_BYTES];
    read_exactly(file, path, &mut front, offset, offset)?;
    let Some(sealed_len) = codec::sealed_len(&front) else {
        return Err(damaged(DecodeError::Payload("no envelope begins here".into())));
    };
    if sealed_len as u64 > length.saturating_sub(offset) {
        return Err(damaged(DecodeError::Short));
    }
    let mut sealed = vec![0; sealed_len];
    if let Some((begin, rest)) = sealed.split_first_chunk_mut() {
        *begin = front;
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
    let damaged = |what: DecodeError| Fault::damaged(path, envelope_offset, what);
    match file.read_at(buffer, offset) {
        Ok(read) if read == buffer.len() => Ok(()),
        Ok(_) => Err(damaged(DecodeError::Short)),
        // The file is read through another format, such as encryption, which reports damage. A disk never answers this error.
        Err(error) if is_corruption(&error) => Err(damaged(DecodeError::Payload(error.to_string()))),
        Err(error) => Err(Fault::io("reading", path, &error)),
    }
}
