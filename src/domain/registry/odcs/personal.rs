//! Recognises personal data by the marks that contracts use: tags, classifications and custom properties.

use serde_json::Value;

use super::{super::exact, list, text};

/// Words for personal data, in lower case and without separators.
const PERSONAL: [&str; 12] = [
    "pii",
    "spii",
    "phi",
    "personal",
    "personaldata",
    "personalinformation",
    "personallyidentifiable",
    "personallyidentifiableinformation",
    "sensitivepersonaldata",
    "sensitivepersonalinformation",
    "specialcategorydata",
    "protectedhealthinformation",
];
/// Prefixes that these words may have: `isPii`, `contains_personal_data`.
const FRONTS: [&str; 4] = ["is", "has", "contains", "holds"];
/// Custom properties whose value is a classification.
const CLASSES: [&str; 8] = [
    "classification",
    "dataclassification",
    "sensitivity",
    "datasensitivity",
    "privacy",
    "privacyclass",
    "datacategory",
    "confidentiality",
];
/// Values that mean "no".
const NOT: [&str; 7] = ["", "false", "no", "none", "n", "0", "null"];

/// A word in lower case, without separators.
fn bare(word: &str) -> String {
    word.chars().filter(|one| one.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn is_mark(word: &str) -> bool {
    let word = bare(word);
    let without = FRONTS.iter().filter_map(|front| word.strip_prefix(front)).any(|rest| PERSONAL.contains(&rest));
    without || PERSONAL.contains(&word.as_str())
}

/// Whether a value means "yes".
fn is_set(value: &Value) -> bool {
    if let Some(number) = exact::number(value) {
        return number.digits() > 0;
    }
    match value {
        Value::Null | Value::Number(_) => false,
        Value::Bool(is) => *is,
        Value::String(text) => !NOT.contains(&bare(text).as_str()),
        Value::Array(all) => !all.is_empty(),
        Value::Object(members) => !members.is_empty(),
    }
}

/// Whether a tag marks personal data. A tag is a word, or a name with a value: `classification:PII`, `pii=true`.
fn is_marked(tag: &str) -> bool {
    match tag.split_once([':', '=']) {
        Some((name, value)) if is_mark(name) => is_set(&value.into()),
        Some((_, value)) => is_mark(value),
        None => is_mark(tag),
    }
}

/// Whether the value of a custom property marks personal data. It may be a word, a list, or an object like `{is_pii: true}`.
fn says_so(value: &Value) -> bool {
    match value {
        Value::String(text) => is_marked(text),
        Value::Array(all) => all.iter().any(says_so),
        Value::Object(members) => members.iter().any(|(name, value)| is_mark(name) && is_set(value)),
        _ => false,
    }
}

/// Whether a schema, field or contract is itself marked as personal data.
pub fn is_said(value: &Value) -> bool {
    let custom = |property: &Value| {
        let name = text(property, "property");
        let value = property.get("value").unwrap_or(&Value::Null);
        (is_mark(name) && is_set(value)) || (CLASSES.contains(&bare(name).as_str()) && says_so(value))
    };
    list(value, "tags").iter().filter_map(Value::as_str).any(is_marked)
        || is_marked(text(value, "classification"))
        || list(value, "customProperties").iter().any(custom)
}

/// Whether a schema, or any field in it, is marked as personal data.
pub fn is_in(schema: &Value) -> bool {
    let map = schema.get("map").into_iter().flat_map(|map| [map.get("key"), map.get("value")]).flatten();
    is_said(schema) || list(schema, "properties").iter().chain(schema.get("items")).chain(map).any(is_in)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_usual_marks_are_known_in_any_case() {
        for marked in [
            json!({"tags": ["PII"]}),
            json!({"tags": ["finance", "personal-data"]}),
            json!({"tags": ["classification:PII"]}),
            json!({"tags": ["pii=true"]}),
            json!({"classification": "Personal"}),
            json!({"classification": "personal data"}),
            json!({"customProperties": [{"property": "isPii", "value": true}]}),
            json!({"customProperties": [{"property": "contains_PII", "value": "Yes"}]}),
            json!({"customProperties": [{"property": "privacy", "value": {"is_pii": true}}]}),
            json!({"customProperties": [{"property": "dataClassification", "value": "PII"}]}),
        ] {
            assert!(is_said(&marked), "{marked}");
            let nested = json!({"properties": [{"name": "a", "items": {"properties": [marked]}}]});
            assert!(is_in(&nested), "{nested}");
            assert!(is_in(&json!({"properties": [{"map": {"key": {}, "value": marked}}]})));
        }
    }

    #[test]
    fn what_is_said_not_to_be_so_is_not() {
        for other in [
            json!({"tags": ["pii=false", "persona", "graph"], "classification": "public"}),
            json!({"customProperties": [{"property": "isPii", "value": false}, {"property": "pii", "value": "no"}]}),
            json!({"customProperties": [{"property": "privacy", "value": {"is_pii": false}}, {"property": "owner", "value": "personal"}]}),
        ] {
            assert!(!is_in(&other), "{other}");
        }
    }
}
