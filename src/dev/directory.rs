//! The directory of a cluster, and how other commands find it.
//!
//! The supervisor holds a lock on `dev.json` in the directory. That file says how to reach the supervisor, and only its
//! user can read it. Each cluster also has an entry `meshstore-dev-*` in the system's temporary directory: the cluster
//! directory itself, or a symlink to it. Entries left by a killed supervisor are removed the next time a cluster is
//! started or looked up.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File, Permissions, TryLockError},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    time::Duration,
};

use meshstore_api::model::text::shell_quote;
use serde::{Deserialize, Serialize};
use tempfile::{Builder, TempDir, TempPath};

use crate::{Error, Result, cannot, channel};

const PREFIX: &str = "meshstore-dev-";
const CONTACT: &str = "dev.json";

/// How to reach a supervisor.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Contact {
    pub(crate) url: String,
    pub(crate) key: String,
    /// The cluster directory, if it is temporary and should be deleted after the supervisor exits. The path is recorded
    /// so that a copy elsewhere is never deleted.
    temporary: Option<PathBuf>,
}

/// The directory of a running cluster. Dropping it removes the temporary files, and then releases the lock.
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    _link: Option<TempPath>,
    _temporary: Option<TempDir>,
    _lock: File,
}

impl Directory {
    /// Opens `persistent`, or creates a temporary directory, and writes the supervisor's contact file into it.
    pub(crate) fn open(persistent: Option<&Path>, url: &str, key: &str) -> Result<Self> {
        sweep();
        let mut temporary = None;
        let path = match persistent {
            Some(path) => {
                fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(cannot("create", path))?;
                path
            }
            None => {
                let created = Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir();
                temporary.insert(created.map_err(cannot("create a directory in", &env::temp_dir()))?).path()
            }
        };
        let path = path.canonicalize().map_err(cannot("open", path))?;
        if path.to_str().is_none() {
            return Err(Error::Invalid(format!(
                "the path {} is not UTF-8; choose another with --data",
                path.display()
            )));
        }
        let contact =
            Contact { url: url.into(), key: key.into(), temporary: persistent.is_none().then(|| path.clone()) };
        let lock = announce(&path, &contact)?;
        // Best effort: without the symlink, commands need `--cluster` to find the cluster.
        let link = persistent.and_then(|_| Builder::new().prefix(PREFIX).make(|link| symlink(&path, link)).ok());
        Ok(Self { path, _link: link.map(|link| link.into_temp_path()), _temporary: temporary, _lock: lock })
    }
}

fn announce(directory: &Path, contact: &Contact) -> Result<File> {
    let path = directory.join(CONTACT);
    let unwritable = cannot("write", &path);
    let mut file = File::options().append(true).create(true).mode(0o600).open(&path).map_err(&unwritable)?;
    // Retry, because a command that searches for clusters holds the lock briefly.
    let is_locked =
        (0..20).any(|_| file.try_lock().inspect_err(|_| std::thread::sleep(Duration::from_millis(10))).is_ok());
    if !is_locked {
        return Err(Error::Failed(format!(
            "a cluster runs in {} already; end it with: meshstore dev stop --cluster {}",
            directory.display(),
            shell_quote(directory)
        )));
    }
    if file.metadata().map_err(&unwritable)?.len() > 0 && Announcement::read(directory).is_none() {
        return Err(Error::Invalid(format!(
            "{} is not a file of `meshstore dev`; choose another directory with --data",
            path.display()
        )));
    }
    file.set_permissions(Permissions::from_mode(0o600)).map_err(&unwritable)?;
    file.set_len(0).and_then(|()| file.write_all(&channel::line(contact))).map_err(&unwritable)?;
    Ok(file)
}

/// The contact file of a supervisor, which may have exited.
pub(crate) struct Announcement {
    pub(crate) contact: Contact,
    file: File,
}

impl Announcement {
    fn read(directory: &Path) -> Option<Self> {
        let file = File::open(directory.join(CONTACT)).ok()?;
        Some(Self { contact: serde_json::from_reader(std::io::BufReader::new(&file)).ok()?, file })
    }

    /// Whether its supervisor still runs.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.file.try_lock_shared(), Err(TryLockError::WouldBlock))
    }

    /// Finds the cluster in `directory`, or else the only one of this user.
    pub(crate) fn find(directory: Option<&Path>) -> Result<Self> {
        if let Some(directory) = directory {
            return Self::read(directory).filter(Self::is_live).ok_or_else(|| {
                Error::Unavailable(format!(
                    "no cluster of yours runs in {}; check --cluster and MESHSTORE_DEV_CLUSTER, or start one with `meshstore dev`",
                    directory.display()
                ))
            });
        }
        let running = sweep();
        match running.first() {
            None => Err(Error::Unavailable("no cluster runs; start one with `meshstore dev`".into())),
            Some(only) if running.len() == 1 => Self::find(Some(only)),
            Some(_) => {
                let choices: String = running.iter().map(|path| format!("\n  --cluster {}", path.display())).collect();
                Err(Error::Invalid(format!("{} clusters run; name one:{choices}", running.len())))
            }
        }
    }
}

/// Removes the leftovers of this user's killed supervisors. Returns the directories of the running ones.
fn sweep() -> BTreeSet<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let mut running = BTreeSet::new();
    for entry in fs::read_dir(env::temp_dir()).into_iter().flatten().flatten() {
        let is_cluster = entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes());
        if !is_cluster || !entry.metadata().is_ok_and(|metadata| metadata.uid() == user) {
            continue;
        }
        let path = entry.path();
        let directory = path.canonicalize().unwrap_or_else(|_| path.clone());
        // Another command may be removing the same entry, so errors are ignored.
        match Announcement::read(&directory) {
            Some(found) if found.is_live() => drop(running.insert(directory)),
            found if path.is_symlink() && (found.is_some() || !path.exists()) => drop(fs::remove_file(&path)),
            Some(found) if found.contact.temporary.as_ref() == Some(&directory) => drop(fs::remove_dir_all(&path)),
            _ => {}
        }
    }
    running
}
