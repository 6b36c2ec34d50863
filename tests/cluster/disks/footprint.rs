//! How much disk space a node takes while its data is overwritten, and how it behaves on a disk that is half full of
//! live data.
//!
//! All sizes are a fraction of those of a node with default settings and 1 GiB of data. `MESHSTORE_FOOTPRINT_DIVISOR`
//! sets the divisor: 8 by default, 1 for the full size.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use meshstore::{
    Client, Error,
    client::{Set, Value},
};
use meshstore_test_support::processes::{Cluster, Settings, until};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::full_disk::{cluster_on, status_where};
use crate::cluster::support::verify::settle;

const VALUE_BYTES: u64 = 64 << 10;
const WRITERS: usize = 8;

/// Where the values are kept.
#[derive(Clone, Copy, Debug)]
enum Table {
    /// In the data files and in the index.
    State,
    /// In the data files alone.
    Namespace,
}

fn scaled(mib: u64) -> u64 {
    mib / std::env::var("MESHSTORE_FOOTPRINT_DIVISOR").map_or(8, |divisor| divisor.parse().unwrap())
}

fn settings() -> Settings {
    let storage = format!("flush_mib = {}\nreserve_mib = {}\n", scaled(64), scaled(256));
    let raft = format!("keep_mib = {}\nsegment_mib = {}\n", scaled(128), scaled(64));
    Settings { storage: storage.leak(), raft: raft.leak() }
}

fn keys_of(mib: u64) -> u64 {
    (mib << 20) / VALUE_BYTES
}

/// Writes a value that cannot be compressed under each of these keys. Fails if a write is refused.
async fn write(client: &Client, table: Table, keys: impl Iterator<Item = u64>) {
    let mut rng = StdRng::seed_from_u64(1);
    let writes = keys.map(|number| {
        let mut value = vec![0_u8; VALUE_BYTES as usize];
        rng.fill(&mut value[..]);
        async move {
            let key = format!("key-{number}");
            match table {
                Table::State => client.state().put(&key, value).await.map(drop),
                Table::Namespace => {
                    client.kv("values").set(Set::new(&key, Value::Bytes(Bytes::from(value)))).await.map(drop)
                }
            }
        }
    });
    stream::iter(writes).buffer_unordered(WRITERS).for_each(async |written: Result<(), Error>| written.unwrap()).await;
}

/// Generates `keys * times` random key numbers below `keys`.
fn overwrites(keys: u64, times: u64) -> impl Iterator<Item = u64> {
    let mut rng = StdRng::seed_from_u64(2);
    (0..keys * times).map(move |_| rng.random_range(0..keys))
}

/// The disk usage of a file or directory, in bytes. Files that are removed meanwhile are not counted.
fn used_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => {
            // Lists the entries first, so that a file and its replacement are both counted only if they existed at the
            // same time.
            let paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
            paths.iter().map(|path| used_bytes(path)).sum()
        }
        Err(_) => fs::metadata(path).map_or(0, |file| file.blocks() * 512),
    }
}

/// The peak space that data files and index use under overwrites, as a multiple of the live data.
async fn peak(table: Table) -> f64 {
    let mut cluster = Cluster::with_default_segments(1, settings());
    cluster.start_all().await;
    let client = cluster.client();
    let storage = cluster.nodes[0].data.join("storage");
    let keys = keys_of(scaled(1_024));
    let peak = AtomicU64::new(0);
    let sample = async {
        loop {
            peak.fetch_max(used_bytes(&storage), Relaxed);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = write(&client, table, (0..keys).chain(overwrites(keys, 3))) => {}
        () = sample => {}
    }
    let factor = peak.into_inner() as f64 / (keys * VALUE_BYTES) as f64;
    println!("{table:?}: {} MiB of values took at most {factor:.2} times as much on disk", scaled(1_024));
    factor
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn state_takes_at_most_three_times_its_size() {
    assert!(peak(Table::State).await <= 3.0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_namespace_takes_at_most_1_6_times_its_size() {
    assert!(peak(Table::Namespace).await <= 1.6);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn half_of_a_disk_can_be_overwritten_without_a_refusal() {
    let Some((_mounts, cluster)) = cluster_on(scaled(2_048), 1, settings()).await else { return };
    let keys = keys_of(scaled(1_024));
    write(&cluster.client(), Table::State, (0..keys).chain(overwrites(keys, 3))).await;
    assert!(!cluster.nodes[0].log().contains("short of disk space"), "{}", cluster.nodes[0].log());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_follower_whose_disk_is_half_full_gets_a_snapshot_in_place_of_its_data() {
    let Some((_mounts, mut cluster)) = cluster_on(scaled(2_048), 3, settings()).await else { return };
    let keys = keys_of(scaled(1_024));
    write(&cluster.client(), Table::Namespace, 0..keys).await;
    settle(&cluster).await;
    let follower = cluster.follower().await;
    cluster.node(follower).terminate().await;
    write(&cluster.client(), Table::Namespace, 0..keys / 2).await;
    cluster.node(follower).start();
    let node = &cluster.nodes[follower as usize - 1];
    until("the snapshot", async || node.log().contains("restored the storage from a peer's snapshot").then_some(()))
        .await;
    settle(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_full_follower_does_not_fill_the_other_disks_with_log() {
    let Some((mounts, cluster)) = cluster_on(scaled(1_536), 3, settings()).await else { return };
    let follower = cluster.follower().await;
    let mount = &mounts[follower as usize - 1];
    mount.spend_reserve(&cluster.nodes[follower as usize - 1]);
    mount.leave(scaled(64));
    status_where(&cluster, follower, "a full disk", |status| status.disk.is_some_and(|disk| disk.full)).await;
    // Writes as much data as a whole disk holds.
    write(&cluster.client(), Table::Namespace, overwrites(keys_of(scaled(128)), 12)).await;
    mount.relieve();
    settle(&cluster).await;
}
