//! The versions of the standard, and the validation of contracts against the JSON Schema of their version.

use std::{collections::BTreeSet, sync::OnceLock};

use jsonschema::{
    JsonType, ValidationError, Validator,
    error::{TypeKind, ValidationErrorKind as Kind},
};
use meshstore_api::{Error, Result, model::registry::Finding};
use serde_json::Value;

use super::{layout, text};
use crate::registry::exact;

/// Max problems that an error lists.
const MAX_LISTED: usize = 10;
/// Longest description of a problem, in characters.
const MAX_PROBLEM_CHARS: usize = 300;
/// This version's schema also accepts contracts of earlier versions.
const LENIENT: &str = "v3.1.0";
/// The last version with the old layout. Its schema also corrects those of v2.2.0 and v2.2.1.
const LAST_V2: &str = "v2.2.2";
const NEWEST: &str = "v3.2.0";

struct Schema {
    /// The versions that it covers.
    versions: &'static [&'static str],
    json: &'static str,
    validator: OnceLock<std::result::Result<Validator, String>>,
}

macro_rules! schemas {
    ($($file:literal for $($version:literal)+;)+) => {
        [$(Schema {
            versions: &[$($version),+],
            json: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../schemas/odcs-", $file, ".json")),
            validator: OnceLock::new(),
        }),+]
    };
}

static SCHEMAS: [Schema; 6] = schemas! {
    "v2.2.2" for "v2.2.0" "v2.2.1" "v2.2.2";
    "v3.0.0" for "v3.0.0";
    "v3.0.1" for "v3.0.1";
    "v3.0.2" for "v3.0.2";
    "v3.1.0" for "v3.1.0";
    "v3.2.0" for "v3.2.0";
};

fn validator(version: &str) -> Result<&'static Validator> {
    let schema = SCHEMAS.iter().find(|schema| schema.versions.contains(&version));
    let schema = schema.ok_or_else(|| Error::Unexpected(format!("no schema of the standard {version}")))?;
    let built = schema.validator.get_or_init(|| {
        let json: Value = serde_json::from_str(schema.json).map_err(|error| error.to_string())?;
        jsonschema::options().build(&json).map_err(|error| error.to_string())
    });
    built.as_ref().map_err(|error| Error::Unexpected(format!("the schema of the standard {version}: {error}")))
}

/// The version that a contract states. Errors: `InvalidArgument` if the registry does not know it.
fn version(document: &Value) -> Result<&str> {
    let known = || SCHEMAS.iter().flat_map(|schema| schema.versions);
    match document.get("apiVersion") {
        Some(Value::String(stated)) if known().any(|version| version == stated) => Ok(stated),
        Some(stated) if document.is_object() => {
            let value = stated.as_str().map_or_else(|| exact::display(stated), str::to_owned);
            let all: Vec<&str> = known().copied().collect();
            let rule = format!("must be a version of the Open Data Contract Standard: {}", all.join(", "));
            Err(Error::invalid("apiVersion", value, rule))
        }
        // Contracts with the old layout may leave out the version.
        None if layout::is_v2(document) => Ok(LAST_V2),
        _ => Ok(NEWEST),
    }
}

/// Validates a contract against the schema of its version. Returns a finding if it is valid only under a later version.
///
/// Errors: `InvalidArgument` with all locations.
pub(super) fn check(document: &Value) -> Result<Option<Finding>> {
    let document = &exact::round_numbers(document);
    let version = version(document)?;
    let violations = problems(validator(version)?, document);
    if violations.is_empty() {
        return Ok(None);
    }
    let is_valid_in = |version: &str| Ok::<_, Error>(validator(version)?.is_valid(document));
    let is_early_version = version != LENIENT && version != NEWEST;
    if is_early_version && is_valid_in(LENIENT)? {
        let message = format!(
            "the contract says {version}, but uses features that only {LENIENT} has: say `apiVersion: {LENIENT}`"
        );
        return Ok(Some(Finding { rule: "later-version".into(), place: "apiVersion".into(), message }));
    }
    let (listed, omitted) = violations.split_at(violations.len().min(MAX_LISTED));
    let omitted = if omitted.is_empty() { String::new() } else { format!("; and {} more", omitted.len()) };
    let mut newest = document.clone();
    if let Some(stated) = newest.get_mut("apiVersion") {
        *stated = NEWEST.into();
    }
    let hint = match version != NEWEST && validator(NEWEST)?.is_valid(&newest) {
        true => format!("; it is valid by {NEWEST}: say `apiVersion: {NEWEST}`"),
        false => String::new(),
    };
    let rule =
        format!("does not follow the Open Data Contract Standard {version}: {}{omitted}{hint}", listed.join("; "));
    Err(Error::invalid("contract", layout::id(document), rule))
}

/// All problems with their locations, without duplicates.
fn problems(validator: &Validator, document: &Value) -> Vec<String> {
    let errors: Vec<ValidationError<'_>> = validator.iter_errors(document).collect();
    describe_all(&errors, document)
}

fn describe_all(errors: &[ValidationError<'_>], document: &Value) -> Vec<String> {
    // The number of unknown members, if that is the error.
    let unknown_members = |error: &ValidationError<'_>| match error.kind() {
        Kind::UnevaluatedProperties { unexpected } => Some(unexpected.len()),
        _ => None,
    };
    let path_of = |error: &ValidationError<'_>| error.instance_path().as_str().to_owned();
    let others: BTreeSet<String> =
        errors.iter().filter(|error| unknown_members(error).is_none()).map(path_of).collect();
    // A validation error makes the validator also report the sibling members as unknown, and each subschema reports the
    // members that only other subschemas define. Such secondary errors are left out.
    let is_secondary_error = |error: &&ValidationError<'_>| {
        let Some(count) = unknown_members(error) else { return false };
        let path = path_of(error);
        others.iter().any(|other| other.strip_prefix(&path).is_some_and(starts_at_segment))
            || errors.iter().any(|sibling| {
                unknown_members(sibling).is_some_and(|other_count| other_count < count)
                    && *sibling.instance_path().as_str() == path
            })
    };
    let mut found = Vec::new();
    for error in errors.iter().filter(|error| !is_secondary_error(error)) {
        for problem in describe(error, document) {
            if !found.contains(&problem) {
                found.push(problem);
            }
        }
    }
    found
}

/// Whether the rest of a path, after a prefix was removed, begins at a segment.
fn starts_at_segment(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with('/')
}

/// Describes a problem and its location. If a value may have several forms, the one with the fewest problems is used.
fn describe(error: &ValidationError<'_>, document: &Value) -> Vec<String> {
    if let Kind::OneOfNotValid { context } | Kind::AnyOf { context } = error.kind() {
        let instance_path = error.instance_path().as_str();
        let has_matching_type = |branch: &&Vec<ValidationError<'static>>| {
            !branch.iter().any(|cause| {
                matches!(cause.kind(), Kind::Type { .. }) && cause.instance_path().as_str() == instance_path
            })
        };
        let closest =
            context.iter().filter(has_matching_type).map(|branch| describe_all(branch, document)).min_by_key(Vec::len);
        if let Some(closest) = closest.filter(|closest| !closest.is_empty()) {
            return closest;
        }
    }
    let path = display_path(error.instance_path().as_str(), document);
    let value = error.instance();
    let message = match error.kind() {
        Kind::Enum { options } => {
            let options: Vec<String> = options.as_array().into_iter().flatten().map(plain).collect();
            format!("{} is not one of {}", summarize(value), options.join(", "))
        }
        Kind::UnevaluatedProperties { unexpected } | Kind::AdditionalProperties { unexpected } => {
            format!("the standard has no member {} there", unexpected.join(", "))
        }
        // The number is not shown, because the validator has only its rounded form: 1.1 for 1.10.
        Kind::Type { kind: TypeKind::Single(JsonType::String) } if value.is_number() => {
            "must be a string, is a number: write it in quotes".into()
        }
        _ if value.is_object() || value.is_array() => error.masked_with("it").to_string(),
        _ => error.to_string(),
    };
    let message: String = message.chars().take(MAX_PROBLEM_CHARS).collect();
    vec![if path.is_empty() { message } else { format!("{path}: {message}") }]
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn summarize(value: &Value) -> String {
    match value {
        Value::Object(_) => "an object".into(),
        Value::Array(_) => "a list".into(),
        value => value.to_string(),
    }
}

/// Formats a JSON pointer for people: `schema.orders.total.logicalType`.
fn display_path(pointer: &str, document: &Value) -> String {
    let mut current = document;
    let mut segments = Vec::new();
    for part in pointer.split('/').skip(1) {
        let part = part.replace("~1", "/").replace("~0", "~");
        let child = match current {
            Value::Array(elements) => part.parse().ok().and_then(|index: usize| elements.get(index)),
            other => other.get(&part),
        };
        current = child.unwrap_or(&Value::Null);
        let name = ["name", "column", "table", "property", "server", "username"].map(|name| text(current, name));
        let name = name.into_iter().find(|name| !name.is_empty());
        match part.parse::<usize>() {
            Ok(_) => {
                // The name of a field follows that of its schema, without `properties` in between.
                if segments.len() > 1 && segments.last().is_some_and(|last| last == "properties" || last == "columns") {
                    segments.pop();
                }
                segments.push(name.map_or(part, str::to_owned));
            }
            Err(_) => segments.push(part),
        }
    }
    segments.join(".")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn contract(version: &str) -> Value {
        json!({"apiVersion": version, "kind": "DataContract", "id": "orders", "version": "1.0.0", "status": "draft"})
    }

    fn contract_with(version: &str, name: &str, value: Value) -> Value {
        let mut contract = contract(version);
        contract[name] = value;
        contract
    }

    fn error_message(document: &Value) -> String {
        check(document).unwrap_err().to_string()
    }

    #[test]
    fn every_bundled_schema_compiles() {
        for schema in &SCHEMAS {
            validator(schema.versions[0]).unwrap();
        }
    }

    #[test]
    fn each_version_has_a_schema_of_its_own() {
        for version in ["v3.0.0", "v3.0.1", "v3.0.2", "v3.1.0", "v3.2.0"] {
            assert_eq!(check(&contract(version)), Ok(None), "{version}");
        }
        // Since v3.2 a contract may leave out its status, and list the values of a field.
        let mut silent = contract("v3.2.0");
        silent.as_object_mut().unwrap().remove("status");
        assert_eq!(check(&silent), Ok(None));
        let fields = |version: &str| {
            contract_with(
                version,
                "schema",
                json!([{"name": "t", "properties": [{"name": "a", "enum": [{"value": 1}]}]}]),
            )
        };
        assert_eq!(check(&fields("v3.2.0")), Ok(None));
        let message = error_message(&fields("v3.1.0"));
        assert!(message.contains("schema.t.a") && message.contains("say `apiVersion: v3.2.0`"), "{message}");
        // Up to v3.0 `exclusiveMinimum` is a boolean; since v3.1 it is a limit.
        let bounds = json!({"minimum": 1, "exclusiveMinimum": true});
        let field = json!({"name": "a", "logicalType": "integer", "logicalTypeOptions": bounds});
        let schema = json!([{"name": "t", "properties": [field]}]);
        assert_eq!(check(&contract_with("v3.0.2", "schema", schema.clone())), Ok(None));
        assert!(
            error_message(&contract_with("v3.1.0", "schema", schema))
                .contains("schema.t.a.logicalTypeOptions.exclusiveMinimum")
        );
    }

    #[test]
    fn features_of_a_later_version_are_accepted_with_a_finding() {
        let finding = check(&contract_with("v3.0.2", "team", json!({"name": "sales"}))).unwrap().unwrap();
        assert!(finding.message.contains("say `apiVersion: v3.1.0`"), "{finding:?}");
    }

    #[test]
    fn an_unknown_version_is_refused_with_the_known_ones() {
        for wrong in [json!("3.1.0"), json!("v4.0.0"), json!(3.1)] {
            let message = error_message(&contract_with("", "apiVersion", wrong));
            assert!(message.contains("apiVersion") && message.contains("v2.2.2, v3.0.0"), "{message}");
        }
    }

    #[test]
    fn a_single_mistake_is_reported_once() {
        let field = |field: Value| contract_with("v3.1.0", "schema", json!([{"name": "t", "properties": [field]}]));
        let message = error_message(&field(json!({"name": "a", "logicalType": "text", "physicalType": "x"})));
        assert!(
            message.contains(r#"v3.1.0: schema.t.a.logicalType: "text" is not one of string, date, "#),
            "{message}"
        );
        assert!(!message.contains(';'), "{message}");
        let message = error_message(&field(json!({"name": "a", "colour": "red"})));
        assert!(
            message.contains("schema.t.a: the standard has no member colour there") && !message.contains(';'),
            "{message}"
        );
        let message =
            error_message(&contract_with("v3.1.0", "team", json!({"name": "x", "members": [{"name": "ada"}]})));
        assert!(message.contains(r#"team.members.ada: "username" is a required property"#), "{message}");
    }
}
