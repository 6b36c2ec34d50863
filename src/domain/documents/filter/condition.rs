//! Conditions on a field, one for each operator, and how they are evaluated.

use std::cmp::Ordering;

use meshstore_api::model::transaction::Relation;
use regex::Regex;
use serde_json::value::RawValue;

use super::Matcher;
use crate::{
    documents::json::{
        compare, datetime,
        path::{Document, Found, Known, elements},
        tree::write_name,
    },
    query::{decimal::Decimal, filter::Check, value::Value},
};

/// A condition on the values that were found under a path.
#[derive(Clone, Debug)]
pub(super) enum Test {
    Equal(Operand),
    In(Vec<Operand>),
    /// The value has the type of the operand, and compares to it like this.
    Relates(Relation, Operand),
    Exists(bool),
    Size(u64),
    /// A text contains this, or a list has this element.
    Contains(Check),
    StartsWith(Vec<u8>),
    Matches(Pattern),
    /// The value has one of these types.
    Is(Vec<Kind>),
    /// A number that leaves this remainder.
    Remainder {
        divisor: i64,
        remainder: i64,
    },
    /// All of these hold, possibly each for another element.
    All(Vec<Test>),
    /// A list has an element for which this holds.
    Element(Element),
    /// At least one of these does not hold.
    Not(Vec<Test>),
}

/// A value with which others are compared.
#[derive(Clone, Debug)]
pub(super) struct Operand {
    pub(super) value: Value<'static>,
    /// Its normal spelling, if it is a moment.
    pub(super) moment: Option<Value<'static>>,
    /// Whether it was written as `{"$date": ...}`: then it is compared with moments only, but in every field.
    pub(super) is_dated: bool,
}

/// A condition on an element of a list.
#[derive(Clone, Debug)]
pub(in crate::documents) struct Element {
    pub(super) what: What,
    /// Whether it selects elements for `$pull`. In that case operators also examine the elements of an element that is a
    /// list, and only objects have members. To `$elemMatch`, a list is an object whose members are named 0, 1, and so on.
    pub(super) is_pulled: bool,
}

#[derive(Clone, Debug)]
pub(super) enum What {
    /// Conditions on the element itself.
    Value(Vec<Test>),
    /// A filter on its members.
    Members(Matcher),
    /// The element is equal to this value.
    Just(Value<'static>),
}

/// A regular expression.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    pub(super) regex: Regex,
    /// Whether it has a `$`, which also matches in front of a newline that ends the text.
    pub(super) has_end: bool,
}

/// A type of `$type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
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

/// Most digits that a double keeps.
const DOUBLE_DIGITS: usize = 17;

impl Operand {
    /// How a value compares to the operand; `None`: it has another type. `moments`: the field holds moments.
    fn compare(&self, found: &Value<'_>, moments: bool) -> Option<Ordering> {
        let same = if moments || self.is_dated { datetime::normal(found) } else { None };
        let (found, own) = match &same {
            Some(moment) => (moment, self.moment.as_ref().unwrap_or(&self.value)),
            None if self.is_dated => return None,
            None if moments => (found, self.moment.as_ref().unwrap_or(&self.value)),
            None => (found, &self.value),
        };
        compare::is_alike(found, own).then(|| compare::order(found, own))
    }

    fn equals(&self, found: &Value<'_>, moments: bool) -> bool {
        self.compare(found, moments).is_some_and(Ordering::is_eq)
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }
}

impl Test {
    /// Whether it holds for the values that were found under a path. `moments`: the field holds moments.
    pub(super) fn holds(&self, found: &[Found<'_>], moments: bool) -> bool {
        let any = |holds: &dyn Fn(&Value<'_>) -> bool| {
            found.iter().any(|Found { value, spreads }| {
                value.as_ref().is_some_and(|value| holds(value) || *spreads && elements(value).iter().any(holds))
            })
        };
        let itself =
            |holds: &dyn Fn(&Value<'_>) -> bool| found.iter().any(|found| found.value.as_ref().is_some_and(holds));
        let nothing = || found.iter().any(|found| found.value.is_none());
        match self {
            Self::Equal(operand) => operand.is_null() && nothing() || any(&|value| operand.equals(value, moments)),
            Self::In(operands) => {
                operands.iter().any(Operand::is_null) && nothing()
                    || any(&|value| operands.iter().any(|operand| operand.equals(value, moments)))
            }
            Self::Relates(relation, operand) => {
                operand.is_null() && relation.holds(&0, &0) && nothing()
                    || any(&|value| {
                        operand.compare(value, moments).is_some_and(|order| relation.holds(&order, &Ordering::Equal))
                    })
            }
            Self::Exists(exists) => itself(&|_| true) == *exists,
            Self::Size(size) => itself(&|value| match value {
                Value::List(text) => Value::elements(text).is_some_and(|all| all.len() as u64 == *size),
                _ => false,
            }),
            Self::Contains(check) => itself(&|value| check.holds(value)),
            Self::StartsWith(front) => any(&|value| matches!(value, Value::Text(text) if text.starts_with(front))),
            Self::Matches(pattern) => any(&|value| match value {
                Value::Text(text) => std::str::from_utf8(text).is_ok_and(|text| pattern.matches(text)),
                _ => false,
            }),
            Self::Is(kinds) => any(&|value| kinds.iter().any(|kind| kind.is_of(value))),
            Self::Remainder { divisor, remainder } => any(&|value| match value {
                Value::Number(number) => number.truncated().is_some_and(|n| n.wrapping_rem(*divisor) == *remainder),
                _ => false,
            }),
            Self::All(tests) => tests.iter().all(|test| test.holds(found, moments)),
            Self::Element(element) => {
                itself(&|value| elements(value).iter().any(|value| element.holds(value, moments)))
            }
            Self::Not(tests) => !tests.iter().all(|test| test.holds(found, moments)),
        }
    }

    /// Whether a partial index can use it.
    pub(super) fn is_plain(&self) -> bool {
        match self {
            Self::Matches(_) => false,
            Self::Not(tests) | Self::All(tests) => tests.iter().all(Self::is_plain),
            Self::Element(Element { what, .. }) => match what {
                What::Value(tests) => tests.iter().all(Self::is_plain),
                What::Members(matcher) => matcher.root.is_plain(),
                What::Just(_) => true,
            },
            _ => true,
        }
    }

    /// The value to which it requires a field to be equal, if it does.
    pub(super) fn equal_to(&self) -> Option<&Value<'static>> {
        match self {
            Self::Equal(operand) => Some(&operand.value),
            Self::All(tests) => match tests.as_slice() {
                [one] => one.equal_to(),
                _ => None,
            },
            _ => None,
        }
    }
}

impl Element {
    /// Whether it holds for an element of a list. `moments`: the list holds moments.
    pub(in crate::documents) fn holds(&self, element: &Value<'_>, moments: bool) -> bool {
        match &self.what {
            What::Just(value) => compare::equal(element, value),
            What::Value(tests) => {
                let found = [Found { value: Some(element.clone()), spreads: self.is_pulled }];
                tests.iter().all(|test| test.holds(&found, moments))
            }
            What::Members(matcher) => match element {
                Value::Object(text) => matcher.matches(&inner(text)),
                Value::List(text) if !self.is_pulled => matcher.matches(&inner(&numbered(text))),
                _ => false,
            },
        }
    }
}

/// An object within a document, so that filters can be applied to it.
fn inner(text: &str) -> Document<'_> {
    Document { id: "", text, known: Known::default() }
}

/// A list as an object whose members are named 0, 1, and so on.
fn numbered(list: &str) -> String {
    let elements: Vec<&RawValue> = serde_json::from_str(list).unwrap_or_default();
    let mut object = String::from("{");
    for (at, element) in elements.into_iter().enumerate() {
        if at > 0 {
            object.push(',');
        }
        write_name(&at.to_string(), &mut object);
        object.push_str(element.get());
    }
    object + "}"
}

impl Pattern {
    fn matches(&self, text: &str) -> bool {
        self.regex.is_match(text)
            || self.has_end && text.strip_suffix('\n').is_some_and(|before| self.regex.is_match(before))
    }
}

impl Kind {
    /// The type with this name, or with this number of MongoDB's.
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

    fn is_of(self, value: &Value<'_>) -> bool {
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
