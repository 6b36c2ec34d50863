//! Conditions on a field, one for each operator, and how they are evaluated.

use std::cmp::Ordering;

use meshstore_api::model::transaction::Relation;
use regex::Regex;
use serde_json::value::RawValue;

use super::{
    Matcher,
    operand::{Operand, OperandSet},
};
use crate::{
    documents::json::{
        compare,
        path::{Document, FoundValue, Metadata, elements},
        tree::write_name,
    },
    query::{decimal::Decimal, filter::Check, value::Value},
};

/// A condition on the values that were found under a path.
#[derive(Clone, Debug)]
pub(super) enum Condition {
    Equal(Operand),
    In(OperandSet),
    /// The value has the operand's type, and stands in this relation to it.
    Relates(Relation, Operand),
    Exists(bool),
    Size(u64),
    /// A string contains this substring, or a list contains this element.
    Contains(Check),
    /// A list contains this date.
    ContainsDate(Operand),
    StartsWith(Vec<u8>),
    EndsWith(Vec<u8>),
    Matches(Pattern),
    /// The value has one of these types.
    HasType(Vec<ValueType>),
    /// A number that leaves this remainder.
    Remainder {
        divisor: i64,
        remainder: i64,
    },
    /// All of these hold, not necessarily for the same element.
    All(Vec<Condition>),
    /// A list has an element for which this holds.
    Element(ElementMatcher),
    /// At least one of these does not hold.
    Not(Vec<Condition>),
}

/// A condition on an element of a list.
#[derive(Clone, Debug)]
pub(in crate::documents) struct ElementMatcher {
    pub(super) kind: ElementTest,
    /// Whether it selects elements for `$pull`. In that case operators also examine the elements of an element that is a
    /// list, and only objects have members. To `$elemMatch`, a list is an object whose members are named 0, 1, and so on.
    pub(super) for_pull: bool,
}

/// What an [`ElementMatcher`] requires of an element.
#[derive(Clone, Debug)]
pub(super) enum ElementTest {
    /// Conditions on the element itself.
    Value(Vec<Condition>),
    /// A filter on its members.
    Members(Matcher),
    /// The element is equal to this value.
    Equals(Value<'static>),
}

/// A regular expression.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    pub(super) regex: Regex,
    /// Whether it has a `$`, which also matches before a newline that ends the text.
    pub(super) has_end_anchor: bool,
    /// What every matching text begins with.
    pub(super) prefix: Vec<u8>,
}

/// A type of `$type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueType {
    Null,
    Bool,
    /// Any number.
    Number,
    /// An integer of 32 bits.
    Int,
    /// An integer of 64 bits that does not fit into 32.
    Long,
    /// Any other number of up to 17 digits.
    Double,
    /// Any other number.
    Decimal,
    String,
    Array,
    Object,
}

/// Comparing with this many operands of a list costs about as much as reading a small value.
const OPERANDS_PER_COST: usize = 32;
/// A regular expression takes about as long as reading its text this many times.
const REGEX_COST: usize = 8;
/// Maximum number of digits that a double keeps.
const DOUBLE_DIGITS: usize = 17;

impl Condition {
    /// Whether it holds for the values that were found under a path. `is_datetime`: the field holds datetimes.
    pub(super) fn matches(&self, found: &[FoundValue<'_>], is_datetime: bool) -> bool {
        let any = |matches: &dyn Fn(&Value<'_>) -> bool| found.iter().any(|found| found.meets(matches));
        let any_unexpanded =
            |matches: &dyn Fn(&Value<'_>) -> bool| found.iter().any(|found| found.value.as_ref().is_some_and(matches));
        let is_missing = || found.iter().any(|found| found.value.is_none());
        match self {
            Self::Equal(operand) => {
                operand.is_null() && is_missing() || any(&|value| operand.equals(value, is_datetime))
            }
            Self::In(operands) => {
                is_missing() && operands.has(&Value::Null, false) || any(&|value| operands.has(value, is_datetime))
            }
            Self::Relates(relation, operand) => {
                operand.is_null() && relation.holds(&0, &0) && is_missing()
                    || any(&|value| {
                        operand
                            .compare(value, is_datetime)
                            .is_some_and(|order| relation.holds(&order, &Ordering::Equal))
                    })
            }
            Self::Exists(exists) => any_unexpanded(&|_| true) == *exists,
            Self::Size(size) => any_unexpanded(&|value| match value {
                Value::List(text) => Value::elements(text).is_some_and(|all| all.len() as u64 == *size),
                _ => false,
            }),
            Self::Contains(check) => any_unexpanded(&|value| check.holds(value)),
            Self::ContainsDate(date) => {
                any_unexpanded(&|value| elements(value).iter().any(|element| date.equals(element, false)))
            }
            Self::StartsWith(prefix) => any(&|value| matches!(value, Value::Text(text) if text.starts_with(prefix))),
            Self::EndsWith(suffix) => any(&|value| matches!(value, Value::Text(text) if text.ends_with(suffix))),
            Self::Matches(pattern) => any(&|value| match value {
                Value::Text(text) => std::str::from_utf8(text).is_ok_and(|text| pattern.matches(text)),
                _ => false,
            }),
            Self::HasType(kinds) => any(&|value| kinds.iter().any(|kind| kind.matches(value))),
            Self::Remainder { divisor, remainder } => any(&|value| match value {
                Value::Number(number) => number.truncated().is_some_and(|n| n.wrapping_rem(*divisor) == *remainder),
                _ => false,
            }),
            Self::All(conditions) => conditions.iter().all(|condition| condition.matches(found, is_datetime)),
            Self::Element(element) => {
                any_unexpanded(&|value| elements(value).iter().any(|value| element.matches(value, is_datetime)))
            }
            Self::Not(conditions) => !conditions.iter().all(|condition| condition.matches(found, is_datetime)),
        }
    }

    /// The approximate cost of evaluating the condition, in passes over a value.
    pub(super) fn cost(&self) -> usize {
        match self {
            Self::In(operands) => 1 + operands.unsorted() / OPERANDS_PER_COST,
            Self::Matches(_) => REGEX_COST,
            Self::Not(conditions)
            | Self::All(conditions)
            | Self::Element(ElementMatcher { kind: ElementTest::Value(conditions), .. }) => {
                conditions.iter().map(Self::cost).sum()
            }
            Self::Element(ElementMatcher { kind: ElementTest::Members(matcher), .. }) => 1 + matcher.cost(),
            _ => 1,
        }
    }

    /// Whether a partial index can use it.
    pub(super) fn suits_partial_index(&self) -> bool {
        match self {
            Self::Matches(_) => false,
            Self::Not(conditions) | Self::All(conditions) => conditions.iter().all(Self::suits_partial_index),
            Self::Element(ElementMatcher { kind, .. }) => match kind {
                ElementTest::Value(conditions) => conditions.iter().all(Self::suits_partial_index),
                ElementTest::Members(matcher) => matcher.root.suits_partial_index(),
                ElementTest::Equals(_) => true,
            },
            _ => true,
        }
    }

    /// The operand, if this is an equality condition.
    pub(super) fn equality_operand(&self) -> Option<&Operand> {
        match self {
            Self::Equal(operand) => Some(operand),
            Self::In(operands) if operands.len() == 1 => operands.first(),
            Self::All(conditions) => match conditions.as_slice() {
                [one] => one.equality_operand(),
                _ => None,
            },
            _ => None,
        }
    }
}

impl ElementMatcher {
    /// Whether it holds for an element of a list. `is_datetime`: the list holds datetimes.
    pub(in crate::documents) fn matches(&self, element: &Value<'_>, is_datetime: bool) -> bool {
        match &self.kind {
            ElementTest::Equals(value) => compare::equal(element, value),
            ElementTest::Value(conditions) => {
                let found = [FoundValue { value: Some(element.clone()), expands_lists: self.for_pull }];
                conditions.iter().all(|condition| condition.matches(&found, is_datetime))
            }
            ElementTest::Members(matcher) => match element {
                Value::Object(text) => matcher.matches(&subdocument(text)),
                Value::List(text) if !self.for_pull => matcher.matches(&subdocument(&list_as_object(text))),
                _ => false,
            },
        }
    }
}

/// An object within a document, so that filters can be applied to it.
fn subdocument(text: &str) -> Document<'_> {
    Document { id: "", text, metadata: Metadata::default() }
}

/// A list as an object whose members are named 0, 1, and so on.
fn list_as_object(list: &str) -> String {
    let elements: Vec<&RawValue> = serde_json::from_str(list).unwrap_or_default();
    let mut object = String::from("{");
    for (position, element) in elements.into_iter().enumerate() {
        if position > 0 {
            object.push(',');
        }
        write_name(&position.to_string(), &mut object);
        object.push_str(element.get());
    }
    object + "}"
}

impl Pattern {
    fn matches(&self, text: &str) -> bool {
        self.regex.is_match(text)
            || self.has_end_anchor && text.strip_suffix('\n').is_some_and(|before| self.regex.is_match(before))
    }
}

impl ValueType {
    /// The type with this name, or with this BSON type number.
    pub(super) fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "null" | "10" => Self::Null,
            "bool" | "8" => Self::Bool,
            "number" => Self::Number,
            "int" | "16" => Self::Int,
            "long" | "18" => Self::Long,
            "double" | "1" => Self::Double,
            "decimal" | "19" => Self::Decimal,
            "string" | "2" => Self::String,
            "array" | "4" => Self::Array,
            "object" | "3" => Self::Object,
            _ => return None,
        })
    }

    fn matches(self, value: &Value<'_>) -> bool {
        match value {
            Value::Null => self == Self::Null,
            Value::Bool(_) => self == Self::Bool,
            Value::Text(_) => self == Self::String,
            Value::List(_) => self == Self::Array,
            Value::Object(_) => self == Self::Object,
            Value::Number(number) => self == Self::Number || self == Self::of_number(number),
        }
    }

    fn of_number(number: &Decimal) -> Self {
        match number.truncated().filter(|_| number.is_whole()) {
            Some(whole) if i32::try_from(whole).is_ok() => Self::Int,
            Some(_) => Self::Long,
            None if number.digits() <= DOUBLE_DIGITS => Self::Double,
            None => Self::Decimal,
        }
    }
}
