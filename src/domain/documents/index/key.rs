//! Encodes the values under a path as index keys, for lookups, sorting and duplicate detection.

use meshstore_api::model::key;

use crate::{
    documents::json::{
        datetime,
        path::{Document, Path, elements, to_json},
        tree::Tree,
    },
    query::{
        order,
        value::{self, Segment, Value},
    },
};

/// The index key components for a path: each value, each element of a list, and null for a missing value. They are sorted,
/// distinct, and truncated to `max_bytes`. Also returns whether one was truncated.
pub(in crate::documents) fn components(
    document: &Document<'_>,
    path: &Path,
    max_bytes: Option<usize>,
) -> (Vec<Vec<u8>>, bool) {
    let mut keys = Vec::new();
    let mut truncated = false;
    let mut add = |value: &Value<'_>| {
        let (component, shortened) = order::component(Some(value), false, max_bytes);
        keys.push(component);
        truncated |= shortened;
    };
    for value in path.sort_values(document) {
        let value = value.unwrap_or(Value::Null);
        add(&value);
        elements(&value).iter().for_each(&mut add);
    }
    keys.sort_unstable();
    keys.dedup();
    (keys, truncated)
}

/// The key components of a unique index for a path: each value, the elements of a list, or [`NULL`]. They are never
/// truncated, so only equal values have equal bytes.
pub(in crate::documents) fn unique(document: &Document<'_>, path: &Path) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    for value in path.sort_values(document) {
        let value = value.unwrap_or(Value::Null);
        match (&value, elements(&value)) {
            (Value::List(_), elements) if !elements.is_empty() => keys.extend(elements.iter().map(canonical)),
            _ => keys.push(canonical(&value)),
        }
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The entry of a missing value or null in a unique index.
pub(in crate::documents) const NULL: &[u8] = &[order::NULL];

/// Bytes that are equal if and only if the values are.
pub(in crate::documents) fn identity(value: &Value<'_>) -> Vec<u8> {
    encode(value, false)
}

/// Like [`identity`], but objects are equal whatever the order of their members.
pub(in crate::documents) fn canonical(value: &Value<'_>) -> Vec<u8> {
    encode(value, true)
}

fn encode(value: &Value<'_>, sort_members: bool) -> Vec<u8> {
    let mut bytes = order::component(Some(value), false, None).0;
    match value {
        Value::List(_) => {
            for element in elements(value) {
                bytes.push(1);
                bytes.extend(encode(&element, sort_members));
            }
            bytes.push(0);
        }
        Value::Object(text) => {
            let mut members = Tree::members(text).unwrap_or_default();
            if sort_members {
                members.sort_by(|(one, _), (other, _)| one.cmp(other));
            }
            for (name, member) in members {
                bytes.push(1);
                key::escape(&mut bytes, name.as_bytes());
                bytes.extend(Value::read(member).map(|value| encode(&value, sort_members)).unwrap_or_default());
            }
            bytes.push(0);
        }
        _ => {}
    }
    bytes
}

/// Whether a document may have several entries for a path: the path goes through a list, or ends at one.
pub(in crate::documents) fn is_multikey(document: &Document<'_>, path: &Path) -> bool {
    let values = path.values(document);
    values.len() > 1
        || values.iter().flatten().any(|value| matches!(value, Value::List(_)))
        || matches!(path, Path::Member(path) if traverses_list(document.text, path))
}

fn traverses_list(text: &str, path: &[Segment]) -> bool {
    (1..path.len()).any(|end| {
        let prefix = path.get(..end).and_then(|prefix| value::find(text, prefix));
        prefix.is_some_and(|prefix| prefix.trim_start().starts_with('['))
    })
}

/// The values under a path for a `distinct` query, with lists replaced by their elements. Each is returned as a key
/// that identifies and orders it, and its JSON text.
pub(in crate::documents) fn distinct(document: &Document<'_>, path: &Path) -> Vec<(Vec<u8>, String)> {
    let mut keys = Vec::new();
    let is_datetime = path.is_datetime(document.metadata.datetimes);
    for value in path.values(document).into_iter().flatten() {
        let elements = elements(&value);
        let values = if matches!(value, Value::List(_)) { elements } else { vec![value.clone()] };
        keys.extend(values.iter().map(|value| {
            let text = to_json(value);
            let normal = if is_datetime { datetime::try_normalize(value) } else { None };
            let mut encoded = order::component(Some(normal.as_ref().unwrap_or(value)), false, None).0;
            if !value.is_scalar() {
                // For a list or an object, the component encodes only the type.
                encoded.extend_from_slice(text.as_bytes());
            }
            (encoded, text)
        }));
    }
    keys
}

/// The sort key of an empty list, which comes before everything else.
const EMPTY_LIST: u8 = 0x08;

/// The sort key of a document for a path: the smallest of its values, or the largest in descending order. A missing value
/// counts as null, and an empty list comes before it.
pub(in crate::documents) fn sort_key(document: &Document<'_>, path: &Path, descending: bool) -> Vec<u8> {
    let mut keys = Vec::new();
    for value in path.sort_values(document) {
        match value {
            Some(list @ Value::List(_)) => match elements(&list) {
                elements if elements.is_empty() => keys.push(vec![EMPTY_LIST]),
                elements => keys.extend(elements.iter().map(|element| order::component(Some(element), false, None).0)),
            },
            value => keys.push(order::component(Some(&value.unwrap_or(Value::Null)), false, None).0),
        }
    }
    let chosen = if descending { keys.into_iter().max() } else { keys.into_iter().min() };
    order::directed(chosen.unwrap_or_default(), descending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::json::path::{Metadata, parse};

    fn document(text: &str) -> Document<'_> {
        Document { id: "a1", text, metadata: Metadata::default() }
    }

    #[test]
    fn only_equal_values_share_a_canonical_encoding() {
        let key_of = |text: &str| canonical(&Value::read(text).unwrap());
        for (one, other) in [("1", "1.0"), ("[1,{}]", "[1.0, {}]"), (r#"{"a":1,"b":[2]}"#, r#"{"b":[2.0],"a":1}"#)] {
            assert_eq!(key_of(one), key_of(other), "{one} {other}");
        }
        let different = [
            "null",
            "[]",
            "[null]",
            "[[]]",
            "[[],[]]",
            "[1,2]",
            "[12]",
            "{}",
            r#"{"a":{}}"#,
            r#"{"a":[]}"#,
            r#"{"":1}"#,
        ];
        for (position, one) in different.iter().enumerate() {
            different[..position].iter().for_each(|other| assert_ne!(key_of(one), key_of(other), "{one} {other}"));
        }
        let unique = |text: &str| unique(&document(text), &parse("f", "a").unwrap()).len();
        assert_eq!([unique("{}"), unique(r#"{"a":[]}"#), unique(r#"{"a":[1,1.0,[2]]}"#)], [1, 1, 2]);
    }

    #[test]
    fn lists_are_expanded_into_index_components() {
        let count = |text: &str, path: &str| {
            let path = parse("f", path).unwrap();
            (components(&document(text), &path, None).0.len(), is_multikey(&document(text), &path))
        };
        assert_eq!(count(r#"{"a":1}"#, "a"), (1, false));
        assert_eq!(count("{}", "a"), (1, false));
        assert_eq!(count(r#"{"a":[1,2,2]}"#, "a"), (3, true));
        assert_eq!(count(r#"{"a":[]}"#, "a"), (1, true));
        assert_eq!(count(r#"{"a":[{"b":1}]}"#, "a.b"), (1, true));
        assert_eq!(count(r#"{"a":{"b":1}}"#, "a.b"), (1, false));
    }

    #[test]
    fn a_list_sorts_by_its_min_or_max_element() {
        let order = |text: &str, descending| sort_key(&document(text), &parse("f", "a").unwrap(), descending);
        let ascending = [r#"{"a":[]}"#, "{}", r#"{"a":-1}"#, r#"{"a":[7,0]}"#, r#"{"a":1}"#, r#"{"a":"x"}"#];
        for pair in ascending.windows(2) {
            assert!(order(pair[0], false) < order(pair[1], false), "{pair:?}");
        }
        assert_eq!(order("{}", false), order(r#"{"a":null}"#, false));
        assert!(order(r#"{"a":[7,0]}"#, true) < order(r#"{"a":1}"#, true));
    }
}
