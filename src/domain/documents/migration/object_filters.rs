//! Refuses the filters and updates that a migration cannot evaluate as they were written.
//!
//! Two objects are equal only if their fields have the same order, and a migration is stored with the fields of its objects sorted.
//! So a comparison with a whole object would silently miss, and a `$sort` would take its fields in another order.

use meshstore_api::{
    Error, Result,
    model::{
        digits::Digits,
        migration::{Change, Down, MigrationFile},
        schema::CollectionSchema,
    },
};
use serde_json::Value;

use super::draft::Draft;
use crate::{
    documents::json::{compare, extended::REGEX_LITERAL},
    query::value,
};

const COMPARISON_RULE: &str = "must not compare whole objects, whose order of fields a migration does not keep: compare each \
                               field, as in `seller.name`";

/// Errors: `InvalidArgument` if a filter or an update depends on the order of the fields of an object.
pub(super) fn check(file: &MigrationFile) -> Result<()> {
    let down = match &file.down {
        Down::Changes(changes) => changes.as_slice(),
        Down::Never(_) => &[],
    };
    file.up.iter().chain(down).try_for_each(check_change)
}

/// Checks that the collection keeps no check whose meaning changes when the migration writes its schema again. Errors: `Refused`.
pub(super) fn check_kept(draft: &Draft, digits: &Digits) -> Result<()> {
    let Some(stored) = draft.existing.as_ref().and_then(|existing| existing.schema()) else { return Ok(()) };
    for (position, check) in draft.before.iter().flat_map(|schema| &schema.checks).enumerate() {
        let Some(filter) = check.filter.as_ref().filter(|filter| compares_objects(filter)) else { continue };
        let location = value::path(&format!("checks.{position}.filter")).unwrap_or_default();
        let declared = value::find(stored.text(), &location).unwrap_or_default();
        let is_kept = draft.schema.iter().any(|schema| schema.checks.contains(check));
        if is_kept && compare::order_json(declared, &digits.written(filter)?).is_ne() {
            return Err(Error::Refused(format!(
                "the check {declared} of {} compares whole objects, whose order of fields a migration does not keep: first \
                 declare it with a comparison of each field, as in `seller.name`",
                draft.name
            )));
        }
    }
    Ok(())
}

fn check_change(change: &Change) -> Result<()> {
    match change {
        Change::Update { collection, filter, update } => {
            check_filter("the update", collection, Some(filter))?;
            check_update(collection, update)
        }
        Change::AddIndex(index) => check_filter("an index", &index.collection, index.filter.as_ref()),
        Change::AddCheck { collection, filter, .. } => check_filter("a check", collection, filter.as_ref()),
        Change::SetSchema { collection, schema } => check_schema(collection, schema),
        Change::CreateCollection(new) => {
            new.indexes.iter().try_for_each(|index| check_filter("an index", &new.name, index.filter.as_ref()))?;
            new.schema.iter().try_for_each(|schema| check_schema(&new.name, schema))
        }
        _ => Ok(()),
    }
}

fn check_schema(collection: &str, schema: &CollectionSchema) -> Result<()> {
    schema.checks.iter().try_for_each(|check| check_filter("a check", collection, check.filter.as_ref()))
}

fn check_filter(subject: &str, collection: &str, filter: Option<&Value>) -> Result<()> {
    match filter.is_some_and(compares_objects) {
        true => Err(Error::invalid(format!("filter of {subject} of {collection}"), "", COMPARISON_RULE)),
        false => Ok(()),
    }
}

fn check_update(collection: &str, update: &Value) -> Result<()> {
    for (operator, fields) in update.as_object().into_iter().flatten() {
        for (field, operand) in fields.as_object().into_iter().flatten() {
            if let Some(rule) = broken_rule(operator, operand) {
                return Err(Error::invalid(format!("{operator} of {collection}.{field}"), "", rule));
            }
        }
    }
    Ok(())
}

/// The rule that an operand of an update breaks, if its effect depends on the order of fields.
fn broken_rule(operator: &str, operand: &Value) -> Option<&'static str> {
    match operator {
        "$push" => operand.get("$sort").is_some_and(has_order).then_some(
            "must not sort by several fields, whose order a migration does not keep: write one update for each field, from \
             the least to the most significant, with `$slice` in the last",
        ),
        "$pull" if operand.is_object() => compares_objects(operand).then_some(COMPARISON_RULE),
        "$pull" | "$pullAll" | "$addToSet" | "$min" | "$max" => has_order(operand).then_some(
            "must not compare whole objects, whose order of fields a migration does not keep: use `$pull` with a condition \
             for each field, or `$push` or `$set` with a filter",
        ),
        _ => None,
    }
}

/// Whether a filter, or the operators for one field, compare with a value in which the order of fields matters.
pub(crate) fn compares_objects(filter: &Value) -> bool {
    let has_operators =
        |value: &Value| value.as_object().is_some_and(|all| all.keys().any(|name| name.starts_with('$')));
    let is_compared = |value: &Value| if has_operators(value) { compares_objects(value) } else { has_order(value) };
    filter.as_object().into_iter().flatten().any(|(name, value)| match (name.as_str(), value) {
        ("$and" | "$or" | "$nor", Value::Array(filters)) => filters.iter().any(compares_objects),
        ("$all", Value::Array(values)) => values.iter().any(is_compared),
        ("$not" | "$elemMatch", inner) => compares_objects(inner),
        (REGEX_LITERAL, _) => false,
        (_, value) => is_compared(value),
    })
}

fn has_order(value: &Value) -> bool {
    match value {
        Value::Object(members) if members.contains_key(REGEX_LITERAL) => false,
        Value::Object(members) => members.len() > 1 || members.values().any(has_order),
        Value::Array(elements) => elements.iter().any(has_order),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_comparisons_with_objects_of_several_fields_are_refused() {
        let is_refused = |filter: &Value| {
            let down = json!([{"update": {"collection": "a", "filter": filter, "update": {"n": 1}}}]);
            check(&serde_json::from_value(json!({"up": [], "down": down})).unwrap()).is_err()
        };
        let seller = json!({"name": "Ada", "city": "Ulm"});
        for filter in [
            json!({"seller": seller}),
            json!({"sale": {"seller": seller}}),
            json!({"$or": [{"n": 1}, {"seller": {"$in": [seller]}}]}),
            json!({"seller": {"$not": {"$eq": seller}}}),
        ] {
            assert!(is_refused(&filter), "{filter}");
        }
        for filter in [
            json!({"seller.name": "Ada", "seller.city": "Ulm"}),
            json!({"seller": {"name": "Ada"}, "n": {"$gt": 1, "$lt": 5}}),
            json!({"sellers": {"$all": [{"$elemMatch": seller}]}}),
            json!({"$and": [seller]}),
        ] {
            assert!(!is_refused(&filter), "{filter}");
        }
    }

    #[test]
    fn every_change_that_depends_on_the_order_of_fields_is_refused() {
        let is_refused =
            |change: &Value| check(&serde_json::from_value(json!({"up": [change], "down": []})).unwrap()).is_err();
        let update = |operator: &str, operand: Value| json!({"update": {"collection": "a", "update": {operator: {"list": operand}}}});
        let add_check = |filter: Value| json!({"addCheck": {"collection": "a", "name": "c", "filter": filter}});
        let seller = json!({"name": "Ada", "city": "Ulm"});
        let filter = json!({"seller": seller});
        let schema = json!({"checks": [{"filter": filter}]});
        for change in [
            update("$push", json!({"$each": [], "$sort": {"score": -1, "at": 1}, "$slice": 10})),
            update("$pull", filter.clone()),
            update("$pull", json!({"$in": [seller]})),
            update("$pullAll", json!([seller])),
            update("$addToSet", seller.clone()),
            update("$addToSet", json!({"$each": [seller]})),
            update("$max", seller.clone()),
            add_check(filter.clone()),
            json!({"addIndex": {"collection": "a", "fields": ["n"], "filter": filter}}),
            json!({"setSchema": {"collection": "a", "schema": schema}}),
            json!({"createCollection": {"name": "a", "schema": schema}}),
            json!({"createCollection": {"name": "a", "indexes": [{"fields": ["n"], "filter": filter}]}}),
        ] {
            assert!(is_refused(&change), "{change}");
        }
        let regex = json!({"$regularExpression": {"pattern": "^A", "options": "i"}});
        for change in [
            update("$push", json!({"$each": [seller], "$sort": {"score": -1}, "$slice": 10})),
            update("$pull", seller.clone()),
            update("$pull", json!({"$gt": 1, "$lt": 5})),
            update("$addToSet", json!({"$each": [1, {"name": "Ada"}]})),
            update("$set", seller.clone()),
            add_check(json!({"name": regex, "city": {"$in": [regex]}})),
        ] {
            assert!(!is_refused(&change), "{change}");
        }
    }
}
