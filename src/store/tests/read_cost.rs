//! How many blocks a read loads from the disk.

use std::sync::Arc;

use bytes::Bytes;
use meshstore_store::{EngineKind, Options};
use meshstore_test_support::sim_disk::SimDisk;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    harness::{Bench, COMPACTOR, FLUSHER, MERGER, Model, key, options, unindexed_key, value},
    parts::single_base,
    snapshot::bytes_of,
};

const KEYS: u32 = 20_000;

fn open(disk: &SimDisk, cache_bytes: u64) -> Bench {
    let options = Options { cache_bytes, merge_pairs: 256, ..options("/data/store", EngineKind::Memory) };
    Bench::open(Arc::new(disk.clone()), options, Model::default()).unwrap()
}

fn reads_of(disk: &SimDisk, read: impl FnOnce()) -> u64 {
    let before = disk.reads();
    read();
    disk.reads() - before
}

/// Five runs, over which the even keys are spread.
fn fill(bench: &mut Bench, key: fn(u32) -> Bytes) {
    for run in 0..5 {
        bench.write((run * 2..KEYS).step_by(10).map(|number| (key(number), Some(value(format!("{number:>100}"))))));
        bench.flush().unwrap();
    }
}

fn get_all(bench: &Bench, key: fn(u32) -> Bytes, first: u32) {
    let view = bench.store.view(bench.model.revision).unwrap();
    for number in (first..KEYS).step_by(2) {
        assert_eq!(view.get(&key(number)).unwrap().is_some(), number % 2 == 0, "{number}");
    }
}

#[test]
fn a_key_costs_one_block_and_an_absent_one_none() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, 0);
    fill(&mut bench, unindexed_key);
    let gets = u64::from(KEYS / 2);
    let present = reads_of(&disk, || get_all(&bench, unindexed_key, 0));
    assert!((gets..gets * 105 / 100).contains(&present), "{present}");
    let absent = reads_of(&disk, || get_all(&bench, unindexed_key, 1));
    assert!(absent < gets * 8 / 100, "{absent}");
}

#[test]
fn blocks_are_read_once_if_they_fit_into_the_cache_and_again_if_not() {
    for (cache_bytes, fits) in [(8 << 20, true), (256 << 10, false)] {
        let disk = SimDisk::new(1);
        let mut bench = open(&disk, cache_bytes);
        fill(&mut bench, unindexed_key);
        get_all(&bench, unindexed_key, 0);
        assert_eq!(reads_of(&disk, || get_all(&bench, unindexed_key, 0)) == 0, fits, "{cache_bytes}");
    }
}

#[test]
fn the_index_serves_its_keyspaces_once_it_has_caught_up() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, 0);
    fill(&mut bench, key);
    assert_eq!(reads_of(&disk, || get_all(&bench, key, 0)), 0);
    bench.put(4, "newer");
    bench.freeze();
    bench.run(FLUSHER);
    let get = |bench: &Bench| {
        let view = bench.store.view(bench.model.revision).unwrap();
        assert_eq!(view.get(&key(4)).unwrap(), Some(value("newer")));
    };
    assert_eq!(reads_of(&disk, || get(&bench)), 1);
    bench.run(MERGER);
    assert_eq!(reads_of(&disk, || get(&bench)), 0);
    assert_eq!(reads_of(&disk, || assert!(bench.store.get_latest(&key(4)).unwrap().is_some())), 1, "not the writer");
}

#[test]
fn a_large_value_is_not_read_for_its_neighbours() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, 0);
    bench.write([10, 20].map(|number| (unindexed_key(number), Some(value("x".repeat(1 << 20))))));
    bench.flush().unwrap();
    let between = || bench.store.range_latest(&unindexed_key(11), Some(&unindexed_key(20)), 5).unwrap();
    assert_eq!(reads_of(&disk, || assert_eq!(between(), [])), 0);
}

#[test]
fn the_ends_of_a_queue_are_found_without_scanning_consumed_entries() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, 0);
    bench.write((0..KEYS).map(|number| (unindexed_key(number), Some(value(format!("{number:>100}"))))));
    bench.flush().unwrap();
    for consumed in (50..KEYS / 4).step_by(50) {
        let both_ends = (consumed - 50..consumed).chain(KEYS - consumed..KEYS - consumed + 50);
        bench.write(both_ends.map(|number| (unindexed_key(number), None)));
        if consumed % 1_000 == 0 {
            bench.flush().unwrap();
        }
        let view = bench.store.view(bench.model.revision).unwrap();
        let reads = reads_of(&disk, || {
            assert_eq!(view.range(b"", None, 1).unwrap()[0].0, unindexed_key(consumed));
            assert_eq!(view.range_back(b"", None, 1).unwrap()[0].0, unindexed_key(KEYS - consumed - 1));
        });
        assert!(reads < 50, "{reads} blocks were read after {consumed} were consumed at each end");
    }
}

#[test]
fn keys_deleted_before_their_flush_never_reach_the_disk() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, 0);
    bench.write((0..KEYS).map(|number| (key(number), Some(value("soon gone")))));
    bench.write((0..KEYS).map(|number| (key(number), None)));
    bench.flush().unwrap();
    assert!(bench.store.status().run_bytes < 200, "{:?}", bench.store.status());
}

#[test]
fn the_large_blocks_of_an_earlier_release_are_read_and_then_rewritten() {
    let mut donor = open(&SimDisk::new(1), 0);
    fill(&mut donor, unindexed_key);
    let disk = single_base(&bytes_of(&donor.store.snapshot().unwrap()));
    let mut bench = open(&disk, 0);
    bench.model = donor.model;
    let blocks = |bench: &Bench| reads_of(&disk, || drop(bench.store.range_latest(b"", None, usize::MAX).unwrap()));
    let coarse = blocks(&bench);
    assert_eq!(bench.store.get_latest(&unindexed_key(4)).unwrap(), Some(value(format!("{:>100}", 4))));
    bench.run(COMPACTOR);
    assert!(blocks(&bench) > 15 * coarse, "{coarse}");
    bench.check_latest();
}

#[test]
fn runs_are_joined_while_a_base_is_written() {
    let disk = SimDisk::new(1);
    let options = Options { compact_bytes: 1, compact_runs: 3, ..options("/data/store", EngineKind::Memory) };
    let mut bench = Bench::open(Arc::new(disk), options, Model::default()).unwrap();
    bench.write((0..30).map(|number| (unindexed_key(number), Some(value("x".repeat(1 << 20))))));
    for round in 0..20 {
        bench.write([(unindexed_key(round), None), (key(round), Some(value("later")))]);
        bench.freeze();
        bench.run(FLUSHER);
        bench.step(COMPACTOR).unwrap();
        let status = bench.store.status();
        assert!(status.base_bytes == 0 && status.runs <= 4, "round {round}: {status:?}");
    }
    bench.settle().unwrap();
    assert!(bench.store.status().base_bytes > 0);
    bench.check_latest();
}

#[test]
fn deletions_count_as_garbage_by_the_size_of_their_own_scope() {
    let options = Options { compact_bytes: 1, ..options("/data/store", EngineKind::Memory) };
    let mut bench = Bench::open(Arc::new(SimDisk::new(1)), options, Model::default()).unwrap();
    let mut rng = StdRng::seed_from_u64(1);
    let mut large = || Bytes::copy_from_slice(&rng.random::<[u8; 20_000]>());
    bench.write((0..100).map(|number| (unindexed_key(number), Some(large()))));
    bench.flush().unwrap();
    for small in [Some(value("small")), None] {
        bench.write((0..1_000).map(|number| (key(number), small.clone())));
        bench.flush().unwrap();
    }
    assert_eq!(bench.store.status().runs, 2, "a new base would free little");
    bench.write((0..60).map(|number| (unindexed_key(number), None)));
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 0);
}
