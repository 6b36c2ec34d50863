//! A node with default settings stays within 256 MiB. What counts is its anonymous memory: the kernel reclaims the page
//! cache and the pages of the binary before it kills a container.

use std::{
    fs,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::join_all, stream};
use meshstore::{
    Client,
    client::{Set, Value, mailbox::Mail},
    testing,
};
use meshstore_api::limits;
use meshstore_etcd::wire::{self, DeleteRangeRequest, PutRequest, TxnRequest, WatchCreateRequest, path};
use meshstore_test_support::{
    lasting::gauge,
    processes::{Cluster, Node, Settings, binary, http_get, until},
    skip,
};
use prost::Message;
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};
use tonic::{Request, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

const LIMIT_MIB: u64 = 256;
const SETTINGS: Settings = Settings { storage: "", raft: "[limits]\nnode_memory_mib = 256\n" };

/// The peak anonymous memory of a node's process, in MiB. It is sampled until the process exits.
struct Peak(Arc<AtomicU64>);

impl Peak {
    fn of(node: &Node) -> Self {
        let peak = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&peak);
        let process = node.process_id();
        thread::spawn(move || {
            while let Some(mib) = anonymous_mib(process) {
                seen.fetch_max(mib, Relaxed);
                thread::sleep(Duration::from_millis(5));
            }
        });
        Self(peak)
    }

    /// Checks and prints the peak since the last call.
    fn check(&self, during: &str) {
        let peak = self.0.swap(0, Relaxed);
        println!("{during}: at most {peak} MiB");
        assert!((1..=LIMIT_MIB).contains(&peak), "the node had {peak} MiB during {during}");
    }
}

fn anonymous_mib(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(kib.trim().trim_end_matches(" kB").parse::<u64>().ok()? >> 10)
}

fn can_measure() -> bool {
    let can = anonymous_mib(std::process::id()).is_some();
    if !can {
        skip("the memory of a process can be measured only on Linux");
    }
    can
}

/// Bytes that do not compress.
fn value(seed: u64, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    StdRng::seed_from_u64(seed).fill_bytes(&mut value);
    value
}

async fn grpc(endpoint: &str) -> Grpc<Channel> {
    let channel = Channel::from_shared(format!("http://{endpoint}")).unwrap().connect_lazy();
    let mut grpc = Grpc::new(channel).max_decoding_message_size(usize::MAX);
    grpc.ready().await.unwrap();
    grpc
}

async fn call<A: Message + Default + 'static>(
    endpoint: &str,
    path: &str,
    message: impl Message + 'static,
) -> Result<A, Status> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_secs(300));
    Ok(grpc(endpoint).await.unary(request, path.parse().unwrap(), ProstCodec::default()).await?.into_inner())
}

/// Writes the keys `k0`, `k1` and so on through etcd's API.
async fn fill(endpoint: &str, keys: u64, value_bytes: usize) {
    fill_lease(endpoint, 0, keys, value_bytes).await;
}

async fn fill_lease(endpoint: &str, lease: i64, keys: u64, value_bytes: usize) {
    for first in (0..keys).step_by(100) {
        let put = |n| PutRequest {
            key: format!("k{n}").into(),
            value: value(n, value_bytes).into(),
            lease,
            ..Default::default()
        };
        let puts = (first..first + 100).map(|n| put(n).into()).collect();
        call::<wire::TxnResponse>(endpoint, path::TXN, TxnRequest::always(puts)).await.unwrap();
    }
}

async fn delete_keys_before(endpoint: &str, end: &'static str) -> Result<wire::DeleteRangeResponse, Status> {
    call(endpoint, path::DELETE_RANGE, DeleteRangeRequest { key: "k".into(), range_end: end.into(), prev_kv: false })
        .await
}

/// How many events a watch of all keys gets in its first message.
async fn first_events(node: &Node, start_revision: i64, prev_kv: bool) -> usize {
    let everything = || vec![0].into();
    let create = WatchCreateRequest {
        key: everything(),
        range_end: everything(),
        start_revision,
        prev_kv,
        ..Default::default()
    };
    let request = wire::WatchRequest { request_union: Some(wire::watch_request::RequestUnion::CreateRequest(create)) };
    let codec = ProstCodec::<_, wire::WatchResponse>::default();
    let requests = Request::new(stream::iter([request]));
    let mut messages = grpc(&node.client).await.streaming(requests, path::WATCH.parse().unwrap(), codec).await.unwrap();
    assert!(messages.get_mut().next().await.unwrap().unwrap().created);
    messages.get_mut().next().await.unwrap().unwrap().events.len()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_large_deletion_is_applied_replayed_and_watched_within_the_limit() {
    const KEYS: u64 = 15_000;
    if !can_measure() {
        return;
    }
    let mut cluster = Cluster::start(1, SETTINGS).await;
    let node = cluster.node(1);
    let peak = Peak::of(node);
    fill(&node.client, KEYS, 10_000).await;
    peak.check("the writes");
    let deleted = delete_keys_before(&node.client, "l").await.unwrap();
    // Kills the node before the deletion is flushed, so that the next start replays it.
    node.kill();
    assert_eq!(deleted.deleted, KEYS.cast_signed());
    peak.check("the deletion");

    node.start();
    let peak = Peak::of(node);
    node.ready().await;
    peak.check("the replay");
    let revision = deleted.header.unwrap().revision;
    for source in ["recent changes", "history"] {
        let counts = join_all((0..8).map(|number| first_events(node, revision, number < 3))).await;
        assert_eq!(counts, [KEYS as usize; 8]);
        peak.check(&format!("watches from the {source}"));
        let put = PutRequest { key: "z".into(), ..Default::default() };
        call::<wire::PutResponse>(&node.client, path::PUT, put).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_deletion_that_fits_neither_disk_nor_memory_is_refused() {
    let cluster = testing::Cluster::start_binary(binary(), ["--nodes", "1", "--set", "limits.node_memory_mib=256"]);
    let endpoint = &cluster.endpoints()[0];
    fill(endpoint, 4_000, 10_000).await;
    cluster.fill_disk(1);
    let client = cluster.client();
    until("the alarm", async || client.cluster().status(false).await.ok()?.disk.filter(|disk| disk.short)).await;
    let refusal = delete_keys_before(endpoint, "l").await.unwrap_err();
    assert!(refusal.message().ends_with("so nothing was deleted; delete smaller ranges"), "{refusal}");
    assert_eq!(delete_keys_before(endpoint, "k3").await.unwrap().deleted, 2_223);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_leader_stays_while_it_applies_a_large_deletion() {
    // A flush becomes due during the deletion, and waits for the apply lock.
    let cluster = testing::Cluster::start_binary(binary(), ["--set", "storage.flush_after_s=1"]);
    let endpoint = &cluster.endpoints()[cluster.leader() as usize - 1];
    // Followers that applied the deletion at the same time might be too busy to stand for election.
    cluster.lag("followers", Duration::from_secs(60));
    fill(endpoint, 20_000, 500).await;
    let client = cluster.client().with_deadline(Duration::from_secs(60)).pin(endpoint).unwrap();
    let term = client.cluster().status(false).await.unwrap().term;
    assert_eq!(delete_keys_before(endpoint, "l").await.unwrap().deleted, 20_000);
    client.state().put("after", "").await.unwrap();
    assert_eq!(client.cluster().status(false).await.unwrap().term, term);
}

/// Attaches as many keys to a lease as it may have, and waits until they have expired.
async fn expire_the_largest_lease(endpoint: &str, value_bytes: usize) {
    let grant = wire::LeaseGrantRequest { ttl: 10, id: 0 };
    let id = call::<wire::LeaseGrantResponse>(endpoint, path::GRANT, grant).await.unwrap().id;
    let keep_alive = async {
        loop {
            let request = wire::LeaseKeepAliveRequest { id };
            call::<wire::LeaseKeepAliveResponse>(endpoint, path::KEEP_ALIVE, request).await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = fill_lease(endpoint, id, limits::ETCD_LEASE_KEYS as u64, value_bytes) => {}
        () = keep_alive => {}
    }
    until("the lease to expire", async || {
        let get = wire::RangeRequest { key: "k0".into(), ..Default::default() };
        call::<wire::RangeResponse>(endpoint, path::RANGE, get).await.ok().filter(|found| found.count == 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn the_largest_lease_expires_within_the_limit() {
    if !can_measure() {
        return;
    }
    let mut cluster = Cluster::start(1, SETTINGS).await;
    let node = cluster.node(1);
    let peak = Peak::of(node);
    expire_the_largest_lease(&node.client, 2_000).await;
    peak.check("the expiry");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn more_large_writes_than_the_node_can_take_are_refused_within_the_limit() {
    if !can_measure() {
        return;
    }
    let mut cluster = Cluster::start(1, SETTINGS).await;
    let clients = [(); 4].map(|()| cluster.client().with_deadline(Duration::from_secs(5)));
    let peak = Peak::of(cluster.node(1));
    let value = Bytes::from(value(0, 500_000));
    let put = async |key: usize| clients[key % clients.len()].state().put(&key.to_string(), value.clone()).await;
    let outcomes: Vec<_> = stream::iter(0..1_000).map(put).buffer_unordered(256).collect().await;
    assert!(outcomes.iter().any(Result::is_ok), "{:?}", outcomes[0]);
    peak.check("the overload");
}

const VALUE_BYTES: usize = 4_000;
const BATCH: u64 = 64;
const WRITERS: usize = 16;

/// Writes a batch of records to a namespace, or every fourth to the state, which is also kept in sled.
async fn write(client: &Client, batch: u64, seed: u64) {
    let numbers = batch * BATCH..(batch + 1) * BATCH;
    if batch % 4 == 3 {
        client.state().put(&batch.to_string(), value(seed, BATCH as usize * VALUE_BYTES)).await.unwrap();
        return;
    }
    let set = |n: u64| Set::new(format!("{n:09}"), Value::Bytes(value(seed ^ n, VALUE_BYTES).into()));
    client.kv("data").set_many(numbers.map(set).collect()).await.unwrap();
}

async fn read(client: &Client, batch: u64) {
    if batch % 4 == 3 {
        assert_eq!(client.state().get(&batch.to_string()).await.unwrap().value.len(), BATCH as usize * VALUE_BYTES);
        return;
    }
    let keys = (batch * BATCH..(batch + 1) * BATCH).map(|n| format!("{n:09}")).collect();
    assert_eq!(client.kv("data").get_many(keys).await.unwrap().0.len(), BATCH as usize);
}

/// `MESHSTORE_DATA_MIB` sets the amount of data.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn much_more_data_than_memory_is_written_overwritten_and_read() {
    if !can_measure() {
        return;
    }
    let data_mib: u64 = std::env::var("MESHSTORE_DATA_MIB").map_or(512, |mib| mib.parse().unwrap());
    let batches = (data_mib << 20) / (BATCH * VALUE_BYTES as u64);
    let mut cluster = Cluster::start(1, SETTINGS).await;
    let client = &cluster.client().with_deadline(Duration::from_secs(120));
    let node = cluster.node(1);
    assert!(node.log().contains("limit_mib=256 source=node_memory_mib cache_mib=16"), "{}", node.log());
    let peak = Peak::of(node);
    stream::iter(0..batches).for_each_concurrent(WRITERS, |batch| write(client, batch, batch)).await;
    peak.check("the writes");

    let mut random = StdRng::seed_from_u64(1);
    let load = (0..batches).map(|step| (step, random.random_range(0..batches)));
    let run = |(step, batch): (u64, u64)| async move {
        if step % 2 == 0 { write(client, batch, step << 32).await } else { read(client, batch).await }
    };
    stream::iter(load).for_each_concurrent(2 * WRITERS, run).await;
    peak.check("the overwrites and reads");

    node.kill();
    node.start();
    let peak = Peak::of(node);
    node.ready().await;
    until("the next write", async || client.state().put("after", "").await.ok()).await;
    stream::iter((0..batches).step_by(7)).for_each_concurrent(WRITERS, |batch| read(client, batch)).await;
    peak.check("a restart");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_hundred_thousand_mailboxes_are_filled_listed_and_metered() {
    const MAILBOXES: usize = 100_000;
    if !can_measure() {
        return;
    }
    let mut cluster = Cluster::start(1, SETTINGS).await;
    let mailboxes = cluster.client().with_deadline(Duration::from_secs(120)).mailboxes();
    let node = cluster.node(1);
    let peak = Peak::of(node);
    for first in (0..MAILBOXES).step_by(limits::MAILBOX_BATCH) {
        let to = |number| Mail::new("shop", format!("site-{number}"), "order");
        let mail = (first..first + limits::MAILBOX_BATCH).map(to);
        // Half of the mailboxes keep their message, and the others record its discard.
        let ttl = Duration::from_secs(if first < MAILBOXES / 2 { 1 } else { 3_600 });
        mailboxes.commit_mail(mail.map(|mail| mail.with_ttl(ttl)).collect::<Vec<_>>()).await.unwrap();
    }
    until("the discards", async || {
        (mailboxes.totals().await.ok()??.discarded.expired == MAILBOXES as u64 / 2).then_some(())
    })
    .await;
    assert_eq!(mailboxes.list_all("").await.unwrap().len(), MAILBOXES);
    // A scrape reads every mailbox, so it gets as much time as Prometheus gives it.
    let scrape = Command::new("curl").args(["--max-time", "10", &format!("http://{}/metrics", node.http)]).output();
    let metrics = String::from_utf8(scrape.unwrap().stdout).unwrap();
    assert_eq!(metrics.matches("meshstore_queue_depth{").count(), limits::METERED_MAILBOXES);
    peak.check("100,000 mailboxes");
}

/// Where the kernel uses them for everything, huge pages double the memory of a node.
#[tokio::test]
async fn a_node_turns_transparent_huge_pages_off() {
    if !can_measure() {
        return;
    }
    let mut cluster = Cluster::start(1, SETTINGS).await;
    let status = fs::read_to_string(format!("/proc/{}/status", cluster.node(1).process_id())).unwrap();
    assert_eq!(status.lines().find_map(|line| line.strip_prefix("THP_enabled:")).map(str::trim), Some("0"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_follower_whose_apply_lags_leaves_the_backlog_on_its_disk() {
    // A timed flush would end openraft's reading ahead.
    let settings = ["--set", "limits.node_memory_mib=256", "--set", "storage.flush_after_s=3600"];
    let cluster = testing::Cluster::start_binary(binary(), settings);
    let follower = cluster.leader() % 3 + 1;
    cluster.lag(follower, Duration::from_secs(600));
    let state = cluster.client().with_deadline(Duration::from_secs(60)).state();
    for number in 0..300 {
        state.put(&format!("k{number}"), value(number, 1_000_000)).await.unwrap();
    }
    let status =
        cluster.client().pin(&cluster.endpoints()[follower as usize - 1]).unwrap().cluster().status(false).await;
    let (_, metrics) = http_get(status.unwrap().console_url.trim_start_matches("http://"), "/metrics").await.unwrap();
    let bytes = gauge(&metrics, "memory_bytes").unwrap();
    assert!(bytes >> 20 <= LIMIT_MIB, "the follower has {} MiB", bytes >> 20);
}
