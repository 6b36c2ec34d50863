//! Makes the first node of a new cluster from the data of an old one: a new epoch.
//!
//! The old state gets a log position in a term of its own, after every earlier one; a revision above all earlier ones
//! ([`meshstore_core::epoch`]); no sessions, so that no retry is deduplicated against a history that may have been
//! lost; and this node as the only voter. All files are rewritten with a new cluster id. So no member of the old
//! cluster can ever join: every file, and every call between peers, names the cluster.
//!
//! The data comes from a survivor ([`apply`]), whose whole log is applied, whether it was known to be committed or not,
//! since no quorum is left to decide that. Or it comes from a backup ([`restore`]), which has no log.
//!
//! The new files are created next to the existing ones, which stay as they are, and one rename switches to them
//! ([`LockedDirectory`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use meshstore_api::{error::Fault, limits, model::Position};
use meshstore_core::{View, epoch, integrity::Accounts};
use meshstore_platform::{Environment, config::Config};
use meshstore_raft::{
    log::{Log, offline},
    monitor::divergence::Checks,
    network::identity::hex,
    state_machine::Machine,
    types::{Member, NodeId, StoredMembers},
};
use meshstore_store::{Archive, Checkpoint, Pair, ReceiveError, Replacement, Store};
use tokio::sync::watch;

use super::survey::{Survivor, examine};
use crate::{
    Faults, LOG_DIR, STORAGE_DIR,
    backup::{BackupFile, Contents},
    check_keys,
    identity::LockedDirectory,
    lifecycle::{open::engine, start::supervise},
    members,
    read::NodeView,
};

/// The result of [`apply`].
#[derive(Clone, Debug)]
pub struct NewEpoch {
    /// The node, which keeps its id.
    pub node: NodeId,
    /// The old cluster.
    pub old_cluster: u128,
    /// The last entry of the old log that it includes.
    pub last: Position,
    /// The new node.
    pub made: NewCluster,
}

/// The result of [`restore`].
#[derive(Clone, Debug)]
pub struct Restored {
    /// What was in the backup.
    pub contents: Contents,
    /// The new node.
    pub made: NewCluster,
}

/// The first node of a new cluster.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The cluster.
    pub cluster: u128,
    /// Its first revision.
    pub revision: u64,
    /// The directory to which the previous files were moved, if there were any.
    pub before: Option<PathBuf>,
}

/// What [`restore`] may do, although it would otherwise refuse.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// Set aside the files that are in the directory.
    pub set_aside: bool,
    /// Continue even if the first revision cannot be derived from the clock.
    pub ignore_clock: bool,
}

/// Makes the data directory of `config` the first node of a new cluster. `confirm` is the id of the old one.
///
/// Errors: the directory is in use, damaged, or of another cluster or node; the clock is wrong, unless `ignore_clock`. Then
/// nothing is changed. Even after an interruption, either all old files or all new files are in use.
pub async fn apply(
    environment: &Environment,
    config: &Config,
    confirm: u128,
    ignore_clock: bool,
) -> Result<NewEpoch, Fault> {
    let environment = &environment.with_encryption(config.encryption.as_ref())?;
    let locked = LockedDirectory::hold(environment, &config.data_dir)?;
    check_keys(&*environment.disk, locked.path())?;
    let survivor = examine(environment, &locked);
    let (old_cluster, last) = check_survivor(&survivor, config, confirm)?;
    let builder = EpochBuilder::begin(environment, config, &locked)?;
    let build = async {
        let old_log = offline::open_read_only(environment, &locked.path().join(LOG_DIR))?;
        if let Some(archive) = Archive::open(&environment.disk, &locked.path().join(STORAGE_DIR))? {
            builder.copy(archive.checkpoint(), archive.pairs(&Accounts)?)?;
        }
        let revision = builder.start(Some(&old_log), last).await?;
        if !ignore_clock {
            check_clock(environment, revision)?;
        }
        Ok(revision)
    };
    let first_revision = build.await;
    Ok(NewEpoch { node: survivor.node, old_cluster, last, made: builder.install(locked, first_revision)? })
}

/// Makes the first node of a new cluster from a backup, in the data directory of `config`.
///
/// Errors: the backup is damaged, or a newer binary made it; the directory is in use, or not empty and may not be set aside;
/// the clock is wrong. Then nothing is changed, as with [`apply`].
pub fn restore<'a>(
    environment: &'a Environment,
    config: &'a Config,
    backup: BackupFile,
    options: RestoreOptions,
) -> BoxFuture<'a, Result<Restored, Fault>> {
    Box::pin(async move {
        let (cluster, checkpoint, pairs) = meshstore_store::Backup::open(backup.file, &backup.path)?;
        let contents = Contents::from_checkpoint(cluster, &checkpoint)?;
        let environment = &environment.with_encryption(config.encryption.as_ref())?;
        let locked = LockedDirectory::hold_for_new(environment, &config.data_dir, options.set_aside)?;
        let builder = EpochBuilder::begin(environment, config, &locked)?;
        let build = async {
            builder.copy(&checkpoint, pairs)?;
            let revision = builder.start(None, checkpoint.position).await?;
            if !options.ignore_clock {
                check_clock(environment, revision)?;
            }
            Ok(revision)
        };
        let first_revision = build.await;
        Ok(Restored { contents, made: builder.install(locked, first_revision)? })
    })
}

/// Checks that the first revision of a new cluster was derived from the clock. Only then is it above those of all earlier restores.
fn check_clock(environment: &Environment, first_revision: u64) -> Result<(), Fault> {
    if epoch::revision_at(environment.clock.wall_ms()).is_some_and(|revision| revision >= first_revision) {
        return Ok(());
    }
    Err(Fault::new(
        "the clock of this machine is wrong, or an earlier one was, so revisions and fencing tokens could go back; nothing \
         was changed: set the clock, or pass --ignore-clock if it is right",
    ))
}

/// Checks that the survivor can be recovered as this node. Returns its cluster and its last entry.
fn check_survivor(survivor: &Survivor, config: &Config, confirm: u128) -> Result<(u128, Position), Fault> {
    let path = survivor.path.display();
    if let Some(damage) = &survivor.damage {
        return Err(Fault::new(format!("{path} cannot be recovered: {damage}")));
    }
    if survivor.node != config.node.id {
        let text = format!("{path} is node {}'s, and --config describes node {}", survivor.node, config.node.id);
        return Err(Fault::new(text));
    }
    let Some((cluster, last)) = survivor.cluster.zip(survivor.last) else {
        return Err(Fault::new(format!(
            "{path} has no data to recover: it belongs to no cluster, or its log is empty"
        )));
    };
    if cluster != confirm {
        let text =
            format!("--confirm {} does not match the cluster of {path}, which is {}", hex(confirm), hex(cluster));
        return Err(Fault::new(text));
    }
    Ok((cluster, last))
}

/// The first node of a new cluster, while it is built next to the existing files.
struct EpochBuilder<'a> {
    environment: &'a Environment,
    config: &'a Config,
    /// The directory in which the new files are prepared.
    staging: PathBuf,
    cluster: u128,
    directory: u128,
    /// The revision of the files that it replaces, which may be newer than the backup; 0 if none can be read.
    replaced_revision: u64,
}

impl<'a> EpochBuilder<'a> {
    fn begin(environment: &'a Environment, config: &'a Config, locked: &LockedDirectory) -> Result<Self, Fault> {
        let staging = locked.begin(&*environment.disk)?;
        let cluster = environment.clock.random();
        let directory = environment.clock.random();
        let replaced = Archive::open(&environment.disk, &locked.path().join(STORAGE_DIR)).ok().flatten();
        let replaced_revision = replaced.map_or(0, |archive| archive.checkpoint().revision);
        Ok(Self { environment, config, staging, cluster, directory, replaced_revision })
    }

    fn storage(&self) -> PathBuf {
        self.staging.join(STORAGE_DIR)
    }

    /// Writes old pairs as one base of the new cluster.
    fn copy(&self, checkpoint: &Checkpoint, pairs: impl IntoIterator<Item = Result<Pair, Fault>>) -> Result<(), Fault> {
        copy(self.environment, &self.storage(), self.cluster, checkpoint, pairs)
    }

    /// Makes storage and log of the new epoch, which begins after the last entry of the old one. Returns the first revision.
    async fn start(&self, old_log: Option<&Log>, last: Position) -> Result<u64, Fault> {
        let node = &self.config.node;
        let client_address = node.client.to_string();
        let peer_address = node.peer.to_string();
        let member = Member { peer_address, client_address, directory: self.directory };
        let members =
            StoredMembers { configs: vec![BTreeSet::from([node.id])], members: BTreeMap::from([(node.id, member)]) };
        // The new epoch starts right after the last recovered entry, in the next term.
        let position = Position { term: last.term + 1, index: last.index + 1 };
        let revision = self.replay(old_log, position, members).await?;
        offline::begin(self.environment, &self.staging.join(LOG_DIR), position, node.id).await?;
        Ok(revision)
    }

    /// Applies the log entries that are not in the storage files yet, and begins the epoch.
    async fn replay(&self, log: Option<&Log>, position: Position, members: StoredMembers) -> Result<u64, Fault> {
        let engine = engine(self.config.cluster.storage.engine);
        let options =
            meshstore_store::Options { engine, ..meshstore_store::Options::new(self.storage(), self.cluster) };
        let OfflineStore { store, faults, _durable } = open(self.environment, options)?;
        let report = faults.clone();
        let report = Arc::new(move |fault| report.report(fault));
        let machine = Machine::open(self.environment.clone(), store.clone(), Checks::new(u64::MAX), None, report)?;
        let mut flushed = store.flushed();
        let work = async {
            if let Some(log) = log {
                replay(log, &store, &machine).await?;
            }
            check_feature_level(&machine, &faults)?;
            machine.begin_epoch_above(self.replaced_revision, position, members)?;
            let reached = flushed.wait_for(|flushed| *flushed >= Some(position)).await;
            reached.map(drop).map_err(|_| Fault::new("storage has stopped"))
        };
        tokio::select! {
            fault = faults.wait() => return Err(fault),
            done = work => done?,
        }
        let revision = machine.progress().borrow().revision;
        store.close().await;
        faults.first().map_or(Ok(revision), Err)
    }

    /// Switches to the new files, or removes them if they are not complete.
    fn install(self, locked: LockedDirectory, first_revision: Result<u64, Fault>) -> Result<NewCluster, Fault> {
        let disk = &*self.environment.disk;
        match first_revision {
            Ok(revision) => {
                let before = locked.commit_epoch(disk, self.config.node.id, self.directory, self.cluster)?;
                Ok(NewCluster { cluster: self.cluster, revision, before })
            }
            Err(fault) => {
                // If this fails the next attempt removes them.
                let _ = locked.abandon(disk);
                Err(fault)
            }
        }
    }
}

/// Creates a storage directory with these pairs as its only base.
pub(super) fn copy(
    environment: &Environment,
    storage: &Path,
    cluster: u128,
    checkpoint: &Checkpoint,
    pairs: impl IntoIterator<Item = Result<Pair, Fault>>,
) -> Result<(), Fault> {
    let replacement = Replacement::begin(environment, storage, cluster, Arc::new(Accounts))?;
    let prepared = replacement.write(checkpoint, pairs).map_err(|error| match error {
        ReceiveError::Fault(fault) => fault,
        ReceiveError::Refused(reason) => Fault::new(format!("the copy differs from the original files: {reason}")),
    })?;
    prepared.put_in_place().map(drop)
}

/// The storage of a stopped node.
pub(super) struct OfflineStore {
    pub(super) store: Store,
    /// The faults of its workers.
    pub(super) faults: Faults,
    /// Tells storage that the log is durable up to its end.
    _durable: watch::Sender<u64>,
}

pub(super) fn open(environment: &Environment, options: meshstore_store::Options) -> Result<OfflineStore, Fault> {
    let (_durable, durable) = watch::channel(u64::MAX);
    let (store, workers) = Store::open(environment, options, Arc::new(Accounts), durable)?;
    let faults = Faults::default();
    for worker in workers {
        supervise(environment, &faults, worker);
    }
    Ok(OfflineStore { store, faults, _durable })
}

/// Applies all log entries after the storage's checkpoint.
async fn replay(log: &Log, store: &Store, machine: &Machine) -> Result<(), Fault> {
    let mut next = store.checkpoint().map_or(log.first_index(), |checkpoint| checkpoint.position.index + 1);
    loop {
        let entries = log.entries(next..u64::MAX, limits::APPEND_BYTES)?;
        if entries.is_empty() {
            return Ok(());
        }
        next += entries.len() as u64;
        machine.replay(entries).await?;
    }
}

/// Checks that this binary can read everything that the state may hold: otherwise the new node would not start.
fn check_feature_level(machine: &Machine, faults: &Faults) -> Result<(), Fault> {
    let revision = machine.progress().borrow().revision;
    let view = machine.store().view(revision).map_err(|error| Fault::new(error.to_string()))?;
    let view = View::new(
        revision,
        Box::new(NodeView { view, faults: faults.clone(), node: std::sync::Weak::new(), until: None, present: None }),
    );
    members::check_known_features(&view)
}
