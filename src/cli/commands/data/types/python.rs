//! Generates Python dataclasses for collections, for use with the `meshstore` package.
//!
//! The metadata of a field tells the package its stored name, and which field collects the undeclared ones.

use std::fmt::Write as _;

use meshstore_api::model::schema::{FieldRules, FieldType};
use serde_json::{Value, json};

use super::{Code, DocumentType, Fields, ID, comment_lines, element, literals, snake_case, type_name};

const IMPORTS: &str = "\
# ruff: noqa

from __future__ import annotations

import dataclasses as dc
import datetime as dt
from decimal import Decimal
from typing import Any, ClassVar, Literal, Optional, Union
";
/// The alias of `uuid.UUID`, chosen so that no generated class or field can shadow it.
const UUID: &str = "_UUID";
const RESERVED_TYPES: [&str; 9] =
    ["Any", "ClassVar", "Decimal", "Union", "Literal", "Optional", "None", "True", "False"];
/// Python's keywords, and the names that a field would shadow in the annotations after it.
const RESERVED_FIELDS: [&str; 42] = [
    "and", "as", "assert", "async", "await", "break", "class", "continue", "def", "del", "elif", "else", "except",
    "finally", "for", "from", "global", "if", "import", "in", "is", "lambda", "nonlocal", "not", "or", "pass", "raise",
    "return", "try", "while", "with", "yield", "bool", "dc", "dict", "dt", "float", "int", "list", "str", "other", "",
];
const OTHER: &str = "    #: All other fields.\n    \
                     other: dict[str, Any] = dc.field(default_factory=dict, metadata={\"rest\": True})\n";

/// Generates the source file for `collections`. `header` is its leading comment.
pub(super) fn file(header: &str, collections: &[DocumentType]) -> String {
    let mut code = Code::new(format!("# {header}\n{IMPORTS}"), &RESERVED_TYPES);
    for collection in collections {
        class(&mut code, &collection.type_name, &collection.fields, Some(collection));
    }
    match code.text.contains(UUID) {
        true => code.text.replacen(IMPORTS, &format!("{IMPORTS}from uuid import UUID as {UUID}\n"), 1),
        false => code.text,
    }
}

/// Writes the class for a collection's documents, or for a nested object if `collection` is `None`. Returns its name.
fn class(code: &mut Code, name: &str, fields: &Fields, collection: Option<&DocumentType>) -> String {
    let name = code.unique_name(name);
    let mut text = format!("\n\n@dc.dataclass\nclass {name}:\n");
    if let Some(collection) = collection {
        let _ = writeln!(text, "    {}\n", json!(collection.description));
        let _ = writeln!(text, "    __collection__: ClassVar[str] = {}\n", json!(collection.name));
    }
    let id = Fields { rules: FieldRules { kind: FieldType::String, ..FieldRules::default() }, ..Fields::default() };
    let id = collection.filter(|_| !fields.children.contains_key(ID)).map(|_| (ID, &id));
    let mut all: Vec<_> = fields.children.iter().map(|(field, child)| (field.as_str(), child)).chain(id).collect();
    // Fields with a default must follow those without one.
    all.sort_by_key(|(_, child)| !child.is_mandatory());
    let mut taken: Vec<String> = Vec::new();
    for (field, child) in all {
        let kind = match child.children.is_empty() {
            true => kind(&child.rules),
            false => class(code, &format!("{name}{}", type_name(field)), child, None),
        };
        let mut identifier = snake_case(field.trim_start_matches(|char: char| !char.is_alphanumeric()));
        while RESERVED_FIELDS.contains(&identifier.as_str()) || taken.contains(&identifier) {
            identifier.push('_');
        }
        for line in comment_lines(&child.rules.description) {
            let _ = writeln!(text, "    #: {line}");
        }
        let _ =
            writeln!(text, "    {identifier}: {}", declaration(&kind, child, (identifier != field).then_some(field)));
        taken.push(identifier);
    }
    if collection.is_none_or(|collection| !collection.is_closed) {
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
    match (field.is_mandatory(), metadata.join(", ").as_str()) {
        (true, "") => kind.into(),
        (true, metadata) => format!("{kind} = dc.field(metadata={{{metadata}}})"),
        (false, "") => format!("{optional} = None"),
        (false, metadata) => format!("{optional} = dc.field(default=None, metadata={{{metadata}}})"),
    }
}

fn kind(rules: &FieldRules) -> String {
    if let Some(values) = literals(rules)
        .filter(|_| !matches!(rules.kind, FieldType::Date | FieldType::Datetime | FieldType::Decimal | FieldType::Uuid))
    {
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
        // A plain `float` would lose digits when a document is read and written back.
        FieldType::Number => "Union[int, float, Decimal]".into(),
        FieldType::Boolean => "bool".into(),
        FieldType::Object => "dict[str, Any]".into(),
        FieldType::Array => format!("list[{}]", kind(&element(rules))),
        FieldType::Date => "dt.date".into(),
        FieldType::Datetime => "dt.datetime".into(),
        FieldType::Decimal => "Decimal".into(),
        FieldType::Uuid => UUID.into(),
    }
}
