//! Lowers the [condition trees](Filter) of namespaces into the nodes of a filter on [values](super::values).

use std::borrow::Cow;

use meshstore_api::{
    Error, Result,
    model::{
        filter::{Comparison, Filter, Operator},
        transaction::Relation,
    },
};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    Node,
    condition::Condition,
    operand::{AsWritten, DateType, Operand, OperandSet},
    values,
};
use crate::query::{
    Field, datetime,
    filter::{Check, check},
    value::Value,
};

/// Errors: `InvalidArgument` naming the faulty part.
pub(super) fn lower(filter: &Filter, location: &str) -> Result<Node> {
    let list = |name: &str, filters: &[Filter]| {
        let filters = filters.iter().enumerate();
        filters
            .map(|(position, filter)| lower(filter, &format!("{location}.{name}[{position}]")))
            .collect::<Result<_>>()
    };
    Ok(match filter {
        Filter::All(filters) => Node::All(list("and", filters)?),
        Filter::Any(filters) if filters.is_empty() => {
            return Err(Error::invalid(format!("{location}.or"), "", "must have at least one condition"));
        }
        Filter::Any(filters) => Node::Any(list("or", filters)?),
        Filter::Not(filter) => Node::Not(Box::new(lower(filter, &format!("{location}.not"))?)),
        Filter::Field(comparison) => lower_comparison(comparison, location)?,
    })
}

fn lower_comparison(comparison: &Comparison, location: &str) -> Result<Node> {
    let Comparison { field, operator, operand, like_mongodb } = comparison;
    let path = values::path_of(Field::parse(&format!("{location}.field"), field)?);
    let condition = positive_condition(*operator, operand, &format!("{location}.value"))?;
    let conditions = match operator {
        Operator::Ne | Operator::Nin if *like_mongodb => vec![Condition::Not(vec![condition])],
        Operator::Ne | Operator::Nin => vec![Condition::Exists(true), Condition::Not(vec![condition])],
        _ => vec![condition],
    };
    Ok(if *like_mongodb { Node::Field(path, conditions) } else { Node::Exact(path, conditions) })
}

/// The condition of an operator; for `ne` and `nin`, the one that they negate.
fn positive_condition(operator: Operator, json: &str, location: &str) -> Result<Condition> {
    Ok(match (operator, date_operand(json, location)?) {
        (Operator::Eq | Operator::Ne, Some(date)) => Condition::Equal(date),
        (Operator::Gt, Some(date)) => Condition::Relates(Relation::Greater, date),
        (Operator::Gte, Some(date)) => Condition::Relates(Relation::GreaterOrEqual, date),
        (Operator::Lt, Some(date)) => Condition::Relates(Relation::Less, date),
        (Operator::Lte, Some(date)) => Condition::Relates(Relation::LessOrEqual, date),
        (Operator::Contains, Some(date)) => Condition::ContainsDate(date),
        _ => match check(operator, json, location)? {
            Check::Equal(value) | Check::NotEqual(value) => Condition::Equal(plain_operand(value)),
            Check::Relates(relation, value) => Condition::Relates(relation, plain_operand(value)),
            Check::StartsWith(prefix) => Condition::StartsWith(prefix),
            Check::EndsWith(suffix) => Condition::EndsWith(suffix),
            contains @ Check::Contains(_) => Condition::Contains(contains),
            Check::In(values) | Check::NotIn(values) => {
                let items = serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default();
                let operand = |(item, value): (&RawValue, _)| {
                    Ok(date_operand(item.get(), location)?.unwrap_or_else(|| plain_operand(value)))
                };
                Condition::In(OperandSet::new(items.into_iter().zip(values).map(operand).collect::<Result<_>>()?))
            }
        },
    })
}

fn plain_operand(value: Value<'static>) -> Operand {
    Operand { value, datetime: None, date_type: None, json: AsWritten(String::new()), ignores_member_order: true }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Extended {
    #[serde(rename = "$date")]
    date: Box<RawValue>,
}

/// The operand for a client's date type, which is a string with a type mark, or for `{"$date": ...}`; `None` for other values.
///
/// Errors: `InvalidArgument` naming `location`.
pub(super) fn date_operand(json: &str, location: &str) -> Result<Option<Operand>> {
    let operand = |time: Value<'static>, date_type| Operand {
        datetime: Some(time.clone()),
        date_type: Some(date_type),
        ..plain_operand(time)
    };
    let json = json.trim();
    let extended = if json.starts_with('{') { serde_json::from_str::<Extended>(json).ok() } else { None };
    let inner = extended.as_ref().map_or(json, |extended| extended.date.get());
    if datetime::has_type_mark(inner) {
        let time = Value::read(inner).and_then(|value| datetime::try_normalize(&value));
        return Ok(time.map(|time| operand(time, DateType::Marked)));
    }
    if extended.is_none() {
        return Ok(None);
    }
    let text = datetime::parse_unix_ms(inner).and_then(datetime::from_unix_ms);
    let text = text.ok_or_else(|| Error::invalid(format!("{location}.$date"), inner, datetime::EXPECTED_EXTENDED))?;
    Ok(Some(operand(datetime::normalized(Value::Text(Cow::Owned(text.into_bytes()))), DateType::Extended)))
}

#[cfg(test)]
mod tests {
    use meshstore_api::limits;

    use super::*;
    use crate::{documents::ValueFilter, query::Document};

    fn holds(value: &str, field: &str, operator: &str, operand: &str) -> bool {
        let filter = Filter::field(field, operator.parse().unwrap(), operand);
        let document = Document { key: "user:1", value: Some(value), attributes: Some(r#"{"by":"ada"}"#) };
        ValueFilter::new(&filter, "").unwrap().matches(&document)
    }

    #[test]
    fn every_operator_is_evaluated_correctly() {
        let value =
            r#"{"n":5,"big":9007199254740993,"t":"abc","e":"é","b":true,"z":null,"l":[1,"x",null,[2]],"o":{"a":1}}"#;
        for (field, operator, operand) in [
            ("n", "eq", "5.0"),
            ("n", "ne", "6"),
            ("n", "ne", "\"5\""),
            ("n", "gt", "4.99"),
            ("n", "gte", "5"),
            ("n", "lt", "5.000000000000000000001"),
            ("n", "lte", "5"),
            ("big", "gt", "9007199254740992"),
            ("big", "ne", "9007199254740992"),
            ("t", "gt", "\"abb\""),
            ("t", "lt", "\"abca\""),
            ("e", "gt", "\"z\""),
            ("b", "gt", "false"),
            ("b", "lte", "true"),
            ("z", "eq", "null"),
            ("t", "contains", "\"b\""),
            ("t", "contains", "\"\""),
            ("l", "contains", "1.0"),
            ("l", "contains", "\"x\""),
            ("l", "contains", "null"),
            ("l", "eq", "[1,\"x\",null,[2]]"),
            ("o", "eq", "{\"a\":1.0}"),
            ("t", "startsWith", "\"ab\""),
            ("t", "endsWith", "\"bc\""),
            ("t", "in", "[1,\"abc\"]"),
            ("t", "nin", "[1,\"ab\"]"),
            ("t", "nin", "[]"),
            ("o.a", "eq", "1"),
            ("l.3.0", "eq", "2"),
            ("$key", "startsWith", "\"user:\""),
            ("$value", "ne", "5"),
            ("$metadata.by", "eq", "\"ada\""),
        ] {
            assert!(holds(value, field, operator, operand), "{field} {operator} {operand}");
        }
        for (field, operator, operand) in [
            ("n", "eq", "\"5\""),
            ("n", "gt", "\"4\""),
            ("n", "lt", "true"),
            ("n", "contains", "5"),
            ("n", "contains", "\"5\""),
            ("n", "startsWith", "\"5\""),
            ("big", "eq", "9007199254740992"),
            ("big", "lte", "9007199254740992"),
            ("t", "contains", "5"),
            ("l", "contains", "2"),
            ("l", "gt", "0"),
            ("t", "in", "[]"),
            ("missing", "eq", "null"),
            ("missing", "ne", "1"),
            ("missing", "nin", "[1]"),
            ("by", "eq", "\"ada\""),
        ] {
            assert!(!holds(value, field, operator, operand), "{field} {operator} {operand}");
        }
    }

    #[test]
    fn trees_are_evaluated() {
        let matches = |text: &str| {
            let document = Document { key: "k", value: Some(r#"{"a":1,"b":2}"#), attributes: None };
            ValueFilter::new(&Filter::parse(text).unwrap(), "").unwrap().matches(&document)
        };
        let matching = r#"{"field":"a","operator":"eq","value":1}"#;
        let non_matching = r#"{"field":"b","operator":"eq","value":1}"#;
        let missing = r#"{"field":"c","operator":"eq","value":1}"#;
        assert!(matches("[]") && matches(matching) && !matches(non_matching));
        assert!(
            matches(&format!("[{matching},{{\"not\":{non_matching}}}]"))
                && !matches(&format!("[{matching},{non_matching}]"))
        );
        assert!(
            matches(&format!("{{\"or\":[{non_matching},{matching}]}}"))
                && !matches(&format!("{{\"or\":[{non_matching},{missing}]}}"))
        );
        assert!(matches(&format!("{{\"not\":{missing}}}")), "not turns round whatever it holds");
    }

    #[test]
    fn a_binary_value_matches_only_by_its_key() {
        let document = Document { key: "k", value: None, attributes: None };
        let matches = |text: &str| ValueFilter::new(&Filter::parse(text).unwrap(), "").unwrap().matches(&document);
        assert!(matches(r#"{"field":"$key","operator":"eq","value":"k"}"#));
        assert!(!matches(r#"{"field":"$value","operator":"ne","value":1}"#));
        assert!(!matches(r#"{"field":"$metadata.a","operator":"ne","value":1}"#));
    }

    #[test]
    fn an_invalid_operand_is_refused_with_its_location() {
        let many = format!("[{}]", vec!["1"; limits::FILTER_LIST + 1].join(","));
        for (operator, operand) in [
            ("gt", "null"),
            ("gte", "[1]"),
            ("lt", "{}"),
            ("lte", "null"),
            ("contains", "[1]"),
            ("contains", "{}"),
            ("startsWith", "1"),
            ("endsWith", "null"),
            ("in", "1"),
            ("nin", "\"a\""),
            ("in", &many),
            ("eq", "1e99999999999999999999"),
            ("in", "[1e99999999999999999999]"),
            ("eq", "nul"),
            ("eq", ""),
        ] {
            let filter = Filter::default().and(Filter::field("a", operator.parse().unwrap(), operand));
            match ValueFilter::new(&filter, "") {
                Err(Error::InvalidArgument { field, .. }) => {
                    assert_eq!(field, "filter.and[0].value", "{operator} {operand}")
                }
                other => panic!("{operator} {operand}: {other:?}"),
            }
        }
        assert!(ValueFilter::new(&Filter::Any(vec![]), "").is_err());
    }
}
