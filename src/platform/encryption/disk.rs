//! Attaches a keyring to a disk. The disk itself stores bytes as it gets them.

use std::{io, path::Path, sync::Arc};

use super::Keyring;
use crate::disk::{Disk, File, OpenMode};

pub(super) struct KeyedDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) keyring: Keyring,
}

impl Disk for KeyedDisk {
    fn keyring(&self) -> Option<&Keyring> {
        Some(&self.keyring)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.disk.open(path, mode)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.available_bytes(path)
    }

    fn unreserved_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.unreserved_bytes(path)
    }

    fn give_way(&self, path: &Path) -> bool {
        self.disk.give_way(path)
    }

    fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        self.disk.allocate(path, bytes)
    }

    fn allocated(&self, path: &Path) -> io::Result<u64> {
        self.disk.allocated(path)
    }

    fn same_file_system(&self, one: &Path, other: &Path) -> io::Result<bool> {
        self.disk.same_file_system(one, other)
    }
}
