//! Parses the sort orders of `--sort` and of index definitions: `item, -at`, `at desc`, `at:desc`, `{at: -1}`.

use meshstore_client::SortField;
use meshstore_notation::{mongosh, syntax::members};
use serde_json::Value as Json;

use crate::failure::Failure;

/// The keywords for a sort direction, and whether each means descending.
const ORDERS: [(&str, bool); 6] =
    [("desc", true), ("descending", true), ("-1", true), ("asc", false), ("ascending", false), ("1", false)];
/// Plausible direction keywords that are not supported. Without this list they would be parsed as part of the field
/// name.
const REJECTED_ORDERS: [&str; 7] = ["down", "up", "reverse", "reversed", "dsc", "decreasing", "increasing"];

/// Parses fields that are separated by commas. A leading minus or a trailing `desc` means descending order. Errors: the
/// text is malformed.
pub(crate) fn parse_fields(text: &str) -> Result<Vec<SortField>, Failure> {
    if text.trim_start().starts_with(['{', '[']) {
        return mongosh::to_json(text).ok().and_then(|json| parse_json(&json)).ok_or_else(|| invalid_order(text));
    }
    text.split(',').map(str::trim).filter(|field| !field.is_empty()).map(field).collect()
}

fn invalid_order(text: &str) -> Failure {
    Failure::usage(format!(
        "{text:?} is not a sort order: separate fields with commas, and put a minus before descending ones, like item,-at"
    ))
}

fn field(text: &str) -> Result<SortField, Failure> {
    let suffix = text
        .rsplit_once(|char: char| char.is_whitespace() || char == ':')
        .map(|(field, order)| (field.trim(), order.to_lowercase()));
    if let Some((field, order)) = &suffix {
        if let Some((_, descending)) = ORDERS.iter().find(|(word, _)| word == order) {
            return match field.is_empty() || field.starts_with('-') {
                true => Err(invalid_order(text)),
                false => Ok(SortField { field: (*field).to_owned(), descending: *descending }),
            };
        }
        if REJECTED_ORDERS.contains(&order.as_str()) {
            return Err(invalid_order(text));
        }
    }
    if text.starts_with("--") {
        return Err(Failure::usage(format!("{text} is an option, but a sort order like item,-at is expected here")));
    }
    Ok(match (text.strip_prefix('-'), text.strip_prefix('+')) {
        (Some(field), _) => SortField::descending(field.trim()),
        (None, field) => SortField::ascending(field.unwrap_or(text).trim()),
    })
}

/// Parses a sort order in the JSON form of document database drivers: an object, or a list of fields or pairs.
fn parse_json(text: &str) -> Option<Vec<SortField>> {
    let convert = |field: &str, order: &Json| {
        let descending = match order {
            Json::Number(number) => match number.as_f64() {
                Some(1.0) => false,
                Some(-1.0) => true,
                _ => return None,
            },
            order => ORDERS.iter().find(|(word, _)| order.as_str() == Some(word))?.1,
        };
        Some(SortField { field: field.to_owned(), descending })
    };
    if let Some(members) = members(text) {
        return members.iter().map(|(field, order)| convert(field, &order.parse().ok()?)).collect();
    }
    let items: Vec<Json> = serde_json::from_str(text).ok()?;
    let item = |item: &Json| match item {
        Json::String(text) => field(text).ok(),
        Json::Array(pair) => match pair.as_slice() {
            [Json::String(field), order] => convert(field, order),
            _ => None,
        },
        _ => None,
    };
    items.iter().map(item).collect()
}

/// Formats a sort order as text, such as `item,-at`.
pub(crate) fn format_fields(fields: &[SortField]) -> String {
    let convert =
        |SortField { field, descending }: &SortField| format!("{}{field}", if *descending { "-" } else { "" });
    fields.iter().map(convert).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sort_orders_are_parsed_in_all_notations() {
        let both = [SortField::ascending("name"), SortField::descending("age")];
        for text in [
            "name,-age",
            "name, -age",
            "+name, - age",
            "name asc, age desc",
            "name, age DESC",
            "name,\u{a0}age\u{a0}desc",
            "name:asc,age:desc",
            "name:1,age:-1",
            r#"{"name": 1, "age": -1}"#,
            "{name: 'asc', 'age': 'desc'}",
            r#"["name", "-age"]"#,
            r#"[["name", 1], ["age", -1]]"#,
        ] {
            assert_eq!(parse_fields(text).unwrap(), both, "{text}");
        }
        assert_eq!(format_fields(&both), "name,-age");
        assert!(parse_fields("").unwrap().is_empty());
        assert_eq!(
            parse_fields("first name, a:b").unwrap(),
            [SortField::ascending("first name"), SortField::ascending("a:b")]
        );
        assert_eq!(
            parse_fields(r#"{"z": -1, "a": 1}"#).unwrap(),
            [SortField::descending("z"), SortField::ascending("a")]
        );
    }

    #[test]
    fn an_invalid_sort_order_is_rejected() {
        for text in ["age down", "-age desc", "--limit", "name,:desc", r#"{"age": 2}"#, r#"{"age""#, "[1]"] {
            assert!(matches!(parse_fields(text), Err(Failure::Usage(_))), "{text}");
        }
    }
}
