//! A store whose disk has no space for an index, or for a rewrite of its files.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use meshstore_platform::{
    Step,
    disk::{Disk, File, OpenMode, RealDisk},
};

use super::{
    harness::{Bench, COMPACTOR, Model, key, value},
    index::StoreDirectory,
    snapshot::{bytes_of, receive},
};

/// The real disk, which reports so many bytes as free.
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
fn a_start_without_room_does_without_the_index() {
    let mut place = StoreDirectory::new();
    let mut bench = place.open(Model::default());
    fill(&mut bench, 0);
    let model = bench.close().unwrap();
    place.options.floor_bytes = u64::MAX / 2;
    let mut bench = place.open(model);
    fill(&mut bench, 1);
    assert!(indexes(&place.options.directory).is_empty());
    assert_eq!(bench.store.status().verified_percent, 100);
}

#[test]
fn the_index_gives_up_its_room_until_there_is_enough() {
    let place = StoreDirectory::new();
    let store = &place.options.directory;
    let free = Arc::new(AtomicU64::new(100 << 20));
    let disk = Arc::new(WithFreeBytes(free.clone()));
    let mut bench = Bench::open(disk, place.options.clone(), Model::default()).unwrap();
    fill(&mut bench, 0);
    bench.store.set_short_of_space(true);
    fill(&mut bench, 1);
    assert!(indexes(store).is_empty());
    bench.store.set_short_of_space(false);
    fill(&mut bench, 2);
    assert!(indexes(store).is_empty(), "it would make the disk short again");
    free.store(200 << 20, SeqCst);
    fill(&mut bench, 3);
    place.check_index(&bench.close().unwrap());
}

#[test]
fn a_rewrite_that_has_run_out_of_room_waits_for_more() {
    let mut place = StoreDirectory::new();
    place.options.floor_bytes = 1 << 20;
    let free = Arc::new(AtomicU64::new(100 << 20));
    let mut bench =
        Bench::open(Arc::new(WithFreeBytes(free.clone())), place.options.clone(), Model::default()).unwrap();
    bench.write((0..20_000).map(|number| (key(number), Some(value("x".repeat(500))))));
    bench.flush().unwrap();
    let received = receive(&bench.store, &bytes_of(&bench.store.snapshot().unwrap())).unwrap();
    bench.store.install(bench.store.build(received).unwrap());
    let coarse_bytes = bench.store.status().base_bytes;
    let mut goes_on_with = |copies: u64| {
        free.store(place.options.floor_bytes + copies * coarse_bytes - 1, SeqCst);
        bench.step(COMPACTOR).unwrap() == Step::Again
    };
    assert_eq!([2, 3, 0, 3, 5].map(&mut goes_on_with), [false, true, false, false, true]);
}
