//! Reads a file in an object store through the interface of a local one. It is read from front to end, and the next pieces
//! are fetched ahead.

use std::{
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc},
};

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use meshstore_platform::disk::File;
use tokio::{runtime::Handle, sync::Semaphore, task::JoinHandle};

use super::OnProgress;

/// How many bytes are fetched at once: enough that the time of a request does not matter.
const PIECE_BYTES: u64 = 8 << 20;
/// How many pieces are fetched ahead.
const PREFETCH_PIECES: usize = 2;

/// Fetches a part of a file.
pub(super) type Fetch = Arc<dyn Fn(Range<u64>) -> BoxFuture<'static, io::Result<Bytes>> + Send + Sync>;

/// A file in an object store. Reading blocks the thread until the runtime has fetched the bytes, so the runtime needs another
/// thread.
pub(super) struct Remote {
    runtime: Handle,
    fetch: Fetch,
    length: u64,
    prefetch: Mutex<Option<Prefetch>>,
}

/// The bytes from `position` on: the current piece, and the pieces that are being prefetched.
struct Prefetch {
    position: u64,
    piece: Bytes,
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    permits: Arc<Semaphore>,
    fetch_task: JoinHandle<()>,
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.fetch_task.abort();
    }
}

impl Remote {
    /// Must be called within a tokio runtime.
    pub(super) fn new(length: u64, fetch: Fetch) -> Self {
        Self { runtime: Handle::current(), fetch, length, prefetch: Mutex::default() }
    }

    fn prefetch(&self) -> MutexGuard<'_, Option<Prefetch>> {
        self.prefetch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to fetch the bytes from an offset on.
    fn begin(&self, offset: u64) -> Prefetch {
        let (sender, pieces) = mpsc::channel();
        let permits = Arc::new(Semaphore::new(PREFETCH_PIECES));
        let task_permits = Arc::clone(&permits);
        let fetch = Arc::clone(&self.fetch);
        let length = self.length;
        let fetch_task = self.runtime.spawn(async move {
            let mut position = offset;
            while position < length {
                // The permit is returned when the piece was read.
                let Ok(permit) = task_permits.acquire().await else { return };
                permit.forget();
                let end = position.saturating_add(PIECE_BYTES).min(length);
                let piece = fetch(position..end).await;
                let failed = piece.is_err();
                if sender.send(piece).is_err() || failed {
                    return;
                }
                position = end;
            }
        });
        Prefetch { position: offset, piece: Bytes::new(), pieces, permits, fetch_task }
    }
}

impl Prefetch {
    /// Copies the next bytes into a buffer, and returns how many; 0 at the end.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            // If the channel closes without an error, the file has ended.
            let Ok(piece) = self.pieces.recv() else { return Ok(0) };
            self.piece = piece?;
            self.permits.add_permits(1);
        }
        let count = self.piece.len().min(buffer.len());
        if let Some(part) = buffer.get_mut(..count) {
            self.piece.copy_to_slice(part);
        }
        self.position += count as u64;
        Ok(count)
    }
}

impl ReadOnly for Remote {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut prefetch = self.prefetch();
        let prefetch = match &mut *prefetch {
            Some(prefetch) if prefetch.position == offset => prefetch,
            other => other.insert(self.begin(offset)),
        };
        fill(buffer, |rest| prefetch.read(rest))
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }
}

/// The part of a file's interface that reading a backup needs.
pub(super) trait ReadOnly: Send + Sync {
    /// As [`File::read_at`].
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// The length in bytes.
    fn length(&self) -> io::Result<u64>;
}

/// A file that can only be read: the methods of [`File`] that write fail.
pub(super) struct ReadOnlyFile<R>(pub(super) R);

impl<R: ReadOnly> File for ReadOnlyFile<R> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(read_only())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(read_only())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn try_lock(&self) -> io::Result<bool> {
        Err(read_only())
    }
}

fn read_only() -> io::Error {
    io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "a backup is read-only")
}

/// Fills a buffer from a source that gives some bytes at a time, and 0 at its end. Returns how many bytes there were.
pub(super) fn fill(buffer: &mut [u8], mut read: impl FnMut(&mut [u8]) -> io::Result<usize>) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match read(rest)? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(filled)
}

/// A file that reports how far it was read.
pub(super) struct ProgressFile {
    pub(super) file: Box<dyn File>,
    pub(super) on_progress: OnProgress,
}

impl ReadOnly for ProgressFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let read = self.file.read_at(buffer, offset)?;
        (self.on_progress)(offset + read as u64, self.file.len()?);
        Ok(read)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_remote_file_reads_like_a_local_one() {
        let content: Bytes = (0..20_000_003u32).map(|at| (at / 7) as u8).collect::<Vec<u8>>().into();
        let stored = content.clone();
        let fetch: Fetch = Arc::new(move |range: Range<u64>| {
            let part = stored.slice(range.start as usize..range.end as usize);
            Box::pin(async move { Ok(part) })
        });
        let remote = ReadOnlyFile(Remote::new(content.len() as u64, fetch));
        let read = move || {
            let mut all = vec![0; content.len()];
            for (number, part) in all.chunks_mut(1_000_000).enumerate() {
                assert_eq!(remote.read_at(part, number as u64 * 1_000_000).unwrap(), part.len());
            }
            assert!(all == content);
            let mut end = [0; 10];
            assert_eq!(remote.read_at(&mut end, content.len() as u64 - 4).unwrap(), 4);
            assert_eq!(end[..4], content[content.len() - 4..]);
            assert_eq!(remote.read_at(&mut end, 5).unwrap(), 10, "and back again");
            assert_eq!(end, content[5..15]);
        };
        tokio::task::spawn_blocking(read).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failed_fetch_is_an_error_and_not_end_of_file() {
        let fetch: Fetch = Arc::new(|_| Box::pin(async { Err(io::Error::other("no such host")) }));
        let remote = ReadOnlyFile(Remote::new(100, fetch));
        let read = tokio::task::spawn_blocking(move || remote.read_at(&mut [0; 10], 0)).await.unwrap();
        assert_eq!(read.unwrap_err().to_string(), "no such host");
    }
}
