//! Manifests, with which services declare collections and request access, and the `DataClient`.

use meshstore::{
    Client, Error,
    client::{
        AccessRequest, DataClient, DataClientError, DataQuery, IndexSpec, ManifestOptions, Permission, RequestState,
    },
};
use serde_json::{Value as Json, json};

use super::documents::{built, denied, service};
use crate::contract::cases::{cases, invalid_field};

fn manifest(service: &str, data: &Json) -> String {
    json!({
        "kind": "AOLAgent",
        "apiVersion": "v1",
        "metadata": {"name": service, "version": "1.0.0"},
        "spec": {"endpoints": {"grpc": 50051, "health": 50052}, "dependencies": ["aol-core"], "dataRequirements": data},
    })
    .to_string()
}

async fn pending(client: &Client, owner: &str, denied: bool) -> Vec<AccessRequest> {
    client.broker(owner).list_all_access_requests("", denied).await.unwrap()
}

async fn a_manifest_declares_collections_and_requests_access(client: &Client) {
    let owner = service();
    let requester = service();
    let orders = client.broker(&owner).collection("orders");
    let collections = json!([
        {"name": "events", "schemaHint": {"at": "datetime"}, "indexes": [{"fields": ["at"], "type": "descending"}]},
        {"name": "metrics", "indexes": [{"fields": ["a", "b"], "type": "compound"}, {"fields": ["n"], "unique": true}]},
    ]);
    let requests = json!([{"collection": format!("{owner}.orders"), "permission": "read", "reason": "a report"}]);
    let text = manifest(&requester, &json!({"enabled": true, "collections": collections, "accessRequests": requests}));
    let broker = client.broker(&requester);
    let planned =
        broker.apply(&text, ManifestOptions { strict: true, dry_run: true, allow_removal: false }).await.unwrap();
    assert!(planned.collections.iter().all(|one| one.created && one.error.is_empty()));
    assert!(broker.all_collections(&requester).await.unwrap().is_empty(), "a plan changes nothing");
    let applied = broker.apply(&text, ManifestOptions { strict: true, ..ManifestOptions::default() }).await.unwrap();
    assert_eq!(applied, planned);
    assert_eq!(applied.collections[1].added_indexes, ["a_1_b_1", "n_1"]);
    assert_eq!(applied.requests[0].state, RequestState::Pending);
    let again = broker.apply(&text, ManifestOptions { strict: true, ..ManifestOptions::default() }).await.unwrap();
    assert!(again.collections.iter().all(|one| !one.created && !one.changed && one.added_indexes.is_empty()));
    // A changed manifest drops the indexes that it does not declare any more, but only if that is allowed.
    let other = json!([{"name": "metrics", "description": "numbers", "indexes": [{"fields": ["n"]}]}]);
    let text = manifest(&requester, &json!({"enabled": true, "collections": other, "accessRequests": requests}));
    let error = &broker.apply(&text, ManifestOptions::default()).await.unwrap().collections[0].error;
    assert!(error.contains("omits the index a_1_b_1, `unique` of the index n_1:"), "{error}");
    let kept = broker.collection("metrics").show().await.unwrap();
    assert_eq!((kept.indexes.len(), kept.description.as_str()), (2, ""));
    let removing = ManifestOptions { allow_removal: true, ..ManifestOptions::default() };
    let metrics = &broker.apply(&text, removing).await.unwrap().collections[0];
    assert!(metrics.changed && !metrics.created);
    assert_eq!((metrics.dropped_indexes.len(), metrics.added_indexes.as_slice()), (2, ["n_1".to_owned()].as_slice()));
    built(&broker.collection("metrics")).await;
    assert_eq!(broker.collection("events").count(&json!({})).await.unwrap(), 0);

    // The owner decides on the request, which was made before the collection existed.
    let requested = pending(client, &owner, false).await;
    assert_eq!(
        (requested.len(), requested[0].service.as_str(), requested[0].reason.as_str()),
        (1, requester.as_str(), "a report")
    );
    orders.declare(Default::default()).await.unwrap();
    let foreign = broker.collection(format!("{owner}.orders"));
    denied(foreign.count(&json!({})).await);
    orders.deny(&requester).await.unwrap();
    assert!(pending(client, &owner, false).await.is_empty());
    assert_eq!(pending(client, &owner, true).await[0].denied_by, owner);
    assert_eq!(broker.apply(&text, ManifestOptions::default()).await.unwrap().requests[0].state, RequestState::Denied);
    orders.approve(&requester, None, None).await.unwrap();
    assert_eq!(foreign.count(&json!({})).await.unwrap(), 0);
    assert!(pending(client, &owner, true).await.is_empty());
    assert_eq!(broker.apply(&text, ManifestOptions::default()).await.unwrap().requests[0].state, RequestState::Granted);
    assert!(matches!(
        orders.approve(&requester, None, None).await,
        Err(Error::NotFound { kind: "access request", .. })
    ));
    // A manifest that needs more than was granted creates a new request.
    let more = text.replace("\"read\"", "\"write\"");
    assert_eq!(broker.apply(&more, ManifestOptions::default()).await.unwrap().requests[0].state, RequestState::Pending);
    denied(foreign.approve(&requester, None, None).await);
    orders.approve(&requester, Some(Permission::Read), None).await.unwrap();
    denied(foreign.insert(&json!({})).await);
}

async fn manifest_problems_are_reported_and_the_rest_is_applied(client: &Client) {
    let name = service();
    let broker = client.broker(&name);
    let fields: Vec<String> = (0..5).map(|n| format!("f{n}")).collect();
    let collections = json!([{"name": "good"}, {"name": "bad", "indexes": [{"fields": fields, "type": "compound"}]}]);
    let requests = json!([{"collection": format!("{name}.good"), "permission": "read"}]);
    let text = manifest(&name, &json!({"enabled": true, "collections": collections, "accessRequests": requests}));
    let applied = broker.apply(&text, ManifestOptions::default()).await.unwrap();
    assert!(applied.collections[0].created && applied.collections[1].error.contains("indexes[0].fields"));
    assert!(applied.requests[0].error.contains("is owned by the service itself"));
    assert_eq!(broker.all_collections(&name).await.unwrap().len(), 1);
    for wrong in ["kind: Pod", "{", "", "[]", &text.replace("\"enabled\":true", "\"enabled\":1")] {
        assert_eq!(invalid_field(broker.apply(wrong, ManifestOptions::default()).await), "manifest", "{wrong}");
    }
    denied(client.broker(service()).apply(&text, ManifestOptions::default()).await);
}

async fn the_data_client_supports_its_basic_operations(client: &Client) {
    let one = service();
    let other = service();
    let data = DataClient::new(client.clone(), &one);
    let missing = data.insert("bookings", &json!({"a": 1})).await;
    assert_eq!(missing, Err(DataClientError::CollectionNotFound("bookings".into())));
    assert_eq!(missing.unwrap_err().to_string(), "Collection 'bookings' not found");
    let indexes = vec![IndexSpec::ascending("seat"), IndexSpec::ascending("ticket").unique()];
    let hint = json!({"ticket": "string"});
    let id = data.request_collection("bookings", Some(&hint), Some(indexes)).await.unwrap();
    assert_eq!(id, format!("{one}.bookings"));
    assert_eq!(data.request_collection("bookings", None, None).await.unwrap(), id);
    for n in 0..5 {
        let booking = json!({"ticket": n.to_string(), "parity": if n % 2 == 0 { "even" } else { "odd" }, "seat": n});
        data.insert("bookings", &booking).await.unwrap();
    }
    let query = DataQuery::filters(json!({"seat": {"$gte": 1}})).projection(["seat"]).sort_desc("seat");
    let found = data.query("bookings", query.limit(2).skip(1)).await.unwrap();
    assert_eq!(found.iter().map(|booking| booking["seat"].clone()).collect::<Vec<_>>(), [3, 2]);
    assert!(found[0]["_id"].is_string() && found[0].get("ticket").is_none());
    assert_eq!(data.query("bookings", DataQuery::default()).await.unwrap().len(), 5);
    assert_eq!(data.update("bookings", &json!({"parity": "odd"}), &json!({"checked": true})).await.unwrap(), 2);
    assert_eq!(data.delete("bookings", &json!({"checked": true, "seat": {"$lt": 2}})).await.unwrap(), 1);
    // A bulk insert inserts the valid documents, and returns errors for the others.
    let many: Vec<Json> = (2..252).map(|n| json!({"ticket": n.to_string()})).collect();
    let results = data.bulk_insert("bookings", &many).await.unwrap();
    assert_eq!((results.len(), results.iter().filter(|result| result.is_err()).count()), (250, 3));

    let foreign = DataClient::new(client.clone(), &other);
    let refused = foreign.query(&id, DataQuery::default()).await.unwrap_err();
    assert!(refused.to_string().starts_with(&format!("Permission denied for collection '{id}'")), "{refused}");
    data.grant_access("bookings", &other, Permission::Read).await.unwrap();
    assert_eq!(foreign.query(&id, DataQuery::filters(json!({"parity": "even"}))).await.unwrap().len(), 3);
    assert!(matches!(foreign.insert(&id, &json!({})).await, Err(DataClientError::PermissionDenied { .. })));
    data.revoke_access("bookings", &other).await.unwrap();
    data.revoke_access("bookings", &other).await.unwrap();
    assert!(foreign.query(&id, DataQuery::default()).await.is_err());
    let failed = data.query("bookings", DataQuery::filters(json!({"a": {"$like": 1}}))).await.unwrap_err();
    assert!(failed.to_string().starts_with("Database operation failed: invalid filter.a.$like"), "{failed}");
}

cases! {
    real_time:
    a_manifest_declares_collections_and_requests_access,
    manifest_problems_are_reported_and_the_rest_is_applied,
    the_data_client_supports_its_basic_operations,
}
