//! The data files of a store, and the commits that change which of them are live.
//!
//! Commits happen one at a time: first the manifest is replaced, then the [`FileSet`] in memory. A commit names the generation
//! that it was made for. If a snapshot has replaced all files meanwhile, the commit is refused and its work thrown away.

pub(crate) mod compact;
mod compact_base;
pub(crate) mod disposable;
pub mod format;
pub(crate) mod manifest;
pub(crate) mod parts;
pub(crate) mod rewrite;
pub(crate) mod scrub;
mod set;
pub(crate) mod usage;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::{Disk, Environment};
use tokio::sync::watch;

pub(crate) use self::set::{FileSet, StoredFile};
use self::{
    disposable::Disposable,
    format::{BlockCache, FileKind, Map, MappedFile, Reader, SortedFile, Writer},
    manifest::{Manifest, ManifestEntry},
    parts::Destination,
};
use crate::{checkpoint::Checkpoint, index::engine::Pair};

/// The pairs of one file or several, in key order.
pub(crate) type Source = Box<dyn Iterator<Item = Result<Pair, Fault>> + Send + Sync>;

/// The state that the manifest records.
#[derive(Clone)]
struct Committed {
    set: FileSet,
    /// The number of the index.
    index: u64,
    /// Whether the store is closed cleanly.
    clean: bool,
    /// Set after a failed sync, when the state on disk is unknown. A later sync that succeeds would prove nothing.
    failed: Option<Fault>,
}

/// The data files of a store.
pub(crate) struct Files {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) directory: PathBuf,
    pub(crate) cluster: u128,
    cache: Arc<BlockCache>,
    next_number: Arc<AtomicU64>,
    /// Locked for the whole of a commit.
    committed: Mutex<Committed>,
    /// The committed set, for readers that must not wait for a commit.
    published: ArcSwap<FileSet>,
    flushed: watch::Sender<Option<Position>>,
}

impl Files {
    /// The files of a manifest, which were opened with this cache.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        manifest: &Manifest,
        set: FileSet,
        cache: Arc<BlockCache>,
    ) -> Self {
        Self {
            disk,
            directory,
            cluster: manifest.cluster,
            cache,
            next_number: Arc::new(AtomicU64::new(manifest.next_number)),
            flushed: watch::Sender::new(set.checkpoint.as_ref().map(|checkpoint| checkpoint.position)),
            published: ArcSwap::from_pointee(set.clone()),
            committed: Mutex::new(Committed { set, index: manifest.index, clean: manifest.clean, failed: None }),
        }
    }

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

    /// The files as of the last commit.
    pub(crate) fn set(&self) -> Arc<FileSet> {
        self.published.load_full()
    }

    /// A watch on the log position of the newest file.
    pub(crate) fn flushed(&self) -> watch::Receiver<Option<Position>> {
        self.flushed.subscribe()
    }

    /// Allocates an unused number for a file or an index.
    pub(crate) fn new_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// The path of the file with this number, whether or not it exists.
    pub(crate) fn path(&self, number: u64, kind: FileKind) -> PathBuf {
        self.directory.join(file_name(number, kind))
    }

    /// The path of the index that the manifest names, whether or not it exists.
    pub(crate) fn index_path(&self) -> PathBuf {
        self.directory.join(index_name(self.index_number()))
    }

    /// The number of the index that the manifest names.
    pub(crate) fn index_number(&self) -> u64 {
        self.committed().index
    }

    /// Begins a data file.
    pub(crate) fn create(&self, number: u64, kind: FileKind, checkpoint: &Checkpoint) -> Result<Writer, Fault> {
        Writer::create(&self.disk, &self.path(number, kind), kind, self.cluster, checkpoint)
    }

    /// Where new parts are written.
    pub(crate) fn destination(&self) -> Destination {
        Destination {
            disk: Arc::clone(&self.disk),
            directory: self.directory.clone(),
            cluster: self.cluster,
            next_number: Arc::clone(&self.next_number),
        }
    }

    /// Saves the map of a complete file, and opens the file. It is removed when it is dropped, unless a commit has added it.
    pub(crate) fn open_new(
        &self,
        number: u64,
        kind: FileKind,
        checkpoint: &Checkpoint,
        file: MappedFile,
    ) -> Result<Arc<StoredFile>, Fault> {
        let opened = open_stored(&self.disk, &self.cache, number, kind, checkpoint, file)?;
        opened.map().save(&*self.disk, opened.guard.path())?;
        Ok(opened)
    }

    /// Opens a file of the set to be read front to back.
    pub(crate) fn read(&self, file: &StoredFile) -> Result<Reader, Fault> {
        open_listed(&self.disk, file.guard.path(), self.cluster, file.bytes)
    }

    /// Reads files front to back, one after the other. Each is opened lazily, and held only until it is read.
    pub(crate) fn read_sequentially(&self, files: Vec<Arc<StoredFile>>) -> Source {
        let disk = Arc::clone(&self.disk);
        let cluster = self.cluster;
        Box::new(files.into_iter().flat_map(move |file| -> Source {
            match open_listed(&disk, file.guard.path(), cluster, file.bytes) {
                Ok(reader) => Box::new(StoredReader { reader, _file: file }),
                Err(fault) => Box::new(std::iter::once(Err(fault))),
            }
        }))
    }

    /// Reads a whole set front to back: a source for each run, newest first, and one for the base.
    pub(crate) fn read_set(&self, set: &FileSet) -> Vec<Source> {
        let runs = set.runs.iter().rev().map(|run| vec![Arc::clone(run)]);
        runs.chain([set.parts.clone()]).map(|files| self.read_sequentially(files)).collect()
    }

    /// Like [`Map::invalidate`], for damage in any of the files: the next start verifies all of them, whichever map is missing.
    pub(crate) fn invalidate_maps(&self, fault: Fault) -> Fault {
        let mut reported = fault.clone();
        for file in self.set().newest_first() {
            reported = Map::invalidate(&*self.disk, file.guard.path(), fault.clone());
        }
        reported
    }

    fn committed(&self) -> MutexGuard<'_, Committed> {
        self.committed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the set durably, if it is still of this generation; otherwise nothing happens. If [there was no
    /// space](Fault::is_full), nothing was changed. After any other fault the state on disk is unknown, and the node must stop.
    pub(crate) fn commit(&self, generation: u64, change: impl FnOnce(&mut FileSet)) -> Result<(), Fault> {
        let committed = self.committed();
        if committed.set.generation != generation {
            return Ok(());
        }
        self.replace_manifest(committed, |next| change(&mut next.set))
    }

    /// Replaces all files durably by the parts of a base, in key order, which begins a new generation.
    pub(crate) fn commit_generation(&self, parts: Vec<Arc<StoredFile>>, checkpoint: Checkpoint) -> Result<(), Fault> {
        let checkpoint = Some(Arc::new(checkpoint));
        self.replace_manifest(self.committed(), |next| {
            next.set = FileSet {
                generation: next.set.generation + 1,
                parts,
                base_checkpoint: checkpoint.clone(),
                runs: Vec::new(),
                checkpoint,
            };
        })
    }

    /// Gives the index a new path, at which there is nothing yet.
    pub(crate) fn commit_new_index(&self) -> Result<(), Fault> {
        let index = self.new_number();
        self.replace_manifest(self.committed(), |next| next.index = index)
    }

    /// Records durably that the store is closed cleanly. Any later commit clears the flag.
    pub(crate) fn commit_clean(&self) -> Result<(), Fault> {
        self.replace_manifest(self.committed(), |next| next.clean = true)
    }

    /// Writes a changed manifest, then publishes its set of files.
    fn replace_manifest(
        &self,
        mut committed: MutexGuard<'_, Committed>,
        change: impl FnOnce(&mut Committed),
    ) -> Result<(), Fault> {
        if let Some(fault) = &committed.failed {
            return Err(fault.clone());
        }
        let mut next = Committed { clean: false, ..committed.clone() };
        change(&mut next);
        let position = next.set.checkpoint.as_ref().map(|checkpoint| checkpoint.position);
        let listed = next.set.listed();
        if listed.last().map(|newest| newest.position) != position {
            // The next start would resume from an earlier position, and the log may be purged beyond that.
            return Err(Fault::bug("the last file of a manifest does not have the newest checkpoint"));
        }
        let of_kind = |kind| {
            let files = listed.iter().filter(move |file| file.kind == kind);
            files.map(|file| ManifestEntry::new(file.number, file.bytes))
        };
        let manifest = Manifest {
            cluster: self.cluster,
            next_number: self.next_number.load(Ordering::Relaxed),
            base: of_kind(FileKind::Base).next(),
            runs: of_kind(FileKind::Run).collect(),
            index: next.index,
            clean: next.clean,
        };
        let written = manifest.write(&self.disk, &self.directory);
        if written.as_ref().is_err_and(Fault::is_full) {
            return written;
        }
        // The files are kept even after a failure, since the manifest on disk may be the new one.
        next.set.newest_first().for_each(|file| file.guard.keep());
        written.inspect_err(|fault| committed.failed = Some(fault.clone()))?;
        for file in committed.set.newest_first().filter(|file| !next.set.contains(file.number)) {
            file.guard.dispose();
        }
        self.published.store(Arc::new(next.set.clone()));
        self.flushed.send_if_modified(|flushed| std::mem::replace(flushed, position) != position);
        *committed = next;
        Ok(())
    }
}

/// A reader that keeps its file from being removed.
struct StoredReader {
    // Fields are dropped in this order: the file is closed before it is removed.
    reader: Reader,
    _file: Arc<StoredFile>,
}

impl Iterator for StoredReader {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        self.reader.next()
    }
}

/// Opens a file for random reads.
pub(crate) fn open_stored(
    disk: &Arc<dyn Disk>,
    cache: &Arc<BlockCache>,
    number: u64,
    kind: FileKind,
    checkpoint: &Checkpoint,
    file: MappedFile,
) -> Result<Arc<StoredFile>, Fault> {
    let MappedFile { bytes, guard, map } = file;
    let sorted = Arc::new(SortedFile::with_map(disk, guard.path(), map, number, Arc::clone(cache))?);
    let map_guard = Disposable::file(Arc::clone(disk), Map::path(guard.path()));
    let Checkpoint { revision, position, .. } = *checkpoint;
    Ok(Arc::new(StoredFile { number, bytes, kind, revision, position, sorted, map_guard, guard }))
}

/// The name of the directory of the index with this number.
pub(crate) fn index_name(number: u64) -> String {
    format!("index-{number}")
}

/// Whether a file of this name is a run or a base.
pub(crate) fn is_data(name: &str) -> bool {
    name.ends_with(".run") || name.ends_with(".base")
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
        let offset = length.min(bytes);
        return Err(Fault::damaged(path, offset, format!("it should be {bytes} bytes long, but is {length}")));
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
    Ok(names.iter().any(|name| is_data(name)))
}
