//! Checks updates and projections against an independent reference evaluator.

use meshstore_api::model::document::{DocumentQuery, Modification};
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, document, naive, scalar, search, shop, value, write};

const PATHS: [&str; 8] = ["a", "b", "a.c", "a.0", "a.0.c", "l", "l.x", "n"];

fn change() -> impl Strategy<Value = (&'static str, &'static str, Json)> {
    let path = || prop::sample::select(PATHS.to_vec());
    let number = (-5i64..5).prop_map(Json::from);
    prop_oneof![
        (Just("$set"), path(), value()),
        (Just("$unset"), path(), Just(Json::from(""))),
        (Just("$inc"), path(), number),
        (prop::sample::select(vec!["$push", "$addToSet"]), path(), value()),
        (prop::sample::select(vec!["$pull", "$min", "$max"]), path(), scalar()),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_024, ..ProptestConfig::default() })]

    #[test]
    fn every_operator_does_what_the_evaluator_does(
        before in document(),
        number in prop::option::of(scalar()),
        changes in prop::collection::vec(change(), 1..4),
    ) {
        let mut expected = before;
        if let (Some(number), Some(members)) = (number, expected.as_object_mut()) {
            members.insert("n".into(), number);
        }
        let mut store = Store::new(&[]);
        store.insert("d", &expected);
        for (operator, path, operand) in changes {
            let update = json!({ operator: { path: operand.clone() } }).to_string();
            let modification =
                Modification { filter: "{}".into(), update: update.clone(), ..Modification::default() };
            let done = write::update(&store.0.view(9), &shop(), COLLECTION, &modification);
            match naive::updated(expected.clone(), operator, path, &operand) {
                Ok(updated) => {
                    let (write, modified) = done.unwrap_or_else(|error| panic!("{update} of {expected}: {error}"));
                    prop_assert_eq!(modified.matched, 1);
                    write.into_iter().for_each(|write| store.0.put(write));
                    expected = updated;
                }
                Err(()) => prop_assert!(done.is_err(), "{} of {}", update, expected),
            }
            let mut found = store.all().remove(0).1;
            found.as_object_mut().unwrap().remove("_id");
            prop_assert_eq!(&found, &expected, "{}", update);
        }
    }

    #[test]
    fn a_projection_shows_what_the_evaluator_leaves(
        document in document(),
        paths in prop::collection::btree_set(prop::sample::select(vec!["a", "b", "a.c", "l", "l.x", "l.y", "none"]), 1..4),
        only in any::<bool>(),
        without_id in any::<bool>(),
    ) {
        let mut store = Store::new(&[]);
        store.insert("d", &document);
        let names: Vec<String> = paths.iter().map(ToString::to_string).collect();
        let id = if without_id { vec!["_id".to_owned()] } else { vec![] };
        let (include, exclude) = if only { (names, id) } else { (vec![], [names, id].concat()) };
        let query = DocumentQuery { include, exclude, ..DocumentQuery::default() };
        let found = search(&shop(), COLLECTION, &query).unwrap().read(&store.0.view(9)).unwrap();
        let paths: Vec<Vec<&str>> = paths.iter().map(|path| path.split('.').collect()).collect();
        let mut expected = naive::projected(&document, &paths, only).unwrap();
        if !without_id {
            expected.as_object_mut().unwrap().insert("_id".into(), "d".into());
        }
        let actual: Json = serde_json::from_str(&found.documents[0].json).unwrap();
        prop_assert_eq!(actual, expected, "{:?}", query);
    }
}
