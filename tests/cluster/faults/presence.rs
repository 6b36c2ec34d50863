//! Presence and local paths while nodes of the cluster are killed or cut off.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::{
        ReadMode, Target,
        mailbox::Mail,
        presence::{Link, Presence},
        run::EngineOptions,
        topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, RouteChange, RouteSpec, Spec},
    },
};
use meshstore_test_support::processes::until;
use tonic::transport::Channel;

use crate::cluster::support::fixture;

const MESH: &str = "ring";
const HOUR: Duration = Duration::from_secs(3_600);

fn name(number: usize) -> String {
    format!("n{number}")
}

/// A ring in which each node has routes to the nodes that are `steps` ahead.
fn ring(count: usize, steps: &[usize]) -> Spec {
    let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
    let both_ways = RouteChange { bidirectional: Some(true), ..RouteChange::default() };
    let route = |from: usize, step| RouteSpec {
        source: name(from),
        target: name((from + step) % count),
        change: both_ways.clone(),
    };
    Spec {
        mesh: MESH.into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
        nodes: (0..count).map(|number| NodeSpec { name: name(number), region: None, change: change.clone() }).collect(),
        routes: steps.iter().flat_map(|step| (0..count).map(|from| route(from, *step))).collect(),
        ..Spec::default()
    }
}

/// Creates a ring of four nodes that are present, with all links up.
async fn square(client: &Client) -> Vec<Presence> {
    client.topology().apply(ring(4, &[1]), None).await.unwrap();
    let mut presences = Vec::new();
    for number in 0..4 {
        let presence = client.presence(MESH, name(number)).ttl(HOUR).join().await.unwrap();
        presence.report_link(&name((number + 1) % 4), Link::up()).await.unwrap();
        presences.push(presence);
    }
    presences
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_still_serves_paths() {
    let cluster = fixture::start(3, &[]);
    let client = cluster.client();
    let presences = square(&client).await;
    let left = cluster.leader() % 3 + 1;
    let caught_up = client
        .clone()
        .pin(&cluster.endpoints()[left as usize - 1])
        .unwrap()
        .with_read(ReadMode::AtLeast(client.last_seen_revision()));
    caught_up.topology().graph(MESH).await.unwrap();
    for id in (1..=3).filter(|id| *id != left) {
        cluster.kill(id);
    }
    assert_eq!(presences[0].paths().await.unwrap().next_hop("n2").as_deref(), Some("n1"));
    let stale = cluster.client().with_read(ReadMode::Stale(HOUR));
    assert_eq!(stale.topology().follow_paths("n1").await.unwrap().next_hop("n3").as_deref(), Some("n0"));
}

/// The test has one thread, which it blocks so that the local copy of the graph falls behind.
#[tokio::test]
async fn paths_catch_up_with_changes_that_no_node_retains() {
    let cluster = fixture::start(1, &["limits.watch_mib=1"]);
    let client = cluster.client();
    let presences = square(&client).await;
    let paths = presences[0].paths().await.unwrap();
    let flood = async |client: &Client| {
        for round in 0..10 {
            let mut spec = ring(100, &[1]);
            spec.nodes.iter_mut().for_each(|node| node.change.description = Some(round.to_string().repeat(4_000)));
            client.topology().apply(spec, None).await.unwrap();
        }
    };
    let change_meanwhile = async {
        let client = cluster.client();
        flood(&client).await;
        let missed = client.leases().revoke(presences[1].lease()).await.unwrap().revision;
        client.topology().leave_mesh(presences[2].mesh_id(), presences[2].node_id()).await.unwrap();
        flood(&client).await;
        let watch = client.watch(Target::Graph { mesh_id: presences[0].mesh_id().into() }).after(missed);
        assert!(matches!(watch.start().await, Err(Error::NoLongerCovered { .. })));
        client.topology().graph(MESH).await.unwrap()
    };
    let run = || tokio::runtime::Runtime::new().unwrap().block_on(change_meanwhile);
    let mut expected = std::thread::scope(|scope| scope.spawn(run).join().unwrap());
    assert_eq!(paths.next_hop("n1").as_deref(), Some("n1"));
    until("the copy to catch up", async || {
        expected.revision = paths.revision();
        (*paths.graph() == expected).then_some(())
    })
    .await;
    assert_eq!(paths.next_hop("n1"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_disk_ends_no_presence_whose_renewals_arrive() {
    let cluster = fixture::start(1, &[]);
    let client = cluster.client().with_deadline(Duration::from_secs(120));
    client.topology().apply(ring(2, &[1]), None).await.unwrap();
    let ttl = Duration::from_secs(3);
    let presence = client.presence(MESH, "n0").ttl(ttl).join().await.unwrap();
    let renew = async {
        loop {
            // Like any client, this one abandons an attempt that takes too long.
            let _ = client.clone().with_deadline(ttl / 3).leases().keep_alive(presence.lease()).await;
            tokio::time::sleep(ttl / 10).await;
        }
    };
    let overload = async {
        cluster.slow_disk("all", ttl + Duration::from_secs(1));
        let state = client.state();
        let puts = ["a", "b", "c", "d", "e", "f"].map(|key| state.put(key, vec![0; 1 << 20]));
        futures_util::future::try_join_all(puts).await.unwrap();
    };
    tokio::select! {
        () = renew => {}
        checked = async { overload.await; presence.check().await } => checked.unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_joins_and_link_reports_pass_the_writes_that_wait() {
    const PUTS: usize = 48;
    let cluster = fixture::start(1, &[]);
    // Large writes would get a connection of their own, and then fairness between connections would let the others pass.
    let channel = Channel::from_shared(format!("http://{}", cluster.endpoints()[0])).unwrap().connect_lazy();
    let builder = Client::builder().endpoints(cluster.endpoints()).connector(move |_| channel.clone());
    let client = builder.deadline(Duration::from_secs(120)).connect().await.unwrap();
    let presences = square(&client).await;
    cluster.slow_disk("all", Duration::from_millis(500));
    let state = client.state();
    let written = AtomicUsize::new(0);
    let put = async |number: usize| {
        state.put(&format!("key{number}"), vec![0; 1 << 20]).await.unwrap();
        written.fetch_add(1, Relaxed);
    };
    let urgent = async {
        until("the first writes are done", async || (written.load(Relaxed) >= 4).then_some(())).await;
        let leases = client.leases();
        let renewal = leases.keep_alive(presences[0].lease());
        let report = presences[0].report_link("n1", Link::down());
        tokio::try_join!(renewal, report, client.presence(MESH, "n2").join()).unwrap();
    };
    tokio::select! {
        () = urgent => assert!(written.load(Relaxed) < PUTS * 3 / 4, "they waited for {written:?} writes"),
        _ = futures_util::future::join_all((0..PUTS).map(put)) => panic!("they waited for all writes"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn engines_join_report_and_forward_while_only_deletions_are_accepted() {
    let cluster = fixture::start(1, &[]);
    let client = cluster.client();
    let presences = square(&client).await;
    let engine = |name| client.engine(MESH, name).runner(EngineOptions::default()).unwrap();
    let first = engine("n3");
    let stop = async {
        first.ready().await.unwrap();
        first.stop();
    };
    tokio::join!(first.stay_present(), stop).0.unwrap();
    let mail = ["n1", "nowhere"].map(|destination| Mail::new("origin", "n2", "text").with_destination(destination));
    client.mailboxes().commit_mail(mail.to_vec()).await.unwrap();
    cluster.run(["shrink-disk", "all", "--free-mib", "16"]);
    let mut number = 0;
    let refusal = until("writes are refused", async || {
        number += 1;
        client.state().put(&format!("key{number}"), vec![0; 256 << 10]).await.err()
    })
    .await;
    assert!(refusal.to_string().contains("deletes are accepted"), "{refusal}");
    presences[0].report_link("n1", Link::down()).await.unwrap();
    let joined = cluster.client().presence(MESH, "n1").state_json("{}").join().await.unwrap();
    let forwarding = engine("n2");
    let receive = async {
        client.mailbox("n1").next().await.unwrap().ack().await.unwrap();
        let notice = client.mailbox("origin").next().await.unwrap();
        assert_eq!(notice.envelope().headers["meshstore-undeliverable"], "no-such-node");
        forwarding.stop();
    };
    let both = async { tokio::join!(forwarding.run(async |_| Ok(())), receive).0 };
    tokio::time::timeout(Duration::from_secs(60), both).await.unwrap().unwrap();
    joined.leave().await.unwrap();
}
