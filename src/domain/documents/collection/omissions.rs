//! Finds what a declaration would remove from a collection only because it does not mention it.
//!
//! A schema replaces the previous one as a whole. So a declaration that is incomplete, or comes from an older release of a
//! service, would end a `unique` or the row-level access of an `ownerField` without anybody having asked for that. A rule that
//! is stated with another value, such as `unique: false`, is not omitted. A lower `level` is the exception: it ends the
//! enforcement of all rules at once, as removing the schema does.

use meshstore_api::{
    Error, Result,
    model::{digits::Digits, schema::CollectionSchema},
};
use serde_json::{Value, json};

use super::{Collection, declare::schema_indexes};
use crate::documents::schema::Schema;

/// Maximum number of omissions that an error lists.
const MAX_LISTED: usize = 10;

/// Errors: `Refused` with a list of the omissions from the collection `name`, if there are any.
pub(super) fn check_none(name: &str, omitted: &[String]) -> Result<()> {
    if omitted.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the declaration of {name} omits {}: declare that too, or allow its removal (`--confirm`, or `allow_removal` in a \
         client)",
        list(omitted)
    )))
}

/// Lists omissions for an error message.
pub(super) fn list(omitted: &[String]) -> String {
    let listed: Vec<&str> = omitted.iter().take(MAX_LISTED).map(String::as_str).collect();
    match omitted.len() - listed.len() {
        0 => listed.join(", "),
        count => format!("{} and {count} more", listed.join(", ")),
    }
}

/// The indexes of `before` that `after` lacks, or has without their uniqueness. Those of the schema count among its [`rules`].
pub(super) fn indexes(before: &Collection, after: &Collection) -> Vec<String> {
    let of_schema = schema_indexes(before);
    let working = before.indexes.iter().filter(|index| !index.is_failed()).map(|index| index.spec());
    let mut omitted = Vec::new();
    for old in working.filter(|old| of_schema.iter().all(|spec| spec.name != old.name)) {
        match after.indexes.iter().map(|index| index.spec()).find(|new| new.name == old.name) {
            None => omitted.push(format!("the index {}", old.name)),
            Some(new) if old.unique && !new.unique => omitted.push(format!("`unique` of the index {}", old.name)),
            Some(_) => {}
        }
    }
    omitted
}

/// The rules in the schema of `before` that the schema of `after` does not mention.
pub(super) fn rules(before: &Collection, after: &Collection) -> Result<Vec<String>> {
    let Some(old) = before.schema() else { return Ok(vec![]) };
    let mut digits = Digits::default();
    // Written through its type, so that only the members that have an effect remain.
    let old = json!(digits.read::<CollectionSchema>("schema", old.text())?);
    let new: Value = digits.read("schema", after.schema().map_or("{}", Schema::text))?;
    between(&old, &new, &digits)
}

/// The rules in the schema `old` that the schema `new` does not mention. `digits` has the numbers of both.
pub(in crate::documents) fn between(old: &Value, new: &Value, digits: &Digits) -> Result<Vec<String>> {
    let mut omitted = Vec::new();
    let has_rules = ["closed", "primaryKey", "fields", "checks"].iter().any(|name| old.get(*name).is_some());
    if has_rules && matches!((level(old), level(new)), ("strict", "warn" | "off") | ("warn", "off")) {
        omitted.push(format!("`level: {}`", level(old)));
    }
    for name in ["closed", "primaryKey", "ownerField"] {
        if old.get(name).is_some() && new.get(name).is_none() {
            omitted.push(format!("`{name}`"));
        }
    }
    for (field, old_rules) in old.get("fields").and_then(Value::as_object).into_iter().flatten() {
        let new_rules = new.get("fields").and_then(|fields| fields.get(field));
        let is_omitted =
            |name: &&String| *name != "description" && new_rules.and_then(|rules| rules.get(*name)).is_none();
        let names = old_rules.as_object().into_iter().flat_map(|rules| rules.keys());
        omitted.extend(names.filter(is_omitted).map(|name| format!("`{name}` of {field}")));
    }
    for check in checks(old) {
        let is_successor = |other: &Value| match check.get("name") {
            Some(name) => other.get("name") == Some(name),
            None => ["that", "filter"].iter().all(|member| other.get(*member) == check.get(*member)),
        };
        if !checks(new).iter().any(is_successor) {
            omitted.push(format!("the check {}", digits.written(check.get("name").unwrap_or(check))?));
        }
    }
    Ok(omitted)
}

fn level(schema: &Value) -> &str {
    schema.get("level").and_then(Value::as_str).unwrap_or("strict")
}

fn checks(schema: &Value) -> &[Value] {
    schema.get("checks").and_then(Value::as_array).map_or(&[][..], Vec::as_slice)
}
