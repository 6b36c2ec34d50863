//! The master keys of a running node: how much is under which of them, and their rotation.
//!
//! A node reads its keys at its start and when it is told to rotate, never by itself. Each file names its key, so a rotation has no
//! state: after a crash the node needs the old and the new key, as it did a moment before.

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
    encryption::Keyring,
};
use tokio::sync::{Mutex, Notify};

use super::inventory::{self, Inventory};
use crate::{Node, Shared};

/// How often the files are counted. A status must not wait for the disk.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Keys {
    guards_backups: bool,
    inventory: ArcSwap<Inventory>,
    /// Held while the source is asked, so that callers cannot start any number of commands.
    reading: Mutex<()>,
    counting: Mutex<()>,
    is_rotating: AtomicBool,
    rotation_requested: Notify,
}

impl Keys {
    pub(crate) fn new(config: &Config, inventory: Inventory) -> Self {
        Self {
            guards_backups: config.encryption.as_ref().is_some_and(Encryption::guards_backups),
            inventory: ArcSwap::from_pointee(inventory),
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

/// Rewrites the files whenever a rotation asks for it.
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
    /// How much is under which key; `None` without `[encryption]`.
    pub fn encryption_status(&self) -> Option<EncryptionStatus> {
        let Shared { environment, keys, .. } = &*self.shared;
        let current = environment.disk.keyring()?.current();
        // Before the inventory, which is renewed before a rotation ends.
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

    /// Reads the keys again, and begins to rewrite the files unless all are under the first of them.
    ///
    /// Errors: `Refused` if there is no `[encryption]`, or the keys cannot be used. Then the node goes on with those that it has.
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
        let fresh = self.read_keys().await?;
        keyring.replace(fresh.map_err(|fault| Error::Refused(format!("node {} keeps its keys: {fault}", self.id())))?);
        let outdated_bytes = self.take_inventory().await?.bytes(|key| key != keyring.current());
        if outdated_bytes > 0 && !keys.is_rotating.swap(true, Ordering::AcqRel) {
            keys.rotation_requested.notify_one();
        }
        let status = self.encryption_status().ok_or_else(unconfigured)?;
        // On this answer the operator destroys old keys, so a power cut must not bring back a file that it does not count.
        let shared = Arc::clone(&self.shared);
        let sync = move || inventory::sync_removals(&*shared.environment.disk, shared.directory.path());
        self.run_blocking("sync-removals", sync).await?.map_err(|fault| self.stop_for(fault))?;
        Ok(status)
    }

    /// Why the node could not start with the keys that their source has now; `None` if it could.
    pub(crate) async fn key_problem(&self) -> Option<String> {
        self.shared.environment.disk.keyring()?;
        let _one_at_a_time = self.shared.keys.reading.lock().await;
        self.read_keys().await.ok()?.err().map(|fault| fault.to_string())
    }

    /// The keys that the source has now, if they open all files.
    async fn read_keys(&self) -> Result<Result<Keyring, Fault>> {
        let shared = Arc::clone(&self.shared);
        let read = move || {
            let disk = &*shared.environment.disk;
            let keyring = disk.keyring().ok_or_else(|| Fault::bug("a node without keys reads them again"))?;
            let fresh = keyring.read_again()?;
            Inventory::take(disk, shared.directory.path())?.check_keys(Some(&fresh))?;
            // A file that is being created may not be in the inventory yet.
            match keyring.current().filter(|current| !fresh.ids().contains(current)) {
                Some(current) => {
                    Err(Fault::new(format!("{} lacks the key {current}, which is in use", fresh.source())))
                }
                None => Ok(fresh),
            }
        };
        self.run_blocking("read-keys", read).await
    }

    /// Checks that this node may send a backup to a caller who has not said that it expects plain text. Errors: `Refused`.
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
        // In turns, or an older inventory could replace a newer one.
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
