//! The master keys of a running node: how much data each of them encrypts, and their rotation.
//!
//! A node loads new keys only at startup and when a rotation is requested. Each file names its key, so a rotation has
//! no state: after a crash the node needs the old and the new key, as it did a moment before.
//!
//! A running node never drops a key from memory. So if one disappears from the source too early, the node raises an
//! alarm, and a rotation still moves the files to a key that the source has.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use meshstore_api::{
    error::{Error, Fault, Result},
    proto::v1::EncryptionStatus,
};
use meshstore_platform::{
    config::{Config, Encryption},
    encryption::{KeyId, Keyring},
};
use tokio::sync::{Mutex, Notify};

use super::inventory::{self, Inventory};
use crate::{Node, Shared};

/// How often the inventory is refreshed. It is cached, since a status request must not wait for the disk.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Keys {
    guards_backups: bool,
    inventory: ArcSwap<Inventory>,
    source: ArcSwap<SourceState>,
    /// Held while the key source is read, so that callers cannot spawn an unbounded number of key commands.
    reading: Mutex<()>,
    counting: Mutex<()>,
    is_rotating: AtomicBool,
    rotation_requested: Notify,
}

/// The result of the last read of the key source.
enum SourceState {
    Keys(Vec<KeyId>),
    Unreadable,
}

impl Keys {
    pub(crate) fn new(config: &Config, keyring: Option<&Keyring>, inventory: Inventory) -> Self {
        Self {
            guards_backups: config.encryption.as_ref().is_some_and(Encryption::guards_backups),
            inventory: ArcSwap::from_pointee(inventory),
            source: ArcSwap::from_pointee(SourceState::Keys(keyring.map(Keyring::ids).unwrap_or_default())),
            reading: Mutex::default(),
            counting: Mutex::default(),
            is_rotating: AtomicBool::new(false),
            rotation_requested: Notify::new(),
        }
    }
}

/// Keeps the inventory up to date.
pub(crate) async fn count_files(node: Node) {
    loop {
        if let Err(error) = node.take_inventory().await {
            tracing::warn!(%error, "cannot tell which keys the files need");
        }
        tokio::time::sleep(INVENTORY_INTERVAL).await;
    }
}

/// Reads the key source periodically, so that a missing key is noticed before the next start.
pub(crate) async fn check_source(node: Node) {
    let mut had_problem = false;
    loop {
        let shared = Arc::clone(&node.shared);
        let interval = node.run_blocking("read-keys", move || shared.environment.disk.keyring()?.check_interval());
        let Ok(Some(interval)) = interval.await else { return };
        tokio::time::sleep(interval).await;
        let problem = node.key_problem().await;
        match (&problem, had_problem) {
            (Some(problem), false) => tracing::error!("this node could not start again: {problem}"),
            (None, true) => tracing::info!("the source of the keys has all that this node needs again"),
            _ => {}
        }
        had_problem = problem.is_some();
    }
}

/// Rewrites the files whenever a rotation is requested.
pub(crate) async fn rotate_on_request(node: Node) {
    let keys = &node.shared.keys;
    loop {
        keys.rotation_requested.notified().await;
        match node.rewrite_files().await {
            Ok(()) => tracing::info!("rewrote all files for a rotation of the key"),
            Err(error) => tracing::warn!(%error, "a rotation of the key was not finished"),
        }
        keys.is_rotating.store(false, Ordering::Release);
    }
}

impl Node {
    /// How much data each key encrypts; `None` without `[encryption]`.
    pub fn encryption_status(&self) -> Option<EncryptionStatus> {
        let Shared { environment, keys, .. } = &*self.shared;
        let current = environment.disk.keyring()?.current();
        // Loaded before the inventory, which is refreshed before a rotation ends, so that a finished rotation is never
        // reported with a stale inventory.
        let is_rotating = keys.is_rotating.load(Ordering::Acquire);
        let inventory = keys.inventory.load();
        Some(EncryptionStatus {
            key_id: current.map(|key| key.to_string()).unwrap_or_default(),
            current_key_bytes: inventory.bytes(|key| key.is_some() && key == current),
            old_key_bytes: inventory.bytes(|key| key.is_some() && key != current),
            unencrypted_bytes: inventory.bytes(|key| key.is_none()),
            rotation: is_rotating.then(|| self.rewrite_stage().unwrap_or_else(|| "starting".into())),
            set_aside: inventory.set_aside.clone(),
        })
    }

    /// The ids of the keys after the first one, as of the last time that their source was read.
    pub fn old_key_ids(&self) -> Vec<String> {
        match &**self.shared.keys.source.load() {
            SourceState::Keys(ids) => ids.iter().skip(1).map(ToString::to_string).collect(),
            SourceState::Unreadable => Vec::new(),
        }
    }

    /// An alarm if the node could not restart with the keys last read from its key source; `None` if it could. It names
    /// no path and no command, since any caller may request the status.
    pub fn key_alarm(&self) -> Option<String> {
        let Shared { environment, keys, .. } = &*self.shared;
        let keyring = environment.disk.keyring()?;
        let problem = match &**keys.source.load() {
            SourceState::Unreadable => "its keys cannot be read (`meshstore doctor` says why)".to_owned(),
            SourceState::Keys(ids) => {
                let inventory = keys.inventory.load();
                let missing = inventory.keys().chain(keyring.current()).find(|key| !ids.contains(key))?;
                format!("its files need the key {missing}, which is missing")
            }
        };
        Some(format!(
            "node {} could not start again: {problem}. Do not stop it. Put the keys back, or give it a new key and run \
             `meshstore encryption rotate`",
            self.id()
        ))
    }

    /// Reloads the keys, and starts rewriting the files unless all are already encrypted with the first key. The source
    /// need not contain the keys that currently encrypt the files.
    ///
    /// Errors: `Refused` if there is no `[encryption]`, the keys cannot be used, or a new key is not the first. The
    /// node then keeps its current keys.
    pub async fn rotate_key(&self) -> Result<EncryptionStatus> {
        let Shared { environment, keys, .. } = &*self.shared;
        let unconfigured = || {
            Error::Refused(format!(
                "node {} has no [encryption]: add that to its cluster.toml, and restart it",
                self.id()
            ))
        };
        let keyring = environment.disk.keyring().ok_or_else(unconfigured)?;
        let _one_at_a_time = keys.reading.lock().await;
        let fresh = self.read_keys(check_rotation).await?;
        keyring.replace(fresh.map_err(|fault| Error::Refused(format!("node {} keeps its keys: {fault}", self.id())))?);
        let outdated_bytes = self.take_inventory().await?.bytes(|key| key != keyring.current());
        if outdated_bytes > 0 && !keys.is_rotating.swap(true, Ordering::AcqRel) {
            keys.rotation_requested.notify_one();
        }
        let status = self.encryption_status().ok_or_else(unconfigured)?;
        // The operator destroys old keys based on this result, so a power cut must not bring back a deleted file that
        // the result does not count.
        let shared = Arc::clone(&self.shared);
        let sync = move || inventory::sync_removals(&*shared.environment.disk, shared.directory.path());
        self.run_blocking("sync-removals", sync).await?.map_err(|fault| self.stop_for(fault))?;
        Ok(status)
    }

    /// Why the node could not start with the keys that their source has now; `None` if it could.
    pub(crate) async fn key_problem(&self) -> Option<String> {
        self.shared.environment.disk.keyring()?;
        let _one_at_a_time = self.shared.keys.reading.lock().await;
        self.read_keys(check_start).await.ok()?.err().map(|fault| fault.to_string())
    }

    /// Reads the keys from the source, and returns them if they pass `check`.
    async fn read_keys(&self, check: fn(&KeyChange<'_>) -> Result<(), Fault>) -> Result<Result<Keyring, Fault>> {
        let shared = Arc::clone(&self.shared);
        let read = move || {
            let disk = &*shared.environment.disk;
            let held = disk.keyring().ok_or_else(|| Fault::bug("a node without keys reads them again"))?;
            let fresh = held.read_again();
            let state = fresh.as_ref().map_or(SourceState::Unreadable, |fresh| SourceState::Keys(fresh.ids()));
            shared.keys.source.store(Arc::new(state));
            let fresh = fresh?;
            check(&KeyChange { held, fresh: &fresh, files: Inventory::take(disk, shared.directory.path())? })?;
            Ok(fresh)
        };
        self.run_blocking("read-keys", read).await
    }

    /// Checks that this node may send a backup to a caller that has not declared that it expects plain text. Errors: `Refused`.
    pub fn check_unencrypted_backups(&self) -> Result<()> {
        if !self.shared.keys.guards_backups {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "node {} encrypts its data, and this backup would not be encrypted: use `meshstore backup create` with --recipient \
             or --unencrypted, or write unencrypted_backups = true under [encryption]",
            self.id()
        )))
    }

    pub(super) async fn take_inventory(&self) -> Result<Arc<Inventory>> {
        // One at a time, or an older inventory could replace a newer one.
        let _one_at_a_time = self.shared.keys.counting.lock().await;
        let shared = Arc::clone(&self.shared);
        let take = move || Inventory::take(&*shared.environment.disk, shared.directory.path());
        let inventory = self.run_blocking("inventory", take).await?;
        let inventory = Arc::new(inventory.map_err(|fault| Error::Unexpected(fault.to_string()))?);
        self.shared.keys.inventory.store(Arc::clone(&inventory));
        Ok(inventory)
    }

    /// The directories with data that a repair or a recovery has set aside in the data directory.
    pub async fn set_aside_directories(&self) -> Result<Vec<String>> {
        Ok(self.take_inventory().await?.set_aside.clone())
    }
}

/// The keys in a node's memory (`held`), the keys in the key source (`fresh`), and the files that need them.
struct KeyChange<'a> {
    held: &'a Keyring,
    fresh: &'a Keyring,
    files: Inventory,
}

/// Checks that the node could start with the keys in the source.
fn check_start(KeyChange { held, fresh, files }: &KeyChange<'_>) -> Result<(), Fault> {
    files.check_keys(Some(fresh))?;
    // A file that is being created may not be in the inventory yet.
    match held.current().filter(|current| !fresh.ids().contains(current)) {
        Some(current) => Err(Fault::new(format!("{} lacks the key {current}, which is in use", fresh.source()))),
        None => Ok(()),
    }
}

/// Checks that the first key in the source is the one that the operator means to keep.
fn check_rotation(KeyChange { held, fresh, files }: &KeyChange<'_>) -> Result<(), Fault> {
    let new_key = fresh.ids().into_iter().find(|key| !held.ids().contains(key));
    if let Some((new_key, current)) = new_key.zip(fresh.current())
        && held.current() == Some(current)
    {
        return Err(Fault::new(format!(
            "{} has the new key {new_key} after the key {current}, which is in use: only the first key encrypts, so put the \
             new one first",
            fresh.source()
        )));
    }
    files.check_first_use(fresh)
}
