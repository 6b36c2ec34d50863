//! Monitoring of nodes over HTTP and gRPC, with and without a quorum: health, reflection, metrics. Also the tracing of calls in
//! logs.

use std::collections::BTreeSet;

use meshstore::{
    client::{
        ReadMode,
        topology::{JoinPolicy, MeshChange, Spec},
    },
    proto::v1::{GetStateRequest, PutStateRequest, mesh_client::MeshClient},
};
use meshstore_test_support::{
    keys::KeyFile,
    processes::{Cluster, Settings, http_get, http_post, run, until},
};
use serde_json::Value;
use tokio_stream::StreamExt;
use tonic::{Request, transport::Channel};
pub use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tonic_reflection::pb::{
    v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    },
    v1alpha,
};

const MESH: &str = "meshstore.v1.Mesh";

pub fn channel(address: &str) -> Channel {
    Channel::from_shared(format!("http://{address}")).unwrap().connect_lazy()
}

pub async fn health(address: &str, service: &str) -> Option<ServingStatus> {
    let request = HealthCheckRequest { service: service.into() };
    Some(HealthClient::new(channel(address)).check(request).await.ok()?.into_inner().status())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_a_missing_quorum_with_the_reason() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let leader = cluster.leader().await;
    for node in &cluster.nodes {
        for service in ["", MESH] {
            let serving =
                async || health(&node.client, service).await.filter(|status| *status == ServingStatus::Serving);
            until("a node to say that it serves", serving).await;
        }
        assert_eq!(health(&node.client, "no.such.Service").await, None);
    }
    let others: Vec<u64> = cluster.nodes.iter().map(|node| node.id).filter(|id| *id != leader).collect();
    for id in &others {
        cluster.node(*id).pause();
    }
    let client = cluster.node(leader).client.clone();
    let http = cluster.node(leader).http.clone();
    let refuses = async || health(&client, MESH).await.filter(|status| *status == ServingStatus::NotServing);
    until("the node to say that it does not serve", refuses).await;
    let (code, reason) = http_get(&http, "/readyz").await.unwrap();
    assert_eq!(code, 503);
    let truth = ["no quorum responds to it", "no leader is known"];
    assert!(reason.starts_with("not ready: ") && truth.iter().any(|truth| reason.contains(truth)), "{reason}");
    assert_eq!(cluster.node(leader).metric("ready").await, Some(0));
    assert_eq!(http_get(&http, "/livez").await.unwrap().0, 200);
    for id in &others {
        cluster.node(*id).resume();
    }
    let serves = async || health(&client, "").await.filter(|status| *status == ServingStatus::Serving);
    until("the node to serve again", serves).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_new_cluster_reports_which_nodes_it_waits_for() {
    let mut cluster = Cluster::new(2, Settings::default());
    let missing = format!("node 2 at {}", cluster.node(2).peer);
    let node = cluster.node(1);
    node.start();
    let call = async || http_post(&node.client, "/v3/kv/range", "{}").await;
    let responses = [until("the node to refuse a call", call).await, http_get(&node.http, "/readyz").await.unwrap()];
    for (code, text) in responses {
        assert!(code == 503 && text.contains("node 1 is waiting for") && text.contains(&missing), "{code} {text}");
    }
    for (command, exit_code) in
        [(&["status"][..], 4), (&["doctor"], 5), (&["--timeout", "500ms", "state", "get", "a"], 4)]
    {
        let (code, out, error) = run(&[&["--endpoints", &node.client], command].concat());
        assert!(code == exit_code && format!("{out}{error}").contains(&missing), "{command:?}: {code} {out} {error}");
    }
    // A client that was refused recovers by itself.
    let client = node.pinned();
    assert!(client.cluster().status_of_all(false).await[0].1.is_err());
    cluster.node(2).start();
    cluster.node(1).ready().await;
    client.state().put("a", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_lists_its_grpc_services() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let address = cluster.nodes[0].client.clone();
    let mut client = ServerReflectionClient::new(channel(&address));
    let requested = [
        MessageRequest::ListServices(String::new()),
        MessageRequest::FileContainingSymbol("meshstore.v1.ConsensusLog".into()),
        MessageRequest::FileContainingSymbol("no.such.Service".into()),
    ];
    let requests =
        requested.map(|request| ServerReflectionRequest { host: String::new(), message_request: Some(request) });
    let mut responses = client.server_reflection_info(tokio_stream::iter(requests)).await.unwrap().into_inner();
    let mut next = async || responses.next().await.unwrap().map(|response| response.message_response.unwrap());
    let Ok(MessageResponse::ListServicesResponse(listed)) = next().await else { panic!("no list of services") };
    let names: Vec<&str> = listed.service.iter().map(|service| service.name.as_str()).collect();
    for name in [MESH, "meshstore.v1.Cluster", "grpc.health.v1.Health"] {
        assert!(names.contains(&name), "{names:?}");
    }
    assert!(!names.contains(&"meshstore.v1.Peer"), "{names:?}");
    assert!(matches!(next().await, Ok(MessageResponse::FileDescriptorResponse(_))));
    assert!(!matches!(next().await, Ok(MessageResponse::FileDescriptorResponse(_))));

    // Most tools use the older version `v1alpha` of the reflection service.
    let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel(&address));
    let requested = v1alpha::server_reflection_request::MessageRequest::ListServices(String::new());
    let request = v1alpha::ServerReflectionRequest { host: String::new(), message_request: Some(requested) };
    let mut responses = client.server_reflection_info(tokio_stream::once(request)).await.unwrap().into_inner();
    let response = responses.next().await.unwrap().unwrap().message_response.unwrap();
    let v1alpha::server_reflection_response::MessageResponse::ListServicesResponse(first) = response else {
        panic!("no list of services")
    };
    assert_eq!(first.service.iter().map(|service| service.name.as_str()).collect::<Vec<_>>(), names);
}

/// All metric names in a text.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let part = |c: char| c.is_ascii_lowercase() || c == '_';
    let starts = text.match_indices("meshstore_").map(|(at, _)| &text[at..]);
    starts.map(|rest| &rest[..rest.find(|c| !part(c)).unwrap_or(rest.len())]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_in_the_dashboard_and_the_docs_is_exported() {
    let cluster = crate::cluster::encryption::start(3, Settings::default(), Some(&KeyFile::generate())).await;
    let client = cluster.client();
    let leader = cluster.leader().await;
    client.state().put("key", "value").await.unwrap();
    client.state().get("key").await.unwrap();
    client.clone().with_read(ReadMode::AtLeast(1)).state().get("key").await.unwrap();
    assert!(client.state().get("no such key").await.is_err());
    // A mailbox with a delivery, which has missed a publication.
    let audit = client.mailbox("audit");
    client
        .mailboxes()
        .subscribe(meshstore::client::mailbox::Subscription::new("audit", "news").with_max_pending(1))
        .await
        .unwrap();
    for _ in 0..2 {
        audit.publish("news", "").await.unwrap();
    }
    drop(audit.next().await.unwrap());
    // A service with mail, but no instance.
    let open = MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() };
    client.topology().apply(Spec { mesh: "lab".into(), mesh_change: open, ..Spec::default() }, None).await.unwrap();
    audit.send("services/lab/billing", "").await.unwrap();
    let node = cluster.nodes.iter().find(|node| node.id == leader).unwrap();
    let (_, text) = http_get(&node.http, "/metrics").await.unwrap();
    assert!(text.contains(r#"meshstore_service_backlog{mesh="lab",service="billing"} 1"#));
    assert!(text.contains(r#"meshstore_queue_discarded_total{mailbox="audit",cause="missed"} 1"#));
    let shown: BTreeSet<&str> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .flat_map(|line| metrics_in(line).into_iter().take(1))
        .collect();
    let dashboard: Value = serde_json::from_str(include_str!("../../../docs/grafana.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let rows: Vec<&str> =
        panels.iter().filter(|panel| panel["type"] == "row").map(|row| row["title"].as_str().unwrap()).collect();
    assert_eq!(rows, ["Health", "Traffic", "Latency", "Raft", "Storage"]);
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let requested: Vec<&str> = targets.map(|target| target["expr"].as_str().unwrap()).collect();
    assert!(requested.len() > 40);
    for name in requested.iter().flat_map(|expression| metrics_in(expression)) {
        assert!(shown.contains(name), "the dashboard asks for {name}, which no node shows");
    }
    // Histograms are documented by their name without suffix.
    let is_shown = |name: &str| shown.contains(name) || shown.contains(format!("{name}_count").as_str());
    let document = include_str!("../../../docs/guides/monitoring.md");
    // These exist only with backups, TLS and overload. `schedule`, `first_steps` and `overload` test them.
    let occasional = ["meshstore_backup_", "meshstore_certificate_", "meshstore_writes_shed_"];
    let always = |name: &&str| !occasional.iter().any(|prefix| name.starts_with(prefix));
    for name in metrics_in(document).into_iter().filter(always) {
        assert!(is_shown(name), "docs/guides/monitoring.md names {name}, which no node shows");
    }
    let documented = metrics_in(document);
    for name in shown {
        let whole = ["_bucket", "_count", "_sum"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
        assert!(
            documented.contains(name) || documented.contains(whole),
            "docs/guides/monitoring.md does not name {name}"
        );
    }
    for line in [
        "meshstore_ready 1",
        "meshstore_reads_total{mode=\"at_least\"} ",
        "meshstore_calls_total{method=\"Mesh/GetState\",code=\"NotFound\"} 1",
        "meshstore_member_lag_entries{member=\"",
    ] {
        assert!(text.lines().any(|found| found.starts_with(line)), "{line}\n{text}");
    }
    for histogram in ["log_sync_seconds", "commit_seconds", "apply_seconds", "read_index_seconds"] {
        assert!(node.metric(&format!("{histogram}_count")).await.unwrap() > 0, "{histogram}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_is_traceable_from_the_follower_to_the_log_entry_on_all_nodes() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let mut cluster = Cluster::new(3, Settings::default());
    for node in &mut cluster.nodes {
        node.log_level = "info,openraft=error,meshstore=debug";
    }
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let mut client = MeshClient::new(channel(&cluster.node(follower).client));
    let mut request = Request::new(PutStateRequest { key: "key".into(), value: "value".into(), ..Default::default() });
    request.metadata_mut().insert("traceparent", format!("00-{TRACE}-00f067aa0ba902b7-01").parse().unwrap());
    client.put_state(request).await.unwrap();
    // The leader logs the log entry of the call, together with its trace id.
    let node = cluster.node(leader);
    let line = until("the leader to log the call", async || {
        node.log().lines().find(|line| line.contains(TRACE) && line.contains("entry=")).map(str::to_owned)
    })
    .await;
    assert!(line.contains("method=\"/meshstore.v1.Mesh/PutState\"") && line.contains("principal=anonymous"), "{line}");
    let entry = line.split("proposed, and applied here").nth(1).unwrap().split("entry=").nth(1).unwrap();
    let entry = entry.split(' ').next().unwrap().to_owned();
    for id in 1..=3 {
        let node = cluster.node(id);
        let applied = format!("apply{{entry={entry}}}");
        until(&format!("node {id} to log that it applied {entry}"), async || {
            node.log().contains(&applied).then_some(())
        })
        .await;
    }
    // The follower that received the call logs the same trace id. An invalid trace id is replaced.
    let log = cluster.node(follower).log();
    assert!(log.lines().any(|line| line.contains(TRACE) && line.contains("passed on to the leader")), "{log}");
    let mut bad = Request::new(GetStateRequest { key: "no such key".into(), ..Default::default() });
    bad.metadata_mut().insert("traceparent", "00-nonsense-00".parse().unwrap());
    assert!(client.get_state(bad).await.is_err());
    let node = cluster.node(follower);
    let line = until("the follower to log the failure", async || {
        node.log().lines().find(|line| line.contains("a call failed") && line.contains("NotFound")).map(str::to_owned)
    })
    .await;
    let trace = line.split("trace=\"").nth(1).unwrap().split('"').next().unwrap();
    assert!(trace.len() == 32 && trace.bytes().all(|digit| digit.is_ascii_hexdigit()), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_etcd_probes_report_whether_there_is_a_leader() {
    let mut cluster = Cluster::start(2, Settings::default()).await;
    let address = cluster.nodes[0].client.clone();
    let expect = async |path: &str, code: u16, text: &str| {
        let is_expected = |(got, body): &(u16, String)| *got == code && body.contains(text);
        until(&format!("{path} to say {text}"), async || http_get(&address, path).await.filter(is_expected)).await;
    };
    expect("/health", 200, r#""health":"true""#).await;
    expect("/readyz?verbose", 200, "[+]linearizable_read ok").await;
    expect("/readyz/nothing", 404, "no such check").await;
    expect("/metrics", 200, "\netcd_server_has_leader 1").await;

    cluster.nodes[1].kill();
    expect("/health", 503, "RAFT NO LEADER").await;
    expect("/readyz", 503, "[-]linearizable_read failed").await;
    expect("/metrics", 200, "\netcd_server_has_leader 0").await;
    expect("/health?serializable=true", 200, r#""health":"true""#).await;
    for path in ["/livez", "/readyz?exclude=linearizable_read", "/readyz/serializable_read"] {
        expect(path, 200, "ok").await;
    }
}
