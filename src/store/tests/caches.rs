//! The readers' caches: values from the index, and results that depend on an unchanged scope.

use std::{fs, sync::Arc};

use meshstore_api::model::key::scope_of;
use meshstore_store::EngineKind;
use meshstore_test_support::sim_disk::SimDisk;

use super::{
    harness::{Bench, MERGER, Model, key, key_of, options, value},
    index::StoreDirectory,
    snapshot::{bytes_of, receive},
};

fn open(disk: &SimDisk, directory: &str) -> Bench {
    Bench::open(Arc::new(disk.clone()), options(directory, EngineKind::Memory), Model::default()).unwrap()
}

/// What a view of a revision says about the scope of [`key`].
fn unchanged_since(bench: &Bench, revision: u64) -> Option<u64> {
    bench.store.view(revision).unwrap().unchanged_since(scope_of(&key(0)).unwrap())
}

#[test]
fn a_scope_counts_as_unchanged_until_its_next_write_of_any_kind() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, "/data/store");
    bench.put(1, "first");
    bench.write([(key_of(2, 1), Some(value("in another scope")))]);
    assert_eq!([1, 2].map(|revision| unchanged_since(&bench, revision)), [Some(1), Some(1)]);
    bench.write([(key(1), None)]);
    assert_eq!([2, 3].map(|revision| unchanged_since(&bench, revision)), [None, Some(3)]);
    bench.spill(vec![vec![(key(2), Some(value("spilled")))]]);
    assert_eq!([3, 4].map(|revision| unchanged_since(&bench, revision)), [None, Some(4)]);

    let mut donor = open(&disk, "/data/donor");
    (0..9).for_each(|number| donor.put(number, "of the donor"));
    donor.flush().unwrap();
    let received = receive(&bench.store, &bytes_of(&donor.store.snapshot().unwrap())).unwrap();
    drop(bench.store.install(bench.store.build(received).unwrap()));
    assert_eq!(unchanged_since(&bench, 9), Some(9));
}

#[test]
fn an_index_value_is_read_from_disk_once_and_never_served_stale() {
    let store_dir = StoreDirectory::new();
    let mut bench = store_dir.open(Model::default());
    for round in 0..12 {
        // Long enough to be kept next to sled.
        bench.write((0..50).step_by(round % 3 + 1).map(|number| (key(number), Some(value(format!("{round:>200}"))))));
        bench.flush().unwrap();
        bench.check_latest();
    }
    let woken = || futures_util::FutureExt::now_or_never(bench.workers[MERGER].2.raised()).is_some();
    while woken() {}
    for file in fs::read_dir(store_dir.index().join("values")).unwrap() {
        fs::write(file.unwrap().path(), "").unwrap();
    }
    bench.check_latest();
    assert!(!woken(), "a reader has noticed that the values are gone");
}
