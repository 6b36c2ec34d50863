//! The effect of steps on documents, including documents of different shapes.

use serde_json::{Value as Json, json};

use super::*;

fn apply(steps: Json, document: &str) -> Result<String, Misfit> {
    let steps = Steps::parse(&steps.to_string()).unwrap();
    steps.apply(&Document { id: "d7", text: document, metadata: Default::default() })
}

#[test]
fn every_kind_of_step_transforms_a_document() {
    let change = |using: Json| json!([{"change": {"field": "a", "using": using}}]);
    let fill = |using: Json| json!([{"fill": {"field": "b", "using": using}}]);
    for (steps, before, after) in [
        (
            json!([{"rename": {"from": "a", "to": "x.y"}}]),
            r#"{"a":9007199254740993,"b":1}"#,
            r#"{"b":1,"x":{"y":9007199254740993}}"#,
        ),
        (json!([{"rename": {"from": "a", "to": "x"}}]), r#"{"a":null,"b":1}"#, r#"{"b":1}"#),
        (json!([{"drop": {"field": "a.b"}}]), r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"c":2}}"#),
        (fill(json!({"value": {"n": 1}})), r#"{"a":1}"#, r#"{"a":1,"b":{"n":1}}"#),
        (fill(json!({"value": 1})), r#"{"b":2}"#, r#"{"b":2}"#),
        (json!([{"fill": {"field": "a.b.c", "using": {"value": 1}}}]), r#"{"a":{"b":null}}"#, r#"{"a":{"b":{"c":1}}}"#),
        (fill(json!({"template": "{a} {{{c}}}"})), r#"{"a":1.50,"c":"é"}"#, r#"{"a":1.50,"c":"é","b":"1.5 {é}"}"#),
        (fill(json!({"template": "{a} {c}"})), r#"{"a":"x"}"#, r#"{"a":"x"}"#),
        (change(json!({"type": "string"})), r#"{"a":true}"#, r#"{"a":"true"}"#),
        (change(json!({"type": "integer"})), r#"{"a":" 42 "}"#, r#"{"a":42}"#),
        (change(json!({"type": "integer"})), r#"{"a":42.0}"#, r#"{"a":42}"#),
        (change(json!({"type": "number"})), r#"{"a":"1e3"}"#, r#"{"a":1000}"#),
        (change(json!({"type": "boolean"})), r#"{"a":0}"#, r#"{"a":false}"#),
        (change(json!({"type": "array"})), r#"{"a":{"b":1}}"#, r#"{"a":[{"b":1}]}"#),
        (change(json!({"type": "integer"})), r#"{"b":1}"#, r#"{"b":1}"#),
        (change(json!({"values": {"1": "open", "closed": null}})), r#"{"a":1}"#, r#"{"a":"open"}"#),
        (json!([{"update": {"filter": {"a": {"$gt": 1}}, "update": {"$inc": {"a": 1}}}}]), r#"{"a":2}"#, r#"{"a":3}"#),
        (json!([{"update": {"filter": {"a": {"$gt": 1}}, "update": {"$inc": {"a": 1}}}}]), r#"{"a":1}"#, r#"{"a":1}"#),
    ] {
        assert_eq!(apply(steps.clone(), before).unwrap(), after, "{steps} {before}");
    }
}

#[test]
fn a_failed_step_names_the_document_and_the_field() {
    let change = |using: Json| json!([{"change": {"field": "a", "using": using}}]);
    for (steps, document, field, rule) in [
        (json!([{"rename": {"from": "a", "to": "b"}}]), r#"{"a":1,"b":2}"#, "b", "already"),
        (change(json!({"type": "integer"})), r#"{"a":4.5}"#, "a", "4.5, which cannot be converted to an integer"),
        (change(json!({"type": "integer"})), r#"{"a":"many"}"#, "a", "\"many\""),
        (change(json!({"type": "string"})), r#"{"a":[1]}"#, "a", "a string"),
        (change(json!({"values": {"1": 2}})), r#"{"a":3}"#, "a", "has no value"),
        (
            json!([{"fill": {"field": "b", "using": {"template": "{a}"}}}]),
            r#"{"a":{}}"#,
            "b",
            "cannot be part of a string",
        ),
        (json!([{"fill": {"field": "a.b", "using": {"value": 1}}}]), r#"{"a":1}"#, "a.b", "cannot be reached"),
    ] {
        let violation = apply(steps, document).unwrap_err();
        assert_eq!((violation.id.as_str(), violation.field.as_str()), ("d7", field), "{violation:?}");
        assert!(violation.rule.contains(rule), "{violation:?}");
    }
}

#[test]
fn an_invalid_step_is_refused() {
    for steps in [
        json!([{"rename": {"from": "_id", "to": "b"}}]),
        json!([{"drop": {"field": "a..b"}}]),
        json!([{"melt": {"field": "a"}}]),
        json!([{"fill": {"field": "a", "using": {"template": "{a"}}}]),
        json!([{"fill": {"field": "a", "using": {"template": "a}"}}}]),
        json!([{"update": {"filter": {"a": {"$regex": "x"}}, "update": {"a": 1}}}]),
        json!([{"update": {"filter": {"_owner": "x"}, "update": {"a": 1}}}]),
    ] {
        assert!(Steps::parse(&steps.to_string()).is_err(), "{steps}");
    }
}

#[test]
fn a_document_is_upgraded_by_the_steps_since_it_was_written() {
    let steps = |field: &str| Steps::new(&[Step::Fill { field: field.into(), using: Using::Value(1.into()) }]).unwrap();
    let shapes = Shapes::default().after(&steps("a"), 0).after(&steps("b"), 0);
    let read = |shapes: &Shapes, shape| {
        let mut decoded = DecodedDocument {
            id: "d".into(),
            owner: String::new(),
            json: "{}".into(),
            shape,
            updated_at_ms: 0,
            migrated_revision: 0,
            schema: None,
        };
        shapes.upgrade(&mut decoded).unwrap();
        (decoded.text().to_owned(), decoded.migrated_revision)
    };
    // As read from the record that the second migration wrote at revision 9.
    let mut stored = shapes.stored();
    stored[0].since = 5;
    let shapes = Shapes::open(shapes.current(), stored, 9).unwrap();
    assert_eq!(read(&shapes, 0), (r#"{"a":1,"b":1}"#.into(), 9));
    assert_eq!(read(&shapes, 1), (r#"{"b":1}"#.into(), 9));
    assert_eq!(read(&shapes, 2), ("{}".into(), 0));
    // Steps that no document needs any more are dropped.
    let third = shapes.after(&steps("c"), 1);
    assert_eq!((third.current(), third.stored().len()), (3, 2));
    assert_eq!(read(&third, 1).0, r#"{"b":1,"c":1}"#);
    let touched = |name: &str| steps("a.b").may_change(&path::parse("field", name).unwrap());
    assert!(touched("a") && touched("a.b") && touched("a.b.c") && !touched("a.c") && !touched("_id"));
    // A change to one element of a list also affects an index on that field of all elements.
    let first = Steps::parse(r#"[{"update": {"filter": {}, "update": {"$set": {"l.0.x": 1}}}}]"#).unwrap();
    assert!(
        first.may_change(&path::parse("field", "l.x").unwrap())
            && !first.may_change(&path::parse("field", "l.y").unwrap())
    );
}

#[test]
fn a_field_is_followed_to_its_new_name() {
    let rename = |from: &str, to: &str| json!({"rename": {"from": from, "to": to}});
    let renamed = |steps: Json, name: &str| Steps::parse(&steps.to_string()).unwrap().name_after(name);
    let swapped = json!([rename("a", "t"), rename("b", "a"), rename("t", "b")]);
    assert_eq!(["a", "b", "c"].map(|name| renamed(swapped.clone(), name).unwrap()), ["b", "a", "c"]);
    assert_eq!(renamed(json!([rename("a", "x.y")]), "a.b").unwrap(), "x.y.b");
    assert_eq!(renamed(json!([rename("b", "a")]), "a"), None, "what was null is something else now");
    assert_eq!(renamed(json!([rename("a", "b"), {"drop": {"field": "b"}}]), "a"), None);
}
