//! The index on disk: it is always verified first, and repaired or rebuilt if it differs from the files.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use meshstore_platform::disk::RealDisk;
use meshstore_store::{EngineKind, Options};

use super::harness::{Bench, COMPACTOR, FLUSHER, MERGER, Model, key, latest, options, unindexed_key, value};

pub struct StoreDirectory {
    _directory: tempfile::TempDir,
    pub options: Options,
}

impl StoreDirectory {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = options(directory.path().join("store"), EngineKind::Sled);
        Self { _directory: directory, options }
    }

    pub fn open(&self, model: Model) -> Bench {
        let bench = Bench::open(Arc::new(RealDisk), self.options.clone(), model).unwrap();
        // Just after a start nothing is verified in the background.
        bench.clock.advance(Duration::from_secs(3));
        bench
    }

    /// A store after several flushes.
    fn filled(&self) -> Bench {
        let mut bench = self.open(Model::default());
        for round in 0..4 {
            bench.write((0..300).map(|number| (key(number + round * 50), Some(value(format!("{round} {number}"))))));
            bench.write([(key(round), None), (unindexed_key(round), Some(value("only in the files")))]);
            bench.flush().unwrap();
        }
        bench
    }

    /// A filled store that was stopped, either cleanly or by a kill.
    fn stopped(clean: bool) -> (Self, Model) {
        let store_dir = Self::new();
        let bench = store_dir.filled();
        let model = if clean { bench.close().unwrap() } else { kill(bench) };
        (store_dir, model)
    }

    pub fn index(&self) -> PathBuf {
        let found: Vec<_> = fs::read_dir(&self.options.directory)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_dir())
            .collect();
        assert_eq!(found.len(), 1, "{found:?}");
        found[0].clone()
    }

    /// The files from which the index is built, in order.
    pub fn files(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(&self.options.directory).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<PathBuf> =
            files.filter(|path| path.extension().is_some_and(|kind| kind == "run" || kind == "base")).collect();
        files.sort();
        files
    }

    /// Whether the index of a stopped store holds exactly the keys of the model.
    pub fn check_index(&self, model: &Model) {
        let expected: Vec<_> = model.at(model.revision).into_keys().filter(|key| key[0] == 0x11).collect();
        self.tamper(|pairs| assert!(pairs.iter().keys().map(Result::unwrap).eq(expected.iter().map(|key| &key[..]))));
    }

    pub fn tamper(&self, change: impl Fn(&sled::Tree)) {
        let db = loop {
            match sled::open(self.index()) {
                // sled's threads release its files a moment after its last handle is dropped.
                Err(error) if error.to_string().contains("could not acquire lock") => std::thread::yield_now(),
                opened => break opened.unwrap(),
            }
        };
        change(&db.open_tree("pairs").unwrap());
        db.flush().unwrap();
    }
}

/// Simulates a kill: nothing is closed cleanly.
pub fn kill(bench: Bench) -> Model {
    bench.model.clone()
}

/// Flushes the memtable to a run that is not yet merged into the index.
pub fn flush_only(bench: &mut Bench) {
    bench.freeze();
    while bench.store.flushed().borrow().is_none_or(|position| position.index < bench.model.index) {
        bench.step(FLUSHER).unwrap();
    }
}

/// Damages the middle of a file. Returns its original bytes.
pub fn damage(path: &Path) -> Vec<u8> {
    let intact = fs::read(path).unwrap();
    let mut bytes = intact.clone();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
    intact
}

#[test]
fn after_a_clean_close_the_index_is_verified_and_reused() {
    let store_dir = StoreDirectory::new();
    let model = store_dir.filled().close().unwrap();
    let before = store_dir.index();
    let bench = store_dir.open(model);
    assert_eq!(store_dir.index(), before);
    bench.check_latest();
    store_dir.check_index(&bench.close().unwrap());
}

#[test]
fn after_a_kill_the_index_is_verified_and_reused() {
    let store_dir = StoreDirectory::new();
    let model = kill(store_dir.filled());
    let before = store_dir.index();
    let bench = store_dir.open(model);
    assert_eq!(store_dir.index(), before);
    bench.check_latest();
}

#[test]
fn keys_that_a_base_no_longer_has_are_removed_from_the_index() {
    let mut store_dir = StoreDirectory::new();
    store_dir.options.compact_bytes = 1;
    let mut bench = store_dir.filled();
    bench.write((0..400).map(|number| (key(number), None)));
    flush_only(&mut bench);
    bench.run(COMPACTOR);
    assert_eq!(bench.store.status().runs, 0);
    bench.settle().unwrap();
    store_dir.check_index(&bench.close().unwrap());
}

#[test]
fn the_index_applies_deletions_from_joined_runs() {
    let mut store_dir = StoreDirectory::new();
    store_dir.options.compact_runs = 2;
    let mut bench = store_dir.open(Model::default());
    bench.write((0..3_000).map(|number| (unindexed_key(number), Some(value(number.to_string())))));
    for number in 0..3 {
        bench.put(number, "first");
        bench.flush().unwrap();
    }
    for number in 3..5 {
        bench.put(number, "in a run");
        bench.flush().unwrap();
    }
    bench.write([(key(4), None)]);
    flush_only(&mut bench);
    assert_eq!(bench.store.status().runs, 3);
    bench.run(COMPACTOR);
    assert_eq!(bench.store.status().runs, 2, "the value of key 4 and its deletion were joined");
    bench.settle().unwrap();
    store_dir.check_index(&bench.close().unwrap());
}

#[test]
fn after_a_kill_runs_that_the_index_lacks_are_merged_again() {
    for steps in (0..7).chain(30..34) {
        let store_dir = StoreDirectory::new();
        let mut bench = store_dir.filled();
        let before = store_dir.index();
        bench.write((0..100).map(|number| (key(number * 3), Some(value("the last")))));
        bench.write([(key(9), None)]);
        flush_only(&mut bench);
        for _ in 0..steps {
            bench.step(MERGER).unwrap();
        }
        // Every second case stops cleanly instead.
        let model = if steps % 2 == 0 { kill(bench) } else { bench.close().unwrap() };
        let bench = store_dir.open(model);
        assert_eq!(store_dir.index(), before);
        bench.check_latest();
    }
}

#[test]
fn a_tampered_index_is_repaired() {
    type Tampering<'a> = (&'a str, &'a dyn Fn(&sled::Tree));
    let tampering: [Tampering<'_>; 6] = [
        ("a pair lost", &|pairs| drop(pairs.remove(key(100)).unwrap())),
        ("a pair too many", &|pairs| drop(pairs.insert(key(900), b"\0more").unwrap())),
        ("a value changed", &|pairs| drop(pairs.insert(key(100), b"\0other").unwrap())),
        ("no value", &|pairs| drop(pairs.insert(key(100), b"").unwrap())),
        ("a value missing", &|pairs| drop(pairs.insert(key(100), [&[2][..], &[9; 12]].concat()).unwrap())),
        ("as an earlier program wrote it", &|pairs| {
            drop(pairs.insert(key(100), [&[1][..], &[0; 16]].concat()).unwrap())
        }),
    ];
    // A bit can also flip after a clean stop, so the index is verified then, too. Otherwise half a transaction could be lost
    // unnoticed.
    for ((name, change), clean) in tampering.into_iter().flat_map(|case| [(case, false), (case, true)]) {
        let (store_dir, model) = StoreDirectory::stopped(clean);
        println!("{name}");
        store_dir.tamper(change);
        let mut bench = store_dir.open(model);
        bench.check_latest();
        bench.settle().unwrap();
        store_dir.check_index(&bench.close().unwrap());
    }
}

/// A damaged run is a fault even if the index holds all of its data: the next rebuild or compaction needs the run. It must be
/// found at the first start, also after a clean stop, and not by some later one.
#[test]
fn damaged_files_are_detected_although_the_index_is_intact() {
    for clean in [true, false] {
        let (store_dir, model) = StoreDirectory::stopped(clean);
        let files = store_dir.files();
        assert!(!files.is_empty());
        for path in files {
            let intact = damage(&path);
            let Err(fault) = Bench::open(Arc::new(RealDisk), store_dir.options.clone(), model.clone()) else {
                panic!("{} was not noticed", path.display())
            };
            let text = fault.to_string();
            let name = path.file_name().unwrap().to_str().unwrap().to_owned();
            assert!(text.contains(&name) && text.contains("is damaged at offset"), "{text}");
            fs::write(&path, intact).unwrap();
        }
        store_dir.open(model).check_latest();
    }
}

/// Only a run is damaged, so the index must not be discarded.
#[test]
fn a_run_that_is_damaged_before_its_merge_leaves_the_index_unchanged() {
    let store_dir = StoreDirectory::new();
    let mut bench = store_dir.filled();
    let before = store_dir.index();
    bench.write((0..100).map(|number| (key(number * 3), Some(value("the last")))));
    flush_only(&mut bench);
    let model = kill(bench);
    let last = store_dir.files().pop().unwrap();
    damage(&last);
    let Err(fault) = Bench::open(Arc::new(RealDisk), store_dir.options.clone(), model) else { panic!("not noticed") };
    assert!(fault.is_damage() && fault.to_string().contains(last.to_str().unwrap()), "{fault}");
    assert_eq!(store_dir.index(), before);
}

#[test]
fn a_deleted_index_is_rebuilt() {
    for clean in [true, false] {
        let (store_dir, model) = StoreDirectory::stopped(clean);
        fs::remove_dir_all(store_dir.index()).unwrap();
        store_dir.open(model).check_latest();
    }
}

#[test]
fn a_garbled_index_is_rebuilt_or_still_correct() {
    let store_dir = StoreDirectory::new();
    let model = kill(store_dir.filled());
    let copy = tempfile::tempdir().unwrap();
    let copy = copy.path().join("copy");
    copy_tree(&store_dir.options.directory, &copy);
    for case in 0..6u64 {
        fs::remove_dir_all(&store_dir.options.directory).unwrap();
        copy_tree(&copy, &store_dir.options.directory);
        let db = store_dir.index().join("db");
        let mut bytes = fs::read(&db).unwrap();
        let length = bytes.len() as u64;
        for flip in 1..=3 {
            let at = (case * 7_919 + flip * 104_729 * (case + 1)) % length;
            bytes[at as usize] ^= 1 << ((flip + case) % 8);
        }
        if case == 5 {
            bytes.truncate(length as usize / 3);
        }
        fs::write(&db, bytes).unwrap();
        let bench = store_dir.open(model.clone());
        assert_eq!(latest(&bench.store), model.at(bench.store.checkpoint().unwrap().revision), "case {case}");
    }
}

#[test]
fn values_of_any_size_survive() {
    let store_dir = StoreDirectory::new();
    let mut bench = store_dir.open(Model::default());
    let big = |length: usize, seed: usize| -> Bytes { (0..length).map(|at| ((at * seed) >> 3) as u8).collect() };
    let lengths = [0, 1, 127, 128, 5_120, 10_240, 65_536, 300_000, 1 << 20];
    for (number, length) in (0..).zip(lengths) {
        bench.write([(key(number), Some(big(length, 7)))]);
    }
    bench.flush().unwrap();
    bench.check_latest();
    let view = bench.store.view(bench.model.revision).unwrap();
    let before = bench.model.at(bench.model.revision);
    // Overwrites the large values with smaller and larger ones, and deletes one.
    for (number, length) in (0..).zip(lengths.iter().rev()) {
        bench.write([(key(number), (number != 3).then(|| big(*length, 13)))]);
    }
    bench.flush().unwrap();
    bench.check_latest();
    let read: super::harness::Content = view.range(b"", None, 100).unwrap().into_iter().collect();
    assert_eq!(read, before);
    drop(view);
    let model = kill(bench);
    let mut bench = store_dir.open(model);
    bench.check_latest();
    bench.write((0..9).map(|number| (key(number), None)));
    bench.flush().unwrap();
    let model = bench.close().unwrap();
    store_dir.open(model).check_latest();
}

#[test]
fn the_index_engine_can_be_switched() {
    let store_dir = StoreDirectory::new();
    let model = store_dir.filled().close().unwrap();
    let memory = Options { engine: EngineKind::Memory, ..store_dir.options.clone() };
    let mut bench = Bench::open(Arc::new(RealDisk), memory, model).unwrap();
    bench.check_latest();
    bench.put(5, "written beside the other engine");
    bench.flush().unwrap();
    let model = bench.close().unwrap();
    store_dir.open(model).check_latest();
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy_tree(&path, &target);
        } else {
            fs::copy(&path, &target).unwrap();
        }
    }
}
