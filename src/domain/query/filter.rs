//! Checks of single values, and the conditions by which the query planner narrows a search.

use meshstore_api::{
    Error, Result, limits,
    model::{filter::Operator, transaction::Relation},
};
use serde_json::value::RawValue;

use super::{Field, value::Value};
use crate::json;

/// What holds for every record that a filter matches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions {
    /// All of these hold.
    pub(crate) tests: Vec<Test>,
    /// Of each of these lists, at least one alternative holds.
    pub(crate) disjunctions: Vec<Vec<Conditions>>,
}

/// A condition on a field.
#[derive(Clone, Debug)]
pub(crate) struct Test {
    pub(crate) field: Field,
    pub(crate) check: Check,
    /// Whether it may be met by an element of a list on the field's path, or by a missing field if null meets it.
    pub(crate) expands_lists: bool,
}

impl Conditions {
    /// Whether any of them is on this field.
    pub(crate) fn mentions(&self, field: &Field) -> bool {
        self.tests.iter().any(|test| test.field == *field)
            || self.disjunctions.iter().flatten().any(|alternative| alternative.mentions(field))
    }

    /// Replaces each test by a weaker one, or by none.
    pub(crate) fn weaken(self, weaker: &impl Fn(Test) -> Result<Option<Test>>) -> Result<Self> {
        let alternatives = |all: Vec<Self>| all.into_iter().map(|one| one.weaken(weaker)).collect::<Result<Vec<_>>>();
        Ok(Self {
            tests: self.tests.into_iter().filter_map(|test| weaker(test).transpose()).collect::<Result<_>>()?,
            disjunctions: self.disjunctions.into_iter().map(alternatives).collect::<Result<_>>()?,
        })
    }
}

/// What a field must satisfy.
#[derive(Clone, Debug)]
pub enum Check {
    /// Equal to this value.
    Equal(Value<'static>),
    /// Not equal to this value.
    NotEqual(Value<'static>),
    /// In this relation to a text, number or boolean; false for another type.
    Relates(Relation, Value<'static>),
    /// A text that contains this text, or a list that has this element. Lists may hold numbers, so it need not be a text.
    Contains(Value<'static>),
    /// A text with this prefix.
    StartsWith(Vec<u8>),
    /// A text with this suffix.
    EndsWith(Vec<u8>),
    /// Equal to one of these values.
    In(Vec<Value<'static>>),
    /// Equal to none of these values.
    NotIn(Vec<Value<'static>>),
}

impl Check {
    /// Whether a field with this content satisfies the condition.
    pub fn holds(&self, found: &Value<'_>) -> bool {
        match self {
            Self::Equal(expected) => found.equals(expected),
            Self::NotEqual(excluded) => !found.equals(excluded),
            Self::Relates(relation, bound) => match (found, bound) {
                (Value::Bool(found), Value::Bool(bound)) => relation.holds(found, bound),
                (Value::Number(found), Value::Number(bound)) => relation.holds(found, bound),
                (Value::Text(found), Value::Text(bound)) => relation.holds(found.as_ref(), bound.as_ref()),
                _ => false,
            },
            Self::Contains(expected) => match (found, expected) {
                (Value::Text(found), Value::Text(expected)) => contains(found, expected),
                (Value::List(found), expected) => Value::elements(found)
                    .is_some_and(|all| all.iter().flatten().any(|element| element.equals(expected))),
                _ => false,
            },
            Self::StartsWith(expected) => matches!(found, Value::Text(found) if found.starts_with(expected)),
            Self::EndsWith(expected) => matches!(found, Value::Text(found) if found.ends_with(expected)),
            Self::In(expected) => expected.iter().any(|expected| found.equals(expected)),
            Self::NotIn(excluded) => !excluded.iter().any(|excluded| found.equals(excluded)),
        }
    }
}

fn contains(found: &[u8], expected: &[u8]) -> bool {
    match (std::str::from_utf8(found), std::str::from_utf8(expected)) {
        (Ok(found), Ok(expected)) => found.contains(expected),
        // Texts that are not UTF-8 contain an unpaired surrogate, and are compared as bytes.
        _ => expected.is_empty() || found.windows(expected.len()).any(|window| window == expected),
    }
}

/// Parses the operand of an operator, a JSON text. Errors: `InvalidArgument` naming `location`.
pub fn check(operator: Operator, operand: &str, location: &str) -> Result<Check> {
    json::check(location, operand)?;
    let invalid = |rule: &str| Error::invalid(location, operand, format!("{rule} for the operator {operator}"));
    let exponent_error = || Error::invalid(location, operand, "must not have numbers with exponents beyond 2^60");
    let value = Value::read(operand).ok_or_else(exponent_error)?.into_owned();
    let text = |value: Value<'static>| match value {
        Value::Text(text) => Ok(text.into_owned()),
        _ => Err(invalid("must be a string")),
    };
    let relates = |relation, value: Value<'static>| match value {
        Value::Bool(_) | Value::Number(_) | Value::Text(_) => Ok(Check::Relates(relation, value)),
        _ => Err(invalid("must be a number, a string, true or false")),
    };
    let items = || {
        let items: Vec<&RawValue> = serde_json::from_str(operand).map_err(|_| invalid("must be a list"))?;
        if items.len() > limits::FILTER_LIST {
            let rule = format!("must have at most {} items", limits::FILTER_LIST);
            return Err(Error::invalid(location, format!("{} items", items.len()), rule));
        }
        let items =
            items.into_iter().map(|item| Value::read(item.get()).map(Value::into_owned).ok_or_else(exponent_error));
        items.collect::<Result<Vec<_>>>()
    };
    Ok(match operator {
        Operator::Eq => Check::Equal(value),
        Operator::Ne => Check::NotEqual(value),
        Operator::Gt => relates(Relation::Greater, value)?,
        Operator::Gte => relates(Relation::GreaterOrEqual, value)?,
        Operator::Lt => relates(Relation::Less, value)?,
        Operator::Lte => relates(Relation::LessOrEqual, value)?,
        Operator::Contains if value.is_scalar() => Check::Contains(value),
        Operator::Contains => return Err(invalid("must be neither a list nor an object")),
        Operator::StartsWith => Check::StartsWith(text(value)?),
        Operator::EndsWith => Check::EndsWith(text(value)?),
        Operator::In => Check::In(items()?),
        Operator::Nin => Check::NotIn(items()?),
    })
}
