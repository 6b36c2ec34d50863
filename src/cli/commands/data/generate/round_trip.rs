//! A property test: generated migrations, followed by their rollbacks, restore the same documents, unless a loss was forecast.
//! It runs the real layers on the real core, without a node.

use std::collections::BTreeMap;

use meshstore_api::model::{
    Outcome, Principal,
    document::{Collection, Declaration, DocumentQuery, NewDocument},
    features,
    migration::{Down, MigrationFile, MigrationState, NewMigration},
    transaction::Transaction,
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};
use meshstore_domain::{
    Write,
    documents::{
        access::Actor,
        collection,
        migration::{self, losses::Forecast},
        read, write,
    },
};
use meshstore_test_support::state_machine::{Store, put};
use proptest::{
    prelude::*,
    sample::select,
    test_runner::{Config, TestRunner},
};
use serde_json::{Map, Value, json};

use super::diff::{Changes, Hints, removed_and_added};

const TYPES: [&str; 7] = ["any", "string", "integer", "number", "boolean", "array", "object"];

/// The collections of the service `shop`.
struct Shop {
    store: Store,
    actor: Actor,
}

impl Shop {
    fn new() -> Self {
        let mut store = Store::new();
        store.done(vec![put(&features::key(features::LEVEL), "")]);
        Self { store, actor: Actor::new(&Principal::Anonymous, "shop").unwrap() }
    }

    fn view(&self) -> View {
        View::new(self.store.revision(), Box::new(self.store.readable()))
    }

    fn apply(&mut self, transaction: Transaction) {
        let outcome = self.store.transact(transaction);
        assert!(matches!(outcome, Outcome::Applied { succeeded: true, .. }), "{outcome:?}");
    }

    /// Applies the write that begins a migration or its rollback, runs the job, and returns the state at its end.
    fn complete(&mut self, write: Write, version: u64) -> MigrationState {
        self.apply(write.transaction);
        let mut job = migration::Migrate::default();
        loop {
            let context =
                SweepContext { view: &|| Ok(self.view()), wall_ms: 0, account: &|scope| self.store.account(scope) };
            match job.step(&context).unwrap() {
                Step::Propose(_, transaction) => self.apply(transaction),
                Step::Next => {}
                Step::Rest(_) => return migration::list(&self.view(), &self.actor, version - 1).unwrap().0[0].state,
            }
        }
    }

    fn count(&self, collection: &str, filter: &Value) -> u64 {
        read::count_documents(&self.view(), &self.actor, collection, &filter.to_string()).unwrap()
    }

    fn documents(&self) -> Vec<Value> {
        let search = read::search(&self.actor, "things", &DocumentQuery::default()).unwrap();
        search.read(&self.view()).unwrap().documents.iter().map(|document| document.parse().unwrap()).collect()
    }
}

/// How one field changes.
#[derive(Clone, Debug)]
struct Field {
    /// The field's type before the migration; `None` if it is undeclared, although documents may have it.
    before: Option<&'static str>,
    /// The field's type after the migration; `None` if it is no longer declared.
    after: Option<&'static str>,
    /// The pattern of its new name, in which `*` is the old one.
    new_name: &'static str,
    has_default: bool,
    becomes_required: bool,
    /// Its values in the documents.
    values: Vec<Option<Value>>,
}

fn values_of(kind: &str) -> Vec<Value> {
    let values = match kind {
        "string" => json!(["7", "-12", "1.5", "0.25", "true", "0", "007", " 7", "1.50", "1e2", "-0", "x"]),
        "integer" => json!([1, 0, -7, 9_007_199_254_740_993_u64]),
        "number" => json!([1, 0, 2.5, -0.001]),
        "boolean" => json!([true, false]),
        "array" => json!([[1], [], [null], ["7", 2]]),
        "object" => json!([{ "x": 1 }, {}]),
        _ => return TYPES[1..].iter().flat_map(|kind| values_of(kind)).collect(),
    };
    values.as_array().unwrap().clone()
}

fn field() -> impl Strategy<Value = Field> {
    let kind = || select(TYPES.to_vec());
    prop::option::weighted(0.8, kind()).prop_flat_map(move |before| {
        let after = prop_oneof![3 => Just(before), 4 => kind().prop_map(Some), 1 => Just(None)];
        let new_name = select(vec!["*", "*", "*", "*2", "*2", "in.*"]);
        let value = prop_oneof![1 => Just(Value::Null), 4 => select(values_of(before.unwrap_or("any")))];
        let values = prop::collection::vec(prop::option::weighted(0.7, value), 2);
        (after, new_name, any::<bool>(), prop::bool::weighted(0.2), values).prop_map(
            move |(after, new_name, has_default, becomes_required, values)| Field {
                before,
                after,
                new_name,
                has_default,
                becomes_required,
                values,
            },
        )
    })
}

#[derive(Clone, Debug)]
struct Case {
    fields: [Field; 2],
    /// Members that no schema declares, but which a rename may collide with.
    stray: Value,
    /// The declared name of the collection, which was `things`.
    name: &'static str,
    /// Whether a changed name is treated as a rename. Otherwise the old collection is dropped.
    is_renamed: bool,
}

fn case() -> impl Strategy<Value = Case> {
    let stray = prop_oneof![6 => Just(json!({})), 1 => select(vec![json!({ "a2": 1 }), json!({ "a2": null }), json!({ "in": {} }), json!({ "in": null })])];
    ([field(), field()], stray, select(vec!["things", "things", "items"]), prop::bool::weighted(0.9))
        .prop_map(|(fields, stray, name, is_renamed)| Case { fields, stray, name, is_renamed })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Restored,
    /// A loss was forecast.
    Warned,
    /// There was nothing to migrate, or the documents do not fit the new schema.
    NotApplied,
}

fn round_trip(case: &Case) -> Verdict {
    let mut hints = Hints::default();
    let mut before = Map::new();
    let mut after = Map::new();
    let mut documents = [case.stray.clone(), json!({})];
    for (name, field) in ["a", "b"].into_iter().zip(&case.fields) {
        before.extend(field.before.map(|kind| (name.into(), json!({ "type": kind }))));
        for (document, value) in documents.iter_mut().zip(&field.values) {
            document.as_object_mut().unwrap().extend(value.clone().map(|value| (name.into(), value)));
        }
        let Some(kind) = field.after else { continue };
        let new_name = field.new_name.replace('*', name);
        let mut rules = json!({ "type": kind, "required": field.becomes_required });
        if field.has_default {
            rules["default"] = values_of(kind).remove(0);
        }
        if field.before.is_some() && new_name != name {
            hints.renames.insert(format!("{}.{name}", case.name), new_name.clone());
        }
        after.insert(new_name, rules);
    }
    let describe = |name: &str, fields| Collection {
        name: format!("shop.{name}"),
        owner: "shop".into(),
        schema: json!({ "fields": fields }).to_string(),
        ..Collection::default()
    };
    let existing = describe("things", before);
    let declared = describe(case.name, after);

    let mut shop = Shop::new();
    let declaration = Declaration { schema: Some(existing.schema.clone()), ..Declaration::default() };
    let (write, _) = collection::declare_collection(&shop.view(), &shop.actor, "things", &declaration, false).unwrap();
    shop.apply(write.unwrap().transaction);
    let new = |(id, document): (usize, &Value)| NewDocument { json: document.to_string(), id: id.to_string() };
    let documents: Vec<NewDocument> = documents.iter().enumerate().map(new).collect();
    let inserts = write::insert_documents(&shop.view(), &shop.actor, "things", &documents, false).unwrap();
    shop.apply(inserts.write.unwrap().transaction);
    let original = shop.documents();

    if case.is_renamed && existing.name != declared.name {
        hints.collections.insert(existing.name.clone(), declared.name.clone());
    }
    for (field, _) in removed_and_added(&existing, &declared).1 {
        if !hints.renames.values().any(|new| *new == field)
            && shop.count("things", &json!({ &field: { "$exists": true } })) > 0
        {
            hints.populated.insert(format!("{}.{field}", case.name));
        }
    }
    let file = |Changes { up, down }| MigrationFile { description: String::new(), up, down: Down::Changes(down) };
    let files: Vec<MigrationFile> = Changes::between(&[existing], &[declared], &hints).into_iter().map(file).collect();
    let mut forecast = Forecast::default();
    let risks: Vec<_> = files.iter().flat_map(|file| forecast.risks(&file.up, Some(&file.down))).collect();
    if risks.iter().map(|risk| shop.count(&risk.collection, &risk.filter)).sum::<u64>() > 0 {
        return Verdict::Warned;
    }

    let mut applied = 0;
    for (version, file) in (1..).zip(&files) {
        let new = NewMigration { version, name: "next".into(), after: applied, text: json!(file).to_string() };
        let (write, _) = migration::begin(&shop.view(), &shop.actor, &new, "ada").unwrap();
        if shop.complete(write.unwrap(), version) != MigrationState::Applied {
            break;
        }
        applied = version;
    }
    for version in (1..=applied).rev() {
        let (write, _) = migration::undo(&shop.view(), &shop.actor, version).unwrap();
        assert_eq!(shop.complete(write, version), MigrationState::Withdrawn, "{}", json!(files));
    }
    assert_eq!(shop.documents(), original, "{}", json!(files));
    if applied > 0 && applied == files.len() as u64 { Verdict::Restored } else { Verdict::NotApplied }
}

#[test]
fn a_rollback_restores_the_documents_unless_a_loss_was_forecast() {
    let verdicts = std::cell::RefCell::new(BTreeMap::<Verdict, u32>::new());
    let config = Config { failure_persistence: None, ..Config::default() };
    let cases = config.cases;
    let result = TestRunner::new(config).run(&case(), |case| {
        let verdict = round_trip(&case);
        *verdicts.borrow_mut().entry(verdict).or_default() += 1;
        Ok(())
    });
    result.unwrap();
    // Guards against a forecast that always warns, which would pass trivially.
    let verdicts = verdicts.into_inner();
    assert!(verdicts[&Verdict::Restored] > cases / 10, "{verdicts:?}");
}

#[test]
fn a_backfill_does_not_overwrite_a_list_that_contains_null() {
    let values = vec![Some(json!([null])), Some(json!([2]))];
    let kind = Some("array");
    let field = Field { before: kind, after: kind, new_name: "*", has_default: true, becomes_required: true, values };
    let case = Case { fields: [field.clone(), field], stray: json!({}), name: "things", is_renamed: true };
    assert_eq!(round_trip(&case), Verdict::Restored);
}

#[test]
fn lossless_changes_are_undone_without_a_warning() {
    let field = |before, after, new_name, value| Field {
        before: Some(before),
        after: Some(after),
        new_name,
        has_default: false,
        becomes_required: false,
        values: vec![Some(value), Some(Value::Null)],
    };
    for changed in [
        field("string", "string", "*2", json!("x")),
        field("string", "integer", "*2", json!("-12")),
        field("integer", "string", "*", json!(7)),
        field("integer", "boolean", "*", json!(1)),
        field("boolean", "string", "*2", json!(false)),
    ] {
        let fields = [changed, field("array", "array", "*", json!([1]))];
        let case = Case { fields, stray: json!({}), name: "items", is_renamed: true };
        assert_eq!(round_trip(&case), Verdict::Restored, "{case:?}");
    }
}
