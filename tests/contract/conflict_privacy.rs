//! Error messages of aborted transactions must not reveal documents that the caller may not read.

use meshstore::{
    Client, Error,
    client::{Declaration, Isolation, Permission},
};
use meshstore_test_support::nodes::Nodes;
use serde_json::json;

/// Deletes a user in a transaction, runs `meanwhile`, which must conflict with that, and returns the error of the commit.
async fn overtaken(shop: &Client, user: &str, isolation: Isolation, meanwhile: impl AsyncFnOnce()) -> String {
    let open = shop.begin_interactive(isolation).await.unwrap();
    let users = open.client().broker("").collection("shop.users");
    assert_eq!(users.delete(&json!({"_id": user})).await, Ok(1));
    meanwhile().await;
    match open.commit().await {
        Err(Error::TransactionAborted(why) | Error::Refused(why)) => why,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_names_no_document_that_may_not_be_read() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    let shop = admin.broker("shop");
    let billing = admin.broker("billing");
    let users = shop.collection("users");
    users.declare(Declaration::new()).await.unwrap();
    users.grant_access("billing", Permission::Write, "to refer to them", None).await.unwrap();
    let service = nodes.client_of("service/shop").connect().await.unwrap();
    for how in ["cascade", "setNull", "restrict"] {
        let orders = billing.collection(how);
        let fields = json!({"user": {"references": "shop.users", "onDelete": how}});
        orders.declare(Declaration::new().schema(&json!({"fields": fields}))).await.unwrap();
        for isolation in [Isolation::Serializable, Isolation::ReadCommitted] {
            users.insert(&json!({"_id": "ada"})).await.unwrap();
            let order = json!({"_id": "secret", "user": "ada"});
            if how != "restrict" {
                orders.insert(&order).await.unwrap();
            }
            let why = overtaken(&service, "ada", isolation, async || {
                if how == "restrict" {
                    orders.insert(&order).await.unwrap();
                } else {
                    orders.update(&json!({"_id": "secret"}), &json!({"paid": true})).await.unwrap();
                }
            })
            .await;
            assert!(!why.contains("secret") && !why.contains("billing"), "{how} {isolation:?}: {why}");
            orders.delete(&json!({"_id": "secret"})).await.unwrap();
            users.delete(&json!({"_id": "ada"})).await.unwrap();
        }
    }
    // For a document that the caller may read, the error names it.
    users.insert(&json!({"_id": "ada"})).await.unwrap();
    let change = async || drop(users.update(&json!({"_id": "ada"}), &json!({"n": 1})).await.unwrap());
    let why = overtaken(&service, "ada", Isolation::Serializable, change).await;
    assert!(why.contains("the document ada in shop.users was changed by others"), "{why}");
    nodes.stop().await;
}
