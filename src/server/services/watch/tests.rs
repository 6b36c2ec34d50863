//! Watches through HTTP/2, on a node that is alone and has no network.

use std::{collections::HashSet, time::Duration};

use futures_util::future;
use meshstore_api::{
    model::{
        mesh::Message,
        watch::{Keys, Start, Target, WatchRequest},
    },
    proto::v1::{
        StorageSetRequest, StorageValue, policy_client::PolicyClient, storage_client::StorageClient, storage_value,
        watch_client::WatchClient, watch_request, watch_response,
    },
};
use tokio::time::Instant;
use tonic::{Code, Streaming, transport::Channel};

use super::*;
use crate::{
    protocol::{FRAME_BYTES, encoded::framed},
    services::testing::SingleNode,
};

fn values(namespace: &str) -> v1::WatchRequest {
    let values = v1::WatchValues { namespace: namespace.into(), ..v1::WatchValues::default() };
    v1::WatchRequest { what: Some(watch_request::What::Values(values)), ..v1::WatchRequest::default() }
}

/// A watch that often reports progress.
fn with_frequent_progress(namespace: &str) -> v1::WatchRequest {
    v1::WatchRequest { progress_ms: limits::WATCH_PROGRESS_MIN_MS, ..values(namespace) }
}

async fn watch(channel: &Channel, request: v1::WatchRequest) -> Streaming<v1::WatchResponse> {
    let mut responses = WatchClient::new(channel.clone()).watch(request).await.unwrap().into_inner();
    let first = responses.message().await.unwrap().unwrap();
    assert!(matches!(first.told, Some(watch_response::Told::Started(_))));
    responses
}

async fn set(channel: &Channel, namespace: &str, key: &str, value: &str) -> u64 {
    let value = StorageValue { value: Some(storage_value::Value::Json(value.into())) };
    let set = v1::SetValue { key: key.into(), value: Some(value), ..v1::SetValue::default() };
    let request = StorageSetRequest { attempt: None, namespace: namespace.into(), set: Some(set) };
    StorageClient::new(channel.clone()).set(request).await.unwrap().into_inner().revision
}

/// All changes up to a revision, as they came.
async fn until(responses: &mut Streaming<v1::WatchResponse>, revision: u64) -> Vec<v1::WatchChanges> {
    let mut all = Vec::new();
    loop {
        match responses.message().await.unwrap().unwrap().told.unwrap() {
            watch_response::Told::Changes(changes) => all.push(changes),
            watch_response::Told::Progress(progress) if progress.revision >= revision => return all,
            watch_response::Told::Progress(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_get_the_same_changes_with_and_without_shared_messages() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let first = set(&channel, "shop", "a", "0").await;
    let mut many = Vec::new();
    for _ in 0..8 {
        many.push(watch(&channel, with_frequent_progress("shop")).await);
    }
    for n in 0..50 {
        set(&channel, "shop", &format!("k{}", n % 7), &n.to_string()).await;
        set(&channel, "other", "k", &n.to_string()).await;
        if n % 20 == 10 {
            // From here on the values are stored elsewhere.
            let clear = v1::StorageClearRequest { attempt: None, namespace: Some("shop".into()) };
            StorageClient::new(channel.clone()).clear(clear).await.unwrap();
        }
        if n == 30 {
            many.push(watch(&channel, with_frequent_progress("shop")).await);
        }
    }
    let last = set(&channel, "shop", "z", "1").await;
    // The prefix selects everything, but it makes a different subscription, which shares no messages.
    let prefix = v1::WatchKeys { keys: Some(v1::watch_keys::Keys::Prefix(String::new())) };
    let one = v1::WatchValues { namespace: "shop".into(), keys: Some(prefix), ..v1::WatchValues::default() };
    let after = Some(watch_request::Start::AfterRevision(first));
    let request = v1::WatchRequest {
        what: Some(watch_request::What::Values(one)),
        start: after,
        ..with_frequent_progress("shop")
    };
    let expected = until(&mut watch(&channel, request).await, last).await;
    assert_eq!(expected.len(), 53);
    let late = many.pop().unwrap();
    for mut watch in many {
        assert_eq!(until(&mut watch, last).await, expected);
    }
    let late = until(&mut { late }, last).await;
    assert_eq!(late, expected[expected.len() - late.len()..]);
    assert_eq!(late.len(), 20);
    single.running.stop().await.unwrap();
}

/// The number of messages in these bytes.
fn messages(mut bytes: &[u8]) -> usize {
    let mut messages = 0;
    while let Some(length) = bytes.get(1..).and_then(<[u8]>::first_chunk) {
        bytes = &bytes[FRAME_BYTES + u32::from_be_bytes(*length) as usize..];
        messages += 1;
    }
    messages
}

#[tokio::test]
async fn a_message_for_many_watchers_is_encoded_once() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    set(&channel, "shop", "a", "0").await;
    let encoded = AtomicUsize::new(0);
    let encode = |sent: WatchMessage| {
        encoded.fetch_add(usize::from(matches!(sent, WatchMessage::Changes { .. })), SeqCst);
        framed(&v1::WatchResponse::from(sent))
    };
    let mut many = Vec::new();
    for _ in 0..100 {
        let request = v1::WatchRequest { progress_ms: limits::WATCH_PROGRESS_MAX_MS, ..values("shop") };
        let mut watch = open(node, request.try_into().unwrap()).await;
        watch.next(encode).await.unwrap();
        many.push((watch, Vec::new()));
    }
    for _ in 0..3 {
        for n in 0..10 {
            set(&channel, "shop", "a", &n.to_string()).await;
        }
        for (watch, sent) in &mut many {
            let before = messages(sent);
            while messages(sent) < before + 10 {
                sent.extend_from_slice(&watch.next(encode).await.unwrap());
            }
        }
    }
    assert!(many.iter().all(|(_, sent)| *sent == many[0].1));
    assert_eq!(encoded.load(SeqCst), 30);
    drop(many);
    single.running.stop().await.unwrap();
}

/// Opens a watch without a connection, so that the test decides when it makes its messages.
async fn open(node: &Node, request: WatchRequest) -> operations::Watch {
    let actor = Actor::new(&Principal::Anonymous, "").unwrap();
    let deadline = Instant::now() + Duration::from_secs(9);
    operations::Watch::open(node, &actor, request, deadline).await.unwrap()
}

/// The encoded changes of a watch, up to the one with this value.
async fn changes_until(watch: &mut operations::Watch, value: &str) -> Vec<u8> {
    let encode = |sent: WatchMessage| match sent {
        WatchMessage::Changes { .. } => framed(&v1::WatchResponse::from(sent)),
        _ => Ok(Default::default()),
    };
    let mut changes = Vec::new();
    while !changes.windows(value.len()).any(|part| part == value.as_bytes()) {
        changes.extend_from_slice(&watch.next(encode).await.unwrap());
    }
    changes
}

#[tokio::test]
async fn watchers_that_differ_in_one_option_share_no_messages() {
    const LAST: &str = "\"the last value\"";
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    let first = set(&channel, "shop", "a", "0").await;
    for (namespace, key) in [("shop", "b"), ("shop", "a"), ("other", "a"), ("shop", "ab"), ("shop", "a")] {
        set(&channel, namespace, key, "1").await;
    }
    let value = Some(StorageValue { value: Some(storage_value::Value::Json("2".into())) });
    let attributes = Some(r#"{"of": "b"}"#.into());
    let marked = v1::SetValue { key: "b".into(), value, metadata_json: attributes, ..v1::SetValue::default() };
    let marked = StorageSetRequest { attempt: None, namespace: "shop".into(), set: Some(marked) };
    StorageClient::new(channel.clone()).set(marked).await.unwrap();
    set(&channel, "shop", "a", LAST).await;
    set(&channel, "other", "a", LAST).await;
    let request = |namespace: &str, keys, attributes| WatchRequest {
        target: Target::Values { namespace: namespace.into(), keys, attributes },
        start: Start::After(first),
        ..with_frequent_progress("").try_into().unwrap()
    };
    let plain = request("shop", Keys::All, false);
    let requests = [
        WatchRequest { previous: !plain.previous, ..plain.clone() },
        request("other", Keys::All, false),
        request("shop", Keys::One("a".into()), false),
        request("shop", Keys::Prefix("a".into()), false),
        request("shop", Keys::All, true),
        plain,
    ];
    let mut expected = Vec::new();
    for request in &requests {
        expected.push(changes_until(&mut open(node, request.clone()).await, LAST).await);
    }
    assert_eq!(expected.iter().collect::<HashSet<_>>().len(), requests.len(), "each is told something else");

    // In each pair, the first watch caches its messages for the second.
    let mut watches = Vec::new();
    for request in requests.iter().chain(&requests) {
        watches.push(open(node, request.clone()).await);
    }
    for (number, watch) in watches.iter_mut().enumerate() {
        let number = number % requests.len();
        assert!(changes_until(watch, LAST).await == expected[number], "{:?}", requests[number]);
    }
    drop(watches);
    single.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_watcher_on_shared_messages_follows_a_cleared_namespace() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    set(&channel, "shop", "a", "0").await;
    let mut first_watcher = open(node, with_frequent_progress("shop").try_into().unwrap()).await;
    let mut second_watcher = open(node, with_frequent_progress("shop").try_into().unwrap()).await;
    let clear = v1::StorageClearRequest { attempt: None, namespace: Some("shop".into()) };
    StorageClient::new(channel.clone()).clear(clear).await.unwrap();
    set(&channel, "shop", "a", "\"shared\"").await;
    assert!(changes_until(&mut first_watcher, "shared").await == changes_until(&mut second_watcher, "shared").await);
    // No other watch caches this message, so the second watch must know the values' new scope itself.
    set(&channel, "shop", "a", "\"his own\"").await;
    let own = tokio::time::timeout(Duration::from_secs(60), changes_until(&mut second_watcher, "his own")).await;
    assert!(own.expect("the change comes") == changes_until(&mut first_watcher, "his own").await);
    drop((first_watcher, second_watcher));
    single.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_transaction_of_several_messages_reaches_each_watcher_whole() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    set(&channel, "shop", "a", "0").await;
    let mut first_watcher = open(node, with_frequent_progress("shop").try_into().unwrap()).await;
    let mut second_watcher = open(node, with_frequent_progress("shop").try_into().unwrap()).await;
    let large = |key: &str| {
        let json = format!("\"{}\"", key.repeat(limits::PAGE_BYTES / 2));
        let value = Some(StorageValue { value: Some(storage_value::Value::Json(json)) });
        v1::SetValue { key: key.into(), value, ..v1::SetValue::default() }
    };
    let sets = ["b", "c", "d"].map(large).into();
    let many = v1::StorageSetManyRequest { namespace: "shop".into(), sets, ..v1::StorageSetManyRequest::default() };
    StorageClient::new(channel.clone()).set_many(many).await.unwrap();
    set(&channel, "shop", "a", "\"the end\"").await;
    let first_changes = changes_until(&mut first_watcher, "the end").await;
    assert_eq!(messages(&first_changes), 3, "two for the transaction");
    assert!(changes_until(&mut second_watcher, "the end").await == first_changes);
    drop((first_watcher, second_watcher));
    single.running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_watcher_gets_no_shared_messages() {
    let single = SingleNode::start().await;
    let operator = single.connect().await;
    let billing = Principal::Service("billing".into());
    set(&operator, "shop", "a", "0").await;
    let to = billing.to_string();
    let granted = "read namespace:shop".to_owned();
    let grant =
        v1::GrantPolicyRequest { to: to.clone(), granted: granted.clone(), ..v1::GrantPolicyRequest::default() };
    PolicyClient::new(operator.clone()).grant(grant).await.unwrap();
    let mut revoked = watch(&single.connect_as(billing).await, with_frequent_progress("shop")).await;
    let mut others = [
        watch(&operator, with_frequent_progress("shop")).await,
        watch(&operator, with_frequent_progress("shop")).await,
    ];
    let before = set(&operator, "shop", "a", "1").await;
    assert_eq!(until(&mut revoked, before).await.len(), 1);
    let revoke = v1::RevokePolicyRequest { attempt: None, to, granted };
    PolicyClient::new(operator.clone()).revoke(revoke).await.unwrap();
    let after = set(&operator, "shop", "a", "2").await;
    for other in &mut others {
        assert_eq!(until(other, after).await.len(), 2);
    }
    let ended = loop {
        match revoked.message().await {
            Ok(Some(message)) => {
                assert!(matches!(message.told, Some(watch_response::Told::Progress(_))), "{message:?}")
            }
            Ok(None) => panic!("it ended without a reason"),
            Err(status) => break status,
        }
    };
    assert_eq!(ended.code(), Code::PermissionDenied);
    single.running.stop().await.unwrap();
}

/// Waits for the next message of a watch. Returns how often the watch was polled for it, and the message.
async fn polls_for_next(watch: &mut operations::Watch) -> (usize, v1::WatchResponse) {
    let mut next = std::pin::pin!(watch.next(|message| framed(&v1::WatchResponse::from(message))));
    let mut polls = 0;
    let counted = future::poll_fn(|context| {
        polls += 1;
        next.as_mut().poll(context)
    });
    let bytes = counted.await.unwrap();
    (polls, prost::Message::decode(&bytes[FRAME_BYTES..]).unwrap())
}

#[tokio::test]
async fn a_watch_is_not_woken_by_unrelated_writes() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    set(&channel, "shop", "a", "0").await;
    let values = |keys| Target::Values { namespace: "shop".into(), keys, attributes: true };
    let mailbox =
        |to: Option<&str>, from: Option<&str>| Target::Mailbox { to: to.map(Into::into), from: from.map(Into::into) };
    let targets = [
        values(Keys::One("mine".into())),
        values(Keys::Prefix("mi".into())),
        mailbox(Some("mine"), None),
        mailbox(None, Some("mine")),
    ];
    let mut waiting = Vec::new();
    for target in targets {
        let request = WatchRequest {
            target,
            progress_ms: limits::WATCH_PROGRESS_MAX_MS,
            ..with_frequent_progress("").try_into().unwrap()
        };
        let mut watch = open(node, request).await;
        polls_for_next(&mut watch).await;
        waiting.push(tokio::spawn(async move { polls_for_next(&mut watch).await }));
    }
    let send = async |name: &str| {
        let message = Message { id: name.into(), from: name.into(), to: name.into(), ..Message::default() };
        let store = meshstore_domain::mesh::message::store(message).unwrap();
        let request = meshstore_node::Request::own(vec![], store.transaction);
        node.propose(request, Instant::now() + Duration::from_secs(60)).await.unwrap();
    };
    for n in 0..20 {
        set(&channel, "shop", &format!("m{n}"), "0").await;
        set(&channel, &format!("other{n}"), "mine", "0").await;
        send(&format!("mine{n}")).await;
    }
    set(&channel, "shop", "mine", "0").await;
    send("mine").await;
    for waiting in waiting {
        let (polls, message) = waiting.await.unwrap();
        assert!(matches!(message.told, Some(watch_response::Told::Changes(_))), "{message:?}");
        assert!(polls <= 3, "{polls}");
    }
    single.running.stop().await.unwrap();
}
