//! Nodes that accept connections but never respond, compared with nodes that are busy for a long time.

use std::time::Duration;

use meshstore_api::{Error, error::Cause};

use super::{
    network::{Action, Network},
    put,
};
use crate::{Client, Keys, Message, Target};

fn freeze(network: &Network, nodes: impl IntoIterator<Item = u64>) {
    network.0.lock().unwrap().frozen.extend(nodes);
}

/// The nodes that received this call.
fn received(network: &Network, method: &str) -> Vec<u64> {
    network.received().iter().filter(|call| call.method == method).map(|call| call.node).collect()
}

async fn watch(client: Client) -> meshstore_api::Result<()> {
    client.watch(Target::Config(Keys::All)).start().await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_watch_starts_despite_a_frozen_node() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    freeze(&network, [2]);
    let watches: Vec<_> = (0..8).map(|_| tokio::spawn(watch(client.clone()))).collect();
    for started in watches {
        started.await.unwrap().unwrap();
    }
    assert!(received(&network, "watch").contains(&2), "which node is asked is chance");
}

#[tokio::test(start_paused = true)]
async fn a_slow_read_is_not_retried_while_its_node_is_alive() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).deadline(Duration::from_secs(10)).connect().await.unwrap();
    network.script(1, [Action::Delay(Duration::from_secs(8))]);
    client.state().get("key").await.unwrap();
    assert_eq!(received(&network, "get"), [1], "it was not begun anew");
}

#[tokio::test(start_paused = true)]
async fn a_read_fails_over_from_a_frozen_node() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    client.state().get("key").await.unwrap();
    freeze(&network, [1]);
    client.state().get("key").await.unwrap();
    let received = received(&network, "get");
    assert_eq!(received[..2], [1, 1]);
    assert!(received.len() == 3 && received[2] != 1, "{received:?}");
}

#[tokio::test(start_paused = true)]
async fn a_large_message_fails_over_from_a_frozen_node() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).deadline(Duration::from_secs(5)).connect().await.unwrap();
    put(&client).await.unwrap();
    freeze(&network, [1]);
    let message = Message { content: vec![7; 3 << 20].into(), ..Message::default() };
    client.messages().store_large(message).await.unwrap();
    assert!(!received(&network, "large").contains(&1));
}

#[tokio::test(start_paused = true)]
async fn the_error_names_the_failure_of_each_node() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    freeze(&network, [1]);
    let refused = || Action::Fail(Error::unavailable(Cause::NoLeader, "no leader is known"));
    [2, 3].iter().for_each(|node| network.script(*node, std::iter::repeat_with(refused).take(1_000)));
    for error in [client.state().get("key").await.map(drop).unwrap_err(), watch(client).await.unwrap_err()] {
        let text = error.to_string();
        for part in
            ["node1:7401: it did not respond", "node2:7401: no leader is known", "node3:7401: no leader is known"]
        {
            assert!(text.contains(part), "{text}");
        }
    }
}
