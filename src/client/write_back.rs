//! A three-way merge of JSON, so that a value that is written back through a type changes only in the edited fields.
//!
//! A type may lack fields of the stored value, and may write its numbers and dates differently. So the type's JSON before and
//! after the edit is compared, and only the differences are applied to the stored text.
//!
//! List elements have no identity, so they are matched by their content. Where a wrong match would move or lose a field that the
//! type lacks, the write is refused. `clients/go/json.go` has the same rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use meshstore_api::{Error, Result, model::stored_json::Json};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

type Members<'j> = BTreeMap<String, &'j RawValue>;

/// Values that unrelated elements often share, so that they identify none.
const BLANKS: [&str; 5] = ["null", "false", "\"\"", "[]", "{}"];

/// What becomes of a field that is not stored, and that still has the default of its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defaults {
    /// It stays absent.
    Omit,
    /// It is stored.
    Write,
}

/// The text to store when `after`, the JSON of a typed value, replaces `stored`. `round_trip` reads a text as the type and writes
/// it again; `None` if it does not fit. A stored value that does not fit was not read through the type, and is replaced whole.
///
/// Errors: `Refused` if an element of a list has fields that the type lacks, and it is unclear what has become of it, or if
/// the type does not read all elements of a list that has changed.
pub fn write_back(
    stored: &str,
    after: &str,
    defaults: Defaults,
    round_trip: impl Fn(&str) -> Option<String>,
) -> Result<String> {
    let Some(before) = round_trip(stored) else { return Ok(after.into()) };
    let mut merger = Merger::new(defaults);
    let merged = merger.merge(stored, &before, after);
    merger.check_nothing_lost()?;
    if merged == after {
        return Ok(merged);
    }
    let expected = sorted_bytes(round_trip(after).unwrap_or_else(|| after.into()));
    let reads_correctly = |text: &str| round_trip(text).is_some_and(|read| sorted_bytes(read) == expected);
    if reads_correctly(&merged) {
        return Ok(merged);
    }
    let without_aliases = |merger: &mut Merger| {
        // Some of the extra members are aliases of the type's fields. They give way to the fields, and all others are kept.
        merger.merge(stored, &before, after);
        merger.dropped = merger.extras.clone();
        for name in merger.extras.clone() {
            merger.dropped.remove(&name);
            if !reads_correctly(&merger.merge(stored, &before, after)) {
                merger.dropped.insert(name);
            }
        }
        merger.merge(stored, &before, after)
    };
    let merged = without_aliases(&mut Merger::new(Defaults::Write));
    // A type that writes something else each time, such as the current time, cannot be checked.
    if reads_correctly(&merged) || !reads_correctly(after) {
        return Ok(merged);
    }
    // The type reorders a list when it reads it, as a set does, so its elements are not at their stored positions.
    let mut merger = Merger { replaces_lists: true, ..Merger::new(Defaults::Write) };
    let merged = without_aliases(&mut merger);
    merger.check_nothing_lost()?;
    Ok(merged)
}

/// The `round_trip` of [`write_back`] for a Rust type.
pub(crate) fn round_trip<T: Serialize + DeserializeOwned>(text: &str) -> Option<String> {
    serde_json::to_string(&Json::of(text).parse::<T>().ok()?).ok()
}

/// A form for comparisons that ignores order, since hash maps and sets are written in any.
fn sorted_bytes(text: String) -> Vec<u8> {
    let mut bytes = text.into_bytes();
    bytes.sort_unstable();
    bytes
}

struct Merger {
    defaults: Defaults,
    /// Whether a changed list is written whole, without matching its elements.
    replaces_lists: bool,
    /// The names of the stored members that the type does not write, as far as they were seen.
    extras: BTreeSet<String>,
    /// The first extra that is not null.
    extra_with_value: Option<String>,
    /// The extras that are left out.
    dropped: BTreeSet<String>,
    /// An extra of a list element that cannot be matched with certainty.
    orphan: Option<String>,
    /// Whether a changed list has elements that the type does not read, as a set of partial elements does.
    loses_elements: bool,
}

impl Merger {
    fn new(defaults: Defaults) -> Self {
        Self {
            defaults,
            replaces_lists: false,
            extras: BTreeSet::new(),
            extra_with_value: None,
            dropped: BTreeSet::new(),
            orphan: None,
            loses_elements: false,
        }
    }

    fn check_nothing_lost(&self) -> Result<()> {
        if self.loses_elements {
            return Err(Error::Refused(
                "a changed list has more elements than the type reads; use a type that holds all of them, or write the value \
                 without a type"
                    .into(),
            ));
        }
        let Some(name) = &self.orphan else { return Ok(()) };
        Err(Error::Refused(format!(
            "an element of a list has the field {name:?}, which the type lacks, and it is unclear whether the element was edited, \
             moved or replaced; add the field to the type, use an update operator on a document, or write the value without a type"
        )))
    }

    /// Applies the differences between `before` and `after` to `stored`.
    fn merge(&mut self, stored: &str, before: &str, after: &str) -> String {
        if stored == before {
            return after.into();
        }
        if before == after && self.defaults == Defaults::Omit {
            return stored.into();
        }
        let merged = self.merge_objects(stored, before, after).or_else(|| self.merge_lists(stored, before, after));
        merged.unwrap_or_else(|| if before == after { stored.into() } else { after.into() })
    }

    fn merge_objects(&mut self, stored: &str, before: &str, after: &str) -> Option<String> {
        let stored: Members<'_> = serde_json::from_str(stored).ok()?;
        let before: Members<'_> = serde_json::from_str(before).ok()?;
        let after: Members<'_> = serde_json::from_str(after).ok()?;
        let added = in_written_order(&after).filter(|name| !stored.contains_key(*name));
        let member = |name: &String| {
            let [stored, before, after] =
                [&stored, &before, &after].map(|members| members.get(name).map(|json| json.get()));
            let value = match (stored, before, after) {
                (Some(stored), Some(before), Some(after)) => self.merge(stored, before, after),
                (Some(stored), None, None) => {
                    self.extras.insert(name.clone());
                    if stored != "null" {
                        self.extra_with_value.get_or_insert_with(|| name.clone());
                    }
                    (!self.dropped.contains(name)).then_some(stored)?.into()
                }
                _ if before == after && self.defaults == Defaults::Omit => return None,
                _ => after?.into(),
            };
            Some(format!("{}:{value}", Value::from(name.as_str())))
        };
        let members: Vec<String> = in_written_order(&stored).chain(added).filter_map(member).collect();
        Some(format!("{{{}}}", members.join(",")))
    }

    /// Merges JSON arrays. Each new element is merged with the old one that it comes from.
    fn merge_lists(&mut self, stored: &str, before: &str, after: &str) -> Option<String> {
        let stored = elements(stored)?;
        let before = elements(before)?;
        let after = elements(after)?;
        if stored.len() != before.len() {
            self.loses_elements |= before != after && stored.iter().collect::<BTreeSet<_>>().len() > before.len();
            return None;
        }
        let old: Vec<String> = before.iter().copied().map(canonical).collect();
        let new: Vec<String> = after.iter().copied().map(canonical).collect();
        let extra_at = |position: &usize| {
            let mut search = Self::new(Defaults::Write);
            search.merge(stored.get(*position)?, before.get(*position)?, before.get(*position)?);
            search.extra_with_value
        };
        if self.replaces_lists {
            if before != after {
                self.orphan = self.orphan.take().or_else(|| (0..stored.len()).find_map(|position| extra_at(&position)));
            }
            return None;
        }
        let groups = group_equal(&old, &new);
        let mut origins = match_equal(&groups);
        let is_in_order = origins.values().is_sorted();
        for group in groups.iter().filter(|group| group.is_ambiguous(&stored, is_in_order)) {
            self.orphan = self.orphan.take().or_else(|| group.old.iter().find_map(extra_at));
        }
        if origins.len() < new.len() {
            let edits = Edits::new(&old, &new, &origins);
            origins.extend(edits.certain());
            if origins.len() < new.len() {
                let matched: BTreeSet<usize> = origins.values().copied().collect();
                let extra = edits.gone.iter().filter(|position| !matched.contains(*position)).find_map(extra_at);
                self.orphan = self.orphan.take().or(extra);
                // Unless the write is refused, these elements have no extras, and a match only keeps the text of equal values.
                for position in 0..new.len() {
                    if let Some(origin) = edits.likely_origin(position, &matched) {
                        origins.entry(position).or_insert(origin);
                    }
                }
            }
        }
        let mut merged = Vec::new();
        for (position, element) in after.into_iter().enumerate() {
            merged.push(match origins.get(&position).copied() {
                Some(origin) => self.merge(stored.get(origin)?, before.get(origin)?, element),
                None => element.into(),
            });
        }
        Some(format!("[{}]", merged.join(",")))
    }
}

fn elements(list: &str) -> Option<Vec<&str>> {
    Some(serde_json::from_str::<Vec<&RawValue>>(list).ok()?.into_iter().map(RawValue::get).collect())
}

/// The text with the members of all objects sorted, since hash maps are written in any order.
fn canonical(text: &str) -> String {
    if let Ok(members) = serde_json::from_str::<Members<'_>>(text) {
        let members: Vec<String> = members
            .iter()
            .map(|(name, value)| format!("{}:{}", Value::from(name.as_str()), canonical(value.get())))
            .collect();
        return format!("{{{}}}", members.join(","));
    }
    match elements(text) {
        Some(elements) => format!("[{}]", elements.into_iter().map(canonical).collect::<Vec<_>>().join(",")),
        None => text.into(),
    }
}

/// The positions of elements that are equal as far as the type can see, in ascending order.
#[derive(Default)]
struct Group {
    old: Vec<usize>,
    new: Vec<usize>,
}

impl Group {
    fn is_in_place(&self, position: usize) -> bool {
        self.old.binary_search(&position).is_ok() && self.new.binary_search(&position).is_ok()
    }

    /// Whether it is unclear which element is which. `is_in_order` says that the list's unchanged elements kept their order.
    fn is_ambiguous(&self, stored: &[&str], is_in_order: bool) -> bool {
        if self.new.is_empty() || self.old.iter().all(|position| self.is_in_place(*position)) {
            return false;
        }
        let texts: BTreeSet<_> = self.old.iter().map(|position| stored.get(*position)).collect();
        let is_interchangeable = texts.len() == 1 && self.new.len() <= self.old.len();
        let is_shifted = is_in_order && self.new.len() == self.old.len();
        !is_interchangeable && !is_shifted
    }
}

fn group_equal(old: &[String], new: &[String]) -> Vec<Group> {
    let mut groups: BTreeMap<&String, Group> = BTreeMap::new();
    for (position, element) in old.iter().enumerate() {
        groups.entry(element).or_default().old.push(position);
    }
    for (position, element) in new.iter().enumerate() {
        groups.entry(element).or_default().new.push(position);
    }
    groups.into_values().collect()
}

/// The old position of each unchanged element, by its new position.
fn match_equal(groups: &[Group]) -> BTreeMap<usize, usize> {
    let mut origins = BTreeMap::new();
    for group in groups {
        let stays = |position: &usize| group.old.len() != group.new.len() && group.is_in_place(*position);
        let (staying, old): (Vec<usize>, Vec<usize>) = group.old.iter().copied().partition(stays);
        origins.extend(staying.into_iter().map(|position| (position, position)));
        origins.extend(group.new.iter().copied().filter(|position| !stays(position)).zip(old));
    }
    origins
}

/// The fields of an element, for finding the elements that differ from it in one field.
struct Fields<'j> {
    values: BTreeMap<String, &'j str>,
    /// The hash of all fields. It is a sum, so that one field can be taken out.
    hash: u64,
}

impl<'j> Fields<'j> {
    fn of(element: &'j str) -> Self {
        let values = fields(element);
        let hash = values.iter().map(|(name, value)| hash_field(name, value)).fold(0, u64::wrapping_add);
        Self { values, hash }
    }

    fn hash_without(&self, name: &str) -> u64 {
        self.hash.wrapping_sub(self.values.get(name).map_or(0, |value| hash_field(name, value)))
    }

    fn shares_most_with(&self, other: &Self) -> bool {
        let shared = self.values.iter().filter(|(name, value)| other.values.get(*name) == Some(*value)).count();
        2 * shared > self.values.len()
    }

    /// Elements that differ in one field have one of these in common.
    fn keys(&self) -> Vec<u64> {
        self.values.keys().map(|name| self.hash_without(name)).chain([self.hash]).collect()
    }
}

/// The members of an object or the items of a list. A wrapper with only one, such as an enum variant, has those of its content.
fn fields(element: &str) -> BTreeMap<String, &str> {
    let values: BTreeMap<String, &str> = match serde_json::from_str::<Members<'_>>(element) {
        Ok(members) => members.into_iter().map(|(name, value)| (name, value.get())).collect(),
        Err(_) => {
            let items = elements(element).unwrap_or_default();
            items.into_iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect()
        }
    };
    match values.first_key_value() {
        Some((wrapper, &content)) if values.len() == 1 && content.starts_with(['{', '[']) => {
            fields(content).into_iter().map(|(name, value)| (format!("{wrapper}.{name}"), value)).collect()
        }
        _ => values,
    }
}

fn hash_field(name: &str, value: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (name, value).hash(&mut hasher);
    hasher.finish()
}

/// Positions of elements, by each of their [keys](Fields::keys).
struct Index(BTreeMap<u64, Vec<usize>>);

impl Index {
    fn of(elements: &[Fields<'_>], includes: impl Fn(usize) -> bool) -> Self {
        let mut index: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for (position, element) in elements.iter().enumerate().filter(|(position, _)| includes(*position)) {
            for key in element.keys() {
                index.entry(key).or_default().push(position);
            }
        }
        Self(index)
    }

    fn has_only(&self, position: usize, keys: &[u64]) -> bool {
        keys.iter().filter_map(|key| self.0.get(key)).flatten().all(|other| *other == position)
    }
}

/// Finds the origins of the new elements that equal no old one.
struct Edits<'j> {
    old: Vec<Fields<'j>>,
    new: Vec<Fields<'j>>,
    /// The old positions that no unchanged element comes from.
    gone: BTreeSet<usize>,
    /// The new positions without an origin.
    appeared: BTreeSet<usize>,
    gone_index: Index,
}

impl<'j> Edits<'j> {
    fn new(old: &'j [String], new: &'j [String], origins: &BTreeMap<usize, usize>) -> Self {
        let old: Vec<Fields<'j>> = old.iter().map(String::as_str).map(Fields::of).collect();
        let new: Vec<Fields<'j>> = new.iter().map(String::as_str).map(Fields::of).collect();
        let kept: BTreeSet<usize> = origins.values().copied().collect();
        let gone: BTreeSet<usize> = (0..old.len()).filter(|position| !kept.contains(position)).collect();
        let appeared = (0..new.len()).filter(|position| !origins.contains_key(position)).collect();
        let gone_index = Index::of(&old, |position| gone.contains(&position));
        Self { old, new, gone, appeared, gone_index }
    }

    /// The origins of the elements that were edited in place: one field differs, the others are those of no other old element, and
    /// neither version is as close to another changed element.
    fn certain(&self) -> Vec<(usize, usize)> {
        let old_index = Index::of(&self.old, |_| true);
        let appeared_index = Index::of(&self.new, |position| self.appeared.contains(&position));
        let is_edit = |position: &usize| {
            let (Some(old), Some(new)) = (self.old.get(*position), self.new.get(*position)) else { return false };
            let names = old.values.keys().chain(new.values.keys());
            let changed: BTreeSet<&String> =
                names.filter(|name| old.values.get(*name) != new.values.get(*name)).collect();
            let Some(&field) = changed.first() else { return false };
            changed.len() == 1
                && old.values.iter().any(|(name, value)| name != field && !BLANKS.contains(value))
                && old_index.has_only(*position, &[old.hash_without(field)])
                && self.gone_index.has_only(*position, &new.keys())
                && appeared_index.has_only(*position, &old.keys())
        };
        self.gone.intersection(&self.appeared).copied().filter(is_edit).map(|position| (position, position)).collect()
    }

    /// An old element, not among `matched`, that differs from the new one in one field, or else was in its place and has most of its fields.
    fn likely_origin(&self, position: usize, matched: &BTreeSet<usize>) -> Option<usize> {
        let new = self.new.get(position)?;
        let keys = new.keys();
        let similar = keys.iter().filter_map(|key| self.gone_index.0.get(key)).filter_map(|positions| {
            if positions.binary_search(&position).is_ok() { Some(position) } else { positions.first().copied() }
        });
        let mut candidates: Vec<usize> = similar.collect();
        candidates.sort_by_key(|candidate| *candidate != position);
        if self.gone.contains(&position) && self.old.get(position)?.shares_most_with(new) {
            candidates.push(position);
        }
        candidates.into_iter().find(|candidate| !matched.contains(candidate))
    }
}

fn in_written_order<'m>(members: &'m Members<'_>) -> impl Iterator<Item = &'m String> {
    let mut members: Vec<_> = members.iter().collect();
    // The values are slices of the same string, so their addresses give their original order.
    members.sort_by_key(|(_, value)| value.get().as_ptr());
    members.into_iter().map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    fn merge(stored: &str, before: &str, after: &str) -> String {
        Merger::new(Defaults::Omit).merge(stored, before, after)
    }

    #[derive(Serialize, Deserialize)]
    struct Line {
        #[serde(alias = "amount", skip_serializing_if = "Option::is_none")]
        count: Option<u32>,
        #[serde(default)]
        paid: bool,
    }

    fn replace(stored: &str, after: &str) -> String {
        write_back(stored, after, Defaults::Write, round_trip::<Vec<Line>>).unwrap()
    }

    #[test]
    fn a_replacement_stores_defaults_and_keeps_unknown_fields() {
        let after = r#"[{"count":1,"paid":false}]"#;
        assert_eq!(replace(r#"[{"note":1.10,"count":1}]"#, after), r#"[{"note":1.10,"count":1,"paid":false}]"#);
        assert_eq!(replace(r#"{"of":"another type"}"#, after), after);
    }

    #[test]
    fn an_element_keeps_its_fields_only_if_it_is_recognised() {
        let stored = r#"[{"count":1,"paid":true,"note":"x"}]"#;
        let with_new = r#"[{"count":2,"paid":true},{"count":7,"paid":false}]"#;
        assert_eq!(replace(stored, with_new), r#"[{"count":2,"paid":true,"note":"x"},{"count":7,"paid":false}]"#);
        assert_eq!(replace(stored, "[]"), "[]");
        for unclear in [r#"[{"count":7,"paid":false}]"#, r#"[{"count":2,"paid":true},{"count":3,"paid":true}]"#] {
            let result = write_back(stored, unclear, Defaults::Write, round_trip::<Vec<Line>>);
            assert!(matches!(&result, Err(Error::Refused(reason)) if reason.contains("note")), "{result:?}");
            let written = replace(r#"[{"paid":true,"count":1}]"#, unclear);
            assert_eq!(canonical(&written), unclear);
        }
    }

    #[test]
    fn a_changed_list_loses_no_element_that_the_type_skips() {
        #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
        struct Tag {
            n: u32,
        }
        let write = |stored, after| write_back(stored, after, Defaults::Write, round_trip::<BTreeSet<Tag>>);
        let added = r#"[{"n":1},{"n":2}]"#;
        assert_eq!(write(r#"[{"n":1},{"n":1}]"#, added).unwrap(), added);
        let distinct = r#"[{"n":1,"by":"ann"},{"n":1,"by":"bo"}]"#;
        assert!(matches!(write(distinct, added), Err(Error::Refused(_))));
        assert_eq!(write(distinct, r#"[{"n":1}]"#).unwrap(), distinct);
    }

    #[test]
    fn an_alias_gives_way_to_its_field() {
        let stored = r#"[{"amount":1,"note":"x","paid":true}]"#;
        assert_eq!(replace(stored, r#"[{"count":2,"paid":true}]"#), r#"[{"note":"x","paid":true,"count":2}]"#);
        assert_eq!(replace(stored, r#"[{"paid":true}]"#), r#"[{"note":"x","paid":true}]"#);
    }

    #[test]
    fn only_the_differences_are_applied() {
        let stored = r#"{"z":1.10,"n":1,"other":true,"in":{"x":1,"y":2},"gone":1}"#;
        let before = r#"{"n":1,"z":1.1,"in":{"x":1},"gone":1,"default":null}"#;
        let after = r#"{"n":2,"z":1.1,"in":{"x":3},"default":null,"new":[]}"#;
        assert_eq!(merge(stored, before, after), r#"{"z":1.10,"n":2,"other":true,"in":{"x":3,"y":2},"new":[]}"#);
    }

    #[test]
    fn elements_keep_their_other_fields() {
        let merged = |after| merge(r#"[{"n":1,"x":"a"},{"n":2,"x":"b"}]"#, r#"[{"n":1},{"n":2}]"#, after);
        assert_eq!(merged(r#"[{"n":2},{"n":1}]"#), r#"[{"n":2,"x":"b"},{"n":1,"x":"a"}]"#);
        assert_eq!(merged(r#"[{"n":2}]"#), r#"[{"n":2,"x":"b"}]"#);
    }

    /// Expands `a1x b2` to a list of two elements with a name, a number and, for the first, a field that the type lacks.
    fn list(short: &str) -> String {
        let element = |word: &str| match &word[2..] {
            "" => format!(r#"{{"name":"{}","n":{}}}"#, &word[..1], &word[1..2]),
            extra => format!(r#"{{"name":"{}","n":{},"extra":"{extra}"}}"#, &word[..1], &word[1..2]),
        };
        format!("[{}]", short.split(' ').map(element).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn no_element_gets_the_fields_of_another() {
        #[derive(Serialize, Deserialize)]
        struct Item {
            name: String,
            n: u32,
        }
        for (stored, after, expected) in [
            ("a1x b2y c3z", "c3 a1", Some("c3z a1x")),
            ("a1x b2y", "c3 b2 a1", Some("c3 b2y a1x")),
            ("a1x b1y", "a2 b1", Some("a2x b1y")),
            ("a1x b1y", "a2 b2 c3", Some("a2x b2y c3")),
            ("a1x a1y b2z", "c3 a1 a1 b2", Some("c3 a1x a1y b2z")),
            ("a1x a1x", "a1", Some("a1x")),
            ("a1x", "a1 a1", Some("a1x a1")),
            ("a1 b2y", "b2 c1", Some("b2y c1")),
            ("a1x b1y", "c1 b1", None),
            ("a1x b2y", "b2 c1", None),
            ("a1x b2y", "b1", None),
            ("a1x b2y", "b1 a2", None),
            ("a1x", "b1 a2", None),
            ("a1x a1y", "a1", None),
            ("a1 a1y", "a1", None),
            ("a1x a1y b2z", "b2 a1 a1", None),
        ] {
            let result = write_back(&list(stored), &list(after), Defaults::Write, round_trip::<Vec<Item>>);
            assert_eq!(result.ok(), expected.map(list), "{stored} to {after}");
        }
    }

    #[test]
    fn a_set_is_not_matched_by_position() {
        type Sets = BTreeMap<String, BTreeSet<u32>>;
        let written = write_back(r#"{"s":[3,1,2]}"#, r#"{"s":[1,2]}"#, Defaults::Write, round_trip::<Sets>);
        assert_eq!(written.unwrap(), r#"{"s":[1,2]}"#);

        #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        struct Item {
            name: String,
            n: u32,
        }
        let written = write_back(&list("b2y a1x"), &list("a1"), Defaults::Write, round_trip::<BTreeSet<Item>>);
        assert!(matches!(written, Err(Error::Refused(_))), "{written:?}");
    }

    #[test]
    fn an_element_is_recognised_in_a_wrapper_and_with_its_members_in_any_order() {
        let stored = r#"[{"V":{"id":1,"n":1,"x":1}},{"V":{"id":2,"n":1,"x":2}}]"#;
        let before = r#"[{"V":{"id":1,"n":1}},{"V":{"id":2,"n":1}}]"#;
        assert_eq!(merge(stored, before, r#"[{"V":{"n":1,"id":2}}]"#), r#"[{"V":{"id":2,"n":1,"x":2}}]"#);
        assert_eq!(merge(stored, before, r#"[{"V":{"id":1,"n":5}}]"#), r#"[{"V":{"id":1,"n":5,"x":1}}]"#);
    }

    #[test]
    fn an_element_without_other_fields_keeps_its_digits_if_it_is_moved_and_edited() {
        let stored = r#"[{"id":1,"n":1,"z":2.0},{"id":2,"n":2,"z":1.10}]"#;
        let before = r#"[{"id":1,"n":1,"z":2.0},{"id":2,"n":2,"z":1.1}]"#;
        assert_eq!(merge(stored, before, r#"[{"id":2,"n":3,"z":1.1}]"#), r#"[{"id":2,"n":3,"z":1.10}]"#);
    }
}
