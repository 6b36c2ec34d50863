//! The consensus log API: the Raft log of the cluster, and the logs that applications keep for their own Raft groups.

use std::ops::RangeInclusive;

use meshstore::{
    Client, Error,
    client::{PageRequest, consensus_log::Indexes},
    proto::v1::raft_entry::Payload as RaftPayload,
};

use crate::contract::cases::{cases, invalid_field, unique};

const ALL: Indexes = Indexes { first: 0, last: 0 };

fn indexes(first: u64, last: u64) -> Indexes {
    Indexes { first, last }
}

/// Entries are listed by index, then term, regardless of the order in which they were appended, and with their text unchanged.
async fn a_group_keeps_its_entries_in_order(client: &Client) {
    let log = client.group_log(&unique("group"));
    for (term, index) in [(1, 2), (1, 1), (3, 2), (2, 300)] {
        log.append(term, index, &format!("{{ \"at\":[{term}, {index}] }}")).await.unwrap();
    }
    let positions = async |range| {
        let entries = log.list_all(range).await.unwrap();
        entries.iter().map(|entry| (entry.index, entry.term)).collect::<Vec<_>>()
    };
    assert_eq!(positions(ALL).await, [(1, 1), (2, 1), (2, 3), (300, 2)]);
    assert_eq!(positions(indexes(2, 300)).await, [(2, 1), (2, 3), (300, 2)], "inclusive at both ends");
    assert_eq!(positions(indexes(3, 299)).await, []);
    assert_eq!(positions(indexes(9, 3)).await, []);
    let newest = log.get(2, None).await.unwrap();
    assert_eq!((newest.term, newest.stored.value.raw()), (3, "{ \"at\":[3, 2] }"));
    assert_eq!(log.get(2, Some(1)).await.unwrap().term, 1);
    assert!(matches!(log.get(3, None).await, Err(Error::NotFound { kind: "log entry", .. })));
    assert!(matches!(log.get(2, Some(2)).await, Err(Error::NotFound { .. })));
    assert_eq!(client.group_log(&unique("group")).list_all(ALL).await.unwrap(), []);

    let page = log.list(ALL, PageRequest { limit: 3, ..PageRequest::default() }).await.unwrap();
    log.append(1, 1_000, "1").await.unwrap();
    let next = log.list(ALL, PageRequest { limit: 3, cursor: page.next_cursor }).await.unwrap();
    assert_eq!(next.items.iter().map(|entry| entry.index).collect::<Vec<_>>(), [300], "of the first page's revision");
}

/// A second entry with one term and index is refused, and the first stays.
async fn a_position_is_taken_once(client: &Client) {
    let log = client.group_log(&unique("group"));
    log.append(1, 1, "\"first\"").await.unwrap();
    let refused = log.append(1, 1, "\"second\"").await;
    assert!(matches!(&refused, Err(Error::Refused(reason)) if reason.contains("term 1 and index 1")), "{refused:?}");
    assert_eq!(log.get(1, None).await.unwrap().stored.value.raw(), "\"first\"");
    log.append(2, 1, "\"of another term\"").await.unwrap();
}

/// Deleting a range includes both ends. Deleting an empty range is no error.
async fn a_range_is_deleted_whole(client: &Client) {
    let log = client.group_log(&unique("group"));
    for index in 1..=9 {
        log.append(1, index, "null").await.unwrap();
    }
    log.append(2, 5, "null").await.unwrap();
    log.delete(3..=5).await.unwrap();
    let left = async || log.list_all(ALL).await.unwrap().iter().map(|entry| entry.index).collect::<Vec<_>>();
    assert_eq!(left().await, [1, 2, 6, 7, 8, 9]);
    log.delete(3..=5).await.unwrap();
    log.delete(RangeInclusive::new(9, 3)).await.unwrap();
    assert_eq!(left().await, [1, 2, 6, 7, 8, 9]);
    log.append(1, 4, "\"again\"").await.unwrap();
    log.delete(6..).await.unwrap();
    assert_eq!(left().await, [1, 2, 4]);
}

/// A sender that trims its log through the last acknowledged index begins with 0, which is not the end of the log.
async fn a_range_that_ends_at_zero_is_not_unbounded(client: &Client) {
    let group = unique("group");
    let log = client.group_log(&group);
    for index in 0..=3 {
        log.append(1, index, "null").await.unwrap();
    }
    let left = async || log.list_all(..).await.unwrap().iter().map(|entry| entry.index).collect::<Vec<_>>();
    let acknowledged = 0;
    log.delete(1..=acknowledged).await.unwrap();
    assert_eq!(log.list_all(1..=acknowledged).await.unwrap(), []);
    let open = client.begin();
    assert_eq!(open.delete_entries(&group, 1..=acknowledged).await.unwrap(), 0);
    assert_eq!(open.list_entries(&group, 0..=acknowledged).await.unwrap().len(), 1);
    open.append_entry(&group, 1, 5, "null").await.unwrap();
    log.append(1, 4, "null").await.unwrap();
    open.commit().await.expect("index 4 is in neither range");
    assert_eq!(left().await, [0, 1, 2, 3, 4, 5]);
    log.delete(0..=acknowledged).await.unwrap();
    log.delete(3..).await.unwrap();
    assert_eq!(left().await, [1, 2]);
}

/// An application can append to the Raft log, and read the entry at the returned position.
async fn an_application_entry_appears_in_the_raft_log(client: &Client) {
    let log = client.raft_log();
    let text = format!("{{ \"note\": \"{}\" }}", unique("entry"));
    let placed = log.append(&text).await.unwrap();
    let index = placed.position.index;
    let part = log.read(indexes(index, index), 0).await.unwrap();
    assert!(part.first_index <= index && index <= part.committed_index);
    let [entry] = part.entries.as_slice() else { panic!("{part:?}") };
    assert_eq!((entry.index, entry.term), (index, placed.position.term));
    let Some(RaftPayload::Batch(batch)) = &entry.payload else { panic!("{entry:?}") };
    let proposal = &batch.proposals[placed.ordinal as usize];
    assert_eq!(proposal.entry_json.as_deref(), Some(text.as_str()));
    assert_eq!((proposal.ordinal, proposal.action.as_str()), (placed.ordinal, "transact"));
}

/// Entries that are appended at the same time get different positions, and none is lost.
async fn entries_appended_together_get_distinct_positions(client: &Client) {
    let log = client.raft_log();
    let texts: Vec<String> = (0..20).map(|n| format!("\"{}/{n}\"", unique("together"))).collect();
    let placed = futures_util::future::join_all(texts.iter().map(|text| log.append(text))).await;
    for (text, placed) in texts.iter().zip(placed) {
        let placed = placed.unwrap();
        let part = log.read(indexes(placed.position.index, placed.position.index), 0).await.unwrap();
        let Some(RaftPayload::Batch(batch)) = &part.entries[0].payload else { panic!("{part:?}") };
        assert_eq!(batch.proposals[placed.ordinal as usize].entry_json.as_ref(), Some(text));
    }
}

/// Appended entries are also a log in the state, in the order of their revisions, until they are deleted.
async fn appended_entries_can_be_listed_and_deleted(client: &Client) {
    let texts = ["first", "second"].map(|name| format!("\"{}\"", unique(name)));
    for text in &texts {
        client.raft_log().append(text).await.unwrap();
    }
    let appended = client.raft_log().appended();
    let ours = async || {
        let mut entries = appended.list_all(ALL).await.unwrap();
        entries.retain(|entry| texts.iter().any(|text| text == entry.stored.value.raw()));
        entries
    };
    let [first, second] = ours().await.try_into().unwrap();
    assert_eq!((first.stored.value.raw(), first.index, first.term), (&*texts[0], first.stored.mod_revision, 0));
    assert_eq!(appended.get(second.index, Some(0)).await.unwrap(), second);
    appended.delete(first.index..=first.index).await.unwrap();
    assert_eq!(ours().await, [second]);
    assert_eq!(invalid_field(client.group_log("").delete(0..).await), "group");
}

/// The Raft log shows each write with its caller, operation and key.
async fn the_raft_log_shows_what_was_written(client: &Client) {
    let key = unique("logged");
    let from = client.raft_log().append("1").await.unwrap().position.index;
    client.state().put(&key, "value").await.unwrap();
    let to = client.raft_log().append("2").await.unwrap().position.index;
    let part = client.raft_log().read(indexes(from, to), 0).await.unwrap();
    assert_eq!(part.entries.iter().map(|entry| entry.index).collect::<Vec<_>>(), (from..=to).collect::<Vec<_>>());
    let batches = part.entries.iter().filter_map(|entry| match &entry.payload {
        Some(RaftPayload::Batch(batch)) => Some(batch),
        _ => None,
    });
    let mut operations = batches.flat_map(|batch| &batch.proposals).flat_map(|proposal| &proposal.operations);
    let put = operations.find(|operation| operation.key == key.as_bytes()).unwrap();
    assert_eq!((put.kind.as_str(), put.keyspace.as_str(), put.value_bytes), ("put", "mesh_state", 5));
    let limited = client.raft_log().read(indexes(from, 0), 1).await.unwrap();
    assert_eq!(limited.entries.len(), 1);
    assert!(matches!(client.raft_log().read(indexes(u64::MAX, u64::MAX), 0).await, Err(Error::NotFound { .. })));
    let beyond = client.raft_log().read(indexes(u64::MAX - 1, u64::MAX), 0).await.unwrap();
    assert_eq!(beyond.entries, []);
}

/// Bad input is refused, and nothing is appended.
async fn bad_log_entries_are_refused(client: &Client) {
    let log = client.group_log(&unique("group"));
    assert_eq!(invalid_field(log.append(1, 1, "{").await), "entry_json");
    assert_eq!(invalid_field(client.group_log("").append(1, 1, "1").await), "group");
    assert_eq!(invalid_field(client.group_log(&"g".repeat(256)).list_all(ALL).await), "group");
    assert_eq!(invalid_field(client.raft_log().append("").await), "entry_json");
    assert_eq!(invalid_field(client.raft_log().read(ALL, 1_001).await), "limit");
    let page = PageRequest { limit: 1_001, ..PageRequest::default() };
    assert_eq!(invalid_field(log.list(ALL, page).await), "limit");
    assert_eq!(log.list_all(ALL).await.unwrap(), []);
}

cases! {
    real_time:
    a_group_keeps_its_entries_in_order,
    a_position_is_taken_once,
    a_range_is_deleted_whole,
    a_range_that_ends_at_zero_is_not_unbounded,
    an_application_entry_appears_in_the_raft_log,
    entries_appended_together_get_distinct_positions,
    appended_entries_can_be_listed_and_deleted,
    the_raft_log_shows_what_was_written,
    bad_log_entries_are_refused,
}
