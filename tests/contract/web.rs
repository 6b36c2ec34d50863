//! Calls without gRPC, made by `curl`: the Connect protocol, gRPC-Web, and which web pages may call. The JavaScript package's
//! tests do the same with generated clients and a browser.

use std::process::Stdio;

use meshstore::proto::v1;
use meshstore_api::limits;
use meshstore_test_support::{has_program, nodes::Nodes};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt as _, process::Command};

const PUT: &str = "Mesh/PutState";
const GET: &str = "Mesh/GetState";

/// A request; by default with JSON, over HTTP/1.1.
#[derive(Clone)]
struct Curl {
    base: String,
    kind: &'static str,
    more: Vec<String>,
}

struct HttpResponse {
    status: u16,
    headers: Value,
    body: Vec<u8>,
}

impl HttpResponse {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{}", self.body.escape_ascii()))
    }

    /// The HTTP status, and the reason in the error's details.
    fn refusal(&self) -> (u16, String) {
        let json = self.json();
        let mut details = json["details"].as_array().unwrap().iter();
        (self.status, details.find_map(|detail| detail["debug"]["reason"].as_str()).unwrap_or_default().into())
    }

    /// The flags and the message of each frame.
    fn frames(&self) -> Vec<(u8, &[u8])> {
        let mut frames = Vec::new();
        let mut rest = self.body.as_slice();
        while let Some(([flags, length @ ..], after)) = rest.split_first_chunk::<5>() {
            let (message, after) = after.split_at(u32::from_be_bytes(*length) as usize);
            frames.push((*flags, message));
            rest = after;
        }
        frames
    }
}

impl Curl {
    fn to(endpoint: &str) -> Self {
        Self { base: format!("http://{endpoint}"), kind: "application/json", more: vec![] }
    }

    fn with(&self, arguments: &[&str]) -> Self {
        let more = self.more.iter().cloned().chain(arguments.iter().map(|one| (*one).into())).collect();
        Self { more, ..self.clone() }
    }

    fn of(&self, kind: &'static str) -> Self {
        Self { kind, ..self.clone() }
    }

    async fn post(&self, call: &str, body: impl Into<Vec<u8>>) -> HttpResponse {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", "60", "--data-binary", "@-"]);
        curl.args(["--write-out", "%{stderr}[%{http_code}, %{header_json}]"]);
        curl.args(["-H", &format!("Content-Type: {}", self.kind)]).args(&self.more);
        curl.arg(format!("{}/meshstore.v1.{call}", self.base));
        let mut curl = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        curl.stdin.take().unwrap().write_all(&body.into()).await.unwrap();
        let output = curl.wait_with_output().await.unwrap();
        let reported = serde_json::from_slice(&output.stderr);
        let (status, headers) = reported.unwrap_or_else(|_| panic!("{call}: curl ended with {}", output.status));
        HttpResponse { status, headers, body: output.stdout }
    }
}

fn framed(message: impl AsRef<[u8]>) -> Vec<u8> {
    let message = message.as_ref();
    [&[0], u32::try_from(message.len()).unwrap().to_be_bytes().as_slice(), message].concat()
}

async fn gzipped(bytes: &[u8]) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    Command::new("gzip").arg("-c").arg(file.path()).output().await.unwrap().stdout
}

#[tokio::test(flavor = "multi_thread")]
async fn a_last_index_of_zero_is_not_an_absent_one() {
    if !has_program("curl") {
        return;
    }
    let nodes = Nodes::start(1, "memory").await;
    let log = nodes.ready().await.group_log("g");
    log.append(1, 1, "null").await.unwrap();
    let curl = Curl::to(&nodes.endpoints[0]);
    for (range, left) in [(r#""firstIndex": 1, "lastIndex": 0"#, 1), (r#""firstIndex": 1"#, 0)] {
        let request = format!(r#"{{"group": "g", {range}}}"#);
        assert_eq!(curl.post("ConsensusLog/DeleteEntries", request).await.status, 200);
        assert_eq!(log.list_all(..).await.unwrap().len(), left, "{range}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_accepts_every_protocol() {
    if !has_program("curl") {
        return;
    }
    let nodes = Nodes::start(3, "memory").await;
    let client = nodes.ready().await;
    let put = |key: &str| v1::PutStateRequest { key: key.into(), value: "hi".into(), ..Default::default() };
    for (node, version) in
        nodes.endpoints.iter().flat_map(|node| [(node, "--http1.1"), (node, "--http2-prior-knowledge")])
    {
        let curl = Curl::to(node).with(&[version, "-H", "Connect-Timeout-Ms: 30000"]);
        let json = |key: &str| json!({"key": key, "value": "aGk="}).to_string();
        let packed = gzipped(json("gzip").as_bytes()).await;
        let responses = [
            curl.of("application/json; charset=utf-8").post(PUT, json("json")).await,
            curl.with(&["-H", "Content-Encoding: gzip"]).post(PUT, packed).await,
            curl.of("application/proto").post(PUT, put("proto").encode_to_vec()).await,
            curl.of("application/grpc-web+proto").post(PUT, framed(put("web").encode_to_vec())).await,
        ];
        assert_eq!(responses.each_ref().map(|response| response.status), [200; 4], "{node} {version}");
        assert_eq!(responses[3].frames()[1], (0x80, b"grpc-status:0\r\n".as_slice()));
        let revision = client.state().get("json").await.unwrap().mod_revision;
        assert_eq!(responses[0].json()["revision"], revision.to_string());
        for key in ["json", "gzip", "proto", "web"] {
            assert_eq!(curl.post(GET, json!({ "key": key }).to_string()).await.json()["value"], "aGk=", "{key}");
            client.state().delete(key).await.unwrap();
        }
        assert_eq!(curl.post(GET, r#"{"key":"json"}"#).await.refusal(), (404, "NOT_FOUND".into()));
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_with_its_outcome() {
    if !has_program("curl") {
        return;
    }
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.client().connect().await.unwrap();
    let content = vec![7; 3 << 20];
    let message = meshstore::client::Message { id: "m".into(), from: "a".into(), to: "b".into(), ..Default::default() };
    client
        .messages()
        .store_large(meshstore::client::Message { content: content.clone().into(), ..message })
        .await
        .unwrap();
    let curl = Curl::to(&nodes.endpoints[0]).of("application/connect+proto");
    let read = v1::ReadLargeMessageRequest { id: "m".into(), read: None }.encode_to_vec();
    let response = curl.post("Mesh/ReadLargeMessage", framed(read)).await;
    let frames = response.frames();
    assert_eq!(frames.last(), Some(&(2, b"{}".as_slice())));
    assert!(frames.len() > 2 && response.body.len() > content.len());
    for (request, code) in [
        (framed(r#"{"id":"none"}"#), "not_found"),
        (framed(r#"{"id":7}"#), "invalid_argument"),
        (vec![0, 0, 0, 0, 9, b'{'], "invalid_argument"),
        (vec![0, 0xFF, 0xFF, 0xFF, 0xFF], "invalid_argument"),
        (vec![1, 0, 0, 0, 2, b'{', b'}'], "invalid_argument"),
    ] {
        let response = curl.of("application/connect+json").post("Mesh/ReadLargeMessage", request).await;
        let [(2, end)] = response.frames()[..] else { panic!("{}", response.body.escape_ascii()) };
        let end: Value = serde_json::from_slice(end).unwrap();
        assert_eq!((response.status, &end["error"]["code"]), (200, &json!(code)), "{end}");
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_get_a_specific_error_and_change_nothing() {
    if !has_program("curl") {
        return;
    }
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.client().connect().await.unwrap();
    client.state().put("ready", "").await.unwrap();
    let curl = Curl::to(&nodes.endpoints[0]);
    let good = br#"{"key":"k"}"#.to_vec();
    let gzip = curl.with(&["-H", "Content-Encoding: gzip"]);
    let huge = vec![b' '; limits::HTTP_MESSAGE_BYTES + 1];
    for (curl, call, body, status, expected) in [
        (curl.clone(), PUT, br#"{"key":"k","vaule":""}"#.to_vec(), 400, "vaule"),
        (curl.clone(), PUT, br#"{"key":"k","value":"not base64!"}"#.to_vec(), 400, "invalid value"),
        (curl.clone(), PUT, br#"{"key":"k""#.to_vec(), 400, "must be JSON"),
        (curl.clone(), PUT, vec![0xFF, 0xFE], 400, "must be JSON"),
        (curl.clone(), "Storage/Query", format!("{{\"filter\":{}", "{\"not\":".repeat(9_000)).into(), 400, "invalid"),
        (
            curl.clone(),
            "Storage/SetMany",
            format!("{{\"sets\":[{}{{}}]}}", "{},".repeat(1 << 20)).into(),
            400,
            "JSON values",
        ),
        (curl.clone(), PUT, huge.clone(), 400, "at most 12 MiB"),
        (gzip.clone(), PUT, gzipped(&huge).await, 400, "at most 12 MiB"),
        (gzip, PUT, good.clone(), 400, "must be gzip"),
        (curl.with(&["-H", "Content-Encoding: br"]), PUT, good.clone(), 501, "use gzip"),
        (curl.with(&["-H", "Connect-Timeout-Ms: soon"]), PUT, good.clone(), 400, "milliseconds"),
        (curl.with(&["-X", "PUT"]), PUT, good.clone(), 405, "must be POST"),
        (curl.of("text/plain"), PUT, good.clone(), 415, "must be application/json"),
        (curl.clone(), "Watch/Watch", good.clone(), 415, "must be application/connect+json"),
        (curl.clone(), "Mesh/Nothing", good.clone(), 404, "unknown method"),
        (curl.clone(), "Peer/Vote", b"{}".to_vec(), 501, "unknown method"),
    ] {
        let response = curl.post(call, body).await;
        let message = response.json()["message"].to_string();
        assert!(response.status == status && message.contains(expected), "{expected}: {} {message}", response.status);
    }
    assert!(client.state().get("k").await.is_err());
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_another_origin_gets_nothing_and_changes_nothing() {
    if !has_program("curl") {
        return;
    }
    let nodes = Nodes::start_with(1, "memory", "[cors]\norigins = [\"https://app.example.com/\"]\n").await;
    let client = nodes.client().connect().await.unwrap();
    client.state().put("ready", "").await.unwrap();
    let from = |origin: &str| Curl::to(&nodes.endpoints[0]).with(&["-H", &format!("Origin: {origin}")]);
    let put = v1::PutStateRequest { key: "k".into(), ..Default::default() }.encode_to_vec();
    for origin in ["https://app.example.com.evil.example", "null", &format!("http://{}", nodes.endpoints[0])] {
        for response in [
            from(origin).with(&["-X", "OPTIONS"]).post(PUT, "").await,
            from(origin).post(PUT, r#"{"key":"k"}"#).await,
            from(origin).of("application/grpc").post(PUT, framed(&put)).await,
            from(origin).of("application/grpc-web").post(PUT, framed(&put)).await,
        ] {
            assert_eq!(response.refusal(), (403, "PERMISSION_DENIED".into()));
            assert_eq!(response.headers["access-control-allow-origin"], Value::Null);
        }
    }
    assert!(client.state().get("k").await.is_err());
    let page = from("https://app.example.com");
    for (response, status) in [
        (page.with(&["-X", "OPTIONS"]).post(PUT, "").await, 204),
        (page.post(GET, r#"{"key":"k"}"#).await, 404),
        (page.post(PUT, r#"{"key":"k"}"#).await, 200),
    ] {
        assert_eq!(response.status, status);
        assert_eq!(response.headers["access-control-allow-origin"], json!(["https://app.example.com"]));
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_are_checked_as_over_grpc() {
    if !has_program("curl") {
        return;
    }
    let nodes = Nodes::start_with_tls(1, "memory").await;
    nodes.client().connect().await.unwrap().state().put("k", "hi").await.unwrap();
    let access = nodes.access.as_ref().unwrap();
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, &access.ca).unwrap();
    let plain = Curl::to(&nodes.endpoints[0]);
    let reported = plain.post(GET, r#"{"key":"k"}"#).await.json();
    assert!(reported["message"].as_str().unwrap().contains("speaks TLS"), "{reported}");
    for version in ["--http1.1", "--http2"] {
        let curl = Curl { base: format!("https://{}", nodes.endpoints[0]), ..plain.clone() };
        let curl = curl.with(&[version, "--cacert", ca.path().to_str().unwrap()]);
        let by = |token: &str| curl.with(&["-H", &format!("Authorization: Bearer {token}")]);
        assert_eq!(by(&access.token).post(GET, r#"{"key":"k"}"#).await.json()["value"], "aGk=");
        // The request of an unknown caller is not even parsed.
        assert_eq!(curl.post(GET, "no JSON").await.refusal(), (401, "UNAUTHENTICATED".into()));
        let wrong = by("a-wrong-token").post(GET, r#"{"key":"k"}"#).await;
        assert_eq!(wrong.refusal(), (401, "UNAUTHENTICATED".into()));
        assert!(!wrong.json().to_string().contains("a-wrong-token"));
        let other = by(access.others.values().next().unwrap()).post(PUT, r#"{"key":"k"}"#).await;
        assert_eq!(other.refusal(), (403, "PERMISSION_DENIED".into()));
    }
    nodes.stop().await;
}
