//! Forecasts the rules that a migration removes only because it does not mention them.
//!
//! `changeField` replaces all rules of a field, and `setSchema` the whole schema. So, like a [declaration](omissions), they may end
//! a `unique` or the row-level access of an `ownerField` without anybody having asked for that. A migration is stored without the
//! rules that have their default value, so `unique: false` counts as an omission, too.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    model::{
        digits::Digits,
        json::parsed,
        migration::Change,
        schema::{CollectionSchema, Rule},
    },
};
use serde_json::json;

use super::is_within;
use crate::documents::collection::omissions;

/// Describes the rules that `changes` remove, if they follow the changes `earlier`. `stored_schema` returns the current schema of a
/// collection as JSON, or an empty text.
pub(super) fn find(
    earlier: &[Change],
    changes: &[Change],
    stored_schema: impl Fn(&str) -> Result<String>,
) -> Result<Vec<String>> {
    let mut schemas: BTreeMap<&str, CollectionSchema> = BTreeMap::new();
    let mut removals = Vec::new();
    for (position, change) in earlier.iter().chain(changes).enumerate() {
        let Some(name) = collection_of(change) else { continue };
        let before = match schemas.remove(without_service(name)) {
            Some(schema) => schema,
            None => parsed("schema", &stored_schema(name)?)?,
        };
        let after = changed(before.clone(), change);
        if position >= earlier.len() && matches!(change, Change::SetSchema { .. } | Change::ChangeField { .. }) {
            let omitted = omissions::between(&json!(before), &json!(after), &Digits::default())?;
            if !omitted.is_empty() {
                removals.push(format!("changing the schema of {name} removes {}", omitted.join(", ")));
            }
        }
        let new_name = match change {
            Change::RenameCollection { to, .. } => to.as_str(),
            _ => name,
        };
        schemas.insert(without_service(new_name), after);
    }
    Ok(removals)
}

fn without_service(name: &str) -> &str {
    name.split_once('.').map_or(name, |(_, name)| name)
}

/// The collection whose schema a change may alter or move.
fn collection_of(change: &Change) -> Option<&str> {
    match change {
        Change::CreateCollection(new) => Some(&new.name),
        Change::RenameCollection { from: collection, .. }
        | Change::SetSchema { collection, .. }
        | Change::AddField { collection, .. }
        | Change::RenameField { collection, .. }
        | Change::ChangeField { collection, .. }
        | Change::DropField { collection, .. }
        | Change::AddCheck { collection, .. }
        | Change::DropCheck { collection, .. } => Some(collection),
        Change::DropCollection(_) | Change::AddIndex(_) | Change::DropIndex { .. } | Change::Update { .. } => None,
    }
}

/// A schema after a change, as far as that decides which rules it has.
fn changed(mut schema: CollectionSchema, change: &Change) -> CollectionSchema {
    match change {
        Change::CreateCollection(new) => schema = new.schema.clone().unwrap_or_default(),
        Change::SetSchema { schema: new, .. } => schema.clone_from(new),
        Change::AddField { field, rules, .. } | Change::ChangeField { field, rules: Some(rules), .. } => {
            schema.fields.insert(field.clone(), rules.clone());
        }
        Change::RenameField { from, to, .. } => {
            let new_name =
                |name: String| if is_within(&name, from) { name.replacen(from.as_str(), to, 1) } else { name };
            let fields = std::mem::take(&mut schema.fields);
            schema.fields = fields.into_iter().map(|(name, rules)| (new_name(name), rules)).collect();
        }
        Change::DropField { field, .. } => schema.fields.retain(|name, _| !is_within(name, field)),
        Change::AddCheck { name, .. } => schema.checks.push(Rule { name: name.clone(), ..Rule::default() }),
        Change::DropCheck { name, .. } => schema.checks.retain(|check| check.name != *name),
        _ => {}
    }
    schema
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn omitted_rules_are_found_through_earlier_changes() {
        let schema = json!({
            "ownerField": "by",
            "fields": {"mail": {"type": "string", "unique": true}},
            "checks": [{"name": "adult", "that": "age >= 18"}],
        });
        let removed = |earlier: Value, next: Value| {
            let changes = |list: Value| serde_json::from_value::<Vec<Change>>(list).unwrap();
            let stored = |name: &str| Ok(if name == "users" { schema.to_string() } else { String::new() });
            find(&changes(earlier), &changes(json!([next])), stored).unwrap()
        };
        let change = |collection: &str, field: &str, rules: Value| {
            let arguments = json!({"collection": collection, "field": field, "rules": rules});
            json!({"changeField": arguments})
        };
        let empty_schema = json!({"setSchema": {"collection": "users", "schema": {}}});
        assert_eq!(
            removed(json!([]), empty_schema.clone()),
            [
                "changing the schema of users removes `ownerField`, `type` of mail, `unique` of mail, the check \"adult\""
            ]
        );
        let renames = json!([
            {"renameCollection": {"from": "users", "to": "people"}},
            {"renameField": {"collection": "shop.people", "from": "mail", "to": "email"}},
        ]);
        assert_eq!(
            removed(renames, change("people", "email", json!({"type": "string"}))),
            ["changing the schema of people removes `unique` of email"]
        );
        assert!(removed(json!([]), change("users", "mail", json!({"type": "uuid", "unique": true}))).is_empty());
        assert!(removed(json!([]), json!({"dropField": {"collection": "users", "field": "mail"}})).is_empty());
        assert!(removed(json!([empty_schema]), change("users", "mail", json!({}))).is_empty());
    }

    #[test]
    fn a_lower_level_counts_as_a_removal() {
        let schema = |level: &str| json!({"level": level, "fields": {"n": {"type": "integer"}}});
        let removed = |stored: Value, level: &str| {
            let change = json!({"setSchema": {"collection": "users", "schema": schema(level)}});
            let changes: Vec<Change> = serde_json::from_value(json!([change])).unwrap();
            find(&[], &changes, |_| Ok(stored.to_string())).unwrap()
        };
        for (old, new) in [("strict", "warn"), ("strict", "off"), ("warn", "off")] {
            assert_eq!(removed(schema(old), new), [format!("changing the schema of users removes `level: {old}`")]);
            assert!(removed(schema(new), old).is_empty());
            assert!(removed(schema(new), new).is_empty());
            assert!(removed(json!({}), new).is_empty());
        }
    }
}
