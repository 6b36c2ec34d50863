//! New values for fields in migrations: constants, conversions, mappings and templates.

use std::{borrow::Cow, collections::BTreeMap};

use meshstore_api::{
    Error, Result,
    model::{migration::Using, schema::FieldType},
};

use super::{FieldPath, Tree, non_null_value, parse_field};
use crate::{
    documents::{json::extended::unwrap_exact_numbers, schema::generated},
    query::{decimal::Decimal, value::Value},
};

/// Longest part of a value that a message shows, in characters.
const MAX_SHOWN_CHARS: usize = 60;

/// A parsed [`Using`]; values are JSON texts.
#[derive(Debug)]
pub(super) enum ValueSource {
    Type(FieldType),
    Value(String),
    Values(BTreeMap<String, String>),
    Template(Vec<TemplatePart>),
    /// A random UUID, made from this seed and the id of the document.
    Uuid(String),
}

/// A part of a template.
#[derive(Debug)]
pub(super) enum TemplatePart {
    Text(String),
    Field(FieldPath),
}

fn parse_template(template: &str) -> Result<Vec<TemplatePart>> {
    let invalid = |rule| Error::invalid("using.template", template, rule);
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
                        None => return Err(invalid("has a { without its }; write {{ or }} for a literal brace")),
                    }
                }
                pieces.push(TemplatePart::Text(std::mem::take(&mut text)));
                pieces.push(TemplatePart::Field(parse_field(name.trim())?));
            }
            '}' => return Err(invalid("has a } without its {; write {{ or }} for a literal brace")),
            other => text.push(other),
        }
    }
    pieces.push(TemplatePart::Text(text));
    Ok(pieces)
}

impl ValueSource {
    /// Parses the `using` of a change. Errors: `InvalidArgument`.
    pub(super) fn new(using: &Using) -> Result<Self> {
        Ok(match using {
            Using::Type(kind) => Self::Type(*kind),
            Using::Value(value) => Self::Value(unwrap_exact_numbers(value)?),
            Using::Values(values) => {
                let values = values.iter().map(|(old, new)| Ok((old.clone(), unwrap_exact_numbers(new)?)));
                Self::Values(values.collect::<Result<_>>()?)
            }
            Using::Template(template) => Self::Template(parse_template(template)?),
        })
    }

    /// The new value of a field; `None` if there is none. Errors: the rule that the old value breaks.
    pub(super) fn new_value(&self, tree: &mut Tree, id: &str, old: Option<&str>) -> Result<Option<String>, String> {
        match (self, old) {
            (Self::Value(value), _) => Ok(Some(value.clone())),
            (Self::Uuid(seed), _) => Ok(Some(generated::uuid(seed, id).to_string())),
            (Self::Type(kind), Some(old)) => match convert(old, *kind) {
                Some(new) => Ok(Some(new.into_owned())),
                None => Err(format!("is {}, which cannot be converted to {}", shortened(old), type_name(*kind))),
            },
            (Self::Values(values), Some(old)) => match scalar_text(old).and_then(|text| values.get(text.as_ref())) {
                Some(new) => Ok(Some(new.clone())),
                None => Err(format!("is {}, for which `using` has no value", shortened(old))),
            },
            (Self::Type(_) | Self::Values(_), None) => Ok(None),
            (Self::Template(pieces), _) => render_template(pieces, tree),
        }
    }
}

fn shortened(text: &str) -> String {
    if text.chars().count() <= MAX_SHOWN_CHARS {
        text.into()
    } else {
        text.chars().take(MAX_SHOWN_CHARS).chain("...".chars()).collect()
    }
}

fn type_name(kind: FieldType) -> &'static str {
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
        FieldType::Decimal => "a decimal",
        FieldType::Uuid => "a UUID",
    }
}

/// A scalar as plain text.
fn scalar_text(json: &str) -> Option<Cow<'_, str>> {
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

/// Converts a value to another type, if that is possible without rounding or truncation.
fn convert(json: &str, kind: FieldType) -> Option<Cow<'_, str>> {
    let number = |number: &Decimal| {
        let text = number.to_json();
        // Schemas support only 64-bit integers.
        let fits = kind != FieldType::Integer || text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok();
        fits.then_some(Cow::Owned(text))
    };
    match (kind, Value::read(json)?) {
        (FieldType::Any, _)
        | (FieldType::String | FieldType::Date | FieldType::Datetime | FieldType::Uuid, Value::Text(_))
        | (FieldType::Boolean, Value::Bool(_))
        | (FieldType::Array, Value::List(_))
        | (FieldType::Object, Value::Object(_)) => Some(Cow::Borrowed(json)),
        (FieldType::String, Value::Number(_) | Value::Bool(_)) => Some(Cow::Owned(quoted(&scalar_text(json)?))),
        (FieldType::Integer | FieldType::Number | FieldType::Decimal, Value::Number(value)) => number(&value),
        (FieldType::Integer | FieldType::Number | FieldType::Decimal, Value::Text(text)) => {
            number(&Decimal::parse(std::str::from_utf8(&text).ok()?.trim())?)
        }
        (FieldType::Boolean, Value::Text(_) | Value::Number(_)) => match scalar_text(json)?.as_ref() {
            "true" | "1" => Some(Cow::Borrowed("true")),
            "false" | "0" => Some(Cow::Borrowed("false")),
            _ => None,
        },
        (FieldType::Array, _) => Some(Cow::Owned(format!("[{json}]"))),
        _ => None,
    }
}

/// A template, filled in with the values of its fields; `None` if one of them is missing.
fn render_template(pieces: &[TemplatePart], tree: &mut Tree) -> Result<Option<String>, String> {
    let mut text = String::new();
    for piece in pieces {
        match piece {
            TemplatePart::Text(part) => text.push_str(part),
            TemplatePart::Field(names) => {
                let Ok(Some(value)) = non_null_value(tree, names) else { return Ok(None) };
                let name = || super::path::to_dotted(names);
                text.push_str(&scalar_text(&value).ok_or_else(|| {
                    format!("cannot be made: {} is {}, which cannot be part of a string", name(), shortened(&value))
                })?);
            }
        }
    }
    Ok(Some(quoted(&text)))
}
