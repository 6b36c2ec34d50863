//! Every edge of a node is tested against the same table of limits, under a cap on the node's memory.
//!
//! A new edge is a new [`Edge`], and a new limit a new row in [`assert_limits_enforced`]. The requests or responses
//! of each flood add up to several times the node's memory cap.

pub mod calls;
mod conversions;
pub mod edge;

use std::{fs, io::Write as _, time::Duration};

use flate2::{Compression, write::GzEncoder};
use futures_util::{StreamExt as _, future::join_all};
use meshstore::proto::v1;
use meshstore_api::limits;
use meshstore_etcd::wire;
use meshstore_platform::net;
use meshstore_test_support::{
    processes::{EAGER, Node, Settings, http_get, until},
    skip,
};
use prost::Message as _;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};
use tonic::Code;

use self::edge::{Call, CallResponse, Caller, Edge, Written, connect_tls, tls};
use crate::cluster::security::tls::{Secured, done, file};

const SETTINGS: Settings = Settings {
    storage: "",
    raft: "[limits]\nmemory_mib = 128\n[audit]\netcd = true\n[cors]\norigins = [\"https://app.example\"]\n",
};
const BUDGET: u64 = 128 << 20;
/// How much the node's memory may grow: the budget, and as much again for the allocator and the data.
const CAP: u64 = 2 * BUDGET;
/// The number of calls in a flood, and the size of each in bytes.
const FLOOD: usize = 600;
const BYTES: usize = 1_000_000;
/// The maximum number of such calls that fit into a principal's share of the memory budget.
const SHARE: usize = 70;
/// How long the test waits for an expected event.
const WAIT_TIMEOUT: Duration = Duration::from_secs(50);

/// A node with TLS and three services that may write everything; `limited` has a quota.
struct Bench {
    secured: Secured,
    tokens: Vec<(&'static str, String)>,
    /// The node's resident memory after startup.
    resident: u64,
}

impl Bench {
    async fn start() -> Self {
        Self::with_settings(SETTINGS).await
    }

    async fn with_settings(settings: Settings) -> Self {
        Self::on(Secured::with_settings(1, settings)).await
    }

    async fn on(mut secured: Secured) -> Self {
        let directory = secured.tls.to_str().unwrap().to_owned();
        let token = |name| (name, done(&["security", "token", "add", &directory, "--service", name]).trim().to_owned());
        let tokens = ["greedy", "modest", "limited"].map(token).into();
        secured.cluster.start_all().await;
        let mut bench = Self { secured, tokens, resident: 0 };
        bench.administer(&["policy", "grant", "service/*", "write", "*"]);
        bench.administer(&["policy", "quota", "put", "service/limited", "--calls", "1"]);
        bench.resident = bench.memory("VmRSS:");
        bench
    }

    fn node(&self) -> &Node {
        &self.secured.cluster.nodes[0]
    }

    fn administer(&self, words: &[&str]) -> String {
        let ca = self.secured.ca();
        let token = file(&self.secured.tls, "admin.token");
        done(&[&["--endpoints", &self.node().client, "--ca", &ca, "--token-file", &token], words].concat())
    }

    fn token(&self, name: &str) -> Option<&str> {
        self.tokens.iter().find(|(known, _)| *known == name).map(|(_, token)| token.as_str())
    }

    fn revoke(&self, name: &str) {
        let id = self.token(name).unwrap().split('_').nth(1).unwrap();
        done(&["security", "token", "revoke", self.secured.tls.to_str().unwrap(), id]);
    }

    /// A caller with this principal's token; an unknown name gives a caller without credentials.
    async fn caller(&self, edge: Edge, name: &str) -> Caller {
        Caller::new(edge, self.node(), self.secured.ca().as_ref(), self.token(name)).await
    }

    fn memory(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.node().process_id())).unwrap();
        let kib = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        kib.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// Checks that the node has stayed under the cap, and serves others.
    async fn assert_still_serving(&self, edge: Edge, during: &str) {
        // The kernel's counts are approximate, so the peak can be a little below an earlier reading.
        let grown = self.memory("VmHWM:").saturating_sub(self.resident);
        assert!(grown <= CAP, "{edge:?}: the node grew by {} MiB during {during}", grown >> 20);
        let status = self.caller(edge, "modest").await.ask(&calls::put(edge, "modest", 100_000)).await;
        assert_eq!(status.code(), Code::Ok, "{edge:?}, during {during}: {status}");
        until("health", async || http_get(&self.node().http, "/readyz").await.filter(|(status, _)| *status == 200))
            .await;
    }

    async fn until_nothing_is_reserved(&self) {
        until("all memory to be given back", async || {
            self.node().metric("reserved_bytes").await.filter(|held| *held == 0)
        })
        .await;
    }
}

/// Sends a call [`FLOOD`] times, over several connections. Each task ends with the response's first bytes.
async fn flood(caller: &Caller, call: Written) -> JoinSet<(Option<tonic::Status>, CallResponse)> {
    let mut responses = JoinSet::new();
    for _ in 0..FLOOD / 10 {
        let connection = caller.connect().await;
        for _ in 0..10 {
            let connection = connection.clone();
            let call = call.clone();
            responses.spawn(async move {
                let mut response = connection.send(call).await;
                (response.read(4_096).await, response)
            });
        }
    }
    responses
}

async fn next<T: 'static>(tasks: &mut JoinSet<T>) -> T {
    timeout(WAIT_TIMEOUT, tasks.join_next()).await.expect("an answer").unwrap().unwrap()
}

async fn assert_limits_enforced(edge: Edge) {
    let bench = Bench::start().await;
    unauthenticated_callers_use_almost_no_memory(&bench, edge).await;
    unfinished_requests_fill_one_share(&bench, edge).await;
    unread_responses_fill_one_share(&bench, edge).await;
    a_request_is_charged_before_it_is_decoded(&bench, edge).await;
    a_long_request_is_refused(&bench, edge).await;
    a_deadline_is_an_error(&bench, edge).await;
    a_quota_counts_leases(&bench, edge).await;
    web_pages_may_not_call_etcd(&bench, edge).await;
    a_revoked_token_ends_an_idle_stream(&bench, edge).await;
    bench.assert_still_serving(edge, "the whole table").await;
    bench.until_nothing_is_reserved().await;
}

async fn unauthenticated_callers_use_almost_no_memory(bench: &Bench, edge: Edge) {
    let stranger = bench.caller(edge, "nobody").await;
    let mut responses =
        flood(&stranger, stranger.write(&calls::unauthenticated_request(edge, BYTES)).unfinished()).await;
    for _ in 0..FLOOD {
        let status = next(&mut responses).await.0.unwrap();
        let refusals = [Code::Unauthenticated, Code::FailedPrecondition, Code::ResourceExhausted];
        assert!(refusals.contains(&status.code()), "{edge:?}: {status}");
    }
    bench.assert_still_serving(edge, "requests without credentials").await;
}

async fn unfinished_requests_fill_one_share(bench: &Bench, edge: Edge) {
    let greedy = bench.caller(edge, "greedy").await;
    let mut responses = flood(&greedy, greedy.write(&calls::put(edge, "key", BYTES)).unfinished()).await;
    for _ in SHARE..FLOOD {
        let status = next(&mut responses).await.0.unwrap();
        assert_eq!(status.code(), Code::ResourceExhausted, "{edge:?}: {status}");
    }
    bench.assert_still_serving(edge, "unfinished requests").await;
    responses.shutdown().await;
    bench.until_nothing_is_reserved().await;
}

async fn unread_responses_fill_one_share(bench: &Bench, edge: Edge) {
    let greedy = bench.caller(edge, "greedy").await;
    for key in ["large/1", "large/2", "large/3"] {
        assert_eq!(greedy.ask(&calls::put(edge, key, BYTES)).await.code(), Code::Ok);
    }
    let list = calls::list(edge, b'l');
    let mut responses = flood(&greedy, greedy.write(&calls::list(edge, b'l').within(Duration::from_secs(3)))).await;
    let mut unread = Vec::new();
    let mut refused = 0;
    for _ in 0..FLOOD {
        match next(&mut responses).await {
            (None, response) => unread.push(response),
            (Some(status), _) => {
                // On a busy machine the deadline may pass before the node has given the reason.
                let codes = [Code::ResourceExhausted, Code::DeadlineExceeded, Code::Unavailable];
                assert!(codes.contains(&status.code()), "{edge:?}: {status}");
                refused += usize::from(status.code() == Code::ResourceExhausted);
            }
        }
    }
    assert!((1..=SHARE).contains(&unread.len()) && refused > 0, "{edge:?}: {} unread, {refused} refused", unread.len());
    bench.assert_still_serving(edge, "unread answers").await;
    drop(unread);
    bench.until_nothing_is_reserved().await;
    assert_eq!(greedy.ask(&list).await.code(), Code::Ok);
}

async fn a_request_is_charged_before_it_is_decoded(bench: &Bench, edge: Edge) {
    let status = bench.caller(edge, "greedy").await.ask(&calls::many_empty_parts(edge)).await;
    assert!(status.message().contains("one call may have 112 MiB"), "{edge:?}: {status}");
}

async fn a_long_request_is_refused(bench: &Bench, edge: Edge) {
    let (max, words) = match edge.is_etcd() {
        true => (limits::ETCD_REQUEST_BYTES, "etcdserver: request is too large"),
        false => (limits::CLIENT_DECODE_BYTES, "at most 4259840 are allowed"),
    };
    let status = bench.caller(edge, "greedy").await.ask(&calls::put(edge, "key", max)).await;
    assert!(status.message().contains(words), "{edge:?}: {status}");
}

async fn a_deadline_is_an_error(bench: &Bench, edge: Edge) {
    let caller = bench.caller(edge, "modest").await;
    let soon = Duration::from_millis(300);
    let late = if edge.is_etcd() { Code::Unavailable } else { Code::DeadlineExceeded };
    let mut calls = Vec::new();
    if !edge.is_etcd() {
        calls.push(caller.write(&calls::read_at_future_revision().within(soon)));
    }
    // On a multiplexed stream, a call begins only once it has fully arrived, and cannot itself be a stream.
    if edge != Edge::StreamOfCalls {
        calls.push(caller.write(&calls::put(edge, "key", 10).within(soon)).unfinished());
        calls.push(caller.write(&calls::watch(edge).within(soon)));
    }
    for call in calls {
        let status = timeout(WAIT_TIMEOUT, caller.connect().await.send(call).await.end()).await.expect("an end");
        assert_eq!(status.code(), late, "{edge:?}: {status}");
    }
}

async fn a_quota_counts_leases(bench: &Bench, edge: Edge) {
    let limited = bench.caller(edge, "limited").await;
    let grant = calls::grant_lease(edge);
    let codes: Vec<_> = join_all((0..30).map(|_| limited.ask(&grant))).await.iter().map(tonic::Status::code).collect();
    assert!(codes.contains(&Code::Ok) && codes.contains(&Code::ResourceExhausted), "{edge:?}: {codes:?}");
}

async fn web_pages_may_not_call_etcd(bench: &Bench, edge: Edge) {
    if !edge.is_etcd() && edge != Edge::Console {
        return;
    }
    // The refusal is in JSON, whatever the edge.
    let caller = bench.caller(if edge.is_etcd() { Edge::Connect } else { edge }, "modest").await;
    let put = calls::put(Edge::EtcdGrpcWeb, "key", 1);
    let call = match edge {
        Edge::Console => caller.write_as(Edge::EtcdGrpcWeb, &put),
        _ => caller.write_as(edge, &put).with_header("origin", "https://app.example"),
    };
    let status = caller.connect().await.send(call).await.end().await;
    assert!([Code::PermissionDenied, Code::Unimplemented].contains(&status.code()), "{edge:?}: {status}");
}

async fn a_revoked_token_ends_an_idle_stream(bench: &Bench, edge: Edge) {
    let greedy = bench.caller(edge, "greedy").await;
    let call = match edge {
        Edge::StreamOfCalls => greedy.write(&calls::put(edge, "key", 1)).left_open(),
        _ => greedy.write(&calls::watch(edge)),
    };
    let mut stream = greedy.connect().await.send(call).await;
    assert!(stream.read(1).await.is_none());
    bench.revoke("greedy");
    let status = timeout(WAIT_TIMEOUT, stream.end()).await.expect("an end before the next report of progress");
    assert_eq!(status.code(), Code::Unauthenticated, "{edge:?}: {status}");
}

macro_rules! edges {
    ($($(#[$attribute:meta])* $name:ident: $edge:ident)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        $(#[$attribute])*
        async fn $name() {
            assert_limits_enforced(Edge::$edge).await;
        }
    )*

    /// Does not compile if an edge has no test.
    const _: fn(Edge) = |edge| match edge {
        $(Edge::$edge => {})*
    };};
}

edges! {
    grpc_keeps_the_limits: Grpc
    #[ignore = "second tier"]
    a_stream_of_calls_keeps_the_limits: StreamOfCalls
    #[ignore = "second tier"]
    connect_keeps_the_limits: Connect
    #[ignore = "second tier"]
    grpc_web_keeps_the_limits: GrpcWeb
    #[ignore = "second tier"]
    the_console_keeps_the_limits: Console
    #[ignore = "second tier"]
    etcd_by_grpc_keeps_the_limits: EtcdGrpc
    #[ignore = "second tier"]
    etcd_by_grpc_web_keeps_the_limits: EtcdGrpcWeb
    #[ignore = "second tier"]
    etcd_by_its_gateway_keeps_the_limits: EtcdGateway
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_body_is_decoded_whole_or_refused() {
    let bench = Bench::start().await;
    let caller = bench.caller(Edge::Connect, "modest").await;
    let packed = |text: &str| gzip(text.as_bytes());
    let put = caller.write(&calls::put(Edge::Connect, "key", 1)).with_header("content-encoding", "gzip");
    let send = async |body: Vec<u8>| caller.connect().await.send(put.clone().with_body(body)).await.end().await;
    let first = packed(r#"{"key": "in-two-"#);
    let second = packed(r#"members", "value": "aGk="}"#);
    assert_eq!(send([first, second].concat()).await.code(), Code::Ok);
    assert_eq!(bench.administer(&["state", "get", "in-two-members", "--raw"]).trim(), "hi");
    let whole = packed(r#"{"key": "damaged"}"#);
    for body in [[&whole[..], b"rest"].concat(), whole[..whole.len() - 1].to_vec()] {
        let status = send(body).await;
        assert!(status.message().contains("must be gzip"), "{status}");
    }

    let small_but_large =
        packed(&format!(r#"{{"sets": [{}{{}}]}}"#, format!(r#"{{"key":"{:100}"}},"#, "").repeat(50_000)));
    let set_many = Call::new("/meshstore.v1.Storage/SetMany", &v1::StorageSetManyRequest::default());
    let call = caller.write(&set_many).with_header("content-encoding", "gzip");
    let connection = caller.connect().await;
    let sent = (0..50)
        .map(|_| async { connection.clone().send(call.clone().with_body(small_but_large.clone())).await.end().await });
    assert!(join_all(sent).await.iter().all(|status| status.code() != Code::Ok));
    bench.assert_still_serving(Edge::Connect, "compressed requests").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn ranges_that_are_too_large_together_are_served_in_turn() {
    many_read_large_values(20, calls::list_descending(b'l')).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_range_in_json_may_be_larger_than_the_memory_of_a_call() {
    many_read_large_values(40, calls::list(Edge::EtcdGateway, b'l')).await;
}

async fn many_read_large_values(keys: usize, range: Call) {
    let mut bench = Bench::start().await;
    let caller = bench.caller(Edge::EtcdGateway, "greedy").await;
    for number in 0..keys {
        assert_eq!(caller.ask(&calls::put(caller.edge, &format!("large/{number}"), BYTES)).await.code(), Code::Ok);
    }
    // Excludes the stored data from the measurement.
    bench.resident = bench.memory("VmHWM:");
    let range = caller.write(&range.within(Duration::from_secs(300)));
    // Connected first, so that the calls arrive together. One that arrives while a response overdraws the caller's share is refused.
    let connections = join_all((0..12).map(|_| caller.connect_with_window(1 << 20))).await;
    let read = async |connection: edge::Connection| {
        let mut reply = connection.send(range.clone()).await;
        assert!(reply.read(keys * BYTES).await.is_none(), "{}", reply.text());
        reply.into_body().await
    };
    let responses = join_all(connections.into_iter().map(read)).await;
    assert!(responses.iter().all(|reply| reply.len() == responses[0].len()));
    let response: Value = serde_json::from_slice(&responses[0]).unwrap();
    assert_eq!(response["kvs"].as_array().unwrap().len(), keys);
    assert_eq!(response["count"], keys.to_string());
    assert!(response["header"]["revision"].is_string());
    assert_eq!(response["kvs"][keys - 1]["value"], edge::base64(vec![b'x'; BYTES]));
    bench.assert_still_serving(caller.edge, "large ranges").await;
    bench.until_nothing_is_reserved().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn changes_by_a_filter_that_are_too_large_together_are_decided_in_turn() {
    // Documents are copied only when they are read from the index.
    let mut bench = Bench::with_settings(Settings { storage: EAGER.storage, ..SETTINGS }).await;
    let caller = bench.caller(Edge::Grpc, "greedy").await;
    let declare = v1::RequestCollectionRequest { collection: "notes".into(), ..Default::default() };
    assert_eq!(caller.ask(&Call::new("/meshstore.v1.Broker/RequestCollection", &declare)).await.code(), Code::Ok);
    let documents_json = vec![format!(r#"{{"text": "{}"}}"#, "x".repeat(10_000)); 100];
    let insert = v1::InsertRequest { collection: "notes".into(), documents_json, ..Default::default() };
    for _ in 0..35 {
        assert_eq!(caller.ask(&Call::new("/meshstore.v1.Broker/Insert", &insert)).await.code(), Code::Ok);
    }
    bench.resident = bench.memory("VmHWM:");
    let filter_json = r#"{"text": {"$regex": "^x+$"}}"#.into();
    let delete = v1::DeleteDocumentsRequest { collection: "notes".into(), filter_json, ..Default::default() };
    let delete = Call::new("/meshstore.v1.Broker/DeleteDocuments", &delete).within(Duration::from_secs(300));
    for status in join_all((0..limits::QUERIES_PER_PRINCIPAL).map(|_| caller.ask(&delete))).await {
        assert!(status.message().contains("33554432 bytes in one transaction"), "{status}");
    }
    bench.assert_still_serving(caller.edge, "changes by a filter").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_that_share_streams_fill_one_share() {
    let bench = Bench::start().await;
    let caller = bench.caller(Edge::EtcdGrpc, "greedy").await;
    let one = caller.write(&calls::watch(caller.edge));
    let many = one.clone().with_body(one.body().repeat(limits::WATCHES));
    let mut streams = Vec::new();
    let refusal = 'streams: loop {
        assert!(streams.len() < 3, "{} watches were taken", streams.len() * limits::WATCHES);
        let response = caller.connect_with_window(1 << 20).await.send(many.clone()).await;
        let mut messages = Box::pin(response.messages().map(|message| wire::WatchResponse::decode(&*message).unwrap()));
        for _ in 0..limits::WATCHES {
            let created = messages.next().await.unwrap();
            if created.canceled {
                break 'streams created.cancel_reason;
            }
        }
        streams.push(messages);
    };
    assert!(refusal.contains("service/greedy hold its share of the 128 MiB"), "{refusal}");
    bench.assert_still_serving(caller.edge, "many watches").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_refuses_a_token_that_is_revoked_while_the_request_arrives() {
    let edge = Edge::EtcdGrpc;
    let bench = Bench::start().await;
    let greedy = bench.caller(edge, "greedy").await;
    let revoke = async {
        let reserved = async || bench.node().metric("reserved_bytes").await.filter(|held| *held >= BYTES as u64);
        until("the request to be admitted", reserved).await;
        // The node reauthenticates a caller only if the request has taken this long. There is no event to wait for
        // instead.
        tokio::time::sleep(Duration::from_millis(100)).await;
        bench.revoke("greedy");
        let probe = calls::put(edge, "probe", 1);
        until("the revocation", async || (greedy.ask(&probe).await.code() == Code::Unauthenticated).then_some(()))
            .await;
    };
    let put = greedy.write(&calls::put(edge, "key", BYTES).within(WAIT_TIMEOUT));
    let status = greedy.connect().await.send_with_pause(put, revoke).await.end().await;
    assert_eq!(status.code(), Code::Unauthenticated, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn auditing_of_etcd_keys_covers_native_calls() {
    let bench = Bench::start().await;
    for namespace in ["etcd", "other"] {
        bench.administer(&["kv", "set", "leader", "1", "-n", namespace]);
        bench.administer(&["kv", "delete", "leader", "-n", namespace]);
    }
    let trail = bench.administer(&["audit", "list"]);
    let count = |operation| trail.lines().filter(|line| line.contains(operation)).count();
    assert_eq!((count("etcd-put"), count("etcd-delete")), (1, 1), "{trail}");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_are_closed() {
    let bench = Bench::start().await;
    let node = bench.node();
    let tls = tls(bench.secured.ca().as_ref(), "http/1.1");
    let beginnings: [&[u8]; 5] = [
        b"",
        b"PRI * HTTP",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n",
        b"GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n",
    ];
    let closed = async |beginning: &[u8]| {
        let mut client = connect_tls(&tls, &node.client).await;
        let mut http = TcpStream::connect(&node.http).await.unwrap();
        client.write_all(beginning).await.unwrap();
        http.write_all(beginning).await.unwrap();
        let both =
            async { (client.read_to_end(&mut Vec::new()).await.ok(), http.read_to_end(&mut Vec::new()).await.ok()) };
        assert!(timeout(WAIT_TIMEOUT, both).await.is_ok(), "still open after {:?}", String::from_utf8_lossy(beginning));
    };
    join_all(beginnings.map(closed)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_of_too_many_unauthenticated_connections_is_closed() {
    net::raise_file_limit();
    if net::file_limit().is_some_and(|files| files < 8_192) {
        return skip("the hard limit of open files is below 8,192");
    }
    the_oldest_unauthenticated_connection_is_closed(Bench::start().await, limits::STRANGERS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_callers_cannot_exhaust_a_low_open_file_limit() {
    let mut secured = Secured::with_settings(1, SETTINGS);
    secured.cluster.node(1).open_files = Some(1_024);
    the_oldest_unauthenticated_connection_is_closed(Bench::on(secured).await, 192).await;
}

async fn the_oldest_unauthenticated_connection_is_closed(bench: Bench, max_strangers: usize) {
    let known = bench.caller(Edge::Console, "modest").await;
    let stranger = bench.caller(Edge::Console, "nobody").await;
    let kept = known.connect().await;
    let oldest = stranger.connect().await;
    let put = known.write(&calls::put(Edge::Console, "key", 1));
    assert_eq!(kept.clone().send(put.clone()).await.end().await.code(), Code::Ok);
    let mut others = Vec::new();
    for _ in 0..max_strangers {
        others.push(stranger.connect().await);
    }
    until("the oldest to be closed", async || oldest.is_closed().then_some(())).await;
    assert_eq!(kept.send(put.clone()).await.end().await.code(), Code::Ok);
    assert_eq!(known.connect().await.send(put).await.end().await.code(), Code::Ok);
    assert!(!others.last().unwrap().is_closed());
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_refusals_of_an_unauthenticated_caller_are_limited() {
    let bench = Bench::start().await;
    let stranger = bench.caller(Edge::EtcdGateway, "nobody").await;
    let echoed = format!("/v3/{}", "x".repeat(15_000)).leak();
    let call = stranger.write(&calls::put(stranger.edge, "key", 1).at_gateway(echoed, Value::Null));
    let connection = stranger.connect().await;
    let mut unread = Vec::new();
    for _ in 0..20 {
        unread.push(connection.clone().send(call.clone()).await);
    }
    assert_eq!([unread[0].http_status(), unread[19].http_status()], [404, 429]);
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut member = GzEncoder::new(Vec::new(), Compression::fast());
    member.write_all(plain).unwrap();
    member.finish().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_message_for_etcd_has_the_limit_of_a_plain_one() {
    let bench = Bench::start().await;
    let caller = bench.caller(Edge::EtcdGrpc, "modest").await;
    let send = async |value_bytes, cut_bytes| {
        let put = caller.write(&calls::put(Edge::EtcdGrpc, "packed", value_bytes)).with_header("grpc-encoding", "gzip");
        let mut message = gzip(&put.body()[5..]);
        message.truncate(message.len() - cut_bytes);
        let frame = [&[1][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat();
        caller.connect().await.send(put.with_body(frame)).await.end().await
    };
    assert_eq!(send(1_000, 0).await.code(), Code::Ok);
    assert_eq!(send(1_600_000, 0).await.message(), "etcdserver: request is too large");
    assert!(send(2_000, 1).await.message().contains("gzip"));
    assert_eq!(bench.administer(&["kv", "get", "-n", "etcd", "packed", "--raw"]).trim_end_matches('\n').len(), 1_000);
}
