//! The identity of a data directory (node id, directory id, cluster id), and its lock file.
//!
//! The first thing written into an empty directory is its identity: a random id, the node that it belongs to, and, as soon as
//! there is one, the cluster. From then on the directory is bound to that node and cluster permanently. A node whose directory
//! was wiped has forgotten how it voted, so it must not come back under its old id. [`bootstrap`] is how a new cluster is formed,
//! and how a wiped node is noticed; [`join`] how a new node becomes a member.

pub(crate) mod address_check;
pub mod bootstrap;
mod join;
mod member_levels;
mod recognise;
mod replace_data;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

pub use bootstrap::{Address, Formed, PAUSE, check_membership, form_cluster, identify, lost_log};
pub(super) use bootstrap::{WaitLogger, check_level, identify_with_report};
pub use join::{Joining, join_cluster};
use meshstore_api::error::Fault;
use meshstore_platform::{
    Environment,
    disk::{Disk, File, OpenMode, create_dir_durably, sync_parent},
};
use meshstore_raft::{
    network::identity::{Identity, hex},
    peer::Adopt,
    types::NodeId,
};
use meshstore_store::codec::{self, DecodeError, Kind};
pub use recognise::recognise;
pub use replace_data::LockedDirectory;
pub(crate) use replace_data::is_set_aside;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use self::member_levels::MemberLevels;
use crate::RESERVE_FILE;

/// The layout of data directories that this binary writes, and the newest that it reads.
pub const FORMAT: u32 = 1;
const IDENTITY_FILE: &str = "IDENTITY";
const IDENTITY_TMP_FILE: &str = "IDENTITY.tmp";
const LOCK_FILE: &str = "LOCK";
/// The names that a directory may contain and still count as empty: a crash may have interrupted writing the identity,
/// a node that was set aside leaves its reserve and the members' levels, and the root of a file system has a
/// `lost+found`.
const IGNORED_NAMES: [&str; 5] = [LOCK_FILE, IDENTITY_TMP_FILE, RESERVE_FILE, member_levels::FILE, "lost+found"];
/// An identity is about 60 bytes; anything much longer is not one.
const MAX_FILE_BYTES: u64 = 4096;

/// What `IDENTITY` holds. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredIdentity {
    format: u32,
    directory: u128,
    node: NodeId,
    cluster: Option<u128>,
    /// Whether this node founded the cluster. Only the founder initialises it.
    founder: bool,
    /// Whether the log has ever held anything. If it is empty later, it was lost.
    started: bool,
}

/// A data directory, locked for this process until it is dropped or unlocked.
pub struct Directory {
    environment: Environment,
    path: PathBuf,
    identity: Identity,
    stored: Mutex<DiskState>,
    lock: Mutex<Option<Box<dyn File>>>,
    member_levels: MemberLevels,
    /// What the node is waiting for while the directory belongs to no cluster.
    waiting: watch::Sender<Option<String>>,
}

/// The identity as it is on disk, and the write failure, if any, that makes the on-disk state unknown.
struct DiskState {
    stored: StoredIdentity,
    failed: Option<Fault>,
}

impl Directory {
    /// Opens a node's data directory; an empty or missing one becomes this node's.
    ///
    /// Errors: another process has it open, it belongs to another node, it holds something else, it was
    /// written by a newer binary, its identity is damaged, or it cannot be written.
    pub fn open(environment: &Environment, path: &Path, node: NodeId) -> Result<Self, Fault> {
        let disk = environment.disk.as_ref();
        create_dir_durably(disk, path).map_err(|error| Fault::io("cannot create the data directory", path, &error))?;
        // Before the lock file is created: a directory that is not ours is left as it is.
        refuse_foreign(disk, path, None)?;
        let lock = lock(disk, path)?;
        replace_data::roll_forward(disk, path)?;
        let stored = match read(disk, path)? {
            Some(stored) => stored,
            None => {
                let directory = environment.clock.random();
                let stored =
                    StoredIdentity { format: FORMAT, directory, node, cluster: None, founder: false, started: false };
                write(disk, path, &stored)?;
                sync_parent(disk, path)?;
                tracing::info!(path = %path.display(), node, directory = hex(directory), "a new data directory");
                stored
            }
        };
        if stored.node != node {
            return Err(Fault::new(format!(
                "this directory belongs to node {}, not {node}: {}; give node {node} a data directory of its own",
                stored.node,
                path.display()
            )));
        }
        let identity = Identity::new(node, stored.directory, stored.cluster);
        let stored = Mutex::new(DiskState { stored, failed: None });
        Ok(Self {
            environment: environment.clone(),
            path: path.into(),
            identity,
            stored,
            lock: Mutex::new(Some(lock)),
            member_levels: MemberLevels::load(disk, path),
            waiting: watch::Sender::new(None),
        })
    }

    /// Publishes in `waiting` what the node is waiting for while it forms or joins a cluster.
    pub(crate) fn reporting_to(self, waiting: watch::Sender<Option<String>>) -> Self {
        Self { waiting, ..self }
    }

    /// The feature levels that other nodes have reported.
    pub(crate) fn member_levels(&self) -> &MemberLevels {
        &self.member_levels
    }

    /// Writes the members' feature levels to disk. Errors: they cannot be written, which does not harm the node.
    pub(crate) fn save_member_levels(&self) -> Result<(), Fault> {
        self.member_levels.save(self.environment.disk.as_ref(), &self.path)
    }

    /// Releases the directory's lock. Afterwards this value may be read, but nothing may be written through it.
    pub fn unlock(&self) {
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// This node's identity. All clones see the cluster as soon as the directory belongs to one.
    pub fn identity(&self) -> Identity {
        self.identity.clone()
    }

    /// Makes the directory belong to a cluster, durably. May be repeated with the same one.
    ///
    /// Errors: it belongs to another, or cannot be written.
    pub fn set_cluster(&self, cluster: u128) -> Result<(), Fault> {
        match self.adopt(cluster)? {
            actual if actual == cluster => Ok(()),
            actual => Err(Fault::new(format!(
                "{} belongs to cluster {}, not {}",
                self.path.display(),
                hex(actual),
                hex(cluster)
            ))),
        }
    }

    /// Makes the directory belong to a cluster that this node founds, durably. After a crash the node resumes founding
    /// the same cluster.
    ///
    /// Errors: it belongs to a cluster that another node founded, or cannot be written.
    fn found_cluster(&self, cluster: u128) -> Result<(), Fault> {
        let stored = self.change(|stored| {
            if stored.cluster.is_none() {
                stored.cluster = Some(cluster);
                stored.founder = true;
            }
        })?;
        if stored.cluster == Some(cluster) && stored.founder {
            self.identity.join(cluster);
            return Ok(());
        }
        Err(Fault::new(format!(
            "node {} was about to found a cluster when another node made it join cluster {}: the nodes' cluster.toml \
             differ, and each names another lowest node; make them equal",
            stored.node,
            stored.cluster.map(hex).unwrap_or_default()
        )))
    }

    /// Whether this node founded its cluster.
    fn is_founder(&self) -> bool {
        self.disk_state().stored.founder
    }

    /// Durably records that the log has had entries, so that an empty log is from now on treated as lost.
    ///
    /// Errors: it cannot be written.
    pub fn set_started(&self) -> Result<(), Fault> {
        self.change(|stored| stored.started = true).map(drop)
    }

    /// Whether the log has ever held anything.
    pub fn started(&self) -> bool {
        self.disk_state().stored.started
    }

    /// Checks that no write of the identity has failed. Errors: the fault of that write.
    pub fn check(&self) -> Result<(), Fault> {
        self.disk_state().failed.clone().map_or(Ok(()), Err)
    }

    /// Changes the identity, on disk first.
    fn change(&self, change: impl FnOnce(&mut StoredIdentity)) -> Result<StoredIdentity, Fault> {
        let mut disk_state = self.disk_state();
        // After a failed sync the on-disk state is unknown, and a later sync that succeeds proves nothing.
        if let Some(fault) = &disk_state.failed {
            return Err(fault.clone());
        }
        let mut stored = disk_state.stored.clone();
        change(&mut stored);
        if stored != disk_state.stored {
            if let Err(fault) = write(self.environment.disk.as_ref(), &self.path, &stored) {
                disk_state.failed = Some(fault.clone());
                return Err(fault);
            }
            disk_state.stored = stored.clone();
        }
        Ok(stored)
    }

    fn disk_state(&self) -> std::sync::MutexGuard<'_, DiskState> {
        // A panic cannot leave this half changed: it is replaced whole or not at all.
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Adopt for Directory {
    fn adopt(&self, cluster: u128) -> Result<u128, Fault> {
        let stored = self.change(|stored| {
            stored.cluster.get_or_insert(cluster);
        })?;
        let actual = stored.cluster.unwrap_or(cluster);
        self.identity.join(actual);
        Ok(actual)
    }
}

/// Checks that a directory without an identity is empty, apart from ignored names and the name `also_allowed`.
fn refuse_foreign(disk: &dyn Disk, path: &Path, also_allowed: Option<&str>) -> Result<(), Fault> {
    let names = disk.list(path).map_err(|error| Fault::io("cannot list the data directory", path, &error))?;
    if names.iter().any(|name| name == IDENTITY_FILE || name == replace_data::NEW_EPOCH_DIR) {
        return Ok(());
    }
    // Such a directory is made just before a new epoch takes effect, and is left empty by a crash.
    let is_leftover = |name: &str| {
        name.starts_with(replace_data::OLD_EPOCH_PREFIX)
            && disk.list(&path.join(name)).is_ok_and(|names| names.is_empty())
    };
    let is_ignored = |name: &String| {
        IGNORED_NAMES.contains(&name.as_str())
            || name.starts_with(replace_data::SET_ASIDE_PREFIX)
            || also_allowed == Some(name.as_str())
            || is_leftover(name)
    };
    let foreign: Vec<_> = names.iter().filter(|name| !is_ignored(name)).collect();
    let Some(first) = foreign.first() else { return Ok(()) };
    Err(Fault::new(format!(
        "{} is not empty ({} names, one is {first:?}) and has no {IDENTITY_FILE} file, so it is not a data directory of \
         meshstore, or has lost its {IDENTITY_FILE} file: give the node an empty directory (and, if it was a member of a \
         cluster, a new node id), or restore the {IDENTITY_FILE} file",
        path.display(),
        foreign.len(),
    )))
}

fn lock(disk: &dyn Disk, path: &Path) -> Result<Box<dyn File>, Fault> {
    let lock_path = path.join(LOCK_FILE);
    let failed = |error: io::Error| Fault::io("cannot lock", &lock_path, &error);
    let lock = disk.open(&lock_path, OpenMode::Create).map_err(failed)?;
    if lock.try_lock().map_err(failed)? {
        return Ok(lock);
    }
    Err(Fault::new(format!("data directory {} is in use by another process", path.display())))
}

fn read(disk: &dyn Disk, path: &Path) -> Result<Option<StoredIdentity>, Fault> {
    let file_path = path.join(IDENTITY_FILE);
    let failed = |error: io::Error| Fault::io("cannot read", &file_path, &error);
    if !disk.exists(&file_path).map_err(failed)? {
        return Ok(None);
    }
    let file = disk.open(&file_path, OpenMode::Read).map_err(failed)?;
    let len = file.len().map_err(failed)?;
    if len > MAX_FILE_BYTES {
        return Err(Fault::damaged(&file_path, MAX_FILE_BYTES, format!("{len} bytes are too many for this file")));
    }
    let mut bytes = vec![0; usize::try_from(len).unwrap_or_default()];
    let read = file.read_at(&mut bytes, 0).map_err(failed)?;
    bytes.truncate(read);
    decode(&file_path, &bytes).map(Some)
}

fn decode(path: &Path, bytes: &[u8]) -> Result<StoredIdentity, Fault> {
    let stored: StoredIdentity = codec::decode(Kind::Identity, bytes).map_err(|error| match error {
        DecodeError::Newer { .. } => Fault::new(format!("{}: {error}", path.display())),
        // The offset of the damage: that of trailing bytes if there are any, else 0.
        _ => match codec::sealed_len(bytes) {
            Some(len) if len < bytes.len() => Fault::damaged(path, len as u64, error),
            _ => Fault::damaged(path, 0, error),
        },
    })?;
    if stored.format > FORMAT {
        return Err(Fault::new(format!(
            "{}: data directory format {} is newer than this program knows ({FORMAT}); use a newer meshstore",
            path.display(),
            stored.format
        )));
    }
    Ok(stored)
}

/// Replaces the identity atomically: temporary file, fsync, rename, fsync of the directory.
fn write(disk: &dyn Disk, path: &Path, stored: &StoredIdentity) -> Result<(), Fault> {
    let new = path.join(IDENTITY_TMP_FILE);
    let file = path.join(IDENTITY_FILE);
    let failed = |error: io::Error| Fault::io("cannot write", &new, &error);
    {
        let handle = disk.open(&new, OpenMode::Create).map_err(failed)?;
        handle.write_all_at(&codec::encode(Kind::Identity, stored), 0).map_err(failed)?;
        // Synced before the rename, or a crash could replace the old identity with an incomplete file.
        handle.sync().map_err(failed)?;
    }
    disk.rename(&new, &file).map_err(|error| Fault::io("cannot rename to", &file, &error))?;
    disk.sync_dir(path).map_err(|error| Fault::io("cannot sync", path, &error))
}

#[cfg(test)]
mod tests;
