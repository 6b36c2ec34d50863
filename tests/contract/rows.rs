//! Row-level access: the responses to a caller who sees only his own documents must not depend on the documents of others.
//!
//! Each case has a seed, which creates two data sets ("worlds"). What the caller may see is the same in both; the other documents
//! differ in number, ids and content. The caller makes the same calls in both worlds, and must get the same responses, including
//! errors. He must not change any document of others. Two facts about others may be revealed, so they are the same in both
//! worlds: that a unique value is taken, and that another document refers to one of his.

use std::{fmt::Debug, time::Duration};

use meshstore::{
    Client, Error,
    client::{
        AuditEntry, AuditFilter, AuditOutcome, Audited, Collection, Declaration, Document, DocumentRetention,
        Documents, FindAndUpdate, IndexSpec, Modification, Permission,
    },
};
use meshstore_test_support::nodes::Nodes;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value as Json, json};

const CASES: u64 = 24;
const WORDS: [&str; 5] = ["tea", "leaves", "milk", "sugar", "morning"];

/// The properties that both worlds share.
#[derive(Clone, Debug)]
struct Plan {
    /// The caller: `service/NAME` or `person/NAME`.
    who: &'static str,
    /// The `onDelete` rule of answers, which refer to notes.
    on_delete: &'static str,
    /// The caller's permission for answers, and whether he sees only his own.
    answers: Option<Permission>,
    own_answers: bool,
    /// The caller's permission for notes.
    notes: Permission,
    /// The caller's notes, and whether answers that he cannot see refer to them.
    own: Vec<(Json, bool)>,
    /// The answers that the caller can see.
    seen: Vec<Json>,
}

impl Plan {
    fn new(rng: &mut StdRng) -> Self {
        let who = *["service/stranger", "service/bob", "person/bob", "person/ada"].choose(rng).unwrap();
        let answers = *[None, Some(Permission::Read), Some(Permission::Write)].choose(rng).unwrap();
        let own_answers = rng.random_bool(0.5);
        let own: Vec<(Json, bool)> =
            (0..rng.random_range(1..6)).map(|n| (note(rng, &format!("own{n}"), who), rng.random_bool(0.4))).collect();
        let seen = (0..rng.random_range(0..4))
            .map(|n| json!({"_id": format!("seen{n}"), "by": who, "note": format!("own{}", rng.random_range(0..own.len()))}))
            .filter(|_| answers.is_some())
            .collect();
        Self {
            who,
            on_delete: *["restrict", "cascade", "setNull"].choose(rng).unwrap(),
            answers,
            own_answers,
            notes: *[Permission::Read, Permission::Write, Permission::Write].choose(rng).unwrap(),
            own,
            seen,
        }
    }

    /// Whether there are answers that the caller cannot see.
    fn hides_answers(&self) -> bool {
        self.answers.is_none() || self.own_answers
    }

    fn name(&self) -> &'static str {
        self.who.split_once('/').unwrap().1
    }

    /// Another principal with the caller's name: a person if the caller is a service, and vice versa.
    fn namesake(&self) -> String {
        let kind = if self.who.starts_with("service/") { "person" } else { "service" };
        format!("{kind}/{}", self.name())
    }
}

fn note(rng: &mut StdRng, id: &str, by: &str) -> Json {
    let words: Vec<&str> = (0..rng.random_range(1..5)).map(|_| *WORDS.choose(rng).unwrap()).collect();
    json!({"_id": id, "by": by, "n": rng.random_range(0..9), "text": words.join(" "), "tag": format!("{id} {by}")})
}

/// One of the two data sets: the collections of a service.
struct World<'a> {
    plan: &'a Plan,
    service: String,
    owner: Client,
    /// Whether this world has the note `ghost`, which the other lacks.
    has_ghost: bool,
}

impl World<'_> {
    fn collection(&self, name: &str) -> Documents {
        self.owner.broker(&self.service).collection(name)
    }

    async fn make(&self, rng: &mut StdRng) {
        let Self { plan, service, .. } = self;
        let notes = self.collection("notes");
        let schema = json!({"ownerField": "by", "fields": {"tag": {"unique": true}}});
        let declaration = Declaration::new().schema(&schema).index(IndexSpec::text(["text"]));
        notes.declare(declaration.index(IndexSpec::ascending("n"))).await.unwrap();
        let refers = |owner: &str| {
            let fields = json!({"note": {"references": "notes", "onDelete": plan.on_delete}});
            Declaration::new().schema(&json!({"ownerField": owner, "fields": fields}))
        };
        let answers = self.collection("answers");
        answers.declare(refers(if plan.own_answers { "by" } else { "" })).await.unwrap();
        self.grant("notes", plan.notes).await;
        if let Some(permission) = plan.answers {
            self.grant("answers", permission).await;
        }
        notes.insert_many(plan.own.iter().map(|(note, _)| note)).await.unwrap();
        if !plan.seen.is_empty() {
            answers.insert_many(&plan.seen).await.unwrap();
        }
        // Everything below is hidden from the caller, and differs between the worlds.
        let mark = rng.random_range(0..1_000_000);
        let others: Vec<Json> = (0..rng.random_range(1..40))
            .map(|n| {
                let by = [plan.namesake(), "somebody".into(), "person/eve".into()].choose(rng).unwrap().clone();
                note(rng, &format!("other{mark}-{n}"), &by)
            })
            .collect();
        notes.insert_many(&others).await.unwrap();
        if self.has_ghost {
            notes.insert(&json!({"_id": "ghost", "by": "somebody"})).await.unwrap();
        }
        notes.insert(&json!({"_id": format!("taken{mark}"), "by": "somebody", "tag": "taken"})).await.unwrap();
        if plan.hides_answers() {
            let held = plan.own.iter().filter(|(_, held)| *held).map(|(note, _)| &note["_id"]);
            let ids: Vec<&Json> = held.chain(others.iter().map(|note| &note["_id"])).collect();
            let hidden = ids.into_iter().enumerate().flat_map(|(at, id)| {
                let by = plan.namesake();
                let result = move |n| json!({"_id": format!("hidden{mark}-{at}-{n}"), "by": by, "note": id});
                (0..rng.random_range(1..4)).map(result)
            });
            answers.insert_many(hidden).await.unwrap();
        }
        let retention = DocumentRetention { after_ms: 1_000_000_000, ..DocumentRetention::default() };
        notes.set_retention(retention).await.unwrap();
        assert_eq!(notes.show().await.unwrap().owner, *service);
    }

    async fn grant(&self, name: &str, permission: Permission) {
        match self.plan.who.split_once('/').unwrap() {
            ("service", who) => drop(self.collection(name).grant_access(who, permission, "", None).await.unwrap()),
            _ => {
                let rule = format!("{permission} collection:{}.{name}", self.service).parse().unwrap();
                self.owner.policy().add_grant(self.plan.who, rule, "", None).await.unwrap();
            }
        }
    }

    /// The current documents that the caller cannot see.
    async fn hidden(&self) -> Vec<String> {
        let mut all = self.collection("notes").find(&json!({})).unwrap().all().await.unwrap();
        all.extend(self.collection("answers").find(&json!({})).unwrap().all().await.unwrap());
        all.retain(|one| ["other", "taken", "hidden", "ghost"].iter().any(|front| one.id.starts_with(front)));
        all.into_iter().map(|one| one.json).collect()
    }
}

/// The responses that the caller got.
struct Transcript {
    service: String,
    answers: Vec<String>,
}

impl Transcript {
    fn note<T: Debug>(&mut self, description: &str, result: Result<T, Error>) {
        let result = match result {
            Ok(result) => format!("{result:?}"),
            Err(error) => format!("{error}"),
        };
        self.answers.push(format!("{description}: {}", result.replace(&self.service, "SERVICE")));
    }
}

/// Documents without their times and revisions, which differ between the worlds.
fn without_times(documents: Vec<Document>) -> Vec<(String, String, String, u64, u64)> {
    let one = |one: Document| (one.id, one.json, one.owner, one.version, one.score_millionths);
    documents.into_iter().map(one).collect()
}

fn without_creation(collection: Collection) -> Collection {
    Collection { created_at_ms: 0, create_revision: 0, ..collection }
}

async fn read(transcript: &mut Transcript, client: &Client, world: &World<'_>) {
    let broker = client.broker("");
    for name in ["notes", "answers", "none"] {
        let documents = broker.collection(format!("{}.{name}", world.service));
        for (filter, sort) in [
            (json!({}), "_id"),
            (json!({"n": {"$gte": 3}}), "n"),
            (json!({"by": {"$ne": "x"}}), "text"),
            (json!({"$text": {"$search": "tea milk"}}), ""),
        ] {
            let find = || match sort {
                "" => documents.find(&filter).unwrap(),
                sort => documents.find(&filter).unwrap().sort_by(sort),
            };
            transcript.note(&format!("{name} {filter}"), find().all().await.map(without_times));
            transcript.note("part", find().skip(1).limit(2).page().await.map(|page| without_times(page.items)));
            transcript.note("explained", find().explain().await.map(|found| found.explanation));
            transcript.note("count", documents.count(&filter).await);
            transcript.note("distinct", documents.distinct("text", &filter).await);
        }
        for related in ["answers.note", "nothing.note", "note"] {
            let found = documents.find(&json!({})).unwrap().with_related([related]).page().await;
            transcript.note(related, found.map(|page| without_times(page.items)));
        }
        transcript.note("show", documents.show().await.map(without_creation));
        transcript.note("retention", documents.retention().await);
        transcript.note("declared", documents.declare(Declaration::new().schema(&json!({"closed": true}))).await);
        transcript.note("grants", documents.all_grants().await.map(|grants| grants.len()));
        if name != "answers" || world.plan.hides_answers() {
            transcript.note("watch", documents.watch(&json!({})).unwrap().start().await.map(drop));
        }
    }
    if world.plan.who.starts_with("service/") {
        let all = broker.all_collections(&world.service).await;
        transcript.note("list", all.map(|all| all.into_iter().map(without_creation).collect::<Vec<_>>()));
        let sizes = broker.all_sizes(&world.service).await;
        let size =
            |one: meshstore::client::CollectionSize| (without_creation(one.collection), one.day_ago, one.week_ago);
        transcript.note("sizes", sizes.map(|all| all.into_iter().map(size).collect::<Vec<_>>()));
    }
}

async fn write(transcript: &mut Transcript, client: &Client, world: &World<'_>) {
    let notes = client.broker("").collection(format!("{}.notes", world.service));
    let taken = json!({"$set": {"tag": "taken"}});
    let first = json!({"_id": "own0"});
    transcript.note("insert", notes.insert(&json!({"_id": "new", "n": 1, "text": "new tea"})).await);
    transcript.note("insert taken", notes.insert(&json!({"tag": "taken"})).await);
    transcript.note("update taken", notes.update(&first, &taken).await);
    let modification = Modification { filter: first.to_string(), update: taken.to_string(), ..Modification::default() };
    let request = FindAndUpdate { modification, sort: vec![], before: false };
    transcript
        .note("find and update taken", notes.find_and_update(request).await.map(|found| found.map(|one| one.json)));
    transcript
        .note("replace taken", notes.replace("own0", &json!({"by": world.plan.who, "tag": "taken"})).await.map(drop));
    transcript.note("replace another's", notes.replace("ghost", &json!({})).await.map(drop));
    transcript.note("get another's", notes.get("ghost").await.map(drop));
    transcript.note("delete another's", notes.delete(&json!({"_id": "ghost"})).await);
    transcript.note("give away", notes.update(&first, &json!({"$set": {"by": world.plan.namesake()}})).await);
    transcript.note("update all", notes.update(&json!({}), &json!({"$inc": {"n": 1}})).await);
    for (note, _) in &world.plan.own {
        transcript.note(&format!("delete {note}"), notes.delete(&json!({"_id": note["_id"]})).await);
    }
    transcript.note("delete all", notes.delete(&json!({})).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_rows_neither_affect_a_caller_nor_are_changed_by_it() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let owner = nodes.client().connect().await.unwrap();
    for seed in 0..CASES {
        let plan = Plan::new(&mut StdRng::seed_from_u64(seed));
        let client = nodes.client_of(plan.who).connect().await.unwrap().with_deadline(Duration::from_secs(20));
        let mut both = Vec::new();
        for side in ["left", "rite"] {
            let service = format!("{side}{seed:03}");
            let has_ghost = side == "left";
            let world = World { plan: &plan, service, owner: owner.clone(), has_ghost };
            world.make(&mut StdRng::seed_from_u64(seed << 8 | u64::from(has_ghost))).await;
            let before = world.hidden().await;
            let mut transcript = Transcript { service: world.service.clone(), answers: vec![] };
            read(&mut transcript, &client, &world).await;
            write(&mut transcript, &client, &world).await;
            read(&mut transcript, &client, &world).await;
            assert_eq!(world.hidden().await, before, "seed {seed}: {plan:?}");
            both.push(transcript.answers);
        }
        for (left, right) in both[0].iter().zip(&both[1]) {
            assert_eq!(left, right, "seed {seed}: {plan:?}");
        }
    }
    nodes.stop().await;
}

async fn ids(documents: &Documents) -> Vec<String> {
    documents.find(&json!({})).unwrap().all().await.unwrap().into_iter().map(|one| one.id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_and_a_person_of_the_same_name_are_distinct() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    let notes = admin.broker("shop").collection("notes");
    notes.declare(Declaration::new().schema(&json!({"ownerField": "by"}))).await.unwrap();
    notes.grant_access("bob", Permission::Write, "", None).await.unwrap();
    let rule = "write collection:shop.notes".parse().unwrap();
    admin.policy().add_grant("person/bob", rule, "", None).await.unwrap();
    let of = async |who: &str| nodes.client_of(who).connect().await.unwrap().broker("").collection("shop.notes");
    let service = of("service/bob").await;
    let person = of("person/bob").await;
    // The owner field may hold the bare name; if it is missing, the store fills in the caller.
    person.insert(&json!({"_id": "p1", "by": "bob"})).await.unwrap();
    person.insert(&json!({"_id": "p2"})).await.unwrap();
    service.insert(&json!({"_id": "s1", "by": "bob"})).await.unwrap();
    service.insert(&json!({"_id": "s2"})).await.unwrap();
    assert_eq!(
        (ids(&person).await, ids(&service).await),
        (vec!["p1".into(), "p2".into()], vec!["s1".into(), "s2".into()])
    );
    let by = async |id: &str| notes.get(id).await.unwrap().parse::<Json>().unwrap()["by"].clone();
    assert_eq!((by("p2").await, by("s2").await), (json!("person/bob"), json!("bob")));
    assert!(matches!(service.insert(&json!({"by": "person/bob"})).await, Err(Error::PermissionDenied(_))));
    assert!(matches!(service.replace("p1", &json!({})).await, Err(Error::NotFound { .. })));
    assert_eq!(service.delete(&json!({})).await.unwrap(), 2);
    assert_eq!(ids(&notes).await, ["p1", "p2"]);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_and_missing_collections_return_the_same_error() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    admin.broker("billing").collection("bills").declare(Declaration::new()).await.unwrap();
    for who in ["service/stranger", "person/ada"] {
        let client = nodes.client_of(who).connect().await.unwrap();
        let answers = async |name: &str| {
            let collection = client.broker("").collection(format!("billing.{name}"));
            let results = [
                collection.get("a").await.map(drop),
                collection.insert(&json!({})).await.map(drop),
                collection.delete(&json!({"a": 1})).await.map(drop),
                collection.show().await.map(drop),
                collection.drop().await.map(drop),
                collection.declare(Declaration::new().description("mine")).await.map(drop),
                collection.all_grants().await.map(drop),
                collection.revoke("other").await.map(drop),
                collection.retention().await.map(drop),
                collection.watch(&json!({})).unwrap().start().await.map(drop),
                collection.swap("billing.other").await.map(drop),
            ];
            results.map(|result| match result {
                Err(Error::PermissionDenied(reason)) => reason.replace(name, "NAME"),
                other => panic!("{who} {name}: {other:?}"),
            })
        };
        assert_eq!(answers("bills").await, answers("none").await);
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_is_limited_by_the_permissions_of_the_caller() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    let users = admin.broker("shop").collection("users");
    let orders = admin.broker("billing").collection("orders");
    let visits = admin.broker("shop").collection("visits");
    users.declare(Declaration::new()).await.unwrap();
    users.grant_access("billing", Permission::Write, "to refer to them", None).await.unwrap();
    let refers = |on_delete: &str| json!({"fields": {"user": {"references": "shop.users", "onDelete": on_delete}}});
    orders.declare(Declaration::new().schema(&refers("cascade"))).await.unwrap();
    visits.declare(Declaration::new().schema(&refers("setNull"))).await.unwrap();
    for user in ["a", "b", "c"] {
        users.insert(&json!({"_id": user})).await.unwrap();
        visits.insert(&json!({"_id": format!("visit-{user}"), "user": user})).await.unwrap();
        orders.insert_many([json!({"user": user}), json!({"user": user})]).await.unwrap();
    }
    users.insert(&json!({"_id": "alone"})).await.unwrap();
    users.grant_access("stranger", Permission::Write, "", None).await.unwrap();
    let stranger = nodes.client_of("service/stranger").connect().await.unwrap();
    let foreign = stranger.broker("").collection("shop.users");
    let delete = async |id: &str| foreign.delete(&json!({"_id": id})).await;
    assert_eq!(delete("alone").await, Ok(1));
    let hidden = "the document a cannot be deleted: another document refers to it";
    assert_eq!(delete("a").await, Err(Error::Refused(hidden.into())));
    orders.grant_access("stranger", Permission::Read, "", None).await.unwrap();
    visits.grant_access("stranger", Permission::Write, "", None).await.unwrap();
    let denied = delete("a").await;
    assert!(
        matches!(&denied, Err(Error::PermissionDenied(reason)) if reason.contains("`write` on billing.orders")),
        "{denied:?}"
    );
    orders.grant_access("stranger", Permission::Write, "", None).await.unwrap();
    assert_eq!(delete("a").await, Ok(3), "with two orders");
    // `billing` declared that its orders are deleted along with the users of `shop`. The count returned to `shop` does not
    // include them.
    let counts = async || (users.count(&json!({})).await.unwrap(), orders.count(&json!({})).await.unwrap());
    assert_eq!(counts().await, (2, 4));
    assert_eq!(users.delete(&json!({"_id": "b"})).await, Ok(1));
    assert_eq!(counts().await, (1, 2));

    let of = AuditFilter { operation: "delete".into(), outcome: Some(AuditOutcome::Done), ..AuditFilter::default() };
    let trail = admin.audit().list_all(&of).await.unwrap();
    let line = |one: &Audited| {
        let AuditEntry { principal, collection, count, allowed_by, filter, .. } = &one.entry;
        format!("{principal} {collection} {count} {allowed_by} {filter}")
    };
    let with = r#"{"with":"shop.users"}"#;
    assert_eq!(
        trail.iter().map(line).collect::<Vec<_>>(),
        [
            r#"service/stranger shop.users 1 grant {"_id":"alone"}"#.into(),
            r#"service/stranger shop.users 1 grant {"_id":"a"}"#.into(),
            format!("service/stranger billing.orders 2 grant {with}"),
            format!("service/stranger shop.visits 1 grant {with}"),
            r#"person/admin shop.users 1 owner {"_id":"b"}"#.into(),
            format!("person/admin billing.orders 2 reference {with}"),
            format!("person/admin shop.visits 1 owner {with}"),
        ]
    );
    nodes.stop().await;
}
