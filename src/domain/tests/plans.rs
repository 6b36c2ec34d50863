//! Compares the plans of queries with a full scan of the same documents, and checks what a transaction guards. The seeds are fixed.

use std::sync::{Arc, Mutex};

use meshstore_api::{
    limits,
    model::{
        Principal,
        document::{Declaration, DocumentQuery, IndexSpec, Modification, NewDocument},
        keyspace,
        query::{Access, Explanation, SortField},
        transaction::Compare,
    },
};
use meshstore_core::{
    View,
    transaction_view::{ReadLimits, Reads, SharedReads, TransactionView},
};
use meshstore_domain::documents::{access::Actor, collection, index, read, write as change};
use meshstore_test_support::state_machine::Store;
use proptest::{prelude::*, sample::select, strategy::ValueTree, test_runner::TestRunner};
use serde_json::{Value as Json, json};

use crate::messages::{sweep, view, write};

const INDEXED: &str = "indexed";
/// The same documents, without indexes.
const PLAIN: &str = "plain";

fn shop() -> Actor {
    Actor::new(&Principal::Anonymous, "shop").unwrap()
}

/// `n` is in id order, and `m` is not. `rare` is mostly missing, and `tags` makes its index multikey.
fn document(n: u32, count: u32) -> NewDocument {
    let mut json = json!({
        "n": n, "m": n * 7_919 % count, "group": n % 100, "half": n % 2, "email": format!("user{n}@example.org"),
        "tags": [n % 3, 3 + n % 50], "unindexed": n % 10,
    });
    if n % 20 == 7 {
        json["rare"] = [json!(null), json!({"n": n % 7}), json!("x".repeat(300) + &n.to_string()), json!(n % 3)]
            [(n / 20 % 4) as usize]
            .clone();
    }
    NewDocument { json: json.to_string(), id: format!("{n:05}") }
}

fn index_specs() -> Vec<IndexSpec> {
    let mut indexes = ["group", "n", "m", "tags", "rare"].map(IndexSpec::ascending).to_vec();
    indexes.push(IndexSpec { unique: true, ..IndexSpec::ascending("email") });
    indexes.push(IndexSpec::of([SortField::ascending("half"), SortField::descending("m")]));
    indexes
}

fn filled(count: u32) -> Store {
    let mut store = Store::new();
    let documents: Vec<NewDocument> = (0..count).map(|n| document(n, count)).collect();
    for (name, indexes) in [(INDEXED, index_specs()), (PLAIN, vec![])] {
        let declaration = Declaration { indexes: Some(indexes), ..Declaration::default() };
        let declaring = collection::declare_collection(&view(&store), &shop(), name, &declaration, true).unwrap().0;
        write(&mut store, declaring.unwrap()).unwrap();
        for batch in documents.chunks(1_000) {
            let inserting = change::insert_documents(&view(&store), &shop(), name, batch, false).unwrap();
            write(&mut store, inserting.write.unwrap()).unwrap();
        }
    }
    store
}

fn filter(count: u32) -> impl Strategy<Value = Json> {
    let number = move || select(vec!["n", "m"]);
    let id = |n: u32| format!("{n:05}");
    let condition = prop_oneof![
        2 => (number(), 0..count).prop_map(|(field, n)| json!({ field: n })),
        4 => (number(), select(vec!["$lt", "$gte"]), 0..count).prop_map(|(field, bound, n)| json!({ field: { bound: n } })),
        2 => (number(), 0..count, 1..count / 8).prop_map(|(field, n, width)| json!({ field: { "$gt": n, "$lte": n + width } })),
        1 => (number(), prop::collection::vec(0..count, 0..count as usize / 4)).prop_map(|(field, list)| json!({ field: { "$in": list } })),
        3 => (select(vec!["group", "half", "tags", "rare", "unindexed"]), 0..2).prop_map(|(field, n)| json!({ field: n })),
        1 => (select(vec!["group", "tags"]), 0..60).prop_map(|(field, n)| json!({ field: { "$gte": n } })),
        1 => (0..count / 10).prop_map(|n| json!({ "email": { "$regex": format!("^user{n}") } })),
        1 => Just(json!({ "rare": null })),
        1 => (select(vec!["$eq", "$gt", "$lt"]), 0..count).prop_map(move |(bound, n)| json!({ "_id": { bound: id(n) } })),
    ];
    condition.prop_recursive(3, 8, 3, |inner| {
        (select(vec!["$and", "$or"]), prop::collection::vec(inner, 2..4)).prop_map(|(name, all)| json!({ name: all }))
    })
}

fn sort() -> impl Strategy<Value = Vec<SortField>> {
    let field = (select(vec!["_id", "n", "m", "group", "unindexed"]), any::<bool>());
    prop::option::of(field.prop_map(|(field, descending)| SortField { field: field.into(), descending }))
        .prop_map(Vec::from_iter)
}

fn samples<S: Strategy>(strategy: S, count: usize) -> Vec<S::Value> {
    let mut runner = TestRunner::deterministic();
    (0..count).map(|_| strategy.new_tree(&mut runner).unwrap().current()).collect()
}

/// The view of a transaction that has written nothing, and what it reads.
fn transaction(ground: &View) -> (View, SharedReads) {
    let reads = Arc::new(Mutex::new(Reads::new(ReadLimits { compares: limits::COMPARES, bytes: usize::MAX })));
    let source =
        TransactionView { ground: Arc::new(ground.clone()), pending: Arc::default(), reads: Some(Arc::clone(&reads)) };
    (View::new(ground.revision(), Box::new(source)), reads)
}

/// The ids on all pages, and the explanation of each page.
fn find(view: &View, name: &str, filter: &Json, sort: &[SortField], limit: u32) -> (Vec<String>, Vec<Explanation>) {
    let mut query = DocumentQuery {
        filter: filter.to_string(),
        sort: sort.to_vec(),
        limit: Some(limit),
        ..DocumentQuery::default()
    };
    let mut ids = Vec::new();
    let mut explanations = Vec::new();
    loop {
        let page = read::search(&shop(), name, &query).unwrap().read(view).unwrap();
        ids.extend(page.documents.into_iter().map(|document| document.id));
        explanations.push(page.explanation);
        if page.next_cursor.is_empty() {
            return (ids, explanations);
        }
        query.cursor = page.next_cursor;
    }
}

#[test]
fn every_plan_finds_what_a_full_scan_finds() {
    const COUNT: u32 = 3_000;
    let view = view(&filled(COUNT));
    let mut in_index_order = 0;
    let mut unions = 0;
    let fields = select(vec!["group", "half", "m", "rare", "tags"]);
    let wide = [
        json!({ "m": { "$gte": 500 }, "unindexed": { "$lt": 5 } }),
        json!({ "group": { "$lt": 60 } }),
        json!({ "half": { "$in": [0, 1] }, "unindexed": 3 }),
    ];
    let cases =
        samples((filter(COUNT), sort(), fields), 50).into_iter().chain(wide.map(|filter| (filter, vec![], "group")));
    for (filter, sort, field) in cases {
        let (expected, _) = find(&view, PLAIN, &filter, &sort, 1_000);
        let (mut found, explanations) = find(&view, INDEXED, &filter, &sort, (expected.len() as u32 / 3).clamp(1, 700));
        if sort.is_empty() && !found.is_sorted() {
            in_index_order += 1;
            found.sort();
        }
        assert!(found == expected, "{filter} {sort:?} {explanations:?}");
        unions += usize::from(matches!(&explanations[0].access, Access::Index { name, .. } if name.contains('|')));

        let filter = filter.to_string();
        assert_eq!(read::count_documents(&view, &shop(), INDEXED, &filter), Ok(expected.len() as u64), "{filter}");
        let distinct = |name| read::distinct_values(&view, &shop(), name, field, &filter).unwrap();
        assert!(distinct(INDEXED) == distinct(PLAIN), "{field} {filter}");
    }
    assert!(in_index_order >= 3 && unions > 0, "the samples must reach these plans: {in_index_order} {unions}");
}

#[test]
fn a_query_reads_little_more_than_it_returns() {
    let view = view(&filled(5_000));
    let listed: Vec<u32> = (0..1_000).map(|n| n * 3).collect();
    let narrow = json!({ "$gte": 1_200, "$lt": 1_300 });
    for (filter, returned, keys, documents) in [
        (json!({ "n": { "$in": listed } }), 1_000, 1_000, 1_000),
        (json!({ "$or": [{ "n": 5 }, { "email": "user6@example.org" }] }), 2, 2, 2),
        (json!({ "$or": [{ "_id": "00005" }, { "_id": "00006" }] }), 2, 2, 2),
        (json!({ "$or": [{ "half": 1, "n": 5 }, { "half": 0, "group": { "$gte": 0 }, "n": 6 }] }), 2, 50, 2),
        (json!({ "email": { "$regex": "^user1234@" } }), 1, 1, 1),
        (json!({ "group": 34, "email": "user1234@example.org" }), 1, 1, 1),
        (json!({ "group": 34, "n": narrow }), 1, 134, 134),
        (json!({ "group": { "$gte": 10 }, "n": narrow }), 90, 230, 101),
        (json!({ "n": { "$gte": 2_000 } }), 1_000, 2_025, 1_001),
    ] {
        let first = find(&view, INDEXED, &filter, &[], 1_000).1.remove(0);
        let is_frugal = first.returned == returned && first.keys_examined <= keys && first.values_examined <= documents;
        assert!(is_frugal, "{:.100} {first:?}", filter.to_string());
    }

    let (_, pages) = find(&view, INDEXED, &json!({ "m": { "$lt": 4_000 } }), &[], 100);
    assert!(pages.iter().skip(1).all(|page| page.keys_examined <= 101), "{pages:?}");
    let after_id = find(&view, INDEXED, &json!({ "group": 7, "_id": { "$gt": "04900" } }), &[], 100).1.remove(0);
    assert_eq!((after_id.returned, after_id.keys_examined), (1, 1));
}

#[test]
fn an_index_is_built_in_few_steps_that_leave_other_plain_indexes_alone() {
    let mut store = filled(2_560);
    let indexes = |store: &Store| -> Vec<_> {
        let scopes = store.state.meta().scopes.iter();
        // Apply writes a record's unique entries again whenever it replaces the record.
        let indexes = scopes.filter(|(id, _)| id.keyspace == keyspace::ENTRIES);
        indexes.map(|(id, scope)| (*id, scope.account.count, scope.account.last_revision)).collect()
    };
    let before = indexes(&store);
    let mut specs = index_specs();
    specs.push(IndexSpec::ascending("unindexed"));
    let declaration = Declaration { indexes: Some(specs), ..Declaration::default() };
    let declaring = collection::declare_collection(&view(&store), &shop(), INDEXED, &declaration, true).unwrap().0;
    write(&mut store, declaring.unwrap()).unwrap();

    let steps = sweep(&mut store, &mut index::Build::default());
    assert!(steps <= 11, "{steps}");
    let changed = indexes(&store).into_iter().filter(|index| !before.contains(index));
    assert_eq!(changed.map(|(_, count, _)| count).collect::<Vec<_>>(), [2_560]);
}

#[test]
fn pages_by_offset_fit_together_without_a_sort_order() {
    let view = view(&filled(5_000));
    for filter in [json!({ "m": { "$gte": 0 } }), json!({ "m": { "$gte": 0 }, "n": { "$gte": 3_800 } })] {
        let page = |skip, limit| {
            let query =
                DocumentQuery { filter: filter.to_string(), limit: Some(limit), skip, ..DocumentQuery::default() };
            read::search(&shop(), INDEXED, &query).unwrap().read(&view).unwrap().documents
        };
        assert!([page(0, 5), page(5, 495), page(500, 500)].concat() == page(0, 1_000), "{filter}");
    }
}

#[test]
fn a_transaction_can_count_more_documents_than_it_can_guard_one_by_one() {
    let (view, _) = transaction(&view(&filled(5_000)));
    for filter in [r#"{"email": {"$regex": "^user"}}"#, r#"{"$or": [{"half": 0}, {"half": 1}]}"#] {
        assert_eq!(read::count_documents(&view, &shop(), INDEXED, filter), Ok(5_000), "{filter}");
    }
}

#[test]
fn a_transaction_commits_only_if_its_query_would_find_the_same() {
    const COUNT: u32 = 120;
    let mut store = filled(COUNT);
    let change =
        (0..COUNT, select(vec!["n", "m", "group", "half", "tags", "rare", "unindexed"]), 0..COUNT, any::<bool>());
    let mut commits = 0;
    let mut changed_results = 0;
    for (filter, sort, (id, field, value, is_small)) in samples((filter(COUNT), sort(), change), 600) {
        let ground = view(&store);
        let (inside, reads) = transaction(&ground);
        let (before, _) = find(&inside, INDEXED, &filter, &sort, 1_000);
        assert_eq!(before, find(&ground, PLAIN, &filter, &sort, 1_000).0, "{filter}");

        let modification = Modification {
            filter: json!({ "_id": format!("{id:05}") }).to_string(),
            update: json!({ "$set": { field: if is_small { value % 2 } else { value } } }).to_string(),
            ..Modification::default()
        };
        for name in [INDEXED, PLAIN] {
            if let (Some(update), _) = change::update(&view(&store), &shop(), name, &modification).unwrap() {
                write(&mut store, update).unwrap();
            }
        }

        let reads = reads.lock().unwrap();
        let records = reads.records().map(|(key, revision)| Compare::written_at(key.clone(), revision));
        let would_commit = store.holds(records.chain(reads.others(ground.revision())).collect());
        let has_changed = before != find(&view(&store), PLAIN, &filter, &sort, 1_000).0;
        assert!(!(would_commit && has_changed), "{filter} {sort:?} {modification:?}");
        commits += usize::from(would_commit);
        changed_results += usize::from(has_changed);
    }
    assert!(commits > 100 && changed_results > 20, "the samples must reach both: {commits} {changed_results}");
}
