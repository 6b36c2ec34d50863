//! Replaces an unusable store by a new one that is prepared next to it. A kill at any change of the disk must leave either of
//! them, or an empty location, which its owner knows how to fill again.

use std::{path::Path, sync::Arc};

use meshstore_api::error::Fault;
use meshstore_platform::{Disk, Environment};
use meshstore_store::{EngineKind, Options, Prepared, ReceiveError, Replacement};
use meshstore_test_support::{
    failing_disk::FailingDisk,
    sim_disk::{Loss, SimDisk},
};

use super::{
    harness::{Bench, CLUSTER, Model, TestAuditor, latest, options},
    snapshot::bytes_of,
};

const STORE: &str = "/data/store";

fn memory() -> Options {
    options(STORE, EngineKind::Memory)
}

fn filled(disk: &SimDisk, numbers: std::ops::Range<u32>) -> Bench {
    let mut bench = Bench::open(Arc::new(disk.clone()), memory(), Model::default()).unwrap();
    for number in numbers {
        bench.put(number, format!("value {number}"));
    }
    bench.flush().unwrap();
    bench
}

fn begin(disk: Arc<dyn Disk>) -> Result<Replacement, Fault> {
    let environment = Environment { disk, ..Environment::real() };
    Replacement::begin(&environment, Path::new(STORE), CLUSTER, Arc::new(TestAuditor))
}

fn received(disk: Arc<dyn Disk>, bytes: &[u8]) -> Result<Prepared, ReceiveError> {
    let mut replacement = begin(disk)?;
    for piece in bytes.chunks(1_000) {
        replacement.push(piece)?;
    }
    replacement.finish()
}

#[test]
fn a_kill_at_any_moment_of_a_replacement() {
    let donor = filled(&SimDisk::new(1), 100..140);
    let bytes = bytes_of(&donor.store.snapshot().unwrap());
    let baseline = SimDisk::new(2);
    let old = filled(&baseline, 0..20).close().unwrap();
    baseline.crash();
    let mut done = false;
    let mut at = 0;
    while !done {
        at += 1;
        for (loss, seed) in
            [(Loss::Everything, 0), (Loss::Nothing, 0), (Loss::Torn, 1), (Loss::Torn, 2), (Loss::Torn, 3)]
        {
            let disk = baseline.fork();
            disk.reseed(seed);
            disk.set_loss(loss);
            disk.fail_at(at);
            let replaced =
                received(Arc::new(disk.clone()), &bytes).is_ok_and(|prepared| prepared.put_in_place().is_ok());
            disk.crash();
            if replaced {
                done = true;
            }
            let exists = disk.exists(STORE.as_ref()).unwrap();
            let aside = disk.exists("/data/store.damaged-1".as_ref()).unwrap();
            assert!(exists || aside, "change {at}, {loss:?}: the old files are gone");
            let model = if aside { donor.model.clone() } else { old.clone() };
            let bench = Bench::open(Arc::new(disk.clone()), memory(), model).unwrap();
            match (replaced, exists) {
                (true, _) | (_, true) => bench.check_latest(),
                (false, false) => assert!(latest(&bench.store).is_empty(), "change {at}, {loss:?}"),
            }
        }
    }
    assert!(at > 10, "{at}");
}

#[test]
fn an_incomplete_snapshot_replaces_nothing() {
    let donor = filled(&SimDisk::new(1), 100..140);
    let bytes = bytes_of(&donor.store.snapshot().unwrap());
    let disk = SimDisk::new(2);
    let old = filled(&disk, 0..20);
    for broken in [bytes[..bytes.len() - 1].to_vec(), Vec::new(), [&bytes[..], b"more"].concat()] {
        let refused = received(Arc::new(disk.clone()), &broken);
        assert!(matches!(refused, Err(ReceiveError::Refused(_))), "{:?}", refused.err());
    }
    old.check_latest();
    let sync = FailingDisk::new(Arc::new(disk.clone()));
    sync.fail_sync_of(".base", 0);
    let Err(ReceiveError::Fault(fault)) = received(Arc::new(sync), &bytes) else { panic!("the sync failed") };
    assert!(fault.to_string().starts_with("syncing /data/store.new/00000001.base"), "{fault}");
    // Leftovers of the failed attempts are removed and do not disturb the next one.
    let prepared = received(Arc::new(disk.clone()), &bytes).unwrap();
    assert_eq!((prepared.pairs(), prepared.checkpoint().revision), (40, 40));
}

#[test]
fn a_replaced_store_is_moved_to_an_unused_name() {
    let donor = filled(&SimDisk::new(1), 0..5);
    let disk = SimDisk::new(2);
    drop(filled(&disk, 0..5));
    for number in 1..4 {
        let prepared = received(Arc::new(disk.clone()), &bytes_of(&donor.store.snapshot().unwrap())).unwrap();
        let aside = prepared.put_in_place().unwrap().unwrap();
        assert_eq!(aside, Path::new(&format!("/data/store.damaged-{number}")));
    }
}
