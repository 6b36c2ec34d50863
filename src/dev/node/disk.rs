//! A disk that is slow or full.
//!
//! A full one reports no free space, but takes writes. That is how a node sees a disk that something else has filled, as long as
//! its reserve lasts.

use std::{io, path::Path, sync::Arc, thread, time::Duration};

use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};
use tokio::time::Instant;

use super::Orders;

/// A slow sync sleeps in steps of this length, so that `heal` ends a long one early.
const HEAL_CHECK: Duration = Duration::from_millis(20);

pub(super) struct FaultyDisk {
    pub(super) real: Arc<dyn Disk>,
    pub(super) orders: Orders,
}

fn delay_sync(orders: &Orders) {
    let began = Instant::now();
    loop {
        let left = orders.borrow().faults.sync_delay.saturating_sub(began.elapsed());
        if left.is_zero() {
            return;
        }
        thread::sleep(left.min(HEAL_CHECK));
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(FaultyFile { real: self.real.open(path, mode)?, orders: self.orders.clone() }))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        delay_sync(&self.orders);
        self.real.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        if self.orders.borrow().faults.is_disk_full { Ok(0) } else { self.real.available_bytes(path) }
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
        self.real.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.real.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.real.remove_dir_all(path)
    }

    fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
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
    orders: Orders,
}

impl File for FaultyFile {
    fn sync(&self) -> io::Result<()> {
        delay_sync(&self.orders);
        self.real.sync()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.real.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.real.write_all_at(bytes, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.real.set_len(len)
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.real.try_lock()
    }
}
