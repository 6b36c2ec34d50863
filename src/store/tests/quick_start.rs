//! A large store serves from its files at once, and verifies them and its index meanwhile.

use std::{fs, ops::Range, path::PathBuf, sync::Arc};

use bytes::Bytes;
use meshstore_platform::disk::RealDisk;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    harness::{Bench, COMPACTOR, MERGER, Model, key, key_of, latest, value},
    index::{StoreDirectory, damage, flush_only, kill},
    snapshot::{bytes_of, receive},
};

/// Writes values that cannot be compressed, and deletes every seventh key.
fn write(bench: &mut Bench, keys: Range<u32>) {
    let mut rng = StdRng::seed_from_u64(bench.model.revision);
    let mut value = || Bytes::copy_from_slice(&rng.random::<[u8; 200]>());
    let first = keys.start;
    bench.write(keys.map(|number| (key(number), ((number - first) % 7 != 3).then(&mut value))));
}

/// A store that was killed with three large runs and a small one. Its index lacks the last two.
fn killed() -> (StoreDirectory, Model) {
    let mut store_dir = StoreDirectory::new();
    (store_dir.options.flush_bytes, store_dir.options.merge_pairs) = (1 << 20, 256);
    let mut bench = store_dir.open(Model::default());
    for keys in [0..6_000, 2_000..3_000] {
        write(&mut bench, keys);
        bench.flush().unwrap();
    }
    for keys in [2_500..3_500, 10..20] {
        write(&mut bench, keys);
        flush_only(&mut bench);
    }
    (store_dir, kill(bench))
}

fn verified(bench: &Bench) -> u8 {
    bench.store.status().verified_percent
}

fn map(store_dir: &StoreDirectory) -> PathBuf {
    store_dir.files()[0].with_extension("map")
}

/// Lets the verification end, and checks the content.
fn finish(bench: &mut Bench) {
    bench.settle().unwrap();
    assert_eq!(verified(bench), 100);
    bench.check_latest();
}

#[test]
fn every_step_of_the_verification_shows_the_same_data() {
    let (store_dir, model) = killed();
    let index = store_dir.index();
    let mut bench = store_dir.open(model);
    let mut percents = Vec::new();
    let all: Vec<_> = bench.model.at(bench.model.revision).into_iter().collect();
    let view = bench.store.view(bench.model.revision).unwrap();
    while verified(&bench) < 100 {
        percents.push(verified(&bench));
        bench.check_latest();
        assert_eq!(view.get(&key(2_003)).unwrap(), None);
        let start = &all[1_500].0;
        let end = Some(&all[3_000].0[..]);
        assert!(view.range(start, end, usize::MAX).unwrap() == all[1_500..3_000]);
        assert!(view.range_back(start, end, usize::MAX).unwrap().iter().rev().eq(&all[1_500..3_000]));
        bench.step(COMPACTOR).unwrap();
        for _ in 0..5 {
            bench.step(MERGER).unwrap();
        }
    }
    assert!(percents[0] == 0 && percents.is_sorted() && percents.last() > Some(&50), "{percents:?}");
    finish(&mut bench);
    assert_eq!(store_dir.index(), index);
}

#[test]
fn continuous_writes_are_not_lost_and_do_not_block_the_index() {
    let (store_dir, model) = killed();
    let index = store_dir.index();
    let mut bench = store_dir.open(model);
    let old = latest(&bench.store);
    let view = bench.store.view(bench.model.revision).unwrap();
    for round in 0..60 {
        write(&mut bench, round * 100..round * 100 + 100);
        flush_only(&mut bench);
        for worker in [MERGER, COMPACTOR] {
            bench.step(worker).unwrap();
        }
    }
    assert!(view.range(b"", None, usize::MAX).unwrap().into_iter().eq(old));
    assert_eq!(verified(&bench), 100);
    finish(&mut bench);
    assert_eq!(store_dir.index(), index);
}

#[test]
fn a_view_keeps_a_scope_that_is_dropped_meanwhile() {
    let (store_dir, model) = killed();
    let mut bench = store_dir.open(model);
    let key = key_of(2, 1);
    bench.write([(key.clone(), Some(value("kept")))]);
    flush_only(&mut bench);
    let view = bench.store.view(bench.model.revision).unwrap();
    bench.drop_scope(*key.first_chunk().unwrap());
    flush_only(&mut bench);
    bench.settle().unwrap();
    assert_eq!((verified(&bench), view.get(&key).unwrap()), (100, Some(value("kept"))));
    drop(view);
    // The pairs of the dropped scope are removed by the next compaction of the base.
    bench.store.set_short_of_space(true);
    bench.settle().unwrap();
    bench.check_latest();
}

#[test]
fn a_stop_at_any_step_leaves_an_index_that_is_used() {
    let (store_dir, mut model) = killed();
    let index = store_dir.index();
    for steps in 0..20 {
        let mut bench = store_dir.open(model);
        write(&mut bench, steps * 50..steps * 50 + 80);
        flush_only(&mut bench);
        for _ in 0..steps {
            bench.step(MERGER).unwrap();
        }
        bench.check_latest();
        model = if steps % 2 == 0 { kill(bench) } else { bench.close().unwrap() };
    }
    finish(&mut store_dir.open(model));
    assert_eq!(store_dir.index(), index);
}

#[test]
fn keys_that_the_index_has_lost_stay_readable() {
    let losses: [fn(&StoreDirectory); 3] = [
        |store_dir| store_dir.tamper(|pairs| drop(pairs.remove(key(5_000)).unwrap().unwrap())),
        |store_dir| fs::write(store_dir.index().join("db"), vec![0xA5; 1 << 20]).unwrap(),
        |store_dir| fs::remove_dir_all(store_dir.index()).unwrap(),
    ];
    for lose in losses {
        let (store_dir, model) = killed();
        lose(&store_dir);
        let mut bench = store_dir.open(model);
        assert_eq!(verified(&bench), 0);
        for _ in 0..30 {
            assert!(bench.store.get_latest(&key(5_000)).unwrap().is_some());
            bench.step(MERGER).unwrap();
        }
        finish(&mut bench);
        store_dir.check_index(&bench.close().unwrap());
    }
}

#[test]
fn damage_that_is_found_later_fails_the_next_start() {
    for by_reader in [false, true] {
        let (store_dir, model) = killed();
        let path = &store_dir.files()[0];
        damage(path);
        let mut bench = store_dir.open(model);
        let found = if by_reader { bench.store.range_latest(b"", None, usize::MAX).map(drop) } else { bench.settle() };
        let fault = found.unwrap_err();
        let named = format!("{} is damaged at offset", path.display());
        assert!(fault.asks_for_rebuild() && fault.to_string().starts_with(&named), "{fault}");
        let fault = Bench::open(Arc::new(RealDisk), store_dir.options.clone(), kill(bench)).err().unwrap();
        assert!(fault.is_damage() && !fault.asks_for_rebuild() && fault.to_string().starts_with(&named), "{fault}");
    }
}

#[test]
fn a_missing_damaged_or_foreign_map_is_rebuilt() {
    let tamperings: [fn(&StoreDirectory); 3] = [
        |store_dir| fs::remove_file(map(store_dir)).unwrap(),
        |store_dir| drop(damage(&map(store_dir))),
        |store_dir| assert!(fs::copy(store_dir.files()[1].with_extension("map"), map(store_dir)).is_ok()),
    ];
    for tamper in tamperings {
        let (store_dir, model) = killed();
        let intact = fs::read(map(&store_dir)).unwrap();
        tamper(&store_dir);
        let mut bench = store_dir.open(model);
        assert_eq!(verified(&bench), 99, "the files were verified first");
        assert!(fs::read(map(&store_dir)).unwrap() == intact);
        finish(&mut bench);
    }
}

#[test]
fn a_snapshot_ends_the_verification_and_leaves_nothing_behind() {
    let (mut store_dir, model) = killed();
    store_dir.options.compact_runs = 2;
    let index = store_dir.index();
    let mut bench = store_dir.open(model);
    bench.step(MERGER).unwrap();
    let received = receive(&bench.store, &bytes_of(&bench.store.snapshot().unwrap())).unwrap();
    drop(bench.store.install(bench.store.build(received).unwrap()));
    finish(&mut bench);
    assert_ne!(store_dir.index(), index);
    assert!(map(&store_dir).exists());
    assert_eq!(
        fs::read_dir(&store_dir.options.directory).unwrap().count(),
        7,
        "manifest, index, three parts, two maps"
    );
    for _ in 0..3 {
        write(&mut bench, 0..10);
        bench.flush().unwrap();
    }
    assert_eq!(bench.store.status().runs, 1, "files are joined again");
}
