//! A ballast file: reserves disk space for writes that must succeed when the disk is full (`ENOSPC`).
//!
//! The reserve is a file that owns its blocks. It is a real file and not just a number, because other programs that write to the
//! disk would not respect a number. When a write finds no space, the file releases some blocks and the write is repeated. So a
//! node keeps working on a disk that is full to the last byte: it accepts deletes, flushes, votes and starts. Work that can wait
//! checks [`Disk::unreserved_bytes`] first. When there is free space again, the file takes its blocks back.
//!
//! On a file system that cannot allocate blocks for a file, nothing is reserved.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use meshstore_api::error::is_disk_full;

use super::{Disk, File, OpenMode};
use crate::encryption::Keyring;

/// Bytes that are released at a time. It is small, since other programs may take any released space that the write does
/// not use.
const RELEASE_BYTES: u64 = 1 << 20;
/// The smallest refill, unless less than this is missing. In bytes.
const MIN_REFILL_BYTES: u64 = 64 << 10;

/// A disk with a reserve.
pub struct Reserve(Arc<ReserveFile>);

struct ReserveFile {
    disk: Arc<dyn Disk>,
    file: PathBuf,
    /// The intended size of the reserve, in bytes.
    target_bytes: u64,
    resize_lock: Mutex<()>,
}

impl Reserve {
    /// Creates a reserve that holds only what the file owns already, until [`refill`](Self::refill).
    pub fn new(disk: Arc<dyn Disk>, file: PathBuf, target_bytes: u64) -> Self {
        Self(Arc::new(ReserveFile { disk, file, target_bytes, resize_lock: Mutex::default() }))
    }

    /// Refills the reserve, as far as there is free space.
    pub fn refill(&self) -> io::Result<()> {
        let ReserveFile { disk, file, target_bytes, resize_lock } = &*self.0;
        let _guard = resize_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let reserved = disk.allocated(file)?;
        if reserved > *target_bytes {
            return disk.allocate(file, *target_bytes);
        }
        let missing = target_bytes - reserved;
        let mut refill_bytes = missing.min(disk.available_bytes(file.parent().unwrap_or(file))?);
        while refill_bytes > 0 && refill_bytes >= missing.min(MIN_REFILL_BYTES) {
            match disk.allocate(file, reserved + refill_bytes) {
                // The file system needs some space for itself, or other programs have taken it.
                Err(error) if is_disk_full(&error) => refill_bytes /= 2,
                Err(error) if error.kind() == io::ErrorKind::Unsupported => break,
                result => return result,
            }
        }
        Ok(())
    }
}

impl ReserveFile {
    /// Reserved bytes on the file system of `path`. If the file cannot be examined, 0.
    fn bytes_at(&self, path: &Path) -> u64 {
        let reserved = self.disk.allocated(&self.file).unwrap_or_default();
        let is_on_same_disk = reserved > 0 && self.disk.same_file_system(path, &self.file).unwrap_or_default();
        if is_on_same_disk { reserved } else { 0 }
    }

    /// Releases a piece of the reserve, but keeps at least `keep_bytes` bytes. Returns whether anything was released.
    fn release(&self, keep_bytes: u64) -> bool {
        let _guard = self.resize_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let reserved = self.disk.allocated(&self.file).unwrap_or_default();
        reserved > keep_bytes
            && self.disk.allocate(&self.file, reserved.saturating_sub(RELEASE_BYTES).max(keep_bytes)).is_ok()
    }

    /// Retries an operation that fails for lack of space, releasing a piece of the reserve each time, until it succeeds
    /// or the reserve is empty.
    fn retry_on_full<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match attempt() {
                Err(error) if is_disk_full(&error) && self.release(0) => {}
                result => return result,
            }
        }
    }
}

impl Disk for Reserve {
    fn keyring(&self) -> Option<&Keyring> {
        self.0.disk.keyring()
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.retry_on_full(|| self.0.disk.create_dir_all(path))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let file = self.0.retry_on_full(|| self.0.disk.open(path, mode))?;
        Ok(Box::new(RetryingFile { file, reserve: Arc::clone(&self.0) }))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.disk.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.disk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.retry_on_full(|| self.0.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.disk.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(self.0.disk.available_bytes(path)?.saturating_add(self.0.bytes_at(path)))
    }

    fn unreserved_bytes(&self, path: &Path) -> io::Result<u64> {
        self.0.disk.available_bytes(path)
    }

    fn give_way(&self, path: &Path) -> bool {
        // At most a quarter is released this way. The rest is for deletes, and for other writes that must succeed.
        self.0.bytes_at(path) > 0 && self.0.release(self.0.target_bytes - self.0.target_bytes / 4)
    }

    fn same_file_system(&self, one: &Path, other: &Path) -> io::Result<bool> {
        self.0.disk.same_file_system(one, other)
    }
}

/// A file whose writes draw on the reserve if there is no other space.
struct RetryingFile {
    file: Box<dyn File>,
    reserve: Arc<ReserveFile>,
}

impl File for RetryingFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.reserve.retry_on_full(|| self.file.write_all_at(bytes, offset))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.reserve.retry_on_full(|| self.file.set_len(len))
    }

    fn sync(&self) -> io::Result<()> {
        // A failed sync is never repeated, whatever the reason: the kernel may have dropped the data, and the next sync would
        // succeed without it.
        self.file.sync()
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.file.try_lock()
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::MutexGuard};

    use super::*;

    /// The lengths of files on a simulated disk, and its size.
    #[derive(Clone)]
    struct SmallDisk(Arc<Mutex<BTreeMap<PathBuf, u64>>>, u64);

    struct SmallFile(SmallDisk, PathBuf);

    impl SmallDisk {
        fn files(&self) -> MutexGuard<'_, BTreeMap<PathBuf, u64>> {
            self.0.lock().unwrap()
        }

        fn resize(&self, path: &Path, bytes: u64) -> io::Result<()> {
            let mut files = self.files();
            let other_bytes: u64 = files.iter().filter(|(other, _)| *other != path).map(|(_, bytes)| bytes).sum();
            if other_bytes + bytes > self.1 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            files.insert(path.into(), bytes);
            Ok(())
        }
    }

    impl Disk for SmallDisk {
        fn create_dir_all(&self, _: &Path) -> io::Result<()> {
            Ok(())
        }
        fn open(&self, path: &Path, _: OpenMode) -> io::Result<Box<dyn File>> {
            self.resize(path, 0)?;
            Ok(Box::new(SmallFile(self.clone(), path.into())))
        }
        fn list(&self, _: &Path) -> io::Result<Vec<String>> {
            Ok(Vec::new())
        }
        fn exists(&self, path: &Path) -> io::Result<bool> {
            Ok(self.files().contains_key(path))
        }
        fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
            Ok(())
        }
        fn remove_file(&self, path: &Path) -> io::Result<()> {
            self.files().remove(path);
            Ok(())
        }
        fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
            Ok(())
        }
        fn sync_dir(&self, _: &Path) -> io::Result<()> {
            Ok(())
        }
        fn available_bytes(&self, _: &Path) -> io::Result<u64> {
            Ok(self.1 - self.files().values().sum::<u64>())
        }
        fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
            self.resize(path, bytes)
        }
        fn allocated(&self, path: &Path) -> io::Result<u64> {
            Ok(self.files().get(path).copied().unwrap_or_default())
        }
    }

    impl File for SmallFile {
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }
        fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            self.0.resize(&self.1, offset + bytes.len() as u64)
        }
        fn len(&self) -> io::Result<u64> {
            self.0.allocated(&self.1)
        }
        fn set_len(&self, len: u64) -> io::Result<()> {
            self.0.resize(&self.1, len)
        }
        fn sync(&self) -> io::Result<()> {
            Ok(())
        }
        fn try_lock(&self) -> io::Result<bool> {
            Ok(true)
        }
    }

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_full_disk_accepts_writes_until_the_reserve_is_used_up() {
        let small = SmallDisk(Arc::default(), 100 * MIB);
        let disk = Reserve::new(Arc::new(small.clone()), "reserve".into(), 16 * MIB);
        disk.refill().unwrap();
        assert_eq!(small.allocated("reserve".as_ref()).unwrap(), 16 * MIB);
        small.resize("ballast".as_ref(), 84 * MIB).unwrap();
        let here = Path::new("here");
        assert_eq!((disk.available_bytes(here).unwrap(), disk.unreserved_bytes(here).unwrap()), (16 * MIB, 0));
        let file = disk.open("file".as_ref(), OpenMode::Create).unwrap();
        file.write_all_at(&vec![0; 3 << 20], 0).unwrap();
        assert_eq!(disk.available_bytes(here).unwrap(), 13 * MIB);
        // Files that are not written through this disk get at most a quarter.
        assert!(disk.give_way(here) && !disk.give_way(here));
        assert_eq!(small.allocated("reserve".as_ref()).unwrap(), 12 * MIB);
        assert!(is_disk_full(&file.write_all_at(&vec![0; 17 << 20], 0).unwrap_err()));
        assert_eq!(small.allocated("reserve".as_ref()).unwrap(), 0);
        // The reserve refills as far as it can.
        small.resize("file".as_ref(), 9 * MIB).unwrap();
        disk.refill().unwrap();
        assert_eq!(small.allocated("reserve".as_ref()).unwrap(), 7 * MIB);
        small.remove_file("ballast".as_ref()).unwrap();
        disk.refill().unwrap();
        assert_eq!(small.allocated("reserve".as_ref()).unwrap(), 16 * MIB);
    }
}
