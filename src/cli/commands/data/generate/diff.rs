//! Schema diff: computes the migration changes that turn the existing collections into the declared ones, and their
//! rollback.
//!
//! A migration that has to scan documents cannot also create or drop collections, so the diff yields up to four
//! migrations, in this order: rename collections, create collections, change collections, drop collections. Within a
//! migration, indexes and checks are dropped before the fields they use, and added after them.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::model::{
    digits::Digits,
    document::{Collection, IndexSpec},
    migration::{Change, NewCollection, Using, WrittenIndex},
    schema::{CollectionSchema, FieldRules, FieldType, OnDelete, Rule},
};
use meshstore_domain::documents::{
    collection::{Renames, rename_references},
    migration::{is_within, losses::null_or_missing},
};
use serde_json::Value;

/// The changes of a migration, and those that undo it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Changes {
    pub(super) up: Vec<Change>,
    pub(super) down: Vec<Change>,
}

/// Information that a schema diff cannot infer. Fields are keyed by `collection.field`.
#[derive(Debug, Default)]
pub(super) struct Hints {
    /// Preserves the digits of the numbers in schemas, filters and fill values.
    pub(super) digits: Digits,
    /// The new names of renamed collections. The other hints use the new names.
    pub(super) collections: Renames,
    /// The new names of renamed fields.
    pub(super) renames: BTreeMap<String, String>,
    /// The backfill values for documents that lack a field.
    pub(super) fills: BTreeMap<String, Value>,
    /// Fields that were not declared before, but which some documents have.
    pub(super) populated: BTreeSet<String>,
}

impl Hints {
    /// The full name under which a collection is stored until the migrations rename it.
    pub(super) fn stored_name<'h>(&'h self, collection: &'h Collection) -> &'h str {
        self.collections.iter().find(|(_, new)| **new == collection.name).map_or(&collection.name, |(old, _)| old)
    }

    /// The existing collections with the renames applied.
    pub(super) fn renamed(&self, existing: &[Collection]) -> Vec<Collection> {
        let rename = |collection: &Collection| {
            let mut renamed = collection.clone();
            renamed.name.clone_from(self.collections.get(&collection.name).unwrap_or(&collection.name));
            let mut declared = schema(collection);
            if rename_references(&mut declared, &collection.owner, &self.collections) {
                renamed.schema = serde_json::json!(declared).to_string();
            }
            renamed
        };
        existing.iter().map(rename).collect()
    }
}

pub(super) fn without_service(name: &str) -> &str {
    name.split_once('.').map_or(name, |(_, name)| name)
}

/// The name of a collection without its service.
pub(super) fn short_name(collection: &Collection) -> String {
    without_service(&collection.name).into()
}

pub(super) fn schema(collection: &Collection) -> CollectionSchema {
    serde_json::from_str(&collection.schema).unwrap_or_default()
}

/// The declared indexes, without those that belong to `unique` fields.
fn indexes(collection: &Collection) -> Vec<IndexSpec> {
    let implicit: Vec<String> = schema(collection)
        .fields
        .iter()
        .filter(|(_, rules)| rules.unique)
        .map(|(name, _)| format!("unique_{name}"))
        .collect();
    let specs = collection.indexes.iter().map(|index| index.spec.clone());
    specs.filter(|spec| !implicit.contains(&spec.name)).collect()
}

fn index(collection: &str, spec: &IndexSpec) -> WrittenIndex {
    let field = |sort_field: &meshstore_api::model::query::SortField| match sort_field.descending {
        true => format!("-{}", sort_field.field),
        false => sort_field.field.clone(),
    };
    WrittenIndex {
        collection: collection.into(),
        name: spec.name.clone(),
        fields: spec.fields.iter().map(field).collect(),
        unique: spec.unique,
        filter: serde_json::from_str(&spec.filter).ok(),
        text: spec.text.as_ref().map(|text| text.language.clone()),
    }
}

fn create_collection(collection: &Collection) -> Change {
    Change::CreateCollection(NewCollection {
        name: short_name(collection),
        description: collection.description.clone(),
        schema: (!collection.schema.is_empty()).then(|| schema(collection)),
        indexes: indexes(collection).iter().map(|spec| index("", spec)).collect(),
        ttl_seconds: collection.settings.ttl_ms / 1_000,
    })
}

/// Sorts collections topologically: each comes after those that it refers to. References that close a cycle are left out.
fn in_dependency_order(mut remaining: Vec<&Collection>) -> Vec<Collection> {
    let mut ordered = Vec::new();
    while !remaining.is_empty() {
        let is_ready = |collection: &&Collection| without_references(collection, &remaining).is_none();
        // A cycle of references is broken at its first collection.
        let next = remaining.remove(remaining.iter().position(is_ready).unwrap_or(0));
        ordered.push(without_references(next, &remaining).unwrap_or_else(|| next.clone()));
    }
    ordered
}

/// A collection without its references to the others among `targets`; `None` if it has none.
fn without_references(collection: &Collection, targets: &[&Collection]) -> Option<Collection> {
    let is_target = |name: &str| {
        targets.iter().any(|other| other.name != collection.name && (other.name == name || short_name(other) == name))
    };
    let mut stripped = schema(collection);
    for rules in stripped.fields.values_mut().filter(|rules| is_target(&rules.references)) {
        rules.references.clear();
        rules.on_delete = OnDelete::default();
    }
    let has_changed = stripped != schema(collection);
    has_changed.then(|| Collection { schema: serde_json::json!(stripped).to_string(), ..collection.clone() })
}

/// Whether a check expression or filter mentions one of these fields.
fn mentions(text: &str, fields: &[String]) -> bool {
    let mut words = text.split(|char: char| !(char.is_alphanumeric() || matches!(char, '_' | '-' | '.')));
    words.any(|word| fields.iter().any(|field| is_within(word, field)))
}

fn check_mentions(check: &Rule, fields: &[String]) -> bool {
    mentions(&check.that, fields) || check.filter.as_ref().is_some_and(|filter| mentions(&filter.to_string(), fields))
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.up.is_empty()
    }

    fn add(&mut self, up: Change, down: Change) {
        self.up.push(up);
        // Changes are undone in reverse order.
        self.down.insert(0, down);
    }

    /// The migrations that turn the existing collections into the declared ones, in order.
    pub(super) fn between(existing: &[Collection], declared: &[Collection], hints: &Hints) -> Vec<Self> {
        let is_in = |collection: &Collection, all: &[Collection]| all.iter().any(|other| other.name == collection.name);
        let existing = &hints.renamed(existing);
        let mut renamed = Self::default();
        for (old, new) in &hints.collections {
            let rename = |from, to| Change::RenameCollection {
                from: without_service(from).into(),
                to: without_service(to).into(),
            };
            renamed.add(rename(old, new), rename(new, old));
        }
        let mut added = Self::default();
        let mut changed = Self::default();
        let mut removed = Self::default();
        let created = in_dependency_order(declared.iter().filter(|candidate| !is_in(candidate, existing)).collect());
        let dropped = in_dependency_order(existing.iter().filter(|candidate| !is_in(candidate, declared)).collect());
        for collection in &created {
            added.add(create_collection(collection), Change::DropCollection(short_name(collection)));
        }
        // This also adds and removes the references of cycles.
        for after in declared.iter().chain(&dropped) {
            if let Some(before) = existing.iter().chain(&created).find(|other| other.name == after.name) {
                CollectionDiff::new(&mut changed, before, after, hints).generate();
            }
        }
        for collection in dropped.iter().rev() {
            removed.add(Change::DropCollection(short_name(collection)), create_collection(collection));
        }
        if changed.is_empty() {
            // No documents need scanning, so one migration can both create and drop collections.
            added.up.extend(removed.up);
            added.down.splice(0..0, removed.down);
            removed = Self::default();
        }
        [renamed, added, changed, removed].into_iter().filter(|part| !part.is_empty()).collect()
    }
}

/// Generates the changes of one collection.
struct CollectionDiff<'c> {
    changes: &'c mut Changes,
    hints: &'c Hints,
    name: String,
    /// The schema after the changes generated so far.
    current: CollectionSchema,
    declared: CollectionSchema,
    current_indexes: Vec<IndexSpec>,
    declared_indexes: Vec<IndexSpec>,
    renames: Vec<(String, String)>,
}

impl<'c> CollectionDiff<'c> {
    fn new(changes: &'c mut Changes, existing: &Collection, declared: &Collection, hints: &'c Hints) -> Self {
        let name = short_name(declared);
        let in_collection =
            |(from, to): (&String, &String)| Some((from.strip_prefix(&format!("{name}."))?.into(), to.clone()));
        let renames = hints.renames.iter().filter_map(in_collection).collect();
        Self {
            changes,
            hints,
            current: schema(existing),
            declared: schema(declared),
            current_indexes: indexes(existing),
            declared_indexes: indexes(declared),
            renames,
            name,
        }
    }

    fn collection(&self) -> String {
        self.name.clone()
    }

    fn generate(mut self) {
        let renames = self.renames.clone();
        let is_renamed = |name: &str| renames.iter().any(|(from, _)| is_within(name, from));
        let is_unchanged = |name: &String| self.declared.fields.contains_key(name) && !is_renamed(name);
        let affected = self.current.fields.keys().filter(|name| !is_unchanged(name));
        // Added fields count too, because a rollback drops them.
        let new_fields = self.declared.fields.keys().filter(|name| !self.current.fields.contains_key(*name));
        let touched: Vec<String> = affected.chain(new_fields).cloned().collect();
        let indexes = self.drop_indexes(&touched);
        let checks = self.drop_checks(&touched);
        for (from, to) in &renames {
            self.rename(from, to);
        }
        self.set_schema();
        self.diff_fields();
        for check in checks {
            let down = Change::DropCheck { collection: self.collection(), name: check.name.clone() };
            self.changes.add(add_check(self.collection(), check), down);
        }
        for spec in indexes {
            let down = Change::DropIndex { collection: self.collection(), name: spec.name.clone() };
            self.changes.add(Change::AddIndex(index(&self.name, &spec)), down);
        }
    }

    /// Drops the indexes that are removed, changed, or use an affected field. Returns those to create afterwards.
    fn drop_indexes(&mut self, affected: &[String]) -> Vec<IndexSpec> {
        let before = std::mem::take(&mut self.current_indexes);
        let after = std::mem::take(&mut self.declared_indexes);
        let touched = |spec: &IndexSpec| {
            mentions(&spec.filter, affected)
                || spec.fields.iter().any(|sort_field| affected.iter().any(|field| is_within(&sort_field.field, field)))
        };
        let is_unchanged = |spec: &&IndexSpec| before.contains(spec) && after.contains(spec) && !touched(spec);
        for spec in before.iter().filter(|spec| !is_unchanged(spec)) {
            let up = Change::DropIndex { collection: self.collection(), name: spec.name.clone() };
            self.changes.add(up, Change::AddIndex(index(&self.name, spec)));
        }
        after.iter().filter(|spec| !is_unchanged(spec)).cloned().collect()
    }

    /// Drops the checks that are removed, changed, or use an affected field. Returns those to add afterwards.
    fn drop_checks(&mut self, affected: &[String]) -> Vec<Rule> {
        let before = self.current.checks.clone();
        let after = self.declared.checks.clone();
        let is_unchanged =
            |check: &&Rule| before.contains(check) && after.contains(check) && !check_mentions(check, affected);
        for check in before.iter().filter(|check| !is_unchanged(check)) {
            let up = Change::DropCheck { collection: self.collection(), name: check.name.clone() };
            self.changes.add(up, add_check(self.collection(), check.clone()));
        }
        self.current.checks.retain(|check| is_unchanged(&check));
        after.iter().filter(|check| !is_unchanged(check)).cloned().collect()
    }

    fn rename(&mut self, from: &str, to: &str) {
        let change = |from: &str, to: &str| Change::RenameField {
            collection: self.name.clone(),
            from: from.into(),
            to: to.into(),
        };
        let up = change(from, to);
        let down = change(to, from);
        self.changes.add(up, down);
        let new_name = |name: &str| match is_within(name, from) {
            true => format!("{to}{}", name.get(from.len()..).unwrap_or_default()),
            false => name.into(),
        };
        let fields = std::mem::take(&mut self.current.fields);
        self.current.fields = fields.into_iter().map(|(name, rules)| (new_name(&name), rules)).collect();
        self.current.primary_key = new_name(&self.current.primary_key);
        self.current.owner_field = new_name(&self.current.owner_field);
    }

    /// Changes the schema without touching values: sets collection-wide options, declares fields that documents already
    /// have (so that a rollback keeps their values), and removes the rules of a field whose subfields stay.
    fn set_schema(&mut self) {
        let declared = &self.declared.fields;
        let mut fields = self.current.fields.clone();
        fields.retain(|name, _| declared.contains_key(name) || !declared.keys().any(|other| is_within(other, name)));
        let populated = declared.keys().filter(|name| self.hints.populated.contains(&format!("{}.{name}", self.name)));
        for name in populated {
            fields.entry(name.clone()).or_default();
        }
        let next = CollectionSchema { fields, checks: self.current.checks.clone(), ..self.declared.clone() };
        if next != self.current {
            let set = |schema| Change::SetSchema { collection: self.name.clone(), schema };
            let up = set(next.clone());
            let down = set(self.current.clone());
            self.changes.add(up, down);
            self.current = next;
        }
    }

    /// Drops, changes and adds fields.
    fn diff_fields(&mut self) {
        let before = self.current.fields.clone();
        let after = self.declared.fields.clone();
        for (field, rules) in before.iter().filter(|(field, _)| !after.contains_key(*field)) {
            let up = Change::DropField { collection: self.collection(), field: field.clone() };
            // Its values are lost, so a rollback can make it required again only if it has a default.
            let rules = FieldRules { required: rules.required && rules.default.is_some(), ..rules.clone() };
            self.changes.add(up, self.add_field(field, rules));
        }
        for (field, rules) in after {
            match before.get(&field) {
                Some(same) if *same == rules => {}
                Some(other) => self.change_field(&field, other, &rules),
                None => {
                    let down = Change::DropField { collection: self.collection(), field: field.clone() };
                    self.changes.add(self.add_field(&field, rules), down);
                }
            }
        }
    }

    fn change_field(&mut self, field: &str, before: &FieldRules, after: &FieldRules) {
        let change = |rules: &FieldRules, using| Change::ChangeField {
            collection: self.name.clone(),
            field: field.into(),
            rules: Some(rules.clone()),
            using,
        };
        // 0 and 1 are converted to booleans, but booleans are not converted to numbers.
        let was_number = matches!(before.kind, FieldType::Integer | FieldType::Number | FieldType::Decimal);
        let numbers = || Using::Values([("false".into(), 0.into()), ("true".into(), 1.into())].into());
        let up = change(after, None);
        let down = change(before, (was_number && after.kind == FieldType::Boolean).then(numbers));
        // A field that was optional may be missing in some documents.
        let backfill = |old: &FieldRules, new: &FieldRules, value: Option<&Value>| {
            let value = value.or(constant_default(new)).filter(|_| new.required && !old.required)?;
            Some(fill(&self.name, field, old, value))
        };
        let fill_value = self.hints.fills.get(&format!("{}.{field}", self.name));
        let up_backfill = backfill(before, after, fill_value);
        let down_backfill = backfill(after, before, None);
        self.changes.up.extend(up_backfill);
        self.changes.add(up, down);
        self.changes.down.splice(0..0, down_backfill);
    }

    fn add_field(&self, field: &str, rules: FieldRules) -> Change {
        let using = self.hints.fills.get(&format!("{}.{field}", self.name)).cloned().map(Using::Value);
        Change::AddField { collection: self.collection(), field: field.into(), rules, using }
    }
}

/// The default of a field, unless the store generates it for each document.
pub(super) fn constant_default(rules: &FieldRules) -> Option<&Value> {
    rules.default.as_ref().filter(|_| rules.generated_default().is_none())
}

/// A backfill: sets a value in the documents that lack a field.
fn fill(collection: &str, field: &str, rules: &FieldRules, value: &Value) -> Change {
    let may_be_list = matches!(rules.kind, FieldType::Any | FieldType::Array);
    let condition = if may_be_list { null_or_missing() } else { Value::Null };
    Change::Update {
        collection: collection.into(),
        filter: serde_json::json!({ field: condition }),
        update: serde_json::json!({ "$set": { field: value } }),
    }
}

fn add_check(collection: String, Rule { name, that: expression, filter }: Rule) -> Change {
    Change::AddCheck { collection, name, that: expression, filter }
}

/// Fields by their names.
type Fields = Vec<(String, FieldRules)>;

/// The fields that are removed from a collection, and those that are added.
pub(super) fn removed_and_added(existing: &Collection, declared: &Collection) -> (Fields, Fields) {
    let before = schema(existing).fields;
    let after = schema(declared).fields;
    let names = |fields: &BTreeMap<String, FieldRules>| fields.keys().cloned().collect::<BTreeSet<_>>();
    let old = names(&before);
    let new = names(&after);
    let only = |fields: BTreeMap<String, FieldRules>, other: &BTreeSet<String>| {
        fields.into_iter().filter(|(name, _)| !other.contains(name)).collect()
    };
    (only(before, &new), only(after, &old))
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::{
        document::{CollectionIndex, IndexState},
        query::SortField,
    };
    use serde_json::json;

    use super::*;

    fn collection(name: &str, schema: Value, indexes: &[&str]) -> Collection {
        let index = |field: &&str| CollectionIndex {
            spec: IndexSpec {
                name: format!("{field}_1"),
                fields: vec![SortField { field: (*field).into(), descending: false }],
                ..IndexSpec::default()
            },
            state: IndexState::Ready,
            built: 0,
        };
        let indexes = indexes.iter().map(index).collect();
        Collection { name: format!("shop.{name}"), schema: schema.to_string(), indexes, ..Collection::default() }
    }

    /// A short description of the change.
    fn summary(changes: &[Change]) -> Vec<String> {
        let describe = |change: &Change| {
            let json = serde_json::to_value(change).unwrap();
            let (name, body) = json.as_object().unwrap().iter().next().unwrap();
            let subject = ["field", "from", "name"].iter().find_map(|member| body.get(member)?.as_str());
            format!("{name} {}", subject.or(body.as_str()).unwrap_or_default()).trim_end().to_owned()
        };
        changes.iter().map(describe).collect()
    }

    #[test]
    fn collections_are_created_before_field_changes_and_dropped_after_them() {
        let fields = |fields: Value| json!({ "fields": fields });
        let refers = |to: &str| fields(json!({"it": {"references": to}}));
        let existing = [
            collection("a", fields(json!({})), &[]),
            collection("old", fields(json!({})), &[]),
            collection("older", refers("old"), &[]),
        ];
        let declared = [
            collection("lines", refers("orders"), &[]),
            collection("orders", refers("shop.a"), &[]),
            collection("a", fields(json!({"x": {}})), &[]),
        ];
        let parts = Changes::between(&existing, &declared, &Hints::default());
        let ups: Vec<_> = parts.iter().map(|part| summary(&part.up)).collect();
        assert_eq!(
            ups,
            [
                vec!["createCollection orders", "createCollection lines"],
                vec!["addField x"],
                vec!["dropCollection older", "dropCollection old"],
            ]
        );
        assert_eq!(summary(&parts[2].down), ["createCollection old", "createCollection older"]);
        // Without changed collections there is one migration.
        assert_eq!(Changes::between(&existing[..1], &declared[..2], &Hints::default()).len(), 1);
    }

    #[test]
    fn indexes_and_checks_are_dropped_before_the_fields_they_use() {
        let check = |expression: &str| json!([{ "name": "order", "that": expression }]);
        let existing =
            [collection("a", json!({"fields": {"from": {}, "till": {}}, "checks": check("from <= till")}), &["from"])];
        let declared = [collection(
            "a",
            json!({"fields": {"from": {}, "to": {}}, "checks": check("from <= to")}),
            &["from", "to"],
        )];
        let parts = Changes::between(&existing, &declared, &Hints::default());
        assert_eq!(
            summary(&parts[0].up),
            ["dropCheck order", "dropField till", "addField to", "addCheck order", "addIndex to_1"]
        );
        assert_eq!(
            summary(&parts[0].down),
            ["dropIndex to_1", "dropCheck order", "dropField to", "addField till", "addCheck order"]
        );
        let hints = Hints { renames: [("a.till".into(), "to".into())].into(), ..Hints::default() };
        let parts = Changes::between(&existing, &declared, &hints);
        assert_eq!(summary(&parts[0].up), ["dropCheck order", "renameField till", "addCheck order", "addIndex to_1"]);
    }

    #[test]
    fn a_rollback_does_not_drop_a_field_that_was_already_populated() {
        let existing = [collection("a", json!({}), &[])];
        let declared = [collection("a", json!({"fields": {"x": {"type": "integer"}}}), &[])];
        let hints = Hints { populated: ["a.x".into()].into(), ..Hints::default() };
        let parts = Changes::between(&existing, &declared, &hints);
        assert_eq!(summary(&parts[0].up), ["setSchema", "changeField x"]);
        assert_eq!(summary(&parts[0].down), ["changeField x", "setSchema"]);
    }

    #[test]
    fn a_newly_required_field_is_backfilled() {
        let field = |rules: Value| [collection("a", json!({"fields": {"x": rules}}), &[])];
        let needed = || field(json!({"type": "string", "required": true, "default": "?"}));
        let parts = Changes::between(&field(json!({"type": "string"})), &needed(), &Hints::default());
        assert_eq!(summary(&parts[0].up), ["update", "changeField x"]);
        // The rollback re-adds a dropped required field as required only if it has a default.
        let rules = |parts: &[Changes]| match &parts[0].down[0] {
            Change::AddField { rules, .. } => rules.required,
            other => panic!("{other:?}"),
        };
        let empty = || [collection("a", json!({}), &[])];
        assert!(rules(&Changes::between(&needed(), &empty(), &Hints::default())));
        assert!(!rules(&Changes::between(&field(json!({"required": true})), &empty(), &Hints::default())));
    }
}
