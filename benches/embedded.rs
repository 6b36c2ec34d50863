//! Speed of single calls of the storage contract on the stores that need no cluster: 1,000 values of 256 bytes, one caller.

#![allow(clippy::unwrap_used, missing_docs, reason = "a benchmark")]

use std::time::Duration;

use criterion::{Bencher, Criterion, criterion_group, criterion_main};
use meshstore::{
    Sqlite, Storage,
    backends::{Embedded, Memory},
    contract::{SetEntry, Value},
};
use tokio::{runtime::Runtime, time::Instant};

const NAMESPACE: &str = "bench";
const VALUES: usize = 1_000;

/// Times `call` on one key after the other. The runtime is entered once for all iterations.
fn time_calls<T>(bencher: &mut Bencher<'_>, runtime: &Runtime, keys: &[String], call: impl AsyncFn(&str) -> T) {
    bencher.iter_custom(|iterations| {
        runtime.block_on(async {
            let start = Instant::now();
            for (_, key) in (0..iterations).zip(keys.iter().cycle()) {
                std::hint::black_box(call(key).await);
            }
            start.elapsed()
        })
    });
}

fn calls(criterion: &mut Criterion, runtime: &Runtime, name: &str, storage: &dyn Storage) {
    let keys: Vec<String> = (0..VALUES).map(|number| format!("key {number:04}")).collect();
    let value = Value::json(&"x".repeat(254)).unwrap();
    let entries = keys.iter().map(|key| SetEntry::new(key, value.clone())).collect();
    runtime.block_on(storage.set_many(entries, NAMESPACE.into())).unwrap();

    let mut group = criterion.benchmark_group(name);
    group.sample_size(20).nresamples(10_000);
    group.warm_up_time(Duration::from_millis(500)).measurement_time(Duration::from_millis(1_500));
    group.bench_function("get", |bencher| {
        time_calls(bencher, runtime, &keys, async |key| storage.get(key, NAMESPACE.into()).await.unwrap());
    });
    group.bench_function("list of 100", |bencher| {
        time_calls(bencher, runtime, &keys, async |_| storage.list(NAMESPACE.into()).await.unwrap());
    });
    // Runs last, so that the reads do not depend on how many versions it has written.
    group.bench_function("set", |bencher| {
        let set = async |key: &str| storage.set(key, value.clone(), NAMESPACE.into()).await.unwrap();
        time_calls(bencher, runtime, &keys, set);
    });
}

fn stores(criterion: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    calls(criterion, &runtime, "memory", &Memory::new().unwrap());
    calls(criterion, &runtime, "sqlite", &Sqlite::open(&directory.path().join("store.db")).unwrap());
    let node = runtime.block_on(Embedded::open(&directory.path().join("node"))).unwrap();
    calls(criterion, &runtime, "embedded", &node);
    runtime.block_on(node.close()).unwrap();
}

criterion_group!(benches, stores);
criterion_main!(benches);
