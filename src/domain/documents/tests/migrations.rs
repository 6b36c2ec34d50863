//! Migrations, run step by step, with writes between the steps.

use meshstore_api::{
    Error,
    model::{
        ScopeId,
        document::{Declaration, DocumentQuery, IndexSpec, Modification, NewDocument},
        insight::DocumentRetention,
        keyspace,
        migration::{Migration, MigrationState, NewMigration, Steer},
    },
};
use meshstore_core::{
    scope::Account,
    sweep::{Step, Sweep, SweepContext},
};
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, naive, shop};
use crate::{
    Write,
    documents::{collection, migration, retention, write},
};

fn new(version: u64, up: &Json, down: &Json) -> NewMigration {
    let text = json!({ "up": up, "down": down }).to_string();
    NewMigration { version, name: format!("m{version}"), after: version - 1, text }
}

impl Store {
    fn begin(&mut self, new: &NewMigration) -> Result<(), Error> {
        let (write, _) = migration::begin(&self.0.view(9), &shop(), new, "ada")?;
        write.into_iter().for_each(|write| self.0.put(write));
        Ok(())
    }

    fn migrate(&mut self, version: u64, up: &Json, down: &Json) -> Migration {
        self.begin(&new(version, up, down)).unwrap();
        self.sweep(migration::Migrate::default());
        self.last()
    }

    fn last(&self) -> Migration {
        migration::list(&self.0.view(9), &shop(), 0).unwrap().0.pop().unwrap()
    }

    fn write(&mut self, write: Result<Write, Error>) -> Result<(), Error> {
        write.map(|write| self.0.put(write))
    }

    /// Runs the smallest possible step of the job.
    fn step(&mut self) -> bool {
        let mut job = migration::Migrate::default();
        let view = || Ok(self.0.view(9));
        (0..4).for_each(|_| job.after_failure());
        let account = |_| Account { last_revision: 5, ..Account::default() };
        match job.step(&SweepContext { view: &view, wall_ms: 0, account: &account }).unwrap() {
            Step::Propose(_, transaction) => self.0.apply(transaction.then),
            Step::Next => {}
            Step::Rest(_) => return false,
        }
        true
    }
}

#[test]
fn a_migration_changes_all_documents_atomically() {
    let mut store = Store::new(&[IndexSpec::ascending("mail").unique(), IndexSpec::ascending("n")]);
    for n in 0..5 {
        store.insert(
            &format!("d{n}"),
            &json!({ "mail": format!("{n}@x"), "n": n.to_string(), "first": "A", "last": n }),
        );
    }
    let up = json!([
        { "renameField": { "collection": COLLECTION, "from": "mail", "to": "email" } },
        { "addField": { "collection": COLLECTION, "field": "name", "using": { "template": "{first} {last}" } } },
        { "changeField": { "collection": COLLECTION, "field": "n", "rules": { "type": "integer" } } },
        { "dropField": { "collection": COLLECTION, "field": "first" } },
    ]);
    let down = json!([
        { "renameField": { "collection": COLLECTION, "from": "email", "to": "mail" } },
        { "changeField": { "collection": COLLECTION, "field": "n", "rules": { "type": "string" } } },
    ]);
    let before = store.all();
    let first = new(1, &up, &down);
    store.begin(&first).unwrap();
    let mut steps = 0;
    while store.last().state == MigrationState::Running {
        assert_eq!(store.all(), before, "nothing is seen of it before it takes effect");
        assert!(store.step());
        steps += 1;
    }
    assert!(steps >= 5, "{steps}");
    assert_eq!(store.last().state, MigrationState::Applied);
    let (id, document) = store.all().remove(3);
    assert_eq!(
        (id.as_str(), document),
        ("d3", json!({ "_id": "d3", "email": "3@x", "n": 3, "last": 3, "name": "A 3" }))
    );
    let query = DocumentQuery { filter: json!({ "email": "3@x" }).to_string(), ..DocumentQuery::default() };
    let (ids, explanation) = store.pages(&query);
    assert_eq!((ids, explanation.keys_examined), (vec!["d3".to_owned()], 1), "{explanation:?}");
    // Applying it again does nothing; another text with the same version is refused.
    store.begin(&first).unwrap();
    assert!(store.begin(&new(1, &down, &down)).unwrap_err().to_string().contains("was changed since"));
    // Undo it.
    let (write, _) = migration::undo(&store.0.view(9), &shop(), 1).unwrap();
    store.0.put(write);
    store.sweep(migration::Migrate::default());
    assert_eq!(store.last().state, MigrationState::Withdrawn);
    assert_eq!(store.all()[3].1, json!({ "_id": "d3", "mail": "3@x", "n": "3", "last": 3, "name": "A 3" }));
}

#[test]
fn a_new_field_gets_its_generated_default_in_every_document() {
    let mut store = Store::new(&[]);
    store.insert("a", &json!({}));
    store.insert("b", &json!({}));
    let up = json!([
        { "addField": { "collection": COLLECTION, "field": "day", "rules": { "type": "date", "default": "now" } } },
        { "addField": { "collection": COLLECTION, "field": "token", "rules": { "type": "uuid", "default": "random" } } },
    ]);
    let actor = shop().stamped(86_400_000, 7);
    let (write, _) = migration::begin(&store.0.view(9), &actor, &new(1, &up, &json!([])), "ada").unwrap();
    store.0.put(write.unwrap());
    store.sweep(migration::Migrate::default());
    // Stored steps make these UUIDs whenever a document is read, so they must never change.
    let expected = [
        json!({ "_id": "a", "day": "1970-01-02", "token": "65a14bdf-050d-4d63-b596-8de24c973aa2" }),
        json!({ "_id": "b", "day": "1970-01-02", "token": "b10239d0-1244-408b-8577-6baad604d023" }),
    ];
    assert_eq!(store.all().into_iter().map(|(_, document)| document).collect::<Vec<_>>(), expected);
}

#[test]
fn writes_during_a_migration_must_fit_both_schemas() {
    let mut store = Store::new(&[IndexSpec::ascending("n")]);
    for n in 0..4 {
        store.insert(&format!("d{n}"), &json!({ "n": n.to_string() }));
    }
    let up = json!([{ "changeField": { "collection": COLLECTION, "field": "n", "rules": { "type": "integer", "maximum": 9 } } }]);
    store.begin(&new(1, &up, &json!([]))).unwrap();
    store.step();
    let other =
        collection::declare_collection(&store.0.view(9), &shop(), "other", &Declaration::default(), false).unwrap().0;
    store.0.put(other.unwrap());
    let swapped = collection::swap_names(&store.0.view(9), &shop(), "other", COLLECTION).unwrap_err().to_string();
    assert!(swapped.contains("migration 1 of shop is under way"), "{swapped}");
    let insert = |store: &Store, id: &str, n: Json| {
        let document = NewDocument { json: json!({ "n": n }).to_string(), id: id.into() };
        write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &[document], false)
            .map(|inserts| inserts.write.unwrap())
    };
    let many = insert(&store, "many", json!("many")).unwrap_err().to_string();
    assert!(many.contains("document.n") && many.contains("migration 1"), "{many}");
    assert!(insert(&store, "ten", json!("10")).is_err());
    let taken = insert(&store, "seven", json!("7"));
    store.write(taken).unwrap();
    store.sweep(migration::Migrate::default());
    let all = store.all();
    assert_eq!(all.len(), 5);
    assert!(all.iter().all(|(_, document)| document["n"].is_i64()), "{all:?}");
    // New documents must fit the new schema, and are not converted.
    let now = insert(&store, "now", json!(3));
    store.write(now).unwrap();
    assert!(insert(&store, "text", json!("3")).is_err());
    assert_eq!(store.all().len(), 6);
}

#[test]
fn a_failed_or_cancelled_migration_changes_nothing() {
    let mut store = Store::new(&[IndexSpec::ascending("n")]);
    for n in ["1", "2", "many"] {
        store.insert(&format!("d{n}"), &json!({ "n": n }));
    }
    let before = store.all();
    let up = json!([{ "changeField": { "collection": COLLECTION, "field": "n", "rules": { "type": "integer" } } }]);
    let failed = store.migrate(1, &up, &json!([]));
    assert_eq!(failed.state, MigrationState::Withdrawn);
    assert!(
        failed.failed.contains("\"many\"") && failed.failed.contains("document dmany of shop.things"),
        "{failed:?}"
    );
    assert_eq!(store.all(), before);
    // Once the document is corrected, the migration can be begun again.
    let modification = Modification {
        filter: json!({ "n": "many" }).to_string(),
        update: json!({ "$set": { "n": "3" } }).to_string(),
        ..Modification::default()
    };
    let (write, _) = write::update(&store.0.view(9), &shop(), COLLECTION, &modification).unwrap();
    store.0.put(write.unwrap());
    store.begin(&new(1, &up, &json!([]))).unwrap();
    store.step();
    let steer =
        |store: &mut Store, action| migration::steer(&store.0.view(9), &shop(), action).map(|write| store.0.put(write));
    steer(&mut store, Steer::Pause).unwrap();
    assert!(!store.step(), "it stands still");
    assert_eq!(store.last().state, MigrationState::Paused);
    let busy = store.begin(&new(2, &up, &json!([]))).unwrap_err().to_string();
    assert!(busy.contains("migration 1 of shop is under way"), "{busy}");
    steer(&mut store, Steer::Cancel).unwrap();
    assert!(steer(&mut store, Steer::Resume).is_err());
    assert_eq!((store.last().state, store.last().failed.as_str()), (MigrationState::Withdrawn, "it was cancelled"));
    assert_eq!(store.migrate(1, &up, &json!([])).state, MigrationState::Applied);
    assert_eq!(store.all()[0].1["n"], 1);
}

#[test]
fn an_undone_migration_stays_undone_after_a_later_one() {
    let mut store = Store::new(&[]);
    let add = |name: &str| json!([{ "addIndex": { "collection": COLLECTION, "fields": [name], "name": name } }]);
    let drop = json!([{ "dropIndex": { "collection": COLLECTION, "name": "a" } }]);
    assert_eq!(store.migrate(1, &add("a"), &drop).state, MigrationState::Applied);
    let (write, _) = migration::undo(&store.0.view(9), &shop(), 1).unwrap();
    store.0.put(write);
    store.begin(&NewMigration { after: 0, ..new(2, &add("b"), &json!([])) }).unwrap();
    let (all, _) = migration::list(&store.0.view(9), &shop(), 0).unwrap();
    let states: Vec<_> = all.iter().map(|one| (one.version, one.state)).collect();
    assert_eq!(states, [(1, MigrationState::Withdrawn), (2, MigrationState::Applied)]);
    let late = store.begin(&new(1, &add("a"), &drop)).unwrap_err().to_string();
    assert!(late.contains("migration 1 of shop was never applied"), "{late}");
    store.begin(&NewMigration { after: 0, ..new(2, &add("b"), &json!([])) }).unwrap();
}

/// The reference implementation of a change: applies it directly to a document.
fn changed(document: &mut Json, change: &Json) {
    let members = document.as_object_mut().unwrap();
    let text = |location: &Json| location.as_str().unwrap().to_owned();
    if let Some(one) = change.get("renameField") {
        if let Some(value) = members.remove(&text(&one["from"])) {
            members.insert(text(&one["to"]), value);
        }
    } else if let Some(one) = change.get("dropField") {
        members.remove(&text(&one["field"]));
    } else if let Some(one) = change.get("addField") {
        let existing = members.entry(text(&one["field"])).or_insert(Json::Null);
        if existing.is_null() {
            *existing = one["using"]["value"].clone();
        }
    } else {
        match members.entry("l").or_insert_with(|| json!({})) {
            Json::Array(elements) if elements.is_empty() => elements.push(json!({ "x": 1 })),
            Json::Array(elements) => elements[0]["x"] = 1.into(),
            object => object["0"]["x"] = 1.into(),
        }
    }
}

fn changes() -> impl Strategy<Value = Json> {
    let name = || prop::sample::select(vec!["a", "b"]);
    prop_oneof![
        name().prop_map(
            |from| json!({ "renameField": { "collection": COLLECTION, "from": from, "to": format!("{from}{from}") } })
        ),
        name().prop_map(|field| json!({ "dropField": { "collection": COLLECTION, "field": field } })),
        name().prop_map(
            |field| json!({ "addField": { "collection": COLLECTION, "field": field, "using": { "value": 1 } } })
        ),
        Just(json!({ "update": { "collection": COLLECTION, "filter": {}, "update": { "$set": { "l.0.x": 1 } } } })),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Documents read as if each migration had rewritten them, whenever they were written, and queries with indexes find them
    /// by these values.
    #[test]
    fn documents_of_any_age_are_what_they_would_be(
        documents in prop::collection::vec((super::document(), 0..4usize), 1..12),
        indexes in prop::collection::vec(super::index(), 0..2),
        migrations in prop::collection::vec(changes(), 3),
        filter in super::filter(),
    ) {
        let named = |(at, spec): (usize, &IndexSpec)| spec.clone().named(format!("index {at}"));
        let indexes: Vec<IndexSpec> = indexes.iter().enumerate().map(named).collect();
        let mut store = Store::new(&indexes);
        let mut expected: Vec<(String, Json)> = Vec::new();
        let mut version = 0;
        for round in 0..4 {
            for (at, (document, _)) in documents.iter().enumerate().filter(|(_, (_, when))| *when == round) {
                store.insert(&format!("d{at}"), document);
                expected.push((format!("d{at}"), document.clone()));
            }
            let Some(change) = migrations.get(round) else { continue };
            // Some changes are refused, for instance if an index is partial by that field, or exists already.
            if store.begin(&new(version + 1, &json!([change]), &json!([]))).is_err() {
                continue;
            }
            version += 1;
            store.sweep(migration::Migrate::default());
            if store.last().state == MigrationState::Applied {
                expected.iter_mut().for_each(|(_, document)| changed(document, change));
            } else {
                version -= 1;
            }
        }
        expected.sort_by(|(left, _), (right, _)| left.cmp(right));
        let found = store.all().into_iter().map(|(id, mut document)| {
            document.as_object_mut().unwrap().remove("_id");
            (id, document)
        });
        prop_assert_eq!(found.collect::<Vec<_>>(), expected.clone());
        let query = DocumentQuery { filter: filter.to_string(), limit: Some(3), ..DocumentQuery::default() };
        let (ids, explanation) = store.pages(&query);
        prop_assert_eq!(ids, naive::found(&expected, &filter, &[]), "{:?}", explanation);
    }
}

#[test]
fn stored_records_have_exactly_these_bytes() {
    let mut store = Store::new(&[IndexSpec::ascending("n")]);
    store.insert("d", &json!({ "n": "1" }));
    store.insert("e", &json!({ "n": "2" }));
    let value = |store: &Store, keyspace, scope, key: &[u8]| {
        let record = store.0.view(9).record(&ScopeId::new(keyspace, scope).key(key)).unwrap().unwrap();
        record.value.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
    };
    let up = json!([{ "changeField": { "collection": COLLECTION, "field": "n", "rules": { "type": "integer" } } }]);
    store.begin(&new(1, &up, &json!([]))).unwrap();
    store.step();
    let collection = |store: &Store| value(store, keyspace::COLLECTIONS, keyspace::NO_SCOPE, b"shop.things");
    let migrations = |store: &Store, key: &[u8]| value(store, keyspace::MIGRATIONS, keyspace::NO_SCOPE, key);
    let mut stored = vec![collection(&store), migrations(&store, b"hshop")];
    store.sweep(migration::Migrate::default());
    store.insert("f", &json!({ "n": 3 }));
    stored.push(collection(&store));
    stored.push(migrations(&store, b"hshop"));
    stored.push(migrations(&store, b"mshop\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01"));
    stored.push(value(&store, keyspace::DOCUMENTS, 1_024, b"f"));
    assert_eq!(
        stored,
        [
            "4d53400400920000009ca65aedfb00040473686f70000000000001036e5f31fb01040001016e00000000000000000101355b7b226368616e6765223a7b226669656c64223a226e222c227573696e67223a7b2274797065223a22696e7465676572227d7d7d5d237b226669656c6473223a7b226e223a7b2274797065223a22696e7465676572227d7d7d0001fb010401036e5f31fb02040001016e00000000",
            "4d5347010018000000c299926c000101000000010b73686f702e7468696e67730101016400",
            "4d534004007d0000008007093dfb00040473686f70000000000001036e5f31fb02040001016e00000000237b226669656c6473223a7b226e223a7b2274797065223a22696e7465676572227d7d7d0001010100355b7b226368616e6765223a7b226669656c64223a226e222c227573696e67223a7b2274797065223a22696e7465676572227d7d7d5d00",
            "4d5347010002000000a7da552c0100",
            "4d534601006c000000ba1c7f17026d31617b227570223a5b7b226368616e67654669656c64223a7b22636f6c6c656374696f6e223a227468696e6773222c226669656c64223a226e222c2272756c6573223a7b2274797065223a22696e7465676572227d7d7d5d2c22646f776e223a5b5d7d03616461000000",
            "4d534102000f000000a0ac7d500473686f70077b226e223a337d0100"
        ]
    );
}

impl Store {
    /// Runs a migration to completion.
    fn apply_migration(&mut self, version: u64, text: &str) -> Result<(), Error> {
        self.begin(&NewMigration { text: text.into(), ..new(version, &json!([]), &json!([])) })?;
        self.sweep(migration::Migrate::default());
        assert_eq!(self.last().state, MigrationState::Applied, "{:?}", self.last());
        Ok(())
    }

    fn text(&self, id: &str) -> String {
        super::read::get_document(&self.0.view(9), &shop(), COLLECTION, id, &[], &[]).unwrap().json
    }

    fn try_insert(&self, document: &str) -> Result<(), Error> {
        let document = NewDocument { json: document.into(), id: "new".into() };
        write::insert_documents(&self.0.view(9), &shop(), COLLECTION, &[document], false).map(drop)
    }
}

#[test]
fn numbers_keep_their_digits() {
    let mut store = Store::new(&[]);
    store.insert("d", &json!({ "old": "one" }));
    let text = "
up:
  - update: {collection: things, filter: {no: {$ne: 12345678901234567890123}}, update: {no: 12345678901234567890123, list: [0.10]}}
  - addField: {collection: things, field: sum, using: {value: {a: [12345678901234567.89]}}}
  - addField: {collection: things, field: rate, rules: {default: 1.10, maximum: 12345678901234567.89}}
  - changeField: {collection: things, field: old, using: {values: {one: 9007199254740993.5}}}
  - addCheck: {collection: things, name: most, filter: {no: {$lt: 12345678901234567890124}}}
down: irreversible
";
    store.apply_migration(1, text).unwrap();
    let document = r#"{"_id":"d","old":9007199254740993.5,"list":[0.10],"no":12345678901234567890123,"sum":{"a":[12345678901234567.89]},"rate":1.10}"#;
    assert_eq!(store.text("d"), document);
    // Documents keep their digits through another migration that does not touch these fields.
    store.apply_migration(2, "{up: [{addField: {collection: things, field: note}}], down: []}").unwrap();
    assert_eq!(store.text("d"), document);
    assert!(store.try_insert(r#"{"no":12345678901234567890123,"rate":12345678901234567.89}"#).is_ok());
    assert!(store.try_insert(r#"{"no":12345678901234567890124}"#).is_err());
    assert!(store.try_insert(r#"{"rate":12345678901234567.90}"#).is_err());
    // A file counts as changed if a number differs in its last digit.
    let again = |text: &str| NewMigration { text: text.into(), ..new(1, &json!([]), &json!([])) };
    store.begin(&again(text)).unwrap();
    let changed = store.begin(&again(&text.replace("890123,", "890125,"))).unwrap_err().to_string();
    assert!(changed.contains("was changed since"), "{changed}");
}

#[test]
fn changing_an_unknown_field_is_refused() {
    let mut store = Store::new(&[]);
    store.apply_migration(1, "{up: [{dropField: {collection: things, field: any}}], down: []}").unwrap();
    store.insert("d", &json!({ "first": "Ada", "last": "Lovelace", "a": { "b": 1 } }));
    let refused = |store: &mut Store, version: u64, change: &str| {
        let text = format!("{{up: [{change}], down: []}}");
        let refused = store.begin(&NewMigration { text, ..new(version, &json!([]), &json!([])) });
        refused.unwrap_err().to_string()
    };
    for change in [
        "{renameField: {collection: things, from: frist, to: name}}",
        "{dropField: {collection: things, field: frist}}",
        "{dropField: {collection: things, field: a.frist}}",
        "{changeField: {collection: things, field: frist, rules: {type: string}}}",
        "{addField: {collection: things, field: name, using: {template: '{{{frist} {last}}}'}}}",
    ] {
        let message = refused(&mut store, 2, change);
        assert!(message.contains("shop.things has no field") && message.contains("frist"), "{message}");
    }
    let text = "
up:
  - addField: {collection: things, field: name, using: {template: '{first} {last}'}}
  - renameField: {collection: things, from: name, to: whole}
  - dropField: {collection: things, field: a.b}
  - setSchema: {collection: things, schema: {closed: true, fields: {first: {}, last: {}, whole: {}, a: {}}}}
down:
  - dropField: {collection: things, field: gone}
";
    store.apply_migration(2, text).unwrap();
    assert_eq!(store.text("d"), r#"{"_id":"d","a":{},"first":"Ada","last":"Lovelace","whole":"Ada Lovelace"}"#);
    let message = refused(&mut store, 3, "{renameField: {collection: things, from: frist, to: name}}");
    assert!(message.contains("has no field frist; its schema names a, first, last, whole"), "{message}");
    // A migration can be undone, whatever has happened to the documents since.
    store.0.put(migration::undo(&store.0.view(9), &shop(), 2).unwrap().0);
}

#[test]
fn an_update_compares_datetimes_as_instants() {
    let mut store = Store::new(&[IndexSpec::ascending("old")]);
    let schema = "{setSchema: {collection: things, schema: {fields: {at: {type: datetime}}}}}";
    store.apply_migration(1, &format!("{{up: [{schema}], down: []}}")).unwrap();
    // In UTC, `a` is in the old year and `b` in the new one; their texts say the opposite.
    store.insert("a", &json!({ "at": "2026-01-01T02:00:00+05:00" }));
    store.insert("b", &json!({ "at": "2025-12-31T21:00:00-05:00" }));
    let update = |before: &str| {
        format!(
            "{{up: [{{update: {{collection: things, filter: {{at: {{$lt: '{before}'}}}}, update: {{old: true}}}}}}], down: []}}"
        )
    };
    let new = NewMigration { text: update("1.1.2026"), ..new(2, &json!([]), &json!([])) };
    let refused = store.begin(&new).unwrap_err().to_string();
    assert!(refused.contains("change 1: filter.at"), "{refused}");
    store.apply_migration(2, &update("2026-01-01T00:00:00Z")).unwrap();
    let old = store.all().into_iter().filter(|(_, document)| document["old"] == true).map(|(id, _)| id);
    assert_eq!(old.collect::<Vec<_>>(), ["a"]);
    // A query that uses the index finds the same.
    let query = DocumentQuery { filter: json!({ "old": true }).to_string(), ..DocumentQuery::default() };
    assert_eq!(store.pages(&query).0, ["a"]);
}

#[test]
fn one_update_for_each_field_sorts_a_list_by_several_fields() {
    let mut store = Store::new(&[]);
    let score = |score: u32, at: u32| json!({ "score": score, "at": at });
    store.insert("d", &json!({ "top": [score(1, 1), score(9, 4), score(5, 2), score(9, 3)] }));
    let push = |options: &str| {
        format!("{{update: {{collection: things, update: {{$push: {{top: {{$each: [], {options}}}}}}}}}}}")
    };
    let file = |up: &[String]| format!("{{up: [{}], down: []}}", up.join(", "));
    let refused = store.apply_migration(1, &file(&[push("$sort: {score: -1, at: 1}, $slice: 2")])).unwrap_err();
    assert!(refused.to_string().contains("one update for each field"), "{refused}");
    store.apply_migration(1, &file(&[push("$sort: {at: 1}"), push("$sort: {score: -1}, $slice: 2")])).unwrap();
    assert_eq!(store.all()[0].1["top"], json!([score(9, 3), score(9, 4)]));
}

#[test]
fn a_migration_never_reorders_the_object_in_a_declared_check() {
    let migrate = |seller: &str| {
        let mut store = Store::default();
        let schema = format!(r#"{{"checks":[{{"name":"ada","filter":{{"seller":{seller}}}}}]}}"#);
        let declaration = Declaration { schema: Some(schema), ..Declaration::default() };
        let (write, _) =
            collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
        store.0.put(write.unwrap());
        let result = store.apply_migration(1, "{up: [{addField: {collection: things, field: note}}], down: []}");
        store.try_insert(&format!(r#"{{"seller":{seller}}}"#)).unwrap();
        result
    };
    migrate(r#"{"city":"Ulm","name":"Ada"}"#).unwrap();
    let refused = migrate(r#"{"name":"Ada","city":"Ulm"}"#).unwrap_err().to_string();
    assert!(refused.contains("compares whole objects"), "{refused}");
}

#[test]
fn the_losses_of_an_undo_include_the_rules_that_it_omits() {
    let mut store = Store::new(&[]);
    let change = |rules: Json| json!([{ "changeField": { "collection": COLLECTION, "field": "n", "rules": rules } }]);
    store.migrate(1, &change(json!({ "type": "string", "unique": true })), &change(json!({ "type": "string" })));
    let losses = migration::losses_of_undo(&store.0.view(9), &shop(), 1).unwrap();
    assert_eq!(losses, ["changing the schema of things removes `unique` of n"]);
}

#[test]
fn a_migration_never_changes_the_field_of_a_retention_rule() {
    let keep = |store: &mut Store, field: &str| {
        let rule = DocumentRetention { after_ms: 1_000, field: field.into(), archive: false };
        let write = retention::set(&store.0.view(9), &shop(), COLLECTION, &rule);
        store.write(write)
    };
    let rename =
        |from: &str, to: &str| json!([{ "renameField": { "collection": COLLECTION, "from": from, "to": to } }]);
    let mut store = Store::new(&[]);
    store.insert("d", &json!({ "times": { "closed": "2026-01-01" }, "born": "1990-01-01" }));
    keep(&mut store, "times.closed").unwrap();
    for up in [
        rename("times.closed", "closed"),
        rename("times", "dates"),
        rename("born", "times.closed"),
        json!([{ "dropField": { "collection": COLLECTION, "field": "times" } }]),
        json!([{ "update": { "collection": COLLECTION, "update": { "$unset": { "times.closed": 1 } } } }]),
    ] {
        let refused = store.begin(&new(1, &up, &json!([]))).unwrap_err().to_string();
        assert!(refused.contains("the retention rule of shop.things counts from times.closed"), "{up}: {refused}");
    }
    // Other fields can be migrated, but no rule can begin to count from them meanwhile.
    store.begin(&new(1, &rename("born", "birthday"), &rename("birthday", "born"))).unwrap();
    let refused = keep(&mut store, "born").unwrap_err().to_string();
    assert!(refused.contains("migration 1 is changing shop.things"), "{refused}");
    store.sweep(migration::Migrate::default());
    keep(&mut store, "birthday").unwrap();
    let refused = migration::undo(&store.0.view(9), &shop(), 1).unwrap_err().to_string();
    assert!(refused.contains("counts from birthday"), "{refused}");
    store.0.put(retention::clear(&store.0.view(9), &shop(), COLLECTION).unwrap());
    migration::undo(&store.0.view(9), &shop(), 1).unwrap();
}
