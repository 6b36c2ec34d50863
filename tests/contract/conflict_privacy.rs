//! Error messages of aborted transactions must not reveal documents that the caller may not read.

use meshstore::{
    Client, Error,
    client::{Declaration, Isolation, Permission},
};
use meshstore_test_support::nodes::Nodes;
use serde_json::json;

/// Deletes a user in a transaction, runs `meanwhile`, which must conflict with that, and returns the error of the commit.
async fn conflict_message(shop: &Client, user: &str, isolation: Isolation, meanwhile: impl AsyncFnOnce()) -> String {
    let open = shop.begin_interactive(isolation).await.unwrap();
    let users = open.client().broker("").collection("shop.users");
    assert_eq!(users.delete(&json!({"_id": user})).await, Ok(1));
    meanwhile().await;
    match open.commit().await {
        Err(Error::TransactionAborted(reason) | Error::Refused(reason)) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_does_not_reveal_unreadable_documents() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    let shop = admin.broker("shop");
    let billing = admin.broker("billing");
    let users = shop.collection("users");
    users.declare(Declaration::new()).await.unwrap();
    users.grant_access("billing", Permission::Write, "to refer to them", None).await.unwrap();
    let service = nodes.client_of("service/shop").connect().await.unwrap();
    for on_delete in ["cascade", "setNull", "restrict"] {
        let orders = billing.collection(on_delete);
        let fields = json!({"user": {"references": "shop.users", "onDelete": on_delete}});
        orders.declare(Declaration::new().schema(&json!({"fields": fields}))).await.unwrap();
        for isolation in [Isolation::Serializable, Isolation::ReadCommitted] {
            users.insert(&json!({"_id": "ada"})).await.unwrap();
            let order = json!({"_id": "secret", "user": "ada"});
            if on_delete != "restrict" {
                orders.insert(&order).await.unwrap();
            }
            let reason = conflict_message(&service, "ada", isolation, async || {
                if on_delete == "restrict" {
                    orders.insert(&order).await.unwrap();
                } else {
                    orders.update(&json!({"_id": "secret"}), &json!({"paid": true})).await.unwrap();
                }
            })
            .await;
            assert!(!reason.contains("secret") && !reason.contains("billing"), "{on_delete} {isolation:?}: {reason}");
            orders.delete(&json!({"_id": "secret"})).await.unwrap();
            users.delete(&json!({"_id": "ada"})).await.unwrap();
        }
    }
    // For a document that the caller may read, the error names it.
    users.insert(&json!({"_id": "ada"})).await.unwrap();
    let change = async || drop(users.update(&json!({"_id": "ada"}), &json!({"n": 1})).await.unwrap());
    let reason = conflict_message(&service, "ada", Isolation::Serializable, change).await;
    assert!(reason.contains("the document ada in shop.users was changed by others"), "{reason}");
    nodes.stop().await;
}
