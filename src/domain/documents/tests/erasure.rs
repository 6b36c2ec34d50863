//! An erasure removes the traces that deleted data has left in cursors, samples, examples and errors.

use meshstore_api::model::{
    ScopeId,
    document::{IndexSpec, IndexState},
    insight::{DocumentRetention, RetentionStatus},
    keyspace,
    migration::{MigrationState, NewMigration, Steer},
    query::SortField,
    transaction::{Operation, Put},
};
use meshstore_core::{
    scope::Account,
    sweep::{Step, Sweep, SweepContext},
    view::Source as _,
};
use serde_json::json;

use super::{COLLECTION, Store, explain, shop};
use crate::{
    documents::{
        collection::{self, Collection, growth},
        index, migration, retention,
    },
    erasure::{self, Erase, Order},
    erasure_state::ERASED_REASON,
};

const PERSONAL: &str = "b-ada@example.org";

fn filled() -> Store {
    let mut store = Store::new(&[]);
    for id in ["a", PERSONAL, "c"] {
        store.insert(id, &json!({ "n": id.len() }));
    }
    store
}

fn has(store: &Store, text: &str) -> bool {
    let pairs = store.0.range(b"", None, usize::MAX).unwrap();
    pairs.iter().any(|(key, value)| [key, value].iter().any(|bytes| String::from_utf8_lossy(bytes).contains(text)))
}

/// Runs a backfill for two documents, so that its cursor is the personal id, and deletes that document.
fn stop_at_deleted_document(store: &mut Store, mut job: impl Sweep) {
    for _ in 0..2 {
        (0..4).for_each(|_| job.after_failure());
        let view = || Ok(store.0.view(9));
        let account = |_| Account { last_revision: 5, ..Account::default() };
        let step = job.step(&SweepContext { view: &view, wall_ms: 0, account: &account }).unwrap();
        let Step::Propose(_, transaction) = step else { panic!("the backfill has ended") };
        store.0.apply(transaction.then);
    }
    delete(store, PERSONAL);
}

fn delete(store: &mut Store, id: &str) {
    let key = Collection::find(&store.0.view(9), "shop.things").unwrap().unwrap().key(id);
    store.0.apply(vec![Operation::Delete { key }]);
}

#[track_caller]
fn erase(store: &mut Store, trace: &str) {
    assert!(has(store, trace), "there is nothing to erase");
    let order = Order { by: "admin".into(), keep: vec!["audit".into()], audit: false };
    store.0.put(erasure::begin(&store.0.view(9), order).unwrap());
    store.sweep(Erase::default());
    assert!(!has(store, trace));
}

#[test]
fn an_index_is_completed_from_a_cursor_that_was_moved() {
    let mut store = filled();
    store.declare(&[IndexSpec { name: "n".into(), fields: vec![SortField::ascending("n")], ..IndexSpec::default() }]);
    stop_at_deleted_document(&mut store, index::Build::default());
    erase(&mut store, PERSONAL);
    store.build();
    let explanation = explain(&store, &json!({ "n": 1 }), &[]);
    assert!(matches!(explanation.access, meshstore_api::model::query::Access::Index { .. }));
    assert_eq!(explanation.returned, 2);
}

#[test]
fn a_paused_migration_is_completed_from_a_cursor_that_was_moved() {
    let mut store = filled();
    let text =
        json!({ "up": [{ "addIndex": { "collection": COLLECTION, "fields": ["n"], "name": "n" } }], "down": [] });
    let new = NewMigration { version: 1, name: "index".into(), after: 0, text: text.to_string() };
    let (write, _) = migration::begin(&store.0.view(9), &shop(), &new, "admin").unwrap();
    store.0.put(write.unwrap());
    stop_at_deleted_document(&mut store, migration::Migrate::default());
    store.0.put(migration::steer(&store.0.view(9), &shop(), Steer::Pause).unwrap());
    erase(&mut store, PERSONAL);
    store.0.put(migration::steer(&store.0.view(9), &shop(), Steer::Resume).unwrap());
    store.sweep(migration::Migrate::default());
    assert_eq!(migration::list(&store.0.view(9), &shop(), 0).unwrap().0[0].state, MigrationState::Applied);
    assert_eq!(explain(&store, &json!({ "n": 1 }), &[]).returned, 2);
}

#[test]
fn erasure_removes_the_value_from_the_error_of_a_migration() {
    let mut store = Store::new(&[]);
    store.insert("d", &json!({ "n": PERSONAL }));
    let change = json!({ "changeField": { "collection": COLLECTION, "field": "n", "rules": { "type": "integer" } } });
    let text = json!({ "up": [change], "down": [] }).to_string();
    let new = NewMigration { version: 1, name: "numbers".into(), after: 0, text };
    let (write, _) = migration::begin(&store.0.view(9), &shop(), &new, "admin").unwrap();
    store.0.put(write.unwrap());
    store.sweep(migration::Migrate::default());
    delete(&mut store, "d");
    erase(&mut store, PERSONAL);
    let (listed, _) = migration::list(&store.0.view(9), &shop(), 0).unwrap();
    assert_eq!((listed[0].state, listed[0].failed.as_str()), (MigrationState::Withdrawn, ERASED_REASON));
}

#[test]
fn erasure_removes_the_id_from_the_error_of_an_index() {
    let mut store = Store::new(&[]);
    // Its entries are too large for the index.
    let list: Vec<String> = (0..300).map(|n| format!("{n:0256}")).collect();
    store.insert(PERSONAL, &json!({ "a": list, "b": "b".repeat(256), "c": "c".repeat(256), "d": "d".repeat(256) }));
    store.declare(&[IndexSpec::of(["a", "b", "c", "d"].map(SortField::ascending))]);
    store.build();
    delete(&mut store, PERSONAL);
    erase(&mut store, PERSONAL);
    let (shown, _) = collection::show(&store.0.view(9), &shop(), COLLECTION).unwrap();
    assert_eq!(shown.indexes[0].state, IndexState::Failed(ERASED_REASON.into()));
}

#[test]
fn erasure_removes_only_dropped_collections_from_samples() {
    let mut store = Store::new(&[]);
    let sizes = ["shop.gone", "shop.things"].map(|name| (name.to_owned(), Account::default()));
    store.0.put(growth::sample(&store.0.view(9), 0, sizes.to_vec()).unwrap());
    erase(&mut store, "shop.gone");
    let samples = store.0.view(9).records(ScopeId::new(keyspace::GROWTH, keyspace::NO_SCOPE), &[], None, 1).unwrap();
    assert!(String::from_utf8_lossy(&samples[0].1.value).contains("shop.things"));
}

#[test]
fn erasure_removes_the_example_from_a_retention_policy() {
    let mut store = Store::new(&[]);
    let keep = DocumentRetention { after_ms: 1_000, field: String::new(), archive: false };
    store.0.put(retention::set(&store.0.view(9), &shop(), COLLECTION, &keep).unwrap());
    let policy = retention::find(&store.0.view(9), "shop.things").unwrap().unwrap();
    let found = RetentionStatus { held: 1, held_by: PERSONAL.into(), ..policy.retained.clone() };
    store.0.put(policy.record_findings(&store.0.view(9), found).unwrap().unwrap());
    erase(&mut store, PERSONAL);
    assert_eq!(retention::show(&store.0.view(9), &shop(), COLLECTION).unwrap().retention, keep);
}

#[test]
fn the_cursor_of_a_finished_queue_backfill_is_deleted() {
    let mut store = Store::default();
    let scope = ScopeId::new(keyspace::QUEUE_BACKFILL, keyspace::NO_SCOPE);
    let put = |key: &[u8], value: &'static str| Operation::Put { key: scope.key(key), put: Put::value(value) };
    store.0.apply(vec![put(b"done", ""), put(b"next", PERSONAL)]);
    erase(&mut store, PERSONAL);
    assert!(crate::mesh::mailbox::backfill::is_done(&store.0.view(9)).unwrap());
}
