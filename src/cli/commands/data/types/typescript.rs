//! Generates TypeScript interfaces for collections.

use std::fmt::Write as _;

use meshstore_api::model::schema::{FieldRules, FieldType};
use serde_json::json;

use super::{Code, DocumentType, Fields, ID, comment_lines, element, literals, type_name};

/// A branded id type. The optional brand accepts any plain string, but not the id of another collection.
const ID_TYPE: &str = "\
/** The id of a document in a collection. */
export type Id<Collection extends string, Value = string> = Value & { readonly __collection?: Collection };
";

/// Generates the source file for `collections`. `header` is its leading comment.
pub(super) fn file(header: &str, collections: &[DocumentType]) -> String {
    let mut code = Code::new(format!("// {header}\n\n{ID_TYPE}"), &["Id", "Array", "Record", "Date"]);
    for collection in collections {
        interface(&mut code, &collection.type_name, &collection.fields, Some(collection));
    }
    code.text
}

/// Writes the interface for a collection's documents, or for a nested object if `collection` is `None`. Returns its
/// name.
fn interface(code: &mut Code, name: &str, fields: &Fields, collection: Option<&DocumentType>) -> String {
    let name = code.unique_name(name);
    let mut text = format!(
        "\n{}export interface {name} {{\n",
        comment(collection.map_or("", |collection| &collection.description), "")
    );
    if let Some(collection) = collection.filter(|_| !fields.children.contains_key(ID)) {
        let _ = writeln!(text, "  {ID}?: Id<{}>;", json!(collection.name));
    }
    for (field, child) in &fields.children {
        let kind = match child.children.is_empty() {
            true => kind(&child.rules),
            false => interface(code, &format!("{name}{}", type_name(field)), child, None),
        };
        let kind = match child.is_mandatory() {
            true => format!(": {kind}"),
            false if child.rules.required || kind == "unknown" => format!("?: {kind}"),
            false => format!("?: {kind} | null"),
        };
        let _ = writeln!(text, "{}  {}{kind};", comment(&child.rules.description, "  "), member(field));
    }
    if collection.is_none_or(|collection| !collection.is_closed) {
        text.push_str("  [other: string]: unknown;\n");
    }
    let _ = writeln!(code.text, "{text}}}");
    name
}

fn kind(rules: &FieldRules) -> String {
    if rules.kind == FieldType::Datetime {
        return "Date".into();
    }
    if let Some(values) = literals(rules) {
        return values.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ");
    }
    let refers_to = (!rules.references.is_empty()).then(|| json!(rules.references));
    let any_id = |collection| format!("Id<{collection}, string | number>");
    match (rules.kind, refers_to) {
        (FieldType::Any, Some(collection)) => format!("{0} | Array<{0}>", any_id(collection)),
        (FieldType::Array, Some(collection)) if element(rules).kind == FieldType::Any => {
            format!("Array<{}>", any_id(collection))
        }
        (FieldType::Array, _) => format!("Array<{}>", kind(&element(rules))),
        (FieldType::String | FieldType::Uuid, Some(collection)) => format!("Id<{collection}>"),
        (FieldType::Integer, Some(collection)) => format!("Id<{collection}, number>"),
        (FieldType::String | FieldType::Date | FieldType::Datetime | FieldType::Uuid, _) => "string".into(),
        (FieldType::Integer | FieldType::Number | FieldType::Decimal, _) => "number".into(),
        (FieldType::Boolean, _) => "boolean".into(),
        (FieldType::Object, _) => "Record<string, unknown>".into(),
        (FieldType::Any, None) => "unknown".into(),
    }
}

/// The name of a member, quoted if it has to be.
fn member(name: &str) -> String {
    let is_plain = name.starts_with(|char: char| !char.is_ascii_digit())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
    if is_plain { name.into() } else { json!(name).to_string() }
}

/// A description as a comment with a trailing newline; empty if there is none.
fn comment(description: &str, indent: &str) -> String {
    let text = comment_lines(description).collect::<Vec<_>>().join(&format!("\n{indent} * "));
    if text.is_empty() { text } else { format!("{indent}/** {} */\n", text.replace("*/", "*\\/")) }
}
