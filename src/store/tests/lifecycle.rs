//! When the store flushes, what open views cost, and when space is freed.

use std::{sync::Arc, time::Duration};

use meshstore_api::model::key::ScopeId;
use meshstore_platform::{Disk, Step};
use meshstore_store::{EngineKind, Options, ViewError};
use meshstore_test_support::sim_disk::SimDisk;

use super::harness::{Bench, FLUSHER, Model, key, key_of, latest, options, value};

fn open(disk: &SimDisk, options: Options) -> Bench {
    Bench::open(Arc::new(disk.clone()), options, Model::default()).unwrap()
}

fn memory() -> Options {
    options("/data/store", EngineKind::Memory)
}

#[test]
fn a_memtable_is_flushed_by_size_by_age_and_on_request() {
    let mut bench = open(&SimDisk::new(1), Options { flush_bytes: 10_000, ..memory() });
    assert!(!bench.store.freeze_due());
    bench.clock.advance(Duration::from_secs(60));
    bench.put(1, "first");
    assert!(!bench.store.freeze_due(), "the age counts from the first write");
    bench.clock.advance(Duration::from_secs(30));
    assert!(bench.store.freeze_due());
    bench.freeze();
    assert!(!bench.store.freeze_due());
    bench.put(2, "x".repeat(10_000));
    assert!(bench.store.freeze_due());
    bench.freeze();
    assert!(!bench.store.freeze_due());
    bench.store.request_flush();
    assert!(bench.store.freeze_due());
    bench.freeze();
    assert!(!bench.store.freeze_due());
    assert_eq!(bench.store.status().frozen_tables, 2, "nothing had happened since the second");
    bench.clock.advance(Duration::from_secs(300));
    assert!(bench.store.freeze_due(), "for the sake of the log");
}

#[test]
fn no_run_goes_beyond_the_durable_log() {
    let mut bench = open(&SimDisk::new(1), memory());
    bench.put(1, "one");
    bench.durable.send_replace(0);
    bench.freeze();
    assert!(matches!(bench.step(FLUSHER).unwrap(), Step::WaitFor(_)));
    bench.settle().unwrap();
    assert_eq!(*bench.store.flushed().borrow(), None);
    bench.durable.send_replace(1);
    bench.settle().unwrap();
    assert_eq!(bench.store.flushed().borrow().map(|position| position.index), Some(1));
}

#[test]
fn the_writer_gets_backpressure_when_too_much_is_unflushed() {
    let mut bench = open(&SimDisk::new(1), Options { flush_bytes: 5_000, ..memory() });
    for _ in 0..2 {
        assert!(!bench.store.is_backed_up());
        bench.put(1, "x".repeat(5_000));
        bench.freeze();
    }
    assert!(bench.store.is_backed_up());
    bench.settle().unwrap();
    assert!(!bench.store.is_backed_up());
}

#[test]
fn the_writer_never_waits_for_the_index() {
    let mut bench = open(&SimDisk::new(1), Options { flush_bytes: 5_000, ..memory() });
    for number in 0..40 {
        bench.put(number % 7, format!("{number:>5000}"));
        bench.freeze();
        bench.run(FLUSHER);
        assert!(!bench.store.is_backed_up());
        bench.check_latest();
    }
}

#[test]
fn a_checkpoint_without_writes_is_flushed_too() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, memory());
    bench.put(1, "one");
    bench.flush().unwrap();
    bench.model.index += 10;
    bench.flush().unwrap();
    assert_eq!(bench.store.flushed().borrow().map(|position| position.index), Some(11));
    let reopened = Bench::open(Arc::new(disk), memory(), bench.model.clone()).unwrap();
    assert_eq!(reopened.store.checkpoint(), Some(bench.model.checkpoint()));
}

#[test]
fn memory_retained_for_views_is_bounded_and_the_oldest_are_ended_first() {
    let mut bench = open(&SimDisk::new(1), Options { undo_bytes: 30_000, flush_bytes: 30_000, ..memory() });
    // Opens a view in the middle of a memtable, and flushes that.
    let overtaken_view = |bench: &mut Bench| {
        bench.write((0..20).map(|number| (key(number), Some(value("x".repeat(1_000))))));
        let view = bench.store.view(bench.model.revision).unwrap();
        bench.put(20, "later");
        bench.flush().unwrap();
        view
    };
    let oldest = overtaken_view(&mut bench);
    let later = overtaken_view(&mut bench);
    assert!(bench.store.status().undo_bytes > 40_000);
    assert_eq!(oldest.range(b"", None, 100).unwrap().len(), 20);
    let newest = overtaken_view(&mut bench);
    assert!(matches!(oldest.get(&key(1)), Err(ViewError::TooOld { revision: 1, oldest: 6 })));
    assert_eq!(later.range(b"", None, 100).unwrap().len(), 21);
    assert!(bench.store.status().undo_bytes <= 60_000);
    drop((oldest, later, newest));
    bench.settle().unwrap();
    assert_eq!(bench.store.status().undo_bytes, 0);
}

#[test]
fn a_view_keeps_replaced_files_until_the_disk_is_short() {
    let disk = SimDisk::new(1);
    let (mut bench, _) = filled(&disk);
    let view = bench.store.view(bench.model.revision).unwrap();
    bench.write((0..200).map(|number| (key(number), None)));
    bench.flush().unwrap();
    let bases = || disk.list("/data/store".as_ref()).unwrap().iter().filter(|name| name.ends_with(".base")).count();
    assert_eq!((bases(), view.range(b"", None, 1_000).unwrap().len()), (2, 200));
    bench.store.set_short_of_space(true);
    bench.settle().unwrap();
    assert!(matches!(view.get(&key(1)), Err(ViewError::TooOld { .. })));
    assert_eq!(bases(), 1);
}

#[test]
fn the_revision_of_an_open_view_stays_readable() {
    let mut bench = open(&SimDisk::new(1), memory());
    bench.put(1, "old");
    bench.flush().unwrap();
    let view = bench.store.view(1).unwrap();
    bench.put(1, "new");
    bench.flush().unwrap();
    bench.check_view(1);
    drop(view);
    assert!(matches!(bench.store.view(1), Err(ViewError::TooOld { revision: 1, oldest: 2 })));
    bench.check_view(2);
}

#[test]
fn a_view_inside_a_frozen_table_pins_it() {
    let mut bench = open(&SimDisk::new(1), memory());
    for round in 0..3 {
        for number in 0..10 {
            bench.put(number, format!("{round} {number}"));
        }
        bench.flush().unwrap();
    }
    for number in 0..10 {
        bench.put(number, format!("3 {number}"));
    }
    let view = bench.store.view(35).unwrap();
    for _ in 0..2 {
        bench.flush().unwrap();
        bench.put(3, "later");
    }
    let content: super::harness::Content = view.range(b"", None, 100).unwrap().into_iter().collect();
    assert_eq!(content, bench.model.at(35));
    bench.check_latest();
}

#[test]
fn a_dropped_scope_is_compacted_away_but_stays_for_older_views() {
    let disk = SimDisk::new(1);
    let options = Options { compact_bytes: 1, merge_pairs: 256, ..memory() };
    let mut bench = open(&disk, options.clone());
    bench.write((0..3_000).map(|number| (key_of(2_000, number), Some(value(format!("goes {number}"))))));
    bench.write((0..30).map(|number| (key_of(2_001, number), Some(value("stays")))));
    bench.flush().unwrap();
    bench.write([(key_of(2_000, 5_000), Some(value("goes, not yet flushed")))]);
    let view = bench.store.view(bench.model.revision).unwrap();
    bench.drop_scope(ScopeId::new(0x11, 2_000).prefix());
    bench.freeze();
    bench.run(FLUSHER);
    let bytes = super::snapshot::bytes_of(&bench.store.snapshot().unwrap());
    assert_eq!(super::snapshot::receive(&bench.store, &bytes).unwrap().pairs(), 30, "no snapshot has it");
    // The next start finds the garbage, too.
    let mut reopened = Bench::open(Arc::new(disk.fork()), options, bench.model.clone()).unwrap();
    for bench in [&mut bench, &mut reopened] {
        bench.settle().unwrap();
        assert_eq!(latest(&bench.store).len(), 30);
    }
    assert_eq!(view.range(b"", None, usize::MAX).unwrap().len(), 3_031);
    assert_eq!(view.get(&key_of(2_000, 7)).unwrap(), Some(value("goes 7")));
}

#[test]
fn compaction_leaves_one_base_without_deletions() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, Options { compact_bytes: 1, ..memory() });
    for number in 0..50 {
        bench.put(number, "one");
    }
    bench.flush().unwrap();
    bench.write((0..50).map(|number| (key(number), None)));
    bench.write([(key(7), Some(value("left")))]);
    bench.flush().unwrap();
    let status = bench.store.status();
    assert!(status.base_bytes > 0);
    let names = disk.list("/data/store".as_ref()).unwrap();
    assert_eq!(names.iter().filter(|name| name.ends_with(".base")).count(), 1, "{names:?}");
    let reopened = Bench::open(Arc::new(disk), memory(), bench.model.clone()).unwrap();
    reopened.check_latest();
    assert_eq!(reopened.store.checkpoint(), Some(bench.model.checkpoint()));
}

#[tokio::test]
async fn a_store_closes_after_its_workers_were_dropped() {
    let Bench { store, workers, .. } = open(&SimDisk::new(1), memory());
    drop(workers);
    store.close().await;
}

#[test]
fn a_read_after_close_reports_that_the_store_is_closed() {
    let bench = open(&SimDisk::new(1), memory());
    let store = bench.store.clone();
    bench.close().unwrap();
    assert!(store.get_latest(&key(1)).unwrap_err().is_closed());
}

/// A store of 200 records that are all in its base, and the size of that.
fn filled(disk: &SimDisk) -> (Bench, u64) {
    let mut bench = open(disk, Options { compact_bytes: 1, ..memory() });
    for number in 0..200 {
        bench.put(number, format!("{number} {}", "x".repeat(200)));
    }
    bench.flush().unwrap();
    let base = bench.store.status().base_bytes;
    assert!(base > 0);
    (bench, base)
}

#[test]
fn deletions_free_their_space_while_the_disk_is_low() {
    let disk = SimDisk::new(1);
    let (mut bench, base) = filled(&disk);
    bench.write((0..20).map(|number| (key(number), None)));
    bench.flush().unwrap();
    let status = bench.store.status();
    assert_eq!((status.base_bytes, status.runs), (base, 1), "most of the base is still needed");
    bench.store.set_short_of_space(true);
    bench.settle().unwrap();
    let status = bench.store.status();
    assert!(status.base_bytes < base && status.runs == 0, "{status:?}");
    bench.check_latest();
    // An overwritten value is garbage, too.
    bench.put(77, "again");
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 0);
    assert_eq!(bench.store.status().compacting_bytes, 0);
}

#[test]
fn deletions_that_arrive_while_the_disk_is_low_free_their_space() {
    let disk = SimDisk::new(1);
    let (mut bench, base) = filled(&disk);
    bench.put(7, "again");
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 1);
    bench.store.set_short_of_space(true);
    bench.write((0..40).map(|number| (key(number), None)));
    bench.flush().unwrap();
    let status = bench.store.status();
    assert!(status.base_bytes < base && status.runs == 0, "{status:?}");
    bench.check_latest();
}

#[test]
fn a_compaction_waits_for_enough_free_space() {
    let disk = SimDisk::new(1);
    let mut bench = open(&disk, Options { compact_bytes: 1, floor_bytes: 10_000, ..memory() });
    bench.put(1, "one");
    disk.set_capacity(Some(10_100));
    bench.flush().unwrap();
    assert_eq!(bench.store.status().runs, 1, "10,000 bytes are to stay free");
    disk.set_capacity(Some(12_000));
    bench.settle().unwrap();
    assert_eq!(bench.store.status().runs, 0);
    assert!(bench.store.status().base_bytes > 0);
}

#[test]
fn receiving_a_snapshot_does_not_use_up_the_last_free_space() {
    let disk = SimDisk::new(1);
    let mut donor = open(&SimDisk::new(1), memory());
    donor.write((0..20).map(|number| (key(number), Some(super::harness::noise(number.into(), 1 << 20)))));
    donor.flush().unwrap();
    let bench = open(&disk, Options { floor_bytes: 1 << 20, ..memory() });
    disk.set_capacity(Some(20 << 20));
    let mut incoming = bench.store.receive().unwrap();
    let mut pieces = donor.store.snapshot().unwrap().reader().unwrap();
    let refused = pieces.find_map(|piece| incoming.push(&piece.unwrap()).err()).unwrap().to_string();
    assert!(refused.starts_with("there is no space for a snapshot in /data/store"), "{refused}");
    drop(incoming);
    assert!(disk.available_bytes("/data".as_ref()).unwrap() > 19 << 20, "nothing is left behind");
    disk.fill_up(1 << 19);
    let first = donor.store.snapshot().unwrap().reader().unwrap().next().unwrap().unwrap();
    assert!(bench.store.receive().unwrap().push(&first).unwrap_err().is_full());
}
