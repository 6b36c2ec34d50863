//! OpenTelemetry traces, as a test collector receives them over gRPC and HTTP.

use std::sync::{Arc, Mutex};

use meshstore_test_support::processes::{Cluster, Settings, binary, until};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::any_value::Value,
    trace::v1::Span,
};
use prost::Message;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    process::Command,
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};

const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const PUT: &str = "meshstore.v1.Mesh/PutState";

/// The received spans, each with its node's id; the id is empty for spans from the CLI.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        self.take(request.into_inner());
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// Listens for this protocol. Returns the environment variables that point an exporter at this collector.
    async fn listen(&self, protocol: &'static str) -> Vec<(&'static str, &'static str)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = self.clone();
        let url: &str = format!("http://{}", listener.local_addr().unwrap()).leak();
        tokio::spawn(async move {
            if protocol == "grpc" {
                let server = Server::builder().add_service(TraceServiceServer::new(collector));
                return server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
            }
            while let Ok((stream, _)) = listener.accept().await {
                collector.respond(stream).await;
            }
        });
        vec![
            (ENDPOINT, url),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
            ("OTEL_BSP_SCHEDULE_DELAY", "50"),
            ("NO_PROXY", "*"),
        ]
    }

    async fn respond(&self, stream: TcpStream) -> Option<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|read| *read > 0)?;
        }
        assert!(head.starts_with("POST /v1/traces "), "{head}");
        let mut body = vec![0; head.lines().find_map(|line| line.strip_prefix("content-length: "))?.parse().ok()?];
        stream.read_exact(&mut body).await.ok()?;
        self.take(ExportTraceServiceRequest::decode(body.as_slice()).unwrap());
        stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await.ok()
    }

    fn take(&self, request: ExportTraceServiceRequest) {
        for spans in request.resource_spans {
            let mut attributes = spans.resource.unwrap().attributes.into_iter();
            let node = match attributes.find(|one| one.key == "service.instance.id").and_then(|one| one.value?.value) {
                Some(Value::StringValue(id)) => id,
                _ => String::new(),
            };
            let all = spans.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().unwrap().extend(all.map(|span| (node.clone(), span)));
        }
    }

    /// Waits for a span of a node whose parent has this id.
    async fn child(&self, parent: &[u8], node: impl ToString, name: &str) -> Span {
        let node = node.to_string();
        let spans = || self.0.lock().unwrap().clone();
        let is_match =
            |(node_id, span): &(String, Span)| *node_id == node && span.name == name && span.parent_span_id == parent;
        until(&format!("the span {name} of {node:?}"), async || spans().into_iter().find(is_match)).await.1
    }
}

async fn command(environment: &[(&str, &str)], arguments: &[&str]) -> String {
    let output = Command::new(binary()).args(arguments).envs(environment.iter().copied()).output().await.unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{stderr}");
    stderr
}

async fn traced(nodes: u64, environment: &[(&'static str, &'static str)]) -> Cluster {
    // Long election timeouts, since the spans must come from the leader that the test has observed.
    let mut cluster =
        Cluster::new(nodes, Settings { raft: "election_min_ms = 2000\nelection_max_ms = 3000\n", storage: "" });
    for node in &mut cluster.nodes {
        node.environment = environment.to_vec();
    }
    cluster.start_all().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_traced_from_the_command_to_the_disk() {
    for protocol in ["grpc", "http/protobuf"] {
        let collector = Collector::default();
        let mut environment = collector.listen(protocol).await;
        let cluster = traced(1, &environment).await;
        environment.push(("TRACEPARENT", "00-07070707070707070707070707070707-0909090909090909-01"));
        environment.push(("TRACESTATE", "b=1, a=2"));
        command(&environment, &["state", "put", "secret-key", "secret-value", "--endpoints", &cluster.nodes[0].client])
            .await;

        let root = collector.child(&[9; 8], "", "meshstore state put").await;
        let attempt = collector.child(&root.span_id, "", "put_state").await;
        let call = collector.child(&attempt.span_id, 1, PUT).await;
        let proposal = collector.child(&call.span_id, 1, "propose").await;
        let sync = collector.child(&proposal.span_id, 1, "write and sync the log").await;
        let quorum = collector.child(&proposal.span_id, 1, "wait for a quorum").await;
        let apply = collector.child(&proposal.span_id, 1, "apply").await;
        assert_eq!(apply.trace_id, [7; 16]);
        assert_eq!([root.trace_state, apply.trace_state], ["b=1,a=2"; 2]);
        let order = [
            attempt.start_time_unix_nano,
            sync.start_time_unix_nano,
            sync.end_time_unix_nano,
            quorum.end_time_unix_nano,
            apply.end_time_unix_nano,
            attempt.end_time_unix_nano,
        ];
        assert!(order.is_sorted(), "{order:?}");
        assert!(!format!("{:?}", collector.0.lock().unwrap()).contains("secret"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_spans_is_traced_from_its_node_on() {
    let collector = Collector::default();
    let mut cluster = traced(3, &collector.listen("grpc").await).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let state = cluster.node(follower).pinned().state();
    state.put("key", "value").await.unwrap();
    state.get("key").await.unwrap();

    let received = collector.child(&[], follower, PUT).await;
    let forwarded = collector.child(&received.span_id, leader, PUT).await;
    let proposal = collector.child(&forwarded.span_id, leader, "propose").await;
    assert_eq!(collector.child(&proposal.span_id, leader, "apply").await.trace_id, received.trace_id);
    let read = collector.child(&[], follower, "meshstore.v1.Mesh/GetState").await;
    collector.child(&read.span_id, follower, "wait for the read index").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_exports_nothing_passes_its_parent_on_to_the_leader() {
    let collector = Collector::default();
    let mut cluster = traced(3, &collector.listen("grpc").await).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let parent = [("TRACEPARENT", "00-07070707070707070707070707070707-0909090909090909-01"), ("TRACESTATE", "a=1")];
    command(&parent, &["state", "put", "key", "value", "--endpoints", &cluster.node(follower).client]).await;
    let is_proposal = |(node, span): &(String, Span)| {
        *node == leader.to_string() && span.name == "propose" && span.trace_id == [7; 16]
    };
    let proposal =
        until("the proposal", async || collector.0.lock().unwrap().iter().find(|one| is_proposal(one)).cloned());
    assert_eq!(proposal.await.1.trace_state, "a=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_is_reached_with_its_ca_and_a_client_certificate() {
    let cluster = traced(1, &[]).await;
    let home = tempfile::tempdir().unwrap();
    let file = |name: &str| home.path().join("tls").join(name).display().to_string();
    command(&[], &["security", "init", &file(""), "--node", "1=127.0.0.1"]).await;
    let ca = file("ca.crt");
    let certificate = file("node-1.crt");
    let key = file("node-1.key");
    let pem = |path: &str| std::fs::read(path).unwrap();
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(pem(&certificate), pem(&key)));
    let mut server = Server::builder().tls_config(tls.client_ca_root(Certificate::from_pem(pem(&ca)))).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let collector = Collector::default();
    let address = listener.local_addr().unwrap().to_string();
    let service = TraceServiceServer::new(collector.clone());
    tokio::spawn(server.add_service(service).serve_with_incoming(TcpListenerStream::new(listener)));
    let environment = [
        (ENDPOINT, address.as_str()),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "gRPC"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", &ca),
        ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE", &certificate),
        ("OTEL_EXPORTER_OTLP_CLIENT_KEY", &key),
        ("OTEL_PROPAGATORS", "tracecontext,b3"),
    ];
    let stderr =
        command(&environment, &["state", "put", "key", "value", "--endpoints", &cluster.nodes[0].client]).await;
    assert_eq!(stderr, "warning: OTEL_PROPAGATORS=b3 is ignored: meshstore supports tracecontext, baggage\n");
    collector.child(&[], "", "meshstore state put").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traces_that_cannot_be_sent_stop_nothing() {
    let down = (ENDPOINT, "http://127.0.0.1:1");
    let mut cluster = traced(1, &[down, ("NO_PROXY", "*")]).await;
    let put = ["state", "put", "key", "value", "--endpoints", &cluster.nodes[0].client];
    assert_eq!(command(&[down, ("NO_PROXY", "*")], &put).await, "");
    for wrong in [vec![down, ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json")], vec![(ENDPOINT, "no url")]] {
        let stderr = command(&wrong, &put).await;
        assert!(stderr.starts_with("warning: no traces are sent: "), "{wrong:?}: {stderr}");
    }
    cluster.terminate_all().await;
}
