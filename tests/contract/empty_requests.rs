//! A request whose fields were forgotten never deletes anything.

use std::time::Duration;

use meshstore::{Client, Error};
use meshstore_api::proto::json as mapping;
use meshstore_server::protocol::methods;
use meshstore_test_support::nodes::Nodes;
use serde_json::{Value, json};

use super::{cases::invalid_field, lost_responses::send};

/// The calls that select nothing, because their names say that they concern everything.
const CALLS_WITHOUT_SELECTION: [&str; 2] = ["Storage/ClearAll", "Erasure/Erase"];

/// Writes something of each kind, and returns the id of the mesh.
async fn fill(client: &Client) -> Value {
    let node = |name: &str| json!({"fields": {"nodeName": name, "ipAddress": "10.0.0.1", "port": 7000}});
    let value = json!({"key": "k", "value": {"json": "1"}});
    let message = json!({"id": "m", "from": "a", "to": "b"});
    for (name, request) in [
        ("Storage/Set", json!({"set": value})),
        ("Storage/Set", json!({"namespace": "etcd", "set": value})),
        ("Mesh/PutState", json!({"key": "k"})),
        ("Mesh/SaveNodeState", json!({"nodeId": "n", "stateJson": "{}"})),
        ("Mesh/SaveRoute", json!({"destination": "n", "routeJson": "{}"})),
        ("Mesh/SaveConfig", json!({"key": "k", "valueJson": "1"})),
        ("Mesh/StoreMessage", json!({"message": message})),
        ("Broker/RequestCollection", json!({"collection": "shop.orders"})),
        ("Broker/Insert", json!({"collection": "shop.orders", "documentsJson": ["{}"]})),
        ("Broker/GrantAccess", json!({"collection": "shop.orders", "targetService": "mail", "permission": 1})),
        ("Policy/Grant", json!({"to": "service/mail", "granted": "read state"})),
        ("Topology/AddRegion", json!({"fields": {"regionName": "r"}})),
        ("Topology/Apply", json!({"spec": {"mesh": {"meshName": "lab", "allowJoin": "OPEN"}, "nodes": [node("a")]}})),
    ] {
        send(client, name, &request).await.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    client.leases().grant_only(Duration::from_secs(3_600), Some(7)).await.unwrap();
    send(client, "Topology/ListMeshes", &json!({})).await.unwrap()["meshes"][0]["meshId"].clone()
}

/// Everything that [`fill`] has written.
async fn content(client: &Client, mesh: &Value) -> Vec<Value> {
    let mut found = vec![json!(client.leases().show(7).await.is_ok())];
    for (name, request) in [
        ("Storage/List", json!({})),
        ("Storage/List", json!({"namespace": "etcd"})),
        ("Mesh/ListState", json!({})),
        ("Mesh/ListNodeStates", json!({})),
        ("Mesh/ListRoutes", json!({})),
        ("Mesh/ListConfigKeys", json!({})),
        ("Mesh/GetMessage", json!({"id": "m"})),
        ("Broker/Find", json!({"collection": "shop.orders"})),
        ("Broker/ListGrants", json!({"collection": "shop.orders"})),
        ("Policy/ListPolicyGrants", json!({})),
        ("Topology/ListRegions", json!({})),
        ("Topology/ListNodes", json!({"meshId": mesh})),
    ] {
        let mut response = send(client, name, &request).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        response["header"].take();
        found.push(response);
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_deletes_what_its_request_does_not_select() {
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.ready().await;
    let mesh = fill(&client).await;
    assert!(mesh.is_string(), "{mesh}");
    let before = content(&client, &mesh).await;
    let writes = methods::of_clients().filter(|method| method.is_leaders);
    for method in writes.map(|method| mapping::method(method.path).unwrap()) {
        let name = format!("{}/{}", method.parent_service().name(), method.name());
        if method.is_client_streaming()
            || method.is_server_streaming()
            || CALLS_WITHOUT_SELECTION.contains(&name.as_str())
        {
            continue;
        }
        let response = send(&client, &name, &json!({})).await;
        assert_eq!(content(&client, &mesh).await, before, "{name}: {response:?}");
    }
    // These name their container, but not what to delete in it.
    for (name, request) in [
        ("Storage/Delete", json!({"namespace": "etcd"})),
        ("Storage/DeleteMany", json!({"namespace": "etcd"})),
        ("Storage/DeleteNamespace", json!({"name": "etcd"})),
        ("Broker/DeleteDocuments", json!({"collection": "shop.orders"})),
        ("Broker/Update", json!({"collection": "shop.orders", "updateJson": "{\"a\":1}"})),
        ("Broker/RevokeAccess", json!({"collection": "shop.orders"})),
        ("Policy/Revoke", json!({"to": "service/mail"})),
        ("Policy/Revoke", json!({"granted": "read state"})),
        ("Topology/LeaveMesh", json!({"meshId": mesh})),
        ("Topology/Apply", json!({"spec": {"mesh": {"meshName": "lab"}}})),
    ] {
        let response = send(&client, name, &request).await;
        assert_eq!(content(&client, &mesh).await, before, "{name}: {response:?}");
    }
    assert_eq!(invalid_field(send(&client, "Storage/Clear", &json!({})).await), "namespace");
    let preview = send(&client, "Topology/Rollback", &json!({"dryRun": true})).await;
    assert!(matches!(preview, Err(Error::InvalidArgument { .. })), "{preview:?}");
    nodes.stop().await;
}
