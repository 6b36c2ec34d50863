//! Conditions on a field, one for each operator, and how they are evaluated.

use std::{cmp::Ordering, fmt};

use meshstore_api::model::transaction::Relation;
use regex::Regex;
use serde_json::value::RawValue;

use super::Matcher;
use crate::{
    documents::json::{
        compare, datetime,
        path::{Document, FoundValue, Metadata, elements},
        tree::write_name,
    },
    query::{
        decimal::Decimal,
        filter::{Check, OPERANDS_PER_COST},
        value::Value,
    },
};

/// A condition on the values that were found under a path.
#[derive(Clone, Debug)]
pub(super) enum Condition {
    Equal(Operand),
    In(Vec<Operand>),
    /// The value has the operand's type, and stands in this relation to it.
    Relates(Relation, Operand),
    Exists(bool),
    Size(u64),
    /// A string contains this substring, or a list contains this element.
    Contains(Check),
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

/// The operand of a comparison.
#[derive(Clone, Debug)]
pub(super) struct Operand {
    pub(super) value: Value<'static>,
    /// Its normalised form, if it is a datetime.
    pub(super) datetime: Option<Value<'static>>,
    /// Set if the operand is marked as a date. It is then compared by time, whether or not the schema declares the
    /// field.
    pub(super) date_type: Option<DateType>,
    pub(super) json: AsWritten,
    /// Whether objects with the same members in another order are equal to it.
    pub(super) ignores_member_order: bool,
}

/// How a filter marks an operand as a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DateType {
    /// `{"$date": ...}`. It matches only datetimes.
    Extended,
    /// `{"$date": ...}` around a string with a [type mark](datetime::has_type_mark). It keeps all its digits, and is also
    /// compared with days and local times, as a string.
    Marked,
}

/// An operand's original JSON, including any type marks that the client added.
#[derive(Clone)]
pub(super) struct AsWritten(pub(super) String);

/// Prints only a placeholder, so that filters which differ only in spelling [imply](Matcher::implies) each other.
impl fmt::Debug for AsWritten {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("_")
    }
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

/// A regular expression takes about as long as reading its text this many times.
const REGEX_COST: usize = 8;
/// Maximum number of digits that a double keeps.
const DOUBLE_DIGITS: usize = 17;

impl Operand {
    /// Compares a value with the operand; `None` if their types differ. `is_datetime` is set if the field holds
    /// datetimes.
    fn compare(&self, found: &Value<'_>, is_datetime: bool) -> Option<Ordering> {
        let normalized = if is_datetime || self.date_type.is_some() { datetime::try_normalize(found) } else { None };
        let as_datetime = self.datetime.as_ref().unwrap_or(&self.value);
        let (found, operand) = match (&normalized, self.date_type) {
            (Some(datetime), _) => (datetime, as_datetime),
            (None, Some(DateType::Extended)) => return None,
            (None, Some(DateType::Marked)) if !datetime::begins_with_day(found) => return None,
            (None, _) if is_datetime => (found, as_datetime),
            (None, _) => (found, &self.value),
        };
        compare::same_type(found, operand).then(|| compare::order(found, operand))
    }

    fn equals(&self, found: &Value<'_>, is_datetime: bool) -> bool {
        if self.ignores_member_order && !self.value.is_scalar() {
            return found.equals(&self.value);
        }
        self.compare(found, is_datetime).is_some_and(Ordering::is_eq)
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }
}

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
                operands.iter().any(Operand::is_null) && is_missing()
                    || any(&|value| operands.iter().any(|operand| operand.equals(value, is_datetime)))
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
            Self::In(operands) => 1 + operands.len() / OPERANDS_PER_COST,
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
