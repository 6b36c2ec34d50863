//! The values under a path as bytes: by these, indexes find documents, order them and recognise duplicates.

use meshstore_api::model::key;

use crate::{
    documents::json::{
        datetime,
        path::{Document, Path, elements, text_of},
        tree::Tree,
    },
    query::{
        order,
        value::{self, Segment, Value},
    },
};

/// The entries for the values under a path: each value, each element of a list, and null where nothing is. They are sorted
/// and distinct, and longer ones are cut to `most` bytes. Also answers whether one was cut.
pub(in crate::documents) fn all(document: &Document<'_>, path: &Path, most: Option<usize>) -> (Vec<Vec<u8>>, bool) {
    let mut all = Vec::new();
    let mut cut = false;
    let mut add = |value: &Value<'_>| {
        let (component, shortened) = order::component(Some(value), false, most);
        all.push(component);
        cut |= shortened;
    };
    for value in path.ordered(document) {
        let value = value.unwrap_or(Value::Null);
        add(&value);
        elements(&value).iter().for_each(&mut add);
    }
    all.sort_unstable();
    all.dedup();
    (all, cut)
}

/// What must be unique of the values under a path: each value, or the elements of a list, or [nothing](NOTHING). Nothing is
/// cut, so only equal values have equal bytes.
pub(in crate::documents) fn unique(document: &Document<'_>, path: &Path) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for value in path.ordered(document) {
        let value = value.unwrap_or(Value::Null);
        match (&value, elements(&value)) {
            (Value::List(_), elements) if !elements.is_empty() => all.extend(elements.iter().map(canonical)),
            _ => all.push(canonical(&value)),
        }
    }
    all.sort_unstable();
    all.dedup();
    all
}

/// The entry of a missing value or null in a unique index.
pub(in crate::documents) const NOTHING: &[u8] = &[order::NULL];

/// Bytes that are equal exactly if the values are equal.
pub(in crate::documents) fn same(value: &Value<'_>) -> Vec<u8> {
    bytes_of(value, false)
}

/// Like [`same`], but objects are equal whatever the order of their members.
pub(in crate::documents) fn canonical(value: &Value<'_>) -> Vec<u8> {
    bytes_of(value, true)
}

fn bytes_of(value: &Value<'_>, sorted: bool) -> Vec<u8> {
    let mut bytes = order::component(Some(value), false, None).0;
    match value {
        Value::List(_) => {
            for element in elements(value) {
                bytes.push(1);
                bytes.extend(bytes_of(&element, sorted));
            }
            bytes.push(0);
        }
        Value::Object(text) => {
            let mut members = Tree::members(text).unwrap_or_default();
            if sorted {
                members.sort_by(|(one, _), (other, _)| one.cmp(other));
            }
            for (name, member) in members {
                bytes.push(1);
                key::escape(&mut bytes, name.as_bytes());
                bytes.extend(Value::read(member).map(|value| bytes_of(&value, sorted)).unwrap_or_default());
            }
            bytes.push(0);
        }
        _ => {}
    }
    bytes
}

/// Whether a document may have several entries for a path: the path goes through a list, or ends at one.
pub(in crate::documents) fn is_plural(document: &Document<'_>, path: &Path) -> bool {
    let values = path.values(document);
    values.len() > 1
        || values.iter().flatten().any(|value| matches!(value, Value::List(_)))
        || matches!(path, Path::Of(path) if crosses_a_list(document.text, path))
}

fn crosses_a_list(text: &str, path: &[Segment]) -> bool {
    (1..path.len()).any(|end| {
        let front = path.get(..end).and_then(|front| value::find(text, front));
        front.is_some_and(|front| front.trim_start().starts_with('['))
    })
}

/// The distinct values under a path, with the elements of a list instead of the list: bytes that identify and order each, and
/// its JSON text.
pub(in crate::documents) fn distinct(document: &Document<'_>, path: &Path) -> Vec<(Vec<u8>, String)> {
    let mut all = Vec::new();
    let is_moment = path.is_moment(document.known.moments);
    for value in path.values(document).into_iter().flatten() {
        let elements = elements(&value);
        let values = if matches!(value, Value::List(_)) { elements } else { vec![value.clone()] };
        all.extend(values.iter().map(|value| {
            let text = text_of(value);
            let normal = if is_moment { datetime::normal(value) } else { None };
            let mut place = order::component(Some(normal.as_ref().unwrap_or(value)), false, None).0;
            if !value.is_scalar() {
                // For lists and objects the component only says which of these they are.
                place.extend_from_slice(text.as_bytes());
            }
            (place, text)
        }));
    }
    all
}

/// The sort key of an empty list, which comes before everything else.
const EMPTY: u8 = 0x08;

/// The sort key of a document for a path: of several values the least, or the greatest in descending order. A missing value
/// counts as null, and an empty list comes before it.
pub(in crate::documents) fn by_order(document: &Document<'_>, path: &Path, descending: bool) -> Vec<u8> {
    let mut all = Vec::new();
    for value in path.ordered(document) {
        match value {
            Some(list @ Value::List(_)) => match elements(&list) {
                elements if elements.is_empty() => all.push(vec![EMPTY]),
                elements => all.extend(elements.iter().map(|element| order::component(Some(element), false, None).0)),
            },
            value => all.push(order::component(Some(&value.unwrap_or(Value::Null)), false, None).0),
        }
    }
    let chosen = if descending { all.into_iter().max() } else { all.into_iter().min() };
    order::directed(chosen.unwrap_or_default(), descending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::json::path::{Known, parse};

    fn document(text: &str) -> Document<'_> {
        Document { id: "a1", text, known: Known::default() }
    }

    #[test]
    fn what_is_equal_and_nothing_else_is_the_same() {
        let of = |text: &str| canonical(&Value::read(text).unwrap());
        for (one, other) in [("1", "1.0"), ("[1,{}]", "[1.0, {}]"), (r#"{"a":1,"b":[2]}"#, r#"{"b":[2.0],"a":1}"#)] {
            assert_eq!(of(one), of(other), "{one} {other}");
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
        for (at, one) in different.iter().enumerate() {
            different[..at].iter().for_each(|other| assert_ne!(of(one), of(other), "{one} {other}"));
        }
        let unique = |text: &str| unique(&document(text), &parse("f", "a").unwrap()).len();
        assert_eq!([unique("{}"), unique(r#"{"a":[]}"#), unique(r#"{"a":[1,1.0,[2]]}"#)], [1, 1, 2]);
    }

    #[test]
    fn what_an_index_holds_of_lists() {
        let count = |text: &str, path: &str| {
            let path = parse("f", path).unwrap();
            (all(&document(text), &path, None).0.len(), is_plural(&document(text), &path))
        };
        assert_eq!(count(r#"{"a":1}"#, "a"), (1, false));
        assert_eq!(count("{}", "a"), (1, false));
        assert_eq!(count(r#"{"a":[1,2,2]}"#, "a"), (3, true));
        assert_eq!(count(r#"{"a":[]}"#, "a"), (1, true));
        assert_eq!(count(r#"{"a":[{"b":1}]}"#, "a.b"), (1, true));
        assert_eq!(count(r#"{"a":{"b":1}}"#, "a.b"), (1, false));
    }

    #[test]
    fn a_list_is_ordered_by_its_least_or_greatest_element() {
        let order = |text: &str, descending| by_order(&document(text), &parse("f", "a").unwrap(), descending);
        let ascending = [r#"{"a":[]}"#, "{}", r#"{"a":-1}"#, r#"{"a":[7,0]}"#, r#"{"a":1}"#, r#"{"a":"x"}"#];
        for pair in ascending.windows(2) {
            assert!(order(pair[0], false) < order(pair[1], false), "{pair:?}");
        }
        assert_eq!(order("{}", false), order(r#"{"a":null}"#, false));
        assert!(order(r#"{"a":[7,0]}"#, true) < order(r#"{"a":1}"#, true));
    }
}
