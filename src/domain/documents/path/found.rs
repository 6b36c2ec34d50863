//! The values that a filter finds under a path: the same as in MongoDB.

use std::collections::HashSet;

use serde_json::value::RawValue;

use super::super::super::query::value::{self, Segment, Value};

/// A value that a filter finds.
#[derive(Clone, Debug)]
pub(in super::super) struct Found<'a> {
    /// `None`: the value is missing.
    pub(in super::super) value: Option<Value<'a>>,
    /// Whether the elements of a list are examined as well. They are not if the path has selected the list by its number in
    /// another.
    pub(in super::super) spreads: bool,
}

impl<'a> Found<'a> {
    /// A value whose elements are examined as well.
    pub(super) fn whole(value: Option<Value<'a>>) -> Self {
        Self { value, spreads: true }
    }

    /// A value whose elements are not examined.
    pub(in super::super) fn alone(value: Value<'a>) -> Self {
        Self { value: Some(value), spreads: false }
    }
}

/// The values that a filter finds under a path of an object.
pub(in super::super) fn found<'a>(text: &'a str, path: &[Segment]) -> Vec<Found<'a>> {
    let mut search = Search { found: Vec::new(), been: HashSet::new() };
    search.object(text, path);
    search.found
}

/// The first list on the path, or at its end, and how many names lead there; `None`: there is none.
pub(in super::super) fn first_list<'a>(text: &'a str, path: &[Segment]) -> Option<(usize, &'a str)> {
    let mut text = text;
    let mut at = 0;
    while text.trim_start().starts_with('{') {
        text = value::find(text, std::slice::from_ref(path.get(at)?))?;
        at += 1;
    }
    text.trim_start().starts_with('[').then_some((at, text))
}

/// Follows a path through a text, as MongoDB's filters do.
struct Search<'a> {
    found: Vec<Found<'a>>,
    /// Visited places, as in [`Walk`](super::Walk).
    been: HashSet<(usize, usize)>,
}

impl<'a> Search<'a> {
    fn object(&mut self, text: &'a str, path: &[Segment]) {
        let Some((first, rest)) = path.split_first() else { return };
        let Some(member) = value::find(text, std::slice::from_ref(first)) else {
            return self.found.push(Found::whole(None));
        };
        match member.trim_start().as_bytes().first() {
            _ if rest.is_empty() => self.found.push(Found::whole(Value::read(member))),
            Some(b'{') => self.object(member, rest),
            Some(b'[') => self.list(member, rest),
            _ => self.found.push(Found::whole(None)),
        }
    }

    fn list(&mut self, text: &'a str, path: &[Segment]) {
        let Some((first, rest)) = path.split_first() else { return };
        let elements: Vec<&'a RawValue> = serde_json::from_str(text).unwrap_or_default();
        for (at, element) in elements.into_iter().map(RawValue::get).enumerate() {
            if element.starts_with('{') {
                self.object_once(element, path);
            }
            if first.element() != Some(at) {
                continue;
            }
            match element.as_bytes().first() {
                _ if rest.is_empty() => self.found.push(Found { value: Value::read(element), spreads: false }),
                Some(b'{') => self.object_once(element, rest),
                Some(b'[') => self.list(element, rest),
                _ => {}
            }
        }
    }

    fn object_once(&mut self, text: &'a str, path: &[Segment]) {
        if self.been.insert((text.as_ptr() as usize, path.len())) {
            self.object(text, path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Document, Known, parse, segments, text_of},
        *,
    };

    #[test]
    fn a_filter_finds_what_mongodb_finds() {
        let text = r#"{"e":[],"p":[1],"n":[[1,2]],"d":[[{"b":1}]],"i":[{"b":5},{"b":{"c":1}}],"s":7,"o":{"0":[3]},"z":[{"0":[4]}]}"#;
        let shown = |path: &str| -> Vec<String> {
            let found = parse("field", path).unwrap().found(&Document { id: "d", text, known: Known::default() });
            let shown = |Found { value, spreads }: Found<'_>| {
                let value = value.as_ref().map_or("-".to_owned(), text_of);
                if spreads { value } else { format!("={value}") }
            };
            found.into_iter().map(shown).collect()
        };
        for (path, found) in [
            ("x", vec!["-"]),
            ("s.x", vec!["-"]),
            ("e", vec!["[]"]),
            ("e.b", vec![]),
            ("p.b", vec![]),
            ("p.0", vec!["=1"]),
            ("p.0.b", vec![]),
            ("n.0", vec!["=[1,2]"]),
            ("n.0.1", vec!["=2"]),
            ("d.b", vec![]),
            ("d.0.b", vec!["1"]),
            ("i.b.c", vec!["-", "1"]),
            ("i.1.b", vec!["-", "-", r#"{"c":1}"#]),
            ("o.0", vec!["[3]"]),
            ("z.0", vec!["[4]", r#"={"0":[4]}"#]),
        ] {
            assert_eq!(shown(path), found, "{path}");
        }
        let path = segments("field", "i.b.c").unwrap();
        assert_eq!(first_list(text, &path).map(|(at, list)| (at, list.len())), Some((1, 23)));
        assert_eq!(first_list(text, &path[1..]), None);
    }
}
