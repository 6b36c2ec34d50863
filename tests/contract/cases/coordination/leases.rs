//! Leases: attached keys are deleted when the lease expires or is revoked, and not before.

use std::{collections::BTreeSet, time::Duration};

use meshstore::{
    Client, Error, Result,
    client::{
        AttachedKey, Change, Condition, Isolation, KeyFilter, Message, NamespaceSettings, PageRequest, RecordId,
        Renewals, Set, Transaction, Value, consensus_log::LogEntry,
    },
    proto::v1::{Attempt, GrantLeaseRequest, RevokeLeaseRequest, lease_client::LeaseClient},
};
use meshstore_api::{limits, proto::error_from_status};
use meshstore_test_support::processes::until;

use super::locks::hold;
use crate::contract::cases::{SHORT_TTL, assert_missing, cases, invalid_field, leader, session, unique};

const MINUTE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

fn json(text: &str) -> Value {
    Value::Json(text.into())
}

fn refusal<T: std::fmt::Debug>(result: Result<T>) -> String {
    match result {
        Err(Error::Refused(reason)) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

/// Waits until a lease has expired, by waiting for a lock that it holds.
async fn until_gone(client: &Client, lease: u64) {
    let name = unique("gone");
    hold(client, &name, lease).await;
    let lock = client.lock(&name).acquire(MINUTE).await.unwrap();
    assert_missing(client.leases().show(lease).await, "lease", &lease.to_string());
    lock.release().await.unwrap();
}

/// Attaches a key of every kind to a lease, all with the same name, and returns the keys.
async fn attach_all(client: &Client, lease: u64, name: &str) -> Vec<AttachedKey> {
    let with = client.with_lease(lease);
    with.state().put(name, "1").await.unwrap();
    with.node_state().save_json(name, "2").await.unwrap();
    with.routes().save_json(name, "3").await.unwrap();
    with.config().save_json(name, "4").await.unwrap();
    with.kv(name).set(Set::new(name, json("5")).attributes("{\"a\":1}")).await.unwrap();
    let message = Message { id: name.into(), from: "f".into(), to: "t".into(), ..Message::default() };
    let store = Transaction::default().change(Change::StoreMessage(message).attached_to(lease));
    assert!(client.commit(store).await.unwrap().succeeded);
    let name = name.to_owned();
    let record = AttachedKey::Record;
    vec![
        record(RecordId::Message(name.clone())),
        record(RecordId::State(name.clone())),
        record(RecordId::NodeState(name.clone())),
        record(RecordId::Route(name.clone())),
        record(RecordId::Config(name.clone())),
        AttachedKey::Value { namespace: name.clone(), key: name },
    ]
}

/// The number of these keys that exist.
async fn count_existing(client: &Client, name: &str) -> usize {
    let found = [
        client.messages().get(name).await.is_ok(),
        client.state().get(name).await.is_ok(),
        client.node_state().get(name).await.is_ok(),
        client.routes().get(name).await.is_ok(),
        client.config().get(name).await.is_ok(),
        client.kv(name).get(name).await.is_ok(),
    ];
    found.into_iter().filter(|found| *found).count()
}

async fn revoking_a_lease_deletes_its_attached_records(client: &Client) {
    let leases = client.leases();
    let name = unique("attached");
    let id = leases.grant_only(MINUTE, None).await.unwrap();
    let keys = attach_all(client, id, &name).await;
    let other = unique("other");
    client.state().put(&other, "stays").await.unwrap();
    let (lease, attached) = leases.show(id).await.unwrap();
    assert_eq!(attached, keys);
    assert_eq!((lease.id, lease.ttl_ms, lease.version), (id, 60_000, 1));
    assert!(lease.remaining_ms > 0 && lease.remaining_ms <= 60_000, "{lease:?}");
    assert_eq!(count_existing(client, &name).await, 6);
    assert_eq!(client.kv(&name).get(&name).await.unwrap().metadata.lease, Some(id));
    leases.revoke(id).await.unwrap();
    assert_eq!(count_existing(client, &name).await, 0);
    assert_missing(leases.show(id).await, "lease", &id.to_string());
    assert_missing(leases.revoke(id).await, "lease", &id.to_string());
    assert_missing(leases.keep_alive(id).await, "lease", &id.to_string());
    assert_eq!(client.state().get(&other).await.unwrap().value, "stays");
}

async fn an_unrenewed_lease_expires_with_all_its_keys(client: &Client) {
    let leases = client.leases();
    let name = unique("expired");
    let renewed = leases.grant(SHORT_TTL).await.unwrap();
    let id = renewed.id();
    attach_all(client, id, &name).await;
    drop(renewed);
    until_gone(client, id).await;
    assert_eq!(count_existing(client, &name).await, 0);
    let dead = client.with_lease(id).state().put(&name, "1").await;
    assert_missing(dead, "lease", &id.to_string());
    assert_eq!(count_existing(client, &name).await, 0);
}

async fn a_lease_that_is_kept_alive_outlives_its_ttl(client: &Client) {
    let leases = client.leases();
    let name = unique("kept");
    // If the machine is too busy to renew the lease for a second, it expires as it should; hence several attempts.
    let mut attempts = 0..5;
    let kept = loop {
        let kept = leases.grant(SECOND).await.unwrap();
        let attached = client.with_lease(kept.id()).state().put(&name, "1").await;
        // An unrenewed lease with three times the TTL serves as a timer.
        let measure = leases.grant_only(3 * SECOND, None).await.unwrap();
        until_gone(client, measure).await;
        if attached.is_ok() && !kept.is_lost() {
            break kept;
        }
        assert!(attempts.next().is_some(), "a lease that is kept is lost again and again");
    };
    let (lease, _) = leases.show(kept.id()).await.unwrap();
    assert!(lease.version > 1 && lease.create_revision < lease.mod_revision, "{lease:?}");
    assert_eq!(client.state().get(&name).await.unwrap().value, "1");
    let id = kept.id();
    // Without renewals it expires.
    drop(kept);
    until_gone(client, id).await;
    assert_missing(client.state().get(&name).await, "state", &name);
}

async fn the_holder_of_a_lease_is_notified_when_it_is_lost(client: &Client) {
    let kept = client.leases().grant(SHORT_TTL).await.unwrap();
    client.leases().revoke(kept.id()).await.unwrap();
    kept.lost().await;
    assert!(kept.is_lost());
    kept.revoke().await.unwrap();
}

async fn the_leases_of_a_client_are_renewed_together_and_end_alone(client: &Client) {
    const TTL: Duration = Duration::from_secs(6);
    let leases = client.leases();
    let mut held = Vec::new();
    for _ in 0..10 {
        held.push(leases.grant(TTL).await.unwrap());
    }
    let dropped = leases.grant(TTL).await.unwrap().id();
    let revoked = leases.grant(TTL).await.unwrap();
    let long = leases.grant(10 * MINUTE).await.unwrap();
    leases.revoke(revoked.id()).await.unwrap();
    revoked.lost().await;
    until_gone(client, dropped).await;

    // On a busy machine a round can be so slow that the leases renew themselves alone.
    until("they are renewed at one revision", async || {
        let mut all = leases.list_all().await.unwrap();
        all.retain(|lease| held.iter().any(|handle| handle.id() == lease.id && !handle.is_lost()));
        assert_eq!(all.len(), held.len());
        all.iter().all(|lease| lease.mod_revision == all[0].mod_revision).then_some(())
    })
    .await;
    assert_eq!(leases.show(long.id()).await.unwrap().0.version, 1, "it is not due for a long time");
}

async fn many_leases_are_renewed_at_one_revision(client: &Client) {
    let leases = client.leases();
    let mut ids = Vec::new();
    for _ in 0..5 {
        ids.push(leases.grant_only(MINUTE, None).await.unwrap());
    }
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 5);
    leases.revoke(ids[4]).await.unwrap();
    let Renewals { kept, missing } = leases.keep_all_alive(ids.clone()).await.unwrap();
    let expected: BTreeSet<_> = ids[..4].iter().map(|id| (*id, 60_000)).collect();
    assert_eq!((kept.into_iter().collect::<BTreeSet<_>>(), missing), (expected, vec![ids[4]]));
    let revisions: Vec<u64> = {
        let mut revisions = Vec::new();
        for id in &ids[..4] {
            revisions.push(leases.show(*id).await.unwrap().0.mod_revision);
        }
        revisions
    };
    assert!(revisions.windows(2).all(|pair| pair[0] == pair[1]), "{revisions:?}");
    // Duplicate ids count once.
    assert_eq!(leases.keep_all_alive(vec![ids[0], ids[0]]).await.unwrap().kept.len(), 1);
    assert_missing(leases.keep_all_alive(vec![ids[4]]).await, "lease", &ids[4].to_string());
    for id in &ids[..4] {
        leases.revoke(*id).await.unwrap();
    }
}

async fn leases_are_listed_in_pages(client: &Client) {
    let leases = client.leases();
    let mut ids = BTreeSet::new();
    for _ in 0..7 {
        ids.insert(leases.grant_only(MINUTE, None).await.unwrap());
    }
    let all = leases.list_all().await.unwrap();
    assert!(all.iter().map(|lease| lease.id).is_sorted());
    assert_eq!(all.iter().filter(|lease| ids.contains(&lease.id)).count(), 7);
    let first = leases.list(PageRequest { limit: 3, cursor: String::new() }).await.unwrap();
    assert_eq!(first.items.len(), 3);
    let second = leases.list(PageRequest { limit: 3, cursor: first.next_cursor }).await.unwrap();
    assert!(second.items[0].id > first.items[2].id);
    assert_eq!(second.revision, first.revision);
    for id in ids {
        leases.revoke(id).await.unwrap();
    }
}

async fn overwriting_without_a_lease_detaches_the_key(client: &Client) {
    let leases = client.leases();
    let name = unique("detached");
    let first = leases.grant_only(MINUTE, None).await.unwrap();
    let second = leases.grant_only(MINUTE, None).await.unwrap();
    let keys = attach_all(client, first, &name).await;
    // Moves keys to the other lease.
    client.with_lease(second).state().put(&name, "1").await.unwrap();
    client.kv(&name).set(Set::new(&name, json("1")).attached_to(second)).await.unwrap();
    // Detaches keys by writing them without a lease.
    client.routes().save_json(&name, "1").await.unwrap();
    client.config().save_json(&name, "1").await.unwrap();
    // Writing only the attributes does not detach the value.
    client.kv(&name).set_metadata(&name, "{}", true).await.unwrap();
    assert_eq!(leases.show(first).await.unwrap().1, [keys[0].clone(), keys[2].clone()]);
    assert_eq!(leases.show(second).await.unwrap().1, [keys[1].clone(), keys[5].clone()]);
    leases.revoke(first).await.unwrap();
    assert_eq!(count_existing(client, &name).await, 4);
    leases.revoke(second).await.unwrap();
    assert_eq!(count_existing(client, &name).await, 2);
    assert!(client.routes().get(&name).await.is_ok() && client.config().get(&name).await.is_ok());
}

async fn the_keys_of_a_lease_are_limited(client: &Client) {
    let leases = client.leases();
    let namespace = unique("many");
    let id = leases.grant_only(MINUTE, None).await.unwrap();
    let kv = client.kv(&namespace);
    let set = |n: usize| Set::new(format!("{n:04}"), json("1")).attributes("{}").attached_to(id);
    kv.set_many((0..limits::LEASE_KEYS).map(set).collect()).await.unwrap();
    let reason = refusal(kv.set(set(limits::LEASE_KEYS)).await);
    assert!(reason.contains("at most 400 keys") && reason.contains(&id.to_string()), "{reason}");
    let state = client.with_lease(id).state();
    let name = unique("too-many");
    refusal(state.put(&name, "1").await);
    assert_missing(client.state().get(&name).await, "state", &name);
    assert_eq!(kv.count().await.unwrap(), limits::LEASE_KEYS as u64);
    // Detached and deleted keys do not count towards the limit.
    kv.set(Set::new("0000", json("2"))).await.unwrap();
    kv.delete("0001").await.unwrap();
    state.put(&name, "1").await.unwrap();
    kv.set(set(1)).await.unwrap();
    refusal(kv.set(set(0)).await);
    assert_eq!(leases.show(id).await.unwrap().1.len(), limits::LEASE_KEYS);
    let before = client.last_seen_revision();
    let revision = leases.revoke(id).await.unwrap().revision;
    assert!(revision > before);
    assert_eq!((kv.count().await.unwrap(), kv.list_all("*").await.unwrap()), (1, vec!["0000".to_owned()]));
    assert_missing(client.state().get(&name).await, "state", &name);
}

/// A lease with the maximum number of keys and bytes is deleted at one revision, with all its keys.
async fn the_largest_lease_is_revoked_at_once(client: &Client) {
    let leases = client.leases();
    let namespace = unique("heavy");
    client.namespaces().create(&namespace, "{}", NamespaceSettings::default()).await.unwrap();
    let kv = client.kv(&namespace);
    let id = leases.grant_only(MINUTE, None).await.unwrap();
    let text = |bytes: usize| "x".repeat(bytes);
    let value = json(&format!("\"{}\"", text(limits::LEASED_VALUE_BYTES - 2)));
    let attributes = format!("{{\"a\":\"{}\"}}", text(limits::ATTRIBUTES_BYTES - 8));
    for from in (0..limits::LEASE_KEYS).step_by(16) {
        let key = |n: usize| format!("{n:04}{}", text(limits::KEY_BYTES - 4));
        let set = |n| Set::new(key(n), value.clone()).attributes(&attributes).attached_to(id);
        kv.set_many((from..from + 16).map(set).collect()).await.unwrap();
    }
    assert_eq!(kv.count().await.unwrap(), limits::LEASE_KEYS as u64);
    leases.revoke(id).await.unwrap();
    assert_eq!(kv.list(KeyFilter::default()).await.unwrap().items, [""; 0]);
    client.namespaces().delete(&namespace, true).await.unwrap();
}

async fn keys_of_a_cleared_namespace_are_detached(client: &Client) {
    let leases = client.leases();
    let namespace = unique("cleared");
    let id = leases.grant_only(MINUTE, None).await.unwrap();
    let kv = client.kv(&namespace);
    let fill = || kv.set_many((0..300).map(|n| Set::new(n.to_string(), json("1")).attached_to(id)).collect());
    for _ in 0..3 {
        fill().await.unwrap();
        assert_eq!(leases.show(id).await.unwrap().1.len(), 300);
        kv.clear().await.unwrap();
        assert_eq!(leases.show(id).await.unwrap().1, []);
    }
    leases.revoke(id).await.unwrap();
}

async fn invalid_lease_requests_get_a_specific_error(client: &Client) {
    let leases = client.leases();
    let name = unique("wrong");
    for ttl in [Duration::ZERO, Duration::from_millis(999), Duration::from_millis(limits::LEASE_TTL_MAX_MS + 1)] {
        assert_eq!(invalid_field(leases.grant_only(ttl, None).await), "ttl_ms");
    }
    let id = leases.grant_only(MINUTE, None).await.unwrap();
    let taken = Error::already_exists("lease", id.to_string());
    assert_eq!(leases.grant_only(MINUTE, Some(id)).await, Err(taken));
    assert_eq!(invalid_field(leases.keep_all_alive(vec![]).await), "ids");
    assert_eq!(invalid_field(leases.keep_all_alive(vec![0]).await), "ids");
    assert_eq!(invalid_field(leases.keep_all_alive((1..=1_001).collect()).await), "ids");
    assert_eq!(invalid_field(leases.revoke(0).await), "id");
    assert_eq!(invalid_field(leases.show(0).await), "id");
    // Unknown leases, and values that are too large.
    let unknown = u64::MAX - 7;
    let missing = |result: Result<_>| assert_missing(result, "lease", &unknown.to_string());
    missing(client.with_lease(unknown).state().put(&name, "1").await.map(drop));
    missing(client.kv(&name).set(Set::new("k", json("1")).attached_to(unknown)).await.map(drop));
    let large = "x".repeat(limits::LEASED_VALUE_BYTES + 1);
    let with = client.with_lease(id);
    assert_eq!(invalid_field(with.state().put(&name, large.clone()).await), "value");
    assert_eq!(invalid_field(with.kv(&name).set(Set::new("k", Value::Bytes(large.into()))).await), "value");
    with.state().put(&name, "x".repeat(limits::LEASED_VALUE_BYTES)).await.unwrap();
    // In a transaction, the error names the invalid change, and nothing is written.
    let entry =
        Change::AppendEntry { group: name.clone(), entry: LogEntry { term: 1, index: 1, entry_json: "1".into() } };
    for wrong in [entry, Change::Delete(RecordId::State(name.clone()))] {
        let transaction = Transaction::default().put_state("never", "1").change(wrong.attached_to(id));
        assert_eq!(invalid_field(client.commit(transaction).await), "changes[1].lease");
    }
    let put = Change::PutState { key: "never".into(), value: "1".into() }.attached_to(unknown);
    missing(client.commit(Transaction::default().change(put)).await.map(drop));
    assert_missing(client.state().get("never").await, "state", "never");
    // A transaction whose condition fails attaches nothing.
    let unmet = Transaction::default().require(RecordId::State("never".into()), Condition::Exists);
    let put = Change::PutState { key: "never".into(), value: "1".into() }.attached_to(id);
    assert!(!client.commit(unmet.change(put)).await.unwrap().succeeded);
    assert_eq!(leases.show(id).await.unwrap().1, [AttachedKey::Record(RecordId::State(name))]);
    leases.revoke(id).await.unwrap();
}

async fn a_repeated_grant_returns_the_first_result(client: &Client) {
    let wire = leader(client).await;
    let session = session(&wire).await;
    let mut leases = LeaseClient::new(wire);
    let attempt_id = |sequence, attempt| Some(Attempt { session, sequence, answered_below: 1, attempt });
    let grant = |attempt| GrantLeaseRequest { attempt: attempt_id(1, attempt), ttl_ms: 60_000, id: 0 };
    let first = leases.grant(grant(1)).await.unwrap().into_inner();
    let again = leases.grant(grant(2)).await.unwrap().into_inner();
    assert_eq!((first.id, first.revision), (again.id, again.revision));
    assert!(first.id > 0 && first.id < 1 << 53);
    let revoke = |attempt| RevokeLeaseRequest { attempt: attempt_id(2, attempt), id: first.id };
    let revoked = leases.revoke(revoke(1)).await.unwrap().into_inner().revision;
    assert_eq!(leases.revoke(revoke(2)).await.unwrap().into_inner().revision, revoked);
    let gone = leases.revoke(RevokeLeaseRequest { attempt: None, id: first.id }).await.unwrap_err();
    assert_eq!(error_from_status(&gone), Error::NotFound { kind: "lease", name: first.id.to_string() });
}

/// A lease with the maximum number of keys can still overwrite them: keys that are already attached do not count again.
async fn a_key_that_is_attached_again_counts_once(client: &Client) {
    let name = unique("again");
    let id = client.leases().grant_only(MINUTE, None).await.unwrap();
    let kv = client.with_lease(id).kv(&name);
    let all = |number: usize| {
        let set = |n: usize| Set::new(format!("{n:03}"), json(&number.to_string()));
        (0..limits::LEASE_KEYS).map(set).collect::<Vec<_>>()
    };
    for number in 0..3 {
        kv.set_many(all(number)).await.unwrap();
    }
    kv.set(Set::new("007", json("7"))).await.unwrap();
    client.with_lease(id).state().put(&name, "1").await.expect_err("one more");
    assert_eq!(client.leases().show(id).await.unwrap().1.len(), limits::LEASE_KEYS);
    // Keys deleted by clearing their namespace still count while the lease exists; the limit is reported in the error.
    let mut times = 0;
    let reason = loop {
        client.kv(&name).clear().await.unwrap();
        match kv.set_many(all(times)).await {
            Ok(_) => times += 1,
            Err(Error::Refused(reason)) => break reason,
            Err(error) => panic!("{error}"),
        }
    };
    assert!(
        times >= 6 && reason.contains("cleared or deleted") && reason.contains("take another lease"),
        "{times}: {reason}"
    );
    client.leases().revoke(id).await.unwrap();
    assert_eq!(client.kv(&name).count().await.unwrap(), 0);
}

/// Keys can be attached in interactive transactions. Others who attach keys to the same lease meanwhile cause a conflict.
async fn keys_are_attached_in_transactions(client: &Client) {
    let name = unique("attached");
    let id = client.leases().grant_only(MINUTE, None).await.unwrap();
    client.with_lease(id).state().put(&name, "0").await.unwrap();
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    for key in ["a", "b", "a"] {
        open.client().with_lease(id).kv(&name).set(Set::new(key, json("1"))).await.unwrap();
    }
    open.client().with_lease(id).config().save_json(&name, "1").await.unwrap();
    assert_eq!(client.leases().show(id).await.unwrap().1.len(), 1);
    open.commit().await.unwrap();
    assert_eq!(client.leases().show(id).await.unwrap().1.len(), 4);
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    open.client().with_lease(id).kv(&name).set(Set::new("c", json("1"))).await.unwrap();
    client.with_lease(id).state().put(&unique("attached"), "0").await.unwrap();
    assert!(matches!(open.commit().await, Err(Error::TransactionAborted(_))));
    client.leases().revoke(id).await.unwrap();
    assert_eq!(client.kv(&name).count().await.unwrap(), 0);
    assert_missing(client.config().get(&name).await, "config", &name);
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let gone = open.client().with_lease(id).kv(&name).set(Set::new("d", json("1"))).await;
    assert_missing(gone, "lease", &id.to_string());
}

cases! {
    real_time:
    revoking_a_lease_deletes_its_attached_records,
    many_leases_are_renewed_at_one_revision,
    leases_are_listed_in_pages,
    overwriting_without_a_lease_detaches_the_key,
    the_keys_of_a_lease_are_limited,
    the_largest_lease_is_revoked_at_once,
    keys_of_a_cleared_namespace_are_detached,
    invalid_lease_requests_get_a_specific_error,
    a_repeated_grant_returns_the_first_result,
    a_key_that_is_attached_again_counts_once,
    keys_are_attached_in_transactions,
}

cases! {
    simulated_time:
    an_unrenewed_lease_expires_with_all_its_keys,
    a_lease_that_is_kept_alive_outlives_its_ttl,
    the_holder_of_a_lease_is_notified_when_it_is_lost,
    the_leases_of_a_client_are_renewed_together_and_end_alone,
}
