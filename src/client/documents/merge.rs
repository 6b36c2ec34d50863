//! A three-way merge of JSON, so that editing a document through a Rust type changes only the edited fields.
//!
//! A Rust type may lack fields of a document, and may write its numbers and dates differently. So the type's JSON before and
//! after the edit is compared, and only the differences are applied to the stored text.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::{Value, value::RawValue};

type Members<'j> = BTreeMap<String, &'j RawValue>;

/// Applies the differences between `before` and `after` to `stored`.
pub(super) fn merge(stored: &str, before: &str, after: &str) -> String {
    if before == after {
        return stored.into();
    }
    merge_objects(stored, before, after).or_else(|| merge_lists(stored, before, after)).unwrap_or_else(|| after.into())
}

fn merge_objects(stored: &str, before: &str, after: &str) -> Option<String> {
    let stored: Members<'_> = serde_json::from_str(stored).ok()?;
    let before: Members<'_> = serde_json::from_str(before).ok()?;
    let after: Members<'_> = serde_json::from_str(after).ok()?;
    let added = in_written_order(&after).filter(|name| !stored.contains_key(*name));
    let member = |name: &String| {
        let [stored, before, after] =
            [&stored, &before, &after].map(|members| members.get(name).map(|json| json.get()));
        let value = match (stored, before, after) {
            (Some(stored), Some(before), Some(after)) => merge(stored, before, after),
            _ if before == after => stored?.into(),
            _ => after?.into(),
        };
        Some(format!("{}:{value}", Value::from(name.as_str())))
    };
    let members: Vec<String> = in_written_order(&stored).chain(added).filter_map(member).collect();
    Some(format!("{{{}}}", members.join(",")))
}

fn in_written_order<'m>(members: &'m Members<'_>) -> impl Iterator<Item = &'m String> {
    let mut members: Vec<_> = members.iter().collect();
    // The values are slices of the same string, so their addresses give their original order.
    members.sort_by_key(|(_, value)| value.get().as_ptr());
    members.into_iter().map(|(name, _)| name)
}

/// Merges JSON arrays. An unchanged element keeps its stored text, even if it has moved. A changed element is merged
/// with the old element at the same position, provided that the array has kept its length and the old element has not
/// moved elsewhere.
fn merge_lists(stored: &str, before: &str, after: &str) -> Option<String> {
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
            Some(origin) => merge(stored.get(origin)?.get(), before.get(origin)?.get(), element.get()),
            None => element.get().into(),
        });
    }
    Some(format!("[{}]", elements.join(",")))
}

#[cfg(test)]
mod tests {
    use super::merge;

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
