//! Compiles a filter into a tree of predicates, and evaluates it on documents.

use std::slice;

use meshstore_api::{
    Error, Result, limits,
    model::{
        filter::{Comparison, Filter, Operator},
        transaction::Relation,
    },
};
use serde_json::value::RawValue;

use super::{
    Document, Field,
    date_operand::DateOperand,
    value::Value,
    walk::{FoundValue, filter_values},
};
use crate::json;

/// Comparing with this many operands of a list costs about as much as reading a small value.
pub(crate) const OPERANDS_PER_COST: usize = 32;

/// A validated filter, ready to be evaluated on documents.
#[derive(Clone, Debug)]
pub struct Matcher {
    root: Node,
}

#[derive(Clone, Debug)]
enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    Test(Test),
    /// See [`Comparison::like_mongodb`]. Its check is never a negation.
    LikeMongodb(Test),
}

/// A condition on a field. It is false if the field is missing.
#[derive(Clone, Debug)]
pub struct Test {
    /// The field.
    pub field: Field,
    /// What the field must satisfy.
    pub check: Check,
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
    /// In this relation to one of these dates.
    Dates(Relation, Vec<DateOperand>),
    /// A list that has this date.
    ContainsDate(DateOperand),
}

impl Matcher {
    /// Validates and compiles a filter. Errors: `InvalidArgument` naming the faulty part.
    pub fn compile(filter: &Filter) -> Result<Self> {
        filter.check()?;
        Ok(Self { root: compile_node(filter, "filter")? })
    }

    /// Whether a document matches the filter.
    pub fn matches(&self, document: &Document<'_>) -> bool {
        let is_true = |Test { field, check }: &Test| field.value_in(document).is_some_and(|found| check.holds(&found));
        self.root.holds(&is_true, &|test| test.holds_like_mongodb(document))
    }

    /// Evaluates the filter's boolean structure, using `is_true` to evaluate each condition.
    pub fn holds(&self, is_true: &impl Fn(&Test) -> bool) -> bool {
        self.root.holds(is_true, is_true)
    }

    /// Like [`holds`](Self::holds), but uses `like_mongodb` to evaluate the conditions that have MongoDB's semantics.
    pub(crate) fn holds_with(&self, is_true: &impl Fn(&Test) -> bool, like_mongodb: &impl Fn(&Test) -> bool) -> bool {
        self.root.holds(is_true, like_mongodb)
    }

    /// The fields of all conditions.
    pub fn fields(&self) -> Vec<&Field> {
        let mut fields = Vec::new();
        self.root.fields(&mut fields);
        fields
    }

    /// The conditions that hold for every matching document, from which indexes can be chosen.
    pub fn conjuncts(&self) -> Vec<&Test> {
        let mut tests = Vec::new();
        self.root.conjuncts(&mut tests, &mut Vec::new());
        tests
    }

    /// Conditions in addition to those of `conjuncts`, which hold only for matching documents that have no list on the
    /// path of the condition's field.
    pub(crate) fn conjuncts_without_lists(&self) -> Vec<&Test> {
        let mut tests = Vec::new();
        self.root.conjuncts(&mut Vec::new(), &mut tests);
        tests
    }

    /// The approximate cost of evaluating the filter, in passes over a value.
    pub(crate) fn cost(&self) -> usize {
        self.root.cost()
    }

    /// Whether any condition concerns attributes.
    pub fn asks_for_attributes(&self) -> bool {
        self.fields().iter().any(|field| matches!(field, Field::Attributes(_)))
    }
}

impl Node {
    fn holds(&self, is_true: &impl Fn(&Test) -> bool, like_mongodb: &impl Fn(&Test) -> bool) -> bool {
        match self {
            Self::All(nodes) => nodes.iter().all(|node| node.holds(is_true, like_mongodb)),
            Self::Any(nodes) => nodes.iter().any(|node| node.holds(is_true, like_mongodb)),
            Self::Not(node) => !node.holds(is_true, like_mongodb),
            Self::Test(test) => is_true(test),
            Self::LikeMongodb(test) => like_mongodb(test),
        }
    }

    fn cost(&self) -> usize {
        match self {
            Self::All(nodes) | Self::Any(nodes) => nodes.iter().map(Self::cost).sum(),
            Self::Not(node) => node.cost(),
            Self::Test(test) | Self::LikeMongodb(test) => match &test.check {
                Check::In(list) | Check::NotIn(list) => 1 + list.len() / OPERANDS_PER_COST,
                Check::Dates(_, list) => 1 + list.len() / OPERANDS_PER_COST,
                _ => 1,
            },
        }
    }

    fn fields<'a>(&'a self, into: &mut Vec<&'a Field>) {
        match self {
            Self::All(nodes) | Self::Any(nodes) => nodes.iter().for_each(|node| node.fields(into)),
            Self::Not(node) => node.fields(into),
            Self::Test(test) | Self::LikeMongodb(test) => into.push(&test.field),
        }
    }

    fn conjuncts<'a>(&'a self, into: &mut Vec<&'a Test>, without_lists: &mut Vec<&'a Test>) {
        match self {
            Self::All(nodes) => nodes.iter().for_each(|node| node.conjuncts(into, without_lists)),
            Self::Test(test) => into.push(test),
            Self::LikeMongodb(test) if !test.check.holds(&Value::Null) => without_lists.push(test),
            Self::Any(_) | Self::Not(_) | Self::LikeMongodb(_) => {}
        }
    }
}

impl Test {
    fn holds_like_mongodb(&self, document: &Document<'_>) -> bool {
        let found = match (&self.field, document) {
            (Field::Value(path), Document { value: Some(text), .. })
            | (Field::Attributes(path), Document { attributes: Some(text), .. })
                if !path.is_empty() =>
            {
                filter_values(text, path)
            }
            (Field::Value(path), Document { value: None, .. }) if path.is_empty() => return false,
            (field, _) => vec![FoundValue::expanded(field.value_in(document))],
        };
        found.iter().any(|found| match (&found.value, &self.check) {
            (None, check) => check.holds(&Value::Null),
            (Some(value), check @ (Check::Contains(_) | Check::ContainsDate(_))) => check.holds(value),
            (Some(_), check) => found.meets(&|value| check.holds(value)),
        })
    }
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
            Self::Dates(relation, dates) => DateOperand::any_relates(dates, *relation, found),
            Self::ContainsDate(date) => {
                let Value::List(list) = found else { return false };
                let is_date =
                    |element: &Value<'_>| DateOperand::any_relates(slice::from_ref(date), Relation::Equal, element);
                Value::elements(list).is_some_and(|all| all.iter().flatten().any(is_date))
            }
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

fn compile_node(filter: &Filter, location: &str) -> Result<Node> {
    let list = |name: &str, filters: &[Filter]| {
        let filters = filters.iter().enumerate();
        filters
            .map(|(position, filter)| compile_node(filter, &format!("{location}.{name}[{position}]")))
            .collect::<Result<_>>()
    };
    Ok(match filter {
        Filter::All(filters) => Node::All(list("and", filters)?),
        Filter::Any(filters) if filters.is_empty() => {
            return Err(Error::invalid(format!("{location}.or"), "", "must have at least one condition"));
        }
        Filter::Any(filters) => Node::Any(list("or", filters)?),
        Filter::Not(filter) => Node::Not(Box::new(compile_node(filter, &format!("{location}.not"))?)),
        Filter::Field(comparison) => compile_comparison(comparison, location)?,
    })
}

fn compile_comparison(comparison: &Comparison, location: &str) -> Result<Node> {
    let Comparison { field, operator, operand, like_mongodb } = comparison;
    let field = Field::parse(&format!("{location}.field"), field)?;
    let location = &format!("{location}.value");
    let node = |check: Check| {
        let test = |check| Test { field: field.clone(), check };
        match check {
            // A key is never missing, and never a list.
            check if !like_mongodb || field == Field::Key => Node::Test(test(check)),
            Check::NotEqual(value) => Node::Not(Box::new(Node::LikeMongodb(test(Check::Equal(value))))),
            Check::NotIn(values) => Node::Not(Box::new(Node::LikeMongodb(test(Check::In(values))))),
            check => Node::LikeMongodb(test(check)),
        }
    };
    let dated = |relation, dates: Vec<DateOperand>| {
        let bounds = DateOperand::string_bounds(&dates, relation);
        let bounds = bounds.into_iter().map(|(relation, bound)| Check::Relates(relation, bound));
        Node::All(bounds.chain([Check::Dates(relation, dates)]).map(node).collect())
    };
    let excluding =
        |others, dates| Node::All(vec![node(Check::NotIn(others)), Node::Not(Box::new(dated(Relation::Equal, dates)))]);

    if let Some(date) = DateOperand::parse(operand, location)? {
        return Ok(match operator {
            Operator::Eq => dated(Relation::Equal, vec![date]),
            Operator::Ne => excluding(Vec::new(), vec![date]),
            Operator::Gt => dated(Relation::Greater, vec![date]),
            Operator::Gte => dated(Relation::GreaterOrEqual, vec![date]),
            Operator::Lt => dated(Relation::Less, vec![date]),
            Operator::Lte => dated(Relation::LessOrEqual, vec![date]),
            Operator::Contains => node(Check::ContainsDate(date)),
            Operator::StartsWith | Operator::EndsWith | Operator::In | Operator::Nin => {
                node(check(*operator, operand, location)?)
            }
        });
    }
    let plain = check(*operator, operand, location)?;
    let (Check::In(values) | Check::NotIn(values)) = &plain else { return Ok(node(plain)) };
    let mut dates = Vec::new();
    let mut others = Vec::new();
    for (item, value) in serde_json::from_str::<Vec<&RawValue>>(operand).unwrap_or_default().iter().zip(values) {
        match DateOperand::parse(item.get(), location)? {
            Some(date) => dates.push(date),
            None => others.push(value.clone()),
        }
    }
    Ok(match operator {
        _ if dates.is_empty() => node(plain),
        Operator::Nin => excluding(others, dates),
        _ if others.is_empty() => dated(Relation::Equal, dates),
        _ => Node::Any(vec![node(Check::In(others)), dated(Relation::Equal, dates)]),
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(value: &str, field: &str, operator: &str, operand: &str) -> bool {
        let filter = Filter::field(field, operator.parse().unwrap(), operand);
        let document = Document { key: "user:1", value: Some(value), attributes: Some(r#"{"by":"ada"}"#) };
        Matcher::compile(&filter).unwrap().matches(&document)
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
            Matcher::compile(&Filter::parse(text).unwrap()).unwrap().matches(&document)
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
        let matches = |text: &str| Matcher::compile(&Filter::parse(text).unwrap()).unwrap().matches(&document);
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
            match Matcher::compile(&filter) {
                Err(Error::InvalidArgument { field, .. }) => {
                    assert_eq!(field, "filter.and[0].value", "{operator} {operand}")
                }
                other => panic!("{operator} {operand}: {other:?}"),
            }
        }
        assert!(Matcher::compile(&Filter::Any(vec![])).is_err());
    }
}
