//! Interactive transactions whose leader is killed or transfers leadership.

use std::{fmt::Debug, time::Duration};

use meshstore::{
    Client, Error, Result,
    client::{InteractiveTransaction, Isolation, Set, Value},
};

use crate::cluster::support::fixture;

const OPEN: Duration = Duration::from_secs(120);

async fn begin(client: &Client) -> InteractiveTransaction {
    let open = client.begin_interactive_for(Isolation::Serializable, OPEN).await.unwrap();
    open.kv("held").set(Set::new("key", Value::Json("1".into()))).await.unwrap();
    open.state().put("key", "1").await.unwrap();
    open
}

fn is_lost<T: Debug>(result: Result<T>) {
    let Err(Error::TransactionAborted(reason)) = result else { panic!("{result:?}") };
    assert!(reason.contains("lost with its leader; nothing of it was written"), "{reason}");
}

/// Checks that a transaction is lost: all its calls report the loss, and it has written nothing.
async fn lost(client: &Client, open: InteractiveTransaction) {
    is_lost(open.state().get("key").await);
    is_lost(open.kv("held").set(Set::new("other", Value::Json("2".into()))).await);
    is_lost(client.rollback_interactive(open.id()).await);
    is_lost(open.commit().await);
    assert!(matches!(client.state().get("key").await, Err(Error::NotFound { .. })));
    assert!(matches!(client.namespaces().show("held").await, Err(Error::NotFound { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_lost_with_its_leader() {
    let cluster = fixture::start(3, &[]);
    let client = cluster.client();
    let open = begin(&client).await;
    let killed = cluster.leader();
    cluster.kill(killed);
    lost(&client, open).await;

    // A leader that transfers leadership loses its transactions as well, even if it becomes the leader again.
    cluster.restart(killed);
    let open = begin(&client).await;
    let leader = cluster.leader();
    let next = leader % 3 + 1;
    client.cluster().transfer_leadership(next).await.unwrap();
    client.cluster().transfer_leadership(leader).await.unwrap();
    lost(&client, open).await;

    let open = begin(&client).await;
    let revision = open.commit().await.unwrap().revision;
    assert_eq!(client.state().get("key").await.unwrap().mod_revision, revision);
    assert_eq!(client.kv("held").get("key").await.unwrap().metadata.mod_revision, revision);
}
