//! A node's notifications to systemd, received on a socket of the test.

use std::time::Duration;

use meshstore_test_support::processes::{Cluster, Settings};
use tokio::{net::UnixDatagram, time::timeout};

/// The messages up to and including the first one that begins with this text.
async fn messages_until(socket: &UnixDatagram, expected: &str) -> Vec<String> {
    let mut messages = Vec::new();
    let listen = async {
        while !messages.last().is_some_and(|last: &String| last.starts_with(expected)) {
            let mut buffer = [0; 4096];
            let length = socket.recv(&mut buffer).await.unwrap();
            messages.push(String::from_utf8_lossy(&buffer[..length]).trim_end().to_owned());
        }
    };
    let received = timeout(Duration::from_secs(60), listen).await;
    assert!(received.is_ok(), "{expected} was not told: {messages:?}");
    messages
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_ready_with_a_quorum_and_alive_without_one() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let mut cluster = Cluster::new(2, Settings::default());
    // systemd sets `WATCHDOG_PID` to the process that must ping the watchdog, so a wrapper does the same.
    let program = home.path().join("meshstore");
    let script = format!("#!/bin/sh\nWATCHDOG_PID=$$ exec '{}' \"$@\"\n", cluster.node(1).binary.display());
    std::fs::write(&program, script).unwrap();
    std::fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let node = cluster.node(1);
    node.binary = program;
    node.environment = vec![("NOTIFY_SOCKET", path.to_str().unwrap().to_owned().leak()), ("WATCHDOG_USEC", "400000")];
    node.start();
    let alone = messages_until(&socket, "WATCHDOG=1").await;
    assert!(alone.len() == 2 && alone[0].starts_with("STATUS=not ready: starting"), "{alone:?}");

    cluster.node(2).start();
    let formed = messages_until(&socket, "READY=1").await;
    assert_eq!(formed[formed.len() - 2], "STATUS=ready");

    cluster.node(2).kill();
    messages_until(&socket, "STATUS=not ready").await;
    for _ in 0..3 {
        messages_until(&socket, "WATCHDOG=1").await;
    }
    cluster.node(1).signal(rustix::process::Signal::TERM);
    messages_until(&socket, "STOPPING=1").await;
    drop(socket);
    assert!(cluster.node(1).exit().await.success());
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_name_with_an_at_sign_is_an_abstract_socket() {
    use std::os::{linux::net::SocketAddrExt, unix::net};

    let name = format!("meshstore-test-{}", std::process::id());
    let socket = net::UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_nonblocking(true).unwrap();
    let socket = UnixDatagram::from_std(socket).unwrap();
    let mut cluster = Cluster::new(1, Settings::default());
    cluster.node(1).environment = vec![("NOTIFY_SOCKET", format!("@{name}").leak()), ("WATCHDOG_USEC", "0")];
    cluster.node(1).start();
    let messages = messages_until(&socket, "READY=1").await;
    assert!(!messages.contains(&"WATCHDOG=1".into()), "{messages:?}");
    assert!(cluster.node(1).log().contains("WATCHDOG_USEC=0 must be a number above 0"));
}
