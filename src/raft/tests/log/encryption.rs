//! Encrypted segments. Crashes are in the model, whose actions include rotations.

use meshstore_raft::log::Retirement;
use meshstore_test_support::{keys::KeyFile, sim_disk::SimDisk};

use super::{SMALL, Stepped, at, entries, segments};

fn append(keys: &KeyFile, disk: &SimDisk, indexes: std::ops::Range<u64>) {
    let log = Stepped::open_on(keys.attach(disk.clone()), SMALL).unwrap();
    log.append(entries(1, indexes, 300)).unwrap();
    log.close().unwrap();
}

#[test]
fn two_copies_of_a_log_use_different_nonces() {
    let keys = KeyFile::generate();
    let disk = SimDisk::new(1);
    append(&keys, &disk, 0..1);
    let [one, other] = [disk.fork(), disk.fork()].map(|copy| {
        append(&keys, &copy, 1..2);
        copy.bytes(&segments(&disk)[0])
    });
    assert!(one.iter().zip(other).filter(|(one, other)| *one != other).count() > 300);
}

#[test]
fn damage_and_a_missing_key_are_distinct_faults() {
    let keys = KeyFile::generate();
    let disk = SimDisk::new(1);
    append(&keys, &disk, 0..2);
    let fault = Stepped::open_on(KeyFile::generate().attach(disk.clone()), SMALL).err().unwrap();
    assert!(!fault.is_damage() && fault.to_string().contains("is encrypted with the key"), "{fault}");
    let path = &segments(&disk)[0];
    for (offset, _) in (0..).zip(disk.bytes(path)).filter(|(_, byte)| *byte != 0) {
        let copy = disk.fork();
        copy.flip_bit(path, offset);
        let fault = Stepped::open_on(keys.attach(copy), SMALL).err().unwrap();
        assert!(fault.is_damage(), "byte {offset}: {fault}");
    }
}

#[test]
fn retired_segments_do_not_come_back_after_a_power_cut() {
    let keys = KeyFile::generate();
    let disk = SimDisk::new(1);
    append(&keys, &disk, 0..20);
    keys.add_key();
    let mut log = Stepped::open_on(keys.attach(disk.clone()), SMALL).unwrap();
    let handle = log.log.clone();
    handle.retire_segments();
    assert_eq!(handle.retirement(), Retirement::Rolling);
    log.append(entries(1, 20..22, 300)).unwrap();
    log.settle().unwrap();
    assert_eq!(handle.retirement(), Retirement::AwaitsPurge(19));
    handle.set_purge_floor(at(1, 19));
    log.finish(handle.purge(at(1, 19))).unwrap();
    log.settle().unwrap();
    assert_eq!(handle.retirement(), Retirement::Done);
    disk.crash();
    keys.drop_old_keys();
    assert_eq!(Stepped::open_on(keys.attach(disk), SMALL).unwrap().indexes(), [20, 21]);
}
