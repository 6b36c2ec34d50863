//! Kills the process at every change of the disk, with every kind of data loss. Afterwards the store must open at a complete
//! checkpoint, no older than the one reported as flushed.

use std::{path::Path, sync::Arc};

use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::disk::{Disk, create_dir_durably};
use meshstore_store::{EngineKind, Options};
use meshstore_test_support::{
    failing_disk::FailingDisk,
    sim_disk::{Loss, SimDisk},
};

use super::{
    harness::{Bench, Model, key, latest, noise, options, value},
    parts::read_as_base_and_runs,
    snapshot::{bytes_of, receive},
};

fn small() -> Options {
    Options { flush_bytes: 8 << 10, compact_bytes: 300, compact_runs: 3, ..options("/data/store", EngineKind::Memory) }
}

/// What the store had reported as flushed before the kill, and the model of all states that may be found.
#[derive(Default)]
struct Promise {
    flushed: Option<Position>,
    model: Model,
}

/// Runs flushes, merges and compactions.
fn flushes(disk: &SimDisk, promise: &mut Promise) -> Result<(), Fault> {
    let mut bench = Bench::open(Arc::new(disk.clone()), small(), promise.model.clone())?;
    for round in 0..7 {
        bench.write((0..6).map(|number| (key(number * round), Some(value(format!("{round} {number}"))))));
        bench.write([(key(round), None)]);
        bench.freeze();
        // The frozen data may be found later even if the flush is interrupted.
        promise.model = bench.model.clone();
        let settled = bench.settle();
        promise.flushed = *bench.store.flushed().borrow();
        settled?;
    }
    // The kill may have hit the removal of a file, which fails no worker.
    bench.store.range_latest(b"", None, usize::MAX)?;
    bench.check_latest();
    bench.close().map(drop)
}

/// Compacts a base of several parts: all parts, only some parts, and parts that end up empty.
fn compactions(disk: &SimDisk, promise: &mut Promise) -> Result<(), Fault> {
    let mut bench = Bench::open(Arc::new(disk.clone()), small(), promise.model.clone())?;
    // So that every flush is followed by a compaction.
    bench.store.set_short_of_space(true);
    let put = |number: u32, round: u32| (key(number), Some(noise((round * 100 + number).into(), 2_100)));
    let rounds: [Vec<_>; 4] = [
        (0..8).map(|number| put(number * 2, 0)).collect(),
        vec![put(1, 1), (key(6), None), put(14, 1), put(20, 1)],
        (0..12).map(|number| (key(number), None)).collect(),
        vec![put(0, 3), (key(20), None)],
    ];
    for pairs in rounds {
        bench.write(pairs);
        bench.freeze();
        promise.model = bench.model.clone();
        let settled = bench.settle();
        promise.flushed = *bench.store.flushed().borrow();
        settled?;
    }
    bench.close().map(drop)
}

/// Checks that the checkpoint is complete, and no older than what was reported as flushed.
fn check(disk: &SimDisk, promise: &Promise, case: &str) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut bench = Bench::open(disk.clone(), small(), promise.model.clone()).unwrap();
    let checkpoint = bench.store.checkpoint().unwrap_or_default();
    assert!(checkpoint.position >= promise.flushed.unwrap_or_default(), "{case}");
    assert_eq!(latest(&bench.store), promise.model.at(checkpoint.revision), "{case}");
    if checkpoint.revision > 0 {
        let Model { writes, dropped, .. } = promise.model.clone();
        let revision = checkpoint.revision;
        let index = checkpoint.position.index;
        assert_eq!(Model { revision, index, writes, dropped }.checkpoint(), checkpoint, "{case}");
    }
    // An earlier release reads the same state, even after the interrupted compaction was resumed.
    let expected = (checkpoint, latest(&bench.store));
    assert!(read_as_base_and_runs(&disk, &small().directory) == expected, "{case}");
    bench.store.set_short_of_space(true);
    bench.settle().unwrap();
    assert!(read_as_base_and_runs(&disk, &small().directory) == expected, "{case}");
}

pub fn losses() -> impl Iterator<Item = (Loss, u64)> {
    let torn = (0..6).map(|seed| (Loss::Torn, seed));
    [(Loss::Everything, 0), (Loss::Nothing, 0)].into_iter().chain(torn)
}

#[test]
fn a_kill_at_any_moment_of_flush_merge_and_compaction() {
    let baseline = SimDisk::new(0);
    flushes(&baseline, &mut Promise::default()).unwrap();
    let changes = baseline.operations();
    assert!(baseline.trace().iter().any(|change| change.contains("remove") && change.ends_with(".base")), "compacted");
    for (loss, seed) in losses() {
        for at in 1..=changes {
            let disk = SimDisk::new(seed);
            disk.set_loss(loss);
            disk.fail_at(at);
            let mut promise = Promise::default();
            let ended = flushes(&disk, &mut promise);
            assert!(ended.is_err() || at == changes, "{at} of {changes}");
            disk.crash();
            check(&disk, &promise, &format!("{loss:?}, seed {seed}, change {at} of {changes}"));
        }
    }
}

#[test]
fn a_kill_at_any_moment_of_a_compaction_by_key_range() {
    let baseline = SimDisk::new(0);
    compactions(&baseline, &mut Promise::default()).unwrap();
    for (loss, seed) in losses().take(4) {
        for at in 1..=baseline.operations() {
            let disk = SimDisk::new(seed);
            disk.set_loss(loss);
            disk.fail_at(at);
            let mut promise = Promise::default();
            let ended = compactions(&disk, &mut promise);
            disk.crash();
            check(&disk, &promise, &format!("{loss:?}, seed {seed}, change {at}: {ended:?}"));
        }
    }
}

#[test]
fn a_disk_that_fills_during_a_compaction_by_key_range_loses_nothing() {
    for capacity in (1_000..45_000).step_by(499) {
        let disk = SimDisk::new(1);
        disk.set_capacity(Some(capacity));
        let mut promise = Promise::default();
        compactions(&disk, &mut promise).unwrap();
        disk.set_capacity(None);
        disk.crash();
        check(&disk, &promise, &format!("{capacity} bytes"));
    }
}

#[test]
fn a_second_kill_during_the_start_changes_nothing() {
    let disk = SimDisk::new(3);
    let mut promise = Promise::default();
    disk.fail_at(60);
    assert!(flushes(&disk, &mut promise).is_err());
    disk.crash();
    for at in 1..20 {
        let disk = disk.fork();
        disk.set_loss(Loss::Torn);
        disk.fail_at(at);
        drop(Bench::open(Arc::new(disk.clone()), small(), promise.model.clone()));
        disk.crash();
        check(&disk, &promise, &format!("change {at}"));
    }
}

#[test]
fn a_failed_sync_is_a_fault() {
    for round in 0..3 {
        let disk = SimDisk::new(1);
        let mut bench = Bench::open(Arc::new(disk.clone()), small(), Model::default()).unwrap();
        for _ in 0..round {
            bench.put(1, "before");
            bench.flush().unwrap();
        }
        bench.put(2, "lost");
        let flushed = *bench.store.flushed().borrow();
        disk.fail_next_sync();
        assert!(bench.flush().unwrap_err().to_string().contains("sync"));
        assert_eq!(*bench.store.flushed().borrow(), flushed);
    }
}

#[test]
fn a_failed_sync_is_reported_and_never_retried() {
    for (ends, skip) in [(".run", 0), (".base", 0), ("manifest.tmp", 1), ("manifest.tmp", 2), ("/data/store", 2)] {
        let disk = FailingDisk::new(Arc::new(SimDisk::new(1)));
        let mut bench = Bench::open(Arc::new(disk.clone()), small(), Model::default()).unwrap();
        disk.fail_sync_of(ends, skip);
        let mut fault = None;
        for round in 0..20 {
            bench.put(round, "x".repeat(100));
            fault = fault.or(bench.flush().err());
        }
        let fault = fault.unwrap().to_string();
        let failed_operation = disk.struck().unwrap();
        assert!(fault.contains(failed_operation.with_extension("").to_str().unwrap()), "{ends}: {fault}");
        // A node would stop at the first fault. Here the workers continue, and must not report success later.
        if ends == "manifest.tmp" {
            assert_eq!(disk.tried_again(), 0);
            assert!(bench.flush().is_err());
        }
    }
}

#[test]
fn a_full_disk_is_not_fatal_and_loses_no_flushed_data() {
    let baseline = SimDisk::new(0);
    flushes(&baseline, &mut Promise::default()).unwrap();
    for capacity in (0..baseline.written()).step_by(97) {
        let disk = SimDisk::new(1);
        disk.set_capacity(Some(capacity));
        let mut promise = Promise::default();
        let ended = flushes(&disk, &mut promise);
        // Only creating a new store fails on a full disk, since it needs a manifest.
        assert!(ended.is_ok() || promise.model.revision == 0, "{capacity} bytes: {ended:?}");
        disk.set_capacity(None);
        disk.crash();
        check(&disk, &promise, &format!("{capacity} bytes: {ended:?}"));
    }
}

#[test]
fn a_new_directory_and_its_parents_survive_a_power_loss() {
    let disk = SimDisk::new(1);
    let path = Path::new("/data/way/to/store");
    create_dir_durably(&disk, path).unwrap();
    disk.crash();
    assert!(disk.exists(path).unwrap());
}

#[test]
fn a_kill_at_any_moment_of_an_install() {
    let donor_disk = SimDisk::new(1);
    let mut donor = Bench::open(Arc::new(donor_disk), small(), Model::default()).unwrap();
    for number in 0..30 {
        // Enough for three parts.
        donor.write([(key(number), Some(noise(number.into(), 350)))]);
    }
    donor.flush().unwrap();
    let bytes = bytes_of(&donor.store.snapshot().unwrap());
    let install = |disk: &SimDisk| -> Result<Model, Fault> {
        let mut bench = Bench::open(Arc::new(disk.clone()), small(), Model::default())?;
        for number in 0..4 {
            bench.put(number, "of before");
            bench.flush()?;
        }
        bench.put(9, "only in memory");
        let before = disk.operations();
        let model = bench.model.clone();
        let received = receive(&bench.store, &bytes).map_err(|error| Fault::new(error.to_string()))?;
        bench.store.install(bench.store.build(received)?);
        assert!(disk.operations() > before);
        Ok(model)
    };
    let baseline = SimDisk::new(0);
    let before = install(&baseline).unwrap();
    let first =
        baseline.trace().iter().rposition(|change| change.contains("create") && change.contains(".base")).unwrap();
    for (loss, seed) in losses() {
        for at in first as u64..=baseline.operations() {
            let disk = SimDisk::new(seed);
            disk.set_loss(loss);
            disk.fail_at(at);
            let ended = install(&disk);
            disk.crash();
            let bench = Bench::open(Arc::new(disk), small(), Model::default()).unwrap();
            let checkpoint = bench.store.checkpoint().unwrap();
            let case = format!("{loss:?}, seed {seed}, change {at}");
            if checkpoint.position == donor.model.checkpoint().position {
                assert_eq!(latest(&bench.store), donor.model.at(checkpoint.revision), "{case}");
            } else {
                assert!(ended.is_err(), "{case}");
                assert_eq!(checkpoint.revision, 4, "{case}");
                assert_eq!(latest(&bench.store), before.at(4), "{case}");
            }
        }
    }
}
