//! Filters, sorts, projections, updates and pipelines against recorded results (`data/mongodb.md`).

use meshstore_api::{
    Error,
    model::{
        document::{DocumentQuery, IndexSpec, Modification, NewDocument},
        query::SortField,
    },
};
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, search, shop, write};
use crate::{
    documents::{
        aggregate::Aggregation,
        json::{compare, extended},
    },
    query::value,
};

const TEXT: &str = include_str!("data/mongodb.jsonl");
const PIPELINES: &str = include_str!("data/pipelines.jsonl");

/// The lines that have this member.
fn lines(name: &str) -> impl Iterator<Item = &'static str> {
    TEXT.lines().filter(move |line| part(line, name).is_some())
}

/// The JSON text under a path in a line. It is kept as it was written, since the order of members matters.
fn part<'l>(line: &'l str, name: &str) -> Option<&'l str> {
    value::find(line, &value::path(name).unwrap())
}

/// The value under a path in a line; the default if it is missing.
fn read<T: DeserializeOwned + Default>(line: &str, name: &str) -> T {
    part(line, name).map(|text| serde_json::from_str(text).unwrap()).unwrap_or_default()
}

fn insert(store: &mut Store, id: &str, document: &str) {
    let document = NewDocument { json: document.into(), id: id.into() };
    let inserts = write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &[document], false).unwrap();
    store.0.put(inserts.write.unwrap());
}

fn documents() -> impl Iterator<Item = (&'static str, &'static str)> {
    lines("document").filter_map(|line| Some((part(line, "id")?.trim_matches('"'), part(line, "document")?)))
}

fn store(indexes: &[IndexSpec]) -> Store {
    let mut store = Store::new(indexes);
    documents().for_each(|(id, document)| insert(&mut store, id, document));
    store
}

/// Whether two values are equal, whatever the order of their members.
fn is_same(one: &Json, other: &Json) -> bool {
    compare::order_json(&one.to_string(), &other.to_string()).is_eq()
}

/// Fails if some results differ from the recorded ones.
fn check(mismatches: &[String], count: usize) {
    assert!(count > 100, "{count}");
    assert!(mismatches.is_empty(), "{} of {count}:\n{}", mismatches.len(), mismatches.join("\n"));
}

#[test]
fn filters_match_the_recorded_results() {
    let indexes = ["a", "a.b", "a.b.c", "a.0", "items.sku"].map(IndexSpec::ascending);
    let plain = store(&[]);
    let indexed = store(&indexes);
    let mut mismatches = Vec::new();
    let mut count = 0;
    for line in lines("filter") {
        let filter = part(line, "filter").unwrap();
        let recorded = read::<String>(line, "finds");
        count += 1;
        for (variant, store) in [("without an index", &plain), ("with indexes", &indexed)] {
            let query = DocumentQuery { filter: filter.to_string(), limit: Some(100), ..DocumentQuery::default() };
            let mut expected: Vec<char> = recorded.chars().collect();
            expected.sort_unstable();
            let expected: String = expected.into_iter().collect();
            match search(&shop(), COLLECTION, &query).and_then(|search| search.read(&store.0.view(9))) {
                Ok(found) => {
                    let found: String = found.documents.into_iter().map(|document| document.id).collect();
                    if found != expected {
                        mismatches.push(format!("{variant}: {filter} finds {found}, not {expected}"));
                    }
                }
                Err(error) => mismatches.push(format!("{filter}: {error}")),
            }
        }
    }
    check(&mismatches, count);
}

#[test]
fn sorts_match_the_recorded_results() {
    let indexes = ["price", "sku", "tags"].map(IndexSpec::ascending);
    let plain = store(&[]);
    let indexed = store(&indexes);
    let mut mismatches = Vec::new();
    let mut count = 0;
    for line in lines("sort") {
        let sort = read::<Vec<String>>(line, "sort");
        let recorded = read::<String>(line, "finds");
        count += 1;
        let by = |name: &String| match name.strip_prefix('-') {
            Some(name) => SortField::descending(name),
            None => SortField::ascending(name.as_str()),
        };
        for store in [&plain, &indexed] {
            let filter = json!({ "_id": { "$in": ["R", "S", "T", "U", "V", "W"] } }).to_string();
            let query = DocumentQuery { filter, sort: sort.iter().map(by).collect(), ..DocumentQuery::default() };
            let found = store.pages(&query).0.concat();
            if found != recorded {
                mismatches.push(format!("{sort:?} gives {found}, not {recorded}"));
            }
        }
    }
    check(&mismatches, count);
}

#[test]
fn projections_match_the_recorded_results() {
    let store = store(&[]);
    let mut mismatches = Vec::new();
    let mut count = 0;
    for line in lines("shows") {
        let include = read(line, "include");
        let exclude = read(line, "exclude");
        let input = read::<String>(line, "of");
        let expected = read::<Json>(line, "shows");
        count += 1;
        let query =
            DocumentQuery { filter: json!({ "_id": input }).to_string(), include, exclude, ..DocumentQuery::default() };
        let found = search(&shop(), COLLECTION, &query).unwrap().read(&store.0.view(9)).unwrap();
        let actual: Json = serde_json::from_str(&found.documents[0].json).unwrap();
        if !is_same(&actual, &expected) {
            mismatches
                .push(format!("{:?} {:?} of {input} shows {actual}, not {expected}", query.include, query.exclude));
        }
    }
    check(&mismatches, count);
}

#[test]
fn updates_match_the_recorded_results() {
    let mut mismatches = Vec::new();
    let mut count = 0;
    for line in lines("update") {
        let input = read::<String>(line, "of");
        let expected = read::<Option<Json>>(line, "becomes");
        count += 1;
        let mut store = Store::new(&[]);
        let (id, before) = documents().find(|(id, _)| *id == input).unwrap();
        insert(&mut store, id, before);
        let filter = part(line, "where").unwrap_or("{}").to_owned();
        let update = part(line, "update").unwrap().to_owned();
        let modification = Modification { filter, update, ..Modification::default() };
        let after = write::update(&store.0.view(9), &shop(), COLLECTION, &modification).map(|(write, modified)| {
            assert_eq!(modified.matched, 1, "{line}");
            write.into_iter().for_each(|write| store.0.put(write));
            let mut after = store.all().remove(0).1;
            after.as_object_mut().unwrap().remove("_id");
            after
        });
        match (&after, &expected) {
            (Err(_), None) => {}
            (Ok(after), Some(expected)) if is_same(after, expected) => {}
            _ => mismatches.push(format!("{} of {} makes {after:?}, not {expected:?}", modification.update, before)),
        }
    }
    check(&mismatches, count);
}

/// The results of a pipeline, sorted where MongoDB leaves their order open: groups, and the sets in them.
fn in_defined_order(results: &str, pipeline: &[Json]) -> Json {
    let sort =
        |list: &mut Vec<Json>| list.sort_by(|one, other| compare::order_json(&one.to_string(), &other.to_string()));
    let mut results: Vec<Json> = serde_json::from_str(results).unwrap();
    results.iter_mut().filter_map(|result| result.get_mut("addToSet")?.as_array_mut()).for_each(sort);
    if pipeline.last().is_some_and(|stage| stage.get("$group").is_some()) {
        sort(&mut results);
    }
    results.into()
}

/// Whether a recorded pipeline has a sum or an average of a field that does not hold only numbers.
fn adds_other_than_numbers(pipeline: &str) -> bool {
    let numeric = ["1", "[", r#""$qty""#, r#""$price""#, r#""$user.age""#, r#""$nothing""#];
    let mut operands = [r#""$sum":"#, r#""$avg":"#].into_iter().flat_map(|operator| pipeline.split(operator).skip(1));
    operands.any(|operand| !numeric.iter().any(|start| operand.starts_with(start)))
}

#[test]
fn pipelines_match_the_recorded_results() {
    let mut mismatches = Vec::new();
    let mut count = 0;
    for indexes in [&[][..], &["qty", "at", "region", "mixed", "items.n"].map(IndexSpec::ascending)] {
        let mut store = Store::new(indexes);
        for line in PIPELINES.lines() {
            let Some(pipeline) = part(line, "pipeline") else {
                insert(&mut store, "", part(line, "document").unwrap());
                continue;
            };
            count += 1;
            let stages = read::<Vec<Json>>(line, "pipeline");
            let page = match Aggregation::new(&shop(), COLLECTION, pipeline.into(), "").unwrap().read(&store.0.view(9))
            {
                // MongoDB skips these values, and returns a sum that looks right.
                Err(Error::InvalidArgument { field, .. })
                    if (field.ends_with("$sum") || field.ends_with("$avg")) && adds_other_than_numbers(pipeline) =>
                {
                    continue;
                }
                page => page.unwrap(),
            };
            let actual = in_defined_order(&format!("[{}]", page.documents.join(",")), &stages);
            let expected =
                in_defined_order(&extended::to_plain_json("gives", part(line, "gives").unwrap()).unwrap(), &stages);
            if !is_same(&actual, &expected) {
                mismatches.push(format!("with {} indexes {pipeline} gives {actual}, not {expected}", indexes.len()));
            }
        }
    }
    check(&mismatches, count);
}
