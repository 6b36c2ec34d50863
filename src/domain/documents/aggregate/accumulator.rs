//! Accumulators: reduce the values of a group, or the elements of a list, to a single value.

use std::{cmp::Ordering, collections::HashSet};

use meshstore_api::{Result, model::schema::FieldType};

use super::{
    budget::OVERHEAD,
    key,
    row::{NULL, Writer},
    sum::{Sum, compare_short},
    types::Types,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Sum,
    Average,
    Min,
    Max,
    First,
    Last,
    Push,
    AddToSet,
}

impl Function {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "$sum" => Self::Sum,
            "$avg" => Self::Average,
            "$min" => Self::Min,
            "$max" => Self::Max,
            "$first" => Self::First,
            "$last" => Self::Last,
            "$push" => Self::Push,
            "$addToSet" => Self::AddToSet,
            _ => return None,
        })
    }

    /// The types of its result, given the types of its input values.
    pub(super) fn result_types(self, values: &Types) -> Types {
        match self {
            Self::Sum | Self::Average if values.is(FieldType::Decimal) => Types::scalar(FieldType::Decimal),
            Self::Sum | Self::Average => Types::default(),
            _ => values.clone(),
        }
    }

    pub(super) fn begin(self) -> Accumulator {
        match self {
            Self::Sum => Accumulator::Sum(Sum::default()),
            Self::Average => Accumulator::Average(Sum::default()),
            Self::Min => Accumulator::Extreme { wins: Ordering::Less, key: vec![], value: String::new() },
            Self::Max => Accumulator::Extreme { wins: Ordering::Greater, key: vec![], value: String::new() },
            Self::First => Accumulator::First(String::new()),
            Self::Last => Accumulator::Last(String::new()),
            Self::Push => Accumulator::List(Writer::default()),
            Self::AddToSet => Accumulator::Set(Box::default()),
        }
    }
}

/// The running state of a function. An empty string means that there is no value yet.
pub(super) enum Accumulator {
    Sum(Sum),
    Average(Sum),
    Extreme { wins: Ordering, key: Vec<u8>, value: String },
    First(String),
    Last(String),
    List(Writer),
    Set(Box<Set>),
}

/// Distinct values, in insertion order.
#[derive(Default)]
pub(super) struct Set {
    keys: HashSet<Box<[u8]>>,
    key_bytes: usize,
    values: Writer,
}

impl Accumulator {
    /// Adds a value, which is `None` for a missing field. `buffer` is scratch space for the value's key, to save an
    /// allocation. Errors: `Refused` if the result gets too large.
    pub(super) fn add(&mut self, value: Option<&str>, types: &Types, buffer: &mut Vec<u8>) -> Result<()> {
        buffer.clear();
        match (self, value) {
            (Self::First(first), _) if !first.is_empty() => {}
            (Self::First(current) | Self::Last(current), value) => value.unwrap_or(&NULL).clone_into(current),
            (_, None) | (Self::Extreme { .. }, Some("null")) => {}
            (Self::Sum(sum) | Self::Average(sum), Some(value)) => sum.add(value)?,
            // Most values are not a new minimum or maximum. For short numbers that is known without building a key.
            (Self::Extreme { wins, value: current, .. }, Some(value))
                if compare_short(value, current).is_some_and(|order| order != *wins) => {}
            (Self::Extreme { wins, key, value: current }, Some(value)) => {
                key::append_json(value, types, buffer);
                if current.is_empty() || buffer.as_slice().cmp(key) == *wins {
                    key.clone_from(buffer);
                    value.clone_into(current);
                }
            }
            (Self::List(list), Some(value)) => list.element(value)?,
            (Self::Set(set), Some(value)) => {
                key::append_json(value, types, buffer);
                if !set.keys.contains(buffer.as_slice()) {
                    set.values.element(value)?;
                    set.key_bytes += buffer.len() + OVERHEAD;
                    set.keys.insert(buffer.as_slice().into());
                }
            }
        }
        Ok(())
    }

    /// Its memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Sum(sum) | Self::Average(sum) => sum.bytes(),
                Self::Extreme { key, value, .. } => key.capacity() + value.capacity(),
                Self::First(value) | Self::Last(value) => value.capacity(),
                Self::List(list) => list.capacity(),
                Self::Set(set) => size_of::<Set>() + set.key_bytes + set.values.capacity(),
            }
    }

    /// The result as JSON. Errors: `Refused` if a sum has too many digits.
    pub(super) fn finish(self, types: &Types) -> Result<String> {
        let result = match self {
            Self::Sum(sum) => sum.total()?,
            Self::Average(sum) => sum.average(types.is(FieldType::Decimal))?.unwrap_or_default(),
            Self::Extreme { value, .. } | Self::First(value) | Self::Last(value) => value,
            Self::List(list) => list.into_list(),
            Self::Set(set) => set.values.into_list(),
        };
        Ok(if result.is_empty() { NULL.into() } else { result })
    }
}
