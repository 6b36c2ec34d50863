//! Turns conditions into ranges of keys, or of an index.
//!
//! Ranges only narrow a search; every record found, or its entry, is checked against the whole filter. So an index may be less exact
//! than the filter: its strings are truncated, and its bounds inclusive.
//!
//! The ranges use a prefix of an index's fields: those with an equality or `in` condition, followed by at most one with a range
//! condition. In a multikey index only one bound of the range is used, since a different entry of the record may satisfy the other.

use std::collections::BTreeSet;

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{
        Key, ScopeId,
        key::{self, prefix_end},
        query::Access,
        transaction::Relation,
    },
};
use meshstore_core::View;

use super::{FIRST_ENTRY, SearchIndex};
use crate::{
    list::successor,
    query::{
        Field,
        filter::{Check, Test},
        order::{self, By},
        value::Value,
    },
};

/// How many index entries are read at once.
pub(crate) const ENTRY_BATCH: usize = 256;

/// A range of positions in an index, or of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Option<Bytes>,
}

impl Span {
    /// Whether it has no bounds.
    pub(super) fn is_all(&self) -> bool {
        self.start.is_empty() && self.end.is_none()
    }

    /// Whether only its start lies in it.
    pub(super) fn is_single_key(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.strip_suffix(&[0]) == Some(&self.start))
    }

    pub(crate) fn has_entries(&self, view: &View, index: &SearchIndex) -> Result<bool> {
        Ok(!view.entries(index.scope, &self.start, self.end.as_deref(), 1)?.is_empty())
    }

    /// The positions of all records that have exactly this entry.
    pub(crate) fn exactly(entry: &[u8]) -> Self {
        let mut start = Vec::with_capacity(entry.len() + 8);
        key::escape(&mut start, entry);
        let end = prefix_end(&start);
        Self { start, end }
    }

    /// The positions of all records with an entry that has this prefix.
    pub(crate) fn beginning(entry: &[u8]) -> Self {
        let start = position_prefix(entry);
        let end = prefix_end(&start);
        Self { start, end }
    }
}

/// An access path: the ranges of an index that a search would read, and the order that they give.
pub(crate) struct IndexPath<'a> {
    pub(super) index: &'a SearchIndex,
    /// How many of its fields narrow the search.
    pub(super) constrained_fields: usize,
    /// How many of its first fields must equal a single value.
    equality_fields: usize,
    /// The ranges to read.
    pub(super) spans: Vec<Span>,
    /// Whether reading them gives the requested order.
    pub(super) ordered: bool,
    /// Whether the requested order is that of the index read backwards.
    pub(super) backward: bool,
    /// When reading backwards: the entry of records that lack the last field, if the ranges include it. These records come last
    /// in both directions.
    pub(super) missing_entry: Option<Vec<u8>>,
    /// The entry that all records in its ranges share, if every field is fixed to a single value.
    common_entry: Option<Vec<u8>>,
}

impl<'a> IndexPath<'a> {
    pub(super) fn new(index: &'a SearchIndex, tests: &[&Test], sort: Option<&[By]>) -> Self {
        let mut prefixes = vec![Vec::new()];
        let mut constrained_fields = 0;
        let mut equality_fields = 0;
        let mut spans = None;
        for by in &index.by {
            let checks = || tests.iter().filter(|test| test.field == by.field).map(|test| &test.check);
            if let Some(points) = equality_values(checks(), by.descending)
                && prefixes.len() * points.len() <= limits::INDEX_RANGES
            {
                if points.len() == 1 && equality_fields == constrained_fields {
                    equality_fields += 1;
                }
                constrained_fields += 1;
                prefixes =
                    prefixes.iter().flat_map(|prefix| points.iter().map(move |point| concat(prefix, point))).collect();
                continue;
            }
            if let Some((low, high)) = bounds(checks(), by.descending, index.multikey) {
                constrained_fields += 1;
                let span = |prefix: &Vec<u8>| Span {
                    start: position_prefix(&concat(prefix, &low)),
                    end: prefix_end(&position_prefix(&concat(prefix, &high))),
                };
                spans = Some(prefixes.iter().map(span).collect());
            }
            break;
        }
        let common_entry = (equality_fields == index.by.len()).then(|| prefixes.first().cloned().unwrap_or_default());
        let spans = spans.unwrap_or_else(|| {
            let prefix_span = |prefix: &Vec<u8>| match prefix.is_empty() {
                true => Span { start: FIRST_ENTRY.to_vec(), end: None },
                false => Span { start: position_prefix(prefix), end: prefix_end(&position_prefix(prefix)) },
            };
            prefixes.iter().map(prefix_span).collect()
        });
        // After the fields with a single value, the index is ordered by the remaining fields, then by key.
        let forward = sort.is_some() && (0..=equality_fields).any(|from| index.by.get(from..) == sort);
        // Read backwards, it has the reverse order of its last field.
        let backward = !forward
            && equality_fields + 1 >= index.by.len()
            && matches!((sort, index.by.last()), (Some([requested]), Some(by)) if by.field == requested.field);
        let includes_missing = backward && constrained_fields < index.by.len();
        let missing_entry =
            || concat(prefixes.first().map_or(&[], Vec::as_slice), &order::component(None, false, None).0);
        let missing_entry = includes_missing.then(missing_entry);
        Self {
            index,
            constrained_fields,
            equality_fields,
            spans,
            ordered: forward || backward,
            backward,
            missing_entry,
            common_entry,
        }
    }

    /// The path as an explanation for the caller.
    pub(super) fn access(&self) -> Access {
        Access::Index {
            name: self.index.name.clone(),
            fields: u32::try_from(self.constrained_fields).unwrap_or(u32::MAX),
            ranges: u32::try_from(self.spans.len()).unwrap_or(u32::MAX),
            ordered: self.ordered,
        }
    }

    /// Whether it reads less than the whole index.
    pub(super) fn narrows(&self) -> bool {
        self.constrained_fields > 0
    }

    /// Whether one of these conditions is on a field that narrows it.
    pub(super) fn uses_any(&self, tests: &[Test]) -> bool {
        self.index.by.iter().take(self.constrained_fields).any(|by| tests.iter().any(|test| test.field == by.field))
    }

    /// A guess of how much it narrows the search, for comparing indexes: the greater, the more.
    pub(super) fn selectivity(&self) -> (bool, usize, usize) {
        (self.index.is_unique && self.common_entry.is_some(), self.constrained_fields, self.equality_fields)
    }

    /// Leaves out the records beyond a range of keys, if its entries are in key order.
    pub(super) fn restrict_to(&mut self, records: ScopeId, keys: &Span) {
        let (Some(entry), [span]) = (&self.common_entry, self.spans.as_mut_slice()) else { return };
        span.start = position_of(entry, &records.key(&keys.start));
        if let Some(end) = &keys.end {
            span.end = Some(position_of(entry, &records.key(end)).into());
        }
    }

    /// Whether a record found by this path may have one of these values in the last field of the index.
    pub(crate) fn may_end_with(&self, view: &View, tests: &[&Test], values: Vec<Value<'static>>) -> Result<bool> {
        let Some(last) = self.index.by.last() else { return Ok(false) };
        let probe = Test { field: last.field.clone(), check: Check::In(values), expands_lists: false };
        let others = tests.iter().copied().filter(|test| test.field != last.field);
        for span in Self::new(self.index, &others.chain([&probe]).collect::<Vec<_>>(), None).spans {
            if span.has_entries(view, self.index)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The position of a record's entry, if all records in the ranges have the same entry.
    pub(super) fn position(&self, key: &Key) -> Option<Vec<u8>> {
        let entry = self.common_entry.as_ref()?;
        Some(position_of(entry, key))
    }
}

fn concat(prefix: &[u8], rest: &[u8]) -> Vec<u8> {
    [prefix, rest].concat()
}

/// The position of a record's entry in the index.
pub(super) fn position_of(entry: &[u8], key: &Key) -> Vec<u8> {
    let mut position = Vec::with_capacity(entry.len() + key.as_bytes().len() + 8);
    key::escape(&mut position, entry);
    position.extend_from_slice(key.as_bytes());
    position
}

/// The common prefix of the positions of all entries that begin with `entry`.
fn position_prefix(entry: &[u8]) -> Vec<u8> {
    let mut position = Vec::with_capacity(entry.len() + 8);
    key::escape(&mut position, entry);
    // The entry continues, so the end marker is removed.
    position.truncate(position.len() - 2);
    position
}

fn encode(value: &Value<'_>) -> Vec<u8> {
    order::component(Some(value), false, Some(order::INDEXED_LENGTH)).0
}

/// The allowed values of a field, in index order; `None` if the filter does not list any.
fn equality_values<'t>(checks: impl Iterator<Item = &'t Check>, descending: bool) -> Option<Vec<Vec<u8>>> {
    let allowed_values = |check: &Check| match check {
        Check::Equal(value) => Some(vec![encode(value)]),
        Check::In(values) => Some(values.iter().map(encode).collect()),
        _ => None,
    };
    // One condition is enough, since the whole filter is checked later. The one with the fewest values is best.
    let mut points: Vec<Vec<u8>> = checks.filter_map(allowed_values).min_by_key(Vec::len)?;
    points = points.into_iter().map(|point| order::directed(point, descending)).collect();
    points.sort_unstable();
    points.dedup();
    Some(points)
}

/// The bounds of a field in the order of the index. Everything that begins with a bound is included. With `only_first` just the
/// first condition is used.
fn bounds<'t>(
    checks: impl Iterator<Item = &'t Check>,
    descending: bool,
    only_first: bool,
) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut found: Option<(Vec<u8>, Vec<u8>)> = None;
    for check in checks {
        if only_first && found.is_some() {
            break;
        }
        let (low, high) = match check {
            Check::Relates(relation, value) => {
                let Some((first, last)) = order::type_bounds(value) else { continue };
                match relation {
                    Relation::Greater | Relation::GreaterOrEqual => (encode(value), vec![last]),
                    Relation::Less | Relation::LessOrEqual => (vec![first], encode(value)),
                    Relation::Equal | Relation::NotEqual => continue,
                }
            }
            Check::StartsWith(text) => {
                let prefix = order::text_prefix(text, false, order::INDEXED_LENGTH);
                (prefix.clone(), prefix)
            }
            _ => continue,
        };
        found = Some(match found {
            None => (low, high),
            Some((lowest, highest)) => {
                // A bound includes everything that begins with it. So if one upper bound is a prefix of the other, the longer one
                // is narrower.
                let narrower = if high.starts_with(&highest) || highest.starts_with(&high) {
                    if high.len() > highest.len() { high } else { highest }
                } else {
                    high.min(highest)
                };
                (low.max(lowest), narrower)
            }
        });
    }
    let (low, high) = found?;
    Some(if descending { (order::directed(high, true), order::directed(low, true)) } else { (low, high) })
}

/// The ranges of keys that contain all matching records, in order.
pub(super) fn key_spans(tests: &[&Test]) -> Vec<Span> {
    let single = |key: &Bytes| Span { start: key.to_vec(), end: Some(successor(key).into()) };
    listed_keys(tests).map_or_else(|| vec![key_range(tests)], |keys| keys.iter().map(single).collect())
}

/// The keys that a matching record may have, sorted; `None` if the filter has no such list.
fn listed_keys(tests: &[&Test]) -> Option<Vec<Bytes>> {
    let values = tests.iter().find_map(|test| match test {
        Test { field: Field::Key, check: Check::In(values), .. } => Some(values),
        _ => None,
    })?;
    let key = |value: &Value<'_>| if let Value::Text(key) = value { Some(Bytes::copy_from_slice(key)) } else { None };
    Some(values.iter().filter_map(key).collect::<BTreeSet<_>>().into_iter().collect())
}

/// The range of keys that contains all matching records.
fn key_range(tests: &[&Test]) -> Span {
    let mut span = Span { start: vec![], end: None };
    for Test { field, check, .. } in tests {
        if *field != Field::Key {
            continue;
        }
        let (start, end) = match check {
            Check::Equal(Value::Text(key)) => (key.to_vec(), Some(successor(key))),
            Check::Relates(Relation::Greater, Value::Text(key)) => (successor(key), None),
            Check::Relates(Relation::GreaterOrEqual, Value::Text(key)) => (key.to_vec(), None),
            Check::Relates(Relation::Less, Value::Text(key)) => (vec![], Some(key.to_vec())),
            Check::Relates(Relation::LessOrEqual, Value::Text(key)) => (vec![], Some(successor(key))),
            Check::StartsWith(prefix) => (prefix.clone(), prefix_end(prefix).map(Vec::from)),
            _ => continue,
        };
        span.start = span.start.max(start);
        if let Some(end) = end.map(Bytes::from) {
            span.end = Some(span.end.map_or_else(|| end.clone(), |before| before.min(end.clone())));
        }
    }
    span
}
