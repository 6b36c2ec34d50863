//! A disk that is slow, hung, small or full.
//!
//! A full disk reports no free space, but accepts writes. That is how a node sees a disk that another process has
//! filled, as long as its reserve lasts. A small disk limits the size of the data directory, and fails writes beyond
//! it. sled's files count towards that size, but sled does its own I/O, so its writes neither hang nor fail.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};
use tokio::time::Instant;

use super::Orders;

/// A slow or hung disk sleeps in steps of this length, so that `heal` ends the wait.
const HEAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct FaultyDisk {
    real: Arc<dyn Disk>,
    device: Arc<Device>,
}

impl FaultyDisk {
    pub(super) fn new(real: Arc<dyn Disk>, data_dir: PathBuf, orders: Orders) -> Self {
        Self { real, device: Arc::new(Device { data_dir, orders }) }
    }
}

/// The state shared by a disk and its open files.
struct Device {
    data_dir: PathBuf,
    orders: Orders,
}

impl Device {
    fn block_while_hung(&self) {
        while self.orders.borrow().faults.is_disk_hung {
            thread::sleep(HEAL_POLL_INTERVAL);
        }
    }

    fn delay_sync(&self) {
        self.block_while_hung();
        let started = Instant::now();
        loop {
            let left = self.orders.borrow().faults.sync_delay.saturating_sub(started.elapsed());
            if left.is_zero() {
                return;
            }
            thread::sleep(left.min(HEAL_POLL_INTERVAL));
        }
    }

    /// The free space; `None` unless the disk's size is limited.
    fn free_bytes(&self) -> Option<u64> {
        let size = self.orders.borrow().faults.disk_bytes?;
        Some(size.saturating_sub(used_bytes(&self.data_dir)))
    }

    /// Checks that a file may grow to `end` bytes, blocking while the disk is hung. `length` returns the file's current
    /// size. Errors: `StorageFull`.
    fn admit_write(&self, end: u64, length: impl FnOnce() -> io::Result<u64>) -> io::Result<()> {
        self.block_while_hung();
        match self.free_bytes() {
            Some(free) if end.saturating_sub(length()?) > free => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }
}

/// The total size of all files under a directory. Files that are removed during the walk are skipped.
pub fn used_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes_of = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { used_bytes(&entry.path()) } else { metadata.len() })
    };
    entries.filter_map(bytes_of).sum()
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        if mode == OpenMode::Create {
            self.device.block_while_hung();
        }
        Ok(Box::new(FaultyFile { real: self.real.open(path, mode)?, device: Arc::clone(&self.device) }))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.device.delay_sync();
        self.real.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        if self.device.orders.borrow().faults.is_disk_full {
            return Ok(0);
        }
        Ok(self.real.available_bytes(path)?.min(self.device.free_bytes().unwrap_or(u64::MAX)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.real.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.real.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.real.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.device.block_while_hung();
        self.real.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.device.block_while_hung();
        self.real.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.device.block_while_hung();
        self.real.remove_dir_all(path)
    }

    fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        self.device.admit_write(bytes, || self.real.allocated(path))?;
        self.real.allocate(path, bytes)
    }

    fn allocated(&self, path: &Path) -> io::Result<u64> {
        self.real.allocated(path)
    }

    fn same_file_system(&self, one: &Path, other: &Path) -> io::Result<bool> {
        self.real.same_file_system(one, other)
    }
}

struct FaultyFile {
    real: Box<dyn File>,
    device: Arc<Device>,
}

impl File for FaultyFile {
    fn sync(&self) -> io::Result<()> {
        self.device.delay_sync();
        self.real.sync()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.real.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.device.admit_write(offset + bytes.len() as u64, || self.real.len())?;
        self.real.write_all_at(bytes, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.device.admit_write(len, || self.real.len())?;
        self.real.set_len(len)
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.real.try_lock()
    }
}
