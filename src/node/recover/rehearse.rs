//! A test restore: makes a store from a backup, and reads all of it as a node would, through the map of its base.

use std::path::Path;

use meshstore_api::{error::Fault, model::key::successor};
use meshstore_core::integrity::Accounts;
use meshstore_platform::{Environment, config::Encryption};
use meshstore_store::{Store, integrity::Auditor};

use super::restore::{OfflineStore, copy, open};
use crate::{
    STORAGE_DIR,
    backup::{BackupFile, Contents},
};

/// How many key-value pairs are read at once.
const PAGE_PAIRS: usize = 1_000;

/// Restores a backup into a directory that is created for it and removed afterwards. Needs as much space as a node with this
/// data. Only this process can decrypt its files. Returns the contents of the backup, and the number of its pairs.
///
/// Errors: why it could not be restored.
pub async fn rehearse(
    environment: &Environment,
    backup: BackupFile,
    directory: &Path,
) -> Result<(Contents, u64), Fault> {
    let environment = &environment.with_encryption(Some(&Encryption::temporary()))?;
    let disk = &*environment.disk;
    let failed = |error| Fault::io("using", directory, &error);
    if disk.exists(directory).map_err(failed)? {
        return Err(Fault::new(format!(
            "{} exists, but the trial needs a new directory, which it removes afterwards",
            directory.display()
        )));
    }
    disk.create_dir_all(directory).map_err(failed)?;
    let restored = restore(environment, backup, &directory.join(STORAGE_DIR)).await;
    let removed = disk.remove_dir_all(directory).map_err(failed);
    let found = restored?;
    removed.map(|()| found)
}

async fn restore(environment: &Environment, backup: BackupFile, storage: &Path) -> Result<(Contents, u64), Fault> {
    let (cluster, checkpoint, pairs) = meshstore_store::Backup::open(backup.file, &backup.path)?;
    let contents = Contents::from_checkpoint(cluster, &checkpoint)?;
    copy(environment, storage, cluster, &checkpoint, pairs)?;
    let OfflineStore { store, faults, .. } = open(environment, meshstore_store::Options::new(storage, cluster))?;
    let verified_pairs = verify(&store, contents.revision, &checkpoint.meta);
    store.close().await;
    faults.first().map_or(Ok(()), Err)?;
    Ok((contents, verified_pairs?))
}

/// Reads everything through a view, and compares it with the recorded counts and hashes. Returns the number of pairs.
fn verify(store: &Store, revision: u64, meta: &[u8]) -> Result<u64, Fault> {
    let to_fault = |error: meshstore_store::ViewError| Fault::new(error.to_string());
    let view = store.view(revision).map_err(to_fault)?;
    let audit = Accounts.begin(meta)?;
    let mut pairs = 0;
    let mut next_key = Vec::new();
    loop {
        let page = view.range(&next_key, None, PAGE_PAIRS).map_err(to_fault)?;
        let Some((last, _)) = page.last() else { break };
        next_key = successor(last);
        for (key, value) in &page {
            audit.count(key, value)?;
        }
        pairs += page.len() as u64;
    }
    let differs = |difference| {
        Fault::damage(format!("the restored data does not match its recorded counts and hashes: {difference}"))
    };
    audit.finish().map_err(differs).map(|()| pairs)
}
