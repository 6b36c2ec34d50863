//! Recognises personal data (PII) by the marks that contracts use: tags, classifications and custom properties.

use serde_json::Value;

use super::{list, text};
use crate::registry::exact;

/// Words for personal data, in lower case and without separators.
const PERSONAL_TERMS: [&str; 12] = [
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
const PREFIXES: [&str; 4] = ["is", "has", "contains", "holds"];
/// Custom properties whose value is a classification.
const CLASSIFICATION_PROPERTIES: [&str; 8] = [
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
const NEGATIVES: [&str; 7] = ["", "false", "no", "none", "n", "0", "null"];

/// A word in lower case, without separators.
fn normalize(word: &str) -> String {
    word.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn is_personal_term(word: &str) -> bool {
    let word = normalize(word);
    let is_prefixed =
        PREFIXES.iter().filter_map(|prefix| word.strip_prefix(prefix)).any(|rest| PERSONAL_TERMS.contains(&rest));
    is_prefixed || PERSONAL_TERMS.contains(&word.as_str())
}

/// Whether a value means "yes".
fn is_truthy(value: &Value) -> bool {
    if let Some(number) = exact::number(value) {
        return number.digits() > 0;
    }
    match value {
        Value::Null | Value::Number(_) => false,
        Value::Bool(flag) => *flag,
        Value::String(text) => !NEGATIVES.contains(&normalize(text).as_str()),
        Value::Array(elements) => !elements.is_empty(),
        Value::Object(members) => !members.is_empty(),
    }
}

/// Whether a tag marks personal data. A tag is a word, or a name with a value: `classification:PII`, `pii=true`.
fn tag_is_personal(tag: &str) -> bool {
    match tag.split_once([':', '=']) {
        Some((name, value)) if is_personal_term(name) => is_truthy(&value.into()),
        Some((_, value)) => is_personal_term(value),
        None => is_personal_term(tag),
    }
}

/// Whether the value of a custom property marks personal data. It may be a word, a list, or an object like `{is_pii: true}`.
fn value_is_personal(value: &Value) -> bool {
    match value {
        Value::String(text) => tag_is_personal(text),
        Value::Array(elements) => elements.iter().any(value_is_personal),
        Value::Object(members) => members.iter().any(|(name, value)| is_personal_term(name) && is_truthy(value)),
        _ => false,
    }
}

/// Whether a schema, field or contract is itself marked as personal data.
pub fn is_marked_personal(value: &Value) -> bool {
    let is_personal_property = |property: &Value| {
        let name = text(property, "property");
        let value = property.get("value").unwrap_or(&Value::Null);
        (is_personal_term(name) && is_truthy(value))
            || (CLASSIFICATION_PROPERTIES.contains(&normalize(name).as_str()) && value_is_personal(value))
    };
    list(value, "tags").iter().filter_map(Value::as_str).any(tag_is_personal)
        || tag_is_personal(text(value, "classification"))
        || list(value, "customProperties").iter().any(is_personal_property)
}

/// Whether a schema, or any field in it, is marked as personal data.
pub fn contains_personal_data(schema: &Value) -> bool {
    let map = schema.get("map").into_iter().flat_map(|map| [map.get("key"), map.get("value")]).flatten();
    is_marked_personal(schema)
        || list(schema, "properties").iter().chain(schema.get("items")).chain(map).any(contains_personal_data)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn common_pii_marks_are_recognised_case_insensitively() {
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
            assert!(is_marked_personal(&marked), "{marked}");
            let nested = json!({"properties": [{"name": "a", "items": {"properties": [marked]}}]});
            assert!(contains_personal_data(&nested), "{nested}");
            assert!(contains_personal_data(&json!({"properties": [{"map": {"key": {}, "value": marked}}]})));
        }
    }

    #[test]
    fn negated_and_unrelated_marks_are_ignored() {
        for other in [
            json!({"tags": ["pii=false", "persona", "graph"], "classification": "public"}),
            json!({"customProperties": [{"property": "isPii", "value": false}, {"property": "pii", "value": "no"}]}),
            json!({"customProperties": [{"property": "privacy", "value": {"is_pii": false}}, {"property": "owner", "value": "personal"}]}),
        ] {
            assert!(!contains_personal_data(&other), "{other}");
        }
    }
}
