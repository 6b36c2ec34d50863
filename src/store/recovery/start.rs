//! Crash recovery: opens a data directory. The index is used only once it is verified; otherwise it is
//! [rebuilt](crate::index::build).
//!
//! * A large store serves at once, [from its data files](crate::index::fallback). Meanwhile
//!   [the files](crate::files::scrub) and [the index](crate::index::background_verify) are verified in the background.
//!   A small store, and one that misses the map of a file, is [verified first](super::verify).
//! * Damage in the manifest, the base or a run is a fault that names file and offset, since these are the source of truth.
//! * Damage in the index costs only time. Runs that it may lack are merged again (records are physical, so that is idempotent),
//!   then it is scanned. On any difference, error or panic it is rebuilt in a new directory.
//! * If the disk has no room for an index, the data files are [read directly](crate::index::fallback) until there is some.
//! * Files that no manifest names, such as work cut off by a crash, are removed.

use std::{
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    sync::Arc,
};

use meshstore_api::error::Fault;
use meshstore_platform::{Disk, Environment, Signal};

use super::verify::{panic_to_fault, verify_store};
use crate::{
    EngineKind, Options,
    files::{
        FileSet, Files, StoredFile,
        disposable::Disposable,
        file_name,
        format::{CHUNK_BYTES, FileKind, Map},
        manifest::{Manifest, ManifestEntry},
        open_listed,
    },
    index::{
        background_build::has_room,
        build::Batch,
        engine::{Engine, ROOM_BYTES},
        fallback::{DirectIndex, FailoverEngine, Standby},
        memory::Memory,
        reclaim::Reclaim,
        sled::Sled,
    },
    integrity::Auditor,
    merge::Merge,
    read::tables::{Index, Tables},
};

/// A store is small if it holds less than this fraction (1/4) of a memtable: verifying it takes less than replaying the log may.
const SMALL_STORE_DIVISOR: usize = 4;

/// The state of a store after its start.
pub(crate) struct OpenedStore {
    pub(crate) files: Arc<Files>,
    pub(crate) tables: Tables,
    pub(crate) reclaim: Reclaim,
    /// The files as the manifest listed them, if they and the index are still to be verified.
    pub(crate) unverified: Option<Arc<FileSet>>,
}

/// Opens or creates the data directory.
pub(crate) fn start(
    environment: &Environment,
    options: &Options,
    auditor: &Arc<dyn Auditor>,
    merger: &Signal,
) -> Result<OpenedStore, Fault> {
    let (files, clean) = open_files(&environment.disk, options)?;
    let files = Arc::new(files);
    // If this start is cut off, the next one must not believe that the index was closed cleanly.
    if clean {
        match files.commit_clean(false) {
            // If the mark stays, only what the next start logs about this stop may be wrong.
            Err(fault) if fault.is_full() => tracing::warn!(%fault, "starting on a full disk"),
            committed => committed?,
        }
    } else if files.set().checkpoint.is_some() {
        tracing::info!("the node was not shut down cleanly");
    }
    let index_loader = IndexLoader { environment, options, auditor, files: &files, merger };
    let set = files.set();
    let mut reclaim = Reclaim::default();
    if let Some(tables) = index_loader.serve_from_files(&set)? {
        return Ok(OpenedStore { files, tables, reclaim, unverified: Some(set) });
    }
    let reason = match index_loader.reuse(&set, &mut reclaim)? {
        Ok(tables) => return Ok(OpenedStore { files, tables, reclaim, unverified: None }),
        Err(reason) => reason,
    };
    match reason {
        RebuildReason::Expected => {}
        RebuildReason::Missing(reason) => tracing::info!(reason, "there is no index: building one"),
        RebuildReason::Unexpected(reason) => tracing::warn!(reason, "the index may be damaged: rebuilding it"),
    }
    let tables = index_loader.rebuild()?;
    Ok(OpenedStore { files, tables, reclaim: Reclaim::default(), unverified: None })
}

/// Why an index cannot be used.
enum RebuildReason {
    /// There is none yet, or the engine keeps nothing on disk.
    Expected,
    /// It was removed or not finished, as after a change of the engine, or a stop while it was built.
    Missing(String),
    /// There should be a usable index, but there is not.
    Unexpected(String),
}

/// Reads the manifest and the headers of the files that it names, and removes files that it does not name. Also answers whether
/// the index was closed cleanly.
fn open_files(disk: &Arc<dyn Disk>, options: &Options) -> Result<(Files, bool), Fault> {
    let directory = &options.directory;
    let failed = |doing, error| Fault::io(doing, directory, &error);
    if !disk.exists(directory).map_err(|error| failed("looking for", error))? {
        disk.create_dir_all(directory).map_err(|error| failed("creating", error))?;
        let parent = directory.parent().unwrap_or(Path::new("/"));
        disk.sync_dir(parent).map_err(|error| failed("syncing the parent of", error))?;
    }
    let names = disk.list(directory).map_err(|error| failed("listing", error))?;
    let Some(manifest) = Manifest::read(disk, directory)? else {
        if let Some(name) = names.iter().find(|name| is_data(name)) {
            return Err(Manifest::missing(directory, &directory.join(name)));
        }
        let manifest = Manifest { cluster: options.cluster, next_number: 1, ..Manifest::default() };
        manifest.write(disk, directory)?;
        return Ok((Files::new(disk.clone(), directory.clone(), &manifest, FileSet::default()), false));
    };
    if manifest.cluster != options.cluster {
        return Err(Fault::new(format!(
            "{} belongs to cluster {:032x}, this node to {:032x}",
            directory.display(),
            manifest.cluster,
            options.cluster
        )));
    }
    let set = open_set(disk, directory, &manifest)?;
    remove_orphans(disk, directory, &names, &manifest)?;
    let clean = manifest.clean;
    Ok((Files::new(disk.clone(), directory.clone(), &manifest, set), clean))
}

pub(crate) fn is_data(name: &str) -> bool {
    name.ends_with(".run") || name.ends_with(".base")
}

fn index_name(number: u64) -> String {
    format!("index-{number}")
}

pub(crate) fn open_set(disk: &Arc<dyn Disk>, directory: &Path, manifest: &Manifest) -> Result<FileSet, Fault> {
    let mut set = FileSet::default();
    let mut open = |listed: &ManifestEntry, kind| {
        let path = directory.join(file_name(listed.number, kind));
        let reader = open_listed(disk, &path, manifest.cluster, listed.bytes)?;
        let header = reader.header();
        if header.kind != kind {
            return Err(Fault::damaged(&path, 0, format!("a {kind:?} should be here, not a {:?}", header.kind)));
        }
        set.checkpoint = Some(Arc::new(header.checkpoint.clone()));
        let ManifestEntry { number, bytes, indexed } = *listed;
        Ok(Arc::new(StoredFile { number, bytes, indexed, guard: Arc::new(Disposable::file(disk.clone(), path)) }))
    };
    let base = manifest.base.as_ref().map(|listed| open(listed, FileKind::Base)).transpose()?;
    let runs = manifest.runs.iter().map(|listed| open(listed, FileKind::Run)).collect::<Result<_, _>>()?;
    set.base = base;
    set.runs = runs;
    Ok(set)
}

fn remove_orphans(disk: &Arc<dyn Disk>, directory: &Path, names: &[String], manifest: &Manifest) -> Result<(), Fault> {
    let mut live_names: Vec<String> = manifest.runs.iter().map(|run| file_name(run.number, FileKind::Run)).collect();
    live_names.extend(manifest.base.map(|base| file_name(base.number, FileKind::Base)));
    let maps: Vec<_> = live_names.iter().map(|name| Map::path(Path::new(name)).display().to_string()).collect();
    live_names.extend(maps);
    live_names.push(index_name(manifest.index));
    for name in names.iter().filter(|name| !live_names.contains(name)) {
        let path = directory.join(name);
        let removed = if is_data(name) || path == Map::path(&path) {
            disk.remove_file(&path)
        } else if name.strip_prefix("index-").is_some_and(|number| number.parse::<u64>().is_ok()) {
            disk.remove_dir_all(&path)
        } else {
            Ok(())
        };
        removed.map_err(|error| Fault::io("removing", &path, &error))?;
    }
    Ok(())
}

/// Opens, verifies and builds indexes: at a start, for a snapshot, and in the background.
pub(crate) struct IndexLoader<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) options: &'a Options,
    pub(crate) auditor: &'a Arc<dyn Auditor>,
    pub(crate) files: &'a Arc<Files>,
    /// Wakes the merger, which replaces an index that breaks.
    pub(crate) merger: &'a Signal,
}

impl IndexLoader<'_> {
    /// Tables that read the data files directly, if the store is large and all maps are there.
    fn serve_from_files(&self, set: &FileSet) -> Result<Option<Tables>, Fault> {
        if self.options.engine == EngineKind::Memory || !set.newest_first().any(|file| file.is_mapped()) {
            return Ok(None);
        }
        // Before the node serves, an index may take all the room that there is.
        if self.unusable_reason(self.files.index(), set)?.is_some() && !has_room(self.files, self.options)? {
            return Ok(None);
        }
        let is_large =
            |direct: &Arc<DirectIndex>| direct.chunks() * CHUNK_BYTES >= self.options.flush_bytes / SMALL_STORE_DIVISOR;
        let Some(direct) = DirectIndex::open_quickly(self.files, set)?.filter(is_large) else { return Ok(None) };
        tracing::info!("reading directly from the files until the index is verified");
        self.files.set_index_aside();
        Ok(Some(Tables::new(self.files.index(), Arc::new(Index::direct(direct)))))
    }

    /// Why the index on disk is not worth opening, if it is not.
    pub(crate) fn unusable_reason(&self, number: u64, set: &FileSet) -> Result<Option<String>, Fault> {
        if set.base.as_ref().is_some_and(|base| !base.indexed) {
            return Ok(Some("it was never finished".into()));
        }
        let path = self.index_path(number);
        let exists = self.files.disk.exists(&path).map_err(|error| Fault::io("looking for", &path, &error))?;
        Ok((!exists).then(|| format!("{} does not exist", path.display())))
    }

    /// Uses the existing index, if it passes verification.
    fn reuse(&self, set: &FileSet, reclaim: &mut Reclaim) -> Result<Result<Tables, RebuildReason>, Fault> {
        let number = self.files.index();
        let Some(checkpoint) = &set.checkpoint else { return Ok(Err(RebuildReason::Expected)) };
        if self.options.engine == EngineKind::Memory {
            return Ok(Err(RebuildReason::Expected));
        }
        if let Some(reason) = self.unusable_reason(number, set)? {
            return Ok(Err(RebuildReason::Missing(reason)));
        }
        // Declared outside of the closure that may panic: dropping a broken sled while unwinding could panic again.
        let mut opened: Option<Box<dyn Engine>> = None;
        let caught_up = panic_to_fault(panic::catch_unwind(AssertUnwindSafe(|| {
            let engine = &*opened.insert(self.open_engine(number)?);
            self.catch_up(&**engine, set)
        })));
        let verification = match (&opened, caught_up) {
            (Some(engine), Ok(caught_up)) => {
                let integrity_check = self.auditor.begin(&checkpoint.meta)?;
                let report = verify_store(&*self.environment.clock, self.files, set, &**engine, integrity_check);
                report.files.and(Ok(report.index.map(|dropped| (caught_up, dropped))))
            }
            // The damage is not in the index, but in a run that it lacks.
            (_, Err(fault)) if fault.is_damage() => Err(fault),
            (_, Err(fault)) => Ok(Err(fault.to_string())),
            (None, Ok(_)) => Ok(Err("it is gone".into())),
        };
        match (verification, opened) {
            (Ok(Ok((caught_up, dropped))), Some(engine)) => {
                // A failed sync is no reason to rebuild: the disk is broken, unless it is only full.
                if caught_up && let Err(fault) = self.files.retry_with_reserve(|| engine.sync()) {
                    engine.abandon();
                    return if fault.is_full() {
                        Ok(Err(RebuildReason::Unexpected(fault.to_string())))
                    } else {
                        Err(fault)
                    };
                }
                if set.newest_first().any(|file| !file.indexed) {
                    self.files.commit(number, |set| set.mark_indexed(|_| true))?;
                }
                dropped.into_iter().for_each(|prefix| reclaim.add(prefix, checkpoint.revision));
                Ok(Ok(Tables::new(number, Arc::new(self.index(engine, number)))))
            }
            (verification, suspect_engine) => {
                // Its directory is not used again; the rebuild makes a new one.
                suspect_engine.into_iter().for_each(Engine::abandon);
                Ok(Err(RebuildReason::Unexpected(verification?.err().unwrap_or_default())))
            }
        }
    }

    pub(crate) fn index_path(&self, number: u64) -> PathBuf {
        self.options.directory.join(index_name(number))
    }

    pub(crate) fn index(&self, engine: Box<dyn Engine>, number: u64) -> Index {
        let standby = Arc::<Standby>::default();
        if self.options.engine == EngineKind::Memory {
            return Index { engine, guard: None, standby };
        }
        let engine =
            FailoverEngine::new(engine, Arc::clone(&standby), Arc::clone(self.files), number, self.merger.clone());
        let guard = Disposable::directory(self.files.disk.clone(), self.index_path(number));
        Index { engine: Box::new(engine), guard: Some(guard), standby }
    }

    pub(crate) fn open_engine(&self, number: u64) -> Result<Box<dyn Engine>, Fault> {
        if self.options.engine == EngineKind::Memory {
            return Ok(Box::new(Memory::default()));
        }
        // sled writes when it is opened, and a failed write would break it for good. So space is taken from the reserve first.
        while self.files.unreserved_bytes()? < ROOM_BYTES && self.files.disk.give_way(&self.options.directory) {}
        Ok(Box::new(Sled::open(&self.index_path(number), self.options.cache_bytes)?))
    }

    /// Creates an empty index with this number.
    pub(crate) fn create(&self, number: u64) -> Result<Index, Fault> {
        Ok(self.index(self.open_engine(number)?, number))
    }

    /// Merges the runs that the index may lack. Returns whether there were any; then the index must be synced.
    fn catch_up(&self, engine: &dyn Engine, set: &FileSet) -> Result<bool, Fault> {
        let missing: Vec<_> = set.newest_first().filter(|file| !file.indexed).collect();
        if missing.is_empty() {
            return Ok(false);
        }
        let readers = missing.iter().map(|file| self.files.read(file)).collect::<Result<Vec<_>, _>>()?;
        let mut batch = Batch::new(engine, self.files);
        for pair in Merge::new(readers) {
            batch.push(pair?)?;
        }
        batch.write()?;
        Ok(true)
    }
}
