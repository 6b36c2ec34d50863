//! Counts what is read for a result.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use meshstore_api::error::Fault;
use meshstore_core::view::Source;

use super::*;

/// How many values were read, how often, and how many at most at once.
#[derive(Default)]
struct Work {
    values: AtomicUsize,
    reads: AtomicUsize,
    batch_size: AtomicUsize,
}

impl Work {
    fn add(&self, keys: impl Iterator<Item = Bytes>) {
        let values = keys.filter(|key| key.first() == Some(&keyspace::VALUES)).count();
        self.values.fetch_add(values, Relaxed);
        self.reads.fetch_add(usize::from(values > 0), Relaxed);
        self.batch_size.fetch_max(values, Relaxed);
    }
}

struct Watched(View, Arc<Work>);

impl Source for Watched {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.1.add(std::iter::once(Bytes::copy_from_slice(key)));
        Source::get(&self.0, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let pairs = Source::range(&self.0, start, end, limit)?;
        self.1.add(pairs.iter().map(|(key, _)| key.clone()));
        Ok(pairs)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.0.fault(fault)
    }
}

fn watched(kv: &Kv) -> (View, Arc<Work>) {
    let work = Arc::new(Work::default());
    (View::new(9, Box::new(Watched(kv.0.view(9), Arc::clone(&work)))), work)
}

fn set_all(kv: &mut Kv, values: impl Iterator<Item = (String, String)>) {
    let all: Vec<Set> = values.map(|(key, json)| Set::new(key, Value::Json(json))).collect();
    for sets in all.chunks(1_000) {
        kv.0.put(write::set(&kv.0.view(9), "me", NAMESPACE, sets.to_vec(), false).unwrap().write.unwrap());
    }
}

#[test]
fn a_count_by_an_index_reads_no_values_however_many_match() {
    let mut kv = Kv::default();
    kv.set("list", Value::Json("{\"m\":1,\"n\":[7]}".into()));
    kv.create_index("m,-n", vec![SortField::ascending("m"), SortField::descending("n")]);
    kv.build();
    let count = 3 * limits::INDEX_PROBE;
    set_all(&mut kv, (0..count).map(|n| (format!("k{n:05}"), format!("{{\"m\":{},\"n\":{n}}}", n % 2))));
    kv.set("long", Value::Json(format!("{{\"m\":1,\"n\":\"{}\"}}", "x".repeat(order::INDEXED_LENGTH))));
    for (filter, expected, read) in [
        (r#"{"field":"m","operator":"gte","value":0}"#, count + 2, 0),
        (r#"{"field":"m","operator":"eq","value":0}"#, count / 2, 0),
        (r#"[{"field":"m","operator":"in","value":[0,1]},{"field":"n","operator":"lt","value":1000}]"#, 1_000, 0),
        (r#"[{"field":"m","operator":"lt","value":0.5},{"not":{"field":"n","operator":"gt","value":9}}]"#, 5, 0),
        // Only the record tells what is in a list, and how a long text ends.
        (r#"[{"field":"m","operator":"eq","value":1},{"field":"n","operator":"contains","value":7}]"#, 1, 2),
        (r#"[{"field":"m","operator":"eq","value":1},{"field":"n","operator":"endsWith","value":"x"}]"#, 1, 2),
    ] {
        let (view, work) = watched(&kv);
        let filter = Filter::parse(filter).unwrap();
        assert_eq!(super::count(&view, NAMESPACE, &filter, "").unwrap(), expected as u64, "{filter:?}");
        assert_eq!(work.values.load(Relaxed), read, "{filter:?}");
    }
}

#[test]
fn read_batches_are_large_for_small_values_and_small_for_large_ones() {
    let sorted = |kv: &Kv| {
        let (view, work) = watched(kv);
        let query = Query { sort: vec![SortField::ascending("n")], limit: Some(10), ..Query::default() };
        assert_eq!(search(NAMESPACE, &query, "").unwrap().read(&view).unwrap().entries.len(), 10);
        (work.reads.load(Relaxed), work.batch_size.load(Relaxed))
    };
    let mut small = Kv::default();
    set_all(&mut small, (0..5_000).map(|n| (format!("k{n:04}"), format!("{{\"n\":{n}}}"))));
    let (reads, batch_size) = sorted(&small);
    assert!(reads < 60 && batch_size == 128, "{reads} {batch_size}");
    let mut large = Kv::default();
    let text = "x".repeat(100_000);
    for n in 0..100 {
        large.set(&format!("k{n:02}"), Value::Json(format!("{{\"n\":{n},\"text\":\"{text}\"}}")));
    }
    assert_eq!(sorted(&large).1, 32);

    // A page that needs few values does not read many.
    let (view, work) = watched(&small);
    let query = Query { limit: Some(100), ..Query::default() };
    assert_eq!(search(NAMESPACE, &query, "").unwrap().read(&view).unwrap().entries.len(), 100);
    assert!(work.values.load(Relaxed) <= 128);
}
