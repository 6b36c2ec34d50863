//! A read-only view of a disk: writes succeed but have no effect. It lets code that opens and repairs files do a dry
//! run, which only reports the problems that it finds.

use std::{io, path::Path, sync::Arc};

use super::{Disk, File, OpenMode};
use crate::encryption::Keyring;

/// A disk that forwards reads and silently drops all writes.
pub struct ReadOnlyDisk(pub Arc<dyn Disk>);

/// A file that is only read; `None` for one that would have been created.
struct ReadOnlyFile(Option<Box<dyn File>>);

impl Disk for ReadOnlyDisk {
    fn keyring(&self) -> Option<&Keyring> {
        self.0.keyring()
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(ReadOnlyFile(match mode {
            OpenMode::Read | OpenMode::Write => Some(self.0.open(path, OpenMode::Read)?),
            OpenMode::Create => None,
        })))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove_file(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.0.available_bytes(path)
    }
}

impl File for ReadOnlyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.as_ref().map_or(Ok(0), |file| file.read_at(buffer, offset))
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.as_ref().map_or(Ok(0), |file| file.len())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn try_lock(&self) -> io::Result<bool> {
        Ok(true)
    }
}
