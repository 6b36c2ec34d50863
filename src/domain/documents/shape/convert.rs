//! New values for fields in migrations: constants, conversions, mappings and templates.

use std::{borrow::Cow, collections::BTreeMap};

use meshstore_api::{
    Error, Result,
    model::{migration::Using, schema::FieldType},
};

use super::{Names, Tree, field, there};
use crate::{
    documents::json::extended::exact,
    query::{decimal::Decimal, value::Value},
};

/// Longest part of a value that a message shows, in characters.
const SAID: usize = 60;

/// A parsed [`Using`]; values are JSON texts.
#[derive(Debug)]
pub(super) enum Source {
    Type(FieldType),
    Value(String),
    Values(BTreeMap<String, String>),
    Template(Vec<Piece>),
}

/// A part of a template.
#[derive(Debug)]
pub(super) enum Piece {
    Text(String),
    Field(Names),
}

fn pieces(template: &str) -> Result<Vec<Piece>> {
    let wrong = |rule| Error::invalid("using.template", template, rule);
    let mut pieces = Vec::new();
    let mut text = String::new();
    let mut characters = template.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '{' | '}' if characters.peek() == Some(&character) => {
                characters.next();
                text.push(character);
            }
            '{' => {
                let mut name = String::new();
                loop {
                    match characters.next() {
                        Some('}') => break,
                        Some(character) => name.push(character),
                        None => return Err(wrong("has a { without its }; write {{ or }} for a literal brace")),
                    }
                }
                pieces.push(Piece::Text(std::mem::take(&mut text)));
                pieces.push(Piece::Field(field(name.trim())?));
            }
            '}' => return Err(wrong("has a } without its {; write {{ or }} for a literal brace")),
            other => text.push(other),
        }
    }
    pieces.push(Piece::Text(text));
    Ok(pieces)
}

impl Source {
    /// Errors: `InvalidArgument`.
    pub(super) fn new(using: &Using) -> Result<Self> {
        Ok(match using {
            Using::Type(kind) => Self::Type(*kind),
            Using::Value(value) => Self::Value(exact(value)),
            Using::Values(values) => Self::Values(values.iter().map(|(old, new)| (old.clone(), exact(new))).collect()),
            Using::Template(template) => Self::Template(pieces(template)?),
        })
    }

    /// The new value of a field; `None` if there is none. Errors: the rule that the old value breaks.
    pub(super) fn of(&self, tree: &mut Tree, old: Option<&str>) -> Result<Option<String>, String> {
        match (self, old) {
            (Self::Value(value), _) => Ok(Some(value.clone())),
            (Self::Type(kind), Some(old)) => match converted(old, *kind) {
                Some(new) => Ok(Some(new.into_owned())),
                None => Err(format!("is {}, which cannot be converted to {}", shortened(old), named(*kind))),
            },
            (Self::Values(values), Some(old)) => match text_of(old).and_then(|text| values.get(text.as_ref())) {
                Some(new) => Ok(Some(new.clone())),
                None => Err(format!("is {}, for which `using` has no value", shortened(old))),
            },
            (Self::Type(_) | Self::Values(_), None) => Ok(None),
            (Self::Template(pieces), _) => filled(pieces, tree),
        }
    }
}

fn shortened(text: &str) -> String {
    if text.chars().count() <= SAID { text.into() } else { text.chars().take(SAID).chain("...".chars()).collect() }
}

fn named(kind: FieldType) -> &'static str {
    match kind {
        FieldType::Any => "anything",
        FieldType::String => "a string",
        FieldType::Integer => "an integer",
        FieldType::Number => "a number",
        FieldType::Boolean => "a boolean",
        FieldType::Object => "an object",
        FieldType::Array => "an array",
        FieldType::Date => "a date",
        FieldType::Datetime => "a datetime",
    }
}

/// A scalar as plain text.
fn text_of(json: &str) -> Option<Cow<'_, str>> {
    match Value::read(json)? {
        Value::Text(text) => Some(match text {
            Cow::Borrowed(text) => Cow::Borrowed(std::str::from_utf8(text).ok()?),
            Cow::Owned(text) => Cow::Owned(String::from_utf8(text).ok()?),
        }),
        Value::Number(number) => Some(Cow::Owned(number.to_json())),
        Value::Bool(bool) => Some(Cow::Borrowed(if bool { "true" } else { "false" })),
        Value::Null | Value::List(_) | Value::Object(_) => None,
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Converts a value to another type, if that is possible without rounding or cutting anything.
fn converted(json: &str, kind: FieldType) -> Option<Cow<'_, str>> {
    let number = |number: &Decimal| {
        let text = number.to_json();
        // Schemas know integers of 64 bits.
        let fits = kind != FieldType::Integer || text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok();
        fits.then_some(Cow::Owned(text))
    };
    match (kind, Value::read(json)?) {
        (FieldType::Any, _)
        | (FieldType::String | FieldType::Date | FieldType::Datetime, Value::Text(_))
        | (FieldType::Boolean, Value::Bool(_))
        | (FieldType::Array, Value::List(_))
        | (FieldType::Object, Value::Object(_)) => Some(Cow::Borrowed(json)),
        (FieldType::String, Value::Number(_) | Value::Bool(_)) => Some(Cow::Owned(quoted(&text_of(json)?))),
        (FieldType::Integer | FieldType::Number, Value::Number(value)) => number(&value),
        (FieldType::Integer | FieldType::Number, Value::Text(text)) => {
            number(&Decimal::parse(std::str::from_utf8(&text).ok()?.trim())?)
        }
        (FieldType::Boolean, Value::Text(_) | Value::Number(_)) => match text_of(json)?.as_ref() {
            "true" | "1" => Some(Cow::Borrowed("true")),
            "false" | "0" => Some(Cow::Borrowed("false")),
            _ => None,
        },
        (FieldType::Array, _) => Some(Cow::Owned(format!("[{json}]"))),
        _ => None,
    }
}

/// A template, filled in with the values of its fields; `None` if one of them is missing.
fn filled(pieces: &[Piece], tree: &mut Tree) -> Result<Option<String>, String> {
    let mut text = String::new();
    for piece in pieces {
        match piece {
            Piece::Text(part) => text.push_str(part),
            Piece::Field(names) => {
                let Ok(Some(value)) = there(tree, names) else { return Ok(None) };
                let name = || super::path::joined(names);
                text.push_str(&text_of(&value).ok_or_else(|| {
                    format!("cannot be made: {} is {}, which cannot be part of a string", name(), shortened(&value))
                })?);
            }
        }
    }
    Ok(Some(quoted(&text)))
}
