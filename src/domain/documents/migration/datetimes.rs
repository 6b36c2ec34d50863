//! Marks moments in the filters of updates in migrations. A step is stored until every document has gone through it, and must
//! mean the same whatever schema the collection has by then. So it cannot rely on the schema to say which fields hold
//! moments: the step itself says it, by `{"$date": ...}`.

use serde_json::{Map, Value, json};

use crate::documents::json::datetime;

/// Operators that compare their operands with the value of a field.
const COMPARE: [&str; 10] = ["$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$all", "$not"];

/// The filter, in which every moment that is compared with one of these fields is marked.
pub(super) fn dated(filter: &Value, holds_moments: &impl Fn(&str) -> bool) -> Value {
    let within = |filter: &Value| dated(filter, holds_moments);
    let Value::Object(conditions) = filter else { return filter.clone() };
    let condition = |(name, condition): (&String, &Value)| {
        let condition = match (name.starts_with('$'), condition) {
            (true, Value::Array(filters)) => filters.iter().map(within).collect(),
            (true, filter) => within(filter),
            (false, condition) if holds_moments(name) => compared(condition),
            (false, condition) => condition.clone(),
        };
        (name.clone(), condition)
    };
    conditions.iter().map(condition).collect::<Map<_, _>>().into()
}

/// The operand, with its moments marked.
fn compared(operand: &Value) -> Value {
    match operand {
        Value::String(text) if datetime::read(text).is_some() => json!({ "$date": text }),
        Value::Array(operands) => operands.iter().map(compared).collect(),
        Value::Object(operators) => {
            let operator = |(name, operand): (&String, &Value)| {
                let is_compared = COMPARE.contains(&name.as_str());
                (name.clone(), if is_compared { compared(operand) } else { operand.clone() })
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
    fn moments_say_that_they_are_some() {
        let day = "2026-01-01";
        let at = "2026-01-01T00:00:00Z";
        let date = json!({ "$date": at });
        let filter = json!({ "$or": [{ "at": at }, { "note": at }], "at": { "$lt": at, "$gte": day, "$not": { "$in": [at, null] }, "$startsWith": at } });
        let wanted = json!({ "$or": [{ "at": date }, { "note": at }], "at": { "$lt": date, "$gte": day, "$not": { "$in": [date, null] }, "$startsWith": at } });
        assert_eq!(dated(&filter, &|name| name == "at"), wanted);
        assert_eq!(dated(&wanted, &|name| name == "at"), wanted);
    }
}
