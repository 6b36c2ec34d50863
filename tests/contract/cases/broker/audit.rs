//! The audit trail of the data broker.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{AuditFilter, AuditOutcome, Audited, Declaration, Modification, PageRequest, Permission},
};
use serde_json::json;

use super::documents::{denied, service};
use crate::contract::cases::{cases, invalid_field};

/// Waits until the trail has at least this many operations on the collections of a service, and returns them.
pub(super) async fn trail(client: &Client, service: &str, operations: usize) -> Vec<Audited> {
    let filter = AuditFilter { service: service.into(), ..AuditFilter::default() };
    for _ in 0..600 {
        let mut found = client.audit().list_all(&filter).await.unwrap();
        if found.len() >= operations {
            // Sorted, since reads are recorded with a delay, and so may follow later changes.
            found.sort_by_key(|one| (one.entry.operation.clone(), one.entry.revision));
            return found;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the trail never says {operations} operations of {service}");
}

/// An audit entry as text: operation, number of documents, outcome, and the permission that allowed it.
fn line(Audited { entry, .. }: &Audited) -> String {
    format!("{} {} {} {}", entry.operation, entry.count, entry.outcome.name(), entry.allowed_by).trim().to_owned()
}

async fn every_operation_is_audited(client: &Client) {
    let owner = service();
    let other = service();
    let broker = client.broker(&owner);
    let events = broker.collection("events");
    events.declare(Declaration::new()).await.unwrap();
    events.insert_many([json!({"_id": "a", "n": 1}), json!({"_id": "b", "n": 2})]).await.unwrap();
    events.get("a").await.unwrap();
    events.find(&json!({"n": {"$gte": 1}})).unwrap().page().await.unwrap();
    events.count(&json!({"n": 1})).await.unwrap();
    events.distinct("n", &json!({})).await.unwrap();
    events.update(&json!({"n": {"$gte": 1}}), &json!({"$inc": {"n": 1}})).await.unwrap();
    events.update(&json!({"n": 99}), &json!({"$inc": {"n": 1}})).await.unwrap();
    let modification = Modification { filter: "{}".into(), update: r#"{"m":1}"#.into(), ..Modification::default() };
    let request = meshstore::client::FindAndUpdate { modification, sort: vec![], before: false };
    events.find_and_update(request).await.unwrap();
    events.replace("b", &json!({"n": 5})).await.unwrap();
    events.delete(&json!({"_id": "b"})).await.unwrap();
    events.show().await.unwrap();
    events.grant_access(&other, Permission::Read, "", None).await.unwrap();
    let foreign = client.broker(&other).collection(format!("{owner}.events"));
    foreign.find(&json!({})).unwrap().page().await.unwrap();
    denied(foreign.insert(&json!({})).await);
    assert!(matches!(foreign.get("nobody").await, Err(Error::NotFound { .. })));
    events.revoke(&other).await.unwrap();
    events.drop().await.unwrap();

    let found = trail(client, &owner, 15).await;
    assert_eq!(
        found.iter().map(line).collect::<Vec<_>>(),
        [
            "count 1 done owner",
            "declare 1 done owner",
            "delete 1 done owner",
            "distinct 2 done owner",
            "drop 1 done owner",
            "find 2 done owner",
            "find-and-update 1 done owner",
            "get 1 done owner",
            "grant 1 done owner",
            "insert 2 done owner",
            "replace 1 done owner",
            "revoke 1 done owner",
            "show 1 done owner",
            "update 2 done owner",
            "update 0 done owner",
        ]
        .iter()
        .map(|line| (*line).to_owned())
        .collect::<Vec<_>>()
    );
    for Audited { recorded, entry, .. } in &found {
        assert_eq!(entry.collection, format!("{owner}.events"));
        assert!(
            entry.at_ms > 0 && entry.revision > 0 && entry.revision <= *recorded && entry.request != 0,
            "{entry:?}"
        );
    }
    let entry_of = |operation: &str| found.iter().find(|one| one.entry.operation == operation).unwrap();
    assert_eq!(entry_of("find").entry.filter, r#"{"n":{"$gte":1}}"#);
    assert_eq!(entry_of("grant").entry.filter, json!({"may": "read", "service": other}).to_string());
    // A change is recorded in the same transaction, so at the same revision.
    assert!(["insert", "delete", "drop"].iter().all(|name| entry_of(name).recorded == entry_of(name).entry.revision));

    let found = trail(client, &other, 3).await;
    assert_eq!(found.iter().map(line).collect::<Vec<_>>(), ["find 1 done grant", "get 0 failed", "insert 0 denied"]);
}

async fn the_audit_trail_is_filtered_paged_and_verified(client: &Client) {
    let service = service();
    let events = client.broker(&service).collection("events");
    events.declare(Declaration::new()).await.unwrap();
    for n in 0..5 {
        events.insert(&json!({"n": n})).await.unwrap();
    }
    let all = trail(client, &service, 6).await;
    let audit = client.audit();
    let inserts = AuditFilter { service, operation: "insert".into(), ..AuditFilter::default() };
    let mut pages = Vec::new();
    let mut cursor = String::new();
    let mut revision = None;
    loop {
        let page = audit.list(&inserts, PageRequest { limit: 2, cursor }).await.unwrap();
        assert_eq!(*revision.get_or_insert(page.revision), page.revision);
        pages.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_empty() {
            break;
        }
        events.insert(&json!({})).await.unwrap();
    }
    assert_eq!(pages, all[1..], "in order of their revisions, and nothing that came later");
    let first = all[0].entry.at_ms;
    let last = all[5].entry.at_ms;
    let until = AuditFilter { since_ms: Some(first), until_ms: Some(last + 1), ..inserts.clone() };
    assert!(audit.list_all(&until).await.unwrap().len() >= 5);
    let denied = AuditFilter { outcome: Some(AuditOutcome::Denied), ..inserts.clone() };
    assert_eq!(audit.list_all(&denied).await.unwrap(), []);

    // New entries are sealed after about a second.
    let mut found = audit.verify("", |_| ()).await.unwrap();
    while found.unsealed > 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        found = audit.verify("", |_| ()).await.unwrap();
        assert_eq!(found.flaws, []);
    }
    assert!(found.seals > 0 && found.operations > 5 && found.last_seal.len() == 64);
    assert!(audit.verify(&found.last_seal, |_| ()).await.unwrap().known);
    assert!(!audit.verify(&"0".repeat(64), |_| ()).await.unwrap().known);

    let backwards = AuditFilter { since_ms: Some(5), until_ms: Some(5), ..AuditFilter::default() };
    assert_eq!(invalid_field(audit.list_all(&backwards).await), "until_ms");
    let page = |limit, cursor: &str| PageRequest { limit, cursor: cursor.into() };
    assert_eq!(invalid_field(audit.list(&inserts, page(1_001, "")).await), "limit");
    let next = audit.list(&inserts, page(1, "")).await.unwrap().next_cursor;
    assert_eq!(invalid_field(audit.list(&AuditFilter::default(), page(1, &next)).await), "cursor");
    assert_eq!(invalid_field(audit.verify("seal", |_| ()).await), "known_seal");
}

cases! {
    real_time:
    every_operation_is_audited,
    the_audit_trail_is_filtered_paged_and_verified,
}
