//! Guards for files and directories that must be removed once nobody uses them any more.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use meshstore_platform::Disk;

/// A guard for a file or directory. If marked as disposed, the path is removed when the guard is dropped. If that fails, or a
/// crash prevents it, the next start removes the file, since no manifest names it.
pub struct Disposable {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    is_directory: bool,
    disposed: AtomicBool,
}

impl Disposable {
    /// A guard for a file, which stays until [`Disposable::dispose`] is called.
    pub fn file(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { disk, path, is_directory: false, disposed: AtomicBool::new(false) }
    }

    /// A guard for a directory, which stays until [`Disposable::dispose`] is called.
    pub fn directory(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { disk, path, is_directory: true, disposed: AtomicBool::new(false) }
    }

    /// The path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Marks it to be removed when the guard is dropped.
    pub fn dispose(&self) {
        self.disposed.store(true, Ordering::Release);
    }

    /// Whether it is marked to be removed.
    pub(crate) fn is_disposed(&self) -> bool {
        self.disposed.load(Ordering::Acquire)
    }

    /// Undoes [`Disposable::dispose`].
    pub fn keep(&self) {
        self.disposed.store(false, Ordering::Release);
    }
}

impl Drop for Disposable {
    fn drop(&mut self) {
        if !self.is_disposed() {
            return;
        }
        let removed =
            if self.is_directory { self.disk.remove_dir_all(&self.path) } else { self.disk.remove_file(&self.path) };
        if let Err(error) = removed {
            tracing::debug!(path = %self.path.display(), %error, "cannot remove a file or directory; the next start \
                                                                  will try again");
        }
    }
}
