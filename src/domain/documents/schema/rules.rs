//! The rules of single fields, which are checked as JSON Schemas.

use std::collections::BTreeMap;

use jsonschema::{PatternOptions, Validator};
use meshstore_api::{
    Error, Result,
    model::schema::{FieldRules, FieldType},
};
use serde_json::{Map, Value, json};

use super::number_rules::{Bound, NumberRules, without_exclusive};
use crate::{
    documents::json::{
        datetime,
        path::{self, Path},
    },
    query::value::{self, Segment},
};

/// Longest prefix of a validator's message that is reported, in characters.
const MAX_MESSAGE_CHARS: usize = 200;
/// Maximum memory for a compiled pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 64 << 10;
/// Keywords by which a schema refers to another, or to itself.
const REF_KEYWORDS: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

/// A field and its rules.
#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    path: Vec<Segment>,
    /// The JSON of its rules, as it was declared.
    text: String,
    required: bool,
    unique: bool,
    kind: FieldType,
    validator: Validator,
    number_rules: NumberRules,
}

/// The value of a field, which is reached through objects only; `None` if it is missing or null.
pub(super) fn find<'v>(document: &'v Value, name: &str) -> Option<&'v Value> {
    name.split('.').try_fold(document, |value, name| value.get(name)).filter(|value| !value.is_null())
}

/// Whether a field, or an object on its path, is given as null.
pub(super) fn is_null(document: &Value, name: &str) -> bool {
    let member = |value, name| if Value::is_null(value) { Some(value) } else { Value::get(value, name) };
    name.split('.').try_fold(document, member).is_some_and(Value::is_null)
}

/// The JSON Schema for the rules of a field, without those that [`NumberRules`] checks.
fn json_schema(rules: &FieldRules) -> Value {
    let FieldRules { kind, values, pattern, items, .. } = rules;
    let mut schema = Map::new();
    let mut put = |name: &str, value: Value| {
        schema.insert(name.into(), value);
    };
    match kind {
        FieldType::Any => {}
        FieldType::Date | FieldType::Datetime => {
            put("type", "string".into());
            put("format", if *kind == FieldType::Date { "date".into() } else { "date-time".into() });
        }
        FieldType::Decimal => put("type", "number".into()),
        FieldType::Uuid => {
            put("type", "string".into());
            put("format", "uuid".into());
        }
        kind => put("type", json!(kind)),
    }
    if let Some(values) = values.as_ref().filter(|values| !values.is_empty()) {
        put("enum", values.clone().into());
    }
    if !pattern.is_empty() {
        put("pattern", pattern.as_str().into());
    }
    let numbers = [("minimum", &rules.minimum), ("maximum", &rules.maximum)];
    for (name, number) in numbers {
        number.iter().for_each(|number| put(name, Value::Number(number.clone())));
    }
    let counts = [
        ("minLength", rules.min_length),
        ("maxLength", rules.max_length),
        ("minItems", rules.min_items),
        ("maxItems", rules.max_items),
    ];
    for (name, count) in counts {
        count.iter().for_each(|count| put(name, (*count).into()));
    }
    items.iter().for_each(|items| put("items", without_exclusive(items.clone())));
    schema.into()
}

/// Whether a schema refers to another, or to itself.
fn has_ref(schema: &Value) -> bool {
    match schema {
        Value::Object(members) => {
            members.iter().any(|(name, value)| REF_KEYWORDS.contains(&name.as_str()) || has_ref(value))
        }
        Value::Array(elements) => elements.iter().any(has_ref),
        _ => false,
    }
}

impl Field {
    /// Compiles the rules of a field; `text` is their declared JSON. Errors: `InvalidArgument`.
    pub(super) fn new(name: &str, rules: &FieldRules, text: &str) -> Result<Self> {
        let location = format!("schema.fields.{name}");
        let Path::Member(path) = path::parse(&location, name)? else {
            return Err(Error::invalid(location, name, "must be a field of the document itself"));
        };
        if rules.items.as_ref().is_some_and(has_ref) {
            return Err(Error::invalid(format!("{location}.items"), "", "must be written out: $ref is not supported"));
        }
        // These patterns run in linear time, whatever a caller declares.
        let patterns = PatternOptions::regex().size_limit(MAX_PATTERN_BYTES).dfa_size_limit(MAX_PATTERN_BYTES);
        let options = jsonschema::options().should_validate_formats(true).with_pattern_options(patterns);
        let validator = options.build(&json_schema(rules));
        let validator =
            validator.map_err(|error| Error::invalid(&location, "", format!("has invalid rules: {error}")))?;
        let field = Self {
            name: name.into(),
            path,
            text: text.into(),
            required: rules.required,
            unique: rules.unique,
            kind: rules.kind,
            validator,
            number_rules: NumberRules::read(text),
        };
        let constant = rules.default.as_ref().filter(|_| rules.generated_default().is_none());
        match constant.and_then(|default| field.validator_error(default)) {
            Some(rule) => Err(Error::invalid(format!("{location}.default"), "", rule)),
            None => Ok(field),
        }
    }

    /// The JSON text of one of its rules.
    pub(super) fn rule_json(&self, keyword: &str) -> Option<&str> {
        value::find(&self.text, &[Segment::named(keyword.into())])
    }

    /// The bounds for its numbers.
    pub(super) fn bounds(&self) -> &[Bound] {
        self.number_rules.bounds()
    }

    /// The rule that a value breaks, if any; `text` is the value as it was written.
    pub(super) fn violation(&self, value: &Value, text: &str) -> Option<String> {
        self.validator_error(value).or_else(|| {
            let violation = self.number_rules.violation(text)?;
            Some(format_message(&violation.rule, &violation.location))
        })
    }

    /// The rule that a value breaks according to the validator, if any.
    fn validator_error(&self, value: &Value) -> Option<String> {
        if self.unique && value.as_array().is_some_and(|elements| elements.contains(&Value::Null)) {
            return Some("must not contain null, because it is unique".into());
        }
        if self.kind == FieldType::Uuid && value.as_str().is_some_and(|text| text.contains(char::is_uppercase)) {
            return Some("must be a UUID in lower case, so that equal ones are found".into());
        }
        let error = self.validator.validate(value).err()?;
        if let Some(hint) = value.as_str().filter(|_| self.kind == FieldType::Datetime).and_then(datetime::format_hint)
        {
            return Some(hint.into());
        }
        Some(format_message(&error.to_string(), &error.instance_path().to_string()))
    }

    /// Whether some of its rules depend on all digits of a number.
    pub(super) fn has_number_rules(&self) -> bool {
        !self.number_rules.is_empty()
    }

    /// The rule that its value in a document breaks, if any. `members` are the texts of the document's members. A missing
    /// value counts as null.
    pub(super) fn first_violation(&self, document: &Value, members: &BTreeMap<String, &str>) -> Option<String> {
        if let Some((parent, _)) = self.name.rsplit_once('.') {
            let mut names = String::new();
            for name in parent.split('.') {
                names = if names.is_empty() { name.into() } else { format!("{names}.{name}") };
                if find(document, &names).is_some_and(|value| !value.is_object()) {
                    return Some(format!("cannot be reached: {names} is not an object"));
                }
            }
        }
        match find(document, &self.name) {
            None => self.required.then(|| "is required".into()),
            Some(value) => {
                let text =
                    self.path.split_first().and_then(|(first, rest)| value::find(members.get(first.name())?, rest));
                self.violation(value, text.unwrap_or_default())
            }
        }
    }
}

/// A message of the validator, shortened, with the location in the value.
fn format_message(rule: &str, location: &str) -> String {
    let message: String = rule.chars().take(MAX_MESSAGE_CHARS).collect();
    if location.is_empty() { message } else { format!("{message} (at {location})") }
}
