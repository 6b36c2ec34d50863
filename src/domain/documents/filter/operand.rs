//! The operands of comparisons, alone and in lists.

use std::{cmp::Ordering, fmt, ops::Deref};

use crate::{
    documents::json::{compare, datetime},
    query::value::Value,
};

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

/// Prints only a placeholder, so that filters which differ only in spelling [imply](super::Matcher::implies) each other.
impl fmt::Debug for AsWritten {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("_")
    }
}

impl Operand {
    /// Compares a value with the operand; `None` if their types differ. `is_datetime` is set if the field holds
    /// datetimes.
    pub(super) fn compare(&self, found: &Value<'_>, is_datetime: bool) -> Option<Ordering> {
        let normalized = if is_datetime || self.date_type.is_some() { datetime::try_normalize(found) } else { None };
        self.compare_normalized(found, normalized.as_ref(), is_datetime)
    }

    /// Like [`compare`](Self::compare), given the normal form of a value that is a datetime.
    fn compare_normalized(
        &self,
        found: &Value<'_>,
        normalized: Option<&Value<'_>>,
        is_datetime: bool,
    ) -> Option<Ordering> {
        let normalized = normalized.filter(|_| is_datetime || self.date_type.is_some());
        let as_datetime = self.datetime.as_ref().unwrap_or(&self.value);
        let (found, operand) = match (normalized, self.date_type) {
            (Some(datetime), _) => (datetime, as_datetime),
            (None, Some(DateType::Extended)) => return None,
            (None, Some(DateType::Marked)) if !datetime::begins_with_day(found) => return None,
            (None, _) if is_datetime => (found, as_datetime),
            (None, _) => (found, &self.value),
        };
        compare::same_type(found, operand).then(|| compare::order(found, operand))
    }

    pub(super) fn equals(&self, found: &Value<'_>, is_datetime: bool) -> bool {
        if self.ignores_member_order && !self.value.is_scalar() {
            return found.equals(&self.value);
        }
        self.compare(found, is_datetime).is_some_and(Ordering::is_eq)
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Whether it is a scalar that is compared as it is written.
    fn is_plain(&self) -> bool {
        self.value.is_scalar() && self.datetime.is_none() && self.date_type.is_none()
    }
}

/// The operands of `$in`. The plain ones come first and are sorted, for a binary search.
#[derive(Clone, Debug, Default)]
pub(super) struct OperandSet {
    operands: Vec<Operand>,
    plain: usize,
}

impl OperandSet {
    pub(super) fn new(operands: Vec<Operand>) -> Self {
        let (mut operands, others): (Vec<_>, Vec<_>) = operands.into_iter().partition(Operand::is_plain);
        operands.sort_by(|one, other| compare::order(&one.value, &other.value));
        let plain = operands.len();
        operands.extend(others);
        Self { operands, plain }
    }

    /// Whether a value is equal to one of the operands.
    pub(super) fn has(&self, found: &Value<'_>, is_datetime: bool) -> bool {
        let (plain, others) = self.operands.split_at(self.plain);
        let normalized = if is_datetime || !others.is_empty() { datetime::try_normalize(found) } else { None };
        let sought = normalized.as_ref().filter(|_| is_datetime).unwrap_or(found);
        let equals = |operand: &Operand| match operand.value.is_scalar() {
            true => operand.compare_normalized(found, normalized.as_ref(), is_datetime).is_some_and(Ordering::is_eq),
            false => operand.equals(found, is_datetime),
        };
        plain.binary_search_by(|operand| compare::order(&operand.value, sought)).is_ok() || others.iter().any(equals)
    }

    /// How many operands are compared one by one.
    pub(super) fn unsorted(&self) -> usize {
        self.operands.len() - self.plain
    }
}

impl Deref for OperandSet {
    type Target = [Operand];

    fn deref(&self) -> &[Operand] {
        &self.operands
    }
}
