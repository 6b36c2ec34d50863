//! Replaces the content of a data directory atomically: the new one is prepared next to the old, and switched to by one
//! rename.
//!
//! The new content is made in `new-epoch.tmp`. When it is complete and synced this is renamed to `new-epoch`, which is the
//! commit point: whoever opens the directory next moves the old parts to `old-epoch-N`, and the new ones into
//! place. A crash may interrupt that at any point; the next to open the directory resumes it. All of this is inside the data
//! directory, since that may be the root of a file system, which cannot be renamed.

use std::path::{Path, PathBuf};

use meshstore_api::error::Fault;
use meshstore_platform::{Disk, Environment, disk::File};
use meshstore_raft::types::NodeId;

use super::{FORMAT, StoredIdentity, lock, read, refuse_foreign, write};
use crate::{LOG_DIR, STORAGE_DIR};

/// The parts of a data directory. The identity is replaced last.
const PARTS: [&str; 3] = [LOG_DIR, STORAGE_DIR, super::IDENTITY_FILE];
const STAGING_DIR: &str = "new-epoch.tmp";
pub(super) const NEW_EPOCH_DIR: &str = "new-epoch";
/// Prefix of the directories to which the parts of the previous epoch are moved.
pub(super) const OLD_EPOCH_PREFIX: &str = "old-epoch-";
/// Prefix of the directories to which `meshstore recover node` moves what it sets aside.
pub(super) const SET_ASIDE_PREFIX: &str = "set-aside-";

/// The data directory of a stopped node, locked so that no node can start on it.
pub struct LockedDirectory {
    path: PathBuf,
    stored: Option<StoredIdentity>,
    /// Why the identity cannot be read.
    pub damage: Option<Fault>,
    _lock: Box<dyn File>,
}

impl LockedDirectory {
    /// Locks an existing data directory.
    ///
    /// Errors: it is not a data directory, or is in use, or an interrupted recovery of it cannot be completed.
    pub fn hold(environment: &Environment, path: &Path) -> Result<Self, Fault> {
        let disk = environment.disk.as_ref();
        let failed = |error| Fault::io("cannot look into", path, &error);
        let names = disk.list(path).map_err(failed)?;
        if !PARTS.iter().any(|part| names.iter().any(|name| name == part))
            && !names.iter().any(|name| name == NEW_EPOCH_DIR)
        {
            return Err(Fault::new(format!("{} is not a data directory of meshstore", path.display())));
        }
        let lock = lock(disk, path)?;
        roll_forward(disk, path)?;
        let (stored, damage) = match read(disk, path) {
            Ok(stored) => (stored, None),
            Err(fault) => (None, Some(fault)),
        };
        Ok(Self { path: path.to_owned(), stored, damage, _lock: lock })
    }

    /// Locks a directory for a new node. It must be empty, and is created if it does not exist. With `set_aside` it may also
    /// be the data directory of a node; its files are set aside when the new ones are complete.
    ///
    /// Errors: there is something else in it; it is in use.
    pub fn hold_for_new(environment: &Environment, path: &Path, set_aside: bool) -> Result<Self, Fault> {
        let disk = environment.disk.as_ref();
        let failed = |error| Fault::io("cannot look into", path, &error);
        disk.create_dir_all(path).map_err(|error| Fault::io("cannot create", path, &error))?;
        let names = disk.list(path).map_err(failed)?;
        if PARTS.iter().chain([&NEW_EPOCH_DIR]).any(|part| names.iter().any(|name| name == part)) {
            if set_aside {
                return Self::hold(environment, path);
            }
            return Err(Fault::new(format!(
                "{} already contains the data of a node; nothing was changed: name an empty directory, or use \
                 --set-aside to keep the old data next to the new",
                path.display()
            )));
        }
        // An interrupted restore may have left its files. They are removed when this one begins.
        refuse_foreign(disk, path, Some(STAGING_DIR))?;
        Ok(Self { path: path.to_owned(), stored: None, damage: None, _lock: lock(disk, path)? })
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The node that it belongs to, its own id and its cluster; `None` if its identity is missing or damaged.
    pub fn identity(&self) -> Option<(NodeId, u128, Option<u128>)> {
        self.stored.as_ref().map(|stored| (stored.node, stored.directory, stored.cluster))
    }

    /// Creates the empty directory in which a new epoch is made.
    pub fn begin(&self, disk: &dyn Disk) -> Result<PathBuf, Fault> {
        let staging = self.path.join(STAGING_DIR);
        self.abandon(disk)?;
        disk.create_dir_all(&staging).map_err(|error| Fault::io("making", &staging, &error))?;
        Ok(staging)
    }

    /// Removes a new epoch that was not completed.
    pub fn abandon(&self, disk: &dyn Disk) -> Result<(), Fault> {
        let staging = self.path.join(STAGING_DIR);
        let remove = || if disk.exists(&staging)? { disk.remove_dir_all(&staging) } else { Ok(()) };
        remove().map_err(|error| Fault::io("removing", &staging, &error))
    }

    /// Switches to the new epoch. It belongs to a node with a new directory id, in a new cluster. Returns where the old parts
    /// are, if there were any.
    pub fn commit_epoch(
        self,
        disk: &dyn Disk,
        node: NodeId,
        directory: u128,
        cluster: u128,
    ) -> Result<Option<PathBuf>, Fault> {
        let staging = self.path.join(STAGING_DIR);
        let stored =
            StoredIdentity { format: FORMAT, directory, node, cluster: Some(cluster), founder: false, started: true };
        write(disk, &staging, &stored)?;
        let failed = |error| Fault::io("cannot look into", &self.path, &error);
        let old_epoch = free_name(&self.path, OLD_EPOCH_PREFIX, &disk.list(&self.path).map_err(failed)?)?;
        disk.create_dir_all(&old_epoch).map_err(|error| Fault::io("making", &old_epoch, &error))?;
        disk.sync_dir(&self.path).map_err(|error| Fault::io("syncing", &self.path, &error))?;
        let new_epoch = self.path.join(NEW_EPOCH_DIR);
        disk.rename(&staging, &new_epoch).map_err(|error| Fault::io("putting in place", &staging, &error))?;
        disk.sync_dir(&self.path).map_err(|error| Fault::io("syncing", &self.path, &error))?;
        let old_epoch = roll_forward(disk, &self.path)?.ok_or_else(|| Fault::bug("the new epoch is gone"))?;
        if disk.list(&old_epoch).map_err(failed)?.is_empty() {
            disk.remove_dir_all(&old_epoch).map_err(|error| Fault::io("removing", &old_epoch, &error))?;
            return Ok(None);
        }
        Ok(Some(old_epoch))
    }

    /// Moves all of a node's files into a set-aside directory, so that another node can use the data directory. Returns
    /// the path of the set-aside directory.
    pub fn set_aside(self, disk: &dyn Disk) -> Result<PathBuf, Fault> {
        let failed = |error| Fault::io("setting aside what is in", &self.path, &error);
        let names = disk.list(&self.path).map_err(failed)?;
        let aside_path = free_name(&self.path, SET_ASIDE_PREFIX, &names)?;
        disk.create_dir_all(&aside_path).map_err(failed)?;
        // The identity is moved first, so that no node can start on the remaining files.
        let to_move = names
            .iter()
            .filter(|name| !super::IGNORED_NAMES.contains(&name.as_str()) && !name.starts_with(SET_ASIDE_PREFIX));
        let mut to_move: Vec<&String> = to_move.collect();
        to_move.sort_by_key(|name| *name != super::IDENTITY_FILE);
        for name in to_move {
            disk.rename(&self.path.join(name), &aside_path.join(name)).map_err(failed)?;
            disk.sync_dir(&self.path).map_err(failed)?;
        }
        disk.sync_dir(&aside_path).map_err(failed)?;
        Ok(aside_path)
    }
}

/// Whether a name in a data directory belongs to data that the node does not use: replaced, or left by an interrupted replacement.
pub(crate) fn is_set_aside(name: &str) -> bool {
    let is_other_storage = name.strip_prefix(STORAGE_DIR).is_some_and(|rest| rest.starts_with('.'));
    is_other_storage || [OLD_EPOCH_PREFIX, SET_ASIDE_PREFIX, STAGING_DIR].iter().any(|prefix| name.starts_with(prefix))
}

/// The path `PREFIX-N`, where N is one more than the highest existing number. `roll_forward` moves the old parts to the
/// directory with the highest number.
fn free_name(path: &Path, prefix: &str, names: &[String]) -> Result<PathBuf, Fault> {
    let highest = names.iter().filter_map(|name| name.strip_prefix(prefix)?.parse::<u32>().ok()).max();
    let number = highest.map_or(Some(1), |highest| highest.checked_add(1));
    let name = number.map(|number| path.join(format!("{prefix}{number}")));
    name.ok_or_else(|| Fault::new(format!("no free name is left in {}", path.display())))
}

/// Completes the switch to a new epoch, if one was begun. Returns where the old parts are then.
pub(super) fn roll_forward(disk: &dyn Disk, path: &Path) -> Result<Option<PathBuf>, Fault> {
    let new_epoch = path.join(NEW_EPOCH_DIR);
    let failed = |error| Fault::io("switching to the new epoch in", path, &error);
    if !disk.exists(&new_epoch).map_err(failed)? {
        return Ok(None);
    }
    let names = disk.list(path).map_err(failed)?;
    let numbers = names.iter().filter_map(|name| name.strip_prefix(OLD_EPOCH_PREFIX)?.parse::<u32>().ok());
    // The directory for the old epoch was created just before the commit point.
    let newest = numbers.max().ok_or_else(|| Fault::bug("a new epoch without a place for the old"))?;
    let old_epoch = path.join(format!("{OLD_EPOCH_PREFIX}{newest}"));
    // The identity is copied rather than moved, so that the directory is never without an identity. A damaged identity
    // is moved as it is, below.
    if let Some(old) =
        read(disk, path).ok().flatten().filter(|_| disk.exists(&new_epoch.join(super::IDENTITY_FILE)).unwrap_or(true))
    {
        write(disk, &old_epoch, &old)?;
    }
    let switch = || {
        for part in PARTS {
            let new = new_epoch.join(part);
            let current = path.join(part);
            let old = old_epoch.join(part);
            if !disk.exists(&new)? {
                continue;
            }
            if disk.exists(&current)? && !disk.exists(&old)? {
                disk.rename(&current, &old)?;
                disk.sync_dir(&old_epoch)?;
            }
            disk.rename(&new, &current)?;
            disk.sync_dir(path)?;
        }
        disk.remove_dir_all(&new_epoch)?;
        disk.sync_dir(path)
    };
    switch().map_err(failed)?;
    tracing::info!(path = %path.display(), before = %old_epoch.display(), "switched to the new epoch");
    Ok(Some(old_epoch))
}
