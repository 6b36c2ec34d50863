//! Tests which kind of change is detected, and in which direction it breaks compatibility.

use ChangeKind::*;
use serde_json::json;

use super::*;

/// The changes if the only field of a contract changes from `before` to `after`, each with whether it breaks backward and
/// forward.
fn classify(before: Value, after: Value) -> Vec<(ChangeKind, bool, bool)> {
    let document = |fields: Value| json!({"schema": [{"name": "t", "properties": fields}]});
    let found = |compatibility| changes(&document(before.clone()), &document(after.clone()), compatibility);
    let backward = found(Compatibility::Backward);
    let forward = found(Compatibility::Forward);
    assert!(found(Compatibility::None).iter().all(|change| !change.breaking));
    backward.iter().zip(&forward).map(|(one, other)| (one.kind, one.breaking, other.breaking)).collect()
}

#[test]
fn changes_are_classified_by_kind_and_direction() {
    let field = |extra: Value| {
        let mut field = json!({"name": "a", "logicalType": "string"});
        field.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        json!([field])
    };
    let plain = || field(json!({}));
    let options = |options: Value| field(json!({ "logicalTypeOptions": options }));
    let values = |values: Value| field(json!({"quality": [{"arguments": {"validValues": values}}]}));
    let cases = [
        (plain(), plain(), vec![]),
        (plain(), json!([]), vec![(FieldRemoved, true, true)]),
        (json!([]), plain(), vec![(FieldAdded, false, false)]),
        (json!([]), field(json!({"required": true})), vec![(FieldAdded, true, false)]),
        (
            json!([]),
            field(json!({"required": true, "customProperties": [{"property": "default", "value": "x"}]})),
            vec![(FieldAdded, false, false)],
        ),
        (plain(), field(json!({"logicalType": "number"})), vec![(TypeChanged, true, true)]),
        (
            field(json!({"logicalType": "integer"})),
            field(json!({"logicalType": "number"})),
            vec![(TypeWidened, true, true)],
        ),
        (plain(), field(json!({"required": true})), vec![(BecameRequired, true, false)]),
        (field(json!({"required": true})), plain(), vec![(BecameOptional, true, true)]),
        (
            field(json!({"physicalName": "c1"})),
            field(json!({"physicalName": "c1", "name": "b"})),
            vec![(FieldRenamed, true, true)],
        ),
        (options(json!({"maxLength": 9})), options(json!({"maxLength": 8})), vec![(ConstraintTightened, true, false)]),
        (options(json!({"maxLength": 9})), options(json!({"maxLength": 10})), vec![(ConstraintLoosened, false, true)]),
        (options(json!({"minimum": 1})), options(json!({"minimum": 2})), vec![(ConstraintTightened, true, false)]),
        (options(json!({"minimum": 1})), plain(), vec![(ConstraintLoosened, false, true)]),
        (plain(), options(json!({"pattern": "a+"})), vec![(ConstraintTightened, true, false)]),
        (values(json!(["x", "y"])), values(json!(["x"])), vec![(ValuesRemoved, true, false)]),
        (values(json!(["x"])), values(json!(["x", "y"])), vec![(ValuesAdded, false, true)]),
        (plain(), values(json!(["x"])), vec![(ValuesRemoved, true, false)]),
        (values(json!(["x"])), plain(), vec![(ValuesAdded, false, true)]),
        (values(json!(["x"])), values(json!(["y"])), vec![(ValuesRemoved, true, false), (ValuesAdded, false, true)]),
    ];
    for (before, after, expected) in cases {
        assert_eq!(classify(before.clone(), after.clone()), expected, "{before} -> {after}");
    }
}

/// The locations of all changes that break backward.
fn breaking_paths(before: Value, after: Value) -> Vec<String> {
    let document = |schema: Value| json!({ "schema": [schema] });
    let found = changes(&document(before), &document(after), Compatibility::Backward);
    found.into_iter().filter(|change| change.breaking).map(|change| change.field).collect()
}

#[test]
fn changes_that_affect_readers_are_breaking() {
    let field = |extra: Value| {
        let mut field = json!({"name": "a"});
        field.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        field
    };
    let cases = [
        // (before, after, the location of the breaking change)
        (json!({"physicalType": "VARCHAR(20)"}), json!({"physicalType": "VARCHAR(10)"}), "t.a (physicalType)"),
        (json!({"physicalType": "DECIMAL(10,2)"}), json!({"physicalType": "DECIMAL(10,0)"}), "t.a (physicalType)"),
        (json!({"physicalType": "BIGINT"}), json!({"physicalType": "STRING"}), "t.a (physicalType)"),
        (json!({"physicalType": "int"}), json!({"physicalType": "INTEGER"}), ""),
        (json!({"physicalType": "varchar"}), json!({"physicalType": "varchar", "logicalType": "string"}), ""),
        (json!({}), json!({"physicalType": "varchar", "physicalName": "a_1"}), ""),
        (json!({"physicalName": "a_1"}), json!({"physicalName": "a_2"}), "t.a (physicalName)"),
        (json!({"physicalName": "a"}), json!({}), ""),
        (json!({"primaryKey": true}), json!({}), "t.a (primaryKey)"),
        (json!({}), json!({"primaryKey": true}), ""),
        (json!({"unique": true}), json!({"unique": false}), "t.a (unique)"),
        (json!({}), json!({"unique": true}), "t.a (unique)"),
        (json!({"required": true}), json!({"required": false}), "t.a"),
        (json!({"relationships": [{"to": "b.id"}]}), json!({"relationships": [{"to": "c.id"}]}), "t.a (relationships)"),
        (json!({}), json!({"relationships": [{"to": "b.id"}]}), ""),
        (json!({"enum": [{"value": 1}, {"value": 2}]}), json!({"enum": [{"value": 1}]}), "t.a"),
    ];
    for (before, after, path) in cases {
        let schema = |one: &Value| json!({"name": "t", "properties": [field(one.clone())]});
        assert_eq!(breaking_paths(schema(&before), schema(&after)).join(" "), path, "{before} -> {after}");
    }
    let named = |name: &str, kind: &str| json!({"name": "t", "physicalName": name, "physicalType": kind});
    assert_eq!(breaking_paths(named("t_1", "table"), named("t_2", "topic")), ["t (physicalName)", "t (physicalType)"]);
    assert!(breaking_paths(named("t_1", "table"), named("t_1", "view")).is_empty());
    let key = |names: &[&str]| {
        let fields = names.iter().map(|name| json!({"name": name, "primaryKey": true}));
        json!({"name": "t", "properties": fields.collect::<Vec<_>>()})
    };
    assert_eq!(breaking_paths(key(&["a"]), key(&["a", "b"])), ["t.b (primaryKey)"]);
}

#[test]
fn date_bounds_and_number_bounds_are_distinguished() {
    let tighter = "tighter";
    let looser = "";
    for (before, after, expected) in [
        (json!({"minimum": "2020-01-01"}), json!({"minimum": "2021-01-01"}), tighter),
        (json!({"minimum": "2021-01-01"}), json!({"minimum": "2020-01-01"}), looser),
        (json!({"maximum": "2021-01-01 00:00:00"}), json!({"maximum": "2021-01-01T00:00:00Z"}), looser),
        (json!({"maximum": "2021-01-01T00:00:00Z"}), json!({"maximum": "2021-01-01T00:00:00+02:00"}), tighter),
        (json!({"minimum": "08:00"}), json!({"minimum": "09:00"}), tighter),
        (json!({"minimum": "spring"}), json!({"minimum": "summer"}), tighter),
        (json!({"maximum": 9}), json!({"maximum": 9, "exclusiveMaximum": true}), tighter),
        (json!({"maximum": 9, "exclusiveMaximum": true}), json!({"exclusiveMaximum": 9}), looser),
        (json!({"exclusiveMinimum": 9}), json!({"minimum": 9}), looser),
        (json!({"timezone": true}), json!({"timezone": false}), tighter),
        (json!({"defaultTimezone": "Europe/Berlin"}), json!({}), tighter),
        (json!({}), json!({"defaultTimezone": "Etc/UTC"}), looser),
    ] {
        let schema =
            |options: &Value| json!({"name": "t", "properties": [{"name": "a", "logicalTypeOptions": options}]});
        assert_eq!(
            breaking_paths(schema(&before), schema(&after)).is_empty(),
            expected == looser,
            "{before} -> {after}"
        );
    }
}

#[test]
fn required_members_of_a_new_optional_field_break_nothing() {
    let street = json!({"name": "street", "required": true});
    let with_address = |address: Value| json!({"name": "t", "properties": [{"name": "id"}, address]});
    let without_address = || json!({"name": "t", "properties": [{"name": "id"}]});
    assert!(
        breaking_paths(without_address(), with_address(json!({"name": "address", "properties": [street]}))).is_empty()
    );
    let needed = with_address(json!({"name": "address", "required": true, "properties": [street]}));
    assert_eq!(breaking_paths(without_address(), needed), ["t.address"]);
    // Here the containing field existed before.
    let old = json!({"name": "address"});
    let new = json!({"name": "address", "properties": [street]});
    assert_eq!(breaking_paths(with_address(old.clone()), with_address(new)), ["t.address.street"]);
    let required_by_parent =
        json!({"name": "address", "logicalTypeOptions": {"required": ["street"]}, "properties": [{"name": "street"}]});
    assert_eq!(breaking_paths(with_address(old), with_address(required_by_parent)), ["t.address.street"]);
}

#[test]
fn nested_fields_are_compared() {
    let document = |kind: &str| {
        let price = json!({"name": "price", "logicalType": kind});
        let lines =
            json!({"name": "lines", "logicalType": "array", "items": {"logicalType": "object", "properties": [price]}});
        json!({"name": kind, "schema": [{"name": "orders", "properties": [lines]}]})
    };
    let found = difference("1", &document("string"), "2", &document("number"), Compatibility::Backward);
    let fields: Vec<&str> = found.changes.iter().map(|change| change.field.as_str()).collect();
    assert_eq!((fields, found.sections), (vec!["orders.lines[].price"], vec!["name".to_owned()]));
    let removed = changes(&document("string"), &json!({"schema": []}), Compatibility::Backward);
    assert_eq!(removed.iter().map(|change| change.kind).collect::<Vec<_>>(), [SchemaRemoved]);
}

#[test]
fn another_kind_of_vector_breaks_consumers() {
    let vector = |options: Value| json!([{"name": "a", "logicalType": "vector", "logicalTypeOptions": options}]);
    let with = |name: &str, value: Value| vector(json!({"dimensions": 3, name: value}));
    let plain = || vector(json!({"dimensions": 3}));
    let breaks = || vec![(TypeChanged, true, true)];
    for (before, after, expected) in [
        (plain(), vector(json!({"dimensions": 4})), breaks()),
        (with("elementType", json!("float64")), with("elementType", json!("int8")), breaks()),
        (plain(), with("elementType", json!("int8")), breaks()),
        (with("elementType", json!("int8")), plain(), breaks()),
        (plain(), with("elementType", json!("float32")), vec![]),
        (with("embeddingModel", json!("small")), with("embeddingModel", json!("large")), breaks()),
        (plain(), with("embeddingModel", json!("small")), vec![]),
        (with("normalized", json!(true)), plain(), vec![(ConstraintLoosened, true, true)]),
        (plain(), with("normalized", json!(true)), vec![(ConstraintTightened, true, false)]),
        (plain(), with("distanceMetric", json!("cosine")), vec![]),
    ] {
        assert_eq!(classify(before.clone(), after.clone()), expected, "{before} -> {after}");
    }
}

#[test]
fn forbidding_duplicates_in_a_list_is_a_constraint() {
    let list = |is_unique: bool| json!([{"name": "a", "logicalType": "array", "logicalTypeOptions": {"uniqueItems": is_unique}}]);
    assert_eq!(classify(list(false), list(true)), [(ConstraintTightened, true, false)]);
    assert_eq!(classify(list(true), list(false)), [(ConstraintLoosened, true, true)]);
}
