//! Compares the memtable with a map, with enough keys and versions to fill many leaves, chunks and blocks.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use meshstore_api::model::keyspace;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::Memtable;

/// The versions of each key, by revision.
type Model = BTreeMap<Bytes, BTreeMap<u64, Option<Bytes>>>;

/// A hot key, the tail of a queue, a descending key, or a few bytes after a prefix of any length. Half are not hashed.
fn random_key(random: &mut StdRng, revision: u64) -> Bytes {
    let mut key = vec![*[keyspace::ENTRIES, keyspace::STATE].choose(random).unwrap(), random.random_range(0..3)];
    match random.random_range(0..5) {
        0 => key.truncate(random.random_range(0..=2)),
        1 => key.extend(revision.to_be_bytes()),
        2 => key.extend((!revision).to_be_bytes()),
        _ => {
            key.resize(2 + 5 * random.random_range(0..3), b'k');
            key.extend((0..random.random_range(0..9)).map(|_| *[0, 1, 0xFF].choose(random).unwrap()));
        }
    }
    key.into()
}

fn assert_same_range(table: &Memtable, model: &Model, start: &Bytes, end: Option<&[u8]>, revision: u64) {
    let mut expected = Vec::new();
    for (key, versions) in model.range(start.clone()..).take_while(|(key, _)| end.is_none_or(|end| key[..] < *end)) {
        let value = versions.range(..=revision).next_back().map(|(_, value)| value.clone());
        assert_eq!(table.get(key, revision), value, "{key:?} at {revision}");
        expected.extend(value.map(|value| (key.clone(), value)));
    }
    assert!(table.scan(Bound::Included(start), end, revision).eq(expected.iter().cloned()), "{start:?}..{end:?}");
    assert!(table.scan_back(start, end, revision).eq(expected.into_iter().rev()), "{start:?}..{end:?}, backwards");
}

#[test]
fn reads_of_every_retained_revision_agree_with_a_map() {
    for seed in 0..4 {
        let random = &mut StdRng::seed_from_u64(seed);
        let table = Memtable::default();
        let mut model = Model::new();
        let mut oldest = 0;
        for revision in 1..=10_000_u64 {
            for write in 0..3 {
                let key = random_key(random, revision);
                let value = random.random_bool(0.8).then(|| format!("{revision}.{write}").into());
                table.insert(revision, key.clone(), value.clone());
                model.entry(key).or_default().insert(revision, value);
            }
            if revision % 1_500 == 0 {
                oldest = random.random_range(oldest..revision + 500).min(revision);
                table.retire(oldest);
            }
            if revision % 100 == 0 {
                let read_at = random.random_range(oldest..=revision);
                let start = random_key(random, read_at);
                let end = random.random_bool(0.8).then(|| random_key(random, read_at));
                assert_same_range(&table, &model, &start, end.as_deref(), read_at);
            }
        }
        assert_same_range(&table, &model, &Bytes::new(), None, oldest);
        assert_eq!(table.keys(), model.len());
    }
}

#[test]
fn keys_with_equal_hashes_stay_distinct() {
    // Among this many keys, about ten pairs have the same 32-bit hash.
    const KEYS: usize = 300_000;
    let table = Memtable::default();
    (0..KEYS).for_each(|number| table.insert(1, format!("key {number}").into(), None));
    assert_eq!(table.keys(), KEYS);
}
