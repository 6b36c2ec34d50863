//! Reads contracts from YAML or JSON, and checks them against the JSON Schema of their standard.
//!
//! [`standard`] has the versions of the standard with their schemas, [`layout`] converts contracts of v2.2, and [`personal`]
//! recognises personal data.

pub mod layout;
pub mod personal;
mod standard;

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        file_kind::FileKind,
        numbers::placeholder,
        registry::{ContractStatus, Finding},
    },
};
use serde::de::IgnoredAny;
use serde_json::Value;

use super::exact;
use crate::yaml;

/// Max findings that are reported at once.
const MAX_FINDINGS: usize = 100;

/// A contract that conforms to the standard.
#[derive(Clone, Debug, PartialEq)]
pub struct Odcs {
    /// The contract as it was written.
    pub document: Value,
    /// Suggestions for improvement.
    pub findings: Vec<Finding>,
}

/// A text member of an object; empty if it is missing.
pub(super) fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// The elements of a list member; empty if it is missing.
pub(super) fn list<'v>(value: &'v Value, name: &str) -> &'v [Value] {
    value.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

impl Odcs {
    /// Parses a contract. Errors: `InvalidArgument` if the text is not YAML or JSON, or violates the standard; the
    /// error names the location of each violation.
    pub fn parse(text: &str) -> Result<Self> {
        let invalid = |rule: String| Error::invalid("contract", "", rule);
        if text.len() > limits::VALUE_BYTES {
            return Err(invalid(format!("must be at most {} bytes long, is {}", limits::VALUE_BYTES, text.len())));
        }
        let document = parse_document(text).map_err(|error| invalid(format!("must be YAML or JSON: {error}")));
        document.and_then(Self::from_document).map_err(|error| FileKind::Contract.refused("contract", text, error))
    }

    /// Checks a parsed contract. Errors: `InvalidArgument`.
    pub(super) fn from_document(document: Value) -> Result<Self> {
        let version_finding = standard::check(&document)?;
        let converted = layout::to_v3(&document);
        let mut names = BTreeSet::new();
        if let Some(duplicate) = list(&converted, "schema").iter().find(|schema| !names.insert(text(schema, "name"))) {
            return Err(Error::invalid("schema", text(duplicate, "name"), "must not appear twice"));
        }
        let findings = version_finding.into_iter().chain(findings(&converted)).collect();
        Ok(Self { document, findings })
    }

    /// The id that the author chose.
    pub fn id(&self) -> &str {
        layout::id(&self.document)
    }
}

/// Parses a file without rounding numbers. Errors: why it is neither YAML nor JSON.
fn parse_document(text: &str) -> std::result::Result<Value, String> {
    // This also refuses JSON with duplicate members.
    let json = yaml::json(text)?;
    exact::check_member_names(&json)?;
    let is_json = serde_json::from_str::<IgnoredAny>(text).is_ok();
    let mut document = placeholder::parse(if is_json { text } else { &json }).map_err(|error| error.to_string())?;
    // YAML parses `version: 1.10` as a number.
    if let Some(version) = document.get_mut("version").filter(|version| exact::number(version).is_some()) {
        *version = exact::display(version).into();
    }
    Ok(document)
}

/// The status that a contract states, in any letter case; `None` if the registry does not know it.
pub(super) fn status(document: &Value) -> Option<ContractStatus> {
    let stated = text(document, "status").trim().to_lowercase().replace([' ', '-'], "_");
    serde_json::from_value(stated.into()).ok()
}

/// The team that owns a contract, which must have the current layout; empty if none is named.
pub(super) fn owner(document: &Value) -> &str {
    document.get("team").map_or("", |team| text(team, "name"))
}

fn findings(document: &Value) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut report = |rule: &str, location: String, message: &str| {
        if found.len() < MAX_FINDINGS {
            found.push(Finding { rule: rule.into(), place: location, message: message.into() });
        }
    };
    if text(document, "name").is_empty() {
        report("no-name", "name".into(), "the contract has no name, which people need to find it");
    }
    if owner(document).is_empty() {
        report("no-owner", "team.name".into(), "the contract names no team that is responsible for the data");
    }
    if document.get("description").is_none_or(|description| text(description, "purpose").is_empty()) {
        report("no-purpose", "description.purpose".into(), "the contract does not say what the data is for");
    }
    if list(document, "schema").is_empty() {
        report("no-schema", "schema".into(), "the contract describes no table, topic or file");
    }
    if !text(document, "status").is_empty() && status(document).is_none() {
        let known = "proposed, draft, active, deprecated or retired";
        report(
            "other-status",
            "status".into(),
            &format!("the registry knows only {known}, and treats this contract as a draft"),
        );
    }
    for schema in list(document, "schema") {
        let name = text(schema, "name");
        let fields = list(schema, "properties");
        if fields.is_empty() {
            report("no-fields", format!("schema.{name}"), "the schema has no fields");
        }
        if !fields.is_empty() && !fields.iter().any(|field| field.get("primaryKey") == Some(&Value::Bool(true))) {
            report("no-primary-key", format!("schema.{name}"), "no field is the primary key");
        }
        for field in fields.iter().filter(|field| text(field, "logicalType").is_empty()) {
            let location = format!("schema.{name}.{}", text(field, "name"));
            report("no-type", location, "the field has no logicalType");
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTRACT: &str = "{apiVersion: v3.1.0, kind: DataContract, id: orders, version: 1.0.0, status: draft}";

    #[test]
    fn a_contract_is_parsed_from_odcs_yaml_or_json() {
        let contract = Odcs::parse(CONTRACT).unwrap();
        assert_eq!((contract.id(), status(&contract.document)), ("orders", Some(ContractStatus::Draft)));
        let rules: Vec<&str> = contract.findings.iter().map(|finding| finding.rule.as_str()).collect();
        assert_eq!(rules, ["no-name", "no-owner", "no-purpose", "no-schema"]);
        let json = serde_json::to_string(&contract.document).unwrap();
        assert_eq!(Odcs::parse(&json), Ok(contract));
    }

    #[test]
    fn the_unit_y_stays_a_string() {
        let sla = "draft, slaProperties: [{property: retention, value: 3, unit: y}]";
        let contract = Odcs::parse(&CONTRACT.replace("draft", sla)).unwrap();
        assert_eq!(contract.document.pointer("/slaProperties/0/unit"), Some(&Value::from("y")));
    }

    #[test]
    fn a_version_keeps_its_original_text() {
        let contract = Odcs::parse(&CONTRACT.replace("1.0.0", "1.10")).unwrap();
        assert_eq!(text(&contract.document, "version"), "1.10");
    }

    #[test]
    fn errors_name_the_invalid_member() {
        for (text, message) in [
            ("[", "must be YAML or JSON"),
            ("", "is empty"),
            (
                &CONTRACT.replace("draft", "draft, name: 1.10"),
                "name: must be a string, is a number: write it in quotes",
            ),
            ("{}", "\"apiVersion\" is a required property"),
            (&CONTRACT.replace("DataContract", "Contract"), "kind: "),
            (&CONTRACT.replace("draft", "draft, colour: red"), "colour"),
            (&CONTRACT.replace("draft", "draft, schema: [{name: a}, {name: a}]"), "must not appear twice"),
            (
                &CONTRACT.replace("draft", "draft, schema: [{name: a, properties: [{name: b, logicalType: c}]}]"),
                "schema.a.b.logicalType",
            ),
        ] {
            let error = Odcs::parse(text).unwrap_err().to_string();
            assert!(error.contains(message), "{text}: {error}");
        }
    }
}
