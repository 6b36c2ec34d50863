//! Manifests: the collections and the access that a service needs, declared in the file that it is deployed with.
//!
//! ```yaml
//! kind: AOLAgent                     # or AOLTool, AOLPlugin, AOLService
//! apiVersion: v1
//! metadata: {name: billing, version: 1.0.0}
//! spec:
//!   endpoints: {grpc: 50051, health: 50052}
//!   dependencies: [aol-core]
//!   dataRequirements:
//!     enabled: true
//!     collections:
//!       - name: events
//!         description: what happened
//!         schemaHint: {at: datetime, type: string}
//!         schema: {fields: {type: {type: string, required: true}}}         # see `model::schema`
//!         indexes:
//!           - {fields: [at], type: descending}
//!           - {fields: [number], type: ascending, unique: true}     # or type: unique
//!     accessRequests:
//!       - {collection: shop.orders, permission: read, reason: monthly report}
//! ```
//!
//! These are the manifests of AOL's data broker, and the rules are those of its validator. Required members, ports and kinds
//! are checked; a malformed version, a missing dependency on `aol-core`, and missing endpoints are only warnings. All
//! problems are reported at once, each with its location. Unknown fields are refused in `dataRequirements` and below, which
//! is the part that is used here; with `strict` also at the top of the manifest. The rest of `spec` belongs to other
//! programs.
//!
//! A manifest is applied in one transaction: the valid items take effect, and the response gives an error for each of the
//! others. A collection that lists `indexes` ends up with exactly those indexes, but loses indexes and rules only if the caller
//! allows removals. Anything that the manifest does not mention is left unchanged.

use meshstore_api::{
    Error, Result,
    model::{
        digits::Digits,
        document::{
            AppliedManifest, Declaration, DeclaredCollection, IndexSpec, Permission, RequestState, RequestedAccess,
            TextIndex,
        },
        file_kind::FileKind,
        query::SortField,
    },
};
use meshstore_core::View;
use serde_json::{Map, Value};

use super::{
    access::{Actor, requests},
    collection::{CollectionBatch, Declared, OtherIndexes, check_name_part},
    migration::object_filters::compares_objects,
};
use crate::{Write, yaml};

/// Largest manifest, in bytes.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of collections in a manifest, and of access requests.
const MAX_ITEMS: usize = 100;
/// Maximum number of problems that are reported at once.
const MAX_REPORTED: usize = 20;
const KINDS: [&str; 4] = ["AOLAgent", "AOLTool", "AOLPlugin", "AOLService"];
const TYPES: [&str; 7] = ["string", "number", "boolean", "datetime", "object", "array", "text"];
/// AOL's data broker can only be used with this dependency.
const CORE_DEPENDENCY: &str = "aol-core";

/// A validated manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    service: String,
    collections: Vec<(String, Declaration)>,
    requests: Vec<Request>,
    warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Request {
    collection: String,
    permission: Permission,
    reason: String,
}

/// The problems found so far.
#[derive(Default)]
struct Problems {
    errors: Vec<String>,
    warnings: Vec<String>,
}

impl Problems {
    fn add(&mut self, location: &str, rule: impl std::fmt::Display) {
        self.errors.push(format!("{location} {rule}"));
    }

    fn warn(&mut self, location: &str, rule: impl std::fmt::Display) {
        self.warnings.push(format!("{location} {rule}"));
    }

    /// The members of an object. Records a problem and returns `None` if the value is missing or not an object.
    fn object<'v>(&mut self, location: &str, value: Option<&'v Value>) -> Option<&'v Map<String, Value>> {
        match value {
            Some(Value::Object(members)) => Some(members),
            Some(_) => {
                self.add(location, "must be an object");
                None
            }
            None => {
                self.add(location, "is required");
                None
            }
        }
    }

    fn list<'v>(&mut self, location: &str, value: Option<&'v Value>) -> &'v [Value] {
        match value {
            Some(Value::Array(items)) if items.len() > MAX_ITEMS => {
                self.add(location, format!("must have at most {MAX_ITEMS} items"));
                &[]
            }
            Some(Value::Array(items)) => items,
            Some(Value::Null) | None => &[],
            Some(_) => {
                self.add(location, "must be a list");
                &[]
            }
        }
    }

    /// A required string, which must not be blank.
    fn text<'v>(&mut self, location: &str, value: Option<&'v Value>) -> &'v str {
        match value.and_then(Value::as_str) {
            Some(text) if !text.trim().is_empty() => text,
            _ => {
                self.add(location, "must be a string that is not empty");
                ""
            }
        }
    }

    /// An optional string; empty if it is missing.
    fn optional_text<'v>(&mut self, location: &str, value: Option<&'v Value>) -> &'v str {
        match value {
            None | Some(Value::Null) => "",
            Some(Value::String(text)) => text,
            Some(_) => {
                self.add(location, "must be a string");
                ""
            }
        }
    }

    fn flag(&mut self, location: &str, value: Option<&Value>) -> Option<bool> {
        match value {
            None => None,
            Some(Value::Bool(flag)) => Some(*flag),
            Some(_) => {
                self.add(location, "must be true or false");
                None
            }
        }
    }

    fn reject_unknown(&mut self, location: &str, members: &Map<String, Value>, allowed: &[&str]) {
        for name in members.keys().filter(|name| !allowed.contains(&name.as_str())) {
            self.add(
                &child_location(location, name),
                format!("is not a known field; the fields are: {}", allowed.join(", ")),
            );
        }
    }
}

fn child_location(location: &str, name: &str) -> String {
    if location.is_empty() { name.to_owned() } else { format!("{location}.{name}") }
}

impl Manifest {
    /// The collections that it declares.
    pub fn declarations(&self) -> impl Iterator<Item = &Declaration> {
        self.collections.iter().map(|(_, declaration)| declaration)
    }

    /// Reads a manifest, in YAML or JSON. Errors: `InvalidArgument` listing the problems.
    pub fn parse(text: &str, strict: bool) -> Result<Self> {
        Self::parse_and_validate(text, strict).map_err(|error| FileKind::Manifest.refused("manifest", text, error))
    }

    fn parse_and_validate(text: &str, strict: bool) -> Result<Self> {
        let invalid = |rule: String| Error::invalid("manifest", "", rule);
        if text.len() > MAX_BYTES {
            return Err(invalid(format!("must be at most {MAX_BYTES} bytes long, is {}", text.len())));
        }
        let json = yaml::json(text).map_err(|error| invalid(format!("must be YAML or JSON: {error}")))?;
        // Schemas keep all digits of their numbers.
        let mut digits = Digits::default();
        let mut value: Value = digits.read("manifest", &json)?;
        // YAML parses `version: 1.10` as a number.
        if let Some(version) = value.pointer_mut("/metadata/version").filter(|version| version.is_number()) {
            *version = digits.written(version)?.into();
        }
        let mut problems = Problems::default();
        let manifest = read_manifest(&mut problems, &value, strict);
        let Problems { errors: all, warnings } = problems;
        match (manifest, all.as_slice()) {
            (Some(mut manifest), []) => {
                let schemas =
                    manifest.collections.iter_mut().filter_map(|(_, declaration)| declaration.schema.as_mut());
                schemas.for_each(|schema| *schema = digits.restored(schema).into_owned());
                Ok(Self { warnings, ..manifest })
            }
            (_, all) => {
                let omitted = all.len().saturating_sub(MAX_REPORTED);
                let mut rules: Vec<String> = all.iter().take(MAX_REPORTED).cloned().collect();
                if omitted > 0 {
                    rules.push(format!("and {omitted} more"));
                }
                Err(invalid(rules.join("; ")))
            }
        }
    }

    /// Sets whether its collections may lose the indexes and rules that it omits.
    #[must_use]
    pub fn allowing_removal(mut self, is_allowed: bool) -> Self {
        for (_, declaration) in &mut self.collections {
            declaration.allow_removal = is_allowed;
        }
        self
    }

    /// The service that the manifest describes.
    pub fn service(&self) -> &str {
        &self.service
    }
}

fn read_manifest(problems: &mut Problems, value: &Value, strict: bool) -> Option<Manifest> {
    let root = problems.object("manifest", Some(value))?;
    if strict {
        problems.reject_unknown("", root, &["kind", "apiVersion", "metadata", "spec"]);
    }
    let kind = problems.text("kind", root.get("kind"));
    if !kind.is_empty() && !KINDS.contains(&kind) {
        problems.add("kind", format!("must be one of {}, is {kind:?}", KINDS.join(", ")));
    }
    if root.get("apiVersion").and_then(Value::as_str) != Some("v1") {
        problems.add("apiVersion", "must be v1");
    }
    let service = read_metadata(problems, root, strict);
    let spec = problems.object("spec", root.get("spec"))?;
    check_endpoints(problems, spec);
    let data = match spec.get("dataRequirements") {
        None => None,
        data => problems.object("spec.dataRequirements", data),
    };
    let mut collections = Vec::new();
    let mut requests = Vec::new();
    if let Some(data) = data {
        let location = "spec.dataRequirements";
        problems.reject_unknown(location, data, &["enabled", "collections", "accessRequests"]);
        let enabled = problems.flag(&child_location(location, "enabled"), data.get("enabled"));
        if data.get("enabled").is_none() {
            problems.add(&child_location(location, "enabled"), "must be true or false");
        }
        for (position, item) in
            problems.list(&child_location(location, "collections"), data.get("collections")).iter().enumerate()
        {
            collections.extend(read_collection(problems, &format!("{location}.collections[{position}]"), item));
        }
        for (position, item) in
            problems.list(&child_location(location, "accessRequests"), data.get("accessRequests")).iter().enumerate()
        {
            requests.extend(read_request(problems, &format!("{location}.accessRequests[{position}]"), item));
        }
        check_duplicates(
            problems,
            &child_location(location, "collections"),
            collections.iter().map(|(name, _)| name.as_str()),
        );
        check_duplicates(
            problems,
            &child_location(location, "accessRequests"),
            requests.iter().map(|request| request.collection.as_str()),
        );
        if enabled == Some(false) {
            collections.clear();
            requests.clear();
        } else if !depends_on_core(spec) {
            problems.warn(location, format!("is enabled, but {CORE_DEPENDENCY} is not among spec.dependencies"));
        }
    }
    Some(Manifest { service: service.to_owned(), collections, requests, warnings: vec![] })
}

fn read_metadata<'v>(problems: &mut Problems, root: &'v Map<String, Value>, strict: bool) -> &'v str {
    let Some(metadata) = problems.object("metadata", root.get("metadata")) else { return "" };
    if strict {
        problems.reject_unknown("metadata", metadata, &["name", "version", "labels", "annotations"]);
    }
    let name = problems.text("metadata.name", metadata.get("name"));
    if !name.is_empty()
        && let Err(Error::InvalidArgument { rule, .. }) = check_name_part("name", name)
    {
        problems.add("metadata.name", rule);
    }
    let version = problems.text("metadata.version", metadata.get("version"));
    if !version.is_empty() && !is_version(version) {
        problems.warn("metadata.version", format!("should look like 1.0.0, but is {version:?}"));
    }
    name
}

/// Whether a text is a semantic version: three numbers, optionally followed by a `-` or `+` suffix.
fn is_version(text: &str) -> bool {
    let (prefix, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    let numbers: Vec<&str> = prefix.split('.').collect();
    let is_number = |part: &&str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()) && (*part == "0" || !part.starts_with('0'))
    };
    let is_suffix_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
    numbers.len() == 3 && numbers.iter().all(is_number) && suffix.len() != 1 && suffix.bytes().all(is_suffix_byte)
}

fn check_endpoints(problems: &mut Problems, spec: &Map<String, Value>) {
    let endpoints = spec.get("endpoints").filter(|endpoints| !endpoints.is_null());
    if endpoints.is_none() {
        // Only a warning: endpoints are needed to start the service, but not by the store.
        problems.warn("spec.endpoints", "is missing: it names the ports grpc and health");
        return;
    }
    let Some(endpoints) = problems.object("spec.endpoints", endpoints) else { return };
    for name in ["grpc", "health"] {
        if !endpoints.contains_key(name) {
            problems.add(&format!("spec.endpoints.{name}"), "is required");
        }
    }
    for (name, port) in endpoints {
        let number = port.as_u64().or_else(|| port.as_str().and_then(|text| text.parse().ok()));
        if !number.is_some_and(|number| (1..=65_535).contains(&number)) {
            problems.add(&format!("spec.endpoints.{name}"), "must be a port from 1 to 65535");
        }
    }
}

/// Whether the dependencies include `aol-core`. A dependency is a name, or an object that contains the name.
fn depends_on_core(spec: &Map<String, Value>) -> bool {
    let is_core = |dependency: &Value| match dependency {
        Value::String(name) => name == CORE_DEPENDENCY,
        Value::Object(members) => {
            ["name", "service"].iter().any(|name| members.get(*name).is_some_and(|value| value == CORE_DEPENDENCY))
        }
        _ => false,
    };
    match spec.get("dependencies") {
        Some(Value::Array(dependencies)) => dependencies.iter().any(is_core),
        Some(Value::Object(dependencies)) => dependencies.contains_key(CORE_DEPENDENCY),
        _ => false,
    }
}

fn read_collection(problems: &mut Problems, location: &str, item: &Value) -> Option<(String, Declaration)> {
    let members = problems.object(location, Some(item))?;
    problems.reject_unknown(location, members, &["name", "description", "schemaHint", "schema", "indexes"]);
    let name = problems.text(&child_location(location, "name"), members.get("name"));
    if !name.is_empty()
        && let Err(Error::InvalidArgument { rule, .. }) = check_name_part("name", name)
    {
        problems.add(&child_location(location, "name"), rule);
    }
    let description = problems.optional_text(&child_location(location, "description"), members.get("description"));
    let hint_location = child_location(location, "schemaHint");
    let hint = match members.get("schemaHint") {
        None | Some(Value::Null) => None,
        hint => problems.object(&hint_location, hint),
    };
    for (field, kind) in hint.into_iter().flatten() {
        if !kind.as_str().is_some_and(|kind| TYPES.contains(&kind)) {
            problems.add(&child_location(&hint_location, field), format!("must be one of {}", TYPES.join(", ")));
        }
    }
    let listed = problems.list(&child_location(location, "indexes"), members.get("indexes"));
    let specs = listed
        .iter()
        .enumerate()
        .filter_map(|(position, item)| read_index(problems, &format!("{location}.indexes[{position}]"), item));
    let indexes: Vec<IndexSpec> = specs.collect();
    let declaration = Declaration {
        description: description.to_owned(),
        schema_hint: hint.map(|hint| Value::from(hint.clone()).to_string()).unwrap_or_default(),
        schema: read_schema(problems, &child_location(location, "schema"), members.get("schema")),
        settings: Default::default(),
        indexes: members.contains_key("indexes").then_some(indexes),
        allow_removal: false,
    };
    Some((name.to_owned(), declaration))
}

/// Reads a collection's schema, which is validated later, when the collection is declared. An explicit null gives an
/// empty string, which means "no schema".
fn read_schema(problems: &mut Problems, location: &str, item: Option<&Value>) -> Option<String> {
    match item? {
        Value::Null => Some(String::new()),
        item => {
            let checks = item.get("checks").and_then(Value::as_array).into_iter().flatten();
            if checks.filter_map(|check| check.get("filter")).any(compares_objects) {
                let rule = "must not compare whole objects, whose order of fields a manifest does not keep: compare each field";
                problems.add(&child_location(location, "checks"), rule);
            }
            problems.object(location, Some(item)).map(|schema| Value::from(schema.clone()).to_string())
        }
    }
}

fn read_index(problems: &mut Problems, location: &str, item: &Value) -> Option<IndexSpec> {
    let members = problems.object(location, Some(item))?;
    problems.reject_unknown(location, members, &["name", "fields", "type", "unique"]);
    let kind = match members.get("type") {
        None => "ascending",
        kind => problems.text(&child_location(location, "type"), kind),
    };
    let descending = kind == "descending";
    if !kind.is_empty() && !["ascending", "descending", "compound", "unique", "text"].contains(&kind) {
        problems.add(&child_location(location, "type"), "must be one of ascending, descending, compound, unique, text");
    }
    let unique_flag = problems.flag(&child_location(location, "unique"), members.get("unique")).unwrap_or_default();
    let fields_location = child_location(location, "fields");
    let names = problems.list(&fields_location, members.get("fields"));
    if names.is_empty() {
        problems.add(&fields_location, "must name at least one field");
    }
    let field = |(position, name): (usize, &Value)| {
        let field = problems.text(&format!("{fields_location}[{position}]"), Some(name)).to_owned();
        SortField { field, descending }
    };
    let fields = names.iter().enumerate().map(field).collect();
    let name = problems.optional_text(&child_location(location, "name"), members.get("name")).to_owned();
    let text = (kind == "text").then(TextIndex::default);
    Some(IndexSpec { name, fields, unique: unique_flag || kind == "unique", filter: String::new(), text })
}

fn read_request(problems: &mut Problems, location: &str, item: &Value) -> Option<Request> {
    let members = problems.object(location, Some(item))?;
    problems.reject_unknown(location, members, &["collection", "permission", "reason"]);
    let collection = problems.text(&child_location(location, "collection"), members.get("collection")).to_owned();
    let permission = problems.text(&child_location(location, "permission"), members.get("permission"));
    let permission =
        permission.parse().map_err(|rule| problems.add(&child_location(location, "permission"), rule)).ok();
    let reason = problems.optional_text(&child_location(location, "reason"), members.get("reason")).to_owned();
    Some(Request { collection, permission: permission?, reason })
}

fn check_duplicates<'n>(problems: &mut Problems, location: &str, names: impl Iterator<Item = &'n str>) {
    let mut seen = std::collections::BTreeSet::new();
    let duplicates: Vec<&str> = names.filter(|name| !name.is_empty() && !seen.insert(*name)).collect();
    for name in duplicates {
        problems.add(location, format!("must not contain {name:?} twice"));
    }
}

/// Declares a manifest's collections and submits its access requests in one transaction. Invalid items are reported in
/// the result and skipped. The write is `None` if there is nothing to change.
///
/// Errors: `PermissionDenied` for the manifest of another service.
pub fn apply(view: &View, actor: &Actor, manifest: &Manifest) -> Result<(Option<Write>, AppliedManifest)> {
    if actor.service().is_some_and(|service| service != manifest.service) {
        let actor = actor.name();
        let service = &manifest.service;
        return Err(Error::PermissionDenied(format!("{actor} cannot apply the manifest of {service}")));
    }
    let mut batch = CollectionBatch::new(view, actor)?;
    let mut applied = AppliedManifest {
        service: manifest.service.clone(),
        warnings: manifest.warnings.clone(),
        ..AppliedManifest::default()
    };
    for (name, declaration) in &manifest.collections {
        let name = format!("{}.{name}", manifest.service);
        applied.collections.push(match batch.add(&name, declaration, OtherIndexes::DropIfAllowed) {
            Ok(Declared { name, created, changed, added_indexes, dropped_indexes }) => {
                DeclaredCollection { name, created, changed, added_indexes, dropped_indexes, error: String::new() }
            }
            Err(error @ (Error::InvalidArgument { .. } | Error::Refused(_) | Error::PermissionDenied(_))) => {
                DeclaredCollection { name, error: error.to_string(), ..DeclaredCollection::default() }
            }
            Err(error) => return Err(error),
        });
    }
    for Request { collection, permission, reason } in &manifest.requests {
        let submitted = requests::submit(view, &manifest.service, collection, *permission, reason);
        let (state, error) = match submitted {
            Ok(requests::Submission { state, guards, operations }) => {
                batch.extend(guards, operations);
                (state, String::new())
            }
            Err(error @ Error::InvalidArgument { .. }) => (RequestState::Denied, error.to_string()),
            Err(error) => return Err(error),
        };
        applied.requests.push(RequestedAccess {
            collection: collection.clone(),
            permission: *permission,
            state,
            error,
        });
    }
    Ok((batch.write(), applied))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIBRARY: &str = r#"
apiVersion: v1
kind: AOLService
metadata: {name: library, version: 2.4.1}
spec:
  displayName: read by other programs
  endpoints: {health: 8081, grpc: "8080"}
  dependencies:
    - service: aol-core
  dataRequirements:
    enabled: true
    accessRequests:
      - {collection: town.residents, permission: read, reason: to send reminders}
    collections:
      - name: loans
        description: Who has which book
        schemaHint: {barcode: string, due: datetime, renewals: number, remark: text}
        indexes:
          - {fields: [due], type: ascending}
          - {fields: [branch, due], type: compound}
          - {fields: [barcode], type: ascending, unique: true}
          - {fields: [receipt], type: unique}
          - {fields: [renewals], type: descending}
      - name: fines
      - {name: shelves, indexes: []}
"#;

    fn invalid(text: &str, strict: bool) -> String {
        match Manifest::parse(text, strict) {
            Err(Error::InvalidArgument { field, rule, .. }) if field == "manifest" => rule,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_manifest_is_read_with_both_spellings_of_indexes() {
        let manifest = Manifest::parse(LIBRARY, true).unwrap();
        assert_eq!((manifest.service(), manifest.warnings.len()), ("library", 0));
        let (name, loans) = &manifest.collections[0];
        assert_eq!((name.as_str(), loans.description.as_str()), ("loans", "Who has which book"));
        assert!(loans.schema_hint.contains(r#""due":"datetime""#));
        let asc = SortField::ascending;
        assert_eq!(
            loans.indexes.as_deref().unwrap(),
            [
                IndexSpec { fields: vec![asc("due")], ..Default::default() },
                IndexSpec { fields: vec![asc("branch"), asc("due")], ..Default::default() },
                IndexSpec { fields: vec![asc("barcode")], unique: true, ..Default::default() },
                IndexSpec { fields: vec![asc("receipt")], unique: true, ..Default::default() },
                IndexSpec { fields: vec![SortField::descending("renewals")], ..Default::default() },
            ]
        );
        assert_eq!(manifest.collections[1].1.indexes, None, "what is not named stays");
        assert_eq!(manifest.collections[2].1.indexes, Some(vec![]));
        assert_eq!(manifest.requests[0].collection, "town.residents");
    }

    #[test]
    fn missing_endpoints_only_cause_a_warning() {
        let text = LIBRARY.replace(r#"endpoints: {health: 8081, grpc: "8080"}"#, "# no ports yet");
        let manifest = Manifest::parse(&text, true).unwrap();
        assert_eq!(manifest.collections, Manifest::parse(LIBRARY, true).unwrap().collections);
        assert_eq!(manifest.warnings, ["spec.endpoints is missing: it names the ports grpc and health"]);
    }

    #[test]
    fn all_errors_are_reported_together() {
        let all = invalid(
            r#"{"kind": "Deployment", "metadata": {"name": "a.b"}, "spec": {"endpoints": {"grpc": 0},
            "dataRequirements": {"collections": [{"name": "x/y", "ttl": 1, "indexes": [{"fields": [], "type": "hash"}]},
            {"name": "a", "schemaHint": {"f": "int"}, "indexes": [{"fields": ["b"], "type": "text", "language": "german"}]}, {"name": "a"}],
            "accessRequests": [{"collection": "s.c", "permission": "own"}]}}}"#,
            false,
        );
        for expected in [
            "kind must be one of AOLAgent",
            "apiVersion must be v1",
            "metadata.name must be letters",
            "metadata.version must be a string",
            "spec.endpoints.health is required",
            "spec.endpoints.grpc must be a port",
            "spec.dataRequirements.enabled must be true or false",
            "spec.dataRequirements.collections[0].name must be letters",
            "spec.dataRequirements.collections[0].ttl is not a known field",
            "spec.dataRequirements.collections[0].indexes[0].fields must name at least one field",
            "spec.dataRequirements.collections[0].indexes[0].type must be one of",
            "spec.dataRequirements.collections[1].schemaHint.f must be one of string",
            "spec.dataRequirements.collections[1].indexes[0].language is not a known field",
            "spec.dataRequirements.collections must not contain \"a\" twice",
            "spec.dataRequirements.accessRequests[0].permission must be read, write or admin",
        ] {
            assert!(all.contains(expected), "{expected}\n{all}");
        }
    }

    #[test]
    fn oddities_cause_warnings_and_strict_mode_refuses_unknown_members() {
        let text = LIBRARY
            .replace("2.4.1", "one")
            .replace("service: aol-core", "service: other")
            .replace("apiVersion", "extra: 1\napiVersion");
        let manifest = Manifest::parse(&text, false).unwrap();
        assert_eq!(manifest.warnings.len(), 2, "{:?}", manifest.warnings);
        assert!(invalid(&text, true).contains("extra is not a known field"));
        assert!(
            Manifest::parse(&LIBRARY.replace("enabled: true", "enabled: false"), false).unwrap().collections.is_empty()
        );
        assert!(invalid("[1, 2", false).contains("must be YAML or JSON"));
        assert!(invalid("- 1", false).contains("must be an object"));
        assert!(invalid(&"x".repeat(MAX_BYTES + 1), false).contains("at most"));
        for (version, is_valid) in [
            ("1.0.0", true),
            ("0.1.2-rc.1+b7", true),
            ("1.0", false),
            ("01.0.0", false),
            ("1.0.0-", false),
            ("v1.0.0", false),
        ] {
            assert_eq!(is_version(version), is_valid, "{version}");
        }
    }

    #[test]
    fn a_check_that_compares_a_whole_object_is_refused() {
        let rules = "schema: {checks: [{filter: {size: {width: 2, height: 1}}}]}";
        let text = LIBRARY.replace("      - name: fines\n", &format!("      - name: fines\n        {rules}\n"));
        assert!(invalid(&text, true).contains("checks"));
    }

    #[test]
    fn numbers_of_a_schema_keep_their_digits() {
        let rules = "schema: {fields: {n: {maximum: 12345678901234567890.123456789, default: 1.10}}}";
        let text = LIBRARY.replace("      - name: fines\n", &format!("      - name: fines\n        {rules}\n"));
        let manifest = Manifest::parse(&text, true).unwrap();
        let schema = manifest.collections[1].1.schema.as_deref().unwrap();
        assert_eq!(schema, r#"{"fields":{"n":{"default":1.10,"maximum":12345678901234567890.123456789}}}"#);
    }
}
