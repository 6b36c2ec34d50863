//! Schemas of collections: field rules, references, and owners of documents.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{Declaration, Documents, IndexSpec, Permission},
};
use serde_json::{Value as Json, json};

use super::documents::service;
use crate::contract::cases::cases;

async fn declared(client: &Client, owner: &str, name: &str, schema: Json) -> Documents {
    let documents = client.broker(owner).collection(name);
    documents.declare(Declaration::new().schema(&schema)).await.unwrap();
    documents
}

/// The field that the error of a refused document names.
fn field(result: meshstore::Result<impl std::fmt::Debug>) -> String {
    match result {
        Err(Error::InvalidArgument { field, .. }) => field,
        other => panic!("{other:?}"),
    }
}

async fn a_schema_violation_is_refused_with_its_field(client: &Client) {
    let schema = json!({
        "closed": true,
        "fields": {
            "email": {"type": "string", "required": true, "unique": true, "pattern": "@", "maxLength": 20},
            "age": {"type": "integer", "minimum": 0},
            "role": {"enum": ["admin", "user"]},
            "seen": {"type": "datetime"},
            "tags": {"type": "array", "maxItems": 2, "items": {"type": "string"}},
            "address.city": {"type": "string"},
            "from": {"type": "integer"},
            "to": {"type": "integer"},
        },
        "checks": [{"name": "order", "that": "from <= to"}, {"name": "begun", "that": "seen >= 2026-01-01"}, {"name": "adults", "filter": {"$or": [{"age": null}, {"age": {"$gte": 18}}]}}],
    });
    let users = declared(client, &service(), "users", schema).await;
    let good = json!({"email": "a@b", "age": 20, "role": "user", "seen": "2026-12-20T12:00:00Z", "tags": ["x"], "address": {"city": "Ulm"}, "from": 1, "to": 1});
    let id = users.insert(&good).await.unwrap();
    for (name, value, wrong) in [
        ("email", Json::Null, "document.email"),
        ("email", json!("nobody"), "document.email"),
        ("email", json!("a@b.of.a.very.long.name"), "document.email"),
        ("age", json!("20"), "document.age"),
        ("age", json!(-1), "document.age"),
        ("age", json!(7), "document.adults"),
        ("role", json!("root"), "document.role"),
        ("seen", json!("yesterday"), "document.seen"),
        ("seen", json!("2025-12-31T23:59:59Z"), "document.begun"),
        ("tags", json!(["x", "y", "z"]), "document.tags"),
        ("tags", json!([1]), "document.tags"),
        ("address", json!({"city": 1}), "document.address.city"),
        ("to", json!(0), "document.order"),
        ("colour", json!("red"), "document.colour"),
    ] {
        let mut document = good.clone();
        document[name] = value;
        if name != "email" {
            document["email"] = "c@d".into();
        }
        assert_eq!(field(users.insert(&document).await), wrong, "{document}");
    }
    assert!(matches!(users.insert(&good).await, Err(Error::AlreadyExists { .. })));
    // JSON that cannot be parsed for the check is refused, so it cannot get around the schema.
    for odd in [
        r#"{"email":"e@f","role":"root","age":1e999}"#,
        r#"{"email":"e@f","role":{"$serde_json::private::RawValue":"\"user\""}}"#,
    ] {
        let odd: Box<serde_json::value::RawValue> = serde_json::from_str(odd).unwrap();
        assert!(field(users.insert(&odd).await).starts_with("document"), "{odd}");
    }
    assert_eq!(field(users.insert(&json!({"email": "e@f", "address": [{"city": 1}]})).await), "document.address.city");
    // Date fields cannot be compared with a text that is not a date.
    for odd in ["31.12.2026", "2026-9-1", "now"] {
        let before = json!({"seen": {"$lt": odd}});
        assert_eq!(field(users.delete(&before).await), "filter.seen", "{odd}");
        assert_eq!(field(users.find(&before).unwrap().page().await), "filter.seen", "{odd}");
    }
    // Updates are checked as well. A refused update changes nothing.
    assert_eq!(field(users.update(&json!({}), &json!({"$set": {"age": "old"}})).await), "document.age");
    assert_eq!(users.get(&id).await.unwrap().parse::<Json>().unwrap()["age"], 20);

    // A schema that is added later applies to new writes. Older documents that violate it are listed by `misfits`.
    let later = client.broker(service()).collection("later");
    later.declare(Declaration::new()).await.unwrap();
    later.insert(&json!({"_id": "old", "n": "one"})).await.unwrap();
    later.declare(Declaration::new().schema(&json!({"fields": {"n": {"type": "integer"}}}))).await.unwrap();
    assert_eq!(field(later.insert(&json!({"n": "two"})).await), "document.n");
    let misfits = later.misfits(|_| {}).await.unwrap();
    assert_eq!(misfits.iter().map(|one| (one.id.as_str(), one.field.as_str())).collect::<Vec<_>>(), [("old", "n")]);
    let at_level =
        |level: &str| Declaration::new().schema(&json!({"level": level, "fields": {"n": {"type": "integer"}}}));
    for level in ["warn", "off"] {
        let refused = later.declare(at_level(level)).await.unwrap_err().to_string();
        assert!(refused.contains("omits `level: strict`"), "{refused}");
    }
    assert_eq!(field(later.insert(&json!({"n": "three"})).await), "document.n");
    later.declare(at_level("warn").allow_removal()).await.unwrap();
    later.insert(&json!({"n": "three"})).await.unwrap();
}

async fn a_declaration_removes_no_rule_by_omitting_it(client: &Client) {
    let schema = json!({
        "ownerField": "by",
        "fields": {"email": {"type": "string", "unique": true, "description": "for bills"}},
        "checks": [{"name": "adult", "that": "age >= 18"}],
    });
    let users = declared(client, &service(), "users", schema.clone()).await;
    users.declare(Declaration::new().index(IndexSpec::ascending("number").unique())).await.unwrap();
    let before = users.show().await.unwrap();
    let without = |parent: &str, member: &str| {
        let mut schema = schema.clone();
        schema.pointer_mut(parent).unwrap().as_object_mut().unwrap().remove(member);
        Declaration::new().schema(&schema)
    };
    for (declaration, omitted) in [
        (without("/fields/email", "unique"), "`unique` of email"),
        (without("/fields", "email"), "`type` of email, `unique` of email"),
        (without("", "ownerField"), "`ownerField`"),
        (without("", "checks"), "the check \"adult\""),
        (Declaration::new().index(IndexSpec::ascending("number")), "`unique` of the index number_1"),
    ] {
        let error = users.declare(declaration).await.unwrap_err();
        assert!(matches!(&error, Error::Refused(reason) if reason.contains(&format!("omits {omitted}:"))), "{error}");
    }
    assert_eq!(users.show().await.unwrap(), before);

    // A description is no rule, and a rule with another value is not omitted.
    users.declare(without("/fields/email", "description")).await.unwrap();
    let mut stated = schema.clone();
    stated["fields"]["email"]["unique"] = false.into();
    stated["checks"][0]["that"] = "age >= 16".into();
    users.declare(Declaration::new().schema(&stated)).await.unwrap();
    users
        .declare(Declaration::new().schema(&json!({})).index(IndexSpec::ascending("number")).allow_removal())
        .await
        .unwrap();
    users.insert_many([json!({"number": 1, "age": 3}), json!({"number": 1, "email": 7})]).await.unwrap();
}

async fn defaults_and_primary_keys_complete_new_documents(client: &Client) {
    let schema = json!({"primaryKey": "name", "fields": {"name": {"type": "string"}, "role": {"default": "user"}, "a.b": {"default": 1}}});
    let users = declared(client, &service(), "users", schema).await;
    assert_eq!(users.insert(&json!({"name": "ada"})).await.unwrap(), "ada");
    assert_eq!(
        users.get("ada").await.unwrap().parse::<Json>().unwrap(),
        json!({"_id": "ada", "name": "ada", "role": "user", "a": {"b": 1}})
    );
    assert!(matches!(users.insert(&json!({"name": "ada"})).await, Err(Error::AlreadyExists { .. })));
    assert_eq!(field(users.insert(&json!({"role": "user"})).await), "document.name");
    assert_eq!(field(users.insert(&json!({"_id": "x", "name": "grace"})).await), "_id");
    assert_eq!(field(users.update(&json!({"_id": "ada"}), &json!({"$set": {"name": "eve"}})).await), "document.name");
}

async fn null_stays_and_passes_checks(client: &Client) {
    let schema = json!({"fields": {"a.b": {"default": 1}, "to": {"default": 9}}, "checks": [{"that": "from <= to"}]});
    let times = declared(client, &service(), "times", schema).await;
    times.insert(&json!({"_id": "open", "a": null, "from": 2, "to": null})).await.unwrap();
    let found = times.get("open").await.unwrap().parse::<Json>().unwrap();
    assert_eq!(found, json!({"_id": "open", "a": null, "from": 2, "to": null}));
    assert!(times.insert(&json!({"from": 2, "to": 1})).await.is_err());
}

async fn expiry_cascades_to_referring_documents(client: &Client) {
    let refers = |on_delete: &str| json!({"fields": {"of": {"references": "things", "onDelete": on_delete}}});
    let things = client.broker(service()).collection("things");
    let minute = Duration::from_secs(60);
    let declaration = |how| Declaration::new().schema(&refers(how));
    assert_eq!(field(things.declare(declaration("setNull").ttl(minute)).await), "settings.ttl_ms");
    things.declare(declaration("setNull")).await.unwrap();
    assert_eq!(field(things.declare(Declaration::new().ttl(minute)).await), "settings.ttl_ms");
    things.declare(declaration("cascade")).await.unwrap();
    things.declare(Declaration::new().ttl(minute)).await.unwrap();
}

/// Creates teams, and people who refer to them with this `onDelete` rule.
async fn teams(client: &Client, on_delete: &str) -> (Documents, Documents) {
    let owner = service();
    let teams = declared(client, &owner, "teams", json!({"fields": {}})).await;
    let schema = json!({"fields": {"team": {"references": "teams", "onDelete": on_delete}, "also": {"references": "teams", "onDelete": on_delete}}});
    let people = declared(client, &owner, "people", schema).await;
    teams.insert_many([json!({"_id": "red"}), json!({"_id": "blue"})]).await.unwrap();
    people.insert(&json!({"_id": "ada", "team": "red", "also": ["red", "blue"]})).await.unwrap();
    (teams, people)
}

async fn references_restrict_cascade_or_set_null_on_delete(client: &Client) {
    let red = json!({"_id": "red"});
    let (teams, people) = self::teams(client, "restrict").await;
    assert_eq!(field(people.insert(&json!({"team": "green"})).await), "document.team");
    assert!(matches!(teams.delete(&red).await, Err(Error::Refused(reason)) if reason.contains("ada refers to it")));
    assert!(matches!(teams.drop().await, Err(Error::Refused(_))));
    people.update(&json!({}), &json!({"$set": {"team": null, "also": ["blue"]}})).await.unwrap();
    assert_eq!(teams.delete(&red).await.unwrap(), 1);
    people.drop().await.unwrap();
    teams.drop().await.unwrap();

    let (teams, people) = self::teams(client, "cascade").await;
    teams.delete(&red).await.unwrap();
    assert_eq!(people.count(&json!({})).await.unwrap(), 0);

    let (teams, people) = self::teams(client, "setNull").await;
    teams.delete(&red).await.unwrap();
    let ada = people.get("ada").await.unwrap().parse::<Json>().unwrap();
    assert_eq!(ada, json!({"_id": "ada", "team": null, "also": ["blue"]}));
    // The other items of the list keep their exact JSON text.
    teams.insert(&json!({"_id": "red"})).await.unwrap();
    let eve = r#"{"_id":"eve","also":["red","blue",{"of":1.10}]}"#;
    people.insert(&serde_json::value::RawValue::from_string(eve.into()).unwrap()).await.unwrap();
    teams.delete(&red).await.unwrap();
    assert_eq!(people.get("eve").await.unwrap().json, r#"{"_id":"eve","also":["blue",{"of":1.10}]}"#);
    // If one field forbids the deletion, the rules of other fields do not matter.
    let owner = service();
    let users = declared(client, &owner, "users", json!({"fields": {}})).await;
    let both = json!({"fields": {"a": {"references": "users", "onDelete": "setNull"}, "b": {"references": "users"}}});
    let tasks = declared(client, &owner, "tasks", both).await;
    users.insert(&json!({"_id": "u"})).await.unwrap();
    tasks.insert(&json!({"a": "u", "b": "u"})).await.unwrap();
    assert!(matches!(users.delete(&json!({})).await, Err(Error::Refused(_))));
    // References can only be declared while the collection is empty, since those in existing documents are not tracked.
    let other = Declaration::new().schema(&json!({"fields": {"team": {"references": "teams"}}}));
    assert!(matches!(people.declare(other).await, Err(Error::Refused(_))));
}

async fn relations_are_followed_both_ways(client: &Client) {
    let (teams, people) = self::teams(client, "restrict").await;
    let found =
        people.find(&json!({})).unwrap().only(["_id"]).with_related(["team", "also"]).page().await.unwrap().items;
    let ada = found[0].parse::<Json>().unwrap();
    assert_eq!(ada["_related"], json!({"team": {"_id": "red"}, "also": [{"_id": "red"}, {"_id": "blue"}]}));
    let found = teams.find(&json!({})).unwrap().with_related(["people.team"]).page().await.unwrap().items;
    let members: Vec<usize> = found
        .iter()
        .map(|team| team.parse::<Json>().unwrap()["_related"]["people.team"].as_array().unwrap().len())
        .collect();
    assert_eq!(members, [0, 1], "blue, red");
    // Documents that refer to the same team by another field do not displace the result.
    let others: Vec<Json> = (0..150).map(|n| json!({"_id": format!("a{n:03}"), "also": ["red"]})).collect();
    people.insert_many(&others).await.unwrap();
    let red = teams.find(&json!({"_id": "red"})).unwrap().with_related(["people.team"]).page().await.unwrap().items;
    assert_eq!(red[0].parse::<Json>().unwrap()["_related"]["people.team"][0]["_id"], "ada");
    // Lists of related documents are complete, in both directions.
    let red = teams.find(&json!({"_id": "red"})).unwrap().with_related(["people.also"]).page().await.unwrap().items;
    let guests = people.count(&json!({"also": "red"})).await.unwrap();
    assert!(guests > 150);
    assert_eq!(red[0].parse::<Json>().unwrap()["_related"]["people.also"].as_array().unwrap().len() as u64, guests);
    let ids: Vec<String> = (0..150).map(|n| format!("t{n:03}")).collect();
    let many: Vec<Json> = ids.iter().map(|id| json!({"_id": id})).collect();
    teams.insert_many(&many).await.unwrap();
    people.insert(&json!({"_id": "fan", "also": ids})).await.unwrap();
    let fan = people.find(&json!({"_id": "fan"})).unwrap().with_related(["also"]).page().await.unwrap().items;
    assert_eq!(fan[0].parse::<Json>().unwrap()["_related"]["also"], json!(many));
    // Read access to a collection does not include the collections that refer to it.
    let guest = service();
    let owner = teams.show().await.unwrap().owner;
    teams.grant_access(&guest, Permission::Read, "", None).await.unwrap();
    let seen = client.broker(&guest).collection(format!("{owner}.teams"));
    let led = seen.find(&json!({})).unwrap().with_related(["people.team"]).page().await;
    assert!(matches!(led, Err(Error::PermissionDenied(_))), "{led:?}");
    // Declaring a reference needs more than read access, since it can prevent deletions.
    let own = client.broker(&guest).collection("own");
    let held = Declaration::new().schema(&json!({"fields": {"team": {"references": format!("{owner}.teams")}}}));
    assert!(matches!(own.declare(held).await, Err(Error::PermissionDenied(_))));
    for unknown in ["name", "people.name", "nobody.team"] {
        assert_eq!(
            field(people.find(&json!({})).unwrap().with_related([unknown]).page().await),
            "related",
            "{unknown}"
        );
    }
}

async fn a_non_administrator_sees_only_its_own_rows(client: &Client) {
    let owner = service();
    let guest = service();
    let notes = declared(client, &owner, "notes", json!({"ownerField": "by"})).await;
    notes.grant_access(&guest, Permission::Write, "", None).await.unwrap();
    notes.insert(&json!({"_id": "theirs", "by": "somebody"})).await.unwrap();
    let foreign = client.broker(&guest).collection(format!("{owner}.notes"));
    foreign.insert(&json!({"_id": "mine", "text": "hello"})).await.unwrap();
    assert_eq!(notes.get("mine").await.unwrap().parse::<Json>().unwrap()["by"], guest.as_str());
    assert_eq!(foreign.find(&json!({})).unwrap().page().await.unwrap().items.len(), 1);
    assert_eq!((foreign.count(&json!({})).await.unwrap(), notes.count(&json!({})).await.unwrap()), (1, 2));
    assert!(matches!(foreign.get("theirs").await, Err(Error::NotFound { .. })));
    assert_eq!(foreign.delete(&json!({})).await.unwrap(), 1);
    assert!(matches!(foreign.replace("theirs", &json!({})).await, Err(Error::NotFound { .. })));
    assert!(matches!(foreign.insert(&json!({"by": "somebody"})).await, Err(Error::PermissionDenied(_))));
    assert!(matches!(
        foreign.insert(&json!({"by": [guest.as_str(), "somebody"]})).await,
        Err(Error::PermissionDenied(_))
    ));
    assert!(matches!(foreign.watch(&json!({})).unwrap().start().await, Err(Error::PermissionDenied(_))));
    assert_eq!(notes.count(&json!({})).await.unwrap(), 1);
}

async fn a_schema_that_contradicts_itself_is_refused(client: &Client) {
    let owner = service();
    let documents = client.broker(&owner).collection("none");
    for (schema, path) in [
        (json!({"fields": {"a": {"colour": 1}}}), "schema"),
        (json!({"fields": {"a": {"type": "integer", "default": "x"}}}), "schema.fields.a.default"),
        (json!({"fields": {"a": {"pattern": "("}}}), "schema.fields.a"),
        (json!({"fields": {"a": {"pattern": "(?=x)"}}}), "schema.fields.a"),
        (json!({"fields": {"a": {"references": "nowhere"}}}), "schema.fields.a.references"),
        (json!({"fields": {"_id": {}}}), "schema.fields._id"),
        (json!({"fields": {"a": {"items": {"anyOf": [{"$ref": "#"}]}}}}), "schema.fields.a.items"),
        (json!({"checks": [{"that": "a ~ b"}]}), "schema.checks[0].that"),
        (json!({"checks": [{"that": "a > 1 and a < 5"}]}), "schema.checks[0].that"),
        (
            json!({"closed": true, "fields": {"cost": {}}, "checks": [{"that": "prise > cost"}]}),
            "schema.checks[0].that",
        ),
        (json!({"checks": [{"filter": {"$where": 1}}]}), "schema.checks[0].filter.$where"),
        (json!({"checks": [{}]}), "schema.checks[0]"),
        (json!({"checks": [{"name": "a", "that": "b < c"}, {"name": "a", "that": "c < d"}]}), "schema.checks[1].name"),
        (json!({"fields": {"a": {"minimum": 5, "maximum": 1}}}), "schema.fields.a.maximum"),
        (json!({"fields": {"a": {"minimum": 5, "exclusiveMaximum": 5}}}), "schema.fields.a.exclusiveMaximum"),
        (json!({"fields": {"a": {"minLength": 5, "maxLength": 4}}}), "schema.fields.a.maxLength"),
        (json!({"fields": {"a": {"type": "string", "minimum": 1}}}), "schema.fields.a.minimum"),
        (json!({"fields": {"a": {"type": "integer", "enum": ["x"]}}}), "schema.fields.a.enum"),
        (json!({"fields": {"a": {"enum": []}}}), "schema.fields.a.enum"),
        (json!({"fields": {"a": {"onDelete": "cascade"}}}), "schema.fields.a.onDelete"),
        (
            json!({"fields": {"a": {"references": "none", "onDelete": "setNull", "required": true}}}),
            "schema.fields.a.onDelete",
        ),
        (json!({"fields": {"a": {"unique": true, "default": 1}}}), "schema.fields.a.default"),
        (json!({"fields": {"a": {"type": "integer"}, "a.b": {}}}), "schema.fields.a.b.type"),
        (json!({"closed": true, "primaryKey": "b", "fields": {"a": {}}}), "schema.primaryKey"),
        (json!({"ownerField": "a", "fields": {"a": {"type": "boolean"}}}), "schema.ownerField"),
    ] {
        assert_eq!(field(documents.declare(Declaration::new().schema(&schema)).await), path, "{schema}");
    }
    assert!(matches!(documents.show().await, Err(Error::NotFound { .. })));
}

async fn concurrent_writes_break_no_constraint(client: &Client) {
    let (teams, people) = self::teams(client, "restrict").await;
    people.delete(&json!({})).await.unwrap();
    let mut writers = tokio::task::JoinSet::new();
    for at in 0..16 {
        let teams = teams.clone();
        let people = people.clone();
        writers.spawn(async move {
            match at % 4 {
                0 => drop(teams.delete(&json!({"_id": "red"})).await),
                1 => drop(teams.insert(&json!({"_id": "red"})).await),
                _ => drop(people.insert(&json!({"team": "red"})).await),
            }
        });
    }
    writers.join_all().await;
    let red = teams.count(&json!({"_id": "red"})).await.unwrap();
    let members = people.count(&json!({"team": "red"})).await.unwrap();
    assert!(red == 1 || members == 0, "{members} people are in a team that is not there");
}

async fn the_limit_of_a_cascade_does_not_count_the_documents_that_the_filter_selects(client: &Client) {
    let owner = service();
    let users = declared(client, &owner, "users", json!({})).await;
    declared(client, &owner, "posts", json!({"fields": {"by": {"references": "users"}}})).await;
    for _ in 0..5 {
        users.insert_many(vec![json!({}); 201]).await.unwrap();
    }
    users.delete(&json!({})).await.unwrap();
    assert_eq!(users.count(&json!({})).await.unwrap(), 0);
}

async fn an_optional_unique_field_may_have_any_name(client: &Client) {
    let schema = json!({"fields": {"a\"b": {"unique": true}, "c\\.d": {"unique": true}}});
    let users = declared(client, &service(), "users", schema).await;
    for document in [json!({"a\"b": 1}), json!({"c.d": 1})] {
        users.insert(&document).await.unwrap();
        assert!(matches!(users.insert(&document).await, Err(Error::AlreadyExists { .. })), "{document}");
    }
}

async fn generated_defaults_are_filled_in_by_the_store(client: &Client) {
    let fields = json!({"key": {"type": "uuid", "default": "random"}, "at": {"type": "datetime", "default": "now"}});
    let users = declared(client, &service(), "users", json!({"fields": fields})).await;
    users.insert_many(&[json!({"_id": "a"}), json!({"_id": "b"})]).await.unwrap();
    let key = async |id| users.get(id).await.unwrap().parse::<Json>().unwrap()["key"].take();
    assert_ne!(key("a").await, key("b").await);
    let filled = json!({"key": {"$regex": "^[0-9a-f-]{36}$"}, "at": {"$gt": "2020-01-01T00:00:00Z"}});
    assert_eq!(users.count(&filled).await.unwrap(), 2);
    assert_eq!(field(users.insert(&json!({"key": "random"})).await), "document.key");
}

async fn a_duplicate_names_its_collection_fields_and_values(client: &Client) {
    let owner = service();
    let users = declared(client, &owner, "users", json!({"fields": {"email": {"unique": true}}})).await;
    users.insert(&json!({"_id": "a in b", "email": "a: {b}"})).await.unwrap();
    for (name, value) in [("email", "a: {b}"), ("_id", "a in b")] {
        let duplicate = users.insert(&json!({name: value})).await.unwrap_err().duplicate().unwrap();
        assert_eq!(duplicate.collection, format!("{owner}.users"));
        assert_eq!(duplicate.fields, [name]);
        assert_eq!(duplicate.values, [json!(value).to_string()]);
    }
}

cases! {
    real_time:
    a_schema_violation_is_refused_with_its_field,
    a_declaration_removes_no_rule_by_omitting_it,
    defaults_and_primary_keys_complete_new_documents,
    null_stays_and_passes_checks,
    an_optional_unique_field_may_have_any_name,
    the_limit_of_a_cascade_does_not_count_the_documents_that_the_filter_selects,
    references_restrict_cascade_or_set_null_on_delete,
    relations_are_followed_both_ways,
    a_non_administrator_sees_only_its_own_rows,
    a_schema_that_contradicts_itself_is_refused,
    concurrent_writes_break_no_constraint,
    generated_defaults_are_filled_in_by_the_store,
    a_duplicate_names_its_collection_fields_and_values,
}

cases! {
    simulated_time:
    expiry_cascades_to_referring_documents,
}
