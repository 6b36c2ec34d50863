//! Manifests: a complete example, and everything that can be wrong with one.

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

fn wrong(text: &str, strict: bool) -> String {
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
fn endpoints_that_are_left_out_are_only_warned_of() {
    let text = LIBRARY.replace(r#"endpoints: {health: 8081, grpc: "8080"}"#, "# no ports yet");
    let manifest = Manifest::parse(&text, true).unwrap();
    assert_eq!(manifest.collections, Manifest::parse(LIBRARY, true).unwrap().collections);
    assert_eq!(manifest.warnings, ["spec.endpoints is missing: it names the ports grpc and health"]);
}

#[test]
fn what_is_wrong_is_told_all_at_once() {
    let all = wrong(
        r#"{"kind": "Deployment", "metadata": {"name": "a.b"}, "spec": {"endpoints": {"grpc": 0},
            "dataRequirements": {"collections": [{"name": "x/y", "ttl": 1, "indexes": [{"fields": [], "type": "hash"}]},
            {"name": "a", "schemaHint": {"f": "int"}, "indexes": [{"fields": ["b"], "type": "text", "language": "german"}]}, {"name": "a"}],
            "accessRequests": [{"collection": "s.c", "permission": "own"}]}}}"#,
        false,
    );
    for told in [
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
        assert!(all.contains(told), "{told}\n{all}");
    }
}

#[test]
fn what_is_odd_is_warned_of_and_what_is_unknown_refused_if_strict() {
    let text = LIBRARY
        .replace("2.4.1", "one")
        .replace("service: aol-core", "service: other")
        .replace("apiVersion", "extra: 1\napiVersion");
    let manifest = Manifest::parse(&text, false).unwrap();
    assert_eq!(manifest.warnings.len(), 2, "{:?}", manifest.warnings);
    assert!(wrong(&text, true).contains("extra is not a known field"));
    assert!(
        Manifest::parse(&LIBRARY.replace("enabled: true", "enabled: false"), false).unwrap().collections.is_empty()
    );
    assert!(wrong("[1, 2", false).contains("must be YAML or JSON"));
    assert!(wrong("- 1", false).contains("must be an object"));
    assert!(wrong(&"x".repeat(BYTES + 1), false).contains("at most"));
    for (version, is) in [
        ("1.0.0", true),
        ("0.1.2-rc.1+b7", true),
        ("1.0", false),
        ("01.0.0", false),
        ("1.0.0-", false),
        ("v1.0.0", false),
    ] {
        assert_eq!(is_version(version), is, "{version}");
    }
}

#[test]
fn numbers_of_a_schema_keep_their_digits() {
    let rules = "schema: {fields: {n: {maximum: 12345678901234567890.123456789, default: 1.10}}}";
    let text = LIBRARY.replace("      - name: fines\n", &format!("      - name: fines\n        {rules}\n"));
    let manifest = Manifest::parse(&text, true).unwrap();
    let schema = manifest.collections[1].1.schema.as_deref().unwrap();
    assert_eq!(schema, r#"{"fields":{"n":{"default":1.10,"maximum":12345678901234567890.123456789}}}"#);
}
