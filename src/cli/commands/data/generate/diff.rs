//! The changes of a migration that turn existing collections into the declared ones, and those that undo it.
//!
//! A migration that has to check documents cannot create or drop collections. So these are created in a migration before it, and
//! dropped in one after it. Within a migration, indexes and checks are dropped before the fields they use, and added after them.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::model::{
    digits::Digits,
    document::{Collection, IndexSpec},
    migration::{Change, NewCollection, Using, WrittenIndex},
    schema::{CollectionSchema, FieldRules, Rule},
};
use serde_json::Value;

/// The changes of a migration, and those that undo it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Changes {
    pub(super) up: Vec<Change>,
    pub(super) down: Vec<Change>,
}

/// What a comparison cannot show, by `collection.field`.
#[derive(Debug, Default)]
pub(super) struct Said {
    /// Of all numbers, in what is compared and in what is said.
    pub(super) digits: Digits,
    /// The new names of renamed fields.
    pub(super) renamed: BTreeMap<String, String>,
    /// The values for documents that lack a field.
    pub(super) filled: BTreeMap<String, Value>,
    /// Fields that were not declared before, but which some documents have.
    pub(super) held: BTreeSet<String>,
}

/// The name of a collection without its service.
pub(super) fn short(collection: &Collection) -> String {
    collection.name.split_once('.').map_or(collection.name.as_str(), |(_, name)| name).into()
}

pub(super) fn schema(collection: &Collection) -> CollectionSchema {
    serde_json::from_str(&collection.schema).unwrap_or_default()
}

/// The declared indexes, without those that belong to `unique` fields.
fn indexes(collection: &Collection) -> Vec<IndexSpec> {
    let made: Vec<String> = schema(collection)
        .fields
        .iter()
        .filter(|(_, rules)| rules.unique)
        .map(|(name, _)| format!("unique_{name}"))
        .collect();
    let specs = collection.indexes.iter().map(|index| index.spec.clone());
    specs.filter(|spec| !made.contains(&spec.name)).collect()
}

fn index(collection: &str, spec: &IndexSpec) -> WrittenIndex {
    let field = |by: &meshstore_api::model::query::SortField| match by.descending {
        true => format!("-{}", by.field),
        false => by.field.clone(),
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

fn created(collection: &Collection) -> Change {
    Change::CreateCollection(NewCollection {
        name: short(collection),
        description: collection.description.clone(),
        schema: (!collection.schema.is_empty()).then(|| schema(collection)),
        indexes: indexes(collection).iter().map(|spec| index("", spec)).collect(),
        ttl_seconds: collection.settings.ttl_ms / 1_000,
    })
}

/// Sorts collections so that each comes after those that it refers to.
fn in_order(mut left: Vec<&Collection>) -> Vec<&Collection> {
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let waits = |one: &Collection| {
            let fields = schema(one).fields;
            let mut targets =
                fields.values().map(|rules| rules.references.as_str()).filter(|target| !target.is_empty());
            targets.any(|target| {
                left.iter().any(|other| other.name != one.name && (other.name == target || short(other) == target))
            })
        };
        // Of those that refer to each other the first one has to begin.
        let at = left.iter().position(|one| !waits(one)).unwrap_or(0);
        ordered.push(left.remove(at));
    }
    ordered
}

/// Whether a field is the same as another, or a part of it.
pub(super) fn is_within(name: &str, field: &str) -> bool {
    name == field || name.strip_prefix(field).is_some_and(|rest| rest.starts_with('.'))
}

/// Whether a rule uses one of these fields.
fn speaks(text: &str, fields: &[String]) -> bool {
    let mut words = text.split(|one: char| !(one.is_alphanumeric() || matches!(one, '_' | '-' | '.')));
    words.any(|word| fields.iter().any(|field| is_within(word, field)))
}

fn check_speaks(check: &Rule, fields: &[String]) -> bool {
    speaks(&check.that, fields) || check.filter.as_ref().is_some_and(|filter| speaks(&filter.to_string(), fields))
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.up.is_empty()
    }

    fn add(&mut self, up: Change, down: Change) {
        self.up.push(up);
        // What was done last is undone first.
        self.down.insert(0, down);
    }

    /// The migrations that turn the existing collections into the wanted ones, in order.
    pub(super) fn between(there: &[Collection], wanted: &[Collection], said: &Said) -> Vec<Self> {
        let is_in = |one: &Collection, all: &[Collection]| all.iter().any(|other| other.name == one.name);
        let mut come = Self::default();
        let mut changed = Self::default();
        let mut gone = Self::default();
        for one in in_order(wanted.iter().filter(|one| !is_in(one, there)).collect()) {
            come.add(created(one), Change::DropCollection(short(one)));
        }
        for one in wanted {
            if let Some(there) = there.iter().find(|other| other.name == one.name) {
                Changing::new(&mut changed, there, one, said).carry_out();
            }
        }
        for one in in_order(there.iter().filter(|one| !is_in(one, wanted)).collect()).into_iter().rev() {
            gone.add(Change::DropCollection(short(one)), created(one));
        }
        if changed.is_empty() {
            // Nothing has to be gone through.
            come.up.extend(gone.up);
            come.down.splice(0..0, gone.down);
            gone = Self::default();
        }
        [come, changed, gone].into_iter().filter(|part| !part.is_empty()).collect()
    }
}

/// A collection while it is being changed.
struct Changing<'c> {
    changes: &'c mut Changes,
    said: &'c Said,
    name: String,
    /// As the changes so far make it.
    now: CollectionSchema,
    wanted: CollectionSchema,
    current_indexes: Vec<IndexSpec>,
    declared_indexes: Vec<IndexSpec>,
    renamed: Vec<(String, String)>,
}

impl<'c> Changing<'c> {
    fn new(changes: &'c mut Changes, there: &Collection, wanted: &Collection, said: &'c Said) -> Self {
        let name = short(wanted);
        let of_it = |(from, to): (&String, &String)| Some((from.strip_prefix(&format!("{name}."))?.into(), to.clone()));
        let renamed = said.renamed.iter().filter_map(of_it).collect();
        Self {
            changes,
            said,
            now: schema(there),
            wanted: schema(wanted),
            current_indexes: indexes(there),
            declared_indexes: indexes(wanted),
            renamed,
            name,
        }
    }

    fn collection(&self) -> String {
        self.name.clone()
    }

    fn carry_out(mut self) {
        let renamed = self.renamed.clone();
        let new_name = |name: &str| renamed.iter().any(|(from, _)| is_within(name, from));
        let stays = |name: &String| self.wanted.fields.contains_key(name) && !new_name(name);
        let goes = self.now.fields.keys().filter(|name| !stays(name));
        // What comes goes on the way back.
        let comes = self.wanted.fields.keys().filter(|name| !self.now.fields.contains_key(*name));
        let touched: Vec<String> = goes.chain(comes).cloned().collect();
        let indexes = self.without_indexes(&touched);
        let checks = self.without_checks(&touched);
        for (from, to) in &renamed {
            self.rename(from, to);
        }
        self.bare();
        self.fields();
        for check in checks {
            let down = Change::DropCheck { collection: self.collection(), name: check.name.clone() };
            self.changes.add(add_check(self.collection(), check), down);
        }
        for spec in indexes {
            let down = Change::DropIndex { collection: self.collection(), name: spec.name.clone() };
            self.changes.add(Change::AddIndex(index(&self.name, &spec)), down);
        }
    }

    /// Has the indexes go that do not stay, or speak of what goes. Which come then.
    fn without_indexes(&mut self, goes: &[String]) -> Vec<IndexSpec> {
        let before = std::mem::take(&mut self.current_indexes);
        let after = std::mem::take(&mut self.declared_indexes);
        let touched = |spec: &IndexSpec| {
            speaks(&spec.filter, goes)
                || spec.fields.iter().any(|by| goes.iter().any(|field| is_within(&by.field, field)))
        };
        let stays = |spec: &&IndexSpec| before.contains(spec) && after.contains(spec) && !touched(spec);
        for spec in before.iter().filter(|spec| !stays(spec)) {
            let up = Change::DropIndex { collection: self.collection(), name: spec.name.clone() };
            self.changes.add(up, Change::AddIndex(index(&self.name, spec)));
        }
        after.iter().filter(|spec| !stays(spec)).cloned().collect()
    }

    /// The same of checks.
    fn without_checks(&mut self, goes: &[String]) -> Vec<Rule> {
        let before = self.now.checks.clone();
        let after = self.wanted.checks.clone();
        let stays = |check: &&Rule| before.contains(check) && after.contains(check) && !check_speaks(check, goes);
        for check in before.iter().filter(|check| !stays(check)) {
            let up = Change::DropCheck { collection: self.collection(), name: check.name.clone() };
            self.changes.add(up, add_check(self.collection(), check.clone()));
        }
        self.now.checks.retain(|check| stays(&check));
        after.iter().filter(|check| !stays(check)).cloned().collect()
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
        let renamed = |name: &str| match is_within(name, from) {
            true => format!("{to}{}", name.get(from.len()..).unwrap_or_default()),
            false => name.into(),
        };
        let fields = std::mem::take(&mut self.now.fields);
        self.now.fields = fields.into_iter().map(|(name, rules)| (renamed(&name), rules)).collect();
        self.now.primary_key = renamed(&self.now.primary_key);
        self.now.owner_field = renamed(&self.now.owner_field);
    }

    /// What is said of the whole collection. Fields that documents have already are named, and so stay on the way back; the rules of a
    /// field go alone while parts of it stay.
    fn bare(&mut self) {
        let wanted = &self.wanted.fields;
        let mut fields = self.now.fields.clone();
        fields.retain(|name, _| wanted.contains_key(name) || !wanted.keys().any(|other| is_within(other, name)));
        let held = wanted.keys().filter(|name| self.said.held.contains(&format!("{}.{name}", self.name)));
        for name in held {
            fields.entry(name.clone()).or_default();
        }
        let next = CollectionSchema { fields, checks: self.now.checks.clone(), ..self.wanted.clone() };
        if next != self.now {
            let set = |schema| Change::SetSchema { collection: self.name.clone(), schema };
            let up = set(next.clone());
            let down = set(self.now.clone());
            self.changes.add(up, down);
            self.now = next;
        }
    }

    fn fields(&mut self) {
        let before = self.now.fields.clone();
        let after = self.wanted.fields.clone();
        for (field, rules) in before.iter().filter(|(field, _)| !after.contains_key(*field)) {
            let up = Change::DropField { collection: self.collection(), field: field.clone() };
            // Its values are gone, so that it can only be required again if it has a default.
            let rules = FieldRules { required: rules.required && rules.default.is_some(), ..rules.clone() };
            self.changes.add(up, self.added(field, rules));
        }
        for (field, rules) in after {
            match before.get(&field) {
                Some(same) if *same == rules => {}
                Some(other) => self.changed(&field, other, &rules),
                None => {
                    let down = Change::DropField { collection: self.collection(), field: field.clone() };
                    self.changes.add(self.added(&field, rules), down);
                }
            }
        }
    }

    fn changed(&mut self, field: &str, before: &FieldRules, after: &FieldRules) {
        let change = |rules: &FieldRules| Change::ChangeField {
            collection: self.name.clone(),
            field: field.into(),
            rules: Some(rules.clone()),
            using: None,
        };
        let up = change(after);
        let down = change(before);
        // What was not required may be missing in some documents.
        let filled = |one: &FieldRules, other: &FieldRules, value: Option<&Value>| {
            let value = value.or(other.default.as_ref()).filter(|_| other.required && !one.required)?;
            Some(fill(&self.name, field, value))
        };
        let said = self.said.filled.get(&format!("{}.{field}", self.name));
        let first = filled(before, after, said);
        let last = filled(after, before, None);
        self.changes.up.extend(first);
        self.changes.add(up, down);
        self.changes.down.splice(0..0, last);
    }

    fn added(&self, field: &str, rules: FieldRules) -> Change {
        let using = self.said.filled.get(&format!("{}.{field}", self.name)).cloned().map(Using::Value);
        Change::AddField { collection: self.collection(), field: field.into(), rules, using }
    }
}

/// Adds a value to documents that lack a field.
fn fill(collection: &str, field: &str, value: &Value) -> Change {
    Change::Update {
        collection: collection.into(),
        filter: serde_json::json!({ field: null }),
        update: serde_json::json!({ "$set": { field: value } }),
    }
}

fn add_check(collection: String, Rule { name, that, filter }: Rule) -> Change {
    Change::AddCheck { collection, name, that, filter }
}

/// Fields by their names.
type Fields = Vec<(String, FieldRules)>;

/// The fields that are removed from a collection, and those that are added.
pub(super) fn gone_and_come(there: &Collection, wanted: &Collection) -> (Fields, Fields) {
    let before = schema(there).fields;
    let after = schema(wanted).fields;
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
    fn told(changes: &[Change]) -> Vec<String> {
        let one = |change: &Change| {
            let json = serde_json::to_value(change).unwrap();
            let (name, of) = json.as_object().unwrap().iter().next().unwrap();
            let what = ["field", "from", "name"].iter().find_map(|member| of.get(member)?.as_str());
            format!("{name} {}", what.or(of.as_str()).unwrap_or_default()).trim_end().to_owned()
        };
        changes.iter().map(one).collect()
    }

    #[test]
    fn collections_come_before_documents_are_gone_through_and_go_behind_that() {
        let fields = |fields: Value| json!({ "fields": fields });
        let refers = |to: &str| fields(json!({"it": {"references": to}}));
        let there = [
            collection("a", fields(json!({})), &[]),
            collection("old", fields(json!({})), &[]),
            collection("older", refers("old"), &[]),
        ];
        let wanted = [
            collection("lines", refers("orders"), &[]),
            collection("orders", refers("shop.a"), &[]),
            collection("a", fields(json!({"x": {}})), &[]),
        ];
        let parts = Changes::between(&there, &wanted, &Said::default());
        let ups: Vec<_> = parts.iter().map(|part| told(&part.up)).collect();
        assert_eq!(
            ups,
            [
                vec!["createCollection orders", "createCollection lines"],
                vec!["addField x"],
                vec!["dropCollection older", "dropCollection old"],
            ]
        );
        assert_eq!(told(&parts[2].down), ["createCollection old", "createCollection older"]);
        // Without that it is one migration.
        assert_eq!(Changes::between(&there[..1], &wanted[..2], &Said::default()).len(), 1);
    }

    #[test]
    fn indexes_and_checks_go_before_the_fields_of_which_they_speak() {
        let check = |that: &str| json!([{ "name": "order", "that": that }]);
        let there =
            [collection("a", json!({"fields": {"from": {}, "till": {}}, "checks": check("from <= till")}), &["from"])];
        let wanted = [collection(
            "a",
            json!({"fields": {"from": {}, "to": {}}, "checks": check("from <= to")}),
            &["from", "to"],
        )];
        let parts = Changes::between(&there, &wanted, &Said::default());
        assert_eq!(
            told(&parts[0].up),
            ["dropCheck order", "dropField till", "addField to", "addCheck order", "addIndex to_1"]
        );
        assert_eq!(
            told(&parts[0].down),
            ["dropIndex to_1", "dropCheck order", "dropField to", "addField till", "addCheck order"]
        );
        let said = Said { renamed: [("a.till".into(), "to".into())].into(), ..Said::default() };
        let parts = Changes::between(&there, &wanted, &said);
        assert_eq!(told(&parts[0].up), ["dropCheck order", "renameField till", "addCheck order", "addIndex to_1"]);
    }

    #[test]
    fn what_documents_had_before_stays_on_the_way_back() {
        let there = [collection("a", json!({}), &[])];
        let wanted = [collection("a", json!({"fields": {"x": {"type": "integer"}}}), &[])];
        let said = Said { held: ["a.x".into()].into(), ..Said::default() };
        let parts = Changes::between(&there, &wanted, &said);
        assert_eq!(told(&parts[0].up), ["setSchema", "changeField x"]);
        assert_eq!(told(&parts[0].down), ["changeField x", "setSchema"]);
    }

    #[test]
    fn what_must_be_there_from_now_on_is_filled() {
        let field = |rules: Value| [collection("a", json!({"fields": {"x": rules}}), &[])];
        let needed = || field(json!({"type": "string", "required": true, "default": "?"}));
        let parts = Changes::between(&field(json!({"type": "string"})), &needed(), &Said::default());
        assert_eq!(told(&parts[0].up), ["update", "changeField x"]);
        // What was required and is gone has no values to come back with, unless there is a default.
        let rules = |parts: &[Changes]| match &parts[0].down[0] {
            Change::AddField { rules, .. } => rules.required,
            other => panic!("{other:?}"),
        };
        let empty = || [collection("a", json!({}), &[])];
        assert!(rules(&Changes::between(&needed(), &empty(), &Said::default())));
        assert!(!rules(&Changes::between(&field(json!({"required": true})), &empty(), &Said::default())));
    }
}
