//! A store whose disk has no space for an index, or for a rewrite of its files.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use meshstore_platform::disk::{Disk, File, OpenMode, RealDisk};
use meshstore_store::EngineKind;
use meshstore_test_support::sim_disk::SimDisk;

use super::{
    harness::{Bench, Model, key, noise, options, value},
    index::StoreDirectory,
    parts::single_base,
    snapshot::bytes_of,
};

/// The real disk, which reports this many bytes as free.
#[derive(Clone)]
struct WithFreeBytes(Arc<AtomicU64>);

impl Disk for WithFreeBytes {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        RealDisk.open(path, mode)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        RealDisk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }

    fn available_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.0.load(SeqCst))
    }
}

fn indexes(store: &Path) -> Vec<PathBuf> {
    let found = fs::read_dir(store).unwrap().map(|entry| entry.unwrap().path());
    found.filter(|path| path.is_dir()).collect()
}

fn fill(bench: &mut Bench, round: u32) {
    bench.write((0..300).map(|number| (key(number + round * 50), Some(value(format!("{round} {number}"))))));
    bench.write((0..20).map(|number| (key(number * (round + 1)), None)));
    bench.flush().unwrap();
    bench.check_latest();
}

#[test]
fn a_start_without_free_space_runs_without_the_index() {
    let mut store_dir = StoreDirectory::new();
    let mut bench = store_dir.open(Model::default());
    fill(&mut bench, 0);
    let model = bench.close().unwrap();
    store_dir.options.floor_bytes = u64::MAX / 2;
    let mut bench = store_dir.open(model);
    fill(&mut bench, 1);
    assert!(indexes(&store_dir.options.directory).is_empty());
    assert_eq!(bench.store.status().verified_percent, 100);
}

#[test]
fn the_index_is_discarded_until_there_is_enough_free_space() {
    let store_dir = StoreDirectory::new();
    let store = &store_dir.options.directory;
    let free = Arc::new(AtomicU64::new(100 << 20));
    let disk = Arc::new(WithFreeBytes(free.clone()));
    let mut bench = Bench::open(disk, store_dir.options.clone(), Model::default()).unwrap();
    fill(&mut bench, 0);
    bench.store.set_short_of_space(true);
    fill(&mut bench, 1);
    assert!(indexes(store).is_empty());
    bench.store.set_short_of_space(false);
    fill(&mut bench, 2);
    assert!(indexes(store).is_empty(), "it would make the disk short again");
    free.store(200 << 20, SeqCst);
    fill(&mut bench, 3);
    store_dir.check_index(&bench.close().unwrap());
}

#[test]
fn the_index_is_discarded_before_the_disk_runs_low() {
    let store_dir = StoreDirectory::new();
    let free = Arc::new(AtomicU64::new(1 << 30));
    let mut bench =
        Bench::open(Arc::new(WithFreeBytes(free.clone())), store_dir.options.clone(), Model::default()).unwrap();
    bench.store.leave_free(500 << 20);
    fill(&mut bench, 0);
    assert_eq!(indexes(&store_dir.options.directory).len(), 1);
    free.store(501 << 20, SeqCst);
    fill(&mut bench, 1);
    assert!(indexes(&store_dir.options.directory).is_empty());
}

#[test]
fn a_rewrite_that_has_run_out_of_space_waits_for_more() {
    let options = options("/data/store", EngineKind::Memory);
    let mut donor = Bench::open(Arc::new(SimDisk::new(1)), options.clone(), Model::default()).unwrap();
    // Large blocks compress these values to a sixteenth, and small ones not at all.
    donor.write((0..1_000).map(|number| (key(number), Some(noise(1, 3_000)))));
    donor.flush().unwrap();
    let snapshot = bytes_of(&donor.store.snapshot().unwrap());
    let disk = single_base(&snapshot);
    let mut bench = Bench::open(Arc::new(disk.clone()), options, donor.model).unwrap();
    disk.fill_up(5 * snapshot.len() as u64);
    let mut written_by_attempt = || {
        let before = disk.written();
        bench.settle().unwrap();
        disk.written() - before
    };
    let attempts = [(); 8].map(|()| written_by_attempt());
    assert!(attempts[0] > 0 && attempts[7] == 0, "{attempts:?}");
    disk.set_capacity(None);
    assert!(written_by_attempt() > 3_000_000);
    bench.check_latest();
}
