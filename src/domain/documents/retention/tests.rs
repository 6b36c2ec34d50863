//! Retention policies, and which documents they apply to. References between documents, and races with other writers, are
//! tested on the real core (`tests/contract`).

use meshstore_api::model::{
    Principal,
    document::{Declaration, NewDocument},
};
use serde_json::{Value as Json, json};

use super::{expiry::scan, *};
use crate::{
    ages::Ages,
    documents::{collection::declare_collection, write::insert_documents},
    testing::Pairs,
};

const DAY_MS: u64 = 86_400_000;
/// 2026-12-20.
const NOW_MS: u64 = 1_797_724_800_000;

fn shop() -> Actor {
    Actor::new(&Principal::Anonymous, "shop").unwrap()
}

fn store(documents: &[(&str, Json)]) -> Pairs {
    let mut pairs = Pairs::default();
    let (write, _) = declare_collection(&pairs.view(9), &shop(), "events", &Declaration::default(), false).unwrap();
    pairs.put(write.unwrap());
    for (id, document) in documents {
        let document = NewDocument { json: document.to_string(), id: (*id).into() };
        let inserts = insert_documents(&pairs.view(9), &shop(), "events", &[document], false).unwrap();
        pairs.put(inserts.write.unwrap());
    }
    pairs
}

fn keep(pairs: &mut Pairs, field: &str, archive: bool) -> Policy {
    let retention = DocumentRetention { after_ms: 30 * DAY_MS, field: field.into(), archive };
    let write = set(&pairs.view(9), &shop(), "events", &retention).unwrap();
    pairs.put(write);
    find(&pairs.view(9), "shop.events").unwrap().unwrap()
}

#[test]
fn a_policy_has_exactly_these_bytes() {
    let mut pairs = store(&[]);
    let write = set(
        &pairs.view(9),
        &shop(),
        "events",
        &DocumentRetention { after_ms: 1_000, field: "at".into(), archive: true },
    );
    let write = write.unwrap();
    let Some(Operation::Put { key, put }) = write.transaction.then.first() else { panic!("{write:?}") };
    assert_eq!(key.as_bytes().as_ref(), b"\x67\0\0\0\0shop.events");
    assert_eq!(put.value.get(..5).unwrap(), [0x4D, 0x53, 69, 1, 0]);
    assert_eq!(put.value.get(13..).unwrap(), [251, 0xE8, 0x03, 2, b'a', b't', 1, 0, 0, 0, 0, 0, 0]);
    pairs.put(write);
    let retained = show(&pairs.view(9), &shop(), "events").unwrap();
    assert_eq!((retained.retention.after_ms, retained.retention.archive, retained.deleted), (1_000, true, 0));
    assert_eq!(retention_ms(&pairs.view(9), "shop.events").unwrap(), 1_000);
    let write = clear(&pairs.view(9), &shop(), "events").unwrap();
    pairs.put(write);
    assert!(matches!(show(&pairs.view(9), &shop(), "events"), Err(Error::NotFound { .. })));
    assert!(matches!(clear(&pairs.view(9), &shop(), "events"), Err(Error::NotFound { .. })));
}

#[test]
fn invalid_policies_are_refused() {
    let pairs = store(&[]);
    let set_policy = |after_ms, field: &str| {
        let retention = DocumentRetention { after_ms, field: field.into(), archive: false };
        set(&pairs.view(9), &shop(), "events", &retention)
    };
    for (after_ms, field, invalid) in [
        (0, "", "after_ms"),
        (999, "", "after_ms"),
        (AFTER_MAX_MS + 1, "", "after_ms"),
        (DAY_MS, "_id", "field"),
        (DAY_MS, "_revision", "field"),
        (DAY_MS, "_owner", "field"),
        (DAY_MS, "a..b", "field"),
        (DAY_MS, "$at", "field"),
    ] {
        let refused = set_policy(after_ms, field);
        assert!(matches!(&refused, Err(Error::InvalidArgument { field, .. }) if field == invalid), "{refused:?}");
    }
    assert!(set_policy(DAY_MS, "_updated_at").is_ok() && set_policy(DAY_MS, "times.at").is_ok());
    let stranger = Actor::new(&Principal::Anonymous, "stranger").unwrap();
    let retention = DocumentRetention { after_ms: DAY_MS, ..DocumentRetention::default() };
    let refused = set(&pairs.view(9), &stranger, "shop.events", &retention);
    assert!(matches!(refused, Err(Error::PermissionDenied(_))), "{refused:?}");
}

#[test]
fn dates_are_recognised_in_every_supported_format() {
    let old = NOW_MS - 30 * DAY_MS;
    let new = NOW_MS - 30 * DAY_MS + 1_000;
    let mut pairs = store(&[
        ("day", json!({"at": "2026-11-20"})),
        ("day-new", json!({"at": "2026-11-21"})),
        ("day-number", json!({"at": 20_200_131})),
        ("early", json!({"at": "1890-01-01T00:00:00Z"})),
        ("list", json!({"at": ["2020-01-01", "2026-12-01"]})),
        ("list-old", json!({"at": ["2020-01-01", "2021-01-01"]})),
        ("list-unclear", json!({"at": ["2020-01-01", 2020]})),
        ("minute-number", json!({"at": 202_001_312_359_u64})),
        ("ms", json!({ "at": old })),
        ("ms-new", json!({ "at": new })),
        ("none", json!({"on": 1})),
        ("null", json!({"at": null})),
        ("offset", json!({"at": "2026-11-20T02:00:00+02:00"})),
        ("seconds", json!({ "at": old / 1_000 })),
        ("seconds-new", json!({ "at": new / 1_000 })),
        ("text", json!({"at": "yesterday"})),
        ("unset", json!({"at": "1970-01-01T00:00:00Z"})),
        ("unset-by-go", json!({"at": "0001-01-01T00:00:00Z"})),
        ("year", json!({"at": 2026})),
        ("year-text", json!({"at": "2020"})),
        ("zero", json!({"at": 0})),
    ]);
    let policy = keep(&mut pairs, "at", false);
    let part = scan(&pairs.view(9), &policy, b"", None, &Ages::at(NOW_MS)).unwrap().unwrap();
    let ids: Vec<String> = part.due.iter().map(|due| due.id()).collect();
    assert_eq!(ids, ["day", "early", "list-old", "ms", "offset", "seconds"]);
    assert_eq!((part.undated, part.held, part.behind, part.quiet_until_ms), (11, 0, None, 0));
}

#[test]
fn deletions_update_the_counts_of_the_policy() {
    let documents: Vec<(String, Json)> = (0..600).map(|n| (format!("e{n:03}"), json!({ "n": n }))).collect();
    let documents: Vec<(&str, Json)> = documents.iter().map(|(id, json)| (id.as_str(), json.clone())).collect();
    let mut pairs = store(&documents);
    let policy = keep(&mut pairs, "", true);
    let early = scan(&pairs.view(9), &policy, b"e000", Some(b"e009"), &Ages::at(DAY_MS)).unwrap().unwrap();
    assert_eq!((early.looked, early.due.len(), early.behind), (9, 0, None));
    assert_eq!(early.quiet_until_ms, 30 * DAY_MS + 10, "before that nothing needs to be read");
    let part = scan(&pairs.view(9), &policy, b"e000", None, &Ages::at(NOW_MS)).unwrap().unwrap();
    assert_eq!((part.due.len(), part.behind), (599, None));
    let first = part.due[0].going.values().next().unwrap();
    assert_eq!((first.collection.as_str(), first.json.as_str()), ("shop.events", r#"{"_id":"e001","n":1}"#));
    let mut rest = part.due.as_slice();
    let mut transactions = 0;
    while !rest.is_empty() {
        let deletion = expiry::delete(&pairs.view(9), &policy, rest, expiry::MAX_BATCH).unwrap().unwrap();
        rest = &rest[deletion.taken..];
        pairs.put(deletion.write.unwrap());
        transactions += 1;
    }
    assert_eq!(transactions, 3, "not all at once");
    let after = find(&pairs.view(9), "shop.events").unwrap().unwrap();
    assert_eq!((after.retained.deleted, after.retained.archived), (599, 599));
    // Deleting the same documents again has no effect.
    assert!(expiry::delete(&pairs.view(9), &policy, &part.due, expiry::MAX_BATCH).unwrap().unwrap().write.is_none());
    // Documents that were found under a different policy are not deleted.
    let other = keep(&mut pairs, "at", false);
    assert!(scan(&pairs.view(9), &policy, b"", None, &Ages::at(NOW_MS)).unwrap().is_none());
    assert!(expiry::delete(&pairs.view(9), &policy, &part.due, expiry::MAX_BATCH).unwrap().is_none());
    assert_eq!(other.retained.deleted, 599, "what was counted stays");
}
