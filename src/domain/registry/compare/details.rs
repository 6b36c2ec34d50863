//! Non-breaking differences between schemas: classifications, tags, descriptions, quality rules.

use std::collections::BTreeSet;

use meshstore_api::model::registry::{Change, ChangeKind, Detail};
use serde_json::Value;

use super::field::{self, Field};
use crate::registry::odcs::{list, text};

/// Members that are compared elsewhere, as parts of a schema or field.
const PARTS: [&str; 4] = ["name", "properties", "items", "map"];

/// Everything that differs between the schemas of two contracts, except what `changes` already reports.
pub(super) fn details(before: &Value, after: &Value, changes: &[Change]) -> Vec<Detail> {
    let mut found = Vec::new();
    for old in list(before, "schema") {
        let name = text(old, "name");
        let Some(new) = list(after, "schema").iter().find(|schema| text(schema, "name") == name) else { continue };
        let mut collector = DetailCollector { changes, found: &mut found };
        collector.compare_members(name, old, new);
        let fields = field::all(new, name);
        for Field { path, value, .. } in field::all(old, name).values() {
            let renamed =
                || changes.iter().find(|change| change.kind == ChangeKind::FieldRenamed && change.field == *path);
            let new_field = fields.get(path).or_else(|| fields.get(renamed()?.to.as_str()?));
            if let Some(new_field) = new_field {
                collector.compare_members(&new_field.path, value, new_field.value);
            }
        }
    }
    found
}

struct DetailCollector<'c> {
    changes: &'c [Change],
    found: &'c mut Vec<Detail>,
}

impl DetailCollector<'_> {
    /// Compares the members of a schema or field.
    fn compare_members(&mut self, path: &str, before: &Value, after: &Value) {
        for name in names(before, after) {
            let old = member(before, name);
            let new = member(after, name);
            match name {
                name if PARTS.contains(&name) => {}
                "logicalTypeOptions" => {
                    for option in names(old, new) {
                        self.compare_member(path, option, member(old, option), member(new, option));
                    }
                }
                name => self.compare_member(path, name, old, new),
            }
        }
    }

    fn compare_member(&mut self, path: &str, name: &str, old: &Value, new: &Value) {
        if old == new || self.changes.iter().any(|change| covers_member(change, path, name)) {
            return;
        }
        let (from, to) = match (old, new) {
            // For lists, only the elements that the other side lacks are shown. If there are none, the order differs.
            (Value::Array(old_items), Value::Array(new_items)) => {
                match (missing_from(old_items, new_items), missing_from(new_items, old_items)) {
                    (Value::Null, Value::Null) => (old.clone(), new.clone()),
                    sides => sides,
                }
            }
            _ => (old.clone(), new.clone()),
        };
        self.found.push(Detail { field: format!("{path} ({name})"), from, to });
    }
}

/// Whether a change has reported this member already.
fn covers_member(change: &Change, path: &str, name: &str) -> bool {
    use ChangeKind::{BecameOptional, BecameRequired, TypeChanged, TypeWidened, ValuesAdded, ValuesRemoved};
    let Some(suffix) = change.field.strip_prefix(path) else { return false };
    match suffix.strip_prefix(" (").and_then(|suffix| suffix.strip_suffix(')')) {
        // The same limit may be given by either of two members, such as `maximum` and `exclusiveMaximum`.
        Some(suffix) => {
            let bound_name = |name: &str| name.trim_start_matches("exclusive").to_lowercase();
            bound_name(suffix) == bound_name(name)
        }
        None if !suffix.is_empty() => false,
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
fn missing_from(one: &[Value], other: &[Value]) -> Value {
    let only: Vec<Value> = one.iter().filter(|element| !other.contains(element)).cloned().collect();
    if only.is_empty() { Value::Null } else { only.into() }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::registry::Compatibility;
    use serde_json::json;

    use super::super::difference;

    /// The reported differences between two forms of a field: changes, details, sections.
    fn compare(before: serde_json::Value, after: serde_json::Value) -> (Vec<String>, Vec<String>, Vec<String>) {
        let document = |field: serde_json::Value| {
            let mut named = json!({"name": "a", "logicalType": "string"});
            named.as_object_mut().unwrap().extend(field.as_object().unwrap().clone());
            json!({"schema": [{"name": "t", "properties": [named]}]})
        };
        let found = difference("1", &document(before), "2", &document(after), Compatibility::Backward);
        let changes = found.changes.into_iter().map(|change| change.field).collect();
        let detail = |one: meshstore_api::model::registry::Detail| format!("{}: {} -> {}", one.field, one.from, one.to);
        (changes, found.details.into_iter().map(detail).collect(), found.sections)
    }

    #[test]
    fn every_property_of_a_field_is_compared() {
        let schema = || vec!["schema".to_owned()];
        for (before, after, expected) in [
            (json!({"classification": "PII"}), json!({}), r#"t.a (classification): "PII" -> null"#),
            (json!({}), json!({"description": "x"}), r#"t.a (description): null -> "x""#),
            (json!({"tags": ["a", "pii"]}), json!({"tags": ["a"]}), r#"t.a (tags): ["pii"] -> null"#),
            (json!({"tags": ["a", "b"]}), json!({"tags": ["b", "a"]}), r#"t.a (tags): ["a","b"] -> ["b","a"]"#),
            (json!({"quality": [{"rule": "r"}]}), json!({}), r#"t.a (quality): [{"rule":"r"}] -> null"#),
            (json!({}), json!({"physicalType": "text"}), r#"t.a (physicalType): null -> "text""#),
        ] {
            assert_eq!(compare(before, after), (vec![], vec![expected.to_owned()], schema()));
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
            assert_eq!(compare(before, after), (vec![change.to_owned()], vec![], vec![]));
        }
        let (changes, details, _) =
            compare(json!({"id": "1", "classification": "PII"}), json!({"id": "1", "name": "b"}));
        assert_eq!((changes.len(), details), (1, vec![r#"t.b (classification): "PII" -> null"#.to_owned()]));
    }

    #[test]
    fn reordering_fields_is_a_difference() {
        let document = |names: [&str; 2]| json!({"schema": [{"name": "t", "properties": names.map(|name| json!({"name": name}))}]});
        let found = difference("1", &document(["a", "b"]), "2", &document(["b", "a"]), Compatibility::Backward);
        assert_eq!((found.changes, found.details, found.sections), (vec![], vec![], vec!["schema".to_owned()]));
    }
}
