//! Encrypted files: their pages, the distinction between damage and a missing key, and kills during a rewrite.

use std::{fs, path::Path, sync::Arc, time::Duration};

use meshstore_api::error::Fault;
use meshstore_platform::{Disk, disk::RealDisk};
use meshstore_store::{
    EngineKind, Options, RewriteProgress, ViewError,
    encryption::{self, KEY_HEADER_BYTES},
};
use meshstore_test_support::{keys::KeyFile, sim_disk::SimDisk};
use proptest::prelude::*;

use super::{
    crash::losses,
    harness::{Bench, COMPACTOR, Model, key, options, value},
    index::{StoreDirectory, flush_only},
};

const DIRECTORY: &str = "/data/store";
const STORED_PAGE_BYTES: usize = 2_048 + 16;

fn open(disk: Arc<dyn Disk>, model: &Model) -> Result<Bench, Fault> {
    Bench::open(disk, Options { compact_bytes: 1 << 20, ..options(DIRECTORY, EngineKind::Memory) }, model.clone())
}

/// Writes three runs, of which the later ones delete and overwrite.
fn fill(disk: Arc<dyn Disk>) -> Model {
    let mut bench = open(disk, &Model::default()).unwrap();
    for round in 0..3 {
        bench.write((round..9).map(|number| (key(number), Some(value(format!("{round} {number}"))))));
        bench.write([(key(round), None)]);
        bench.flush().unwrap();
    }
    bench.close().unwrap()
}

fn write_file(disk: &dyn Disk, pieces: &[Vec<u8>]) -> &'static Path {
    let path = Path::new("/data/file");
    disk.create_dir_all(Path::new("/data")).unwrap();
    let file = encryption::create(disk, path).unwrap();
    for piece in pieces {
        file.write_all_at(piece, file.len().unwrap()).unwrap();
    }
    file.sync().unwrap();
    // A write after the sync must fail, since it would reuse a nonce.
    file.write_all_at(b"again", 0).unwrap_err();
    path
}

fn lengths() -> impl Strategy<Value = usize> {
    prop_oneof![0..3usize, 2_047..2_050usize, 0..7_000usize]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_part_is_read_as_it_was_written(
        sizes in prop::collection::vec(lengths(), 0..4), offset in lengths(), length in lengths(),
    ) {
        let pieces: Vec<Vec<u8>> = sizes.iter().map(|size| (0..251).cycle().take(*size).collect()).collect();
        let disk = KeyFile::generate().attach(SimDisk::new(1));
        let file = encryption::open(&*disk, write_file(&*disk, &pieces)).unwrap();
        let content = pieces.concat();
        prop_assert_eq!(file.len().unwrap(), content.len() as u64);
        let mut part = vec![0; length];
        let read = file.read_at(&mut part, offset as u64).unwrap();
        prop_assert_eq!(&part[..read], content.into_iter().skip(offset).take(length).collect::<Vec<_>>());
    }
}

#[test]
fn equal_pages_are_stored_differently_and_cannot_be_exchanged() {
    let keys = KeyFile::generate();
    let mut pages = Vec::new();
    for disk in [SimDisk::new(1), SimDisk::new(1)] {
        let keyed = keys.attach(disk.clone());
        let path = write_file(&*keyed, &[vec![0; 4_096]]);
        pages.extend(disk.bytes(path)[KEY_HEADER_BYTES..].chunks(STORED_PAGE_BYTES).map(|page| page[..16].to_vec()));
        disk.edit(path, |bytes| bytes[KEY_HEADER_BYTES..].rotate_left(STORED_PAGE_BYTES));
        encryption::open(&*keyed, path).unwrap().read_at(&mut [0], 0).unwrap_err();
    }
    pages.sort();
    pages.dedup();
    assert_eq!(pages.len(), 4);
}

#[test]
fn damage_and_a_missing_key_are_distinct_faults() {
    let keys = KeyFile::generate();
    let disk = SimDisk::new(1);
    let model = fill(keys.attach(disk.clone()));
    for wrong in [Arc::new(disk.clone()), KeyFile::generate().attach(disk.clone())] {
        let fault = open(wrong, &model).err().unwrap();
        assert!(!fault.is_damage() && fault.to_string().contains("is encrypted with the key"), "{fault}");
    }
    open(keys.attach(disk.fork()), &model).unwrap().check_latest();
    let run = disk.list(Path::new(DIRECTORY)).unwrap().into_iter().find(|name| name.ends_with(".run")).unwrap();
    let path = Path::new(DIRECTORY).join(&run);
    for at in 0..disk.bytes(&path).len() {
        let [flipped, cut] = [disk.fork(), disk.fork()];
        flipped.flip_bit(&path, at as u64);
        cut.edit(&path, |bytes| bytes.truncate(at));
        for damaged in [flipped, cut] {
            let fault = open(keys.attach(damaged), &model).err().unwrap();
            assert!(fault.is_damage() && fault.to_string().contains(&run), "byte {at}: {fault}");
        }
    }
}

#[test]
fn a_snapshot_is_encrypted_while_it_arrives() {
    let disk = SimDisk::new(1);
    let bench = open(KeyFile::generate().attach(disk.clone()), &Model::default()).unwrap();
    let mut incoming = bench.store.receive().unwrap();
    let mut donor = open(Arc::new(SimDisk::new(1)), &Model::default()).unwrap();
    // Noise is stored as it is, so a plain file would show the text.
    let personal = |number: u32| [&b"personal"[..], &super::harness::noise(number.into(), 10_000)].concat().into();
    donor.write((0..100).map(|number| (key(number), Some(personal(number)))));
    donor.flush().unwrap();
    let snapshot = super::snapshot::bytes_of(&donor.store.snapshot().unwrap());
    assert!(String::from_utf8_lossy(&snapshot).contains("personal"));
    incoming.push(&snapshot[..snapshot.len() / 2]).unwrap();
    let base = disk.list(Path::new(DIRECTORY)).unwrap().into_iter().find(|name| name.ends_with(".base")).unwrap();
    let stored = disk.bytes(Path::new(DIRECTORY).join(base));
    assert!(stored.len() > STORED_PAGE_BYTES && !String::from_utf8_lossy(&stored).contains("personal"));
}

fn rewrite(disk: Arc<dyn Disk>, model: &Model) -> Result<(), Fault> {
    let mut bench = open(disk, model)?;
    let reader = bench.store.snapshot();
    let rewrite = bench.store.rewrite();
    bench.settle()?;
    assert!(matches!(bench.store.rewrite_progress(rewrite)?, RewriteProgress::InUse(_)));
    drop(reader);
    assert_eq!(bench.store.rewrite_progress(rewrite)?, RewriteProgress::Done);
    Ok(())
}

#[test]
fn a_kill_at_any_moment_of_a_rotation_loses_nothing() {
    for was_encrypted in [false, true] {
        let keys = KeyFile::generate();
        let filled = SimDisk::new(0);
        let model = fill(if was_encrypted { keys.attach(filled.clone()) } else { Arc::new(filled.clone()) });
        keys.add_key();
        let new_key = KeyFile::with(&keys.read());
        new_key.drop_old_keys();
        for (loss, seed) in losses() {
            let is_interrupted_at = |at: &u64| {
                let disk = filled.fork();
                disk.reseed(seed);
                disk.set_loss(loss);
                disk.fail_at(*at);
                let is_interrupted = rewrite(keys.attach(disk.clone()), &model).is_err();
                disk.crash();
                if is_interrupted {
                    rewrite(keys.attach(disk.clone()), &model).unwrap();
                    disk.crash();
                }
                let names = disk.list(Path::new(DIRECTORY)).unwrap();
                assert!(names.iter().all(|name| !name.ends_with(".run")), "{loss:?}, change {at}: {names:?}");
                open(new_key.attach(disk.clone()), &model).unwrap().check_latest();
                assert!(open(Arc::new(disk), &model).is_err());
                is_interrupted
            };
            assert!((1..).take_while(is_interrupted_at).count() > 10);
        }
    }
}

#[test]
fn only_the_views_that_block_a_rewrite_are_ended() {
    let disk = Arc::new(SimDisk::new(1));
    let mut bench = open(disk.clone(), &fill(disk)).unwrap();
    let view = |bench: &Bench| bench.store.view(bench.model.revision).unwrap();
    let flush = |bench: &mut Bench| {
        bench.put(1, "newer");
        flush_only(bench);
    };
    let before = view(&bench);
    flush(&mut bench);
    let rewrite = bench.store.rewrite();
    // This view is opened after the rewrite has begun, but still reads the old files.
    let during = view(&bench);
    flush(&mut bench);
    bench.settle().unwrap();
    let after = view(&bench);
    flush(&mut bench);
    assert_eq!(bench.store.views_holding_up(rewrite), after.revision());
    assert_ne!(bench.store.rewrite_progress(rewrite).unwrap(), RewriteProgress::Done);

    bench.store.end_views_holding_up(rewrite);
    bench.settle().unwrap();
    assert_eq!(bench.store.rewrite_progress(rewrite).unwrap(), RewriteProgress::Done);
    assert!([before, during].iter().all(|ended| matches!(ended.get(&key(1)), Err(ViewError::TooOld { .. }))));
    assert_eq!(after.get(&key(1)).unwrap(), Some(value("newer")));
}

/// A store with an index in sled.
fn open_on_disk(store_dir: &StoreDirectory, disk: Arc<dyn Disk>, model: Model) -> Bench {
    let mut bench = Bench::open(disk, Options { merge_pairs: 256, ..store_dir.options.clone() }, model).unwrap();
    bench.clock.advance(Duration::from_secs(3));
    bench.settle().unwrap();
    bench
}

#[test]
fn an_index_with_plaintext_keys_is_replaced_by_an_encrypted_one() {
    let store_dir = StoreDirectory::new();
    let has_keys = || {
        let files = ["db", "values/0"].map(|name| fs::read(store_dir.index().join(name)).unwrap());
        files.map(|bytes| String::from_utf8_lossy(&bytes).contains("key 00"))
    };
    let mut plain = open_on_disk(&store_dir, Arc::new(RealDisk), Model::default());
    plain.write((0..100).map(|number| (key(number), Some(value("long ".repeat(number as usize))))));
    plain.flush().unwrap();
    let model = plain.close().unwrap();
    assert_eq!(has_keys(), [true; 2]);

    let mut bench = open_on_disk(&store_dir, KeyFile::generate().attach(RealDisk), model);
    let built = store_dir.index();
    bench.write([(key(1), None), (key(2), Some(value("merged")))]);
    bench.flush().unwrap();
    bench.check_latest();
    assert_eq!(store_dir.index(), built, "runs are merged into it");
    // Only the index can serve reads now.
    for file in store_dir.files() {
        fs::write(file, "").unwrap();
    }
    assert_eq!(bench.store.view(bench.model.revision).unwrap().get(&key(2)).unwrap(), Some(value("merged")));
    bench.close().unwrap();
    assert_eq!(has_keys(), [false; 2]);
}

#[test]
fn an_encrypted_index_that_a_compaction_has_overtaken_serves_no_deleted_key() {
    // So many that the Bloom filter lets some of the deleted ones pass.
    const KEYS: u32 = 3_000;
    let mut store_dir = StoreDirectory::new();
    store_dir.options.compact_bytes = 1;
    let mut bench = open_on_disk(&store_dir, KeyFile::generate().attach(RealDisk), Model::default());
    bench.write((0..KEYS).map(|number| (key(number), Some(value("first")))));
    bench.flush().unwrap();
    let write = |number: u32| (key(number), number.is_multiple_of(2).then(|| value("second, and so much longer")));
    bench.write((0..KEYS).map(write));
    flush_only(&mut bench);
    bench.run(COMPACTOR);
    assert_eq!(bench.store.status().runs, 0);
    bench.settle().unwrap();
    assert_eq!(bench.store.status().verified_percent, 100);
    let view = bench.store.view(bench.model.revision).unwrap();
    for (key, expected) in (0..KEYS).map(write) {
        assert_eq!(view.get(&key).unwrap(), expected);
    }
}
