//! Adds elements to lists: `$push` with all of its options, and `$addToSet`.

use std::{cmp::Ordering, collections::HashSet};

use meshstore_api::{Error, Result, limits};
use serde_json::value::RawValue;

use crate::{
    documents::{
        index::key,
        json::{compare, path, tree::Tree},
    },
    query::value::{self, Segment, Value},
};

/// Elements that are added, and what is done to the list afterwards.
#[derive(Clone, Debug, Default)]
pub(super) struct Append {
    elements: Vec<String>,
    /// Whether elements that the list already has are left out.
    skip_duplicates: bool,
    /// The position at which they are inserted, counted from the end if it is negative; `None` to append.
    position: Option<i64>,
    /// The fields by which the whole list is sorted afterwards, and whether that is in descending order. An empty path means
    /// the element itself.
    sort: Vec<(Vec<Segment>, bool)>,
    /// How many elements the list keeps: the first ones, or the last ones if it is negative.
    slice: Option<i64>,
}

impl Append {
    /// Parses the operand of `$push`: a value, or `$each` with options. Errors: `InvalidArgument`.
    pub(super) fn parse(text: &str, location: &str) -> Result<Self> {
        let Some(members) = modifiers(text, location)? else { return Ok(Self::single(text)) };
        let mut append = Self::default();
        for (name, value) in members {
            let location = format!("{location}.{name}");
            let integer = || {
                let number = value.parse::<i64>();
                number.map(Some).map_err(|_| Error::invalid(&location, value, "must be a whole number"))
            };
            match name.as_str() {
                "$each" => append.elements = parse_elements(value, &location)?,
                "$position" => append.position = integer()?,
                "$slice" => append.slice = integer()?,
                "$sort" => append.sort = parse_sort(value, &location)?,
                _ => return Err(Error::invalid(location, "", "must be $each, $position, $slice or $sort")),
            }
        }
        Ok(append)
    }

    /// Parses the operand of `$addToSet`: a value, or `$each`. Errors: `InvalidArgument`.
    pub(super) fn parse_set(text: &str, location: &str) -> Result<Self> {
        let append = match modifiers(text, location)?.as_deref() {
            None => Self::single(text),
            Some([(_, each)]) => {
                Self { elements: parse_elements(each, &format!("{location}.$each"))?, ..Self::default() }
            }
            Some(_) => return Err(Error::invalid(location, text, "must not have other members than $each")),
        };
        Ok(Self { skip_duplicates: true, ..append })
    }

    fn single(text: &str) -> Self {
        Self { elements: vec![text.into()], ..Self::default() }
    }

    pub(super) fn apply(&self, list: &mut Vec<Tree>) {
        let identity = |text: &str| Value::read(text).as_ref().map(key::identity);
        let mut existing: HashSet<_> = if self.skip_duplicates {
            list.iter().map(|element| identity(&element.to_text())).collect()
        } else {
            HashSet::new()
        };
        let new = self.elements.iter().filter(|element| !self.skip_duplicates || existing.insert(identity(element)));
        let new: Vec<Tree> = new.map(|element| Tree::text(element.clone())).collect();
        let offset = match self.position {
            None => list.len(),
            Some(position) => clamp_position(position, list.len()),
        };
        drop(list.splice(offset..offset, new));
        if !self.sort.is_empty() {
            let mut keyed: Vec<(String, Tree)> = list.drain(..).map(|element| (element.to_text(), element)).collect();
            keyed.sort_by(|(one, _), (other, _)| self.order(one, other));
            list.extend(keyed.into_iter().map(|(_, element)| element));
        }
        match self.slice {
            Some(slice) if slice < 0 => drop(list.drain(..clamp_position(slice, list.len()))),
            Some(slice) => list.truncate(clamp_position(slice, list.len())),
            None => {}
        }
    }

    fn order(&self, one: &str, other: &str) -> Ordering {
        let orders = self.sort.iter().map(|(path, descending)| {
            let order = compare::order_json(sort_value(one, path), sort_value(other, path));
            if *descending { order.reverse() } else { order }
        });
        orders.fold(Ordering::Equal, Ordering::then)
    }
}

/// The value by which an element is sorted.
fn sort_value<'t>(text: &'t str, path: &[Segment]) -> &'t str {
    if path.is_empty() { text } else { value::find(text, path).unwrap_or("null") }
}

/// A position in a list of `count` elements, counted from its end if it is negative.
fn clamp_position(position: i64, count: usize) -> usize {
    let size = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX).min(count);
    if position < 0 { count - size } else { size }
}

/// The members of an operand with `$each`; `None` if the operand is a plain value.
fn modifiers<'t>(text: &'t str, location: &str) -> Result<Option<Vec<(String, &'t str)>>> {
    if !text.starts_with('{') {
        return Ok(None);
    }
    let members = Tree::members(text).map_err(|reason| Error::invalid(location, text, reason.to_string()))?;
    let operator = members.iter().find(|(name, _)| name.starts_with('$'));
    match operator {
        _ if members.iter().any(|(name, _)| name == "$each") => Ok(Some(members)),
        Some((unknown, _)) => Err(Error::invalid(location, unknown, "can only be used together with $each")),
        None => Ok(None),
    }
}

fn parse_elements(text: &str, location: &str) -> Result<Vec<String>> {
    let elements: Vec<&RawValue> =
        serde_json::from_str(text).map_err(|_| Error::invalid(location, text, "must be a list"))?;
    if elements.len() > limits::FILTER_LIST {
        let rule = format!("must have at most {} elements", limits::FILTER_LIST);
        return Err(Error::invalid(location, format!("{} elements", elements.len()), rule));
    }
    Ok(elements.into_iter().map(|element| element.get().to_owned()).collect())
}

fn parse_sort(text: &str, location: &str) -> Result<Vec<(Vec<Segment>, bool)>> {
    let descending = |text: &str| match text {
        "1" => Ok(false),
        "-1" => Ok(true),
        _ => Err(Error::invalid(location, text, "must be 1 or -1, or an object with these for fields of the elements")),
    };
    if !text.starts_with('{') {
        return Ok(vec![(vec![], descending(text)?)]);
    }
    let members = Tree::members(text).map_err(|reason| Error::invalid(location, text, reason.to_string()))?;
    if members.is_empty() {
        return Err(Error::invalid(location, text, "must name a field"));
    }
    members.into_iter().map(|(name, value)| Ok((path::segments(location, &name)?, descending(value)?))).collect()
}
