//! Refuses the filters that a migration cannot evaluate as they were written.
//!
//! Two objects are equal only if their fields have the same order, and a migration is stored with the fields of its objects sorted.
//! So an update that compares a whole object would silently miss its documents.

use meshstore_api::{
    Error, Result,
    model::migration::{Change, Down, MigrationFile},
};
use serde_json::Value;

/// Errors: `InvalidArgument` if the filter of an update compares with an object that has several fields.
pub(super) fn check(file: &MigrationFile) -> Result<()> {
    let down = match &file.down {
        Down::Changes(changes) => changes.as_slice(),
        Down::Never(_) => &[],
    };
    for change in file.up.iter().chain(down) {
        if let Change::Update { collection, filter, .. } = change
            && compares_objects(filter)
        {
            let rule = "must not compare whole objects, whose order of fields a migration does not keep: compare each field, \
                        as in `seller.name`";
            return Err(Error::invalid(format!("filter of the update of {collection}"), "", rule));
        }
    }
    Ok(())
}

/// Whether a filter, or the operators for one field, compare with a value in which the order of fields matters.
fn compares_objects(filter: &Value) -> bool {
    let has_operators =
        |value: &Value| value.as_object().is_some_and(|all| all.keys().any(|name| name.starts_with('$')));
    let is_compared = |value: &Value| if has_operators(value) { compares_objects(value) } else { has_order(value) };
    filter.as_object().into_iter().flatten().any(|(name, value)| match (name.as_str(), value) {
        ("$and" | "$or" | "$nor", Value::Array(filters)) => filters.iter().any(compares_objects),
        ("$all", Value::Array(values)) => values.iter().any(is_compared),
        ("$not" | "$elemMatch", inner) => compares_objects(inner),
        (_, value) => is_compared(value),
    })
}

fn has_order(value: &Value) -> bool {
    match value {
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
}
