//! Invalid input from the network: random bytes, silent connections, and excessive calls. The nodes must continue to serve all
//! other clients.

use std::time::Duration;

use meshstore::proto::v1::{GetStateRequest, PutStateRequest, mesh_client::MeshClient};
use meshstore_test_support::processes::{Cluster, EAGER, Settings, until};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};
use tonic::Code;

use crate::cluster::support::{load::Load, verify::verify_data};

const BYTES: usize = 100;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Pseudo-random bytes, which are the same in every run.
fn noise(seed: u64, count: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[3]
    };
    (0..count).map(|_| next()).collect()
}

fn frame(length: u32, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = length.to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// Invalid first bytes of a connection, for HTTP/2, TLS and HTTP/1.
fn openings(seed: u64) -> Vec<Vec<u8>> {
    let settings = frame(0, 4, 0, 0, &[]);
    let after_preface = |frames: &[u8]| [PREFACE, &settings, frames].concat();
    vec![
        noise(seed, 1),
        noise(seed, 10_000),
        PREFACE[..PREFACE.len() / 2].to_vec(),
        [PREFACE, &noise(seed, 2_000)].concat(),
        after_preface(&[]),
        // A frame with a length of 16 MiB, invalid headers, an unexpected continuation, an invalid window update.
        after_preface(&frame(0xFF_FFFF, 0, 0, 1, &noise(seed, 500))),
        after_preface(&frame(200, 1, 4, 1, &noise(seed, 200))),
        after_preface(&frame(100, 9, 0, 7, &noise(seed, 100))),
        after_preface(&frame(4, 8, 0, 0, &[0; 4])),
        // A TLS handshake that stops, and incomplete HTTP/1 requests.
        [&[0x16, 3, 1, 2, 0, 1][..], &noise(seed, 500)].concat(),
        [b"GET /metrics HTTP/1.1\r\nX: ".to_vec(), vec![b'x'; 100_000]].concat(),
        b"POST /readyz HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\nshort".to_vec(),
    ]
}

/// Connects, sends these bytes, and waits shortly for a response. Returns the open connection.
async fn send_bytes(address: &str, bytes: &[u8]) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    // The node may close the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    let _ = timeout(Duration::from_millis(50), stream.read(&mut [0; 1_024])).await;
    Some(stream)
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_on_every_port() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let mut connections = JoinSet::new();
    for node in &cluster.nodes {
        for (seed, address) in [&node.client, &node.peer, &node.http].into_iter().enumerate() {
            for opening in openings(node.id * 3 + seed as u64).into_iter().cycle().take(60) {
                let address = address.clone();
                connections.spawn(async move { send_bytes(&address, &opening).await });
            }
        }
    }
    // Keeps all connections open until the last one is established.
    let streams = connections.join_all().await;
    load.more(300).await;
    drop(streams);
    load.more(100).await;
    for node in &mut cluster.nodes {
        node.ready().await;
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn two_thousand_idle_connections() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    let mut idle = Vec::new();
    for number in 0..2_000 {
        let address = [&node.client, &node.client, &node.peer, &node.http][number % 4];
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    load.more(500).await;
    cluster.node(leader).ready().await;
    drop(idle);
    load.more(100).await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

/// Even with too many connections, a node must have file descriptors left to flush its data.
#[tokio::test(flavor = "multi_thread")]
async fn more_connections_than_a_node_may_open() {
    let mut cluster = Cluster::new(3, EAGER);
    for node in &mut cluster.nodes {
        node.open_files = Some(256);
    }
    cluster.start_all().await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let leader = cluster.leader().await;
    let mut idle = Vec::new();
    for number in 0..600 {
        let node = cluster.node(leader);
        let address = [&node.client, &node.peer][number % 2];
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    until("the node to turn connections away", async || {
        cluster.node(leader).log().contains("too many connections").then_some(())
    })
    .await;
    let applied = cluster.node(leader).metric("log_applied_index").await.unwrap();
    load.more(300).await;
    until("a flush meanwhile", async || {
        cluster.node(leader).metric("flushed_index").await.filter(|flushed| *flushed > applied)
    })
    .await;
    drop(idle);
    cluster.node(leader).ready().await;
    cluster.node(leader).pinned().state().list_all("").await.unwrap();
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_too_large() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    for id in [cluster.leader().await, cluster.follower().await] {
        let address = format!("http://{}", cluster.node(id).client);
        let mut client = MeshClient::connect(address).await.unwrap();
        let put = |bytes: usize| PutStateRequest {
            key: "large".into(),
            value: vec![7; bytes].into(),
            ..PutStateRequest::default()
        };
        for (bytes, code) in
            [(100 << 20, Code::OutOfRange), (6 << 20, Code::OutOfRange), (2 << 20, Code::InvalidArgument)]
        {
            let status = client.put_state(put(bytes)).await.unwrap_err();
            assert_eq!(status.code(), code, "{bytes} bytes at node {id}: {status}");
        }
        client.put_state(put(1 << 20)).await.unwrap();
    }
    let value = cluster.client().state().get("large").await.unwrap();
    assert_eq!((value.version, value.value.len()), (2, 1 << 20));
}

/// Without a quorum, a node cannot serve linearizable reads, but it must end such calls with an error.
#[tokio::test(flavor = "multi_thread")]
async fn calls_without_a_deadline_still_end_without_a_quorum() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    cluster.node(2).kill();
    cluster.node(3).kill();
    let client = MeshClient::connect(format!("http://{}", cluster.node(1).client)).await.unwrap();
    let mut calls = JoinSet::new();
    for number in 0..50 {
        let mut client = client.clone();
        calls.spawn(async move {
            if number % 2 == 0 {
                let put =
                    PutStateRequest { key: format!("key-{number}"), value: "x".into(), ..PutStateRequest::default() };
                client.put_state(put).await.map(drop)
            } else {
                client.get_state(GetStateRequest { read: None, key: "key".into() }).await.map(drop)
            }
        });
    }
    let ended = timeout(Duration::from_secs(60), calls.join_all()).await.expect("every call ends");
    for outcome in ended {
        let code = outcome.unwrap_err().code();
        assert!([Code::Unavailable, Code::DeadlineExceeded, Code::Unknown].contains(&code), "{code}");
    }
    cluster.start_all().await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    assert!(load.finish().await.failures().is_empty());
}
