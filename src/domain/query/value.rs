//! Reads parts of stored JSON texts without parsing them into trees.
//!
//! The texts were checked when they were written. Nothing here fails: invalid JSON simply has no fields.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde::de::{DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{decimal::Decimal, json_scanner::JsonScanner};

/// A step of a path: a member of an object, or an element of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    name: String,
    /// The position in a list, if the name is a number.
    element: Option<usize>,
}

/// Parses a path. Errors: the rule that it violates.
pub fn path(text: &str) -> Result<Vec<Segment>, &'static str> {
    const RULE: &str =
        "must be names separated by dots, none of them empty; in a name, write \\. for a dot and \\\\ for a backslash";
    let mut segments = Vec::new();
    let mut name = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next() {
            Some('\\') => match characters.next() {
                Some(escaped @ ('.' | '\\')) => name.push(escaped),
                _ => return Err(RULE),
            },
            Some('.') | None if name.is_empty() => return Err(RULE),
            Some('.') => segments.push(Segment::named(std::mem::take(&mut name))),
            Some(character) => name.push(character),
            None => {
                segments.push(Segment::named(name));
                return Ok(segments);
            }
        }
    }
}

impl Segment {
    /// A member with this name, which may contain dots and backslashes.
    pub fn named(name: String) -> Self {
        // "01" can be the name of a member, but not a position.
        let element = name.parse().ok().filter(|number: &usize| number.to_string() == name);
        Self { name, element }
    }

    /// The name of the member.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The position in a list, if the name is a number.
    pub fn element(&self) -> Option<usize> {
        self.element
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name.replace('\\', "\\\\").replace('.', "\\."))
    }
}

/// Finds the part of a JSON text at a path. The text is read once, however long the path is.
pub fn find<'a>(text: &'a str, path: &[Segment]) -> Option<&'a str> {
    JsonScanner(text).find(path)
}

/// A JSON value, parsed only as far as comparisons need.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// `null`
    Null,
    /// `true`, `false`
    Bool(bool),
    /// A number.
    Number(Decimal),
    /// The bytes of a text: UTF-8, unless the text contains an unpaired surrogate.
    Text(Cow<'a, [u8]>),
    /// A list, as its JSON text.
    List(Cow<'a, str>),
    /// An object, as its JSON text.
    Object(Cow<'a, str>),
}

impl<'a> Value<'a> {
    /// Parses a JSON text; `None` if it is invalid, or a number with an exponent beyond 2^60.
    pub fn read(text: &'a str) -> Option<Self> {
        let text = text.trim();
        match text.as_bytes() {
            b"null" => Some(Self::Null),
            b"true" => Some(Self::Bool(true)),
            b"false" => Some(Self::Bool(false)),
            [b'"', inner @ .., b'"'] if !inner.contains(&b'\\') => Some(Self::Text(Cow::Borrowed(inner))),
            [b'"', ..] => decode_string(text).map(|bytes| Self::Text(Cow::Owned(bytes))),
            [b'[', ..] => Some(Self::List(Cow::Borrowed(text))),
            [b'{', ..] => Some(Self::Object(Cow::Borrowed(text))),
            _ => Decimal::parse(text).map(Self::Number),
        }
    }

    /// Converts to an owned value, copying any borrowed data.
    pub fn into_owned(self) -> Value<'static> {
        match self {
            Self::Null => Value::Null,
            Self::Bool(bool) => Value::Bool(bool),
            Self::Number(number) => Value::Number(number),
            Self::Text(text) => Value::Text(Cow::Owned(text.into_owned())),
            Self::List(text) => Value::List(Cow::Owned(text.into_owned())),
            Self::Object(text) => Value::Object(Cow::Owned(text.into_owned())),
        }
    }

    /// Whether it is neither a list nor an object.
    pub fn is_scalar(&self) -> bool {
        !matches!(self, Self::List(_) | Self::Object(_))
    }

    /// The elements of a list; an element is `None` if [`read`](Self::read) cannot parse it.
    pub fn elements(text: &str) -> Option<Vec<Option<Value<'_>>>> {
        let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
        Some(elements.into_iter().map(|element| Value::read(element.get())).collect())
    }

    /// Whether two values are equal, regardless of the notation of numbers and the order of members.
    pub fn equals(&self, other: &Value<'_>) -> bool {
        match (self, other) {
            (Self::Null, Value::Null) => true,
            (Self::Bool(left), Value::Bool(right)) => left == right,
            (Self::Number(left), Value::Number(right)) => left == right,
            (Self::Text(left), Value::Text(right)) => left == right,
            (Self::List(left), Value::List(right)) => {
                let Some(left) = Value::elements(left) else { return false };
                let Some(right) = Value::elements(right) else { return false };
                left.len() == right.len() && left.iter().zip(&right).all(|(left, right)| same(left, right))
            }
            (Self::Object(left), Value::Object(right)) => {
                let Some(left) = members(left) else { return false };
                let Some(right) = members(right) else { return false };
                left.len() == right.len()
                    && left.iter().zip(&right).all(|((left_name, left), (right_name, right))| {
                        left_name == right_name && same(&Value::read(left), &Value::read(right))
                    })
            }
            _ => false,
        }
    }
}

fn same(left: &Option<Value<'_>>, right: &Option<Value<'_>>) -> bool {
    matches!((left, right), (Some(left), Some(right)) if left.equals(right))
}

/// Decodes a JSON string. An unpaired surrogate is kept as bytes.
pub(super) fn decode_string(text: &str) -> Option<Vec<u8>> {
    serde_json::Deserializer::from_str(text).deserialize_bytes(StringBytes).ok()
}

struct StringBytes;

impl Visitor<'_> for StringBytes {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }
}

/// The members of an object, by name.
fn members(text: &str) -> Option<BTreeMap<Vec<u8>, &str>> {
    serde_json::Deserializer::from_str(text).deserialize_map(Members).ok()
}

struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = BTreeMap<Vec<u8>, &'de str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut all = BTreeMap::new();
        while let Some(name) = members.next_key_seed(Name)? {
            all.insert(name, members.next_value::<&RawValue>()?.get());
        }
        Ok(all)
    }
}

struct Name;

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Vec<u8>;

    fn deserialize<D: Deserializer<'de>>(self, name: D) -> Result<Vec<u8>, D::Error> {
        name.deserialize_bytes(StringBytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// JSON texts with white space, escapes, and members that occur several times.
    fn json() -> impl Strategy<Value = String> {
        let scalars = [
            "null",
            "true",
            "0",
            "-1.5e3",
            r#""""#,
            r#""a""#,
            r#""é,:""#,
            r#""\u0061""#,
            r#""\\""#,
            r#""]}\"]}""#,
            r#""0123456789]}\\\"0123456""#,
        ];
        let space = || prop::sample::select(vec!["", "", " ", "\n\t\r "]);
        prop::sample::select(scalars.to_vec()).prop_map(String::from).prop_recursive(4, 24, 4, move |inner| {
            let names = ["a", "b", "0", "1", r"\u0061", r#"a\""#, "", "a longer name"];
            let item = (space(), inner, space()).prop_map(|(before, item, after)| format!("{before}{item}{after}"));
            let member = (space(), prop::sample::select(names.to_vec()), space(), item.clone());
            let member = member.prop_map(|(before, name, after, value)| format!("{before}\"{name}\"{after}:{value}"));
            prop_oneof![
                (space(), prop::collection::vec(item, 0..4))
                    .prop_map(|(space, items)| format!("[{space}{}]", items.join(","))),
                (space(), prop::collection::vec(member, 0..4))
                    .prop_map(|(space, members)| format!("{{{space}{}}}", members.join(","))),
            ]
        })
    }

    /// Parses everything on the way.
    fn naive<'a>(text: &'a str, path: &[Segment]) -> Option<&'a str> {
        let Some((first, rest)) = path.split_first() else { return Some(text) };
        match text.as_bytes()[0] {
            b'{' => naive(members(text)?.get(first.name().as_bytes())?, rest),
            b'[' => {
                let elements: Vec<&RawValue> = serde_json::from_str(text).unwrap();
                naive(elements.get(first.element()?)?.get(), rest)
            }
            _ => None,
        }
    }

    proptest! {
        #[test]
        fn a_part_is_found_as_by_a_parser(text in json(), names in prop::collection::vec("a|b|0|1|a\"|a longer name", 0..4)) {
            let path: Vec<_> = names.into_iter().map(Segment::named).collect();
            let padded = format!(" {text} ");
            prop_assert_eq!(find(&padded, &path), naive(&text, &path), "{} {:?}", text, path);
        }
    }

    fn equal(left: &str, right: &str) -> bool {
        Value::read(left).unwrap().equals(&Value::read(right).unwrap())
    }

    #[test]
    fn equality_ignores_notation() {
        for (left, right) in [
            ("1", "1.0"),
            ("[1, 2.50]", "[1.0,2.5]"),
            (r#"{"a":1,"b":[{}]}"#, r#" {"b" : [ {} ], "a": 1e0}"#),
            (r#"{"a":1,"a":2}"#, r#"{"a":2}"#),
            (r#""\u00e9\n""#, "\"\u{e9}\\n\""),
            (r#""\ud800""#, r#""\uD800""#),
            (r#"{"\u0061":null}"#, r#"{"a":null}"#),
        ] {
            assert!(equal(left, right), "{left} {right}");
        }
        for (left, right) in [
            ("1", "\"1\""),
            ("9007199254740992", "9007199254740993"),
            ("[1,2]", "[2,1]"),
            ("[1]", "[1,1]"),
            ("{}", "[]"),
            ("null", "false"),
            (r#"{"a":1}"#, r#"{"a":1,"b":1}"#),
            (r#"{"a":1}"#, r#"{"b":1}"#),
        ] {
            assert!(!equal(left, right), "{left} {right}");
        }
    }

    #[test]
    fn invalid_json_has_no_fields() {
        let to_a = path("a").unwrap();
        for text in ["", "{", "{\"a\"", "{\"a\":", "[1", "\"", "nul", "7"] {
            assert_eq!(find(text, &to_a), None, "{text}");
        }
        assert!(Value::read("nul").is_none() && Value::read("\"").is_none() && Value::read("").is_none());
        assert_eq!(find(r#"{"\ud800":1,"a":2,"a":3}"#, &to_a), Some("3"));
        let to_ab = path("a.b").unwrap();
        for (text, found) in [
            (r#"{"a":"x","a":{"b":1}}"#, Some("1")),
            (r#"{"a":{"b":1},"a":7}"#, None),
            (r#"{"a":{"b":1},"a":{"c":2}}"#, None),
            (r#"{"a":[{"b":1}]}"#, None),
            (r#"{"a":"\ud800","a":{"b":1}}"#, None),
            (r#"{"a":{"b":[1,{"b":2}]}}"#, Some(r#"[1,{"b":2}]"#)),
            (r#"{"x":1e999,"a":{"b": -1e999 }}"#, Some("-1e999")),
        ] {
            assert_eq!(find(text, &to_ab), found, "{text}");
        }
        let third = path("2.a").unwrap();
        assert_eq!(find(r#"[true,null,{"a":false}]"#, &third), Some("false"));
        assert_eq!(find("[1]", &third), None);
    }
}
