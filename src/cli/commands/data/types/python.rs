//! Writes the documents of collections as Python dataclasses, which the package `meshstore` takes.
//!
//! The metadata of a field tells the package its stored name, and which field takes all that are not declared.

use std::fmt::Write as _;

use meshstore_api::model::schema::{FieldRules, FieldType};
use serde_json::{Value, json};

use super::{Code, Described, Fields, ID, comment_lines, element, literals, snake_case, type_name};

const IMPORTS: &str = "\
# ruff: noqa

from __future__ import annotations

import dataclasses as dc
import datetime as dt
from decimal import Decimal
from typing import Any, ClassVar, Literal, Optional, Union
";
const TAKEN_TYPES: [&str; 9] = ["Any", "ClassVar", "Decimal", "Union", "Literal", "Optional", "None", "True", "False"];
/// Python's keywords, and the names that a field would hide from the annotations after it.
const TAKEN_FIELDS: [&str; 42] = [
    "and", "as", "assert", "async", "await", "break", "class", "continue", "def", "del", "elif", "else", "except",
    "finally", "for", "from", "global", "if", "import", "in", "is", "lambda", "nonlocal", "not", "or", "pass", "raise",
    "return", "try", "while", "with", "yield", "bool", "dc", "dict", "dt", "float", "int", "list", "str", "other", "",
];
const OTHER: &str = "    #: All other fields.\n    \
                     other: dict[str, Any] = dc.field(default_factory=dict, metadata={\"rest\": True})\n";

/// The file with the types of some collections. `about` is its first comment.
pub(super) fn file(about: &str, collections: &[Described]) -> String {
    let mut code = Code::new(format!("# {about}\n{IMPORTS}"), &TAKEN_TYPES);
    for collection in collections {
        class(&mut code, &collection.type_name, &collection.fields, Some(collection));
    }
    code.text
}

/// Writes the class of a collection's documents, or without `of` that of an object in them. Returns its name.
fn class(code: &mut Code, name: &str, fields: &Fields, of: Option<&Described>) -> String {
    let name = code.fresh(name);
    let mut text = format!("\n\n@dc.dataclass\nclass {name}:\n");
    if let Some(of) = of {
        let _ = writeln!(text, "    {}\n", json!(of.description));
        let _ = writeln!(text, "    __collection__: ClassVar[str] = {}\n", json!(of.name));
    }
    let id = Fields { rules: FieldRules { kind: FieldType::String, ..FieldRules::default() }, ..Fields::default() };
    let id = of.filter(|_| !fields.inner.contains_key(ID)).map(|_| (ID, &id));
    let mut all: Vec<_> = fields.inner.iter().map(|(field, below)| (field.as_str(), below)).chain(id).collect();
    // Fields with a default must follow those without one.
    all.sort_by_key(|(_, below)| !below.must_be_given());
    let mut taken: Vec<String> = Vec::new();
    for (field, below) in all {
        let kind = match below.inner.is_empty() {
            true => kind(&below.rules),
            false => class(code, &format!("{name}{}", type_name(field)), below, None),
        };
        let mut own = snake_case(field.trim_start_matches(|one: char| !one.is_alphanumeric()));
        while TAKEN_FIELDS.contains(&own.as_str()) || taken.contains(&own) {
            own.push('_');
        }
        for line in comment_lines(&below.rules.description) {
            let _ = writeln!(text, "    #: {line}");
        }
        let _ = writeln!(text, "    {own}: {}", declaration(&kind, below, Some(field).filter(|_| own != field)));
        taken.push(own);
    }
    if of.is_none_or(|of| !of.is_closed) {
        text.push_str(OTHER);
    }
    code.text.push_str(&text);
    name
}

/// The annotation of a field, with its default and metadata. `stored` is its name in documents, if that differs.
fn declaration(kind: &str, field: &Fields, stored: Option<&str>) -> String {
    let refers_to = Some(field.rules.references.as_str()).filter(|name| !name.is_empty());
    let metadata = [("name", stored), ("references", refers_to)].into_iter();
    let metadata: Vec<_> = metadata.filter_map(|(key, value)| Some(format!("\"{key}\": {}", json!(value?)))).collect();
    let optional = if kind == "Any" { kind.into() } else { format!("Optional[{kind}]") };
    match (field.must_be_given(), metadata.join(", ").as_str()) {
        (true, "") => kind.into(),
        (true, metadata) => format!("{kind} = dc.field(metadata={{{metadata}}})"),
        (false, "") => format!("{optional} = None"),
        (false, metadata) => format!("{optional} = dc.field(default=None, metadata={{{metadata}}})"),
    }
}

fn kind(rules: &FieldRules) -> String {
    if let Some(values) = literals(rules).filter(|_| !matches!(rules.kind, FieldType::Date | FieldType::Datetime)) {
        let literal = |value: &Value| match value {
            Value::Null => "None".into(),
            Value::Bool(true) => "True".into(),
            Value::Bool(false) => "False".into(),
            other => other.to_string(),
        };
        return format!("Literal[{}]", values.into_iter().map(literal).collect::<Vec<_>>().join(", "));
    }
    match rules.kind {
        FieldType::Any => "Any".into(),
        FieldType::String => "str".into(),
        FieldType::Integer => "int".into(),
        // As a float alone, a number would lose digits when its document is read and written back.
        FieldType::Number => "Union[int, float, Decimal]".into(),
        FieldType::Boolean => "bool".into(),
        FieldType::Object => "dict[str, Any]".into(),
        FieldType::Array => format!("list[{}]", kind(&element(rules))),
        FieldType::Date => "dt.date".into(),
        FieldType::Datetime => "dt.datetime".into(),
    }
}
