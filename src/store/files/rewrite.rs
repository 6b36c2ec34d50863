//! A rewrite replaces all files of a store, and its index, by new ones. The new ones are encrypted with the current
//! key, if any, and hold no data that was deleted or overwritten before the rewrite. The compactor and the merger do
//! the work.

use meshstore_api::error::Fault;

use super::{FileSet, Files, StoredFile};

/// Distinguishes old files from new ones; see [`Store::rewrite`](crate::Store::rewrite).
#[derive(Clone, Copy, Debug, Default)]
pub struct Rewrite {
    /// Files and indexes with lower numbers are old.
    pub(crate) first_number: u64,
    /// The revision of the old files.
    pub(crate) revision: u64,
}

/// What a rewrite waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RewriteProgress {
    /// Views of earlier revisions are open.
    OldViews,
    /// A new base has to be written.
    Compacting,
    /// The file or directory of this name is still being used or removed.
    InUse(String),
    /// Nothing: the old files are gone for good.
    Done,
}

impl Rewrite {
    pub(crate) fn needs_base(&self, set: &FileSet) -> bool {
        // New numbers are not enough: merged runs keep their tombstones until they are compacted into the base.
        set.base_revision() < self.revision || set.newest_first().any(|file| self.is_old(file))
    }

    pub(crate) fn is_old(&self, file: &StoredFile) -> bool {
        file.number < self.first_number
    }

    /// Whether a view of these files pins data that the rewrite has to remove.
    pub(crate) fn is_blocked_by(&self, set: &FileSet) -> bool {
        set.revision() < self.revision || set.newest_first().any(|file| self.is_old(file))
    }

    /// Determines the progress from the directory listing, so that files which a reader still holds are not overlooked.
    pub(crate) fn progress(&self, files: &Files) -> Result<RewriteProgress, Fault> {
        if self.needs_base(&files.set()) {
            return Ok(RewriteProgress::Compacting);
        }
        let Files { disk, directory, .. } = files;
        let names = disk.list(directory).map_err(|error| Fault::io("listing", directory, &error))?;
        if let Some(old) =
            names.into_iter().find(|name| number_in(name).is_some_and(|number| number < self.first_number))
        {
            return Ok(RewriteProgress::InUse(old));
        }
        disk.sync_dir(directory).map_err(|error| Fault::io("syncing", directory, &error))?;
        Ok(RewriteProgress::Done)
    }
}

/// The number of a run, base, map or index.
fn number_in(name: &str) -> Option<u64> {
    name.trim_start_matches("index-").split('.').next()?.parse().ok()
}
