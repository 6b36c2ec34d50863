//! How commands connect to object stores for backups: endpoints, proxies, and the required operations.

use std::{fs, path::Path};

use tokio::net::TcpListener;

use super::restore::run_with;
use crate::cluster::support::bucket::Bucket;

/// A local address with a listener that never responds.
async fn silent_listener() -> (String, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (format!("http://{}", listener.local_addr().unwrap()), listener)
}

/// Creates the files of a backup. Only the name matters, the content is invalid.
fn put(bucket: &Bucket, name: &str) {
    for ending in ["backup", "json"] {
        fs::create_dir_all(bucket.object("old")).unwrap();
        fs::write(bucket.object(&format!("old/{name}.{ending}")), "nothing").unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_location_sets_the_endpoint_and_batch_delete_is_optional() {
    let bucket = Bucket::start().await;
    let (elsewhere, _listener) = silent_listener().await;
    let names = ["20200101T000000.000Z-r1-00000000", "20210101T000000.000Z-r2-00000000"];
    names.iter().for_each(|name| put(&bucket, name));
    let [key, secret] = Bucket::credentials();
    let environment = [key, secret, ("AWS_ENDPOINT_URL_S3", elsewhere.as_str()), ("NO_PROXY", "*")];
    let location = bucket.location("old");
    let prune = ["backup", "prune", &location, "--keep-daily", "0", "--keep-monthly", "0"];
    let (code, out, error) = run_with(&prune, &environment).await;
    assert_eq!((code, error.as_str()), (0, ""), "{out}");
    let exists = |name: &&str| Path::exists(&bucket.object(&format!("old/{name}.backup")));
    assert_eq!(names.iter().filter(|name| exists(name)).count(), 1, "the newest stays: {out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_to_the_store_use_the_proxy_from_the_environment() {
    // The object store itself acts as the proxy. The endpoint in the URL never responds, so the command works only
    // through the proxy.
    let bucket = Bucket::start().await;
    let (unresponsive, _listener) = silent_listener().await;
    put(&bucket, "20200101T000000.000Z-r1-00000000");
    let [key, secret] = Bucket::credentials();
    let location = format!("s3://backups/old?endpoint={unresponsive}");
    let prune = ["backup", "prune", &location, "--keep-daily=1", "--keep-monthly=1", "--dry-run"];
    let (code, out, error) =
        run_with(&prune, &[key, secret, ("HTTP_PROXY", bucket.endpoint.as_str()), ("NO_PROXY", "")]).await;
    assert!(code == 0 && out.contains("1 kept"), "{out}{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_proxy_is_reported_without_its_password() {
    let (store, _store) = silent_listener().await;
    let (proxy, _proxy) = silent_listener().await;
    let with_password = proxy.replace("://", "://ada:hidden@");
    let [key, secret] = Bucket::credentials();
    let list = async |no_proxy| {
        let environment =
            [key, secret, ("HTTP_PROXY", with_password.as_str()), ("NO_PROXY", no_proxy), ("AWS_TIMEOUT", "50ms")];
        run_with(&["backup", "list", &format!("s3://backups/old?endpoint={store}")], &environment).await
    };
    let ((code, _, proxied), (_, _, direct)) = tokio::join!(list(""), list("127.0.0.1"));
    assert!(code == 1 && proxied.contains(&format!("the proxy {proxy},")) && !proxied.contains("hidden"), "{proxied}");
    assert!(direct.contains("cannot list") && !direct.contains("proxy"), "{direct}");
}
