//! Documents in interactive transactions: their writes wait on the leader until the commit, which applies all or none of them.

use std::fmt::Debug;

use meshstore::{
    Client, Error, Result,
    client::{
        AuditFilter, AuditOutcome, DataClient, DataQuery, Declaration, Documents, FindAndUpdate, IndexSpec,
        InteractiveTransaction, Isolation, Modification, Permission,
    },
};
use serde_json::{Value as Json, json};

use crate::contract::cases::{broker::documents::service, cases};

const LEVELS: [Isolation; 3] = [Isolation::Serializable, Isolation::ReadCommitted, Isolation::ReadUncommitted];

fn aborted<T: Debug>(result: Result<T>) -> String {
    match result {
        Err(Error::TransactionAborted(reason)) => reason,
        other => panic!("not aborted: {other:?}"),
    }
}

async fn ids(documents: &Documents, filter: &Json) -> Vec<String> {
    documents.find(filter).unwrap().all().await.unwrap().into_iter().map(|document| document.id).collect()
}

async fn read(documents: &Documents, id: &str) -> Json {
    documents.get(id).await.unwrap().parse().unwrap()
}

/// Users with a unique email address, and profiles that refer to them.
struct Accounts {
    service: String,
    users: Documents,
    profiles: Documents,
}

impl Accounts {
    async fn new(client: &Client) -> Self {
        let service = service();
        let (users, profiles) = Self::of(client, &service);
        users.declare(Declaration::new().index(IndexSpec::ascending("email").unique())).await.unwrap();
        let schema = json!({"fields": {"user": {"references": "users", "onDelete": "cascade"}}});
        profiles.declare(Declaration::new().schema(&schema)).await.unwrap();
        Self { service, users, profiles }
    }

    fn of(client: &Client, service: &str) -> (Documents, Documents) {
        let broker = client.broker(service);
        (broker.collection("users"), broker.collection("profiles"))
    }

    fn inside(&self, open: &InteractiveTransaction) -> (Documents, Documents) {
        Self::of(open.client(), &self.service)
    }
}

/// A transaction reads its own documents with every kind of read, others do not see them, and all appear at one revision.
async fn documents_of_several_collections_are_written_together(client: &Client) {
    for isolation in LEVELS {
        let accounts = Accounts::new(client).await;
        let open = client.begin_interactive(isolation).await.unwrap();
        let (users, profiles) = accounts.inside(&open);
        let ada = users.insert(&json!({"email": "ada@x", "n": 1})).await.unwrap();
        profiles.insert(&json!({"_id": "p", "user": ada, "name": "Ada"})).await.unwrap();
        let update = json!({"$inc": {"n": 1}, "$push": {"seen": "a"}});
        assert_eq!(users.update(&json!({"email": "ada@x"}), &update).await.unwrap().modified, 1);
        users.insert_many([json!({"_id": "b", "email": "bob@x"}), json!({"_id": "c", "email": "cy@x"})]).await.unwrap();
        users.replace("b", &json!({"email": "bo@x"})).await.unwrap();
        assert_eq!(users.delete(&json!({"_id": "c"})).await.unwrap(), 1);

        assert_eq!(read(&users, &ada).await, json!({"_id": ada, "email": "ada@x", "n": 2, "seen": ["a"]}));
        let found = ids(&users, &json!({"email": {"$lt": "b"}})).await;
        assert_eq!(found, [ada.as_str()], "through the index, too");
        assert_eq!(users.count(&json!({})).await.unwrap(), 2);
        assert_eq!(users.count(&json!({"n": 2})).await.unwrap(), 1);
        assert_eq!(users.distinct("email", &json!({})).await.unwrap(), [r#""ada@x""#, r#""bo@x""#]);
        assert!(
            ids(&accounts.users, &json!({})).await.is_empty() && ids(&accounts.profiles, &json!({})).await.is_empty()
        );

        let revision = open.commit().await.unwrap().revision;
        for (documents, id) in [(&accounts.users, ada.as_str()), (&accounts.users, "b"), (&accounts.profiles, "p")] {
            let document = documents.get(id).await.unwrap();
            assert_eq!((document.revision, document.version), (revision, 1), "{id}");
        }
        assert_eq!(read(&accounts.users, &ada).await["n"], 2);
        assert_eq!(accounts.users.count(&json!({})).await.unwrap(), 2);
    }
}

/// `find_and_update` returns the document before or after the change, including earlier changes of the same transaction.
async fn a_document_is_updated_and_returned_in_a_transaction(client: &Client) {
    let accounts = Accounts::new(client).await;
    accounts.users.insert(&json!({"_id": "a", "email": "a", "n": 1})).await.unwrap();
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let (users, _) = accounts.inside(&open);
    let request = |filter: Json, before: bool, upsert: bool| {
        let filter = filter.to_string();
        let update = json!({"$inc": {"n": 1}}).to_string();
        FindAndUpdate {
            modification: Modification { filter, update, upsert, ..Default::default() },
            before,
            ..Default::default()
        }
    };
    let n = async |filter: Json, before, upsert| {
        let shown = users.find_and_update(request(filter, before, upsert)).await.unwrap();
        shown.map(|shown| (shown.version, shown.parse::<Json>().unwrap()["n"].as_i64().unwrap()))
    };
    assert_eq!(n(json!({"_id": "a"}), true, false).await, Some((1, 1)));
    assert_eq!(n(json!({"_id": "a"}), false, false).await, Some((2, 3)));
    assert_eq!(n(json!({"_id": "a"}), true, false).await, Some((2, 3)));
    assert_eq!(n(json!({"_id": "nobody"}), false, false).await, None);
    // The first upsert inserts a document, the second one finds it.
    assert_eq!(n(json!({"email": "new"}), false, true).await, Some((1, 1)));
    assert_eq!(n(json!({"email": "new"}), false, true).await, Some((1, 2)));
    open.commit().await.unwrap();
    assert_eq!(read(&accounts.users, "a").await["n"], 4);
    assert_eq!(accounts.users.count(&json!({"email": "new", "n": 2})).await.unwrap(), 1);
}

/// A rollback leaves no document, but the operations are in the audit trail, since their responses may have revealed data.
async fn a_rollback_leaves_no_document(client: &Client) {
    let accounts = Accounts::new(client).await;
    accounts.users.insert(&json!({"_id": "old", "email": "old"})).await.unwrap();
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let (users, profiles) = accounts.inside(&open);
    users.insert(&json!({"_id": "a", "email": "a"})).await.unwrap();
    profiles.insert(&json!({"user": "a"})).await.unwrap();
    users.delete(&json!({"_id": "old"})).await.unwrap();
    open.rollback().await.unwrap();
    assert_eq!(ids(&accounts.users, &json!({})).await, ["old"]);
    assert!(ids(&accounts.profiles, &json!({})).await.is_empty());
    accounts.users.insert(&json!({"_id": "b", "email": "a"})).await.expect("the address is free");
    let filter = AuditFilter {
        collection: format!("{}.users", accounts.service),
        outcome: Some(AuditOutcome::Failed),
        ..AuditFilter::default()
    };
    loop {
        // The trail is written with a short delay.
        let tried = client.audit().last(&filter, 10).await.unwrap();
        let operations: Vec<&str> = tried.iter().map(|one| one.entry.operation.as_str()).collect();
        if operations.len() >= 2 {
            assert_eq!(operations, ["insert", "delete"]);
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

/// A transaction is aborted if others changed a document that it read or that its filter matches. The error names the document.
async fn a_concurrent_document_change_aborts_the_commit(client: &Client) {
    let accounts = Accounts::new(client).await;
    let users = &accounts.users;
    let service = &accounts.service;
    for id in ["a", "b", "c"] {
        users.insert(&json!({"_id": id, "email": id, "n": 0})).await.unwrap();
    }
    let add = json!({"$inc": {"n": 1}});
    for isolation in [Isolation::Serializable, Isolation::ReadCommitted] {
        let open = client.begin_interactive(isolation).await.unwrap();
        let (inside, _) = accounts.inside(&open);
        inside.update(&json!({"_id": "a"}), &add).await.unwrap();
        users.update(&json!({"_id": "a"}), &add).await.unwrap();
        let reason = aborted(open.commit().await);
        assert!(reason.contains(&format!("the document a in {service}.users was changed by others")), "{reason}");
    }
    // Changes of other documents cause no conflict, even if they are in the same indexes.
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let (inside, _) = accounts.inside(&open);
    assert_eq!(read(&inside, "a").await["n"], 2);
    inside.update(&json!({"_id": "b"}), &add).await.unwrap();
    users.insert(&json!({"_id": "d", "email": "d", "n": 0})).await.unwrap();
    users.update(&json!({"_id": "c"}), &add).await.unwrap();
    open.commit().await.unwrap();
    // A new document that matches the filter is a conflict as well (a phantom).
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let (inside, _) = accounts.inside(&open);
    inside.update(&json!({"n": 1}), &json!({"found": true})).await.unwrap();
    users.insert(&json!({"_id": "e", "email": "e", "n": 1})).await.unwrap();
    aborted(open.commit().await);
    assert_eq!(users.count(&json!({"found": true})).await.unwrap(), 0);
    // A revoked grant, and a changed declaration of the collection.
    let reader = other_service(&accounts).await;
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let foreign = open.client().broker(&reader).collection(format!("{service}.users"));
    foreign.update(&json!({"_id": "a"}), &add).await.unwrap();
    users.revoke(&reader).await.unwrap();
    aborted(open.commit().await);
    let open = client.begin_interactive(Isolation::ReadCommitted).await.unwrap();
    accounts.inside(&open).0.update(&json!({"_id": "a"}), &add).await.unwrap();
    users.declare(Declaration::new().index(IndexSpec::ascending("n"))).await.unwrap();
    let reason = aborted(open.commit().await);
    assert!(reason.contains(&format!("the collection {service}.users")), "{reason}");
    assert_eq!(read(users, "a").await["n"], 2);
}

async fn other_service(accounts: &Accounts) -> String {
    let other = service();
    accounts.users.grant_access(&other, Permission::Write, "", None).await.unwrap();
    other
}

/// Unique fields and references are checked against what the transaction sees, and again at the commit.
async fn constraints_hold_across_collections(client: &Client) {
    let accounts = Accounts::new(client).await;
    let users = &accounts.users;
    let profiles = &accounts.profiles;
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let (inside, of_inside) = accounts.inside(&open);
    let missing = of_inside.insert(&json!({"user": "a"})).await;
    assert!(matches!(&missing, Err(Error::InvalidArgument { field, .. }) if field == "document.user"), "{missing:?}");
    inside.insert(&json!({"_id": "a", "email": "a"})).await.unwrap();
    of_inside.insert(&json!({"_id": "p", "user": "a"})).await.unwrap();
    let twice = inside.insert(&json!({"_id": "b", "email": "a"})).await;
    assert_eq!(twice.unwrap_err().duplicate().unwrap().fields, ["email"]);
    // Deleting the user also deletes the profile. Both can be inserted again in the same transaction.
    inside.delete(&json!({"_id": "a"})).await.unwrap();
    assert!(ids(&of_inside, &json!({})).await.is_empty());
    inside.insert(&json!({"_id": "a", "email": "a"})).await.unwrap();
    of_inside.insert(&json!({"_id": "p", "user": "a"})).await.unwrap();
    open.commit_despite_failures().await.unwrap();
    assert_eq!((ids(users, &json!({})).await, ids(profiles, &json!({})).await), (vec!["a".into()], vec!["p".into()]));

    // Another caller has taken the unique value meanwhile: the commit fails, names the document, and writes nothing.
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let (inside, of_inside) = accounts.inside(&open);
    inside.insert(&json!({"_id": "late", "email": "b"})).await.unwrap();
    of_inside.insert(&json!({"user": "late"})).await.unwrap();
    users.insert(&json!({"_id": "b", "email": "b"})).await.unwrap();
    let taken = open.commit().await;
    let expected = "b, which has the same in the unique index email_1";
    assert!(matches!(&taken, Err(Error::AlreadyExists { name, .. }) if name.starts_with(expected)), "{taken:?}");
    // The user of a new profile was deleted meanwhile: the commit fails.
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    accounts.inside(&open).1.insert(&json!({"user": "b"})).await.unwrap();
    users.delete(&json!({"_id": "b"})).await.unwrap();
    assert!(open.commit().await.is_err());
    assert_eq!((users.count(&json!({})).await.unwrap(), profiles.count(&json!({})).await.unwrap()), (1, 1));
    // A `DataClient` can be used in a transaction, too.
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let data = DataClient::new(open.client().clone(), &accounts.service);
    data.insert("users", &json!({"email": "x"})).await.unwrap();
    assert_eq!(data.query("users", DataQuery::default()).await.unwrap().len(), 2);
    let refused = open.client().broker(&accounts.service).collection("users").declare(Declaration::new()).await;
    assert!(
        matches!(&refused, Err(Error::Refused(reason)) if reason.contains("cannot be part of a transaction")),
        "{refused:?}"
    );
    open.rollback().await.unwrap();
}

/// A cascade must not delete a document that was changed to refer to another one before the commit.
async fn a_cascade_conflicts_with_a_concurrently_changed_reference(client: &Client) {
    for isolation in LEVELS {
        let accounts = Accounts::new(client).await;
        accounts
            .users
            .insert_many([json!({"_id": "a", "email": "a"}), json!({"_id": "b", "email": "b"})])
            .await
            .unwrap();
        accounts.profiles.insert(&json!({"_id": "p", "user": "a"})).await.unwrap();
        let open = client.begin_interactive(isolation).await.unwrap();
        let (users, profiles) = accounts.inside(&open);
        assert_eq!(users.delete(&json!({"_id": "a"})).await.unwrap(), 2, "with the profile");
        assert_eq!(profiles.count(&json!({})).await.unwrap(), 0);
        accounts.profiles.update(&json!({"_id": "p"}), &json!({"$set": {"user": "b"}})).await.unwrap();
        aborted(open.commit().await);
        assert_eq!(read(&accounts.profiles, "p").await["user"], "b");
    }
}

/// An error about an existing document counts as a read of it: the commit fails if that document was deleted meanwhile.
async fn a_duplicate_error_counts_as_a_read_of_the_existing_document(client: &Client) {
    for each in [true, false] {
        let accounts = Accounts::new(client).await;
        accounts
            .users
            .insert_many([json!({"_id": "a", "email": "e"}), json!({"_id": "b", "email": "f"})])
            .await
            .unwrap();
        let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
        let (users, profiles) = accounts.inside(&open);
        if each {
            let results = users.insert_each([json!({"_id": "a"}), json!({"_id": "c", "email": "c"})]).await.unwrap();
            assert!(!results[0].error.is_empty() && results[1].error.is_empty(), "{results:?}");
        } else {
            let taken = users.replace("b", &json!({"email": "e"})).await;
            assert!(matches!(taken, Err(Error::AlreadyExists { .. })), "{taken:?}");
            profiles.insert(&json!({"_id": "because"})).await.unwrap();
        }
        accounts.users.delete(&json!({"_id": "a"})).await.unwrap();
        aborted(open.commit().await);
    }
}

/// A search by an index conflicts with a document that begins or ceases to match, and with no other.
async fn a_search_conflicts_only_within_its_index_range(client: &Client) {
    let between = json!({"age": {"$gt": 20, "$lt": 30}});
    for (filter, other, conflicts) in [
        (json!({"email": "ada"}), json!({"email": "bob"}), false),
        (json!({"email": "new"}), json!({"email": "newer"}), false),
        (json!({"email": "new"}), json!({"email": "new"}), true),
        (json!({"email": {"$in": ["ada", "cy"]}}), json!({"email": "bob"}), false),
        (json!({"email": {"$in": ["ada", "cy"]}}), json!({"email": "cy"}), true),
        (between.clone(), json!({"age": 31}), false),
        (between.clone(), json!({"age": 29}), true),
        // This document matches, since each bound is met by one element, but it has no index entry between the bounds.
        (between, json!({"age": [10, 40]}), true),
    ] {
        let service = service();
        let (users, _) = Accounts::of(client, &service);
        let declaration = Declaration::new().index(IndexSpec::ascending("email").unique());
        users.declare_built(declaration.index(IndexSpec::ascending("age"))).await.unwrap();
        users.insert(&json!({"_id": "a", "email": "ada", "age": 25})).await.unwrap();
        let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
        let (inside, _) = Accounts::of(open.client(), &service);
        ids(&inside, &filter).await;
        inside.update(&json!({"_id": "a"}), &json!({"plan": "paid"})).await.unwrap();
        users.insert(&other).await.unwrap();
        match open.commit().await {
            Err(Error::TransactionAborted(reason)) => {
                assert!(conflicts && reason.contains("of the index"), "{filter}: {reason}")
            }
            committed => assert!(!conflicts && committed.is_ok(), "{filter} beside {other}: {committed:?}"),
        }
    }
}

/// Neither an upsert, a refused insert nor a deletion conflicts with the sign-up of another user.
async fn writes_conflict_only_with_those_of_the_same_rows(client: &Client) {
    for level in LEVELS {
        let accounts = Accounts::new(client).await;
        accounts.users.insert_many(["ada", "bob"].map(|name| json!({"_id": name, "email": name}))).await.unwrap();
        let paid = json!({"plan": "paid"});
        for (other, conflicts) in [("cy", false), ("dot", true)] {
            let open = client.begin_interactive(level).await.unwrap();
            let (users, _) = accounts.inside(&open);
            users.upsert(&json!({"email": if conflicts { "dot" } else { "eve" }}), &paid).await.unwrap();
            users.upsert(&json!({"email": format!("second {other}")}), &paid).await.unwrap();
            assert!(users.insert(&json!({"email": "ada"})).await.is_err());
            users.delete(&json!({"email": "bob"})).await.unwrap();
            accounts.users.insert(&json!({"_id": other, "email": other})).await.unwrap();
            accounts.profiles.insert(&json!({"user": other})).await.unwrap();
            match open.commit().await {
                Err(Error::TransactionAborted(reason)) => assert!(conflicts, "{level:?}: {reason}"),
                committed => assert!(!conflicts && committed.is_ok(), "{level:?}: {committed:?}"),
            }
        }
    }
}

/// A document that begins to match by a field outside of the index keeps an upsert from inserting another.
async fn an_upsert_conflicts_with_a_document_that_begins_to_match(client: &Client) {
    for level in LEVELS {
        let service = service();
        let (tickets, _) = Accounts::of(client, &service);
        tickets.declare_built(Declaration::new().index(IndexSpec::ascending("email"))).await.unwrap();
        tickets.insert(&json!({"email": "ada", "state": "closed"})).await.unwrap();
        let open = client.begin_interactive(level).await.unwrap();
        let (inside, _) = Accounts::of(open.client(), &service);
        inside.upsert(&json!({"email": "ada", "state": "open"}), &json!({"seen": true})).await.unwrap();
        tickets.update(&json!({}), &json!({"state": "open"})).await.unwrap();
        aborted(open.commit().await);
    }
}

/// Of concurrent upserts with one filter only the first inserts, although the index is not unique.
async fn concurrent_upserts_insert_once(client: &Client) {
    let (visits, _) = Accounts::of(client, &service());
    visits.declare_built(Declaration::new().index(IndexSpec::ascending("page"))).await.unwrap();
    let visit = async |number| visits.upsert(&json!({"page": number % 4}), &json!({"$inc": {"visits": 1}})).await;
    futures_util::future::try_join_all((0..32).map(visit)).await.unwrap();
    assert_eq!(visits.count(&json!({})).await.unwrap(), 4);
    assert_eq!(visits.count(&json!({"visits": 8})).await.unwrap(), 4);
}

cases! {
    real_time:
    a_search_conflicts_only_within_its_index_range,
    writes_conflict_only_with_those_of_the_same_rows,
    an_upsert_conflicts_with_a_document_that_begins_to_match,
    concurrent_upserts_insert_once,
    documents_of_several_collections_are_written_together,
    a_document_is_updated_and_returned_in_a_transaction,
    a_rollback_leaves_no_document,
    a_concurrent_document_change_aborts_the_commit,
    constraints_hold_across_collections,
    a_cascade_conflicts_with_a_concurrently_changed_reference,
    a_duplicate_error_counts_as_a_read_of_the_existing_document,
}
