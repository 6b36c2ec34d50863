//! Large values and messages cross a low-bandwidth link in one attempt.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use meshstore::{Client, testing::Cluster};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::start;

async fn throttled(nodes: &str, links: &str) -> (Cluster, Client) {
    let cluster = start(&["--nodes", nodes]);
    let client = Client::builder().endpoints(cluster.endpoints()).deadline(Duration::from_secs(120));
    let client = client.connect_lazy().unwrap();
    client.state().put("key", noise(900 << 10)).await.unwrap();
    cluster.run(["throttle", links, "1mbit"]);
    (cluster, client)
}

fn noise(bytes: usize) -> Bytes {
    let mut noise = vec![0; bytes];
    StdRng::seed_from_u64(0).fill_bytes(&mut noise);
    noise.into()
}

async fn upload_once(client: &Client) {
    let message = client.mailbox("from").mail_to("to", noise(3 << 20)).with_id("large").message;
    let reports = Arc::<Mutex<Vec<u64>>>::default();
    let reported = Arc::clone(&reports);
    let progress = Arc::new(move |bytes| reported.lock().unwrap().push(bytes));
    client.messages().store_large_with(message, progress).await.unwrap();
    assert!(reports.lock().unwrap().is_sorted(), "the upload started over: {reports:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_large_message_is_sent_once_over_thin_links_between_the_nodes() {
    let (_cluster, client) = throttled("3", "all").await;
    upload_once(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_large_message_is_sent_once_over_the_thin_link_of_the_client() {
    let (_cluster, client) = throttled("1", "clients").await;
    upload_once(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_large_value_is_read_and_written_over_the_thin_link_of_the_client() {
    let (_cluster, client) = throttled("1", "clients").await;
    // The link cannot carry the value twice in this time.
    let state = client.with_deadline(Duration::from_secs(14)).state();
    let value = state.get("key").await.unwrap().value;
    assert!(value == noise(900 << 10));
    state.put("copy", value).await.unwrap();
}
