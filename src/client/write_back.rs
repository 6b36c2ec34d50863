//! A three-way merge of JSON, so that a value that is written back through a type changes only in the edited fields.
//!
//! A type may lack fields of the stored value, and may write its numbers and dates differently. So the type's JSON before and
//! after the edit is compared, and only the differences are applied to the stored text.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meshstore_api::model::stored_json::Json;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

type Members<'j> = BTreeMap<String, &'j RawValue>;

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
pub fn write_back(
    stored: &str,
    after: &str,
    defaults: Defaults,
    round_trip: impl Fn(&str) -> Option<String>,
) -> String {
    let Some(before) = round_trip(stored) else { return after.into() };
    let mut merger = Merger { defaults, extras: BTreeSet::new(), dropped: BTreeSet::new() };
    let merged = merger.merge(stored, &before, after);
    if merged == after {
        return merged;
    }
    let expected = sorted_bytes(round_trip(after).unwrap_or_else(|| after.into()));
    let reads_correctly = |text: &str| round_trip(text).is_some_and(|read| sorted_bytes(read) == expected);
    if reads_correctly(&merged) {
        return merged;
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
    merger.merge(stored, &before, after)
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
    /// The extras that are left out.
    dropped: BTreeSet<String>,
}

impl Merger {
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

    /// Merges JSON arrays. An unchanged element keeps its stored text, even if it has moved. A changed element is merged
    /// with the old element at the same position, provided that the array has kept its length and the old element has not
    /// moved elsewhere.
    fn merge_lists(&mut self, stored: &str, before: &str, after: &str) -> Option<String> {
        let stored: Vec<&RawValue> = serde_json::from_str(stored).ok()?;
        let before: Vec<&RawValue> = serde_json::from_str(before).ok()?;
        let after: Vec<&RawValue> = serde_json::from_str(after).ok()?;
        if stored.len() != before.len() {
            return None;
        }
        let is_in_place = |position: usize| {
            before.len() == after.len()
                && before.get(position).map(|old| old.get()) == after.get(position).map(|new| new.get())
        };
        let mut positions: BTreeMap<&str, VecDeque<usize>> = BTreeMap::new();
        for (position, element) in before.iter().enumerate().filter(|(position, _)| !is_in_place(*position)) {
            positions.entry(element.get()).or_default().push_back(position);
        }
        let mut origins = Vec::new();
        for (position, element) in after.iter().enumerate() {
            origins.push(match is_in_place(position) {
                true => Some(position),
                false => positions.get_mut(element.get()).and_then(VecDeque::pop_front),
            });
        }
        let unmatched: BTreeSet<usize> = positions.into_values().flatten().collect();
        let mut elements = Vec::new();
        for (position, (element, origin)) in after.iter().zip(origins).enumerate() {
            let was_edited = before.len() == after.len() && unmatched.contains(&position);
            elements.push(match origin.or(was_edited.then_some(position)) {
                Some(origin) => self.merge(stored.get(origin)?.get(), before.get(origin)?.get(), element.get()),
                None => element.get().into(),
            });
        }
        Some(format!("[{}]", elements.join(",")))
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
        Merger { defaults: Defaults::Omit, extras: BTreeSet::new(), dropped: BTreeSet::new() }
            .merge(stored, before, after)
    }

    #[derive(Serialize, Deserialize)]
    struct Line {
        #[serde(alias = "amount", skip_serializing_if = "Option::is_none")]
        count: Option<u32>,
        #[serde(default)]
        paid: bool,
    }

    fn replace(stored: &str, after: &str) -> String {
        write_back(stored, after, Defaults::Write, round_trip::<Vec<Line>>)
    }

    #[test]
    fn a_replacement_stores_defaults_and_keeps_unknown_fields() {
        let after = r#"[{"count":1,"paid":false}]"#;
        assert_eq!(replace(r#"[{"note":1.10,"count":1}]"#, after), r#"[{"note":1.10,"count":1,"paid":false}]"#);
        assert_eq!(replace(r#"{"of":"another type"}"#, after), after);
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
