//! Damage in an index that is in use: nobody gets a wrong result or an error, and a new index replaces it.

use std::{fs, path::Path};

use super::{
    harness::{Bench, MERGER, Model, key, value},
    index::{StoreDirectory, flush_only},
};

const KEYS: u32 = 12_000;

type Damage = (&'static str, fn(&Path));

const DAMAGES: [Damage; 4] = [
    ("sled's file is overwritten", |index| overwrite(&index.join("db"))),
    ("sled's file is cut off", |index| fs::write(index.join("db"), "").unwrap()),
    ("the values are overwritten", |index| overwrite(&index.join("values/0"))),
    ("the values are cut off", |index| fs::write(index.join("values/0"), "").unwrap()),
];

fn overwrite(path: &Path) {
    let length = fs::metadata(path).unwrap().len();
    fs::write(path, vec![0xA5; length as usize]).unwrap();
}

/// Every tenth value is long enough to be kept next to sled.
fn write(bench: &mut Bench, step: usize) {
    let revision = bench.model.revision;
    let text = |number: u32| format!("{revision} {number:>0$}", if number.is_multiple_of(10) { 200 } else { 60 });
    bench.write((0..KEYS).step_by(step).map(|number| (key(number), Some(value(text(number))))));
}

/// A running store whose index is larger than its cache.
fn filled() -> (StoreDirectory, Bench) {
    let mut store_dir = StoreDirectory::new();
    store_dir.options.cache_bytes = 64 << 10;
    store_dir.options.merge_pairs = 256;
    let mut bench = store_dir.open(Model::default());
    write(&mut bench, 1);
    bench.flush().unwrap();
    // So that sled has nothing in its write buffers.
    let bench = store_dir.open(bench.close().unwrap());
    (store_dir, bench)
}

fn check_rebuilt(store_dir: &StoreDirectory, bench: &mut Bench, damaged: &Path) {
    bench.settle().unwrap();
    assert_eq!(bench.store.status().verified_percent, 100);
    assert_ne!(store_dir.index(), damaged);
    bench.check_latest();
}

#[test]
fn a_reader_that_finds_damage_wakes_the_merger_and_reads_the_files() {
    for (case, damage) in DAMAGES {
        let (store_dir, mut bench) = filled();
        let index = store_dir.index();
        let woken = || futures_util::FutureExt::now_or_never(bench.workers[MERGER].2.raised()).is_some();
        while woken() {}
        damage(&index);
        bench.check_latest();
        assert!(woken(), "{case}");
        check_rebuilt(&store_dir, &mut bench, &index);
        // The next start uses the new index.
        let rebuilt = store_dir.index();
        let model = bench.close().unwrap();
        store_dir.open(model).check_latest();
        assert_eq!(store_dir.index(), rebuilt, "{case}");
    }
}

#[test]
fn a_merge_that_finds_damage_continues_and_open_views_stay_correct() {
    for (_, damage) in DAMAGES {
        let (store_dir, mut bench) = filled();
        let index = store_dir.index();
        let revision = bench.model.revision;
        let view = bench.store.view(revision).unwrap();
        write(&mut bench, 3);
        flush_only(&mut bench);
        for _ in 0..3 {
            bench.step(MERGER).unwrap();
        }
        damage(&index);
        bench.settle().unwrap();
        bench.check_view(revision);
        drop(view);
        // Damage that the merge has not touched is found by a reader.
        bench.check_latest();
        check_rebuilt(&store_dir, &mut bench, &index);
    }
}

#[test]
fn a_directory_that_is_removed_is_rebuilt() {
    let (store_dir, mut bench) = filled();
    let index = store_dir.index();
    fs::remove_dir_all(&index).unwrap();
    bench.put(1, "short");
    bench.flush().unwrap();
    check_rebuilt(&store_dir, &mut bench, &index);
}

#[test]
fn a_stop_before_the_rebuild_is_no_fault_and_loses_nothing() {
    for (_, damage) in DAMAGES {
        for is_found in [true, false] {
            let (store_dir, bench) = filled();
            damage(&store_dir.index());
            if is_found {
                bench.check_latest();
            }
            store_dir.open(bench.close().unwrap()).check_latest();
        }
    }
}
