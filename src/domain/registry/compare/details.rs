//! Differences between schemas that break nobody: classifications, tags, descriptions, quality rules.

use std::collections::BTreeSet;

use meshstore_api::model::registry::{Change, ChangeKind, Detail};
use serde_json::Value;

use super::{
    super::odcs::{list, text},
    field::{self, Field},
};

/// Members that are compared elsewhere, as parts of a schema or field.
const PARTS: [&str; 4] = ["name", "properties", "items", "map"];

/// Everything that differs between the schemas of two contracts, except what `changes` has already.
pub(super) fn details(before: &Value, after: &Value, changes: &[Change]) -> Vec<Detail> {
    let mut found = Vec::new();
    for old in list(before, "schema") {
        let name = text(old, "name");
        let Some(new) = list(after, "schema").iter().find(|schema| text(schema, "name") == name) else { continue };
        let mut look = Looking { changes, found: &mut found };
        look.members(name, (old, new));
        let fields = field::all(new, name);
        for Field { place, value, .. } in field::all(old, name).values() {
            let renamed =
                || changes.iter().find(|change| change.kind == ChangeKind::FieldRenamed && change.field == *place);
            let now = fields.get(place).or_else(|| fields.get(renamed()?.to.as_str()?));
            if let Some(now) = now {
                look.members(&now.place, (value, now.value));
            }
        }
    }
    found
}

struct Looking<'c> {
    changes: &'c [Change],
    found: &'c mut Vec<Detail>,
}

impl Looking<'_> {
    /// Compares the members of a schema or field.
    fn members(&mut self, place: &str, (before, after): (&Value, &Value)) {
        for name in names(before, after) {
            let old = member(before, name);
            let new = member(after, name);
            match name {
                name if PARTS.contains(&name) => {}
                "logicalTypeOptions" => {
                    for option in names(old, new) {
                        self.member((place, option), (member(old, option), member(new, option)));
                    }
                }
                name => self.member((place, name), (old, new)),
            }
        }
    }

    fn member(&mut self, (place, name): (&str, &str), (old, new): (&Value, &Value)) {
        if old == new || self.changes.iter().any(|change| is_about(change, place, name)) {
            return;
        }
        let (from, to) = match (old, new) {
            // Of lists only the elements that the other side lacks are shown. If there are none, the order differs.
            (Value::Array(old_ones), Value::Array(new_ones)) => {
                match (only(old_ones, new_ones), only(new_ones, old_ones)) {
                    (Value::Null, Value::Null) => (old.clone(), new.clone()),
                    sides => sides,
                }
            }
            _ => (old.clone(), new.clone()),
        };
        self.found.push(Detail { field: format!("{place} ({name})"), from, to });
    }
}

/// Whether a change has reported this member already.
fn is_about(change: &Change, place: &str, name: &str) -> bool {
    use ChangeKind::{BecameOptional, BecameRequired, TypeChanged, TypeWidened, ValuesAdded, ValuesRemoved};
    let Some(said) = change.field.strip_prefix(place) else { return false };
    match said.strip_prefix(" (").and_then(|said| said.strip_suffix(')')) {
        // The same limit may be given by either of two members, such as `maximum` and `exclusiveMaximum`.
        Some(said) => {
            let end = |name: &str| name.trim_start_matches("exclusive").to_lowercase();
            end(said) == end(name)
        }
        None if !said.is_empty() => false,
        None => match change.kind {
            TypeChanged | TypeWidened => name == "logicalType",
            BecameRequired | BecameOptional => name == "required",
            ValuesAdded | ValuesRemoved => name == "enum",
            _ => false,
        },
    }
}

fn names<'v>(before: &'v Value, after: &'v Value) -> BTreeSet<&'v str> {
    [before, after].into_iter().filter_map(Value::as_object).flatten().map(|(name, _)| name.as_str()).collect()
}

fn member<'v>(value: &'v Value, name: &str) -> &'v Value {
    value.get(name).unwrap_or(&Value::Null)
}

/// The elements of a list that another lacks; null if there are none.
fn only(one: &[Value], other: &[Value]) -> Value {
    let only: Vec<Value> = one.iter().filter(|element| !other.contains(element)).cloned().collect();
    if only.is_empty() { Value::Null } else { only.into() }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::registry::Compatibility;
    use serde_json::json;

    use super::super::difference;

    /// What is said to differ between two forms of a field: changes, details, sections.
    fn told(before: serde_json::Value, after: serde_json::Value) -> (Vec<String>, Vec<String>, Vec<String>) {
        let document = |field: serde_json::Value| {
            let mut named = json!({"name": "a", "logicalType": "string"});
            named.as_object_mut().unwrap().extend(field.as_object().unwrap().clone());
            json!({"schema": [{"name": "t", "properties": [named]}]})
        };
        let found = difference(("1", &document(before)), ("2", &document(after)), Compatibility::Backward);
        let changes = found.changes.into_iter().map(|change| change.field).collect();
        let detail = |one: meshstore_api::model::registry::Detail| format!("{}: {} -> {}", one.field, one.from, one.to);
        (changes, found.details.into_iter().map(detail).collect(), found.sections)
    }

    #[test]
    fn whatever_is_said_of_a_field_is_compared() {
        let schema = || vec!["schema".to_owned()];
        for (before, after, expected) in [
            (json!({"classification": "PII"}), json!({}), r#"t.a (classification): "PII" -> null"#),
            (json!({}), json!({"description": "x"}), r#"t.a (description): null -> "x""#),
            (json!({"tags": ["a", "pii"]}), json!({"tags": ["a"]}), r#"t.a (tags): ["pii"] -> null"#),
            (json!({"tags": ["a", "b"]}), json!({"tags": ["b", "a"]}), r#"t.a (tags): ["a","b"] -> ["b","a"]"#),
            (json!({"quality": [{"rule": "r"}]}), json!({}), r#"t.a (quality): [{"rule":"r"}] -> null"#),
            (json!({}), json!({"physicalType": "text"}), r#"t.a (physicalType): null -> "text""#),
        ] {
            assert_eq!(told(before, after), (vec![], vec![expected.to_owned()], schema()));
        }
        // A change is not repeated as a detail.
        for (before, after, change) in [
            (json!({"required": true}), json!({}), "t.a"),
            (json!({"unique": true}), json!({}), "t.a (unique)"),
            (json!({"enum": [{"value": 1}]}), json!({"enum": [{"value": 1}, {"value": 2}]}), "t.a"),
            (
                json!({"logicalTypeOptions": {"maximum": 1}}),
                json!({"logicalTypeOptions": {"exclusiveMaximum": 3}}),
                "t.a (exclusiveMaximum)",
            ),
        ] {
            assert_eq!(told(before, after), (vec![change.to_owned()], vec![], vec![]));
        }
        let (changes, details, _) = told(json!({"id": "1", "classification": "PII"}), json!({"id": "1", "name": "b"}));
        assert_eq!((changes.len(), details), (1, vec![r#"t.b (classification): "PII" -> null"#.to_owned()]));
    }

    #[test]
    fn another_order_of_fields_is_a_difference() {
        let document = |names: [&str; 2]| json!({"schema": [{"name": "t", "properties": names.map(|name| json!({"name": name}))}]});
        let found = difference(("1", &document(["a", "b"])), ("2", &document(["b", "a"])), Compatibility::Backward);
        assert_eq!((found.changes, found.details, found.sections), (vec![], vec![], vec!["schema".to_owned()]));
    }
}
