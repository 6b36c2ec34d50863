//! Parses a text without losing the digits of its numbers or the position of its parts.

use std::{fmt, mem, ops::Range};

use meshstore_api::model::{json, lookalike::with_plain_spaces};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::Number;
use serde_saphyr::Spanned;

/// A node of the parsed text.
#[derive(Debug)]
pub struct Node {
    content: Content,
    line: u64,
    column: u64,
    /// The range of the text that defines the node. For an alias, this is where its anchor is.
    source_range: Range<usize>,
}

#[derive(Debug)]
enum Content {
    Null,
    Bool(bool),
    Number(Number),
    /// The digits of an integer beyond 64 bits.
    LongInteger(String),
    Text(String),
    List(Vec<Node>),
    Object(Vec<(String, Node)>),
}

/// Parses a text. Errors: why it is not valid YAML, with the position; also if YAML would silently misread it, because
/// of an [odd space](super::spaces), or because it is JSON with `NaN` or a comment in it.
pub fn document(text: &str) -> Result<Node, String> {
    if let Some(reason) = json::almost_json(text) {
        return Err(reason);
    }
    let document = parse(text);
    super::spaces::check(text, document.as_ref().ok())?;
    document
}

pub(super) fn parse(text: &str) -> Result<Node, String> {
    serde_saphyr::from_str_with_options(text, super::options()).map_err(|error| super::describe_error(&error))
}

impl Node {
    /// Whether the node is null.
    pub fn is_null(&self) -> bool {
        matches!(self.content, Content::Null)
    }

    /// Whether the node has the same members, items and types as `plain`, which was parsed from the same text with plain
    /// spaces. A string that consists of odd spaces is still a string.
    pub(super) fn has_shape_of(&self, plain: &Self) -> bool {
        match (&self.content, &plain.content) {
            (Content::List(items), Content::List(others)) => {
                items.len() == others.len() && items.iter().zip(others).all(|(item, other)| item.has_shape_of(other))
            }
            (Content::Object(members), Content::Object(others)) => {
                members.len() == others.len()
                    && members.iter().zip(others).all(|((name, member), (plain_name, other))| {
                        with_plain_spaces(name) == with_plain_spaces(plain_name) && member.has_shape_of(other)
                    })
            }
            (Content::Text(_), Content::Null) => true,
            (one, other) => mem::discriminant(one) == mem::discriminant(other),
        }
    }

    /// Converts the node to JSON, with numbers as they are written in `text`, from which it was parsed.
    pub fn json(&self, text: &str) -> String {
        let mut json = String::new();
        self.write(text, &mut json);
        json
    }

    fn write(&self, text: &str, json: &mut String) {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        match &self.content {
            Content::Null => json.push_str("null"),
            Content::Bool(value) => json.push_str(if *value { "true" } else { "false" }),
            Content::Text(text) => json.push_str(&quoted(text)),
            Content::LongInteger(digits) => json.push_str(digits),
            Content::Number(number) => {
                let literal = text.get(self.source_range.clone()).unwrap_or_default().trim();
                // JSON allows neither `0x1f` nor `+1`, so such numbers are written in the usual form.
                let is_same = literal.parse::<Number>().is_ok_and(|same| same.as_f64() == number.as_f64());
                if is_same {
                    json.push_str(literal);
                } else {
                    json.push_str(&number.to_string());
                }
            }
            Content::List(items) => {
                json.push('[');
                for (at, item) in items.iter().enumerate() {
                    json.push_str(if at > 0 { "," } else { "" });
                    item.write(text, json);
                }
                json.push(']');
            }
            Content::Object(members) => {
                json.push('{');
                for (at, (name, member)) in members.iter().enumerate() {
                    json.push_str(if at > 0 { "," } else { "" });
                    json.push_str(&quoted(name));
                    json.push(':');
                    member.write(text, json);
                }
                json.push('}');
            }
        }
    }

    /// Line and column of the node at a path, or of its closest existing ancestor.
    pub fn place(&self, path: impl IntoIterator<Item = String>) -> (u64, u64) {
        let mut node = self;
        for segment in path {
            let next = match &node.content {
                Content::List(items) => segment.parse::<usize>().ok().and_then(|at| items.get(at)),
                Content::Object(members) => members.iter().find(|(name, _)| *name == segment).map(|(_, member)| member),
                _ => None,
            };
            let Some(next) = next else { break };
            node = next;
        }
        (node.line, node.column)
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Spanned { value, referenced, defined } = Spanned::<Content>::deserialize(deserializer)?;
        let span = defined.span();
        let to_usize = |offset: Option<u64>| offset.and_then(|offset| usize::try_from(offset).ok()).unwrap_or_default();
        let begin = to_usize(span.byte_offset());
        let source_range = begin..begin + to_usize(span.byte_len());
        Ok(Self { content: value, line: referenced.line(), column: referenced.column(), source_range })
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ContentVisitor)
    }
}

struct ContentVisitor;

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = Content;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Content, E> {
        Ok(Content::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Content, E> {
        Ok(Content::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Content, E> {
        Ok(Content::Number(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Content, E> {
        Ok(Content::Number(number.into()))
    }

    fn visit_i128<E>(self, number: i128) -> Result<Content, E> {
        Ok(Content::LongInteger(number.to_string()))
    }

    fn visit_u128<E>(self, number: u128) -> Result<Content, E> {
        Ok(Content::LongInteger(number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Content, E> {
        Ok(Number::from_f64(number).map_or(Content::Null, Content::Number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Content, E> {
        Ok(Content::Text(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Content, A::Error> {
        let mut all = Vec::new();
        while let Some(item) = items.next_element()? {
            all.push(item);
        }
        Ok(Content::List(all))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Content, A::Error> {
        let mut all = Vec::new();
        while let Some(member) = members.next_entry()? {
            all.push(member);
        }
        Ok(Content::Object(all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_digits() {
        let text = "a: 12345678901234567890123\nb: [0.10, -1.50e3, 0x1f, +2, 18446744073709551616]\nc: &c 1.00\nd: *c\ne: \"1\"\nf: 007\n";
        let json = r#"{"a":12345678901234567890123,"b":[0.10,-1.50e3,31,2,18446744073709551616],"c":1.00,"d":1.00,"e":"1","f":"007"}"#;
        assert_eq!(document(text).unwrap().json(text), json);
        assert_eq!(document(json).unwrap().json(json), json, "JSON is YAML");
        let long = "[-18446744073709551617, 0x10000000000000001, 1234567890123456789012345678901234567890]";
        let json = "[-18446744073709551617,18446744073709551617,1234567890123456789012345678901234567890]";
        assert_eq!(document(long).unwrap().json(long), json);
    }

    #[test]
    fn a_value_that_json_cannot_represent_does_not_become_a_string() {
        assert!(document(r#"{"a": [1, NaN]}"#).unwrap_err().starts_with("found NaN"));
        assert!(document("{\"a\": [1, // one\n 2]}").unwrap_err().starts_with("found a comment"));
        assert!(document("a: .nan").unwrap_err().starts_with(".nan is not a finite number"));
        assert_eq!(super::super::json("a: NaN").unwrap(), r#"{"a":"NaN"}"#, "in YAML it is a word");
    }

    #[test]
    fn nodes_know_their_line_and_column() {
        let document = document("nodes:\n- name: a\n- name: b\n  port: x\n").unwrap();
        let position = |path: &str| document.place(path.split('.').map(str::to_owned));
        assert_eq!(position("nodes.1.port"), (4, 9));
        assert_eq!(position("nodes.0.address"), (2, 3));
        assert_eq!(position("routes"), (1, 1));
    }
}
