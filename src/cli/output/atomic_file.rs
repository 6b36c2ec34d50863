//! A file that gets its name only when it is complete and synced to disk.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use crate::failure::Failure;

/// A file that is written under a temporary name. If it is dropped unfinished, it is deleted.
pub(crate) struct WholeFile {
    out: File,
    part: PathBuf,
    file: PathBuf,
    whole: bool,
}

impl WholeFile {
    /// Creates the file. Errors: `Usage` if one of this name exists; `what` names the kind of file that replaces
    /// nothing.
    pub(crate) fn begin(file: &Path, what: &str) -> Result<Self, Failure> {
        let mut name = file.file_name().ok_or_else(|| Failure::usage("FILE must be the name of a file"))?.to_owned();
        name.push(".part");
        let part = file.with_file_name(name);
        if file.exists() {
            return Err(Failure::usage(format!("{} already exists; {what} does not overwrite files", file.display())));
        }
        // The file contains data of the cluster, so only its owner may read it.
        let out = File::options().write(true).create(true).truncate(true).mode(0o600).open(&part);
        let out = out.map_err(|error| about(&error, &part))?;
        // A file that an interrupted run has left keeps its old permissions. Some file systems have none, so errors do not matter.
        let _ = out.set_permissions(Permissions::from_mode(0o600));
        Ok(Self { out, part, file: file.into(), whole: false })
    }

    /// Syncs the file, lets `look` check it, and gives it its final name.
    pub(crate) fn end<T>(mut self, look: impl FnOnce(&Path) -> Result<T, Failure>) -> Result<T, Failure> {
        self.out.sync_all().map_err(|error| about(&error, &self.part))?;
        let seen = look(&self.part)?;
        fs::rename(&self.part, &self.file).map_err(|error| about(&error, &self.file))?;
        self.whole = true;
        let directory = self.file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let synced = File::open(directory).and_then(|directory| directory.sync_all());
        synced.map_err(|error| about(&error, directory))?;
        Ok(seen)
    }
}

impl Write for WholeFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Drop for WholeFile {
    fn drop(&mut self) {
        if !self.whole {
            // An incomplete file is useless. The caller reports why it is incomplete, so an error here does not matter.
            let _ = fs::remove_file(&self.part);
        }
    }
}

/// An error that names the file.
pub(crate) fn about(error: &io::Error, path: &Path) -> Failure {
    Failure::Failed(format!("{}: {error}", path.display()))
}
