//! A transaction in which a write has failed does not commit the rest.

use std::{collections::BTreeMap, fmt::Debug};

use futures_util::FutureExt;
use meshstore::{
    Client, Error, Result,
    client::{InteractiveTransaction, Isolation, NamespaceChange, Set, Value},
    proto::v1,
};
use prost::Message;

use crate::contract::cases::{assert_missing, cases, unique};

/// A value that cannot be serialized: the keys of a JSON object are strings.
fn no_json() -> BTreeMap<[u8; 1], u8> {
    BTreeMap::from([([1], 1)])
}

fn assert_refused<T: Debug>(result: Result<T>, reason: &str) {
    assert!(matches!(&result, Err(Error::Refused(message)) if message.contains(reason)), "{result:?}");
}

/// Runs a transaction whose first write succeeds and whose second is `fail`, and checks that nothing was written.
async fn assert_not_committed<F: Future<Output = ()>>(
    client: &Client,
    reason: &str,
    fail: impl Fn(InteractiveTransaction) -> F,
) {
    let key = &unique("first");
    let fail = &fail;
    let committed = client.transact_interactive(Isolation::Serializable, |open| async move {
        open.state().put(key, "half").await?;
        fail(open).await;
        Ok(())
    });
    assert_refused(committed.await, reason);
    assert_missing(client.state().get(key).await, "state", key);
}

async fn an_interactive_transaction_is_not_committed_after_a_failure(client: &Client) {
    assert_not_committed(client, "Mesh/PutState", |open| async move {
        open.state().put("", "no key").await.unwrap_err();
    })
    .await;
    assert_not_committed(client, "value_json", |open| async move {
        open.config().save("unsent", &no_json()).await.unwrap_err();
    })
    .await;
    assert_not_committed(client, "serializing", |open| async move {
        open.kv("unsent").set_json("unsent", &no_json()).await.unwrap_err();
    })
    .await;
    assert_not_committed(client, "cancelled", |open| async move {
        // If this thread is preempted, a write can complete within its first poll.
        while open.state().put(&unique("dropped"), "unanswered").now_or_never().is_some() {}
    })
    .await;
}

/// The client does not track an encoded call, so only the leader knows that it was refused, as with a call from another
/// client.
async fn the_leader_prevents_the_commit_after_a_capacity_error(client: &Client) {
    let namespace = &unique("full");
    client.kv(namespace).set(Set::new("only", Value::Json("1".into()))).await.unwrap();
    let one_value = NamespaceChange { max_entries: Some(1), ..NamespaceChange::default() };
    client.namespaces().modify(namespace, one_value).await.unwrap();
    assert_not_committed(client, "storage capacity exceeded", |open| async move {
        let set = Some(Set::new("more", Value::Json("2".into())).into());
        let request = v1::StorageSetRequest { namespace: namespace.clone(), set, ..Default::default() };
        let result = open.client().call_encoded("/meshstore.v1.Storage/Set", request.encode_to_vec().into()).await;
        assert!(result.unwrap_err().is_full());
    })
    .await;
}

async fn commit_writes_the_rest_only_on_request(client: &Client) {
    let key = &unique("first");
    let half_failed = async || {
        let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
        open.state().put(key, "half").await.unwrap();
        open.state().put("", "no key").await.unwrap_err();
        open
    };
    assert_refused(half_failed().await.commit().await, "Mesh/PutState");
    let open = half_failed().await;
    assert_refused(client.commit_interactive(open.id()).await, "Mesh/PutState");
    assert_missing(client.state().get(key).await, "state", key);

    half_failed().await.commit_despite_failures().await.unwrap();
    assert_eq!(client.state().get(key).await.unwrap().value, "half");
}

async fn a_transaction_in_the_client_is_not_committed_after_a_failure(client: &Client) {
    let key = unique("first");
    let open = client.begin();
    open.put_state(&key, "half").unwrap();
    open.save_config("unsent", &no_json()).unwrap_err();
    assert_refused(open.commit().await, "value_json");
    assert_missing(client.state().get(&key).await, "state", &key);
}

cases! {
    real_time:
    an_interactive_transaction_is_not_committed_after_a_failure,
    the_leader_prevents_the_commit_after_a_capacity_error,
    commit_writes_the_rest_only_on_request,
    a_transaction_in_the_client_is_not_committed_after_a_failure,
}
