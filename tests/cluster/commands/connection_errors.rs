//! Connection mistakes: the wrong one of a node's three ports, missing credentials, and a key with a passphrase. The
//! error must identify each.

use std::{fs, io::Write};

use meshstore_test_support::processes::{Cluster, Settings, http_get, run, text, until};

use crate::cluster::security::tls::Secured;

#[track_caller]
fn assert_fails_with(arguments: &[&str], part: &str) {
    let (code, _, stderr) = run(arguments);
    assert!(code != 0 && stderr.contains(part), "{arguments:?}: {stderr}");
}

/// Checks the error that a new node logs when its `--join` names this address.
async fn assert_join_fails_with(cluster: &mut Cluster, address: &str, part: &str) {
    let node = cluster.node(2);
    node.join = vec![address.into()];
    node.start();
    until(part, async || node.log().contains(part).then_some(())).await;
    node.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wrong_port_of_a_node_is_diagnosed() {
    let mut cluster = Cluster::start(1, Settings::default()).await;
    let node = &cluster.nodes[0];
    let client = node.client.clone();
    let peer = node.peer.clone();
    let http = node.http.clone();
    for (address, part) in [(&peer, "this is a node's peer address"), (&http, "this is a node's HTTP address")] {
        for command in [&["state", "get", "a"][..], &["state", "put", "a", "b"], &["watch", "state", "a"], &["doctor"]]
        {
            assert_fails_with(&[&["--endpoints", address], command].concat(), part);
        }
    }
    let (code, _, stderr) = run(&["--endpoints", &format!("{http},{peer},{client}"), "state", "put", "a", "b"]);
    assert_eq!(code, 0, "one right address is enough: {stderr}");
    assert!(http_get(&client, "/").await.unwrap().1.contains("are at the node's HTTP address"));

    cluster.prepare_node(2);
    for (address, part) in [(&client, "is a node's client address"), (&http, "is a node's HTTP address")] {
        assert_fails_with(&["--endpoints", &client, "member", "add", "2", address], part);
        assert_join_fails_with(&mut cluster, address, part).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_distinguishes_missing_credentials_from_an_outage() {
    let secured = Secured::start(1).await;
    let endpoint = &secured.cluster.nodes[0].client;
    assert_fails_with(&["status", "--endpoints", endpoint, "--ca", &secured.ca()], "check your credentials");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wrong_port_of_a_node_with_tls_is_diagnosed() {
    let mut secured = Secured::start(1).await;
    let tls = secured.tls.clone();
    let ca = secured.ca();
    assert_eq!(run(&["security", "cert", text(&tls), "--node", "2=127.0.0.1"]).0, 0);
    let node = &secured.cluster.nodes[0];
    let client = node.client.clone();
    let peer = node.peer.clone();
    let http = node.http.clone();
    let toml = node.toml.clone();
    let token = tls.join("admin.token");
    let cert = tls.join("admin.crt");
    let key = tls.join("admin.key");
    let get = |address: &str, flags: &[&str], part| {
        assert_fails_with(&[&["state", "get", "a", "--endpoints", address], flags].concat(), part)
    };
    let with_token = ["--ca", &ca, "--token-file", text(&token)];
    get(&peer, &with_token, "as a node's peer address does");
    get(&peer, &["--ca", &ca, "--cert", text(&cert), "--key", text(&key)], "this is a node's peer address");
    get(&http, &with_token, "this is its HTTP address");
    secured.cluster.prepare_node(2);
    assert_join_fails_with(&mut secured.cluster, &client, "is a node's client address").await;
    assert_join_fails_with(&mut secured.cluster, &http, "this is its HTTP address").await;

    secured.cluster.node(1).kill();
    fs::write(&toml, fs::read_to_string(&toml).unwrap().replace("[tls]\n", "[tls]\nhttp = true\n")).unwrap();
    secured.cluster.node(1).start();
    until("the node to listen", async || secured.cluster.nodes[0].log().contains("serving clients").then_some(()))
        .await;
    get(&http, &with_token, "this is a node's HTTP address");
    get(&http, &["--timeout", "3s"], "if this is a node's HTTP address");
    assert_join_fails_with(&mut secured.cluster, &http, "is a node's HTTP address").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_passphrase_is_diagnosed() {
    let mut secured = Secured::new(1);
    let tls = secured.tls.clone();
    let ca = secured.ca();
    let cert = tls.join("admin.crt");
    let key = tls.join("admin.key");
    let cause = "is encrypted with a passphrase";
    for locked in [
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
        "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n-----END EC PRIVATE KEY-----\n",
    ] {
        for name in ["admin.key", "node-1.key", "ca.key"] {
            fs::write(tls.join(name), locked).unwrap();
        }
        let node = secured.cluster.node(1);
        assert_fails_with(
            &["state", "list", "--endpoints", &node.client, "--ca", &ca, "--cert", text(&cert), "--key", text(&key)],
            cause,
        );
        assert_fails_with(&["security", "cert", text(&tls), "--person", "ada"], cause);
        assert!(node.refusal(1).await.contains(cause));
    }
    let mut identity = tempfile::NamedTempFile::new().unwrap();
    identity.write_all(b"age-encryption.org/v1\n-> scrypt AAAA 18\n").unwrap();
    assert_fails_with(&["backup", "inspect", &ca, "--identity", text(identity.path())], cause);
}
