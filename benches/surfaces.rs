//! Throughput and latency as clients see them: three nodes with files on this disk, and clients over real sockets.
//! Measures lists, queries over 100,000 values with and without an index, 1,000 watchers of one namespace, 10,000
//! leases that are kept alive, documents with and without an audit trail and constraints, transactions concurrent with
//! inserts, and searches among 10,000 data contracts.
//!
//! Nodes and clients share one process and its cores, so the ratios are more meaningful than the rates: each row is
//! compared with the same calls without the watchers, the leases, the index and so on, from the same run.
//!
//! `cargo bench --bench surfaces` runs everything; `-- queries`, `-- watch`, `-- leases`, `-- audit`, `-- constraints`,
//! `-- transactions`, `-- registry` and `-- documents` each select a part.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    reason = "a benchmark"
)]

use std::{
    env,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::{
        Declaration, Event, Filter, IndexSpec, Isolation, KeyFilter, Keys, Kv, Operator, Set, SortField, Target, Value,
    },
    registry::{ContractFilter, Push, Registry, StorageBackend},
};
use meshstore_test_support::nodes::Nodes;
use serde_json::{Value as Json, json};
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// The same allocator as the `meshstore` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const VALUES: u64 = 100_000;
const WATCHERS: usize = 1_000;
/// Number of watches per client. A client has one connection to each node.
const WATCHES_OF_CLIENT: usize = 50;
const LEASES: usize = 10_000;
const WRITERS: usize = 16;
const TRANSACTIONS: usize = 64;
const AUDITED: usize = 64;
const CONTRACTS: usize = 10_000;
/// Duration of each measurement.
const TIME: Duration = Duration::from_secs(8);

/// The sorted latencies of all calls of a measurement.
struct Measured {
    seconds: f64,
    sorted: Vec<Duration>,
}

impl Measured {
    /// Builds a measurement from the latencies of sequential calls.
    fn of(mut sorted: Vec<Duration>) -> Self {
        sorted.sort_unstable();
        Self { seconds: sorted.iter().sum::<Duration>().as_secs_f64(), sorted }
    }

    fn rate(&self) -> f64 {
        self.sorted.len() as f64 / self.seconds
    }

    fn at(&self, quantile: f64) -> String {
        let place = (self.sorted.len() as f64 * quantile) as usize;
        format!("{:.2} ms", self.sorted[place.min(self.sorted.len() - 1)].as_secs_f64() * 1e3)
    }

    fn row(&self, what: &str, more: &str) {
        println!("| {what} | {:.0} | {} | {} | {more} |", self.rate(), self.at(0.5), self.at(0.99));
    }
}

/// Runs `count` closed loops for [`TIME`]. `call` gets a number that is different for each call.
async fn loops<F: Future<Output = ()> + Send + 'static>(
    count: usize,
    call: impl Fn(u64) -> F + Send + Sync + Clone + 'static,
) -> Measured {
    let began = Instant::now();
    let next = Arc::new(AtomicU64::new(0));
    let mut all = JoinSet::new();
    for _ in 0..count {
        let next = next.clone();
        let call = call.clone();
        all.spawn(async move {
            let mut latencies = Vec::new();
            while began.elapsed() < TIME {
                let sent = Instant::now();
                call(next.fetch_add(1, Relaxed)).await;
                latencies.push(sent.elapsed());
            }
            latencies
        });
    }
    let mut sorted = all.join_all().await.concat();
    sorted.sort_unstable();
    Measured { seconds: began.elapsed().as_secs_f64(), sorted }
}

fn person(n: u64) -> Value {
    let scattered = n * 61_803 % VALUES;
    let city = n % 1_000;
    Value::Json(format!(
        r#"{{"name":"person {scattered}","age":{},"number":{scattered},"address":{{"city":"city {city}"}},"tags":["a","b"]}}"#,
        n % 90
    ))
}

async fn queries(client: &Client) {
    let people = client.kv("people");
    let began = Instant::now();
    for first in (0..VALUES).step_by(500) {
        let sets = (first..first + 500).map(|n| Set::new(format!("person/{n:08}"), person(n))).collect();
        people.set_many(sets).await.unwrap();
    }
    println!("\n{VALUES} values written, 500 at once: {:.0} per second", VALUES as f64 / began.elapsed().as_secs_f64());
    head("reads, one caller");
    for limit in [100, 1_000] {
        let people = people.clone();
        let lists = loops(1, move |n| list(people.clone(), n, limit)).await;
        lists.row(&format!("list of {limit} keys"), &format!("{:.0} keys/s", lists.rate() * f64::from(limit)));
    }
    let mut scans = Vec::new();
    for indexed in [false, true] {
        if indexed {
            build(&people).await;
        }
        for (place, what) in ["equal, 100 found", "range, 100 found", "the first 100, sorted"].into_iter().enumerate() {
            let people = people.clone();
            let found = loops(1, move |n| query(people.clone(), place, n)).await;
            if indexed {
                found.row(&format!("{what}, index"), &format!("{:.0} times as many", found.rate() / scans[place]));
            } else {
                found.row(&format!("{what}, no index"), "");
                scans.push(found.rate());
            }
        }
    }
}

async fn list(people: Kv, n: u64, limit: u32) {
    let pattern = format!("person/{:05}*", n % 100);
    let page = people.list(KeyFilter { pattern, limit: Some(limit), ..KeyFilter::default() }).await.unwrap();
    assert_eq!(page.items.len(), limit as usize);
}

async fn query(people: Kv, which: usize, n: u64) {
    let found = match which {
        0 => people.query(Filter::of("address.city", Operator::Eq, &format!("city {}", n % 1_000)).unwrap()),
        1 => {
            let from = Filter::of("number", Operator::Gte, &(n % 900 * 100)).unwrap();
            people.query(from.and(Filter::of("number", Operator::Lt, &(n % 900 * 100 + 100)).unwrap()))
        }
        _ => people.query(Filter::default()).sort_by("number"),
    };
    assert_eq!(found.limit(200 >> (which / 2)).page().await.unwrap().items.len(), 100);
}

async fn build(people: &Kv) {
    let began = Instant::now();
    for (name, field) in [("city", "address.city"), ("number", "number")] {
        people.create_index(name, vec![SortField::ascending(field)]).await.unwrap();
    }
    while !people.indexes().await.unwrap().iter().all(|index| index.ready) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("| two indexes built | | | | {:.1} s |", began.elapsed().as_secs_f64());
}

async fn set(values: Kv, n: u64) {
    values.set(Set::new(format!("key/{:04}", n % 1_000), Value::Json(format!(r#"{{"n":{n}}}"#)))).await.unwrap();
}

async fn watchers(nodes: &Nodes, client: &Client) {
    let values = client.kv("watched");
    head(&format!("sets, {WRITERS} callers"));
    let writer = values.clone();
    let alone = loops(WRITERS, move |n| set(writer.clone(), n)).await;
    alone.row("nobody watches", "");
    let seen = Arc::new(AtomicU64::new(0));
    let (done, last) = watch::channel(u64::MAX);
    let mut watching = JoinSet::new();
    for _ in 0..WATCHERS / WATCHES_OF_CLIENT {
        let client = nodes.client().deadline(Duration::from_secs(60)).connect().await.unwrap();
        for _ in 0..WATCHES_OF_CLIENT {
            let target = Target::Values { namespace: "watched".into(), keys: Keys::All, attributes: false };
            let mut watch = client.watch(target).progress(Duration::from_millis(200)).start().await.unwrap();
            let seen = seen.clone();
            let last = last.clone();
            watching.spawn(async move {
                loop {
                    let shown = match watch.next().await.unwrap() {
                        Event::Changes { revision, changes, .. } => {
                            seen.fetch_add(changes.len() as u64, Relaxed);
                            revision
                        }
                        Event::Progress { revision } => revision,
                        other => panic!("unexpected: {other:?}"),
                    };
                    if shown >= *last.borrow() {
                        return;
                    }
                }
            });
        }
    }
    let watched = loops(WRITERS, move |n| set(values.clone(), n)).await;
    let during = seen.load(Relaxed) as f64 / watched.seconds;
    let end = client.kv("watched").set(Set::new("key/end", Value::Json("1".into()))).await.unwrap();
    let began = Instant::now();
    done.send_replace(end.revision);
    watching.join_all().await;
    let ratio = watched.rate() / alone.rate();
    watched.row(&format!("{WATCHERS} watch"), &format!("{ratio:.2} of that; {during:.0} events/s"));
    println!("\nthe last had seen all {:.2} s after the last set", began.elapsed().as_secs_f64());
    assert_eq!(seen.load(Relaxed), (watched.sorted.len() as u64 + 1) * WATCHERS as u64);
}

async fn leases(client: &Client) {
    let ttl = Duration::from_secs(60);
    let values = client.kv("leased");
    head(&format!("{WRITERS} callers"));
    let writer = values.clone();
    let alone = loops(WRITERS, move |n| set(writer.clone(), n)).await;
    alone.row("sets, no lease", "");
    let mut granting = JoinSet::new();
    let began = Instant::now();
    for share in 0..WRITERS {
        let leases = client.leases();
        granting.spawn(async move {
            let mut ids = Vec::new();
            for _ in (share..LEASES).step_by(WRITERS) {
                ids.push(leases.grant_only(ttl, None).await.unwrap());
            }
            ids
        });
    }
    let ids = granting.join_all().await.concat();
    println!("| grants | {:.0} | | | |", LEASES as f64 / began.elapsed().as_secs_f64());
    let leases = client.leases();
    let keeper = tokio::spawn(async move {
        loop {
            for ids in ids.chunks(1_000) {
                assert_eq!(leases.keep_all_alive(ids.to_vec()).await.unwrap().kept.len(), ids.len());
            }
            // Renews each lease ten times as often as necessary.
            tokio::time::sleep(ttl / 30).await;
        }
    });
    let kept = loops(WRITERS, move |n| set(values.clone(), n)).await;
    kept.row(&format!("sets, {LEASES} kept alive"), &format!("{:.2} of that", kept.rate() / alone.rate()));
    keeper.abort();
    let left = client.leases().list_all().await.unwrap().len();
    assert_eq!(left, LEASES);
    let leases = client.leases();
    let all: Vec<u64> = leases.list_all().await.unwrap().into_iter().map(|lease| lease.id).collect();
    let began = Instant::now();
    let keeps = 20;
    for _ in 0..keeps {
        for ids in all.chunks(1_000) {
            leases.keep_all_alive(ids.to_vec()).await.unwrap();
        }
    }
    let rate = (keeps * LEASES) as f64 / began.elapsed().as_secs_f64();
    println!("| kept alive, 1,000 in a call | {rate:.0} | | | |");
    // The leases are not renewed any more, so all expire at about the same time.
    let expiry = Instant::now() + ttl;
    let writer = client.kv("leased");
    tokio::time::sleep_until(expiry).await;
    let leases = client.leases();
    let gone = tokio::spawn(async move {
        while !leases.list_all().await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        expiry.elapsed().as_secs_f64()
    });
    let at_expiry = loops(WRITERS, move |n| set(writer.clone(), n)).await;
    at_expiry.row("sets while all expire", &format!("{:.2} of that", at_expiry.rate() / alone.rate()));
    println!("\nall were gone {:.1} s after they were due", gone.await.unwrap());
}

/// The cost of an audit trail, measured on a new cluster for each setting.
async fn audit() {
    head(&format!("documents, {AUDITED} callers"));
    let mut alone = [0.0; 2];
    for (place, rules) in ["on = false", "reads = \"batched\"", "reads = \"sync\""].into_iter().enumerate() {
        let nodes = Nodes::start_with(3, "sled", &format!("[audit]\n{rules}\n")).await;
        let client = nodes.client().deadline(Duration::from_secs(60)).connect().await.unwrap();
        let documents = client.broker("bench").collection("audited");
        documents.declare(Declaration::new()).await.unwrap();
        documents.insert(&json!({"_id": "one", "n": 1})).await.unwrap();
        let writer = documents.clone();
        let reader = documents;
        let insert = move |n| {
            let documents = writer.clone();
            async move { drop(documents.insert(&json!({"n": n, "text": "x".repeat(100)})).await.unwrap()) }
        };
        let get = move |_| {
            let documents = reader.clone();
            async move { drop(documents.get("one").await.unwrap()) }
        };
        let measured = [("inserts", loops(AUDITED, insert).await), ("reads by id", loops(AUDITED, get).await)];
        for (alone, (what, measured)) in alone.iter_mut().zip(&measured) {
            if place == 0 {
                *alone = measured.rate();
            }
            measured.row(&format!("{what}, {rules}"), &format!("{:.2} of that without", measured.rate() / *alone));
        }
        nodes.stop().await;
    }
}

/// How much each kind of constraint slows down inserts.
async fn constraints(client: &Client) {
    let broker = client.broker("bench");
    let teams = broker.collection("teams");
    teams.declare(Declaration::new()).await.unwrap();
    teams.insert_many((0..100).map(|n| json!({"_id": format!("team {n}")}))).await.unwrap();
    let typed = json!({
        "name": {"type": "string", "required": true, "maxLength": 100}, "number": {"type": "integer", "minimum": 0},
        "team": {"type": "string"},
    });
    let with = |field: &str, rules: Json| {
        let mut fields = typed.clone();
        fields[field] = rules;
        fields
    };
    let kinds = [
        ("no schema", json!({})),
        ("types and bounds", typed.clone()),
        ("types, and a unique field", with("number", json!({"type": "integer", "unique": true}))),
        ("types, and a reference", with("team", json!({"type": "string", "references": "teams"}))),
    ];
    head(&format!("inserts, {WRITERS} callers"));
    let mut alone = None;
    for (at, (what, fields)) in kinds.into_iter().enumerate() {
        let people = broker.collection(format!("people-{at}"));
        let schema = if at == 0 { Declaration::new() } else { Declaration::new().schema(&json!({ "fields": fields })) };
        people.declare(schema).await.unwrap();
        let insert = move |n: u64| {
            let people = people.clone();
            let person = json!({"name": format!("person {n}"), "number": n, "team": format!("team {}", n % 100)});
            async move { drop(people.insert(&person).await.unwrap()) }
        };
        let measured = loops(WRITERS, insert).await;
        let ratio = measured.rate() / *alone.get_or_insert(measured.rate());
        measured.row(what, &format!("{ratio:.2} of that without"));
    }
}

/// Transactions that each find another user by a unique address and change that user, while others sign up.
async fn transactions(client: &Client) {
    let users = client.broker("bench").collection("users");
    users.declare_built(Declaration::new().index(IndexSpec::ascending("email").unique())).await.unwrap();
    let email = |n: u64| json!({"email": format!("{}@example.com", n * 61_803 % VALUES)});
    for first in (0..VALUES).step_by(500) {
        users.insert_many((first..first + 500).map(email)).await.unwrap();
    }
    let aborts = Arc::new(AtomicU64::new(0));
    let upgrade = {
        let client = client.clone();
        let aborts = aborts.clone();
        move |n: u64| {
            let client = client.clone();
            let aborts = aborts.clone();
            async move {
                let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
                let users = open.broker("bench").collection("users");
                let user = users.find(&email(n)).unwrap().all().await.unwrap().remove(0);
                users.update(&json!({"_id": user.id}), &json!({"$inc": {"logins": 1}})).await.unwrap();
                match open.commit().await {
                    Err(Error::TransactionAborted(_)) => drop(aborts.fetch_add(1, Relaxed)),
                    committed => drop(committed.unwrap()),
                }
            }
        }
    };
    let sign_up = move |n: u64| {
        let users = users.clone();
        let user = json!({"email": format!("{}@example.org", n * 61_803 % (10 * VALUES))});
        async move { drop(users.insert(&user).await.unwrap()) }
    };
    let (upgrades, sign_ups) = tokio::join!(loops(TRANSACTIONS, upgrade), loops(1, sign_up));
    let aborted = aborts.load(Relaxed) as f64 / upgrades.sorted.len() as f64;
    head(&format!("among {VALUES} users"));
    upgrades.row(&format!("{TRANSACTIONS} transactions at once"), &format!("{:.2} % aborted", 100.0 * aborted));
    sign_ups.row("inserts beside them, one caller", "");
    assert!(aborted < 0.01, "transactions on different rows must not conflict");
}

fn contract(n: usize) -> String {
    let field =
        |name: &str| json!({"name": name, "logicalType": "string", "description": format!("the {name} of a customer")});
    let fields: Vec<Json> = ["number", "name", "street", "city", "country"].map(field).into();
    json!({
        "apiVersion": "v3.1.0", "kind": "DataContract", "id": format!("contract-{n:05}"), "name": format!("table {n}"),
        "version": "1.0.0", "status": "active", "description": {"purpose": format!("what department{} knows", n % 1_000)},
        "schema": [{"name": format!("table_{n}"), "properties": fields}],
    })
    .to_string()
}

async fn registry(client: &Client) {
    let registry = Arc::new(Registry::new(client.clone()));
    let began = Instant::now();
    let mut pushing = JoinSet::new();
    for share in 0..WRITERS {
        let registry = registry.clone();
        pushing.spawn(async move {
            for n in (share..CONTRACTS).step_by(WRITERS) {
                registry.contracts().push(&contract(n), Push::default()).await.unwrap();
            }
        });
    }
    pushing.join_all().await;
    println!("\n{CONTRACTS} contracts pushed: {:.0} per second", CONTRACTS as f64 / began.elapsed().as_secs_f64());
    head("searches, one caller");
    let mut rare = None;
    for (what, words, found) in [("a word that 10 have", "department", 10), ("a word that all have", "customers", 20)] {
        let registry = registry.clone();
        let searched = loops(1, move |n| {
            let registry = registry.clone();
            let words = if found == 10 { format!("{words}{}", n % 1_000) } else { words.to_owned() };
            async move {
                let hits = registry.contracts().search(&words, ContractFilter::default(), 20).await.unwrap();
                assert_eq!(hits.len(), found);
            }
        });
        let searched = searched.await;
        let ratio = searched.rate() / *rare.get_or_insert(searched.rate());
        searched.row(what, &format!("{ratio:.3} of the first"));
    }
    // The node caches the matches of a frequent word until the index changes.
    let mut sorted = Vec::new();
    for n in CONTRACTS..CONTRACTS + 50 {
        registry.contracts().push(&contract(n), Push::default()).await.unwrap();
        let sent = Instant::now();
        assert_eq!(registry.contracts().search("customers", ContractFilter::default(), 20).await.unwrap().len(), 20);
        sorted.push(sent.elapsed());
    }
    Measured::of(sorted).row("a word that all have, first search after a push", "");
}

/// Counts by an index, and a later page of a sorted list before and after its revision was flushed.
async fn documents() {
    let nodes = Nodes::start(1, "sled").await;
    let client = nodes.client().deadline(Duration::from_secs(60)).connect().await.unwrap();
    let orders = client.broker("bench").collection("orders");
    orders.declare(Declaration::new().index(IndexSpec::ascending("n"))).await.unwrap();
    let insert = async |numbers: std::ops::Range<u64>| {
        for first in numbers.step_by(1_000) {
            let order = |n: u64| json!({"n": n, "total": n * 61_803 % VALUES});
            orders.insert_many((first..first + 1_000).map(order)).await.unwrap();
        }
    };
    insert(0..VALUES).await;
    head("documents, one node, one caller");
    let sorted = || orders.find(&json!({})).unwrap().sort_by("total").limit(100);
    let cursor = sorted().page().await.unwrap().next_cursor;
    let second_page = async |when: &str| {
        let page = async || assert_eq!(sorted().cursor(&cursor).page().await.unwrap().items.len(), 100);
        five_times(page).await.row(&format!("second page of {VALUES}, sorted, {when} a flush"), "");
    };
    second_page("before").await;
    insert(VALUES..VALUES + 1_000).await;
    // A memtable is flushed after 30 s, and merged within some seconds more.
    tokio::time::sleep(Duration::from_secs(45)).await;
    second_page("after").await;
    insert(VALUES + 1_000..10 * VALUES).await;
    for matches in [10_000, 20_000, 200_000] {
        let count = async || assert_eq!(orders.count(&json!({"n": {"$lt": matches}})).await.unwrap(), matches);
        five_times(count).await.row(&format!("count of {matches} among {}", 10 * VALUES), "");
    }
    nodes.stop().await;
}

async fn five_times(call: impl AsyncFn()) -> Measured {
    let mut sorted = Vec::new();
    for _ in 0..5 {
        let sent = Instant::now();
        call().await;
        sorted.push(sent.elapsed());
    }
    Measured::of(sorted)
}

fn head(what: &str) {
    println!("\n| {what} | calls/s | p50 | p99 | |\n|---|---|---|---|---|");
}

#[tokio::main]
async fn main() {
    let only = env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let wanted = |part: &str| only.as_deref().is_none_or(|only| only == part);
    if wanted("audit") {
        audit().await;
    }
    if wanted("documents") {
        documents().await;
    }
    let nodes = Nodes::start(3, "sled").await;
    let client = nodes.client().deadline(Duration::from_secs(60)).connect().await.unwrap();
    if wanted("queries") {
        queries(&client).await;
    }
    if wanted("watch") {
        watchers(&nodes, &client).await;
    }
    if wanted("leases") {
        leases(&client).await;
    }
    if wanted("constraints") {
        constraints(&client).await;
    }
    if wanted("transactions") {
        transactions(&client).await;
    }
    if wanted("registry") {
        registry(&client).await;
    }
    nodes.stop().await;
}
