//! Steps that name no rules, compared with the same steps by the current rules.

use serde_json::{Value as Json, json};

use crate::documents::{
    json::path::Document,
    shape::{Rules, Step, Steps},
};

fn apply(steps: &str, document: &str) -> String {
    let document = Document { id: "d7", text: document, metadata: Default::default() };
    Steps::parse(steps).unwrap().apply(&document).unwrap()
}

/// A document after a step without rules, and after the same step by the current rules.
fn both(filter: &str, update: &str, document: &str) -> [String; 2] {
    ["", r#","rules":"mongodb""#]
        .map(|rules| apply(&format!(r#"[{{"update":{{"filter":{filter},"update":{update}{rules}}}}}]"#), document))
}

#[test]
fn a_step_without_rules_keeps_the_legacy_filter_semantics() {
    for (filter, document, found) in [
        (r#"{"a.b":null}"#, r#"{"a":[]}"#, [true, false]),
        (r#"{"a.b":{"$ne":null}}"#, r#"{"a":[1]}"#, [false, true]),
        (r#"{"a.b":{"$in":[null]}}"#, r#"{"a":[[]]}"#, [true, false]),
        (r#"{"a.0":1}"#, r#"{"a":[[1]]}"#, [true, false]),
        (r#"{"a":{"x":1,"y":2}}"#, r#"{"a":{"y":2,"x":1}}"#, [true, false]),
        (r#"{"a":{"$nin":[{"x":1,"y":2}]}}"#, r#"{"a":{"y":2,"x":1}}"#, [false, true]),
        (r#"{"a":{"$elemMatch":{"0":1}}}"#, r#"{"a":[[1]]}"#, [false, true]),
        (r#"{"a":{"$gte":1,"$lt":5},"$nor":[{"b":"x"}]}"#, r#"{"a":[9,3]}"#, [true, true]),
        (r#"{"_id":"d7","a":{"$not":{"$size":1}}}"#, r#"{"a":[9,3]}"#, [true, true]),
        (r#"{"a":{"$elemMatch":{"n":1,"$or":[{"m":2}]}}}"#, r#"{"a":[{"n":1},{"m":2}]}"#, [false, false]),
        (r#"{"a":{"$contains":"b"},"c":{"$exists":false}}"#, r#"{"a":"abc"}"#, [true, true]),
    ] {
        let updated = both(filter, r#"{"found":1}"#, document).map(|after| after.contains("found"));
        assert_eq!(updated, found, "{filter} {document}");
    }
}

#[test]
fn a_step_without_rules_keeps_the_legacy_update_semantics() {
    for (update, document, after) in [
        (r#"{"$min":{"a":true}}"#, r#"{"a":5}"#, [r#"{"a":true}"#, r#"{"a":5}"#]),
        (r#"{"$max":{"a":{}}}"#, r#"{"a":[1]}"#, [r#"{"a":{}}"#, r#"{"a":[1]}"#]),
        (r#"{"$inc":{"c":1},"$set":{"b":1}}"#, "{}", [r#"{"c":1,"b":1}"#, r#"{"b":1,"c":1}"#]),
        (
            r#"{"$addToSet":{"l":{"x":1,"y":2}}}"#,
            r#"{"l":[{"y":2,"x":1}]}"#,
            [r#"{"l":[{"y":2,"x":1}]}"#, r#"{"l":[{"y":2,"x":1},{"x":1,"y":2}]}"#],
        ),
        (r#"{"$pull":{"l":{"$gte":5}}}"#, r#"{"l":[1,5,[7]]}"#, [r#"{"l":[1,[7]]}"#, r#"{"l":[1]}"#]),
        (r#"{"$pull":{"l":{"$regex":"a$"}}}"#, r#"{"l":["a","a\n"]}"#, [r#"{"l":["a\n"]}"#, r#"{"l":[]}"#]),
        (r#"{"$push":{"l":{"$each":[2,3]}},"$unset":["a"]}"#, r#"{"a":1,"l":[1]}"#, [r#"{"l":[1,2,3]}"#; 2]),
        (r#"{"l.2.n":9007199254740993}"#, r#"{"l":[1]}"#, [r#"{"l":[1,null,{"n":9007199254740993}]}"#; 2]),
    ] {
        assert_eq!(both("{}", update, document), after, "{update} {document}");
    }
}

#[test]
fn a_step_is_stored_with_its_rules() {
    let stored = |rules| {
        let filter = json!({ "a": 1 });
        let update = json!({ "$set": { "b": 2 } });
        Steps::new(&[Step::Update { filter, update, rules }]).unwrap().text().to_owned()
    };
    assert_eq!(stored(Rules::Early), r#"[{"update":{"filter":{"a":1},"update":{"$set":{"b":2}}}}]"#);
    assert_eq!(
        stored(Rules::MongoDb),
        r#"[{"update":{"filter":{"a":1},"update":{"$set":{"b":2}},"rules":"mongodb"}}]"#
    );
}

#[test]
fn newer_operators_are_refused_under_the_legacy_rules() {
    let new = |filter: Json, update: Json| {
        let step = |rules| Step::Update { filter: filter.clone(), update: update.clone(), rules };
        assert!(Steps::new(&[step(Rules::MongoDb)]).is_ok(), "{filter} {update}");
        Steps::new(&[step(Rules::Early)]).unwrap_err().to_string()
    };
    for (filter, update) in [
        (json!({ "a": { "$all": [1] } }), json!({ "a": 1 })),
        (json!({ "$comment": "x" }), json!({ "a": 1 })),
        (json!({}), json!({ "$mul": { "a": 2 } })),
        (json!({}), json!({ "$push": { "a": { "$each": [1], "$slice": 5 } } })),
    ] {
        let message = new(filter, update);
        assert!(message.contains("before every node runs this version"), "{message}");
    }
}
