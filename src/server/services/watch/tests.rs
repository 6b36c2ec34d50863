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
fn often(namespace: &str) -> v1::WatchRequest {
    v1::WatchRequest { progress_ms: limits::WATCH_PROGRESS_MIN_MS, ..values(namespace) }
}

async fn watch(channel: &Channel, request: v1::WatchRequest) -> Streaming<v1::WatchResponse> {
    let mut told = WatchClient::new(channel.clone()).watch(request).await.unwrap().into_inner();
    let first = told.message().await.unwrap().unwrap();
    assert!(matches!(first.told, Some(watch_response::Told::Started(_))));
    told
}

async fn set(channel: &Channel, namespace: &str, key: &str, value: &str) -> u64 {
    let value = StorageValue { value: Some(storage_value::Value::Json(value.into())) };
    let set = v1::SetValue { key: key.into(), value: Some(value), ..v1::SetValue::default() };
    let request = StorageSetRequest { attempt: None, namespace: namespace.into(), set: Some(set) };
    StorageClient::new(channel.clone()).set(request).await.unwrap().into_inner().revision
}

/// All changes up to a revision, as they came.
async fn until(told: &mut Streaming<v1::WatchResponse>, revision: u64) -> Vec<v1::WatchChanges> {
    let mut all = Vec::new();
    loop {
        match told.message().await.unwrap().unwrap().told.unwrap() {
            watch_response::Told::Changes(changes) => all.push(changes),
            watch_response::Told::Progress(progress) if progress.revision >= revision => return all,
            watch_response::Told::Progress(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_shares_messages_gets_the_same_as_who_does_not() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let first = set(&channel, "shop", "a", "0").await;
    let mut many = Vec::new();
    for _ in 0..8 {
        many.push(watch(&channel, often("shop")).await);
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
            many.push(watch(&channel, often("shop")).await);
        }
    }
    let last = set(&channel, "shop", "z", "1").await;
    // The prefix selects everything, but it is another watch, which shares with nobody.
    let prefix = v1::WatchKeys { keys: Some(v1::watch_keys::Keys::Prefix(String::new())) };
    let one = v1::WatchValues { namespace: "shop".into(), keys: Some(prefix), ..v1::WatchValues::default() };
    let after = Some(watch_request::Start::AfterRevision(first));
    let request = v1::WatchRequest { what: Some(watch_request::What::Values(one)), start: after, ..often("shop") };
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

/// How many messages these bytes have.
fn messages(mut bytes: &[u8]) -> usize {
    let mut messages = 0;
    while let Some(length) = bytes.get(1..).and_then(<[u8]>::first_chunk) {
        bytes = &bytes[FRAME_BYTES + u32::from_be_bytes(*length) as usize..];
        messages += 1;
    }
    messages
}

#[tokio::test]
async fn a_message_for_many_is_encoded_once() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    set(&channel, "shop", "a", "0").await;
    let encoded = AtomicUsize::new(0);
    let encode = |told: WatchMessage| {
        encoded.fetch_add(usize::from(matches!(told, WatchMessage::Changes { .. })), SeqCst);
        framed(&v1::WatchResponse::from(told))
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
        for (watch, told) in &mut many {
            let before = messages(told);
            while messages(told) < before + 10 {
                told.extend_from_slice(&watch.next(encode).await.unwrap());
            }
        }
    }
    assert!(many.iter().all(|(_, told)| *told == many[0].1));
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
    let encode = |told: WatchMessage| match told {
        WatchMessage::Changes { .. } => framed(&v1::WatchResponse::from(told)),
        _ => Ok(Default::default()),
    };
    let mut changes = Vec::new();
    while !changes.windows(value.len()).any(|part| part == value.as_bytes()) {
        changes.extend_from_slice(&watch.next(encode).await.unwrap());
    }
    changes
}

#[tokio::test]
async fn watchers_who_differ_in_one_thing_get_none_of_each_others_messages() {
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
        ..often("").try_into().unwrap()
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

    // Of each pair the first leaves its messages for the second.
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
async fn who_takes_shared_messages_notices_that_the_values_have_moved() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    set(&channel, "shop", "a", "0").await;
    let mut giver = open(node, often("shop").try_into().unwrap()).await;
    let mut taker = open(node, often("shop").try_into().unwrap()).await;
    let clear = v1::StorageClearRequest { attempt: None, namespace: Some("shop".into()) };
    StorageClient::new(channel.clone()).clear(clear).await.unwrap();
    set(&channel, "shop", "a", "\"shared\"").await;
    assert!(changes_until(&mut giver, "shared").await == changes_until(&mut taker, "shared").await);
    // Nobody makes this message for the taker, so it has to know where the values are now.
    set(&channel, "shop", "a", "\"his own\"").await;
    let own = tokio::time::timeout(Duration::from_secs(60), changes_until(&mut taker, "his own")).await;
    assert!(own.expect("the change comes") == changes_until(&mut giver, "his own").await);
    drop((giver, taker));
    single.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_transaction_of_several_messages_reaches_each_watcher_whole() {
    let single = SingleNode::start().await;
    let channel = single.connect().await;
    let node = &single.running.node;
    set(&channel, "shop", "a", "0").await;
    let mut giver = open(node, often("shop").try_into().unwrap()).await;
    let mut taker = open(node, often("shop").try_into().unwrap()).await;
    let large = |key: &str| {
        let json = format!("\"{}\"", key.repeat(limits::PAGE_BYTES / 2));
        let value = Some(StorageValue { value: Some(storage_value::Value::Json(json)) });
        v1::SetValue { key: key.into(), value, ..v1::SetValue::default() }
    };
    let sets = ["b", "c", "d"].map(large).into();
    let many = v1::StorageSetManyRequest { namespace: "shop".into(), sets, ..v1::StorageSetManyRequest::default() };
    StorageClient::new(channel.clone()).set_many(many).await.unwrap();
    set(&channel, "shop", "a", "\"the end\"").await;
    let given = changes_until(&mut giver, "the end").await;
    assert_eq!(messages(&given), 3, "two for the transaction");
    assert!(changes_until(&mut taker, "the end").await == given);
    drop((giver, taker));
    single.running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_watcher_gets_nothing_that_others_share() {
    let single = SingleNode::start().await;
    let operator = single.connect().await;
    let billing = Principal::Service("billing".into());
    set(&operator, "shop", "a", "0").await;
    let to = billing.to_string();
    let granted = "read namespace:shop".to_owned();
    let grant =
        v1::GrantPolicyRequest { to: to.clone(), granted: granted.clone(), ..v1::GrantPolicyRequest::default() };
    PolicyClient::new(operator.clone()).grant(grant).await.unwrap();
    let mut revoked = watch(&single.connect_as(billing).await, often("shop")).await;
    let mut others = [watch(&operator, often("shop")).await, watch(&operator, often("shop")).await];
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
async fn a_watch_sleeps_through_the_writes_of_others() {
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
        let request =
            WatchRequest { target, progress_ms: limits::WATCH_PROGRESS_MAX_MS, ..often("").try_into().unwrap() };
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
