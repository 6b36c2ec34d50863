//! Generates Rust structs for collections, for use with serde.

use std::fmt::Write as _;

use meshstore_api::model::schema::{FieldRules, FieldType};
use serde_json::Value;

use super::{Code, DocumentType, Fields, comment_lines, element, snake_case, type_name};

const IMPORTS: &str = "\
use serde::{Deserialize, Serialize};
#[allow(unused_imports, reason = \"not every schema needs both\")]
use serde_json::{Map, Value};
";
/// Names that a generated type must not have, since the file uses them.
const RESERVED_TYPES: &[&str] = &["Deserialize", "Map", "Option", "Self", "Serialize", "String", "Value", "Vec"];
const KEYWORDS: &[&str] = &[
    "abstract", "as", "async", "await", "become", "box", "break", "const", "continue", "do", "dyn", "else", "enum",
    "extern", "false", "final", "fn", "for", "gen", "if", "impl", "in", "let", "loop", "macro", "match", "mod", "move",
    "mut", "override", "priv", "pub", "ref", "return", "static", "struct", "trait", "true", "try", "type", "typeof",
    "unsafe", "unsized", "use", "virtual", "where", "while", "yield",
];

/// Generates the source file for `collections`. `header` is its leading comment.
pub(super) fn file(header: &str, collections: &[DocumentType]) -> String {
    let mut code = Code::new(format!("//! {header}\n\n{IMPORTS}"), RESERVED_TYPES);
    for collection in collections {
        write_struct(&mut code, &collection.type_name, &collection.fields, Some(collection));
    }
    code.text
}

/// Writes the struct for a collection's documents, or for a nested object if `collection` is `None`. Returns its name.
fn write_struct(code: &mut Code, name: &str, fields: &Fields, collection: Option<&DocumentType>) -> String {
    let name = code.unique_name(name);
    let mut text = String::from("\n");
    write_doc_comment(collection.map_or("", |collection| &collection.description), "", &mut text);
    let _ = writeln!(text, "#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]\npub struct {name} {{");
    let is_open = collection.is_none_or(|collection| !collection.is_closed);
    let mut taken = if is_open { vec!["other".to_owned()] } else { Vec::new() };
    for (field, child) in &fields.children {
        let mut identifier = field_name(field);
        while taken.contains(&identifier) {
            identifier = format!("{}_", identifier.trim_start_matches("r#"));
        }
        let nested_name = format!("{name}{}", type_name(field));
        let kind = match child.children.is_empty() {
            true => kind(code, &nested_name, &child.rules),
            false => write_struct(code, &nested_name, child, None),
        };
        write_doc_comment(&child.rules.description, "    ", &mut text);
        let mut serde = Vec::new();
        if identifier.trim_start_matches("r#") != field {
            serde.push(format!("rename = {field:?}"));
        }
        if !child.rules.required {
            serde.push("default".into());
            serde.push("skip_serializing_if = \"Option::is_none\"".into());
        }
        if !serde.is_empty() {
            let _ = writeln!(text, "    #[serde({})]", serde.join(", "));
        }
        let kind = if child.rules.required { kind } else { format!("Option<{kind}>") };
        let _ = writeln!(text, "    pub {identifier}: {kind},");
        taken.push(identifier);
    }
    if is_open {
        text.push_str("    /// All other fields.\n    #[serde(flatten)]\n    pub other: Map<String, Value>,\n");
    }
    let _ = writeln!(code.text, "{text}}}");
    name
}

fn kind(code: &mut Code, enum_name: &str, rules: &FieldRules) -> String {
    let words: Option<Vec<&str>> = rules.values.iter().flatten().map(Value::as_str).collect();
    if let Some(words) = words.filter(|words| !words.is_empty()) {
        return write_enum(code, enum_name, &words);
    }
    match rules.kind {
        FieldType::Object => "Map<String, Value>".into(),
        FieldType::Array => format!("Vec<{}>", scalar(element(rules).kind)),
        kind => scalar(kind).into(),
    }
}

fn scalar(kind: FieldType) -> &'static str {
    match kind {
        FieldType::String | FieldType::Date | FieldType::Datetime | FieldType::Uuid => "String",
        FieldType::Integer => "i64",
        FieldType::Number | FieldType::Decimal => "f64",
        FieldType::Boolean => "bool",
        FieldType::Any | FieldType::Object | FieldType::Array => "Value",
    }
}

/// Writes the enum for a field that allows only these strings. Returns its name.
fn write_enum(code: &mut Code, preferred_name: &str, words: &[&str]) -> String {
    let name = code.unique_name(preferred_name);
    let mut text = format!(
        "\n#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]\npub enum {name} {{\n"
    );
    let mut seen = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let mut variant = type_name(word);
        while variant == "Self" || seen.contains(&variant) {
            variant.push('_');
        }
        let default = if at == 0 { "    #[default]\n" } else { "" };
        let _ = writeln!(text, "{default}    #[serde(rename = {word:?})]\n    {variant},");
        seen.push(variant);
    }
    let _ = writeln!(code.text, "{text}}}");
    name
}

fn field_name(name: &str) -> String {
    let snake = snake_case(name);
    match snake.as_str() {
        "self" | "super" | "crate" | "" => format!("{snake}_"),
        keyword if KEYWORDS.contains(&keyword) => format!("r#{keyword}"),
        _ => snake,
    }
}

fn write_doc_comment(description: &str, indent: &str, into: &mut String) {
    for line in comment_lines(description) {
        let _ = writeln!(into, "{indent}/// {line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_names_are_avoided() {
        let mut code = Code::new(String::new(), RESERVED_TYPES);
        assert_ne!(write_enum(&mut code, "Option", &["self"]), "Option");
        assert!(code.text.contains("    Self_,"), "{}", code.text);
    }
}
