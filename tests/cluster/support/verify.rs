//! The check at the end of each test: all nodes have the same data, and it matches the ledger of the writers.

use std::{collections::BTreeMap, fmt::Debug};

use meshstore::client::{MessageFilter, ReadMode, Status, Stored};
use meshstore_check::run::compare_replicas;
use meshstore_test_support::processes::Cluster;

use super::load::{Ledger, WriteOutcome, content, message};

/// Waits until all nodes have applied the same log completely, and compares the hashes of their states.
pub async fn settle(cluster: &Cluster) -> Vec<Status> {
    let statuses = compare_replicas(&cluster.endpoints()).await.unwrap();
    assert_eq!(statuses[0].state_hash.len(), 32);
    statuses
}

/// Waits until the nodes agree, then reads all data from each of them, and compares it with the ledger. `bytes` must be the same
/// as for the load.
pub async fn verify_data(cluster: &Cluster, ledger: &Ledger, bytes: usize) {
    let revision = settle(cluster).await[0].revision;
    let mut first = None;
    for node in &cluster.nodes {
        let client = node.pinned().with_read(ReadMode::AtLeast(revision));
        let messages = client.messages().list_all(MessageFilter::default()).await.unwrap();
        let states = client.state().list_all("").await.unwrap();
        let messages: BTreeMap<_, _> = messages.into_iter().map(|stored| (stored.value.id.clone(), stored)).collect();
        let states: BTreeMap<_, _> = states.into_iter().collect();
        let location = format!("on node {}", node.id);
        check(&location, &ledger.messages, &messages, |id| message(id, bytes));
        check(&location, &ledger.states, &states, |key| content(key, bytes).into());
        let all = (messages, states);
        let first = first.get_or_insert_with(|| all.clone());
        assert!(*first == all, "times, revisions or values {location} are not those of node {}", cluster.nodes[0].id);
    }
}

fn check<T: PartialEq + Debug>(
    location: &str,
    ledger: &BTreeMap<String, WriteOutcome>,
    found: &BTreeMap<String, Stored<T>>,
    expected: impl Fn(&str) -> T,
) {
    for (name, outcome) in ledger {
        match (outcome, found.get(name)) {
            (WriteOutcome::Acknowledged, None) => panic!("LOST {location}: {name} was acknowledged"),
            (WriteOutcome::Refused(error), Some(_)) => panic!("{location}: {name} is there, but was refused: {error}"),
            _ => {}
        }
    }
    for (name, stored) in found {
        assert!(ledger.contains_key(name), "{location}: nobody wrote {name}");
        assert_eq!(stored.version, 1, "{location}: {name} was applied more than once");
        assert!(stored.value == expected(name), "{location}: {name} is not what was written");
    }
}
