//! Watches: changes of every kind of record, their order, the grouping by transaction, and progress events.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{
        Changed, Event, Isolation, Keys, Kv, Message, NamespaceSettings, Set, Stored, Target, Transaction, Value,
        Watch, WatchBuilder, Watched,
    },
    proto::v1::{WatchRequest, watch_client::WatchClient, watch_request, watch_response},
};
use meshstore_api::{limits, proto::error_from_status};

use crate::contract::cases::{cases, invalid_field, leader, unique};

const LIMIT: Duration = Duration::from_secs(30);

fn json(text: &str) -> Value {
    Value::Json(text.into())
}

fn values(namespace: &str, keys: Keys) -> Target {
    Target::Values { namespace: namespace.into(), keys, attributes: false }
}

/// Requests frequent progress events, so that tests need not wait long.
fn with_frequent_progress(watching: WatchBuilder) -> WatchBuilder {
    watching.progress(Duration::from_millis(limits::WATCH_PROGRESS_MIN_MS))
}

async fn watch(client: &Client, target: Target) -> Watch {
    with_frequent_progress(client.watch(target)).start().await.unwrap()
}

async fn next(watch: &mut Watch) -> Event {
    tokio::time::timeout(LIMIT, watch.next()).await.expect("an event").unwrap()
}

/// The next event other than progress.
pub async fn event(watch: &mut Watch) -> Event {
    loop {
        match next(watch).await {
            Event::Progress { .. } => {}
            event => return event,
        }
    }
}

/// The revision and the changes of the next transaction.
async fn changes(watch: &mut Watch) -> (u64, Vec<Watched>) {
    match event(watch).await {
        Event::Changes { revision, changes, resynced: false } => (revision, changes),
        other => panic!("no changes: {other:?}"),
    }
}

/// Collects all transactions up to a revision, each with its revision and its changes as text.
async fn until(watch: &mut Watch, revision: u64) -> Vec<(u64, Vec<String>)> {
    let mut received = Vec::new();
    loop {
        match next(watch).await {
            Event::Changes { revision, changes, .. } => received.push((revision, changes.iter().map(text).collect())),
            Event::Progress { revision: reached } if reached >= revision => return received,
            Event::Progress { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

fn text(change: &Watched) -> String {
    match change {
        Watched::Value { key, now, before } => {
            let side = |entry: &Option<meshstore::client::Entry>| match entry.as_ref().map(|entry| &entry.value) {
                Some(Value::Json(text)) => text.clone(),
                Some(Value::Bytes(bytes)) => format!("{} bytes", bytes.len()),
                None => "none".into(),
            };
            format!("{key}: {} -> {}", side(before), side(now))
        }
        Watched::Namespace(event) => format!("{event:?}"),
        Watched::Attributes { key, now, before, .. } => format!("{key}: {before:?} -> {now:?}"),
        other => format!("{other:?}"),
    }
}

async fn set(kv: &Kv, key: &str, value: &str) -> u64 {
    kv.set(Set::new(key, json(value))).await.unwrap().revision
}

async fn changes_arrive_in_order_with_their_previous_values(client: &Client) {
    let name = unique("watched");
    let kv = client.kv(&name);
    set(&kv, "a", "0").await;
    let mut watch = watch(client, values(&name, Keys::All)).await;
    let first = set(&kv, "a", "1").await;
    let second = set(&kv, "b", "2").await;
    kv.delete("a").await.unwrap();
    // Deleting a missing value causes no event.
    kv.delete("a").await.unwrap();
    let last = set(&kv, "a", "3").await;
    let received = until(&mut watch, last).await;
    let texts: Vec<_> = received.iter().map(|(_, texts)| texts.join(", ")).collect();
    assert_eq!(texts, ["a: 0 -> 1", "b: none -> 2", "a: 1 -> none", "a: none -> 3"]);
    assert_eq!((received[0].0, received[1].0, received[3].0), (first, second, last));
    assert!(second < received[2].0 && received[2].0 < last);
    assert!(watch.revision() >= last);
    // Events include the metadata of the values.
    set(&kv, "a", "4").await;
    let (revision, received) = changes(&mut watch).await;
    let [Watched::Value { now: Some(now), before: Some(before), .. }] = received.as_slice() else {
        panic!("{received:?}")
    };
    assert_eq!((now.metadata.mod_revision, now.metadata.version), (revision, 2));
    assert_eq!((before.metadata.mod_revision, now.metadata.create_revision), (last, last));
    assert!(!now.metadata.principal.is_empty() && now.metadata.attributes.is_none());
}

async fn only_watched_keys_are_reported(client: &Client) {
    let name = unique("watched");
    let other = unique("other");
    let kv = client.kv(&name);
    set(&kv, "a", "0").await;
    let mut one = watch(client, values(&name, Keys::One("a/1".into()))).await;
    let mut some = watch(client, values(&name, Keys::Prefix("a/".into()))).await;
    let mut bare = with_frequent_progress(client.watch(values(&name, Keys::Prefix(String::new()))).without_previous())
        .start()
        .await
        .unwrap();
    for (key, value) in [("a", "1"), ("a/1", "2"), ("a/11", "3"), ("b", "4"), ("a/1", "5")] {
        set(&kv, key, value).await;
    }
    set(&client.kv(&other), "a/1", "6").await;
    let last = client.state().put(&unique("a/1"), "7").await.unwrap().revision;
    let texts =
        |received: Vec<(u64, Vec<String>)>| received.into_iter().flat_map(|(_, texts)| texts).collect::<Vec<_>>();
    assert_eq!(texts(until(&mut one, last).await), ["a/1: none -> 2", "a/1: 2 -> 5"]);
    assert_eq!(texts(until(&mut some, last).await), ["a/1: none -> 2", "a/11: none -> 3", "a/1: 2 -> 5"]);
    assert_eq!(texts(until(&mut bare, last).await)[4], "a/1: none -> 5");
}

async fn the_initial_state_comes_first_without_gaps_or_duplicates(client: &Client) {
    let name = unique("watched");
    let kv = client.kv(&name);
    let sets = |from: usize, until: usize| {
        (from..until).map(|n| Set::new(format!("k{n:04}"), json(&n.to_string()))).collect::<Vec<_>>()
    };
    kv.set_many(sets(0, 1_000)).await.unwrap();
    kv.set_many(sets(1_000, 1_500)).await.unwrap();
    // Another task writes meanwhile.
    let writer = tokio::spawn({
        let kv = kv.clone();
        async move {
            let mut written = Vec::new();
            for n in 0..60 {
                let key = format!("k{:04}", n * 31 % 1_600);
                written.push((kv.set(Set::new(&key, json("-1"))).await.unwrap().revision, key));
            }
            written
        }
    });
    let mut watch = with_frequent_progress(client.watch(values(&name, Keys::All)).current()).start().await.unwrap();
    let mut shown = std::collections::BTreeMap::new();
    let mut revisions = Vec::new();
    let at = loop {
        match event(&mut watch).await {
            Event::Content { revision, records } => {
                for record in records {
                    let Watched::Value { key, now: Some(now), before: None } = record else { panic!("{record:?}") };
                    assert!(now.metadata.mod_revision <= revision);
                    assert!(shown.insert(key, now.metadata.mod_revision).is_none(), "shown twice");
                }
                revisions.push(revision);
            }
            Event::Current { revision } => break revision,
            other => panic!("{other:?}"),
        }
    };
    assert!(revisions.len() > 1 && revisions.iter().all(|revision| *revision == at), "{revisions:?}");
    assert!(shown.len() >= 1_500);
    let written = writer.await.unwrap();
    let (last, _) = written.last().unwrap().clone();
    let received = until(&mut watch, last).await;
    let later: Vec<u64> = written.iter().map(|(revision, _)| *revision).filter(|revision| *revision > at).collect();
    assert_eq!(received.iter().map(|(revision, _)| *revision).collect::<Vec<_>>(), later);
    for (revision, key) in written.iter().filter(|(revision, _)| *revision <= at) {
        assert!(shown[key] >= *revision, "{key} was written at {revision}, before {at}");
    }
}

async fn the_initial_state_may_be_empty(client: &Client) {
    let name = unique("watched");
    let mut watch = with_frequent_progress(client.watch(values(&name, Keys::All)).current()).start().await.unwrap();
    let Event::Current { revision } = event(&mut watch).await else { panic!("not empty") };
    let first = set(&client.kv(&name), "a", "1").await;
    assert!(first > revision);
    let (at, received) = changes(&mut watch).await;
    let texts: Vec<_> = received.iter().map(text).collect();
    assert_eq!((at, texts), (first, vec!["Created".to_owned(), "a: none -> 1".into()]));
}

async fn a_transaction_stays_together(client: &Client) {
    let name = unique("watched");
    let key = unique("state");
    let kv = client.kv(&name);
    set(&kv, "first", "0").await;
    let mut watched = watch(client, values(&name, Keys::All)).await;
    let sets = (0..200).map(|n| Set::new(format!("k{n:03}"), json(&n.to_string()))).collect();
    kv.set_many(sets).await.unwrap();
    let (_, received) = changes(&mut watched).await;
    let keys: Vec<_> = received.iter().filter_map(Watched::key).collect();
    assert!(keys.len() == 200 && keys.is_sorted(), "{keys:?}");
    // A transaction that is too large for one message is sent in several, and reported as one event.
    let large = || Value::Bytes(vec![b'v'; 900 << 10].into());
    let sets = |count| (0..count).map(|n| Set::new(format!("large-{n}"), large())).collect::<Vec<_>>();
    kv.set_many(sets(4)).await.unwrap();
    assert_eq!(changes(&mut watched).await.1.len(), 4);
    kv.set_many(sets(4)).await.unwrap();
    let (revision, received) = changes(&mut watched).await;
    assert_eq!((received.len(), received[0].mod_revision()), (4, Some(revision)));
    assert!(
        received
            .iter()
            .all(|change| matches!(change, Watched::Value { before: Some(before), .. } if before.value == large()))
    );
    // If a transaction changes several kinds of records, each watch reports its own kind, at the same revision.
    let mut states = watch(client, Target::State(Keys::Prefix(key.clone()))).await;
    let mut configs = watch(client, Target::Config(Keys::Prefix(key.clone()))).await;
    let config = meshstore::client::Change::SaveConfig { key: format!("{key}c"), value_json: "1".into() };
    let transaction =
        Transaction::default().put_state(format!("{key}a"), "1").put_state(format!("{key}b"), "2").change(config);
    assert!(client.commit(transaction).await.unwrap().succeeded);
    let (at, received) = changes(&mut states).await;
    let (config_at, config) = changes(&mut configs).await;
    assert_eq!((received.len(), config.len(), at), (2, 1, config_at));
}

async fn a_namespace_is_watched_by_its_name(client: &Client) {
    let name = unique("watched");
    let kv = client.kv(&name);
    let namespaces = client.namespaces();
    let mut all = watch(client, values(&name, Keys::All)).await;
    let mut some = watch(client, values(&name, Keys::Prefix("b".into()))).await;
    namespaces.create(&name, "", NamespaceSettings::default()).await.unwrap();
    set(&kv, "a", "1").await;
    kv.clear().await.unwrap();
    set(&kv, "b", "2").await;
    let deleted = namespaces.delete(&name, true).await.unwrap().revision;
    // This creates a new namespace with the same name.
    set(&kv, "b", "3").await;
    let change = meshstore::client::NamespaceChange { history: Some(3), ..Default::default() };
    let last = namespaces.modify(&name, change).await.unwrap().revision;
    let received = until(&mut all, last).await;
    let texts: Vec<_> = received.iter().map(|(_, texts)| texts.join(", ")).collect();
    assert_eq!(texts, ["Created", "a: none -> 1", "Cleared", "b: none -> 2", "Deleted", "Created, b: none -> 3"]);
    let received: Vec<_> = until(&mut some, last).await.into_iter().flat_map(|(_, texts)| texts).collect();
    assert_eq!(received, ["Created", "Cleared", "b: none -> 2", "Deleted", "Created", "b: none -> 3"]);
    // A watch can start at a revision before the namespace was deleted and created again.
    for (after, rest) in [(deleted, 1), (deleted - 1, 2), (deleted - 2, 3)] {
        let mut later =
            with_frequent_progress(client.watch(values(&name, Keys::All)).after(after)).start().await.unwrap();
        let received = until(&mut later, last).await;
        let received: Vec<_> = received.iter().map(|(_, texts)| texts.join(", ")).collect();
        assert_eq!(received, texts[texts.len() - rest..], "after {after}");
    }
}

async fn attributes_are_reported_on_request(client: &Client) {
    let name = unique("watched");
    let kv = client.kv(&name);
    kv.set(Set::new("a", json("0")).attributes("{\"x\":0}")).await.unwrap();
    let target = |attributes| Target::Values { namespace: name.clone(), keys: Keys::All, attributes };
    let mut with = with_frequent_progress(client.watch(target(true)).current()).start().await.unwrap();
    let mut without = watch(client, target(false)).await;
    let Event::Content { records, .. } = event(&mut with).await else { panic!("no content") };
    let attributes = |change: &Watched| match change {
        Watched::Value { now, before, .. } => {
            let of =
                |entry: &Option<meshstore::client::Entry>| entry.clone().and_then(|entry| entry.metadata.attributes);
            (of(now), of(before))
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(attributes(&records[0]), (Some("{\"x\":0}".into()), None));
    let Event::Current { .. } = event(&mut with).await else { panic!("more") };
    kv.set(Set::new("a", json("1"))).await.unwrap();
    kv.set(Set::new("a", json("2")).attributes("{\"x\":2}")).await.unwrap();
    let written = kv.set_metadata("a", "{\"x\":3}", true).await.unwrap().revision;
    kv.delete("a").await.unwrap();
    let last = set(&kv, "b", "1").await;
    let received: Vec<Watched> = {
        let mut received = Vec::new();
        while received.len() < 5 {
            received.extend(changes(&mut with).await.1);
        }
        received
    };
    assert_eq!(attributes(&received[0]), (None, None));
    assert_eq!(attributes(&received[1]), (Some("{\"x\":2}".into()), Some("{\"x\":0}".into())));
    let now = Some("{\"x\":3}".into());
    let before = Some("{\"x\":2}".into());
    assert_eq!(received[2], Watched::Attributes { key: "a".into(), now, before, revision: written });
    assert_eq!(attributes(&received[3]), (None, Some("{\"x\":3}".into())));
    let texts: Vec<_> = until(&mut without, last).await.into_iter().flat_map(|(_, texts)| texts).collect();
    assert_eq!(texts, ["a: 0 -> 1", "a: 1 -> 2", "a: 2 -> none", "b: none -> 1"]);
}

fn sides<T: Clone>(changed: &Changed<T>) -> (Option<T>, Option<T>) {
    let side = |stored: &Option<Stored<T>>| stored.as_ref().map(|stored| stored.value.clone());
    (side(&changed.now), side(&changed.before))
}

async fn mesh_storage_is_watched_by_table(client: &Client) {
    let key = unique("mesh");
    let keys = || Keys::One(key.clone());
    let mut messages = watch(client, Target::Messages(keys())).await;
    let mut states = watch(client, Target::State(keys())).await;
    let mut nodes = watch(client, Target::NodeStates(keys())).await;
    let mut routes = watch(client, Target::Routes(keys())).await;
    let mut configs = watch(client, Target::Config(keys())).await;
    let message =
        Message { id: key.clone(), from: "a".into(), to: "b".into(), content: "c".into(), ..Message::default() };
    client.messages().store(message.clone()).await.unwrap();
    client.messages().delete(&key).await.unwrap();
    client.state().put(&key, "1").await.unwrap();
    client.state().put(&key, "2").await.unwrap();
    client.node_state().save(&key, &1).await.unwrap();
    client.routes().save(&key, &2).await.unwrap();
    client.config().save(&key, &3).await.unwrap();
    let stored = changes(&mut messages).await.1.remove(0);
    let deleted = changes(&mut messages).await.1.remove(0);
    let (Watched::Message(stored), Watched::Message(deleted)) = (stored, deleted) else { panic!("no messages") };
    assert_eq!((sides(&stored), sides(&deleted)), ((Some(message.clone()), None), (None, Some(message))));
    changes(&mut states).await;
    let first = changes(&mut states).await;
    let Watched::State(changed) = &first.1[0] else { panic!("{first:?}") };
    assert_eq!(sides(changed), (Some("2".into()), Some("1".into())));
    assert_eq!(changed.now.as_ref().unwrap().mod_revision, first.0);
    let Watched::NodeState(changed) = changes(&mut nodes).await.1.remove(0) else { panic!("no node state") };
    assert_eq!(sides(&changed), (Some("1".into()), None));
    let Watched::Route(changed) = changes(&mut routes).await.1.remove(0) else { panic!("no route") };
    assert_eq!(sides(&changed), (Some("2".into()), None));
    let Watched::Config(changed) = changes(&mut configs).await.1.remove(0) else { panic!("no configuration") };
    assert_eq!(sides(&changed), (Some("3".into()), None));
    for target in [Target::State(keys()), Target::NodeStates(keys()), Target::Routes(keys()), Target::Config(keys())] {
        let mut current = with_frequent_progress(client.watch(target).current()).start().await.unwrap();
        let Event::Content { records, .. } = event(&mut current).await else { panic!("no content") };
        assert_eq!((records.len(), records[0].key()), (1, Some(key.as_str())));
    }
}

async fn the_topology_is_watched_as_its_history(client: &Client) {
    use meshstore::client::topology::RegionChange;
    let mut now = watch(client, Target::Topology).await;
    let topology = client.topology().by("ada", "first");
    topology.add_region(&unique("region"), RegionChange::default()).await.unwrap();
    let found = |received: &[Watched], reason: &str| {
        received.iter().any(|change| matches!(change, Watched::Topology(entry) if entry.change.reason == reason))
    };
    let (revision, received) = changes(&mut now).await;
    assert!(found(&received, "first"), "{received:?}");
    // A watch of the topology can start at revision 0.
    let mut past = with_frequent_progress(client.watch(Target::Topology).after(0)).start().await.unwrap();
    let mut last = 0;
    loop {
        let (at, received) = changes(&mut past).await;
        assert!(at > last && at <= revision, "{at} comes after {last}");
        last = at;
        if at == revision {
            assert!(found(&received, "first"));
            break;
        }
    }
    let none = client.watch(Target::Topology).current().start().await;
    assert_eq!(invalid_field(none.map(|_| ())), "current");
}

async fn progress_events_report_a_resumable_revision(client: &Client) {
    let mut watch = watch(client, values(&unique("quiet"), Keys::All)).await;
    let begun = watch.revision();
    let last = client.state().put(&unique("other"), "1").await.unwrap().revision;
    assert!(last > begun);
    let mut reached = begun;
    while reached < last {
        let Event::Progress { revision } = next(&mut watch).await else { panic!("a change of something else") };
        assert!(revision >= reached);
        reached = revision;
    }
    // Another watch can continue from this revision.
    let mut other = with_frequent_progress(client.watch(values(&unique("quiet"), Keys::All)).after(watch.revision()))
        .start()
        .await
        .unwrap();
    assert!(matches!(next(&mut other).await, Event::Progress { .. }));
}

async fn an_invalid_watch_is_refused(client: &Client) {
    let name = unique("watched");
    set(&client.kv(&name), "a", "1").await;
    let field = async |watching: WatchBuilder| invalid_field(watching.start().await.map(|_| ()));
    let long_key = "k".repeat(limits::KEY_BYTES + 1);
    let long_id = "i".repeat(limits::ID_BYTES + 1);
    for (target, named) in [
        (values("a/b", Keys::All), "namespace"),
        (values(&name, Keys::One(String::new())), "key"),
        (values(&name, Keys::One(long_key.clone())), "key"),
        (values(&name, Keys::Prefix(long_key.clone())), "prefix"),
        (Target::State(Keys::One(String::new())), "key"),
        (Target::Routes(Keys::One(long_key.clone())), "destination"),
        (Target::NodeStates(Keys::One(long_id.clone())), "node_id"),
        (Target::Messages(Keys::One(long_id)), "id"),
        (Target::Config(Keys::Prefix(long_key)), "prefix"),
    ] {
        assert_eq!(field(client.watch(target)).await, named);
    }
    let all = || client.watch(values(&name, Keys::All));
    assert_eq!(field(all().progress(Duration::from_millis(1))).await, "progress_ms");
    assert_eq!(field(all().progress(Duration::from_secs(61))).await, "progress_ms");
    // A future revision is refused, since it cannot come from this cluster.
    assert_eq!(field(all().after(u64::MAX)).await, "after_revision");
    let wire = leader(client).await;
    let refused = WatchClient::new(wire).watch(WatchRequest::default()).await.unwrap_err();
    let error = error_from_status(&refused);
    assert!(matches!(&error, Error::InvalidArgument { field, .. } if field == "what"), "{error}");
}

async fn watches_per_connection_are_limited_and_leave_capacity_for_calls(client: &Client) {
    let mut wire = WatchClient::new(leader(client).await);
    let request = || WatchRequest {
        what: Some(watch_request::What::State(meshstore::proto::v1::WatchKeys::default())),
        ..WatchRequest::default()
    };
    let mut open = Vec::new();
    for _ in 0..limits::WATCHES_PER_CONNECTION {
        let mut messages = wire.watch(request()).await.unwrap().into_inner();
        let first = messages.message().await.unwrap().unwrap();
        assert!(matches!(first.told, Some(watch_response::Told::Started(_))));
        open.push(messages);
    }
    let error = error_from_status(&wire.watch(request()).await.unwrap_err());
    assert!(matches!(error, Error::ResourceExhausted { .. }), "{error}");
    open.pop();
    // The server notices the end of a watch with a short delay.
    let deadline = tokio::time::Instant::now() + LIMIT;
    while let Err(status) = wire.watch(request()).await {
        assert!(matches!(error_from_status(&status), Error::ResourceExhausted { .. }), "{status}");
        assert!(tokio::time::Instant::now() < deadline, "no place came free");
        tokio::task::yield_now().await;
    }
}

async fn a_cancelled_wait_loses_no_event(client: &Client) {
    let name = unique("watched");
    let kv = client.kv(&name);
    set(&kv, "a", "0").await;
    let mut watch = watch(client, values(&name, Keys::All)).await;
    let writer = tokio::spawn(async move {
        let mut last = 0;
        for value in 1..=40 {
            last = set(&kv, "a", &value.to_string()).await;
        }
        last
    });
    let mut received = Vec::new();
    while received.len() < 40 {
        let waited = tokio::time::timeout(Duration::from_millis(1), watch.next()).await;
        if let Ok(Ok(Event::Changes { revision, changes, .. })) = waited {
            received.push((revision, text(&changes[0])));
        }
    }
    assert_eq!(received.last().unwrap().0, writer.await.unwrap());
    for (number, (_, text)) in received.iter().enumerate() {
        assert_eq!(*text, format!("a: {number} -> {}", number + 1));
    }
}

async fn many_watchers_share_one_namespace(client: &Client) {
    let name = unique("watched");
    let kv = client.kv(&name);
    set(&kv, "a", "0").await;
    let mut watches = Vec::new();
    for _ in 0..100 {
        watches.push(watch(client, values(&name, Keys::All)).await);
    }
    let mut last = 0;
    for value in ["1", "2", "3"] {
        last = set(&kv, "a", value).await;
    }
    for watch in &mut watches {
        let texts: Vec<_> = until(watch, last).await.into_iter().flat_map(|(_, texts)| texts).collect();
        assert_eq!(texts, ["a: 0 -> 1", "a: 1 -> 2", "a: 2 -> 3"]);
    }
}

/// A transaction that deletes a value and writes it again removes the attributes. The event includes that.
async fn attributes_removed_by_a_deletion_are_reported(client: &Client) {
    let name = unique("watched");
    let kv = client.kv(&name);
    kv.set(Set::new("a", Value::Json("1".into())).attributes("{\"of\":\"old\"}")).await.unwrap();
    let target = Target::Values { namespace: name.clone(), keys: Keys::All, attributes: true };
    let mut watch = client.watch(target).start().await.unwrap();
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    open.kv(&name).delete("a").await.unwrap();
    open.kv(&name).set(Set::new("a", Value::Json("2".into()))).await.unwrap();
    let revision = open.commit().await.unwrap().revision;
    loop {
        match watch.next().await.unwrap() {
            Event::Progress { .. } => {}
            Event::Changes { revision: at, changes, .. } => {
                assert_eq!(at, revision);
                let [Watched::Value { now: Some(now), before: Some(before), .. }] = &changes[..] else {
                    panic!("{changes:?}")
                };
                assert_eq!(now.metadata.attributes.as_deref(), Some("{}"));
                assert_eq!(before.metadata.attributes.as_deref(), Some("{\"of\":\"old\"}"));
                return;
            }
            other => panic!("{other:?}"),
        }
    }
}

/// A transaction of many megabytes is sent in parts, and each of many watchers gets it as one event, which includes only the keys
/// that it watches.
async fn a_large_transaction_is_one_event_for_all(client: &Client) {
    const WATCHES: usize = 20;
    let name = unique("watched");
    let kv = client.kv(&name);
    let key = |n: usize| format!("{}/{n:02}", if n.is_multiple_of(2) { "even" } else { "odd" });
    for n in 0..16 {
        kv.set(Set::new(key(n), Value::Bytes(vec![7; 512 << 10].into())).attributes("{\"a\":1}")).await.unwrap();
    }
    let mut watches = Vec::new();
    for attributes in (0..WATCHES).map(|n| n % 2 == 0) {
        let keys = Keys::Prefix("even/".into());
        let target = Target::Values { namespace: name.clone(), keys, attributes };
        watches.push(client.watch(target).start().await.unwrap());
    }
    kv.delete_many((0..16).map(key).collect()).await.unwrap();
    let last = kv.set(Set::new("even/last", Value::Json("1".into()))).await.unwrap().revision;
    for watch in &mut watches {
        let mut received = Vec::new();
        while received.last().is_none_or(|(revision, _)| *revision < last) {
            if let Event::Changes { revision, changes, .. } = watch.next().await.unwrap() {
                received.push((revision, changes));
            }
        }
        assert_eq!(received.len(), 2, "the deletion and the last");
        let (_, deleted) = &received[0];
        assert_eq!(deleted.len(), 8);
        assert!(deleted.iter().all(|change| {
            matches!(change, Watched::Value { now: None, before: Some(before), .. } if before.value.len() == 512 << 10)
        }));
    }
}

cases! {
    real_time:
    changes_arrive_in_order_with_their_previous_values,
    only_watched_keys_are_reported,
    the_initial_state_comes_first_without_gaps_or_duplicates,
    the_initial_state_may_be_empty,
    a_transaction_stays_together,
    a_namespace_is_watched_by_its_name,
    attributes_are_reported_on_request,
    mesh_storage_is_watched_by_table,
    the_topology_is_watched_as_its_history,
    progress_events_report_a_resumable_revision,
    an_invalid_watch_is_refused,
    watches_per_connection_are_limited_and_leave_capacity_for_calls,
    a_cancelled_wait_loses_no_event,
    many_watchers_share_one_namespace,
    attributes_removed_by_a_deletion_are_reported,
    a_large_transaction_is_one_event_for_all,
}
