//! Creates a file atomically: write a temporary file, fsync it, rename it, and fsync the directory.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use crate::failure::Failure;

/// A file that is written under a temporary name. If it is dropped unfinished, it is deleted.
pub(crate) struct AtomicFile {
    out: File,
    temporary: PathBuf,
    file: PathBuf,
    committed: bool,
}

impl AtomicFile {
    /// Creates the temporary file. Errors: `Usage` if `file` exists; `subject`, such as "a backup", is used in that message.
    pub(crate) fn create(file: &Path, subject: &str) -> Result<Self, Failure> {
        if file.exists() {
            return Err(Failure::usage(format!(
                "{} already exists; {subject} does not overwrite files",
                file.display()
            )));
        }
        Self::begin(file)
    }

    /// Creates a temporary file that will replace `file`, with the same owner and permissions. If `file` is a symbolic
    /// link, its target is replaced.
    pub(crate) fn replace(file: &Path) -> Result<Self, Failure> {
        let failed = |error| file_error(&error, file);
        let old = fs::metadata(file).map_err(failed)?;
        let new = Self::begin(&file.canonicalize().map_err(failed)?)?;
        fchown(&new.out, Some(old.uid()), Some(old.gid())).map_err(failed)?;
        new.out.set_permissions(old.permissions()).map_err(failed)?;
        Ok(new)
    }

    fn begin(file: &Path) -> Result<Self, Failure> {
        let mut name = file.file_name().ok_or_else(|| Failure::usage("FILE must be the name of a file"))?.to_owned();
        name.push(".part");
        let temporary = file.with_file_name(name);
        // The file contains data of the cluster, so only its owner may read it.
        let out = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary);
        let out = out.map_err(|error| file_error(&error, &temporary))?;
        // A leftover from an interrupted run keeps its old permissions, so reset them. Errors are ignored because some
        // file systems do not support permissions.
        let _ = out.set_permissions(Permissions::from_mode(0o600));
        Ok(Self { out, temporary, file: file.into(), committed: false })
    }

    /// Syncs the file, runs `check` on it, and renames it to its final name.
    pub(crate) fn commit<T>(mut self, check: impl FnOnce(&Path) -> Result<T, Failure>) -> Result<T, Failure> {
        self.out.sync_all().map_err(|error| file_error(&error, &self.temporary))?;
        let checked = check(&self.temporary)?;
        fs::rename(&self.temporary, &self.file).map_err(|error| file_error(&error, &self.file))?;
        self.committed = true;
        let directory = self.file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let synced = File::open(directory).and_then(|directory| directory.sync_all());
        synced.map_err(|error| file_error(&error, directory))?;
        Ok(checked)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.committed {
            // An incomplete file is useless. The caller reports why it is incomplete, so an error here does not matter.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// An error that names the file.
pub(crate) fn file_error(error: &io::Error, path: &Path) -> Failure {
    Failure::Failed(format!("{}: {error}", path.display()))
}
