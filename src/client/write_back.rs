//! A three-way merge of JSON, so that a value that is written back through a type changes only in the edited fields.
//!
//! A type may lack fields of the stored value, and may write its numbers and dates differently. So the type's JSON before and
//! after the edit is compared, and only the differences are applied to the stored text.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meshstore_api::{Error, Result, model::stored_json::Json};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

type Members<'j> = BTreeMap<String, &'j RawValue>;

/// How many pairs of list elements are compared in search of an edited one that has moved.
const MAX_COMPARISONS: usize = 10_000;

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
/// Errors: `Refused` if an element of a list has fields that the type lacks, and may have been either edited or replaced.
pub fn write_back(
    stored: &str,
    after: &str,
    defaults: Defaults,
    round_trip: impl Fn(&str) -> Option<String>,
) -> Result<String> {
    let Some(before) = round_trip(stored) else { return Ok(after.into()) };
    let mut merger = Merger::new(defaults);
    let merged = merger.merge(stored, &before, after);
    if let Some(name) = &merger.orphan {
        return Err(Error::Refused(format!(
            "an element of a list has the field {name:?}, which the type lacks, and it is unclear whether the element was edited \
             or replaced; add the field to the type, or write the value without a type"
        )));
    }
    if merged == after {
        return Ok(merged);
    }
    let expected = sorted_bytes(round_trip(after).unwrap_or_else(|| after.into()));
    let reads_correctly = |text: &str| round_trip(text).is_some_and(|read| sorted_bytes(read) == expected);
    if reads_correctly(&merged) {
        return Ok(merged);
    }
    // Some of the extra members are aliases of the type's fields. They give way to the fields, and all others are kept.
    merger.defaults = Defaults::Write;
    merger.merge(stored, &before, after);
    merger.dropped = merger.extras.clone();
    for name in merger.extras.clone() {
        merger.dropped.remove(&name);
        if !reads_correctly(&merger.merge(stored, &before, after)) {
            merger.dropped.insert(name);
        }
    }
    Ok(merger.merge(stored, &before, after))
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
    /// The names of the stored members that the type does not write, as far as they were seen.
    extras: BTreeSet<String>,
    /// The first extra that is not null.
    extra_with_value: Option<String>,
    /// The extras that are left out.
    dropped: BTreeSet<String>,
    /// An extra of a list element that may have been edited, but that no new element resembles.
    orphan: Option<String>,
}

impl Merger {
    fn new(defaults: Defaults) -> Self {
        Self { defaults, extras: BTreeSet::new(), extra_with_value: None, dropped: BTreeSet::new(), orphan: None }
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

    /// Merges JSON arrays. Each new element is merged with the old one that it [comes from](origins).
    fn merge_lists(&mut self, stored: &str, before: &str, after: &str) -> Option<String> {
        let stored = elements(stored)?;
        let before = elements(before)?;
        let after = elements(after)?;
        if stored.len() != before.len() {
            return None;
        }
        let (origins, gone) = origins(&before, &after);
        if origins.contains(&None) {
            for position in gone {
                let mut search = Self::new(Defaults::Write);
                search.merge(stored.get(position)?, before.get(position)?, before.get(position)?);
                self.orphan = self.orphan.take().or(search.extra_with_value);
            }
        }
        let mut merged = Vec::new();
        for (element, origin) in after.into_iter().zip(origins) {
            merged.push(match origin {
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

/// The old position of each new element, and the old positions that are left over. An element comes from an equal one, even if it
/// has moved; or else from one that it resembles, if that is at its position or is the only candidate.
fn origins(before: &[&str], after: &[&str]) -> (Vec<Option<usize>>, BTreeSet<usize>) {
    let is_in_place = |position: usize| before.len() == after.len() && before.get(position) == after.get(position);
    let mut positions: BTreeMap<&str, VecDeque<usize>> = BTreeMap::new();
    for (position, element) in before.iter().enumerate().filter(|(position, _)| !is_in_place(*position)) {
        positions.entry(*element).or_default().push_back(position);
    }
    let mut origins = Vec::new();
    for (position, element) in after.iter().enumerate() {
        origins.push(match is_in_place(position) {
            true => Some(position),
            false => positions.get_mut(*element).and_then(VecDeque::pop_front),
        });
    }
    let mut gone: BTreeSet<usize> = positions.into_values().flatten().collect();
    let new: Vec<usize> = (0..after.len()).filter(|position| origins.get(*position) == Some(&None)).collect();
    let is_edit = |old: usize, new: usize| {
        let is_in_place = old == new && before.len() == after.len();
        before.get(old).zip(after.get(new)).is_some_and(|(old, new)| resembles(old, new, is_in_place))
    };
    let may_search = gone.len() * new.len() <= MAX_COMPARISONS;
    for (position, origin) in origins.iter_mut().enumerate().filter(|(_, origin)| origin.is_none()) {
        if before.len() == after.len() && gone.contains(&position) && is_edit(position, position) {
            *origin = Some(position);
        } else if may_search {
            let candidates: Vec<usize> = gone.iter().copied().filter(|old| is_edit(*old, position)).collect();
            if let [old] = candidates.as_slice()
                && new.iter().filter(|new| is_edit(*old, **new)).count() == 1
            {
                *origin = Some(*old);
            }
        }
        if let Some(old) = origin {
            gone.remove(old);
        }
    }
    (origins, gone)
}

/// Whether an element looks like an edit of another: an object that differs in one member, or in fewer than half of them. Unless
/// it is in the other's place, it must have a member in common with it.
fn resembles(old: &str, new: &str, is_in_place: bool) -> bool {
    let (Ok(old), Ok(new)) = (serde_json::from_str::<Members<'_>>(old), serde_json::from_str::<Members<'_>>(new))
    else {
        return is_in_place;
    };
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let differs = |name: &String| old.get(name).map(|json| json.get()) != new.get(name).map(|json| json.get());
    let changed = names.iter().filter(|name| differs(name)).count();
    changed <= 1 && (is_in_place || changed < names.len()) || 2 * changed < names.len()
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
        let with_new = r#"[{"count":7,"paid":false},{"count":2,"paid":true}]"#;
        assert_eq!(replace(stored, with_new), r#"[{"count":7,"paid":false},{"count":2,"paid":true,"note":"x"}]"#);
        assert_eq!(replace(stored, "[]"), "[]");
        for unclear in [r#"[{"count":7,"paid":false}]"#, r#"[{"count":2,"paid":true},{"count":3,"paid":true}]"#] {
            let result = write_back(stored, unclear, Defaults::Write, round_trip::<Vec<Line>>);
            assert!(matches!(&result, Err(Error::Refused(reason)) if reason.contains("note")), "{result:?}");
            assert_eq!(replace(r#"[{"paid":true,"count":1}]"#, unclear), unclear);
        }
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
        assert_eq!(merged(r#"[{"n":2},{"n":2}]"#), r#"[{"n":2,"x":"a"},{"n":2,"x":"b"}]"#);
        assert_eq!(merged(r#"[{"n":2},{"n":3}]"#), r#"[{"n":2,"x":"b"},{"n":3}]"#);
        assert_eq!(merged(r#"[{"n":2}]"#), r#"[{"n":2,"x":"b"}]"#);
    }
}
