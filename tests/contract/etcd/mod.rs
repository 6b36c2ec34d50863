//! Tests how the etcd API interacts with the rest of the store, and its own limits. `tests/etcd` compares its responses
//! with those of a real etcd.

mod large_revisions;
mod users;

use futures_util::{StreamExt as _, future::join_all, stream};
use meshstore::client::{AuditFilter, Event, HistoryLimits, HistoryTarget, Isolation, NamespaceSettings, Set, Value};
use meshstore_api::{
    limits,
    model::watch::{Change, Keys, Target},
};
use meshstore_etcd::{
    errors,
    wire::{
        DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse, path, {self},
    },
};
use meshstore_test_support::nodes::Nodes;
use prost::Message;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{Request, Status, Streaming, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

#[derive(Clone)]
struct Etcd {
    channel: Channel,
    token: String,
}

impl Etcd {
    /// Connects to the last node, once the cluster is ready.
    async fn of(nodes: &Nodes) -> Self {
        nodes.ready().await;
        Self::at(nodes.endpoints.last().unwrap())
    }

    fn at(endpoint: &str) -> Self {
        let channel = Channel::from_shared(format!("http://{endpoint}")).unwrap().connect_lazy();
        Self { channel, token: String::new() }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("token", self.token.parse().unwrap());
        request
    }

    async fn grpc(&self) -> Grpc<Channel> {
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.unwrap();
        grpc
    }

    async fn call<A: Message + Default + 'static>(
        &self,
        path: &str,
        message: impl Message + 'static,
    ) -> Result<A, Status> {
        let mut request = self.request(message);
        request.set_timeout(std::time::Duration::from_secs(120));
        Ok(self.grpc().await.unary(request, path.parse().unwrap(), ProstCodec::default()).await?.into_inner())
    }

    async fn stream<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        path: &str,
        requests: impl Into<Vec<Q>>,
    ) -> Streaming<A> {
        let requests = self.request(stream::iter(requests.into()));
        self.grpc().await.streaming(requests, path.parse().unwrap(), ProstCodec::default()).await.unwrap().into_inner()
    }

    async fn txn(&self, operations: Vec<RequestOp>) -> Result<TxnResponse, Status> {
        self.call(path::TXN, TxnRequest::always(operations)).await
    }

    /// Returns the revision.
    async fn put(&self, put: PutRequest) -> Result<i64, Status> {
        Ok(self.call::<wire::PutResponse>(path::PUT, put).await?.header.unwrap().revision)
    }

    async fn fill(&self, count: usize, lease: i64) {
        let puts: Vec<RequestOp> =
            (0..count).map(|n| PutRequest { lease, ..put(format!("k{n:05}"), "v") }.into()).collect();
        for part in puts.chunks(limits::ETCD_OPERATIONS) {
            self.txn(part.to_vec()).await.unwrap();
        }
    }

    async fn range(&self, revision: i64) -> Result<wire::RangeResponse, Status> {
        self.call(path::RANGE, RangeRequest { revision, ..all() }).await
    }

    async fn lease(&self) -> i64 {
        let grant = wire::LeaseGrantRequest { ttl: 600, id: 0 };
        self.call::<wire::LeaseGrantResponse>(path::GRANT, grant).await.unwrap().id
    }

    /// Sends a keep-alive for each lease on one stream. Returns the leases and TTLs of the responses, and the error after them.
    async fn keep_alive(&self, ids: &[i64]) -> (Vec<(i64, i64)>, Option<Status>) {
        let requests: Vec<_> = ids.iter().map(|&id| wire::LeaseKeepAliveRequest { id }).collect();
        let mut responses: Streaming<wire::LeaseKeepAliveResponse> = self.stream(path::KEEP_ALIVE, requests).await;
        let mut kept = Vec::new();
        loop {
            match responses.message().await {
                Ok(Some(response)) => kept.push((response.id, response.ttl)),
                end => return (kept, end.err()),
            }
        }
    }

    /// Starts a watch of all keys, and waits until it is established.
    async fn watch(&self, start_revision: i64) -> Streaming<wire::WatchResponse> {
        let RangeRequest { key, range_end, .. } = all();
        let create = wire::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request =
            wire::WatchRequest { request_union: Some(wire::watch_request::RequestUnion::CreateRequest(create)) };
        let mut messages = self.stream(path::WATCH, [request]).await;
        assert!(next(&mut messages).await.created);
        messages
    }
}

async fn next(messages: &mut Streaming<wire::WatchResponse>) -> wire::WatchResponse {
    messages.next().await.unwrap().unwrap()
}

/// Calls the JSON gateway, and returns the HTTP status.
async fn post(nodes: &Nodes, call: &str, header: &str, body: &str) -> String {
    post_to(nodes, &format!("/v3/{call}"), header, body).await
}

async fn post_to(nodes: &Nodes, path: &str, header: &str, body: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(&nodes.endpoints[0]).await.unwrap();
    let request = format!("POST {path} HTTP/1.0\r\n{header}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    String::from_utf8_lossy(&status[9..]).into_owned()
}

fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PutRequest {
    PutRequest { key: key.as_ref().to_vec().into(), value: value.as_ref().to_vec().into(), ..PutRequest::default() }
}

fn all() -> RangeRequest {
    RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() }
}

fn delete(key: &'static str, range_end: &'static str) -> RequestOp {
    DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false }.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn both_apis_share_the_namespace_and_its_transactions() {
    let nodes = Nodes::start(3, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let client = nodes.client().connect().await.unwrap();
    let mut etcd_watch = etcd.watch(0).await;
    let revision = etcd.put(put("a", "1")).await.unwrap();
    let entry = client.kv("etcd").get("a").await.unwrap();
    assert_eq!((entry.value, entry.metadata.mod_revision.cast_signed()), (Value::Bytes("1".into()), revision));
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    open.kv("etcd").set(Set::new("b", Value::json(&[2]).unwrap())).await.unwrap();
    open.kv("etcd").delete("a").await.unwrap();
    open.config().save("beside", &true).await.unwrap();
    open.commit().await.unwrap();
    assert_eq!(next(&mut etcd_watch).await.events.len(), 1);
    let together = next(&mut etcd_watch).await.events;
    let together: Vec<_> = together.iter().map(|event| (event.r#type, &event.kv.as_ref().unwrap().value[..])).collect();
    assert_eq!(together, [(1, &b""[..]), (0, b"[2]")]);
    assert_eq!(etcd.range(revision).await.unwrap().kvs[0].value, "1");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binary_key_breaks_no_native_reader() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let client = nodes.client().connect().await.unwrap();
    let target = Target::Values { namespace: "etcd".into(), keys: Keys::All, attributes: false };
    let mut native_watch = client.watch(target).start().await.unwrap();
    let lease = etcd.lease().await;
    etcd.put(PutRequest { lease, ..put(b"a\xFF", "v") }).await.unwrap();
    let seen = loop {
        if let Event::Changes { mut changes, .. } = native_watch.next().await.unwrap()
            && let Some(Change::Value { key, .. }) = changes.pop()
        {
            break key;
        }
    };
    assert_eq!(seen, "a\u{FFFD}");
    assert_eq!(client.kv("etcd").list_all("*").await.unwrap(), [seen]);
    let mut exported = Vec::new();
    let storage = meshstore::contract::Remote::new(client.clone());
    let refused = meshstore::contract::transfer::export(&storage, "etcd", &mut exported, &mut |_| {}).await;
    assert!(refused.unwrap_err().to_string().contains("is not UTF-8"));
    assert!(client.kv("etcd").delete_matching("a*").await.unwrap_err().to_string().contains("is not UTF-8"));
    assert_eq!(client.leases().show(lease.cast_unsigned()).await.unwrap().1.len(), 1);
    assert_eq!(etcd.range(0).await.unwrap().kvs[0].key, &b"a\xFF"[..]);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_lease_holds_many_small_keys_or_few_large_ones() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let many = etcd.lease().await;
    let few = etcd.lease().await;
    etcd.fill(limits::ETCD_LEASE_KEYS, many).await;
    etcd.put(PutRequest { lease: many, ..put("k00000", "again") }).await.unwrap();
    let full = etcd.put(PutRequest { lease: many, ..put("one more", "v") }).await.unwrap_err();
    assert!(full.message().contains("is full"), "{full}");
    let large = |n: usize| PutRequest { lease: few, ..put(format!("large{n}"), vec![7; limits::VALUE_BYTES]) };
    for n in 0..116 {
        etcd.put(large(n)).await.unwrap();
    }
    // A write through the native API recomputes the lease's size, and must still count the large values.
    nodes.client().connect().await.unwrap().with_lease(few.cast_unsigned()).state().put("ours", "").await.unwrap();
    assert!(etcd.put(large(116)).await.unwrap_err().message().contains("is full"));
    let before = etcd.range(0).await.unwrap();
    assert_eq!(before.kvs.len(), limits::ETCD_LEASE_KEYS + 116);
    let mut watch = etcd.watch(0).await;
    for (id, keys) in [(many, limits::ETCD_LEASE_KEYS), (few, 116)] {
        etcd.call::<wire::Done>(path::REVOKE, wire::LeaseRevokeRequest { id }).await.unwrap();
        assert_eq!(next(&mut watch).await.events.len(), keys);
    }
    assert_eq!(etcd.range(0).await.unwrap().count, 0);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_deletion_is_one_revision() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    etcd.fill(10_000, 0).await;
    let revision = etcd.txn(vec![delete("k00001", "l")]).await.unwrap().header.unwrap().revision;
    assert_eq!(etcd.range(revision - 1).await.unwrap().count, 10_000);
    assert_eq!(etcd.range(0).await.unwrap().count, 1);
    assert_eq!(next(&mut etcd.watch(revision).await).await.events.len(), 9_999);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streamed_range_equals_a_unary_range() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let mut revision = 0;
    for n in 1..16 {
        revision = etcd.put(put(vec![n; 5_000], vec![n; 1_400_000])).await.unwrap();
    }
    etcd.txn(vec![delete("\x02", "\x04"), put("new", "v").into()]).await.unwrap();
    let requests = [
        all(),
        RangeRequest { revision, ..all() },
        RangeRequest { limit: 3, min_mod_revision: revision - 4, ..all() },
        RangeRequest { limit: 6, keys_only: true, ..all() },
    ];
    for request in requests {
        // A response that must be sorted is built in one piece. Here, creation order equals key order.
        let by_creation = RangeRequest { sort_target: 2, sort_order: 1, ..request.clone() };
        let whole: wire::RangeResponse = etcd.call(path::RANGE, by_creation).await.unwrap();
        // The node's background jobs may create a revision between two reads.
        let is_same = |other| whole == wire::RangeResponse { header: whole.header, ..other };
        assert!(is_same(etcd.call(path::RANGE, request.clone()).await.unwrap()), "{request:?}");
        let mut chunks: Streaming<wire::RangeStreamResponse> = etcd.stream(path::RANGE_STREAM, [request.clone()]).await;
        let mut merged = wire::RangeResponse::default();
        while let Some(chunk) = chunks.message().await.unwrap() {
            merged.merge(&*chunk.range_response.unwrap().encode_to_vec()).unwrap();
        }
        assert!(is_same(merged), "{request:?}");
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_revisions_and_ends_earlier_watches() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let mut early = etcd.watch(0).await;
    let lease = etcd.lease().await;
    let key = wire::KeyValue {
        key: "k".into(),
        create_revision: 700,
        mod_revision: 900,
        version: 4,
        value: "v".into(),
        lease,
    };
    let import = async |revision| {
        etcd.call::<wire::Done>(path::IMPORT, wire::ImportRequest { kvs: vec![key.clone()], revision }).await
    };
    for impossible in [899, -1, i64::MAX] {
        assert_eq!(import(impossible).await.unwrap_err().code(), tonic::Code::InvalidArgument);
    }
    assert_eq!(import(1_000).await.unwrap().header.unwrap().revision, 1_001);
    assert_eq!(etcd.range(0).await.unwrap().kvs, std::slice::from_ref(&key));
    for watch in [&mut early, &mut etcd.watch(950).await] {
        assert_eq!(next(watch).await.compact_revision, 1_002);
    }
    etcd.call::<wire::Done>(path::REVOKE, wire::LeaseRevokeRequest { id: lease }).await.unwrap();
    assert_eq!(etcd.range(0).await.unwrap().count, 0);
    assert_eq!(etcd.range(1_001).await.unwrap().kvs, [key]);
    assert!(errors::COMPACTED.is(&etcd.range(950).await.unwrap_err()));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_revisions_that_an_import_skips_do_not_empty_histories() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let client = nodes.ready().await;
    let long = client.history(&HistoryTarget::Config);
    long.keep(HistoryLimits { max_revisions: 1_000, ..Default::default() }).await.unwrap();
    let short = client.history(&HistoryTarget::Routes);
    short.keep(HistoryLimits { max_revisions: 1, ..Default::default() }).await.unwrap();
    client.config().save("k", &1).await.unwrap();
    for revision in [50_000, 90_000] {
        etcd.call::<wire::Done>(path::IMPORT, wire::ImportRequest { kvs: vec![], revision }).await.unwrap();
    }
    // Two passes of the sweep, so one has visited every history since the imports.
    for pass in ["1", "2"] {
        client.routes().save_json("r", pass).await.unwrap();
        for value in ["1", "2"] {
            etcd.put(put("other", value)).await.unwrap();
        }
        while short.show().await.unwrap().changes > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    }
    assert_eq!(long.show().await.unwrap().changes, 1);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_connection_carries_thousands_of_watches_and_keep_alives() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let mut watches = Vec::new();
    for _ in 0..2_000 {
        watches.push(etcd.watch(0).await);
    }
    let ttl = limits::ETCD_LEASE_TTL_MAX_S.cast_signed();
    etcd.call::<wire::Done>(path::GRANT, wire::LeaseGrantRequest { ttl, id: 7 }).await.unwrap();
    let index = async || etcd.call::<wire::StatusResponse>(path::STATUS, ()).await.unwrap().raft_index;
    let before = index().await;
    assert_eq!(etcd.keep_alive(&[7; 2_000]).await.0, [(7, ttl); 2_000]);
    let entries = index().await - before;
    assert!(entries < 500, "{entries}");
    etcd.put(put("k", "v")).await.unwrap();
    for mut watch in watches {
        assert_eq!(next(&mut watch).await.events.len(), 1);
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_read_write_transactions_all_succeed_in_one_order() {
    let nodes = Nodes::start(3, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let count = || RangeRequest { count_only: true, ..all() }.into();
    let responses = join_all((0..60).map(|n| etcd.txn(vec![put(format!("k{n}"), "").into(), count()]))).await;
    let mut seen: Vec<_> = responses.into_iter().map(Result::unwrap).collect();
    seen.sort_by_key(|response| response.header.unwrap().revision);
    for (count, response) in (1..).zip(seen) {
        let Some(wire::response_op::Response::ResponseRange(range)) = &response.responses[1].response else { panic!() };
        assert_eq!(range.count, count);
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_retained_until_it_is_compacted() {
    let nodes = Nodes::start_with(1, "memory", "[limits]\nwatch_mib = 1\n").await;
    let etcd = Etcd::of(&nodes).await;
    let client = nodes.client().connect().await.unwrap();
    let first = etcd.put(put("k", "first")).await.unwrap();
    let mut written = Vec::new();
    for _ in 0..20 {
        written.push(etcd.put(put("k", vec![1; 100_000])).await.unwrap());
    }
    assert_eq!(etcd.range(first).await.unwrap().kvs[0].value, "first");
    assert_eq!(next(&mut etcd.watch(1).await).await.events[0].kv.as_ref().unwrap().value, "first");
    // The node's background jobs create revisions too, so not every revision has an event.
    let revision = written[4];
    etcd.call::<wire::Done>(path::COMPACT, wire::CompactionRequest { revision, physical: false }).await.unwrap();
    assert!(errors::COMPACTED.is(&etcd.range(first).await.unwrap_err()));
    let ended = next(&mut etcd.watch(first).await).await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, revision));
    let mut watch = etcd.watch(ended.compact_revision).await;
    assert_eq!(next(&mut watch).await.events[0].kv.as_ref().unwrap().mod_revision, ended.compact_revision);
    // No etcd event can describe clearing the namespace, so the watch is cancelled.
    let last = etcd.put(put("k", "last")).await.unwrap();
    let cleared = client.kv("etcd").clear().await.unwrap().revision.cast_signed();
    let ended = loop {
        if let ended @ wire::WatchResponse { canceled: true, .. } = next(&mut watch).await {
            break ended;
        }
    };
    assert_eq!(ended.compact_revision, cleared + 1);
    assert!(errors::COMPACTED.is(&etcd.range(last).await.unwrap_err()));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_watch_outlives_the_retained_changes_of_other_keys() {
    let nodes = Nodes::start_with(1, "memory", "[limits]\nwatch_mib = 1\n").await;
    let etcd = Etcd::of(&nodes).await;
    let (requests, mut queued) = tokio::sync::mpsc::unbounded_channel();
    let create = |key: &'static str, range_end: &'static str| {
        let create = wire::WatchCreateRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
        let request_union = Some(wire::watch_request::RequestUnion::CreateRequest(create));
        requests.send(wire::WatchRequest { request_union }).unwrap();
    };
    create("key", "");
    let stream = Request::new(stream::poll_fn(move |context| queued.poll_recv(context)));
    let opened = etcd.grpc().await.streaming(stream, path::WATCH.parse().unwrap(), ProstCodec::default()).await;
    let mut messages: Streaming<wire::WatchResponse> = opened.unwrap().into_inner();
    assert!(next(&mut messages).await.created);
    let flood = async || {
        for _ in 0..20 {
            etcd.put(put("other", vec![1; 100_000])).await.unwrap();
        }
    };
    // The first of these writes creates the namespace.
    for (key, range_end) in [("prefix/", "prefix0"), ("range/b", "range/d"), ("x", "\0")] {
        flood().await;
        create(key, range_end);
        let created = next(&mut messages).await;
        assert!(created.created && !created.canceled, "{created:?}");
    }
    for (watch_id, key) in (0..).zip(["key", "prefix/a", "range/c", "z"]) {
        flood().await;
        etcd.put(put(key, "v")).await.unwrap();
        let message = next(&mut messages).await;
        let keys: Vec<_> = message.events.iter().map(|event| event.kv.clone().unwrap().key).collect();
        assert_eq!((message.watch_id, keys), (watch_id, vec![key.into()]), "{message:?}");
    }
    drop(messages);
    nodes.stop().await;
}

/// A follower may pass on the leader's response to a compaction before it has applied the compaction itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_knows_the_compaction_that_its_node_has_just_acknowledged() {
    let nodes = Nodes::start(3, "memory").await;
    nodes.ready().await;
    for endpoint in &nodes.endpoints {
        let etcd = Etcd::at(endpoint);
        for _ in 0..30 {
            let first = etcd.put(put("a", "1")).await.unwrap();
            let revision = etcd.put(put("a", "2")).await.unwrap();
            let compaction = wire::CompactionRequest { revision, ..Default::default() };
            etcd.call::<wire::Done>(path::COMPACT, compaction).await.unwrap();
            let received = next(&mut etcd.watch(first).await).await;
            assert_eq!((received.canceled, received.compact_revision), (true, revision), "at {endpoint}");
        }
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_the_namespace_and_the_audit_trail_apply() {
    let nodes = Nodes::start_with(1, "memory", "[audit]\netcd = true\nreads = \"sync\"\n").await;
    let etcd = Etcd::of(&nodes).await;
    let client = nodes.client().connect().await.unwrap();
    client.namespaces().create("etcd", "{}", NamespaceSettings { max_entries: 1, ..Default::default() }).await.unwrap();
    etcd.put(put("a", "1")).await.unwrap();
    let replaced: wire::PutResponse =
        etcd.call(path::PUT, PutRequest { prev_kv: true, ..put("a", "2") }).await.unwrap();
    assert_eq!(replaced.prev_kv.unwrap().value, "1");
    etcd.range(0).await.unwrap();
    assert!(errors::NO_SPACE.is(&etcd.put(put("b", "2")).await.unwrap_err()));
    let trail = client.audit().list_all(&AuditFilter::default()).await.unwrap();
    let trail: Vec<_> = trail.iter().map(|one| (one.entry.operation.as_str(), one.entry.filter.as_str())).collect();
    let written = ("etcd-put", r#"{"key":"a"}"#);
    assert_eq!(trail[..4], [("etcd-txn", r#"{"key":""}"#), written, written, ("etcd-range", r#"{"key":"\u0000"}"#)]);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_refuses_web_pages_and_garbage() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let post = async |header: &str, body: &str| post(&nodes, "kv/put", header, body).await;
    let valid = r#"{"key": "aw==", "value": "dg==", "unknown": 1}"#;
    assert_eq!(post("origin: https://example.com\r\n", valid).await, "403");
    for garbage in ["", "{", "[]", "}", r#"{"key": "*"}"#, r#"{"key": 1}"#, &"[".repeat(10_000)] {
        assert_eq!(post("", garbage).await, "400", "{garbage}");
    }
    assert_eq!(
        self::post(&nodes, "kv/txn", "", r#"{"compare": [{"key": "aw==", "result": "NOTEQUAL"}]}"#).await,
        "400"
    );
    assert_eq!(self::post(&nodes, "kv/txn", "", r#"{"compare": [{"key": "aw==", "unknown": [1]}]}"#).await, "200");
    assert_eq!(etcd.range(0).await.unwrap().count, 0);
    assert_eq!(post("", valid).await, "200");
    assert_eq!(etcd.range(0).await.unwrap().count, 1);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_does_not_see_the_history_of_a_swapped_in_namespace() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let client = nodes.client().connect().await.unwrap();
    let before = etcd.put(put("a", "1")).await.unwrap();
    let mut idle = etcd.watch(0).await;
    client.kv("staging").set_json("secret", &1).await.unwrap();
    let swapped = client.namespaces().swap("etcd", "staging").await.unwrap().revision.cast_signed();
    for watch in [&mut idle, &mut etcd.watch(before + 1).await] {
        let ended = next(watch).await;
        assert_eq!((ended.events.len(), ended.compact_revision), (0, swapped + 1));
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_history_is_replayed_completely_and_in_order() {
    let nodes = Nodes::start_with(1, "memory", "[limits]\nwatch_mib = 1\n").await;
    let etcd = Etcd::of(&nodes).await;
    let mut written = Vec::new();
    for n in 0..50 {
        written.push(etcd.put(put(format!("k{}", n % 7), vec![n; 100_000])).await.unwrap());
    }
    let mut watch = etcd.watch(1).await;
    let mut received = Vec::new();
    let mut messages = 0;
    while received.len() < written.len() {
        received.extend(next(&mut watch).await.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
        messages += 1;
    }
    assert_eq!(received, written);
    assert!((2..10).contains(&messages), "{messages}");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_wait_for_a_lock_does_not_report_success() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    let lock = wire::LockRequest { name: "l".into(), lease: etcd.lease().await };
    let held: wire::LockResponse = etcd.call(path::LOCK, lock).await.unwrap();
    let body = format!(r#"{{"name": "bA==", "lease": {}}}"#, etcd.lease().await);
    assert_eq!(post(&nodes, "lock/lock", "grpc-timeout: 3S\r\n", &body).await, "503");
    while etcd.range(0).await.unwrap().count > 1 {
        tokio::task::yield_now().await;
    }
    assert_eq!(etcd.range(0).await.unwrap().kvs[0].key, held.key);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_page_counts_the_keys_that_are_left_at_its_revision() {
    let nodes = Nodes::start(1, "memory").await;
    let etcd = Etcd::of(&nodes).await;
    etcd.fill(500, 0).await;
    let before = etcd.put(put("k00000", "v")).await.unwrap();
    etcd.txn(vec![delete("k00400", "l")]).await.unwrap();
    for first in [0, 100, 100, 250, 50, 399] {
        for (revision, end, keys) in [(before, "l", 500), (before, "k00450", 450), (0, "l", 400)] {
            let page =
                RangeRequest { key: format!("k{first:05}").into(), range_end: end.into(), limit: 7, revision, ..all() };
            assert_eq!(etcd.call::<wire::RangeResponse>(path::RANGE, page).await.unwrap().count, keys - first);
        }
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_size_is_configurable_and_transaction_responses_may_be_larger() {
    let nodes = Nodes::start_with(3, "sled", "[etcd]\nrequest_kib = 3072").await;
    nodes.ready().await;
    for etcd in nodes.endpoints.iter().map(|endpoint| Etcd::at(endpoint)) {
        assert!(errors::TOO_LARGE.is(&etcd.put(put("a", vec![0; 3 << 20])).await.unwrap_err()));
        for key in ["a", "b", "c"] {
            etcd.put(put(key, vec![0; (3 << 20) - 16])).await.unwrap();
        }
        let delete = DeleteRangeRequest { key: "a".into(), range_end: "d".into(), prev_kv: true };
        assert!(etcd.txn(vec![delete.into()]).await.unwrap().encoded_len() > 8 << 20);
    }
    nodes.stop().await;
}
