//! Marks datetimes in the filters of a migration's updates. A step is stored until every document has gone through it,
//! and must mean the same whatever schema the collection has by then. So it cannot rely on the schema to say which
//! fields hold datetimes, and instead wraps each datetime operand in `{"$date": ...}`.

use serde_json::{Map, Value, json};

use crate::documents::json::datetime;

/// Operators that compare their operands with the value of a field.
const COMPARISON_OPERATORS: [&str; 10] = ["$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$all", "$not"];

/// A copy of the filter in which every datetime that is compared with a datetime field is marked.
pub(super) fn mark_datetimes(filter: &Value, holds_datetimes: &impl Fn(&str) -> bool) -> Value {
    let mark_nested = |filter: &Value| mark_datetimes(filter, holds_datetimes);
    let Value::Object(conditions) = filter else { return filter.clone() };
    let condition = |(name, condition): (&String, &Value)| {
        let condition = match (name.starts_with('$'), condition) {
            (true, Value::Array(filters)) => filters.iter().map(mark_nested).collect(),
            (true, filter) => mark_nested(filter),
            (false, condition) if holds_datetimes(name) => mark_operand(condition),
            (false, condition) => condition.clone(),
        };
        (name.clone(), condition)
    };
    conditions.iter().map(condition).collect::<Map<_, _>>().into()
}

/// The operand, with its datetimes marked.
fn mark_operand(operand: &Value) -> Value {
    match operand {
        Value::String(text) if datetime::parse(text).is_some() => json!({ "$date": text }),
        Value::Array(operands) => operands.iter().map(mark_operand).collect(),
        Value::Object(operators) => {
            let operator = |(name, operand): (&String, &Value)| {
                let is_compared = COMPARISON_OPERATORS.contains(&name.as_str());
                (name.clone(), if is_compared { mark_operand(operand) } else { operand.clone() })
            };
            operators.iter().map(operator).collect::<Map<_, _>>().into()
        }
        operand => operand.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datetime_operands_are_marked() {
        let day = "2026-01-01";
        let at = "2026-01-01T00:00:00Z";
        let date = json!({ "$date": at });
        let filter = json!({ "$or": [{ "at": at }, { "note": at }], "at": { "$lt": at, "$gte": day, "$not": { "$in": [at, null] }, "$startsWith": at } });
        let expected = json!({ "$or": [{ "at": date }, { "note": at }], "at": { "$lt": date, "$gte": day, "$not": { "$in": [date, null] }, "$startsWith": at } });
        assert_eq!(mark_datetimes(&filter, &|name| name == "at"), expected);
        assert_eq!(mark_datetimes(&expected, &|name| name == "at"), expected);
    }
}
