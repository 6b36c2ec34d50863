//! Calls that share a multiplexed stream.

use std::time::Duration;

use meshstore_api::Error;
use tokio::task::JoinSet;

use super::{
    network::{Action, Network},
    put,
};

fn streams(network: &Network) -> usize {
    network.0.lock().unwrap().streams
}

#[tokio::test(start_paused = true)]
async fn many_calls_share_one_stream_and_each_gets_its_own_response() {
    let network = Network::with(1, 1);
    network.script(1, (1..=200).map(Action::Respond));
    let client = network.client(&[1]).connect().await.unwrap();
    let mut puts = JoinSet::new();
    for _ in 0..100 {
        let client = client.clone();
        puts.spawn(async move { put(&client).await.unwrap() });
    }
    let mut revisions = puts.join_all().await;
    revisions.sort_unstable();
    assert_eq!(revisions, (1..=100).collect::<Vec<u64>>());
    // A refusal concerns one call, and not the stream.
    network.script(1, [Action::Fail(Error::Refused("no".into()))]);
    network.0.lock().unwrap().scripts.get_mut(&1).unwrap().rotate_right(1);
    assert_eq!(put(&client).await, Err(Error::Refused("no".into())));
    assert_eq!(put(&client).await, Ok(101));
    assert_eq!(streams(&network), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_blocks_no_other_and_can_be_cancelled() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    put(&client).await.unwrap();
    network.script(1, [Action::Hang]);
    let hanging = client.clone();
    let hanging = tokio::spawn(async move { hanging.state().get("key").await });
    tokio::time::sleep(Duration::from_millis(1)).await;
    for _ in 0..10 {
        put(&client).await.unwrap();
    }
    hanging.abort();
    put(&client).await.unwrap();
    assert_eq!(streams(&network), 1);
}

#[tokio::test(start_paused = true)]
async fn an_address_without_streams_gets_unary_calls_and_is_probed_again_later() {
    let network = Network::with(1, 1);
    network.0.lock().unwrap().unary_only.push(1);
    let client = network.client(&[1]).connect().await.unwrap();
    for _ in 0..10 {
        put(&client).await.unwrap();
    }
    assert_eq!(streams(&network), 1);
    let puts = network.received().iter().filter(|call| call.method == "put").count();
    assert_eq!(puts, 10, "nothing is done twice");
    network.0.lock().unwrap().unary_only.clear();
    tokio::time::sleep(Duration::from_secs(61)).await;
    put(&client).await.unwrap();
    put(&client).await.unwrap();
    assert_eq!(streams(&network), 2);
}

#[tokio::test(start_paused = true)]
async fn a_client_without_streaming_opens_no_stream() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).streaming(false).connect().await.unwrap();
    put(&client).await.unwrap();
    assert_eq!(streams(&network), 0);
}

#[tokio::test(start_paused = true)]
async fn a_draining_stream_keeps_pending_calls_and_new_calls_open_another() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).exactly_once(false).connect().await.unwrap();
    put(&client).await.unwrap();
    network.script(1, [Action::Hang]);
    let hanging = client.clone();
    let hanging = tokio::spawn(async move { hanging.state().get("key").await });
    tokio::time::sleep(Duration::from_millis(1)).await;
    network.0.lock().unwrap().drains.get(&1).unwrap().send_replace(true);
    tokio::time::sleep(Duration::from_millis(1)).await;
    network.0.lock().unwrap().drains.get(&1).unwrap().send_replace(false);
    // The old stream still waits for its last response.
    put(&client).await.unwrap();
    assert!(!hanging.is_finished());
    assert_eq!(streams(&network), 2);
}
