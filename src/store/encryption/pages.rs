//! A write-once file that is encrypted in pages, so that any part of it can be read alone.
//!
//! ```text
//! key header | page 0 | tag | page 1 | tag | ... | last page, which may be shorter | tag
//! ```
//!
//! The nonce of a page is its number, so a page cannot be moved. Missing pages at the end are detected by the inner format, which
//! has a trailer or a length. Offsets and lengths are those of the plain content.

use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
};

use meshstore_platform::{
    disk::File,
    encryption::{DataKey, TAG_BYTES},
};

use super::KEY_HEADER_BYTES;

/// About the size of a compressed block, so that a read decrypts little more than it needs. Frozen.
const PAGE_BYTES: usize = 2_048;
const STORED_PAGE_BYTES: usize = PAGE_BYTES + TAG_BYTES;

fn stored_offset(page: u64) -> u64 {
    page.saturating_mul(STORED_PAGE_BYTES as u64).saturating_add(KEY_HEADER_BYTES as u64)
}

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "an encrypted file is written once, front to back, and read afterwards")
}

pub(super) struct PageReader {
    pub(super) file: Box<dyn File>,
    pub(super) key: DataKey,
}

impl File for PageReader {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let first_page = offset / PAGE_BYTES as u64;
        let mut skipped = (offset % PAGE_BYTES as u64) as usize;
        let mut stored = vec![0; (skipped + buffer.len()).div_ceil(PAGE_BYTES) * STORED_PAGE_BYTES];
        let length = self.file.read_at(&mut stored, stored_offset(first_page))?;
        stored.truncate(length);
        let mut filled = io::Cursor::new(buffer);
        for (page, number) in stored.chunks_mut(STORED_PAGE_BYTES).zip(first_page..) {
            let Some(plain) = self.key.decrypt_numbered(number, &[], page) else {
                let reason = format!("the encrypted page at byte {} is not what was written", stored_offset(number));
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            };
            // Copies as much as fits into the buffer.
            let _taken = io::Write::write(&mut filled, plain.get(skipped..).unwrap_or_default())?;
            skipped = 0;
        }
        Ok(filled.position() as usize)
    }

    fn len(&self) -> io::Result<u64> {
        let stored = self.file.len()?.saturating_sub(KEY_HEADER_BYTES as u64);
        Ok(stored.saturating_sub(stored.div_ceil(STORED_PAGE_BYTES as u64) * TAG_BYTES as u64))
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(unsupported())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(unsupported())
    }

    fn sync(&self) -> io::Result<()> {
        Err(unsupported())
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.file.try_lock()
    }
}

pub(super) struct PageWriter {
    file: Box<dyn File>,
    key: DataKey,
    /// `None` once the file is complete or a write has failed. So no page is ever encrypted twice.
    end: Mutex<Option<Tail>>,
}

#[derive(Default)]
struct Tail {
    written_pages: u64,
    /// Plaintext after those pages.
    pending: Vec<u8>,
}

impl Tail {
    fn offset(&self) -> u64 {
        self.written_pages * PAGE_BYTES as u64 + self.pending.len() as u64
    }
}

impl PageWriter {
    /// A writer for a file that so far holds only its key header. `key` must be new.
    pub(super) fn new(file: Box<dyn File>, key: DataKey) -> Self {
        Self { file, key, end: Mutex::new(Some(Tail::default())) }
    }

    fn end(&self) -> MutexGuard<'_, Option<Tail>> {
        self.end.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_pages(&self, first_page: u64, plain: &[u8]) -> io::Result<()> {
        let mut stored = Vec::with_capacity(plain.len().div_ceil(PAGE_BYTES) * STORED_PAGE_BYTES);
        for (page, number) in plain.chunks(PAGE_BYTES).zip(first_page..) {
            self.key.encrypt_numbered(number, &[], page, &mut stored).map_err(io::Error::other)?;
        }
        self.file.write_all_at(&stored, stored_offset(first_page))
    }
}

impl File for PageWriter {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut slot = self.end();
        let mut end = slot.take_if(|end| end.offset() == offset).ok_or_else(unsupported)?;
        end.pending.extend_from_slice(bytes);
        let full_pages = end.pending.len() / PAGE_BYTES;
        self.write_pages(end.written_pages, end.pending.drain(..full_pages * PAGE_BYTES).as_slice())?;
        end.written_pages += full_pages as u64;
        *slot = Some(end);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let end = self.end().take().ok_or_else(unsupported)?;
        self.write_pages(end.written_pages, &end.pending)?;
        self.file.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.end().as_ref().map(Tail::offset).ok_or_else(unsupported)
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(unsupported())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(unsupported())
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.file.try_lock()
    }
}
