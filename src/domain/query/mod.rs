//! The query language: what filters and sort orders mean for one record. Planning and executing a query is in `domain/search`.
//!
//! A filter is a pure function of a key, the JSON text stored under it, and its attributes. This module knows no views,
//! namespaces or indexes, so every kind of store can use it, and index plans can be checked against it.
//!
//! * **A field** is `$key`, `$value` (the whole value), `$metadata` (the attributes), or a path of member names separated by
//!   dots, into the value or after `$value.` or `$metadata.`. A number selects an element of a list. Dots and backslashes in
//!   names are written `\.` and `\\`. A field that the value lacks is not looked up in the attributes: its meaning would then
//!   depend on the data, and no index could follow it.
//! * **A missing field satisfies no condition**, not even `ne` or `nin`. A binary value has only `$key` and
//!   `$metadata`. `not` negates the result of its condition, so `not (a eq 1)` is true if there is no `a`. A condition
//!   may opt into MongoDB's treatment of missing fields and lists instead.
//! * **Nothing is rounded.** Numbers are compared as decimals ([`decimal`]). Texts are compared by their bytes, which is the
//!   order of their code points. False is less than true, and null equals null. Lists are equal element by element, objects
//!   member by member in any order; if a member occurs twice, the last one counts.
//! * **Dates** are compared by time, if the operand is a client's date type or `{"$date": ...}`.
//! * **Values of different types** are not equal, and neither is less than the other. Operands that no value can match (a list
//!   for `gt`, anything but a list for `in`) are refused.
//!
//! [`filter`] has the conditions that indexes serve, [`value`] reads JSON, and [`order`] encodes fields as bytes in the order of the fields.

pub(crate) mod datetime;
pub mod filter;
pub(crate) mod json_scanner;
pub(crate) mod number;
pub mod order;
pub mod value;
pub(crate) mod walk;

use std::{borrow::Cow, fmt};

pub use meshstore_api::model::numbers::decimal;
use meshstore_api::{Error, Result, limits};
use value::{Segment, Value};

/// The input of a filter.
#[derive(Clone, Copy, Debug)]
pub struct Document<'a> {
    /// The key.
    pub key: &'a str,
    /// The value as a JSON text, which was checked when it was stored; `None` if the value is bytes.
    pub value: Option<&'a str>,
    /// The attributes as a JSON text; `None` if there are none, or the query does not need them.
    pub attributes: Option<&'a str>,
}

/// A field of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// The key.
    Key,
    /// The part of the value at this path.
    Value(Vec<Segment>),
    /// The part of the attributes at this path.
    Attributes(Vec<Segment>),
}

impl Field {
    /// Parses the name of a field. Errors: `InvalidArgument` naming `location`.
    pub fn parse(location: &str, name: &str) -> Result<Self> {
        let invalid = |rule: String| Error::invalid(location, name, rule);
        if name.len() > limits::FIELD_BYTES {
            return Err(invalid(format!("must be at most {} bytes long, is {}", limits::FIELD_BYTES, name.len())));
        }
        let path = |path: &str| value::path(path).map_err(|rule| invalid(rule.into()));
        let Some(qualified) = name.strip_prefix('$') else { return Ok(Self::Value(path(name)?)) };
        let (root, rest) = qualified.split_once('.').map_or((qualified, None), |(root, rest)| (root, Some(rest)));
        match root {
            "key" if rest.is_none() => Ok(Self::Key),
            "value" => Ok(Self::Value(rest.map_or(Ok(vec![]), path)?)),
            "metadata" => Ok(Self::Attributes(rest.map_or(Ok(vec![]), path)?)),
            _ => Err(invalid(
                "must be $key, $value, $metadata, or a path; write a member whose name begins with $ as $value.$name"
                    .into(),
            )),
        }
    }

    /// The field's content in a document; `None` if the document lacks it.
    pub fn value_in<'a>(&self, document: &Document<'a>) -> Option<Value<'a>> {
        let (text, path) = match self {
            Self::Key => return Some(Value::Text(Cow::Borrowed(document.key.as_bytes()))),
            Self::Value(path) => (document.value?, path),
            Self::Attributes(path) => (document.attributes?, path),
        };
        Value::read(value::find(text, path)?)
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (root, path) = match self {
            Self::Key => return f.write_str("$key"),
            Self::Value(path) => ("$value", path),
            Self::Attributes(path) => ("$metadata", path),
        };
        f.write_str(root)?;
        path.iter().try_for_each(|segment| write!(f, ".{segment}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_resolved_by_its_path() {
        let document = Document {
            key: "k",
            value: Some(r#"{"a":{"b":[1,{"c":"x"}],"":0,"d.e":2,"\u0066":3},"a2":null,"$x":4,"0":5}"#),
            attributes: Some(r#"{"by":"me"}"#),
        };
        let text = |name: &str| match Field::parse("f", name).unwrap().value_in(&document) {
            None => "-".to_owned(),
            Some(Value::Null) => "null".into(),
            Some(Value::Number(number)) => number.to_string(),
            Some(Value::Text(text)) => String::from_utf8(text.into_owned()).unwrap(),
            Some(other) => format!("{other:?}").split('(').next().unwrap().into(),
        };
        for (name, found) in [
            ("$key", "k"),
            ("$value", "Object"),
            ("$metadata", "Object"),
            ("$metadata.by", "me"),
            ("$value.a2", "null"),
            ("$value.$x", "4"),
            ("a.b", "List"),
            ("a.b.0", "1"),
            ("a.b.1.c", "x"),
            ("a.b.2", "-"),
            ("a.b.01", "-"),
            ("a.b.x", "-"),
            ("a.d\\.e", "2"),
            ("a.f", "3"),
            ("a2", "null"),
            ("a2.x", "-"),
            ("0", "5"),
            ("by", "-"),
            ("key", "-"),
        ] {
            assert_eq!(text(name), found, "{name}");
        }
    }

    #[test]
    fn an_invalid_field_name_is_refused() {
        let long = "a".repeat(limits::FIELD_BYTES + 1);
        for name in ["", ".", "a.", ".a", "a..b", "a\\", "a\\b", "$", "$keys", "$key.a", "$value.", "$metadata.", &long]
        {
            assert!(
                matches!(Field::parse("filter.field", name), Err(Error::InvalidArgument { field, .. }) if field == "filter.field"),
                "{name}"
            );
        }
    }
}
