//! How a collection is declared, who may use it, and what is stored of it.

use meshstore_api::{
    Error,
    model::{
        Principal, ScopeId,
        document::{CollectionSettings, Declaration, DocumentQuery, Grant, IndexSpec, IndexState, Permission},
        keyspace,
        query::SortField,
    },
};
use serde_json::json;

use super::{COLLECTION, Store, explain, shop, unmark, wrong_field};
use crate::documents::schema::{StoredRelation, direct_referrers, update_relation_records};
use crate::documents::{
    access::{self, Actor},
    collection,
    read::search,
    write,
};

#[test]
fn a_declaration_defines_the_desired_state_of_a_collection() {
    let mut store = Store::new(&[IndexSpec::ascending("a")]);
    store.insert("one", &json!({"a": 1}));
    let declared = store.declare(&[IndexSpec::ascending("a"), IndexSpec::ascending("b")]);
    assert_eq!((declared.created, declared.added_indexes.as_slice()), (false, ["b_1".to_owned()].as_slice()));
    let describe = |store: &Store| collection::show(&store.0.view(9), &shop(), COLLECTION).unwrap().0;
    let states = |store: &Store| describe(store).indexes.into_iter().map(|index| index.state).collect::<Vec<_>>();
    assert_eq!(states(&store), [IndexState::Ready, IndexState::Building]);
    assert_eq!(explain(&store, &json!({"b": 1}), &[]).building, ["b_1"]);
    store.build();
    assert_eq!(states(&store), [IndexState::Ready, IndexState::Ready]);
    // An index whose fields have changed is rebuilt under its old name.
    let declared = store.declare(&[IndexSpec::descending("c").named("b_1")]);
    assert_eq!(
        (declared.dropped_indexes.as_slice(), declared.added_indexes.as_slice()),
        (["a_1".to_owned(), "b_1".to_owned()].as_slice(), ["b_1".to_owned()].as_slice())
    );
    assert_eq!(
        store.declare(&[IndexSpec::descending("c").named("b_1")]),
        collection::Declared { name: "shop.things".into(), ..Default::default() }
    );
    let declare = |name: &str, declaration: &Declaration| {
        collection::declare_collection(&store.0.view(9), &shop(), name, declaration, false)
    };
    for name in ["", "a/b", "..", "a b", "shop.a.b", ".a", "a.", "é", &"x".repeat(129)] {
        assert_eq!(wrong_field(declare(name, &Declaration::default())), "collection", "{name}");
    }
    assert!(matches!(declare("other.things", &Declaration::default()), Err(Error::PermissionDenied(_))));
    let indexes = |indexes: Vec<IndexSpec>| Declaration { indexes: Some(indexes), ..Declaration::default() };
    let twice = indexes(vec![IndexSpec::ascending("a"), IndexSpec::ascending("a")]);
    assert_eq!(wrong_field(declare(COLLECTION, &twice)), "indexes");
    for (spec, field) in [
        (IndexSpec::default(), "indexes[0].fields"),
        (IndexSpec::ascending("_id"), "indexes[0].fields"),
        (IndexSpec::ascending("a.$b"), "indexes[0].fields"),
        (IndexSpec::of([SortField::ascending("a"), SortField::descending("a")]), "indexes[0].fields"),
        (IndexSpec::ascending("a").only("{\"$x\":1}"), "indexes[0].filter.$x"),
        (IndexSpec::ascending("a").named("\n"), "indexes[0].name"),
        (IndexSpec::ascending("a".repeat(300)), "indexes[0].name"),
        (IndexSpec::ascending("a").only(r#"{"_revision":{"$gt":0}}"#), "indexes[0].filter"),
        (IndexSpec::ascending("a").only(r#"{"b":{"$not":{"$regex":"x"}}}"#), "indexes[0].filter"),
        (IndexSpec::ascending("a").only(json!({"b": "x".repeat(5_000)}).to_string()), "indexes[0].filter"),
    ] {
        assert_eq!(wrong_field(declare(COLLECTION, &indexes(vec![spec]))), field);
    }
    let hint = Declaration { schema_hint: "[]".into(), ..Declaration::default() };
    assert_eq!(wrong_field(declare(COLLECTION, &hint)), "schema_hint");
    let ttl =
        Declaration { settings: CollectionSettings { ttl_ms: 5, ..Default::default() }.into(), ..Default::default() };
    assert_eq!(wrong_field(declare(COLLECTION, &ttl)), "settings.ttl_ms");
}

#[test]
fn other_services_have_only_the_permissions_granted_to_them() {
    let mut store = Store::new(&[]);
    store.insert("one", &json!({"a": 1}));
    let reader = Actor::new(&Principal::Service("reader".into()), "").unwrap();
    let view = |store: &Store| store.0.view(9);
    let query = DocumentQuery::default();
    let find = |store: &Store| search(&reader, "shop.things", &query).unwrap().read(&view(store));
    let delete = |store: &Store| write::delete_documents(&view(store), &reader, "shop.things", "{}", 0, None);
    assert!(matches!(find(&store), Err(Error::PermissionDenied(_))));
    let grant = |permission| Grant {
        collection: COLLECTION.into(),
        service: "reader".into(),
        permission,
        reason: "a test".into(),
        granted_by: String::new(),
        granted_at_ms: 0,
        ttl_ms: 0,
    };
    let allow = |store: &mut Store, permission| {
        store.0.put(access::grant(&view(store), &shop(), &grant(permission)).unwrap());
    };
    allow(&mut store, Permission::Read);
    assert_eq!(find(&store).unwrap().documents.len(), 1);
    let reason = delete(&store).unwrap_err().to_string();
    assert!(
        reason.contains("reader may not change the collection shop.things: its grant allows only read"),
        "{reason}"
    );
    let others = Grant { collection: "shop.things".into(), service: "third".into(), ..grant(Permission::Read) };
    assert!(matches!(access::grant(&view(&store), &reader, &others), Err(Error::PermissionDenied(_))));
    allow(&mut store, Permission::Admin);
    assert!(delete(&store).unwrap().0.is_some());
    assert!(access::grant(&view(&store), &reader, &others).is_ok());
    let self_grant = Grant { collection: "shop.things".into(), service: "reader".into(), ..grant(Permission::Admin) };
    assert_eq!(wrong_field(access::grant(&view(&store), &reader, &self_grant)), "service");
    store.0.put(access::revoke_grant(&view(&store), &shop(), COLLECTION, "reader").unwrap());
    assert!(matches!(find(&store), Err(Error::PermissionDenied(_))));
    let revoked = access::revoke_grant(&view(&store), &shop(), COLLECTION, "reader");
    assert!(matches!(revoked, Err(Error::NotFound { kind: "grant", .. })));
    let own = Grant { service: "shop".into(), ..grant(Permission::Read) };
    assert_eq!(wrong_field(access::grant(&view(&store), &shop(), &own)), "service");
}

#[test]
fn a_service_cannot_act_as_another() {
    let service = Principal::Service("shop".into());
    assert!(matches!(Actor::new(&service, "other"), Err(Error::PermissionDenied(_))));
    assert_eq!(Actor::new(&service, "shop").unwrap(), Actor::new(&service, "").unwrap());
    assert_eq!(wrong_field(Actor::new(&Principal::Anonymous, "a.b")), "service");
    let operator = Actor::new(&Principal::Person("ada".into()), "").unwrap();
    assert_eq!((operator.service(), operator.name()), (None, "person/ada"));
    assert_eq!(wrong_field(operator.full_name("things")), "collection");
    assert_eq!(operator.full_name("shop.things").unwrap(), "shop.things");
}

#[test]
fn stored_records_have_exactly_these_bytes() {
    let mut store = Store::default();
    let value = |store: &Store, keyspace, scope, key: &[u8]| {
        let record = store.0.view(9).record(&ScopeId::new(keyspace, scope).key(key)).unwrap().unwrap();
        record.value.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
    };
    store.declare(&[IndexSpec::descending("n").unique().only("{\"open\":true}")]);
    store.insert("d", &json!({"n": 1}));
    let grant = Grant {
        collection: COLLECTION.into(),
        service: "r".into(),
        permission: Permission::Write,
        reason: "why".into(),
        granted_by: String::new(),
        granted_at_ms: 0,
        ttl_ms: 1_000,
    };
    store.0.put(access::grant(&store.0.view(9), &shop(), &grant).unwrap());
    // A new partial index differs from the pinned one only by the space before its filter.
    unmark(&mut store, " ", r#"{"open":true}"#);
    let scope = 1_024;
    let index = 1_025u32;
    let stored = [
        value(&store, keyspace::COLLECTIONS, keyspace::NO_SCOPE, b"shop.things"),
        value(&store, keyspace::DOCUMENTS, scope, b"d"),
        value(&store, keyspace::COLLECTION_INDEXES, keyspace::NO_SCOPE, &index.to_be_bytes()),
        value(&store, keyspace::GRANTS, keyspace::NO_SCOPE, b"shop.things\x00\x01r"),
    ];
    assert_eq!(
        stored,
        [
            "4d534001002c000000b59ace1ffb00040473686f70000000000001046e5f2d31fb0104fb020401016e010d7b226f70656e223a747275657d00",
            "4d534101000d00000051fcdb060473686f70077b226e223a317d",
            "4d534201000f00000063701a0d0b73686f702e7468696e6773000000",
            "4d534301000d00000093cef59c01037768790473686f70fbe803",
        ]
    );
}

#[test]
fn changing_the_last_digit_of_a_bound_changes_the_schema() {
    let mut store = Store::new(&[]);
    let mut declare = |maximum: &str| {
        let schema = Some(format!(r#"{{"fields": {{"n": {{"maximum": {maximum}}}}}}}"#));
        let declaration = Declaration { schema, ..Declaration::default() };
        let declared =
            collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
        declared.0.into_iter().for_each(|write| store.0.put(write));
        declared.1.changed
    };
    let changes = ["12345678901234567890.1", "12345678901234567890.1", "12345678901234567890.2"].map(&mut declare);
    assert_eq!(changes, [true, false, true]);
}

#[test]
fn every_collection_that_refers_to_another_is_found() {
    let mut store = Store::default();
    let relations = [StoredRelation { field: "by".into(), collection: "shop.users".into(), scope: 1 }];
    for number in 0..300 {
        store.0.apply(update_relation_records(&format!("shop.posts{number}"), &[], &relations));
    }
    assert_eq!(direct_referrers(&store.0.view(9), "shop.users").unwrap().len(), 300);
}

#[test]
fn a_longer_time_to_live_needs_a_confirmation_while_there_are_documents() {
    let declare = |store: &mut Store, ttl_ms: u64, allow_removal: bool| {
        let settings = CollectionSettings { ttl_ms, ..Default::default() }.into();
        let declaration = Declaration { settings, allow_removal, ..Declaration::default() };
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false)
            .map(|(write, _)| store.0.put(write.unwrap()))
    };
    let mut store = Store::new(&[]);
    for ttl_ms in [5_000, 0, 5_000, 9_000] {
        declare(&mut store, ttl_ms, false).unwrap();
    }
    store.insert("one", &json!({}));
    for ttl_ms in [0, 9_001] {
        let refused = declare(&mut store, ttl_ms, false).unwrap_err().to_string();
        assert!(refused.contains("would still expire 9000 ms after") && refused.contains("--confirm"), "{refused}");
    }
    declare(&mut store, 8_000, false).unwrap();
    declare(&mut store, 0, true).unwrap();
    assert_eq!(collection::show(&store.0.view(9), &shop(), COLLECTION).unwrap().0.settings.ttl_ms, 0);
}
