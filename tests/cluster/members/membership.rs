//! Members that join, leave and move while the cluster is in use.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use meshstore::{
    Client, Error,
    proto::v1::{IdentifyRequest, JoinRequest, MemberStatus, peer_client::PeerClient},
};
use meshstore_raft::network::identity::{Identity, from_hex, hex};
use meshstore_test_support::{
    ports::addresses,
    processes::{Cluster, EAGER, Settings, until},
};
use tokio::{sync::watch, task::JoinSet};
use tonic::{Code, transport::Endpoint};

use crate::cluster::support::{
    load::{Load, content},
    verify::{settle, verify_data},
};

const BYTES: usize = 200;

async fn member(client: &Client, id: u64) -> MemberStatus {
    let members = client.cluster().members().await.unwrap().members;
    members.into_iter().find(|status| status.member.as_ref().unwrap().node_id == id).unwrap()
}

fn refused<T: std::fmt::Debug>(result: meshstore::Result<T>) -> String {
    match result {
        Err(Error::Refused(reason)) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

/// Grows a cluster from one node to five, and shrinks it to three. In every step, either the new node is killed while it catches
/// up, or the leader while it changes the membership.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_cluster_grows_and_shrinks_and_loses_nothing() {
    let mut cluster = Cluster::start(1, EAGER).await;
    let mut load = Load::start(&cluster, BYTES);
    for id in 2..=5 {
        load.more(100).await;
        cluster.prepare_node(id).start();
        let killed = if id % 2 == 0 { id } else { cluster.leader().await };
        cluster.node(killed).kill();
        cluster.node(killed).start();
        cluster.voter(id).await;
        cluster.node(id).ready().await;
    }
    // Every node must know the five voters.
    until("five voters everywhere", async || {
        for node in &cluster.nodes {
            let status = node.status(false).await?;
            (status.members.len() == 5 && status.members.iter().all(|member| member.voter)).then_some(())?;
        }
        Some(())
    })
    .await;
    for id in [1, 2] {
        load.more(100).await;
        let client = cluster.client();
        let removal = tokio::spawn(async move { client.cluster().remove(id).await });
        let leader = cluster.leader().await;
        cluster.node(leader).kill();
        cluster.node(leader).start();
        removal.await.unwrap().unwrap();
        load.more(100).await;
        cluster.retired(id).await;
    }
    let members = cluster.client().cluster().members().await.unwrap();
    let removed: Vec<u64> = members.removed.iter().map(|removed| removed.node_id).collect();
    assert_eq!((members.members.len(), removed), (3, vec![1, 2]));
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_removed_hands_over_and_stops() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let leader = cluster.leader().await;
    cluster.client().cluster().remove(leader).await.unwrap();
    load.more(100).await;
    let mut removed = cluster.retired(leader).await;
    let client = cluster.client();
    assert!(refused(client.cluster().remove(leader).await).contains("removed already"));
    // A new node with an empty directory cannot use the id of a removed one.
    removed.data = removed.data.with_extension("new");
    removed.join = cluster.nodes.iter().map(|node| node.peer.clone()).collect();
    let message = removed.refusal(1).await;
    assert!(message.contains("its id is retired"), "{message}");
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_rejoins_only_under_a_new_id() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    cluster.prepare_node(4).start();
    cluster.voter(4).await;
    cluster.node(4).kill();
    fs::remove_dir_all(&cluster.node(4).data).unwrap();
    let message = cluster.node(4).refusal(1).await;
    assert!(
        message.starts_with("node 4's data directory was wiped or replaced (the cluster knows directory "),
        "{message}"
    );
    assert!(message.contains("an id that the cluster has never had"), "{message}");
    cluster.client().cluster().remove(4).await.unwrap();
    fs::remove_dir_all(&cluster.node(4).data).unwrap();
    let message = cluster.node(4).refusal(1).await;
    assert!(message.contains("node 4 was removed, and its id is retired"), "{message}");
    cluster.nodes.retain(|node| node.id != 4);
    cluster.prepare_node(5).start();
    cluster.voter(5).await;
    load.more(100).await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

/// A node that is started without `--join` waits until an operator adds it. If it is added as a learner, it stays one until it is
/// promoted.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_invited_as_a_learner_and_promoted() {
    let mut cluster = Cluster::start(1, EAGER).await;
    let client = cluster.client();
    let mut load = Load::start(&cluster, BYTES);
    load.more(200).await;
    let node = cluster.prepare_node(7);
    node.join.clear();
    let peer = node.peer.clone();
    assert!(refused(client.cluster().add(7, &peer, true).await).contains("start the node there first"));
    cluster.node(7).start();
    until("node 7 to wait", async || match client.cluster().add(7, &peer, true).await {
        Ok(_) => Some(()),
        Err(Error::Refused(reason)) if reason.contains("start the node there first") => None,
        Err(other) => panic!("{other}"),
    })
    .await;
    cluster.node(7).ready().await;
    until("the learner to catch up", async || {
        (member(&client, 7).await.lag.is_some_and(|lag| lag < 1_000)).then_some(())
    })
    .await;
    let learner = member(&client, 7).await;
    assert!(!learner.member.unwrap().voter && !learner.to_be_voter);
    assert!(refused(client.cluster().transfer_leadership(7).await).contains("is a learner"));
    assert!(refused(client.cluster().add(7, &peer, false).await).contains("is a member already"));
    client.cluster().promote(7).await.unwrap();
    cluster.voter(7).await;
    client.cluster().promote(7).await.unwrap();
    assert_eq!(client.cluster().transfer_leadership(7).await.unwrap().leader_id, 7);
    assert_eq!(cluster.leader().await, 7);
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_lose_the_quorum_is_refused() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let client = cluster.client();
    let down = cluster.follower().await;
    cluster.node(down).kill();
    let leader = cluster.leader().await;
    let other = (1..=3).find(|id| *id != leader && *id != down).unwrap();
    let message = refused(client.cluster().remove(other).await);
    assert!(message.contains(&format!("removing node {other} would lose the quorum")), "{message}");
    assert!(message.ends_with(&format!("bring back node {down} first")), "{message}");
    assert!(refused(client.cluster().transfer_leadership(down).await).contains("does not respond"));
    // The node that is down can be removed, since the two others remain a quorum.
    client.cluster().remove(down).await.unwrap();
    cluster.nodes.retain(|node| node.id != down);
    client.cluster().remove(other).await.unwrap();
    cluster.retired(other).await;
    let last = cluster.nodes[0].id;
    assert!(refused(client.cluster().remove(last).await).contains("is the last voter"));
    client.state().put("after", "all").await.unwrap();
    settle(&cluster).await;
}

/// A new leader must first learn its followers' log positions before it can transfer leadership.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_can_transfer_leadership_at_once() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let client = cluster.client();
    let mut leader = cluster.leader().await;
    let next = leader % 3 + 1;
    let mut silent = (leader + 1) % 3 + 1;
    for _ in 0..4 {
        cluster.node(silent).pause();
        client.cluster().transfer_leadership(next).await.unwrap();
        cluster.node(silent).resume();
        client.cluster().transfer_leadership(silent).await.unwrap();
        (leader, silent) = (silent, leader);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_moves_to_another_address() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    cluster.prepare_node(4).start();
    cluster.voter(4).await;
    let client = cluster.client();
    assert!(cluster.node(4).terminate().await.success());
    let node = cluster.node(4);
    [node.client, node.peer, _] = addresses();
    // After a node has joined, it does not need `--join` any more.
    node.join.clear();
    let peer = node.peer.clone();
    let of_clients = node.client.clone();
    let nobody = refused(client.cluster().update(4, Some(peer.clone()), None).await);
    assert!(nobody.contains("cannot be reached at"), "{nobody}");
    cluster.node(4).start();
    let of_another = cluster.node(1).peer.clone();
    let taken = refused(client.cluster().update(4, Some(of_another), None).await);
    assert!(taken.contains("is the address of node 1"), "{taken}");
    let wrong = refused(client.cluster().update(3, Some(peer.clone()), None).await);
    // Depending on whether node 4 has started yet, either it responds at this address or nothing does.
    assert!(wrong.contains("node 3 cannot be reached at"), "{wrong}");
    until("node 4 to be where it is said to be", async || {
        client.cluster().update(4, Some(peer.clone()), Some(of_clients.clone())).await.ok()
    })
    .await;
    cluster.node(4).ready().await;
    load.more(100).await;
    let moved = member(&client, 4).await;
    assert_eq!((moved.unreachable.as_str(), moved.member.unwrap().peer_address), ("", peer));
    // All other nodes use the new address as well: the moved node can lead them.
    client.cluster().transfer_leadership(4).await.unwrap();
    assert_eq!(cluster.leader().await, 4);
    load.more(100).await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

/// A node with the data directory of one cluster cannot join another.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_another_cluster_is_refused() {
    let mut cluster = Cluster::start(1, Settings::default()).await;
    let other_cluster = Cluster::start(1, Settings::default()).await;
    cluster.prepare_node(2).start();
    cluster.voter(2).await;
    let peer = cluster.node(2).peer.clone();
    let message = refused(other_cluster.client().cluster().add(9, &peer, false).await);
    assert!(message.contains("node 2 is running at"), "{message}");
    let message = refused(other_cluster.client().cluster().add(2, &peer, false).await);
    assert!(message.contains("it belongs to cluster "), "{message}");
    assert!(cluster.node(2).terminate().await.success());
    let of_ours = std::mem::replace(&mut cluster.node(2).join, vec![other_cluster.nodes[0].peer.clone()]);
    let message = cluster.node(2).refusal(1).await;
    assert!(message.contains("given by --join, to cluster "), "{message}");
    // With the right addresses, it is still a member of its own cluster.
    cluster.node(2).join = of_ours;
    cluster.start_all().await;
    settle(&cluster).await;
}

/// The leader connects to the address that a joining node reports. If nothing responds, that may be a network problem,
/// so the node may retry. If another node responds, the configuration is wrong, and the join is refused permanently.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_is_refused_if_the_node_is_not_reachable_at_its_address() {
    let mut cluster = Cluster::start(1, Settings::default()).await;
    let peer = cluster.node(1).peer.clone();
    let channel = Endpoint::from_shared(format!("http://{peer}")).unwrap().connect().await.unwrap();
    let leader = PeerClient::new(channel.clone()).identify(IdentifyRequest {}).await.unwrap().into_inner();
    let newcomer = Identity::new(9, 0xD9, None);
    let introduction = newcomer.introduce(1, from_hex(&leader.directory));
    let join = async |peer_address: &str| {
        let request = JoinRequest {
            node_id: newcomer.node(),
            directory: hex(newcomer.directory()),
            peer_address: peer_address.into(),
            client_address: "127.0.0.1:1".into(),
            learner: false,
        };
        let mut client = PeerClient::with_interceptor(channel.clone(), introduction.clone());
        client.join(request).await.unwrap_err()
    };
    let [free, ..] = addresses();
    let nobody = join(&free).await;
    assert_eq!(nobody.code(), Code::Unavailable, "{nobody}");
    assert!(nobody.message().contains("node 9 cannot be reached at its own address"), "{nobody}");
    let other = Cluster::start(1, Settings::default()).await;
    let another = join(&other.nodes[0].peer).await;
    assert_eq!(another.code(), Code::FailedPrecondition, "{another}");
    assert!(another.message().contains("it does not run there: node 1 responded instead"), "{another}");
    let members = cluster.client().cluster().members().await.unwrap();
    assert_eq!((members.members.len(), members.removed.len()), (1, 0), "{members:?}");
}

/// While a new node receives a snapshot, the leader keeps the log after it. Otherwise the node would need another snapshot as
/// soon as it has this one, and would never catch up under load.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_joining_node_catches_up_with_concurrent_writes() {
    const WRITERS: usize = 16;
    let settings = Settings { raft: "keep_entries = 0\n", ..EAGER };
    let mut cluster = Cluster::start(1, settings).await;
    let (stop, stopped) = watch::channel(false);
    let written = Arc::<AtomicUsize>::default();
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = cluster.client();
        let stopped = stopped.clone();
        let written = Arc::clone(&written);
        writers.spawn(async move {
            for number in 0.. {
                if *stopped.borrow() {
                    return;
                }
                let key = format!("{writer}-{}", number % 500);
                client.state().put(&key, content(&format!("{key} {number}"), 10_000)).await.unwrap();
                written.fetch_add(1, SeqCst);
            }
        });
    }
    // About 80 MB, much more than the 1 MiB after which the memtable is flushed.
    until("enough to be sent", async || (written.load(SeqCst) >= 500 * WRITERS).then_some(())).await;
    cluster.prepare_node(2).start();
    cluster.voter(2).await;
    stop.send_replace(true);
    writers.join_all().await;
    settle(&cluster).await;
    assert_eq!(cluster.node(1).log().matches("the snapshot is installed").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_that_needs_a_snapshot_logs_no_warning() {
    let mut cluster = Cluster::new(3, Settings { storage: EAGER.storage, raft: "keep_entries = 0\n" });
    cluster.nodes.iter_mut().for_each(|node| node.log_level = "info,openraft=error");
    cluster.start_all().await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(600).await;
    for node in &cluster.nodes {
        until("a purge", async || node.metric("log_purged_index").await.filter(|purged| *purged > 100)).await;
    }
    let newcomer = cluster.prepare_node(4);
    newcomer.log_level = "info,openraft=error";
    newcomer.start();
    cluster.voter(4).await;
    cluster.node(4).ready().await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
    assert!(cluster.node(4).log().contains("receiving a snapshot"), "{}", cluster.node(4).log());
    for node in &cluster.nodes {
        let log = node.log();
        // Warnings about slowness are allowed, since the machine may be busy.
        let warns = |line: &&str| (line.contains(" WARN ") || line.contains("ERROR")) && !line.contains("slow");
        assert_eq!(log.lines().find(warns), None, "node {}", node.id);
    }
}
