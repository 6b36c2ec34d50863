//! A store whose disk has no space for an index.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use meshstore_platform::disk::{Disk, File, OpenMode, RealDisk};
use meshstore_store::EngineKind;

use super::harness::{Bench, Content, Model, key, options, value};

/// The real disk. While it is "full", no index can be created, since files occupy all names that one may take.
#[derive(Clone, Default)]
struct Crowded(Arc<AtomicBool>);

impl Disk for Crowded {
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
        if path.is_file() { fs::remove_file(path) } else { RealDisk.remove_dir_all(path) }
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        if self.0.load(SeqCst) { Ok(0) } else { RealDisk.available_bytes(path) }
    }

    /// The store calls this before it creates an index.
    fn unreserved_bytes(&self, path: &Path) -> io::Result<u64> {
        let full = self.0.load(SeqCst);
        for name in (0..100).map(|number| path.join(format!("index-{number}"))) {
            match full {
                true if !name.exists() => fs::write(&name, "")?,
                false if name.is_file() => fs::remove_file(&name)?,
                _ => {}
            }
        }
        self.available_bytes(path)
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
fn the_files_are_read_themselves_until_there_is_room() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path().join("store");
    let disk = Crowded::default();
    let open = |model| Bench::open(Arc::new(disk.clone()), options(&store, EngineKind::Sled), model).unwrap();
    let mut bench = open(Model::default());
    (0..4).for_each(|round| fill(&mut bench, round));
    let model = bench.close().unwrap();
    fs::remove_dir_all(&indexes(&store)[0]).unwrap();
    disk.0.store(true, SeqCst);

    let mut bench = open(model);
    assert!(indexes(&store).is_empty());
    bench.check_latest();
    let before = bench.model.revision;
    let view = bench.store.view(bench.model.revision).unwrap();
    (4..8).for_each(|round| fill(&mut bench, round));
    assert_eq!(bench.store.status().frozen_tables, 0, "they are merged as ever");
    let content: Content = view.range(b"", None, usize::MAX).unwrap().into_iter().collect();
    assert_eq!(content, bench.model.at(before));
    let mut back = view.range_back(b"", None, usize::MAX).unwrap();
    back.reverse();
    assert!(back.into_iter().eq(content));
    drop(view);

    // The new index must also contain what is written while it is built.
    disk.0.store(false, SeqCst);
    (8..10).for_each(|round| fill(&mut bench, round));
    bench.settle().unwrap();
    let built = indexes(&store);
    assert_eq!(built.len(), 1);
    fill(&mut bench, 10);
    let bench = open(bench.close().unwrap());
    bench.check_latest();
    assert_eq!(indexes(&store), built, "it was whole");
}
