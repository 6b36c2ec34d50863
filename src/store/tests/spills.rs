//! Spilled revisions on disks that encrypt or are full. `dead_ranges` reads them among other writes, flushes and views.

use std::{path::Path, sync::Arc};

use meshstore_platform::Disk;
use meshstore_store::{EngineKind, Spill, SpillFile, SpillSpace};
use meshstore_test_support::{keys::KeyFile, sim_disk::SimDisk};

use super::harness::{Bench, Model, key, key_of, options, value};

const DIRECTORY: &str = "/data/store";

#[test]
fn a_spilled_revision_is_read_flushed_and_leaves_no_file() {
    let plain: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    for disk in [plain, KeyFile::generate().attach(SimDisk::new(1))] {
        let open = |model| Bench::open(Arc::clone(&disk), options(DIRECTORY, EngineKind::Memory), model).unwrap();
        let mut bench = open(Model::default());
        bench.write((0..200).map(|number| (key(number), Some(value("in a file")))));
        bench.flush().unwrap();
        bench.put(7, "in memory");
        let before = bench.model.revision;
        let deletions = (0..150).map(|number| (key(number), None)).collect();
        let values = (100..120).map(|number| (key(number), Some(value("spilled".repeat(700))))).collect();
        bench.spill(vec![deletions, values]);
        bench.put(8, "newer");
        (before..=bench.model.revision).for_each(|revision| bench.check_view(revision));
        assert!(!disk.list(Path::new(DIRECTORY)).unwrap().contains(&"spill".to_owned()));
        bench.flush().unwrap();
        open(bench.close().unwrap()).check_latest();
    }
}

#[test]
fn a_spill_stays_in_memory_if_the_disk_is_full() {
    let disk = Arc::new(SimDisk::new(1));
    disk.create_dir_all(Path::new(DIRECTORY)).unwrap();
    disk.fill_up(100_000);
    let space = SpillSpace { disk: disk.clone(), directory: DIRECTORY.into(), floor_bytes: 50_000 };
    let mut spill = Spill::new(SpillFile::new(space));
    let pairs: Vec<_> = (0..200).map(|number| (key_of(number / 50, number), Some(value("v".repeat(1_000))))).collect();
    spill.add(pairs.clone()).unwrap();
    assert!(disk.written() > 0 && disk.available_bytes(Path::new(DIRECTORY)).unwrap() >= 50_000);
    assert!(Arc::new(spill).range(&[], None, false).map(Result::unwrap).eq(pairs));
}
