//! Files and fsync, behind a trait with two implementations: the real disk, and the simulated one, which loses unsynced data
//! in a crash, and can tear a write, fill up, or flip a bit.

pub mod read_only;
pub mod reserve;

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt},
    path::Path,
};

use meshstore_api::error::Fault;

use crate::{encryption::Keyring, os};

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// For reading; it must exist.
    Read,
    /// For reading and writing; it must exist.
    Write,
    /// For reading and writing; created, or truncated if it exists.
    Create,
}

/// A directory tree. Unsynced data may be lost in a crash: the content of a file until its `sync`, and the name of a new, renamed
/// or removed file until `sync_dir` of its directory.
pub trait Disk: Send + Sync + 'static {
    /// Creates a directory and its parents, unless they exist. Only the current user can access a new directory; its new parents
    /// have default permissions.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>>;
    /// The names in a directory, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Whether a file or directory exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Renames a file or directory, replacing an existing one.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with its content.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable (`fsync` of the directory).
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Free bytes on the file system of `path`, including those that a [`Reserve`](self::reserve::Reserve) holds there.
    fn available_bytes(&self, path: &Path) -> io::Result<u64>;
    /// Free bytes excluding the reserve, for writes that can be postponed.
    fn unreserved_bytes(&self, path: &Path) -> io::Result<u64> {
        self.available_bytes(path)
    }
    /// Releases a part of the reserve on the file system of `path`, for files that are not written through this disk.
    /// False if no more of the reserve may be released for such files.
    fn give_way(&self, path: &Path) -> bool {
        let _ = path;
        false
    }
    /// Sets the disk space allocated to a file, regardless of its content; creates the file if necessary. Released space is free
    /// when this returns.
    ///
    /// Errors: `Unsupported`; or there is no space, and the file is unchanged.
    fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let _ = (path, bytes);
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The disk space allocated to a file, in bytes; 0 if it does not exist.
    fn allocated(&self, path: &Path) -> io::Result<u64> {
        let _ = path;
        Ok(0)
    }
    /// Whether two paths are on the same file system and so share its free space.
    fn same_file_system(&self, one: &Path, other: &Path) -> io::Result<bool> {
        let _ = (one, other);
        Ok(true)
    }
    /// The keys for the files on this disk, if it has any. A disk that wraps another must forward this call.
    fn keyring(&self) -> Option<&Keyring> {
        None
    }
}

/// An open file.
pub trait File: Send + Sync {
    /// Reads at an offset. Returns fewer bytes than requested only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all bytes at an offset.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// The file's length.
    fn len(&self) -> io::Result<u64>;
    /// Whether it is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes content and length durable (`fdatasync`).
    fn sync(&self) -> io::Result<()>;
    /// Locks the file exclusively until it is dropped. False if another process has locked it.
    fn try_lock(&self) -> io::Result<bool>;
}

/// Makes the name of a file or directory durable.
pub fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<(), Fault> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => {
            disk.sync_dir(parent).map_err(|error| Fault::io("cannot sync", parent, &error))
        }
        // The parent of a relative path with one component is the working directory.
        Some(_) => disk.sync_dir(Path::new(".")).map_err(|error| Fault::io("cannot sync", Path::new("."), &error)),
        None => Ok(()),
    }
}

/// Creates a directory and its parents, and makes the names of all new ones durable.
pub fn create_dir_durably(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let is_new = |path: &&Path| !path.as_os_str().is_empty() && !disk.exists(path).unwrap_or(true);
    let new: Vec<&Path> = path.ancestors().take_while(is_new).collect();
    disk.create_dir_all(path)?;
    let mut parents = new.iter().filter_map(|path| path.parent());
    // The parent of a relative path with one component is the working directory.
    parents.try_for_each(|path| disk.sync_dir(if path.as_os_str().is_empty() { Path::new(".") } else { path }))
}

/// The mode of a file that holds users' data: only its owner may read it.
pub const PRIVATE_FILE: u32 = 0o600;

/// The real disk.
pub struct RealDisk;

impl Disk for RealDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).mode(PRIVATE_FILE);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create(true).truncate(true);
            }
        }
        Ok(Box::new(RealFile(options.open(path)?)))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let file =
            fs::File::options().read(true).write(true).create(true).truncate(false).mode(PRIVATE_FILE).open(path)?;
        let before = file.metadata()?.len();
        if bytes <= before {
            file.set_len(bytes)?;
        } else if let Err(error) = os::allocate(&file, bytes) {
            // A part of the space may have been allocated.
            file.set_len(before)?;
            return Err(error);
        }
        // Some file systems release blocks only when the change is on disk.
        file.sync_all()
    }

    fn allocated(&self, path: &Path) -> io::Result<u64> {
        match fs::metadata(path) {
            // A copied file may be sparse, and so own fewer blocks than its length suggests.
            Ok(file) => Ok(file.len().min(file.blocks().saturating_mul(512))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    fn same_file_system(&self, one: &Path, other: &Path) -> io::Result<bool> {
        Ok(fs::metadata(one)?.dev() == fs::metadata(other)?.dev())
    }
}

struct RealFile(fs::File);

impl File for RealFile {
    fn read_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<usize> {
        let mut total = 0;
        while !buffer.is_empty() {
            match self.0.read_at(buffer, offset) {
                Ok(0) => break,
                Ok(read) => {
                    total += read;
                    offset += read as u64;
                    buffer = buffer.get_mut(read..).unwrap_or_default();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        // fdatasync also makes a changed length durable, which is all that a reader needs. On macOS this is `F_FULLFSYNC`.
        self.0.sync_data()
    }

    fn try_lock(&self) -> io::Result<bool> {
        match self.0.try_lock() {
            Ok(()) => Ok(true),
            Err(fs::TryLockError::WouldBlock) => Ok(false),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }
}
