//! A revision that is too large for memory reaches every kind of watcher whole: live, from the node's recent changes, and from the
//! history.

use meshstore::client::{Event, Set, Value, Watch};
use meshstore_api::model::watch::{Change, Keys, Target};
use meshstore_etcd::wire::{self, WatchCreateRequest, path};
use meshstore_test_support::nodes::Nodes;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tonic::Streaming;

use super::{Etcd, all, delete, next, put};

const SMALL_KEYS: usize = 300;
/// Together with their copies in the history, this many large values exceed what apply keeps in memory.
const LARGE_KEYS: usize = 18;
const LARGE_BYTES: usize = 1_000_000;

fn expected_keys() -> Vec<String> {
    (0..SMALL_KEYS).map(|n| format!("k{n:05}")).chain((0..LARGE_KEYS).map(|n| format!("large{n:02}"))).collect()
}

async fn open(etcd: &Etcd, create: WatchCreateRequest) -> Streaming<wire::WatchResponse> {
    let request = wire::WatchRequest { request_union: Some(wire::watch_request::RequestUnion::CreateRequest(create)) };
    let mut messages = etcd.stream(path::WATCH, [request]).await;
    assert!(next(&mut messages).await.created);
    messages
}

/// Watchers of each kind.
struct Watchers {
    whole: Streaming<wire::WatchResponse>,
    fragments: Streaming<wire::WatchResponse>,
    one_key: Streaming<wire::WatchResponse>,
    json: BufReader<tokio::net::TcpStream>,
    native: Watch,
}

impl Watchers {
    async fn after(nodes: &Nodes, revision: i64) -> Self {
        let etcd = Etcd::of(nodes).await;
        let wire::RangeRequest { key, range_end, .. } = all();
        let start_revision = revision + 1;
        let create = WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
        let one_key = WatchCreateRequest { key: "k00042".into(), start_revision, ..Default::default() };
        // From "k" up to "large03".
        let request = format!(
            r#"{{"create_request":{{"key":"aw==","range_end":"bGFyZ2UwMw==","prev_kv":true,"start_revision":{start_revision}}}}}"#
        );
        let mut json = tokio::net::TcpStream::connect(&nodes.endpoints[0]).await.unwrap();
        let post = format!("POST /v3/watch HTTP/1.0\r\ncontent-length: {}\r\n\r\n{request}", request.len());
        json.write_all(post.as_bytes()).await.unwrap();
        let target = Target::Values { namespace: "etcd".into(), keys: Keys::All, attributes: true };
        Self {
            whole: open(&etcd, create.clone()).await,
            fragments: open(&etcd, WatchCreateRequest { fragment: true, ..create }).await,
            one_key: open(&etcd, one_key).await,
            json: BufReader::new(json),
            native: nodes.ready().await.watch(target).after(revision.cast_unsigned()).start().await.unwrap(),
        }
    }

    async fn check(mut self, deleted_at: i64) {
        let mut whole = next(&mut self.whole).await;
        assert_eq!((whole.fragment, whole.header.unwrap().revision), (false, deleted_at));
        let kvs = whole.events.iter().map(|event| event.kv.as_ref().unwrap());
        assert!(kvs.clone().all(|kv| kv.mod_revision == deleted_at));
        assert_eq!(kvs.map(|kv| String::from_utf8_lossy(&kv.key)).collect::<Vec<_>>(), expected_keys());
        assert_eq!(whole.events.last().unwrap().prev_kv.as_ref().unwrap().value.len(), LARGE_BYTES);
        assert_eq!(next(&mut self.whole).await.events[0].kv.as_ref().unwrap().key, "later");

        let mut joined = Vec::new();
        loop {
            let mut fragment = next(&mut self.fragments).await;
            assert!(fragment.events.len() <= SMALL_KEYS + 1);
            joined.append(&mut fragment.events);
            if !fragment.fragment {
                break;
            }
        }
        assert!(joined == std::mem::take(&mut whole.events), "the fragments have other events");
        assert_eq!(next(&mut self.one_key).await.events.len(), 1);

        let mut line = String::new();
        while !line.contains("\"events\"") {
            line.clear();
            assert!(self.json.read_line(&mut line).await.unwrap() > 0);
        }
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(line["result"]["header"]["revision"], deleted_at.to_string());
        assert_eq!(line["result"]["events"].as_array().unwrap().len(), SMALL_KEYS + 3);

        let changes = loop {
            match self.native.next().await.unwrap() {
                Event::Progress { .. } => {}
                Event::Changes { changes, resynced: false, .. } => break changes,
                _ => panic!("the native watch has lost its position"),
            }
        };
        let mut keys = Vec::new();
        for change in changes {
            let Change::Value { key, now: None, before: Some(before) } = change else { panic!("not a deleted value") };
            assert_eq!(before.metadata.attributes.as_deref() == Some(r#"{"a":1}"#), key == "k00007", "{key}");
            keys.push(key);
        }
        assert_eq!(keys, expected_keys());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_deletion_reaches_live_and_resumed_watchers_whole() {
    let nodes = Nodes::start_with(1, "memory", "[limits]\nwatch_mib = 1\n").await;
    let etcd = Etcd::of(&nodes).await;
    etcd.fill(SMALL_KEYS, 0).await;
    let with_attributes = Set::new("k00007", Value::Bytes("v".into())).attributes(r#"{"a":1}"#);
    nodes.ready().await.kv("etcd").set(with_attributes).await.unwrap();
    let mut before = 0;
    for n in 0..LARGE_KEYS {
        before = etcd.put(put(format!("large{n:02}"), vec![7; LARGE_BYTES])).await.unwrap();
    }
    let live = Watchers::after(&nodes, before).await;

    // The range request sees the transaction's earlier deletion.
    let deleted = etcd.txn(vec![delete("k", "m"), all().into()]).await.unwrap();
    let Some(wire::response_op::Response::ResponseRange(left)) = &deleted.responses[1].response else { panic!() };
    assert_eq!(left.count, 0);
    let deleted_at = deleted.header.unwrap().revision;
    let recent = Watchers::after(&nodes, before).await;
    // This evicts the deletion from the node's recent changes.
    etcd.put(put("later", "v")).await.unwrap();
    let resumed = Watchers::after(&nodes, before).await;
    for watchers in [live, recent, resumed] {
        watchers.check(deleted_at).await;
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_does_not_see_the_many_keys_that_it_has_deleted() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    etcd.fill(4_200, 0).await;
    let response = etcd.txn(vec![delete("k00001", "k04199"), put("other", "v").into(), all().into()]).await.unwrap();
    let Some(wire::response_op::Response::ResponseRange(left)) = &response.responses[2].response else { panic!() };
    assert_eq!(left.kvs.iter().map(|kv| &kv.key).collect::<Vec<_>>(), ["k00000", "k04199", "other"]);
    assert_eq!(etcd.range(0).await.unwrap().kvs, left.kvs);
    nodes.stop().await;
}
