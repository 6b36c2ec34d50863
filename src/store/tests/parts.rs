//! The base in parts: compaction by key range, the space that it needs, and how earlier releases read its files.

use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use meshstore_api::model::key::ScopeId;
use meshstore_platform::{Disk, Step, disk::OpenMode};
use meshstore_store::{
    Checkpoint, EngineKind, Options, Outdated,
    codec::{self, Kind},
    file::Reader,
};
use meshstore_test_support::sim_disk::SimDisk;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    harness::{Bench, CLUSTER, COMPACTOR, Content, FLUSHER, MERGER, Model, key, key_of, noise, options, unindexed_key},
    snapshot::{bytes_of, receive},
};

const STORE: &str = "/data/store";
const CAPACITY: u64 = 1 << 30;
const KEYS: u32 = 400;
const VALUE_BYTES: usize = 2_000;
const LIVE_BYTES: u64 = KEYS as u64 * VALUE_BYTES as u64;

/// Parts of 32 KiB.
fn small() -> Options {
    Options { flush_bytes: 64 << 10, compact_bytes: 1, merge_pairs: 64, ..options(STORE, EngineKind::Memory) }
}

fn open(disk: &SimDisk, model: Model) -> Bench {
    Bench::open(Arc::new(disk.clone()), small(), model).unwrap()
}

fn put(bench: &mut Bench, keys: impl IntoIterator<Item = Bytes>) {
    let seeds = bench.model.revision << 32..;
    bench.write(keys.into_iter().zip(seeds).map(|(key, seed)| (key, Some(noise(seed, VALUE_BYTES)))));
}

fn filled() -> (SimDisk, Bench) {
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(CAPACITY));
    let mut bench = open(&disk, Model::default());
    put(&mut bench, (0..KEYS).map(key));
    bench.flush().unwrap();
    (disk, bench)
}

fn data_files(disk: &SimDisk) -> Vec<String> {
    let names = disk.list(STORE.as_ref()).unwrap();
    names.into_iter().filter(|name| name.ends_with(".run") || name.ends_with(".base")).collect()
}

fn used_bytes(disk: &SimDisk) -> u64 {
    data_files(disk).iter().map(|name| disk.bytes(Path::new(STORE).join(name)).len() as u64).sum()
}

/// A file in a manifest: number, length, and whether it is indexed.
type Listed = (u64, u64, bool);
/// Version 1 of the manifest: cluster, next number, base, runs, index, and whether the store was closed cleanly.
type Manifest = (u128, u64, Option<Listed>, Vec<Listed>, u64, bool);

/// Reads a store as a release that knows no parts: a base with runs on top, of which the last has the checkpoint.
pub fn read_as_base_and_runs(disk: &Arc<dyn Disk>, directory: &Path) -> (Checkpoint, Content) {
    let file = disk.open(&directory.join("manifest"), OpenMode::Read).unwrap();
    let mut sealed = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut sealed, 0).unwrap();
    let (_, _, base, runs, ..): Manifest = codec::decode(Kind::Manifest, &sealed).unwrap();
    let base = base.map(|(number, ..)| format!("{number:08}.base"));
    let mut checkpoint = Checkpoint::default();
    let mut content = Content::new();
    for name in base.into_iter().chain(runs.iter().map(|(number, ..)| format!("{number:08}.run"))) {
        let reader = Reader::open(disk, &directory.join(name), CLUSTER).unwrap();
        checkpoint = reader.header().checkpoint.clone();
        for pair in reader {
            match pair.unwrap() {
                (key, Some(value)) => content.insert(key, value),
                (key, None) => content.remove(&key),
            };
        }
    }
    (checkpoint, content)
}

/// A store as earlier releases leave it after a snapshot: one base with large blocks.
pub fn single_base(snapshot: &[u8]) -> SimDisk {
    let disk = SimDisk::new(1);
    disk.create_dir_all(STORE.as_ref()).unwrap();
    let manifest: Manifest = (CLUSTER, 2, Some((1, snapshot.len() as u64, false)), Vec::new(), 0, false);
    for (name, bytes) in [("00000001.base", snapshot), ("manifest", &codec::encode(Kind::Manifest, &manifest))] {
        disk.open(&Path::new(STORE).join(name), OpenMode::Create).unwrap().write_all_at(bytes, 0).unwrap();
    }
    disk
}

/// Overwrites all data five times. Returns the most bytes that its files took.
fn overwrite(disk: &SimDisk, bench: &mut Bench) -> u64 {
    let mut rng = StdRng::seed_from_u64(1);
    let mut peak = 0;
    for _ in 0..KEYS * 5 / 20 {
        put(bench, (0..20).map(|_| key(rng.random_range(0..KEYS))));
        bench.freeze();
        bench.run(FLUSHER);
        assert_eq!(bench.store.status().frozen_tables, 0, "the flush found no room");
        while bench.step(COMPACTOR).unwrap() == Step::Again {
            peak = peak.max(used_bytes(disk));
        }
    }
    bench.check_latest();
    peak
}

#[test]
fn overwrites_take_little_more_space_than_the_live_data() {
    let (disk, mut bench) = filled();
    let peak = overwrite(&disk, &mut bench);
    assert!(peak < LIVE_BYTES * 3 / 2, "{peak}");
    assert!(disk.written() < 8 * 6 * LIVE_BYTES, "{} bytes were written", disk.written());
}

#[test]
fn on_a_tight_disk_the_base_is_compacted_sooner() {
    let (disk, mut bench) = filled();
    disk.set_capacity(Some(LIVE_BYTES * 5 / 4));
    overwrite(&disk, &mut bench);
}

#[test]
fn only_the_parts_that_have_changed_are_rewritten() {
    let (disk, mut bench) = filled();
    let before = data_files(&disk);
    assert!(before.len() > 20, "{before:?}");
    bench.store.set_short_of_space(true);
    put(&mut bench, [key(100), key(300)]);
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 0);
    let after = data_files(&disk);
    let replaced = before.iter().filter(|name| !after.contains(name)).count();
    assert!((2..=3).contains(&replaced), "{before:?} {after:?}");
    bench.check_latest();
}

#[test]
fn deleting_everything_frees_a_full_disk() {
    let (disk, mut bench) = filled();
    let single = single_base(&bytes_of(&bench.store.snapshot().unwrap()));
    let mut upgraded = open(&single, bench.model.clone());
    for (disk, bench) in [(&disk, &mut bench), (&single, &mut upgraded)] {
        disk.fill_up(10_000);
        bench.settle().unwrap();
        bench.write((0..KEYS).map(|number| (key(number), None)));
        bench.flush().unwrap();
        assert!(used_bytes(disk) < 1_000, "{:?}", data_files(disk));
        open(&disk.fork(), bench.model.clone()).check_latest();
    }
}

#[test]
fn ranges_that_shrink_free_space_for_the_others() {
    let (disk, mut bench) = filled();
    put(&mut bench, (0..KEYS / 2).step_by(10).map(key));
    bench.write((KEYS / 2..KEYS).map(|number| (key(number), None)));
    bench.freeze();
    bench.run(FLUSHER);
    disk.fill_up(10_000);
    bench.store.set_short_of_space(true);
    bench.settle().unwrap();
    assert_eq!(bench.store.status().runs, 0);
    assert!(used_bytes(&disk) < LIVE_BYTES * 6 / 10);
    bench.check_latest();
}

#[test]
fn garbage_is_what_is_not_live_whatever_the_number_of_tombstones() {
    let mut bench = open(&SimDisk::new(1), Model::default());
    bench.write((0..1_000).map(|number| (key(number), Some(noise(number.into(), 10)))));
    bench.write((1_000..1_010).map(|number| (key(number), Some(noise(number.into(), 50_000)))));
    bench.flush().unwrap();
    bench.write((0..900).map(|number| (key(number), None)));
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 1, "most keys are gone, but few bytes");
    bench.store.rewrite();
    bench.settle().unwrap();
    bench.write((1_000..1_005).map(|number| (key(number), None)));
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 0, "few keys are gone, but half of the bytes");
}

#[test]
fn a_single_base_is_split_into_parts() {
    let (_, donor) = filled();
    let disk = single_base(&bytes_of(&donor.store.snapshot().unwrap()));
    let mut bench = open(&disk, donor.model.clone());
    assert!(bench.store.compaction_bytes() >= LIVE_BYTES);
    bench.settle().unwrap();
    assert!(bench.store.compaction_bytes() < LIVE_BYTES / 10);
    bench.check_latest();
}

#[test]
fn a_pair_that_is_larger_than_a_part_is_compacted_once() {
    let (_, mut bench) = filled();
    bench.write([(key(7), Some(noise(7, 500_000)))]);
    // Would never end if its part counted as too large.
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 0);
}

#[test]
fn the_checkpoint_survives_the_part_that_recorded_it() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, Model::default());
    put(&mut bench, (0..50).map(key).chain((0..100).map(|number| key_of(2_000, number))));
    bench.flush().unwrap();
    bench.drop_scope(ScopeId::new(0x11, 2_000).prefix());
    bench.freeze();
    bench.run(FLUSHER);
    // The run is empty, so the next start takes it for a part. It is the first to be compacted, and no pair replaces it.
    let mut bench = open(&disk, bench.close().unwrap());
    assert_eq!(bench.store.status().runs, 0);
    bench.clock.advance(Duration::from_secs(10));
    while bench.step(COMPACTOR).unwrap() == Step::Again {
        assert_eq!(open(&disk.fork(), bench.model.clone()).store.checkpoint(), Some(bench.model.checkpoint()));
    }
    assert!(used_bytes(&disk) < 60 * VALUE_BYTES as u64);
}

#[test]
fn a_reader_of_replaced_parts_pauses_the_compaction_before_the_disk_fills() {
    let (disk, mut bench) = filled();
    let snapshot = bench.store.snapshot().unwrap();
    put(&mut bench, (0..KEYS).step_by(4).map(key));
    bench.store.leave_free(100_000);
    disk.fill_up(600_000);
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 1);
    assert!(disk.available_bytes(STORE.as_ref()).unwrap() > 100_000);
    drop(snapshot);
    bench.settle().unwrap();
    assert_eq!(bench.store.status().runs, 0);
}

/// Overwrites values until a reader is ended. That must happen before the disk is short, but not while there is much
/// spare space.
fn overwrite_until(disk: &SimDisk, bench: &mut Bench, has_ended: impl Fn() -> bool) {
    // The store's margin of two runs, and what is written during a compaction.
    let max_spare = 2 * small().flush_bytes as u64 + LIVE_BYTES / 6;
    for round in 0..20 {
        put(bench, (round..KEYS).step_by(20).map(key));
        bench.freeze();
        bench.run(FLUSHER);
        bench.run(MERGER);
        for _ in 0..100 {
            let free = disk.available_bytes(STORE.as_ref()).unwrap();
            let spare = free.checked_sub(100_000 + bench.store.compaction_bytes()).expect("the disk is short");
            bench.step(COMPACTOR).unwrap();
            bench.clock.advance(Duration::from_millis(50));
            if has_ended() {
                return assert!(spare < max_spare, "it ended in round {round}, with {spare} of {free} bytes spare");
            }
        }
    }
    panic!("the reader was not ended");
}

#[test]
fn an_old_view_ends_before_the_disk_runs_low() {
    let (disk, mut bench) = filled();
    let view = bench.store.view(bench.model.revision).unwrap();
    bench.store.leave_free(100_000);
    disk.fill_up(600_000);
    overwrite_until(&disk, &mut bench, || view.get(&key(0)).is_err());
}

#[test]
fn a_snapshot_for_a_member_ends_before_the_disk_runs_low() {
    let (disk, mut bench) = filled();
    let mut transfer = bench.store.snapshot().unwrap().reader().unwrap().yielding();
    let mut backup = bench.store.snapshot().unwrap().reader().unwrap();
    bench.store.leave_free(100_000);
    disk.fill_up(600_000);
    overwrite_until(&disk, &mut bench, || transfer.check_space().is_err());
    assert!(transfer.find_map(Result::err).unwrap().is_full());
    assert!(backup.all(|piece| piece.is_ok()));
    drop(transfer);
    bench.settle().unwrap();
    assert!(bench.store.snapshot().unwrap().reader().unwrap().yielding().all(|piece| piece.is_ok()));
}

#[test]
fn a_pass_of_the_merger_does_not_keep_replaced_files() {
    let (disk, mut bench) = filled();
    for round in 0..6 {
        put(&mut bench, (0..KEYS).step_by(3).map(key));
        bench.write((round..KEYS).step_by(7).map(|number| (key(number), None)));
        bench.freeze();
        bench.run(FLUSHER);
        bench.step(MERGER).unwrap();
        bench.run(COMPACTOR);
        bench.step(MERGER).unwrap();
        bench.run(FLUSHER);
        let status = bench.store.status();
        assert_eq!(used_bytes(&disk), status.base_bytes + status.run_bytes, "round {round}");
        bench.check_latest();
    }
    bench.settle().unwrap();
    bench.check_latest();
}

#[test]
fn writes_wait_for_a_compaction_that_they_outrun() {
    let (_, mut bench) = filled();
    put(&mut bench, (0..KEYS).map(key));
    bench.freeze();
    bench.run(FLUSHER);
    bench.step(COMPACTOR).unwrap();
    assert!(!bench.store.is_backed_up());
    put(&mut bench, (0..KEYS / 2).map(key));
    assert!(bench.store.is_backed_up());
    while bench.store.is_backed_up() {
        assert_eq!(bench.step(COMPACTOR).unwrap(), Step::Again);
    }
    assert_eq!(bench.store.status().runs, 1, "they go on before it ends");
}

/// Begins a compaction on a tight disk, and writes faster than it can compact.
fn outrun_compaction(disk: &SimDisk, bench: &mut Bench) {
    put(bench, (0..KEYS).step_by(4).map(key));
    bench.store.leave_free(100_000);
    disk.fill_up(600_000);
    bench.freeze();
    bench.run(FLUSHER);
    bench.run(MERGER);
    bench.step(COMPACTOR).unwrap();
    put(bench, (0..8 * KEYS).map(key));
}

#[test]
fn writes_stay_throttled_until_no_further_compaction_is_due() {
    let (disk, mut bench) = filled();
    outrun_compaction(&disk, &mut bench);
    while bench.store.status().runs > 0 {
        bench.run(MERGER);
        assert_eq!(bench.step(COMPACTOR).unwrap(), Step::Again);
        assert!(bench.store.is_backed_up());
    }
    assert_eq!(bench.step(COMPACTOR).unwrap(), Step::Wait);
    assert!(!bench.store.is_backed_up());
}

#[test]
fn throttled_writes_wait_for_a_brief_reader_but_not_for_a_long_one() {
    let (disk, mut bench) = filled();
    let _reader = bench.store.snapshot().unwrap();
    outrun_compaction(&disk, &mut bench);
    bench.run(COMPACTOR);
    let Step::WaitFor(pause) = bench.step(COMPACTOR).unwrap() else { panic!("the compaction does not wait") };
    assert!(bench.store.is_backed_up());
    bench.clock.advance(pause);
    bench.step(COMPACTOR).unwrap();
    assert!(!bench.store.is_backed_up());
}

#[test]
fn a_snapshot_needs_free_space_for_one_copy() {
    let (_, donor) = filled();
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(LIVE_BYTES * 11 / 10));
    let mut bench = open(&disk, donor.model.clone());
    let received = receive(&bench.store, &bytes_of(&donor.store.snapshot().unwrap())).unwrap();
    bench.store.install(bench.store.build(received).unwrap());
    assert!(bench.store.compaction_bytes() < LIVE_BYTES / 10);
    assert_eq!(bench.step(COMPACTOR).unwrap(), Step::Wait);
    bench.check_latest();
}

#[test]
fn a_store_is_marked_as_outdated_only_if_the_snapshot_fits_without_it() {
    let (_, mut donor) = filled();
    let same = bytes_of(&donor.store.snapshot().unwrap());
    put(&mut donor, (0..10).map(key));
    donor.flush().unwrap();
    let newer = bytes_of(&donor.store.snapshot().unwrap());
    put(&mut donor, (0..KEYS).map(unindexed_key));
    donor.flush().unwrap();
    let larger = bytes_of(&donor.store.snapshot().unwrap());
    let (disk, bench) = filled();
    disk.fill_up(LIVE_BYTES / 2);
    let fault_of = |bytes: &[u8]| {
        let mut incoming = bench.store.receive().unwrap();
        bytes.chunks(10_000).find_map(|piece| incoming.push(piece).err()).unwrap()
    };
    assert!(fault_of(&same).is_full() && fault_of(&larger).is_full());
    assert!(Outdated::find(&disk, STORE.as_ref()).unwrap().is_none());
    assert!(fault_of(&newer).asks_for_rebuild());
    bench.check_latest();
    let outdated = Outdated::find(&disk, STORE.as_ref()).unwrap().unwrap();
    assert_eq!(outdated.snapshot_index, 2);
    drop(bench);
    outdated.delete_store(&disk).unwrap();
    assert!(disk.list("/data".as_ref()).unwrap().is_empty());
}
