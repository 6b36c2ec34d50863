//! Watches while nodes are stopped, killed and restarted, and watchers that are too slow.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::{Declaration, Event, Keys, ReadMode, Target, Watch, Watched},
    proto::v1::{self, watch_client::WatchClient},
};
use meshstore_api::proto::error_from_status;
use meshstore_test_support::processes::{Cluster, EAGER, Settings, until};
use serde_json::json;
use tokio::{sync::watch, task::JoinHandle};

use crate::cluster::{
    monitoring::health::channel,
    support::load::{Ledger, Load, NAMESPACE},
};

/// Bytes of each value.
const BYTES: usize = 200;
const LIMIT: Duration = Duration::from_secs(60);

/// The events that a watcher received.
#[derive(Default)]
struct ReceivedEvents {
    keys: BTreeSet<String>,
    resets: usize,
    resynced: usize,
    last: u64,
}

impl ReceivedEvents {
    fn take(&mut self, event: Event) {
        let reported = match event {
            Event::Content { records, .. } => records,
            Event::Changes { revision, changes, resynced } => {
                assert!(revision > self.last, "{revision} comes after {}", self.last);
                if resynced {
                    self.resynced += changes.len();
                } else {
                    self.last = revision;
                }
                changes
            }
            Event::Current { revision } => {
                assert!(revision >= self.last);
                self.last = revision;
                return;
            }
            Event::Progress { revision } => {
                assert!(revision >= self.last);
                self.last = revision;
                return;
            }
            Event::Reset { after, complete } => {
                assert!(after >= self.last && complete);
                self.resets += 1;
                return;
            }
        };
        for change in reported {
            // The creation of the namespace is an event without a key.
            let Some(key) = change.key().map(str::to_owned) else { continue };
            assert!(change.mod_revision().is_some(), "{key} is gone");
            // Every key is written once, so a second event would be a duplicate.
            assert!(self.keys.insert(key.clone()), "{key} comes twice");
        }
    }
}

/// A watcher of all records of a kind. It runs until it has received all changes up to the revision in `until`.
struct Watcher {
    until: watch::Sender<u64>,
    task: JoinHandle<ReceivedEvents>,
}

impl Watcher {
    async fn start(client: &Client, target: Target) -> Self {
        let watching = client.watch(target).current().progress(Duration::from_millis(100));
        let mut watch: Watch = watching.start().await.unwrap();
        let (until, mut reported) = watch::channel(0);
        let task = tokio::spawn(async move {
            let mut seen = ReceivedEvents::default();
            loop {
                let until = *reported.borrow_and_update();
                if until > 0 && watch.revision() >= until {
                    return seen;
                }
                tokio::select! {
                    event = watch.next() => seen.take(event.unwrap()),
                    _ = reported.changed(), if until == 0 => {}
                }
            }
        });
        Self { until, task }
    }

    async fn end(self, until: u64) -> ReceivedEvents {
        self.until.send_replace(until);
        tokio::time::timeout(LIMIT, self.task).await.expect("all is told in time").unwrap()
    }
}

/// Starts watchers for the three kinds of records that the load writes.
async fn watchers(cluster: &Cluster) -> [Watcher; 3] {
    let client = cluster.client();
    let values = Target::Values { namespace: NAMESPACE.into(), keys: Keys::All, attributes: false };
    [
        Watcher::start(&client, Target::Messages(Keys::All)).await,
        Watcher::start(&client, Target::State(Keys::All)).await,
        Watcher::start(&client, values).await,
    ]
}

/// Stops the watchers, and checks that they received all acknowledged writes.
async fn verify_data(
    cluster: &Cluster,
    [messages, states, values]: [Watcher; 3],
    ledger: &Ledger,
) -> [ReceivedEvents; 3] {
    let until = cluster.client().state().put("last", "last").await.unwrap().revision;
    let seen = [messages.end(until).await, states.end(until).await, values.end(until).await];
    for (seen, writes) in seen.iter().zip([&ledger.messages, &ledger.states, &ledger.values]) {
        let acknowledged = writes
            .iter()
            .filter(|(_, reported)| **reported == crate::cluster::support::load::WriteOutcome::Acknowledged);
        let lost: Vec<_> = acknowledged.filter(|(key, _)| !seen.keys.contains(*key)).collect();
        assert!(lost.is_empty(), "{} were not told: {lost:?}", lost.len());
    }
    seen
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_rolling_restart_resets_no_watcher() {
    // With frequent flushes, a restarted node has only a short history in memory.
    let mut cluster = Cluster::start(3, EAGER).await;
    let watchers = watchers(&cluster).await;
    // A watch without any changes, and with rare progress events.
    let rarely = Duration::from_secs(60);
    let mut quiet = cluster.client().watch(Target::Config(Keys::All)).progress(rarely).start().await.unwrap();
    let (end, mut ended) = watch::channel(());
    let quiet = tokio::spawn(async move {
        let mut reported = Vec::new();
        loop {
            tokio::select! {
                event = quiet.next() => match event.unwrap() {
                    Event::Progress { .. } => {}
                    other => reported.push(other),
                },
                _ = ended.changed() => return reported,
            }
            if !reported.is_empty() {
                return reported;
            }
        }
    });
    let mut load = Load::start(&cluster, BYTES);
    for id in [1, 2, 3] {
        load.more(300).await;
        assert!(cluster.node(id).terminate().await.success());
        let log = cluster.node(id).log();
        assert!(!log.contains("were still"), "watches do not hold up a node that stops: {log}");
        load.more(300).await;
        cluster.node(id).start();
        cluster.node(id).ready().await;
    }
    let ledger = load.finish().await;
    assert!(ledger.failures().is_empty(), "{:?}", ledger.failures());
    for seen in verify_data(&cluster, watchers, &ledger).await {
        assert_eq!((seen.resets, seen.resynced), (0, 0));
    }
    // The first event of the quiet watch is the change that it waits for.
    cluster.client().config().save_json("last", "1").await.unwrap();
    let reported = tokio::time::timeout(LIMIT, quiet).await.expect("it is told in time").unwrap();
    assert!(matches!(&reported[..], [Event::Changes { resynced: false, .. }]), "{reported:?}");
    drop(end);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn killing_all_nodes_resets_a_watcher_once_at_most() {
    let mut cluster = Cluster::start(3, EAGER).await;
    let watchers = watchers(&cluster).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(1_000).await;
    cluster.kill_all();
    cluster.start_all().await;
    load.more(300).await;
    let ledger = load.finish().await;
    for seen in verify_data(&cluster, watchers, &ledger).await {
        assert!(seen.resets <= 1, "{} resets", seen.resets);
    }
}

const SMALL: Settings = Settings { storage: "", raft: "[limits]\nwatch_mib = 1\n" };

/// The keys with the prefix `slow/`, with their revisions.
async fn content(client: &Client) -> BTreeMap<String, u64> {
    let values = client.state().list_all("slow/").await.unwrap();
    values.into_iter().map(|(key, stored)| (key, stored.mod_revision)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_watcher_is_reset_and_resynchronised() {
    let cluster = Cluster::start(3, SMALL).await;
    let client = Arc::new(cluster.client());
    let value = |byte: u8| vec![byte; 256 << 10];
    let early = client.state().put("slow/0", value(0)).await.unwrap().revision;
    client.state().put("slow/gone", "1").await.unwrap();
    let target = || Target::State(Keys::Prefix("slow/".into()));
    let mut slow = client.watch(target()).current().start().await.unwrap();
    let mut mirror = BTreeMap::new();
    loop {
        match slow.next().await.unwrap() {
            Event::Content { records, .. } => {
                mirror.extend(
                    records.iter().map(|record| (record.key().unwrap().to_owned(), record.mod_revision().unwrap())),
                );
            }
            Event::Current { .. } => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(mirror, content(&client).await);
    // Writes more than the server's ring buffer and the network buffers can hold while the watcher does not read.
    for round in 0..8 {
        for key in 0..8 {
            client.state().put(&format!("slow/{key}"), value(round)).await.unwrap();
        }
    }
    client.state().delete("slow/gone").await.unwrap();
    // A new watch from that old revision is refused, too.
    let error = client.watch(target()).after(early).start().await.unwrap_err();
    assert!(
        matches!(error, Error::NoLongerCovered { revision, oldest } if revision == early && oldest > early),
        "{error}"
    );
    let until = client.state().put("slow/last", "1").await.unwrap().revision;
    let mut resets = 0;
    let mut in_reset = false;
    while slow.revision() < until {
        match tokio::time::timeout(LIMIT, slow.next()).await.expect("an event").unwrap() {
            Event::Changes { changes, resynced, .. } => {
                assert_eq!(resynced, in_reset);
                for change in changes {
                    let key = change.key().unwrap().to_owned();
                    assert!(!resynced || matches!(&change, Watched::State(changed) if changed.before.is_none()));
                    match change.mod_revision() {
                        Some(revision) => mirror.insert(key, revision),
                        None => mirror.remove(&key),
                    };
                }
            }
            Event::Reset { complete, .. } => {
                assert!(complete);
                (resets, in_reset) = (resets + 1, true);
            }
            Event::Current { .. } => in_reset = false,
            Event::Progress { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(resets, 1);
    assert_eq!(mirror, content(&client).await);
    for node in &cluster.nodes {
        assert!(node.metric("watch_ring_bytes").await.unwrap() <= 1 << 20);
    }
}

/// A lagging node may not know a new collection yet. A watch on it must wait instead of failing.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_a_new_collection_begins_on_a_node_that_is_behind() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let client = cluster.client();
    let before = client.state().put("before", "1").await.unwrap().revision;
    client.broker("shop").collection("events").declare(Declaration::new()).await.unwrap();
    let behind = cluster.follower().await;
    for number in 0..8 {
        let pinned = cluster.node(behind).pinned();
        pinned.state().get("before").await.unwrap();
        cluster.node(behind).pause();
        let name = format!("events-{number}");
        client.broker("shop").collection(&name).declare(Declaration::new()).await.unwrap();
        cluster.node(behind).resume();
        let events = pinned.broker("shop").collection(&name);
        events.watch(&json!({})).unwrap().after(before).start().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_fresh_data_ends_when_its_node_is_cut_off() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mode = ReadMode::Stale(Duration::from_secs(3));
    let last = cluster.node(3).pinned().with_deadline(Duration::from_secs(5)).with_read(mode);
    let revision = last.state().put("key", "1").await.unwrap().revision;
    let request = |start| v1::WatchRequest {
        what: Some(v1::watch_request::What::State(v1::WatchKeys::default())),
        start,
        read: Some(mode.into()),
        progress_ms: 60_000,
        omit_previous: false,
    };
    let mut plain = WatchClient::new(channel(&cluster.node(3).client));
    let mut stream = plain.watch(request(None)).await.unwrap().into_inner();
    let mut watch = last.watch(Target::State(Keys::All)).start().await.unwrap();
    cluster.node(1).kill();
    cluster.node(2).kill();
    let is_too_stale = |error: &Error| matches!(error, Error::TooStale { max_age_ms: 3_000, .. });
    let ended = loop {
        match stream.message().await {
            Ok(message) => {
                assert!(!matches!(message.unwrap().told, Some(v1::watch_response::Told::Progress(_))))
            }
            Err(status) => break error_from_status(&status),
        }
    };
    assert!(is_too_stale(&ended), "{ended}");
    let continued = plain.watch(request(Some(v1::watch_request::Start::AfterRevision(revision)))).await;
    assert!(is_too_stale(&error_from_status(&continued.unwrap_err())));
    let reported = until("the client's watch to end", async || {
        tokio::time::timeout(LIMIT, watch.next()).await.expect("an event or an error").err()
    });
    assert!(is_too_stale(&reported.await));
}
