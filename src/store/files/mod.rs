//! The set of files in the data directory: one base, the runs on top of it, and the number of the index built from them.
//!
//! All changes go through [`Files::commit`], one at a time: first the manifest is replaced, then the set that readers see. A file
//! that was dropped from the set is removed when its last reader is done. A commit names the index that it was made for. If an
//! install has replaced that index meanwhile, the commit is refused and its work thrown away.

pub(crate) mod compact;
pub(crate) mod disposable;
pub mod format;
pub(crate) mod manifest;
pub(crate) mod scrub;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::{Disk, Environment};
use tokio::sync::watch;

use self::{
    disposable::Disposable,
    format::{FileKind, MAPPED_BYTES, Map, Reader},
    manifest::{Manifest, ManifestEntry},
};
use crate::checkpoint::Checkpoint;

/// A file of the set.
pub(crate) struct StoredFile {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    /// Whether the index holds all of its content, synced.
    pub(crate) indexed: bool,
    /// Shared by all copies of this entry. Removes the file when it was dropped from the set and nobody uses it.
    pub(crate) guard: Arc<Disposable>,
}

impl StoredFile {
    /// Whether it is large enough to have a saved [`Map`].
    pub(crate) fn is_mapped(&self) -> bool {
        self.bytes >= MAPPED_BYTES
    }

    /// To be called when the commit that was to add this file failed. If there was no room, no manifest names the file and it can
    /// go; otherwise a manifest may name it, so it stays.
    pub(crate) fn dispose_if_full(&self, fault: &Fault) {
        if fault.is_full() {
            self.guard.dispose();
        }
    }
}

/// The files as of one commit.
#[derive(Default)]
pub(crate) struct FileSet {
    pub(crate) base: Option<Arc<StoredFile>>,
    /// Oldest first.
    pub(crate) runs: Vec<Arc<StoredFile>>,
    /// The checkpoint of the newest file.
    pub(crate) checkpoint: Option<Arc<Checkpoint>>,
}

impl Clone for FileSet {
    fn clone(&self) -> Self {
        Self { base: self.base.clone(), runs: self.runs.clone(), checkpoint: self.checkpoint.clone() }
    }
}

impl FileSet {
    /// All files, newest first, as [`crate::merge::Merge`] expects them.
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Arc<StoredFile>> {
        self.runs.iter().rev().chain(&self.base)
    }

    /// Marks files as held by the index.
    pub(crate) fn mark_indexed(&mut self, selects: impl Fn(u64) -> bool) {
        for file in self.runs.iter_mut().chain(&mut self.base) {
            if selects(file.number) && !file.indexed {
                *file = Arc::new(StoredFile {
                    number: file.number,
                    bytes: file.bytes,
                    indexed: true,
                    guard: file.guard.clone(),
                });
            }
        }
    }

    fn contains(&self, number: u64) -> bool {
        self.newest_first().any(|file| file.number == number)
    }
}

/// The last commit: number of the index, whether it was closed cleanly, and the files.
#[derive(Clone)]
struct Committed {
    index: u64,
    clean: bool,
    set: Arc<FileSet>,
    /// The files that the index on disk holds, while readers bypass it ([`Files::set_index_aside`]).
    indexed_on_disk: Option<BTreeSet<u64>>,
    /// Set after a failed sync, when the state on disk is unknown. A later sync that succeeds would prove nothing.
    failed: Option<Fault>,
}

/// The data files of a store, and the manifest commits that change them.
pub(crate) struct Files {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) directory: PathBuf,
    pub(crate) cluster: u128,
    next_number: AtomicU64,
    committed: Mutex<Committed>,
    published: ArcSwap<FileSet>,
    flushed: watch::Sender<Option<Position>>,
}

impl Files {
    /// Free bytes on the file system of the directory.
    pub(crate) fn free_bytes(&self) -> Result<u64, Fault> {
        let free = self.disk.available_bytes(&self.directory);
        free.map_err(|error| Fault::io("measuring the free space of", &self.directory, &error))
    }

    /// Free bytes that are not held in reserve.
    pub(crate) fn unreserved_bytes(&self) -> Result<u64, Fault> {
        let free = self.disk.unreserved_bytes(&self.directory);
        free.map_err(|error| Fault::io("measuring the free space of", &self.directory, &error))
    }

    /// Runs an operation of an index. An index opens its files itself and so cannot draw on the disk's reserve. If it finds no
    /// room, some of the reserve is released and the operation repeated, until the reserve has nothing more to give.
    pub(crate) fn retry_with_reserve<T>(&self, attempt: impl Fn() -> Result<T, Fault>) -> Result<T, Fault> {
        loop {
            match attempt() {
                Err(fault) if fault.is_full() && self.disk.give_way(&self.directory) => {}
                done => return done,
            }
        }
    }

    /// The set of files that a manifest lists.
    pub(crate) fn new(disk: Arc<dyn Disk>, directory: PathBuf, manifest: &Manifest, set: FileSet) -> Self {
        let set = Arc::new(set);
        let flushed = watch::Sender::new(set.checkpoint.as_ref().map(|checkpoint| checkpoint.position));
        Self {
            disk,
            directory,
            cluster: manifest.cluster,
            next_number: AtomicU64::new(manifest.next_number),
            published: ArcSwap::new(set.clone()),
            committed: Mutex::new(Committed {
                index: manifest.index,
                clean: manifest.clean,
                set,
                indexed_on_disk: None,
                failed: None,
            }),
            flushed,
        }
    }

    /// The files as of the last commit.
    pub(crate) fn set(&self) -> Arc<FileSet> {
        self.published.load_full()
    }

    /// A watch on the log position of the newest file.
    pub(crate) fn flushed(&self) -> watch::Receiver<Option<Position>> {
        self.flushed.subscribe()
    }

    /// A number that no file or index has.
    pub(crate) fn new_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// The path of the file with this number, whether or not it exists.
    pub(crate) fn path(&self, number: u64, kind: FileKind) -> PathBuf {
        self.directory.join(file_name(number, kind))
    }

    /// Opens a file of the set for reading.
    pub(crate) fn read(&self, file: &StoredFile) -> Result<Reader, Fault> {
        open_listed(&self.disk, file.guard.path(), self.cluster, file.bytes)
    }

    /// The number of the current index.
    pub(crate) fn index(&self) -> u64 {
        self.committed.lock().unwrap_or_else(PoisonError::into_inner).index
    }

    /// Changes the set durably, if the index is still `index`; otherwise nothing happens and the answer is false. If [there was
    /// no room](Fault::is_full), nothing was changed. After any other fault the state on disk is unknown, and the node must stop.
    pub(crate) fn commit(&self, index: u64, change: impl FnOnce(&mut FileSet)) -> Result<bool, Fault> {
        self.commit_manifest(Some(index), |committed, set| {
            change(set);
            committed.clean = false;
        })
    }

    /// Changes the set and declares a new index, whose number is returned.
    pub(crate) fn commit_new_index(&self, change: impl FnOnce(&mut FileSet)) -> Result<u64, Fault> {
        let index = self.new_number();
        self.commit_manifest(None, |committed, set| {
            change(set);
            committed.index = index;
            committed.clean = false;
            committed.indexed_on_disk = None;
        })?;
        Ok(index)
    }

    /// The files as of the last commit, if the index still is `index`.
    pub(crate) fn set_if_current(&self, index: u64) -> Option<Arc<FileSet>> {
        let committed = self.committed.lock().unwrap_or_else(PoisonError::into_inner);
        (committed.index == index).then(|| committed.set.clone())
    }

    /// Replaces the index `index` durably by the index `new`, which has the same content. False if `index` is no longer current.
    pub(crate) fn commit_index(&self, index: u64, new: u64) -> Result<bool, Fault> {
        self.commit_manifest(Some(index), |committed, _| {
            committed.index = new;
            committed.clean = false;
            committed.indexed_on_disk = None;
        })
    }

    /// Marks all files as indexed, because readers use them directly. Until an index is committed, the manifest goes on saying what
    /// the index on disk holds, so that the next start knows what that one lacks.
    pub(crate) fn set_index_aside(&self) {
        let mut committed = self.committed.lock().unwrap_or_else(PoisonError::into_inner);
        let mut set = FileSet::clone(&committed.set);
        committed.indexed_on_disk =
            Some(set.newest_first().filter(|file| file.indexed).map(|file| file.number).collect());
        set.mark_indexed(|_| true);
        committed.set = Arc::new(set);
        self.published.store(committed.set.clone());
    }

    /// Like [`Map::invalidate`], for damage in any of the files: the next start verifies all of them, whichever map it misses.
    pub(crate) fn invalidate_maps(&self, fault: Fault) -> Fault {
        let mut reported = fault.clone();
        for file in self.set().newest_first().filter(|file| file.is_mapped()) {
            reported = Map::invalidate(&*self.disk, file.guard.path(), fault.clone());
        }
        reported
    }

    /// Whether a commit has failed, so that the state on disk is unknown.
    pub(crate) fn has_failed(&self) -> bool {
        self.committed.lock().unwrap_or_else(PoisonError::into_inner).failed.is_some()
    }

    /// The fault of files whose content differs from the totals in their checkpoint.
    pub(crate) fn mismatch(&self, difference: &str) -> Fault {
        let directory = self.directory.display();
        Fault::damage(format!("the files in {directory} do not match their recorded counts and hashes: {difference}"))
    }

    /// Records durably whether the index is closed cleanly.
    pub(crate) fn commit_clean(&self, clean: bool) -> Result<(), Fault> {
        self.commit_manifest(None, |committed, _| committed.clean = clean).map(drop)
    }

    /// Writes a changed manifest, then publishes its set of files. False, with nothing changed, if `index` is given and is no
    /// longer the current index.
    fn commit_manifest(
        &self,
        index: Option<u64>,
        change: impl FnOnce(&mut Committed, &mut FileSet),
    ) -> Result<bool, Fault> {
        let mut committed = self.committed.lock().unwrap_or_else(PoisonError::into_inner);
        if index.is_some_and(|index| index != committed.index) {
            return Ok(false);
        }
        if let Some(fault) = &committed.failed {
            return Err(fault.clone());
        }
        let before = committed.set.clone();
        let mut set = FileSet::clone(&before);
        let mut next = committed.clone();
        change(&mut next, &mut set);
        let listed = |file: &Arc<StoredFile>| {
            let indexed = next.indexed_on_disk.as_ref().map_or(file.indexed, |on_disk| on_disk.contains(&file.number));
            ManifestEntry { number: file.number, bytes: file.bytes, indexed }
        };
        let manifest = Manifest {
            cluster: self.cluster,
            next_number: self.next_number.load(Ordering::Relaxed),
            base: set.base.as_ref().map(listed),
            runs: set.runs.iter().map(listed).collect(),
            index: next.index,
            clean: next.clean,
        };
        if let Err(fault) = manifest.write(&self.disk, &self.directory) {
            committed.failed = Some(fault.clone()).filter(|fault| !fault.is_full());
            return Err(fault);
        }
        for file in before.newest_first().filter(|file| !set.contains(file.number)) {
            file.guard.dispose();
            if file.is_mapped() {
                Disposable::file(self.disk.clone(), Map::path(file.guard.path())).dispose();
            }
        }
        next.set = Arc::new(set);
        self.published.store(next.set.clone());
        let position = next.set.checkpoint.as_ref().map(|checkpoint| checkpoint.position);
        self.flushed.send_if_modified(|flushed| std::mem::replace(flushed, position) != position);
        *committed = next;
        Ok(true)
    }
}

/// The name of the file with this number.
pub(crate) fn file_name(number: u64, kind: FileKind) -> String {
    match kind {
        FileKind::Run => format!("{number:08}.run"),
        FileKind::Base => format!("{number:08}.base"),
    }
}

/// Opens a file that a manifest lists, and checks its length.
pub(crate) fn open_listed(disk: &Arc<dyn Disk>, path: &Path, cluster: u128, bytes: u64) -> Result<Reader, Fault> {
    let reader = Reader::open(disk, path, cluster)?;
    let length = reader.length();
    if length != bytes {
        let at = length.min(bytes);
        return Err(Fault::damaged(path, at, format!("it should be {bytes} bytes long, but is {length}")));
    }
    Ok(reader)
}

/// Whether a directory holds any run or base, that is, whether its store has ever flushed or received a snapshot.
pub fn holds_data(environment: &Environment, directory: &Path) -> Result<bool, Fault> {
    let failed = |error| Fault::io("looking into", directory, &error);
    if !environment.disk.exists(directory).map_err(failed)? {
        return Ok(false);
    }
    let names = environment.disk.list(directory).map_err(failed)?;
    Ok(names.iter().any(|name| name.ends_with(".run") || name.ends_with(".base")))
}
