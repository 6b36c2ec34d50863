//! Finds the values under a path as MongoDB's filters do. There may be several, since a path can lead through lists.

use std::collections::HashSet;

use serde_json::value::RawValue;

use super::value::{self, Segment, Value};

/// A value that a filter finds.
#[derive(Clone, Debug)]
pub(crate) struct FoundValue<'a> {
    /// `None` if the value is missing.
    pub(crate) value: Option<Value<'a>>,
    /// Whether the elements of a list are examined as well. They are not if the path selected this list by its position in an
    /// outer list.
    pub(crate) expands_lists: bool,
}

impl<'a> FoundValue<'a> {
    /// A value whose elements are examined as well.
    pub(crate) fn expanded(value: Option<Value<'a>>) -> Self {
        Self { value, expands_lists: true }
    }

    /// A value whose elements are not examined.
    pub(crate) fn unexpanded(value: Value<'a>) -> Self {
        Self { value: Some(value), expands_lists: false }
    }

    /// Whether the value, or one of the elements that are examined, meets a condition.
    pub(crate) fn meets(&self, condition: &dyn Fn(&Value<'_>) -> bool) -> bool {
        let meets = |value| condition(value) || self.expands_lists && elements(value).iter().any(condition);
        self.value.as_ref().is_some_and(meets)
    }
}

/// The values that a filter finds under a path of an object.
pub(crate) fn filter_values<'a>(text: &'a str, path: &[Segment]) -> Vec<FoundValue<'a>> {
    let mut walk = FilterWalk { found: Vec::new(), visited: HashSet::new() };
    walk.object(text, path);
    walk.found
}

/// The elements of a value that is a list.
pub(crate) fn elements<'v>(value: &'v Value<'_>) -> Vec<Value<'v>> {
    let Value::List(text) = value else { return Vec::new() };
    Value::elements(text).unwrap_or_default().into_iter().flatten().collect()
}

/// Follows a path through a text, as MongoDB's filters do.
struct FilterWalk<'a> {
    found: Vec<FoundValue<'a>>,
    /// Visited positions: the address in the text, and the remaining length of the path. A numeric segment can reach
    /// the same element in two ways, so without this the work would double on every level.
    visited: HashSet<(usize, usize)>,
}

impl<'a> FilterWalk<'a> {
    fn object(&mut self, text: &'a str, path: &[Segment]) {
        let Some((first, rest)) = path.split_first() else { return };
        let Some(member) = value::find(text, std::slice::from_ref(first)) else {
            return self.found.push(FoundValue::expanded(None));
        };
        match member.trim_start().as_bytes().first() {
            _ if rest.is_empty() => self.found.push(FoundValue::expanded(Value::read(member))),
            Some(b'{') => self.object(member, rest),
            Some(b'[') => self.list(member, rest),
            _ => self.found.push(FoundValue::expanded(None)),
        }
    }

    fn list(&mut self, text: &'a str, path: &[Segment]) {
        let Some((first, rest)) = path.split_first() else { return };
        let elements: Vec<&'a RawValue> = serde_json::from_str(text).unwrap_or_default();
        for (position, element) in elements.into_iter().map(RawValue::get).enumerate() {
            if element.starts_with('{') {
                self.object_once(element, path);
            }
            if first.element() != Some(position) {
                continue;
            }
            match element.as_bytes().first() {
                _ if rest.is_empty() => {
                    self.found.push(FoundValue { value: Value::read(element), expands_lists: false })
                }
                Some(b'{') => self.object_once(element, rest),
                Some(b'[') => self.list(element, rest),
                _ => {}
            }
        }
    }

    fn object_once(&mut self, text: &'a str, path: &[Segment]) {
        if self.visited.insert((text.as_ptr() as usize, path.len())) {
            self.object(text, path);
        }
    }
}
