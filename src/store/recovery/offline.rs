//! Reads the files of a store that is not open: its checkpoint, its pairs, and whether the files are intact.

use std::{path::Path, sync::Arc};

use meshstore_api::error::Fault;
use meshstore_platform::Disk;

use super::start::{ListedFile, list_files, read_manifest};
use crate::{
    checkpoint::Checkpoint,
    files::format::Reader,
    index::engine::Pair,
    integrity::{Audit, Auditor},
    merge::Merge,
};

/// The data files of a closed store, opened for reading.
pub struct Archive {
    disk: Arc<dyn Disk>,
    cluster: u128,
    /// Newest first.
    files: Vec<ListedFile>,
    checkpoint: Checkpoint,
}

impl Archive {
    /// Opens the store in a directory; `None` if it has never flushed anything.
    ///
    /// Errors: damage in the manifest or in the header of a file.
    pub fn open(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Option<Self>, Fault> {
        let failed = |error| Fault::io("looking into", directory, &error);
        if !disk.exists(directory).map_err(failed)? {
            return Ok(None);
        }
        let Some(manifest) = read_manifest(disk, directory)? else { return Ok(None) };
        let files = list_files(disk, directory, &manifest)?;
        let Some(checkpoint) = files.first().map(|newest| newest.checkpoint.clone()) else { return Ok(None) };
        Ok(Some(Self { disk: Arc::clone(disk), cluster: manifest.cluster, files, checkpoint }))
    }

    /// The checkpoint of the newest file.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Id of the cluster that the files belong to.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// Reads all files and compares them with the accounts of the core, which takes as long as reading them.
    ///
    /// Errors: damage, with file and offset.
    pub fn verify(&self, auditor: &dyn Auditor) -> Result<(), Fault> {
        let integrity_check = auditor.begin(&self.checkpoint.meta)?;
        for pair in self.pairs(auditor)? {
            if let (key, Some(value)) = pair? {
                integrity_check.count(&key, &value)?;
            }
        }
        integrity_check.finish().map_err(|difference| {
            Fault::damage(format!("the files do not match their recorded counts and hashes: {difference}"))
        })
    }

    /// All pairs in order, without deletions and without pairs of dropped scopes.
    pub fn pairs(&self, auditor: &dyn Auditor) -> Result<Pairs, Fault> {
        let readers = self.files.iter().map(|file| file.read(&self.disk)).collect::<Result<Vec<_>, _>>()?;
        Ok(Pairs { merged: Merge::new(readers), integrity_check: auditor.begin(&self.checkpoint.meta)? })
    }
}

/// An iterator over the live pairs of an [`Archive`], in key order.
pub struct Pairs {
    merged: Merge<Reader>,
    integrity_check: Box<dyn Audit>,
}

impl Iterator for Pairs {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.merged.next()? {
                Ok((key, value)) if value.is_none() || !self.integrity_check.is_live(&key) => {}
                other => return Some(other),
            }
        }
    }
}
