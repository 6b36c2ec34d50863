//! The effect of updates on documents, and which updates are refused.

use super::{parse::MAX_CHANGES, *};
use crate::documents::json::path::Metadata;

fn apply(id: &str, text: &str, filter: &str, update: &str) -> Result<String> {
    let document = Document { id, text, metadata: Metadata::default() };
    Update::parse(update).unwrap().with_time(1_764_523_520_123).apply(&document, &Matcher::parse(filter).unwrap())
}

fn updated(text: &str, update: &str) -> String {
    apply("d", text, "{}", update).unwrap()
}

#[test]
fn a_client_s_date_is_pulled_by_time() {
    let stored = r#"{"l":["2026-01-31T13:00:00+01:00","2026-01-31T09:00:00-04:00"]}"#;
    let noon = r#""2026\u002d01-31T12:00:00.000000Z""#;
    for update in [r#"{"$pull":{"l":NOON}}"#, r#"{"$pull":{"l":{"$lte":NOON}}}"#, r#"{"$pullAll":{"l":[NOON]}}"#] {
        assert_eq!(
            updated(stored, &update.replace("NOON", noon)),
            r#"{"l":["2026-01-31T09:00:00-04:00"]}"#,
            "{update}"
        );
    }
}

#[test]
fn every_operator_behaves_as_in_mongodb() {
    for (text, update, expected) in [
        (r#"{"a":1,"b":2}"#, r#"{"b":3,"c.d":4}"#, r#"{"a":1,"b":3,"c":{"d":4}}"#),
        (r#"{"a":1}"#, r#"{"$set":{"a":{"x":1}}}"#, r#"{"a":{"x":1}}"#),
        (r#"{"a":1,"b":{"c":1,"d":2}}"#, r#"{"$unset":{"b.c":"","x":1}}"#, r#"{"a":1,"b":{"d":2}}"#),
        (r#"{"a":1,"b":2}"#, r#"{"$unset":["a"]}"#, r#"{"b":2}"#),
        (r#"{"n":9007199254740993}"#, r#"{"$inc":{"n":1,"m":-2.5}}"#, r#"{"n":9007199254740994,"m":-2.5}"#),
        (r#"{"l":[1]}"#, r#"{"$push":{"l":2,"k":[3]}}"#, r#"{"l":[1,2],"k":[[3]]}"#),
        (r#"{"l":[1]}"#, r#"{"$push":{"l":{"$each":[2,{"a":1}]}}}"#, r#"{"l":[1,2,{"a":1}]}"#),
        (r#"{"l":[1,"a"]}"#, r#"{"$addToSet":{"l":{"$each":[1.0,"b","b"]}}}"#, r#"{"l":[1,"a","b"]}"#),
        (r#"{"l":[1,2,1,"x"]}"#, r#"{"$pull":{"l":1}}"#, r#"{"l":[2,"x"]}"#),
        (r#"{"l":[1,5,9]}"#, r#"{"$pull":{"l":{"$gte":5}}}"#, r#"{"l":[1]}"#),
        (r#"{"l":[{"a":1,"b":2},{"a":2}]}"#, r#"{"$pull":{"l":{"a":1}}}"#, r#"{"l":[{"a":2}]}"#),
        (r#"{"a":5,"b":5}"#, r#"{"$min":{"a":3,"b":7,"c":1}}"#, r#"{"a":3,"b":5,"c":1}"#),
        (r#"{"a":5,"b":5}"#, r#"{"$max":{"a":3,"b":7,"c":1}}"#, r#"{"a":5,"b":7,"c":1}"#),
        (r#"{"l":[{"n":1},{"n":2}]}"#, r#"{"$inc":{"l.1.n":10}}"#, r#"{"l":[{"n":1},{"n":12}]}"#),
        (r#"{"v":true,"w":[1]}"#, r#"{"$max":{"v":5},"$min":{"w":{"a":1}}}"#, r#"{"v":true,"w":{"a":1}}"#),
        (r#"{"l":[1],"n":5}"#, r#"{"$unset":{"l.x":"","n.x":""}}"#, r#"{"l":[1],"n":5}"#),
        (r#"{"a":1,"b":2}"#, r#"{"$rename":{"a":"c.d","x":"y"}}"#, r#"{"b":2,"c":{"d":1}}"#),
        (r#"{"n":1.5}"#, r#"{"$mul":{"n":3,"m":2}}"#, r#"{"n":4.5,"m":0}"#),
        (r#"{"l":[1,2,3],"k":[]}"#, r#"{"$pop":{"l":-1,"k":1,"x":1}}"#, r#"{"l":[2,3],"k":[]}"#),
        (r#"{"l":[1,2,1,[1]]}"#, r#"{"$pullAll":{"l":[1,3]}}"#, r#"{"l":[2,[1]]}"#),
        ("{}", r#"{"$currentDate":{"at":true}}"#, r#"{"at":"2025-11-30T17:25:20.123Z"}"#),
        (r#"{"l":[5,1]}"#, r#"{"$push":{"l":{"$each":[3,9],"$sort":-1,"$slice":3}}}"#, r#"{"l":[9,5,3]}"#),
        (r#"{"l":[5,1]}"#, r#"{"$push":{"l":{"$each":[3,9],"$position":-1,"$slice":-3}}}"#, r#"{"l":[3,9,1]}"#),
        (r#"{"l":[{"a":2},{"a":1}]}"#, r#"{"$push":{"l":{"$each":[],"$sort":{"a":1}}}}"#, r#"{"l":[{"a":1},{"a":2}]}"#),
        (r#"{"l":[{"a":1,"b":2}]}"#, r#"{"$addToSet":{"l":{"b":2,"a":1}}}"#, r#"{"l":[{"a":1,"b":2},{"b":2,"a":1}]}"#),
        (r#"{"l":[{"n":1},{"n":2}]}"#, r#"{"$inc":{"l.$[].n":1}}"#, r#"{"l":[{"n":2},{"n":3}]}"#),
        (r#"{"a":1}"#, r#"{"$set":{"z":1,"b":{"$numberLong":"2"}},"$setOnInsert":{"c":1}}"#, r#"{"a":1,"b":2,"z":1}"#),
    ] {
        assert_eq!(updated(text, update), expected, "{text} {update}");
    }
}

#[test]
fn arithmetic_keeps_the_digits_and_the_type() {
    let long = format!("1{}", "0".repeat(44));
    for (before, operator, operand, after) in [
        ("10.10E-0", "$inc", "0.20E-0", "10.30E-0"),
        ("1.000000000000000001E-0", "$inc", "0.5E-0", "1.500000000000000001E-0"),
        ("0.25E-0", "$inc", "-0.25", "0.00E-0"),
        ("7E-0", "$inc", "1", "8E-0"),
        ("7", "$inc", "3.00E-0", "10.00E-0"),
        ("19.90E-0", "$mul", "3", "59.70E-0"),
        ("-0.0001E-0", "$mul", "0.00001E-0", "-0.000000001E-0"),
        ("1.5", "$inc", "0.5", "2.0"),
        ("10.10", "$inc", "0.2", "10.30"),
        ("1e3", "$inc", "1", "1001.0"),
        ("1.5e-9", "$mul", "2", "3e-9"),
        ("10", "$mul", "1.5", "15"),
        ("10", "$inc", "0.50", "10.50"),
        ("100.0", "$inc", "0.3333333333333333", "100.33333333333333"),
        ("100.33333333333333", "$inc", "1000000", "1000100.3333333334"),
        ("0.1", "$inc", "0.2", "0.3"),
        ("1e-200", "$mul", "1e-200", "0.0"),
        ("100.0E-0", "$inc", "0.3333333333333333", "100.3333333333333333E-0"),
        ("100.0", "$inc", r#"{"$numberDecimal":"0.3333333333333333"}"#, "100.3333333333333333"),
        ("12345678901234567890.5", "$inc", "0.1", "12345678901234567890.6"),
        (&format!("{long}0"), "$inc", "1", &format!("{long}1")),
    ] {
        let update = format!(r#"{{"{operator}":{{"n":{operand}}}}}"#);
        assert_eq!(updated(&format!(r#"{{"n":{before}}}"#), &update), format!(r#"{{"n":{after}}}"#), "{update}");
    }
    let from_empty = updated("{}", r#"{"$inc":{"a":2.50E-0,"b":2.0},"$mul":{"c":2.50E-0}}"#);
    assert_eq!(from_empty, r#"{"a":2.50E-0,"b":2.0,"c":0.00E-0}"#);
}

#[test]
fn steps_of_migrations_write_the_shortest_number() {
    let document = Document { id: "d", text: r#"{"n":1.50E-0}"#, metadata: Metadata::default() };
    let step = Update::parse(r#"{"$inc":{"n":0.5}}"#).unwrap().into_step();
    assert_eq!(step.apply(&document, &Matcher::parse("{}").unwrap()).unwrap(), r#"{"n":2}"#);
    let step = Update::parse(r#"{"$inc":{"n":1e-20}}"#).unwrap().into_step();
    let document = Document { text: r#"{"n":1.5}"#, ..document };
    assert_eq!(step.apply(&document, &Matcher::parse("{}").unwrap()).unwrap(), r#"{"n":1.50000000000000000001}"#);
}

#[test]
fn an_invalid_update_is_refused_with_its_location() {
    let many = (0..=MAX_CHANGES).map(|n| format!("\"f{n}\":1")).collect::<Vec<_>>().join(",");
    for (text, location) in [
        ("{}", "update"),
        ("[]", "update"),
        ("{\"$set\":{}}", "update"),
        ("{\"$set\":1}", "update.$set"),
        ("{\"$rename\":{\"a\":\"a.b\"}}", "update"),
        ("{\"$rename\":{\"a\":1}}", "update.$rename.a"),
        ("{\"$bit\":{\"a\":{\"or\":1}}}", "update"),
        ("{\"$pop\":{\"a\":2}}", "update.$pop.a"),
        ("{\"$set\":{\"a.$[x]\":2}}", "update.$set.a.$[x]"),
        ("{\"$set\":{\"$\":2}}", "update.$set.$"),
        ("{\"$currentDate\":{\"a\":{\"$type\":\"timestamp\"}}}", "update.$currentDate.a"),
        ("{\"$push\":{\"a\":{\"$each\":[],\"$sort\":2}}}", "update.$push.a.$sort"),
        ("{\"$set\":{\"a\":1},\"b\":2}", "update.b"),
        ("{\"_id\":1}", "update._id"),
        ("{\"$set\":{\"_owner\":1}}", "update.$set._owner"),
        ("{\"$inc\":{\"a\":\"1\"}}", "update.$inc.a"),
        ("{\"$push\":{\"a\":{\"$each\":1}}}", "update.$push.a.$each"),
        ("{\"$push\":{\"a\":{\"$slice\":1}}}", "update.$push.a"),
        ("{\"$pull\":{\"a\":{\"$like\":1}}}", "update.$pull.a.$like"),
        ("{\"$set\":{\"a.b\":1},\"$inc\":{\"a\":1}}", "update"),
        ("{\"a\":1,\"a.b\":1}", "update"),
        ("{\"a\":\"\\ud800\"}", "update"),
        ("{\"$inc\":{\"a\":1e400}}", "update"),
        (&format!("{{{many}}}"), "update.f99"),
    ] {
        match Update::parse(text) {
            Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, location, "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[test]
fn an_inapplicable_update_names_the_document() {
    for (text, update, rule) in [
        (r#"{"a":"x"}"#, r#"{"$inc":{"a":1}}"#, "must be a number"),
        (r#"{"a":1}"#, r#"{"$push":{"a":1}}"#, "must be a list"),
        (r#"{"a":1}"#, r#"{"$pull":{"a":1}}"#, "must be a list"),
        (r#"{"a":1}"#, r#"{"a.b":1}"#, "its path leads through a value"),
        (r#"{"a":[1]}"#, r#"{"a.b":1}"#, "not the number of an element"),
        (r#"{"a":1}"#, r#"{"$pop":{"a.b":1}}"#, "its path leads through a value"),
        (r#"{"a":1}"#, r#"{"$set":{"a.$[]":1}}"#, "the elements of a list"),
        (r#"{"a":[1]}"#, r#"{"$set":{"a.$":1}}"#, "needs a filter that tests the elements"),
        (r#"{"a":[1]}"#, r#"{"$rename":{"a.0":"b"}}"#, "out of a list"),
        (r#"{"a":1e2000}"#, r#"{"$inc":{"a":1}}"#, "1,000 digits"),
        (r#"{"a":1e308}"#, r#"{"$inc":{"a":1e308}}"#, "too large"),
    ] {
        let error = apply("d7", text, "{}", update).unwrap_err().to_string();
        assert!(error.contains(rule) && error.contains("document d7"), "{error}");
    }
}

#[test]
fn a_positional_update_changes_the_matched_element() {
    let text = r#"{"items":[{"sku":"a","n":1},{"sku":"b","n":1}]}"#;
    let updated = apply("d", text, r#"{"items.sku":"b"}"#, r#"{"$inc":{"items.$.n":5}}"#).unwrap();
    assert_eq!(updated, r#"{"items":[{"sku":"a","n":1},{"sku":"b","n":6}]}"#);
    let begun = Document { id: "d", text: "{}", metadata: Metadata::default() };
    let update = Update::parse(r#"{"$setOnInsert":{"a":1},"$set":{"b":2}}"#).unwrap();
    assert_eq!(update.apply_to_new(&begun).unwrap(), r#"{"a":1,"b":2}"#);
}
