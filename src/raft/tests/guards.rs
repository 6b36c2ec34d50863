//! Orders of messages in which a Raft could lose entries, panic, or end a leader's lease early. The test plays the other nodes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use meshstore_api::model::Position;
use meshstore_platform::Environment;
use meshstore_raft::{
    consensus::{Consensus, Leadership, Timing},
    log::adapter::LogStore,
    monitor::{freshness::Freshness, space::Space},
    network::{PeerNetwork, Peers, identity::Identity},
    peer::{Consensus as _, Group},
    state_machine::{Machine, snapshot::Receiver},
    types::{LogEntry, LogId, Member, StoredVote, Vote, log_id_of},
    wire::{Append, Appended, Installed, VoteRequest},
};
use meshstore_test_support::{lag::Lag, sim_disk::SimDisk};
use tokio::task::JoinHandle;

use crate::{
    history::{history, term_of, undisturbed},
    replica::{CLUSTER, Replica, receive},
};

/// The node under test.
const OWN: u64 = 2;
/// The timeout for everything that the tests wait for.
const LIMIT: Duration = Duration::from_secs(60);

/// A replica with a running Raft, which stands for no election.
struct Node {
    replica: Replica,
    consensus: Consensus,
    group: Arc<Group<Machine, Receiver>>,
    lag: Arc<Lag>,
    history: Vec<LogEntry>,
}

/// The vote for node 1 as the leader of a term.
fn leader(term: u64) -> Vote {
    StoredVote { term, node: 1, committed: true }.into()
}

/// The entry of the history with this index.
fn at(index: u64) -> Option<LogId> {
    Some(log_id_of(Position { term: term_of(index), index }))
}

impl Node {
    fn start() -> Self {
        Self::with_election_timeout(300)
    }

    fn with_election_timeout(election_min_ms: u64) -> Self {
        let lag = Arc::new(Lag::default());
        let mut replica = Replica::open_observed(&SimDisk::new(0), Some(lag.clone())).unwrap();
        let environment = Environment::real();
        let freshness = Arc::new(Freshness::new(environment.clock.clone()));
        let space = Arc::new(Space::new(environment.clock.clone(), "data".as_ref()));
        let peers = Peers::new(environment.net.clone(), Identity::new(OWN, 2, Some(CLUSTER)), freshness, space);
        let timing =
            Timing { heartbeat_ms: 50, election_min_ms, election_max_ms: 2 * election_min_ms, keep_entries: 0 };
        let log = LogStore::new(replica.log.clone());
        let machine = replica.machine.clone();
        let start = async {
            let network = PeerNetwork::new(&environment, peers);
            let consensus = Consensus::recover(OWN, "guards", timing, 0, log, machine, network).await.unwrap();
            consensus.set_stands_for_election(false);
            consensus.run(0).await;
            consensus
        };
        let consensus = replica.finish(start).unwrap();
        let receiver = Receiver::new(replica.store().clone(), Arc::new(drop));
        let group = Arc::new(Group::new(consensus.raft().clone(), receiver, consensus.hold()));
        Self { replica, consensus, group, lag, history: history(1, 18) }
    }

    /// An append with these entries of the history.
    fn entries(&self, term: u64, indexes: std::ops::Range<u64>, committed: Option<LogId>) -> Append {
        Append {
            vote: leader(term),
            prev_log_id: indexes.start.checked_sub(1).and_then(at),
            entries: indexes.map(|index| self.history[index as usize].clone()).collect(),
            leader_commit: committed,
        }
    }

    /// Sends an append. The disk does nothing yet.
    fn send(&self, append: Append) -> JoinHandle<Appended> {
        let group = self.group.clone();
        self.replica.begin(async move { group.append(append).await.unwrap() })
    }

    /// Sends a snapshot of the history up to an index. The disk does nothing yet.
    fn send_snapshot(&self, term: u64, last: usize) -> JoinHandle<Installed> {
        let mut source = Replica::open(&SimDisk::new(1)).unwrap();
        source.append(&self.history[..=last]).unwrap();
        source.apply(self.history[..=last].to_vec()).unwrap();
        source.flush().unwrap();
        let snapshot = source.snapshot();
        let received = receive(self.replica.store(), &snapshot.meta, snapshot.snapshot).unwrap();
        let group = self.group.clone();
        self.replica.begin(async move { group.install(leader(term), snapshot.meta, received).await.unwrap() })
    }

    fn join<T>(&mut self, sent: JoinHandle<T>) -> T {
        self.finish(sent).unwrap()
    }

    fn finish<T>(&mut self, future: impl Future<Output = T>) -> T {
        self.replica.finish(async { tokio::time::timeout(LIMIT, future).await }).unwrap().expect("it ends")
    }

    /// Waits until an index is applied, and checks that the state is that of the history.
    fn assert_reaches(&mut self, index: usize) {
        let mut progress = self.replica.machine.progress();
        self.finish(async { drop(progress.wait_for(|progress| progress.position.index >= index as u64).await) });
        assert!(self.replica.seen() == undisturbed(&self.history)[index], "the state differs from the history's");
        self.consensus.check_running().unwrap();
    }
}

#[test]
fn a_snapshot_that_is_skipped_is_acknowledged_when_the_entries_are_synced() {
    let mut node = Node::start();
    let sent = node.send(node.entries(2, 0..1, None));
    node.join(sent);
    let _unsynced = node.send(node.entries(2, 1..6, at(5)));
    let snapshot = node.send_snapshot(2, 5);
    assert!(!snapshot.is_finished(), "the leader would count entries that a power cut takes away");
    assert_eq!(node.join(snapshot).vote, leader(2));
    assert_eq!(*node.replica.log.durable_index().borrow(), 5);
    node.assert_reaches(5);
}

#[test]
fn a_snapshot_is_not_installed_over_a_log_that_has_more() {
    let mut node = Node::start();
    let sent = node.send(node.entries(4, 0..9, None));
    node.join(sent);
    let snapshot = node.send_snapshot(4, 5);
    assert_eq!(node.join(snapshot).vote, leader(4));
    assert_eq!(node.replica.log.bounds(), (None, Some(Position { term: 4, index: 8 })));
    node.assert_reaches(5);
}

#[test]
fn the_snapshot_of_a_deposed_leader_is_refused() {
    let mut node = Node::start();
    let sent = node.send(node.entries(4, 0..3, at(2)));
    node.join(sent);
    let snapshot = node.send_snapshot(2, 5);
    assert_eq!(node.join(snapshot).vote, leader(4));
    node.assert_reaches(2);
}

#[test]
fn apply_does_not_overtake_a_snapshot_that_waits_for_its_turn() {
    let mut node = Node::start();
    node.lag.begin();
    let sent = node.send(node.entries(4, 0..3, at(2)));
    node.join(sent);
    // This snapshot waits for apply, and blocks all that follows: entries, a new leader that probes them one by one,
    // and that leader's snapshot.
    let first = node.send_snapshot(4, 6);
    let _queued = [node.entries(4, 7..10, None), node.entries(6, 8..8, None), node.entries(6, 9..9, None)]
        .map(|append| node.send(append));
    let second = node.send_snapshot(6, 14);
    node.lag.end();
    node.join(first);
    assert_eq!(node.join(second).vote, leader(6));
    node.assert_reaches(14);
}

#[test]
fn only_a_handover_by_the_leader_that_a_node_follows_ends_its_lease() {
    // The candidate of a handover stands in the term after that of the leader who handed over.
    for (handed_over_in, is_granted) in [(2, false), (3, false), (4, true), (5, false)] {
        let mut node = Node::with_election_timeout(3_600_000);
        let sent = node.send(node.entries(4, 0..3, at(2)));
        node.join(sent);
        let vote = StoredVote { term: handed_over_in + 1, node: 3, committed: false }.into();
        let request = VoteRequest { vote, last_log_id: at(2), leadership_transfer: true };
        let group = node.group.clone();
        let response = node.finish(async { group.vote(request).await.unwrap() });
        assert_eq!(response.vote_granted, is_granted, "a handover in term {handed_over_in}");
    }
}

#[test]
fn a_leader_whose_successor_never_takes_over_is_elected_again() {
    let mut node = Node::start();
    let consensus = node.consensus.clone();
    let leads_after = async |earlier: u64| {
        let mut watch = consensus.watch();
        loop {
            match consensus.leadership() {
                Leadership::Me { term } if term > earlier => return term,
                _ => consensus.changed(&mut watch).await.unwrap(),
            }
        }
    };
    node.finish(async {
        consensus.set_stands_for_election(true);
        consensus.initialise(BTreeMap::from([(OWN, Member::default())])).await.unwrap();
        let term = leads_after(0).await;
        consensus.hand_over(OWN + 1).await;
        leads_after(term).await;
        consensus.read_index().await.unwrap();
    });
}
