//! Crash recovery: opens a data directory.
//!
//! * A large store serves as soon as the maps of its files are loaded, and is [scrubbed](crate::files::scrub) in the background.
//!   A small store, and one in which a file has no map, is scrubbed first.
//! * Damage in the manifest, the base or a run is a fault that names file and offset, since these are the source of truth.
//! * Files that no manifest names, such as work interrupted by a crash, are removed.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use meshstore_api::error::Fault;
use meshstore_platform::{Disk, Environment};

use crate::{
    Options,
    checkpoint::Checkpoint,
    files::{
        FileSet, Files,
        disposable::Disposable,
        file_name,
        format::{BlockCache, FileKind, MAPPED_BYTES, Map, MappedFile, Reader},
        index_name, is_data,
        manifest::{Manifest, ManifestEntry},
        open_listed, open_stored,
        scrub::Scrub,
    },
    integrity::Auditor,
    pace::Progress,
};

/// A store is small if it holds less than this fraction (1/4) of a memtable: verifying it is quicker than a log replay can be.
const SMALL_STORE_DIVISOR: u64 = 4;
/// How often the progress of a scrub is logged.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The files of a store once it is open.
pub(crate) struct OpenedFiles {
    pub(crate) files: Files,
    pub(crate) is_scrubbed: bool,
}

/// A file that the manifest names, whose header was read.
pub(super) struct ListedFile {
    entry: ManifestEntry,
    kind: FileKind,
    path: PathBuf,
    cluster: u128,
    pub(super) checkpoint: Checkpoint,
}

impl ListedFile {
    /// Opens it to be read front to back.
    pub(super) fn read(&self, disk: &Arc<dyn Disk>) -> Result<Reader, Fault> {
        open_listed(disk, &self.path, self.cluster, self.entry.bytes)
    }
}

/// Whether a store with this many bytes of pairs is verified before it serves.
pub(crate) fn is_small(raw_bytes: u64, options: &Options) -> bool {
    raw_bytes <= options.flush_bytes as u64 / SMALL_STORE_DIVISOR
}

/// Opens or creates the data directory.
pub(crate) fn start(environment: &Environment, options: &Options, auditor: &dyn Auditor) -> Result<OpenedFiles, Fault> {
    let disk = &environment.disk;
    let manifest = open_manifest(disk, options)?;
    let listed = list_files(disk, &options.directory, &manifest)?;
    remove_orphans(disk, &options.directory, &manifest, &listed)?;
    let saved: Vec<Option<Map>> = listed.iter().map(|file| Map::load(&**disk, &file.path)).collect();
    let lacks_a_map = listed.iter().zip(&saved).any(|(file, map)| map.is_none() && file.entry.bytes >= MAPPED_BYTES);
    let scrub_first = lacks_a_map || is_small(saved.iter().flatten().map(|map| map.raw_bytes).sum(), options);
    let maps = if scrub_first {
        scrub_and_map(environment, options, auditor, &listed, &saved)?
    } else {
        let map_of = |(file, saved): (&ListedFile, Option<Map>)| match saved {
            Some(map) => Ok(map),
            None => Map::read_through(file.read(disk)?),
        };
        listed.iter().zip(saved).map(map_of).collect::<Result<_, _>>()?
    };
    let cache = BlockCache::new(options.block_cache_bytes())?;
    let set = open_set(disk, &cache, listed, maps)?;
    let files = Files::new(disk.clone(), options.directory.clone(), &manifest, set, cache);
    // If this process crashes, the next start must not assume that the store was closed cleanly.
    if manifest.clean {
        match files.commit(0, |_| {}) {
            // A stale mark is harmless: at worst the next start logs the wrong kind of shutdown.
            Err(fault) if fault.is_full() => tracing::warn!(%fault, "starting on a full disk"),
            committed => committed?,
        }
    } else if files.set().checkpoint.is_some() {
        tracing::info!("the node was not shut down cleanly");
    }
    Ok(OpenedFiles { files, is_scrubbed: scrub_first })
}

/// Reads the manifest of a directory; `None` if it holds no store.
pub(super) fn read_manifest(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Option<Manifest>, Fault> {
    let manifest = Manifest::read(disk, directory)?;
    if manifest.is_none() {
        let names = disk.list(directory).map_err(|error| Fault::io("listing", directory, &error))?;
        if let Some(name) = names.iter().find(|name| is_data(name)) {
            return Err(Manifest::missing(directory, &directory.join(name)));
        }
    }
    Ok(manifest)
}

/// Reads the manifest, or creates the directory with an empty one.
fn open_manifest(disk: &Arc<dyn Disk>, options: &Options) -> Result<Manifest, Fault> {
    let directory = &options.directory;
    let failed = |operation, error| Fault::io(operation, directory, &error);
    if !disk.exists(directory).map_err(|error| failed("looking for", error))? {
        disk.create_dir_all(directory).map_err(|error| failed("creating", error))?;
        let parent = directory.parent().unwrap_or(Path::new("/"));
        disk.sync_dir(parent).map_err(|error| failed("syncing the parent of", error))?;
    }
    let Some(manifest) = read_manifest(disk, directory)? else {
        let manifest = Manifest { cluster: options.cluster, next_number: 1, ..Manifest::default() };
        return manifest.write(disk, directory).map(|()| manifest);
    };
    if manifest.cluster != options.cluster {
        return Err(Fault::new(format!(
            "{} belongs to cluster {:032x}, this node to {:032x}",
            directory.display(),
            manifest.cluster,
            options.cluster
        )));
    }
    Ok(manifest)
}

/// The files that a manifest names, newest first.
pub(super) fn list_files(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    manifest: &Manifest,
) -> Result<Vec<ListedFile>, Fault> {
    let list = |entry: &ManifestEntry, kind| {
        let path = directory.join(file_name(entry.number, kind));
        let header = open_listed(disk, &path, manifest.cluster, entry.bytes)?.header().clone();
        if header.kind != kind {
            return Err(Fault::damaged(&path, 0, format!("a {kind:?} should be here, not a {:?}", header.kind)));
        }
        Ok(ListedFile { entry: *entry, kind, path, cluster: manifest.cluster, checkpoint: header.checkpoint })
    };
    let runs = manifest.runs.iter().rev().map(|run| list(run, FileKind::Run));
    runs.chain(manifest.base.iter().map(|base| list(base, FileKind::Base))).collect()
}

fn remove_orphans(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    manifest: &Manifest,
    listed: &[ListedFile],
) -> Result<(), Fault> {
    let mut live: Vec<PathBuf> = listed.iter().flat_map(|file| [file.path.clone(), Map::path(&file.path)]).collect();
    // An index of all keyspaces is of no use: see `ManifestEntry::indexed`. With encryption, each start builds its own.
    if disk.keyring().is_none() && !listed.iter().any(|file| file.entry.indexed) {
        live.push(directory.join(index_name(manifest.index)));
    }
    for name in disk.list(directory).map_err(|error| Fault::io("listing", directory, &error))? {
        let path = directory.join(&name);
        let removed = if live.contains(&path) {
            Ok(())
        } else if is_data(&name) || path == Map::path(&path) {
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

/// Scrubs the files, which takes as long as reading them, and returns their maps. Maps that are missing from `saved`
/// are written to disk, but only if the scrub succeeded: a missing map is what makes the next start look for damage.
fn scrub_and_map(
    environment: &Environment,
    options: &Options,
    auditor: &dyn Auditor,
    listed: &[ListedFile],
    saved: &[Option<Map>],
) -> Result<Vec<Map>, Fault> {
    let Environment { disk, clock, .. } = environment;
    let Some(newest) = listed.first() else { return Ok(Vec::new()) };
    let mut readers = listed.iter().map(|file| Ok(file.read(disk)?.mapping())).collect::<Result<Vec<_>, Fault>>()?;
    let mut scrub = Scrub::begin(&mut readers, &newest.checkpoint, auditor)?;
    let mut last_logged = clock.monotonic();
    while scrub.step()? == Progress::Unfinished {
        if clock.monotonic().saturating_sub(last_logged) >= PROGRESS_LOG_INTERVAL {
            tracing::info!(mib = scrub.checked_bytes >> 20, "verifying the data files");
            last_logged = clock.monotonic();
        }
    }
    scrub.finish(&options.directory)?;
    let maps = readers.into_iter().map(Reader::into_map).collect::<Result<Vec<_>, _>>()?;
    for ((file, map), saved) in listed.iter().zip(&maps).zip(saved) {
        if saved.is_none() {
            map.save(&**disk, &file.path)?;
        }
    }
    Ok(maps)
}

/// Opens the files for random reads, each with its map.
fn open_set(
    disk: &Arc<dyn Disk>,
    cache: &Arc<BlockCache>,
    listed: Vec<ListedFile>,
    maps: Vec<Map>,
) -> Result<FileSet, Fault> {
    let mut set = FileSet::default();
    for (ListedFile { entry, kind, path, checkpoint, .. }, map) in listed.into_iter().zip(maps).rev() {
        let file = MappedFile { bytes: entry.bytes, guard: Disposable::file(disk.clone(), path), map };
        set.push_listed(open_stored(disk, cache, entry.number, kind, &checkpoint, file)?, checkpoint);
    }
    Ok(set)
}
