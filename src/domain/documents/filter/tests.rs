//! Which documents filters match, which filters are refused, and which conditions an index can serve.

use super::{parse::MAX_PATTERN_BYTES, *};
use crate::documents::json::path::{self, Metadata};

fn matches(text: &str, filter: &str) -> bool {
    let metadata = Metadata { created_at_ms: 0, updated_at_ms: 0, revision: 7, owner: "shop", datetimes: &[] };
    Matcher::parse(filter).unwrap().matches(&Document { id: "d1", text, metadata })
}

/// A document with fields of all types.
const TEXT: &str = r#"{"n":5,"big":9007199254740993,"t":"abc","z":null,"l":[1,"x",null],"e":[],
        "items":[{"sku":"a","n":1},{"sku":"b","n":5}],"o":{"a":1},"ll":[[1]],"line":"the end\n","two":{"a":1,"b":2}}"#;

#[test]
fn every_operator_matches_what_mongodb_matches() {
    for filter in [
        "",
        "{}",
        r#"{"n":5.0}"#,
        r#"{"n":{"$eq":5}}"#,
        r#"{"n":{"$gt":4,"$lt":6}}"#,
        r#"{"big":{"$gt":9007199254740992}}"#,
        r#"{"big":{"$ne":9007199254740992}}"#,
        r#"{"missing":null}"#,
        r#"{"missing":{"$ne":1}}"#,
        r#"{"missing":{"$nin":[1,2]}}"#,
        r#"{"missing":{"$in":[1,null]}}"#,
        r#"{"missing":{"$exists":false},"z":{"$exists":true}}"#,
        r#"{"missing":{"$not":{"$gt":3}}}"#,
        r#"{"l":1}"#,
        r#"{"l":"x"}"#,
        r#"{"l":[1,"x",null]}"#,
        r#"{"l":{"$size":3},"e":{"$size":0}}"#,
        r#"{"l":{"$contains":"x"},"t":{"$contains":"b"}}"#,
        r#"{"t":{"$startsWith":"ab"}}"#,
        r#"{"t":{"$regex":"^A.C$","$options":"i"}}"#,
        r#"{"l":{"$regex":"x"}}"#,
        r#"{"items.sku":"a","items.n":5}"#,
        r#"{"items":{"$elemMatch":{"sku":"b","n":{"$gte":5}}}}"#,
        r#"{"l":{"$elemMatch":{"$gte":1,"$lt":2}}}"#,
        r#"{"ll":{"$elemMatch":{"$elemMatch":{"$eq":1}}}}"#,
        r#"{"items.0.sku":"a"}"#,
        r#"{"o":{"a":1.0}}"#,
        r#"{"$or":[{"n":1},{"n":5}],"$and":[{"t":"abc"},{"z":null}]}"#,
        r#"{"$nor":[{"n":1}],"$not":{"n":2}}"#,
        r#"{"_id":"d1","_owner":"shop","_revision":{"$lte":7}}"#,
        r#"{"$comment":"for the report","l":{"$all":[1,"x"]},"n":{"$mod":[4,1]}}"#,
        r#"{"items":{"$all":[{"$elemMatch":{"sku":"a"}},{"$elemMatch":{"n":5}}]}}"#,
        r#"{"n":{"$type":"int"},"t":{"$type":["null","string"]},"l":{"$type":4},"big":{"$type":"long"}}"#,
        r#"{"n":{"$exists":1},"missing":{"$exists":0}}"#,
        r#"{"line":{"$regex":"end$"},"missing":{"$gte":null}}"#,
        r#"{"e.x":{"$ne":null},"ll.0":[1],"l":{"$gt":[0]},"o":{"$lt":{"a":2}}}"#,
        r#"{"n":{"$numberLong":"5"},"l":{"$in":[{"$numberDouble":"1.0"}]}}"#,
    ] {
        assert!(matches(TEXT, filter), "{filter}");
    }
}

#[test]
fn no_operator_matches_what_mongodb_rejects() {
    for filter in [
        r#"{"n":"5"}"#,
        r#"{"n":{"$gt":"4"}}"#,
        r#"{"n":{"$ne":5}}"#,
        r#"{"l":{"$ne":1}}"#,
        r#"{"l":{"$nin":["x"]}}"#,
        r#"{"big":9007199254740992}"#,
        r#"{"missing":{"$gt":1}}"#,
        r#"{"missing":{"$exists":true}}"#,
        r#"{"items":{"$elemMatch":{"sku":"a","n":5}}}"#,
        r#"{"l":{"$size":1}}"#,
        r#"{"n":{"$size":1}}"#,
        r#"{"t":{"$regex":"^b"}}"#,
        r#"{"t":{"$not":{"$startsWith":"a"}}}"#,
        r#"{"e":1}"#,
        r#"{"_id":"d2"}"#,
        r#"{"ll":{"$elemMatch":{"$eq":1}}}"#,
        r#"{"e.x":null}"#,
        r#"{"ll.0":1}"#,
        r#"{"two":{"b":2,"a":1}}"#,
        r#"{"line":{"$regex":"end\\z"}}"#,
        r#"{"l":{"$all":[1,2]}}"#,
        r#"{"l":{"$all":[]}}"#,
        r#"{"t":{"$type":"number"}}"#,
        r#"{"n":{"$gt":null}}"#,
    ] {
        assert!(!matches(TEXT, filter), "{filter}");
    }
}

#[test]
fn an_invalid_filter_is_refused_with_its_location() {
    let many = format!("{{\"$or\":[{}]}}", vec![r#"{"a":1}"#; limits::FILTER_CONDITIONS + 1].join(","));
    let deep = format!("{}{{}}{}", r#"{"$not":"#.repeat(70), "}".repeat(70));
    let long = format!(r#"{{"a":{{"$regex":"{}"}}}}"#, "x".repeat(MAX_PATTERN_BYTES + 1));
    for (text, location) in [
        ("[]", "filter"),
        ("{", "filter"),
        (r#"{"$where":"1"}"#, "filter.$where"),
        (r#"{"a":{"$like":1}}"#, "filter.a.$like"),
        (r#"{"a":{"$geoWithin":{}}}"#, "filter.a.$geoWithin"),
        (r#"{"a":{"$gt":{"$date":"today"}}}"#, "filter.a.$gt.$date"),
        (r#"{"a":{"$mod":[0,1]}}"#, "filter.a.$mod"),
        (r#"{"a":{"$type":"objectId"}}"#, "filter.a.$type"),
        (r#"{"a":{"$all":1}}"#, "filter.a.$all"),
        (r#"{"a":{"$in":1}}"#, "filter.a.$in"),
        (r#"{"a":{"$exists":"no"}}"#, "filter.a.$exists"),
        (r#"{"a":{"$size":-1}}"#, "filter.a.$size"),
        (r#"{"a":{"$size":1.5}}"#, "filter.a.$size"),
        (r#"{"a":{"$not":1}}"#, "filter.a.$not"),
        (r#"{"a":{"$not":{"b":1}}}"#, "filter.a.$not"),
        (r#"{"a":{"$elemMatch":1}}"#, "filter.a.$elemMatch"),
        (r#"{"a":{"$elemMatch":{"$or":1}}}"#, "filter.a.$elemMatch.$or"),
        (r#"{"a":{"$regex":"("}}"#, "filter.a.$regex"),
        (r#"{"a":{"$regex":"(?=x)"}}"#, "filter.a.$regex"),
        (r#"{"a":{"$regex":"a{1000}{1000}{100}"}}"#, "filter.a.$regex"),
        (r#"{"a":{"$regex":1}}"#, "filter.a.$regex"),
        (r#"{"a":{"$regex":"x","$options":"q"}}"#, "filter.a.$regex"),
        (r#"{"a":{"$options":"i"}}"#, "filter.a.$options"),
        (r#"{"$or":[]}"#, "filter.$or"),
        (r#"{"$or":[{"$and":[1]}]}"#, "filter.$or[0].$and[0]"),
        (r#"{"a.$b":1}"#, "filter.a.$b"),
        (r#"{"a":{"$gt":1,"b":2}}"#, "filter.a.b"),
        (&many, "filter.$or[255].a"),
        (&deep, "filter"),
        (&long, "filter.a.$regex"),
    ] {
        match Matcher::parse(text) {
            Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, location, "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[test]
fn indexable_conditions_are_extracted() {
    let fields = |filter: &str| {
        let tests = Matcher::parse(filter).unwrap().index_conditions(&[]).tests;
        tests.iter().map(|test| test.field.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(fields(r#"{"a":1,"$and":[{"b":{"$gt":1}}],"_id":"x"}"#), ["$value.b", "$key", "$value.a"]);
    assert_eq!(fields(r#"{"i":{"$elemMatch":{"sku":"a"}}}"#), ["$value.i.sku"]);
    assert_eq!(fields(r#"{"i":{"$elemMatch":{"$gt":1}}}"#), ["$value.i"]);
    assert!(fields(r#"{"$or":[{"a":1}],"b":{"$ne":1},"_owner":"x"}"#).is_empty());
}

#[test]
fn only_a_pattern_that_is_anchored_at_the_start_has_a_prefix() {
    for (pattern, options, prefix) in [
        ("^user12@", "", "user12@"),
        ("\\Aab+c", "su", "ab"),
        ("^ab?", "", "a"),
        ("^(abc|abd)", "", "ab"),
        ("^a b # c", "x", "ab"),
        ("^12a", "i", "12"),
        ("^ab", "m", ""),
        ("^ab|ac", "", ""),
        ("(^a)?b", "", ""),
        ("ab", "", ""),
    ] {
        let filter = serde_json::json!({"a": {"$regex": pattern, "$options": options}}).to_string();
        let found = match Matcher::parse(&filter).unwrap().index_conditions(&[]).tests.pop().map(|test| test.check) {
            Some(crate::query::filter::Check::StartsWith(found)) => found,
            _ => Vec::new(),
        };
        assert_eq!(found, prefix.as_bytes(), "{pattern}");
    }
}

#[test]
fn a_filter_that_repeats_another_implies_it() {
    let implies = |one: &str, other: &str| Matcher::parse(one).unwrap().implies(&Matcher::parse(other).unwrap());
    assert!(implies(r#"{"a":1,"open":true}"#, r#"{"open":true}"#));
    assert!(implies(r#"{"a":1}"#, "{}"));
    assert!(!implies(r#"{"a":1}"#, r#"{"open":true}"#));
    assert!(!implies(r#"{"open":{"$ne":false}}"#, r#"{"open":true}"#));
}

#[test]
fn datetimes_are_compared_as_instants() {
    let datetimes = [path::segments("f", "at").unwrap()];
    let matches = |at: &str, filter: &str, datetimes: &[Vec<Segment>]| {
        let text = format!(r#"{{"at":"{at}"}}"#);
        let metadata = Metadata { datetimes, ..Metadata::default() };
        Matcher::parse(filter).unwrap().matches(&Document { id: "d1", text: &text, metadata })
    };
    for at in ["2025-11-22T00:00:00Z", "2025-11-21T20:00:00-04:00", "2025-11-22T00:00:00.000Z"] {
        for filter in [
            r#"{"at":"2025-11-22T01:00:00+01:00"}"#,
            r#"{"at":{"$gte":"2025-11-22T00:00:00.000Z","$lte":"2025-11-22T00:00:00Z"}}"#,
            r#"{"at":{"$gte":"2025-11-22","$lt":"2025-11-23"}}"#,
            r#"{"at":{"$in":["2025-11-22T00:00:00Z"]}}"#,
        ] {
            assert!(matches(at, filter, &datetimes), "{at} {filter}");
        }
        // A datetime that is marked as one is compared by time in every field.
        let dated =
            r#"{"at":{"$eq":{"$date":"2025-11-22T00:00:00Z"},"$in":[{"$date":{"$numberLong":"1763769600000"}}]}}"#;
        assert!(matches(at, dated, &[]) && matches(at, dated, &datetimes), "{at}");
    }
    assert!(!matches("2025-11-21T20:00:00-04:00", r#"{"at":{"$gte":"2025-11-22"}}"#, &[]), "a text is a text");
    assert!(!matches("yesterday", r#"{"at":{"$gte":{"$date":"2025-11-22T00:00:00Z"}}}"#, &[]));
}

#[test]
fn a_filter_reports_the_position_of_the_matched_element() {
    let text = r#"{"l":[{"n":1},{"n":5,"t":"x"},{"n":5}],"p":[3,4,5],"q":[0,0,0]}"#;
    let element = |filter: &str, list: &str| {
        let document = Document { id: "d1", text, metadata: Metadata::default() };
        let matcher = Matcher::parse(filter).unwrap();
        assert!(matcher.matches(&document), "{filter}");
        matcher.matched_position(&document, &path::segments("f", list).unwrap())
    };
    for (filter, list, at) in [
        (r#"{"l.n":5}"#, "l", Some(1)),
        (r#"{"l":{"$elemMatch":{"n":5,"t":{"$exists":false}}}}"#, "l", Some(2)),
        (r#"{"p":{"$gte":4}}"#, "p", Some(1)),
        (r#"{"p":5,"l.n":1}"#, "p", Some(2)),
        (r#"{"p":5,"l.n":1}"#, "l", Some(0)),
        (r#"{"p":4}"#, "q", Some(1)),
        (r#"{"$or":[{"p":9},{"p":5}]}"#, "p", Some(2)),
        (r#"{"p":{"$ne":9}}"#, "p", None),
        ("{}", "p", None),
    ] {
        assert_eq!(element(filter, list), at, "{filter} {list}");
    }
}

#[test]
fn conditions_for_legacy_indexes_miss_no_document() {
    let conditions = |filter: &str| {
        let datetimes = [path::segments("f", "at").unwrap()];
        let tests = Matcher::parse(filter).unwrap().index_conditions(&datetimes).tests;
        tests.iter().map(|test| format!("{} {:?}", test.field, test.check)).collect::<Vec<_>>()
    };
    let tests = conditions(r#"{"at":{"$gte":"2025-11-22T00:00:00Z"}}"#);
    assert!(tests[0].starts_with("$value.$date.at Relates(GreaterOrEqual"), "{tests:?}");
    assert!(tests[1].starts_with("$value.at Relates(GreaterOrEqual") && tests.len() == 2, "{tests:?}");
    assert!(conditions(r#"{"a.b.c":null}"#).is_empty());
    assert_eq!(conditions(r#"{"at":{"$startsWith":"2025"}}"#).len(), 1);
    let is_compatible = |filter: &str| Matcher::parse(filter).unwrap().is_legacy_compatible();
    for filter in [r#"{"open":true,"a.b":1}"#, r#"{"a":{"$ne":null}}"#, r#"{"a.b":{"$exists":true}}"#, "{}"] {
        assert!(is_compatible(filter), "{filter}");
    }
    for filter in [r#"{"a.b":{"$ne":1}}"#, r#"{"$nor":[{"a":{"x":1}}]}"#, r#"{"a.b.c":null}"#] {
        assert!(!is_compatible(filter), "{filter}");
    }
}

#[test]
fn a_marked_date_is_compared_as_an_instant_only_in_extended_json() {
    let date = r#""2026\u002d01-01T00:00:00.000001Z""#;
    let typed = format!(r#"{{"$date":{date}}}"#);
    let holds = |filter: &str, text: &str| {
        Matcher::parse(filter).unwrap().matches(&Document { id: "d", text, metadata: Metadata::default() })
    };
    for (at, by_time, as_string) in [
        ("2026-01-01T00:00:00Z", false, true),
        ("2025-12-31T23:00:00.000001-01:00", true, false),
        ("2026-01-02", true, true),
        ("2025-12-31 23:00", false, false),
        ("tomorrow", false, true),
    ] {
        let text = format!(r#"{{"at":"{at}"}}"#);
        assert_eq!(holds(&format!(r#"{{"at":{{"$gte":{typed}}}}}"#), &text), by_time, "{at}");
        assert_eq!(holds(&format!(r#"{{"at":{{"$gte":{date}}}}}"#), &text), as_string, "{at}");
    }
    let nested = format!(r#"{{"o":{{"at":{typed}}},"l":{{"$contains":{typed}}}}}"#);
    assert!(holds(&nested, &format!(r#"{{"o":{{"at":{date}}},"l":[{date}]}}"#)));
    assert!(Matcher::parse_stored(r#"{"a":{"$endsWith":"x"}}"#).is_err());
}
