//! Measures the latency of point requests while one caller runs many expensive counts. It prints the results, and
//! asserts no thresholds.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use meshstore_check::report::quantile;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::cluster::{Cluster, LIMIT, Settings, fresh};

const DOCUMENTS: u64 = 30_000;
const COUNTS: usize = 64;
/// Length of each measurement, without and with counts.
const LENGTH: Duration = Duration::from_secs(15);
const CALL_PAUSE: Duration = Duration::from_millis(5);

pub async fn measure(nodes: u64, out: &Path) {
    let settings = Settings { storage: "", raft: "", ..Settings::plain(nodes) };
    let cluster = Cluster::start(&settings, &fresh(out.join("greedy"))).await;
    let client = cluster.client(LIMIT);
    let documents = client.broker("shop").collection("orders");
    documents.declare(Default::default()).await.unwrap();
    for first in (0..DOCUMENTS).step_by(1_000) {
        documents.insert_many((first..first + 1_000).map(|number| json!({ "number": number }))).await.unwrap();
    }
    client.state().put("key", "value").await.unwrap();
    println!("{}", calls(&cluster, "nobody counts").await);

    // No document matches, so each one is compared with all conditions.
    let any: Vec<Value> = (0..254).map(|number| json!({ "number": -1 - number })).collect();
    let filter = json!({ "$or": any });
    let counted = Arc::new(AtomicU64::new(0));
    let mut counts = JoinSet::new();
    for _ in 0..COUNTS {
        let client = cluster.client(LIMIT);
        let filter = filter.clone();
        let counted = Arc::clone(&counted);
        counts.spawn(async move {
            let documents = client.broker("shop").collection("orders");
            loop {
                match documents.count(&filter).await {
                    Ok(count) => assert_eq!(count, 0),
                    Err(error) => eprintln!("{error}"),
                }
                counted.fetch_add(1, Relaxed);
            }
        });
    }
    println!("{}", calls(&cluster, &format!("{COUNTS} counts of {DOCUMENTS} documents are under way")).await);
    println!("{} counts ended meanwhile", counted.load(Relaxed));
    counts.shutdown().await;
}

/// Measures the latency of gets, puts, reads of a document by id, and `/readyz`.
async fn calls(cluster: &Cluster, when: &str) -> String {
    let client = cluster.client(LIMIT);
    let node = &cluster.nodes[0];
    let documents = client.broker("shop").collection("orders");
    let mut gets = vec![];
    let mut puts = vec![];
    let mut finds = vec![];
    let mut healths = vec![];
    let end = Instant::now() + LENGTH;
    let timed = |times: &mut Vec<u64>, started: Instant| times.push(started.elapsed().as_nanos() as u64);
    while Instant::now() < end {
        let started = Instant::now();
        client.state().get("key").await.unwrap();
        timed(&mut gets, started);
        let started = Instant::now();
        client.state().put("key", "value").await.unwrap();
        timed(&mut puts, started);
        let started = Instant::now();
        documents.get("none").await.unwrap_err();
        timed(&mut finds, started);
        let started = Instant::now();
        assert!(node.is_ready().await, "{when}: not ready");
        timed(&mut healths, started);
        tokio::time::sleep(CALL_PAUSE).await;
    }
    let line = |description: &str, mut times: Vec<u64>| {
        times.sort_unstable();
        let ms = |part| quantile(&times, part).unwrap_or_default() as f64 / 1e6;
        format!("{description} {:.1}/{:.1}/{:.1} ms ({})", ms(0.5), ms(0.99), ms(1.0), times.len())
    };
    format!(
        "{when} (median/p99/longest): {}, {}, {}, {}",
        line("get", gets),
        line("put", puts),
        line("document by id", finds),
        line("/readyz", healths)
    )
}
