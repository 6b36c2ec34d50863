//! Clients whose certificates and tokens are replaced while they work.

use std::{
    fs,
    os::unix::fs::symlink,
    process::Stdio,
    time::{Duration, SystemTime},
};

use meshstore::{
    Client, Error,
    client::{Builder, Event, Isolation, Keys, Principal, Target, Tls, Watch},
};
use meshstore_api::model::millis;
use meshstore_platform::security::issue::{Authority, Issued};
use meshstore_test_support::processes::{binary, text, until};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    sync::oneshot,
    time::timeout,
};

use super::tls::{Secured, done, file};

const LONG: Duration = Duration::from_secs(120);

fn builder(secured: &Secured) -> Builder {
    Client::builder().endpoints(secured.cluster.endpoints()).deadline(LONG).tls(Tls::from_file(secured.ca()))
}

fn read(secured: &Secured, name: &str) -> String {
    fs::read_to_string(secured.tls.join(name)).unwrap()
}

async fn until_accepted(secured: &Secured, client: Builder) {
    secured.cluster.nodes[0].reload();
    until("the node to accept the credentials", async || client.clone().connect().await.ok()).await;
}

async fn until_refused(secured: &Secured, client: Builder) {
    secured.cluster.nodes[0].reload();
    let is_refused = async || matches!(client.clone().connect().await, Err(Error::Unauthenticated(_))).then_some(());
    until("the node to refuse the credentials", is_refused).await;
}

async fn new_token(secured: &Secured) -> String {
    let token = done(&["security", "token", "add", text(&secured.tls), "--person", "admin"]);
    until_accepted(secured, builder(secured).token(&token)).await;
    token
}

async fn revoke(secured: &Secured, token: &str) {
    done(&["security", "token", "revoke", text(&secured.tls), token.split('_').nth(1).unwrap()]);
    until_refused(secured, builder(secured).token(token)).await;
}

/// Puts a new token at `mounted/token` as Kubernetes does, by swapping a symlink, and revokes the previous one.
async fn rotate_token(secured: &Secured) -> String {
    let path = file(&secured.tls, "mounted/token");
    let previous = fs::read_to_string(&path);
    let directory = tempfile::tempdir_in(&secured.tls).unwrap().keep();
    fs::write(directory.join("token"), new_token(secured).await).unwrap();
    symlink(directory, secured.tls.join("link")).unwrap();
    fs::rename(secured.tls.join("link"), secured.tls.join("mounted")).unwrap();
    if let Ok(previous) = previous {
        revoke(secured, &previous).await;
    }
    path
}

fn issue(secured: &Secured, lifetime: Duration) -> Issued {
    let ca = Authority::open(&read(secured, "ca.crt"), &read(secured, "ca.key")).unwrap();
    let now_ms = millis(SystemTime::UNIX_EPOCH.elapsed().unwrap());
    ca.client(&Principal::Person("admin".into()), now_ms, lifetime).unwrap()
}

async fn next_revision(watch: &mut Watch) -> Result<u64, Error> {
    loop {
        match watch.next().await? {
            Event::Changes { revision, resynced: false, .. } => return Ok(revision),
            event => assert!(matches!(event, Event::Progress { .. }), "{event:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ongoing_client_operations_survive_a_token_rotation() {
    let secured = Secured::start(1).await;
    let path = rotate_token(&secured).await;
    let client = builder(&secured).token_file(&path).connect().await.unwrap();
    let without_session = builder(&secured).token_file(&path).exactly_once(false).connect().await.unwrap();
    let mut watch = client.watch(Target::State(Keys::All)).start().await.unwrap();
    let lock = client.lock("job").with_ttl(LONG).acquire(LONG).await.unwrap();
    let transaction = client.begin_interactive_for(Isolation::Serializable, LONG).await.unwrap();
    transaction.routes().save("route", "a").await.unwrap();
    let mailbox = client.mailbox("inbox");
    let consumer = tokio::spawn(async move { mailbox.next().await?.ack().await });

    let writers = [lock.client(), without_session];
    let (stop, mut stopped) = oneshot::channel();
    let writing = tokio::spawn(async move {
        loop {
            let is_last_round = stopped.try_recv().is_ok();
            for writer in &writers {
                let written = writer.state().put("key", "value").await.unwrap();
                assert_eq!(next_revision(&mut watch).await, Ok(written.revision));
            }
            if is_last_round {
                return watch;
            }
        }
    });
    for _ in 0..3 {
        rotate_token(&secured).await;
    }
    stop.send(()).unwrap();
    let mut watch = writing.await.unwrap();
    client.mailbox("sender").send("inbox", "hello").await.unwrap();
    consumer.await.unwrap().unwrap();
    transaction.commit().await.unwrap();
    client.leases().keep_alive(lock.lease()).await.unwrap();

    // Without a replacement token, the caller gets the node's error.
    revoke(&secured, &read(&secured, "mounted/token")).await;
    let refusal = Error::Unauthenticated("the token is unknown here, or was revoked".into());
    assert_eq!(client.state().put("key", "value").await.unwrap_err(), refusal);
    assert_eq!(next_revision(&mut watch).await, Err(refusal));
    fs::remove_file(path).unwrap();
    let refusal = client.state().put("key", "value").await.unwrap_err().to_string();
    assert!(refusal.contains("was revoked; the client cannot reload its files"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_can_rotate_to_a_token_of_another_principal() {
    let secured = Secured::start(1).await;
    let path = rotate_token(&secured).await;
    let client = builder(&secured).token_file(&path).connect().await.unwrap();
    client.policy().add_grant("service/shop", "write state".parse().unwrap(), "a test", None).await.unwrap();
    let token = done(&["security", "token", "add", text(&secured.tls), "--service", "shop"]);
    until_accepted(&secured, builder(&secured).token(&token)).await;
    fs::write(&path, token).unwrap();
    // The first token stays valid, so no refusal makes the client read the file.
    let denied = until("the new token to be used", async || client.policy().quotas().await.err()).await;
    assert!(matches!(denied, Error::PermissionDenied(_)), "{denied}");
    client.state().put("key", "value").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_replaced_before_it_expires() {
    let secured = Secured::start(1).await;
    let cert = secured.tls.join("own.crt");
    let key = secured.tls.join("own.key");
    let with_files = builder(&secured).tls(Tls::from_file(secured.ca()).identity_files(&cert, &key));
    let mut lifetime = Duration::from_secs(2);
    let (first, client, mut watch) = until("a certificate to last until the watch has begun", async || {
        lifetime *= 2;
        let first = issue(&secured, lifetime);
        fs::write(&cert, &first.cert).unwrap();
        fs::write(&key, &first.key).unwrap();
        let client = with_files.clone().connect().await.ok()?;
        let watch = client.watch(Target::State(Keys::All)).start().await.ok()?;
        Some((first, client, watch))
    })
    .await;

    // The new private key is written only after the first certificate has expired.
    let second = issue(&secured, 10 * LONG);
    fs::write(&cert, second.cert).unwrap();
    until_refused(&secured, builder(&secured).tls(Tls::from_file(secured.ca()).identity(first.cert, first.key))).await;
    fs::write(&key, second.key).unwrap();
    assert!(client.cluster().status_of_all(false).await[0].1.is_ok());
    let written = client.state().put("key", "value").await.unwrap();
    assert_eq!(next_revision(&mut watch).await, Ok(written.revision));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_follows_the_cluster_to_another_ca() {
    let mut secured = Secured::start(1).await;
    let next = Secured::new(1);
    let tls = Tls::from_file(secured.ca()).identity_files(next.tls.join("admin.crt"), next.tls.join("admin.key"));
    let following = builder(&secured).tls(tls).connect_lazy().unwrap();
    let tls = Tls::new(read(&secured, "ca.crt")).identity(read(&next, "admin.crt"), read(&next, "admin.key"));
    let early = builder(&secured).tls(tls.clone()).connect_lazy().unwrap();
    assert!(matches!(early.state().put("key", "value").await, Err(Error::Unauthenticated(_))));

    fs::write(secured.ca(), read(&secured, "ca.crt") + &read(&next, "ca.crt")).unwrap();
    until_accepted(&secured, builder(&secured).tls(tls)).await;
    early.state().put("key", "value").await.expect("it does not keep the connection that was refused");

    secured.cluster.node(1).kill();
    for name in ["ca.crt", "node-1.crt", "node-1.key"] {
        fs::copy(next.tls.join(name), secured.tls.join(name)).unwrap();
    }
    secured.cluster.start_all().await;
    following.state().put("key", "value").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_reloads_its_token_file() {
    let secured = Secured::start(1).await;
    let path = rotate_token(&secured).await;
    let state = builder(&secured).token_file(&path).connect().await.unwrap().state();
    state.put("before", "value").await.unwrap();
    let mut command = Command::new(binary());
    command.args(["watch", "state", "--current", "--timeout", "2m", "--endpoints", &secured.cluster.nodes[0].client]);
    command.env_clear().env("MESHSTORE_CA", secured.ca()).env("MESHSTORE_TOKEN_FILE", path);
    let mut watch = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut until_printed = async |key| {
        while !timeout(LONG, lines.next_line()).await.unwrap().unwrap().expect("the command goes on").contains(key) {}
    };
    until_printed("before").await;
    rotate_token(&secured).await;
    state.put("later", "value").await.unwrap();
    until_printed("later").await;
}
